//! `bank backup --config`: copies a running bank over the network, replacing its previous backup.

use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use super::config_tables::with_servers;
use super::copy::{self, BackupStates, Base, DiskSource, ReadOptions};
use super::followed::{self, Followed, Progress};
use super::journal::{self, FetchError, files_in, journal_dir};
use super::logged_events::LoggedEvents;
use super::manifest::{BackupHistory, ImageFacts, Manifest, ManifestFacts, find_manifest};
use super::place::{BackupDir, UpdateError, check_contents};
use super::receipts::{Continuity, Receipts, SeriesPlace};
use super::remote::{self, RemoteServer};
use super::settings::OldSettings;
use super::update::JournalFileUpdate;
use super::{check_complete, create, finish, members, numbered, read_state, with_shards, write_files};
use crate::bank::named::Anchor;
use crate::base::config::Lineups;
use crate::base::config::limits::JOURNAL_FILE_BYTES;
use crate::base::vec_map::VecMap;
use crate::client;
use crate::client::config_file::ClusterConfig;
use crate::journal::JournalCopy;
use crate::net::security::users;
use crate::node::health::poll::learn_servers;
use crate::operate::configuration::{self, advise_start};
use crate::terminal::exit::{CommandError, Exit, ResultExt, cannot_be};
use crate::terminal::print;
use crate::terminal::print::layout::bytes;
use crate::terminal::print::progress;
use crate::transport::admin::backup::{BackupAnswer, BackupRequest};
use crate::transport::admin::connection::AskError;
use crate::transport::admin::status::{ServerRole, Status};

use crate::base::types::{NodeId, ShardId};
use crate::wal::Overlay;

/// The time that the shards may take to advance their settled time to the present.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two attempts to read the states, which lets a child copy its cut from its
/// parent (G10).
const REREAD_INTERVAL: Duration = Duration::from_millis(400);
/// The maximum number of attempts to fetch a journal if servers fail meanwhile. Each attempt keeps
/// the files that it has fetched.
const JOURNAL_ATTEMPTS: usize = 3;
/// Round trips that differ by less than this say nothing about distance.
const ROUND_TRIP_NOISE: Duration = Duration::from_millis(2);
const UNREPORTED: &str = "no server could be notified of this backup, so their metrics do not show it";

/// Copies the bank of the configuration at `path` into `to`, which is new, is empty or holds the
/// previous backup. A backup that lacks decided slots is written only with `salvage`, and the
/// command fails even then. With `reports`, the servers are told of a complete backup.
pub fn backup_servers(path: &Path, to: &Path, salvage: bool, reports: bool) -> Result<Exit, CommandError> {
    let (text, left_out) =
        update(path, to, &Lineups::default(), UpdateOptions { salvage, reports, verifies_all: true })?;
    Ok(finish(&text, &left_out))
}

#[derive(Clone, Copy)]
pub(super) struct UpdateOptions {
    pub salvage: bool,
    pub reports: bool,
    /// Whether the journal files of the previous backup are read, and fetched again if they are
    /// damaged. Otherwise the backup costs only what is new.
    pub verifies_all: bool,
}

