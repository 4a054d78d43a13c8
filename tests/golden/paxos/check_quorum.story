# A leader that hears no majority for an election timeout steps down, and refuses requests with that
# reason.
bank raw clusters=1 accounts=6
(start K1)
(run 300ms)
cut S1 S2
cut S1 S3
cut K1 S2
cut K1 S3
until "LostLeadership"
---
  603.900 S1 LostLeadership { ballot: 1.S1, why: "a majority was not heard for an election timeout" }

(run 400ms)
transfer 1 2 3
run 3s
status
---
 1003.900 K1 → S1  Submit [open]
 1004.400 S1 → S2  PreVote
 1004.400 S1 → S3  PreVote
 1004.400 S1 → K1  Refused, no leader
 1004.400 S1 PreVoteBegun
 1004.900 K1 Retrying { shard: D1, tasks: 1 }
 1168.425 S1 → S2  PreVote
 1168.425 S1 → S3  PreVote
 1168.425 S1 PreVoteBegun
 1359.847 S1 → S2  PreVote
 1359.847 S1 → S3  PreVote
 1359.847 S1 PreVoteBegun
 1497.350 S1 → S2  PreVote
 1497.350 S1 → S3  PreVote
 1497.350 S1 PreVoteBegun
 1674.565 S1 → S2  PreVote
 1674.565 S1 → S3  PreVote
 1674.565 S1 PreVoteBegun
 1782.673 S1 → S2  PreVote
 1782.673 S1 → S3  PreVote
 1782.673 S1 PreVoteBegun
 1970.172 S1 → S2  PreVote
 1970.172 S1 → S3  PreVote
 1970.172 S1 PreVoteBegun
 2135.150 S1 → S2  PreVote
 2135.150 S1 → S3  PreVote
 2135.150 S1 PreVoteBegun
 2280.673 S1 → S2  PreVote
 2280.673 S1 → S3  PreVote
 2280.673 S1 PreVoteBegun
 2381.212 S1 → S2  PreVote
 2381.212 S1 → S3  PreVote
 2381.212 S1 PreVoteBegun
 2504.900 K1 NoQuorum { shard: D1 }
 2504.900 K1 (1, 2, 3) aborted: no-quorum
 2531.351 S1 → S2  PreVote
 2531.351 S1 → S3  PreVote
 2531.351 S1 PreVoteBegun
 2679.358 S1 → S2  PreVote
 2679.358 S1 → S3  PreVote
 2679.358 S1 PreVoteBegun
 2819.307 S1 → S2  PreVote
 2819.307 S1 → S3  PreVote
 2819.307 S1 PreVoteBegun
 2991.303 S1 → S2  PreVote
 2991.303 S1 → S3  PreVote
 2991.303 S1 PreVoteBegun
 3147.798 S1 → S2  PreVote
 3147.798 S1 → S3  PreVote
 3147.798 S1 PreVoteBegun
 3291.621 S1 → S2  PreVote
 3291.621 S1 → S3  PreVote
 3291.621 S1 PreVoteBegun
 3412.067 S1 → S2  PreVote
 3412.067 S1 → S3  PreVote
 3412.067 S1 PreVoteBegun
 3584.801 S1 → S2  PreVote
 3584.801 S1 → S3  PreVote
 3584.801 S1 PreVoteBegun
 3735.389 S1 → S2  PreVote
 3735.389 S1 → S3  PreVote
 3735.389 S1 PreVoteBegun
 3929.079 S1 → S2  PreVote
 3929.079 S1 → S3  PreVote
 3929.079 S1 PreVoteBegun
server    role               promised  accepted  decided  locks
S1 in C1  finds no majority  1.S1             1        1      0
S2 in C1  leader             2.S2             1        1      0
S3 in C1  follows S2         2.S2             1        1      0
