# A fifth of all messages are lost, and the transfer still commits exactly once. Senders repeat
# what has got no answer, and receivers recognise a duplicate by its ballot, slot or id.
# Another seed loses other messages.
bank clusters=1 seed=4

lose 20%
transfer 1 2 3
until K1 answers
---
    0.5  K1 → S1  Request (1, 2, 3)
    0.5    S1 proposes (1, 2, 3) for slot 3
    0.5    S1 accepts slot 3
    1.0  S1 → S2  Accept ballot 1.S1, slot 3: (1, 2, 3)
    1.0    S2 accepts slot 3, so a majority has chosen it
    1.0  S2 → S1  Accepted ballot 1.S1, slot 3  ✗ lost
    1.0  S1 → S3  Accept ballot 1.S1, slot 3: (1, 2, 3)
    1.0    S3 accepts slot 3
    1.6  S3 → S1  Accepted ballot 1.S1, slot 3
    1.6    S1 decides slot 3: (1, 2, 3) committed
    1.6  S1 → K1  Reply (1, 2, 3) committed  ✗ lost
    3.9  S1 → S3  Learn slot 3  ✗ lost
    4.1  S1 → S2  Learn slot 3
    4.1    S2 learns slot 3
    4.1  S1 → S3  Learn slot 3
    4.1    S3 learns slot 3
  300.0    K1 misses S1, and looks for the leader of D1
 1602.0    K1 finds that S1 leads D1
 1602.5  K1 → S1  Request (1, 2, 3)
 1602.5    S1 proposes (1, 2, 3) for slot 4
 1602.5    S1 accepts slot 4
 1603.0  S1 → S2  Accept ballot 1.S1, slot 4: (1, 2, 3)
 1603.0    S2 accepts slot 4, so a majority has chosen it
 1603.0  S1 → S3  Accept ballot 1.S1, slot 4: (1, 2, 3)
 1603.0    S3 accepts slot 4
 1603.6  S2 → S1  Accepted ballot 1.S1, slot 4
 1603.6    S1 decides slot 4: a duplicate for (1, 2, 3) changes nothing
 1603.6  S3 → S1  Accepted ballot 1.S1, slot 4
 1603.9  S1 → S3  Learn slot 4  ✗ lost
 1604.1  S1 → K1  Reply (1, 2, 3) committed
 1604.1    K1 answers: (1, 2, 3) committed

# The transfer is in two slots, and has taken effect once.
heal
(run 1s)
log
---
Cluster C1 (shard D1)
slot transfer
   3 (1, 2, 3)
S1 has all 1
S2 has all 1
S3 has all 1
A transfer is (from, to, amount). ↔ marks one across shards: both logs have it.

balance 1 2
---
Cluster C1 (shard D1)
account  S1  S2  S3
      1   7   7   7
      2  13  13  13
