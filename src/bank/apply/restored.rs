//! Turns the shards of a copied bank, such as a backup, into the initial state of a new bank.
//!
//! The copied bank may have kept running after the copy was made, and its clients may connect to
//! the new bank. Four changes keep their transactions apart from those of the new bank (B3, T7):
//!
//! * Transactions in doubt are finished the way a recoverer finishes them (T4), and every session
//!   is closed. Outcomes can still be looked up, but nothing new is executed in these sessions.
//!   Otherwise, a client could add a vote of the copied bank to a vote of the new bank, and half of
//!   a transfer would take effect.
//! * Session numbers continue above all numbers that the copied bank can have issued. Otherwise,
//!   two clients could share registers.
//! * Sessions that the copied bank opened after the copy are treated as expired in every shard.
//! * All shards get the same time, which is later than the clock and than the time of each shard,
//!   so that no stamp of the copied bank is issued again (L3). An event in each journal records
//!   this time, and the time up to which the copy was settled (J5).
//!
//! Open reservations are [prolonged](Prolonging), so that clients can retry lost `POST`s (R5).
//!
//! A child (an added shard) whose cut has not happened drops its copy of the parent's journal,
//! because that copy may have events that the restored parent does not have (G10).

use std::time::Duration;

use super::{Bank, SlotEffects, StoppedShards};
use crate::bank::named::EventBuffer;
use crate::bank::participant::Participant;
use crate::bank::participant::sessions::first_number_of;
use crate::bank::{ShardSessions, TxnStatus};
use crate::base::config::{Move, MoveError};
use crate::base::types::{Session, ShardId, Slot, Value};
use crate::ledger::Stamp;

/// More sessions than any shard opens between a copy and its restoration. If the clock is behind,
/// session numbers skip ahead by this amount instead of following the clock. There are 2^48 numbers
/// in all.
const MAX_SESSIONS_SINCE_COPY: u64 = 1 << 32;

/// The time for starting the new bank and retrying lost requests.
pub(crate) const RESTART_ALLOWANCE: Duration = Duration::from_secs(3600);
const RESTART_NANOS: u64 = RESTART_ALLOWANCE.as_nanos() as u64;

/// The shards that add the outage and the [`RESTART_ALLOWANCE`] to their open reservations (R5).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prolonging {
    /// No request is lost, as in the reshard of a stopped bank.
    Never,
    /// Those with a reservation that would end within the allowance. The others keep the deadlines
    /// that their backup has.
    IfEndingSoon,
    Always,
}

/// The reason why a set of shards cannot become a new bank.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum NewBankError {
    #[error("{0}: too few unused session numbers are left to restore this shard as a new bank")]
    NoNumbers(ShardId),
    #[error("{0} belongs to the bank, but its state is missing; use another backup")]
    Missing(ShardId),
    #[error(
        "{0} is missing a split in which it took part, so some accounts would have two owners or none; use another backup"
    )]
    LacksCut(ShardId),
    #[error("{0} and D1 disagree on the accounts that a reshard has moved; use the directories of one bank")]
    OtherPlacement(ShardId),
    #[error(transparent)]
    Move(#[from] MoveError),
}

/// Turns all shards of a copy into the initial state of a new bank. `seconds` is the current Unix
/// time. Returns the encoded events that this adds to the journal of each shard.
///
/// # Errors
///
/// Fails if a shard has too few session numbers left, is missing, or does not have its side of a
/// cut.
pub(crate) fn begin_restored(banks: &mut [Bank], seconds: u64) -> Result<Vec<Vec<u8>>, NewBankError> {
    let (events, ()) = begin(banks, seconds, Prolonging::IfEndingSoon, |shards| {
        shards.expect_lost_sides(false);
        shards.finish_in_doubt();
        shards.align();
    })?;
    Ok(events)
}

/// The additions of a reshard to the journals and logs of the old bank.
pub(crate) struct Resharded {
    /// The encoded events for the journal of each shard.
    pub events: Vec<Vec<u8>>,
    /// The slots that were applied before the accounts moved. The simulator checks them.
    pub slots: Vec<(ShardId, Value)>,
}

