//! Changes all shards of a stopped bank, for `bank restore` and `bank recover`.
//!
//! A *side* is one shard's part of a transaction. A *lost side* is one that its shard has lost,
//! while another shard has kept the transaction (R2).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Bank, SlotEffects};
use crate::bank::command::{self, LedgerEntry, TxnRange};
use crate::bank::named::{CopyFault, EventBuffer, JournalEvent, Ledger, LostSideError};
use crate::bank::{BlockResult, Fingerprint, TxnLock, TxnStatus, VoteNote};
use crate::base::config::rules::SERVING_LEVEL;
use crate::base::config::{Lineup, Rules};
use crate::base::types::records::Records;
use crate::base::types::{AccountId, Session, ShardId, Slot, TxnId, Value};
use crate::ledger::{Account, Stamp};

/// The states of all shards in order, and the encoded events that have been added to the journal of
/// each.
pub(crate) struct StoppedShards<'a> {
    pub(super) banks: &'a mut [Bank],
    pub(super) events: &'a mut [Vec<u8>],
    /// The slots that have been applied here, in order.
    pub(super) slots: Vec<(ShardId, Value)>,
}

impl<'a> StoppedShards<'a> {
    pub(crate) fn new(banks: &'a mut [Bank], events: &'a mut [Vec<u8>]) -> StoppedShards<'a> {
        StoppedShards { banks, events, slots: Vec::new() }
    }

    pub(crate) fn banks(&self) -> &[Bank] {
        self.banks
    }

    /// Applies a slot to `shard` that consists of the one block that `put` encodes.
    fn apply(&mut self, shard: ShardId, put: impl FnOnce(&mut Vec<u8>)) -> BlockResult {
        let bank = &mut self.banks[shard.index()];
        let mut bytes = Vec::new();
        let mut effects = SlotEffects::default();
        put(&mut bytes);
        let value = Value(bytes.into());
        bank.apply(bank.applied.next(), &value, &mut effects);
        self.slots.push((shard, value));
        self.events[shard.index()].extend_from_slice(effects.events.bytes());
        effects.results.remove(0)
    }

    /// Finishes every transaction that is in doubt in any shard. It applies a fence in each
    /// participant, which returns the vote or writes NO, and then applies the outcome.
    pub(crate) fn finish_in_doubt(&mut self) {
        // A client may have used one id for two transfers, each in doubt in a different shard. A
        // transfer that is in doubt in both of its shards is finished twice, which changes nothing.
        type UnfinishedTxn = (TxnId, Vec<ShardId>, Option<Fingerprint>);
        let doubt = |(id, lock): (TxnId, TxnLock<'_>)| (id, lock.participants().to_vec(), lock.fingerprint());
        let in_doubt: Vec<UnfinishedTxn> =
            self.banks.iter().flat_map(|bank| bank.participant.locks.iter().map(doubt)).collect();
        for (id, mut participants, fingerprint) in in_doubt {
            // A participant without a state here is a cluster that has not joined yet. It has no
            // accounts, and so has not voted YES.
            let required = participants.len();
            participants.retain(|shard| shard.index() < self.banks.len());
            let fence = |out: &mut Vec<u8>| match fingerprint {
                Some(fingerprint) => {
                    command::with_client_id::put_fence(out, TxnRange::one(id), &[fingerprint])
                }
                None => command::put_fence(out, TxnRange::one(id)),
            };
            let votes: Vec<_> = participants.iter().map(|shard| self.apply(*shard, fence)).collect();
            let commits = votes.len() == required
                && votes.iter().all(|vote| vote.has(TxnStatus::Yes) || vote.has(TxnStatus::YesCommitted));
            let stamp = votes.iter().flat_map(BlockResult::notes).flatten().filter_map(VoteNote::stamp).max();
            for shard in participants {
                self.apply(shard, |out| put_outcome(out, id, fingerprint, commits, stamp));
            }
        }
    }

    /// Commits or aborts transaction `id` in one shard, whatever the other participants have voted.
    pub(crate) fn end_lock(&mut self, shard: ShardId, id: TxnId, commits: bool, stamp: Option<Stamp>) {
        let fingerprint = self.banks[shard.index()].participant.locks.get(&id).and_then(TxnLock::fingerprint);
        self.apply(shard, |out| put_outcome(out, id, fingerprint, commits, stamp));
    }

    /// Removes a session from the shard that issued it. The session must have no locks. The other
    /// shards drop it when the new bank begins.
    pub(crate) fn expire(&mut self, session: Session) {
        for bank in self.banks.iter_mut().filter(|bank| bank.shard == session.shard()) {
            bank.participant.sessions.forget(session);
        }
    }

    /// Gives every shard the highest rules and the highest number of accounts that any shard has,
    /// and every change of the users that any shard has (U1). The rules get at least the level at
    /// which a shard serves.
    pub(crate) fn align(&mut self) {
        let rules =
            self.banks.iter().map(Bank::rules).max_by_key(|rules| rules.level).expect("a bank has a shard");
        let rules = Rules { level: rules.level.max(SERVING_LEVEL), ..rules };
        let accounts = self.banks.iter().map(Bank::total_accounts).max().unwrap_or_default();
        let mut users = Records::default();
        for bank in self.banks.iter() {
            users.merge(bank.users.records());
        }
        for shard in (1..=self.banks.len() as u16).map(ShardId) {
            if self.banks[shard.index()].participant.rules.level < rules.level {
                self.apply(shard, |out| command::put_level(out, rules, env!("CARGO_PKG_VERSION")));
            }
            if self.banks[shard.index()].total_accounts() < accounts {
                self.apply(shard, |out| command::put_grow(out, accounts));
            }
            if **self.banks[shard.index()].users.records() != users {
                self.apply(shard, |out| command::put_users(out, &users));
            }
        }
    }

    /// Adds `change` to the balance of a numbered account, but takes no more than is available.
    /// Returns the change that was made.
    pub(crate) fn change_balance(&mut self, account: AccountId, change: i128) -> i128 {
        let Some((bank, index)) = self
            .banks
            .iter_mut()
            .find_map(|bank| bank.accounts.numbered.balances.index(account).map(|index| (bank, index)))
        else {
            return 0;
        };
        let before = i128::from(bank.accounts.numbered.balances.get(index).available());
        let after = (before + change).clamp(0, i64::MAX.into());
        bank.accounts.numbered.balances.set(index, after as u64);
        bank.accounts.numbered.balances.flush();
        after - before
    }

    /// Sets whether all shards expect lost sides. While they do, their settled times do not advance
    /// beyond the times that they had at this call.
    pub(crate) fn expect_lost_sides(&mut self, expects_lost: bool) {
        for bank in self.banks.iter_mut() {
            bank.accounts.named.expect_lost_sides(expects_lost);
        }
    }

    /// Opens the accounts of a lost side that are missing in `shard`, and returns them. The
    /// openings get stamps after `earliest` for which `is_taken` is false.
    pub(crate) fn open_lost(
        &mut self,
        shard: ShardId,
        side: &LedgerEntry<'_>,
        earliest: u64,
        is_taken: impl Fn(Stamp) -> bool,
    ) -> Vec<Account> {
        self.change_ledger(shard, |ledger, events| ledger.open_lost(side, earliest, is_taken, events))
    }

    /// Blocks the idempotency key of a transaction that has survived only in part, so that every
    /// retry is refused (R4). `shard` is the key's shard. The event gets a stamp after all others.
    pub(crate) fn block_key(&mut self, shard: ShardId, partial: &LedgerEntry<'_>, memo: &str) {
        let latest = self.banks.iter().map(|bank| bank.accounts.named.time()).max().unwrap_or_default();
        self.change_ledger(shard, |ledger, events| ledger.block_key(partial, memo, latest + 1, events));
    }

    /// Frees the idempotency key of a transaction of numbered accounts that is undone (R3).
    pub(crate) fn free_key(&mut self, shard: ShardId, key: u128) {
        self.banks[shard.index()].accounts.numbered.keys.table.remove(key);
    }

    /// Applies a lost side. Returns whether it is a `POST` whose `HOLD` is lost, too.
    pub(crate) fn apply_lost_side(
        &mut self,
        shard: ShardId,
        stamp: Stamp,
        side: &LedgerEntry<'_>,
    ) -> Result<bool, LostSideError> {
        self.change_ledger(shard, |ledger, events| ledger.apply_lost_side(stamp, side, events))
    }

    fn change_ledger<T>(
        &mut self,
        shard: ShardId,
        change: impl FnOnce(&mut Ledger, &mut EventBuffer) -> T,
    ) -> T {
        let mut events = EventBuffer::default();
        let result = change(&mut self.banks[shard.index()].accounts.named, &mut events);
        self.events[shard.index()].extend_from_slice(events.bytes());
        result
    }
}

