//! The arguments of commands, as people type them.
//!
//! The items of a list may have spaces, commas, semicolons or `and` between them, and any brackets
//! around them. `1-5`, `1..5` and `1 to 5` are ranges. The name of the command may be repeated, as
//! in `F(S1) F(S2)`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::vocabulary::{APPLY, SAVE, Spec, Takes, UNDO};
use super::{PromptCommand, PromptError};
use crate::base::config::{Roster, Topology};
use crate::base::types::{AccountId, NodeId, ShardId, Transfer};
use crate::set_file::{SetCommand, cell};

/// The maximum number of accounts in one command.
pub(super) const MAX_ACCOUNTS: u64 = 10_000;

/// Splits `100 501 8` or `(100, 501, 8)` into its words.
pub(crate) fn words(argument: &str) -> Vec<&str> {
    let inner = argument.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).unwrap_or(argument);
    inner.split(|c: char| c == ',' || c.is_whitespace()).filter(|word| !word.is_empty()).collect()
}

pub(crate) fn is_separator(c: char) -> bool {
    c.is_whitespace() || ",;()[]{}'\"".contains(c)
}

/// Splits a list into its items, with each range as one item such as `1-5`. A word in `prefixes` is
/// joined to the number after it, as in `S 3`.
fn items(argument: &str, prefixes: &[&str]) -> Vec<String> {
    let text = argument.replace("...", "-").replace("..", "-").replace(['…', '–'], "-");
    let is_prefix = |item: &str| prefixes.iter().any(|prefix| prefix.eq_ignore_ascii_case(item));
    let mut items: Vec<String> = Vec::new();
    for word in text.split(is_separator).filter(|word| !word.is_empty() && !word.eq_ignore_ascii_case("and"))
    {
        let word = if word.eq_ignore_ascii_case("to") { "-" } else { word };
        match items.last_mut() {
            Some(last) if word == "-" || last.ends_with('-') || is_prefix(last) => *last += word,
            _ => items.push(word.into()),
        }
    }
    items
}

/// Returns the first and the last number of an item. `parse_one` parses either the whole item, or
/// each side of a dash in it.
fn range(item: &str, parse_one: impl Fn(&str) -> Option<(u64, u64)>) -> Option<(u64, u64)> {
    let across = |(at, _)| Some((parse_one(&item[..at])?.0, parse_one(&item[at + 1..])?.1));
    parse_one(item).or_else(|| item.match_indices('-').find_map(across)).filter(|(first, last)| first <= last)
}

/// Yields the numbers of the inclusive `ranges` in the given order, without duplicates.
fn expand(ranges: Vec<(u64, u64)>) -> impl Iterator<Item = u64> {
    let mut seen = BTreeSet::new();
    ranges.into_iter().flat_map(|(first, last)| first..=last).filter(move |number| seen.insert(*number))
}

/// Parses the account in `100` or `(100)`, or in `-100`, which is how a spreadsheet rewrites
/// `(100)`.
pub(crate) fn read_account(argument: &str) -> Option<AccountId> {
    match cell::command(&words(argument)) {
        Ok(Some(SetCommand::Balance(account))) => Some(account),
        _ => cell::negated(argument).ok(),
    }
}

/// Parses a list of accounts that the bank has, or may get while the prompt is open.
pub(crate) fn accounts(
    spec: &Spec,
    argument: &str,
    topology: &Topology,
) -> Result<Vec<AccountId>, PromptError> {
    let is_possible = |account: &AccountId| topology.unmoved().home_of(*account).is_some();
    if let Some(account) = read_account(argument).filter(is_possible) {
        return Ok(vec![account]);
    }
    // A leading zero indicates a thousands separator: `1,001` must not be read as account 1 twice.
    let one = |text: &str| cell::account(text).ok().filter(|a| is_possible(a) && !text.starts_with('0'));
    let wrong =
        |text: &str| unexpected("A is an account, a whole number from 1, or a range such as 1-10", text);
    let read = |item: &String| range(item, |text| one(text).map(|a| (a.0, a.0))).ok_or_else(|| wrong(item));
    let items = items(argument, &[]);
    let ranges: Vec<(u64, u64)> =
        items.iter().filter(|item| !spec.is_called(item)).map(read).collect::<Result<_, _>>()?;
    match ranges.iter().map(|(first, last)| last - first + 1).sum() {
        0 => Err(wrong(argument)),
        1..=MAX_ACCOUNTS => Ok(expand(ranges).map(AccountId).collect()),
        n => Err(PromptError::TooManyAccounts(n)),
    }
}

/// Whether a command that accepts both kinds of accounts is meant for named ones: a word before
/// `KEY` has a currency, or a word in the position of an account is a name without a currency.
pub(crate) fn has_named_account(spec: &Spec, argument: &str) -> bool {
    if !matches!(spec.takes, Takes::Accounts(_) | Takes::Transfer | Takes::Pending(_)) {
        return false;
    }
    let words = words(argument);
    let before_key = || words.iter().take_while(|word| !word.eq_ignore_ascii_case("key"));
    // Single letters are numbered accounts, and lists may contain the words `to` and `and`.
    let is_name = |word: &&str| {
        let is_link = ["to", "and"].iter().any(|link| link.eq_ignore_ascii_case(word));
        word.starts_with(char::is_alphabetic)
            && word.chars().count() > 1
            && !is_link
            && !word.contains(['-', '.', '('])
    };
    before_key().any(|word| word.contains('/')) || before_key().take(2).any(is_name)
}

