//! Parses a single cell of a set file, or a word at the prompt: transactions, accounts, servers and
//! set numbers.

use std::collections::BTreeSet;

use super::numbers::{is_digits, without_point};
use super::text::plain;
use super::{RowMistake, SetCommand, coordinator, invalid, keyed, malformed, partition, transaction};
use crate::base::config::{Roster, Topology};
use crate::base::types::{AccountId, NodeId, Transfer};
use crate::ledger::grammar;

pub(super) const COMMANDS: &str = "\"(from, to, amount)\", (account), F(server), R(server), LF, \"partition [S1] [S2, S3]\", heal, \
                                   \"CF (from, to, amount)\", the same with CF1, and transfers with KEY, HOLD, POST or VOID; \
                                   in a file without set numbers, also exactly three whole numbers a line";
const LIST: &str = "a list such as \"[S1, S2, n3]\"";

/// A bank with every server that a file may name, for code that reads a cell before it matters
/// whether its servers exist.
pub(super) const ANY_BANK: Topology =
    Topology { clusters: 1000, servers_per_cluster: 3, accounts: 3000, initial_balance: 10 };

/// The consistency levels that a read or a transfer may name, in files for banks that offer a
/// choice. They are ignored, because every answer of this bank satisfies the strictest one.
const CONSISTENCY_LEVELS: &[&str] = &["linearizable", "quorum", "ryw", "eventual"];

/// The parsed content of a transaction's cell.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ParsedCell {
    Command(SetCommand),
    /// `-100`, the form in which a spreadsheet saves `(100)`.
    Negated(AccountId),
    /// `(1,234,567)`, which is read as a transfer, but may be meant as one number with thousands
    /// separators.
    Grouped(SetCommand),
}

/// Parses the text of one row of a set: transfers, a read, a failure or a recovery.
pub(super) fn transaction(text: &str, topology: &Topology) -> Result<ParsedCell, RowMistake> {
    parse_numbered(text, topology).map_err(|mistake| named_account_error(text).unwrap_or(mistake))
}

/// Returns the error for a named account, if `text` has a word like `alice/EUR` before `KEY`.
fn named_account_error(text: &str) -> Option<RowMistake> {
    let is_currency = |end: &str| end.len() > 1 && end.starts_with(|c: char| c.is_ascii_alphabetic());
    let text = plain(text);
    let words = text.split(|c: char| c.is_whitespace() || "(),;'\"".contains(c));
    let mut before_key = words.take_while(|word| !word.eq_ignore_ascii_case("key"));
    let name = before_key.find(|word| word.rsplit_once('/').is_some_and(|(_, end)| is_currency(end)))?;
    Some(RowMistake::NamedAccount(name.into()))
}

/// Parses a transaction of numbered accounts. A named account yields only a generic error, which
/// [`transaction()`] replaces.
fn parse_numbered(text: &str, topology: &Topology) -> Result<ParsedCell, RowMistake> {
    let cleaned = plain(text);
    let cleaned = cleaned.trim_matches(['\'', '"']);
    let Some((point, rest)) = coordinator::split_word(cleaned) else {
        return parse_without_cf(text, topology);
    };
    if !rest.starts_with('(') {
        return Err(coordinator::misplaced(cleaned));
    }
    match parse_without_cf(rest, topology)? {
        ParsedCell::Command(command @ (SetCommand::Transfer(_) | SetCommand::Transaction(_)))
        | ParsedCell::Grouped(command) => {
            Ok(ParsedCell::Command(SetCommand::FailCoordinator(point, command.transfers().into())))
        }
        _ => Err(coordinator::misplaced(cleaned)),
    }
}

/// Parses a transaction without `CF`.
fn parse_without_cf(text: &str, topology: &Topology) -> Result<ParsedCell, RowMistake> {
    if let Some(parsed) = keyed::parse(text) {
        return parsed.map(ParsedCell::Command);
    }
    let text = &*plain(text);
    // An apostrophe marks a cell as text in spreadsheets.
    let text = text.trim_matches(['\'', '"']);
    let malformed = || malformed("transaction", text, COMMANDS);
    if text.strip_prefix('-').is_some_and(|number| number.starts_with(|c: char| c.is_ascii_digit())) {
        return negated(text).map(ParsedCell::Negated);
    }
    if let Some(partition) = partition::parse_cell(text, &topology.roster()) {
        return partition.map(ParsedCell::Command);
    }
    if text.eq_ignore_ascii_case("LF") {
        return Ok(ParsedCell::Command(SetCommand::FailLeader));
    }
    if let Some(transfers) = transaction::parse(text) {
        return transfers.map(|all| ParsedCell::Command(SetCommand::Transaction(all.into())));
    }
    let (name, inside) =
        text.strip_suffix(')').and_then(|text| text.split_once('(')).ok_or_else(malformed)?;
    match name.trim_end() {
        "" => {}
        "F" | "f" => return Ok(ParsedCell::Command(SetCommand::Fail(server(inside, &topology.roster())?))),
        "R" | "r" => {
            return Ok(ParsedCell::Command(SetCommand::Recover(server(inside, &topology.roster())?)));
        }
        _ => return Err(malformed()),
    }
    let command = parse_separated(inside)?.ok_or_else(malformed)?;
    let is_group = |part: &str| part.len() == 3 && is_digits(part);
    let is_grouped = match inside.split(',').collect::<Vec<_>>()[..] {
        [first, second, third] => first.len() <= 3 && is_digits(first) && is_group(second) && is_group(third),
        _ => false,
    };
    Ok(if is_grouped { ParsedCell::Grouped(command) } else { ParsedCell::Command(command) })
}

