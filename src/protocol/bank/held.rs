//! Counts and sums up the undecided transactions on each account.
//!
//! [`Holds`](super::Holds) finds a hold by its transaction. Nearly all held accounts have one hold
//! only, and the account itself says that it is held. Among millions of accounts, each access to a
//! table would be another cache miss, so there is a count only for accounts with several holds.
//!
//! Sums matter when a held account is read, or when a debit does not fit. Those of single transfers
//! are computed then, and kept up to date for a while, so that plain batches do not pay for them.
//! Those of bundles are always up to date, because computing them would sort every bundle.
//!
//! All of this follows from the holds, so it is neither part of a digest nor of an image.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::sync::OnceLock;

/// The effect of one hold on its account, if its transaction commits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change {
    pub is_debit: bool,
    pub amount: u64,
}

impl Change {
    /// Nobody has an amount beyond 64 bits, so it is cut off there.
    pub fn new(delta: i128) -> Change {
        let amount = u64::try_from(delta.unsigned_abs()).unwrap_or(u64::MAX);
        Change { is_debit: delta < 0, amount }
    }
}

/// Account numbers are dense, so spreading them by one multiplication is enough.
#[derive(Default)]
pub struct Spread(u64);

impl Hasher for Spread {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("the keys are integers");
    }

    fn write_usize(&mut self, index: usize) {
        self.0 = (index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    }
}

type Table<T> = HashMap<usize, T, BuildHasherDefault<Spread>>;

/// The kind of transaction that a hold belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Holder {
    Single,
    Bundle,
}

/// What some undecided transactions do to one account.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Sums {
    holds: u32,
    /// The money that they take.
    pub debits: u64,
    /// The money that they bring. Nobody has checked yet whether the payers have so much, so it may
    /// exceed all money.
    pub credits: u128,
}

/// The sums of each account that has any holds.
#[derive(Clone, Default, Debug)]
struct SumTable(Table<Sums>);

impl SumTable {
    fn get(&self, index: usize) -> Sums {
        self.0.get(&index).copied().unwrap_or_default()
    }

    fn add(&mut self, index: usize, Change { is_debit, amount }: Change) {
        let sums = self.0.entry(index).or_default();
        sums.holds += 1;
        if is_debit {
            // A damaged image may claim any amount, and is refused only at its end.
            sums.debits = sums.debits.saturating_add(amount);
        } else {
            sums.credits += u128::from(amount);
        }
    }

    fn remove(&mut self, index: usize, Change { is_debit, amount }: Change) {
        let Entry::Occupied(mut entry) = self.0.entry(index) else {
            unreachable!("T5: a hold ends once");
        };
        let sums = entry.get_mut();
        sums.holds -= 1;
        if sums.holds == 0 {
            entry.remove();
        } else if is_debit {
            sums.debits -= amount;
        } else {
            sums.credits -= u128::from(amount);
        }
    }
}

/// The sums of single transfers are kept for this many changes for each hold that they were
/// computed from, and for [`LEAST_KEPT`] more. Computing them again then costs a small part of what
/// these changes did.
const KEPT_PER_HOLD: usize = 8;
const LEAST_KEPT: usize = 4096;

#[derive(Clone, Debug)]
struct SingleSums {
    table: SumTable,
    changes_left: usize,
}

/// The held accounts of a shard, by index.
#[derive(Clone, Default, Debug)]
pub struct HeldAccounts {
    /// The number of holds beyond the first one.
    more: Table<u32>,
    bundles: SumTable,
    /// Empty unless somebody has asked for them recently.
    singles: OnceLock<SingleSums>,
}

/// Banks with the same holds have the same table.
impl PartialEq for HeldAccounts {
    fn eq(&self, _: &HeldAccounts) -> bool {
        true
    }
}

impl Eq for HeldAccounts {}

impl Hash for HeldAccounts {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl HeldAccounts {
    /// Adds a hold. `was_held` tells whether the account has another one.
    #[inline]
    pub fn add(&mut self, index: usize, was_held: bool, change: Change, holder: Holder) {
        if was_held {
            *self.more.entry(index).or_default() += 1;
        }
        if let Some(table) = self.table_to_change(holder) {
            table.add(index, change);
        }
    }

