//! `bank restore` and `bank backup verify`. Also writes the data directories of a new bank that
//! starts from the states of an old one, which `bank recover` needs too.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use super::journal::VerifiedJournal;
use super::manifest::Manifest;
use super::moment::{Moment, Source};
use super::settings::OldSettings;
use super::target::fill;
use super::{
    StoredBackup, currencies, describe_shards, find_manifest, finish, followed, members,
    read_followed_backup, unusable, with_shards,
};
use crate::bank::{self, Bank, NewBankError, Prolonging, StateImage};
use crate::base::config::{Lineups, Move, MovedAccounts, Roster, Topology, limits};
use crate::base::shell::quoted;
use crate::base::types::{Origin, ShardId, Slot, Time};
use crate::ledger::Stamp;
use crate::node::bank_dir::server_dir;
use crate::operate::init::format_founders;
use crate::operate::reconcile::RecoveryItem;
use crate::runner::reshard::file::MovesFile;
use crate::shard::drive::{self, ServerConfig, VerifiedImage};
use crate::shard::numbered::key_limit::keys_in_use;
use crate::shard::witness::Memory;
use crate::terminal::exit::{CommandError, Exit, ResultExt};
use crate::terminal::print;
use crate::terminal::print::layout::{count, joined, utc_time, whole_seconds};
use crate::wal::{DirectoryIdentity, Disk, ExpectedIdentity, FileDisk, Wal};

const NEEDS_CERTIFICATES: &str = "is of a secured bank; name the directory of its certificates with --certificates, \
                                  because its users.toml knows who was removed after the backup\n\
                                  if that is lost, add --new-authority, and remove those users again";

/// Arguments of `bank restore`.
pub struct RestoreArgs {
    /// The directory of the backup.
    pub from: PathBuf,
    pub to: PathBuf,
    /// Identifies the whole bank, not one of its clusters.
    pub cluster_id: Option<u128>,
    /// The directory with the certificates of the original bank.
    pub certificates: Option<PathBuf>,
    /// Whether a secured bank may be restored without these certificates.
    pub new_authority: bool,
    /// The number of servers in each cluster of the new bank, or `None` to keep the servers.
    pub servers: Option<u16>,
    /// A file of numbered accounts to move to other shards.
    pub moves: Option<PathBuf>,
    /// The last stamp that the named accounts keep, or `None` for everything.
    pub until: Option<Stamp>,
    /// Whether the numbered accounts may be those of another moment than the named ones.
    pub numbered_from_image: bool,
}

/// `bank restore`: creates the data directories of all servers, and their configuration, from a
/// backup.
pub fn restore(args: &RestoreArgs) -> Result<Exit, CommandError> {
    find_manifest(&args.from)?;
    if let Some(servers_per_cluster) = args.servers {
        Topology { servers_per_cluster, ..Topology::default() }.validate().or_usage("--servers")?;
    }
    let moves = args.moves.as_deref().map(MovesFile::read).transpose()?;
    Ok(write_servers(args, moves.as_ref()).unwrap_or_else(|e| e.report_plain()))
}

/// `bank backup verify`: checks the manifest, states, journals and currencies of a backup as a
/// restore would, and writes nothing.
pub fn verify(from: &Path) -> Result<Exit, CommandError> {
    find_manifest(from)?;
    let checked =
        read_followed_backup(from).and_then(|(StoredBackup { manifest, topology, banks, .. }, followed)| {
            let source = Source { dir: from, manifest: &manifest, followed: followed.as_ref() };
            let images = describe_shards(&manifest, &banks);
            let other_numbered = source.shard_with_other_numbered(&banks, None);
            let mut made = manifest.describe(source.followed.and(source.complete_stamp(&banks)), other_numbered.is_none());
            if let Some(shard) = other_numbered {
                made += &format!(
                    "the numbered accounts of {shard} may have changed since, so a restore needs --numbered-from-image\n"
                );
            }

            let mut moment = source.end(banks)?;
            let named = currencies::describe(&moment.banks);
            begin_anew(from, &topology, &mut moment, None)?;
            Ok(finish(&format!("{images}{named}{made}all files are intact"), &manifest.content.left_out))
        });
    Ok(checked.unwrap_or_else(|e| e.report_plain()))
}

