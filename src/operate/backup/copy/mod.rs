//! Reads a consistent state of a whole bank from the disks of its servers, whether they are running
//! or not.
//!
//! Every prefix of a shard's log gives a state that the shard was in. Prefixes of several shards
//! form a state of the bank only if none of them contains an effect whose cause is missing
//! elsewhere: a credit without its debit would create money. The disks of running servers are read
//! one after the other, so the logs that are read last may be too long. They are truncated until no
//! contradiction is left. This finds a consistent global state as Chandy and Lamport's snapshots
//! do, but after the fact instead of with marker messages. In-doubt transactions are part of the
//! state, and the servers that start from it finish them (T4).
//!
//! The backup contains everything that was acknowledged to clients before the read began, because a
//! majority of the shard's disks holds each decided slot (see `cluster`). Everything that is
//! truncated was decided after the read began. That guarantee fails if damage destroyed a slot on
//! too many disks, or if the disks of a shard are stale. A pass over the logs that truncates
//! anything is therefore repeated: the next pass must keep everything that the previous one found,
//! or else the backup is reported as incomplete.
//!
//! Snapshots cannot be truncated. The newest snapshot of each shard is therefore determined first,
//! and newer ones are not used, so every snapshot that is used predates the reading of all logs.
//! The same holds for a state of the previous backup, which may be used instead of a snapshot.

mod base;
mod cluster;
mod growth;
pub(crate) mod remains;
mod server_log;
mod shard_log;
mod values;
mod voters;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

pub(super) use self::base::{Base, StateLineage};
use self::cluster::{ClusterDisks, FetchedLog, IdentifiedDisk};
pub(super) use self::growth::counted_clusters;
use self::growth::{GrowthStage, MissingStep};
use self::shard_log::{AssembledLog, ReplayTrace, ReplayedState};
use self::voters::Voters;
use crate::bank::command::Command;
use crate::bank::named::Anchor;
use crate::bank::{Bank, TxnStatus};
use crate::base::config::{Lineups, Topology};
use crate::base::types::{NodeId, Session, ShardId, Slot, TxnId};
use crate::base::vec_map::VecMap;
use crate::operate::backup::currencies;
use crate::operate::backup::logged_events::LoggedEvents;
use crate::shard::witness::Memory;
use crate::terminal::exit::CommandError;
use crate::transport::admin::backup_log::LogRequester;
use crate::wal::{DirectoryIdentity, Disk, newest_snapshot, read_identity};

/// The maximum number of passes over the logs. Passes are repeated if the servers advance too fast.
const ATTEMPTS: usize = 10;

/// The disk of one server, which can be opened repeatedly. Writes to an opened disk are discarded.
pub struct DiskSource<F> {
    /// The name of the disk in messages.
    pub name: String,
    pub open: F,
}

/// What [`read`] knows beforehand, and the settings with which it saves memory and network traffic.
#[derive(Default)]
pub(super) struct ReadOptions {
    /// The lineups that were known as decided before the read. The logs must reach their epochs
    /// (M5).
    pub lineups: Lineups,
    /// The directory for temporary files. Without one, the logs stay in memory.
    pub scratch: Option<PathBuf>,
    /// The servers that read their logs themselves, each with a function that queries it. The
    /// answers describe the log as it was when the server's source was last opened.
    pub servers: VecMap<NodeId, LogRequester>,
    /// The states of the previous backup.
    pub previous: VecMap<ShardId, Rc<Base>>,
    /// The minimum time between passes over the logs, from the third pass on. It is zero unless
    /// running servers are read.
    pub reread_interval: Duration,
}

/// A consistent state of a bank: its identity, and the states of all clusters that have joined, in
/// shard order.
#[derive(Debug)]
pub struct BackupStates {
    /// Identifies the whole bank, not one of its clusters.
    pub cluster_id: u128,
    pub topology: Topology,
    pub banks: Vec<Bank>,
    /// For each shard, the events that its log adds between its snapshot and its state in `banks`.
    pub(super) events: Vec<LoggedEvents>,
    pub(super) lineages: Vec<StateLineage>,
    /// For each shard, the last slot that a disk knows to be decided, and the end of the journal at
    /// that slot.
    pub decided: Vec<(Slot, Anchor)>,
    /// Descriptions of the slots that the states lack although they may have been acknowledged to
    /// clients. The backup is complete only if this is empty.
    pub left_out: Vec<String>,
    /// The shards whose logs lead to another state than the previous backup has at the same slot.
    pub(super) diverged: Vec<ShardId>,
    /// Descriptions of the faults of individual disks.
    pub faults: Vec<String>,
}