/// Does the work of [`backup_servers`]. Returns the description of the backup, and of its gaps.
/// `known` are lineups that may be newer than the configuration.
pub(super) fn update(
    path: &Path,
    to: &Path,
    known: &Lineups,
    options: UpdateOptions,
) -> Result<(String, Vec<String>), UpdateError> {
    let UpdateOptions { salvage, reports, verifies_all } = options;
    let made_at = SystemTime::now();
    let begun = Instant::now();
    let mut config = configuration::load(path)?;
    let mut settings = OldSettings::read(path)?;
    let configured = config.context.lineups.clone();
    config.context.learn(known);
    let (statuses, absent) = usable_servers(&mut config, path, to)?;
    let context = &config.context;
    if context.lineups != configured {
        // If the file cannot be rewritten, a restore still finds the servers in the states.
        settings.configuration =
            settings.configuration.map(|text| with_servers(&text, context).unwrap_or(text));
    }
    let servers = nearest_first(remote_servers(&config, &statuses));
    settings.users = fetch_users(&servers)?;
    // Check once before locking, so that no lock file is left in the backup of another bank.
    previous_manifest(&config, to)?;
    let backup_dir = BackupDir::open(to)?;
    let previous = previous_manifest(&config, to)?;
    let mut network_backup = NetworkBackup {
        servers,
        backup_dir,
        compared_shards: previous.as_ref().map_or(0, |manifest| manifest.content.shards.len()),
        previous,
        // A damaged followed part must not keep the rest of the backup from being updated.
        followed: Followed::open(to)
            .ok()
            .flatten()
            .filter(|followed| followed.progress.cluster_id == id_of(&config)),
        lost_ends: followed::ends_if_lost(to, context.roster().shards()),
        verifies_all,
    };
    if statuses.iter().any(|status| status.ledger.is_some_and(|ledger| ledger.journal.length > 0)) {
        settle(&config);
    }
    let previous_states = network_backup.previous_states()?;
    let backup = network_backup.fetch_states(previous_states, context.lineups.clone());
    if backup.is_err() {
        // A whole change of servers may have taken place since they were asked.
        let mut latest = context.clone();
        learn_servers(&mut latest);
        if latest.lineups != context.lineups {
            drop(network_backup);
            return update(path, to, &latest.lineups, options);
        }
    }
    // Do not warn about the servers of a cluster that has not joined (G2).
    let counted = backup.as_ref().map_or(usize::MAX, |backup| backup.banks.len());
    for (_, why) in absent.iter().filter(|(server, _)| context.roster().shard_of(*server).index() < counted) {
        print::note(format_args!("warning: {why}"));
    }
    let mut backup = backup?;
    let place = network_backup.check_history(&backup)?;
    // An incomplete backup never replaces an earlier one.
    check_complete(&backup, salvage && network_backup.previous.is_none(), "start all servers")?;

    let images = network_backup.leave_receipts(&backup, place);
    let facts = ManifestFacts { is_secured: settings.is_secured, place: Some(place), images };
    let journal = |shard, head, events: LoggedEvents| network_backup.fetch_journal(shard, head, &events);
    let text =
        write_files(&network_backup.backup_dir.partial, &mut backup, made_at, &settings, facts, journal)?;
    let new_users = network_backup.backup_dir.partial.join(users::FILE);
    if to.join(users::FILE).exists() && !new_users.exists() {
        // An empty file removes the users file of the previous backup.
        create(&new_users, |_| Ok(()))?;
    }
    network_backup.backup_dir.commit()?;
    followed::discard_if_lost(to)?;

    if reports && backup.left_out.is_empty() && !announce(&network_backup.servers, begun.elapsed()) {
        print::note(format_args!("warning: {UNREPORTED}"));
    }
    Ok((text + &network_backup.describe(), backup.left_out))
}

/// Tells the servers of the configuration at `path` that `dir` has a complete backup of their bank.
/// A job does that last, so that their metrics do not show a run that has failed after its copy.
pub fn report_backup(path: &Path, dir: &Path) -> Result<Exit, CommandError> {
    let mut config = configuration::load(path)?;
    find_manifest(dir)?;
    previous_manifest(&config, dir)?;
    let manifest = Manifest::read(dir)?;
    let made_at = manifest.made_at().filter(|_| manifest.content.left_out.is_empty());
    let made_at =
        made_at.ok_or_else(|| CommandError::failure("the backup is incomplete").about(dir.display()))?;
    let (statuses, _) = usable_servers(&mut config, path, dir)?;
    match announce(&remote_servers(&config, &statuses), made_at.elapsed().unwrap_or_default()) {
        true => Ok(Exit::Success),
        false => Err(CommandError::failure(UNREPORTED)),
    }
}

/// Reports a backup that began `age` ago to the servers, whose metrics show the time of the last
/// backup. Returns whether any server has noted it.
fn announce(servers: &[Rc<RemoteServer>], age: Duration) -> bool {
    servers.iter().filter(|server| server.ask(BackupRequest::Done { age }).is_ok()).count() > 0
}

