//! The events of a slot: one for everything that happens to named accounts or takes a key.
//!
//! A transaction is one event in each participant. Events come in the order of application, which
//! differs from that of their stamps while a transaction is in doubt.

use std::ops::Range;

use crate::ledger::{Account, Stamp};
use crate::protocol::bank::command::LedgerEntry;

/// Something that has taken effect in one shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Event<'a> {
    pub stamp: Stamp,
    /// The request, with the transfers that concern this shard. For an expiry it is the `HOLD`.
    pub entry: LedgerEntry<'a>,
    /// Whether a reservation has ended because its time was over.
    pub is_expiry: bool,
    /// The wall time at which the reservation ends, if the event makes one.
    pub until: Option<u64>,
    /// One for each account of this shard that the event concerns.
    pub lines: &'a [Line],
    /// The time of the shard afterwards, and the time up to which all its accounts were settled.
    pub shard_time: u64,
    pub shard_settled: u64,
}

/// The effect of an event on one account.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Line {
    pub account: Account,
    /// The net change, which is positive for a credit.
    pub change: i128,
    /// The balance afterwards, in the order of application.
    pub balance: i128,
    /// The time up to which the account was settled afterwards.
    pub settled: u64,
}

/// The parts of an event that borrow nothing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    pub stamp: Stamp,
    pub is_expiry: bool,
    pub until: Option<u64>,
    pub shard_time: u64,
    pub shard_settled: u64,
}

/// The events of one slot. They share their memory, which the next slot uses again.
#[derive(Clone, Default, Debug)]
pub struct Events {
    /// With the start of each event's entry, and the range of its lines.
    events: Vec<(Facts, usize, Range<usize>)>,
    entries: Vec<u8>,
    lines: Vec<Line>,
}

impl Events {
    pub fn iter(&self) -> impl Iterator<Item = Event<'_>> {
        self.events.iter().map(|(facts, start, lines)| {
            let Facts { stamp, is_expiry, until, shard_time, shard_settled } = *facts;
            let entry =
                LedgerEntry::decode(&self.entries[*start..]).expect("P4: an event has a checked entry");
            Event {
                stamp,
                entry,
                is_expiry,
                until,
                lines: &self.lines[lines.clone()],
                shard_time,
                shard_settled,
            }
        })
    }

    pub(super) fn push(&mut self, facts: Facts, entry: &LedgerEntry<'_>, lines: impl Iterator<Item = Line>) {
        let first = self.lines.len();
        self.lines.extend(lines);
        self.events.push((facts, self.entries.len(), first..self.lines.len()));
        self.entries.extend_from_slice(entry.bytes);
    }

    pub(in crate::protocol::bank) fn clear(&mut self) {
        self.events.clear();
        self.entries.clear();
        self.lines.clear();
    }
}
