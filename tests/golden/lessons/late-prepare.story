# A delayed PREPARE meets the fence. To abort safely, it is not enough that a shard has not voted:
# it must never vote YES later. A fence therefore writes NO into its log.
bank clusters=2 servers=1

# D1 votes YES. The PREPARE for D2 is stuck in the network, and the coordinator dies.
delay coordinator D2
transfer 1 2001 3
run 10ms
---
    0.0  K1 → S2  2PC PREPARE (1, 2001, 3)  ✗ delayed
    0.5  K1 → S1  2PC PREPARE (1, 2001, 3)
    0.5    S1 proposes prepare (1, 2001, 3) for slot 3
    0.5    S1 accepts slot 3, so a majority has chosen it
    0.5    S1 decides slot 3: D1 votes YES on (1, 2001, 3), and locks
    1.1  S1 → K1  2PC VOTE YES (1, 2001, 3)

crash coordinator
locks
---
┌─────────┬────────┬─────────┬──────────────┬───────────┐
│ account ┆ change ┆ held by ┆ transaction  ┆ locked on │
╞═════════╪════════╪═════════╪══════════════╪═══════════╡
│       1 ┆     -3 ┆ D1-1:1  ┆ (1, 2001, 3) ┆ C1: S1    │
└─────────┴────────┴─────────┴──────────────┴───────────┘
Each of these shards has voted YES. It keeps the account locked until the
outcome is in its log, and applies the change if that is a commit.

# After a timeout, D1 asks D2 for its vote. D2 has none, so the fence becomes its NO.
run 3s
---
 1355.1    S1 has waited too long for the outcome of (1, 2001, 3), and asks for the votes
 1357.6  S1 → S2  2PC QUERY (1, 2001, 3)
 1357.6    S2 proposes fence (1, 2001, 3) for slot 2
 1357.6    S2 accepts slot 2, so a majority has chosen it
 1357.6    S2 decides slot 2: D2 has not seen (1, 2001, 3), so the fence votes NO
 1358.2  S2 → S1  2PC VOTE NO (1, 2001, 3)
 1401.5    S1 proposes fence (1, 2001, 3) for slot 4
 1401.5    S1 accepts slot 4, so a majority has chosen it
 1401.5    S1 decides slot 4: the fence finds the YES of D1 on (1, 2001, 3)
 1401.5    S1 finds that a vote is NO, so (1, 2001, 3) aborts
 1402.5    S1 proposes abort (1, 2001, 3) for slot 5
 1402.5    S1 accepts slot 5, so a majority has chosen it
 1402.5    S1 decides slot 5: D1 aborts (1, 2001, 3), and unlocks
 1403.0  S1 → S2  2PC ABORT (1, 2001, 3)
 1403.0    S2 proposes abort (1, 2001, 3) for slot 3
 1403.0    S2 accepts slot 3, so a majority has chosen it
 1403.0    S2 decides slot 3: D2 has nothing to undo for (1, 2001, 3)
 1403.6  S2 → S1  2PC ACK (1, 2001, 3)

# The PREPARE arrives after all. Without the fence, D2 would lock the account for a transfer that
# has aborted.
deliver coordinator D2
run 10ms
---
 3010.5  K1 → S2  2PC PREPARE (1, 2001, 3)
 3010.5    S2 proposes prepare (1, 2001, 3) for slot 4
 3010.5    S2 accepts slot 4, so a majority has chosen it
 3010.5    S2 decides slot 4: (1, 2001, 3) meets the fence, and changes nothing

locks
---
No account is locked. A transfer across shards holds its locks from the YES
votes until its outcome, usually for a few milliseconds.

balance 1 2001
---
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1  10           │    2001  10
