# The leader accepts a slot that reaches nobody, and restarts while S3 is down. The next leader
# needs S1's promise, finds its vote of the old ballot and proposes the value again. The client
# repeats its request and gets the recorded answer (B3).
bank raw clusters=1 accounts=6
(start K1)
(transfer 1 2 1)
(run 300ms)
cut S1 S2
cut S1 S3
transfer 1 2 3
run 1ms
crash S1
(fail S3)
(heal)
restart S1
until "K1 (1, 2, 3)"
---
  300.000 K1 → S1  Submit [mark D1-1:2, transfer D1-1:2 (1, 2, 3)]
  300.500 S1 → S2  Accept 1.S1 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  300.500 S1 → S3  Accept 1.S1 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  301.000 S1 crashes
  301.000 S1 starts: promised 1.S1, decided 3, log up to 4
  315.701 K1 Retrying { shard: D1, tasks: 1 }
  317.201 S1 → S2  PreVote
  317.201 S1 → S3  PreVote
  317.201 S1 PreVoteBegun
  317.701 S2 → S1  PreVoteReply granted, promised 1.S1
  318.201 S1 Promised { ballot: 2.S1 }
  318.201 S1 Campaigning { ballot: 2.S1 }
  318.201 S1 → S2  Prepare 2.S1 decided=3
  318.201 S1 → S3  Prepare 2.S1 decided=3
  318.901 S2 Promised { ballot: 2.S1 }
  318.901 S2 → S1  Promise 2.S1 decided=3
  319.601 S1 → S2  Accept 2.S1 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  319.601 S1 Leading { ballot: 2.S1, decided: 3, phase1_end: 4 }
  320.102 S2 → S1  Accepted 2.S1 up to 4
  331.201 K1 LeaderFound { shard: D1, leader: S1, ballot: 2.S1 }
  331.201 K1 → S1  Submit [mark D1-1:2, transfer D1-1:2 (1, 2, 3)]
  331.701 S1 → S2  Accept 2.S1 slot 5 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=4
  332.201 S2 → S1  Accepted 2.S1 up to 5
  332.801 S1 → K1  Done [Done, Committed]
  333.301 K1 (1, 2, 3) committed

recover S3
run 100ms
status
balance 1-6
---
  333.301 S3 recovers
  335.301 S3 Promised { ballot: 2.S1 }
  336.801 S1 → S3  Accept 2.S1 slots 4–5 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=5
  337.301 S3 → S1  Accepted 2.S1 up to 5
server    role        promised  accepted  decided  locks
S1 in C1  leader      2.S1             5        5      0
S2 in C1  follows S1  2.S1             5        5      0
S3 in C1  follows S1  2.S1             5        5      0
Cluster C1 (shard D1)
account  S1  S2  S3
      1   6   6   6
      2  14  14  14
      3  10  10  10
      4  10  10  10
      5  10  10  10
      6  10  10  10