/// Like [`begin_restored`], and moves numbered accounts to other shards.
///
/// # Errors
///
/// Also fails if the moves do not fit the bank.
pub(crate) fn begin_resharded(
    banks: &mut [Bank],
    seconds: u64,
    moves: &[Move],
    prolonging: Prolonging,
) -> Result<Resharded, NewBankError> {
    let (events, slots) = begin(banks, seconds, prolonging, |shards| {
        shards.expect_lost_sides(false);
        shards.reshard(moves).map(|()| std::mem::take(&mut shards.slots))
    })?;
    Ok(Resharded { events, slots: slots? })
}

/// Like [`begin_restored`], for shards that may be inconsistent with each other. `repair`
/// [aligns](StoppedShards::align) them, makes them consistent, and finishes all transactions in
/// doubt. Its result is returned with the events.
///
/// # Errors
///
/// Fails if a shard has too few session numbers left, is missing, or does not have its side of a
/// cut.
pub(crate) fn begin_recovered<T>(
    banks: &mut [Bank],
    seconds: u64,
    repair: impl FnOnce(&mut StoppedShards<'_>) -> T,
) -> Result<(Vec<Vec<u8>>, T), NewBankError> {
    begin(banks, seconds, Prolonging::Always, repair)
}

fn begin<T>(
    banks: &mut [Bank],
    seconds: u64,
    prolonging: Prolonging,
    repair: impl FnOnce(&mut StoppedShards<'_>) -> T,
) -> Result<(Vec<Vec<u8>>, T), NewBankError> {
    align_clusters(banks)?;
    let mut founders = banks.iter().filter(|bank| bank.topology.roster().has_shard(bank.shard));
    if let Some(other) = founders.find(|bank| bank.account_map() != banks[0].account_map()) {
        return Err(NewBankError::OtherPlacement(other.shard));
    }
    for bank in banks.iter_mut() {
        // These numbers are also above those of other banks that were restored from the same copy,
        // unless the clock was set back between the two restorations.
        let by_the_clock = first_number_of(seconds);
        let copied = bank.participant.sessions.next_number();
        let next = if by_the_clock > copied { by_the_clock } else { copied + MAX_SESSIONS_SINCE_COPY };
        if next + MAX_SESSIONS_SINCE_COPY > Session::MAX_NUMBER {
            return Err(NewBankError::NoNumbers(bank.shard));
        }
        bank.participant.sessions.skip_to(next);
        if bank.applied == Slot::ZERO {
            // A server keeps no snapshot of the state before the first slot, so apply a no-op.
            bank.apply(Slot(1), &Value::noop(), &mut SlotEffects::default());
        }
    }
    let mut events = vec![Vec::new(); banks.len()];
    let owners = banks.iter().filter(|bank| bank.accounts.named.has_buckets());
    let settled = owners.map(|bank| bank.accounts.named.all_settled()).min().unwrap_or_default();
    let outage_starts: Vec<u64> = banks.iter().map(|bank| bank.accounts.named.all_settled()).collect();
    let repaired = repair(&mut StoppedShards::new(banks, &mut events));
    raise_times(banks, seconds, settled, &outage_starts, prolonging, &mut events);
    let issuers: Vec<ShardSessions> = banks.iter().map(|bank| bank.participant.sessions.clone()).collect();
    for Participant { sessions, locks, rules, notes, .. } in
        banks.iter_mut().map(|bank| &mut bank.participant)
    {
        for issuer in &issuers {
            sessions.align_with(issuer, rules.level);
        }
        for session in notes.sessions().collect::<Vec<_>>() {
            notes.forget(session, sessions.mark(session));
        }
        for session in sessions.known().collect::<Vec<_>>() {
            let closed = sessions.close(session, locks, rules.level);
            assert_eq!(closed, TxnStatus::Done, "T7: nothing of {session} is in doubt");
        }
    }
    Ok((events, repaired))
}

/// Empties the ledgers of the shards without buckets, and gives all shards the same number of
/// joined clusters (G10). Fails if a shard is missing, or does not have its side of a cut.
fn align_clusters(banks: &mut [Bank]) -> Result<(), NewBankError> {
    let joined = banks.iter().map(|bank| bank.accounts.named.joined_clusters()).max().unwrap_or_default();
    if banks.iter().any(|bank| bank.accounts.named.added_clusters() > 0) && banks.len() < usize::from(joined)
    {
        return Err(NewBankError::Missing(ShardId(joined)));
    }
    for cut in banks
        .iter()
        .filter(|bank| bank.accounts.named.has_buckets())
        .flat_map(|bank| bank.accounts.named.map().cuts())
    {
        let lacks_cut = |side: &ShardId| !banks[side.index()].accounts.named.map().cuts().contains(cut);
        if let Some(side) = [cut.parent, cut.child].into_iter().find(lacks_cut) {
            return Err(NewBankError::LacksCut(side));
        }
    }
    // Only the cluster that joined last can get buckets, and only after all earlier clusters have
    // theirs.
    let last_owner = banks.iter().filter_map(|bank| bank.accounts.named.map().owners().last()).max();
    let joined = last_owner.map_or(joined, |last| joined.min(last.0 + 1));
    for bank in banks {
        bank.drop_copy();
        bank.accounts.named.set_joined_clusters(joined);
    }
    Ok(())
}

/// Gives all shards the same new time, and records in their journals that the shards of the copy
/// were settled up to the time `settled`. A copy without any stamp needs this too, because its bank
/// may have issued stamps later.
///
/// `outage_starts` has the time from which each shard may have lost requests.
fn raise_times(
    banks: &mut [Bank],
    seconds: u64,
    settled: u64,
    outage_starts: &[u64],
    prolonging: Prolonging,
    events: &mut [Vec<u8>],
) {
    let latest = banks.iter().map(|bank| bank.accounts.named.time()).max().unwrap_or_default();
    // `seconds` is rounded down, so only the next second is certain to be later than the clock.
    let clock = seconds.saturating_add(1).saturating_mul(1_000_000_000).min(Stamp::MAX_WALL_NANOS);
    for ((bank, outage_start), events) in banks.iter_mut().zip(outage_starts).zip(events) {
        let prolonged = prolongation(bank, *outage_start, clock, prolonging);
        let mut restore = EventBuffer::default();
        bank.accounts.named.begin_restored(clock.max(latest + 1), settled, prolonged, &mut restore);
        events.extend_from_slice(restore.bytes());
    }
}

/// Returns the nanoseconds that a shard adds to its reservations: the length of the outage from
/// `outage_start` to `clock`, plus [`RESTART_NANOS`]. Returns `None` if it adds nothing.
fn prolongation(bank: &Bank, outage_start: u64, clock: u64, prolonging: Prolonging) -> Option<u64> {
    let first_deadline = bank.accounts.named.next_deadline()?;
    let is_due = match prolonging {
        Prolonging::Never => false,
        Prolonging::IfEndingSoon => first_deadline < clock + RESTART_NANOS,
        Prolonging::Always => true,
    };
    if !is_due {
        return None;
    }

    // A wrong clock may have put the shard's time ahead of its deadlines (L4).
    Some(clock.saturating_sub(outage_start.min(first_deadline)) + RESTART_NANOS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::command::{self, TxnRange};
    use crate::bank::{BlockResult, IncomingImage};
    use crate::base::config::Topology;
    use crate::base::types::{AccountId, Transfer, TxnId};

    const TOPOLOGY: Topology =
        Topology { clusters: 2, servers_per_cluster: 1, accounts: 8, initial_balance: 10 };
    const BOTH: [ShardId; 2] = [ShardId(1), ShardId(2)];
    /// A time in 2027, in seconds since 1970.
    const SECONDS: u64 = 1_800_000_000;

    fn new_bank() -> [Bank; 2] {
        BOTH.map(|shard| Bank::new(TOPOLOGY, shard))
    }

    fn apply(bank: &mut Bank, put: impl FnOnce(&mut Vec<u8>)) -> BlockResult {
        let mut bytes = Vec::new();
        let mut effects = SlotEffects::default();
        put(&mut bytes);
        bank.apply(bank.applied().next(), &Value(bytes.into()), &mut effects);
        effects.results.remove(0)
    }

    fn open(bank: &mut Bank) -> Session {
        match apply(bank, command::put_open) {
            BlockResult::Opened(session) => session,
            other => panic!("{other:?}"),
        }
    }

    /// Requests the vote on a transfer of 3 units from account 1, which is in the first shard, to
    /// account 5.
    fn prepare(bank: &mut Bank, session: Session, seq: u64) -> TxnStatus {
        let transfer = Transfer { from: AccountId(1), to: AccountId(5), amount: 3 };
        let range = TxnRange { session, first: seq, count: 1 };
        let result = apply(bank, |out| command::put_prepare(out, range, BOTH, &[transfer]));
        result.unpack().expect("statuses")[0]
    }

    fn outcome(bank: &mut Bank, session: Session, seq: u64) {
        let range = TxnRange { session, first: seq, count: 1 };
        apply(bank, |out| command::put_outcome(out, range, &[1]));
    }

    fn balances(bank: &[Bank; 2]) -> [Option<u64>; 2] {
        [bank[0].balance(AccountId(1)), bank[1].balance(AccountId(5))]
    }

    /// Otherwise, D1 would issue the number of a session that was opened after the copy a second
    /// time. The old client would then be told that its transfer committed at D1 long ago, while D2
    /// executes it.
    #[test]
    fn what_was_opened_after_the_copy_has_expired_everywhere() {
        let mut bank = new_bank();
        let used = open(&mut bank[0]);
        assert_eq!(bank.each_mut().map(|bank| prepare(bank, used, 1)), [TxnStatus::Yes; 2]);
        for bank in &mut bank {
            outcome(bank, used, 1);
        }
        let copy = bank.clone();
        let late = open(&mut bank[0]);

        let mut again = copy.clone();
        begin_restored(&mut again, SECONDS).expect("numbers are left");
        for (bank, copied) in again.iter_mut().zip(&copy) {
            assert_eq!((bank.total(), bank.rules().can_serve()), (copied.total(), true));
            assert_eq!(prepare(bank, late, 1), TxnStatus::Expired, "{}", bank.shard);
            assert!(bank.sessions().is_expired(late));
            // The live session is known, with the record of its transactions.
            assert_eq!(prepare(bank, used, 1), TxnStatus::YesCommitted);
        }
        let next = open(&mut again[0]);
        assert!(next.number() >= late.number() + (1 << 32), "{next}");
        assert_eq!(again.each_mut().map(|bank| prepare(bank, next, 1)), [TxnStatus::Yes; 2]);
    }

    /// Otherwise, a client that has votes of the copied bank could tell the new bank to commit, or
    /// could request the missing vote from it. Half of the transfer would then take effect.
    #[test]
    fn votes_of_the_copied_bank_move_no_money() {
        for votes in [[true, true], [true, false], [false, true], [false, false]] {
            let mut bank = new_bank();
            let session = open(&mut bank[0]);
            let voters = bank.iter_mut().zip(votes).filter(|(_, votes)| *votes);
            for (bank, _) in voters {
                prepare(bank, session, 1);
            }
            begin_restored(&mut bank, SECONDS).expect("numbers are left");
            let settled = if votes == [true; 2] { [Some(7), Some(13)] } else { [Some(10); 2] };
            for shard in 0..2 {
                assert_eq!((balances(&bank), bank[shard].locks().len()), (settled, 0), "{votes:?}");
                // The client requests the missing vote, if there is one, and then sends the
                // outcome.
                let vote = prepare(&mut bank[shard], session, 1);
                assert!(votes == [true; 2] || !matches!(vote, TxnStatus::Yes), "{votes:?}: {vote:?}");
                for bank in &mut bank {
                    outcome(bank, session, 1);
                }
            }
            assert_eq!(balances(&bank), settled, "{votes:?}");
        }
    }

    /// A client gives one id to two transfers, and each shard votes for a different one. A
    /// restoration that finished only one of them would panic over the other.
    #[test]
    fn two_transfers_with_the_same_id_are_both_finished() {
        let mut bank = new_bank();
        let session = open(&mut bank[0]);
        let range = TxnRange { session, first: 1, count: 1 };
        for (bank, amount) in bank.iter_mut().zip([3, 4]) {
            let transfer = Transfer { from: AccountId(1), to: AccountId(5), amount };
            let vote = apply(bank, |out| command::with_client_id::put_prepare(out, range, BOTH, &[transfer]));
            assert_eq!(vote.unpack(), Some(vec![TxnStatus::Yes]));
        }
        begin_restored(&mut bank, SECONDS).expect("numbers are left");
        assert_eq!((balances(&bank), bank.map(|bank| bank.participant.locks.len())), ([Some(10); 2], [0; 2]));
    }

    /// The copied bank may have executed a transfer after the copy, and reported that to its
    /// client. "Aborted" would contradict that report.
    #[test]
    fn only_the_sessions_of_the_copied_bank_have_ids_that_were_never_seen() {
        let mut bank = new_bank();
        let copied = open(&mut bank[0]);
        begin_restored(&mut bank, SECONDS).expect("numbers are left");
        let new = open(&mut bank[0]);
        for bank in &mut bank {
            apply(bank, |out| command::put_close(out, new, 0));
        }
        let unused = |session| bank.each_ref().map(|bank| bank.sessions().lookup(TxnId { session, seq: 1 }));
        assert_eq!(unused(copied), [None, Some(TxnStatus::Closed)], "its issuer can tell");
        assert_eq!(unused(new), [Some(TxnStatus::Closed); 2]);
        // A copy of this bank takes over both sessions.
        begin_restored(&mut bank, SECONDS + 1).expect("numbers are left");
        let unused = |session| bank[0].sessions().lookup(TxnId { session, seq: 1 });
        assert_eq!([copied, new].map(unused), [None; 2]);
    }

    #[test]
    fn a_copy_from_before_the_first_stamp_tells_consumers_to_drop_everything() {
        let mut bank = new_bank().map(Bank::with_shipped_rules);
        for events in begin_restored(&mut bank, SECONDS).expect("numbers are left") {
            let backups = crate::bank::named::JournalEvent::all(&events).map(|event| event.details.backup);
            assert!(backups.eq([Some(0)]));
        }
    }

    /// The restored state is written to the servers' disks, read back and compared.
    #[test]
    fn a_bank_that_begins_anew_fits_into_an_image() {
        let mut bank = new_bank();
        let session = open(&mut bank[0]);
        prepare(&mut bank[1], session, 1);
        begin_restored(&mut bank, SECONDS).expect("numbers are left");
        for bank in bank {
            let mut image = bank.image(1 << 20);
            let mut incoming =
                IncomingImage::new(image.info(), &TOPOLOGY, bank.shard).expect("a likely size");
            assert!(incoming.push(&image.next_piece()) && bank.applied() > Slot::ZERO);
            assert_eq!(incoming.finish(), Ok(bank));
        }
    }

    /// One copy is restored twice, one minute apart. Without a clock in the session numbers, both
    /// banks issue the same ones if the copied bank was itself restored within the previous three
    /// days.
    #[cfg_attr(feature = "full", test)]
    fn banks_of_one_copy_issue_different_numbers() {
        // The first copy is of an unused bank.
        let mut copy = new_bank();
        let mut first = new_bank();
        for seconds in [SECONDS, SECONDS + 120] {
            first = copy.clone();
            begin_restored(&mut first, seconds).expect("numbers are left");
            let sessions = first.each_mut().map(open);
            let mut second = copy;
            begin_restored(&mut second, seconds + 60).expect("numbers are left");
            for bank in &mut second {
                assert_eq!(sessions.map(|session| prepare(bank, session, 1)), [TxnStatus::Expired; 2]);
            }
            copy = first.clone();
        }
        // Without a clock, each copy of a copy still gets numbers of its own.
        let before = first[0].sessions().next_number();
        for _ in 0..10_000 {
            begin_restored(&mut first, 0).expect("numbers are left");
        }
        assert_eq!(first[0].sessions().next_number(), before + 10_000 * MAX_SESSIONS_SINCE_COPY);
        begin_restored(&mut first, u64::MAX).expect("half of them are left");
        let why = (0..).find_map(|_| begin_restored(&mut first, 0).err());
        assert!(why == Some(NewBankError::NoNumbers(BOTH[0])) && first[0].sessions().next_number() < 1 << 48);
    }

    /// D2 was copied before it applied the expiry of a session of D1, and D1 was copied after the
    /// expiry.
    #[test]
    fn what_its_issuer_has_forgotten_is_dropped() {
        let mut bank = new_bank();
        let sessions = [open(&mut bank[0]), open(&mut bank[0])];
        for session in sessions {
            prepare(&mut bank[1], session, 1);
            apply(&mut bank[0], |out| command::put_close(out, session, 0));
            apply(&mut bank[0], |out| command::put_expire(out, session, &[]));
        }
        begin_restored(&mut bank, SECONDS).expect("numbers are left");
        assert_eq!(bank[1].sessions().known().count(), 0);
    }

    /// D1 was copied before it opened the session, or it never issued the number.
    #[test]
    fn what_its_issuer_has_not_opened_is_dropped() {
        let mut bank = new_bank();
        assert_eq!(prepare(&mut bank[1], Session::new(BOTH[0], 9), 1), TxnStatus::Yes);
        begin_restored(&mut bank, SECONDS).expect("numbers are left");
        assert_eq!((bank[1].sessions().known().count(), bank[1].locks().len()), (0, 0));
        assert_eq!(balances(&bank), [Some(10); 2]);
    }
}
