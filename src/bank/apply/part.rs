//! The state of a shard, as a sequence of parts.
//!
//! The digest has one share for each part (P4), and an image has the parts one after the other.
//! The large collections of the state are [`StateTable`]s, which account for their own parts.

use std::fmt::Debug;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bank::apply::NewerRules;
use crate::bank::apply::users::records_share;
use crate::bank::image::ImageError;
use crate::bank::named::{Anchor, Growth, KeyUse, LedgerLock, NamedReservation, Row, rows_share};
use crate::bank::numbered::keys::{Clock, KeyEntry};
use crate::bank::numbered::reservations::Reservation;
use crate::bank::participant::locks::{GeneralRecord, PlainRecord};
use crate::bank::participant::notes::{SessionNotes, notes_share};
use crate::bank::participant::session::SessionState;
use crate::bank::participant::session_table::session_share;
use crate::bank::tables::digest::{
    EXPIRED, FLOOR, ISSUED, LEDGER_HEAD, MORE_SESSIONS, RULES, Shares, TOTAL, TRAIL, bytes_share,
    digest_balances, member_share, share, share_of,
};
use crate::bank::tables::hash_table::Entry;
use crate::base::codec;
use crate::base::config::Rules;
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::types::records::Records;
use crate::base::types::{NodeId, Rejoined, Session, ShardId, TxnId};

/// A collection that is too large to digest, encode or free in one step. An image takes a
/// snapshot of it, and empties that bit by bit.
pub(crate) trait StateTable: Debug + Send + Sync {
    /// The sum of the shares of all its parts, which it updates with every change.
    fn share(&self) -> u64;

    /// The encoded size of all its parts, if none may exceed `max_part_bytes`.
    fn image_bytes(&self, max_part_bytes: usize) -> u64;

    /// A copy that is cheap, because it shares the memory of this table.
    fn snapshot(&self) -> Box<dyn StateTable>;

    /// Takes out the next few parts in the order of an image. Returns `None` once the table is
    /// empty. Afterwards the table serves only to take out more.
    fn pop_parts(&mut self, max_part_bytes: usize, write: &mut dyn FnMut(Part)) -> Option<()>;

    /// Frees a few parts, in the same way.
    fn free_some(&mut self) -> Option<()>;
}

