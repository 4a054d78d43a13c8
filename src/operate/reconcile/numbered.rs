//! Finds the transactions of numbered accounts that a shard lacks, and completes or undoes them
//! (R3).
//!
//! Only the paying shard knows the idempotency key of such a transaction. If that shard lacks the
//! transaction, a client that retries the request would pay again. The transaction is therefore
//! completed if all payers have paid, and is otherwise undone, which frees its key. A shard has
//! only the transfers that concern it, so a transaction with several transfers is also undone
//! unless its hash shows that none of them is lost.

use std::collections::{BTreeMap, BTreeSet};

use super::item::{RecoveryItem, describe};
use crate::bank::command::{self, Command, Intent, hash_contents};
use crate::bank::numbered::commit_list::WithFingerprint;
use crate::bank::numbered::keys::hash_key;
use crate::bank::{Bank, Fingerprint, StoppedShards, TxnLock, TxnStatus};
use crate::base::config::{AccountMap, Topology};
use crate::base::types::{AccountId, Session, ShardId, Transfer, TxnId, Value};
use crate::base::vec_map::VecMap;

/// Identifies a transaction. The id alone is not enough: a client may have given one id to several
/// transactions, whose fingerprints then differ.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FingerprintedId {
    id: TxnId,
    /// The fingerprint that tells transactions with the same id apart, if this one has any.
    name: Option<Fingerprint>,
}

/// The state, in one shard, of a transaction that another shard has committed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SideState {
    Applied,
    Locked,
    Lost,
}

fn side(bank: &Bank, shard: ShardId, FingerprintedId { id, name }: FingerprintedId) -> SideState {
    // An issuer reports a session that it has never opened as expired, so ignore that status.
    let is_unopened = id.session.shard() == shard && !bank.sessions().has_opened(id.session);
    match bank.sessions().status(id).filter(|_| !is_unopened) {
        // A vote that was never decided may be for a different transaction with the same id.
        Some(TxnStatus::Yes | TxnStatus::YesCommitted) if bank.sessions().fingerprint(id) != name => {
            SideState::Lost
        }
        Some(TxnStatus::YesCommitted | TxnStatus::Finished | TxnStatus::Expired) => SideState::Applied,
        Some(TxnStatus::Yes) => SideState::Locked,
        _ => SideState::Lost,
    }
}

fn have_applied(banks: &[Bank], txn: FingerprintedId, mut shards: impl Iterator<Item = ShardId>) -> bool {
    shards.all(|shard| side(&banks[shard.index()], shard, txn) == SideState::Applied)
}

/// The transfers that each shard knows of one transaction.
type TransfersByShard = VecMap<ShardId, Vec<Transfer>>;

/// Whether the numbered accounts of a shard have changed since the bank was created. The clock of
/// its keys runs only while there are keys, so it also reveals keys that have been forgotten.
pub(super) fn are_used(topology: &Topology, bank: &Bank) -> bool {
    !bank.keys().table.is_empty()
        || bank.keys().clock().ticks > 0
        || bank.balances().accounts().iter().any(|account| account.available() != topology.initial_balance)
}

/// The request for one shard's vote on a transaction that has a key or several transfers.
#[derive(PartialEq, Eq)]
struct LoggedPrepare {
    shard: ShardId,
    transfers: Vec<Transfer>,
    participants: Vec<ShardId>,
    /// The hash of the idempotency key, if this shard remembers the key.
    key: Option<u128>,
    /// Whether the transaction spends a reservation under that key.
    is_post: bool,
    /// Whether `transfers` are known to be all transfers of the transaction.
    has_all_transfers: bool,
}

/// The transactions that some shard has not applied, with the transfers that each shard knows.
pub(super) struct NumberedEvidence {
    account_map: AccountMap,
    transactions: BTreeMap<FingerprintedId, TransfersByShard>,
    prepares: BTreeMap<FingerprintedId, Vec<LoggedPrepare>>,
    /// Whether any log has a committed transaction.
    pub has_commits: bool,
}

