# All servers of both clusters lose their power in the middle of a transaction, and return with
# nothing but their disks.
bank raw clusters=2 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
transfer 1 5 3
until "K1 (1, 5, 3) committed"
(crash S1)
(crash S2)
(crash S3)
(crash S4)
(crash S5)
(crash S6)
crash K1
(restart S1)
(restart S2)
(restart S3)
(restart S4)
(restart S5)
(restart S6)
run 5s
status
balance 1-8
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
  302.100 K1 dies
  634.150 S4 → S5  PreVote
  634.150 S4 → S6  PreVote
  634.150 S4 PreVoteBegun
  634.650 S5 → S4  PreVoteReply granted, promised 1.S4
  634.650 S6 → S4  PreVoteReply granted, promised 1.S4
  635.150 S4 Promised { ballot: 2.S4 }
  635.150 S4 Campaigning { ballot: 2.S4 }
  635.150 S4 → S5  Prepare 2.S4 decided=1
  635.150 S4 → S6  Prepare 2.S4 decided=1
  635.850 S5 Promised { ballot: 2.S4 }
  635.850 S5 → S4  Promise 2.S4 decided=1 vote 2 in 1.S4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  635.850 S6 Promised { ballot: 2.S4 }
  635.850 S6 → S4  Promise 2.S4 decided=1 vote 2 in 1.S4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  636.550 S4 → S5  Accept 2.S4 slot 2 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=1
  636.550 S4 Leading { ballot: 2.S4, decided: 1, phase1_end: 2 }
  637.051 S5 → S4  Accepted 2.S4 up to 2
  637.550 S4 → S6  Accept 2.S4 slot 2 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=1
  638.050 S6 → S4  Accepted 2.S4 up to 2
  735.231 S2 → S1  PreVote
  735.231 S2 → S3  PreVote
  735.231 S2 PreVoteBegun
  735.731 S1 → S2  PreVoteReply granted, promised 1.S1
  735.731 S3 → S2  PreVoteReply granted, promised 1.S1
  736.231 S2 Promised { ballot: 2.S2 }
  736.231 S2 Campaigning { ballot: 2.S2 }
  736.231 S2 → S1  Prepare 2.S2 decided=3
  736.231 S2 → S3  Prepare 2.S2 decided=3
  736.931 S1 Promised { ballot: 2.S2 }
  736.931 S1 → S2  Promise 2.S2 decided=3 vote 4 in 1.S1 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  736.931 S3 Promised { ballot: 2.S2 }
  736.931 S3 → S2  Promise 2.S2 decided=3 vote 4 in 1.S1 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  737.631 S2 → S1  Accept 2.S2 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
  737.631 S2 Leading { ballot: 2.S2, decided: 3, phase1_end: 4 }
  738.132 S1 → S2  Accepted 2.S2 up to 4
  738.631 S2 → S3  Accept 2.S2 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
  739.131 S3 → S2  Accepted 2.S2 up to 4
 2185.367 S2 Recovering { id: D1-1:2 }
 2188.367 S2 → S4  Submit [fence D1-1:2]
 2188.367 S2 Recovery(LeaderFound { shard: D2, leader: S4, ballot: 2.S4 })
 2188.867 S4 → S5  Accept 2.S4 slot 3 [fence D1-1:2] decided=2
 2188.867 S4 → S6  Accept 2.S4 slot 3 [fence D1-1:2] decided=2
 2189.367 S5 → S4  Accepted 2.S4 up to 3
 2189.367 S6 → S4  Accepted 2.S4 up to 3
 2189.967 S4 → S2  Done [YES]
 2191.467 S2 Recovery(LeaderFound { shard: D1, leader: S2, ballot: 2.S2 })
 2207.308 S4 Recovering { id: D1-1:2 }
 2208.808 S2 → S1  Accept 2.S2 slot 5 [fence D1-1:2] decided=4
 2208.808 S2 → S3  Accept 2.S2 slot 5 [fence D1-1:2] decided=4
 2209.309 S1 → S2  Accepted 2.S2 up to 5
 2209.309 S3 → S2  Accepted 2.S2 up to 5
 2209.909 S2 Recovery(Commit(Recovered { id: D1-1:2, commit: true }))
 2210.308 S4 → S2  Submit [fence D1-1:2]
 2210.308 S4 Recovery(LeaderFound { shard: D1, leader: S2, ballot: 2.S2 })
 2210.808 S2 → S1  Accept 2.S2 slot 6 [fence D1-1:2] decided=5
 2210.909 S2 → S1  Accept 2.S2 slot 7 [outcome D1-1:2 commit] decided=5
 2210.909 S2 → S4  Submit [outcome D1-1:2 commit]
 2211.308 S1 → S2  Accepted 2.S2 up to 6
 2211.409 S1 → S2  Accepted 2.S2 up to 7
 2211.409 S4 → S5  Accept 2.S4 slot 4 [outcome D1-1:2 commit] decided=3
 2211.908 S2 → S4  Done [YES]
 2211.909 S5 → S4  Accepted 2.S4 up to 4
 2212.509 S4 → S2  Done [Done]
 2213.408 S4 Recovery(LeaderFound { shard: D2, leader: S4, ballot: 2.S4 })
 2214.009 S2 → S3  Accept 2.S2 slots 6–7 [fence D1-1:2] [outcome D1-1:2 commit] decided=7
 2214.509 S4 → S5  Accept 2.S4 slot 5 [fence D1-1:2] decided=4
 2214.509 S4 → S6  Accept 2.S4 slots 4–5 [outcome D1-1:2 commit] [fence D1-1:2] decided=4
 2214.509 S3 → S2  Accepted 2.S2 up to 7
 2215.009 S5 → S4  Accepted 2.S4 up to 5
 2215.009 S6 → S4  Accepted 2.S4 up to 5
 2215.609 S4 Recovery(Commit(RecoveryDropped { id: D1-1:2 }))
server    role        promised  accepted  decided  locks
S1 in C1  follows S2  2.S2             7        7      0
S2 in C1  leader      2.S2             7        7      0
S3 in C1  follows S2  2.S2             7        7      0
S4 in C2  leader      2.S4             5        5      0
S5 in C2  follows S4  2.S4             5        5      0
S6 in C2  follows S4  2.S4             5        5      0
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1  S2  S3   │ account  S4  S5  S6
      1   7   7   7   │       5  13  13  13
      2   9   9   9   │       6  10  10  10
      3  11  11  11   │       7  10  10  10
      4  10  10  10   │       8  10  10  10
