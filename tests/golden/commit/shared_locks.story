# T5: two clients meet at account 5, and locks are shared. Both transfers commit.
bank raw clusters=2 servers=1 accounts=8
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
  600.000 K1 → S2  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  600.000 K2 → S1  Submit [mark D1-2:2, prepare D1-2:2 (2, 5, 4)]
  600.000 K2 → S2  Submit [mark D1-2:2, prepare D1-2:2 (2, 5, 4)]
  600.500 S1 → K1  Done [Done, YES]
  600.500 S1 → K2  Done [Done, YES]
  600.500 S2 → K1  Done [Done, YES]
  600.500 S2 → K2  Done [Done, YES]
  601.100 K1 (1, 5, 3) committed
  601.100 K2 (2, 5, 4) committed
  602.100 K1 → S1  Submit [outcome D1-1:2 commit]
  602.100 K1 → S2  Submit [outcome D1-1:2 commit]
  602.100 K2 → S1  Submit [outcome D1-2:2 commit]
  602.100 K2 → S2  Submit [outcome D1-2:2 commit]
  602.600 S1 → K1  Done [Done]
  602.600 S1 → K2  Done [Done]
  602.600 S2 → K1  Done [Done]
  602.600 S2 → K2  Done [Done]
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   7           │       5  17
      2   5           │       6   9
      3  11           │       7  11
      4  10           │       8  10
