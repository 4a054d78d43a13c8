# The coordinator was only suspended. Others have finished its transaction in the meantime. It
# learns the decision from the registers, and its late outcome changes nothing.
bank raw clusters=2 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
transfer 1 5 3
until "S1 → K1  Done"
pause K1
(run 4s)
status
resume K1
run 20ms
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
  301.600 K1 is suspended
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             6        6      0
S2 in C1  follows S1  1.S1             6        6      0
S3 in C1  follows S1  1.S1             6        6      0
S4 in C2  leader      1.S4             4        4      0
S5 in C2  follows S4  1.S4             4        4      0
S6 in C2  follows S4  1.S4             4        4      0
 4301.600 K1 resumes
 4301.600 K1 (1, 5, 3) committed
 4302.600 K1 → S1  Submit [outcome D1-1:2 commit]
 4302.600 K1 → S4  Submit [outcome D1-1:2 commit]
 4303.100 S1 → S2  Accept 1.S1 slot 7 [outcome D1-1:2 commit] decided=6
 4303.100 S1 → S3  Accept 1.S1 slot 7 [outcome D1-1:2 commit] decided=6
 4303.100 S4 → S5  Accept 1.S4 slot 5 [outcome D1-1:2 commit] decided=4
 4303.100 S4 → S6  Accept 1.S4 slot 5 [outcome D1-1:2 commit] decided=4
 4303.600 S2 → S1  Accepted 1.S1 up to 7
 4303.600 S3 → S1  Accepted 1.S1 up to 7
 4303.600 S5 → S4  Accepted 1.S4 up to 5
 4303.600 S6 → S4  Accepted 1.S4 up to 5
 4304.200 S1 → K1  Done [Done]
 4304.200 S4 → K1  Done [Done]
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1  S2  S3   │ account  S4  S5  S6
      1   7   7   7   │       5  13  13  13
      2   9   9   9   │       6  10  10  10
      3  11  11  11   │       7  10  10  10
      4  10  10  10   │       8  10  10  10
