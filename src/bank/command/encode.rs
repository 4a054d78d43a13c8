//! Encodes blocks. The public `put_*` functions each append one block to the value of a slot.

use zerocopy::IntoBytes;
use zerocopy::little_endian::{U16, U32, U64, U128};

use super::*;

/// The header fields that determine a block's format: its kind, whether clients chose the ids of
/// its transactions, and the widths of its records.
#[derive(Clone, Copy)]
struct BlockFormat {
    code: u8,
    has_client_ids: bool,
    widths: Widths,
}

impl BlockFormat {
    fn plain(code: u8) -> BlockFormat {
        BlockFormat { code, has_client_ids: false, widths: Widths::FULL }
    }

    fn with_client_ids(code: u8) -> BlockFormat {
        BlockFormat { code, has_client_ids: true, widths: Widths::FULL }
    }
}

pub(super) fn put(out: &mut Vec<u8>, kind: u8, participants: [ShardId; 2], range: TxnRange, body: &[u8]) {
    put_header(out, BlockFormat::plain(kind), participants, range, body.len());
    out.extend_from_slice(body);
}

/// Appends a block with `body`, followed by one record (a transfer or a fingerprint) for each
/// sequence number.
fn put_block(
    out: &mut Vec<u8>,
    kind: BlockFormat,
    participants: [ShardId; 2],
    range: TxnRange,
    body: &[u8],
    records: &[impl Copy + Into<TransferRecord>],
) {
    assert_eq!(records.len(), range.count as usize);
    put_header(out, kind, participants, range, body.len() + records.len() * size_of::<TransferRecord>());
    out.extend_from_slice(body);
    put_records(out, records);
}

/// Appends a header, and reserves memory for the `body_bytes` that the caller appends.
fn put_header(
    out: &mut Vec<u8>,
    kind: BlockFormat,
    participants: [ShardId; 2],
    range: TxnRange,
    body_bytes: usize,
) {
    let bytes = HEADER + body_bytes;
    let header = CommandHeader {
        bytes: U32::new(bytes as u32),
        kind: kind.code,
        has_client_ids: u8::from(kind.has_client_ids),
        participants: participants.map(|p| U16::new(p.0)),
        widths: U16::new(kind.widths.code()),
        count: U32::new(range.count),
        session: U64::new(range.session.0),
        first: U64::new(range.first),
    };
    out.reserve(bytes);
    out.extend_from_slice(header.as_bytes());
}

/// Turns the outcome that `block` begins with into an early one (O7).
pub(crate) fn make_early(block: &mut [u8]) {
    let (header, _) = CommandHeader::mut_from_prefix(block).expect("a block has a header");
    header.kind = if header.kind == OUTCOME { EARLY_OUTCOME } else { EARLY_STAMPED_OUTCOME };
}

fn put_records(out: &mut Vec<u8>, records: &[impl Copy + Into<TransferRecord>]) {
    for &record in records {
        out.extend_from_slice(record.into().as_bytes());
    }
}

/// The header's participants in a block that has none.
pub(super) const NO_PARTICIPANTS: [ShardId; 2] = [ShardId(0), ShardId(0)];
/// The header's range in a block that has no transactions.
pub(super) const NO_RANGE: TxnRange = TxnRange { session: Session(0), first: 0, count: 0 };

/// Returns the size in bytes of a block of `count` transfers at full width. A narrow block is
/// smaller.
pub(crate) const fn transfers_bytes(count: usize) -> usize {
    HEADER + count * size_of::<TransferRecord>()
}

pub fn put_open(out: &mut Vec<u8>) {
    put(out, OPEN, NO_PARTICIPANTS, NO_RANGE, &[]);
}

pub(crate) fn put_touch(out: &mut Vec<u8>, session: Session) {
    put(out, TOUCH, NO_PARTICIPANTS, TxnRange { session, ..NO_RANGE }, &[]);
}

pub fn put_mark(out: &mut Vec<u8>, session: Session, mark: u64) {
    put(out, MARK, NO_PARTICIPANTS, TxnRange { session, first: mark, count: 0 }, &[]);
}

pub fn put_transfers(out: &mut Vec<u8>, range: TxnRange, transfers: &[Transfer]) {
    put_block(out, BlockFormat::plain(TRANSFERS), NO_PARTICIPANTS, range, &[], transfers);
}

