//! The global checker. It sees every server and every client at once, and panics with the number of
//! a violated rule.
//!
//! For each shard, the checker keeps the only log that may exist, and a bank that applies this log.
//! After every turn of a server, it compares the server with both. It also compares each answer to
//! a client with the logs, when the answer arrives and for the rest of the run.

mod expiry;
mod growth;
mod journal;
mod keys;
mod ledger;
pub(crate) mod lineups;
mod lookups;
mod mentions;
mod raise;
mod reshard;
mod splits;
mod votes;
mod wall_time;

use std::collections::BTreeSet;

use crate::bank::command::{self, Command, ReadTarget, TxnRange};
use crate::bank::{Bank, BlockResult, Committed, Fingerprint, SlotEffects, TxnStatus, VoteNote};
use crate::base::config::{AccountMap, BucketMap, Limits, Roster, Topology};
use crate::base::types::{
    AccountId, ClientId, NodeId, Session, ShardId, Slot, Transfer, Transfers, TxnId, Value,
};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::coordinator::{Outcome, WriteOutcome};
use crate::shard::{Divergence, Shard};
use crate::sim::checks::acceptances::Acceptances;
use crate::sim::checks::checker::journal::ExpectedJournal;
use crate::sim::checks::checker::keys::KeyHistory;
use crate::sim::checks::checker::ledger::ExpectedLedger;
use crate::sim::checks::checker::lineups::DecidedStep;
use crate::sim::checks::checker::mentions::TxnHistory;
use crate::sim::checks::checker::splits::SplitHistory;
use crate::sim::checks::checker::votes::SentVotes;
use crate::sim::checks::checker::wall_time::WallTimes;
use crate::sim::checks::sessions::SessionHistory;
use crate::sim::coverage::{Coverage, Seen};
use crate::sim::serializability::ledger::AppliedEvent;
use crate::sim::world::text;

/// Identifies a transaction as its client knows it: the client's number, and the fingerprint of its
/// transfers. Without a key or a client-chosen id, only the clients of stories submit the same
/// transfers twice.
type ClientTransfer = (u32, Fingerprint);

/// Identifies a transaction in the logs: its id, and its fingerprint if a client chose the id.
/// Clients may use one id for different transfers.
type TxnKey = (TxnId, Option<Fingerprint>);

/// The log that all servers of a shard must have, and the state that follows from it.
struct ExpectedShard {
    values: Vec<Value>,
    /// The last slot that was proposed before the run, in an old log.
    last_old_slot: Slot,
    committed: Vec<Committed>,
    /// The digests after slots 0, 1, 2, …
    digests: Vec<u64>,
    bank: Bank,
    /// By account: the slot of each change, and the balance after it.
    balances: VecMap<AccountId, Vec<(Slot, u64)>>,
    ledger: ExpectedLedger,
    journal: ExpectedJournal,
    lineage: SplitHistory,
}

/// The circumstances in which a server is compared with the checker.
#[derive(Clone, Copy)]
pub(crate) struct Observed {
    /// The server was just restored from its disk.
    pub restored: bool,
    /// Everything that the server wrote is durable. This is false only if its disk has failed and
    /// it is about to die.
    pub durable: bool,
    /// The simulator has deliberately made the server's state wrong.
    pub misled: bool,
    /// The server's disk is damaged, so records may have been lost.
    pub disk_damaged: bool,
}

