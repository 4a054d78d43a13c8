# A leader dies after its Accept has reached one follower. That one vote is enough to survive,
# if the next leader hears of it.
bank clusters=1

# S1 dies before it has sent the Accept to S3, and before it has synced its own vote.
crash S1 after Accept S2
transfer 1 2 3
run 10ms
slot 3

# S3 knows nothing of the transfer, but the Promise of S2 reports it. S3 cannot tell whether S1
# has accepted it, too, so it must propose the same value in its own ballot.
campaign S3
run 10ms

# The coordinator sends the transfer again. It has the same id, so the money moves once.
run 1s
balance 1 2
