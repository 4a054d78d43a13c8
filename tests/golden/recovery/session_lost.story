# T7: a coordinator is suspended for so long that its session expires. It opens another session when
# it learns so. Its transfer was never executed with the old id, and gets a new one.
bank raw clusters=2 accounts=8 idle=500
(start K1)
(transfer 2 3 1)
(run 300ms)
pause K1
run 1s
---
  300.000 K1 is suspended
  566.400 S1 Recovery(Commit(Expiring { session: D1-1 }))
  567.400 S1 Recovery(LeaderFound { shard: D1, leader: S1, ballot: 1.S1 })
  569.400 S1 → S2  Accept 1.S1 slot 4 [close D1-1] decided=3
  569.400 S1 → S3  Accept 1.S1 slot 4 [close D1-1] decided=3
  569.400 S1 → S4  Submit [close D1-1]
  569.400 S1 Recovery(LeaderFound { shard: D2, leader: S4, ballot: 1.S4 })
  569.900 S2 → S1  Accepted 1.S1 up to 4
  569.900 S3 → S1  Accepted 1.S1 up to 4
  569.900 S4 → S5  Accept 1.S4 slot 2 [close D1-1] decided=1
  569.900 S4 → S6  Accept 1.S4 slot 2 [close D1-1] decided=1
  570.400 S5 → S4  Accepted 1.S4 up to 2
  570.400 S6 → S4  Accepted 1.S4 up to 2
  571.000 S4 → S1  Done [Done]
  571.500 S1 → S4  Submit [expire D1-1, expired are 1 to 1]
  572.000 S4 → S5  Accept 1.S4 slot 3 [expire D1-1, expired are 1 to 1] decided=2
  572.500 S5 → S4  Accepted 1.S4 up to 3
  573.000 S4 → S6  Accept 1.S4 slot 3 [expire D1-1, expired are 1 to 1] decided=2
  573.100 S4 → S1  Done [Done]
  573.500 S6 → S4  Accepted 1.S4 up to 3
  573.600 S1 → S2  Accept 1.S1 slot 5 [expire D1-1, expired are 1 to 1] decided=4
  574.100 S2 → S1  Accepted 1.S1 up to 5
  574.700 S1 Recovery(Commit(Expired { session: D1-1 }))
  576.700 S1 → S3  Accept 1.S1 slot 5 [expire D1-1, expired are 1 to 1] decided=5
  577.200 S3 → S1  Accepted 1.S1 up to 5

resume K1
transfer 1 5 3
run 20ms
balance 1-8
---
 1300.000 K1 resumes
 1300.000 K1 → S1  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
 1300.000 K1 → S4  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
 1300.500 S1 → S2  Accept 1.S1 slot 6 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=5
 1300.500 S1 → S3  Accept 1.S1 slot 6 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=5
 1300.500 S4 → S5  Accept 1.S4 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
 1300.500 S4 → S6  Accept 1.S4 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
 1301.000 S2 → S1  Accepted 1.S1 up to 6
 1301.000 S3 → S1  Accepted 1.S1 up to 6
 1301.000 S5 → S4  Accepted 1.S4 up to 4
 1301.000 S6 → S4  Accepted 1.S4 up to 4
 1301.600 S1 → K1  Done [Expired, Expired]
 1301.600 S4 → K1  Done [Expired, Expired]
 1302.100 K1 SessionLost { session: D1-1, expired: true }
 1302.100 K1 → S1  Submit [outcome D1-1:2 abort, open]
 1302.600 S1 → S2  Accept 1.S1 slot 7 [outcome D1-1:2 abort, open] decided=6
 1303.100 K1 → S4  Submit [outcome D1-1:2 abort]
 1303.100 S2 → S1  Accepted 1.S1 up to 7
 1303.600 S1 → S3  Accept 1.S1 slot 7 [outcome D1-1:2 abort, open] decided=6
 1303.600 S4 → S5  Accept 1.S4 slot 5 [outcome D1-1:2 abort] decided=4
 1303.700 S1 → K1  Done [Expired, opened D1-2]
 1304.100 S3 → S1  Accepted 1.S1 up to 7
 1304.101 S5 → S4  Accepted 1.S4 up to 5
 1304.200 K1 SessionOpened(D1-2)
 1304.200 K1 → S1  Submit [prepare D1-2:1 (1, 5, 3)]
 1304.200 K1 → S4  Submit [prepare D1-2:1 (1, 5, 3)]
 1304.700 S1 → S2  Accept 1.S1 slot 8 [prepare D1-2:1 (1, 5, 3)] decided=7
 1304.700 S1 → S3  Accept 1.S1 slot 8 [prepare D1-2:1 (1, 5, 3)] decided=7
 1304.700 S4 → S5  Accept 1.S4 slot 6 [prepare D1-2:1 (1, 5, 3)] decided=4
 1304.700 S4 → S6  Accept 1.S4 slots 5–6 [outcome D1-1:2 abort] [prepare D1-2:1 (1, 5, 3)] decided=4
 1304.800 S4 → K1  Done [Expired]
 1305.200 S2 → S1  Accepted 1.S1 up to 8
 1305.200 S3 → S1  Accepted 1.S1 up to 8
 1305.200 S5 → S4  Accepted 1.S4 up to 6
 1305.200 S6 → S4  Accepted 1.S4 up to 6
 1305.800 S1 → K1  Done [YES]
 1305.800 S4 → K1  Done [YES]
 1306.300 K1 (1, 5, 3) committed
 1307.300 K1 → S1  Submit [outcome D1-2:1 commit]
 1307.300 K1 → S4  Submit [outcome D1-2:1 commit]
 1307.800 S1 → S2  Accept 1.S1 slot 9 [outcome D1-2:1 commit] decided=8
 1307.800 S4 → S5  Accept 1.S4 slot 7 [outcome D1-2:1 commit] decided=6
 1308.301 S2 → S1  Accepted 1.S1 up to 9
 1308.301 S5 → S4  Accepted 1.S4 up to 7
 1308.901 S1 → K1  Done [Done]
 1308.901 S4 → K1  Done [Done]
 1310.901 S1 → S3  Accept 1.S1 slot 9 [outcome D1-2:1 commit] decided=9
 1310.901 S4 → S6  Accept 1.S4 slot 7 [outcome D1-2:1 commit] decided=7
 1311.401 S3 → S1  Accepted 1.S1 up to 9
 1311.401 S6 → S4  Accepted 1.S4 up to 7
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1  S2  S3   │ account  S4  S5  S6
      1   7   7   7   │       5  13  13  13
      2   9   9   9   │       6  10  10  10
      3  11  11  11   │       7  10  10  10
      4  10  10  10   │       8  10  10  10
