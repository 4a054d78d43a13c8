# B4: a post is in doubt, because its coordinator has died. A void of the same reservation waits for
# the outcome. Recovery commits the post, so the void fails and gives no money back.
bank raw clusters=2 servers=1 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
(start K2)
(K2 transfer 6 7 1)
(run 300ms)
(hold 1 5 7 KEY order-1 TTL 60)
(run 10ms)
(post 1 5 7 KEY order-1)
(until "S2 → K1  Done")
crash K1
K2 void 1 KEY order-1
run 3ms
---
  610.500 K1 dies
  610.500 K2 → S1  Clock
  611.000 S1 → K2  Clock 9
  611.500 K2 → S1  Submit [mark D1-2:2, transaction D1-2:2 Void key order-1 until 600009 (1, 1, 0) for [D1]]
  612.000 S1 → K2  Done [Done, Keyed(Pending)]
  612.600 K2 Repeating { transfers: 1 }

(until "Recovered")
until "K2 Void"
run 10ms
balance 1-8
---
 2252.500 S1 → S2  Submit [outcome D1-1:3 commit]
 2253.000 S2 → S1  Done [Done]
 2274.279 K2 → S1  Submit [mark D1-2:24, transaction D1-2:24 Void key order-1 until 600009 (1, 1, 0) for [D1]]
 2274.779 S1 → K2  Done [Done, Keyed(Taken)]
 2275.379 K2 Void order-1 (1) aborted: id-reused
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   3           │       5  17
      2   9           │       6   9
      3  11           │       7  11
      4  10           │       8  10
