//! Validates the requests of clients before they are proposed. Their blocks (batches of commands)
//! must be well formed, belong to this shard, and be of a kind that clients may propose. The
//! cluster must also have disk space for them, and capacity for each new session.

use std::fmt::Display;

use crate::bank::Bank;
use crate::bank::command::{self, Command, NumberedTransaction, TransferRecords};
use crate::bank::numbered::transaction::validate;
use crate::base::config::limits::{RECORD_BYTES, VALUE_BYTES};
use crate::base::config::rules::SERVING_LEVEL;
use crate::base::config::{AccountMap, Limits, Topology};
use crate::base::types::{ShardId, Time, Value};
use crate::coordinator::message::{ServerRefusal, ShardRequest, ShardResponse};
use crate::paxos::Replica;
use crate::paxos::disk_space::record_bytes;
use crate::shard::io::CoreSettings;
use crate::shard::proposing::requests::{ProposalQueue, ResponseTarget};
use crate::shard::recovery::session_expiry::reserved_for_coordinators;
use crate::shard::{Input, Output, PeerMessage, Shard};

/// Returns the refusal of a request that no correct coordinator sends.
pub(crate) fn malformed<T>(what: impl Display) -> Result<T, ServerRefusal> {
    Err(ServerRefusal::Malformed(what.to_string()))
}

/// Describes the effect of `block` if only a leader may propose it. Returns `None` if clients may
/// send it.
fn leader_only_action(block: &Command<'_>) -> Option<&'static str> {
    Some(match block {
        Command::Rejoin { .. } => "readmit servers",
        Command::Lineup(_) => "change the servers of a cluster",
        Command::Level { .. } => "change the rules of a shard",
        Command::Forget(_) => "let a shard forget keys",
        Command::Clock { .. } | Command::WallTime(_) | Command::Raise(_) => "advance the time of a shard",
        Command::Grow { .. } => "add accounts",
        Command::Split { .. } | Command::Copy { .. } => "split a shard",
        Command::Users(_) => "store users",
        Command::MoreSessions => "let a shard issue more sessions",
        _ => return None,
    })
}

/// Returns the number of sessions that clients may still open, after those that proposed slots will
/// open. The rest of the capacity is reserved for coordinators, because no client can be served
/// without a coordinator.
pub(crate) fn free_client_sessions(bank: &Bank, queue: &ProposalQueue) -> usize {
    let capacity = bank.sessions().capacity();
    let for_clients = capacity - reserved_for_coordinators(capacity);
    for_clients.saturating_sub(bank.sessions().used_capacity() + queue.opens())
}

/// Validates the blocks of a request for one shard.
pub(crate) struct Admission<'a> {
    shard: ShardId,
    topology: &'a Topology,
    map: &'a AccountMap,
    /// The number of clusters in the configuration.
    clusters: u16,
    /// The lowest level at which the blocks can be applied.
    level: u32,
}

