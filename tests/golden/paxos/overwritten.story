# The leader accepts a slot that reaches nobody, and dies. A new leader decides another value there.
# The old leader returns with its vote of the older ballot, which is overwritten.
bank raw clusters=1 accounts=6
(start K1)
(start K2)
(transfer 1 2 1)
(K2 transfer 4 5 1)
(run 300ms)
cut S1 S2
cut S1 S3
transfer 1 2 3
run 1ms
crash K1
crash S1
heal
K2 transfer 4 5 2
until "K2 (4, 5, 2)"
---
  300.000 K1 → S1  Submit [mark D1-1:2, transfer D1-1:2 (1, 2, 3)]
  300.500 S1 → S2  Accept 1.S1 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  300.500 S1 → S3  Accept 1.S1 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  301.000 K1 dies
  301.000 S1 crashes
  301.000 K2 → S1  Submit [mark D1-2:2, transfer D1-2:2 (4, 5, 2)]
  303.776 K2 Retrying { shard: D1, tasks: 1 }
  604.276 S2 → S1  PreVote
  604.276 S2 → S3  PreVote
  604.276 S2 PreVoteBegun
  604.276 S3 → S1  PreVote
  604.276 S3 → S2  PreVote
  604.276 S3 PreVoteBegun
  604.776 S3 → S2  PreVoteReply granted, promised 1.S1
  604.776 S2 → S3  PreVoteReply granted, promised 1.S1
  605.276 S2 Promised { ballot: 2.S2 }
  605.276 S2 Campaigning { ballot: 2.S2 }
  605.276 S2 → S1  Prepare 2.S2 decided=3
  605.276 S2 → S3  Prepare 2.S2 decided=3
  605.276 S3 Promised { ballot: 2.S3 }
  605.276 S3 Campaigning { ballot: 2.S3 }
  605.276 S3 → S1  Prepare 2.S3 decided=3
  605.276 S3 → S2  Prepare 2.S3 decided=3
  605.976 S3 → S2  Refuse 2.S2, promised 2.S3
  605.976 S2 Promised { ballot: 2.S3 }
  605.976 S2 → S3  Promise 2.S3 decided=3
  606.676 S3 Leading { ballot: 2.S3, decided: 3, phase1_end: 3 }
  618.276 K2 LeaderFound { shard: D1, leader: S3, ballot: 2.S3 }
  618.276 K2 → S3  Submit [mark D1-2:2, transfer D1-2:2 (4, 5, 2)]
  618.776 S3 → S2  Accept 2.S3 slot 4 [mark D1-2:2, transfer D1-2:2 (4, 5, 2)] decided=3
  619.276 S2 → S3  Accepted 2.S3 up to 4
  619.876 S3 → K2  Done [Done, Committed]
  620.376 K2 (4, 5, 2) committed

restart S1
run 100ms
status
balance 1-6
---
  620.376 S1 starts: promised 1.S1, decided 3, log up to 4
  622.376 S1 Promised { ballot: 2.S3 }
  623.876 S3 → S1  Accept 2.S3 slot 4 [mark D1-2:2, transfer D1-2:2 (4, 5, 2)] decided=4
  624.376 S1 → S3  Accepted 2.S3 up to 4
server    role        promised  accepted  decided  locks
S1 in C1  follows S3  2.S3             4        4      0
S2 in C1  follows S3  2.S3             4        4      0
S3 in C1  leader      2.S3             4        4      0
Cluster C1 (shard D1)
account  S1  S2  S3
      1   9   9   9
      2  11  11  11
      3  10  10  10
      4   7   7   7
      5  13  13  13
      6  10  10  10
