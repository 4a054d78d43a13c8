//! Reads the log of one shard from the disks of its cluster, as a candidate does in phase 1.
//!
//! A decided value counts from whichever disk has it intact. For any other slot, each disk stands
//! for the promise that its server would make, and [`choose`] finds the value by the servers' own
//! rules: the vote of the highest ballot (P2), if a majority of the disks that count (W3) vouches
//! for the slot (P3, W2). Votes matter even without damage, because decisions are written later
//! than votes, so that no disk knows the last ones after `kill -9` of all servers.
//!
//! Disks that contradict each other give no log, because nothing says which of them is right.

use std::collections::BTreeMap;
use std::fmt::Display;

use super::{ShardLog, Source};
use crate::bank::{Anchor, Bank, Effects, command};
use crate::config::{Topology, limits};
use crate::exit::CommandError;
use crate::paxos::choose;
use crate::paxos::message::Promise;
use crate::shard::drive;
use crate::shard::witness::Memory;
use crate::types::{NodeId, Origin, Rejoined, ShardId, Slot, SnapshotInfo, Value};
use crate::wal::{Disk, Expected, Identity, Recovered, StorageError, Wal};

/// The most runs of lost slots that a message names.
const NAMED_RUNS: usize = 10;

/// The directory of a server.
pub(super) type Directory<'a, F> = (Identity, &'a Source<F>);

/// The opened disks of one cluster.
pub(super) struct Cluster<'a, D: Disk> {
    topology: Topology,
    shard: ShardId,
    disks: Vec<ServerLog<'a, D>>,
    /// Whether a single disk suffices, whether it has a vote or not. Decided slots may then be
    /// missing.
    pub trusts_any: bool,
    /// The faults of single disks, including those that cannot be opened.
    pub faults: Vec<String>,
}

/// The log of one server.
struct ServerLog<'a, D: Disk> {
    name: &'a str,
    server: NodeId,
    origin: Origin,
    snapshot: Option<SnapshotInfo>,
    promise: Promise,
    wal: Wal<D>,
}

/// The decided state and values that the disks hold.
pub(super) struct Decided {
    /// The newest state that a disk can start from.
    base: Bank,
    values: BTreeMap<Slot, Value>,
    /// The last states of the disks whose logs do not reach `base`. Only its journal can show that
    /// they belong to the same history.
    pub behind: Vec<JournalEnd>,
}

/// The end of the journal in some state of a source.
pub(super) struct JournalEnd {
    pub source: String,
    pub head: Anchor,
    /// The slot of that state, if the source knows it as decided.
    pub decided: Option<Slot>,
}

impl<'a, D: Disk> ServerLog<'a, D> {
    /// Opens a disk, and returns its damage, too.
    fn open<F>((identity, source): Directory<'a, F>, disk: D) -> Result<(Self, Vec<String>), CommandError> {
        let Identity { cluster_id, topology, server, .. } = identity;
        let expected = Expected { cluster_id: Some(cluster_id), topology, server };
        let (wal, recovered) = Wal::open(disk, expected).map_err(|e| CommandError::failure(e.what()))?;
        let Recovered { incarnation, origin, promised, decided, snapshot, votes, loss, damaged, .. } =
            recovered;
        if let Some(((slot, ..), _)) = votes.iter().zip(decided.0 + 1..).find(|(vote, n)| vote.0.0 != *n) {
            let what = format!("wal: damaged (W2): the next vote after slot {decided} is for slot {slot}");
            return Err(CommandError::failure(what));
        }
        let votes = votes.into_iter().map(|(_, ballot, value)| (ballot, value)).collect();
        let voter = origin == Origin::Founder;
        let promise = Promise { ballot: promised, decided, votes, loss, incarnation, voter };
        Ok((ServerLog { name: &source.name, server, origin, snapshot, promise, wal }, damaged))
    }

    /// The slot of the snapshot from which the log continues.
    fn start(&self) -> Slot {
        self.snapshot.map_or(Slot::ZERO, |snapshot| snapshot.slot)
    }

