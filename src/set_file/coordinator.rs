//! Rows whose coordinator dies during two-phase commit: `CF (100, 1501, 8)` and `CF1 (100, 1501,
//! 8)`.

use std::collections::BTreeSet;

use super::cell::excerpt;
use super::{RowMistake, accounts_of, invalid};
use crate::base::config::AccountMap;
use crate::base::types::{AccountId, ShardId, Transfer};

const ACCEPTED: &str =
    "CF or CF1 before transfers across shards that have no key, such as \"CF (1, 3000, 8)\"";

/// The moment at which the coordinator of a row dies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CrashPoint {
    /// All shards have voted, and the client has its answer. No shard has the outcome.
    AfterAllVotes,
    /// The shard of the first payer has voted. The other shards were never asked, and the client
    /// has no answer.
    AfterOneVote,
}

impl CrashPoint {
    const ALL: [CrashPoint; 2] = [CrashPoint::AfterAllVotes, CrashPoint::AfterOneVote];

    /// The word that selects this moment in a file and at the prompt.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            CrashPoint::AfterAllVotes => "CF",
            CrashPoint::AfterOneVote => "CF1",
        }
    }
}

/// Splits `text` after the word of a crash point, if it begins with one.
pub(crate) fn split_word(text: &str) -> Option<(CrashPoint, &str)> {
    CrashPoint::ALL.into_iter().find_map(|point| {
        let (word, rest) = text.split_at_checked(point.word().len())?;
        let is_word = word.eq_ignore_ascii_case(point.word()) && !rest.starts_with(char::is_alphanumeric);
        is_word.then(|| (point, rest.trim_start()))
    })
}

/// Returns the error for a cell in which `CF` precedes anything but transfers without a key.
pub(crate) fn misplaced(text: &str) -> RowMistake {
    invalid(format!("the coordinator cannot die between two phases in {}", excerpt(text)), ACCEPTED)
}

/// Refuses transfers that stay within one shard. Unknown accounts are accepted, as in other rows.
pub(crate) fn check_crosses_shards(transfers: &[Transfer], map: &AccountMap) -> Result<(), RowMistake> {
    let shards: Option<BTreeSet<ShardId>> = accounts_of(transfers).map(|a| map.first_home_of(a)).collect();
    let Some(&[shard]) = shards.map(Vec::from_iter).as_deref() else { return Ok(()) };
    let accounts = *map.ranges().first_accounts(ShardId(map.ranges().shards())).end();
    let mut candidates = (1..=accounts).rev().take(map.moved().all().len() + 1);
    let remedy = match candidates.find(|other| map.home_of(AccountId(*other)) != map.home_of(AccountId(1))) {
        None if map.ranges().shards() == 1 => "a bank of several clusters".to_string(),
        None => "accounts of different shards".to_string(),
        Some(other) => format!("accounts of different shards, such as 1 and {other}"),
    };
    let why = "so there is no two-phase commit in which the coordinator could die";
    let what = format!("all accounts after CF are in shard {shard}, {why}");
    Err(invalid(what, format!("{remedy}, or the row without CF")))
}