/// Like [`command`], for numbers with commas or semicolons between them.
pub(super) fn parse_separated(inside: &str) -> Result<Option<SetCommand>, RowMistake> {
    command(&inside.split([',', ';']).map(str::trim).collect::<Vec<_>>())
}

/// Interprets the numbers between a pair of parentheses. Returns `None` if they form neither a
/// transfer nor a read.
pub(crate) fn command(parts: &[&str]) -> Result<Option<SetCommand>, RowMistake> {
    let parts = match parts {
        // Python writes a tuple with one element as `(44,)`.
        [rest @ .., ""] if !rest.is_empty() => rest,
        _ => parts,
    };
    let parts = match parts {
        [rest @ .., last] if CONSISTENCY_LEVELS.iter().any(|level| level.eq_ignore_ascii_case(last)) => rest,
        _ => parts,
    };
    Ok(match *parts {
        [one] => Some(SetCommand::Balance(account(one)?)),
        [from, to, sum] => Some(SetCommand::Transfer(Transfer {
            from: account(from)?,
            to: account(to)?,
            amount: amount(sum)?,
        })),
        _ => None,
    })
}

/// Parses a read whose parentheses a spreadsheet interpreted as a minus sign.
///
/// Spreadsheets do this to transfers, too, and drop the commas: `(100,501,800)` becomes -100501800.
/// Such a number has at least five digits, because a spreadsheet drops commas only before groups of
/// three. So only numbers of up to four digits are accepted.
pub(crate) fn negated(text: &str) -> Result<AccountId, RowMistake> {
    let digits = text.trim_prefix('-');
    let digits = without_point(digits, "account").unwrap_or(digits);
    let number = if is_digits(digits) && digits.len() <= 4 { digits.parse().ok() } else { None };
    number.map(AccountId).ok_or_else(|| {
        let what =
            "is what a spreadsheet makes of a transaction in parentheses, and may have been a transfer";
        let accepted = "the transaction itself, in a column that is formatted as text";
        invalid(format!("{} {what}", excerpt(text)), accepted)
    })
}

/// Parses an account: a number, or one of the letters A to J for accounts 1 to 10. Numbers outside
/// of the bank and 0 are accepted here, because the servers abort transactions with them.
pub(crate) fn account(text: &str) -> Result<AccountId, RowMistake> {
    let digits = without_point(text, "account")?;
    let number = match text.as_bytes() {
        [letter @ (b'A'..=b'J' | b'a'..=b'j')] => Some(u64::from(letter.to_ascii_uppercase() - b'A') + 1),
        _ if is_digits(digits) => digits.parse().ok(),
        _ => None,
    };
    let wrong = || malformed("account", text, format!("an integer from 0 to {}, or A to J", u64::MAX));
    number.map(AccountId).ok_or_else(|| named_account_error(text).unwrap_or_else(wrong))
}

fn amount(text: &str) -> Result<i64, RowMistake> {
    let wrong = |_| malformed("amount", text, format!("an integer from {} to {}", i64::MIN, i64::MAX));
    without_point(text, "amount")?.parse().map_err(wrong)
}

/// Parses a server of `roster`, written as `S3`, `n3`, `n_3`, `N-3`, `S 3` or `3`.
pub(crate) fn server(text: &str, roster: &Roster) -> Result<NodeId, RowMistake> {
    let name = &*plain(text);
    let name = name.trim().trim_matches(['\'', '"']);
    let accepted = || format!("S1…S{0} or n1…n{0}", roster.last_server().0);
    let digits = server_number(name).or(is_digits(name).then_some(name));
    let digits = digits.ok_or_else(|| malformed("server", name, accepted()))?;
    // A number that overflows the type is reported like one that is too large for the topology.
    let server = digits.parse().ok().map(NodeId).filter(|server| roster.has_server(*server));
    server.ok_or_else(|| RowMistake::UnknownServer { name: name.into(), accepted: accepted() })
}

