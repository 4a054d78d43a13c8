//! Finds the transactions of numbered accounts that a shard lacks, and settles them (R3).
//!
//! Only the paying shard knows the key of such a transaction. If that shard lacks it, a client that
//! repeats the request would pay again. So it is completed if all payers have paid, and otherwise
//! undone, which frees its key. A shard has only the transfers that concern it, so a list is also
//! undone unless its hash shows that none of them is lost.

use std::collections::{BTreeMap, BTreeSet};

use super::item::{Item, describe};
use crate::bank::command::{self, Command};
use crate::bank::numbered::keys::{hash_contents, hash_key};
use crate::bank::numbered::reservations::Intent;
use crate::bank::{Bank, Committed, Fingerprint, Lock, Status, StoppedShards};
use crate::config::{Placement, Topology};
use crate::types::{AccountId, Session, ShardId, Transfer, TxnId, Value};

/// How far a shard has got with a transaction that another one has committed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Applied,
    Locked,
    Lost,
}

/// The side of `shard` in the transaction that `source` has under this id.
fn side(banks: &[Bank], shard: ShardId, source: ShardId, id: TxnId) -> Side {
    let bank = &banks[shard.index()];
    // A vote that was never decided may be for another transaction with the same id.
    let names = bank.sessions().name(id).zip(banks[source.index()].sessions().name(id));
    let is_another = names.is_some_and(|(own, wanted)| own != wanted)
        || bank.locks().get(&id).is_some_and(|lock| !lock.participants().contains(&source));
    // An issuer takes a session that it has never opened for an expired one.
    let is_unopened = id.session.shard() == shard && !bank.sessions().has_opened(id.session);
    match bank.sessions().status(id).filter(|_| !is_unopened && !is_another) {
        Some(Status::YesCommitted | Status::Finished | Status::Expired) => Side::Applied,
        Some(Status::Yes) => Side::Locked,
        _ => Side::Lost,
    }
}

fn others_have_applied(
    banks: &[Bank],
    source: ShardId,
    id: TxnId,
    mut shards: impl Iterator<Item = ShardId>,
) -> bool {
    shards.all(|shard| shard == source || side(banks, shard, source, id) == Side::Applied)
}

/// The transfers that each shard knows under one id.
type Known = BTreeMap<ShardId, Vec<Transfer>>;

/// Separates transactions to which a client gave one id, and which committed in different shards.
/// They stay together if a shard has forgotten which one it has.
fn tell_apart(banks: &[Bank], id: TxnId, mut known: Known) -> impl Iterator<Item = (TxnId, Known)> {
    let name = move |shard: &ShardId| banks[shard.index()].sessions().name(id);
    let is_certain = known.keys().all(|shard| name(shard).is_some());
    std::iter::from_fn(move || {
        let first = name(known.keys().next()?);
        let (same, others) = std::mem::take(&mut known)
            .into_iter()
            .partition(|(shard, _)| !is_certain || name(shard) == first);
        known = others;
        Some((id, same))
    })
}

/// Whether the numbered accounts of a shard are no longer as they were founded. The clock of its
/// keys runs only while it has some, so it shows those that are forgotten.
pub(super) fn are_used(topology: &Topology, bank: &Bank) -> bool {
    !bank.keys().table.is_empty()
        || bank.keys().clock().ticks > 0
        || bank.balances().accounts().iter().any(|account| account.available() != topology.initial_balance)
}

/// The request for one shard's vote on a transaction that has a key or several transfers.
#[derive(PartialEq, Eq)]
struct Prepare {
    shard: ShardId,
    transfers: Vec<Transfer>,
    participants: Vec<ShardId>,
    /// The hash of the key, if the shard remembers that.
    key: Option<u128>,
    /// Whether it spends a reservation under that key.
    is_post: bool,
    /// Whether these are certainly all transfers of the transaction.
    is_whole: bool,
}

/// The transactions that some shard has not applied, with the transfers that each shard knows.
pub(super) struct Evidence {
    placement: Placement,
    transactions: BTreeMap<TxnId, Known>,
    /// A client may have given one id to several transactions.
    prepares: BTreeMap<TxnId, Vec<Prepare>>,
    /// Whether any log has a committed transaction.
    pub has_commits: bool,
}

/// The changes that make the shards fit.
#[derive(Default)]
pub(super) struct Changes {
    /// Each with whether it commits.
    locks: Vec<(ShardId, TxnId, bool)>,
    balances: BTreeMap<AccountId, i128>,
    /// The sessions whose registers no longer tell the outcome of some transaction.
    sessions: BTreeSet<Session>,
    /// The keys of the transactions that are undone.
    keys: Vec<(ShardId, u128)>,
}

impl Evidence {
    pub(super) fn new(placement: Placement) -> Evidence {
        Evidence { placement, transactions: BTreeMap::new(), prepares: BTreeMap::new(), has_commits: false }
    }

