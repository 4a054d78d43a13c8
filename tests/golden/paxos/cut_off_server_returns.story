# A server that heard nobody for a while does not depose a healthy leader, because it first asks for
# pre-votes, which are refused.
bank raw clusters=1 accounts=6
(start K1)
(run 500ms)
cut S1 -> S3
run 800ms
status
---
  957.323 S3 → S1  PreVote
  957.323 S3 → S2  PreVote
  957.323 S3 PreVoteBegun
  957.823 S1 → S3  PreVoteReply refused, promised 1.S1
  957.823 S2 → S3  PreVoteReply refused, promised 1.S1
  958.323 S3 PreVoteRefused { by: S2 }
 1131.932 S3 → S1  PreVote
 1131.932 S3 → S2  PreVote
 1131.932 S3 PreVoteBegun
 1132.432 S1 → S3  PreVoteReply refused, promised 1.S1
 1132.432 S2 → S3  PreVoteReply refused, promised 1.S1
 1132.932 S3 PreVoteRefused { by: S2 }
 1233.368 S3 → S1  PreVote
 1233.368 S3 → S2  PreVote
 1233.368 S3 PreVoteBegun
 1233.868 S1 → S3  PreVoteReply refused, promised 1.S1
 1233.868 S2 → S3  PreVoteReply refused, promised 1.S1
 1234.368 S3 PreVoteRefused { by: S2 }
server    role            promised  accepted  decided  locks
S1 in C1  leader          1.S1             1        1      0
S2 in C1  follows S1      1.S1             1        1      0
S3 in C1  seeks a leader  1.S1             1        1      0

# The leader refuses S3's pre-votes. S3 follows as soon as it receives a heartbeat.
heal
run 400ms
status
---
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             1        1      0
S2 in C1  follows S1  1.S1             1        1      0
S3 in C1  follows S1  1.S1             1        1      0
