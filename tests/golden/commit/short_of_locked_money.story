# B1: a prepared debit leaves the available balance. A second debit that needs this money is
# contended, and its coordinator repeats it. It fails for good once the first one has committed.
bank raw clusters=2 servers=1 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
(start K2)
(K2 transfer 6 7 1)
(run 300ms)
transfer 1 5 7
K2 transfer 1 6 7
run 50ms
balance 1-8
---
  600.000 K1 → S1  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 7)]
  600.000 K1 → S2  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 7)]
  600.000 K2 → S1  Submit [mark D1-2:2, prepare D1-2:2 (1, 6, 7)]
  600.000 K2 → S2  Submit [mark D1-2:2, prepare D1-2:2 (1, 6, 7)]
  600.500 S1 → K1  Done [Done, YES]
  600.500 S1 → K2  Done [Done, Contended]
  600.500 S2 → K1  Done [Done, YES]
  600.500 S2 → K2  Done [Done, YES]
  601.100 K1 (1, 5, 7) committed
  601.100 K2 Repeating { transfers: 1 }
  602.100 K1 → S1  Submit [outcome D1-1:2 commit]
  602.100 K1 → S2  Submit [outcome D1-1:2 commit]
  602.100 K2 → S1  Submit [outcome D1-2:2 abort]
  602.100 K2 → S2  Submit [outcome D1-2:2 abort]
  602.336 K2 → S1  Submit [prepare D1-2:3 (1, 6, 7)]
  602.336 K2 → S2  Submit [prepare D1-2:3 (1, 6, 7)]
  602.600 S1 → K1  Done [Done]
  602.600 S1 → K2  Done [Done]
  602.600 S2 → K1  Done [Done]
  602.600 S2 → K2  Done [Done]
  602.836 S1 → K2  Done [NO insufficient-balance]
  602.836 S2 → K2  Done [YES]
  603.436 K2 (1, 6, 7) aborted: insufficient-balance
  604.436 K2 → S1  Submit [mark D1-2:3, outcome D1-2:3 abort]
  604.436 K2 → S2  Submit [mark D1-2:3, outcome D1-2:3 abort]
  604.936 S1 → K2  Done [Done, Done]
  604.936 S2 → K2  Done [Done, Done]
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
account  S1           │ account  S2
      1   3           │       5  17
      2   9           │       6   9
      3  11           │       7  11
      4  10           │       8  10
