//! The rules of the bank: what each decided command does to the accounts of one shard.
//!
//! [`Bank::apply`] walks the blocks of a slot. A transfer inside the shard takes one step,
//! [`Bank::transfer`]. A transfer across two shards takes two: [`Bank::prepare`] votes and holds
//! the account, and [`Bank::outcome`] moves the money or gives it back. [`Bank::fence`] rules out a
//! transaction that has no vote yet. Each of them first looks for an [`existing_answer`], so a
//! repeated request changes nothing (B3). [`Bank::bundle`] does the same for several transfers that
//! take effect together.
//!
//! The other files of this folder serve these rules: [`sessions`] keeps the vote registers,
//! `digest` updates the digest with every change, `prefetch` hides cache misses, `parts` lists the
//! state for snapshots, and `restored` turns a copy into a new bank.

mod bundles;
mod digest;
mod effects;
mod growth;
mod keys;
mod parts;
mod pending;
mod prefetch;
mod restored;
mod rules;
mod sessions;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::config::{Rules, Topology};
use crate::protocol::bank::accounts::{Account, Accounts};
use crate::protocol::bank::command::{self, Command, Range};
use crate::protocol::bank::expired::Expired;
use crate::protocol::bank::held::{Change, HeldAccounts, Holder, Sums};
use crate::protocol::bank::holds::{Hold, Holds};
use crate::protocol::bank::keys::Keys;
use crate::protocol::bank::pending::Reservations;
use crate::protocol::bank::session::Register;
use crate::protocol::bank::session_table::SessionTable;
use crate::protocol::bank::{BlockResult, Status};
use crate::types::{AccountId, NodeId, Reason, Rejoined, ShardId, Slot, Transfer, TxnId, Value};

pub(super) use bundles::MOST_HELD_BYTES;
pub(super) use digest::digest_balances;
pub use effects::{Committed, Effects, NewerRules};
pub(super) use parts::Part;
pub use restored::begin_anew;
pub(super) use sessions::most_expired;
use sessions::{ActiveSession, existing_answer};

/// One shard's accounts, holds, vote registers and sessions after a prefix of its log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Bank {
    topology: Topology,
    shard: ShardId,
    first_account: u64,
    /// The number of accounts with which this shard began.
    pub(super) first_count: usize,
    /// The number of accounts in the whole bank, as far as this shard has heard (B5).
    total_accounts: u64,
    rules: Rules,
    /// The highest level of rules that this server supports.
    highest_level: u32,
    /// The accounts from `first_account` on, then later ones, with their available balances. An
    /// account is held exactly while `holds` has a hold on it.
    pub(super) accounts: Accounts,
    pub(super) holds: Holds,
    held: HeldAccounts,
    pub(super) sessions: SessionTable,
    session_window: u64,
    sessions_max: usize,
    /// Whether this shard may issue `more_sessions_max` sessions, not `sessions_max`.
    more_sessions: bool,
    more_sessions_max: usize,
    /// By issuing shard: an unknown session with a number below this one has expired (T7). This
    /// shard has a floor for itself only in a restored bank, whose own session numbers begin there.
    pub(super) floors: BTreeMap<ShardId, u64>,
    /// Other sessions that have expired. Shards with rules of level 0 have floors only.
    pub(super) expired: Expired,
    /// The number of the next session that this shard issues.
    pub(super) next_session: u64,
    /// A hash chain over all earlier states and committed transactions: see [`Bank::digest`].
    pub(super) trail: u64,
    /// The keys of transactions that accounts of this shard pay.
    pub(super) keys: Keys,
    /// Money that has left an available balance without a transaction.
    pub(super) reservations: Reservations,
    /// The replaced disks of this cluster's servers (S3).
    pub(super) members: BTreeMap<NodeId, Rejoined>,
    digest: u64,
    applied: Slot,
}

/// A transaction that a decided block refers to.
///
/// Several coordinators may carry out a transfer whose id a client chose, one after the other or at
/// once, and a client may give one id to two transfers. Each pair of id and transfer is a
/// transaction of its own, so neither takes effect by half. Only one of them gets the register of a
/// shard. The others get a NO there for as long as the register is kept (T1).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct TxnRef {
    /// Position in the block.
    index: usize,
    id: TxnId,
    /// The transfer, if a client chose the id.
    name: Option<Transfer>,
}

