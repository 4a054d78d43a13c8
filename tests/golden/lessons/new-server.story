# A new server takes the place of the leader, while the bank keeps running. The log itself says who
# the members are, so every slot has one set of servers whose majority decides it.
bank clusters=1
transfer 1 2 3
(run 10ms)

# The announcement changes no majority. It lets S4 start, with an empty disk.
replace S1
until S4 starts
---
   10.0    S1 proposes the announcement of S2 S3 S4 for slot 4
   10.0    S1 accepts slot 4
   10.5  S1 → S2  Accept ballot 1.S1, slot 4: the announcement of S2 S3 S4
   10.5    S2 accepts slot 4, so a majority has chosen it
   10.5  S1 → S3  Accept ballot 1.S1, slot 4: the announcement of S2 S3 S4
   10.5    S3 accepts slot 4
   11.1  S2 → S1  Accepted ballot 1.S1, slot 4
   11.1    S1 decides slot 4: S2 S3 S4 will decide for D1, but S1 S2 S3 still do
   11.1  S3 → S1  Accepted ballot 1.S1, slot 4
   11.1    S4 starts from its disk: promised 0.S0, decided slot 0

# S4 copies the log. The leader proposes the switch only when S4 has a whole copy. The old members
# decide that slot, and S1 steps down: a majority of them need not overlap with one of the new.
until S1 steps down
---
   13.6  S1 → S2  Learn slot 4
   13.6    S2 learns slot 4
   13.6  S1 → S3  Learn slot 4
   13.6    S3 learns slot 4
   13.6  S1 → S4  Learn slot 4
   13.6    S4 hears of ballot 1.S1, and follows S1
   14.1  S4 → S1  Catch-up wanted from slot 1 on
   14.6  S1 → S4  Catch-up slot 3: (1, 2, 3), slot 4: the announcement of S2 S3 S4
   14.6    S4 learns slot 3
   14.6    S4 learns slot 4
   54.9  S2 → S1  I have a whole copy
   54.9  S3 → S1  I have a whole copy
  359.0  S4 → S1  Catch-up wanted from slot 5 on
  359.5  S1 → S4  Catch-up with bookkeeping
  404.9  S2 → S1  I have a whole copy
  404.9  S3 → S1  I have a whole copy
  404.9  S4 → S1  I have a whole copy
  404.9    S1 proposes the switch to S2 S3 S4 for slot 6
  404.9    S1 accepts slot 6
  405.4  S1 → S2  Accept ballot 1.S1, slot 6: the switch to S2 S3 S4
  405.4    S2 accepts slot 6, so a majority has chosen it
  405.4  S1 → S3  Accept ballot 1.S1, slot 6: the switch to S2 S3 S4
  405.4    S3 accepts slot 6
  405.4  S1 → S4  Accept ballot 1.S1, slot 6: the switch to S2 S3 S4
  405.4    S4 accepts slot 6
  406.0  S2 → S1  Accepted ballot 1.S1, slot 6
  406.0    S1 decides slot 6: S2 S3 S4 decide for D1 from the next slot on
  406.0    S1 enters epoch 1, and refuses all earlier ballots
  406.0    S1 steps down: the members of its cluster have changed

# The new members elect a leader in a new epoch, whose ballots beat all earlier ones. They release
# S1 once a majority of them has everything. Otherwise the last copy of something might leave.
until S1 learns that it has retired
---
  406.0  S3 → S1  Accepted ballot 1.S1, slot 6
  406.0  S4 → S1  Accepted ballot 1.S1, slot 6
  406.5  S1 → S2  Learn slot 6
  406.5    S2 learns slot 6
  406.5    S2 enters epoch 1, and refuses all earlier ballots
  406.5  S1 → S3  Learn slot 6
  406.5    S3 learns slot 6
  406.5    S3 enters epoch 1, and refuses all earlier ballots
  406.5  S1 → S4  Learn slot 6
  406.5    S4 learns slot 6
  406.5    S4 enters epoch 1, and refuses all earlier ballots
  406.5  S1 → S2  Resign for epoch 1
  406.5    S2 starts phase 1 in ballot 1:1.S2
  406.5    S2 promises ballot 1:1.S2
  407.0  S2 → S1  I have a whole copy
  407.0  S3 → S1  I have a whole copy
  407.0  S4 → S1  I have a whole copy
  407.2  S2 → S1  Prepare ballot 1:1.S2
  407.2    S1 promises ballot 1:1.S2
  407.2  S2 → S3  Prepare ballot 1:1.S2
  407.2    S3 promises ballot 1:1.S2
  407.2  S2 → S4  Prepare ballot 1:1.S2
  407.2    S4 promises ballot 1:1.S2
  407.9  S1 → S2  Promise ballot 1:1.S2
  407.9  S3 → S2  Promise ballot 1:1.S2
  407.9    S2 has a majority of promises, and leads in ballot 1:1.S2
  407.9  S4 → S2  Promise ballot 1:1.S2
  408.9  S1 → S2  I have a whole copy
  408.9  S3 → S2  I have a whole copy
  408.9    S2 proposes the release for slot 7
  408.9    S2 accepts slot 7
  408.9  S4 → S2  I have a whole copy
  409.4  S2 → S3  Accept ballot 1:1.S2, slot 7: the release
  409.4    S3 accepts slot 7, so a majority has chosen it
  409.4  S2 → S1  Accept ballot 1:1.S2, slot 7: the release
  409.4    S1 accepts slot 7
  409.4  S2 → S4  Accept ballot 1:1.S2, slot 7: the release
  409.4    S4 accepts slot 7
  410.0  S3 → S2  Accepted ballot 1:1.S2, slot 7
  410.0    S2 decides slot 7: D1 needs only S2 S3 S4, and the others may be switched off
  410.0  S1 → S2  Accepted ballot 1:1.S2, slot 7
  410.0  S4 → S2  Accepted ballot 1:1.S2, slot 7
  410.5    S1 learns that it has retired, and stops

# The coordinator has heard of S4 from the servers that it knew. Now S4 is needed for a majority.
crash S2
transfer 1 2 4
(run 2s)
balance 1 2
---
Cluster C1 (shard D1)
account  S2  S3  S4
      1   —   3   3
      2   —  17  17
— crashed
