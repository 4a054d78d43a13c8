# One NO decides the outcome, and the other shard releases its hold.
bank raw clusters=2 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
transfer 1 5 11
run 10ms
balance 1-8
---
  300.000 K1 → S1  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 11)]
  300.000 K1 → S4  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 11)]
  300.500 S1 → S2  Accept 1.S1 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 11)] decided=3
  300.500 S1 → S3  Accept 1.S1 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 11)] decided=3
  300.500 S4 → S5  Accept 1.S4 slot 2 [mark D1-1:2, prepare D1-1:2 (1, 5, 11)] decided=1
  300.500 S4 → S6  Accept 1.S4 slot 2 [mark D1-1:2, prepare D1-1:2 (1, 5, 11)] decided=1
  301.000 S2 → S1  Accepted 1.S1 up to 4
  301.000 S3 → S1  Accepted 1.S1 up to 4
  301.000 S5 → S4  Accepted 1.S4 up to 2
  301.000 S6 → S4  Accepted 1.S4 up to 2
  301.600 S1 → K1  Done [Done, NO insufficient-balance]
  301.600 S4 → K1  Done [Done, YES]
  302.100 K1 (1, 5, 11) aborted: insufficient-balance
  303.100 K1 → S1  Submit [outcome D1-1:2 abort]
  303.100 K1 → S4  Submit [outcome D1-1:2 abort]
  303.600 S1 → S2  Accept 1.S1 slot 5 [outcome D1-1:2 abort] decided=4
  303.600 S4 → S5  Accept 1.S4 slot 3 [outcome D1-1:2 abort] decided=2
  304.101 S2 → S1  Accepted 1.S1 up to 5
  304.101 S5 → S4  Accepted 1.S4 up to 3
  304.701 S1 → K1  Done [Done]
  304.701 S4 → K1  Done [Done]
  306.701 S1 → S3  Accept 1.S1 slot 5 [outcome D1-1:2 abort] decided=5
  306.701 S4 → S6  Accept 1.S4 slot 3 [outcome D1-1:2 abort] decided=3
  307.201 S3 → S1  Accepted 1.S1 up to 5
  307.201 S6 → S4  Accepted 1.S4 up to 3
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1  S2  S3   │ account  S4  S5  S6
      1  10  10  10   │       5  10  10  10
      2   9   9   9   │       6  10  10  10
      3  11  11  11   │       7  10  10  10
      4  10  10  10   │       8  10  10  10
