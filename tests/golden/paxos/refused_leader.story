# S3 promised a ballot of its own, and nobody heard of it. When it is reachable again, it refuses
# the leader, which first asks its followers, and then prepares a higher ballot.
bank raw clusters=1 accounts=6
(start K1)
(run 300ms)
(fail S1)
until "S2 → S3  PreVoteReply granted"
(recover S1)
cut S3 -> S1
cut S3 -> S2
run 400ms
status
---
  601.754 S2 → S1  PreVote
  601.754 S2 → S3  PreVote
  601.754 S2 PreVoteBegun
  601.754 S3 → S1  PreVote
  601.754 S3 → S2  PreVote
  601.754 S3 PreVoteBegun
  602.254 S3 → S2  PreVoteReply granted, promised 1.S1
  602.254 S2 → S3  PreVoteReply granted, promised 1.S1
  602.254 S1 LostLeadership { ballot: 1.S1, why: "the server was disconnected" }
  602.754 S3 Promised { ballot: 2.S3 }
  602.754 S3 Campaigning { ballot: 2.S3 }
  602.754 S3 → S1  Prepare 2.S3 decided=1
  602.754 S3 → S2  Prepare 2.S3 decided=1
  793.222 S2 → S1  PreVote
  793.222 S2 → S3  PreVote
  793.222 S2 PreVoteBegun
  793.722 S1 → S2  PreVoteReply granted, promised 1.S1
  793.722 S3 → S2  PreVoteReply granted, promised 2.S3
  794.222 S2 Promised { ballot: 2.S2 }
  794.222 S2 Campaigning { ballot: 2.S2 }
  794.222 S2 → S1  Prepare 2.S2 decided=1
  794.222 S2 → S3  Prepare 2.S2 decided=1
  794.922 S1 Promised { ballot: 2.S2 }
  794.922 S1 → S2  Promise 2.S2 decided=1
  794.922 S3 → S2  Refuse 2.S2, promised 2.S3
  795.622 S2 Leading { ballot: 2.S2, decided: 1, phase1_end: 1 }
  796.122 S3 → S2  Refuse 2.S2, promised 2.S3
  802.254 S3 → S2  Refuse 2.S2, promised 2.S3
  803.254 K1 LeaderFound { shard: D1, leader: S2, ballot: 2.S2 }
  846.122 S3 → S2  Refuse 2.S2, promised 2.S3
  896.122 S3 → S2  Refuse 2.S2, promised 2.S3
  946.122 S3 → S2  Refuse 2.S2, promised 2.S3
  996.122 S3 → S2  Refuse 2.S2, promised 2.S3
server    role            promised  accepted  decided  locks
S1 in C1  follows S2      2.S2             1        1      0
S2 in C1  leader          2.S2             1        1      0
S3 in C1  seeks a leader  2.S3             1        1      0

heal
run 300ms
status
---
 1046.122 S3 → S2  Refuse 2.S2, promised 2.S3
 1046.622 S2 → S1  PreVote
 1046.622 S2 → S3  PreVote
 1046.622 S2 LostLeadership { ballot: 2.S2, why: "a server has promised a higher ballot" }
 1046.622 S2 PreVoteBegun
 1047.122 S1 → S2  PreVoteReply granted, promised 2.S2
 1047.122 S3 → S2  PreVoteReply granted, promised 2.S3
 1047.622 S2 Promised { ballot: 3.S2 }
 1047.622 S2 Campaigning { ballot: 3.S2 }
 1047.622 S2 → S1  Prepare 3.S2 decided=1
 1047.622 S2 → S3  Prepare 3.S2 decided=1
 1048.322 S1 Promised { ballot: 3.S2 }
 1048.322 S1 → S2  Promise 3.S2 decided=1
 1048.322 S3 Promised { ballot: 3.S2 }
 1048.322 S3 → S2  Promise 3.S2 decided=1
 1049.022 S2 Leading { ballot: 3.S2, decided: 1, phase1_end: 1 }
server    role        promised  accepted  decided  locks
S1 in C1  follows S2  3.S2             1        1      0
S2 in C1  leader      3.S2             1        1      0
S3 in C1  follows S2  3.S2             1        1      0
