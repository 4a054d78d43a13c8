# B3: a client chooses the id of its transfer. Another client repeats the request and gets the
# recorded answer, and the money moves once. The id cannot stand for another transfer.
bank raw clusters=2 servers=1 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
(start K2)
(K2 transfer 6 7 1)
(run 300ms)
open
run 10ms
---
  600.000 K1 → S1  Submit [mark D1-1:2]
  600.000 K1 → S1  Submit [open for client-chosen ids]
  600.500 S1 → K1  Done [Done]
  600.600 S1 → K1  Done [opened D1-3]
  601.200 K1 opened D1-3

transfer 1 5 3 ID D1-3:1
run 10ms
---
  610.000 K1 → S1  Submit [touch D1-3]
  610.500 S1 → K1  Done [Done]
  611.100 K1 → S1  Submit [prepare D1-3:1 (1, 5, 3)]
  611.100 K1 → S2  Submit [mark D1-1:2, prepare D1-3:1 (1, 5, 3)]
  611.600 S1 → K1  Done [YES]
  611.600 S2 → K1  Done [Done, YES]
  612.200 K1 D1-3:1 (1, 5, 3) committed
  613.200 K1 → S1  Submit [outcome D1-3:1 commit]
  613.200 K1 → S2  Submit [outcome D1-3:1 commit]
  613.700 S1 → K1  Done [Done]
  613.700 S2 → K1  Done [Done]

K2 transfer 1 5 3 ID D1-3:1
run 10ms
---
  620.000 K2 → S1  Submit [mark D1-2:2, touch D1-3]
  620.500 S1 → K2  Done [Done, Done]
  621.100 K2 → S1  Submit [prepare D1-3:1 (1, 5, 3)]
  621.100 K2 → S2  Submit [mark D1-2:2, prepare D1-3:1 (1, 5, 3)]
  621.600 S1 → K2  Done [YesCommitted]
  621.600 S2 → K2  Done [Done, YesCommitted]
  622.200 K2 D1-3:1 (1, 5, 3) committed
  623.200 K2 → S1  Submit [outcome D1-3:1 commit]
  623.200 K2 → S2  Submit [outcome D1-3:1 commit]
  623.700 S1 → K2  Done [Done]
  623.700 S2 → K2  Done [Done]

K2 transfer 1 5 4 ID D1-3:1
run 10ms
---
  630.000 K2 → S1  Submit [prepare D1-3:1 (1, 5, 4)]
  630.000 K2 → S2  Submit [prepare D1-3:1 (1, 5, 4)]
  630.500 S1 → K2  Done [NO id-reused]
  630.500 S2 → K2  Done [NO id-reused]
  631.100 K2 D1-3:1 (1, 5, 4) aborted: id-reused
  632.100 K2 → S1  Submit [outcome D1-3:1 abort]
  632.100 K2 → S2  Submit [outcome D1-3:1 abort]
  632.600 S1 → K2  Done [Done]
  632.600 S2 → K2  Done [Done]

K2 lookup D1-3:1
run 10ms
balance 1-8
---
  640.000 K2 → S1  Status D1-3:1
  640.000 K2 → S2  Status D1-3:1
  640.500 S1 → K2  Status YesCommitted (1, 5, 3) None
  640.500 S2 → K2  Status YesCommitted (1, 5, 3) None
  641.000 K2 D1-3:1? committed
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   7           │       5  13
      2   9           │       6   9
      3  11           │       7  11
      4  10           │       8  10
