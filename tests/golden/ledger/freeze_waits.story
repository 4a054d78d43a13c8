# L6: alice's shard has voted YES on a payment whose other prepare is delayed. A freeze takes effect
# at once, but its answer waits, because money may still leave the account.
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
delay K1 -> S2
ask TRANSFER alice/EUR frank/EUR 7 KEY order-1
run 5ms
K2 ask FREEZE alice/EUR
run 5ms
---
 1000.000 K1 → S1  Submit [mark D1-1:4, ledger D1-1:4 transfer (alice/EUR, frank/EUR, 7) key "order-1" for [D1, D2] at 0]
 1000.000 K1 → S2  Submit [mark D1-1:4, ledger D1-1:4 transfer (alice/EUR, frank/EUR, 7) key "order-1" for [D1, D2] at 0]
 1000.500 S1 → K1  Done [Done, YES 1798761601000-150000000001]
 1005.000 K2 → S1  Submit [mark D1-2:2, ledger D1-2:2 freeze alice/EUR both for [D1] at 0]
 1005.500 S1 → K2  Done [Done, Committed 1798761601005-150000000001]
 1006.100 K2 → S1  Settle alice/EUR up to 1798761601005-150000000001

# The account gets no further YES.
K2 ask TRANSFER alice/EUR carol/EUR 1 KEY order-2
run 5ms
---
 1010.000 K2 → S1  Submit [mark D1-2:3, ledger D1-2:3 transfer (alice/EUR, carol/EUR, 1) key "order-2" for [D1] at 0]
 1010.500 S1 → K2  Done [Done, NO frozen]
 1011.100 K2 transfer (alice/EUR, carol/EUR, 1) key "order-2" memo  Declined(Decline { cause: Frozen, mention: Mention(1) })

# The earlier YES stands. The payment commits, with a stamp behind that of the freeze, and only then
# is the freeze answered.
deliver
run 5ms
---
 1015.000 S2 → K1  Done [Done, YES 1798761601015-100000000002]
 1015.600 K1 transfer (alice/EUR, frank/EUR, 7) key "order-1" memo  Stamped(1798761601015-100000000002)
 1016.600 K1 → S1  Submit [outcome D1-1:4 commit 1798761601015-100000000002]
 1016.600 K1 → S2  Submit [outcome D1-1:4 commit 1798761601015-100000000002]
 1017.100 S1 → K1  Done [Done]
 1017.100 S1 → K2  Account 3, reserved 0, frozen
 1017.100 S2 → K1  Done [Done]
 1017.700 K2 freeze alice/EUR both memo  Stamped(1798761601005-150000000001)

K2 ask ACCOUNT alice/EUR
run 5ms
---
 1020.000 K2 → S1  Read alice/EUR
 1020.500 S1 → K2  Account 3, reserved 0, frozen
 1021.000 K2 (alice/EUR) Account(AccountInfo { balance: 3, reserved: 0, limit: Limit(0), state: Frozen, opened: 1798761600016-110000000001, labels: {} })