pub struct Checker {
    topology: Topology,
    /// The servers after all decided slots.
    roster: Roster,
    steps: Vec<DecidedStep>,
    map: BucketMap,
    pub(crate) account_map: AccountMap,
    logs: Vec<ExpectedShard>,
    /// The last slot up to which each server's log has been compared.
    compared: VecMap<NodeId, Slot>,
    pub acceptances: Acceptances,
    /// Decided slots that only servers without durable records have reported.
    unchecked: BTreeSet<(ShardId, Slot)>,
    txns: VecMap<TxnKey, TxnHistory>,
    /// Ids that clients chose.
    client_ids: BTreeSet<TxnId>,
    /// The ids of the reads that a log has answered (O6).
    logged_reads: BTreeSet<TxnId>,
    /// The logged reads that were put off, and so have left a NO in their registers.
    refused_reads: BTreeSet<TxnId>,
    /// The client-chosen ids that were submitted before the bank had all accounts of their
    /// transfers.
    premature: BTreeSet<TxnId>,
    /// The transfers of each submitted `Op::Transaction`, by its fingerprint.
    transfers_of: VecMap<Fingerprint, Transfers>,
    /// The fingerprint of the transaction to which a client's transfer belongs.
    transaction_of: VecMap<ClientTransfer, Fingerprint>,
    ids: VecMap<ClientTransfer, TxnId>,
    keys: KeyHistory,
    /// The ids that their coordinator replaced by new ones, because their session was lost.
    replaced_ids: BTreeSet<TxnId>,
    sessions: SessionHistory,
    /// Transfers that were reported as aborted before they were sent.
    never_sent: BTreeSet<ClientTransfer>,
    /// Transfers whose outcome was reported as unknown.
    unknown: BTreeSet<ClientTransfer>,
    /// The clients that have submitted a transfer twice. Their answers cannot be matched with ids,
    /// so only the search for a serial order checks them.
    pub(crate) repeating_clients: BTreeSet<u32>,
    /// The decided slot when a read or probe arrived, by server, client and request number.
    arrivals: VecMap<(NodeId, ClientId, u64), Slot>,
    sent_votes: SentVotes,
    /// Applied debits minus applied credits of all transactions between shards.
    in_transit: i128,
    /// Servers that stopped although their state was right, by the shard, the slot, and the digest
    /// that contradicted theirs.
    stopped: VecMap<(ShardId, Slot, u64), BTreeSet<NodeId>>,
    walls: WallTimes,
    /// Everything that has happened to named accounts, in the order in which it was decided.
    pub(crate) events: Vec<AppliedEvent>,
    /// The number of blocks that have raised the time of a shard for a reader.
    pub(crate) raises: u64,
    /// The clients' logical clock, which counts their invocations and final answers.
    logical_time: u64,
    /// The number of transactions that took effect in all their shards.
    pub committed: u64,
    pub coverage: Coverage,
}

impl Checker {
    pub fn new(topology: Topology, roster: Roster, limits: &Limits) -> Checker {
        let logs = roster.shards().map(|shard| {
            let bank = Bank::new(topology, shard).with_limits(limits);
            let accounts = topology.placement().first_accounts(shard).map(AccountId);
            let opened = |a| (a, vec![(Slot::ZERO, topology.initial_balance)]);
            ExpectedShard {
                values: Vec::new(),
                last_old_slot: Slot::ZERO,
                committed: Vec::new(),
                digests: vec![bank.digest()],
                bank,
                balances: accounts.map(opened).collect(),
                ledger: ExpectedLedger::default(),
                journal: ExpectedJournal::default(),
                lineage: SplitHistory::default(),
            }
        });
        Checker {
            topology,
            roster: roster.clone(),
            steps: Vec::new(),
            map: topology.placement().founding_map(),
            account_map: topology.unmoved(),
            logs: logs.collect(),
            compared: VecMap::new(),
            acceptances: Acceptances::new(roster),
            unchecked: BTreeSet::new(),
            txns: VecMap::new(),
            client_ids: BTreeSet::new(),
            logged_reads: BTreeSet::new(),
            refused_reads: BTreeSet::new(),
            premature: BTreeSet::new(),
            transfers_of: VecMap::new(),
            transaction_of: VecMap::new(),
            ids: VecMap::new(),
            keys: KeyHistory::default(),
            replaced_ids: BTreeSet::new(),
            sessions: SessionHistory::default(),
            never_sent: BTreeSet::new(),
            unknown: BTreeSet::new(),
            repeating_clients: BTreeSet::new(),
            arrivals: VecMap::new(),
            sent_votes: SentVotes::default(),
            in_transit: 0,
            stopped: VecMap::new(),
            walls: WallTimes::new(limits.clock_offset),
            events: Vec::new(),
            raises: 0,
            logical_time: 0,
            committed: 0,
            coverage: Coverage::default(),
        }
    }

