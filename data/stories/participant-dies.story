# A participant dies before its vote is on disk, and another time after that. Each shard has one
# server here, so no other server can stand in.
bank clusters=2 servers=1

# S2 dies before the sync. It has not voted, and after the restart it knows nothing of the transfer.
crash S2 before sync
transfer 1 2001 3
run 10ms
wal S2

# The coordinator may not abort by itself, because it cannot know that. It asks again.
restart S2
until K1 answers
(run 10ms)

# Now S2 dies after the sync, but before its vote has left. Its log binds it to a YES.
crash S2 after sync
transfer 2 2002 4
run 10ms
wal S2

# After the restart, S2 takes the lock again. The second PREPARE only reads the vote.
restart S2
until K1 answers
(run 10ms)
balance 1 2 2001 2002
