# T3: the outcome leaves right ahead of the next request, so a client never meets its own lock.
bank raw clusters=2 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
transfer 1 5 3
until "K1 (1, 5, 3) committed"
---
  300.000 K1 → S1  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  300.000 K1 → S4  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  300.500 S1 → S2  Accept 1.S1 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
  300.500 S1 → S3  Accept 1.S1 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
  300.500 S4 → S5  Accept 1.S4 slot 2 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=1
  300.500 S4 → S6  Accept 1.S4 slot 2 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=1
  301.000 S2 → S1  Accepted 1.S1 up to 4
  301.000 S3 → S1  Accepted 1.S1 up to 4
  301.000 S5 → S4  Accepted 1.S4 up to 2
  301.000 S6 → S4  Accepted 1.S4 up to 2
  301.600 S1 → K1  Done [Done, YES]
  301.600 S4 → K1  Done [Done, YES]
  302.100 K1 (1, 5, 3) committed

transfer 1 5 4
run 10ms
balance 1-8
---
  302.100 K1 → S1  Submit [outcome D1-1:2 commit, prepare D1-1:3 (1, 5, 4)]
  302.100 K1 → S4  Submit [outcome D1-1:2 commit, prepare D1-1:3 (1, 5, 4)]
  302.600 S1 → S2  Accept 1.S1 slot 5 [outcome D1-1:2 commit, prepare D1-1:3 (1, 5, 4)] decided=4
  302.600 S4 → S5  Accept 1.S4 slot 3 [outcome D1-1:2 commit, prepare D1-1:3 (1, 5, 4)] decided=2
  303.100 S2 → S1  Accepted 1.S1 up to 5
  303.100 S5 → S4  Accepted 1.S4 up to 3
  303.600 S1 → S3  Accept 1.S1 slot 5 [outcome D1-1:2 commit, prepare D1-1:3 (1, 5, 4)] decided=4
  303.600 S4 → S6  Accept 1.S4 slot 3 [outcome D1-1:2 commit, prepare D1-1:3 (1, 5, 4)] decided=2
  303.700 S1 → K1  Done [Done, YES]
  303.700 S4 → K1  Done [Done, YES]
  304.100 S3 → S1  Accepted 1.S1 up to 5
  304.100 S6 → S4  Accepted 1.S4 up to 3
  304.200 K1 (1, 5, 4) committed
  305.200 K1 → S1  Submit [mark D1-1:3, outcome D1-1:3 commit]
  305.200 K1 → S4  Submit [mark D1-1:3, outcome D1-1:3 commit]
  305.700 S1 → S2  Accept 1.S1 slot 6 [mark D1-1:3, outcome D1-1:3 commit] decided=5
  305.700 S1 → S3  Accept 1.S1 slot 6 [mark D1-1:3, outcome D1-1:3 commit] decided=5
  305.700 S4 → S5  Accept 1.S4 slot 4 [mark D1-1:3, outcome D1-1:3 commit] decided=3
  305.700 S4 → S6  Accept 1.S4 slot 4 [mark D1-1:3, outcome D1-1:3 commit] decided=3
  306.200 S2 → S1  Accepted 1.S1 up to 6
  306.200 S3 → S1  Accepted 1.S1 up to 6
  306.200 S5 → S4  Accepted 1.S4 up to 4
  306.200 S6 → S4  Accepted 1.S4 up to 4
  306.800 S1 → K1  Done [Done, Done]
  306.800 S4 → K1  Done [Done, Done]
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1  S2  S3   │ account  S4  S5  S6
      1   3   3   3   │       5  17  17  17
      2   9   9   9   │       6  10  10  10
      3  11  11  11   │       7  10  10  10
      4  10  10  10   │       8  10  10  10
