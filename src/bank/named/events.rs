//! The events of a shard: one for every change of its named accounts, their reservations or their
//! idempotency keys, and one for each restore and each cut.
//!
//! A transaction is one event in each participant. Events are in the order of application, which
//! differs from the order of their stamps while a transaction is in doubt. The concatenated bytes
//! of the events are the shard's *journal*. The level of the rules determines these bytes, and the
//! state holds their length and a running hash (J1), so every server has the same journal. A
//! *settled* time is one up to which no transaction can get a stamp any more.
//!
//! ```text
//! event   length u32, flags u8, stamp, the shard's time, its settled time, details, entry, lines,
//!         length u32, CRC-32C u32
//! line    mention, position of the account, change, balance, the account's settled time
//! ```
//!
//! The stamp's time, and the times and hashes among the details, take eight bytes each. All other
//! numbers between the flags and the entry, and those of a line, are varints. The shard's time and
//! the settled times are stored as differences. The second length lets readers walk backwards.

use zerocopy::little_endian::{U16, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use serde::{Deserialize, Serialize};

use super::NamedLeg;
use super::index_records::{IndexRecord, list_event};
use crate::bank::command::{EntryTransfer, LedgerEntry};
use crate::base::config::{Buckets, Cut};
use crate::base::hash::{crc32c, sha256};
use crate::base::prefetch::prefetch_beyond;
use crate::base::types::ShardId;
use crate::base::varint::{self, VarintWriter, take, take_signed};
use crate::ledger::{
    Account, Amount, Direction, Entry, EntryKind, Kind, Limit, Mention, NamedTransfer, Stamp, State,
};

/// A position between two events of a journal, with the hash of everything before it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Anchor {
    /// The offset in the journal, in bytes.
    pub position: u64,
    /// The SHA-256 of the previous hash and the previous event. At the start of a journal, it is
    /// all zeros.
    pub hash: [u8; 32],
}

impl Anchor {
    /// Returns the anchor after `event`, which must begin at this anchor.
    #[must_use]
    pub fn after(&self, event: &[u8]) -> Anchor {
        let hash = sha256::of(&[&self.hash, event]);
        Anchor { position: self.position + event.len() as u64, hash }
    }

    /// Advances over the intact events at the start of `bytes`, and stops at the first anchor whose
    /// position is at least `limit`.
    #[must_use]
    pub fn follow(self, mut bytes: &[u8], limit: u64) -> Anchor {
        let mut position = self.position;
        let events = std::iter::from_fn(|| {
            let event = if position < limit { JournalEvent::frame(bytes)? } else { return None };
            bytes = &bytes[event.len()..];
            position += event.len() as u64;
            Some(event)
        });
        let hash = sha256::chain(self.hash, events);
        Anchor { position, hash }
    }
}

/// One event of a journal, decoded in place: something that has taken effect in one shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalEvent<'a> {
    pub stamp: Stamp,
    /// The time of the shard after the event.
    pub shard_time: u64,
    /// The time up to which all accounts of the shard were settled after the event.
    pub shard_settled: u64,
    pub details: EventDetails,
    /// The request, with at least the transfers that concern this shard. For an expiry, it is the
    /// `HOLD`. A restore and a cut have no entry.
    pub entry: Option<LedgerEntry<'a>>,
    lines: &'a [u8],
    /// The whole encoded event.
    pub bytes: &'a [u8],
}

