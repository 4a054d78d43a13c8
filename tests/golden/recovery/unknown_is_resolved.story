# T8: one shard loses its majority while the transaction is under way. The outcome is unknown until
# a fence finds it.
bank raw clusters=2 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
delay K1 -> S4
transfer 1 5 3
run 5ms
fail S4
fail S5
until "unknown"
---
  300.000 K1 → S1  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  300.000 K1 → S4  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  300.500 S1 → S2  Accept 1.S1 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
  300.500 S1 → S3  Accept 1.S1 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
  301.000 S2 → S1  Accepted 1.S1 up to 4
  301.000 S3 → S1  Accepted 1.S1 up to 4
  301.600 S1 → K1  Done [Done, YES]
  305.000 S4 fails
  305.000 S5 fails
  312.093 K1 Retrying { shard: D2, tasks: 1 }
  612.593 S6 → S4  PreVote
  612.593 S6 → S5  PreVote
  612.593 S6 PreVoteBegun
  733.086 S6 → S4  PreVote
  733.086 S6 → S5  PreVote
  733.086 S6 PreVoteBegun
  913.093 K1 NoQuorum { shard: D2 }
  913.093 K1 Commit(Fencing { id: D1-1:2, count: 1 })
  913.093 K1 (1, 5, 3) unknown

recover S4
recover S5
run 3s
status
balance 1-8
---
  913.093 S4 recovers
  913.093 S5 recovers
  913.093 S4 LostLeadership { ballot: 1.S4, why: "the server was disconnected" }
  930.287 S6 → S4  PreVote
  930.287 S6 → S5  PreVote
  930.287 S6 PreVoteBegun
  930.787 S4 → S6  PreVoteReply granted, promised 1.S4
  930.787 S5 → S6  PreVoteReply granted, promised 1.S4
  931.287 S6 Promised { ballot: 2.S6 }
  931.287 S6 Campaigning { ballot: 2.S6 }
  931.287 S6 → S4  Prepare 2.S6 decided=1
  931.287 S6 → S5  Prepare 2.S6 decided=1
  931.987 S4 Promised { ballot: 2.S6 }
  931.987 S4 → S6  Promise 2.S6 decided=1
  931.987 S5 Promised { ballot: 2.S6 }
  931.987 S5 → S6  Promise 2.S6 decided=1
  932.687 S6 Leading { ballot: 2.S6, decided: 1, phase1_end: 1 }
 1026.593 K1 LeaderFound { shard: D2, leader: S6, ballot: 2.S6 }
 1026.593 K1 → S6  Submit [mark D1-1:2, fence D1-1:2]
 1027.093 S6 → S4  Accept 2.S6 slot 2 [mark D1-1:2, fence D1-1:2] decided=1
 1027.093 S6 → S5  Accept 2.S6 slot 2 [mark D1-1:2, fence D1-1:2] decided=1
 1027.593 S4 → S6  Accepted 2.S6 up to 2
 1027.593 S5 → S6  Accepted 2.S6 up to 2
 1028.193 S6 → K1  Done [Done, NO no-quorum]
 1028.693 K1 (1, 5, 3) aborted: no-quorum
 1029.693 K1 → S1  Submit [outcome D1-1:2 abort]
 1029.693 K1 → S6  Submit [outcome D1-1:2 abort]
 1030.193 S1 → S2  Accept 1.S1 slot 5 [outcome D1-1:2 abort] decided=4
 1030.193 S1 → S3  Accept 1.S1 slot 5 [outcome D1-1:2 abort] decided=4
 1030.193 S6 → S4  Accept 2.S6 slot 3 [outcome D1-1:2 abort] decided=2
 1030.693 S2 → S1  Accepted 1.S1 up to 5
 1030.693 S3 → S1  Accepted 1.S1 up to 5
 1030.694 S4 → S6  Accepted 2.S6 up to 3
 1031.293 S1 → K1  Done [Done]
 1031.294 S6 → K1  Done [Done]
 1033.294 S6 → S5  Accept 2.S6 slot 3 [outcome D1-1:2 abort] decided=3
 1033.794 S5 → S6  Accepted 2.S6 up to 3
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             5        5      0
S2 in C1  follows S1  1.S1             5        5      0
S3 in C1  follows S1  1.S1             5        5      0
S4 in C2  follows S6  2.S6             3        3      0
S5 in C2  follows S6  2.S6             3        3      0
S6 in C2  leader      2.S6             3        3      0
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1  S2  S3   │ account  S4  S5  S6
      1  10  10  10   │       5  10  10  10
      2   9   9   9   │       6  10  10  10
      3  11  11  11   │       7  10  10  10
      4  10  10  10   │       8  10  10  10
