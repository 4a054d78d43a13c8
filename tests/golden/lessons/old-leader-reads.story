# An old leader tries to serve a read. It must first confirm with a majority that it still leads,
# so it cannot return a stale balance.
bank clusters=1

# S1 is cut off, and S2 takes over. A second coordinator pays through S2.
cut S1 C1
campaign S2
(run 10ms)
cut K2 S1
K2 transfer 1 2 3
(until K2 answers)
(run 10ms)
status
---
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             2        2      0
S2 in C1  leader      2.S2             4        4      0
S3 in C1  follows S2  2.S2             4        4      0

balance 1
---
Cluster C1 (shard D1)
account  S1  S2  S3
      1  10   7   7

# K1 still trusts S1, which has 10 in account 1 and thinks that it leads. S1 sends heartbeats to
# confirm that. They get no reply, so the read waits.
show heartbeats
K1 read 1
run 1ms
---
   27.7  K1 → S1  Read account 1
   27.7  S1 → S2  Heartbeat ballot 1.S1  ✗ cut
   27.7  S1 → S3  Heartbeat ballot 1.S1  ✗ cut

hide heartbeats

# S1 gives up, and the read ends up at the new leader.
until K1 answers
---
   51.4  S2 → S1  Learn slot 4  ✗ cut
  303.9    S1 steps down: a majority was not heard for an election timeout
  304.4  S1 → K1  Refused because it does not lead
  304.4    K1 misses S1, and looks for the leader of D1
  304.9    S1 misses a leader
  304.9  S1 → S2  PreVote  ✗ cut
  304.9  S1 → S3  PreVote  ✗ cut
  306.4    K1 finds that S2 leads D1
  306.9  K1 → S2  Read account 1
  308.4  S2 → K1  Reply balance 7
  308.4    K1 answers: read 1 gives 7