    /// Looks at a slot in the log of a shard, before the transactions that commit in it.
    pub(super) fn add_prepares(&mut self, banks: &[Bank], shard: ShardId, value: &Value) {
        for block in command::blocks(&value.0).flatten() {
            let Command::Transaction { id, transaction, name } = block else { continue };
            if others_have_applied(banks, shard, id, transaction.participants()) {
                continue;
            }
            let transfers: Vec<Transfer> = transaction.transfers().collect();
            let is_whole = name == Some(Fingerprint::of(&transfers))
                || transaction.key.is_some_and(|key| key.contents == hash_contents(&transfers));
            let key = transaction.key.map(|key| hash_key(key.account, key.text));
            let prepare = Prepare {
                shard,
                transfers,
                participants: transaction.participants().collect(),
                key,
                is_post: transaction.key.is_some_and(|key| key.intent == Intent::Post),
                is_whole,
            };
            let known = self.prepares.entry(id).or_default();
            if !known.contains(&prepare) {
                known.push(prepare);
            }
        }
    }

    /// The request with which a shard got these transfers.
    fn prepare(&self, id: TxnId, shard: ShardId, transfers: &[Transfer]) -> Option<&Prepare> {
        self.prepares
            .get(&id)?
            .iter()
            .find(|prepare| prepare.shard == shard && prepare.transfers == transfers)
    }

    /// The participants that a shard with these transfers knows of.
    fn participants(&self, id: TxnId, shard: ShardId, transfers: &[Transfer]) -> Vec<ShardId> {
        match self.prepare(id, shard, transfers) {
            Some(prepare) => prepare.participants.clone(),
            None => transfers
                .iter()
                .flat_map(|one| [one.from, one.to])
                .filter_map(|account| self.placement.home_of(account))
                .collect(),
        }
    }

    /// Looks at consecutive transactions in the log of a shard.
    pub(super) fn add(&mut self, banks: &[Bank], shard: ShardId, committed: &[Committed]) {
        self.has_commits |= !committed.is_empty();
        for own in committed.chunk_by(|one, next| one.id == next.id) {
            let id = own[0].id;
            let transfers: Vec<Transfer> = own.iter().map(|one| one.transfer).collect();
            if !others_have_applied(banks, shard, id, self.participants(id, shard, &transfers).into_iter()) {
                self.transactions.entry(id).or_default().insert(shard, transfers);
            }
        }
    }

    /// Decides about each transaction. The banks must not have begun anew, which would hide the
    /// sessions that they never opened.
    pub(super) fn judge(mut self, banks: &[Bank], items: &mut Vec<Item>) -> Changes {
        let mut changes = Changes::default();
        let all = std::mem::take(&mut self.transactions).into_iter();
        for (id, mut known) in all.flat_map(|(id, known)| tell_apart(banks, id, known)) {
            let sides = self.follow_locks(banks, id, &mut known);
            let side_of = |account| self.placement.home_of(account).map(|home| sides[&home]);
            // Both shards of a transfer may list it.
            let listed =
                known.iter().flat_map(|(shard, transfers)| transfers.iter().map(move |one| (*shard, *one)));
            let is_first = |(shard, one): &(ShardId, Transfer)| {
                self.placement
                    .home_of(one.from)
                    .is_some_and(|payer| payer == *shard || !known.contains_key(&payer))
            };
            let transfers: Vec<Transfer> = listed.filter(is_first).map(|(_, one)| one).collect();
            let prepares = || known.iter().filter_map(|(shard, own)| self.prepare(id, *shard, own));
            let is_lost = sides.values().any(|side| *side == Side::Lost);
            let is_whole = prepares().next().is_none() || prepares().any(|prepare| prepare.is_whole);
            let have_paid = transfers.iter().all(|one| side_of(one.from) != Some(Side::Lost));
            let completes = !is_lost || is_whole && have_paid;
            let undone = || prepares().filter(|prepare| !completes && sides[&prepare.shard] == Side::Applied);
            let needs_hold = undone().any(|prepare| prepare.is_post);
            changes.keys.extend(undone().filter_map(|prepare| Some((prepare.shard, prepare.key?))));
            let (changed, sign) = if completes { (Side::Lost, 1) } else { (Side::Applied, -1) };
            for one in &transfers {
                for (account, change) in [(one.from, -one.amount), (one.to, one.amount)] {
                    if side_of(account) == Some(changed) {
                        *changes.balances.entry(account).or_default() += sign * i128::from(change);
                    }
                }
            }
            changes.sessions.extend(is_lost.then_some(id.session));
            for (shard, side) in sides {
                let text = || describe(id, &transfers);
                match side {
                    Side::Locked => changes.locks.push((shard, id, completes)),
                    Side::Lost if completes => items.push(Item::Completed(shard, text())),
                    Side::Lost => items.push(Item::Undone { shard, what: text(), needs_hold }),
                    Side::Applied => {}
                }
            }
        }
        changes
    }

