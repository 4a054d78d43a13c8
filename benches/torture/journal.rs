//! Damage to the journal or the index of one server, which it has to find and repair by itself.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use shardpaxosbank::internal::sim::bounds;
use shardpaxosbank::internal::sim::workload::SplitMix64;

use crate::servers::Servers;

/// The events of a file begin behind its header.
const HEADER_BYTES: u64 = 128;
/// The files of a later round of verification. A journal of one file may get three more until its
/// turn comes.
const LATER_ROUND_FILES: u32 = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Damage {
    /// The server runs meanwhile, and finds these two in the background. That would take minutes
    /// for several files, so then it restarts, and checks one file a second.
    BitFlipped,
    FileRemoved,
    /// The server is down meanwhile.
    JournalRemoved,
    IndexRemoved,
}

impl Damage {
    pub const ALL: [Damage; 4] =
        [Damage::BitFlipped, Damage::IndexRemoved, Damage::FileRemoved, Damage::JournalRemoved];
}

/// Does the damage, and waits until it is repaired. Returns `false` if there was no file for it.
pub fn damage(
    servers: &mut Servers,
    server: u16,
    damage: Damage,
    rng: &mut SplitMix64,
) -> Result<bool, String> {
    let dir = servers.place(server).join("data");
    let failed = |e: std::io::Error| format!("{damage:?} in {}: {e}", dir.display());
    if let Damage::JournalRemoved | Damage::IndexRemoved = damage {
        let prefix = if damage == Damage::IndexRemoved { "index-" } else { "journal-" };
        servers.kill(server)?;
        let removed = files(&dir, prefix).map_err(failed)?;
        removed.iter().try_for_each(fs::remove_file).map_err(failed)?;
        servers.start(server)?;
        return servers.heal().map(|_| !removed.is_empty());
    }
    let all = files(&dir, "journal-").map_err(failed)?;
    let Some(path) = all.get(rng.below(all.len().max(1) as u64) as usize) else { return Ok(false) };
    let found = |servers: &Servers| servers.status(server).map(|status| status.metrics.damage_found);
    let before = found(servers).ok_or_else(|| format!("S{server} does not answer"))?;
    let file = File::options().write(true).open(path).map_err(failed)?;
    let events = file.metadata().map_err(failed)?.len().saturating_sub(HEADER_BYTES);
    if events == 0 {
        return Ok(false);
    }
    let offset = rng.below(events);
    let position = start_of(path) + offset;
    let original = byte_at(&dir, position).map_err(failed)?;
    let flipped = original ^ 1 << rng.below(8);
    match damage {
        Damage::FileRemoved => fs::remove_file(path).map_err(failed)?,
        _ => file.write_all_at(&[flipped], HEADER_BYTES + offset).map_err(failed)?,
    }
    let restarts = all.len() > 1;
    if restarts {
        servers.kill(server)?;
        servers.start(server)?;
    }
    // A start writes the newest events again without counting damage, and is not ready with a gap.
    let is_noticed = |servers: &Servers| match (restarts, damage) {
        (true, Damage::FileRemoved) => true,
        (true, _) => byte_at(&dir, position).ok() != Some(flipped),
        (false, _) => found(servers).is_some_and(|count| count != before),
    };
    let round = if restarts {
        bounds::VERIFICATION_PER_FILE * all.len() as u32
    } else {
        bounds::LATER_VERIFICATION_PER_FILE * LATER_ROUND_FILES
    };
    let end = Instant::now() + bounds::RECOVERY + round;
    while !is_noticed(servers) {
        if Instant::now() > end {
            return Err(format!("S{server} does not notice {damage:?} in {}", path.display()));
        }
        crate::pause(Duration::from_millis(50));
    }
    servers.heal()?;
    // The newest events may still wait in memory.
    if byte_at(&dir, position).is_ok_and(|byte| byte != original) {
        return Err(format!("S{server} has a wrong byte after {damage:?} in {}", path.display()));
    }
    Ok(true)
}

/// The position of the first event in a file of the journal.
fn start_of(path: &Path) -> u64 {
    let digits = path.to_str().and_then(|path| path.rsplit('-').next());
    digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()).expect("the name ends with a position")
}

/// The byte at a position of the journal. A repair may move it to another file, because the files
/// of a peer have other boundaries.
fn byte_at(dir: &Path, position: u64) -> std::io::Result<u8> {
    let all = files(dir, "journal-")?;
    let path = all.iter().rfind(|path| start_of(path) <= position).ok_or(std::io::ErrorKind::NotFound)?;
    let mut byte = [0];
    File::open(path)?.read_exact_at(&mut byte, HEADER_BYTES + position - start_of(path)).map(|()| byte[0])
}

/// The files with this prefix, without those that are being written under another name.
fn files(dir: &Path, prefix: &str) -> std::io::Result<Vec<PathBuf>> {
    let names = fs::read_dir(dir)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> =
        names.filter(|name| name.starts_with(prefix) && !name.contains('.')).collect();
    names.sort();
    Ok(names.iter().map(|name| dir.join(name)).collect())
}
