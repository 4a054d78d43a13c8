# B3: the answer is lost with its server. The client repeats the request with the same id, and gets
# the recorded answer.
bank raw clusters=2 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
cut S1 -> K1
transfer 1 2 3
run 10ms
crash S1
heal
until "K1 (1, 2, 3)"
---
  300.000 K1 → S1  Submit [mark D1-1:2, transfer D1-1:2 (1, 2, 3)]
  300.500 S1 → S2  Accept 1.S1 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  300.500 S1 → S3  Accept 1.S1 slot 4 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=3
  301.000 S2 → S1  Accepted 1.S1 up to 4
  301.000 S3 → S1  Accepted 1.S1 up to 4
  301.600 S1 → K1  Done [Done, Committed]
  310.000 S1 crashes
  311.431 K1 Retrying { shard: D1, tasks: 1 }
  611.931 S2 → S1  PreVote
  611.931 S2 → S3  PreVote
  611.931 S2 PreVoteBegun
  611.931 S3 → S1  PreVote
  611.931 S3 → S2  PreVote
  611.931 S3 PreVoteBegun
  612.431 S3 → S2  PreVoteReply granted, promised 1.S1
  612.431 S2 → S3  PreVoteReply granted, promised 1.S1
  612.931 S2 Promised { ballot: 2.S2 }
  612.931 S2 Campaigning { ballot: 2.S2 }
  612.931 S2 → S1  Prepare 2.S2 decided=4
  612.931 S2 → S3  Prepare 2.S2 decided=4
  612.931 S3 Promised { ballot: 2.S3 }
  612.931 S3 Campaigning { ballot: 2.S3 }
  612.931 S3 → S1  Prepare 2.S3 decided=4
  612.931 S3 → S2  Prepare 2.S3 decided=4
  613.631 S3 → S2  Refuse 2.S2, promised 2.S3
  613.631 S2 Promised { ballot: 2.S3 }
  613.631 S2 → S3  Promise 2.S3 decided=4
  614.331 S3 Leading { ballot: 2.S3, decided: 4, phase1_end: 4 }
  625.931 K1 LeaderFound { shard: D1, leader: S3, ballot: 2.S3 }
  625.931 K1 → S3  Submit [mark D1-1:2, transfer D1-1:2 (1, 2, 3)]
  626.431 S3 → S2  Accept 2.S3 slot 5 [mark D1-1:2, transfer D1-1:2 (1, 2, 3)] decided=4
  626.931 S2 → S3  Accepted 2.S3 up to 5
  627.531 S3 → K1  Done [Done, Committed]
  628.031 K1 (1, 2, 3) committed

balance 1-8
---
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1  S2  S3   │ account  S4  S5  S6
      1   —   7   7   │       5  10  10  10
      2   —  12  12   │       6  10  10  10
      3   —  11  11   │       7  10  10  10
      4   —  10  10   │       8  10  10  10
— crashed