/// The fields that only some events have.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct EventDetails {
    /// Whether a reservation has ended because its deadline passed.
    pub is_expiry: bool,
    /// Whether the event stands in for a request that a recovery found to be lost (R2). A `POST`
    /// then also stands in for its `HOLD`, an `OPEN` for the original `OPEN`, and a `LIMIT` for a
    /// retry of that `OPEN`. A replayed `POST` may stand in for its `HOLD`, too (L9).
    pub is_stand_in: bool,
    /// The upper half of the hash of the idempotency key, if the key belongs to this shard.
    pub key: Option<u64>,
    /// The wall time at which the reservation ends, if the event creates a reservation.
    pub until: Option<u64>,
    /// The limit and the state of the account after the event, if the event sets either of them or
    /// edits the metadata.
    pub terms: Option<(Limit, State)>,
    /// For a restore: the time up to which all shards of the copy were settled.
    pub backup: Option<u64>,
    /// For a restore: the nanoseconds that it has added to all open reservations (R5). The
    /// encoding stores them in the field for `until`.
    pub prolonged: Option<u64>,
    /// For a `POST` or `VOID` without a reference: the [hash](reference_hash) of the reference of
    /// its `HOLD`.
    pub held_reference: Option<u64>,
    /// Whether a `POST` or `VOID` without a memo shows the memo of its `HOLD`. Only a `HOLD` with a
    /// reference passes its memo on, so the requests in logs from before references keep their
    /// entries.
    pub has_held_memo: bool,
}

/// The effect of an event on one account of its shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EventLine {
    /// The first mention of the account in the request.
    pub mention: Mention,
    /// The position of the account's row in its shard.
    pub position: u32,
    /// The net change, which is positive for a credit.
    pub change: i128,
    /// The balance after the event, in the order of application.
    pub balance: i128,
    /// The time up to which the account was settled after the event.
    pub settled: u64,
}

/// The contents of a cut, the event that gives buckets to the child of a split. They are stored
/// instead of an entry (G4).
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(super) struct CutRecord {
    pub child: U16,
    /// The child gets the buckets from `first` up to, but not including, `end`.
    pub first: U16,
    pub end: U16,
    pub token: U64,
    /// The checksum of the parent's journal, accounts and reservations before the cut.
    pub checksum: U64,
}

const LENGTH: usize = size_of::<u32>();
/// The maximum size of an event before its entry: the length, the flags, five fields of eight
/// bytes, and five varints.
const MAX_HEADER_BYTES: usize = LENGTH + 1 + 5 * size_of::<u64>() + 5 * varint::MAX_BYTES;
/// The maximum size of a line. The mention and the position together take at most eight bytes.
const MAX_LINE_BYTES: usize = 8 + 2 * varint::MAX_WIDE_BYTES + varint::MAX_BYTES;
const EXPIRY: u8 = 1;
const KEY: u8 = 2;
const UNTIL: u8 = 4;
const TERMS: u8 = 8;
const BACKUP: u8 = 16;
const STAND_IN: u8 = 32;
const HELD_REFERENCE: u8 = 64;
const HELD_MEMO: u8 = 128;
/// The flags of a cut. They are unambiguous, because a real expiry always has the `KEY` flag, too.
const CUT: u8 = EXPIRY;

/// Returns the hash under which the journal's index lists a reference, or `None` if the reference
/// is empty.
#[inline]
pub(crate) fn reference_hash(reference: &[u8]) -> Option<u64> {
    (!reference.is_empty()).then(|| sha256::truncate(sha256::of(&[reference])) as u64)
}

impl<'a> JournalEvent<'a> {
    /// The size of the length and the checksum with which an event ends.
    pub const TRAILER_BYTES: usize = 2 * LENGTH;
    /// No event is larger: its entry fits into a slot, and each of its lines takes less than 64
    /// bytes.
    pub const MAX_BYTES: usize = 512 * 1024;

    /// Reads the size of an event from its first four bytes, or from the first four of its trailer.
    /// Returns `None` if the size is impossible.
    pub fn length(bytes: &[u8]) -> Option<usize> {
        let length = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
        (LENGTH + JournalEvent::TRAILER_BYTES..=JournalEvent::MAX_BYTES).contains(&length).then_some(length)
    }

    /// Returns the bytes of the event at the start of `bytes`, if it is complete and its checksum
    /// matches.
    pub fn frame(bytes: &[u8]) -> Option<&[u8]> {
        let event = bytes.get(..JournalEvent::length(bytes)?)?;
        let (covered, checksum) = event.split_last_chunk()?;
        (crc32c::crc32c(covered) == u32::from_le_bytes(*checksum)).then_some(event)
    }