/// Reads a consistent state of the whole bank.
///
/// # Errors
///
/// The directories belong to different banks or contradict each other, a majority of a shard's
/// servers is missing or unreadable, or the servers advance faster than they can be read.
pub(super) fn read<D: Disk, F: Fn() -> D>(
    sources: &[DiskSource<F>],
    options: ReadOptions,
) -> Result<BackupStates, CommandError> {
    let GroupedDirs { identity: DirectoryIdentity { cluster_id, topology, .. }, shards, unidentified } =
        group_by_shard(sources)?;
    // Only its log can tell how many directories a cluster needs.
    for shard in topology.roster().shards().filter(|shard| !shards.contains_key(shard)) {
        Voters::new(topology, options.lineups.get(shard)).require_majority(shard, 0, &unidentified)?;
    }
    let previous: VecMap<_, _> =
        options.previous.iter().map(|(shard, base)| (*shard, (base.applied(), base.digest))).collect();
    let reread_interval = options.reread_interval;
    let polls = crossbeam::channel::tick(reread_interval);
    let mut reader = BankLogReader { topology, shards, options, fetched: VecMap::new() };
    // The ends of the logs and the faults in the previous pass.
    let mut before: Option<(Vec<Slot>, Vec<String>)> = None;
    // `earlier_milestones` keeps the witness milestones of the first successful pass: a witness may
    // be ahead of a log that is read in the same pass, but not of a log that is read later.
    let mut attempt = 0;
    let mut earlier_milestones = None;
    loop {
        attempt += 1;
        if attempt > 2 {
            polls.recv().expect("ticks never end");
        }
        let read = reader.read_logs();
        let read = read.and_then(|(logs, faults)| Ok((state_of(&topology, &logs)?, logs, faults)));
        let (Consistent { banks, traces, unfinished }, logs, mut faults) = match read {
            Ok(read) => read,
            Err(e) if attempt == ATTEMPTS && unidentified.is_empty() => return Err(e),
            Err(e) if attempt == ATTEMPTS => {
                return Err(CommandError::failure(format!("{} ({})", e.message, unidentified.join("; "))));
            }
            Err(_) => continue,
        };
        let ends: Vec<Slot> = logs.iter().map(AssembledLog::last).collect();
        let milestones: &Vec<Slot> =
            earlier_milestones.get_or_insert_with(|| logs.iter().map(|log| log.remembered).collect());
        let mut left_out = left_out(&logs, &banks, before.as_ref().map_or(&ends, |(ends, _)| ends));
        left_out.extend(
            logs.iter().zip(milestones).filter_map(|(log, milestone)| log.describe_staleness(*milestone)),
        );
        if let Some(step) = unfinished
            && !left_out.is_empty()
        {
            left_out
                .push(format!("{step}; if a split is under way, let the servers finish it, and try again"));
        }
        // A child copies its cut from its parent on its own, so another pass may succeed even if no
        // log has grown since the last one.
        let may_finish = unfinished.is_some() && !reread_interval.is_zero();
        let is_final = match &before {
            None => left_out.is_empty() && faults.is_empty(),
            Some((earlier, _)) => left_out.is_empty() || *earlier == ends && !may_finish,
        };
        if is_final || attempt == ATTEMPTS {
            // A write that races with the read looks like damage, but not twice, so keep only the
            // faults that both passes saw.
            faults.retain(|fault| before.as_ref().is_none_or(|(_, earlier)| earlier.contains(fault)));
            let (events, decided) = traces.into_iter().map(|trace| (trace.events, trace.decided)).unzip();
            let lineages = logs.iter().zip(&banks).map(|(log, bank)| log.lineage(bank.applied()));
            let lineages = lineages.collect::<Result<_, _>>()?;
            let diverged = diverged(&logs, &previous)?;
            let faults = [unidentified, faults].concat();
            return Ok(BackupStates {
                cluster_id,
                topology,
                banks,
                events,
                lineages,
                decided,
                left_out,
                diverged,
                faults,
            });
        }
        before = Some((ends, faults));
    }
}

