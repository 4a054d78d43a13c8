# S3 misses entries and gets them from the leader's memory, and after the leader's restart from its
# disk.
bank raw clusters=1 accounts=6
(start K1)
(run 300ms)
fail S3
(transfer 1 2 1)
(run 20ms)
(transfer 1 2 2)
(run 20ms)
recover S3
run 60ms
status
---
  300.000 S3 fails
  340.000 S3 recovers
  354.900 S1 Resending { to: S3, from: 2 }
  356.900 S1 → S3  Accept 1.S1 slots 2–4 [open] [transfer D1-1:1 (1, 2, 1)] [mark D1-1:2, transfer D1-1:2 (1, 2, 2)] decided=4
  357.400 S3 → S1  Accepted 1.S1 up to 4
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             4        4      0
S2 in C1  follows S1  1.S1             4        4      0
S3 in C1  follows S1  1.S1             4        4      0

fail S3
(transfer 2 1 3)
(run 20ms)
(transfer 3 1 4)
(run 300ms)
(crash S1)
(crash S2)
(restart S1)
(restart S2)
run 1s
status
---
  400.000 S3 fails
  730.679 S1 → S2  PreVote
  730.679 S1 → S3  PreVote
  730.679 S1 PreVoteBegun
  731.179 S2 → S1  PreVoteReply granted, promised 1.S1
  731.679 S1 Promised { ballot: 2.S1 }
  731.679 S1 Campaigning { ballot: 2.S1 }
  731.679 S1 → S2  Prepare 2.S1 decided=6
  731.679 S1 → S3  Prepare 2.S1 decided=6
  732.379 S2 Promised { ballot: 2.S1 }
  732.379 S2 → S1  Promise 2.S1 decided=6
  733.079 S1 Leading { ballot: 2.S1, decided: 6, phase1_end: 6 }
  744.679 K1 LeaderFound { shard: D1, leader: S1, ballot: 2.S1 }
server    role          promised  accepted  decided  locks
S1 in C1  leader        2.S1             6        6      0
S2 in C1  follows S1    2.S1             6        6      0
S3 in C1  disconnected  1.S1             4        4      0

recover S3
run 500ms
status
balance 1-6
---
 1720.000 S3 recovers
 1733.579 S3 Promised { ballot: 2.S1 }
 1734.279 S1 → S3  Accept 2.S1 slots 5–6 [mark D1-1:3, transfer D1-1:3 (2, 1, 3)] [mark D1-1:4, transfer D1-1:4 (3, 1, 4)] decided=6
 1734.779 S3 → S1  Accepted 2.S1 up to 6
server    role        promised  accepted  decided  locks
S1 in C1  leader      2.S1             6        6      0
S2 in C1  follows S1  2.S1             6        6      0
S3 in C1  follows S1  2.S1             6        6      0
Cluster C1 (shard D1)
account  S1  S2  S3
      1  14  14  14
      2  10  10  10
      3   6   6   6
      4  10  10  10
      5  10  10  10
      6  10  10  10
