//! Damages files of a stopped server where they contain data, and records whether the server
//! notices.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use shardpaxosbank::internal::sim::workload::SplitMix64;

/// The size of the block in front of a segment's records and of a snapshot's pieces.
const BLOCK: usize = 4096;
/// A restart reads the end of the log.
const RECENT: usize = 16 * 1024;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    Segment,
    Snapshot,
    Mark,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Way {
    Flipped,
    Cut,
    Removed,
}

const KINDS: [Kind; 3] = [Kind::Segment, Kind::Snapshot, Kind::Mark];
const WAYS: [Way; 3] = [Way::Flipped, Way::Cut, Way::Removed];

/// The damage to a file, and the file names of which its server must report one.
#[derive(Debug)]
pub struct Harm {
    kind: Kind,
    way: Way,
    names: Vec<String>,
    #[expect(dead_code, reason = "printed when a test fails")]
    at: usize,
}

/// How often each kind of damage was done, and how often a server noticed it.
#[derive(Default)]
pub struct Tally {
    done: BTreeMap<(Kind, Way), u64>,
    met: BTreeMap<(Kind, Way), u64>,
}

impl Tally {
    /// Damages one file, sometimes two.
    pub fn harm(&mut self, place: &Path, rng: &mut SplitMix64) -> Vec<Harm> {
        let mut harms: Vec<Harm> = Vec::new();
        let files = if rng.one_in(3) { 2 } else { 1 };
        // The chosen file may be missing or damaged already. The mark file is always there.
        for _ in 0..100 {
            let (kind, way) = self.draw(rng);
            if harms.len() == files || harms.iter().any(|harm| harm.kind == kind) {
                continue;
            }
            if let Some(harm) = harm(place, kind, way, rng) {
                harms.push(harm);
                *self.done.entry((kind, way)).or_default() += 1;
            }
        }
        harms
    }

    /// Draws a kind of damage. Half of the time, it is one of those that servers noticed least
    /// often, so that all of them occur.
    fn draw(&self, rng: &mut SplitMix64) -> (Kind, Way) {
        let mut all: Vec<(Kind, Way)> = KINDS.iter().flat_map(|kind| WAYS.map(|way| (*kind, way))).collect();
        if rng.one_in(2) {
            let met = |cell: &(Kind, Way)| self.met.get(cell).copied().unwrap_or(0);
            let least = all.iter().map(met).min().expect("nine");
            all.retain(|cell| met(cell) == least);
        }
        all[rng.below(all.len() as u64) as usize]
    }

    /// Records the messages of a server that started or refused to. A new message about a damaged
    /// file is a hit.
    pub fn heard(&mut self, harms: &[Harm], before: &BTreeSet<String>, said: &[String]) {
        for harm in harms {
            let hit =
                |line: &&String| harm.names.iter().any(|name| line.contains(name)) && !before.contains(*line);
            if said.iter().find(hit).is_some() {
                *self.met.entry((harm.kind, harm.way)).or_default() += 1;
            }
        }
    }

    /// The kinds of damage that no server has noticed yet.
    pub fn never_met(&self) -> Vec<(Kind, Way)> {
        let all = KINDS.iter().flat_map(|kind| WAYS.map(|way| (*kind, way)));
        all.filter(|cell| !self.met.contains_key(cell)).collect()
    }

    /// A table of all kinds of files and damage: noticed, and done.
    pub fn table(&self) -> String {
        let mut text = format!("{:<9}", "damage");
        for way in &WAYS {
            let _ = write!(text, " {:>12}", format!("{way:?}"));
        }
        for kind in KINDS {
            let _ = write!(text, "\n{:<9}", format!("{kind:?}"));
            for way in WAYS {
                let of = |counts: &BTreeMap<_, u64>| counts.get(&(kind, way)).copied().unwrap_or(0);
                let _ = write!(text, " {:>12}", format!("{} of {}", of(&self.met), of(&self.done)));
            }
        }
        text
    }
}

/// The files of a directory with this suffix, in the order of their numbers.
fn files(place: &Path, suffix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(place).expect("a directory").flatten().map(|entry| entry.path());
    let mut files: Vec<PathBuf> = entries.filter(|path| path.to_string_lossy().ends_with(suffix)).collect();
    files.sort();
    files
}

/// The length without trailing zeros.
fn written(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1)
}

/// The last segment of the log with records, or sometimes an earlier one.
fn segment(place: &Path, rng: &mut SplitMix64) -> Option<PathBuf> {
    let mut begun: Vec<PathBuf> = files(place, ".seg");
    begun.retain(|path| written(&fs::read(path).expect("a segment")) > BLOCK);
    let last = begun.pop()?;
    Some(match begun.len() {
        n @ 1.. if rng.one_in(5) => begun.swap_remove(rng.below(n as u64) as usize),
        _ => last,
    })
}

fn harm(place: &Path, kind: Kind, way: Way, rng: &mut SplitMix64) -> Option<Harm> {
    let file = match kind {
        Kind::Segment => segment(place, rng)?,
        Kind::Snapshot => files(place, ".snap").pop()?,
        Kind::Mark => place.join("mark"),
    };
    let name = |file: &Path| file.file_name().expect("a file").to_string_lossy().into_owned();
    let mut names = vec![name(&file)];
    let mut bytes = fs::read(&file).expect("a file that can be read");
    let below = |rng: &mut SplitMix64, from: usize, to: usize| from + rng.below((to - from) as u64) as usize;
    let end = written(&bytes);
    if kind != Kind::Mark && end <= BLOCK {
        return None;
    }
    let at = match kind {
        // Most of these bytes are zeros, and all of them matter.
        Kind::Mark => below(rng, 0, bytes.len()),
        _ if rng.one_in(4) => below(rng, 0, written(&bytes[..bytes.len().min(BLOCK)])),
        _ if rng.one_in(3) => below(rng, BLOCK, end),
        _ => below(rng, end.saturating_sub(RECENT).max(BLOCK), end),
    };
    match way {
        Way::Flipped => {
            bytes[at] ^= 1 << rng.below(8);
            fs::write(&file, bytes).expect("a file that can be written");
        }
        Way::Cut => fs::write(&file, &bytes[..at]).expect("a file that can be written"),
        Way::Removed if kind == Kind::Snapshot => {
            // A server with its whole log does not need a snapshot, so the beginning of the log is
            // removed as well.
            for path in files(place, ".snap") {
                names.push(name(&path));
                fs::remove_file(path).expect("a snapshot");
            }
            names.push("wal-00000001.seg".into());
            fs::remove_file(files(place, ".seg").first()?).expect("a segment");
        }
        Way::Removed => fs::remove_file(&file).expect("a file"),
    }
    Some(Harm { kind, way, names, at })
}
