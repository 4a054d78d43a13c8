# T6: a read that meets an in-doubt YES waits for the outcome.
bank raw clusters=2 accounts=8
(start K1)
(transfer 2 3 1)
(run 300ms)
(start K2)
(run 300ms)
delay K1 -> S4
transfer 1 5 3
run 5ms
K2 read 1
run 5ms
---
  600.000 K1 → S1  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  600.000 K1 → S4  Submit [mark D1-1:2, prepare D1-1:2 (1, 5, 3)]
  600.500 S1 → S2  Accept 1.S1 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
  600.500 S1 → S3  Accept 1.S1 slot 4 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=3
  601.000 S2 → S1  Accepted 1.S1 up to 4
  601.000 S3 → S1  Accepted 1.S1 up to 4
  601.600 S1 → K1  Done [Done, YES]
  605.000 K2 → S1  Read 1
  605.500 S1 Draining { accounts: 1 }
  606.500 S1 ReadWaits { account: 1 }

deliver
run 5ms
---
  610.000 S4 → S5  Accept 1.S4 slot 2 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=1
  610.000 S4 → S6  Accept 1.S4 slot 2 [mark D1-1:2, prepare D1-1:2 (1, 5, 3)] decided=1
  610.500 S5 → S4  Accepted 1.S4 up to 2
  610.500 S6 → S4  Accepted 1.S4 up to 2
  611.100 S4 → K1  Done [Done, YES]
  611.600 K1 (1, 5, 3) committed
  612.600 K1 → S1  Submit [outcome D1-1:2 commit]
  612.600 K1 → S4  Submit [outcome D1-1:2 commit]
  613.100 S1 → S2  Accept 1.S1 slot 5 [outcome D1-1:2 commit] decided=4
  613.100 S1 → S3  Accept 1.S1 slot 5 [outcome D1-1:2 commit] decided=4
  613.100 S4 → S5  Accept 1.S4 slot 3 [outcome D1-1:2 commit] decided=2
  613.600 S2 → S1  Accepted 1.S1 up to 5
  613.600 S3 → S1  Accepted 1.S1 up to 5
  613.601 S5 → S4  Accepted 1.S4 up to 3
  614.200 S1 → K1  Done [Done]
  614.200 S1 → K2  Balance 7
  614.201 S4 → K1  Done [Done]
  614.700 K2 (1) balance 7