impl Clone for Box<dyn StateTable> {
    fn clone(&self) -> Box<dyn StateTable> {
        self.snapshot()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Part {
    NextSession(u64),
    Trail(u64),
    Floor(ShardId, u64),
    Session(Session, Arc<SessionState>),
    /// Follows the session that it belongs to.
    Lock(TxnId, PlainRecord),
    Member(NodeId, Rejoined),
    /// Precedes all locks. A bank with the first rules has no such part.
    Rules(Rules),
    /// The first and the last session of a span of expired ones (T7).
    Expired(Session, Session),
    /// The shard issues more sessions than at first.
    MoreSessions,
    /// Follows the session that it belongs to.
    GeneralLock(TxnId, Arc<GeneralRecord>),
    Clock(Clock),
    /// The keys of one bucket, or as many of them as fit into a part.
    Keys(Vec<KeyEntry>),
    /// The reservations of one bucket, or as many of them as fit into a part. They precede all
    /// locks, because a lock may spend one.
    Reservations(Vec<Reservation>),
    /// The number of accounts in the bank, if it has grown.
    TotalAccounts(u64),
    /// The number by which the digest knows an account, and the balances from that account on.
    /// They precede everything that refers to accounts. Only later accounts are stored in this
    /// form.
    Balances(u64, Vec<u64>),
    /// The time of the shard once it has any, the end of its journal, and the position before which
    /// it has forgotten keys.
    LedgerHead {
        time: u64,
        head: Anchor,
        forgotten: u64,
    },
    /// The position of a named account, and the accounts from there on. They precede everything
    /// that refers to them.
    NamedAccounts(u32, Arc<Vec<Row>>),
    /// Consecutive uses of keys of named accounts, oldest first.
    LastingKeys(Vec<KeyUse>),
    /// Their reservations in one bucket, or as many of them as fit into a part.
    NamedReservations(Vec<NamedReservation>),
    /// Follows its session and its reservation.
    LedgerLock(TxnId, Arc<LedgerLock>),
    Notes(Session, Arc<SessionNotes>),
    Users(Arc<Records>),
    /// A bank that has never begun to split has no such part.
    Growth(Box<Growth>),
}

/// The number of [`Part::Rules`] in its encoding, which its level follows.
const RULES_PART: u32 = 6;

impl Part {
    /// The size of the length that precedes a part in an image.
    pub(crate) const LENGTH_BYTES: usize = size_of::<u32>();

    /// Appends the part to an image, behind its length.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len() + Part::LENGTH_BYTES;
        out.resize(start, 0);
        codec::encode(self, out);
        let length = (out.len() - start) as u32;
        out[start - Part::LENGTH_BYTES..start].copy_from_slice(&length.to_le_bytes());
    }

    /// The number of bytes that [`Part::encode`] appends.
    pub fn bytes(&self) -> u64 {
        (Part::LENGTH_BYTES + codec::encoded_len(self)) as u64
    }

    /// Decodes a part without its length.
    ///
    /// # Errors
    ///
    /// No release writes such a part, or only later ones do.
    pub fn decode(bytes: &[u8]) -> Result<Part, ImageError> {
        // Later releases may give this part more fields, or put unknown parts behind it.
        if let Some((kind, [a, b, c, d, ..])) = bytes.split_first_chunk()
            && *kind == RULES_PART.to_le_bytes()
            && let level = u32::from_le_bytes([*a, *b, *c, *d])
            && level > HIGHEST_LEVEL
        {
            return Err(ImageError::NewerRules(NewerRules { level, release: None }));
        }
        codec::decode(bytes).map_err(|error| ImageError::Undecodable(error.to_string()))
    }

    /// The part's share of the digest.
    pub(crate) fn share(&self) -> u64 {
        match self {
            Part::NextSession(number) => share(ISSUED, 0, *number),
            Part::Trail(trail) => share(TRAIL, 0, *trail),
            Part::Floor(issuer, floor) => share(FLOOR, u64::from(issuer.0), *floor),
            Part::Session(session, state) => session_share(*session, state),
            Part::Lock(id, record) => record.share(*id),
            Part::Member(server, member) => member_share(*server, member),
            Part::Rules(rules) => share(RULES, u64::from(rules.level), rules.locks as u64),
            Part::Expired(first, last) => share(EXPIRED, first.0, last.0),
            Part::MoreSessions => share(MORE_SESSIONS, 0, 0),
            Part::GeneralLock(id, record) => record.share(*id),
            Part::Clock(clock) => clock.share(),
            Part::Keys(entries) => entries.iter().map(Entry::share).collect::<Shares>().sum(),
            Part::Reservations(all) => all.iter().map(Entry::share).collect::<Shares>().sum(),
            Part::TotalAccounts(total) => share(TOTAL, 0, *total),
            Part::Balances(first, balances) => digest_balances(*first, balances.iter().copied()),
            Part::LedgerHead { time, head, forgotten } => {
                bytes_share(share_of(share(LEDGER_HEAD, *time, head.position), *forgotten), &head.hash)
            }
            Part::NamedAccounts(first, rows) => rows_share(*first, rows),
            Part::LastingKeys(keys) => keys.iter().map(KeyUse::share).collect::<Shares>().sum(),
            Part::NamedReservations(all) => all.iter().map(Entry::share).collect::<Shares>().sum(),
            Part::LedgerLock(id, record) => record.share(*id),
            Part::Notes(session, notes) => notes_share(*session, notes),
            Part::Users(records) => records_share(records),
            Part::Growth(growth) => growth.share(),
        }
    }
}
