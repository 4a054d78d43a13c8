# A COMMIT reaches only one shard. In the textbook, the other one is blocked until the coordinator
# returns. Here the votes alone decide, so it can find the outcome by itself.
bank clusters=2 servers=1

# Both shards vote YES. The coordinator answers its client, and dies after its first COMMIT.
crash coordinator after COMMIT D1
transfer 1 2001 3
run 10ms
---
    0.5  K1 → S1  2PC PREPARE (1, 2001, 3)
    0.5    S1 proposes prepare (1, 2001, 3) for slot 3
    0.5    S1 accepts slot 3, so a majority has chosen it
    0.5    S1 decides slot 3: D1 votes YES on (1, 2001, 3), and locks
    0.5  K1 → S2  2PC PREPARE (1, 2001, 3)
    0.5    S2 proposes prepare (1, 2001, 3) for slot 2
    0.5    S2 accepts slot 2, so a majority has chosen it
    0.5    S2 decides slot 2: D2 votes YES on (1, 2001, 3), and locks
    1.1  S1 → K1  2PC VOTE YES (1, 2001, 3)
    1.1  S2 → K1  2PC VOTE YES (1, 2001, 3)
    1.1    K1 answers: (1, 2001, 3) committed
    2.1    K1 crashes after sending COMMIT to S1
    2.6  K1 → S1  2PC COMMIT (1, 2001, 3)
    2.6    S1 proposes commit (1, 2001, 3) for slot 4
    2.6    S1 accepts slot 4, so a majority has chosen it
    2.6    S1 decides slot 4: D1 commits (1, 2001, 3), and unlocks
    3.2  S1 → K1  2PC ACK (1, 2001, 3)  ✗ K1 is down

# D1 has paid, and D2 still holds its lock. No money is lost meanwhile.
balance 1 2001
---
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   7           │    2001  10

locks
---
┌─────────┬────────┬─────────┬──────────────┬───────────┐
│ account ┆ change ┆ held by ┆ transaction  ┆ locked on │
╞═════════╪════════╪═════════╪══════════════╪═══════════╡
│    2001 ┆     +3 ┆ D1-1:1  ┆ (1, 2001, 3) ┆ C2: S2    │
└─────────┴────────┴─────────┴──────────────┴───────────┘
Each of these shards has voted YES. It keeps the account locked until the
outcome is in its log, and applies the change if that is a commit.

total
---
Total: 30000 units, as when the bank began. No money was made or lost.
┌─────────┬──────────────────────┬──────────┬──────────┐
│ cluster ┆ money on each server ┆ reserved ┆ in doubt │
╞═════════╪══════════════════════╪══════════╪══════════╡
│ C1      ┆ S1: 14997            ┆        0 ┆        0 │
│ C2      ┆ S2: 15000            ┆        0 ┆        1 │
└─────────┴──────────────────────┴──────────┴──────────┘
The total includes +3 for 1 transaction that one shard has committed and another
has in doubt.

# After a timeout, D2 asks D1 for its vote, and commits.
run 3s
---
 1157.7    S2 has waited too long for the outcome of (1, 2001, 3), and asks for the votes
 1160.2  S2 → S1  2PC QUERY (1, 2001, 3)
 1160.2    S1 proposes fence (1, 2001, 3) for slot 5
 1160.2    S1 accepts slot 5, so a majority has chosen it
 1160.2    S1 decides slot 5: the fence finds the YES of D1 on (1, 2001, 3)
 1160.8  S1 → S2  2PC VOTE YES (1, 2001, 3)
 1201.5    S2 proposes fence (1, 2001, 3) for slot 3
 1201.5    S2 accepts slot 3, so a majority has chosen it
 1201.5    S2 decides slot 3: the fence finds the YES of D2 on (1, 2001, 3)
 1201.5    S2 finds that every vote is YES, so (1, 2001, 3) commits
 1202.5    S2 proposes commit (1, 2001, 3) for slot 4
 1202.5    S2 accepts slot 4, so a majority has chosen it
 1202.5    S2 decides slot 4: D2 commits (1, 2001, 3), and unlocks
 1203.0  S2 → S1  2PC COMMIT (1, 2001, 3)
 1203.0    S1 proposes commit (1, 2001, 3) for slot 6
 1203.0    S1 accepts slot 6, so a majority has chosen it
 1203.0    S1 decides slot 6: a duplicate for (1, 2001, 3) changes nothing
 1203.6  S1 → S2  2PC ACK (1, 2001, 3)

balance 1 2001
---
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   7           │    2001  13
