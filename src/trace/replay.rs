//! Replays the recorded slots, transaction by transaction, to find out what each transaction did to
//! its accounts.

use std::collections::HashMap;

use super::recorder::{Actor, TraceEvent, TraceEventKind, TracePacket};
use crate::bank::command::{self, Command, Guard, GuardBlock, TxnRange};
use crate::bank::{Bank, KeyAnswer, SlotEffects, TxnStatus};
use crate::base::config::Topology;
use crate::base::types::{AccountId, Ballot, ShardId, Slot, Transfer, TxnId, Value, named_enum};
use crate::base::vec_map::VecMap;
use crate::paxos::Message;

named_enum! {
    /// The action that a block asks a shard to perform for a transaction.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
    pub(crate) enum Purpose {
        /// Execute a transfer inside the shard.
        Execute => "execute",
        /// Vote on a transfer across shards.
        Prepare => "prepare",
        Commit => "commit",
        Abort => "abort",
        /// Read the shard's vote, or write NO if there is none (T4).
        Fence => "fence",
        /// Read a balance. Only a logged read comes from a block (O6).
        Read => "read",
    }
}

/// The effect of a transaction on one account.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BalanceChange {
    pub account: AccountId,
    pub before: u64,
    pub after: u64,
    /// Whether a transaction in progress locks the account afterwards.
    pub is_locked: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TxnEffect {
    pub status: TxnStatus,
    /// Whether the shard had answered the transaction before, so that nothing changed.
    pub is_duplicate: bool,
    pub changes: Vec<BalanceChange>,
}

/// One transaction in a slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReplayedTxn {
    pub id: TxnId,
    pub purpose: Purpose,
    /// `None` if no server was recorded applying the slot, or the recording is missing an earlier
    /// slot.
    pub effect: Option<TxnEffect>,
}

pub(crate) type Slots = VecMap<(ShardId, Slot), Vec<ReplayedTxn>>;

/// Lists the transactions that a value refers to, without their effects.
pub(crate) fn entries(value: &[u8]) -> Vec<ReplayedTxn> {
    let mut all = Vec::new();
    for command in command::blocks(value).flatten() {
        let Some(range) = command.range().filter(|_| !is_early_outcome(&command)) else { continue };
        let entry = |(i, seq)| ReplayedTxn { id: range.id(seq), purpose: purpose(&command, i), effect: None };
        all.extend(range.seqs().enumerate().map(entry));
    }
    all
}

pub(crate) fn first_transfer(value: &Value) -> Option<Transfer> {
    let mut blocks = command::blocks(&value.0).flatten();
    let first = blocks.find(|block| matches!(block, Command::Transfers { .. } | Command::Prepare { .. }))?;
    transfers(&first, 0).pop()
}

/// Returns the proposals whose slot got another value in a later ballot.
pub(crate) fn outvoted<'a>(
    topology: &Topology,
    events: &'a [TraceEvent],
) -> Vec<(ShardId, Slot, Ballot, &'a Value)> {
    let mut all = Vec::new();
    for event in events {
        if let Actor::Server(server) = event.actor
            && let TraceEventKind::Sent { packet: TracePacket::Peer(Message::Accept(accept)), .. } =
                &event.what
        {
            let shard = topology.roster().shard_of(server);
            let slots = (accept.first.0..).map(Slot).zip(&accept.values);
            all.extend(slots.map(|(slot, value)| (shard, slot, accept.ballot, value)));
        }
    }
    all.sort_unstable_by_key(|&(shard, slot, ballot, _)| (shard, slot, ballot));
    all.dedup_by_key(|&mut (shard, slot, ballot, _)| (shard, slot, ballot));
    let mut outvoted = Vec::new();
    for rivals in all.chunk_by(|one, other| (one.0, one.1) == (other.0, other.1)) {
        if let [earlier @ .., (.., last)] = rivals {
            outvoted.extend(earlier.iter().filter(|(.., value)| value != last));
        }
    }
    outvoted
}