    /// Whether the disk has a vote in a cluster with these members (W3). A disk that was never
    /// admitted has none, and a replaced disk has lost it. For a disk that founds the bank, its own
    /// vote may be the only evidence.
    fn votes(&self, members: &BTreeMap<NodeId, Rejoined>) -> bool {
        let is_mine = |known: &Rejoined| known.incarnation == self.promise.incarnation;
        let founds = || {
            let first = self.promise.cast().filter(|(slot, ..)| *slot == Slot(1));
            let mut named = first.flat_map(|(_, _, value)| command::rejoined(value));
            named.any(|(server, known)| server == self.server && is_mine(&known))
        };
        members.get(&self.server).map_or_else(|| self.origin == Origin::Founder || founds(), is_mine)
    }
}

impl<'a, D: Disk> Cluster<'a, D> {
    pub(crate) fn open<F: Fn() -> D>(topology: Topology, shard: ShardId, dirs: &[Directory<'a, F>]) -> Self {
        Cluster::on_disks(topology, shard, dirs, dirs.iter().map(|(_, source)| (source.open)()).collect())
    }

    /// `opened` has the disk of each directory.
    pub(super) fn on_disks<F>(
        topology: Topology,
        shard: ShardId,
        dirs: &[Directory<'a, F>],
        opened: Vec<D>,
    ) -> Self {
        let (mut disks, mut faults) = (Vec::new(), Vec::new());
        for (dir, disk) in dirs.iter().zip(opened) {
            let named = |what: String| format!("{}/{what}", dir.1.name);
            match ServerLog::open(*dir, disk) {
                Ok((disk, damaged)) => {
                    disks.push(disk);
                    faults.extend(damaged.into_iter().map(named));
                }
                Err(e) => faults.push(named(e.message)),
            }
        }
        Cluster { topology, shard, disks, trusts_any: false, faults }
    }

    /// Reads the log from a snapshot of the slot `newest` or an earlier one.
    ///
    /// # Errors
    ///
    /// The disks contradict each other, or those that vote are no majority.
    pub(crate) fn read(&mut self, newest: Slot) -> Result<ShardLog, CommandError> {
        self.check_majority(self.disks.len())?;
        let decided = self.compare(newest)?;
        self.follow(decided, newest)
    }

    /// Reads the slots that any disk has behind a state from elsewhere.
    pub(super) fn read_behind(&mut self, base: Bank) -> Result<ShardLog, CommandError> {
        if self.disks.is_empty() {
            return Ok(ShardLog::of(self.shard, base, Slot::ZERO));
        }
        self.trusts_any = true;
        let values = self.decided_values()?;
        self.follow(Decided { base, values, behind: Vec::new() }, Slot(u64::MAX))
    }

    /// Continues a state with decided values and votes, as far as they have no gap.
    fn follow(
        &self,
        Decided { base, values: decided, .. }: Decided,
        newest: Slot,
    ) -> Result<ShardLog, CommandError> {
        let mut members = base.members().clone();
        let known = self.known();
        let mut log = ShardLog::of(self.shard, base, known);
        loop {
            let next = log.last().next();
            let found = match decided.get(&next) {
                Some(value) => vec![value.clone()],
                None => {
                    let promises = self.counted_promises(&members, log.last());
                    if next > known {
                        self.check_majority(promises.len())?;
                    }
                    let (votes, doubtful) = choose(&promises, log.last(), self.quorum());
                    let vouched = (next.0..doubtful.map_or(u64::MAX, |slot| slot.0)).map(Slot);
                    let open = vouched.take_while(|slot| !decided.contains_key(slot));
                    let chosen: Vec<Value> =
                        open.map_while(|slot| Some(votes.get(&slot)?.1.clone())).collect();
                    if chosen.is_empty() {
                        log.lost = match next <= known {
                            true => Some(self.describe_lost(next, known, &decided, newest)?),
                            false => (doubtful == Some(next)).then(|| self.describe_doubt(next)),
                        };
                        return Ok(log);
                    }
                    chosen
                }
            };
            members.extend(found.iter().flat_map(command::rejoined));
            log.values.extend(found);
        }
    }

    fn check_majority(&self, found: usize) -> Result<(), CommandError> {
        if found >= self.quorum() { Ok(()) } else { enough(&self.topology, self.shard, found, &self.faults) }
    }

    fn quorum(&self) -> usize {
        if self.trusts_any { 1 } else { self.topology.roster().majority() }
    }

    /// The last slot that any disk knows as decided.
    pub(super) fn known(&self) -> Slot {
        self.disks.iter().map(|disk| disk.promise.known()).max().unwrap_or_default()
    }

    /// The memories of the servers as witnesses (W4).
    pub(super) fn memories(&self) -> impl Iterator<Item = Memory> + '_ {
        self.disks.iter().map(|disk| Memory::decode(None, disk.wal.memory().1))
    }

    /// The promises of the disks that count for the slots after `decided`. A vote may show that a
    /// disk was replaced, although no disk knows that as decided (W3).
    fn counted_promises(
        &self,
        members: &BTreeMap<NodeId, Rejoined>,
        decided: Slot,
    ) -> BTreeMap<NodeId, Promise> {
        let voters = self.disks.iter().filter(|disk| self.trusts_any || disk.votes(members));
        let mut promises: BTreeMap<_, _> = voters.map(|disk| (disk.server, disk.promise.clone())).collect();
        let (votes, _) = choose(&promises, decided, self.topology.roster().majority());
        for (server, known) in votes.values().flat_map(|(_, value)| command::rejoined(value)) {
            promises.retain(|of, promise| {
                self.trusts_any || *of != server || promise.incarnation == known.incarnation
            });
        }
        promises
    }

    /// Names the decided slots from `first` on that no disk has.
    ///
    /// # Errors
    ///
    /// They are not lost, but in a snapshot that was taken during the reading.
    fn describe_lost(
        &self,
        first: Slot,
        known: Slot,
        decided: &BTreeMap<Slot, Value>,
        newest: Slot,
    ) -> Result<String, CommandError> {
        let shard = self.shard;
        if self.disks.iter().any(|disk| disk.start() > newest) {
            return Err(CommandError::failure(format!(
                "{shard}: it takes snapshots faster than it can be read; try again when it is less busy"
            )));
        }
        let (mut runs, mut from) = (Vec::new(), first);
        for present in decided.range(first..).map(|(slot, _)| *slot).chain([known.next()]) {
            if from < present {
                runs.push(super::slots(from, Slot(present.0 - 1)));
            }
            from = present.next();
        }
        let more = if runs.len() > NAMED_RUNS { " and more" } else { "" };
        runs.truncate(NAMED_RUNS);
        Ok(format!(
            "{shard}: a copy lacks {}, because no disk has the decided value of {}{more} intact (W2)",
            super::slots(first, known),
            runs.join(", ")
        ))
    }

    fn describe_doubt(&self, slot: Slot) -> String {
        format!(
            "{}: a copy may lack slot {slot} and later ones, because no majority of the disks can say how it \
             voted there (W2)",
            self.shard
        )
    }

    /// Checks that the disks tell the same story, and returns what they know as decided. Snapshots
    /// after the slot `newest` are passed over.
    ///
    /// # Errors
    ///
    /// Two disks contradict each other, or need a later release.
    pub(crate) fn compare(&mut self, newest: Slot) -> Result<Decided, CommandError> {
        self.compare_votes()?;
        let values = self.decided_values()?;
        self.disks.sort_by_key(|disk| std::cmp::Reverse(disk.start()));
        let (topology, shard) = (self.topology, self.shard);
        let mut base: Option<(&str, Bank)> = None;
        let mut compared = Vec::new();
        let mut behind = Vec::new();
        for disk in self.disks.iter_mut().filter(|disk| disk.start() <= newest) {
            // A disk that waits for its first snapshot, or has lost it, holds no state.
            let is_blank = disk.snapshot.is_none() && disk.promise.decided == Slot::ZERO;
            if is_blank || compared.contains(&disk.snapshot) {
                continue;
            }
            let mut bank = match drive::load(topology, shard, disk.snapshot, &mut disk.wal) {
                Ok(bank) => bank,
                Err(e @ StorageError::Unusable(_)) => return Err(CommandError::failure(e).about(shard)),
                Err(e) => {
                    self.faults.push(format!("{}/{}", disk.name, e.what()));
                    continue;
                }
            };
            compared.push(disk.snapshot);
            match &base {
                None => base = Some((disk.name, bank)),
                Some((name, later)) => {
                    if let Some(what) = difference(shard, &mut bank, &values, later) {
                        return Err(contradict(shard, name, disk.name, what));
                    }
                    if bank.applied() < later.applied() {
                        behind.push(JournalEnd {
                            source: disk.name.into(),
                            head: bank.ledger().head(),
                            decided: Some(bank.applied()),
                        });
                    }
                }
            }
        }
        Ok(Decided {
            base: base.map_or_else(|| Bank::new(topology, shard), |(_, bank)| bank),
            values,
            behind,
        })
    }

    /// P2: a ballot has one value for each slot.
    fn compare_votes(&self) -> Result<(), CommandError> {
        let mut votes = BTreeMap::new();
        for disk in &self.disks {
            for (slot, ballot, value) in disk.promise.cast() {
                let (name, known) = *votes.entry((slot, ballot)).or_insert((disk.name, value));
                if known != value {
                    let what = format!("they voted for different values for slot {slot} in ballot {ballot}");
                    return Err(contradict(self.shard, name, disk.name, what));
                }
            }
        }
        Ok(())
    }

    /// All decided values that some disk has intact, also behind its damage.
    fn decided_values(&mut self) -> Result<BTreeMap<Slot, Value>, CommandError> {
        let mut values: BTreeMap<Slot, (&str, Value)> = BTreeMap::new();
        for disk in &self.disks {
            let (mut next, known) = (disk.start().next(), disk.promise.known());
            while next <= known {
                let entries = disk.wal.read(next, limits::CATCH_UP_BYTES).unwrap_or_else(|e| {
                    self.faults.push(format!("{}/{e}", disk.name));
                    Vec::new()
                });
                next = entries.last().map_or(next, |(slot, ..)| *slot).next();
                for (slot, _, value) in entries.into_iter().filter(|(slot, ..)| *slot <= known) {
                    let (name, first) = values.entry(slot).or_insert_with(|| (disk.name, value.clone()));
                    if *first != value {
                        let what = format!("they have different decided values for slot {slot}");
                        return Err(contradict(self.shard, name, disk.name, what));
                    }
                }
            }
        }
        Ok(values.into_iter().map(|(slot, (_, value))| (slot, value)).collect())
    }
}

/// Says why `later` is no state that `bank` leads to, if the values show that. It applies them
/// up to their first gap.
fn difference(
    shard: ShardId,
    bank: &mut Bank,
    values: &BTreeMap<Slot, Value>,
    later: &Bank,
) -> Option<String> {
    if bank.sessions().floor(shard) != later.sessions().floor(shard) {
        return Some("they do not stem from the same `bank restore`".into());
    }
    let mut effects = Effects::default();
    while bank.applied() < later.applied() && effects.newer_rules.is_none() {
        let slot = bank.applied().next();
        bank.apply(slot, values.get(&slot)?, &mut effects);
    }
    (bank.digest() != later.digest()).then(|| format!("their states differ at slot {}", later.applied()))
}

fn contradict(shard: ShardId, one: &str, other: &str, what: impl Display) -> CommandError {
    CommandError::failure(format!(
        "{shard}: {one} and {other} contradict each other: {what}; one of them was restored or came back from \
         an older copy, so use only the directories with which the bank last ran"
    ))
}

/// Checks that `found` disks are a majority. `faults` may explain why there are no more.
pub(super) fn enough(
    topology: &Topology,
    shard: ShardId,
    found: usize,
    faults: &[String],
) -> Result<(), CommandError> {
    if found >= topology.roster().majority() {
        return Ok(());
    }
    let all = topology.servers_per_cluster;
    let why = if faults.is_empty() { String::new() } else { format!(" ({})", faults.join("; ")) };
    Err(CommandError::failure(format!(
        "{shard}: {found} of {all} servers that vote are here; what it decided takes a majority{why}; a \
         directory that waits for its readmission has no vote"
    )))
}
