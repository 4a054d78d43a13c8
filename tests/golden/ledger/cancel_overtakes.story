# L5: a payment is delayed on its way to the shard of its key, and might take effect at any later
# time. The application gives it up, and rules the key out through another coordinator.
bank raw clusters=2 servers=1 accounts=6 clocks
(start K1)
(ask OPEN alice/EUR)
(ask OPEN frank/EUR)
(run 500ms)
(ask DEPOSIT alice/EUR 10 KEY in-1)
(run 100ms)
(start K2)
(K2 ask OPEN carol/EUR)
(run 400ms)
delay K1 -> S1
ask TRANSFER alice/EUR frank/EUR 7 KEY order-1
run 5ms
K2 ask CANCEL alice/EUR KEY order-1
run 5ms
---
 1000.000 K1 → S1  Submit [mark D1-1:4, ledger D1-1:4 transfer (alice/EUR, frank/EUR, 7) key "order-1" for [D1, D2] at 0]
 1000.000 K1 → S2  Submit [mark D1-1:4, ledger D1-1:4 transfer (alice/EUR, frank/EUR, 7) key "order-1" for [D1, D2] at 0]
 1000.500 S2 → K1  Done [Done, YES 1798761601000-150000000002]
 1005.000 K2 → S1  Submit [mark D1-2:2, ledger D1-2:2 cancel alice/EUR key "order-1" for [D1] at 0]
 1005.500 S1 → K2  Done [Done, Committed 1798761601005-150000000001]
 1006.100 K2 cancel alice/EUR key "order-1" memo  Stamped(1798761601005-150000000001)

# The payment arrives and gets a NO, so frank's shard drops its lock.
deliver
run 5ms
K2 ask BALANCE alice/EUR
run 5ms
---
 1010.000 S1 → K1  Done [Done, NO cancelled]
 1010.600 K1 transfer (alice/EUR, frank/EUR, 7) key "order-1" memo  Declined(Decline { cause: Cancelled, mention: Mention(0) })
 1011.600 K1 → S1  Submit [outcome D1-1:4 abort]
 1011.600 K1 → S2  Submit [outcome D1-1:4 abort]
 1012.100 S1 → K1  Done [Done]
 1012.100 S2 → K1  Done [Done]
 1015.000 K2 → S1  Read alice/EUR
 1015.500 S1 → K2  Account 10, reserved 0, open
 1016.000 K2 (alice/EUR) Account(AccountInfo { balance: 10, reserved: 0, limit: Limit(0), state: Open, opened: 1798761600016-110000000001, labels: {} })

# CANCEL comes too late for a key that has paid.
K2 ask CANCEL alice/EUR KEY in-1
run 5ms
---
 1020.000 K2 → S1  Submit [mark D1-2:3, ledger D1-2:3 cancel alice/EUR key "in-1" for [D1] at 0]
 1020.500 S1 → K2  Done [Done, NO id-reused]
 1021.100 K2 cancel alice/EUR key "in-1" memo  Declined(Decline { cause: KeyReused, mention: Mention(0) })
