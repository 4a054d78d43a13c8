//! `bank backup` and `bank restore`: write a consistent copy of a bank to files, and create a bank
//! from a copy.
//!
//! ```text
//! backup.json       the bank's identity; the slot, digest and file of each shard; a checksum
//! shard-1.image     the state of shard 1 (`protocol::bank::image`). Its digest covers every byte.
//! shard-1.journal/  the files of its journal, if it has one. They lead to the hash in the state.
//! ```

pub mod copy;
pub(super) mod currencies;
pub(super) mod journal;
pub(super) mod restore;
pub(super) mod settings;
pub(super) mod target;

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::commands::backup::copy::{Backup, Source};
pub(super) use crate::commands::backup::journal::journal_dir;
use crate::commands::backup::journal::{Lost, Verified};
pub use crate::commands::backup::restore::restore;
use crate::commands::backup::target::fill;
use crate::commands::exit::{CommandError, Exit, ResultExt, cannot_be};
use crate::commands::inspect::servers;
use crate::config::{Topology, limits};
use crate::print;
use crate::protocol::bank::{Bank, ImageError, Incoming};
use crate::protocol::shard::Piece;
use crate::storage::{FileDisk, Overlay, read_identity};
use crate::types::{ShardId, Slot, SnapshotInfo};

const MANIFEST: &str = "backup.json";
/// The format of new copies that have a journal.
const FORMAT: u32 = 3;
/// The format of other new copies, which release 0.2.0 reads. Their states may have parts that
/// earlier releases do not know.
const FORMAT_WITHOUT_JOURNAL: u32 = 2;
/// The oldest format that this release reads.
const OLDEST_FORMAT: u32 = 1;

/// The content of `backup.json` without its checksum.
#[derive(Serialize, Deserialize)]
struct Content {
    format: u32,
    /// The id of the original bank.
    cluster_id: String,
    topology: Topology,
    shards: Vec<ShardFile>,
    /// The gaps in a salvaged copy. Releases that do not know this field find the checksum wrong.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    left_out: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct ShardFile {
    shard: u16,
    slot: u64,
    digest: String,
    bytes: u64,
    file: String,
}

#[derive(Serialize, Deserialize)]
struct Manifest {
    /// The CRC-32C of the content as compact JSON.
    crc32c: u32,
    content: Content,
}

impl Content {
    fn crc(&self) -> u32 {
        crc32c::crc32c(&serde_json::to_vec(self).expect("the content has only numbers, texts and lists"))
    }
}

/// `bank backup`: copies a bank to a new directory. `dirs` are the servers' directories, or contain
/// them. A copy that lacks decided slots is written only with `salvage`, and is still a failure.
pub fn backup(dirs: &[PathBuf], to: &Path, salvage: bool) -> Result<Exit, CommandError> {
    let dirs: Vec<_> = dirs.iter().map(|dir| servers(dir)).collect::<Result<_, _>>()?;
    Ok(write_backup(&dirs.concat(), to, salvage).unwrap_or_else(|e| e.report_plain()))
}

/// Checks that a directory is meant as a copy.
pub(super) fn find_manifest(dir: &Path) -> Result<(), CommandError> {
    let manifest = dir.join(MANIFEST);
    File::open(&manifest).map(drop).or_usage(cannot_be("read", &manifest))
}

/// Prints what was done. It is a failure if the copy has gaps.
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
    let written = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .and_then(|file| write(&file).and_then(|()| file.sync_all()));
    written.or_failure(cannot_be("written", path))
}

/// The error for a file of a copy with wrong content.
fn unusable(path: &Path, what: impl Display) -> CommandError {
    CommandError::failure(format!("{}: {what}; use another copy", path.display()))
}

/// The disks in these directories.
pub(super) fn sources(dirs: &[PathBuf]) -> Vec<Source<impl Fn() -> Overlay>> {
    let source = |dir: &PathBuf| {
        let dir = dir.clone();
        Source { name: dir.display().to_string(), open: move || Overlay::new(FileDisk::look(&dir)) }
    };
    dirs.iter().map(source).collect()
}

