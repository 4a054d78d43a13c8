//! The behaviour of a replica whose disk is full. This is not a write error: the replica never
//! begins a write that would not fit.
//!
//! Before each turn the driver reports how many bytes of records are certain to fit, and the
//! replica produces no more. It drops what does not fit, as if the message had been lost, and
//! receives it again when there is space. The last bytes are spent in this order:
//!
//! 1. New work may use the space above the *reserve*
//!    ([`Limits::reserve_bytes`](crate::base::config::Limits)).
//! 2. Outcomes, which free locks, and proposals that were in flight when the reserve began may use
//!    all but the last quarter of the reserve. The same holds for all acceptances, because a
//!    follower cannot distinguish values.
//! 3. The last quarter is for promises. A cluster that could not elect a leader could not answer
//!    reads either.
//!
//! A server without space leads only if no other can: servers with space refuse its pre-vote, and a
//! leader that runs out steps down if a majority has space. One full disk therefore stops nothing.
//! If a majority lacks space, the leader continues to answer reads and refuses new work, which no
//! majority could accept.
//!
//! This module does not allocate space. [`crate::shard::drive`] does that when
//! [`Replica::asks_for_space`] is true.

use std::time::Duration;

use crate::base::config::limits::RECORD_BYTES;
use crate::base::types::{Record, Time, Value};
use crate::paxos::output::{Event, Output};
use crate::paxos::replica::{Replica, Role};

/// How long to wait before asking a full disk for space again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a log on a full disk.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct FullDisk {
    /// The bytes that still fit, before the records of the current turn are subtracted.
    bytes: u64,
    ask_at: Time,
}

/// How many bytes of records a leader may still propose while disks are full.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ProposalSpace {
    pub new_work: u64,
    /// The space for all proposals together. The part above `new_work` is for outcomes, which free
    /// locks.
    pub total: u64,
    /// The part of `total` for which a majority has space, too.
    pub shared: u64,
    /// Whether the other servers with space are a majority. If this leader runs out of space, it
    /// then transfers its leadership.
    pub transfers_leadership: bool,
}

/// The most bytes that a value takes in a log.
pub(crate) fn record_bytes(value: &Value) -> u64 {
    value.len() as u64 + RECORD_BYTES
}

fn cost(record: &Record) -> u64 {
    match record {
        Record::Promise(_) | Record::Decided(_) | Record::Vouch(_) => RECORD_BYTES,
        Record::Accept { value, .. } | Record::Learn { value, .. } => record_bytes(value),
        Record::History { bytes, .. } => record_bytes(bytes),
    }
}

impl Replica {
    /// Reports how many bytes of records are certain to fit, or `None` while the disk has space.
    /// The driver calls this again after each group of records.
    pub(crate) fn set_free_space(&mut self, now: Time, space: Option<u64>, out: &mut Output) {
        match (space, &mut self.full_disk) {
            (None, None) => {}
            (None, disk) => {
                *disk = None;
                out.events.push(Event::SpaceBack);
            }
            (Some(bytes), Some(disk)) => {
                disk.bytes = bytes;
                if disk.ask_at <= now {
                    disk.ask_at = now + RETRY_INTERVAL;
                }
            }
            (Some(bytes), disk) => {
                *disk = Some(FullDisk { bytes, ask_at: now + RETRY_INTERVAL });
                out.events.push(Event::SpaceShort { room: bytes });
            }
        }
    }

    /// Makes the replica drop the values of other servers as if they had been lost, while its disk
    /// has space but is behind with other work. A leader's window then slows the cluster down.
    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Whether it is time to ask a full disk for space again.
    pub(crate) fn asks_for_space(&self, now: Time) -> bool {
        self.full_disk.as_ref().is_some_and(|disk| disk.ask_at <= now)
    }

    pub(super) fn space_due(&self) -> Option<Time> {
        self.full_disk.as_ref().map(|disk| disk.ask_at)
    }

    /// While the disk is full: how many bytes of records still fit.
    pub(crate) fn free_space(&self) -> Option<u64> {
        self.full_disk.as_ref().map(|disk| disk.bytes)
    }