/// Turns the states of a backup into those of a new bank, and adds the events of the restore.
fn begin_anew(
    from: &Path,
    topology: &Topology,
    Moment { banks, events, .. }: &mut Moment,
    moves: Option<&MovesFile>,
) -> Result<(), CommandError> {
    let added = match moves {
        None => bank::begin_restored(banks, seconds_now()).or_failure(from.display())?,
        Some(file) => {
            match bank::begin_resharded(banks, seconds_now(), &file.moves, Prolonging::IfEndingSoon) {
                Err(NewBankError::Move(e)) => return Err(file.locate(e)),
                begun => begun.or_failure(from.display())?.events,
            }
        }
    };
    for (events, added) in events.iter_mut().zip(added) {
        events.extend(added);
    }
    currencies::check(topology, banks).map_err(|e| unusable(from, e))
}

fn write_servers(args: &RestoreArgs, moves: Option<&MovesFile>) -> Result<Exit, CommandError> {
    let RestoreArgs { from, to, cluster_id, certificates, servers, until, .. } = args;
    let cluster_id = cluster_id.unwrap_or_else(rand::random);
    let (StoredBackup { manifest, mut topology, banks, mut settings }, followed) =
        read_followed_backup(from)?;
    if settings.shows_security() && certificates.is_none() && !args.new_authority {
        return Err(CommandError::usage(NEEDS_CERTIFICATES).about(from.display()));
    }
    let mut copied: Vec<(Slot, u64)> = banks.iter().map(|bank| (bank.applied(), bank.digest())).collect();

    let source = Source { dir: from, manifest: &manifest, followed: followed.as_ref() };
    let complete = source.complete_stamp(&banks);
    if let Some(until) = *until {
        source.check_reaches(&banks, until)?;
    }
    let other_numbered = source.shard_with_other_numbered(&banks, *until);
    if let Some(shard) = other_numbered.filter(|_| !args.numbered_from_image) {
        return Err(two_moments(args, &manifest, shard));
    }

    let mut moment = match *until {
        Some(until) => source.at(banks, until)?,
        None => source.end(banks)?,
    };

    // A child that was followed from its cut has no image.
    copied.extend(moment.banks[copied.len()..].iter().map(|bank| (bank.applied(), bank.digest())));

    let mut roster = members::settle(&mut settings, topology, &mut moment.banks, Lineups::default())?;
    let is_numbered = roster.lineups().is_empty();
    if let Some(servers) = servers.filter(|servers| *servers != topology.servers_per_cluster || !is_numbered)
    {
        topology.servers_per_cluster = servers;
        roster = topology.roster().with_clusters(roster.clusters());
        // W3: the server numbers change, so the records of replaced disks would refer to the wrong
        // servers.
        for bank in &mut moment.banks {
            bank.forget_replaced_disks();
            bank.set_lineup(None);
        }
    }
    begin_anew(from, &topology, &mut moment, moves)?;

    let Moment { banks, journals, events, items, boundary } = moment;
    let settings = OldSettings { certificates: certificates.clone(), ..settings };
    let moved = moves.map_or(String::new(), |file| describe_moves(&file.moves, &banks, settings.key_limit()));
    let instructions = NewBank {
        cluster_id,
        topology,
        roster: &roster,
        settings,
        banks: &banks,
        journals,
        events,
        held_level: None,
    }
    .write(to)?;

    let mut text = String::new();
    for ((shard, bank), (slot, before)) in with_shards(&banks).zip(copied) {
        let now = bank.digest();
        let servers = joined(roster.servers_of(shard));
        let digests = format!("digest {before:016x}, with new session numbers {now:016x}");
        text += &format!("{shard}: slot {slot}, {digests}, equal at {servers}\n");
    }
    text += &currencies::describe(&banks);
    text += &moved;
    text += &manifest.describe(until.or(source.followed.and(complete)), other_numbered.is_none());
    if until.is_some() || followed.is_some() {
        text += &until.map(|until| describe_boundary(until, boundary)).unwrap_or_default();
        text += &describe_images(&manifest, &banks);
        text += &describe_items(&items, complete);
    }
    Ok(finish(&(text + &instructions), &manifest.content.left_out))
}