    /// Decodes the event at the start of `bytes`, if it is intact.
    #[inline(always)]
    pub fn decode(bytes: &'a [u8]) -> Option<JournalEvent<'a>> {
        let bytes = JournalEvent::frame(bytes)?;
        let rest = &mut &bytes[LENGTH..bytes.len() - JournalEvent::TRAILER_BYTES];
        let [flags] = take_bytes(rest)?;
        let stamp = Stamp::new(u64::from_le_bytes(take_bytes(rest)?), ShardId(take(rest)?));
        let shard_time = stamp.nanos().checked_add(take(rest)?)?;
        let shard_settled = shard_time.checked_sub(take(rest)?)?;
        if flags == CUT {
            let cut = JournalEvent {
                stamp,
                shard_time,
                shard_settled,
                details: EventDetails::default(),
                entry: None,
                lines: &[],
                bytes,
            };
            return (rest.len() == size_of::<CutRecord>()).then_some(cut);
        }
        let mut details = EventDetails {
            is_expiry: flags & EXPIRY != 0,
            is_stand_in: flags & STAND_IN != 0,
            has_held_memo: flags & HELD_MEMO != 0,
            ..EventDetails::default()
        };
        for (flag, field) in [
            (KEY, &mut details.key),
            (UNTIL, &mut details.until),
            (BACKUP, &mut details.backup),
            (HELD_REFERENCE, &mut details.held_reference),
        ] {
            if flags & flag != 0 {
                *field = Some(u64::from_le_bytes(take_bytes(rest)?));
            }
        }
        if details.backup.is_some() {
            details.prolonged = details.until.take();
        }
        if flags & TERMS != 0 {
            let limit = Limit::from_code(take(rest)?)?;
            details.terms = Some((limit, *State::ALL.get(take::<usize>(rest)?)?));
        }
        let entry = if details.backup.is_none() { Some(LedgerEntry::decode(rest)?) } else { None };
        let lines = &rest[entry.map_or(0, |entry| entry.bytes.len())..];
        Some(JournalEvent { stamp, shard_time, shard_settled, details, entry, lines, bytes })
    }

    /// Decodes the events at the start of `bytes`, up to the first one that is not intact.
    pub fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = JournalEvent<'a>> + use<'a> {
        std::iter::from_fn(move || {
            let event = JournalEvent::decode(bytes)?;
            bytes = &bytes[event.bytes.len()..];
            Some(event)
        })
    }

    /// Returns the cut, if this event is one. Readers of the journal never see such an event (G9).
    pub fn cut(&self) -> Option<Cut> {
        let CutRecord { child, first, end, .. } = self.cut_record()?;
        let buckets = Buckets { first: first.get(), end: end.get() };
        Some(Cut {
            nanos: self.stamp.nanos(),
            parent: self.stamp.shard(),
            child: ShardId(child.get()),
            buckets,
        })
    }

    pub(super) fn cut_record(&self) -> Option<CutRecord> {
        if self.bytes[LENGTH] != CUT {
            return None;
        }
        let body = &self.bytes[..self.bytes.len() - JournalEvent::TRAILER_BYTES];
        CutRecord::read_from_suffix(body).ok().map(|(_, record)| record)
    }

    /// Returns the cut of an intact event, if it is one. Other events are not decoded.
    pub(crate) fn cut_in(frame: &[u8]) -> Option<Cut> {
        if frame[LENGTH] == CUT { JournalEvent::decode(frame)?.cut() } else { None }
    }

    /// Encodes the event again, with other balances in its lines. `before` returns the balance that
    /// the account at a row position has before the event.
    pub(super) fn with_balances(&self, before: impl Fn(u32) -> i128) -> Vec<u8> {
        let JournalEvent { stamp, shard_time, shard_settled, details, entry, .. } = *self;
        let header = EventHeader { stamp, shard_time, shard_settled, details };
        let lines =
            self.lines().map(|line| EventLine { balance: before(line.position) + line.change, ..line });

        let mut buffer = EventBuffer::default();
        buffer.encode(header, entry.map_or(&[], |entry| entry.bytes), Vec::from_iter(lines).into_iter());
        buffer.seal(Anchor::default().hash);
        buffer.bytes
    }

    /// Returns the number of bytes up to the end of the first cut, or of all events if there is no
    /// cut.
    pub(crate) fn length_through_cut(events: &[u8]) -> usize {
        let mut length = 0;
        while let Some(event) = JournalEvent::frame(&events[length..]) {
            length += event.len();
            if JournalEvent::cut_in(event).is_some() {
                break;
            }
        }
        length
    }

    /// Returns one line for each account of this shard that the event concerns, in the order in
    /// which the request mentions them.
    pub fn lines(&self) -> impl Iterator<Item = EventLine> + use<'a> {
        let mut rest = self.lines;
        let time = self.shard_time;
        std::iter::from_fn(move || {
            let rest = &mut rest;
            let mention = Mention(take(rest)?);
            let position = take(rest)?;
            let change = take_signed(rest)?;
            let balance = take_signed(rest)?;
            Some(EventLine { mention, position, change, balance, settled: time.checked_sub(take(rest)?)? })
        })
    }