/// Returns an upper bound for the size in bytes of a block for one transaction with `count`
/// transfers.
pub(crate) const fn transaction_bytes(participants: usize, count: usize) -> usize {
    let records = if count == 0 { 1 } else { count };
    transfers_bytes(records + 1) + participants * size_of::<U16>() + size_of::<KeyRecord>() + MAX_KEY_BYTES
}

/// Appends the block of one transaction. `participants` are in ascending order, and `transfers` are
/// those that concern the shard that gets the block. `fingerprint` identifies the whole transaction
/// if a client chose the id. `key` is given only for the shard that stores the idempotency key.
pub fn put_transaction(
    out: &mut Vec<u8>,
    id: TxnId,
    participants: &[ShardId],
    transfers: &[Transfer],
    fingerprint: Option<Fingerprint>,
    key: Option<AttemptKey<'_>>,
) {
    // A void or a cancellation fills the place of its transfers, and of their hash.
    let filler = key
        .filter(|key| !key.intent.has_transfers())
        .map(|key| [Transfer { from: key.account, to: key.account, amount: 0 }]);
    let transfers = filler.as_ref().map_or(transfers, |filler| filler);

    let key_record = key.map(|key| KeyRecord {
        account: U64::new(key.account.0),
        until: U64::new(key.until),
        contents: U128::new(match filler {
            Some(filler) if super::NumberedRefusal::in_contents(key.contents).is_none() => {
                hash_contents(&filler)
            }
            _ => key.contents,
        }),
        intent: key.intent.encode().map(U64::new),
    });
    let text = key.map_or(&[][..], |key| key.text);
    let kind = BlockFormat { has_client_ids: fingerprint.is_some(), ..BlockFormat::plain(TRANSACTION) };
    let range = TxnRange { session: id.session, first: id.seq, count: transfers.len() as u32 };
    let key = key_record.as_ref().map_or(&[][..], KeyRecord::as_bytes);
    let records = (usize::from(fingerprint.is_some()) + transfers.len()) * size_of::<TransferRecord>();
    let body_bytes = participants.len() * size_of::<U16>() + key.len() + text.len() + records;
    put_header(out, kind, [participants.len(), text.len()].map(|n| ShardId(n as u16)), range, body_bytes);
    for shard in participants {
        out.extend_from_slice(&shard.0.to_le_bytes());
    }
    put_records(out, fingerprint.as_slice());
    out.extend_from_slice(key);
    out.extend_from_slice(text);
    put_records(out, transfers);
}

/// Appends a prepare. `participants` are in ascending order.
pub fn put_prepare(out: &mut Vec<u8>, range: TxnRange, participants: [ShardId; 2], transfers: &[Transfer]) {
    put_block(out, BlockFormat::plain(PREPARE), participants, range, &[], transfers);
}

/// Appends a narrow block, whose numbers take fewer than eight bytes where possible. It is a
/// prepare if there are two `participants`, and a block of transfers otherwise. The receiving shard
/// must have rules of level 5.
pub fn put_narrow(out: &mut Vec<u8>, range: TxnRange, participants: &[ShardId], transfers: &[Transfer]) {
    assert_eq!(transfers.len(), range.count as usize);
    let (code, participants) = match *participants {
        [first, second] => (PREPARE, [first, second]),
        _ => (TRANSFERS, NO_PARTICIPANTS),
    };
    let widths = Widths::of(transfers);
    put_header(
        out,
        BlockFormat { widths, ..BlockFormat::plain(code) },
        participants,
        range,
        widths.bytes(transfers.len()),
    );
    widths.put(out, transfers);
}

/// Appends a block of outcomes. `commits` has one bit for each sequence number of the range, which
/// is set for a commit.
pub fn put_outcome(out: &mut Vec<u8>, range: TxnRange, commits: &[u8]) {
    put(out, OUTCOME, NO_PARTICIPANTS, range, commits);
}

pub fn put_fence(out: &mut Vec<u8>, range: TxnRange) {
    put(out, FENCE, NO_PARTICIPANTS, range, &[]);
}

/// Encodes blocks of transactions with client-chosen ids. These blocks include the fingerprints.
pub mod with_client_id {
    use super::*;

    pub fn put_open(out: &mut Vec<u8>) {
        put_header(out, BlockFormat::with_client_ids(OPEN), NO_PARTICIPANTS, NO_RANGE, 0);
    }