    /// Returns the logical time for an invocation or a final answer, and advances the logical
    /// clock.
    pub(crate) fn next_logical_time(&mut self) -> u64 {
        self.logical_time += 1;
        self.logical_time - 1
    }

    /// The transfers of numbered accounts that committed in a shard, in log order.
    pub(crate) fn committed_in(&self, shard: ShardId) -> &[Committed] {
        &self.logs[shard.index()].committed
    }

    /// Returns the participants of the transaction that has committed in `shard` under `id`.
    pub(crate) fn participants_of(&self, id: TxnId, shard: ShardId) -> Vec<ShardId> {
        let mut txns = self.txns.range((id, None)..).map(|(_, txn)| txn);
        txns.find(|txn| txn.committed.contains(&shard))
            .map(|txn| txn.participants.to_vec())
            .unwrap_or_default()
    }

    /// The decided values of a shard, from slot 1 on.
    pub fn values(&self, shard: ShardId) -> &[Value] {
        &self.logs[shard.index()].values
    }

    /// The last slot of a shard that is known to be decided.
    pub fn decided(&self, shard: ShardId) -> Slot {
        Slot(self.logs[shard.index()].values.len() as u64)
    }

    /// Checks a server that has ended a turn or was just restored from its disk.
    ///
    /// `read` returns a decided value from the server's log, for values that are no longer in its
    /// memory.
    pub(crate) fn observe(
        &mut self,
        server: &Shard,
        observed: Observed,
        read: impl Fn(Slot) -> Option<Value>,
    ) {
        let Observed { restored, durable, misled, disk_damaged } = observed;
        if durable {
            self.acceptances.observe(server);
        }
        let me = server.id();
        let shard = self.roster.shard_of(me);
        let decided = server.replica().decided();
        if restored {
            self.compared.insert(me, Slot::ZERO);
            // A restarted server is up again. A dispute about another slot may stop it once more.
            for all in self.stopped.values_mut() {
                all.remove(&me);
            }
            // Each memory fault may stop one further server.
            self.stopped.retain(|(other, ..), _| *other != shard || !misled);
        }
        let from = self.compared.insert(me, decided).unwrap_or_default();
        assert!(from <= decided, "P2: {me} had decided slot {from} and now only {decided}");
        let mut slot = from;
        while slot < decided {
            slot = slot.next();
            let known = self.logs[shard.index()].values.get(slot.0 as usize - 1).cloned();
            if let Some(known) = &known
                && durable
                && self.unchecked.remove(&(shard, slot))
            {
                self.acceptances.check_decided(me, slot, known);
            }
            match (server.replica().entry(slot), known) {
                (Some((ballot, value)), Some(known)) => assert!(
                    *value == known,
                    "P2: {me} decided slot {slot} as [{}] in {ballot}, others as [{}]",
                    text::value(value),
                    text::value(&known)
                ),
                (Some((_, value)), None) => self.first_report(me, slot, value, durable),
                // The value is no longer in memory; the comparison of digests covers it.
                (None, Some(_)) => {}
                (None, None) => {
                    let mut value = read(slot);
                    if value.is_none() && disk_damaged {
                        value = self.acceptances.chosen(shard, slot);
                    }
                    if value.is_none() && !durable {
                        // The server has applied the value without storing it, and is about to die.
                        return;
                    }
                    assert!(value.is_some(), "P2: {me} considers slot {slot} decided and has lost its value");
                    if let Some(value) = value {
                        self.first_report(me, slot, &value, durable);
                    }
                }
            }
        }
        if !misled {
            let applied = server.bank().applied();
            let digest = server.bank().digest();
            assert_eq!(digest, self.digest(shard, applied), "P4: the digest of {me} after slot {applied}");
            if let Some((slot, digest)) = server.confirmed_digest() {
                assert_eq!(
                    digest,
                    self.digest(shard, slot),
                    "P4: {me} considers this digest confirmed at slot {slot}"
                );
            }
        }
    }

