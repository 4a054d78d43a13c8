# L3: the coordinator dies when its outcome has reached D1, whose clock is ahead, but not D2.
bank raw clusters=2 servers=1 accounts=6 clocks
(start K1)
(ask OPEN alice/EUR)
(ask OPEN frank/EUR)
(run 500ms)
(ask DEPOSIT alice/EUR 10 KEY in-1)
(run 100ms)
(start K2)
(K2 ask OPEN carol/EUR)
(run 400ms)
(ahead S1 5s)
ask TRANSFER alice/EUR frank/EUR 7 KEY order-1
until "K1 transfer"
cut K1 -> S2
run 5ms
crash K1
status
---
 1000.000 K1 → S1  Submit [mark D1-1:4, ledger D1-1:4 transfer (alice/EUR, frank/EUR, 7) key "order-1" for [D1, D2] at 0]
 1000.000 K1 → S2  Submit [mark D1-1:4, ledger D1-1:4 transfer (alice/EUR, frank/EUR, 7) key "order-1" for [D1, D2] at 0]
 1000.500 S1 → K1  Done [Done, YES 1798761606000-150000000001]
 1000.500 S2 → K1  Done [Done, YES 1798761601000-150000000002]
 1001.100 K1 transfer (alice/EUR, frank/EUR, 7) key "order-1" memo  Stamped(1798761606000-150000000001)
 1002.100 K1 → S1  Submit [outcome D1-1:4 commit 1798761606000-150000000001]
 1002.100 K1 → S2  Submit [outcome D1-1:4 commit 1798761606000-150000000001]
 1002.600 S1 → K1  Done [Done]
 1006.100 K1 dies
server    role    promised  accepted  decided  locks
S1 in C1  leader  1.S1             8        8      0
S2 in C2  leader  1.S2             3        3      1

# The register in D1 has kept the stamp. The recoverer of D2 commits with it, and not with that of
# its own vote.
run 2s
status
---
 2528.921 S2 Recovering { id: D1-1:4 }
 2530.921 S2 → S1  Submit [fence D1-1:4]
 2530.921 S2 Recovery(LeaderFound { shard: D1, leader: S1, ballot: 1.S1 })
 2531.421 S1 → S2  Done [YesCommitted 1798761606000-150000000001]
 2532.021 S2 Recovery(LeaderFound { shard: D2, leader: S2, ballot: 1.S2 })
 2551.500 S2 Recovery(Commit(Recovered { id: D1-1:4, commit: true }))
 2552.500 S2 → S1  Submit [outcome D1-1:4 commit 1798761606000-150000000001]
 2553.000 S1 → S2  Done [Done]
server    role    promised  accepted  decided  locks
S1 in C1  leader  1.S1            10       10      0
S2 in C2  leader  1.S2             5        5      0

# frank spends the money. By the clock of S2, the payment has not come yet, but the stamp is later.
K2 ask WITHDRAW frank/EUR 7 KEY out-1
run 10ms
---
 3006.100 K2 → S2  Submit [mark D1-2:2, ledger D1-2:2 transfer (frank/EUR, world/EUR, 7) key "out-1" for [D2] at 0]
 3006.600 S2 → K2  Done [Done, Committed 1798761606000-150000100002]
 3007.200 K2 transfer (frank/EUR, world/EUR, 7) key "out-1" memo  Stamped(1798761606000-150000100002)
