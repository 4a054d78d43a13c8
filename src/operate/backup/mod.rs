//! `bank backup` and `bank restore`: write a consistent copy of a bank to files, and create a bank
//! from such a backup. A backup has these files:
//!
//! ```text
//! backup.json       the bank's identity; the slot, digest and file of each shard; checksums
//! shard-1.image     the state of shard 1 (`bank::image`). Its digest covers every byte.
//! shard-1.journal/  the files of its journal, if it has one. They lead to the hash in the state.
//! cluster.toml      the configuration and the users, where they are known
//! users.toml
//! ```
//!
//! A backup that is updated in place also has a `lock` file, and may have the directories that
//! `place` describes. One that follows the bank has the directory that `followed` describes.

mod config_tables;
pub mod copy;
pub(crate) mod currencies;
mod follow;
pub(crate) mod followed;
pub(crate) mod journal;
mod logged_events;
mod manifest;
pub(crate) mod members;
mod moment;
mod network;
mod numbered;
mod place;
mod receipts;
mod remote;
mod reshard;
mod resize;
pub(crate) mod restore;
pub(crate) mod settings;
mod spool;
pub(crate) mod target;
mod update;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use data_encoding::HEXLOWER;

use self::copy::{BackupStates, DiskSource, ReadOptions};
pub use self::follow::{FollowArgs, follow};
use self::followed::Followed;
use self::journal::{Lost, VerifiedJournal};
pub(crate) use self::journal::{journal_dir, journal_disk};
use self::logged_events::LoggedEvents;
pub(crate) use self::manifest::find_manifest;
use self::manifest::{
    BackupHistory, FORMAT, ImageFacts, MANIFEST, Manifest, ManifestContent, ManifestDetails, ManifestFacts,
    ShardFile,
};
pub use self::network::{backup_servers, report_backup};
use self::place::LayeredDir;
pub(crate) use self::reshard::write_resharded;
pub use self::restore::{RestoreArgs, restore, verify};
use self::settings::OldSettings;
use self::target::fill;
use crate::bank::named::Anchor;
use crate::bank::{Bank, ImageError, IncomingImage};
use crate::base::config::{Lineups, Topology, limits};
use crate::base::hash::crc32c;
use crate::base::os::durable;
use crate::base::os::whole::{self, SizeLimit};
use crate::client::config_file;
use crate::journal::JournalCopy;
use crate::ledger::Stamp;
use crate::net::security::users::{self, Users};
use crate::operate::configuration;
use crate::operate::data_dirs::servers;
use crate::terminal::exit::{CommandError, Exit, ResultExt, cannot_be};
use crate::terminal::print;
use crate::terminal::print::layout::utc_time;
use crate::wal::bulk::write_bulk;

use crate::base::types::records::Records;
use crate::base::types::{ShardId, Slot, SnapshotInfo};
use crate::wal::{Disk, DiskFile, FileDisk, Overlay, read_identity};

/// `bank backup`: copies a bank to `to`, a new or empty directory. `dirs` are the servers' data
/// directories, or contain them. A backup that lacks decided slots is written only with `salvage`,
/// and the command fails even then.
pub fn backup(dirs: &[PathBuf], to: &Path, salvage: bool) -> Result<Exit, CommandError> {
    let dirs: Vec<_> = dirs.iter().map(|dir| servers(dir)).collect::<Result<_, _>>()?;
    Ok(write_backup(&dirs.concat(), to, salvage).unwrap_or_else(|e| e.report_plain()))
}

/// Prints the summary `text`. If `left_out` lists gaps in the backup, prints them too, and returns
/// a failure.
fn finish(text: &str, left_out: &[String]) -> Exit {
    print::remark(text.trim_end());
    if left_out.is_empty() {
        return Exit::Success;
    }
    print::note(left_out.join("\n"));
    print::note("the copy is incomplete: it may lack transfers that were acknowledged to clients");
    Exit::Failure
}