fn purpose(command: &Command<'_>, i: usize) -> Purpose {
    match command {
        Command::Prepare { .. } => Purpose::Prepare,
        Command::Transaction { transaction, .. } if !transaction.is_local() => Purpose::Prepare,
        Command::Ledger(block) if !block.is_local() => Purpose::Prepare,
        Command::Outcome { commits, .. } if command::bit(commits, i) => Purpose::Commit,
        Command::Outcome { .. } => Purpose::Abort,
        Command::Fence { .. } => Purpose::Fence,
        Command::Reads(_) => Purpose::Read,
        _ => Purpose::Execute,
    }
}

/// Returns every slot of the recording with its transactions, and with their effects as far as they
/// can be determined.
pub(crate) fn replay(topology: &Topology, events: &[TraceEvent]) -> Slots {
    let mut states: VecMap<(ShardId, Slot), &Bank> = VecMap::new();
    let mut values: VecMap<(ShardId, Slot), &Value> = VecMap::new();
    let mut proposals: VecMap<(ShardId, Slot), (Ballot, &Value)> = VecMap::new();
    for event in events {
        let Actor::Server(server) = event.actor else { continue };
        let shard = topology.roster().shard_of(server);
        match &event.what {
            TraceEventKind::State(bank) => _ = states.insert((shard, bank.applied()), bank),
            TraceEventKind::Applied { slot, value: Some(value) } => {
                _ = values.entry((shard, *slot)).or_insert(value)
            }
            TraceEventKind::Sent { packet: TracePacket::Peer(Message::Accept(accept)), .. } => {
                for (slot, value) in (accept.first.0..).zip(&accept.values) {
                    let latest = proposals.entry((shard, Slot(slot))).or_insert((accept.ballot, value));
                    if accept.ballot > latest.0 {
                        *latest = (accept.ballot, value);
                    }
                }
            }
            _ => {}
        }
    }
    // For a decided slot, the proposal with the highest ballot has the decided value (P2). This
    // fills in slots that a restarting server applies before it is recorded.
    let decided = |(shard, slot): (ShardId, Slot)| {
        values.range((shard, slot)..).next().is_some_and(|((later, _), _)| *later == shard)
    };
    let decided_proposals: Vec<_> =
        proposals.iter().filter(|(key, _)| decided(**key)).map(|(key, (_, value))| (*key, *value)).collect();
    for (key, value) in decided_proposals {
        values.entry(key).or_insert(value);
    }
    let known = proposals.into_iter().map(|(key, (_, value))| (key, value));
    let mut slots: Slots = known.chain(values.clone()).map(|(key, value)| (key, entries(&value.0))).collect();
    let clusters = states.keys().next_back().map_or(0, |(shard, _)| shard.0);
    for shard in topology.roster().with_clusters(clusters).shards() {
        apply_all(shard, &states, &values, &mut slots);
    }
    slots
}

/// Applies the slots of a shard. After a gap, it continues from the next known state.
fn apply_all(
    shard: ShardId,
    states: &VecMap<(ShardId, Slot), &Bank>,
    values: &VecMap<(ShardId, Slot), &Value>,
    slots: &mut Slots,
) {
    let mut next = Slot::ZERO;
    while let Some(((_, applied), bank)) = states.range((shard, next)..=(shard, Slot(u64::MAX))).next() {
        let mut shard_replay = ShardReplay::new((*bank).clone());
        next = applied.next();
        while let Some(entries) = values.get(&(shard, next)).and_then(|value| shard_replay.apply(&value.0)) {
            slots.insert((shard, next), entries);
            next = next.next();
        }
    }
}

/// A shard's state, with a cache of the balances of the accounts that were used. Without the cache,
/// [`Bank`] would scan all locks for the balance of a locked account.
struct ShardReplay {
    bank: Bank,
    balances: HashMap<AccountId, u64>,
    effects: SlotEffects,
}

impl ShardReplay {
    fn new(bank: Bank) -> ShardReplay {
        ShardReplay { bank, balances: HashMap::new(), effects: SlotEffects::default() }
    }