/// Returns the error for a restore whose numbered accounts would be of another moment than its
/// named ones (J14).
fn two_moments(args: &RestoreArgs, manifest: &Manifest, shard: ShardId) -> CommandError {
    let image = manifest
        .made_at()
        .map_or("the image".into(), |made_at| format!("the image of {}", utc_time(made_at)));
    let (moment, alternative) = match args.until {
        Some(until) => (format!("--until, {}", until.to_rfc3339()), "restore an image of that moment".into()),
        None => (
            "the end of the followed events".into(),
            format!(
                "move {} aside to restore all accounts as of the image",
                quoted(&followed::directory(&args.from))
            ),
        ),
    };
    CommandError::usage(format!(
        "the numbered accounts of {shard} have no journal, and may have changed between {image} and {moment}; take them \
         from the image all the same with --numbered-from-image, or {alternative}"
    ))
    .about(args.from.display())
}

/// Names the entries on either side of the moment `until`, which shows a mistyped one.
fn describe_boundary(until: Stamp, [last_kept, first_dropped]: [Option<Stamp>; 2]) -> String {
    let named = |stamp: Stamp| format!("{stamp} of {}", stamp.to_rfc3339());
    let mut text =
        format!("the named accounts are those of {}, without any later entry\n", until.to_rfc3339());
    match (last_kept, first_dropped) {
        (Some(last), Some(first)) => {
            text +=
                &format!("the last entry is {}; the first one left out is {}\n", named(last), named(first));
        }
        (Some(last), None) => {
            text += &format!("the last entry is {}; the backup has no later one\n", named(last))
        }
        (None, Some(first)) => print::note(format_args!(
            "warning: the new bank has no named account, because --until is before the first entry, {}; if that is \
             a mistake, remove the new directory and restore again",
            named(first)
        )),
        (None, None) => {}
    }
    text
}

/// Says what comes from the images, if the named accounts do not.
fn describe_images(manifest: &Manifest, banks: &[Bank]) -> String {
    let mut text = String::new();
    if let Some(made_at) = manifest.made_at() {
        text += &format!(
            "numbered accounts and users are those of the image of {}, which is {} old\n",
            utc_time(made_at),
            whole_seconds(made_at.elapsed().unwrap_or_default())
        );
    }
    for (shard, _) in with_shards(banks).filter(|(_, bank)| !bank.ledger().has_buckets()) {
        text += &format!("{shard} begins without accounts, because it had none yet; repeat `bank split`\n");
    }
    text
}

/// Reports what the restore has done about the transactions after the stamp `complete`.
fn describe_items(items: &[RecoveryItem], complete: Option<Stamp>) -> String {
    let (completed, others): (Vec<_>, Vec<_>) =
        items.iter().partition(|item| matches!(item, RecoveryItem::Completed(..)));
    let mut text = String::new();
    if !completed.is_empty() {
        let sides = count(completed.len() as u64, "side");
        text += &format!("completed: {sides} of the last transactions, from the journals of other shards\n");
    }
    for item in &others {
        text += &print::escape_hidden(&format!("{item}\n"));
    }
    if let Some(complete) = complete.filter(|_| !others.is_empty()) {
        text += &format!(
            "the shards end at different times; for a bank without such lines, add --until {complete}\n"
        );
    }
    text
}

fn describe_moves(moves: &[Move], banks: &[Bank], key_limit: usize) -> String {
    let made = count(moves.iter().filter(|one| one.from != one.to).count() as u64, "account");
    let outside = banks[0].account_map().moved().all().len();
    let text = format!(
        "{made} moved; the table of moved accounts has {outside} of at most {}\n",
        MovedAccounts::MAX
    );
    text + &key_warnings(banks, key_limit)
}