/// Checks a transfer without looking at the state, in order of precedence, and returns the shards
/// of both accounts. Coordinators and shards apply the same checks, so all of them reach the same
/// answer. Whether an account exists that the bank may have got later, only its shard can tell
/// (B5).
pub fn validate(topology: &Topology, transfer: &Transfer) -> Result<(ShardId, ShardId), Reason> {
    check(transfer)?;
    topology.homes_of(transfer.from, transfer.to).ok_or(Reason::UnknownAccount)
}

/// The checks that need no topology.
#[inline]
fn check(transfer: &Transfer) -> Result<(), Reason> {
    if transfer.amount <= 0 {
        return Err(Reason::InvalidAmount);
    }
    if transfer.from == transfer.to {
        return Err(Reason::SameAccount);
    }
    Ok(())
}

impl Bank {
    /// Applies the next decided slot. The same prefix of slots gives the same state and the same
    /// results (P4). If the slot needs rules that this release does not know, the effects say so,
    /// and the bank is of no further use.
    pub fn apply(&mut self, slot: Slot, value: &Value, effects: &mut Effects) {
        assert_eq!(slot, self.applied.next(), "P4: slots are applied in order, none twice");
        effects.clear();
        for block in command::blocks(&value.0) {
            let command = block.expect("P4: the leader checked these bytes before it proposed them");
            self.apply_block(&command, effects);
            if effects.newer_rules.is_some() {
                return;
            }
        }
        self.extend_trail(&effects.history);
        self.applied = slot;
    }

    fn apply_block(&mut self, command: &Command<'_>, effects: &mut Effects) {
        effects.used.extend(command.used().filter(|session| session.shard() == self.shard));
        if let Command::Open { named } = command {
            return self.apply_open(*named, effects);
        }
        let mut statuses = std::mem::take(&mut effects.statuses);
        statuses.clear();
        effects.block_commits.begin(command.range().map_or(0, |range| range.count as usize));
        let expected = self.execute_block(command, &mut statuses, effects);
        effects.results.push(BlockResult::pack(expected, &statuses));
        effects.statuses = statuses;
        effects.commits += effects.block_commits.count();
        effects.singles_across += effects.block_commits.singles_across();
        effects.block_commits.put(&mut effects.history, command);
    }

    fn apply_open(&mut self, named: bool, effects: &mut Effects) {
        let opened = self.open(named);
        effects.crowded |= opened.is_none();
        effects.used.extend(opened);
        let no_room = || BlockResult::pack(Status::Done, &[Status::Busy]);
        effects.results.push(opened.map_or_else(no_room, BlockResult::Opened));
    }

    /// Carries out a block and pushes one status for each of its transactions. Returns the status
    /// that most of them have, which [`BlockResult::pack`] stores in one bit.
    fn execute_block(
        &mut self,
        command: &Command<'_>,
        statuses: &mut Vec<Status>,
        effects: &mut Effects,
    ) -> Status {
        match *command {
            Command::Transfers { range, records, .. } => {
                self.for_each_txn(command, range, statuses, |bank, session, txn| {
                    bank.prefetch_transfers(records, txn.index);
                    bank.transfer(session, txn, records[txn.index].get(), effects)
                });
                return Status::Committed;
            }
            Command::Prepare { range, participants, records, .. } => {
                let other_accounts = self.other_accounts(participants);
                self.for_each_txn(command, range, statuses, |bank, session, txn| {
                    bank.prefetch_transfers(records, txn.index);
                    let transfer = records[txn.index].get();
                    bank.prepare(session, txn, participants, &other_accounts, transfer, effects)
                });
                return Status::Yes;
            }
            Command::Fence { range, .. } => {
                self.for_each_txn(command, range, statuses, |bank, session, txn| {
                    bank.fence(session, txn, effects)
                });
                return Status::Yes;
            }
            Command::Outcome { range, commits, .. } => {
                self.for_each_txn(command, range, statuses, |bank, session, txn| {
                    bank.prefetch_holds(session, range, txn.index);
                    bank.outcome(session, txn, command::bit(commits, txn.index), effects)
                });
            }
            Command::Bundle { id, ref bundle, .. } => {
                self.for_each_txn(command, Range::one(id), statuses, |bank, session, txn| {
                    bank.bundle(session, txn, bundle, effects)
                });
                return if bundle.is_local() { Status::Committed } else { Status::Yes };
            }
            Command::Mark { session, mark } => statuses.push(self.advance_mark(session, mark)),
            Command::Touch { session } => statuses.push(self.touch(session)),
            Command::Close { session } => statuses.push(self.close(session)),
            Command::Expire { session, expired: Some(span), .. } => {
                statuses.push(self.expire_span(session, span));
            }
            Command::Expire { session, live, expired: None } => {
                statuses.push(self.expire(session, live.iter().map(|number| number.get())));
            }
            Command::Rejoin { server, incarnation, ballot } => {
                self.set_member(server, Rejoined { incarnation, ballot });
                statuses.push(Status::Done);
            }
            Command::Level { rules, release } => statuses.push(self.set_rules(rules, release, effects)),
            Command::Clock { now, forgotten } => statuses.push(self.advance_clock(now, forgotten)),
            Command::MoreSessions => statuses.push(self.issue_more_sessions()),
            Command::Grow { total } => statuses.push(self.grow(total)),
            Command::Open { .. } => unreachable!("`apply_open` answers these"),
        }
        Status::Done
    }