impl Bank {
    /// Forgets all readmissions, so that the original disk of every server is valid again. This is
    /// for a new bank with other servers.
    pub(crate) fn forget_replaced_disks(&mut self) {
        self.disks.clear();
    }

    /// Sets the servers of a new bank. With `None`, they are its founders.
    pub(crate) fn set_lineup(&mut self, lineup: Option<Lineup>) {
        self.lineup = lineup.map(Arc::new);
    }

    /// If the shard has no buckets, empties its ledger, which is then only a copy of its parent's.
    pub(crate) fn drop_copy(&mut self) {
        if !self.accounts.named.has_buckets() {
            self.clear_ledger();
        }
    }

    /// Empties the ledger and aborts its transactions in doubt, so that a journal can be replayed
    /// from its start.
    pub(crate) fn clear_ledger(&mut self) {
        self.abort_votes_until(u64::MAX);

        let joined = self.accounts.named.joined_clusters();
        self.accounts.named = Ledger::new(self.topology.placement(), self.shard);
        self.accounts.named.set_joined_clusters(joined);
    }

    /// Notes that the ledger has every event up to the time `settled`. A vote up to that time that
    /// still holds its lock was therefore aborted.
    pub(crate) fn settle_until(&mut self, settled: u64) {
        self.abort_votes_until(settled);

        let ledger = &mut self.accounts.named;
        ledger.set_settled(ledger.complete_until().max(settled), settled);
    }

