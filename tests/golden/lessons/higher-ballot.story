# Two undecided values in one slot. The next leader must propose the one with the higher ballot,
# because only that one may have been chosen.
bank clusters=1
start K2
run 100ms

# S1 accepts (1, 2, 3) in ballot 1.S1, but nobody else hears of it. Then S1 and its client die.
cut S1 C1
transfer 1 2 3
until S1 accepts
---
  100.5  K1 → S1  Request (1, 2, 3)
  100.5    S1 proposes (1, 2, 3) for slot 4
  100.5    S1 accepts slot 4
  100.5  S1 → S2  Accept ballot 1.S1, slot 4: (1, 2, 3)  ✗ cut
  100.5  S1 → S3  Accept ballot 1.S1, slot 4: (1, 2, 3)  ✗ cut

crash S1 K1
heal

# S2 leads with the promise of S3, and accepts (4, 5, 6) for the same slot. Nobody hears of that
# either.
campaign S2
run 50ms
---
  100.5    S2 starts phase 1 in ballot 2.S2
  100.5    S2 promises ballot 2.S2
  101.2  S2 → S1  Prepare ballot 2.S2  ✗ S1 is down
  101.2  S2 → S3  Prepare ballot 2.S2
  101.2    S3 promises ballot 2.S2
  101.9  S3 → S2  Promise ballot 2.S2
  101.9    S2 has a majority of promises, and leads in ballot 2.S2
  116.1    K2 misses S1, and looks for the leader of D1
  118.1    K2 finds that S2 leads D1

cut S2 S3
K2 transfer 4 5 6
until S2 accepts
---
  151.0  K2 → S2  Request (4, 5, 6)
  151.0    S2 proposes (4, 5, 6) for slot 4
  151.0    S2 accepts slot 4
  151.0  S2 → S3  Accept ballot 2.S2, slot 4: (4, 5, 6)  ✗ cut

crash K2 S3
restart S1
---
  151.0    S1 starts from its disk: promised 1.S1, decided slot 3, accepted (1, 2, 3) for slot 4 in 1.S1

slot 4
---
┌──────────┬──────────┬────────┬─────────────────────────────┐
│ server   ┆ slot 4   ┆ ballot ┆ content                     │
╞══════════╪══════════╪════════╪═════════════════════════════╡
│ S1 in C1 ┆ accepted ┆ 1.S1   ┆ transfers D1-1:1: (1, 2, 3) │
│ S2 in C1 ┆ accepted ┆ 2.S2   ┆ transfers D1-2:1: (4, 5, 6) │
│ S3 in C1 ┆ crashed  ┆ —      ┆                             │
└──────────┴──────────┴────────┴─────────────────────────────┘
A server accepts a proposal, learns that a majority has decided it, and then
applies it to its balances. Each cluster has a log of its own. `open` begins a
client's session, and `mark` says that its earlier transactions are finished.

# S1 and S2 are a majority. S1 campaigns, but its first ballot is too low.
campaign S1
until Nack
---
  151.0    S1 starts phase 1 in ballot 2.S1
  151.0    S1 promises ballot 2.S1
  151.7  S1 → S2  Prepare ballot 2.S1
  151.7  S1 → S3  Prepare ballot 2.S1  ✗ S3 is down
  152.2  S2 → S1  Nack ballot 2.S1, promised 2.S2

# In its second campaign it finds both values, and proposes that of S2 instead of its own.
campaign S1
run 10ms
---
  152.2    S1 starts phase 1 in ballot 3.S1
  152.2    S1 promises ballot 3.S1
  152.9  S1 → S2  Prepare ballot 3.S1
  152.9    S2 steps down: another server was promised a higher ballot
  152.9    S2 promises ballot 3.S1
  152.9  S1 → S3  Prepare ballot 3.S1  ✗ S3 is down
  152.9  S1 → S2  Nack ballot 2.S2, promised 3.S1
  153.4  S2 → K2  Unsure because it no longer leads  ✗ K2 is down
  153.6  S2 → S1  Promise ballot 3.S1, accepted (4, 5, 6) for slot 4 in 2.S2
  153.6    S1 has a majority of promises, and leads in ballot 3.S1
  153.6    S1 proposes (4, 5, 6) for slot 4
  153.6    S1 accepts slot 4, and drops (1, 2, 3)
  154.1  S1 → S2  Accept ballot 3.S1, slot 4: (4, 5, 6)
  154.1    S2 accepts slot 4, so a majority has chosen it
  154.7  S2 → S1  Accepted ballot 3.S1, slot 4
  154.7    S1 decides slot 4: (4, 5, 6) committed
  157.2  S1 → S2  Learn slot 4
  157.2    S2 learns slot 4
  157.2  S1 → S3  Learn slot 4  ✗ S3 is down

balance 1 2 4 5
---
Cluster C1 (shard D1)
account  S1  S2  S3
      1  10  10   —
      2  10  10   —
      4   4   4   —
      5  16  16   —
— crashed
