# B4: a client pays under a key. Another client repeats the request and hears that it is done, and
# the money moves once. The key cannot stand for another transfer.
bank raw clusters=2 servers=1 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
(start K2)
(K2 transfer 6 7 1)
(run 300ms)
transfer 1 2 3 KEY order-1
run 10ms
---
  600.000 K1 → S1  Clock
  600.500 S1 → K1  Clock 0
  601.000 K1 → S1  Submit [mark D1-1:2, transaction D1-1:2 Pay key order-1 until 600000 (1, 2, 3) for [D1]]
  601.500 S1 → K1  Done [Done, Committed]
  602.100 K1 Pay order-1 [Transfer { from: 1, to: 2, amount: 3 }] committed

K2 transfer 1 2 3 KEY order-1
run 10ms
---
  610.000 K2 → S1  Clock
  610.500 S1 → K2  Clock 9
  611.000 K2 → S1  Submit [mark D1-2:2, transaction D1-2:2 Pay key order-1 until 600009 (1, 2, 3) for [D1]]
  611.500 S1 → K2  Done [Done, Keyed(Done)]
  612.100 K2 Pay order-1 [Transfer { from: 1, to: 2, amount: 3 }] committed

K2 transfer 1 2 4 KEY order-1
run 10ms
balance 1-8
---
  620.000 K2 → S1  Submit [mark D1-2:3, transaction D1-2:3 Pay key order-1 until 600009 (1, 2, 4) for [D1]]
  620.500 S1 → K2  Done [Done, Keyed(Taken)]
  621.100 K2 Pay order-1 [Transfer { from: 1, to: 2, amount: 4 }] aborted: id-reused
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   7           │       5  10
      2  12           │       6   9
      3  11           │       7  11
      4  10           │       8  10
