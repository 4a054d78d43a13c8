# The coordinator's prepare reached only one shard. The fence turns the other shard's empty register
# into NO (T1). It stays NO when the prepare arrives after all: nothing is locked, and no money
# moves.
bank raw clusters=2 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
delay K1 -> S4
transfer 1 5 3
run 5ms
crash K1
run 3s
deliver
run 50ms
status
balance 1-8
---
  300.000 K1 → S1  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  300.000 K1 → S4  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  300.500 S1 → S2  Accept 1.S1 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
  300.500 S1 → S3  Accept 1.S1 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
  301.000 S2 → S1  Accepted 1.S1 up to 4
  301.000 S3 → S1  Accepted 1.S1 up to 4
  301.600 S1 → K1  Done [Done, YES]
  305.000 K1 dies
 1453.090 S1 Recovering { id: D1-1:2 }
 1456.090 S1 → S4  Submit [fence D1-1:2]
 1456.090 S1 Recovery(LeaderFound { shard: D2, leader: S4, ballot: 1.S4 })
 1456.590 S4 → S5  Accept 1.S4 slot 2 [fence D1-1:2] decided=1
 1456.590 S4 → S6  Accept 1.S4 slot 2 [fence D1-1:2] decided=1
 1457.090 S5 → S4  Accepted 1.S4 up to 2
 1457.090 S6 → S4  Accepted 1.S4 up to 2
 1457.690 S4 → S1  Done [NO no-quorum]
 1459.190 S1 Recovery(LeaderFound { shard: D1, leader: S1, ballot: 1.S1 })
 1503.900 S1 → S2  Accept 1.S1 slot 5 [fence D1-1:2] decided=4
 1503.900 S1 → S3  Accept 1.S1 slot 5 [fence D1-1:2] decided=4
 1504.401 S2 → S1  Accepted 1.S1 up to 5
 1504.401 S3 → S1  Accepted 1.S1 up to 5
 1505.001 S1 Recovery(Commit(Recovered { id: D1-1:2, commit: false }))
 1506.001 S1 → S2  Accept 1.S1 slot 6 [outcome D1-1:2 abort] decided=5
 1506.001 S1 → S4  Submit [outcome D1-1:2 abort]
 1506.501 S2 → S1  Accepted 1.S1 up to 6
 1506.501 S4 → S5  Accept 1.S4 slot 3 [outcome D1-1:2 abort] decided=2
 1506.501 S4 → S6  Accept 1.S4 slot 3 [outcome D1-1:2 abort] decided=2
 1507.001 S1 → S3  Accept 1.S1 slot 6 [outcome D1-1:2 abort] decided=5
 1507.001 S5 → S4  Accepted 1.S4 up to 3
 1507.001 S6 → S4  Accepted 1.S4 up to 3
 1507.501 S3 → S1  Accepted 1.S1 up to 6
 1507.601 S4 → S1  Done [Done]
 3305.000 S4 → S5  Accept 1.S4 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
 3305.000 S4 → S6  Accept 1.S4 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
 3305.500 S5 → S4  Accepted 1.S4 up to 4
 3305.500 S6 → S4  Accepted 1.S4 up to 4
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             6        6      0
S2 in C1  follows S1  1.S1             6        6      0
S3 in C1  follows S1  1.S1             6        6      0
S4 in C2  leader      1.S4             4        4      0
S5 in C2  follows S4  1.S4             4        4      0
S6 in C2  follows S4  1.S4             4        4      0
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1  S2  S3   │ account  S4  S5  S6
      1  10  10  10   │       5  10  10  10
      2   9   9   9   │       6  10  10  10
      3  11  11  11   │       7  10  10  10
      4  10  10  10   │       8  10  10  10

# T1: the late prepare finds its register and changes nothing.
deliver
run 5ms
status
---
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             6        6      0
S2 in C1  follows S1  1.S1             6        6      0
S3 in C1  follows S1  1.S1             6        6      0
S4 in C2  leader      1.S4             4        4      0
S5 in C2  follows S4  1.S4             4        4      0
S6 in C2  follows S4  1.S4             4        4      0
