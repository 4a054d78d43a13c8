# A void gives reserved money back, and a later post finds no reservation.
bank raw clusters=2 servers=1 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
(hold 1 2 7 KEY order-1 TTL 60)
(run 10ms)
balance 1-8
---
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   3           │       5  10
      2   9           │       6  10
      3  11           │       7  10
      4  10           │       8  10

void 1 KEY order-1
run 10ms
---
  310.000 K1 → S1  Submit [mark D1-1:3, transaction D1-1:3 Void key order-1 until 600000 (1, 1, 0) for [D1]]
  310.500 S1 → K1  Done [Done, Keyed(Done)]
  311.100 K1 Void order-1 (1) committed

post 1 2 7 KEY order-1
run 10ms
balance 1-8
---
  320.000 K1 → S1  Submit [mark D1-1:4, transaction D1-1:4 Post key order-1 until 600000 (1, 2, 7) for [D1]]
  320.500 S1 → K1  Done [Done, Keyed(Gone)]
  321.100 K1 Post order-1 [Transfer { from: 1, to: 2, amount: 7 }] NotReserved
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1  10           │       5  10
      2   9           │       6  10
      3  11           │       7  10
      4  10           │       8  10
