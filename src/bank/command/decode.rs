//! Decodes the blocks of a value in place, and checks their shape.

use super::*;

/// The reason why some bytes are not a valid block.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MalformedBlock {
    #[error("{0} bytes are left, a header has {HEADER}")]
    NoHeader(usize),
    #[error("length {bytes} with {left} bytes left")]
    Length { bytes: usize, left: usize },
    #[error("unknown kind {0}")]
    UnknownKind(u8),
    #[error("its fields do not fit a block of kind {0}")]
    Fields(u8),
    #[error("session {:#x} was never issued", .0.0)]
    Session(Session),
    #[error("{count} transfers from sequence {first} on are out of range; a block has 1 to {max}")]
    Range { first: u64, count: u32, max: usize },
}

/// The reason why a leader may not propose a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ValueError {
    /// The number of the block, counted from 1, and its defect.
    #[error("block {0}: {1}")]
    Block(usize, MalformedBlock),
    #[error("{0} sequence numbers in all; a slot has at most {MAX_SEQUENCES}")]
    TooManySequences(u64),
}

/// Decodes the blocks of a value one by one, up to the first error.
pub fn blocks(value: &[u8]) -> Blocks<'_> {
    Blocks(value)
}

/// An iterator that decodes the remaining blocks of a value.
pub struct Blocks<'a>(&'a [u8]);

impl<'a> Iterator for Blocks<'a> {
    type Item = Result<Command<'a>, MalformedBlock>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        Some(take(&mut self.0))
    }
}

/// Returns the bytes of each block of a value, up to the first invalid length. This decodes only
/// headers.
pub fn encoded_blocks(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = value;
    std::iter::from_fn(move || {
        let (header, _) = CommandHeader::read_from_prefix(rest).ok()?;
        let block = rest.split_off(..header.bytes.get() as usize)?;
        (block.len() >= HEADER).then_some(block)
    })
}

/// Returns how many bytes the narrow blocks of a checked value save, compared with records of full
/// width.
pub(crate) fn saved_bytes(value: &[u8]) -> usize {
    let headers =
        encoded_blocks(value).filter_map(|block| Some(CommandHeader::ref_from_prefix(block).ok()?.0));
    let narrow = headers.filter(|header| header.widths.get() != 0);
    narrow.map(|header| transfers_bytes(header.count.get() as usize) - header.bytes.get() as usize).sum()
}

/// Counts of the contents of a value, as [`check`] returns them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct ValueStats {
    pub blocks: usize,
    /// The number of transactions in all blocks, including fences and outcomes. A
    /// [`Command::NumberedTransaction`] is counted once for each of its transfers.
    pub sequences: u64,
    /// The number of blocks that open a session for client-chosen ids.
    pub opens: usize,
    /// The number of attempts that may add an idempotency key of a numbered account.
    pub new_keys: usize,
    /// The number of attempts that spend a reservation of a numbered account.
    pub posts: usize,
    /// The number of transactions of named accounts.
    pub entries: usize,
    /// Their work beyond that for their bytes, in bytes of plain transfers (Q6).
    pub extra_work: usize,
    /// Whether the leader has to write the wall time into some block.
    pub needs_wall_time: bool,
}