/// The changes to numbered accounts that make the shards consistent.
#[derive(Default)]
pub(super) struct NumberedChanges {
    /// The locks to end, as (shard, transaction, whether it commits).
    locks: Vec<(ShardId, TxnId, bool)>,
    balances: BTreeMap<AccountId, i128>,
    /// The sessions to expire, because their registers no longer show the outcome of some
    /// transaction.
    sessions: BTreeSet<Session>,
    /// The keys of the transactions that are undone.
    keys: Vec<(ShardId, u128)>,
}

impl NumberedEvidence {
    pub(super) fn new(account_map: AccountMap) -> NumberedEvidence {
        NumberedEvidence {
            account_map,
            transactions: BTreeMap::new(),
            prepares: BTreeMap::new(),
            has_commits: false,
        }
    }

    /// Records the prepares in one slot of a shard's log. This must happen before the transactions
    /// that commit in that slot are added.
    fn add_prepares(&mut self, banks: &[Bank], shard: ShardId, value: &Value) {
        for block in command::blocks(&value.0).flatten() {
            let Command::Transaction { id, transaction, fingerprint } = block else { continue };
            let txn = FingerprintedId { id, name: fingerprint };
            if have_applied(banks, txn, transaction.participants().filter(|other| *other != shard)) {
                continue;
            }
            let transfers: Vec<Transfer> = transaction.transfers().collect();
            let has_all_transfers = fingerprint == Some(Fingerprint::of(&transfers))
                || transaction.key.is_some_and(|key| key.contents == hash_contents(&transfers));
            let key = transaction.key.map(|key| hash_key(key.account, key.text));
            let prepare = LoggedPrepare {
                shard,
                transfers,
                participants: transaction.participants().collect(),
                key,
                is_post: transaction.key.is_some_and(|key| key.intent == Intent::Post),
                has_all_transfers,
            };
            let known = self.prepares.entry(txn).or_default();
            if !known.contains(&prepare) {
                known.push(prepare);
            }
        }
    }

    /// Returns the prepare with which `shard` received `transfers`.
    fn find_prepare(
        &self,
        txn: FingerprintedId,
        shard: ShardId,
        transfers: &[Transfer],
    ) -> Option<&LoggedPrepare> {
        self.prepares
            .get(&txn)?
            .iter()
            .find(|prepare| prepare.shard == shard && prepare.transfers == transfers)
    }

    /// Returns the participants that are known to `shard`, which has `transfers`.
    fn participants(&self, txn: FingerprintedId, shard: ShardId, transfers: &[Transfer]) -> Vec<ShardId> {
        match self.find_prepare(txn, shard, transfers) {
            Some(prepare) => prepare.participants.clone(),
            None => transfers
                .iter()
                .flat_map(|one| [one.from, one.to])
                .filter_map(|account| self.account_map.home_of(account))
                .collect(),
        }
    }

    /// Adds consecutive slots of a shard's log, and the transactions that commit in them.
    pub(super) fn add(
        &mut self,
        banks: &[Bank],
        shard: ShardId,
        values: &[Value],
        committed: &[WithFingerprint],
    ) {
        for value in values {
            self.add_prepares(banks, shard, value);
        }
        self.has_commits |= !committed.is_empty();
        for in_shard in committed.chunk_by(|(one, _), (next, _)| one.id == next.id) {
            let (first, name) = in_shard[0];
            let txn = FingerprintedId { id: first.id, name };
            let transfers: Vec<Transfer> = in_shard.iter().map(|(one, _)| one.transfer).collect();
            let others =
                self.participants(txn, shard, &transfers).into_iter().filter(|other| *other != shard);
            if !have_applied(banks, txn, others) {
                self.transactions.entry(txn).or_default().insert(shard, transfers);
            }
        }
    }