/// Returns a line for each shard that has too many keys with those that it has copied (B7).
pub(super) fn key_warnings(banks: &[Bank], key_limit: usize) -> String {
    let mut text = String::new();
    for (shard, bank) in with_shards(banks).filter(|(_, bank)| keys_in_use(bank) >= key_limit) {
        text += &format!(
            "warning: {shard} now remembers {} keys, and refuses new ones; raise keys in [keep] until they expire\n",
            keys_in_use(bank)
        );
    }
    text
}

/// Returns the Unix time for [`bank::begin_anew`]. It need not be accurate: it only has to advance
/// between two banks that are restored from the same origin.
pub(crate) fn seconds_now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// A restored or recovered bank whose directories are not written yet. Each list has one item for
/// each shard.
pub(crate) struct NewBank<'a> {
    /// Identifies the whole bank, not one of its clusters.
    pub cluster_id: u128,
    pub topology: Topology,
    /// The servers, on which `settings` and `banks` [agree](members::settle).
    pub roster: &'a Roster,
    pub settings: OldSettings,
    pub banks: &'a [Bank],
    /// The journals of the old bank.
    pub journals: Vec<VerifiedJournal>,
    /// The events to append to each journal.
    pub events: Vec<Vec<u8>>,
    /// The level at which the directories of the old bank were held. A backup has none.
    pub held_level: Option<u32>,
}

impl NewBank<'_> {
    /// Writes the configuration and the data directories of all servers into `destination`, which
    /// must be new or empty, and verifies the directories by reading them back. Returns the
    /// instructions for the operator.
    pub(crate) fn write(self, destination: &Path) -> Result<String, CommandError> {
        let NewBank { cluster_id, topology, roster, banks, .. } = self;
        fill(destination, |to| {
            let instructions =
                self.settings.write(to, destination, cluster_id, topology, roster, banks[0].account_map())?;
            // G2: a cluster that has not joined has no data, so it starts empty, as after `bank
            // add`.
            let idle = roster.shards().skip(banks.len()).flat_map(|shard| roster.servers_of(shard));
            format_founders(to, cluster_id, topology, roster, idle)?;
            self.write_directories(to)?;
            Ok(format!("{}cluster id {cluster_id:032x}\n{instructions}", describe_time(banks)))
        })
    }

    /// Writes the data directories of the servers that have a state, and reads them back.
    pub(super) fn write_directories(self, to: &Path) -> Result<(), CommandError> {
        let NewBank { cluster_id, topology, roster, banks, journals, events, held_level, .. } = self;
        let milestones = milestones(banks);
        for ((shard, bank), (journal, events)) in with_shards(banks).zip(journals.into_iter().zip(events)) {
            // G10: a child without its cut may have copied events that its parent has lost, so
            // its journal is dropped.
            let mut journal = if bank.ledger().has_buckets() { journal } else { VerifiedJournal::empty() };
            // W4: the founding digest distinguishes these directories from those of the old
            // bank.
            let memory = milestones.clone().with_founding(bank.digest());
            let servers = || roster.servers_of(shard);
            for server in servers() {
                // W3: if the server was readmitted with a new disk, only that disk's
                // incarnation is valid.
                let known = bank.disks().get(&server);
                let incarnation = known.map_or_else(rand::random, |known| known.incarnation.0);
                let identity = DirectoryIdentity {
                    cluster_id,
                    topology,
                    server,
                    shard,
                    incarnation,
                    origin: Origin::Founder,
                };
                write_server(&server_dir(to, server), identity, bank, &memory, held_level)?;
            }
            journal.write_to(&servers().map(|server| server_dir(to, server)).collect::<Vec<_>>(), &events)?;
            for server in servers() {
                let expected = ExpectedIdentity { cluster_id: Some(cluster_id), topology, server };
                verify_server(&server_dir(to, server), expected, bank)?;
            }
        }
        Ok(())
    }
}

/// Returns the witness milestones of the shards, which every new directory gets (W4). After a
/// recovery, a cluster may no longer be part of the bank. It gets no milestone, because it can be
/// founded again (G2).
pub(crate) fn milestones(banks: &[Bank]) -> Memory {
    let counted = banks.iter().map(|bank| bank.ledger().joined_clusters()).max().unwrap_or(0);
    with_shards(banks).take(counted.into()).fold(Memory::default(), |memory, (shard, bank)| {
        memory.with_restored(shard, bank.applied(), bank.digest())
    })
}

