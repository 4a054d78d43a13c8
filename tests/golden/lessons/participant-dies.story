# A participant dies before its vote is on disk, and another time after that. Each shard has one
# server here, so no other server can stand in.
bank clusters=2 servers=1

# S2 dies before the sync. It has not voted, and after the restart it knows nothing of the transfer.
crash S2 before sync
transfer 1 2001 3
run 10ms
---
    0.5  K1 → S1  2PC PREPARE (1, 2001, 3)
    0.5    S1 proposes prepare (1, 2001, 3) for slot 3
    0.5    S1 accepts slot 3, so a majority has chosen it
    0.5    S1 decides slot 3: D1 votes YES on (1, 2001, 3), and locks
    0.5  K1 → S2  2PC PREPARE (1, 2001, 3)
    0.5    S2 proposes prepare (1, 2001, 3) for slot 2
    0.5    S2 crashes before syncing its log
    1.1  S1 → K1  2PC VOTE YES (1, 2001, 3)
    9.9    K1 misses S2, and looks for the leader of D2

wal S2
---
S2: the last 3 records of its write-ahead log
┌───────┬─────────┬──────┬────────┬────────────────────────────────────────┐
│ group ┆ record  ┆ slot ┆ ballot ┆ content                                │
╞═══════╪═════════╪══════╪════════╪════════════════════════════════════════╡
│     1 ┆ promise ┆    — ┆ 1.S2   ┆                                        │
│     2 ┆ accept  ┆    1 ┆ 1.S2   ┆ level 10 with shared locks, by release │
│       ┆         ┆      ┆        ┆ 0.10.0; more sessions                  │
│     3 ┆ decided ┆    1 ┆ —      ┆ all slots up to here are decided       │
└───────┴─────────┴──────┴────────┴────────────────────────────────────────┘

# The coordinator may not abort by itself, because it cannot know that. It asks again.
restart S2
---
   10.0    S2 starts from its disk: promised 1.S2, decided slot 1

until K1 answers
---
   11.4    S2 misses a leader
   11.4    S2 starts phase 1 in ballot 2.S2
   11.4    S2 promises ballot 2.S2
   11.4    S2 has a majority of promises, and leads in ballot 2.S2
   24.4    K1 finds that S2 leads D2
   24.9  K1 → S2  2PC PREPARE (1, 2001, 3)
   24.9    S2 proposes prepare (1, 2001, 3) for slot 2
   24.9    S2 accepts slot 2, so a majority has chosen it
   24.9    S2 decides slot 2: D2 votes YES on (1, 2001, 3), and locks
   25.5  S2 → K1  2PC VOTE YES (1, 2001, 3)
   25.5    K1 answers: (1, 2001, 3) committed

(run 10ms)

# Now S2 dies after the sync, but before its vote has left. Its log binds it to a YES.
crash S2 after sync
transfer 2 2002 4
run 10ms
---
   36.0  K1 → S1  2PC PREPARE (2, 2002, 4)
   36.0    S1 proposes prepare (2, 2002, 4) for slot 5
   36.0    S1 accepts slot 5, so a majority has chosen it
   36.0    S1 decides slot 5: D1 votes YES on (2, 2002, 4), and locks
   36.0  K1 → S2  2PC PREPARE (2, 2002, 4)
   36.0    S2 proposes prepare (2, 2002, 4) for slot 4
   36.0    S2 accepts slot 4, so a majority has chosen it
   36.0    S2 crashes after syncing its log
   36.6  S1 → K1  2PC VOTE YES (2, 2002, 4)

wal S2
---
S2: the last 7 records of its write-ahead log
┌───────┬─────────┬──────┬────────┬────────────────────────────────────────────┐
│ group ┆ record  ┆ slot ┆ ballot ┆ content                                    │
╞═══════╪═════════╪══════╪════════╪════════════════════════════════════════════╡
│     1 ┆ promise ┆    — ┆ 1.S2   ┆                                            │
│     2 ┆ accept  ┆    1 ┆ 1.S2   ┆ level 10 with shared locks, by release     │
│       ┆         ┆      ┆        ┆ 0.10.0; more sessions                      │
│     3 ┆ decided ┆    1 ┆ —      ┆ all slots up to here are decided           │
│     4 ┆ promise ┆    — ┆ 2.S2   ┆                                            │
│     5 ┆ accept  ┆    2 ┆ 2.S2   ┆ prepare D1-1:1 for D1 D2: (1, 2001, 3)     │
│     6 ┆ accept  ┆    3 ┆ 2.S2   ┆ outcome D1-1:1: commit                     │
│     7 ┆ accept  ┆    4 ┆ 2.S2   ┆ mark D1-1:2; prepare D1-1:2 for D1 D2: (2, │
│       ┆         ┆      ┆        ┆ 2002, 4)                                   │
└───────┴─────────┴──────┴────────┴────────────────────────────────────────────┘

# After the restart, S2 takes the lock again. The second PREPARE only reads the vote.
restart S2
---
   45.5    S2 starts from its disk: promised 2.S2, decided slot 3, accepted prepare (2, 2002, 4) for slot 4 in 2.S2

until K1 answers
---
   48.7    K1 misses S2, and looks for the leader of D2
   50.2    S2 misses a leader
   50.2    S2 starts phase 1 in ballot 3.S2
   50.2    S2 promises ballot 3.S2
   50.2    S2 has a majority of promises, and leads in ballot 3.S2
   50.2    S2 proposes prepare (2, 2002, 4) for slot 4
   50.2    S2 accepts slot 4
   50.2    S2 decides slot 4: D2 votes YES on (2, 2002, 4), and locks
   63.2    K1 finds that S2 leads D2
   63.7  K1 → S2  2PC PREPARE (2, 2002, 4)
   63.7    S2 proposes prepare (2, 2002, 4) for slot 5
   63.7    S2 accepts slot 5, so a majority has chosen it
   63.7    S2 decides slot 5: a duplicate for (2, 2002, 4) changes nothing
   64.3  S2 → K1  2PC VOTE YES (2, 2002, 4)
   64.3    K1 answers: (2, 2002, 4) committed

(run 10ms)
balance 1 2 2001 2002
---
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   7           │    2001  13
      2   6           │    2002  14
