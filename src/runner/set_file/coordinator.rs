//! Rows whose coordinator dies between the phases of two-phase commit: `CF (100, 1501, 8)`.

use std::collections::BTreeSet;

use super::cell::excerpt;
use super::{RowMistake, SetCommand, SetFile, SetRow, accounts_of, invalid};
use crate::base::config::Topology;
use crate::base::types::{ShardId, Transfer};

const ACCEPTED: &str = "CF before transfers across shards that have no key, such as \"CF (1, 3000, 8)\"";

/// Returns the text after the word `CF`, if `text` begins with that word.
pub(super) fn strip_word(text: &str) -> Option<&str> {
    let (word, rest) = text.split_at_checked(2)?;
    let is_word = word.eq_ignore_ascii_case("CF") && !rest.starts_with(char::is_alphanumeric);
    is_word.then(|| rest.trim_start())
}

/// Returns the error for a cell in which `CF` precedes anything but transfers without a key.
pub(crate) fn misplaced(text: &str) -> RowMistake {
    invalid(format!("the coordinator cannot die between two phases in {}", excerpt(text)), ACCEPTED)
}

/// Refuses transfers that stay within one shard. Unknown accounts are accepted, as in other rows.
pub(crate) fn check_crosses_shards(transfers: &[Transfer], topology: &Topology) -> Result<(), RowMistake> {
    let shards: Option<BTreeSet<ShardId>> =
        accounts_of(transfers).map(|a| topology.placement().first_home_of(a)).collect();
    let Some(&[shard]) = shards.map(Vec::from_iter).as_deref() else { return Ok(()) };
    let remedy = match topology.clusters {
        1 => "a bank of several clusters".to_string(),
        _ => format!("accounts of different shards, such as 1 and {}", topology.accounts),
    };
    let why = "so there is no two-phase commit in which the coordinator could die";
    let what = format!("all accounts after CF are in shard {shard}, {why}");
    Err(invalid(what, format!("{remedy}, or the row without CF")))
}

impl SetFile {
    /// Counts the rows that run while the locks of a dead coordinator are held. `below` holds the
    /// rows after the `CF` row. The count covers its leading single transfers without a key.
    pub(crate) fn rows_meeting_locks(&self, below: &[SetRow]) -> usize {
        let is_plain = |row: &&SetRow| {
            matches!(row.command, SetCommand::Transfer(_))
                && !self.transactions.contains_key(&row.line)
                && !self.keyed.contains_key(&row.line)
                && !self.coordinator_failures.contains(&row.line)
        };
        below.iter().take_while(is_plain).count()
    }
}
