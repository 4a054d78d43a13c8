//! Replaces tables in the text of a configuration, and keeps the rest with its comments.

use std::collections::BTreeMap;

use crate::base::config::AccountMap;
use crate::base::types::{AccountId, ShardId};
use crate::terminal::print::layout::{cluster, joined};

const ACCOUNTS_PER_LINE: usize = 10;

/// Returns `text` without the table `name` and its subtables.
pub(super) fn without_table(text: &str, name: &str) -> String {
    let mut kept = String::new();
    let mut is_in_table = false;
    for line in text.lines() {
        if let Some(header) = line.trim_start().strip_prefix('[') {
            is_in_table = header.trim_start().starts_with(name);
        }
        if !is_in_table {
            kept.extend([line, "\n"]);
        }
    }
    kept
}

/// Returns `text` with the `[moved]` of `map`, or without one if no account has moved.
pub(super) fn with_moved(text: &str, map: &AccountMap) -> String {
    let mut text = without_table(text, "moved");
    let mut by_shard = BTreeMap::<ShardId, Vec<AccountId>>::new();
    for (account, shard) in map.moved().all() {
        by_shard.entry(*shard).or_default().push(*account);
    }
    if !by_shard.is_empty() {
        text.truncate(text.trim_end().len());
        text += "\n\n[moved]\n# The accounts outside their ranges. Only a reshard may change this table.\n";
    }
    for (shard, accounts) in by_shard {
        let lines = Vec::from_iter(accounts.chunks(ACCOUNTS_PER_LINE).map(joined));
        text += &format!("{} = [\n  {},\n]\n", cluster(shard), lines.join(",\n  "));
    }
    text
}