    pub fn put_transfers(out: &mut Vec<u8>, range: TxnRange, transfers: &[Transfer]) {
        put_block(out, BlockFormat::with_client_ids(TRANSFERS), NO_PARTICIPANTS, range, &[], transfers);
    }

    pub(crate) fn put_prepare(
        out: &mut Vec<u8>,
        range: TxnRange,
        participants: [ShardId; 2],
        transfers: &[Transfer],
    ) {
        put_block(out, BlockFormat::with_client_ids(PREPARE), participants, range, &[], transfers);
    }

    pub(crate) fn put_outcome(
        out: &mut Vec<u8>,
        range: TxnRange,
        commits: &[u8],
        fingerprints: &[Fingerprint],
    ) {
        put_block(out, BlockFormat::with_client_ids(OUTCOME), NO_PARTICIPANTS, range, commits, fingerprints);
    }

    pub(crate) fn put_fence(out: &mut Vec<u8>, range: TxnRange, fingerprints: &[Fingerprint]) {
        put_block(out, BlockFormat::with_client_ids(FENCE), NO_PARTICIPANTS, range, &[], fingerprints);
    }
}

pub(crate) fn put_close(out: &mut Vec<u8>, session: Session, added: u16) {
    put(out, CLOSE, NO_PARTICIPANTS, TxnRange { session, first: added.into(), count: 0 }, &[]);
}

pub(crate) fn put_rejoin(out: &mut Vec<u8>, server: NodeId, incarnation: Incarnation, ballot: Ballot) {
    let participants = [ShardId(server.0), ShardId(ballot.server)];
    let range = TxnRange { session: Session(0), first: ballot.round, count: 0 };
    put(out, REJOIN, participants, range, &incarnation.0.to_le_bytes());
}

pub fn put_level(out: &mut Vec<u8>, rules: Rules, release: &str) {
    let range = TxnRange { session: Session(0), first: rules.locks as u64, count: rules.level };
    put(out, LEVEL, NO_PARTICIPANTS, range, release.as_bytes());
}

/// Returns the value that readmits the servers in `disks`. [`rejoined`] decodes it.
pub(crate) fn rejoin_value(disks: &[(NodeId, Rejoined)]) -> Value {
    let mut out = Vec::new();
    for (server, disk) in disks {
        put_rejoin(&mut out, *server, disk.incarnation, disk.ballot);
    }
    Value(out.into())
}

/// Appends the expiry of `session`. `live` lists the older sessions of the same shard that have not
/// expired.
pub(crate) fn put_expire(out: &mut Vec<u8>, session: Session, live: &[Session]) {
    let numbers: Vec<U64> = live.iter().map(|s| U64::new(s.number())).collect();
    put(
        out,
        EXPIRE,
        NO_PARTICIPANTS,
        TxnRange { session, first: 0, count: live.len() as u32 },
        numbers.as_bytes(),
    );
}

/// Appends the expiry of `session`. `expired` is a span around it in which all other sessions have
/// already expired.
pub(crate) fn put_expire_span(out: &mut Vec<u8>, session: Session, expired: SessionSpan) {
    put(
        out,
        EXPIRE,
        NO_PARTICIPANTS,
        TxnRange { session, first: expired.first, count: 0 },
        &expired.last.to_le_bytes(),
    );
}

pub(crate) fn put_clock(out: &mut Vec<u8>, now: ShardTime, forgotten: ShardTime) {
    put(out, CLOCK, NO_PARTICIPANTS, TxnRange { session: Session(forgotten), first: now, count: 0 }, &[]);
}

pub(crate) fn put_grow(out: &mut Vec<u8>, total: u64) {
    put(out, GROW, NO_PARTICIPANTS, TxnRange { first: total, ..NO_RANGE }, &[]);
}

pub fn put_users(out: &mut Vec<u8>, records: &Records) {
    let mut body = Vec::new();
    codec::encode(records, &mut body);
    put(out, USERS, NO_PARTICIPANTS, NO_RANGE, &body);
}

pub fn put_lineup(out: &mut Vec<u8>, lineup: &Lineup) {
    let mut body = Vec::new();
    codec::encode(lineup, &mut body);
    put(out, LINEUP, NO_PARTICIPANTS, NO_RANGE, &body);
}

pub fn put_more_sessions(out: &mut Vec<u8>) {
    put(out, MORE_SESSIONS, NO_PARTICIPANTS, NO_RANGE, &[]);
}