    /// Applies a value, and returns its transactions with their effects. Returns `None` if the
    /// value is malformed or needs a later release.
    fn apply(&mut self, value: &[u8]) -> Option<Vec<ReplayedTxn>> {
        let mut all = Vec::new();
        let mut guards = None;
        for block in command::encoded_blocks(value) {
            let command = command::blocks(block).next()?.ok()?;
            if let Command::Guards(block) = command {
                guards = Some(block);
            }
            let Some(range) = command.range() else {
                self.apply_bytes(block)?;
                if let Command::Clock { .. } = command {
                    // The clock may have expired reservations, which returns money to any account.
                    self.balances.clear();
                }
                continue;
            };
            if is_of_named_accounts(&command) || matches!(command, Command::Reads(_)) {
                // No row shows the effects of these, so they need not be applied one by one.
                let mut guarded = Vec::new();
                if let Some(guards) = guards.take() {
                    guards.put(&mut guarded);
                }
                guarded.extend_from_slice(block);
                self.apply_bytes(&guarded)?;
                all.extend(entries(block));
                continue;
            }
            for (i, seq) in range.seqs().enumerate() {
                let id = range.id(seq);
                let purpose = purpose(&command, i);
                let mut transfers = transfers(&command, i);
                let lock = self.bank.locks().get(&id);
                if lock.is_none() && is_early_outcome(&command) {
                    continue;
                }
                let has_key = match &command {
                    Command::Transaction { transaction, .. } => transaction.key.is_some(),
                    _ => lock.is_some_and(|lock| lock.key().is_some()),
                };
                if transfers.is_empty() {
                    transfers = lock.map_or(Vec::new(), |lock| lock.transfers().to_vec());
                }
                let alone = match command {
                    Command::Transaction { .. } => block.to_vec(),
                    _ => single_block(&command, i, id),
                };
                let alone = [take_guards(&mut guards, id), alone].concat();
                let effect = self.apply_one(&alone, purpose, net_changes(&command, &transfers), has_key)?;
                all.push(ReplayedTxn { id, purpose, effect: Some(effect) });
            }
        }
        Some(all)
    }

    fn apply_bytes(&mut self, block: &[u8]) -> Option<()> {
        let slot = self.bank.applied().next();
        self.bank.apply(slot, &Value::from_slice(block), &mut self.effects);
        self.effects.newer_rules.is_none().then_some(())
    }

    /// Applies one transaction. If it has an idempotency key, it may also reserve or release money,
    /// so the new balances have to be read from the bank.
    fn apply_one(
        &mut self,
        block: &[u8],
        purpose: Purpose,
        accounts: Vec<(AccountId, i64)>,
        has_key: bool,
    ) -> Option<TxnEffect> {
        let mut in_this_shard = Vec::new();
        for (account, amount) in accounts {
            let known = self.balances.get(&account).copied();
            if let Some(before) = known.or_else(|| self.bank.balance(account)) {
                in_this_shard.push((account, amount, before));
            }
        }
        self.apply_bytes(block)?;
        let mut status = self.effects.results.last()?.unpack()?.first().copied()?;
        let has_committed = self.effects.commits > 0;
        let mut changes = Vec::new();
        for (account, amount, before) in in_this_shard {
            let after = if has_key {
                self.bank.balance(account)?
            } else if has_committed {
                before.checked_add_signed(amount).unwrap_or(before)
            } else {
                before
            };
            self.balances.insert(account, after);
            changes.push(BalanceChange { account, before, after, is_locked: self.bank.is_locked(account) });
        }
        // A shard gives the same answer when it reserves or releases money as when it has done so
        // before. Only a changed balance distinguishes the two.
        let has_moved_reserved_money =
            status == TxnStatus::Keyed(KeyAnswer::Done) && changes.iter().any(|c| c.before != c.after);
        if has_moved_reserved_money {
            status = TxnStatus::Committed;
        }
        let is_new = has_committed
            || has_moved_reserved_money
            || !self.effects.tally.prepared.is_empty()
            || !self.effects.tally.resolved.is_empty()
            || !self.effects.tally.aborted.is_empty();
        let is_duplicate = !is_new && purpose != Purpose::Fence;
        Some(TxnEffect { status, is_duplicate, changes })
    }
}

