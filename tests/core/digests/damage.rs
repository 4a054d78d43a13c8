//! Turns valid input into broken input. `benches/torture/fuzz.rs` uses this file, too.

use shardpaxosbank::internal::bank::SlotEffects;
use shardpaxosbank::internal::bank::command::{self, Command};
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::types::Value;

use super::log::Log;

pub fn below(random: &mut SplitMix64, limit: usize) -> usize {
    (random.next_u64() % limit.max(1) as u64) as usize
}

/// Numbers at which decoders go wrong.
const NUMBERS: [u64; 12] = [0, 1, 2, 127, 255, 256, 4095, 65_535, 65_536, 0x7fff_ffff, 0xffff_ffff, u64::MAX];

/// Damages an input in a few places, or in none.
pub fn damage(random: &mut SplitMix64, bytes: &mut Vec<u8>, other: &[u8]) {
    for _ in 0..below(random, 5) {
        let at = below(random, bytes.len() + 1);
        let end = (at + 1 + below(random, 40)).min(bytes.len());
        match below(random, 10) {
            0 if at < bytes.len() => bytes[at] ^= 1 << below(random, 8),
            1 if at < bytes.len() => bytes[at] = random.next_u64() as u8,
            2 => _ = bytes.drain(at.min(end)..end),
            3 => {
                let again = bytes[at.min(end)..end].to_vec();
                bytes.splice(at..at, again);
            }
            4 => bytes.truncate(at),
            5 => {
                let from = below(random, other.len() + 1);
                bytes.splice(at..at, other[from..].iter().copied());
            }
            6 => {
                let number = NUMBERS[below(random, NUMBERS.len())].to_le_bytes();
                let width = [1, 2, 4, 8][below(random, 4)];
                let end = (at + width).min(bytes.len());
                bytes.splice(at..end, number[..width].iter().copied());
            }
            // A message of the same kind has a plausible field at the same place.
            7 | 8 if end <= other.len() => bytes[at..end].copy_from_slice(&other[at..end]),
            _ => {
                // In place of a number in decimal digits.
                let digits = bytes.iter().skip(at).take_while(|byte| byte.is_ascii_digit()).count();
                let number = NUMBERS[below(random, NUMBERS.len())].to_string();
                bytes.splice(at..at + digits, number.into_bytes());
            }
        }
    }
}

/// One in so many blocks is damaged. The others keep sessions and transactions going.
const DAMAGED_BLOCKS: u64 = 4;
/// How often a block is damaged anew while the decoder refuses it.
const ATTEMPTS: usize = 8;

/// Applies a log in which some blocks of clients are damaged, but still pass the decoder, and shows
/// each of these to `applied`. Panics if the bank does, or if its last image cannot be loaded.
pub fn apply_damaged(log: &Log, random: &mut SplitMix64, mut applied: impl FnMut(&Command<'_>)) {
    let all: Vec<&[u8]> = log.slots().flat_map(|(_, value, _)| command::encoded_blocks(&value.0)).collect();
    let mut bank = log.empty_bank();
    let mut effects = SlotEffects::default();
    for (slot, value, _) in log.slots() {
        let mut blocks = Vec::new();
        for block in command::encoded_blocks(&value.0) {
            let attempts = if random.one_in(DAMAGED_BLOCKS) && is_from_client(block) { ATTEMPTS } else { 0 };
            let damaged = (0..attempts).find_map(|_| {
                let mut bytes = block.to_vec();
                let other = all[below(random, all.len())];
                damage(random, &mut bytes, other);
                (bytes != block && is_from_client(&bytes)).then_some(bytes)
            });
            for block in damaged.iter().flat_map(|bytes| command::blocks(bytes).flatten()) {
                applied(&block);
            }
            blocks.extend_from_slice(damaged.as_deref().unwrap_or(block));
        }
        bank.apply(slot, &Value(blocks.into()), &mut effects);
    }
    assert_eq!(log.through_image(&bank).digest(), bank.digest(), "P4: the image of {log}");
}

/// Whether these bytes are well formed, and have no block that only leaders propose.
fn is_from_client(bytes: &[u8]) -> bool {
    let is_leaders = |block| {
        matches!(
            block,
            Command::Rejoin { .. }
                | Command::Level { .. }
                | Command::Clock { .. }
                | Command::MoreSessions
                | Command::Grow { .. }
        )
    };
    command::check(bytes).is_ok() && !command::blocks(bytes).flatten().any(is_leaders)
}