/// Returns the shards whose logs cover the slot of their `previous` state, and lead to another
/// digest there.
fn diverged(
    logs: &[AssembledLog],
    previous: &VecMap<ShardId, (Slot, u64)>,
) -> Result<Vec<ShardId>, CommandError> {
    let mut shards = Vec::new();
    for log in logs {
        let is_covered = |(slot, _): &&(Slot, u64)| (log.base.applied()..=log.last()).contains(slot);
        let Some(&(slot, expected)) = previous.get(&log.shard).filter(is_covered) else { continue };

        let digest = if slot == log.base.applied() { log.base.digest } else { log.at(slot)?.0.digest() };
        if digest != expected {
            shards.push(log.shard);
        }
    }
    Ok(shards)
}

/// Compares the disks within each cluster, and returns an error for each cluster whose disks
/// contradict each other. The sources may belong to different banks.
pub(crate) fn contradictions<D: Disk, F: Fn() -> D>(sources: &[DiskSource<F>]) -> Vec<CommandError> {
    let mut clusters: VecMap<_, Vec<IdentifiedDisk<'_, F>>> = VecMap::new();
    for source in sources {
        if let Ok((identity, _)) = read_identity(&(source.open)()) {
            let dirs = clusters.entry((identity.cluster_id, identity.shard)).or_default();
            if dirs.first().is_none_or(|(first, _)| first.topology == identity.topology) {
                dirs.push((identity, source));
            }
        }
    }
    let several = clusters.iter().filter(|(_, dirs)| dirs.len() > 1);
    let opened = several.map(|((_, shard), dirs)| ClusterDisks::open(dirs[0].0.topology, *shard, dirs));
    opened.filter_map(|mut cluster| cluster.compare(Slot(u64::MAX)).err()).collect()
}

type Shards<'a, F> = VecMap<ShardId, Vec<IdentifiedDisk<'a, F>>>;

/// The directories of one bank, grouped by shard.
struct GroupedDirs<'a, F> {
    /// The identity of any one of the directories.
    identity: DirectoryIdentity,
    shards: Shards<'a, F>,
    /// The errors of the directories whose identity cannot be read.
    unidentified: Vec<String>,
}

/// Groups the directories by shard, and checks that they belong to one bank.
fn group_by_shard<D: Disk, F: Fn() -> D>(
    sources: &[DiskSource<F>],
) -> Result<GroupedDirs<'_, F>, CommandError> {
    let mut first: Option<(DirectoryIdentity, &str)> = None;
    let mut shards = Shards::new();
    let mut unidentified = Vec::new();
    for source in sources {
        let identity = match read_identity(&(source.open)()) {
            Ok((identity, _)) => identity,
            Err(e) => {
                unidentified.push(format!("{}/{}", source.name, e.what()));
                continue;
            }
        };
        let (known, whose) = *first.get_or_insert((identity, &source.name));
        if (known.cluster_id, known.topology) != (identity.cluster_id, identity.topology) {
            let message = format!("{} and {whose} belong to different banks", source.name);
            return Err(CommandError::failure(message));
        }
        let servers = shards.entry(identity.shard).or_default();
        if let Some((_, other)) = servers.iter().find(|(known, _)| known.server == identity.server) {
            let message = format!("{} and {} both belong to {}", source.name, other.name, identity.server);
            return Err(CommandError::failure(message));
        }
        servers.push((identity, source));
    }
    let none = || format!("no directory of a server can be read ({})", unidentified.join("; "));
    let (identity, _) = first.ok_or_else(|| CommandError::failure(none()))?;
    Ok(GroupedDirs { identity, shards, unidentified })
}

