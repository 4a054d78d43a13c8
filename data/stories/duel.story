# Duelling proposers. Paxos is always safe, but two candidates can keep each other from leading.
# Each `campaign` starts phase 1 at once, which a real server does only after a timeout.
bank clusters=1

# The leader dies. S2 gets the promise of S3, but that promise is slow.
crash S1
delay S3 -> S2
campaign S2
until S3 promises

# S3 starts a higher ballot meanwhile. Its Prepare arrives right behind the promise, so S2 leads
# for a moment, and then must promise in turn.
campaign S3
deliver S3 S2
delay S2 -> S3
until S2 promises ballot 3.S3

# S2 strikes back, and the same happens to S3. This could go on for ever.
campaign S2
deliver S2 S3
delay S3 -> S2
until S3 promises ballot 4.S2

# The duel ends when one of them waits. A server that has promised gives the candidate a random
# time, and then asks for a pre-vote, which fails while the others hear a leader.
deliver S3 S2
transfer 1 2 3
run 1s

views