    /// Records the value of a slot that no server has reported as decided before.
    fn first_report(&mut self, who: NodeId, slot: Slot, value: &Value, durable: bool) {
        let shard = self.roster.shard_of(who);
        self.acceptances.record_admissions(shard, slot, value);
        if durable {
            self.acceptances.check_decided(who, slot, value);
        } else {
            self.unchecked.insert((shard, slot));
        }
        self.decide(shard, slot, value);
        self.follow_lineups(shard, slot, value);
    }

    fn digest(&self, shard: ShardId, slot: Slot) -> u64 {
        self.logs[shard.index()].digests[slot.0 as usize]
    }

    /// Whether a server's state differs from the right one.
    pub(crate) fn is_wrong(&self, server: &Shard) -> bool {
        let shard = self.roster.shard_of(server.id());
        server.bank().digest() != self.digest(shard, server.bank().applied())
    }

    /// Checks that a server has a reason to stop because of a differing digest. `misled` says that
    /// its own state was wrong, and `peer_was_misled` that the state of another server of its
    /// cluster ever was.
    pub(crate) fn check_stop(&mut self, divergence: &Divergence, misled: bool, peer_was_misled: bool) {
        assert!(misled || peer_was_misled, "P4: nobody's state was wrong: {divergence}");
        self.coverage.see_if(misled && divergence.outvoted, Seen::WrongStateOutvoted);
        self.coverage.see_if(!divergence.outvoted, Seen::StoppedInDispute);
        if !misled {
            assert!(!divergence.outvoted, "P4: its state was right: {divergence}");
            let shard = self.roster.shard_of(divergence.server);
            for (_, digest) in &divergence.others {
                let stopped = self.stopped.entry((shard, divergence.slot, *digest)).or_default();
                stopped.insert(divergence.server);
                let members = self.acceptances.epochs(shard).last().expect("a cluster has a first epoch");
                let few = !members.has_majority(|member| stopped.contains(member));
                assert!(
                    few,
                    "P4: a majority was right, but all of its servers stopped: {stopped:?}, {divergence}"
                );
            }
        }
    }