/// Reads the logs of a bank, as often as necessary.
struct BankLogReader<'a, F> {
    topology: Topology,
    shards: Shards<'a, F>,
    options: ReadOptions,
    fetched: VecMap<ShardId, FetchedLog>,
}

impl<D: Disk, F: Fn() -> D> BankLogReader<'_, F> {
    /// Reads the log of each cluster that has joined. Also returns the faults of individual disks.
    fn read_logs(&mut self) -> Result<(Vec<AssembledLog>, Vec<String>), CommandError> {
        let BankLogReader { topology, shards, options, fetched } = self;
        // A directory that cannot be listed is reported later, when it is opened.
        let snapshot = |(_, source): &IdentifiedDisk<'_, F>| newest_snapshot(&(source.open)()).ok();
        let newest: Vec<Slot> =
            shards.values().map(|dirs| dirs.iter().filter_map(snapshot).max().unwrap_or_default()).collect();

        // Opening a remote disk freezes it, so open all disks first: the logs then end at nearly
        // the same time.
        let open =
            |dirs: &Vec<IdentifiedDisk<'_, F>>| dirs.iter().map(|(_, source)| (source.open)()).collect();
        let opened: Vec<Vec<D>> = shards.values().map(open).collect();
        let mut counted = topology.clusters;
        let mut readings = BTreeMap::new();
        for (((shard, dirs), newest), disks) in shards.iter().zip(newest).zip(opened) {
            let mut cluster = ClusterDisks::on_disks(*topology, *shard, dirs, disks, options);
            if options.previous.get(shard).is_some_and(|previous| !cluster.continue_from(previous)) {
                // This shard does not continue the previous backup. Read all shards in full: if it
                // is stale, the slots that the others would skip reveal that.
                options.previous.clear();
                return self.read_logs();
            }
            if let Some(earlier) = fetched.remove(shard) {
                cluster.fetched = earlier;
            }
            let log = cluster.read(newest);
            // G2: if the founding shards are stale, only an added cluster itself knows that it has
            // joined.
            counted = counted.max(log.as_ref().map_or(Ok(0), AssembledLog::counted_clusters)?);
            let memories: Vec<Memory> = cluster.memories().collect();
            readings.insert(*shard, log.map(|log| (log, cluster.faults, memories)));
            fetched.insert(*shard, cluster.fetched);
        }
        let mut logs = Vec::new();
        let mut faults = Vec::new();
        let mut memories = Vec::new();
        for shard in topology.roster().with_clusters(counted).shards() {
            let reading = readings.remove(&shard).unwrap_or_else(|| Err(not_here(shard)));
            let (log, shard_faults, shard_memories) = match reading {
                // Only the cluster that joined last can be without buckets.
                Err(e) if shard.0 == counted && counted > topology.clusters => {
                    let empty = AssembledLog::of(shard, Bank::new(*topology, shard), Slot::ZERO);
                    let fault =
                        format!("{shard} cannot be read, but has no accounts yet, so the copy has it empty");
                    (AssembledLog { read_error: Some(e.message), ..empty }, vec![fault], Vec::new())
                }
                reading => reading?,
            };
            logs.push(AssembledLog { scratch: options.scratch.clone(), ..log });
            faults.extend(shard_faults);
            memories.extend(shard_memories);
        }
        for log in &mut logs {
            log.remembered = remembered(log.shard, &memories);
        }
        Ok((logs, faults))
    }
}

/// Returns the error for an added cluster that has joined, but has no disk among the sources.
fn not_here(shard: ShardId) -> CommandError {
    CommandError::failure(format!(
        "{shard}: this added cluster has joined the bank, but none of its servers is here; name their directories, \
         or start them and use a configuration that lists them"
    ))
}

/// Returns the last slot of `shard` that any witness remembers as decided (W4).
fn remembered(shard: ShardId, memories: &[Memory]) -> Slot {
    memories.iter().map(|memory| memory.shard(shard).decided).max().unwrap_or_default()
}

