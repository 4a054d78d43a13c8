//! Finds the *predecessors* of a new operation: the earlier operations of its pipeline that it must
//! not overtake (O1).
//!
//! A read follows the last write of its account. A write follows the last write and all reads since
//! then. `world` never refuses a transfer, so it imposes no order. A read of `world` or of the
//! whole bank is a *barrier*, which follows all earlier operations and precedes all later ones.

use std::ops::Range;

use smallvec::SmallVec;

use crate::base::calls::op::{Op, for_each_account, reads_everything};
use crate::base::hash::DenseMap;

/// The numbers of operations in their pipeline, which begin at 1.
pub(super) type Numbers = SmallVec<[u64; 2]>;

/// The size up to which the table keeps accounts that no unfinished operation uses.
const MIN_ACCOUNTS: usize = 4096;

/// The numbers of the last operations on one account. 0 means none.
#[derive(Clone, Default, Debug)]
struct AccountUses {
    write: u64,
    /// The last write in which the account's shard takes part. The shard of a reservation's payee
    /// takes no part in the reservation, so no guard in that shard could refer to it (O2).
    voted: u64,
    /// The reads since `write`.
    reads: Vec<u64>,
}

#[derive(Clone, Default, Debug)]
pub(super) struct LastUses {
    /// The uses, by a hash of the account or the client-chosen id. Names with the same hash share a
    /// shard, so a collision only adds a predecessor.
    accounts: DenseMap<u64, AccountUses>,
    /// Keeps a client from choosing accounts that collide in the table.
    salt: u64,
    /// The size of the table when it was last pruned.
    pruned_len: usize,
    /// The number of the last barrier, or 0.
    barrier: u64,
}

impl LastUses {
    pub(super) fn new(salt: u64) -> LastUses {
        LastUses { salt, ..LastUses::default() }
    }

    /// Adds the operation with the number `unfinished.end`, and returns its predecessors.
    /// `unfinished` spans the operations of the pipeline from the oldest one that has not ended, so
    /// some of the predecessors may have ended.
    pub(super) fn add(&mut self, op: &Op, unfinished: Range<u64>) -> Numbers {
        if reads_everything(op) {
            return self.add_barrier(unfinished);
        }
        self.prune(unfinished.start);
        let mut earlier = Numbers::new();
        let mut follow = |number| {
            if unfinished.contains(&number) {
                earlier.push(number);
            }
        };
        follow(self.barrier);
        let writes = op.is_transaction();
        for_each_account(op, |account, takes_part| {
            let salted = (account ^ self.salt).wrapping_mul(self.salt | 1);
            let uses = self.accounts.entry(salted ^ (salted >> 32)).or_default();
            follow(uses.write);
            if writes {
                if uses.voted != uses.write {
                    follow(uses.voted);
                }
                if takes_part {
                    uses.voted = unfinished.end;
                }
                uses.write = unfinished.end;
                for read in uses.reads.drain(..) {
                    follow(read);
                }
                return;
            }
            if uses.reads.get(uses.reads.len() / 2).is_some_and(|middle| *middle < unfinished.start) {
                uses.reads.retain(|read| *read >= unfinished.start);
            }
            uses.reads.push(unfinished.end);
        });
        earlier.sort_unstable();
        earlier.dedup();
        earlier
    }

    /// Like [`LastUses::add`], for an operation that also follows the previous operation (O4). The
    /// previous operation alone is not enough, because it may not involve a shard in which the
    /// order of an account matters.
    pub(super) fn add_in_sequence(&mut self, op: &Op, unfinished: Range<u64>) -> Numbers {
        let previous = unfinished.clone().next_back();
        let mut earlier = self.add(op, unfinished);
        if earlier.last().copied() != previous {
            earlier.extend(previous);
        }
        earlier
    }

    fn add_barrier(&mut self, unfinished: Range<u64>) -> Numbers {
        let previous = std::mem::replace(&mut self.barrier, unfinished.end);
        (previous.max(unfinished.start)..unfinished.end).collect()
    }

    fn prune(&mut self, first_unfinished: u64) {
        if self.accounts.len() > 2 * self.pruned_len + MIN_ACCOUNTS {
            self.accounts.retain(|_, uses| *uses.reads.last().unwrap_or(&uses.write) >= first_unfinished);
            self.pruned_len = self.accounts.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::AccountId;
    use crate::coordinator::Detail;
    use crate::ledger::{Account, Amount, Request};

    #[test]
    fn an_operation_follows_those_that_could_change_its_result() {
        let [a, b, c] = ["a/EUR", "b/EUR", "c/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        let deposit = |account| Op::ledger(Request::deposit("k", account, Amount(1)));
        let ops: [(Op, &[u64]); 7] = [
            (deposit(&a), &[]),
            (deposit(&b), &[]),
            (Op::Account(a.clone()), &[1]),
            (Op::Account(a.clone()), &[1]),
            (Op::ledger(Request::transfer("k", &a, &b, Amount(1))), &[1, 2, 3, 4]),
            (Op::Account(a.world()), &[1, 2, 3, 4, 5]),
            (deposit(&c), &[6]),
        ];
        let mut uses = LastUses::default();
        for (number, (op, expected)) in (1..).zip(ops) {
            assert_eq!(uses.add(&op, 1..number)[..], *expected, "{op:?}");
        }
    }

    #[test]
    fn a_pipeline_that_never_runs_empty_takes_bounded_memory() {
        let mut uses = LastUses::default();
        for number in 10..40_000 {
            uses.add(&Op::Read(AccountId(number % 2 * number), Detail::Balance), number - 9..number);
        }
        assert!(uses.accounts.len() < 2 * MIN_ACCOUNTS && uses.accounts[&0].reads.len() < 20);
    }

    #[test]
    fn an_operation_of_another_shard_hides_no_earlier_write() {
        let [a, b] = ["a/EUR", "b/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        let deposit = |account| Op::ledger(Request::deposit("k", account, Amount(1)));
        let hold = Op::ledger(Request::hold("h", &a, &b, Amount(1), std::time::Duration::from_secs(1)));
        let mut uses = LastUses::default();
        uses.add(&deposit(&b), 1..1);
        uses.add(&hold, 1..2);
        assert_eq!(uses.add(&deposit(&b), 1..3)[..], [1, 2]);
        assert_eq!(uses.add_in_sequence(&deposit(&a), 1..4)[..], [2, 3]);
    }
}