    /// Appends a newly decided value to the shard's log, applies it, and checks its effects.
    fn decide(&mut self, shard: ShardId, slot: Slot, value: &Value) {
        self.check_raised(shard, slot, value);
        let mut effects = SlotEffects::default();
        let log = &mut self.logs[shard.index()];
        assert_eq!(log.values.len() as u64 + 1, slot.0, "P2: slots are decided in order");
        let locked: VecMap<TxnId, Vec<Transfer>> =
            log.bank.locks().iter().map(|(id, lock)| (id, lock.transfers().to_vec())).collect();
        let rules = log.bank.rules();
        let reservation_count = log.bank.reservations().table().len();
        log.bank.apply(slot, value, &mut effects);
        self.coverage.see_if(log.bank.rules() != rules && !locked.is_empty(), Seen::RulesChanged);
        self.coverage.see_if(has_shared_account(&log.bank), Seen::Shared);
        let is_clock = command::blocks(&value.0).all(|block| matches!(block, Ok(Command::Clock { .. })));
        let ended = is_clock && log.bank.reservations().table().len() < reservation_count;
        self.coverage.see_if(ended, Seen::ReservationExpired);
        log.values.push(value.clone());
        let committed = effects.committed(slot, value);
        for done in &committed {
            let other = locked.get(&done.id).filter(|transfers| !transfers.contains(&done.transfer));
            assert_eq!(other, None, "B3: the record of slot {slot} of {shard}: {done:?}");
        }
        log.committed.extend_from_slice(&committed);
        log.digests.push(log.bank.digest());
        // A logged read may see a balance from the middle of its slot. The search for a serial
        // order checks its value.
        for (block, result) in command::blocks(&value.0).flatten().zip(&effects.results) {
            let Command::Reads(block) = block else { continue };
            for read in block.targets().zip(result.notes()) {
                if let (ReadTarget::Numbered(account), Some(VoteNote::Balance(balance))) = read
                    && let Some(balances) = log.balances.get_mut(&account)
                {
                    balances.push((slot, balance.cast_unsigned()));
                }
            }
        }
        for (account, balances) in &mut log.balances {
            let balance = log.bank.balance(*account).expect("an account of this shard");
            if balances.last().is_none_or(|(_, last)| *last != balance) {
                balances.push((slot, balance));
            }
        }
        self.follow_splits(shard, value, &effects);
        let of_ledger = self.follow_ledger(shard, value, &effects);
        self.follow_journal(shard, value, &effects);
        self.coverage.see_if(effects.is_session_table_full, Seen::TooManySessions);
        for (block, result) in command::blocks(&value.0).zip(&effects.results) {
            let Ok(block) = block else { panic!("P4: slot {slot} of {shard} holds malformed bytes") };
            if let (Command::Open { has_client_ids }, BlockResult::Opened(session)) = (block, result) {
                self.sessions.opened(*session, has_client_ids);
                self.coverage.see_if(shard.0 > self.topology.clusters, Seen::IssuedByChild);
            }
            self.check_command(shard, block, &result.unpack().unwrap_or_default());
        }
        for done in committed.chunk_by(|one, next| one.id == next.id) {
            let transfers: Vec<Transfer> = done.iter().map(|done| done.transfer).collect();
            self.took_effect(shard, done[0].id, &transfers);
        }
        for id in of_ledger {
            self.took_effect(shard, id, &[]);
        }
        self.keys.end_slot();
        self.logs[shard.index()].lineage.added = self.ledger(shard).added_clusters();
        let sum: i128 = self.logs.iter().map(|l| l.bank.total() as i128).sum();
        let opened = i128::from(self.topology.accounts) * i128::from(self.topology.initial_balance);
        assert_eq!(sum + self.in_transit, opened, "B2: money after slot {slot} of {shard}");
    }

    /// Whether some participant can never commit the transaction `id`, so that it has no effect
    /// anywhere.
    fn is_dead(&self, id: TxnId, fingerprint: Fingerprint) -> bool {
        let votes = self.txns.get(&(id, None)).map(|txn| &txn.votes);
        self.shards_of(fingerprint).into_iter().any(|part| match votes.and_then(|votes| votes.get(&part)) {
            Some(yes) => !yes,
            None => self.sessions.is_closed(part, id.session),
        })
    }

    /// The shards that take part in a transaction.
    fn shards_of(&self, fingerprint: Fingerprint) -> BTreeSet<ShardId> {
        let transfers = self.transfers_of.get(&fingerprint).cloned();
        let transfers = transfers.unwrap_or_else(|| fingerprint.transfer().into_iter().collect());
        let accounts = transfers.iter().flat_map(|t| [t.from, t.to]);
        accounts.filter_map(|account| self.account_map.home_of(account)).collect()
    }

    /// Records the transfers of a transaction that `client` submits.
    pub(crate) fn submitted(&mut self, client: u32, transfers: &[Transfer], has_client_id: bool) {
        let fingerprint = Fingerprint::of(transfers);
        self.transfers_of.insert(fingerprint, transfers.into());
        if !has_client_id {
            self.transaction_of
                .extend(transfers.iter().map(|transfer| ((client, (*transfer).into()), fingerprint)));
        }
    }

    /// Whether every shard has forgotten the outcome of a transfer.
    pub(crate) fn is_forgotten(&self, client: u32, fingerprint: Fingerprint) -> bool {
        let Some(id) = self.ids.get(&(client, fingerprint)) else { return false };
        self.shards_of(fingerprint).into_iter().all(|part| self.sessions.is_expired(part, id.session))
    }

