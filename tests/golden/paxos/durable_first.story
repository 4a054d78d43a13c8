# P1: an acceptance is answered after its sync. A repeated proposal is also answered only after the
# sync.
bank raw clusters=1 accounts=6 seed=4
(start K1)
(run 300ms)
show syncs
transfer 1 2 3
run 10ms
---
  300.000 K1 → S1  Submit [open]
  300.500 S1 → S2  Accept 1.S1 slot 2 [open] decided=1
  300.500 S1 → S3  Accept 1.S1 slot 2 [open] decided=1
  300.500 S1 synced
  301.000 S2 synced
  301.000 S2 → S1  Accepted 1.S1 up to 2
  301.000 S3 synced
  301.000 S3 → S1  Accepted 1.S1 up to 2
  301.600 S1 → K1  Done [opened D1-1]
  302.100 K1 SessionOpened(D1-1)
  302.100 K1 → S1  Submit [transfer D1-1:1 (1, 2, 3)]
  302.600 S1 → S2  Accept 1.S1 slot 3 [transfer D1-1:1 (1, 2, 3)] decided=2
  302.600 S1 synced
  303.100 S2 synced
  303.100 S2 → S1  Accepted 1.S1 up to 3
  303.600 S1 → S3  Accept 1.S1 slot 3 [transfer D1-1:1 (1, 2, 3)] decided=2
  303.700 S1 → K1  Done [Committed]
  304.100 S3 synced
  304.100 S3 → S1  Accepted 1.S1 up to 3
  304.200 K1 (1, 2, 3) committed

# S2 dies before the sync. It has not answered, so nobody has counted the vote that
# it loses.
crash S2 before sync
transfer 1 2 4
run 10ms
---
  310.000 K1 → S1  Submit [mark D1-1:2, transfer D1-1:2 (1, 2, 4)]
  310.500 S1 → S2  Accept 1.S1 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 4)] decided=3
  310.500 S1 → S3  Accept 1.S1 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 4)] decided=3
  310.500 S1 synced
  311.000 S2 crashes
  311.000 S3 synced
  311.000 S3 → S1  Accepted 1.S1 up to 4
  311.600 S1 → K1  Done [Done, Committed]
  312.100 K1 (1, 2, 4) committed

# S3 dies after the sync and before the answer. It finds its vote on disk, unanswered.
crash S3 after sync
transfer 1 2 2
run 10ms
restart S2
restart S3
run 200ms
status
balance 1-6
---
  320.000 K1 → S1  Submit [mark D1-1:3, transfer D1-1:3 (1, 2, 2)]
  320.500 S1 → S3  Accept 1.S1 slot 5 [mark D1-1:3, transfer D1-1:3 (1, 2, 2)] decided=4
  320.500 S1 synced
  321.000 S3 synced
  321.000 S3 crashes
  322.500 S1 → S2  Accept 1.S1 slot 5 [mark D1-1:3, transfer D1-1:3 (1, 2, 2)] decided=4
  330.000 S2 starts: promised 1.S1, decided 1, log up to 3
  330.000 S3 starts: promised 1.S1, decided 4, log up to 5
  354.900 S1 → K1  Done [Done, Committed]
  354.900 S1 Resending { to: S2, from: 4 }
  355.400 K1 (1, 2, 2) committed
  356.900 S1 → S2  Accept 1.S1 slots 4–5 [mark D1-1:2, transfer D1-1:2 (1, 2, 4)] [mark D1-1:3, transfer D1-1:3 (1, 2, 2)] decided=5
  357.400 S2 synced
  357.400 S2 → S1  Accepted 1.S1 up to 5
  401.600 S1 synced
  454.400 S2 synced
  457.400 S3 synced
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             5        5      0
S2 in C1  follows S1  1.S1             5        5      0
S3 in C1  follows S1  1.S1             5        5      0
Cluster C1 (shard D1)
account  S1  S2  S3
      1   1   1   1
      2  19  19  19
      3  10  10  10
      4  10  10  10
      5  10  10  10
      6  10  10  10
