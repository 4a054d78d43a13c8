# B4: a transfer that aborts does not keep its key. The same request succeeds once the money is
# there.
bank raw clusters=2 servers=1 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
transfer 1 5 12 KEY order-1
run 10ms
---
  300.000 K1 → S1  Clock
  300.500 S1 → K1  Clock 0
  301.000 K1 → S1  Submit [mark D1-1:2, transaction D1-1:2 Pay key order-1 until 600000 (1, 5, 12) for [D1, D2]]
  301.000 K1 → S2  Submit [mark D1-1:2, transaction D1-1:2 (1, 5, 12) for [D1, D2]]
  301.500 S1 → K1  Done [Done, NO insufficient-balance]
  301.500 S2 → K1  Done [Done, YES]
  302.100 K1 Pay order-1 [Transfer { from: 1, to: 5, amount: 12 }] aborted: insufficient-balance
  303.100 K1 → S1  Submit [outcome D1-1:2 abort]
  303.100 K1 → S2  Submit [outcome D1-1:2 abort]
  303.600 S1 → K1  Done [Done]
  303.600 S2 → K1  Done [Done]

(transfer 4 1 2)
(run 10ms)
transfer 1 5 12 KEY order-1
run 10ms
balance 1-8
---
  320.000 K1 → S1  Submit [mark D1-1:4, transaction D1-1:4 Pay key order-1 until 600000 (1, 5, 12) for [D1, D2]]
  320.000 K1 → S2  Submit [mark D1-1:4, transaction D1-1:4 (1, 5, 12) for [D1, D2]]
  320.500 S1 → K1  Done [Done, YES]
  320.500 S2 → K1  Done [Done, YES]
  321.100 K1 Pay order-1 [Transfer { from: 1, to: 5, amount: 12 }] committed
  322.100 K1 → S1  Submit [outcome D1-1:4 commit]
  322.100 K1 → S2  Submit [outcome D1-1:4 commit]
  322.600 S1 → K1  Done [Done]
  322.600 S2 → K1  Done [Done]
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   0           │       5  22
      2   9           │       6  10
      3  11           │       7  10
      4   8           │       8  10
