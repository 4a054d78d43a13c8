# A new server takes the place of the leader, while the bank keeps running. The log itself says who
# the members are, so every slot has one set of servers whose majority decides it.
bank clusters=1
transfer 1 2 3
(run 10ms)

# The announcement changes no majority. It lets S4 start, with an empty disk.
replace S1
until S4 starts

# S4 copies the log. The leader proposes the switch only when S4 has a whole copy. The old members
# decide that slot, and S1 steps down: a majority of them need not overlap with one of the new.
until S1 steps down

# The new members elect a leader in a new epoch, whose ballots beat all earlier ones. They release
# S1 once a majority of them has everything. Otherwise the last copy of something might leave.
until S1 learns that it has retired

# The coordinator has heard of S4 from the servers that it knew. Now S4 is needed for a majority.
crash S2
transfer 1 2 4
(run 2s)
balance 1 2