fn remote_servers(config: &ClusterConfig, statuses: &[Status]) -> Vec<Rc<RemoteServer>> {
    let context = Rc::new(config.context.clone());
    statuses.iter().map(|status| Rc::new(RemoteServer::new(context.clone(), status))).collect()
}

/// Moves the servers that are far away, or slow to answer, behind the others of their cluster. The
/// backup takes each part from the first server that has it intact.
fn nearest_first(servers: Vec<Rc<RemoteServer>>) -> Vec<Rc<RemoteServer>> {
    let mut timed: Vec<_> = servers.into_iter().map(|server| (server.round_trip(), server)).collect();
    let mut nearest = VecMap::new();
    for (round_trip, server) in &timed {
        let least = nearest.get(&server.shard).map_or(*round_trip, |least| *round_trip.min(least));
        nearest.insert(server.shard, least);
    }

    // Among near servers, the order stays as it is, so that their leader is spared.
    timed.sort_by_key(|(round_trip, server)| {
        let near = nearest[&server.shard].saturating_mul(2).saturating_add(ROUND_TRIP_NOISE);
        Some(*round_trip).filter(|round_trip| *round_trip > near)
    });
    timed.into_iter().map(|(_, server)| server).collect()
}

/// A server that cannot be read, and the reason.
type Absent = (NodeId, String);

/// Returns the servers that can be read, and those that cannot. Among the former, the leaders come
/// last, because they are the busiest. `config` first learns the changes that the servers or the
/// directory `backup` know. Fails unless a majority of the members of each founding cluster can be
/// read (M5).
fn usable_servers(
    config: &mut ClusterConfig,
    path: &Path,
    backup: &Path,
) -> Result<(Vec<Status>, Vec<Absent>), CommandError> {
    config.context.learn(&members::in_backup(backup, config.context.cluster_id));
    let answers = learn_servers(&mut config.context);
    let roster = config.context.roster();
    if answers.values().all(|answer| matches!(answer, Err(AskError::Unreachable(_)))) {
        let advice = advise_start(&config.context, path);
        return Err(CommandError::usage(format!("{advice}, or name their directories instead of --config")));
    }
    if answers.values().all(Result::is_err)
        && let Some(refusal) = answers
            .values()
            .find_map(|answer| answer.as_ref().err().filter(|e| matches!(e, AskError::Refused(_))))
    {
        return Err(CommandError::usage(refusal));
    }
    let mut usable = Vec::new();
    let mut absent = Vec::new();
    for (server, answer) in answers {
        match answer {
            Ok(status) => usable.push(status),
            Err(e) => absent.push((server, e.to_string())),
        }
    }
    // Check only the founding clusters here: only the states show which added clusters have joined.
    for shard in config.context.topology.roster().shards() {
        let of_shard = absent
            .iter()
            .filter(|(server, _)| roster.shard_of(*server) == shard && roster.is_member(*server));
        let why: Vec<&str> = of_shard.map(|(_, why)| why.as_str()).collect();
        if why.len() > roster.spare_of(shard) {
            return Err(CommandError::failure(format!(
                "{shard}: a backup needs a majority of its servers ({}); start or upgrade them, or name their \
                 directories instead of --config",
                why.join("; ")
            )));
        }
    }

    usable.sort_by_key(|status| status.role == ServerRole::Leader);
    Ok((usable, absent))
}

/// Fetches the text of the users file from the first server that answers. This also checks that the
/// caller is allowed to make backups.
fn fetch_users(servers: &[Rc<RemoteServer>]) -> Result<Option<String>, CommandError> {
    let mut failure = String::new();
    for server in servers {
        match server.ask(BackupRequest::Users) {
            Ok(BackupAnswer::Users(text)) => return Ok(text.filter(|text| !text.is_empty())),
            Ok(_) => failure = format!("{} sent an unexpected answer", server.id),
            Err(e) => failure = e.to_string(),
        }
    }
    Err(CommandError::failure(failure))
}

