# A COMMIT reaches only one shard. In the textbook, the other one is blocked until the coordinator
# returns. Here the votes alone decide, so it can find the outcome by itself.
bank clusters=2 servers=1

# Both shards vote YES. The coordinator answers its client, and dies after its first COMMIT.
crash coordinator after COMMIT D1
transfer 1 2001 3
run 10ms

# D1 has paid, and D2 still holds its lock. No money is lost meanwhile.
balance 1 2001
locks
total

# After a timeout, D2 asks D1 for its vote, and commits.
run 3s
balance 1 2001
