//! Reads the log of one shard from the disks of its cluster, as a Paxos candidate does in phase 1.
//!
//! A decided value is taken from any disk that has it intact. For any other slot, each disk
//! represents the promise that its server would make, and [`choose`] finds the value by the
//! servers' own rules: it is the vote of the highest ballot (P2), provided that a majority of the
//! voting disks (W3) *vouches* for the slot, that is, knows for certain how it voted there (P3,
//! W2). Votes matter even without damage: decisions are written later than votes, so after `kill
//! -9` of all servers no disk has the last decisions.
//!
//! Only the members of a slot's epoch have votes for it (M5). A switch that is found among the
//! votes may have been decided, and the new members may have gone on since. The next slot therefore
//! needs a majority of the new members, even if no disk knows of their epoch.
//!
//! If disks contradict each other, reading fails, because nothing shows which of them is right.

use std::fmt::Display;
use std::rc::Rc;

use super::base::Base;
use super::server_log::OpenedServerLog;
use super::values::{DecidedValues, ValueChunk};
use super::voters::Voters;
use super::{AssembledLog, DiskSource, ReadOptions};
use crate::bank::named::Anchor;
use crate::bank::{Bank, SlotEffects, command};
use crate::base::config::{Lineup, Topology};
use crate::base::types::{NodeId, ShardId, Slot, SnapshotInfo, Value};
use crate::base::vec_map::VecMap;
use crate::operate::backup::spool::Spool;
use crate::paxos::choose;
use crate::paxos::message::Promise;
use crate::shard::drive;
use crate::shard::witness::Memory;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::joined;
use crate::wal::{DirectoryIdentity, Disk, StorageError};

/// The maximum number of ranges of lost slots that a message lists.
const MAX_LISTED_RANGES: usize = 10;

/// The data directory of a server, with the identity that is stored in it.
pub(super) type IdentifiedDisk<'a, F> = (DirectoryIdentity, &'a DiskSource<F>);

/// The opened disks of one cluster.
pub(super) struct ClusterDisks<'a, D: Disk> {
    topology: Topology,
    shard: ShardId,
    disks: Vec<OpenedServerLog<'a, D>>,
    /// The latest lineup that is known from elsewhere, such as a configuration.
    pub expected: Option<Lineup>,
    /// Whether any single disk is accepted as a quorum, even one that may not vote. Decided slots
    /// may then be missing.
    pub trusts_any: bool,
    /// The faults of individual disks, including disks that cannot be opened.
    pub faults: Vec<String>,
    pub fetched: FetchedLog,
}

/// The snapshots and decided values that have been read. They never change, so the next pass over
/// the cluster only compares them.
#[derive(Default)]
pub(super) struct FetchedLog {
    spool: Spool,
    snapshots: VecMap<NodeId, (Option<SnapshotInfo>, Rc<Base>)>,
    values: DecidedValues,
}

/// The decided states that the disks hold.
pub(super) struct Decided {
    /// The newest state that a disk can start from.
    base: Rc<Base>,
    /// The last states of the disks whose logs do not reach `base`. Only the journal of `base` can
    /// show whether they belong to the same history.
    pub lagging: Vec<JournalEnd>,
}

/// The end of the journal in one state of a disk or backup.
pub(super) struct JournalEnd {
    pub source: String,
    pub head: Anchor,
    /// The slot of that state, if the source knows it to be decided.
    pub decided: Option<Slot>,
}