    /// Chooses the time up to which the restore of this shard counts its history as unchanged (J5).
    /// The stamps of the new bank follow `latest`.
    pub(crate) fn set_unchanged_until(&mut self, unchanged: u64, latest: u64) {
        self.accounts.named.set_settled(unchanged, latest);
    }

    /// Raises the rules to `level`, unless they have reached it. A shard without any slot gets its
    /// rules from [`StoppedShards::align`] instead.
    pub(crate) fn raise_level(&mut self, level: u32) {
        let rules = self.rules();
        if rules.level < level && self.applied > Slot::ZERO {
            self.apply_block(|out| {
                command::put_level(out, Rules { level, ..rules }, env!("CARGO_PKG_VERSION"))
            });
        }
    }

    fn abort_votes_until(&mut self, time: u64) {
        let locks = self.participant.locks.iter().filter_map(|(id, lock)| Some((id, lock.ledger()?)));
        let ended = Vec::from_iter(locks.filter(|(_, lock)| lock.vote.nanos() <= time).map(|(id, _)| id));
        for id in ended {
            self.apply_block(|out| put_outcome(out, id, None, false, None));
        }
    }

    /// Applies a slot with one block, which must cause no event.
    fn apply_block(&mut self, put: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = Vec::new();
        put(&mut bytes);
        self.apply(self.applied.next(), &Value(bytes.into()), &mut SlotEffects::default());
    }

    /// Applies events that this shard has lost, and that a backup or a shard related to it by
    /// splits has kept (G10). Only the last event may be a cut. `bucket` is this shard's first
    /// bucket. The keys of the events before the journal position `forgotten` are removed from the
    /// state.
    pub(crate) fn apply_lost_events(
        &mut self,
        events: &[u8],
        bucket: u16,
        forgotten: u64,
    ) -> Result<(), CopyFault> {
        // The events already include the effects of these locks, so abort the locks here. The
        // recovery commits the locks that other shards hold (R2).
        for id in self.locks_ended_by(events) {
            self.apply_block(|out| put_outcome(out, id, None, false, None));
        }
        self.accounts.named.apply_lost_events(events, bucket)?;
        self.accounts.named.forget_keys(forgotten);
        Ok(())
    }

    /// Returns the transactions of named accounts that hold a lock here, but had ended by the last
    /// of `events` or could no longer commit.
    fn locks_ended_by(&self, events: &[u8]) -> Vec<TxnId> {
        let mut locks =
            self.participant.locks.iter().filter_map(|(id, lock)| Some((id, lock.ledger()?))).peekable();
        if locks.peek().is_none() {
            return Vec::new();
        }
        let settled = JournalEvent::all(events).map(|event| event.shard_settled).max().unwrap_or_default();
        let used_keys: BTreeSet<_> = JournalEvent::all(events)
            .filter_map(|event| event.entry)
            .map(|entry| (entry.account, entry.key))
            .collect();
        let ended = locks.filter(|(_, lock)| {
            let is_used = used_keys.contains(&(lock.entry().account, lock.entry().key));
            is_used || lock.vote.nanos() <= settled
        });
        ended.map(|(id, _)| id).collect()
    }
}

fn put_outcome(
    out: &mut Vec<u8>,
    id: TxnId,
    fingerprint: Option<Fingerprint>,
    commits: bool,
    stamp: Option<Stamp>,
) {
    let range = TxnRange::one(id);
    let bits = command::bits([commits]);
    match fingerprint {
        Some(fingerprint) => command::with_client_id::put_outcome(out, range, &bits, &[fingerprint]),
        None if commits && stamp.is_some() => command::put_stamped_outcome(out, range, &[stamp]),
        None => command::put_outcome(out, range, &bits),
    }
}
