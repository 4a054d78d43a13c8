# Two clients meet at account 5, and locks are exclusive. The second transfer aborts, because no
# transaction waits inside the log.
bank raw clusters=2 accounts=8 locks=exclusive
(start K1)
(transfer 2 3 1)
(run 300ms)
(start K2)
(K2 transfer 6 7 1)
(run 300ms)
transfer 1 5 3
K2 transfer 2 5 4
run 10ms
balance 1-8
---
  600.000 K1 → S1  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  600.000 K1 → S4  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  600.000 K2 → S1  Submit [mark D1-2:2, prepare D1-2:2 (2, 5, 4)]
  600.000 K2 → S4  Submit [mark D1-2:2, prepare D1-2:2 (2, 5, 4)]
  600.500 S1 → S2  Accept 1.S1 slot 5 [mark D1-1:2, prepare D1-1:2 (1, 5, 3), mark D1-2:2, prepare D1-2:2 (2, 5, 4)] decided=4
  600.500 S1 → S3  Accept 1.S1 slot 5 [mark D1-1:2, prepare D1-1:2 (1, 5, 3), mark D1-2:2, prepare D1-2:2 (2, 5, 4)] decided=4
  600.500 S4 → S5  Accept 1.S4 slot 3 [mark D1-1:2, prepare D1-1:2 (1, 5, 3), mark D1-2:2, prepare D1-2:2 (2, 5, 4)] decided=2
  600.500 S4 → S6  Accept 1.S4 slot 3 [mark D1-1:2, prepare D1-1:2 (1, 5, 3), mark D1-2:2, prepare D1-2:2 (2, 5, 4)] decided=2
  601.000 S2 → S1  Accepted 1.S1 up to 5
  601.000 S3 → S1  Accepted 1.S1 up to 5
  601.000 S5 → S4  Accepted 1.S4 up to 3
  601.000 S6 → S4  Accepted 1.S4 up to 3
  601.600 S1 → K1  Done [Done, YES]
  601.600 S1 → K2  Done [Done, YES]
  601.600 S4 → K1  Done [Done, YES]
  601.600 S4 → K2  Done [Done, NO lock-contention]
  602.100 K1 (1, 5, 3) committed
  602.100 K2 (2, 5, 4) aborted: lock-contention
  603.100 K1 → S1  Submit [outcome D1-1:2 commit]
  603.100 K1 → S4  Submit [outcome D1-1:2 commit]
  603.100 K2 → S1  Submit [outcome D1-2:2 abort]
  603.100 K2 → S4  Submit [outcome D1-2:2 abort]
  603.600 S1 → S2  Accept 1.S1 slot 6 [outcome D1-1:2 commit, outcome D1-2:2 abort] decided=5
  603.600 S4 → S5  Accept 1.S4 slot 4 [outcome D1-1:2 commit, outcome D1-2:2 abort] decided=3
  604.101 S2 → S1  Accepted 1.S1 up to 6
  604.101 S5 → S4  Accepted 1.S4 up to 4
  604.701 S1 → K1  Done [Done]
  604.701 S1 → K2  Done [Done]
  604.701 S4 → K1  Done [Done]
  604.701 S4 → K2  Done [Done]
  606.701 S1 → S3  Accept 1.S1 slot 6 [outcome D1-1:2 commit, outcome D1-2:2 abort] decided=6
  606.701 S4 → S6  Accept 1.S4 slot 4 [outcome D1-1:2 commit, outcome D1-2:2 abort] decided=4
  607.201 S3 → S1  Accepted 1.S1 up to 6
  607.201 S6 → S4  Accepted 1.S4 up to 4
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1  S2  S3   │ account  S4  S5  S6
      1   7   7   7   │       5  13  13  13
      2   9   9   9   │       6   9   9   9
      3  11  11  11   │       7  11  11  11
      4  10  10  10   │       8  10  10  10