    /// Carries out `rule` for each transaction of a block. All of them belong to one session, which
    /// is looked up once.
    fn for_each_txn(
        &mut self,
        command: &Command<'_>,
        range: Range,
        statuses: &mut Vec<Status>,
        mut rule: impl FnMut(&mut Bank, &mut ActiveSession, TxnRef) -> Status,
    ) {
        match self.take_session(range.session) {
            Ok(mut session) => {
                statuses.extend(txn_refs(command, range).map(|txn| rule(self, &mut session, txn)));
                self.return_session(session);
            }
            Err(status) => statuses.resize(range.count as usize, status),
        }
    }

    /// Executes a transfer between two accounts of this shard.
    #[inline]
    fn transfer(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        transfer: Transfer,
        effects: &mut Effects,
    ) -> Status {
        if let Some(status) = existing_answer(session, txn, true) {
            return self.refusal(status);
        }
        match self.execute(&transfer) {
            Ok(()) => {
                self.record(session, txn, Register::Committed);
                effects.block_commits.add_local(txn.index);
                Status::Committed
            }
            Err(reason) => {
                let reason = self.reason(session, &transfer, reason);
                self.abort(session, txn, reason, effects)
            }
        }
    }

    /// Moves the money, after the checks of [`validate`] in the same order. This shard knows its
    /// own accounts only, and leaders refuse transfers that were sent to the wrong shard.
    #[inline]
    fn execute(&mut self, transfer: &Transfer) -> Result<(), Reason> {
        check(transfer)?;
        let from = self.index(transfer.from).ok_or(Reason::UnknownAccount)?;
        let to = self.index(transfer.to).ok_or(Reason::UnknownAccount)?;
        let (payer, payee) = (self.accounts.get(from), self.accounts.get(to));
        if self.is_locked(payer) || self.is_locked(payee) {
            return Err(Reason::LockContention);
        }
        let amount = transfer.amount.unsigned_abs();
        let debited = payer.available().checked_sub(amount).ok_or(Reason::InsufficientBalance)?;
        // All money together fits into 63 bits (B2), so this sum does not overflow.
        let credited = payee.available() + amount;
        self.set_balance(from, debited);
        self.set_balance(to, credited);
        Ok(())
    }

    /// Whether an undecided transaction keeps all others away from an account (T5).
    #[inline]
    fn is_locked(&self, account: Account) -> bool {
        account.is_held() && self.rules.excludes()
    }

    /// Tells a lack of money that undecided transactions may end from one that they cannot.
    fn reason(&self, session: &ActiveSession, transfer: &Transfer, reason: Reason) -> Reason {
        match self.index(transfer.from) {
            Some(index) if reason == Reason::InsufficientBalance => {
                self.shortage(session, index, transfer.amount.unsigned_abs())
            }
            _ => reason,
        }
    }

    /// The reason why an account cannot pay an amount that exceeds its available balance.
    fn shortage(&self, session: &ActiveSession, index: usize, amount: u64) -> Reason {
        // A block takes the holds of its session out of the bank.
        let Sums { debits, credits, .. } = self.undecided(index, session.held.iter().map(|(_, hold)| hold));
        let most = u128::from(self.accounts.get(index).available()) + u128::from(debits) + credits;
        if u128::from(amount) <= most { Reason::LockContention } else { Reason::InsufficientBalance }
    }