    /// Returns the row position of each line's account, which is all that an index needs.
    #[inline]
    pub(crate) fn positions(&self) -> impl Iterator<Item = u32> + use<'a> {
        let mut rest = self.lines;
        std::iter::from_fn(move || {
            varint::skip(&mut rest, 1)?;
            let position = take(&mut rest)?;
            varint::skip(&mut rest, 3)?;
            Some(position)
        })
    }

    /// Like [`JournalEvent::lines`], with the name of each account.
    pub fn lines_with_accounts(&self) -> impl Iterator<Item = (&'a [u8], EventLine)> + use<'a> {
        let owner = self.entry.map(|entry| (Mention::OWNER, entry.account));
        let sides = |transfer: EntryTransfer<'a>| {
            [
                (Mention::sender(transfer.index), transfer.from),
                (Mention::receiver(transfer.index), transfer.to),
            ]
        };
        let others = self.entry.into_iter().flat_map(|entry| entry.transfers()).flat_map(sides);
        let mut names = owner.into_iter().chain(others);
        self.lines().map_while(move |line| {
            let (_, name) = names.find(|(mention, _)| *mention == line.mention)?;
            Some((name, line))
        })
    }

    /// Returns the kind of the event, which must not be a [cut](JournalEvent::cut).
    pub fn kind(&self) -> EntryKind {
        match self.entry.map(|entry| entry.kind) {
            None => EntryKind::Restore,
            Some(_) if self.details.is_expiry => EntryKind::Expire,
            Some(Kind::Open(_)) => EntryKind::Open,
            Some(Kind::Transfer) => EntryKind::Transfer,
            Some(Kind::Hold { .. }) => EntryKind::Hold,
            Some(Kind::Post) => EntryKind::Post,
            Some(Kind::Void) => EntryKind::Void,
            Some(Kind::Cancel) => EntryKind::Cancel,
            Some(Kind::Limit(_)) => EntryKind::Limit,
            Some(Kind::Freeze(_)) => EntryKind::Freeze,
            Some(Kind::Unfreeze) => EntryKind::Unfreeze,
            Some(Kind::Close) => EntryKind::Close,
            Some(Kind::Metadata) => EntryKind::Metadata,
        }
    }

    /// Converts the event, which must not be a cut, into the entry that readers see. If `only` is
    /// the name of an account, the entry has only the transfers of that account. Returns `None` if
    /// the event is invalid.
    pub fn to_entry(&self, only: Option<&[u8]>) -> Option<Entry> {
        let kind = self.kind();
        let EventDetails { until, terms, backup, .. } = self.details;
        let mut entry = Entry { until, backup: backup.map(Stamp::last_of), ..Entry::new(self.stamp, kind) };
        match kind {
            EntryKind::Open | EntryKind::Limit | EntryKind::Metadata => {
                entry.limit = terms.map(|(limit, _)| limit)
            }
            _ => entry.state = terms.map(|(_, state)| state),
        }
        let Some(request) = self.entry else { return Some(entry) };
        let account = |name| Account::from_bytes(name).ok();
        let text = |bytes| str::from_utf8(bytes).ok().map(String::from);
        entry.account = Some(account(request.account)?);
        entry.key = text(request.key)?;
        if kind != EntryKind::Expire || !request.reference.is_empty() {
            entry.memo = text(request.memo)?;
        }
        entry.annex.labels = request.labels()?;
        // An expiry has no request of its own, so it does not inherit these fields from its `HOLD`.
        if kind != EntryKind::Expire {
            entry.user = text(request.user)?;
            entry.date = request.date;
            entry.is_forced = request.is_forced;
            entry.annex.is_replayed = request.is_replayed;
        }
        if let Kind::Freeze(direction @ (Direction::In | Direction::Out)) = request.kind
            && entry.state == Some(State::Frozen)
        {
            entry.annex.direction = Some(direction);
        }
        for transfer in request
            .transfers()
            .filter(|transfer| only.is_none_or(|name| transfer.from == name || transfer.to == name))
        {
            let from = account(transfer.from)?;
            let to = account(transfer.to)?;
            entry.transfers.push(NamedTransfer { from, to, amount: Amount(transfer.amount) });
            entry.annex.places.push(transfer.index);
        }
        Some(entry)
    }
}

