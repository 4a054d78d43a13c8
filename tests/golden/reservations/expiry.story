# A reservation outlives its client and a restart of its server. When its time is over, the leader
# advances the shard's clock in the log, and that gives the money back.
bank raw clusters=2 servers=1 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
(start K2)
(K2 transfer 6 7 1)
(run 300ms)
(hold 1 2 7 KEY order-1 TTL 3)
(run 10ms)
crash K1
crash S1
(restart S1)
(run 1s)
balance 1-8
---
  610.000 K1 dies
  610.000 S1 crashes
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   3           │       5  10
      2   9           │       6   9
      3  11           │       7  11
      4  10           │       8  10

run 4s
balance 1-8
---
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1  10           │       5  10
      2   9           │       6   9
      3  11           │       7  11
      4  10           │       8  10

K2 post 1 2 7 KEY order-1
run 100ms
---
 5610.000 K2 → S1  Clock
 5610.500 S1 → K2  Clock 4987
 5611.100 K2 → S1  Submit [mark D1-2:2, transaction D1-2:2 Post key order-1 until 604987 (1, 2, 7) for [D1]]
 5611.600 S1 → K2  Done [Done, Keyed(Gone)]
 5612.200 K2 Post order-1 [Transfer { from: 1, to: 2, amount: 7 }] NotReserved