    /// The number of sessions that shards remember.
    pub fn sessions(&self) -> usize {
        self.logs.iter().map(|log| log.bank.sessions().count()).sum()
    }

    /// Checks a transaction that took effect in a shard. `transfers` are its transfers of numbered
    /// accounts that concern the shard.
    fn took_effect(&mut self, shard: ShardId, id: TxnId, transfers: &[Transfer]) {
        self.sessions.check_effect(shard, id);
        let time = self.logs[shard.index()].bank.keys().clock().now;
        self.keys.took_effect(shard, id, time);
        assert!(
            !self.replaced_ids.contains(&id),
            "B3: {id} {transfers:?} took effect in {shard} although it had got another id"
        );
        let fingerprint = self.logs[shard.index()].bank.sessions().fingerprint(id);
        // A client and a coordinator never use the same id at the same time here.
        let txn = self.txns.entry((id, fingerprint)).or_default();
        assert!(txn.committed.insert(shard), "B3: {id} {transfers:?} took effect twice in {shard}");
        assert!(txn.aborted.is_empty(), "T2: {id} {transfers:?} was aborted elsewhere: {txn:?}");
        assert_ne!(
            txn.reported_commit,
            Some(false),
            "T8: {id} {transfers:?} took effect in {shard} after its client was told that it was aborted"
        );
        for part in &txn.participants {
            assert_eq!(
                txn.votes.get(part),
                Some(&true),
                "T2: {id} {transfers:?} committed in {shard} without the YES of {part}"
            );
        }
        let done = txn.committed.len() == txn.participants.len();
        self.committed += u64::from(done);
        self.coverage.see_if(done && txn.participants.len() > 2, Seen::Transaction);
        for transfer in transfers {
            let amount = i128::from(transfer.amount);
            let is_here = |account| self.account_map.home_of(account) == Some(shard);
            self.in_transit += if is_here(transfer.from) { amount } else { 0 };
            self.in_transit -= if is_here(transfer.to) { amount } else { 0 };
        }
    }

    /// Records the ids of the transactions of numbered accounts that a client has sent, and checks
    /// that it may still send them (T8, B3).
    pub(crate) fn sent(&mut self, client: u32, blocks: &Value) {
        for block in command::blocks(&blocks.0) {
            let (range, fingerprints): (_, Vec<Fingerprint>) = match block {
                Ok(
                    Command::Transfers { range, records, has_client_ids: false }
                    | Command::Prepare { range, records, has_client_ids: false, .. },
                ) => (range, records.iter().map(Into::into).collect()),
                Ok(Command::Transaction { id, transaction, fingerprint: None }) => {
                    if let Some(key) = &transaction.key {
                        self.keys.sent(client, id, key);
                    }
                    // `transaction_of` has no entries for transactions with keys.
                    let name = transaction
                        .transfers()
                        .next()
                        .and_then(|one| self.transaction_of.get(&(client, one.into())));
                    (TxnRange::one(id), name.copied().into_iter().collect())
                }
                _ => continue,
            };
            if self.repeating_clients.contains(&client) {
                continue;
            }
            for (seq, fingerprint) in range.seqs().zip(fingerprints) {
                let id = TxnId { session: range.session, seq };
                let client_transfer = (client, fingerprint);
                assert!(
                    !self.never_sent.contains(&client_transfer),
                    "T8: {id} was sent after its client was told that it was aborted"
                );
                assert!(
                    !self.unknown.contains(&client_transfer),
                    "T8: {id} was sent again after its client was told that its outcome is unknown"
                );
                let known = self.ids.insert(client_transfer, id).unwrap_or(id);
                if known != id {
                    let dead = self.is_dead(known, fingerprint);
                    assert!(dead, "B3: one transfer of K{client} was sent with two ids, {known} and {id}");
                    self.replaced_ids.insert(known);
                    self.coverage.see(Seen::IdReplaced);
                }
                assert!(
                    !self.replaced_ids.contains(&id),
                    "B3: {id} was sent after it had been replaced by another id"
                );
            }
        }
    }

