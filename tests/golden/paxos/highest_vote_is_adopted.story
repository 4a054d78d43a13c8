# S1's proposal reaches only S3, and S1 dies. S2 leads next, finds S3's vote (P2) and proposes the
# value in its own ballot. The client repeats its request and gets the recorded answer.
bank raw clusters=1 accounts=6
(start K1)
(transfer 1 2 1)
(run 300ms)
cut S1 S2
cut S3 -> S1
transfer 1 2 3
run 2ms
---
  300.000 K1 → S1  Submit [mark D1-1:2, transfer D1-1:2 (1, 2, 3)]
  300.500 S1 → S2  Accept 1.S1 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  300.500 S1 → S3  Accept 1.S1 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  301.000 S3 → S1  Accepted 1.S1 up to 4

crash S1
heal
cut K1 S3
until "K1 (1, 2, 3)"
---
  302.000 S1 crashes
  318.545 K1 Retrying { shard: D1, tasks: 1 }
  619.045 S2 → S1  PreVote
  619.045 S2 → S3  PreVote
  619.045 S2 PreVoteBegun
  619.545 S3 → S2  PreVoteReply granted, promised 1.S1
  620.045 S2 Promised { ballot: 2.S2 }
  620.045 S2 Campaigning { ballot: 2.S2 }
  620.045 S2 → S1  Prepare 2.S2 decided=3
  620.045 S2 → S3  Prepare 2.S2 decided=3
  620.745 S3 Promised { ballot: 2.S2 }
  620.745 S3 → S2  Promise 2.S2 decided=3 vote 4 in 1.S1 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)]
  621.445 S2 → S3  Accept 2.S2 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  621.445 S2 Leading { ballot: 2.S2, decided: 3, phase1_end: 4 }
  621.946 S3 → S2  Accepted 2.S2 up to 4
  633.045 K1 LeaderFound { shard: D1, leader: S2, ballot: 2.S2 }
  633.045 K1 → S2  Submit [mark D1-1:2, transfer D1-1:2 (1, 2, 3)]
  633.545 S2 → S3  Accept 2.S2 slot 5 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=4
  634.045 S3 → S2  Accepted 2.S2 up to 5
  634.645 S2 → K1  Done [Done, Committed]
  635.145 K1 (1, 2, 3) committed

status
balance 1-6
---
server    role        promised  accepted  decided  locks
S1 in C1  crashed
S2 in C1  leader      2.S2             5        5      0
S3 in C1  follows S2  2.S2             5        4      0
Cluster C1 (shard D1)
account  S1  S2  S3
      1   —   6   6
      2   —  14  14
      3   —  10  10
      4   —  10  10
      5   —  10  10
      6   —  10  10
— crashed

(restart S1)
(run 1s)
status
balance 1-6
---
server    role        promised  accepted  decided  locks
S1 in C1  follows S2  2.S2             5        5      0
S2 in C1  leader      2.S2             5        5      0
S3 in C1  follows S2  2.S2             5        5      0
Cluster C1 (shard D1)
account  S1  S2  S3
      1   6   6   6
      2  14  14  14
      3  10  10  10
      4  10  10  10
      5  10  10  10
      6  10  10  10
