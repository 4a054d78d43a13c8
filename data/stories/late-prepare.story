# A delayed PREPARE meets the fence. To abort safely, it is not enough that a shard has not voted:
# it must never vote YES later. A fence therefore writes NO into its log.
bank clusters=2 servers=1

# D1 votes YES. The PREPARE for D2 is stuck in the network, and the coordinator dies.
delay coordinator D2
transfer 1 2001 3
run 10ms
crash coordinator
locks

# After a timeout, D1 asks D2 for its vote. D2 has none, so the fence becomes its NO.
run 3s

# The PREPARE arrives after all. Without the fence, D2 would lock the account for a transfer that
# has aborted.
deliver coordinator D2
run 10ms
locks
balance 1 2001