/// Parses a list of servers. Each item is a server, a cluster, a shard, or `all`.
pub(crate) fn servers(spec: &Spec, argument: &str, roster: &Roster) -> Result<Vec<NodeId>, PromptError> {
    let number = |server: NodeId| u64::from(server.0);
    let cluster = |text: &str| {
        let digits = text.strip_prefix(['c', 'd'])?;
        roster.shards().find(|shard| digits.parse() == Ok(shard.0))
    };
    let one = |text: &str| {
        if matches!(text, "all" | "*") {
            return Some((1, number(roster.last_server())));
        }
        if let Some(shard) = cluster(text) {
            return Some((
                number(roster.servers_of(shard).next()?),
                number(roster.servers_of(shard).last()?),
            ));
        }
        let server = cell::server(text, roster).ok()?;
        Some((number(server), number(server)))
    };
    let wrong = |text: &str| {
        let servers = roster.last_server().0;
        let clusters = roster.clusters();
        unexpected(format!("S is a server, S1 to S{servers}, a cluster, C1 to C{clusters}, or `all`"), text)
    };
    let items = items(argument, &["s", "n", "c", "d"]);
    let read = |item: &String| range(&item.to_lowercase(), one).ok_or_else(|| wrong(item));

    let mut servers = Vec::new();
    for item in items.iter().filter(|item| !spec.is_called(item)) {
        // After a change, the numbers of a cluster have gaps, with servers of others in them.
        let clusters =
            range(&item.to_lowercase(), |text| cluster(text).map(|shard| (shard.0.into(), shard.0.into())));
        let named = match clusters {
            Some((first, last)) => {
                Vec::from_iter((first..=last).flat_map(|n| roster.servers_of(ShardId(n as u16))))
            }
            None => expand(vec![read(item)?])
                .map(|n| NodeId(n as u16))
                .filter(|one| roster.has_server(*one))
                .collect(),
        };
        for server in named {
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
    }
    if servers.is_empty() {
        return Err(wrong(argument));
    }
    Ok(servers)
}

/// Removes `option` from `argument`. Returns the remaining text, and whether the option was
/// present.
pub(crate) fn option(argument: &str, option: &str) -> (String, bool) {
    match argument.to_ascii_lowercase().find(option) {
        Some(at) => (format!("{} {}", &argument[..at], &argument[at + option.len()..]).trim().into(), true),
        None => (argument.into(), false),
    }
}

/// Parses an argument that has only some of the `known` flags, whose dashes are optional. Returns
/// for each flag whether it is there.
pub(crate) fn flags<const N: usize>(argument: &str, known: [&str; N]) -> Result<[bool; N], PromptError> {
    let mut given = [false; N];
    for word in argument.split(is_separator).filter(|word| !word.is_empty()) {
        let is_word =
            |flag: &&str| flag.trim_start_matches('-').eq_ignore_ascii_case(word.trim_start_matches('-'));
        let wrong = || unexpected(format!("only {} may follow it", known.join(" or ")), argument);
        given[known.iter().position(is_word).ok_or_else(wrong)?] = true;
    }
    Ok(given)
}

pub(crate) fn reshard(argument: &str) -> Result<PromptCommand, PromptError> {
    let (first, rest) = argument.split_once([' ', '=']).unwrap_or((argument, ""));
    if flags(first, [SAVE]) == Ok([true]) {
        return file(rest.trim()).map(PromptCommand::SaveMoves);
    }
    match flags(argument, [APPLY, UNDO]) {
        Ok([false, false]) => Ok(PromptCommand::Reshard),
        Ok([true, false]) => Ok(PromptCommand::ApplyReshard),
        Ok([false, true]) => Ok(PromptCommand::UndoReshard),
        _ => Err(unexpected(format!("either {APPLY}, {UNDO} or {SAVE} FILE may follow it"), argument)),
    }
}

pub(crate) fn transfer(argument: &str) -> Result<Transfer, PromptError> {
    match cell::command(&words(argument))? {
        Some(SetCommand::Transfer(transfer)) => Ok(transfer),
        _ => Err(unexpected("three numbers are needed, as in `transfer 100 501 8`", argument)),
    }
}

/// Parses the rest of the line as a path, which may contain spaces. Quotes around it are removed.
pub(crate) fn file(argument: &str) -> Result<PathBuf, PromptError> {
    let inside = |quote: char| argument.strip_prefix(quote)?.strip_suffix(quote);
    match inside('"').or(inside('\'')).unwrap_or(argument) {
        "" => Err(PromptError::NoFile),
        path => Ok(path.into()),
    }
}

pub(super) fn unexpected(expected: impl Into<String>, got: &str) -> PromptError {
    PromptError::Unexpected { expected: expected.into(), got: got.into() }
}

/// Quotes the user's input for a message: shortened, and escaped so that it stays on one line.
pub(crate) fn quoted(text: &str) -> String {
    const LONGEST: usize = 40;
    let start: String = text.chars().take(LONGEST).collect();
    let more = if start.len() < text.len() { "…" } else { "" };
    format!("`{}{more}`", start.escape_debug())
}