/// Validates untrusted bytes block by block, and counts their contents.
pub fn check(value: &[u8]) -> Result<ValueStats, ValueError> {
    let mut stats = ValueStats::default();
    for block in blocks(value) {
        let block = block.as_ref().map_err(|error| ValueError::Block(stats.blocks + 1, *error))?;
        stats.blocks += 1;
        if let Command::Ledger(block) = block {
            let malformed = ValueError::Block(stats.blocks, MalformedBlock::Fields(LEDGER));
            stats.extra_work += block.check().ok_or(malformed)?;
            stats.entries += block.range.count as usize;
        }
        if matches!(block, Command::Guards(block) if !block.is_valid()) {
            return Err(ValueError::Block(stats.blocks, MalformedBlock::Fields(GUARDS)));
        }
        stats.needs_wall_time |=
            matches!(block, Command::Ledger(_) | Command::WallTime(_) | Command::Split { .. });
        stats.sequences += block.work();
        stats.opens += usize::from(matches!(block, Command::Open { has_client_ids: true }));
        stats.new_keys += usize::from(block.attempt().is_some_and(|attempt| attempt.may_take_key()));
        stats.posts += usize::from(block.attempt().is_some_and(|attempt| attempt.intent == Intent::Post));
    }
    if stats.sequences > MAX_SEQUENCES {
        return Err(ValueError::TooManySequences(stats.sequences));
    }
    Ok(stats)
}

/// Decodes the first block of `rest`, and advances `rest` past it. An error leaves `rest` empty.
fn take<'a>(rest: &mut &'a [u8]) -> Result<Command<'a>, MalformedBlock> {
    let all = std::mem::take(rest);
    let (header, _) = CommandHeader::ref_from_prefix(all).map_err(|_| MalformedBlock::NoHeader(all.len()))?;
    let bytes = header.bytes.get() as usize;
    let body = all.get(HEADER..bytes).ok_or(MalformedBlock::Length { bytes, left: all.len() })?;

    let can_have_client_ids =
        matches!(header.kind, OPEN | TRANSFERS | PREPARE | OUTCOME | FENCE | TRANSACTION);
    let can_be_narrow = matches!(header.kind, TRANSFERS | PREPARE);
    let command = match header.kind {
        _ if header.has_client_ids > u8::from(can_have_client_ids)
            || header.widths.get() != 0 && !can_be_narrow =>
        {
            None
        }
        TRANSFERS
        | PREPARE
        | OUTCOME
        | FENCE
        | LEDGER
        | STAMPED_OUTCOME
        | GUARDS
        | READS
        | EARLY_OUTCOME
        | EARLY_STAMPED_OUTCOME => header.batch(header.range(MAX_COUNT)?, body),
        TRANSACTION => header.transaction(header.range(Transfer::MAX_PER_TRANSACTION)?, body),
        MARK | CLOSE | TOUCH | EXPIRE => header.session_command(header.session()?, body),
        OPEN | REJOIN | LEVEL | MORE_SESSIONS | CLOCK | GROW | WALL_TIME | RAISE | FORGET | USERS | SPLIT
        | COPY | LINEUP => header.shard_command(body),
        kind => return Err(MalformedBlock::UnknownKind(kind)),
    };
    if command.is_some() {
        *rest = &all[bytes..];
    }
    command.ok_or(MalformedBlock::Fields(header.kind))
}

/// Decodes a key whose text is `bytes` long. Returns the key and the rest of `body`.
fn take_key(body: &[u8], bytes: usize) -> Option<(Option<AttemptKey<'_>>, &[u8])> {
    let (record, rest) = KeyRecord::read_from_prefix(body).ok()?;
    let (text, rest) = rest.split_at_checked(bytes).filter(|(text, _)| text.len() <= MAX_KEY_BYTES)?;
    let account = AccountId(record.account.get());
    let until = record.until.get();
    let intent = Intent::decode(record.intent.map(|number| number.get()))?;
    Some((Some(AttemptKey { account, text, contents: record.contents.get(), until, intent }), rest))
}

/// Decodes exactly `count` transfers.
fn records(bytes: &[u8], count: u32) -> Option<&[TransferRecord]> {
    <[TransferRecord]>::ref_from_bytes_with_elems(bytes, count as usize).ok()
}

/// Each method that returns a [`Command`] decodes a group of block kinds, and returns `None` if the
/// fields are invalid for the kind.
impl CommandHeader {
    fn session(&self) -> Result<Session, MalformedBlock> {
        let session = Session(self.session.get());
        let is_possible = session.shard().0 > 0 && session.number() > 0;
        is_possible.then_some(session).ok_or(MalformedBlock::Session(session))
    }

