//! Replaces tables in the text of a configuration, and keeps the rest with its comments.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;
use toml::Spanned;

use crate::base::config::AccountMap;
use crate::base::types::{AccountId, NodeId, ShardId};
use crate::client::config_file;
use crate::net::context::Context;
use crate::operate::{configuration, server_list};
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

/// Returns `text` with the servers and the lineups of `context`.
///
/// # Errors
///
/// The result is no valid configuration, for example because an address is unknown.
pub(super) fn with_servers(text: &str, context: &Context) -> Result<String, String> {
    let listed =
        context.preferred_leaders.iter().copied().filter(|server| context.addresses.contains_key(server));
    let text = with_preferred_leaders(text, &listed.collect()).map_err(|e| e.to_string())?;
    let text = server_list::with_servers(&text, context)?;
    config_file::check(Path::new(configuration::DEFAULT), &text).map(|_| text)
}

/// Returns `text` with these `preferred_leaders`, if it has that setting.
pub(super) fn with_preferred_leaders(
    text: &str,
    servers: &BTreeSet<NodeId>,
) -> Result<String, toml::de::Error> {
    #[derive(Deserialize)]
    struct Preference {
        preferred_leaders: Option<Spanned<Vec<String>>>,
    }

    let mut text = text.to_string();
    if let Some(names) = toml::from_str::<Preference>(&text)?.preferred_leaders {
        let quoted = servers.iter().map(|server| format!("\"{server}\""));
        text.replace_range(names.span(), &format!("[{}]", joined(quoted)));
    }
    Ok(text)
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
