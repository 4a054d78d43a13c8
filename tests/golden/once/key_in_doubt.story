# B4: the coordinator of a transfer with a key dies when both shards have voted YES. Another client
# repeats the request, and gets no answer while the first attempt is in doubt. Recovery commits the
# first attempt, and the money moves once.
bank raw clusters=2 servers=1 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
(start K2)
(K2 transfer 6 7 1)
(run 300ms)
(transfer 1 5 3 KEY order-1)
(until "S2 → K1  Done")
crash K1
K2 transfer 1 5 3 KEY order-1
run 3ms
---
  601.500 K1 dies
  601.500 K2 → S1  Clock
  602.000 S1 → K2  Clock 0
  602.500 K2 → S1  Submit [mark D1-2:2, transaction D1-2:2 Pay key order-1 until 600000 (1, 5, 3) for [D1, D2]]
  602.500 K2 → S2  Submit [mark D1-2:2, transaction D1-2:2 (1, 5, 3) for [D1, D2]]
  603.000 S1 → K2  Done [Done, Keyed(Pending)]
  603.000 S2 → K2  Done [Done, YES]
  603.600 K2 Repeating { transfers: 1 }

(until "Recovered")
until "K2 Pay"
run 10ms
balance 1-8
---
 2265.496 S2 → K2  Done [Done, YES]
 2266.096 K2 Repeating { transfers: 1 }
 2266.496 S1 → S2  Submit [outcome D1-1:2 commit]
 2266.996 S2 → S1  Done [Done]
 2267.096 K2 → S1  Submit [outcome D1-2:24 abort]
 2267.096 K2 → S2  Submit [outcome D1-2:24 abort]
 2267.596 S1 → K2  Done [Done]
 2267.596 S2 → K2  Done [Done]
 2366.454 K2 → S1  Submit [mark D1-2:25, transaction D1-2:25 Pay key order-1 until 600000 (1, 5, 3) for [D1, D2]]
 2366.454 K2 → S2  Submit [mark D1-2:25, transaction D1-2:25 (1, 5, 3) for [D1, D2]]
 2366.954 S1 → K2  Done [Done, Keyed(Done)]
 2366.954 S2 → K2  Done [Done, YES]
 2367.554 K2 Pay order-1 [Transfer { from: 1, to: 5, amount: 3 }] committed
 2368.554 K2 → S1  Submit [outcome D1-2:25 abort]
 2368.554 K2 → S2  Submit [outcome D1-2:25 abort]
 2369.054 S1 → K2  Done [Done]
 2369.054 S2 → K2  Done [Done]
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   7           │       5  13
      2   9           │       6   9
      3  11           │       7  11
      4  10           │       8  10