impl<'a> Admission<'a> {
    pub(crate) fn new(settings: &'a CoreSettings, map: &'a AccountMap, level: u32) -> Admission<'a> {
        // P8: no request is proposed before the shard serves.
        let level = level.max(SERVING_LEVEL);
        Admission {
            shard: settings.shard,
            topology: &settings.topology,
            map,
            clusters: settings.roster.clusters(),
            level,
        }
    }

    /// Returns the counts of what `blocks` contain, if they are well formed and belong to this
    /// shard.
    pub(crate) fn check(&self, blocks: &Value) -> Result<command::ValueStats, ServerRefusal> {
        if blocks.len() > VALUE_BYTES {
            return malformed(format!("{} bytes of blocks, a slot holds {VALUE_BYTES}", blocks.len()));
        }
        let size = command::check(&blocks.0).or_else(malformed)?;
        if size.blocks == 0 {
            return malformed("no blocks");
        }
        for block in command::blocks(&blocks.0).flatten() {
            if let Some(session) = block.session().filter(|s| s.shard().0 > self.clusters) {
                return malformed(format!("session {session} belongs to no shard of this bank"));
            }
            let (records, is_prepare) = match block {
                Command::Transfers { records, .. } => (records, false),
                Command::Prepare { records, participants, .. } => {
                    if !participants.contains(&self.shard) || participants[1].0 > self.topology.clusters {
                        return malformed(format!("a prepare for {participants:?} came to {}", self.shard));
                    }
                    (records, true)
                }
                // The lock of a `POST` stores no fingerprint, so a snapshot that is taken while
                // such a lock exists could not be read.
                Command::Transaction { transaction, fingerprint: Some(_), .. }
                    if transaction.key.is_some() =>
                {
                    return malformed("a transaction has an id of its client or a key, but not both");
                }
                Command::Transaction { transaction, .. } => {
                    self.check_transaction(&transaction)?;
                    continue;
                }
                _ if block.has_findings() => return malformed("only leaders search for keys"),
                _ if block.needs_rules_above(self.level) => {
                    return malformed(format!("{} has rules of level {}", self.shard, self.level));
                }
                // `apply` checks the shard of each named account.
                _ if let Some(participants) = block.participants_of_entries() => {
                    self.check_participants(participants)?;
                    continue;
                }
                _ if let Some(act) = leader_only_action(&block) => {
                    return malformed(format!("only leaders {act}"));
                }
                _ => continue,
            };
            self.check_transfers(records, is_prepare)?;
        }
        Ok(size)
    }

    /// Checks that this shard can accept `records`, as intra-shard transfers or, if `is_prepare`,
    /// as prepares.
    fn check_transfers(&self, records: TransferRecords<'_>, is_prepare: bool) -> Result<(), ServerRefusal> {
        let own = self.topology.placement().first_accounts(self.shard);
        let moved = self.map.moved();
        let has_moves = !moved.is_empty();
        for transfer in records.iter() {
            // The usual case needs none of the divisions that find the shard of an account.
            let from = transfer.from.0;
            let to = transfer.to.0;
            let is_usual = match is_prepare {
                false => own.contains(&from) & own.contains(&to),
                true => (own.contains(&from) ^ own.contains(&to)) & (from.max(to) <= self.topology.accounts),
            };
            if is_usual && !(has_moves && moved.contains_either(transfer.from, transfer.to)) {
                continue;
            }
            // An invalid transfer aborts in every shard for the same reason, so any shard may
            // accept it.
            let Ok((from, to)) = validate(self.map, &transfer) else { continue };
            if (from != self.shard && to != self.shard) || (from != to) != is_prepare {
                return malformed(format!("{transfer} came to {} as the wrong kind", self.shard));
            }
        }
        Ok(())
    }

    /// Checks that this shard is one of the participants of a transaction.
    fn check_participants(&self, shards: impl Iterator<Item = ShardId>) -> Result<(), ServerRefusal> {
        let mut takes_part = false;
        let mut are_known = true;
        for shard in shards {
            takes_part |= shard == self.shard;
            are_known &= (1..=self.clusters).contains(&shard.0);
        }
        match takes_part && are_known {
            true => Ok(()),
            false => malformed(format!("a transaction of other shards came to {}", self.shard)),
        }
    }

    /// Checks that the transfers of one transaction belong to its participants, and that each has
    /// at least one account in this shard.
    fn check_transaction(&self, transaction: &NumberedTransaction<'_>) -> Result<(), ServerRefusal> {
        self.check_participants(transaction.participants())?;
        if transaction.key.is_some_and(|key| self.map.home_of(key.account) != Some(self.shard)) {
            return malformed(format!("a key of another shard came to {}", self.shard));
        }
        if transaction.key.is_some_and(|key| key.intent.is_local()) {
            let is_own = self.map.home_of(transaction.first_account()) == Some(self.shard);
            let fits = transaction.is_local() && is_own;
            return if fits { Ok(()) } else { malformed("a reservation has its payer's shard only") };
        }
        for transfer in transaction.transfers() {
            let Ok((from, to)) = validate(self.map, &transfer) else { continue };
            let takes_part = [from, to].into_iter().all(|shard| transaction.includes(shard));
            if !takes_part || ![from, to].contains(&self.shard) {
                return malformed(format!("{transfer} came to {} in the wrong transaction", self.shard));
            }
        }
        Ok(())
    }
}