/// Writes a new file that only its owner can read, and syncs it.
fn create(path: &Path, write: impl FnOnce(&File) -> io::Result<()>) -> Result<(), CommandError> {
    durable::create(path, 0o600, write).or_failure(cannot_be("written", path))
}

/// Returns the error for a backup file whose content is wrong.
fn unusable(path: &Path, what: impl Display) -> CommandError {
    CommandError::failure(format!("{}: {what}; use another copy", path.display()))
}

/// Pairs each state with its shard, starting at D1.
fn with_shards(banks: &[Bank]) -> impl Iterator<Item = (ShardId, &Bank)> {
    (1..).map(ShardId).zip(banks)
}

/// Returns the disks in `dirs` as sources for a backup, which never writes to them.
pub(crate) fn sources(dirs: &[PathBuf]) -> Vec<DiskSource<impl Fn() -> Overlay>> {
    let source = |dir: &PathBuf| {
        let dir = dir.clone();
        DiskSource {
            name: dir.display().to_string(),
            open: move || Overlay::new(FileDisk::open_read_only(&dir)),
        }
    };
    dirs.iter().map(source).collect()
}

fn write_backup(dirs: &[PathBuf], to: &Path, salvage: bool) -> Result<Exit, CommandError> {
    if find_manifest(to).is_ok() {
        let remedy = "name a new or empty directory, or update this backup with `bank backup --config BANK`";
        return Err(CommandError::failure(format!("already there; {remedy}")).about(to.display()));
    }
    let made_at = SystemTime::now();
    // Temporary files go to the volume of the backup, because `/tmp` may be in memory.
    let scratch = to.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
    let options = ReadOptions {
        lineups: members::beside(dirs),
        scratch: Some(scratch.into()),
        ..ReadOptions::default()
    };
    let mut backup = copy::read(&sources(dirs), options)?;
    check_complete(&backup, salvage, "name the directories of all servers")?;
    let settings = settings_beside(dirs, backup.cluster_id)?;
    settings.check_clusters(backup.banks.len())?;
    let images = backup.banks.iter().map(ImageFacts::of).collect();
    let facts = ManifestFacts { is_secured: settings.is_secured, place: None, images };
    let text = fill(to, |to| {
        write_files(to, &mut backup, made_at, &settings, facts, |shard, head, events| {
            let journal = assemble_journal(dirs, &[], shard, head, events).map_err(|lost| {
                CommandError::failure(format!(
                    "{shard}: in every directory, {lost}\nno copy was made, because it would lack a part of the history; \
                     name the directories of all servers, or repair the journal with the files of an earlier backup"
                ))
            });
            journal?.store(to, shard)
        })
    })?;
    Ok(finish(&text, &backup.left_out))
}

/// Reads the configuration of the bank `cluster_id`, if it lies beside one of its directories.
/// Otherwise only the directories tell whether the bank is secured.
fn settings_beside(dirs: &[PathBuf], cluster_id: u128) -> Result<OldSettings, CommandError> {
    let mut paths = dirs.iter().map(|dir| dir.with_file_name(configuration::DEFAULT));
    let beside = paths.find(|path| configures_bank(path, cluster_id));
    OldSettings::of_directories(dirs, beside.as_deref())
}

fn configures_bank(path: &Path, cluster_id: u128) -> bool {
    config_file::load(path).is_ok_and(|config| config.context.cluster_id == cluster_id)
}

/// Prints a warning for each faulty disk. Fails if the backup has gaps, unless `salvage` is set.
fn check_complete(backup: &BackupStates, salvage: bool, remedy: &str) -> Result<(), CommandError> {
    for fault in &backup.faults {
        print::note(format_args!("warning: {fault}"));
    }
    if backup.left_out.is_empty() || salvage {
        return Ok(());
    }
    Err(CommandError::failure(format!(
        "{}\nno copy was made, because it could lack transfers that were acknowledged to clients; {remedy}, or copy \
         what is left with --salvage to a new directory",
        backup.left_out.join("\n")
    )))
}

