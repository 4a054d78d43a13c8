//! Lets a leader answer a read of a named account with the books at one stamp (L11).
//!
//! The current state of a locked account may never appear in the books, because a transaction in
//! doubt can get an earlier stamp than one that is already applied. A read therefore copies the
//! state at the shard's current time, and waits until the account is final at that time (L3). The
//! copy receives each outcome whose stamp is no later. Payments go on meanwhile.
//!
//! Another shard may have given one of the awaited transactions a later stamp, and its client may
//! have had the answer before the read began. The read then takes a second copy, which includes
//! that transaction, and waits once more.

use std::collections::BTreeMap;

use crate::bank::SlotEffects;
use crate::bank::named::Ledger;
use crate::base::types::ShardId;
use crate::ledger::AccountInfo;

/// The progress of one read.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum FinalRead {
    New,
    /// The read waits until the account in row `position` is final at `time`.
    Waiting {
        position: u32,
        time: u64,
        is_second_wait: bool,
    },
    Done(Box<AccountInfo>),
}

/// The copies of one account.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
struct AccountCopies {
    /// The state at each time for which a read waits, in the order of these times.
    states: Vec<(u64, AccountInfo)>,
    /// The latest time at which another shard has stamped a transaction of the account since the
    /// first copy.
    latest_foreign_stamp: u64,
}

impl AccountCopies {
    /// Returns the states that include the transactions with a stamp at `time`.
    fn since(&mut self, time: u64) -> impl Iterator<Item = &mut AccountInfo> {
        let first = self.states.partition_point(|(copied, _)| *copied < time);
        self.states[first..].iter_mut().map(|(_, state)| state)
    }
}

/// The copies that waiting reads share, by the row position of their account.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct FinalReads(BTreeMap<u32, AccountCopies>);

impl FinalReads {
    /// Begins a read. `ledger` must include everything that was decided when the read arrived.
    pub(crate) fn begin(&mut self, position: u32, ledger: &Ledger) -> FinalRead {
        self.read_or_copy(position, false, ledger)
    }

    /// Continues a waiting read if its account has become final.
    pub(crate) fn advance(&mut self, read: &mut FinalRead, ledger: &Ledger) {
        let FinalRead::Waiting { position, time, is_second_wait } = *read else { return };
        if ledger.settled(position) < time {
            return;
        }
        let copies = self.0.get_mut(&position).expect("a copy lasts as long as its read");
        *read = if is_second_wait || copies.latest_foreign_stamp <= time {
            let state = copies.since(time).next().expect("a copy lasts as long as its read");
            FinalRead::Done(Box::new(state.clone()))
        } else {
            self.read_or_copy(position, true, ledger)
        };
    }

    fn read_or_copy(&mut self, position: u32, is_second_wait: bool, ledger: &Ledger) -> FinalRead {
        let time = ledger.time();
        if ledger.settled(position) == time {
            return FinalRead::Done(Box::new(ledger.info(position)));
        }
        let states = &mut self.0.entry(position).or_default().states;
        if states.last().is_none_or(|(copied, _)| *copied < time) {
            states.push((time, ledger.info(position)));
        }
        FinalRead::Waiting { position, time, is_second_wait }
    }

    /// Updates the copies for a slot that `shard` has just applied. Only an outcome can have a
    /// stamp in the shard's past.
    pub(crate) fn applied(&mut self, shard: ShardId, effects: &SlotEffects) {
        if self.0.is_empty() || effects.tally.resolved.is_empty() {
            return;
        }
        for event in effects.events.iter() {
            let time = event.stamp.nanos();
            for line in event.lines() {
                let Some(copies) = self.0.get_mut(&line.position) else { continue };
                for state in copies.since(time) {
                    state.balance += line.change;
                }
                if event.stamp.shard() != shard {
                    copies.latest_foreign_stamp = copies.latest_foreign_stamp.max(time);
                }
            }
        }
        for release in effects.events.releases() {
            let Some(copies) = self.0.get_mut(&release.payer) else { continue };
            for state in copies.since(release.stamp.nanos()) {
                state.reserved -= release.amount;
            }
        }
    }

    /// Drops the copies for which none of `reads` waits.
    pub(crate) fn retain<'a>(&mut self, reads: impl Iterator<Item = &'a FinalRead>) {
        if self.0.is_empty() {
            return;
        }
        let awaited = reads.filter_map(|read| match *read {
            FinalRead::Waiting { position, time, .. } => Some((position, time)),
            _ => None,
        });
        let mut awaited: Vec<_> = awaited.collect();
        awaited.sort_unstable();
        self.0.retain(|position, copies| {
            copies.states.retain(|(time, _)| awaited.binary_search(&(*position, *time)).is_ok());
            !copies.states.is_empty()
        });
    }
}
