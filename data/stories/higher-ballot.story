# Two undecided values in one slot. The next leader must propose the one with the higher ballot,
# because only that one may have been chosen.
bank clusters=1
start K2
run 100ms

# S1 accepts (1, 2, 3) in ballot 1.S1, but nobody else hears of it. Then S1 and its client die.
cut S1 C1
transfer 1 2 3
until S1 accepts
crash S1 K1
heal

# S2 leads with the promise of S3, and accepts (4, 5, 6) for the same slot. Nobody hears of that
# either.
campaign S2
run 50ms
cut S2 S3
K2 transfer 4 5 6
until S2 accepts
crash K2 S3
restart S1
slot 4

# S1 and S2 are a majority. S1 campaigns, but its first ballot is too low.
campaign S1
until Nack

# In its second campaign it finds both values, and proposes that of S2 instead of its own.
campaign S1
run 10ms
balance 1 2 4 5