    fn range(&self, max: usize) -> Result<TxnRange, MalformedBlock> {
        let session = self.session()?;
        let first = self.first.get();
        let count = self.count.get();
        let fits = (1..=MAX_SEQUENCE).contains(&first) && (1..=max).contains(&(count as usize));
        fits.then_some(TxnRange { session, first, count }).ok_or(MalformedBlock::Range { first, count, max })
    }

    fn shard_command<'a>(&self, body: &'a [u8]) -> Option<Command<'a>> {
        let participants = self.participants.map(|n| n.get());
        Some(match (self.kind, self.session.get(), self.first.get(), self.count.get(), participants, body) {
            (OPEN, 0, 0, 0, _, []) => Command::Open { has_client_ids: self.has_client_ids == 1 },
            (MORE_SESSIONS, 0, 0, 0, [0, 0], []) => Command::MoreSessions,
            (CLOCK, forgotten, now, 0, [0, 0], []) if forgotten <= now => Command::Clock { now, forgotten },
            (GROW, 0, total, 0, [0, 0], []) => Command::Grow { total },
            (RAISE, 0, time @ ..=Stamp::MAX_NANOS, 0, [0, 0], []) => Command::Raise(time),
            (FORGET, 0, position, 0, [0, 0], []) => Command::Forget(position),
            (USERS, 0, 0, 0, [0, 0], records) if codec::decode::<Records>(records).is_ok() => {
                Command::Users(UsersBlock(records))
            }
            (LINEUP, 0, 0, 0, [0, 0], lineup) if codec::decode::<Lineup>(lineup).ok()?.is_possible() => {
                Command::Lineup(LineupBlock(lineup))
            }
            (WALL_TIME, 0, 0, 0, [0, 0], wall) if wall.len() == size_of::<u64>() => {
                Command::WallTime(take_wall_time(wall)?.0)
            }
            (SPLIT, 0, 0, 0, [0, 0], body) => {
                let (wall, step) = take_wall_time(body)?;
                Command::Split { wall, step: codec::decode(step).ok()? }
            }
            (COPY, 0, position, 0, [0, 0], bytes) => Command::Copy { position, bytes },
            (REJOIN, 0, round, 0, [server @ (1..), leader @ (1..)], incarnation) => Command::Rejoin {
                server: NodeId(server),
                incarnation: Incarnation(u128::from_le_bytes(incarnation.try_into().ok()?)),
                ballot: Ballot { round, server: leader },
            },
            // This release never applies rules of a higher level, so their kind of locks does not
            // matter.
            (LEVEL, 0, locks, level @ 1.., [0, 0], release) if locks <= 1 || level > HIGHEST_LEVEL => {
                let locks = if locks == 0 { Locks::Exclusive } else { Locks::Shared };
                Command::Level { rules: Rules { level, locks }, release: str::from_utf8(release).ok()? }
            }
            _ => return None,
        })
    }

    fn session_command<'a>(&self, session: Session, body: &'a [u8]) -> Option<Command<'a>> {
        let number = session.number();
        let numbers = <[U64]>::ref_from_bytes(body).ok()?;
        match (self.kind, self.first.get(), self.count.get() as usize, numbers) {
            (MARK, mark @ ..=MAX_SEQUENCE, 0, []) => Some(Command::Mark { session, mark }),
            (CLOSE, added, 0, []) => Some(Command::Close { session, added: added.try_into().ok()? }),
            (TOUCH, 0, 0, []) => Some(Command::Touch { session }),
            (EXPIRE, 0, count, live) if live.len() == count => {
                let are_older = live.iter().all(|live| (1..number).contains(&live.get()));
                are_older.then_some(Command::Expire { session, live, expired: None })
            }
            (EXPIRE, first @ 1.., 0, [last]) if first <= number => {
                let expired = Some(SessionSpan { first, last: last.get() });
                let fits = (number..Session::MAX_NUMBER).contains(&last.get());
                fits.then_some(Command::Expire { session, live: &[], expired })
            }
            _ => None,
        }
    }

    /// Decodes a [`Command::NumberedTransaction`]. Here, `range.count` is the number of its
    /// transfers.
    fn transaction<'a>(&self, range: TxnRange, body: &'a [u8]) -> Option<Command<'a>> {
        let [shards, key_bytes] = self.participants.map(|n| usize::from(n.get()));
        let (participants, rest) = <[U16]>::ref_from_prefix_with_elems(body, shards).ok()?;
        let (fingerprint, rest) =
            <[TransferRecord]>::ref_from_prefix_with_elems(rest, self.has_client_ids.into()).ok()?;
        let (key, rest) = if key_bytes == 0 { (None, rest) } else { take_key(rest, key_bytes)? };
        let transaction = NumberedTransaction { participants, records: records(rest, range.count)?, key };
        let ascends = participants.first()?.get() > 0 && participants.is_sorted_by(|one, next| one < next);
        // Only a request that pays may have several transfers.
        let fits = range.count == 1 || key.is_none_or(|key| !key.intent.is_local());
        let id = range.id(range.first);
        let fingerprint = fingerprint.first().map(|fingerprint| fingerprint.get().into());
        (ascends && fits).then_some(Command::Transaction { id, transaction, fingerprint })
    }

    /// Decodes the blocks that refer to a range of transactions, including outcomes, fences and
    /// guards.
    fn batch<'a>(&self, range: TxnRange, body: &'a [u8]) -> Option<Command<'a>> {
        let has_client_ids = self.has_client_ids == 1;
        let participants = self.participants.map(|p| ShardId(p.get()));
        let fingerprints = |bytes| records(bytes, if has_client_ids { range.count } else { 0 });
        let transfers = || TransferRecords::decode(body, Widths::from_code(self.widths.get())?, range.count);
        let is_early = matches!(self.kind, EARLY_OUTCOME | EARLY_STAMPED_OUTCOME);
        // A command is large. With a `Some` around the whole match, it would be copied once more.
        match self.kind {
            TRANSFERS => Some(Command::Transfers { range, records: transfers()?, has_client_ids }),
            PREPARE if participants[0].0 > 0 && participants[0] < participants[1] => {
                Some(Command::Prepare { range, participants, records: transfers()?, has_client_ids })
            }
            OUTCOME | EARLY_OUTCOME => {
                let (commits, rest) = body.split_at_checked((range.count as usize).div_ceil(8))?;
                Some(Command::Outcome {
                    range,
                    commits,
                    fingerprints: fingerprints(rest)?,
                    stamps: &[],
                    is_early,
                })
            }
            STAMPED_OUTCOME | EARLY_STAMPED_OUTCOME => {
                let (commits, rest) = body.split_at_checked((range.count as usize).div_ceil(8))?;
                let stamps = <[StampRecord]>::ref_from_bytes_with_elems(rest, range.count as usize).ok()?;
                if stamps.iter().any(|stamp| stamp.get().nanos() > Stamp::MAX_NANOS) {
                    return None;
                }
                Some(Command::Outcome { range, commits, fingerprints: &[], stamps, is_early })
            }
            LEDGER => {
                let [participant_count, range_code] = participants.map(|field| field.0);
                Some(Command::Ledger(LedgerBlock::decode(range, participant_count, range_code, body)?))
            }
            GUARDS => {
                Some(Command::Guards(GuardBlock::decode(range, participants.map(|flags| flags.0), body)?))
            }
            READS => Some(Command::Reads(ReadBlock::decode(range, body)?)),
            FENCE => Some(Command::Fence { range, fingerprints: fingerprints(body)? }),
            _ => None,
        }
    }
}