impl Input {
    /// Returns the maximum number of bytes that this input can make a server write.
    pub(crate) fn space_demand(&self, limits: &Limits) -> u64 {
        let all = |values: &mut dyn Iterator<Item = &Value>| values.map(record_bytes).sum();
        match self {
            Input::Peer { message: PeerMessage::Paxos(message), .. } => all(&mut message.values()),
            Input::Request { request: ShardRequest::Submit { blocks, .. }, .. } => record_bytes(blocks),
            Input::Remote(input) => Shard::remote_space_demand(input, limits),
            Input::Users(records) => space_for_own_blocks(size_of::<u64>() + records.bytes(), 1),
            _ => 0,
        }
    }
}

/// Returns the maximum log space that the leader needs for blocks of its own. `blocks` is their
/// number, and `bytes` is the total size of their bodies.
pub(in crate::shard) fn space_for_own_blocks(bytes: usize, blocks: usize) -> u64 {
    (bytes + blocks * command::HEADER) as u64 + blocks as u64 * RECORD_BYTES
}

/// The urgency with which a request needs space, in increasing order. The reserve of a full log
/// runs out for one urgency after the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// The request starts transactions, or only advances the time.
    NewWork,
    /// The request raises the shard's time, so that the history of named accounts can be read.
    Reading,
    /// The request freezes an account or changes its limit.
    Restriction,
    /// The request frees locks or space, or is small and keeps the cluster usable: it maintains
    /// sessions, readmits a server, or changes the rules or the users.
    Release,
}

/// Returns the urgency of a request, which is that of its least urgent block.
fn urgency(blocks: &Value) -> Urgency {
    let of_block = |block: Command<'_>| match block {
        _ if block.is_restriction() => Urgency::Restriction,
        Command::Raise(_) => Urgency::Reading,
        Command::Outcome { .. }
        | Command::Fence { .. }
        | Command::Guards(_)
        | Command::Open { .. }
        | Command::Touch { .. }
        | Command::Mark { .. }
        | Command::Close { .. }
        | Command::Expire { .. }
        | Command::MoreSessions
        | Command::Rejoin { .. }
        | Command::Lineup(_)
        | Command::Level { .. }
        | Command::Users(_) => Urgency::Release,
        _ => Urgency::NewWork,
    };
    command::blocks(&blocks.0).flatten().map(of_block).min().unwrap_or(Urgency::Release)
}

/// Removes the requests for which there is no space, and returns their refusals. Such a request is
/// never proposed, so its refusal is definite: it has no effect (T8).
pub(crate) fn refuse_for_space(
    now: Time,
    queue: &mut ProposalQueue,
    replica: &Replica,
    reserve: u64,
    out: &Output,
) -> Vec<(ResponseTarget, ShardResponse)> {
    let Some(space) = replica.space_to_propose(now, &out.paxos) else { return Vec::new() };
    let mut spent = 0;
    queue.refuse(|queued| {
        let cost = record_bytes(&queued.blocks);
        // The last request that finds space may use part of the reserve.
        let is_allowed = spent < space.new_work
            || match urgency(&queued.blocks) {
                Urgency::NewWork => false,
                // L12: even a balance needs these raises, so the others leave space for them.
                Urgency::Reading if replica.may_have_unseen_votes() => {
                    spent + cost + reserve / 4 <= space.shared
                }
                Urgency::Reading => spent + cost + reserve / 3 <= space.shared,
                Urgency::Restriction => spent + cost + reserve / 6 <= space.shared,
                Urgency::Release => true,
            };
        if is_allowed && spent + cost <= space.total {
            spent += cost;
            return None;
        }
        // A server with space will lead soon.
        let busy = space.transfers_leadership && spent >= space.new_work;
        Some(if busy { ServerRefusal::Busy } else { ServerRefusal::StorageFull })
    })
}
