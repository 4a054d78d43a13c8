//! Sends transactions before their predecessors in the pipeline are answered. They form groups with
//! *guards*, which make a shard refuse a transaction whose predecessors have to be retried. A
//! *gate* is a participant that gets the group only after the predecessors' other shards have voted
//! (see `guards.rs`).
//!
//! This is only an optimisation. A transaction that does not qualify waits for the answers, and
//! then takes the ordinary path through admission.

use super::guards::{Guards, MAX_PARTICIPANTS};
use super::pipeline::{OpState, Pipeline};
use super::{PipelinePosition, Pipelines, pipeline_at};
use crate::bank::BlockResult;
use crate::bank::command::{self, GuardBlock};
use crate::base::config::Limits;
use crate::base::config::limits::VALUE_BYTES;
use crate::base::types::{Session, ShardId, Time};
use crate::coordinator::Op;
use crate::coordinator::admission::readiness::TxnReadiness;
use crate::coordinator::driver::Driver;
use crate::coordinator::io::PipelineMode;
use crate::coordinator::kinds::{BlockKind, GroupContents};
use crate::coordinator::numbered::account_discovery::KnownAccounts;
use crate::coordinator::order::DeferredOp;
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::reads::PendingReads;
use crate::coordinator::sessions::own::OwnSession;
use crate::coordinator::transaction::{Participants, Transaction};

/// The maximum number of unanswered predecessors of a guarded transaction.
const MAX_PREDECESSORS: u32 = 32;
/// The number of most recent batches that are searched for one that a transaction can join.
const SEARCHED_BATCHES: usize = 64;

/// The parts of a coordinator that are needed to begin groups.
pub(in crate::coordinator) struct SendContext<'a> {
    pub session: &'a mut OwnSession,
    pub accounts: &'a KnownAccounts,
    pub reads: &'a PendingReads,
    pub driver: &'a mut Driver,
}

/// The properties that the transactions of a group share.
#[derive(PartialEq)]
struct GroupShape {
    participants: Participants,
    kind: BlockKind,
    needs_success: bool,
    /// The gate, with the number of the pipeline, so that no other client waits at this gate (Q3).
    gate: Option<(ShardId, u64)>,
    /// Whether the gate leaves no lock of these transactions or of their predecessors (O7).
    unlocks: bool,
}

/// The transactions of a future group. Batches become groups in their order.
struct PlannedBatch {
    shape: GroupShape,
    positions: Vec<PipelinePosition>,
    tags: Vec<u64>,
    contents: GroupContents,
    bytes: usize,
}

/// The place of an operation that can be sent ahead.
struct Placement {
    /// The index of the batch.
    batch: usize,
    /// The size of the operation in that batch, with its guards.
    bytes: usize,
}

/// Builds the batches of one turn.
struct Planner<'a> {
    context: SendContext<'a>,
    session: Session,
    batches: Vec<PlannedBatch>,
    /// The number of transactions in all batches.
    count: usize,
    /// The number of further sequence numbers that all participants of the batches accept.
    window: usize,
}

impl Pipelines {
    /// Begins guarded groups for the transactions whose predecessors all have ids.
    pub(in crate::coordinator) fn send_ahead(&mut self, now: Time, context: SendContext<'_>) {
        self.salt = (self.salt.rotate_left(32) ^ now.0).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        if self.agenda.candidates.is_empty() {
            return;
        }
        let Some(session) = context.session.current() else { return self.agenda.candidates.clear() };
        let mut planner = Planner { context, session, batches: Vec::new(), count: 0, window: usize::MAX };
        while let Some(position) = self.agenda.candidates.pop_front() {
            let Some(pipeline) = self.all.get_mut(&position.pipeline) else { continue };
            let is_local_only = self.are_locks_exclusive || pipeline.mode() == PipelineMode::LocalOverlap;

            pipeline.reroute(position.number, planner.context.driver.links.map());
            if let Some(placement) = planner.place(now, pipeline, position, is_local_only) {
                planner.move_to_batch(now, pipeline, position, placement);
                pipeline.wake_successors(position.number, &mut self.agenda);
            }
        }
        for batch in planner.batches {
            self.begin_guarded(now, batch, session, &mut planner.context);
        }
    }