/// Returns a line with the time at which the stamps of a new bank begin. Only the operator can
/// check whether that time is right.
pub(crate) fn describe_time(banks: &[Bank]) -> String {
    let Some(time) = banks.iter().map(|bank| bank.ledger().time()).max().filter(|time| *time > 0) else {
        return String::new();
    };
    let time = Stamp::last_of(time).to_rfc3339();
    format!(
        "new stamps begin at {time}; if that is in the future, check this machine's clock and begin again\n"
    )
}

/// Opens a directory as its server will, and compares it with the state that was written.
fn verify_server(dir: &Path, expected: ExpectedIdentity, bank: &Bank) -> Result<(), CommandError> {
    let digest = restored_digest(dir, expected)?;
    let journal = VerifiedJournal::in_directory(dir, bank.ledger().head());
    journal.map_err(|lost| format!("{lost}; check the disk")).or_failure(dir.display())?;
    if digest != bank.digest() {
        let digests = format!("{digest:016x} instead of {:016x}", bank.digest());
        return Err(CommandError::failure(format!("{}: digest {digests}; check the disk", dir.display())));
    }
    Ok(())
}

/// Returns the error for a file in a server's directory. `what` begins with the file's name.
fn error_in_directory(dir: &Path, what: impl Display) -> CommandError {
    CommandError::failure(format!("{}/{what}", dir.display()))
}

fn write_server(
    dir: &Path,
    identity: DirectoryIdentity,
    bank: &Bank,
    memory: &Memory,
    held_level: Option<u32>,
) -> Result<(), CommandError> {
    let disk = FileDisk::open(dir).map_err(CommandError::failure)?;
    let mut wal =
        Wal::format(disk, identity, limits::SEGMENT_BYTES).map_err(|e| error_in_directory(dir, e))?;
    if held_level.is_some() {
        wal.set_held_level(held_level).or_failure(dir.display())?;
    }
    if !store_state(wal, bank.image(limits::PIECE_BYTES), memory).map_err(|e| error_in_directory(dir, e))? {
        return Err(error_in_directory(dir, "no space is left for the state; free some and begin again"));
    }
    Ok(())
}

/// Gives a new log its first snapshot and its witness milestones. Returns `false` if the disk is
/// full.
pub(crate) fn store_state<D: Disk>(mut wal: Wal<D>, image: StateImage, memory: &Memory) -> io::Result<bool> {
    let topology = wal.identity().topology;
    let info = image.info();
    let checked = VerifiedImage::new(image, &topology, wal.identity().shard);
    wal.begin_snapshot(Box::new(checked), true)?;
    while wal.has_work() {
        wal.prepare_ahead()?;
    }
    Ok(wal.snapshot() == Some(info) && wal.store_memory(None, &memory.encode())?)
}

/// Loads the state from a directory as its server would at startup, and returns the state's digest.
fn restored_digest(dir: &Path, expected: ExpectedIdentity) -> Result<u64, CommandError> {
    let disk = FileDisk::open(dir).map_err(CommandError::failure)?;
    let (mut wal, recovered) = Wal::open(disk, expected).map_err(|e| error_in_directory(dir, e))?;
    let config = ServerConfig::of_directory(wal.identity());
    let shard = drive::restore(config, Time::default(), 0, &mut wal, recovered)
        .map_err(|e| error_in_directory(dir, e))?;
    Ok(shard.bank().digest())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::SlotEffects;
    use crate::base::types::Value;

    #[test]
    fn only_the_clusters_that_count_get_milestones() {
        let topology = Topology { clusters: 2, ..Topology::default() };
        let mut banks = [1, 2, 3].map(|shard| Bank::new(topology, ShardId(shard)));
        for bank in &mut banks {
            bank.apply(Slot(1), &Value::noop(), &mut SlotEffects::default());
        }
        let milestones = milestones(&banks);
        assert_eq!(
            [1, 2, 3].map(|shard| milestones.shard(ShardId(shard)).decided),
            [1, 1, 0].map(Slot),
            "G2"
        );
    }
}