/// Writes the files of a backup, and returns its description. `store_journal` is called for each
/// shard with the end of its journal and its last events.
fn write_files<E: From<CommandError>>(
    to: &Path,
    backup: &mut BackupStates,
    made_at: SystemTime,
    settings: &OldSettings,
    facts: ManifestFacts,
    mut store_journal: impl FnMut(ShardId, Anchor, LoggedEvents) -> Result<(), E>,
) -> Result<String, E> {
    let BackupStates { cluster_id, topology, banks, events, lineages, decided, left_out, .. } = backup;
    let mut shards = Vec::new();
    let mut histories = Vec::new();
    let mut files = BTreeMap::new();
    for (shard, bank) in with_shards(banks) {
        store_journal(shard, bank.ledger().head(), std::mem::take(&mut events[shard.index()]))?;
        let mut image = bank.image(limits::PIECE_BYTES);
        let SnapshotInfo { slot, digest, bytes, .. } = image.info();
        let name = format!("shard-{}.image", shard.0);
        create(&to.join(&name), |file| {
            let mut offset = 0;
            for _ in 0..image.info().pieces() {
                let piece = image.next_piece();
                write_bulk(file, &piece, offset)?;
                offset += piece.len() as u64;
            }
            Ok(())
        })?;
        shards.push(ShardFile {
            shard: shard.0,
            slot: slot.0,
            digest: format!("{digest:016x}"),
            bytes,
            file: name,
        });
        let (Slot(decided_slot), Anchor { position, hash }) = decided[shard.index()];
        let restoration = bank.sessions().floor(shard);
        histories.push(BackupHistory {
            restoration,
            decided_slot,
            journal_bytes: position,
            journal_hash: HEXLOWER.encode(&hash),
        });
    }
    let users = users_in(banks).or_else(|| settings.users.clone());
    for (name, text) in [(configuration::DEFAULT, &settings.configuration), (users::FILE, &users)] {
        let Some(text) = text else { continue };
        create(&to.join(name), |mut file| file.write_all(text.as_bytes()))?;
        files.insert(name.into(), crc32c::crc32c(text.as_bytes()));
    }
    let owners = banks.iter().map(Bank::ledger).filter(|ledger| ledger.has_buckets());
    let settled = owners.map(|ledger| ledger.all_settled()).min().filter(|time| *time > 0);
    let up_to = settled.map(|time| Stamp::last_of(time).to_string());
    let made_at = utc_time(made_at);
    let cluster_id = format!("{cluster_id:032x}");
    let topology = *topology;
    let left_out = left_out.clone();
    let content = ManifestContent { format: FORMAT, cluster_id, topology, shards, left_out };
    let manifest =
        Manifest::new(content, ManifestDetails { made_at, up_to, files, histories }, lineages, facts);
    create(&to.join(MANIFEST), |mut file| writeln!(file, "{}", serde_json::to_string_pretty(&manifest)?))?;
    Ok(describe_shards(&manifest, banks) + &currencies::describe(banks) + &manifest.describe(None, true))
}

/// Returns the text of `users.toml` from the users in the states, if the bank stores its users. Any
/// users file may be out of date in that case (U1).
fn users_in(banks: &[Bank]) -> Option<String> {
    let mut records = Records::default();
    for bank in banks {
        records.merge(bank.users().records());
    }
    let users = Users::from_records(&records);
    users.are_stored_in_bank().then(|| users.to_text())
}

/// Returns a line about the image of each shard.
fn describe_shards(manifest: &Manifest, banks: &[Bank]) -> String {
    let mut text = String::new();
    for (ShardFile { shard, slot, digest, bytes, .. }, bank) in manifest.content.shards.iter().zip(banks) {
        text += &format!(
            "{}: slot {slot}, digest {digest}, {bytes} bytes, {} units",
            ShardId(*shard),
            bank.total()
        );
        text += &match bank.ledger().head().position {
            0 => "\n".into(),
            journal => format!(", a journal of {journal} bytes\n"),
        };
    }
    text
}

