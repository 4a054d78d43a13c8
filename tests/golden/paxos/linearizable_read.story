# P5: a read needs a round of heartbeats that began after it arrived.
bank raw clusters=1 accounts=6
(start K1)
(run 300ms)
show heartbeats
read 1
run 4ms
---
  300.000 K1 → S1  Read 1
  300.500 S1 → S2  Heartbeat 1.S1 round 8 decided=1
  300.500 S1 → S3  Heartbeat 1.S1 round 8 decided=1
  301.000 S2 → S1  HeartbeatReply 1.S1 round 8 position=1
  301.000 S3 → S1  HeartbeatReply 1.S1 round 8 position=1
  301.500 S1 → K1  Balance 10
  302.000 K1 (1) balance 10
  303.900 S1 → S2  Heartbeat 1.S1 round 9 decided=1
  303.900 S1 → S3  Heartbeat 1.S1 round 9 decided=1

# A leader that is cut off does not know that it was deposed, and cannot answer. The client finds
# the new leader.
cut S1 S2
cut S1 S3
read 1
until "K1 (1)"
---
  304.000 K1 → S1  Read 1
  304.500 S1 → S2  Heartbeat 1.S1 round 10 decided=1
  304.500 S1 → S3  Heartbeat 1.S1 round 10 decided=1
  353.900 S1 → S2  Heartbeat 1.S1 round 11 decided=1
  353.900 S1 → S3  Heartbeat 1.S1 round 11 decided=1
  403.900 S1 → S2  Heartbeat 1.S1 round 12 decided=1
  403.900 S1 → S3  Heartbeat 1.S1 round 12 decided=1
  453.900 S1 → S2  Heartbeat 1.S1 round 13 decided=1
  453.900 S1 → S3  Heartbeat 1.S1 round 13 decided=1
  503.900 S1 → S2  Heartbeat 1.S1 round 14 decided=1
  503.900 S1 → S3  Heartbeat 1.S1 round 14 decided=1
  553.900 S1 → S2  Heartbeat 1.S1 round 15 decided=1
  553.900 S1 → S3  Heartbeat 1.S1 round 15 decided=1
  603.900 S1 → K1  Refused, no leader
  603.900 S1 LostLeadership { ballot: 1.S1, why: "a majority was not heard for an election timeout" }
  604.400 K1 Retrying { shard: D1, tasks: 1 }
  604.900 S1 → S2  PreVote
  604.900 S1 → S3  PreVote
  604.900 S1 PreVoteBegun
  661.054 S3 → S1  PreVote
  661.054 S3 → S2  PreVote
  661.054 S3 PreVoteBegun
  661.554 S2 → S3  PreVoteReply granted, promised 1.S1
  662.054 S3 Promised { ballot: 2.S3 }
  662.054 S3 Campaigning { ballot: 2.S3 }
  662.054 S3 → S1  Prepare 2.S3 decided=1
  662.054 S3 → S2  Prepare 2.S3 decided=1
  662.754 S2 Promised { ballot: 2.S3 }
  662.754 S2 → S3  Promise 2.S3 decided=1
  663.454 S3 → S1  Heartbeat 2.S3 round 1 decided=1
  663.454 S3 → S2  Heartbeat 2.S3 round 1 decided=1
  663.454 S3 Leading { ballot: 2.S3, decided: 1, phase1_end: 1 }
  663.954 S2 → S3  HeartbeatReply 2.S3 round 1 position=1
  667.400 S3 → S1  Heartbeat 2.S3 round 2 decided=1
  667.400 S3 → S2  Heartbeat 2.S3 round 2 decided=1
  667.900 S2 → S3  HeartbeatReply 2.S3 round 2 position=1
  668.900 K1 LeaderFound { shard: D1, leader: S3, ballot: 2.S3 }
  668.900 K1 → S3  Read 1
  669.400 S3 → S1  Heartbeat 2.S3 round 3 decided=1
  669.400 S3 → S2  Heartbeat 2.S3 round 3 decided=1
  669.900 S2 → S3  HeartbeatReply 2.S3 round 3 position=1
  670.400 S3 → K1  Balance 10
  670.900 K1 (1) balance 10