    /// Checks the outcome that `client` received for a transaction whose id its coordinator chose.
    pub(crate) fn check_outcome(&mut self, client: u32, fingerprint: Fingerprint, outcome: &Outcome) {
        if self.repeating_clients.contains(&client) {
            return;
        }
        let client_transfer = (client, fingerprint);
        let (commit, id) = match (outcome, self.ids.get(&client_transfer)) {
            (Outcome::Write(WriteOutcome::Committed), Some(id)) => (true, *id),
            (Outcome::Write(WriteOutcome::Committed), None) => {
                panic!("T2: K{client} was told that {fingerprint} committed, but it was never sent")
            }
            (Outcome::Write(WriteOutcome::Aborted(_)), Some(id)) => (false, *id),
            (Outcome::Write(WriteOutcome::Aborted(_)), None) => {
                self.never_sent.insert(client_transfer);
                return;
            }
            (Outcome::Write(WriteOutcome::Unknown), _) => {
                self.unknown.insert(client_transfer);
                return;
            }
            _ => return,
        };
        self.check_final_outcome(client, id, false, fingerprint, commit);
    }

    /// Checks the outcome that `client` received for a transaction with a client-chosen id.
    pub(crate) fn check_outcome_with_client_id(
        &mut self,
        client: u32,
        id: TxnId,
        fingerprint: Fingerprint,
        outcome: &Outcome,
    ) {
        let commit = match outcome {
            Outcome::Write(WriteOutcome::Committed) => true,
            Outcome::Write(WriteOutcome::Aborted(_) | WriteOutcome::Closed) => false,
            _ => return,
        };
        self.check_final_outcome(client, id, true, fingerprint, commit);
    }

    fn check_final_outcome(
        &mut self,
        client: u32,
        id: TxnId,
        has_client_ids: bool,
        fingerprint: Fingerprint,
        commit: bool,
    ) {
        let parts = self.shards_of(fingerprint);
        let txn = self.txns.entry((id, has_client_ids.then_some(fingerprint))).or_default();
        assert!(
            txn.reported_commit.is_none_or(|t| t == commit),
            "T2: K{client} was told two outcomes of {id}: {txn:?}"
        );
        txn.reported_commit = Some(commit);
        if commit {
            for part in parts {
                assert_eq!(txn.votes.get(&part), Some(&true), "T2: {id} reported committed: {txn:?}");
            }
            assert!(txn.aborted.is_empty(), "T2: {id} reported committed, aborted in a log: {txn:?}");
        } else {
            assert!(txn.committed.is_empty(), "T8: {id} reported aborted, committed in a log: {txn:?}");
            let parts = txn.participants.len();
            let yes = txn.votes.values().filter(|yes| **yes).count();
            assert!(parts == 0 || yes < parts, "T2: {id} reported aborted with every vote YES: {txn:?}");
        }
    }

    /// The balance, after everything that was decided, of a numbered account that the bank has had
    /// from the beginning.
    pub fn balance(&self, account: AccountId) -> u64 {
        let shard = self.account_map.first_home_of(account).expect("an account of this bank");
        self.logs[shard.index()].bank.balance(account).expect("its shard holds it")
    }

    fn txn_of(&self, client: u32, fingerprint: Fingerprint) -> Option<&TxnHistory> {
        self.txns.get(&(*self.ids.get(&(client, fingerprint))?, None))
    }

    /// Returns the situation to count if `client` dies now, which depends on how far its unanswered
    /// transaction has got.
    pub(crate) fn death_situation(&self, client: u32, fingerprint: Fingerprint) -> Option<Seen> {
        if !self.ids.contains_key(&(client, fingerprint)) {
            return Some(Seen::DiedUnsent);
        }
        let Some(txn) = self.txn_of(client, fingerprint).filter(|t| !t.votes.is_empty()) else {
            return Some(Seen::DiedUnvoted);
        };
        let crosses = self.shards_of(fingerprint).len() > 1;
        match (txn.votes.len(), txn.committed.len() + txn.aborted.len()) {
            _ if !crosses => None,
            (1, _) => Some(Seen::DiedBetweenVotes),
            (_, 0) => Some(Seen::DiedBeforeOutcomes),
            (_, 1) => Some(Seen::DiedBetweenOutcomes),
            _ => None,
        }
    }

