# S3 was away while slots were decided, and their leader is gone. S2 and S3 campaign at the same
# time, and S3 has the higher ballot. S2's promise says which slots it knows to be decided. S3
# fetches those that it lacks, and only then leads.
bank raw clusters=1 accounts=6 seed=2
(start K1)
(run 300ms)
(fail S3)
(transfer 1 2 1)
(run 20ms)
(transfer 1 2 2)
(run 20ms)
fail S1
recover S3
run 1s
status
balance 1-6
---
  340.000 S1 fails
  340.000 S3 recovers
  647.882 S2 → S1  PreVote
  647.882 S2 → S3  PreVote
  647.882 S2 PreVoteBegun
  647.882 S3 → S1  PreVote
  647.882 S3 → S2  PreVote
  647.882 S3 PreVoteBegun
  648.382 S3 → S2  PreVoteReply granted, promised 1.S1
  648.382 S2 → S3  PreVoteReply granted, promised 1.S1
  648.882 S2 Promised { ballot: 2.S2 }
  648.882 S2 Campaigning { ballot: 2.S2 }
  648.882 S2 → S1  Prepare 2.S2 decided=4
  648.882 S2 → S3  Prepare 2.S2 decided=4
  648.882 S3 Promised { ballot: 2.S3 }
  648.882 S3 Campaigning { ballot: 2.S3 }
  648.882 S3 → S1  Prepare 2.S3 decided=1
  648.882 S3 → S2  Prepare 2.S3 decided=1
  649.582 S3 → S2  Refuse 2.S2, promised 2.S3
  649.582 S2 Promised { ballot: 2.S3 }
  649.582 S2 → S3  Promise 2.S3 decided=4
  650.282 S3 → S2  Fetch from 2
  650.782 S2 → S3  Entries slots 2–4 [open] [transfer D1-1:1 (1, 2, 1)] [mark D1-1:2, transfer D1-1:2 (1, 2, 2)]
  651.282 S3 CaughtUp { from: S2, decided: 4 }
  651.282 S3 Leading { ballot: 2.S3, decided: 4, phase1_end: 4 }
  661.882 K1 LeaderFound { shard: D1, leader: S3, ballot: 2.S3 }
server    role          promised  accepted  decided  locks
S1 in C1  disconnected  1.S1             4        4      0
S2 in C1  follows S3    2.S3             4        4      0
S3 in C1  leader        2.S3             4        4      0
Cluster C1 (shard D1)
account   S1  S2  S3
      1   7*   7   7
      2  13*  13  13
      3  10*  10  10
      4  10*  10  10
      5  10*  10  10
      6  10*  10  10
* failed: what the server last had