    /// Adds the transfers in the locks of a transaction, which may name further shards. Returns the
    /// sides of all shards that are named.
    fn follow_locks(&self, banks: &[Bank], id: TxnId, known: &mut Known) -> BTreeMap<ShardId, Side> {
        let mut sides: BTreeMap<_, _> = known.keys().map(|shard| (*shard, Side::Applied)).collect();
        for (shard, bank) in (1..).map(ShardId).zip(banks) {
            // A client may have given the same id to another transaction.
            let is_same = |lock: &&Lock| {
                let has_applied = |other: &&ShardId| sides.get(other) == Some(&Side::Applied);
                let mut applied = lock.participants().iter().filter(has_applied);
                applied.any(|other| banks[other.index()].sessions().name(id) == lock.name())
            };
            if let Some(lock) = bank.locks().get(&id).filter(is_same) {
                sides.insert(shard, Side::Locked);
                known.insert(shard, lock.transfers().to_vec());
            }
        }
        while let Some((source, shard)) = known.iter().find_map(|(source, own)| {
            let mut participants = self.participants(id, *source, own).into_iter();
            Some((*source, participants.find(|home| !sides.contains_key(home))?))
        }) {
            let side = side(banks, shard, source, id);
            sides.insert(shard, side);
            let lock = banks[shard.index()].locks().get(&id).filter(|_| side == Side::Locked);
            known.extend(lock.map(|lock| (shard, lock.transfers().to_vec())));
        }
        sides
    }
}

impl Changes {
    pub(super) fn end_locks(&self, shards: &mut StoppedShards<'_>) {
        self.locks.iter().for_each(|(shard, id, commits)| shards.end_lock(*shard, *id, *commits, None));
    }

    /// Makes the changes, and names the accounts that have spent the money which they should
    /// return.
    pub(super) fn make(self, shards: &mut StoppedShards<'_>, items: &mut Vec<Item>) {
        self.sessions.into_iter().for_each(|session| shards.expire(session));
        self.keys.into_iter().for_each(|(shard, key)| shards.free_key(shard, key));
        for (account, change) in self.balances {
            let owed = shards.change_balance(account, change) - change;
            items.extend((owed > 0).then_some(Item::Owes(account, owed)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::Effects;
    use crate::bank::command::{Range, with_client_id};
    use crate::bank::reconcile::{Reconciliation, Survivor};

    const TOPOLOGY: Topology =
        Topology { clusters: 3, servers_per_cluster: 1, accounts: 6, initial_balance: 10 };

    fn apply(bank: &mut Bank, put: impl FnOnce(&mut Vec<u8>)) -> Vec<Committed> {
        let (mut bytes, mut effects) = (Vec::new(), Effects::default());
        put(&mut bytes);
        let (slot, value) = (bank.applied().next(), Value::from_slice(&bytes));
        bank.apply(slot, &value, &mut effects);
        effects.committed(slot, &value)
    }

    #[test]
    fn the_lock_of_another_transfer_with_the_same_id_is_no_side() {
        let [d1, d2, d3] = [1, 2, 3].map(ShardId);
        let transfer = |from, to| Transfer { from: AccountId(from), to: AccountId(to), amount: 4 };
        let range = Range { session: Session::new(d1, 1), first: 1, count: 1 };
        let paid = transfer(1, 5);
        for (rival, payer, mark) in
            [(transfer(2, 6), d1, 1), (transfer(3, 6), d2, 1), (transfer(3, 6), d2, 2)]
        {
            let mut banks = [d1, d2, d3].map(|shard| Bank::new(TOPOLOGY, shard));
            apply(&mut banks[0], with_client_id::put_open);
            apply(&mut banks[0], |out| with_client_id::put_prepare(out, range, [d1, d3], &[paid]));
            let committed =
                apply(&mut banks[0], |out| with_client_id::put_outcome(out, range, &[1], &[paid.into()]));
            apply(&mut banks[0], |out| command::put_mark(out, range.session, mark));
            apply(&mut banks[2], |out| with_client_id::put_prepare(out, range, [payer, d3], &[rival]));
            let survivors = banks.map(|bank| Survivor { bank, is_whole: false });
            let mut reconciliation = Reconciliation::new(TOPOLOGY, survivors.into());
            reconciliation.add_slots(d1, &[], &committed);
            let banks = reconciliation.finish(1, &[]).expect("shards that fit").banks;
            let accounts = banks.iter().flat_map(|bank| bank.balances().accounts().iter());
            let balances: Vec<u64> = accounts.map(|account| account.available()).collect();
            assert_eq!(balances, [6, 10, 10, 10, 14, 10], "{rival:?}");
        }
    }
}
