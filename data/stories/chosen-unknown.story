# A value is chosen as soon as a majority has accepted it, even if nobody knows that yet.
bank clusters=1

# S1 and S2 accept the transfer. S1 dies before it can count the second vote.
cut S1 S3
crash S1 after sync
transfer 1 2 3
until S2 accepts
crash coordinator

# No server has decided the slot, and no money has moved.
slot 3
balance 1 2

# Yet every majority includes S1 or S2, so no other value can ever win this slot.
campaign S3
run 10ms
balance 1 2
