# A fifth of all messages are lost, and the transfer still commits exactly once. Senders repeat
# what has got no answer, and receivers recognise a duplicate by its ballot, slot or id.
# Another seed loses other messages.
bank clusters=1 seed=4

lose 20%
transfer 1 2 3
until K1 answers

# The transfer is in two slots, and has taken effect once.
heal
(run 1s)
log
balance 1 2
