# The disk of S1 is full, but those of S2 and S3 are not, so new work need not wait. S1 transfers
# leadership to a server with space, and would not get a pre-vote now.
bank raw clusters=1 accounts=6 reserve=60360
(full S1)
(start K1)
(transfer 1 2 1)
(run 300ms)
(transfer 2 3 1)
(run 20ms)
(transfer 3 4 1)
(run 20ms)
(transfer 4 5 1)
(run 20ms)
transfer 5 6 1
run 1000ms
status
---
  360.000 K1 → S1  Submit [mark D1-1:5, transfer D1-1:5 (5, 6, 1)]
  360.500 S1 → S2  Accept 1.S1 slot 7 [mark D1-1:5, transfer D1-1:5 (5, 6, 1)] decided=6
  360.500 S1 → S3  Accept 1.S1 slot 7 [mark D1-1:5, transfer D1-1:5 (5, 6, 1)] decided=6
  361.000 S2 → S1  Accepted 1.S1 up to 7
  361.000 S3 → S1  Accepted 1.S1 up to 7
  361.600 S1 → K1  Done [Done, Committed]
  362.100 K1 (5, 6, 1) committed
  403.900 S1 LostLeadership { ballot: 1.S1, why: "its log has no space, and those of a majority have" }
  750.945 S2 → S1  PreVote
  750.945 S2 → S3  PreVote
  750.945 S2 PreVoteBegun
  751.445 S1 → S2  PreVoteReply granted, promised 1.S1
  751.445 S3 → S2  PreVoteReply granted, promised 1.S1
  751.945 S2 Promised { ballot: 2.S2 }
  751.945 S2 Campaigning { ballot: 2.S2 }
  751.945 S2 → S1  Prepare 2.S2 decided=7
  751.945 S2 → S3  Prepare 2.S2 decided=7
  752.645 S1 Promised { ballot: 2.S2 }
  752.645 S1 → S2  Promise 2.S2 decided=7
  752.645 S3 Promised { ballot: 2.S2 }
  752.645 S3 → S2  Promise 2.S2 decided=7
  753.345 S2 Leading { ballot: 2.S2, decided: 7, phase1_end: 7 }
server    role        promised  accepted  decided  locks
S1 in C1  follows S2  2.S2             7        7      0
S2 in C1  leader      2.S2             7        7      0
S3 in C1  follows S2  2.S2             7        7      0

# When S1 has space again, it follows like any other server.
space S1
run 1200ms
transfer 6 1 1
run 10ms
status
---
 1360.000 the disk of S1 has space again
 2003.900 S1 SpaceBack
 2560.000 K1 → S1  Submit [mark D1-1:6, transfer D1-1:6 (6, 1, 1)]
 2560.500 S1 → K1  Refused, S2 leads
 2561.000 K1 Retrying { shard: D1, tasks: 1 }
 2563.000 K1 LeaderFound { shard: D1, leader: S2, ballot: 2.S2 }
 2563.000 K1 → S2  Submit [mark D1-1:6, transfer D1-1:6 (6, 1, 1)]
 2563.500 S2 → S1  Accept 2.S2 slot 8 [mark D1-1:6, transfer D1-1:6 (6, 1, 1)] decided=7
 2563.500 S2 → S3  Accept 2.S2 slot 8 [mark D1-1:6, transfer D1-1:6 (6, 1, 1)] decided=7
 2564.000 S1 → S2  Accepted 2.S2 up to 8
 2564.000 S3 → S2  Accepted 2.S2 up to 8
 2564.600 S2 → K1  Done [Done, Committed]
 2565.100 K1 (6, 1, 1) committed
server    role        promised  accepted  decided  locks
S1 in C1  follows S2  2.S2             8        8      0
S2 in C1  leader      2.S2             8        8      0
S3 in C1  follows S2  2.S2             8        8      0
