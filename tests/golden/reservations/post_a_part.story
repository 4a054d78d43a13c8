# A reservation takes money out of the payer's balance, and only the payer's shard takes part. No
# transfer can spend that money. The client posts a part of it, and the rest comes back. A repeated
# post moves nothing.
bank raw clusters=2 servers=1 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
hold 1 5 7 KEY order-1 TTL 60
run 10ms
reserved 1
run 10ms
---
  300.000 K1 → S1  Clock
  300.500 S1 → K1  Clock 0
  301.000 K1 → S1  Submit [mark D1-1:2, transaction D1-1:2 Hold(Deadline(60001)) key order-1 until 600000 (1, 5, 7) for [D1]]
  301.500 S1 → K1  Done [Done, Keyed(Done)]
  302.100 K1 Hold(Ttl(60000)) order-1 [Transfer { from: 1, to: 5, amount: 7 }] committed
  310.000 K1 → S1  Read 1 in full
  310.500 S1 → K1  Balance 3, reserved 7
  311.000 K1 FullBalance { balance: 3, reserved: 7 }

transfer 1 2 4
run 10ms
---
  320.000 K1 → S1  Submit [mark D1-1:3, transfer D1-1:3 (1, 2, 4)]
  320.500 S1 → K1  Done [Done, NO insufficient-balance]
  321.100 K1 (1, 2, 4) aborted: insufficient-balance

post 1 5 5 KEY order-1
run 10ms
balance 1-8
---
  330.000 K1 → S1  Submit [mark D1-1:4, transaction D1-1:4 Post key order-1 until 600000 (1, 5, 5) for [D1, D2]]
  330.000 K1 → S2  Submit [mark D1-1:4, transaction D1-1:4 (1, 5, 5) for [D1, D2]]
  330.500 S1 → K1  Done [Done, YES]
  330.500 S2 → K1  Done [Done, YES]
  331.100 K1 Post order-1 [Transfer { from: 1, to: 5, amount: 5 }] committed
  332.100 K1 → S1  Submit [outcome D1-1:4 commit]
  332.100 K1 → S2  Submit [outcome D1-1:4 commit]
  332.600 S1 → K1  Done [Done]
  332.600 S2 → K1  Done [Done]
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   5           │       5  15
      2   9           │       6  10
      3  11           │       7  10
      4  10           │       8  10

post 1 5 5 KEY order-1
run 10ms
balance 1-8
---
  340.000 K1 → S1  Submit [mark D1-1:5, transaction D1-1:5 Post key order-1 until 600000 (1, 5, 5) for [D1, D2]]
  340.000 K1 → S2  Submit [mark D1-1:5, transaction D1-1:5 (1, 5, 5) for [D1, D2]]
  340.500 S1 → K1  Done [Done, Keyed(Done)]
  340.500 S2 → K1  Done [Done, YES]
  341.100 K1 Post order-1 [Transfer { from: 1, to: 5, amount: 5 }] committed
  342.100 K1 → S1  Submit [outcome D1-1:5 abort]
  342.100 K1 → S2  Submit [outcome D1-1:5 abort]
  342.600 S1 → K1  Done [Done]
  342.600 S2 → K1  Done [Done]
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   5           │       5  15
      2   9           │       6  10
      3  11           │       7  10
      4  10           │       8  10