/// Advances the time of idle shards, so that the backup's stamp is after every acknowledged
/// transaction.
fn settle(config: &ClusterConfig) {
    let Ok(bank) = client::Bank::start(config, None) else { return };
    if let Err(e) = bank.with_timeout(SETTLE_TIMEOUT).present() {
        print::note(format_args!(
            "warning: the stamp up to which the backup is reported as complete may be older than \
             necessary: {e}"
        ));
    }
}

/// Returns the error for a backup in `dir` that must not be replaced.
pub(super) fn refuse_to_replace(dir: &Path, why: impl std::fmt::Display) -> UpdateError {
    let error =
        CommandError::usage(format!("{why}; that backup is left unchanged, so name another directory"));
    UpdateError::Foreign(error.about(dir.display()))
}

fn id_of(config: &ClusterConfig) -> String {
    format!("{:032x}", config.context.cluster_id)
}

/// Returns the manifest of the backup in `dir`, or `None` if there is no backup. Fails if `dir`
/// holds something else, or a backup of another bank or of format 1 or 2.
pub(super) fn previous_manifest(config: &ClusterConfig, dir: &Path) -> Result<Option<Manifest>, UpdateError> {
    let other_bank = |cluster_id: &str| {
        let other = print::escape_hidden(cluster_id);
        refuse_to_replace(dir, format_args!("holds a backup of another bank, with the cluster id {other}"))
    };

    check_contents(dir)?;
    let Some(manifest) = Manifest::read_if_any(dir)? else {
        // A backup that has lost its manifest still names its bank, if it was followed.
        return match Progress::read(dir) {
            Ok(Some(progress)) if progress.cluster_id != id_of(config) => {
                Err(other_bank(&progress.cluster_id))
            }
            _ => Ok(None),
        };
    };

    if (&manifest.content.cluster_id, manifest.content.topology) != (&id_of(config), config.context.topology)
    {
        return Err(other_bank(&manifest.content.cluster_id));
    }
    if manifest.details.is_none() {
        return Err(refuse_to_replace(dir, "holds a backup of an earlier release"));
    }
    Ok(Some(manifest))
}

/// A backup over the network that is in progress: the servers to read, and the directory to write.
struct NetworkBackup {
    servers: Vec<Rc<RemoteServer>>,
    backup_dir: BackupDir,
    previous: Option<Manifest>,
    /// The number of shards of the previous backup that this one must continue.
    compared_shards: usize,
    /// The followed events, as they were before any log was read.
    followed: Option<Followed>,
    /// The ends of those events, if no progress file names them.
    lost_ends: VecMap<ShardId, Anchor>,
    verifies_all: bool,
}

impl NetworkBackup {
    /// Fetches the state of each shard from the servers. `previous` are the states of the previous
    /// backup, from which the logs may continue.
    fn fetch_states(
        &self,
        previous: VecMap<ShardId, Rc<Base>>,
        lineups: Lineups,
    ) -> Result<BackupStates, CommandError> {
        // W8: temporary files may still be open when the directory of the new files is renamed.
        let dir = &self.backup_dir.dir;
        let bar = progress::bar(true, u64::MAX, "reading the states and their logs: {decimal_bytes}");
        let source = |server: &Rc<RemoteServer>| {
            let server = server.clone();
            DiskSource { name: server.id.to_string(), open: move || Overlay::new(remote::freeze(&server)) }
        };
        let servers = self.servers.iter().map(|server| (server.id, server.log(bar.clone()))).collect();
        let options = ReadOptions {
            lineups,
            scratch: Some(dir.clone()),
            servers,
            previous,
            reread_interval: REREAD_INTERVAL,
        };
        let backup = copy::read(&self.servers.iter().map(source).collect::<Vec<_>>(), options);
        bar.finish_and_clear();
        backup
    }