    /// The maximum number of bytes that this server may have to write because of messages from
    /// earlier turns.
    pub(crate) fn space_demand(&self) -> u64 {
        match &self.role {
            // After phase 1, each of these votes may be proposed again.
            Role::Candidate { promises, .. } => {
                let votes = promises.values().flat_map(|promise| promise.remembered_votes());
                votes.map(|(_, _, value)| record_bytes(value)).sum()
            }
            _ => 0,
        }
    }

    fn bytes_left(&self, out: &Output) -> u64 {
        match &self.full_disk {
            None => u64::MAX,
            Some(disk) => disk.bytes.saturating_sub(out.records.iter().map(cost).sum()),
        }
    }

    /// The part of the reserve that is for promises only.
    fn promise_reserve(&self) -> u64 {
        self.limits.reserve_bytes / 4
    }

    /// The space for acceptances, learned values and bookkeeping records.
    pub(super) fn space_to_accept(&self, out: &Output) -> u64 {
        self.bytes_left(out).saturating_sub(self.promise_reserve())
    }

    /// The space for the list of committed transactions, which gets only what other records leave
    /// above the reserve.
    pub(crate) fn space_for_history(&self, out: &Output) -> u64 {
        self.bytes_left(out).saturating_sub(self.limits.reserve_bytes)
    }

    pub(super) fn fits(&self, value: &Value, out: &Output) -> bool {
        record_bytes(value) <= self.space_to_accept(out)
    }

    pub(super) fn can_promise(&self, out: &Output) -> bool {
        // M3: after a switch, a promise may need a record of the decided slot.
        let records = if self.lineup().epoch > 0 { 2 } else { 1 };
        records * RECORD_BYTES <= self.bytes_left(out)
    }

    /// Whether there is space for new work.
    pub(crate) fn has_space(&self) -> bool {
        self.full_disk.as_ref().is_none_or(|disk| disk.bytes > self.limits.reserve_bytes)
    }

    /// Returns the space for a leader's proposals at the end of this turn, or `None` if no disk is
    /// full or this server does not lead.
    pub(crate) fn space_to_propose(&self, now: Time, out: &Output) -> Option<ProposalSpace> {
        let Role::Leader(leader) = &self.role else { return None };
        if self.full_disk.is_none() && leader.progress.values().all(|p| p.space.is_none()) {
            return None;
        }
        let others = self.others_with_space(now);
        let own = self.bytes_left(out).saturating_sub(self.limits.reserve_bytes);
        let majority_has_space = others + usize::from(own > 0) >= self.majority();
        Some(ProposalSpace {
            new_work: if majority_has_space { own } else { 0 },
            total: self.space_to_accept(out),
            shared: self.space_to_accept(out).min(self.space_of_majority(now)),
            transfers_leadership: others >= self.majority(),
        })
    }

    /// Whether this leader has to refuse new work.
    pub(crate) fn lacks_space_for_work(&self, now: Time) -> bool {
        self.space_to_propose(now, &Output::default()).is_some_and(|space| space.new_work == 0)
    }

    /// The space for acceptances on the followers that form a majority with the leader, if it picks
    /// those with the most.
    fn space_of_majority(&self, now: Time) -> u64 {
        let mut spaces: Vec<u64> = self.spaces_of_others(now).chain([u64::MAX]).collect();
        spaces.sort_unstable_by(|one, other| other.cmp(one));
        spaces.get(self.majority() - 1).copied().unwrap_or_default()
    }

    /// Whether a leader without space should transfer its leadership, because a majority has space.
    pub(super) fn should_transfer_leadership(&self, now: Time) -> bool {
        !self.has_space() && self.others_with_space(now) >= self.majority()
    }

    /// The number of other servers that answer and would accept new work.
    fn others_with_space(&self, now: Time) -> usize {
        // Followers report the space for acceptances, which excludes the part for promises.
        let needed = self.limits.reserve_bytes - self.promise_reserve();
        self.spaces_of_others(now).filter(|space| *space > needed).count()
    }

    /// The space that each follower reports, if it answers.
    fn spaces_of_others(&self, now: Time) -> impl Iterator<Item = u64> {
        let leader = if let Role::Leader(leader) = &self.role { Some(leader) } else { None };
        let others =
            leader.into_iter().flat_map(|leader| leader.members()).filter(|(server, _)| **server != self.me);
        let heard = others.filter(move |(_, progress)| now.since(progress.heard) < self.timeouts.election());
        heard.map(|(_, progress)| progress.space.unwrap_or(u64::MAX))
    }
}
