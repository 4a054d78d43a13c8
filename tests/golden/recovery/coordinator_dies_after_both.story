# The coordinator dies when both shards have voted YES. Their leaders fence the transaction, see two
# YES votes, and commit.
bank raw clusters=2 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
transfer 1 5 3
run 1ms
crash K1
status
run 3s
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
  301.000 K1 dies
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             4        3      0
S2 in C1  follows S1  1.S1             4        3      0
S3 in C1  follows S1  1.S1             4        3      0
S4 in C2  leader      1.S4             2        1      0
S5 in C2  follows S4  1.S4             2        1      0
S6 in C2  follows S4  1.S4             2        1      0
  301.600 S1 → K1  Done [Done, YES]
  301.600 S4 → K1  Done [Done, YES]
 1453.090 S1 Recovering { id: D1-1:2 }
 1456.090 S1 → S4  Submit [fence D1-1:2]
 1456.090 S1 Recovery(LeaderFound { shard: D2, leader: S4, ballot: 1.S4 })
 1456.590 S4 → S5  Accept 1.S4 slot 3 [fence D1-1:2] decided=2
 1456.590 S4 → S6  Accept 1.S4 slot 3 [fence D1-1:2] decided=2
 1457.090 S5 → S4  Accepted 1.S4 up to 3
 1457.090 S6 → S4  Accepted 1.S4 up to 3
 1457.690 S4 → S1  Done [YES]
 1459.190 S1 Recovery(LeaderFound { shard: D1, leader: S1, ballot: 1.S1 })
 1503.900 S1 → S2  Accept 1.S1 slot 5 [fence D1-1:2] decided=4
 1503.900 S1 → S3  Accept 1.S1 slot 5 [fence D1-1:2] decided=4
 1504.401 S2 → S1  Accepted 1.S1 up to 5
 1504.401 S3 → S1  Accepted 1.S1 up to 5
 1505.001 S1 Recovery(Commit(Recovered { id: D1-1:2, commit: true }))
 1506.001 S1 → S2  Accept 1.S1 slot 6 [outcome D1-1:2 commit] decided=5
 1506.001 S1 → S4  Submit [outcome D1-1:2 commit]
 1506.501 S2 → S1  Accepted 1.S1 up to 6
 1506.501 S4 → S5  Accept 1.S4 slot 4 [outcome D1-1:2 commit] decided=3
 1506.501 S4 → S6  Accept 1.S4 slot 4 [outcome D1-1:2 commit] decided=3
 1507.001 S1 → S3  Accept 1.S1 slot 6 [outcome D1-1:2 commit] decided=5
 1507.001 S5 → S4  Accepted 1.S4 up to 4
 1507.001 S6 → S4  Accepted 1.S4 up to 4
 1507.501 S3 → S1  Accepted 1.S1 up to 6
 1507.601 S4 → S1  Done [Done]
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             6        6      0
S2 in C1  follows S1  1.S1             6        6      0
S3 in C1  follows S1  1.S1             6        6      0
S4 in C2  leader      1.S4             4        4      0
S5 in C2  follows S4  1.S4             4        4      0
S6 in C2  follows S4  1.S4             4        4      0
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1  S2  S3   │ account  S4  S5  S6
      1   7   7   7   │       5  13  13  13
      2   9   9   9   │       6  10  10  10
      3  11  11  11   │       7  10  10  10
      4  10  10  10   │       8  10  10  10