    fn begin_guarded(
        &mut self,
        now: Time,
        batch: PlannedBatch,
        session: Session,
        context: &mut SendContext<'_>,
    ) {
        let PlannedBatch { shape, positions, tags, contents, .. } = batch;
        let range = context.session.take_range(session, tags.len());
        let mut group = TxnGroup::of(range, &shape.participants, contents, tags);
        let mut guards = Guards::new(shape.gate.map(|(shard, _)| shard), shape.needs_success, shape.unlocks);
        if shape.unlocks && shape.participants.len() > 1 {
            group.last_voter = shape.gate.map(|(shard, _)| shard);
        }
        let id = context.driver.machine.next_id();
        for (seq, position) in range.seqs().zip(positions) {
            let pipeline = pipeline_at(&mut self.all, position);
            pipeline.set_id(position.number, id, seq);
            for state in pipeline.awaited(position.number) {
                let OpState::Sent { group: earlier, seq: earlier_seq } = state else {
                    unreachable!("O2: a predecessor gets its id first")
                };
                guards.add(&mut group, seq, earlier, earlier_seq, &context.driver.machine);
            }
        }
        self.gates.add(id, &guards);
        group.payload.guards = Some(Box::new(guards));
        context.driver.begin(now, group);
    }
}

impl Planner<'_> {
    /// Finds or adds a batch for the operation at `position`. Returns `None` if it cannot be sent
    /// ahead. With `is_local_only`, it may follow only intra-shard predecessors.
    fn place(
        &mut self,
        now: Time,
        pipeline: &Pipeline,
        position: PipelinePosition,
        is_local_only: bool,
    ) -> Option<Placement> {
        let op = pipeline.candidate(position.number)?;
        let (participants, kind, own_bytes) = self.describe(op)?;

        let awaited = pipeline[position.number].awaited;
        let guarded_bytes = own_bytes + awaited as usize * size_of::<command::Guard>();
        if awaited > MAX_PREDECESSORS || guarded_bytes > VALUE_BYTES / 2 || self.count >= self.window {
            return None;
        }

        let (first_batch, gate) =
            self.place_after(&participants, pipeline.awaited(position.number), is_local_only)?;
        let Driver { links, limits, .. } = &*self.context.driver;
        if matches!(op, DeferredOp::Txn(txn) if !txn.may_send_ahead(now, gate.is_some(), links, limits)) {
            return None;
        }

        let unlocks = pipeline.has_logged_reads() && gate.is_some();
        let bytes = if unlocks { guarded_bytes + command::transfers_bytes(1) } else { guarded_bytes };
        let shape = GroupShape {
            participants,
            kind,
            needs_success: pipeline.mode() == PipelineMode::UntilRefused,
            gate: gate.map(|shard| (shard, position.pipeline)),
            unlocks,
        };

        let batch = self.find_batch(first_batch, &shape, bytes).or_else(|| self.add_batch(now, shape))?;
        Some(Placement { batch, bytes })
    }

    /// Moves the operation at `position` from its pipeline into its batch.
    fn move_to_batch(
        &mut self,
        now: Time,
        pipeline: &mut Pipeline,
        position: PipelinePosition,
        placement: Placement,
    ) {
        let (tag, op) = pipeline.plan(position.number, placement.batch);
        self.count += 1;

        let batch = &mut self.batches[placement.batch];
        batch.positions.push(position);
        batch.tags.push(tag);
        batch.bytes += placement.bytes;

        match (op, &mut batch.contents) {
            (DeferredOp::Txn(mut txn), contents) => {
                txn.on_sent_ahead(now, &self.context.driver.links, &self.context.driver.limits);
                contents.push(txn);
            }
            (DeferredOp::Op(read), GroupContents::Reads(reads)) => reads.0.push(read),
            (DeferredOp::Op(_), _) => unreachable!("a batch has one kind of block"),
        }
    }

    /// Returns the participants of an operation, its kind of block, and its size in that block.
    /// Returns `None` if it needs the checks of admission.
    fn describe(&self, op: &DeferredOp) -> Option<(Participants, BlockKind, usize)> {
        let SendContext { accounts, reads, driver, .. } = &self.context;
        match op {
            DeferredOp::Txn(txn) => {
                let kind = txn.block_kind();
                let bytes = if kind == BlockKind::Plain {
                    size_of::<command::TransferRecord>()
                } else {
                    txn.block_bytes()
                };
                let is_ready =
                    accounts.has_all(&driver.account_map, txn) && reads.knows_receiver(txn, &driver.links);
                is_ready.then(|| (txn.participants().clone(), kind, bytes))
            }
            DeferredOp::Op(Op::Read(account, _)) if !accounts.has(&driver.account_map, *account) => None,
            DeferredOp::Op(read) => {
                let home = read.read_home(&driver.account_map, driver.links.map())?;
                // The answer has to fit into a frame, too.
                let bytes = read.read_target()?.bytes().max(BlockResult::NOTED_BYTES);
                Some((Participants::of(&[home]), BlockKind::Reads, bytes))
            }
        }
    }

    /// Returns the index of the first batch that an operation in the shards `own` may join, and its
    /// gate if it needs one. Returns `None` if guards cannot order it after `predecessors`.
    ///
    /// A transaction shares the gate of its predecessors. All votes that a gate waits for have
    /// therefore been requested, and no lock is held for more than one additional round trip (O3).
    fn place_after(
        &self,
        own: &[ShardId],
        predecessors: impl Iterator<Item = OpState>,
        is_local_only: bool,
    ) -> Option<(usize, Option<ShardId>)> {
        let mut first_batch = 0;
        let mut shared_gate = None;
        let mut new_gate = None;
        for state in predecessors {
            let (shards, gate) = match state {
                OpState::Planned(index) => {
                    first_batch = first_batch.max(index);
                    let GroupShape { participants, gate, .. } = &self.batches[index].shape;
                    (&participants[..], gate.map(|(shard, _)| shard))
                }
                OpState::Sent { group, .. } => {
                    let awaits_votes = |group: &&TxnGroup| {
                        group.range.session == self.session && !group.is_fenced() && !group.all_voted()
                    };
                    let group = self.context.driver.machine.get(group).filter(awaits_votes)?;
                    (&group.participants[..], group.shut_gate())
                }
                _ => return None,
            };
            let has_other_gate =
                gate.is_some_and(|gate| !own.contains(&gate) || *shared_gate.get_or_insert(gate) != gate);
            if has_other_gate || is_local_only && shards.len() > 1 {
                return None;
            }
            if shards.iter().any(|shard| !own.contains(shard)) {
                new_gate = Some(*shards.iter().find(|shard| own.contains(shard))?);
            }
        }
        Some((first_batch, shared_gate.or(new_gate)))
    }

    fn find_batch(&self, first: usize, shape: &GroupShape, bytes: usize) -> Option<usize> {
        let Limits { group_max, frame_bytes, .. } = self.context.driver.limits;
        let fits = |batch: &PlannedBatch| {
            batch.shape == *shape && batch.tags.len() < group_max && batch.bytes + bytes <= frame_bytes
        };
        let end = self.batches.len();
        (first.max(end.saturating_sub(SEARCHED_BATCHES))..end).find(|index| fits(&self.batches[*index]))
    }

    /// Adds an empty batch and returns its index, if all of its participants are ready for guarded
    /// transactions.
    fn add_batch(&mut self, now: Time, shape: GroupShape) -> Option<usize> {
        let SendContext { session, driver, .. } = &mut self.context;
        let shards = &shape.participants[..];
        let window = session.window_left(self.session, shards, driver);
        let links = &driver.links;
        let has_leader = |shard: &ShardId| links[shard.index()].leader().is_some();

        if shards.len() > MAX_PARTICIPANTS
            || !shards.iter().all(has_leader)
            || !session.is_accepted(shards, links)
            || links.obstacle(now, shards).is_some()
            || window <= self.count
        {
            return None;
        }
        self.window = self.window.min(window);
        let contents = GroupContents::empty(shape.kind);
        let bytes = GuardBlock::bytes(0) + command::transfers_bytes(0);
        self.batches.push(PlannedBatch { shape, positions: Vec::new(), tags: Vec::new(), contents, bytes });
        Some(self.batches.len() - 1)
    }
}