/// Returns the accounts of a transaction, each with the sum of its `transfers`. A void or a
/// cancellation concerns only the account of its key.
fn net_changes(command: &Command<'_>, transfers: &[Transfer]) -> Vec<(AccountId, i64)> {
    let mut accounts: Vec<(AccountId, i64)> = Vec::new();
    for (account, amount) in transfers.iter().flat_map(|t| [(t.from, -t.amount), (t.to, t.amount)]) {
        match accounts.iter_mut().find(|(known, _)| *known == account) {
            Some((_, sum)) => *sum = sum.saturating_add(amount),
            None => accounts.push((account, amount)),
        }
    }
    if accounts.is_empty() {
        accounts.extend(command.attempt().map(|key| (key.account, 0)));
    }
    accounts
}

/// Whether a block has outcomes that apply only after a YES of its shard (O7).
fn is_early_outcome(command: &Command<'_>) -> bool {
    matches!(command, Command::Outcome { is_early: true, .. })
}

/// Whether a block has transactions of named accounts, or outcomes with their stamps.
fn is_of_named_accounts(command: &Command<'_>) -> bool {
    matches!(command, Command::Ledger(_) | Command::Outcome { stamps: [_, ..], .. })
}

/// Returns the transfers of transaction `i`, as far as the block contains them. An outcome may
/// contain none, or only the fingerprint of several.
fn transfers(command: &Command<'_>, i: usize) -> Vec<Transfer> {
    match command {
        Command::Transfers { records, .. } | Command::Prepare { records, .. } => {
            if i < records.len() {
                vec![records.get(i)]
            } else {
                Vec::new()
            }
        }
        Command::Transaction { transaction, .. } => transaction.transfers().collect(),
        other => other.fingerprint(i).and_then(|fingerprint| fingerprint.transfer()).into_iter().collect(),
    }
}

/// Encodes a block that contains only transaction `i` of `command`.
fn single_block(command: &Command<'_>, i: usize, id: TxnId) -> Vec<u8> {
    let mut out = Vec::new();
    let range = TxnRange::one(id);
    let fingerprint = command.fingerprint(i);
    let transfers = transfers(command, i);
    let commit = |commits| command::bits([command::bit(commits, i)]);
    match (*command, fingerprint) {
        (Command::Transfers { .. }, Some(_)) => {
            command::with_client_id::put_transfers(&mut out, range, &transfers)
        }
        (Command::Transfers { .. }, None) => command::put_transfers(&mut out, range, &transfers),
        (Command::Prepare { participants, .. }, Some(_)) => {
            command::with_client_id::put_prepare(&mut out, range, participants, &transfers);
        }
        (Command::Prepare { participants, .. }, None) => {
            command::put_prepare(&mut out, range, participants, &transfers);
        }
        (Command::Outcome { commits, .. }, Some(fingerprint)) => {
            command::with_client_id::put_outcome(&mut out, range, &commit(commits), &[fingerprint]);
        }
        (Command::Outcome { commits, .. }, None) => command::put_outcome(&mut out, range, &commit(commits)),
        (_, Some(fingerprint)) => command::with_client_id::put_fence(&mut out, range, &[fingerprint]),
        (_, None) => command::put_fence(&mut out, range),
    }
    out
}

/// Removes the guards of transaction `id` from `all`, and encodes them as a separate block.
fn take_guards(all: &mut Option<GuardBlock<'_>>, id: TxnId) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(all) = all {
        let guards: Vec<Guard> = all.take(id).iter().map(|guard| Guard::new(0, guard.distance())).collect();
        GuardBlock { range: TxnRange::one(id), guards: &guards, ..*all }.put(&mut bytes);
    }
    bytes
}