    /// Decides whether to complete or undo each transaction. `banks` must not have been turned into
    /// a new bank yet, because that would hide which sessions they never opened.
    pub(super) fn plan_changes(mut self, banks: &[Bank], items: &mut Vec<RecoveryItem>) -> NumberedChanges {
        let mut changes = NumberedChanges::default();
        for (txn, mut known) in std::mem::take(&mut self.transactions) {
            let sides = self.follow_locks(banks, txn, &mut known);
            let side_of = |account| self.account_map.home_of(account).map(|home| sides[&home]);
            // Both shards of a transfer may list it, so take it only once, preferably from the
            // payer's shard.
            let listed =
                known.iter().flat_map(|(shard, transfers)| transfers.iter().map(move |one| (*shard, *one)));
            let is_first = |(shard, one): &(ShardId, Transfer)| {
                self.account_map
                    .home_of(one.from)
                    .is_some_and(|payer| payer == *shard || !known.contains_key(&payer))
            };
            let transfers: Vec<Transfer> = listed.filter(is_first).map(|(_, one)| one).collect();
            let prepares =
                || known.iter().filter_map(|(shard, in_shard)| self.find_prepare(txn, *shard, in_shard));
            let is_lost = sides.values().any(|side| *side == SideState::Lost);
            let has_all_transfers =
                prepares().next().is_none() || prepares().any(|prepare| prepare.has_all_transfers);
            let have_paid = transfers.iter().all(|one| side_of(one.from) != Some(SideState::Lost));
            let completes = !is_lost || has_all_transfers && have_paid;
            let undone =
                || prepares().filter(|prepare| !completes && sides[&prepare.shard] == SideState::Applied);
            let needs_hold = undone().any(|prepare| prepare.is_post);
            changes.keys.extend(undone().filter_map(|prepare| Some((prepare.shard, prepare.key?))));
            let (changed, sign) = if completes { (SideState::Lost, 1) } else { (SideState::Applied, -1) };
            for one in &transfers {
                for (account, change) in [(one.from, -one.amount), (one.to, one.amount)] {
                    if side_of(account) == Some(changed) {
                        *changes.balances.entry(account).or_default() += sign * i128::from(change);
                    }
                }
            }
            if is_lost {
                changes.sessions.insert(txn.id.session);
            }
            for (shard, side) in sides {
                let text = || describe(txn.id, &transfers);
                match side {
                    SideState::Locked => changes.locks.push((shard, txn.id, completes)),
                    SideState::Lost if completes => items.push(RecoveryItem::Completed(shard, text())),
                    SideState::Lost => items.push(RecoveryItem::Undone { shard, what: text(), needs_hold }),
                    SideState::Applied => {}
                }
            }
        }
        changes
    }

    /// Adds the transfers in the transaction's locks to `known`; they may involve further shards.
    /// Returns the state of the transaction in every shard that is involved.
    fn follow_locks(
        &self,
        banks: &[Bank],
        txn: FingerprintedId,
        known: &mut TransfersByShard,
    ) -> VecMap<ShardId, SideState> {
        let mut sides: VecMap<_, _> = known.keys().map(|shard| (*shard, SideState::Applied)).collect();
        for (shard, bank) in (1..).map(ShardId).zip(banks) {
            let is_same = |lock: &TxnLock<'_>| {
                let has_applied = |other: &ShardId| sides.get(other) == Some(&SideState::Applied);
                lock.fingerprint() == txn.name && lock.participants().iter().any(has_applied)
            };
            if let Some(lock) = bank.locks().get(&txn.id).filter(is_same) {
                sides.insert(shard, SideState::Locked);
                known.insert(shard, lock.transfers().to_vec());
            }
        }
        while let Some(shard) = known
            .iter()
            .flat_map(|(shard, in_shard)| self.participants(txn, *shard, in_shard))
            .find(|home| !sides.contains_key(home))
        {
            let bank = &banks[shard.index()];
            sides.insert(shard, side(bank, shard, txn));
            let lock = bank.locks().get(&txn.id).filter(|lock| lock.fingerprint() == txn.name);
            known.extend(lock.map(|lock| (shard, lock.transfers().to_vec())));
        }
        sides
    }
}

impl NumberedChanges {
    pub(super) fn end_locks(&self, shards: &mut StoppedShards<'_>) {
        for (shard, id, commits) in &self.locks {
            shards.end_lock(*shard, *id, *commits, None);
        }
    }

    /// Applies the changes, and reports the accounts that have already spent the money that they
    /// should return.
    pub(super) fn apply(self, shards: &mut StoppedShards<'_>, items: &mut Vec<RecoveryItem>) {
        for session in self.sessions {
            shards.expire(session);
        }
        for (shard, key) in self.keys {
            shards.free_key(shard, key);
        }
        for (account, change) in self.balances {
            let owed = shards.change_balance(account, change) - change;
            if owed > 0 {
                items.push(RecoveryItem::Owes(account, owed));
            }
        }
    }
}