/// Checks that no log predates a restore that the other logs have been through.
fn check_origins<'a>(logs: impl Iterator<Item = &'a AssembledLog> + Clone) -> Result<(), CommandError> {
    for (log, other) in logs.clone().flat_map(|log| logs.clone().map(move |other| (log, other))) {
        // A restore records in every shard where the session numbers of each shard continue.
        let floor = |at: &AssembledLog, of: &AssembledLog| at.base.sessions().floor(of.shard);
        let is_added_later = floor(log, other) == 0 && other.shard.0 > other.base.founders;
        if floor(other, log) < floor(log, log) && !is_added_later {
            return Err(CommandError::failure(format!(
                "the directories of {} stem from a `bank restore` of which those of {} know nothing; use the \
                 directories of one bank",
                log.shard, other.shard
            )));
        }
    }
    Ok(())
}

/// Returns the latest consistent state that the logs lead to.
fn state_of(topology: &Topology, logs: &[AssembledLog]) -> Result<Consistent, CommandError> {
    if let Some(AssembledLog { read_error: Some(why), remembered, .. }) = logs.last() {
        // G12: an empty log may replace an unreadable one only if nothing indicates that the shard
        // has received buckets.
        return match state_of_all(topology, logs) {
            Ok(state) if state.unfinished.is_none() && *remembered == Slot::ZERO => Ok(state),
            _ => Err(CommandError::failure(why)),
        };
    }
    state_of_all(topology, logs)
}

fn state_of_all(topology: &Topology, logs: &[AssembledLog]) -> Result<Consistent, CommandError> {
    check_origins(logs.iter())?;
    let lost: Vec<&str> = logs.iter().filter_map(|log| log.lost.as_deref()).collect();
    consistent(topology, logs).map_err(|e| match lost.is_empty() {
        true => e,
        false => CommandError::failure(format!(
            "{}; nothing can be salvaged, because snapshots of other shards depend on these slots; restore an \
             earlier copy",
            lost.join("; ")
        )),
    })
}

/// Describes the slots that `banks` lack although they were in the logs when those ended at `ends`,
/// or would have been without damage.
fn left_out(logs: &[AssembledLog], banks: &[Bank], ends: &[Slot]) -> Vec<String> {
    let lost = logs.iter().filter_map(|log| log.lost.clone());
    let truncated = logs.iter().zip(banks).zip(ends).filter_map(|((log, bank), end)| {
        let first = bank.applied().next();
        let last = log.last();
        (first <= last.min(*end)).then(|| {
            format!(
                "{}: a copy lacks {}, because the directories of another shard lack their part in these \
                 transfers: they are damaged, or stale",
                log.shard,
                slots(first, last)
            )
        })
    });
    lost.chain(truncated).collect()
}

/// Formats a range of slots for a message.
pub(crate) fn slots(first: Slot, last: Slot) -> String {
    if first == last { format!("slot {first}") } else { format!("slots {first} to {last}") }
}

/// States of all shards that are consistent with each other.
struct Consistent {
    banks: Vec<Bank>,
    traces: Vec<ReplayTrace>,
    /// A step of a split that the logs lacked before they were truncated.
    unfinished: Option<MissingStep>,
}

/// Truncates the logs until none contains an effect without its cause, and returns the resulting
/// states of the clusters that have joined. Fails if these lack a step of a split, or their money
/// does not add up.
fn consistent(topology: &Topology, logs: &[AssembledLog]) -> Result<Consistent, CommandError> {
    let states: Result<Vec<_>, CommandError> = logs.iter().map(|log| log.at(log.last())).collect();
    let mut states = states?;
    let unfinished = growth::missing_step(states.iter().map(|(bank, _)| bank));
    while let Some((index, slot)) = find_overlong_log(logs, &states)? {
        // Drop the old state first, so that its memory is freed before the new one is built.
        states.remove(index);
        states.insert(index, logs[index].at(Slot(slot.0 - 1))?);
    }
    let (mut banks, mut traces): (Vec<_>, Vec<_>) = states.into_iter().unzip();
    // A step that is in a snapshot cannot be truncated.
    if let Some(step) = growth::missing_step(banks.iter()) {
        return Err(CommandError::failure(format!(
            "{step}; let the servers finish the split, or use directories that were copied at the same time"
        )));
    }
    banks.truncate(counted_clusters(&banks));
    traces.truncate(banks.len());
    check_money(topology, &banks)?;
    currencies::check(topology, &banks).map_err(from_different_times)?;
    Ok(Consistent { banks, traces, unfinished })
}

