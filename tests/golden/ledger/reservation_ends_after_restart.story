# L4: the deadline of a reservation is a wall time, so it passes while all servers are down.
bank raw clusters=1 accounts=6 clocks
(start K1)
(ask OPEN alice/EUR)
(ask OPEN carol/EUR)
(run 500ms)
(ask DEPOSIT alice/EUR 10 KEY in-1)
(run 100ms)
ask HOLD alice/EUR carol/EUR 7 KEY card-1 TTL 3
run 10ms
ask ACCOUNT alice/EUR
run 10ms
crash K1
crash S1
crash S2
crash S3
---
  600.000 K1 → S1  Read carol/EUR
  601.500 S1 → K1  Account 0, reserved 0, open
  602.000 K1 → S1  Submit [mark D1-1:4, ledger D1-1:4 hold (alice/EUR, carol/EUR, 7) ttl 3 key "card-1" for [D1] at 0]
  602.500 S1 → S2  Accept 1.S1 slot 5 [mark D1-1:4, ledger D1-1:4 hold (alice/EUR, carol/EUR, 7) ttl 3 key "card-1" for [D1] at 1798761600602500000] decided=4
  602.500 S1 → S3  Accept 1.S1 slot 5 [mark D1-1:4, ledger D1-1:4 hold (alice/EUR, carol/EUR, 7) ttl 3 key "card-1" for [D1] at 1798761600602500000] decided=4
  603.002 S2 → S1  Accepted 1.S1 up to 5
  603.002 S3 → S1  Accepted 1.S1 up to 5
  603.602 S1 → K1  Done [Done, Committed 1798761600602-150000000001]
  604.102 K1 hold (alice/EUR, carol/EUR, 7) ttl 3 key "card-1" memo  Stamped(1798761600602-150000000001)
  610.000 K1 → S1  Read alice/EUR
  611.500 S1 → K1  Account 10, reserved 7, open
  612.000 K1 (alice/EUR) Account(AccountInfo { balance: 10, reserved: 7, limit: Limit(0), state: Open, opened: 1798761600018-110000000001, labels: {} })
  620.000 K1 dies
  620.000 S1 crashes
  620.000 S2 crashes
  620.000 S3 crashes

# Nobody asks for anything. The new leader writes the time into its log, and that ends the
# reservation.
(run 5s)
(restart S1)
(restart S2)
(restart S3)
(until "Leading")
run 500ms
---
 5941.320 S2 → S1  Accepted 2.S1 up to 5
 5941.819 S1 → S3  Accept 2.S1 slot 5 [mark D1-1:4, ledger D1-1:4 hold (alice/EUR, carol/EUR, 7) ttl 3 key "card-1" for [D1] at 1798761600602500000] decided=4
 5941.920 S1 → S2  Accept 2.S1 slot 6 [wall time 1798761605941920000] decided=5
 5942.319 S3 → S1  Accepted 2.S1 up to 5
 5942.420 S2 → S1  Accepted 2.S1 up to 6
 5945.020 S1 → S3  Accept 2.S1 slot 6 [wall time 1798761605941920000] decided=6
 5945.520 S3 → S1  Accepted 2.S1 up to 6

(start K2)
(K2 ask OPEN dave/EUR)
(run 500ms)
K2 ask POST alice/EUR carol/EUR 7 KEY card-1
run 10ms
K2 ask ACCOUNT alice/EUR
run 10ms
---
 6940.819 K2 → S1  Submit [mark D1-2:2, ledger D1-2:2 post (alice/EUR, carol/EUR, 7) key "card-1" for [D1] at 0]
 6941.319 S1 → S2  Accept 2.S1 slot 9 [mark D1-2:2, ledger D1-2:2 post (alice/EUR, carol/EUR, 7) key "card-1" for [D1] at 1798761606941319000] decided=8
 6941.319 S1 → S3  Accept 2.S1 slot 9 [mark D1-2:2, ledger D1-2:2 post (alice/EUR, carol/EUR, 7) key "card-1" for [D1] at 1798761606941319000] decided=8
 6941.819 S2 → S1  Accepted 2.S1 up to 9
 6941.819 S3 → S1  Accepted 2.S1 up to 9
 6942.419 S1 → K2  Done [Done, NO not-reserved]
 6942.919 K2 post (alice/EUR, carol/EUR, 7) key "card-1" memo  Declined(Decline { cause: NotReserved, mention: Mention(0) })
 6950.819 K2 → S1  Read alice/EUR
 6952.319 S1 → K2  Account 10, reserved 0, open
 6952.819 K2 (alice/EUR) Account(AccountInfo { balance: 10, reserved: 0, limit: Limit(0), state: Open, opened: 1798761600018-110000000001, labels: {} })
