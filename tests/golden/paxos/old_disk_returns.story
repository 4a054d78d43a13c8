# S3's disk is believed lost, and S3 gets a new one. S1 proposes to admit it, followed by a
# transfer. S2 accepts the first proposal and never receives the second. Its answers are lost.
bank raw clusters=1 accounts=6
(start K1)
(transfer 1 2 1)
(run 300ms)
exchange S3
until "rejoin S3"
---
  300.000 S3 crashes
  300.000 S3 gets a new disk
  300.000 S3 starts: promised 0.S0, decided 0, log up to 0
  304.400 S3 → S1  Learner 1.S1 disk 10003 decided=0
  304.400 S3 → S1  Fetch from 1
  304.400 S3 Promised { ballot: 1.S1 }
  304.901 S1 → S3  Entries slots 1–3 [level 10 with shared locks, more sessions] [open] [transfer D1-1:1 (1, 2, 1)]
  305.401 S3 CaughtUp { from: S1, decided: 3 }
  354.400 S3 → S1  Learner 1.S1 disk 10003 decided=3
  404.400 S3 → S1  Learner 1.S1 disk 10003 decided=3
  454.400 S3 → S1  Learner 1.S1 disk 10003 decided=3
  504.400 S3 → S1  Learner 1.S1 disk 10003 decided=3
  554.400 S3 → S1  Learner 1.S1 disk 10003 decided=3
  554.900 S1 → S2  Accept 1.S1 slot 4 [rejoin S3 disk 10003 ballot 1.S1] decided=3
  554.900 S1 → S3  Accept 1.S1 slot 4 [rejoin S3 disk 10003 ballot 1.S1] decided=3

cut S2 -> S1
run 1ms
(delay S1 -> S2)
transfer 1 2 3
run 1ms
---
  555.400 S2 → S1  Accepted 1.S1 up to 4
  555.900 K1 → S1  Submit [mark D1-1:2, transfer D1-1:2 (1, 2, 3)]
  556.400 S1 → S2  Accept 1.S1 slot 5 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  556.400 S1 → S3  Accept 1.S1 slot 5 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3

# The old disk was not lost. S3 returns with it and accepts both proposals. That decides the entry
# that admits the new disk, but nothing after it, because the old disk no longer counts there.
exchange S3
run 60ms
status
---
  556.900 S3 crashes
  556.900 S3 gets its other disk back
  556.900 S3 starts: promised 1.S1, decided 3, log up to 3
  604.900 S1 → S3  Accept 1.S1 slots 4–5 [rejoin S3 disk 10003 ballot 1.S1] [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  604.900 S1 Resending { to: S3, from: 4 }
  605.400 S3 → S1  Accepted 1.S1 up to 5
  609.000 S1 → S3  Outdated disk 3 decided=4
  609.000 S1 Ignored { from: S3, what: "the vote of a lost disk" }
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             5        4      0
S2 in C1  follows S1  1.S1             4        3      0
S3 in C1  follows S1  1.S1             5        4      0

# S2 learns from S1 that the entry is decided, and S1 dies. The new disk is now admitted, and
# together with it S2 is a majority that knows nothing of the transfer. S1 must not have told the
# client that it committed.
(lose Accept S1 S2)
(deliver)
(run 1ms)
crash S1
(heal)
exchange S3
until " Leading {"
until "K1 (1, 2, 3)"
status
balance 1-6
---
  617.900 S1 crashes
  617.900 S3 crashes
  617.900 S3 gets its other disk back
  617.900 S3 starts: promised 1.S1, decided 3, log up to 3
  618.900 K1 Retrying { shard: D1, tasks: 1 }
  920.400 S2 → S1  PreVote
  920.400 S2 → S3  PreVote
  920.400 S2 PreVoteBegun
  967.744 S3 → S1  Fetch from 4
  967.744 S3 → S2  Fetch from 4
  968.244 S2 → S3  Entries slot 4 [rejoin S3 disk 10003 ballot 1.S1]
  968.744 S3 CaughtUp { from: S2, decided: 4 }
  970.400 S3 → S1  PreVote
  970.400 S3 → S2  PreVote
  970.400 S3 PreVoteBegun
  970.900 S2 → S3  PreVoteReply granted, promised 1.S1
  971.400 S3 Promised { ballot: 2.S3 }
  971.400 S3 Campaigning { ballot: 2.S3 }
  971.400 S3 → S1  Prepare 2.S3 decided=4
  971.400 S3 → S2  Prepare 2.S3 decided=4
  972.100 S2 Promised { ballot: 2.S3 }
  972.100 S2 → S3  Promise 2.S3 decided=4
  972.800 S3 Leading { ballot: 2.S3, decided: 4, phase1_end: 4 }
  984.400 K1 LeaderFound { shard: D1, leader: S3, ballot: 2.S3 }
  984.400 K1 → S3  Submit [mark D1-1:2, transfer D1-1:2 (1, 2, 3)]
  984.900 S3 → S2  Accept 2.S3 slot 5 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=4
  985.400 S2 → S3  Accepted 2.S3 up to 5
  986.000 S3 → K1  Done [Done, Committed]
  986.500 K1 (1, 2, 3) committed
server    role        promised  accepted  decided  locks
S1 in C1  crashed
S2 in C1  follows S3  2.S3             5        4      0
S3 in C1  leader      2.S3             5        5      0
Cluster C1 (shard D1)
account  S1  S2  S3
      1   —   9   6
      2   —  11  14
      3   —  10  10
      4   —  10  10
      5   —  10  10
      6   —  10  10
— crashed

(restart S1)
(run 2s)
status
balance 1-6
---
server    role        promised  accepted  decided  locks
S1 in C1  follows S3  2.S3             5        5      0
S2 in C1  follows S3  2.S3             5        5      0
S3 in C1  leader      2.S3             5        5      0
Cluster C1 (shard D1)
account  S1  S2  S3
      1   6   6   6
      2  14  14  14
      3  10  10  10
      4  10  10  10
      5  10  10  10
      6  10  10  10
