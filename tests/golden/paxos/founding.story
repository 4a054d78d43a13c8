# Each server has formatted its own disk at its start, and gets `bank found` whenever it starts. Two
# of three do not found a bank, because the third may know of one.
bank raw clusters=1 accounts=6 provisional
(crash S1)
(run 1s)
status
---
server    role               promised  accepted  decided  locks
S1 in C1  crashed
S2 in C1  finds no majority  —                0        0      0
S3 in C1  finds no majority  —                0        0      0

# With S1, all servers promise. The first entry names their disks, and is decided when all have
# accepted it.
(restart S1)
run 3ms
---

# S3 is cut off and does not hear of the transfer.
(start K1)
(run 100ms)
(cut S3 S1)
(cut S3 S2)
transfer 1 2 3
until "K1 (1, 2, 3)"
---
 1103.000 K1 → S1  Submit [open]
 1103.500 S1 → S2  Accept 1.S1 slot 3 [open] decided=2
 1103.500 S1 → S3  Accept 1.S1 slot 3 [open] decided=2
 1104.000 S2 → S1  Accepted 1.S1 up to 3
 1104.600 S1 → K1  Done [opened D1-1]
 1105.100 K1 SessionOpened(D1-1)
 1105.100 K1 → S1  Submit [transfer D1-1:1 (1, 2, 3)]
 1105.600 S1 → S2  Accept 1.S1 slot 4 [transfer D1-1:1 (1, 2, 3)] decided=3
 1106.100 S2 → S1  Accepted 1.S1 up to 4
 1106.600 S1 → S3  Accept 1.S1 slot 4 [transfer D1-1:1 (1, 2, 3)] decided=3
 1106.700 S1 → K1  Done [Committed]
 1107.200 K1 (1, 2, 3) committed

# S2 loses its disk and formats another one at its start, while S1 is down. The new disk does not
# found a second bank with S3.
(crash S1)
(heal)
(exchange S2)
(run 2s)
transfer 1 2 4
until "K1 (1, 2, 4)"
status
---
 3107.200 K1 (1, 2, 4) aborted: no-quorum
server    role               promised  accepted  decided  locks
S1 in C1  crashed
S2 in C1  finds no majority  1.S1             2        2      0
S3 in C1  finds no majority  1.S1             2        2      0

# S1 returns. Together with S3 it is a majority, which readmits S2.
(restart S1)
until "rejoin S2"
(run 1s)
status
balance 1-6
---
 3132.104 S3 → S1  PreVote
 3132.104 S3 → S2  PreVote
 3132.104 S3 PreVoteBegun
 3132.604 S1 → S3  PreVoteReply granted, promised 1.S1
 3133.104 S3 Promised { ballot: 2.S3 }
 3133.104 S3 Campaigning { ballot: 2.S3 }
 3133.104 S3 → S1  Prepare 2.S3 decided=2
 3133.104 S3 → S2  Prepare 2.S3 decided=2
 3133.804 S1 Promised { ballot: 2.S3 }
 3133.804 S1 → S3  Promise 2.S3 decided=3 vote 4 in 1.S1 [transfer D1-1:1 (1, 2, 3)]
 3133.804 S2 Promised { ballot: 2.S3 }
 3134.504 S3 → S1  Fetch from 3
 3135.004 S1 → S3  Entries slot 3 [open]
 3135.504 S3 → S1  Accept 2.S3 slot 4 [transfer D1-1:1 (1, 2, 3)] decided=3
 3135.504 S3 CaughtUp { from: S1, decided: 3 }
 3135.504 S3 Leading { ballot: 2.S3, decided: 3, phase1_end: 4 }
 3136.004 S2 → S3  Learner 2.S3 disk 10002 decided=2
 3136.005 S1 → S3  Accepted 2.S3 up to 4
 3139.105 S2 → S3  Learner 2.S3 disk 10002 decided=2
 3151.140 S2 → S3  Learner 2.S3 disk 10002 decided=2
 3152.140 K1 LeaderFound { shard: D1, leader: S3, ballot: 2.S3 }
 3186.004 S2 → S3  Learner 2.S3 disk 10002 decided=2
 3236.004 S2 → S3  Learner 2.S3 disk 10002 decided=2
 3286.004 S2 → S3  Learner 2.S3 disk 10002 decided=2
 3336.004 S2 → S3  Learner 2.S3 disk 10002 decided=2
 3386.004 S2 → S3  Learner 2.S3 disk 10002 decided=2
 3436.004 S2 → S3  Learner 2.S3 disk 10002 decided=2
 3436.504 S3 → S1  Accept 2.S3 slot 5 [rejoin S2 disk 10002 ballot 2.S3] decided=4
server    role        promised  accepted  decided  locks
S1 in C1  follows S3  2.S3             5        5      0
S2 in C1  follows S3  2.S3             5        5      0
S3 in C1  leader      2.S3             5        5      0
Cluster C1 (shard D1)
account  S1  S2  S3
      1   7   7   7
      2  13  13  13
      3  10  10  10
      4  10  10  10
      5  10  10  10
      6  10  10  10