    /// Whether a cross-shard transaction is committed or aborted in all of its participants.
    pub(crate) fn is_over(&self, client: u32, fingerprint: Fingerprint) -> bool {
        let parts = self.shards_of(fingerprint).len();
        self.txn_of(client, fingerprint)
            .is_some_and(|t| parts > 1 && t.committed.len() + t.aborted.len() == parts)
    }

    /// Checks a linearizable read that began when slot `since` was decided. Some state since then
    /// must have had this balance (P5).
    pub fn check_read(&self, account: AccountId, balance: u64, since: Slot) {
        let shard = self.account_map.home_of(account).expect("a read of a known account was answered");
        // An account that was added later has no recorded balances. The search for a serial order
        // checks its reads.
        let Some(balances) = self.logs[shard.index()].balances.get(&account) else { return };
        let before = balances.iter().rposition(|(slot, _)| *slot <= since).unwrap_or(0);
        let fits = balances[before..].iter().any(|(_, known)| *known == balance);
        assert!(fits, "P5: account {account} was read as {balance} after slot {since}: {balances:?}");
    }

    /// Records the arrival of a request at a server.
    pub(crate) fn arrived(&mut self, server: NodeId, client: ClientId, request: &ShardRequest) {
        let cuts = self.logs[self.roster.shard_of(server).index()].bank.ledger().map().cuts().len();
        self.sent_votes.arrived(server, client, request, cuts);
        if matches!(
            request,
            ShardRequest::Read { .. }
                | ShardRequest::Status { .. }
                | ShardRequest::Account { .. }
                | ShardRequest::Books { .. }
                | ShardRequest::Key { .. }
                | ShardRequest::Probe { .. }
        ) {
            let decided = self.decided(self.roster.shard_of(server));
            self.arrivals.insert((server, client, request.number()), decided);
        }
    }

    /// Checks a server's answer. A server that claims to lead, or that reads a balance, must have
    /// applied everything that was decided when the request arrived (P5).
    pub(crate) fn check_response(&mut self, server: &Shard, client: ClientId, response: &ShardResponse) {
        self.sent_votes.replied(server, client, response);
        let me = server.id();
        let Some(decided) = self.arrivals.remove(&(me, client, response.number())) else { return };
        raise::check_served(server, response);
        if matches!(
            response,
            ShardResponse::Leading { .. }
                | ShardResponse::Status { .. }
                | ShardResponse::Account { info: Ok(_), .. }
                | ShardResponse::Balance { balance: Ok(_), .. }
        ) {
            let applied = server.bank().applied();
            assert!(
                applied >= decided,
                "P5: {me} answered with the state of slot {applied} to a request that arrived when slot {decided} was decided"
            );
        }
    }

    /// Describes a lock that remains, or money that is in transit, if there is any.
    pub fn unfinished_work(&self) -> Option<String> {
        for log in &self.logs {
            if let Some((id, lock)) = log.bank.locks().iter().next() {
                return Some(format!("T5: {id} {:?} is still in doubt", lock.transfers()));
            }
        }
        (self.in_transit != 0).then(|| format!("B2: {} units are in transit", self.in_transit))
    }
}

/// Whether several transactions in doubt have locked the same numbered account.
fn has_shared_account(bank: &Bank) -> bool {
    let mut accounts = BTreeSet::new();
    bank.locks().iter().any(|(_, lock)| {
        let own: BTreeSet<AccountId> = lock.accounts().filter(|a| bank.balance(*a).is_some()).collect();
        let is_shared = own.iter().any(|account| accounts.contains(account));
        accounts.extend(own);
        is_shared
    })
}