/// Assembles and verifies the journal of `shard` up to `head`, from the servers' directories and
/// from backups. `events` are the journal's last events, which may be in no file yet.
pub(crate) fn assemble_journal(
    dirs: &[PathBuf],
    backups: &[GivenBackup],
    shard: ShardId,
    head: Anchor,
    events: impl Into<LoggedEvents>,
) -> Result<VerifiedJournal, Lost> {
    let is_of_shard = |dir: &&Path| {
        read_identity(&FileDisk::open_read_only(dir)).is_ok_and(|(identity, _)| identity.shard == shard)
    };
    let shard_dirs: Vec<&Path> = dirs.iter().map(PathBuf::as_path).filter(is_of_shard).collect();
    let in_backups = || backups.iter().flat_map(|backup| backup.copies(shard)).collect();
    VerifiedJournal::of_servers(&shard_dirs, in_backups, &events.into(), head)
}

/// A backup that was passed to `bank recover`.
pub(crate) struct GivenBackup {
    pub dir: PathBuf,
    /// Identifies the whole bank, not one of its clusters.
    pub cluster_id: String,
    pub made_at: Option<SystemTime>,
    pub banks: Vec<Bank>,
    /// For each shard: the last slot that was known to be decided, and the end of the journal at
    /// that slot.
    pub decided: Vec<(Slot, Anchor)>,
    pub followed: Option<Followed>,
    /// The latest lineups that its states or its configurations know.
    pub lineups: Lineups,
}

impl GivenBackup {
    pub(crate) fn read(dir: &Path) -> Result<GivenBackup, CommandError> {
        let (StoredBackup { manifest, banks, .. }, followed) = read_followed_backup(dir)?;
        let cluster_id = u128::from_str_radix(&manifest.content.cluster_id, 16);
        let configured = cluster_id.map(|cluster_id| members::in_backup(dir, cluster_id));
        Ok(GivenBackup {
            lineups: members::newest(banks.iter().map(members::in_state).chain(configured)),
            followed,
            dir: dir.into(),
            made_at: manifest.made_at(),
            decided: with_shards(&banks)
                .map(|(shard, _)| manifest.decided(shard).unwrap_or_default())
                .collect(),
            cluster_id: manifest.content.cluster_id,
            banks,
        })
    }

    fn copies(&self, shard: ShardId) -> impl Iterator<Item = JournalCopy> {
        let followed = self.followed.iter().flat_map(move |followed| followed.copies(shard));
        [journal::in_backup(&self.dir, shard)].into_iter().chain(followed)
    }
}

/// The contents of a backup, except for its journals.
pub(crate) struct StoredBackup {
    manifest: Manifest,
    pub topology: Topology,
    pub banks: Vec<Bank>,
    settings: OldSettings,
}

/// Reads a backup except for its journals, and verifies the checksums and digests of what it reads
/// (P4).
fn read_backup(from: &Path) -> Result<StoredBackup, CommandError> {
    loop {
        let manifest = Manifest::read(from)?;
        match read_states(from, &manifest).and_then(|banks| Ok((banks, read_settings(from, &manifest)?))) {
            Ok((banks, settings)) => {
                return Ok(StoredBackup { topology: manifest.content.topology, manifest, banks, settings });
            }
            // A newer backup has replaced this one while it was being read, so start over.
            Err(_) if Manifest::read(from)? != manifest => {}
            Err(e) => return Err(e),
        }
    }
}

/// Like [`read_backup`], for an audit. It verifies the followed events too, and says that the audit
/// ends before them.
pub(crate) fn read_for_audit(from: &Path) -> Result<StoredBackup, CommandError> {
    let (backup, followed) = read_followed_backup(from)?;
    let mut bytes = 0;
    if let Some(followed) = followed {
        for shard in (1..).map(ShardId).take(followed.shards()) {
            let in_image = backup.banks.get(shard.index()).map_or(0, |bank| bank.ledger().head().position);
            bytes += followed
                .journal(shard)?
                .map_or(0, |journal| journal.head().position.saturating_sub(in_image));
        }
    }

    if bytes > 0 {
        crate::terminal::print::note(format_args!(
            "note: {bytes} bytes of followed events after the backup's image are intact, but not audited; to audit \
             them, restore the backup"
        ));
    }
    Ok(backup)
}