    /// Returns the states of the previous backup from which this backup can continue. A damaged
    /// state is left out, so it is fetched again. Also drops the histories from the first cluster
    /// without buckets on, because that cluster may have been founded again (G12), or may no longer
    /// be part of the bank.
    fn previous_states(&mut self) -> Result<VecMap<ShardId, Rc<Base>>, CommandError> {
        let mut states = VecMap::new();
        let Some(manifest) = &self.previous else { return Ok(states) };
        let topology = manifest.content.topology;
        for stored in &manifest.content.shards {
            let shard = ShardId(stored.shard);
            let Ok(bank) = read_state(&self.backup_dir.dir, &topology, stored) else { continue };
            if !bank.ledger().has_buckets() {
                self.compared_shards = self.compared_shards.min(shard.index());
            }
            if let Some(origin) = manifest.lineage(shard).zip(manifest.decided(shard)) {
                let mut base = Base::new(bank).spool(topology, shard, Some(&self.backup_dir.partial))?;
                (base.lineage, base.decided) = origin;
                states.insert(shard, base.into());
            }
        }
        Ok(states)
    }

    /// The histories that the shards must continue, starting at D1.
    fn histories(&self) -> &[BackupHistory] {
        let details = self.previous.as_ref().and_then(|manifest| manifest.details.as_ref());
        details.map_or(&[], |details| &details.histories[..self.compared_shards])
    }

    /// Checks that the new states continue those of the previous backup, and discards the new files
    /// if they do not. [`NetworkBackup::fetch_journal`] compares the journals. Returns the place of
    /// the new backup in the series.
    fn check_history(&self, backup: &BackupStates) -> Result<SeriesPlace, UpdateError> {
        let place = self.previous.as_ref().and_then(Manifest::place);
        let place = place.unwrap_or_else(|| SeriesPlace { series: rand::random(), number: 0 });
        let receipts = Receipts::exchange(&self.servers, SeriesPlace { number: 0, ..place });

        let histories = self.histories();
        if histories.len() > backup.banks.len() && backup.left_out.is_empty() {
            let why = "it has accounts in the backup, but it has not joined the running bank";
            return Err(self.abort_for_other_history(ShardId(histories.len() as u16), why));
        }
        for ((shard, bank), earlier) in with_shards(&backup.banks).zip(histories) {
            if bank.sessions().floor(shard) != earlier.restoration {
                return Err(
                    self.abort_for_other_history(shard, "one of the two was restored or recovered since")
                );
            }
            if bank.applied().0 < earlier.decided_slot && backup.left_out.is_empty() {
                let why = format!(
                    "the backup reaches slot {}, and the bank only {}",
                    earlier.decided_slot,
                    bank.applied()
                );
                return Err(self.abort_for_other_history(shard, &why));
            }
            self.check_slots(shard, &receipts, place.number, backup.diverged.contains(&shard))?;
        }
        Ok(SeriesPlace { number: place.number.max(receipts.highest()) + 1, ..place })
    }

    /// Checks that `shard` has the same slots as in the previous backup, whose number is `number`.
    /// `has_diverged` is set if its log leads to another state.
    fn check_slots(
        &self,
        shard: ShardId,
        receipts: &Receipts,
        number: u64,
        has_diverged: bool,
    ) -> Result<(), UpdateError> {
        let image = self.previous.as_ref().and_then(|manifest| manifest.image(shard));
        let disks = image.map_or(&[][..], |image| &image.disks);
        let decided = self.histories()[shard.index()].decided_slot;
        let ends_with_votes = image.is_some_and(|image| image.digests.slot.0 > decided);

        match Continuity::of(number, disks, receipts.of(shard)) {
            Continuity::RolledBack => {
                Err(self.abort_for_other_history(shard, "its disks are copies from before that backup"))
            }
            // A new leader may have overruled those votes.
            Continuity::Continued if ends_with_votes => Ok(()),
            _ if has_diverged => Err(self.abort_for_other_history(shard, "their logs differ")),
            Continuity::Unknown
                if !disks.is_empty()
                    && let Some(error) = receipts.failure(shard) =>
            {
                let what = format!(
                    "{shard}: no server shows that it continues the previous backup ({error}); try again"
                );
                Err(CommandError::failure(what).into())
            }
            _ => Ok(()),
        }
    }