/// The fields of an event that come before its entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct EventHeader {
    pub stamp: Stamp,
    pub shard_time: u64,
    pub shard_settled: u64,
    pub details: EventDetails,
}

/// Reserved money that a `POST` or `VOID` has freed. The event itself does not have this amount.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Release {
    pub stamp: Stamp,
    /// The row position of the account on which the money was reserved.
    pub payer: u32,
    pub amount: i128,
}

/// The encoded events of one slot, and their index records. The next slot reuses the buffer.
#[derive(Clone, Default, Debug)]
pub struct EventBuffer {
    bytes: Vec<u8>,
    index_records: Vec<IndexRecord>,
    pub(super) releases: Vec<Release>,
    /// The number of reservations that the slot has ended in the order of their deadlines.
    pub(super) overdue_ended: usize,
    /// The size of the last events, which have neither their checksums nor a place in the hash
    /// chain yet.
    unsealed_bytes: usize,
    /// Whether these events wait for the end of a block.
    pub(super) is_sealing_deferred: bool,
}

impl EventBuffer {
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn index_records(&self) -> &[IndexRecord] {
        &self.index_records
    }

    pub(crate) fn releases(&self) -> &[Release] {
        &self.releases
    }

    pub fn iter(&self) -> impl Iterator<Item = JournalEvent<'_>> {
        JournalEvent::all(&self.bytes)
    }

    /// Appends an unsealed event that begins at `position` of the journal, and returns its end.
    /// `line` returns the line for a leg.
    #[inline(always)]
    pub(super) fn push(
        &mut self,
        position: u64,
        header: EventHeader,
        entry: &[u8],
        legs: &[NamedLeg],
        line: impl Fn(&NamedLeg) -> EventLine,
    ) -> u64 {
        let end = position + self.encode(header, entry, legs.iter().map(line));
        prefetch_beyond(&self.index_records);
        let accounts = legs.iter().map(|leg| leg.position);
        list_event(
            position..end,
            &header,
            LedgerEntry::decode_if_labelled(entry).as_ref(),
            accounts,
            &mut self.index_records,
        );
        end
    }

    /// Leaves the checksums and hashes of the next events to [`EventBuffer::seal`]. One pass over
    /// all events of a block is much faster than reading each one just after it was written.
    pub(in crate::bank) fn defer_sealing(&mut self) {
        self.is_sealing_deferred = true;
    }

    pub(super) fn has_unsealed(&self) -> bool {
        self.unsealed_bytes > 0
    }

    /// Fills in the checksums of the unsealed events. Returns the hash of the journal after them,
    /// given the `hash` before them.
    pub(super) fn seal(&mut self, hash: [u8; 32]) -> [u8; 32] {
        let start = self.bytes.len() - std::mem::take(&mut self.unsealed_bytes);
        let mut rest = &mut self.bytes[start..];
        while let Some(event) = JournalEvent::length(rest).and_then(|length| rest.split_off_mut(..length)) {
            let (covered, checksum) = event.split_last_chunk_mut().expect("an event has a trailer");
            *checksum = crc32c::crc32c(covered).to_le_bytes();
        }
        assert!(rest.is_empty(), "J1: no event exceeds the maximum size");
        let mut rest = &self.bytes[start..];
        sha256::chain(hash, std::iter::from_fn(|| rest.split_off(..JournalEvent::length(rest)?)))
    }

    /// Appends an event without its checksum, and returns its size.
    #[inline(always)]
    fn encode(
        &mut self,
        header: EventHeader,
        entry: &[u8],
        lines: impl ExactSizeIterator<Item = EventLine>,
    ) -> u64 {
        let EventHeader { stamp, shard_time, shard_settled, details } = header;
        let EventDetails {
            is_expiry,
            is_stand_in,
            key,
            until,
            terms,
            backup,
            prolonged,
            held_reference,
            has_held_memo,
        } = details;
        let until = until.or(prolonged);
        let start = self.bytes.len();
        let out = &mut self.bytes;
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let flags = flag(is_expiry, EXPIRY)
            | flag(key.is_some(), KEY)
            | flag(until.is_some(), UNTIL)
            | flag(terms.is_some(), TERMS)
            | flag(backup.is_some(), BACKUP)
            | flag(is_stand_in, STAND_IN)
            | flag(held_reference.is_some(), HELD_REFERENCE)
            | flag(has_held_memo, HELD_MEMO);
        VarintWriter::append(out, MAX_HEADER_BYTES + entry.len() + lines.len() * MAX_LINE_BYTES, |out| {
            out.bytes(&[0; LENGTH]);
            out.bytes(&[flags]);
            out.bytes(&stamp.nanos().to_le_bytes());
            out.number(stamp.shard().0);
            out.number(shard_time - stamp.nanos());
            out.number(shard_time - shard_settled);
            out.optional_word(key);
            out.optional_word(until);
            out.optional_word(backup);
            out.optional_word(held_reference);
            if let Some((limit, state)) = terms {
                out.number(limit.code());
                out.number(state as u8);
            }
            out.bytes(entry);
            for EventLine { mention, position, change, balance, settled } in lines {
                out.number(mention.0);
                out.number(position);
                out.signed(change);
                out.signed(balance);
                out.number(shard_time - settled);
            }
        });
        let length = ((out.len() - start + JournalEvent::TRAILER_BYTES) as u32).to_le_bytes();
        out[start..][..LENGTH].copy_from_slice(&length);
        out.extend_from_slice(&length);
        out.extend_from_slice(&[0; size_of::<u32>()]);
        self.unsealed_bytes += out.len() - start;
        (out.len() - start) as u64
    }

    /// Like [`EventBuffer::push`], for a cut.
    pub(super) fn push_cut(&mut self, position: u64, stamp: Stamp, record: CutRecord) -> u64 {
        let details = EventDetails { is_expiry: true, ..EventDetails::default() };
        let header = EventHeader { stamp, shard_time: stamp.nanos(), shard_settled: stamp.nanos(), details };
        let end = position + self.encode(header, record.as_bytes(), std::iter::empty());
        list_event(position..end, &header, None, std::iter::empty(), &mut self.index_records);
        end
    }

    /// Appends an event of another journal unchanged.
    pub(super) fn push_copy(&mut self, position: u64, event: &JournalEvent<'_>) {
        event.list(position, &mut self.index_records);
        self.bytes.extend_from_slice(event.bytes);
    }

    pub(in crate::bank) fn clear(&mut self) {
        assert_eq!(self.unsealed_bytes, 0, "J1: every block seals its events");
        self.bytes.clear();
        self.index_records.clear();
        self.releases.clear();
        self.overdue_ended = 0;
    }
}

fn take_bytes<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}