    /// Removes a hold, and returns whether it was the last one on the account.
    #[inline]
    pub fn remove(&mut self, index: usize, change: Change, holder: Holder) -> bool {
        if let Some(table) = self.table_to_change(holder) {
            table.remove(index, change);
        }
        if self.more.is_empty() {
            return true;
        }
        let Some(more) = self.more.get_mut(&index) else { return true };
        *more -= 1;
        if *more == 0 {
            self.more.remove(&index);
        }
        false
    }

    #[inline]
    fn table_to_change(&mut self, holder: Holder) -> Option<&mut SumTable> {
        if holder == Holder::Bundle {
            return Some(&mut self.bundles);
        }
        if self.singles.get_mut()?.changes_left == 0 {
            self.singles.take();
        }
        let singles = self.singles.get_mut()?;
        singles.changes_left -= 1;
        Some(&mut singles.table)
    }

    /// The number of holds on an account that is held.
    pub fn count(&self, index: usize) -> u32 {
        1 + self.more.get(&index).copied().unwrap_or_default()
    }

    /// The sums of all holds on an account that is held. `singles` lists the holds of all single
    /// transfers, and is rarely read.
    pub fn sums(&self, index: usize, singles: impl Iterator<Item = (usize, Change)>) -> Sums {
        let (holds, of_bundles) = (self.count(index), self.bundles.get(index));
        if of_bundles.holds == holds {
            return of_bundles;
        }
        let compute = || {
            let mut sums = SingleSums { table: SumTable::default(), changes_left: LEAST_KEPT };
            for (index, change) in singles {
                sums.table.add(index, change);
                sums.changes_left += KEPT_PER_HOLD;
            }
            sums
        };
        let Sums { debits, credits, .. } = self.singles.get_or_init(compute).table.get(index);
        Sums { holds, debits: of_bundles.debits + debits, credits: of_bundles.credits + credits }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credit(amount: u64) -> Change {
        Change { is_debit: false, amount }
    }

    fn debit(amount: u64) -> Change {
        Change { is_debit: true, amount }
    }

    /// A list of single transfers that must not be read.
    fn unread() -> impl Iterator<Item = (usize, Change)> {
        std::iter::from_fn(|| panic!("this looks at all holds"))
    }

    #[test]
    fn an_account_is_held_until_its_last_transaction_ends() {
        let (most, single) = (credit(u64::MAX), Holder::Single);
        let holds = [(7, debit(5)), (7, most), (7, most), (8, credit(1))];
        for asks in [false, true] {
            let mut held = HeldAccounts::default();
            held.add(7, false, holds[0].1, single);
            if asks {
                assert_eq!(held.sums(7, holds[..1].iter().copied()).debits, 5);
            }
            holds[1..3].iter().for_each(|(index, change)| held.add(*index, true, *change, single));
            held.add(8, false, holds[3].1, single);
            held.add(7, true, debit(2), Holder::Bundle);
            let credits = u128::from(u64::MAX);
            assert_eq!(held.sums(7, holds.into_iter()), Sums { holds: 4, debits: 7, credits: 2 * credits });
            assert!(!held.remove(7, most, single) && !held.remove(7, debit(5), single));
            assert!(!held.remove(7, debit(2), Holder::Bundle));
            assert_eq!(held.sums(7, unread()), Sums { holds: 1, debits: 0, credits });
            assert!(held.remove(7, most, single) && held.remove(8, credit(1), single));
            let is_empty = held.singles.get().is_some_and(|singles| singles.table.0.is_empty());
            assert!(is_empty && held.bundles.0.is_empty(), "no account stays without a hold");
        }
    }

    #[test]
    fn the_sums_of_bundles_need_no_look_at_other_holds() {
        let mut held = HeldAccounts::default();
        held.add(7, false, debit(5), Holder::Bundle);
        held.add(7, true, credit(0), Holder::Bundle);
        held.add(8, false, debit(1), Holder::Single);
        assert_eq!(held.sums(7, unread()), Sums { holds: 2, debits: 5, credits: 0 });
    }

    #[test]
    fn one_question_does_not_slow_down_single_transfers_for_ever() {
        let mut held = HeldAccounts::default();
        held.add(7, false, debit(5), Holder::Single);
        held.sums(7, [(7, debit(5))].into_iter());
        for _ in 0..LEAST_KEPT {
            held.add(8, false, debit(1), Holder::Single);
            held.remove(8, debit(1), Holder::Single);
        }
        assert!(held.singles.get().is_none());
        assert_eq!(held.sums(7, [(7, debit(5))].into_iter()).debits, 5);
    }
}