    /// What all undecided transactions do to an account. `taken_out` are the holds of single
    /// transfers that are not in the bank at the moment.
    fn undecided<'a>(&'a self, index: usize, taken_out: impl Iterator<Item = &'a Hold>) -> Sums {
        if !self.accounts.get(index).is_held() {
            return Sums::default();
        }
        let singles = self.holds.singles().map(|(_, hold)| hold).chain(taken_out).filter_map(|hold| {
            let (_, index) = self.own_account(&hold.transfer)?;
            Some((index, self.change(&hold.transfer)))
        });
        self.held.sums(index, singles)
    }

    /// Votes on a transfer across shards. A YES holds the account of this shard until the outcome
    /// is applied (T1, T5).
    fn prepare(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        participants: [ShardId; 2],
        other_accounts: &RangeInclusive<u64>,
        transfer: Transfer,
        effects: &mut Effects,
    ) -> Status {
        if let Some(status) = existing_answer(session, txn, true) {
            let is_other = |hold: &Hold| hold.transfer != transfer;
            let taken = status == Status::Yes && session.held.get(txn.id.seq, &mut 0).is_none_or(is_other);
            // T2: two clients have a session with the same number.
            return if taken { Status::Aborted(Reason::IdReused) } else { self.refusal(status) };
        }
        match self.holdable(&transfer, participants, other_accounts) {
            Ok(index) => {
                self.record(session, txn, Register::Yes);
                self.hold_change(index, self.change(&transfer), Holder::Single);
                self.add_hold(session, txn.id, Hold { transfer, participants, named: txn.name.is_some() });
                Range::extend(&mut effects.prepared, txn.id);
                Status::Yes
            }
            Err(reason) => {
                let reason = self.reason(session, &transfer, reason);
                self.abort(session, txn, reason, effects)
            }
        }
    }

    /// The index of the account that a YES would hold, if this shard may vote YES. The checks are
    /// those of [`validate`] in the same order, and the other account has to belong to the other
    /// participant.
    fn holdable(
        &self,
        transfer: &Transfer,
        participants: [ShardId; 2],
        other_accounts: &RangeInclusive<u64>,
    ) -> Result<usize, Reason> {
        check(transfer)?;
        let (account, index) = self.own_account(transfer).ok_or(Reason::UnknownAccount)?;
        let other = if account == transfer.from { transfer.to } else { transfer.from };
        if !other_accounts.contains(&other.0) && !self.is_later_account_of(other, participants) {
            return Err(Reason::UnknownAccount);
        }
        let own = self.accounts.get(index);
        if self.is_locked(own) {
            return Err(Reason::LockContention);
        }
        if account == transfer.from && own.available() < transfer.amount.unsigned_abs() {
            return Err(Reason::InsufficientBalance);
        }
        Ok(index)
    }

    /// Holds an account for an undecided YES. A debit leaves the available balance, so that nothing
    /// else can spend the money.
    #[inline]
    fn hold_change(&mut self, index: usize, change: Change, holder: Holder) {
        let Change { is_debit, amount } = change;
        let account = self.accounts.get(index);
        self.held.add(index, account.is_held(), change, holder);
        self.accounts.set_held(index, true);
        if is_debit && self.rules.reserves() {
            let available = account.available();
            self.set_balance(index, available.checked_sub(amount).expect("B1: the vote needs the money"));
        }
    }

    /// What a transfer across shards does to the account of this shard.
    fn change(&self, transfer: &Transfer) -> Change {
        Change { is_debit: self.index(transfer.from).is_some(), amount: transfer.amount.unsigned_abs() }
    }

    /// Applies the decision on a prepared transaction.
    fn outcome(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        commit: bool,
        effects: &mut Effects,
    ) -> Status {
        match (existing_answer(session, txn, false), commit) {
            (None, false) => {
                self.record(session, txn, Register::No(Reason::NoQuorum));
                effects.aborted.push(None);
                Status::Done
            }
            (Some(Status::Yes), _) => {
                self.settle(session, txn, commit, effects);
                if !commit {
                    effects.aborted.push(None);
                }
                Status::Done
            }
            (Some(Status::YesCommitted), true)
            | (Some(Status::YesAborted), false)
            | (Some(Status::Aborted(_) | Status::Closed | Status::Keyed(_)), false) => Status::Done,
            (Some(status @ (Status::Finished | Status::Expired | Status::Busy)), _) => status,
            // T2: no commit without this shard's YES, and no second, different decision.
            (None, true) | (Some(_), _) => Status::Invalid,
        }
    }

    /// Applies the decision on a transaction with an undecided YES.
    fn settle(&mut self, session: &mut ActiveSession, txn: TxnRef, commit: bool, effects: &mut Effects) {
        let Some(Hold { transfer, .. }) = self.remove_hold(session, txn.id) else {
            return self.settle_bundle(session, txn, commit, effects);
        };
        let (_, index) = self.own_account(&transfer).expect("T5: a hold names an account of this shard");
        self.release_change(index, self.change(&transfer), Holder::Single, commit);
        if commit {
            effects.block_commits.add_cross_shard(txn.index, transfer);
        }
        self.record(session, txn, if commit { Register::YesCommitted } else { Register::YesAborted });
        Range::extend(&mut effects.settled, txn.id);
    }

    /// Ends the hold of an undecided YES on one account, and moves the money if the transaction
    /// commits.
    #[inline]
    fn release_change(&mut self, index: usize, change: Change, holder: Holder, commit: bool) {
        let Change { is_debit, amount } = change;
        let account = self.accounts.get(index);
        assert!(account.is_held(), "T5: an undecided YES holds its account");
        if self.held.remove(index, change, holder) {
            self.accounts.set_held(index, false);
        }
        let available = account.available();
        match (is_debit, commit) {
            (false, true) => self.set_balance(index, available + amount),
            (false, false) => {}
            // The prepare has taken the money already, and only an abort returns it.
            (true, _) if self.rules.reserves() => {
                if !commit {
                    self.set_balance(index, available + amount);
                }
            }
            (true, true) => {
                self.set_balance(index, available.checked_sub(amount).expect("B1: the lock kept the money"));
            }
            (true, false) => {}
        }
    }

    /// Returns the vote on a transaction, and votes NO if there is none yet (T4).
    fn fence(&mut self, session: &mut ActiveSession, txn: TxnRef, effects: &mut Effects) -> Status {
        existing_answer(session, txn, false)
            .unwrap_or_else(|| self.abort(session, txn, Reason::NoQuorum, effects))
    }

    /// Tells a client whether its transfer may succeed under another id.
    fn refusal(&self, status: Status) -> Status {
        let may_succeed = status == Status::Aborted(Reason::LockContention) && !self.rules.excludes();
        if may_succeed { Status::Contended } else { status }
    }

    fn abort(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        reason: Reason,
        effects: &mut Effects,
    ) -> Status {
        self.record(session, txn, Register::No(reason));
        effects.aborted.push(Some(reason));
        self.refusal(Status::Aborted(reason))
    }

    /// The first accounts of the other participant. The range is empty if this shard does not take
    /// part.
    fn other_accounts(&self, participants: [ShardId; 2]) -> RangeInclusive<u64> {
        match participants {
            [a, b] if a == self.shard && b.0 <= self.topology.clusters => self.topology.accounts_of(b),
            [a, b] if b == self.shard => self.topology.accounts_of(a),
            _ => RangeInclusive::new(1, 0),
        }
    }

    /// The account of a cross-shard transfer that belongs to this shard, and its index.
    #[inline]
    fn own_account(&self, transfer: &Transfer) -> Option<(AccountId, usize)> {
        [transfer.from, transfer.to].into_iter().find_map(|a| Some((a, self.index(a)?)))
    }

    #[inline]
    fn index(&self, account: AccountId) -> Option<usize> {
        let index = account.0.checked_sub(self.first_account)? as usize;
        if index < self.first_count {
            Some(index)
        } else if account.0 <= self.topology.accounts {
            None
        } else {
            self.later_index(account)
        }
    }
}

/// The transactions of a block, in order.
fn txn_refs<'a>(command: &'a Command<'_>, range: Range) -> impl Iterator<Item = TxnRef> + 'a {
    let txn = move |(index, seq)| TxnRef { index, id: range.id(seq), name: command.name(index) };
    range.seqs().enumerate().map(txn)
}