fn write_backup(dirs: &[PathBuf], to: &Path, salvage: bool) -> Result<Exit, CommandError> {
    let Backup { cluster_id, topology, banks, events, left_out, faults } = copy::read(&sources(dirs))?;
    faults.iter().for_each(|fault| print::note(format_args!("warning: {fault}")));
    if !left_out.is_empty() && !salvage {
        return Err(CommandError::failure(format!(
            "{}\nno copy was made, because it could lack transfers that were acknowledged to clients; name the \
             directories of all servers, or copy what is left with --salvage",
            left_out.join("\n")
        )));
    }
    let text = fill(to, |to| {
        let mut shards = Vec::new();
        let mut text = String::new();
        for ((shard, bank), events) in topology.roster().shards().zip(&banks).zip(events) {
            let journal = find_journal(dirs, shard, bank, events).map_err(|lost| {
                CommandError::failure(format!(
                    "{shard}: in every directory, {lost}\nno copy was made, because it would lack a part of the history; \
                     name the directories of all servers, or mend the journal with the files of an earlier backup"
                ))
            });
            journal?.store(to, shard)?;
            let mut image = bank.image(limits::PIECE_BYTES);
            let SnapshotInfo { slot, digest, bytes, .. } = image.info();
            let name = format!("shard-{}.image", shard.0);
            let mut pieces = 0..image.info().pieces();
            create(&to.join(&name), |mut file| pieces.try_for_each(|_| file.write_all(&image.next_piece())))?;
            let (digest, units) = (format!("{digest:016x}"), bank.total());
            text += &format!("{shard}: slot {slot}, digest {digest}, {bytes} bytes, {units} units");
            text += &match bank.ledger().head().position {
                0 => "\n".into(),
                journal => format!(", a journal of {journal} bytes\n"),
            };
            shards.push(ShardFile { shard: shard.0, slot: slot.0, digest, bytes, file: name });
        }
        let cluster_id = format!("{cluster_id:032x}");
        let has_journal = banks.iter().any(|bank| bank.ledger().head().position > 0);
        let format = if has_journal { FORMAT } else { FORMAT_WITHOUT_JOURNAL };
        let content = Content { format, cluster_id, topology, shards, left_out: left_out.clone() };
        let manifest = Manifest { crc32c: content.crc(), content };
        create(&to.join(MANIFEST), |mut file| {
            writeln!(file, "{}", serde_json::to_string_pretty(&manifest)?)
        })?;
        Ok(text)
    })?;
    Ok(finish(&(text + &currencies::describe(&banks)), &left_out))
}

/// Finds the journal of a shard up to its state in the servers' directories. `events` are the last
/// ones.
pub(super) fn find_journal(
    dirs: &[PathBuf],
    shard: ShardId,
    bank: &Bank,
    events: Vec<Piece>,
) -> Result<Verified, Lost> {
    let is_own = |dir: &&Path| {
        read_identity(&FileDisk::look(dir))
            .is_ok_and(|(own, _)| own.topology.roster().shard_of(own.server) == shard)
    };
    let own: Vec<&Path> = dirs.iter().map(PathBuf::as_path).filter(is_own).collect();
    Verified::of_servers(&own, events, bank.ledger().head())
}

/// Reads a copy and verifies its checksums and digests (P4). Returns what it lacks, too.
pub(super) fn read_backup(from: &Path) -> Result<(Topology, Vec<Bank>, Vec<String>), CommandError> {
    let path = from.join(MANIFEST);
    let text = fs::read(&path).or_failure(cannot_be("read", &path))?;
    let Manifest { crc32c, content } = serde_json::from_slice(&text)
        .map_err(|e| unusable(&path, format_args!("damaged, or no copy of a bank: {e}")))?;
    let format = content.format;
    if !(OLDEST_FORMAT..=FORMAT).contains(&format) {
        return Err(CommandError::failure(format!(
            "{}: written in format {format}, release {} reads formats {OLDEST_FORMAT} to {FORMAT}; use a release that \
             reads format {format}",
            path.display(),
            env!("CARGO_PKG_VERSION")
        )));
    }
    if content.crc() != crc32c {
        return Err(unusable(&path, "damaged: bad checksum"));
    }
    let topology = content.topology;
    topology.validate().map_err(|e| unusable(&path, e))?;
    if !content.shards.iter().map(|s| ShardId(s.shard)).eq(topology.roster().shards()) {
        return Err(unusable(&path, "it does not name every shard once"));
    }
    let mut banks = Vec::new();
    for ShardFile { shard, slot, digest, bytes, file } in content.shards {
        let path = from.join(&file);
        let wrong = |what: String| unusable(&path, what);
        let digest = u64::from_str_radix(&digest, 16).map_err(|e| wrong(format!("digest: {e}")))?;
        let cut = SnapshotInfo { slot: Slot(slot), digest, bytes, piece_bytes: limits::PIECE_BYTES };
        let content = fs::read(&path).or_failure(cannot_be("read", &path))?;
        if content.len() as u64 != bytes {
            return Err(wrong(format!("{} bytes long instead of {bytes}", content.len())));
        }
        let mut incoming = Incoming::new(cut, &topology, ShardId(shard)).map_err(|e| unusable(&path, e))?;
        content.chunks(limits::PIECE_BYTES as usize).for_each(|piece| _ = incoming.push(piece));
        banks.push(incoming.finish().map_err(|e| match e {
            ImageError::NewerRules(newer_rules) => CommandError::failure(newer_rules).about(path.display()),
            _ => unusable(&path, e),
        })?);
    }
    Ok((topology, banks, content.left_out))
}
