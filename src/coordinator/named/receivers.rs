//! Checks that the receiver of a reservation exists (L17).
//!
//! The receiver's shard takes no part in a reservation, so the coordinator reads the account first.
//! Accounts never disappear, so it remembers those that it has found, and the reservations for them
//! need no further round. A missing account may be opened at any time. That answer therefore counts
//! only for the reservations that were ready when the read began.

use std::collections::BTreeMap;

use super::block::NamedTxns;
use super::reads::NamedRead;
use super::transaction::NamedTxn;
use crate::base::types::{Reason, Time};
use crate::calls::outcome::{Outcome, WriteOutcome};
use crate::coordinator::admission::readiness::NotAdmitted;
use crate::coordinator::kinds::GroupContents;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::transaction::Transaction;
use crate::ledger::{Account, Kind};
use crate::two_phase::Decision;

/// The number of receivers at which the table forgets those that it is not reading.
const MAX_RECEIVERS: usize = 100_000;

/// The knowledge about one receiver. The times are those at which its read began.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Receiver {
    Exists,
    Reading(Time),
    Missing(Time),
    Unreachable(Time),
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Receivers {
    by_name: BTreeMap<Box<[u8]>, Receiver>,
    /// The accounts whose reads have yet to begin.
    unread: Vec<Account>,
}

/// The receiver of `txn`, if the rules of its shard demand a check.
#[inline]
fn receiver_of<'a>(txn: &'a NamedTxn, links: &ShardLinks) -> Option<&'a [u8]> {
    txn.unchecked_receiver().filter(|_| links[txn.participants()[0].index()].level.has_one_outcome())
}

impl Receivers {
    /// Whether `txn` can be sent without a further check.
    #[inline]
    pub(crate) fn allow(&self, txn: &NamedTxn, links: &ShardLinks) -> bool {
        receiver_of(txn, links).is_none_or(|name| self.by_name.get(name) == Some(&Receiver::Exists))
    }

    /// Reads the receiver of a transaction that waits in a pipeline, so that it can be sent ahead.
    #[inline]
    pub(crate) fn read_ahead(&mut self, now: Time, txn: &NamedTxn, links: &ShardLinks) {
        if let Some(name) = receiver_of(txn, links).filter(|name| !self.by_name.contains_key(*name)) {
            self.read(now, name);
        }
    }

    /// Returns `Ok` once `txn`, which is ready since `since`, knows whether its receiver exists.
    pub(crate) fn check(
        &mut self,
        now: Time,
        since: Time,
        txn: &mut NamedTxn,
        links: &ShardLinks,
    ) -> Result<(), NotAdmitted> {
        let Some(name) = receiver_of(txn, links) else { return Ok(()) };
        match self.by_name.get(name) {
            Some(Receiver::Exists) => {}
            Some(Receiver::Missing(at)) if *at >= since => txn.note_unknown_receiver(),
            Some(Receiver::Unreachable(at)) if *at >= since => {
                return Err(NotAdmitted::Answer(WriteOutcome::Unknown.into()));
            }
            Some(Receiver::Reading(_)) => return Err(NotAdmitted::NotYet),
            _ => {
                self.read(now, name);
                return Err(NotAdmitted::NotYet);
            }
        }
        Ok(())
    }

    fn read(&mut self, now: Time, name: &[u8]) {
        if self.by_name.len() >= MAX_RECEIVERS {
            self.by_name.retain(|_, receiver| matches!(receiver, Receiver::Reading(_)));
        }
        self.by_name.insert(name.into(), Receiver::Reading(now));
        self.unread.push(Account::from_bytes(name).expect("the request was checked"));
    }

    /// Removes and returns an account whose read is due, with that read.
    pub(crate) fn next_read(&mut self) -> Option<(Account, NamedRead)> {
        self.unread.pop().map(|account| (account.clone(), NamedRead::Account(account, None)))
    }

    /// Records the `outcome` of reading `account`.
    pub(crate) fn record(&mut self, account: &Account, outcome: &Outcome) {
        let Some(receiver) = self.by_name.get_mut(account.as_bytes()) else { return };
        let Receiver::Reading(began) = *receiver else { return };
        *receiver = match (outcome, outcome.reason()) {
            (Outcome::Read(_), _) | (_, Some(Reason::LockContention)) => Receiver::Exists,
            (_, Some(Reason::UnknownAccount)) => Receiver::Missing(began),
            _ => Receiver::Unreachable(began),
        };
    }

    /// Notes the receivers that a decided group has opened, because a pipeline may have read them
    /// ahead of that.
    #[inline]
    pub(crate) fn note_openings(&mut self, group: &TxnGroup, decisions: &[Decision]) {
        let GroupContents::Named(NamedTxns { txns, .. }) = &group.payload.contents else { return };
        if self.by_name.is_empty() {
            return;
        }

        for (txn, decision) in txns.iter().zip(decisions).filter(|(txn, _)| !txn.request.pays()) {
            let entry = txn.request.entry();
            if *decision == Decision::Commit
                && matches!(entry.kind, Kind::Open(_))
                && let Some(receiver) = self.by_name.get_mut(entry.account)
            {
                *receiver = Receiver::Exists;
            }
        }
    }
}
