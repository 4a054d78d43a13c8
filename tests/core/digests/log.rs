//! The decided log of one shard, with what each of its slots gave when it was recorded.

use std::path::{Path, PathBuf};
use std::{fmt, fs};

use serde::{Deserialize, Serialize};
use shardpaxosbank::config::{Limits, Topology};
use shardpaxosbank::internal::bank::{Bank, IncomingImage, SlotEffects};
use shardpaxosbank::internal::codec;
use shardpaxosbank::internal::sim::{Options, Plan, decided_logs};
use shardpaxosbank::types::{ShardId, Slot, Value};

/// The interval of the slots whose images are compared.
const IMAGE_SLOTS: u64 = 8;
const PIECE_BYTES: u32 = 4096;

/// The digest after a slot, and checksums of everything else that leaves a server or reaches its
/// disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hashes {
    digest: u64,
    results: u32,
    history: u32,
    image: Option<u32>,
}

impl Hashes {
    /// The hashes of the slot that a bank has just applied.
    pub fn of(bank: &Bank, effects: &SlotEffects) -> Hashes {
        let mut results = Vec::new();
        codec::encode(&effects.results, &mut results);
        let has_image = bank.applied().0.is_multiple_of(IMAGE_SLOTS);
        Hashes {
            digest: bank.digest(),
            results: crc32c::crc32c(&results),
            history: crc32c::crc32c(&effects.history),
            image: has_image.then(|| crc32c::crc32c(&pieces(bank).concat())),
        }
    }

    pub fn has_image(&self) -> bool {
        self.image.is_some()
    }
}

fn pieces(bank: &Bank) -> Vec<Vec<u8>> {
    let mut image = bank.image(PIECE_BYTES);
    (0..image.info().pieces()).map(|_| image.next_piece()).collect()
}

/// A file has the fields of this type in the encoding of the wire.
#[derive(Serialize, Deserialize)]
pub struct Log {
    seed: u64,
    topology: Topology,
    shard: ShardId,
    /// A bank depends on these three limits, and on the size of its lock table, which is the
    /// default.
    session_window: u64,
    sessions: usize,
    more_sessions: usize,
    slots: Vec<(Value, Hashes)>,
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/digests")
}

impl Log {
    /// Runs a seed of the simulator, and returns the logs of its shards.
    pub fn simulate(seed: u64) -> Vec<Log> {
        let Options { topology, limits, .. } = Plan::draw(seed).options;
        let Limits { session_window, sessions, more_sessions, .. } = limits;
        if limits.lock_bytes != Limits::default().lock_bytes {
            return Vec::new();
        }
        let log = |(shard, values): (ShardId, Vec<Value>)| {
            let slots = Vec::new();
            let mut log = Log { seed, topology, shard, session_window, sessions, more_sessions, slots };
            let mut bank = log.empty_bank();
            let mut effects = SlotEffects::default();
            for value in values {
                bank.apply(bank.applied().next(), &value, &mut effects);
                log.slots.push((value, Hashes::of(&bank, &effects)));
            }
            log
        };
        decided_logs(seed).into_iter().map(log).collect()
    }

    /// Reads all stored logs.
    pub fn stored() -> Vec<Log> {
        let entries = fs::read_dir(folder()).expect("a folder of logs");
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("a readable folder").path()).collect();
        paths.sort();
        let read = |path| codec::decode(&fs::read(path).expect("a readable file")).expect("a stored log");
        paths.iter().map(read).collect()
    }

    /// Writes the log to a new file. A seed gives other logs when the simulator changes, so the
    /// last digest is the file's name.
    pub fn store(&self) {
        let (_, last) = self.slots.last().expect("a log with situations has slots");
        let mut bytes = Vec::new();
        codec::encode(self, &mut bytes);
        fs::write(folder().join(format!("{:016x}", last.digest)), bytes).expect("a writable folder");
    }

    /// The size of all values.
    pub fn bytes(&self) -> usize {
        self.slots.iter().map(|(value, _)| value.0.len()).sum()
    }

    pub fn slots(&self) -> impl Iterator<Item = (Slot, &Value, &Hashes)> {
        self.slots.iter().zip(1..).map(|((value, hashes), slot)| (Slot(slot), value, hashes))
    }

    /// The bank before the first slot.
    pub fn empty_bank(&self) -> Bank {
        Bank::new(self.topology, self.shard).with_limits(&self.limits())
    }

    /// The bank that a server gets from an image of this one.
    pub fn through_image(&self, bank: &Bank) -> Bank {
        let info = bank.image(PIECE_BYTES).info();
        let mut incoming =
            IncomingImage::new(info, &self.topology, self.shard).expect("an image of this shard");
        for piece in pieces(bank) {
            assert!(incoming.push(&piece), "a piece has the announced length");
        }
        let restored = incoming.finish();
        restored.unwrap_or_else(|e| panic!("slot {} of {self}: {e}", info.slot)).with_limits(&self.limits())
    }

    fn limits(&self) -> Limits {
        let Log { session_window, sessions, more_sessions, .. } = *self;
        Limits { session_window, sessions, more_sessions, ..Limits::default() }
    }
}

impl fmt::Display for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in seed {}", self.shard, self.seed)
    }
}