/// Returns the digits in the name of a server.
fn server_number(name: &str) -> Option<&str> {
    let digits = name.strip_prefix(['S', 's', 'N', 'n'])?.trim_start_matches([' ', '_', '-']);
    is_digits(digits).then_some(digits)
}

/// Parses a list of servers and sorts it. Returns `None` for an empty cell, whereas `[]` is a list
/// of no servers. `what` names the list in error messages.
pub(super) fn servers(
    text: &str,
    what: &str,
    topology: &Topology,
) -> Result<Option<Vec<NodeId>>, RowMistake> {
    if text.is_empty() {
        return Ok(None);
    }
    let text = &*plain(text);
    let inside = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'));
    let inside = inside.ok_or_else(|| malformed(&format!("list of {what}"), text, LIST))?.trim();
    let inside = inside.trim_suffix([',', ';']);
    if inside.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let mut servers = BTreeSet::new();
    for name in inside.split([',', ';']) {
        let server = server(name, &topology.roster())?;
        if !servers.insert(server) {
            return Err(invalid(format!("{server} appears twice in the list of {what}"), "each server once"));
        }
    }
    Ok(Some(servers.into_iter().collect()))
}

/// Parses a set number. The `bool` is `true` for the form `12.0`, which programs write if they
/// treat the column as floating-point numbers.
pub(super) fn set_number(text: &str) -> Result<(u64, bool), RowMistake> {
    let text = &*plain(text);
    let (digits, zeros) = text.split_once('.').unwrap_or((text, ""));
    let is_integer = digits.len() == text.len() || !zeros.is_empty() && zeros.bytes().all(|b| b == b'0');
    let number = if is_integer && is_digits(digits) { digits.parse().ok() } else { None };
    let wrong = || malformed("set number", text, format!("0 to {} in the first column", u64::MAX));
    Ok((number.ok_or_else(|| named_account_error(text).unwrap_or_else(wrong))?, digits.len() < text.len()))
}

/// Whether a cell holds a transaction or a list, even a malformed one. If so, its row is not a
/// title or a header.
pub(super) fn looks_like_data(text: &str) -> bool {
    let text = &*plain(text);
    // For example `100, 501, 8`, where the parentheses are missing.
    let are_numbers = text.contains([',', ';']) && text.split([',', ';']).all(|part| is_digits(part.trim()));
    let holds_transfer = text.split('(').skip(1).any(|after_bracket| {
        let (inside, is_closed) =
            after_bracket.split_once(')').map_or((after_bracket, false), |(inside, _)| (inside, true));
        let is_number = inside.trim_start().starts_with(|c: char| c.is_ascii_digit());
        is_number && (inside.contains([',', ';']) || !is_closed)
    });
    let name = text.split_once('(').map_or("", |(name, _)| name.trim_end());
    let is_reservation =
        text.contains('(') && keyed::split_verb(text).is_some_and(|(_, rest)| rest.starts_with('('));
    let is_change = matches!(name, "F" | "f" | "R" | "r") || partition::length(text).is_some();
    let words: Vec<&[u8]> = text.split_whitespace().map(str::as_bytes).collect();
    let is_request = text.contains('/') && matches!(grammar::parse(&words), Some(Ok(_)));
    text.starts_with(['(', '[']) || is_change || is_reservation || is_request || are_numbers || holds_transfer
}

/// Whether the first item of a list is a server, ignoring the brackets and punctuation around it.
pub(super) fn begins_with_server(text: &str) -> bool {
    let text = &*plain(text);
    let first = text.split([',', ';']).next().unwrap_or("");
    server_number(first.trim_matches(|c: char| !c.is_alphanumeric())).is_some()
}

/// Whether a cell holds a set number, even a malformed one.
pub(super) fn looks_like_number(text: &str) -> bool {
    let text = &*plain(text);
    is_formula_error(text) || is_digits(text.trim_prefix(['+', '-'])) || set_number(text).is_ok()
}

/// Whether `text` is a spreadsheet's formula error, such as `#DIV/0!`, `#NAME?` or `#N/A`.
pub(crate) fn is_formula_error(text: &str) -> bool {
    let name = text.strip_prefix('#').unwrap_or("");
    matches!(name, "N/A" | "NV") || name.len() > 1 && name.ends_with(['!', '?']) && !name.contains(' ')
}

/// Quotes text from the file for a message, on one line and with a limited length.
pub(crate) fn excerpt(text: &str) -> String {
    const LONGEST: usize = 40;
    let start: String = text.chars().take(LONGEST).collect();
    let more = if start.len() < text.len() { "…" } else { "" };
    format!("{start:?}{more}")
}
