# S1 and S3 reach each other only through S2. If S3 could campaign freely, the two would depose
# each other for ever.
bank clusters=1
cut S1 S3

# S3 misses the leader, and asks for a pre-vote. S2 still hears S1, and says no.
run 1s

# S1 and S2 are a majority, so the bank works. Servers forward nothing, and S3 falls behind.
transfer 1 2 3
run 10ms
balance 1 2

# Without the pre-vote, S3 would depose S1. Now S1 is the one that is left out.
campaign S3
run 1s
views
