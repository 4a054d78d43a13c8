# All disks are full. The log has room for about 61,000 bytes. Servers refuse new work when only the
# reserve is left, before they propose it, so the client gets a final answer. Reads still work.
bank raw clusters=1 accounts=6 reserve=60416
(full S1)
(full S2)
(full S3)
(start K1)
(transfer 1 2 1)
(run 300ms)
(transfer 2 3 1)
(run 20ms)
(transfer 3 4 1)
(run 20ms)
(transfer 4 5 1)
(run 20ms)
(transfer 6 1 1)
(run 20ms)
transfer 5 6 1
run 20ms
read 2
run 20ms
---
  380.000 K1 → S1  Submit [mark D1-1:6, transfer D1-1:6 (5, 6, 1)]
  380.500 S1 → K1  Refused, no space
  381.000 K1 Retrying { shard: D1, tasks: 1 }
  381.000 K1 (5, 6, 1) aborted: storage-full
  400.000 K1 → S1  Read 2
  401.500 S1 → K1  Balance 10
  402.000 K1 (2) balance 10

# A second later, the servers ask for space again and get some.
space S1
space S2
space S3
run 1200ms
transfer 5 6 2
run 20ms
balance 1-6
---
  420.000 the disk of S1 has space again
  420.000 the disk of S2 has space again
  420.000 the disk of S3 has space again
 1003.900 S1 SpaceBack
 1004.400 S2 SpaceBack
 1004.400 S3 SpaceBack
 1620.000 K1 → S1  Submit [mark D1-1:7, transfer D1-1:7 (5, 6, 2)]
 1620.500 S1 → S2  Accept 1.S1 slot 8 [mark D1-1:7, transfer D1-1:7 (5, 6, 2)] decided=7
 1620.500 S1 → S3  Accept 1.S1 slot 8 [mark D1-1:7, transfer D1-1:7 (5, 6, 2)] decided=7
 1621.000 S2 → S1  Accepted 1.S1 up to 8
 1621.000 S3 → S1  Accepted 1.S1 up to 8
 1621.600 S1 → K1  Done [Done, Committed]
 1622.100 K1 (5, 6, 2) committed
Cluster C1 (shard D1)
account  S1  S2  S3
      1  10  10  10
      2  10  10  10
      3  10  10  10
      4  10  10  10
      5   9   9   9
      6  11  11  11
