# L4: the leader's clock jumps ahead by 60 years. It writes the time that a majority of the clocks
# has reached, so the stamp stays in 2027, and the reservation of ten minutes does not end.
bank raw clusters=1 accounts=6 clocks
(start K1)
(ask OPEN alice/EUR)
(ask OPEN frank/EUR)
(run 500ms)
(ask DEPOSIT alice/EUR 10 KEY in-1)
(run 100ms)
(ask HOLD alice/EUR frank/EUR 7 KEY card-1 TTL 600)
(run 100ms)
ahead S1 525600h  # 60 years
run 1s
status
ask DEPOSIT alice/EUR 1 KEY in-2
run 10ms
---
server    role        promised  accepted  decided  locks
S1 in C1  leader      1.S1             5        5      0
S2 in C1  follows S1  1.S1             5        5      0
S3 in C1  follows S1  1.S1             5        5      0
 1700.000 K1 → S1  Submit [mark D1-1:5, ledger D1-1:5 transfer (world/EUR, alice/EUR, 1) key "in-2" for [D1] at 0]
 1700.500 S1 → S2  Accept 1.S1 slot 6 [mark D1-1:5, ledger D1-1:5 transfer (world/EUR, alice/EUR, 1) key "in-2" for [D1] at 1798761601700000000] decided=5
 1700.500 S1 → S3  Accept 1.S1 slot 6 [mark D1-1:5, ledger D1-1:5 transfer (world/EUR, alice/EUR, 1) key "in-2" for [D1] at 1798761601700000000] decided=5
 1701.000 S2 → S1  Accepted 1.S1 up to 6
 1701.000 S3 → S1  Accepted 1.S1 up to 6
 1701.600 S1 → K1  Done [Done, Committed 1798761601700-100000000001]
 1702.100 K1 transfer (world/EUR, alice/EUR, 1) key "in-2" memo  Stamped(1798761601700-100000000001)

# Without S3, a majority has reached only the time of S2.
crash S3
(run 2s)
ask DEPOSIT alice/EUR 1 KEY in-3
run 10ms
ask ACCOUNT alice/EUR
run 10ms
---
 1710.000 S3 crashes
 3710.000 K1 → S1  Submit [mark D1-1:6, ledger D1-1:6 transfer (world/EUR, alice/EUR, 1) key "in-3" for [D1] at 0]
 3710.500 S1 → S2  Accept 1.S1 slot 7 [mark D1-1:6, ledger D1-1:6 transfer (world/EUR, alice/EUR, 1) key "in-3" for [D1] at 1798761603710000000] decided=6
 3710.500 S1 → S3  Accept 1.S1 slot 7 [mark D1-1:6, ledger D1-1:6 transfer (world/EUR, alice/EUR, 1) key "in-3" for [D1] at 1798761603710000000] decided=6
 3711.000 S2 → S1  Accepted 1.S1 up to 7
 3711.600 S1 → K1  Done [Done, Committed 1798761603710-100000000001]
 3712.100 K1 transfer (world/EUR, alice/EUR, 1) key "in-3" memo  Stamped(1798761603710-100000000001)
 3720.000 K1 → S1  Read alice/EUR
 3721.500 S1 → K1  Account 12, reserved 7, open
 3722.000 K1 (alice/EUR) Account(AccountInfo { balance: 12, reserved: 7, limit: Limit(0), state: Open, opened: 1798761600018-110000000001, labels: {} })
