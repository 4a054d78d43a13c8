//! The idempotency keys of a CSV file: derives missing keys, and finds keys that are used twice.

use std::hash::{BuildHasher, Hash, Hasher, RandomState};

use base64::display::Base64Display;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use foldhash::HashMap;
use smallvec::SmallVec;
use smol_str::{SmolStr, format_smolstr};

use super::plan::ImportStep;
use crate::base::hash::sha256;
use crate::base::types::{MAX_KEY_BYTES, digits};
use crate::ledger::{Date, NamedTransfer, Request};
use crate::operate::csv::is_digits;

/// The number of bytes of a row's hash that go into its key.
const DIGEST_BYTES: usize = 15;
const STEM_BYTES: usize = 1 + DIGEST_BYTES / 3 * 4;

/// Derives keys from the contents of rows, so that a row has the same key in every file. Equal rows
/// within one file are numbered.
///
/// The formula must never change: banks have stored these keys, and with different keys the same
/// rows would be paid again.
#[derive(Default)]
pub(super) struct DerivedKeys {
    /// For each digest: the first line that has it, and the number of rows with it so far.
    seen: HashMap<[u8; DIGEST_BYTES], (usize, u32)>,
}

impl DerivedKeys {
    /// Returns the key for the request of one row, and the line of the first equal row. `cells` are
    /// the extra cells that go into the key.
    pub(super) fn derive<'a>(
        &mut self,
        line: usize,
        request: &'a Request,
        cells: impl Iterator<Item = &'a str>,
    ) -> (SmolStr, usize) {
        let NamedTransfer { from, to, amount } = &request.transfers[0];
        let mut hashed = SmallVec::<u8, 256>::new();
        hashed.extend_from_slice_copy(&amount.0.to_le_bytes());
        hashed.extend_from_slice_copy(&request.date.map_or(0, Date::code).to_le_bytes());
        hashed.extend(stable_letters(&request.memo));
        for text in [from.as_str(), to.as_str()].into_iter().chain(cells) {
            // This byte never occurs in UTF-8, so it separates the texts.
            hashed.push(0xff);
            hashed.extend_from_slice_copy(text.as_bytes());
        }

        let digest = digest(&hashed);
        let (first, count) = self.seen.entry(digest).or_insert((line, 0));
        *count += 1;
        (format_smolstr!("{}:{count}", stem_of_digest(digest)), *first)
    }
}

fn digest(bytes: &[u8]) -> [u8; DIGEST_BYTES] {
    *sha256::of(&[bytes]).first_chunk().expect("a hash is longer than a digest")
}

/// The leading letter keeps spreadsheets from treating the key as a formula.
fn stem_of_digest(digest: [u8; DIGEST_BYTES]) -> SmolStr {
    format_smolstr!("r{}", Base64Display::new(&digest, &URL_SAFE_NO_PAD))
}

/// Returns the two parts of a derived key: that of its row's contents, and its number.
fn split_derived(key: &str) -> Option<(&str, u64)> {
    let (stem, number) =
        key.split_once(':').filter(|(stem, _)| stem.starts_with('r') && stem.len() == STEM_BYTES)?;
    Some((stem, digits(number)?))
}

/// Whether a key is a hash, or the [`successor`] of one, instead of an id.
pub(super) fn is_derived(key: &str) -> bool {
    let original = original_key(key);
    split_derived(original).is_some()
        || original != key && original.starts_with('r') && original.len() == STEM_BYTES
}

/// Returns a key without the suffix of a [`successor`].
pub(super) fn original_key(key: &str) -> &str {
    key.rsplit_once('~').filter(|(_, generation)| is_digits(generation)).map_or(key, |(original, _)| original)
}

/// Returns the key that the next equal row derives.
pub(super) fn with_next_number(key: &str) -> SmolStr {
    let (stem, number) = split_derived(key).expect("the key is derived");
    format_smolstr!("{stem}:{}", number + 1)
}

/// Returns the key under which a row is booked again after its earlier payments have gone back.
/// Its own key is generation 1. A key that would be too long begins with a hash instead.
pub(super) fn successor(key: &str, generation: u32) -> SmolStr {
    let successor = Some(format_smolstr!("{key}~{generation}")).filter(|key| key.len() <= MAX_KEY_BYTES);
    successor.unwrap_or_else(|| format_smolstr!("{}~{generation}", stem_of_digest(digest(key.as_bytes()))))
}

/// Returns the ASCII digits and letters of a memo, in lower case. Everything else is left out,
/// because it may change when the file is saved again. That includes a letter with an accent, even
/// if the accent is a separate character.
pub(super) fn stable_letters(memo: &str) -> impl Iterator<Item = u8> {
    let has_combining_accent =
        |offset: usize| memo[offset + 1..].starts_with(|c| matches!(c, '\u{300}'..='\u{36f}'));
    let stable = memo
        .bytes()
        .enumerate()
        .filter(move |(offset, byte)| byte.is_ascii_alphanumeric() && !has_combining_accent(*offset));
    stable.map(|(_, byte)| byte.to_ascii_lowercase())
}

/// One use of a key by a request. It takes 40 bytes, however long the request's texts are.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct HashedKeyUse {
    /// A hash of the account and the key.
    key: [u64; 2],
    line: usize,
    /// A hash of the request. Unlike the bank's hash, it covers date and memo: the rents of two
    /// months under one key are a mistake, and the bank would drop the second one as a retry.
    request: u64,
    /// A hash of the request key, or 0 without one. An older export lists the same request without
    /// its request key, so a missing one matches any other.
    request_key: u64,
}

/// A line whose key an earlier line has used.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reuse {
    pub line: usize,
    pub earlier: usize,
    /// Whether both lines have the same request.
    pub is_copy: bool,
}

#[derive(Default)]
pub(super) struct KeyUses {
    hasher: RandomState,
    uses: Vec<HashedKeyUse>,
}

impl KeyUses {
    pub(super) fn add(&mut self, ImportStep { line, request }: &ImportStep) {
        let mut hasher = self.hasher.build_hasher();
        (&request.account, &request.key).hash(&mut hasher);
        let key = [0, 1].map(|half| {
            hasher.write_u8(half);
            hasher.finish()
        });
        (request.kind, &request.transfers, &request.memo, request.date, request.labels.reference())
            .hash(&mut hasher);
        let request_key = match request.labels.request_key() {
            "" => 0,
            text => self.hasher.hash_one(text),
        };
        self.uses.push(HashedKeyUse { key, line: *line, request: hasher.finish(), request_key });
    }

    /// Returns every use of a key after its first, in line order.
    pub(super) fn reuses(mut self) -> Vec<Reuse> {
        self.uses.sort_unstable();
        let mut reuses = Vec::new();
        for uses in self.uses.chunk_by(|a, b| a.key == b.key) {
            let first = &uses[0];
            let first_request_key = uses.iter().map(|one| one.request_key).find(|hash| *hash != 0);
            for &HashedKeyUse { line, request, request_key, .. } in &uses[1..] {
                let is_copy =
                    request == first.request && (request_key == 0 || Some(request_key) == first_request_key);
                reuses.push(Reuse { line, earlier: first.line, is_copy });
            }
        }
        reuses.sort_unstable();
        reuses
    }
}