    /// Leaves the receipt of the new backup on the servers' disks. Returns the facts about each
    /// image.
    fn leave_receipts(&self, backup: &BackupStates, place: SeriesPlace) -> Vec<ImageFacts> {
        let receipts = Receipts::exchange(&self.servers, place);
        let facts = |(shard, bank)| {
            let previous = self.previous.as_ref().and_then(|manifest| manifest.image(shard));
            ImageFacts {
                numbered_since: numbered::unchanged_since(shard, bank, previous, &self.servers),
                disks: receipts.of(shard).map(|receipt| receipt.disk).collect(),
                ..ImageFacts::of(bank)
            }
        };
        with_shards(&backup.banks).map(facts).collect()
    }

    /// Discards the new files, and returns the error for a bank that does not continue its previous
    /// backup.
    fn abort_for_other_history(&self, shard: ShardId, why: &str) -> UpdateError {
        self.backup_dir.discard();
        refuse_to_replace(
            &self.backup_dir.dir,
            format_args!("holds a backup of another history of this bank ({shard}: {why})"),
        )
    }

    /// Fetches the files of a journal that the backup directory lacks. `events` are the journal's
    /// last events.
    fn fetch_journal(&self, shard: ShardId, head: Anchor, events: &LoggedEvents) -> Result<(), UpdateError> {
        let [old, new] = [&self.backup_dir.dir, &self.backup_dir.partial].map(|dir| journal_dir(dir, shard));
        let earlier = self.earlier_ends(shard);
        let first_end = earlier.iter().map(|end| end.position).min().filter(|_| !self.verifies_all);
        let mut attempts = 1..JOURNAL_ATTEMPTS;
        // The journal files of an idle shard lack its newest events. The previous backup has them,
        // unless it is damaged, in which case a second attempt takes them from the servers' memory.
        let mut needs_tails = false;
        loop {
            let mut copies = vec![events.to_copy(), files_in(&old), files_in(&new)];
            copies.extend(self.followed.iter().flat_map(|followed| followed.copies(shard)));
            for server in self.servers.iter().filter(|server| server.shard == shard) {
                copies.push(if needs_tails { server.journal_with_tail() } else { server.journal() });
            }
            let mut update = JournalFileUpdate::begin(&old, &new).or_failure(cannot_be("written", &new))?;
            let trusted = first_end.map_or(0, |end| update.whole_before(end));
            let store = |span, bytes: &[u8]| update.store(span, bytes);
            let has_failed = |copy: &JournalCopy| copy.failure.is_some();
            return match journal::fetch(&mut copies, head, &earlier, trusted, JOURNAL_FILE_BYTES, store) {
                Ok(kept_before) => Ok(update.finish(kept_before).or_failure(cannot_be("written", &new))?),
                Err(FetchError::Lost(_)) if !needs_tails => {
                    needs_tails = true;
                    continue;
                }
                Err(FetchError::Lost(_)) if copies.iter().any(has_failed) && attempts.next().is_some() => {
                    continue;
                }
                Err(FetchError::Lost(lost)) => Err(CommandError::failure(format!(
                    "{shard}: at every server, {lost}\nno copy was made, because it would lack a part of the history; \
                     start all servers, or repair the journal with the files of an earlier backup"
                )).into()),
                Err(FetchError::OtherHistory) => {
                    Err(self.abort_for_other_history(shard, "their journals differ"))
                }
                Err(FetchError::Unwritable(e)) => Err(CommandError::failure(e).about(cannot_be("written", &new)).into()),
            };
        }
    }

    /// Returns the ends of the decided events that the backup has of `shard` so far (J6).
    fn earlier_ends(&self, shard: ShardId) -> Vec<Anchor> {
        let history = self.histories().get(shard.index());
        let followed = self.followed.as_ref().and_then(|followed| followed.progress.shard(shard));

        let decided = history.and_then(BackupHistory::decided).map(|(_, end)| end);
        let followed = followed.map(|followed| followed.end).or(self.lost_ends.get(&shard).copied());
        decided.into_iter().chain(followed).collect()
    }

    fn describe(&self) -> String {
        let logs: u64 = self.servers.iter().map(|server| server.log_bytes.get()).sum();
        let journals: u64 = self.servers.iter().map(|server| server.journal_bytes.get()).sum();
        format!(
            "fetched {}: {logs} bytes of states and logs, {journals} bytes of journals",
            bytes(logs + journals)
        )
    }
}