/// Checks B2: the sum of all balances is right once transfers that only one shard has applied are
/// included.
fn check_money(topology: &Topology, banks: &[Bank]) -> Result<(), CommandError> {
    let mut sum: i128 = banks.iter().map(|bank| bank.total() as i128).sum();
    for (shard, bank) in topology.roster().shards().zip(banks) {
        let is_here = |account| bank.account_map().home_of(account) == Some(shard);
        for (id, lock) in bank.locks().iter() {
            let mut others = lock.participants().iter().filter_map(|shard| banks.get(shard.index()));
            // The other shard's register may belong to a different transfer to which a client gave
            // the same id, so compare the fingerprints too.
            let done = |other: &Bank| {
                other.sessions().status(id) == Some(TxnStatus::YesCommitted)
                    && other.sessions().fingerprint(id) == lock.fingerprint()
            };
            if others.any(done) {
                for transfer in lock.transfers() {
                    let amount = i128::from(transfer.amount);
                    sum -= if is_here(transfer.from) { amount } else { 0 };
                    sum += if is_here(transfer.to) { amount } else { 0 };
                }
            }
        }
    }
    let opened = i128::from(topology.accounts) * i128::from(topology.initial_balance);
    if sum == opened {
        return Ok(());
    }
    Err(from_different_times(format!("{sum} units instead of {opened}")))
}

fn from_different_times(symptom: impl Display) -> CommandError {
    CommandError::failure(format!(
        "{symptom}: these directories are copies from different times; copy them again"
    ))
}

/// Finds a log that is too long. Returns its index in `logs`, and the first slot to drop from it.
fn find_overlong_log(
    logs: &[AssembledLog],
    states: &[ReplayedState],
) -> Result<Option<(usize, Slot)>, CommandError> {
    let stages: Vec<GrowthStage> = states.iter().map(|(bank, _)| GrowthStage::of(bank)).collect();
    for (index, (bank, trace)) in states.iter().enumerate() {
        // G10: truncating a log for another reason may have removed one side of a split's cut.
        if let Some((slot, _)) = trace.stages.iter().find(|(_, stage)| stage.missing_step(&stages).is_some())
        {
            return Ok(Some((index, *slot)));
        }
        // B2, T2: look for a committed transfer whose other half is missing. That includes a
        // session that its issuing shard has not opened yet, because that shard would treat it as
        // expired. It is not a contradiction if another shard merely knows such a session, because
        // a restored bank drops it.
        let missing = |other: &ShardId, id: TxnId| {
            let Some((there, _)) = states.get(other.index()) else { return true };
            let unopened = id.session.shard() == *other && !there.sessions().has_opened(id.session);
            unopened || there.sessions().status(id).is_none()
        };
        if let Some(slot) = trace.first_commit(missing)? {
            return Ok(Some((index, slot)));
        }
        // T4: if one shard still holds a transfer in doubt, it would read the status *finished* in
        // another shard as a NO. Collect the lowest such sequence number for each other shard and
        // session.
        let mut passed: VecMap<usize, BTreeMap<Session, u64>> = VecMap::new();
        for (id, lock) in bank.locks().iter() {
            for other in lock.participants().iter().map(|shard| shard.index()) {
                let status = states.get(other).and_then(|(there, _)| there.sessions().status(id));
                if other != index && matches!(status, Some(TxnStatus::Finished | TxnStatus::Expired)) {
                    let lowest = passed.entry(other).or_default().entry(id.session).or_insert(id.seq);
                    *lowest = id.seq.min(*lowest);
                }
            }
        }
        for (other, lowest) in passed {
            let passes = |command: &Command<'_>| match command {
                Command::Mark { session, mark } => lowest.get(session).is_some_and(|seq| mark > seq),
                Command::Expire { session, .. } => lowest.contains_key(session),
                _ => false,
            };
            if let Some(slot) = logs[other].find(states[other].0.applied(), passes)? {
                return Ok(Some((other, slot)));
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests;
