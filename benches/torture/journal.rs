//! Damage to the journal or the index of one server, which it has to find and repair by itself.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use shardpaxosbank::lab::workload::SplitMix64;

use crate::servers::{RECOVERY_TIMEOUT, Servers};

/// The events of a file begin behind its header.
const HEADER_BYTES: u64 = 128;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Damage {
    /// The server runs meanwhile, and finds these two in the background.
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
    let file = File::options().read(true).write(true).open(path).map_err(failed)?;
    let events = file.metadata().map_err(failed)?.len().saturating_sub(HEADER_BYTES);
    if events == 0 {
        return Ok(false);
    } else if damage == Damage::FileRemoved {
        fs::remove_file(path).map_err(failed)?;
    } else {
        let (at, mut byte) = (HEADER_BYTES + rng.below(events), [0]);
        file.read_exact_at(&mut byte, at).map_err(failed)?;
        file.write_all_at(&[byte[0] ^ 1 << rng.below(8)], at).map_err(failed)?;
    }
    // A server checks one file in a second.
    let end = Instant::now() + RECOVERY_TIMEOUT + Duration::from_secs(all.len() as u64);
    while found(servers).is_none_or(|count| count == before) {
        if Instant::now() > end {
            return Err(format!("S{server} does not notice {damage:?} in {}", path.display()));
        }
        crate::pause(Duration::from_millis(50));
    }
    servers.heal().map(|_| true)
}

/// The files with this prefix, without those that are being written under another name.
fn files(dir: &Path, prefix: &str) -> std::io::Result<Vec<PathBuf>> {
    let names = fs::read_dir(dir)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> =
        names.filter(|name| name.starts_with(prefix) && !name.contains('.')).collect();
    names.sort();
    Ok(names.iter().map(|name| dir.join(name)).collect())
}
