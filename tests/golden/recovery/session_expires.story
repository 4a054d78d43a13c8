# T7: a coordinator dies and leaves an in-doubt YES. Its session is closed in every log, but no
# shard forgets it while one of its transactions is in doubt. Recovery finishes the transaction as
# usual (T4). Then every shard forgets the session, and D1, which issued it, does so last. A prepare
# that arrives later is answered "expired" and locks nothing.
bank raw clusters=2 accounts=8 idle=500
(start K1)
(transfer 2 3 1)
(run 300ms)
delay K1 -> S4
(transfer 1 5 3)
(run 5ms)
crash K1
(run 300ms)
until "ExpiryDropped"
---
  305.000 K1 dies
  878.900 S1 Recovery(Commit(Expiring { session: D1-1 }))
  879.900 S1 Recovery(LeaderFound { shard: D1, leader: S1, ballot: 1.S1 })
  881.900 S1 → S2  Accept 1.S1 slot 5 [close D1-1] decided=4
  881.900 S1 → S3  Accept 1.S1 slot 5 [close D1-1] decided=4
  881.900 S1 → S4  Submit [close D1-1]
  881.900 S1 Recovery(LeaderFound { shard: D2, leader: S4, ballot: 1.S4 })
  882.400 S2 → S1  Accepted 1.S1 up to 5
  882.400 S3 → S1  Accepted 1.S1 up to 5
  882.400 S4 → S5  Accept 1.S4 slot 2 [close D1-1] decided=1
  882.400 S4 → S6  Accept 1.S4 slot 2 [close D1-1] decided=1
  882.900 S5 → S4  Accepted 1.S4 up to 2
  882.900 S6 → S4  Accepted 1.S4 up to 2
  883.000 S1 Recovery(Commit(ExpiryWaits { session: D1-1, shard: D1 }))
  883.000 S1 Recovery(Commit(ExpiryDropped { session: D1-1 }))

# The late prepare.
(until "Commit(Expired")
deliver
run 5ms
status
---
 1759.200 S4 → S5  Accept 1.S4 slot 20 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=19
 1759.600 S4 → S6  Accept 1.S4 slot 20 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=19
 1759.700 S5 → S4  Accepted 1.S4 up to 20
 1760.100 S6 → S4  Accepted 1.S4 up to 20
 1761.200 S1 → S3  Accept 1.S1 slot 22 [expire D1-1, expired are 1 to 1] decided=22
 1761.700 S3 → S1  Accepted 1.S1 up to 22
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1            22       22      0
S2 in C1  follows S1  1.S1            22       22      0
S3 in C1  follows S1  1.S1            22       22      0
S4 in C2  leader      1.S4            20       20      0
S5 in C2  follows S4  1.S4            20       20      0
S6 in C2  follows S4  1.S4            20       20      0
