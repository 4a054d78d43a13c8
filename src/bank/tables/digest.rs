//! The digest of a bank (P4).
//!
//! The digest is the wrapping sum of one *contribution* for each element of the state: a balance, a
//! register, a lock and so on. Replacing an element therefore costs one subtraction and one
//! addition, and a snapshot can be digested from scratch (an additive multiset hash). A
//! contribution is a hash of a tag, a key and a value. The intermediate hash of tag and key is its
//! *stem*, so elements that differ only in their value have the same stem. The constants below are
//! the tags.
//!
//! The balances and each table keep the sum of their own contributions. The contributions of the
//! few other elements are computed whenever the digest is needed.

use std::ops::Range;

use crate::base::types::{Incarnation, NodeId, Rejoined};

pub(crate) const BALANCE: u64 = 1;
/// The lock of a plain transfer.
pub(crate) const LOCK: u64 = 2;
pub(crate) const REGISTER: u64 = 3;
pub(crate) const MARK: u64 = 4;
/// The number of the next session that the shard issues.
pub(crate) const ISSUED: u64 = 5;
pub(crate) const FLOOR: u64 = 6;
pub(crate) const CLOSED: u64 = 7;
pub(crate) const MEMBER: u64 = 8;
pub(crate) const HISTORY_HASH: u64 = 9;
/// The fingerprint of a transaction with a client-chosen id.
pub(crate) const FINGERPRINT: u64 = 10;
/// The flag of a session in which clients choose the ids.
pub(crate) const CLIENT_IDS: u64 = 11;
pub(crate) const RULES: u64 = 12;
/// A span of expired sessions of another shard.
pub(crate) const EXPIRED: u64 = 13;
pub(crate) const MORE_SESSIONS: u64 = 14;
/// The lock of any other transaction of numbered accounts.
pub(crate) const GENERAL_LOCK: u64 = 15;
pub(crate) const KEY: u64 = 16;
pub(crate) const CLOCK: u64 = 17;
pub(crate) const RESERVATION: u64 = 18;
/// The number of accounts of a bank that has grown.
pub(crate) const TOTAL: u64 = 19;
pub(crate) const NAMED_HEAD: u64 = 20;
/// A named account without its balance.
pub(crate) const NAMED_ACCOUNT: u64 = 21;
pub(crate) const NAMED_BALANCE: u64 = 22;
pub(crate) const NAMED_RESERVATION: u64 = 23;
/// The use of an idempotency key of a named account.
pub(crate) const NAMED_KEY: u64 = 24;
pub(crate) const NAMED_LOCK: u64 = 25;
pub(crate) const NOTE: u64 = 26;
pub(crate) const USER: u64 = 27;
pub(crate) const SPLIT_STATE: u64 = 28;
/// The table of moved accounts.
pub(crate) const MOVED: u64 = 29;
/// The metadata of a named account.
pub(crate) const NAMED_METADATA: u64 = 30;
pub(crate) const LINEUP: u64 = 31;

#[inline]
pub(crate) fn contribution(tag: u64, key: u64, value: u64) -> u64 {
    contribution_of(stem(tag, key), value)
}

#[inline]
pub(crate) fn stem(tag: u64, key: u64) -> u64 {
    mix(mix(tag.wrapping_mul(0x9e37_79b9_7f4a_7c15)).wrapping_add(key))
}

#[inline]
pub(crate) fn contribution_of(stem: u64, value: u64) -> u64 {
    mix(stem.wrapping_add(value))
}

/// Like [`contribution_of`], for a value of any length.
pub(crate) fn bytes_contribution(stem: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let last = rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    words.chain([last, bytes.len() as u64]).fold(stem, contribution_of)
}

/// The finaliser of SplitMix64: every input bit affects every output bit.
#[inline]
fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// Combines two numbers by XORing both halves of their product (the step of wyhash). The constants
/// move small numbers away from 0 and 1, whose products carry no information. This is cheaper than
/// [`mix`], which is applied to the result later.
#[inline]
pub(crate) fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a ^ 0xa076_1d64_78bd_642f) * u128::from(b ^ 0xe703_7ed1_a0b4_28db);
    product as u64 ^ (product >> 64) as u64
}

/// Runs `sum`, a loop over many contributions, with vector instructions for 64-bit multiplication
/// if the CPU has them.
#[inline(always)]
pub(crate) fn vectorised(sum: impl FnOnce() -> u64) -> u64 {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("avx512dq") {
        #[target_feature(enable = "avx512dq")]
        fn with_avx512(sum: impl FnOnce() -> u64) -> u64 {
            sum()
        }
        // SAFETY: the CPU has these instructions.
        return unsafe { with_avx512(sum) };
    }
    sum()
}

/// Returns the sum of the contributions of consecutive values under one stem.
#[inline]
pub(crate) fn range_contribution(stem: u64, values: Range<u64>) -> u64 {
    vectorised(|| values.fold(0, |sum, value| sum.wrapping_add(contribution_of(stem, value))))
}

/// Returns the sum of the contributions of consecutive accounts, whose keys begin with `first`.
pub(crate) fn digest_balances(first: u64, balances: impl Iterator<Item = u64>) -> u64 {
    let contributions =
        (first..).zip(balances).map(|(account, balance)| contribution(BALANCE, account, balance));
    contributions.fold(0, u64::wrapping_add)
}

/// Splits a 128-bit number into its low and its high half, for the fields of a contribution.
pub(crate) fn halves(number: u128) -> [u64; 2] {
    [number as u64, (number >> 64) as u64]
}

pub(crate) fn member_contribution(server: NodeId, member: &Rejoined) -> u64 {
    let Rejoined { incarnation: Incarnation(i), ballot } = member;
    let whose = contribution(MEMBER, u64::from(server.0), (i >> 64) as u64);
    contribution(whose, *i as u64, contribution(MEMBER, ballot.round, u64::from(ballot.server)))
}

/// A wrapping sum of contributions to the digest.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct DigestSum(u64);

impl DigestSum {
    #[inline]
    pub(crate) fn add(&mut self, contribution: u64) {
        self.0 = self.0.wrapping_add(contribution);
    }

    #[inline]
    pub(crate) fn remove(&mut self, contribution: u64) {
        self.0 = self.0.wrapping_sub(contribution);
    }

    pub(crate) fn sum(self) -> u64 {
        self.0
    }
}

impl FromIterator<u64> for DigestSum {
    fn from_iter<I: IntoIterator<Item = u64>>(contributions: I) -> DigestSum {
        DigestSum(contributions.into_iter().fold(0, u64::wrapping_add))
    }
}