impl<'a, D: Disk> ClusterDisks<'a, D> {
    pub(crate) fn open<F: Fn() -> D>(
        topology: Topology,
        shard: ShardId,
        dirs: &[IdentifiedDisk<'a, F>],
    ) -> Self {
        ClusterDisks::on_disks(
            topology,
            shard,
            dirs,
            dirs.iter().map(|(_, source)| (source.open)()).collect(),
            &ReadOptions::default(),
        )
    }

    /// Like [`ClusterDisks::open`], but takes the disks in `opened`, one for each element of
    /// `dirs`.
    pub(super) fn on_disks<F>(
        topology: Topology,
        shard: ShardId,
        dirs: &[IdentifiedDisk<'a, F>],
        opened: Vec<D>,
        options: &ReadOptions,
    ) -> Self {
        let mut disks = Vec::new();
        let mut faults = Vec::new();
        for ((identity, source), disk) in dirs.iter().zip(opened) {
            let with_source = |what: String| format!("{}/{what}", source.name);
            match OpenedServerLog::open(&source.name, *identity, disk, options.servers.get(&identity.server))
            {
                Ok((disk, damaged)) => {
                    disks.push(disk);
                    faults.extend(damaged.into_iter().map(with_source));
                }
                Err(e) => faults.push(with_source(e.to_string())),
            }
        }
        let fetched = FetchedLog { spool: Spool::new(options.scratch.as_deref()), ..FetchedLog::default() };
        let expected = options.lineups.get(shard).cloned();
        ClusterDisks { topology, shard, disks, expected, trusts_any: false, faults, fetched }
    }

    /// Skips the slots that the state of the previous backup covers, if every disk either leads to
    /// that state or has a newer snapshot (J6).
    ///
    /// Returns whether the shard continues the previous backup, that is, whether at least one disk
    /// does either. `true` does not mean that slots are skipped.
    pub(super) fn continue_from(&mut self, previous: &Rc<Base>) -> bool {
        let has_newer = |disk: &OpenedServerLog<'_, D>| disk.snapshot_slot() > previous.lineage.snapshot;
        // M5: if the state ends with votes for a switch, the old members must vouch for them again.
        let is_in_known_epoch = Voters::after(previous, self.topology).epoch() <= self.promised_epoch();
        let mut matching = Vec::new();
        let mut others = Vec::new();
        for disk in &mut self.disks {
            if disk.leads_to(previous) { matching.push(disk) } else { others.push(&*disk) }
        }
        let has_decided = |disk: &OpenedServerLog<'_, D>| disk.promise.known_decided() >= previous.applied();
        // The state may end with votes, which a disk with a newer snapshot may have overruled.
        let is_chosen =
            others.is_empty() && is_in_known_epoch || matching.iter().any(|disk| has_decided(disk));
        if is_chosen && others.iter().all(|disk| has_newer(disk) && has_decided(disk)) {
            for disk in &mut matching {
                disk.previous = Some(previous.clone());
            }
        }
        !matching.is_empty() || others.into_iter().any(has_newer)
    }

    /// Reads the log, starting from a snapshot at or before the slot `newest`.
    ///
    /// # Errors
    ///
    /// The disks contradict each other, or the voting disks are not a majority of the latest
    /// members.
    pub(crate) fn read(&mut self, newest: Slot) -> Result<AssembledLog, CommandError> {
        let decided = self.compare(newest)?;
        self.follow(decided.base, newest)
    }

    /// Returns a log that starts from `base`, a state from elsewhere, and continues with the later
    /// slots that any disk has, up to the first gap. To that end, it sets `trusts_any`.
    pub(super) fn read_after(&mut self, base: Bank) -> Result<AssembledLog, CommandError> {
        if self.disks.is_empty() {
            return Ok(AssembledLog::of(self.shard, base, Slot::ZERO));
        }
        self.trusts_any = true;
        self.fetch_values()?;
        self.follow(Base::new(base).into(), Slot(u64::MAX))
    }

    /// Builds the log after `base` from decided values and votes, up to the first gap.
    fn follow(&self, base: Rc<Base>, newest: Slot) -> Result<AssembledLog, CommandError> {
        let decided = &self.fetched.values;
        let mut voters = Voters::after(&base, self.topology);
        let known = self.last_decided();
        let mut log = AssembledLog::new(self.shard, base, known);
        loop {
            let next = log.last().next();
            let found = match decided.chunk_from(next) {
                Some((_, chunk)) => chunk,
                None => {
                    let promises = self.voting_promises(&voters, log.last());
                    if next > known {
                        self.check_majority(&voters, promises.len())?;
                    }
                    let (votes, first_unvouched) = choose(&promises, log.last(), self.quorum(&voters));
                    let vouched = (next.0..first_unvouched.map_or(u64::MAX, |slot| slot.0)).map(Slot);
                    let open = vouched.take_while(|slot| decided.chunk_from(*slot).is_none());
                    let mut chosen: Vec<Value> =
                        open.map_while(|slot| Some(votes.get(&slot)?.1.clone())).collect();
                    if chosen.is_empty() {
                        log.lost = match next <= known {
                            true => Some(self.describe_lost(next, known, newest)?),
                            false => (first_unvouched == Some(next)).then(|| self.describe_unvouched(next)),
                        };
                        self.check_members(&voters, &log)?;
                        return Ok(log);
                    }

                    // M5: the slots after a lineup may have other voters.
                    if let Some(index) = chosen.iter().position(|value| !command::lineups(value).is_empty()) {
                        chosen.truncate(index + 1);
                    }
                    ValueChunk::from(chosen)
                }
            };
            for value in &found.read()? {
                voters.apply(value);
            }
            log.values.push(found);
        }
    }

    /// Checks that the `voters` at the end of `log` are the latest ones that anything knows of, and
    /// that a majority of them is here (M5).
    fn check_members(&self, voters: &Voters, log: &AssembledLog) -> Result<(), CommandError> {
        let expected = self.expected.as_ref().filter(|lineup| lineup.epoch > voters.epoch());
        if expected.is_none() && self.promised_epoch() <= voters.epoch() {
            let present = self.disks.iter().filter(|disk| self.trusts_any || voters.has_member(disk.server));
            return self.check_majority(voters, present.count());
        }
        // Such a log is known to be incomplete anyway.
        if self.trusts_any || log.lost.is_some() {
            return Ok(());
        }

        let members = expected.map_or("its present servers".into(), |lineup| joined(&lineup.members));
        Err(CommandError::failure(format!(
            "{}: these directories end at slot {}, before the servers of the cluster changed, so they are stale; name \
             the latest directories of {members}",
            self.shard,
            log.last()
        )))
    }

    /// The latest epoch that a disk has promised. The switch to it is decided (M3).
    fn promised_epoch(&self) -> u32 {
        self.disks.iter().map(|disk| disk.promise.ballot.epoch()).max().unwrap_or(0)
    }

    fn check_majority(&self, voters: &Voters, found: usize) -> Result<(), CommandError> {
        if found >= self.quorum(voters) {
            Ok(())
        } else {
            voters.require_majority(self.shard, found, &self.faults)
        }
    }

    fn quorum(&self, voters: &Voters) -> usize {
        if self.trusts_any { 1 } else { voters.majority() }
    }

    /// The last slot that any disk knows to be decided.
    pub(super) fn last_decided(&self) -> Slot {
        self.disks.iter().map(|disk| disk.promise.known_decided()).max().unwrap_or_default()
    }

    /// The servers' witness records of how far other servers have got (W4).
    pub(super) fn memories(&self) -> impl Iterator<Item = Memory> + '_ {
        self.disks.iter().map(|disk| Memory::decode(None, &disk.memory))
    }

    /// Returns the promises of the disks that may vote on the slots after `decided`. A disk is
    /// excluded if a vote shows that it was replaced, even if no disk knows that slot to be decided
    /// (W3).
    fn voting_promises(&self, voters: &Voters, decided: Slot) -> VecMap<NodeId, Promise> {
        let has_vote =
            |disk: &OpenedServerLog<'_, D>| voters.has_member(disk.server) && disk.may_vote(&voters.admitted);
        let voting = self.disks.iter().filter(|disk| self.trusts_any || has_vote(disk));
        let mut promises: VecMap<_, _> = voting.map(|disk| (disk.server, disk.promise.clone())).collect();
        let (votes, _) = choose(&promises, decided, voters.majority());
        for (server, known) in votes.values().flat_map(|(_, value)| command::rejoined(value)) {
            promises.retain(|of, promise| {
                self.trusts_any || *of != server || promise.incarnation == known.incarnation
            });
        }
        promises
    }

    /// Describes the decided slots from `first` to `last_decided` that no disk has.
    ///
    /// # Errors
    ///
    /// The slots are not lost, but are in a snapshot that was taken during the read.
    fn describe_lost(&self, first: Slot, known: Slot, newest: Slot) -> Result<String, CommandError> {
        let shard = self.shard;
        if self.disks.iter().any(|disk| disk.snapshot_slot() > newest) {
            return Err(CommandError::failure(format!(
                "{shard}: it takes snapshots faster than it can be read; try again when it is less busy"
            )));
        }
        let mut ranges = Vec::new();
        let mut from = first;
        let later = self.fetched.values.later_chunks(first).take_while(|present| present.start <= known);
        for present in later.chain(std::iter::once(known.next()..known.next())) {
            if from < present.start {
                ranges.push(super::slots(from, Slot(present.start.0 - 1)));
            }
            from = present.end;
        }
        let more = if ranges.len() > MAX_LISTED_RANGES { " and more" } else { "" };
        ranges.truncate(MAX_LISTED_RANGES);
        Ok(format!(
            "{shard}: a copy lacks {}, because no disk has the decided value of {}{more} intact",
            super::slots(first, known),
            ranges.join(", ")
        ))
    }

    fn describe_unvouched(&self, slot: Slot) -> String {
        format!(
            "{}: a copy may lack slot {slot} and later ones, because too few of the disks still have their \
             votes for these slots",
            self.shard
        )
    }

    /// Checks that the disks agree with each other, and returns their decided states. Snapshots
    /// after the slot `newest` are skipped.
    ///
    /// # Errors
    ///
    /// Two disks contradict each other, or a disk needs a later release.
    pub(crate) fn compare(&mut self, newest: Slot) -> Result<Decided, CommandError> {
        self.compare_votes()?;
        self.fetch_values()?;
        self.disks.sort_by_key(|disk| std::cmp::Reverse(disk.start()));
        let mut base: Option<(&str, Rc<Base>)> = None;
        let mut compared = Vec::new();
        let mut lagging = Vec::new();
        for index in 0..self.disks.len() {
            let disk = &self.disks[index];
            let OpenedServerLog { name, snapshot, .. } = *disk;
            // A disk that is waiting for its first snapshot, or has lost it, holds no state.
            let is_blank = disk.start() == Slot::ZERO && disk.promise.decided == Slot::ZERO;
            if disk.snapshot_slot() > newest || is_blank || compared.contains(&snapshot) {
                continue;
            }
            let Some(state) = self.fetch_base(index)? else { continue };
            compared.push(snapshot);
            let Some((other, later)) = &base else {
                base = Some((name, state));
                continue;
            };
            let mut bank = state.load()?;
            if let Some(what) = difference(self.shard, &mut bank, &self.fetched.values, later)? {
                return Err(contradiction_error(self.shard, other, name, what));
            }
            if bank.applied() < later.applied() {
                lagging.push(JournalEnd {
                    source: name.into(),
                    head: bank.ledger().head(),
                    decided: Some(bank.applied()),
                });
            }
        }
        let blank = || Base::new(Bank::new(self.topology, self.shard)).into();
        Ok(Decided { base: base.map_or_else(blank, |(_, base)| base), lagging })
    }

    /// Returns the state from which the log of the disk at `index` continues, or `None` if it is
    /// damaged.
    fn fetch_base(&mut self, index: usize) -> Result<Option<Rc<Base>>, CommandError> {
        let ClusterDisks { topology, shard, .. } = *self;
        let disk = &mut self.disks[index];
        let fetched = self.fetched.snapshots.get(&disk.server).filter(|(info, _)| *info == disk.snapshot);
        if let Some(base) = disk.previous.as_ref().or(fetched.map(|(_, base)| base)) {
            return Ok(Some(base.clone()));
        }
        match drive::load(topology, shard, disk.snapshot, |slot, n| disk.piece(slot, n)) {
            Ok(bank) => {
                let base = Rc::new(Base::new(bank).spool(topology, shard, self.fetched.spool.dir())?);
                self.fetched.snapshots.insert(disk.server, (disk.snapshot, base.clone()));
                Ok(Some(base))
            }
            Err(e @ StorageError::Unusable(_)) => Err(CommandError::failure(e).about(shard)),
            Err(e) => {
                self.faults.push(format!("{}/{}", disk.name, e.what()));
                Ok(None)
            }
        }
    }

    /// Checks that all votes for the same slot and ballot have the same value (P2).
    fn compare_votes(&self) -> Result<(), CommandError> {
        let mut votes = VecMap::new();
        for disk in &self.disks {
            for (slot, ballot, value) in disk.promise.remembered_votes() {
                let (name, known) = *votes.entry((slot, ballot)).or_insert((disk.name, value));
                if known != value {
                    let what = format!("they voted for different values for slot {slot} in ballot {ballot}");
                    return Err(contradiction_error(self.shard, name, disk.name, what));
                }
            }
        }
        Ok(())
    }

    /// Fetches each decided value from the first disk that has it intact, including values after a
    /// damaged slot. The other disks send their values only if their hash differs.
    fn fetch_values(&mut self) -> Result<(), CommandError> {
        let FetchedLog { spool, values, .. } = &mut self.fetched;
        for disk in &mut self.disks {
            let mut next = disk.start().next();
            let known = disk.promise.known_decided();
            while next <= known {
                let (name, mut earlier) = match values.chunk_from(next) {
                    Some((name, chunk)) => (name, chunk.read()?),
                    None => ("", Vec::new()),
                };
                earlier.truncate((known.next().0 - next.0) as usize);
                let last = match earlier.len() as u64 {
                    0 => values
                        .later_chunks(next)
                        .next()
                        .map_or(known, |chunk| known.min(Slot(chunk.start.0 - 1))),
                    count => Slot(next.0 + count - 1),
                };
                let later = || values.later_chunks(last.next()).take_while(|chunk| chunk.end <= known.next());
                if !earlier.is_empty() && disk.has_values(next, &earlier, later()) {
                    next = last.next();
                    continue;
                }
                let on_disk = match disk.values(next, last) {
                    Ok(Ok(on_disk)) => on_disk,
                    Ok(Err(e)) => {
                        self.faults.push(format!("{}/{e}", disk.name));
                        Vec::new()
                    }
                    Err(e) => {
                        self.faults.push(e.to_string());
                        break;
                    }
                };
                if let Some(index) = earlier.iter().zip(&on_disk).position(|(first, value)| first != value) {
                    let what =
                        format!("they have different decided values for slot {}", next.0 + index as u64);
                    return Err(contradiction_error(self.shard, name, disk.name, what));
                }
                let first = next;
                next = if on_disk.is_empty() {
                    disk.after_gap(first)
                } else {
                    Slot(first.0 + on_disk.len() as u64)
                };
                if earlier.is_empty() {
                    values.insert(first, disk.name, on_disk, spool)?;
                }
            }
        }
        Ok(())
    }
}

/// Applies `values` to `bank` up to the slot of `later`, and describes the mismatch if the two
/// states then differ. Returns `None` if they agree, or if a gap in `values` prevents the
/// comparison.
fn difference(
    shard: ShardId,
    bank: &mut Bank,
    values: &DecidedValues,
    later: &Base,
) -> Result<Option<String>, CommandError> {
    if bank.sessions().floor(shard) != later.sessions().floor(shard) {
        return Ok(Some("they do not stem from the same `bank restore`".into()));
    }
    let mut effects = SlotEffects::default();
    while bank.applied() < later.applied() {
        let Some((_, chunk)) = values.chunk_from(bank.applied().next()) else { return Ok(None) };
        for (slot, value) in (bank.applied().next().0..=later.applied().0).map(Slot).zip(chunk.read()?) {
            bank.apply(slot, &value, &mut effects);
            if let Some(newer_rules) = &effects.newer_rules {
                return Err(CommandError::failure(newer_rules).about(shard));
            }
        }
    }
    Ok((bank.digest() != later.digest).then(|| format!("their states differ at slot {}", later.applied())))
}

fn contradiction_error(shard: ShardId, one: &str, other: &str, what: impl Display) -> CommandError {
    CommandError::failure(format!(
        "{shard}: {one} and {other} contradict each other: {what}; one of them was restored from a backup or from \
         an older copy, so use only the directories with which the bank last ran"
    ))
}