/// Like [`read_backup`], and also opens the followed part, if the backup has one.
fn read_followed_backup(from: &Path) -> Result<(StoredBackup, Option<Followed>), CommandError> {
    let followed = Followed::open(from)?;
    let mut backup = read_backup(from)?;
    if let Some(followed) = &followed {
        followed.progress.check_origin(from, &backup.manifest)?;
        if let Some(newer) = followed.configuration_since(backup.manifest.made_at()) {
            backup.settings.configuration = Some(newer.clone());
        }
    }
    Ok((backup, followed))
}

fn read_file(backup: &Path, name: &str, limit: SizeLimit) -> Result<Vec<u8>, CommandError> {
    let file = LayeredDir::of(backup, "").open(name).map_err(unreadable)?;
    let length = file.len().map_err(unreadable)?;
    limit.check(length).or_failure(cannot_be("read", &backup.join(name)))?;

    let mut bytes = vec![0; length as usize];
    file.read_at(&mut bytes, 0).map_err(unreadable)?;
    Ok(bytes)
}

/// Returns the error for a backup file that cannot be read. `error` already names the file.
fn unreadable(error: io::Error) -> CommandError {
    CommandError::failure(format!("{error}; use another copy"))
}

fn read_settings(from: &Path, manifest: &Manifest) -> Result<OldSettings, CommandError> {
    let read = |name: &str, limit| {
        let Some(crc) = manifest.details.as_ref().and_then(|details| details.files.get(name)) else {
            return Ok(None);
        };
        let text = String::from_utf8(read_file(from, name, limit)?).ok();
        let intact = text.filter(|text| crc32c::crc32c(text.as_bytes()) == *crc);
        intact.map(Some).ok_or_else(|| unusable(&from.join(name), "damaged or edited: bad checksum"))
    };
    let configuration = read(configuration::DEFAULT, whole::CONFIGURATION)?;
    let users = read(users::FILE, whole::USERS)?;
    let is_secured = manifest.facts.as_ref().is_some_and(|facts| facts.is_secured);
    Ok(OldSettings { configuration, users, certificates: None, is_secured })
}

fn read_states(from: &Path, manifest: &Manifest) -> Result<Vec<Bank>, CommandError> {
    let ManifestContent { topology, shards, .. } = &manifest.content;
    let banks =
        shards.iter().map(|shard| read_state(from, topology, shard)).collect::<Result<Vec<_>, _>>()?;
    if copy::counted_clusters(&banks) != banks.len() {
        return Err(unusable(
            &from.join(MANIFEST),
            "it does not list the clusters that have joined according to its states",
        ));
    }
    Ok(banks)
}

fn read_state(from: &Path, topology: &Topology, stored: &ShardFile) -> Result<Bank, CommandError> {
    let ShardFile { shard, slot, digest, bytes, file } = stored;
    let path = from.join(file);
    let digest = u64::from_str_radix(digest, 16).map_err(|e| unusable(&path, format_args!("digest: {e}")))?;
    let info = SnapshotInfo { slot: Slot(*slot), digest, bytes: *bytes, piece_bytes: limits::PIECE_BYTES };
    let file = LayeredDir::of(from, "").open(file).map_err(unreadable)?;
    let length = file.len().map_err(unreadable)?;
    if length != *bytes {
        return Err(unusable(&path, format_args!("{length} bytes long instead of {bytes}")));
    }
    let mut incoming = IncomingImage::new(info, topology, ShardId(*shard)).map_err(|e| unusable(&path, e))?;
    for (offset, length) in (0..info.pieces()).map(|n| info.piece(n)) {
        let mut piece = vec![0; length];
        file.read_at(&mut piece, offset).map_err(unreadable)?;
        incoming.push(&piece);
    }
    incoming.finish().map_err(|e| match e {
        ImageError::NewerRules(newer_rules) => CommandError::failure(newer_rules).about(path.display()),
        _ => unusable(&path, e),
    })
}
