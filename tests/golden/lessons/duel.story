# Duelling proposers. Paxos is always safe, but two candidates can keep each other from leading.
# Each `campaign` starts phase 1 at once, which a real server does only after a timeout.
bank clusters=1

# The leader dies. S2 gets the promise of S3, but that promise is slow.
crash S1
delay S3 -> S2
campaign S2
until S3 promises
---
    0.0    S2 starts phase 1 in ballot 2.S2
    0.0    S2 promises ballot 2.S2
    0.7  S2 → S1  Prepare ballot 2.S2  ✗ S1 is down
    0.7  S2 → S3  Prepare ballot 2.S2
    0.7    S3 promises ballot 2.S2
    0.7  S3 → S2  Promise ballot 2.S2  ✗ delayed

# S3 starts a higher ballot meanwhile. Its Prepare arrives right behind the promise, so S2 leads
# for a moment, and then must promise in turn.
campaign S3
deliver S3 S2
delay S2 -> S3
until S2 promises ballot 3.S3
---
    0.9    S3 starts phase 1 in ballot 3.S3
    0.9    S3 promises ballot 3.S3
    1.2  S3 → S2  Promise ballot 2.S2
    1.2    S2 has a majority of promises, and leads in ballot 2.S2
    1.6  S3 → S1  Prepare ballot 3.S3  ✗ S1 is down
    1.6  S3 → S2  Prepare ballot 3.S3
    1.6    S2 steps down: another server was promised a higher ballot
    1.6    S2 promises ballot 3.S3
    1.6  S2 → S3  Promise ballot 3.S3  ✗ delayed

# S2 strikes back, and the same happens to S3. This could go on for ever.
campaign S2
deliver S2 S3
delay S3 -> S2
until S3 promises ballot 4.S2
---
    1.8    S2 starts phase 1 in ballot 4.S2
    1.8    S2 promises ballot 4.S2
    2.1  S3 → S2  Nack ballot 2.S2, promised 3.S3  ✗ delayed
    2.1  S2 → S3  Promise ballot 3.S3
    2.1    S3 has a majority of promises, and leads in ballot 3.S3
    2.5  S2 → S1  Prepare ballot 4.S2  ✗ S1 is down
    2.5  S2 → S3  Prepare ballot 4.S2
    2.5    S3 steps down: another server was promised a higher ballot
    2.5    S3 promises ballot 4.S2
    2.5  S3 → S2  Promise ballot 4.S2  ✗ delayed

# The duel ends when one of them waits. A server that has promised gives the candidate a random
# time, and then asks for a pre-vote, which fails while the others hear a leader.
deliver S3 S2
transfer 1 2 3
run 1s
---
    2.5  K1 → S1  Request (1, 2, 3)  ✗ S1 is down
    3.0  S3 → S2  Nack ballot 2.S2, promised 3.S3
    3.0  S3 → S2  Promise ballot 4.S2
    3.0    S2 has a majority of promises, and leads in ballot 4.S2
    3.5  S2 → S3  Nack ballot 3.S3, promised 4.S2
    4.4    K1 misses S1, and looks for the leader of D1
    6.4    K1 finds that S2 leads D1
    6.9  K1 → S2  Request (1, 2, 3)
    6.9    S2 proposes (1, 2, 3) for slot 3
    6.9    S2 accepts slot 3
    7.4  S2 → S3  Accept ballot 4.S2, slot 3: (1, 2, 3)
    7.4    S3 accepts slot 3, so a majority has chosen it
    8.0  S3 → S2  Accepted ballot 4.S2, slot 3
    8.0    S2 decides slot 3: (1, 2, 3) committed
    8.5  S2 → K1  Reply (1, 2, 3) committed
    8.5    K1 answers: (1, 2, 3) committed
   10.5  S2 → S1  Learn slot 3  ✗ S1 is down
   10.5  S2 → S3  Learn slot 3
   10.5    S3 learns slot 3

views
---
┌─────────┬─────────┬───────┬────────┬────────┬──────────────────┐
│      at ┆ cluster ┆ shard ┆ leader ┆ ballot ┆ open slots found │
╞═════════╪═════════╪═══════╪════════╪════════╪══════════════════╡
│ 0.000 s ┆ C1      ┆ D1    ┆ S1     ┆ 1.S1   ┆                0 │
│ 0.001 s ┆ C1      ┆ D1    ┆ S2     ┆ 2.S2   ┆                0 │
│ 0.002 s ┆ C1      ┆ D1    ┆ S3     ┆ 3.S3   ┆                0 │
│ 0.003 s ┆ C1      ┆ D1    ┆ S2     ┆ 4.S2   ┆                0 │
└─────────┴─────────┴───────┴────────┴────────┴──────────────────┘
