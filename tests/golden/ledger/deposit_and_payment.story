# L3: alice lives in D1, and frank in D2. A deposit concerns one shard, and has its stamp at once.
bank raw clusters=2 servers=1 accounts=6 clocks
(start K1)
(ask OPEN alice/EUR)
(ask OPEN frank/EUR)
(run 500ms)
(ahead S2 5s)
ask DEPOSIT alice/EUR 10 KEY in-1
run 10ms
---
  500.000 K1 → S1  Submit [mark D1-1:3, ledger D1-1:3 transfer (world/EUR, alice/EUR, 10) key "in-1" for [D1] at 0]
  500.500 S1 → K1  Done [Done, Committed 1798761600500-150000000001]
  501.100 K1 transfer (world/EUR, alice/EUR, 10) key "in-1" memo  Stamped(1798761600500-150000000001)

# The clock of S2 is five seconds ahead. Each vote has a stamp, and the higher one is that of the
# payment, for the client and in both shards.
ask TRANSFER alice/EUR frank/EUR 7 KEY order-1
run 10ms
---
  510.000 K1 → S1  Submit [mark D1-1:4, ledger D1-1:4 transfer (alice/EUR, frank/EUR, 7) key "order-1" for [D1, D2] at 0]
  510.000 K1 → S2  Submit [mark D1-1:4, ledger D1-1:4 transfer (alice/EUR, frank/EUR, 7) key "order-1" for [D1, D2] at 0]
  510.500 S1 → K1  Done [Done, YES 1798761600510-150000000001]
  510.500 S2 → K1  Done [Done, YES 1798761605510-150000000002]
  511.100 K1 transfer (alice/EUR, frank/EUR, 7) key "order-1" memo  Stamped(1798761605510-150000000002)
  512.100 K1 → S1  Submit [outcome D1-1:4 commit 1798761605510-150000000002]
  512.100 K1 → S2  Submit [outcome D1-1:4 commit 1798761605510-150000000002]
  512.600 S1 → K1  Done [Done]
  512.600 S2 → K1  Done [Done]

# The commit has raised the time of D1, so its next stamp follows that of the payment.
ask WITHDRAW alice/EUR 3 KEY out-1
run 10ms
---
  520.000 K1 → S1  Submit [mark D1-1:5, ledger D1-1:5 transfer (alice/EUR, world/EUR, 3) key "out-1" for [D1] at 0]
  520.500 S1 → K1  Done [Done, Committed 1798761605510-150000100001]
  521.100 K1 transfer (alice/EUR, world/EUR, 3) key "out-1" memo  Stamped(1798761605510-150000100001)

# L5: a repetition gets the first stamp, although alice has no money now. It is a NO in the shard of
# the key, so the other shard drops its lock.
ask TRANSFER alice/EUR frank/EUR 7 KEY order-1
run 10ms
---
  530.000 K1 → S1  Submit [mark D1-1:6, ledger D1-1:6 transfer (alice/EUR, frank/EUR, 7) key "order-1" for [D1, D2] at 0]
  530.000 K1 → S2  Submit [mark D1-1:6, ledger D1-1:6 transfer (alice/EUR, frank/EUR, 7) key "order-1" for [D1, D2] at 0]
  530.500 S1 → K1  Done [Done, Keyed(Done) 1798761605510-150000000002]
  530.500 S2 → K1  Done [Done, YES 1798761605530-150000000002]
  531.100 K1 transfer (alice/EUR, frank/EUR, 7) key "order-1" memo  Repeated(1798761605510-150000000002)
  532.100 K1 → S1  Submit [outcome D1-1:6 abort]
  532.100 K1 → S2  Submit [outcome D1-1:6 abort]
  532.600 S1 → K1  Done [Done]
  532.600 S2 → K1  Done [Done]

# L2: the parts of the world add up to the opposite of what frank has.
ask BALANCE frank/EUR
ask BALANCE world/EUR
run 10ms
---
  540.000 K1 → S1  Time(Balances { accounts: [world/EUR], at: None })
  540.000 K1 → S2  Read frank/EUR
  540.000 K1 → S2  Time(Balances { accounts: [world/EUR], at: None })
  540.500 S1 → K1  Ok(Time { time: 1798761605510500001, wall: 1798761600540500000 })
  540.500 S2 → K1  Account 7, reserved 0, open
  540.501 S2 → K1  Ok(Time { time: 1798761605530500000, wall: 1798761605540501000 })
  541.000 K1 (frank/EUR) Account(AccountInfo { balance: 7, reserved: 0, limit: Limit(0), state: Open, opened: 1798761600016-110000000002, labels: {} })
  541.001 K1 → S1  Read { query: Balances { accounts: [world/EUR], at: None }, at: Some(1798761605530-150000065535) }
  541.001 K1 → S2  Read { query: Balances { accounts: [world/EUR], at: None }, at: Some(1798761605530-150000065535) }
  541.502 S2 → K1  Ok(Reading(Balances(Balances { at: 1798761605530-150000065535, balances: [0] })))
  541.601 S1 → K1  Ok(Reading(Balances(Balances { at: 1798761605530-150000065535, balances: [-7] })))
  542.101 K1 (world/EUR) Account(AccountInfo { balance: -7, reserved: 0, limit: Limit(18446744073709551615), state: Open, opened: 0-100000000000, labels: {} })
