# A value is chosen as soon as a majority has accepted it, even if nobody knows that yet.
bank clusters=1

# S1 and S2 accept the transfer. S1 dies before it can count the second vote.
cut S1 S3
crash S1 after sync
transfer 1 2 3
until S2 accepts
---
    0.5  K1 → S1  Request (1, 2, 3)
    0.5    S1 proposes (1, 2, 3) for slot 3
    0.5    S1 accepts slot 3
    0.5  S1 → S3  Accept ballot 1.S1, slot 3: (1, 2, 3)  ✗ cut
    0.5    S1 crashes after syncing its log
    1.0  S1 → S2  Accept ballot 1.S1, slot 3: (1, 2, 3)
    1.0    S2 accepts slot 3, so a majority has chosen it

crash coordinator

# No server has decided the slot, and no money has moved.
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

balance 1 2
---
Cluster C1 (shard D1)
account  S1  S2  S3
      1   —  10  10
      2   —  10  10
— crashed

# Yet every majority includes S1 or S2, so no other value can ever win this slot.
campaign S3
run 10ms
---
    1.0    S3 starts phase 1 in ballot 2.S3
    1.0    S3 promises ballot 2.S3
    1.0  S3 → S1  Prepare ballot 2.S3  ✗ cut
    1.6  S2 → S1  Accepted ballot 1.S1, slot 3  ✗ S1 is down
    1.7  S3 → S2  Prepare ballot 2.S3
    1.7    S2 promises ballot 2.S3
    2.4  S2 → S3  Promise ballot 2.S3, accepted (1, 2, 3) for slot 3 in 1.S1
    2.4    S3 has a majority of promises, and leads in ballot 2.S3
    2.4    S3 proposes (1, 2, 3) for slot 3
    2.4    S3 accepts slot 3
    2.9  S3 → S2  Accept ballot 2.S3, slot 3: (1, 2, 3)
    2.9    S2 accepts slot 3
    3.5  S2 → S3  Accepted ballot 2.S3, slot 3
    3.5    S3 decides slot 3: (1, 2, 3) committed
    5.5  S3 → S1  Learn slot 3  ✗ cut
    6.0  S3 → S2  Learn slot 3
    6.0    S2 learns slot 3

balance 1 2
---
Cluster C1 (shard D1)
account  S1  S2  S3
      1   —   7   7
      2   —  13  13
— crashed
