# S1 and S3 reach each other only through S2. If S3 could campaign freely, the two would depose
# each other for ever.
bank clusters=1
cut S1 S3

# S3 misses the leader, and asks for a pre-vote. S2 still hears S1, and says no.
run 1s
---
  467.6    S3 misses a leader
  467.6  S3 → S1  PreVote  ✗ cut
  468.1  S3 → S2  PreVote
  468.6  S2 → S3  PreVoteReply no

# S1 and S2 are a majority, so the bank works. Servers forward nothing, and S3 falls behind.
transfer 1 2 3
run 10ms
---
 1000.5  K1 → S1  Request (1, 2, 3)
 1000.5    S1 proposes (1, 2, 3) for slot 3
 1000.5    S1 accepts slot 3
 1000.5  S1 → S3  Accept ballot 1.S1, slot 3: (1, 2, 3)  ✗ cut
 1001.0  S1 → S2  Accept ballot 1.S1, slot 3: (1, 2, 3)
 1001.0    S2 accepts slot 3, so a majority has chosen it
 1001.6  S2 → S1  Accepted ballot 1.S1, slot 3
 1001.6    S1 decides slot 3: (1, 2, 3) committed
 1002.1  S1 → K1  Reply (1, 2, 3) committed
 1002.1    K1 answers: (1, 2, 3) committed
 1003.6  S1 → S3  Learn slot 3  ✗ cut
 1004.1  S1 → S2  Learn slot 3
 1004.1    S2 learns slot 3

balance 1 2
---
Cluster C1 (shard D1)
account  S1  S2  S3
      1   7   7  10
      2  13  13  10

# Without the pre-vote, S3 would depose S1. Now S1 is the one that is left out.
campaign S3
run 1s
---
 1010.0    S3 starts phase 1 in ballot 2.S3
 1010.0    S3 promises ballot 2.S3
 1010.0  S3 → S1  Prepare ballot 2.S3  ✗ cut
 1010.7  S3 → S2  Prepare ballot 2.S3
 1010.7    S2 promises ballot 2.S3
 1011.4  S2 → S3  Promise ballot 2.S3, slot 3 is decided
 1011.9  S3 → S2  Catch-up wanted from slot 3 on
 1012.4  S2 → S3  Catch-up slot 3: (1, 2, 3)
 1012.4    S3 learns slot 3
 1012.4    S3 has a majority of promises, and leads in ballot 2.S3
 1054.9  S2 → S1  Nack ballot 1.S1, promised 2.S3
 1054.9    S1 steps down: a server has promised a higher ballot
 1054.9    S1 misses a leader
 1054.9  S1 → S3  PreVote  ✗ cut
 1055.4  S1 → S2  PreVote
 1055.9  S2 → S1  PreVoteReply no

views
---
┌─────────┬─────────┬───────┬────────┬────────┬──────────────────┐
│      at ┆ cluster ┆ shard ┆ leader ┆ ballot ┆ open slots found │
╞═════════╪═════════╪═══════╪════════╪════════╪══════════════════╡
│ 0.000 s ┆ C1      ┆ D1    ┆ S1     ┆ 1.S1   ┆                0 │
│ 1.012 s ┆ C1      ┆ D1    ┆ S3     ┆ 2.S3   ┆                0 │
└─────────┴─────────┴───────┴────────┴────────┴──────────────────┘
