# An old leader tries to serve a read. It must first confirm with a majority that it still leads,
# so it cannot return a stale balance.
bank clusters=1

# S1 is cut off, and S2 takes over. A second coordinator pays through S2.
cut S1 C1
campaign S2
(run 10ms)
cut K2 S1
K2 transfer 1 2 3
(until K2 answers)
(run 10ms)
status
balance 1

# K1 still trusts S1, which has 10 in account 1 and thinks that it leads. S1 sends heartbeats to
# confirm that. They get no reply, so the read waits.
show heartbeats
K1 read 1
run 1ms
hide heartbeats

# S1 gives up, and the read ends up at the new leader.
until K1 answers
