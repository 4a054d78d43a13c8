# Three servers start. The client first asks S1, which therefore campaigns at once: it gets a
# pre-vote, makes its own promise durable, and sends the prepare. It leads once a majority has
# promised, and first proposes the newest rules.
bank raw clusters=1 accounts=6
start K1
run 20ms
---
    0.000 S1 starts: promised 0.S0, decided 0, log up to 0
    0.000 S2 starts: promised 0.S0, decided 0, log up to 0
    0.000 S3 starts: promised 0.S0, decided 0, log up to 0
    1.500 S1 → S2  PreVote
    1.500 S1 → S3  PreVote
    1.500 S1 PreVoteBegun
    2.000 S2 → S1  PreVoteReply granted, promised 0.S0
    2.000 S3 → S1  PreVoteReply granted, promised 0.S0
    2.500 S1 Promised { ballot: 1.S1 }
    2.500 S1 Campaigning { ballot: 1.S1 }
    2.500 S1 → S2  Prepare 1.S1 decided=0
    2.500 S1 → S3  Prepare 1.S1 decided=0
    3.200 S2 Promised { ballot: 1.S1 }
    3.200 S2 → S1  Promise 1.S1 decided=0
    3.200 S3 Promised { ballot: 1.S1 }
    3.200 S3 → S1  Promise 1.S1 decided=0
    3.900 S1 → S2  Accept 1.S1 slot 1 [level 10 with shared locks, more sessions] decided=0
    3.900 S1 Leading { ballot: 1.S1, decided: 0, phase1_end: 0 }
    3.900 S1 RulesProposed(Rules { level: 10, locks: Shared })
    4.401 S2 → S1  Accepted 1.S1 up to 1
    4.900 S1 → S3  Accept 1.S1 slot 1 [level 10 with shared locks, more sessions] decided=0
    5.400 S3 → S1  Accepted 1.S1 up to 1
   15.500 K1 LeaderFound { shard: D1, leader: S1, ballot: 1.S1 }

status
---
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             1        1      0
S2 in C1  follows S1  1.S1             1        1      0
S3 in C1  follows S1  1.S1             1        1      0

# The leader's cable is unplugged. Another server notices after an election timeout, and asks for
# pre-votes before it campaigns.
fail S1
until " Leading {"
---
   20.000 S1 fails
  326.085 S2 → S1  PreVote
  326.085 S2 → S3  PreVote
  326.085 S2 PreVoteBegun
  326.585 S3 → S2  PreVoteReply granted, promised 1.S1
  327.085 S2 Promised { ballot: 2.S2 }
  327.085 S2 Campaigning { ballot: 2.S2 }
  327.085 S2 → S1  Prepare 2.S2 decided=1
  327.085 S2 → S3  Prepare 2.S2 decided=1
  327.785 S3 Promised { ballot: 2.S2 }
  327.785 S3 → S2  Promise 2.S2 decided=1
  328.485 S2 Leading { ballot: 2.S2, decided: 1, phase1_end: 1 }

# S1 returns and asks for pre-votes. The others hear a leader and refuse, and S1 follows.
(run 500ms)
recover S1
run 700ms
status
---
  828.485 S1 recovers
  828.485 S1 LostLeadership { ballot: 1.S1, why: "the server was disconnected" }
  828.985 S1 Promised { ballot: 2.S2 }
server    role        promised  accepted  decided  locks
S1 in C1  follows S2  2.S2             1        1      0
S2 in C1  leader      2.S2             1        1      0
S3 in C1  follows S2  2.S2             1        1      0
