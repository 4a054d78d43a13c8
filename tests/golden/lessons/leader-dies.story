# A leader dies after its Accept has reached one follower. That one vote is enough to survive,
# if the next leader hears of it.
bank clusters=1

# S1 dies before it has sent the Accept to S3, and before it has synced its own vote.
crash S1 after Accept S2
transfer 1 2 3
run 10ms
---
    0.5  K1 → S1  Request (1, 2, 3)
    0.5    S1 proposes (1, 2, 3) for slot 3
    0.5    S1 crashes after sending Accept to S2
    1.0  S1 → S2  Accept ballot 1.S1, slot 3: (1, 2, 3)
    1.0    S2 accepts slot 3
    1.6  S2 → S1  Accepted ballot 1.S1, slot 3  ✗ S1 is down
    5.5    K1 misses S1, and looks for the leader of D1

slot 3
---
┌──────────┬──────────┬────────┬─────────────────────────────┐
│ server   ┆ slot 3   ┆ ballot ┆ content                     │
╞══════════╪══════════╪════════╪═════════════════════════════╡
│ S1 in C1 ┆ crashed  ┆ —      ┆                             │
│ S2 in C1 ┆ accepted ┆ 1.S1   ┆ transfers D1-1:1: (1, 2, 3) │
│ S3 in C1 ┆ empty    ┆ —      ┆                             │
└──────────┴──────────┴────────┴─────────────────────────────┘
A server accepts a proposal, learns that a majority has decided it, and then
applies it to its balances. Each cluster has a log of its own. `open` begins a
client's session, and `mark` says that its earlier transactions are finished.

# S3 knows nothing of the transfer, but the Promise of S2 reports it. S3 cannot tell whether S1
# has accepted it, too, so it must propose the same value in its own ballot.
campaign S3
run 10ms
---
   10.0    S3 starts phase 1 in ballot 2.S3
   10.0    S3 promises ballot 2.S3
   10.7  S3 → S1  Prepare ballot 2.S3  ✗ S1 is down
   10.7  S3 → S2  Prepare ballot 2.S3
   10.7    S2 promises ballot 2.S3
   11.4  S2 → S3  Promise ballot 2.S3, accepted (1, 2, 3) for slot 3 in 1.S1
   11.4    S3 has a majority of promises, and leads in ballot 2.S3
   11.4    S3 proposes (1, 2, 3) for slot 3
   11.4    S3 accepts slot 3
   11.9  S3 → S2  Accept ballot 2.S3, slot 3: (1, 2, 3)
   11.9    S2 accepts slot 3, so a majority has chosen it
   12.5  S2 → S3  Accepted ballot 2.S3, slot 3
   12.5    S3 decides slot 3: (1, 2, 3) committed
   15.0  S3 → S1  Learn slot 3  ✗ S1 is down
   15.0  S3 → S2  Learn slot 3
   15.0    S2 learns slot 3

# The coordinator sends the transfer again. It has the same id, so the money moves once.
run 1s
---
   20.0    K1 finds that S3 leads D1
   20.5  K1 → S3  Request (1, 2, 3)
   20.5    S3 proposes (1, 2, 3) for slot 4
   20.5    S3 accepts slot 4
   21.0  S3 → S2  Accept ballot 2.S3, slot 4: (1, 2, 3)
   21.0    S2 accepts slot 4, so a majority has chosen it
   21.6  S2 → S3  Accepted ballot 2.S3, slot 4
   21.6    S3 decides slot 4: a duplicate for (1, 2, 3) changes nothing
   22.1  S3 → K1  Reply (1, 2, 3) committed
   22.1    K1 answers: (1, 2, 3) committed
   24.1  S3 → S1  Learn slot 4  ✗ S1 is down
   24.1  S3 → S2  Learn slot 4
   24.1    S2 learns slot 4

balance 1 2
---
Cluster C1 (shard D1)
account  S1  S2  S3
      1   —   7   7
      2   —  13  13
— crashed
