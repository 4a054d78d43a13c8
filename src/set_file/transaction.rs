//! Cells with several transfers, which take effect together or not at all.

use super::cell::{excerpt, parse_separated};
use super::{RowMistake, SetCommand, invalid};
use crate::base::types::Transfer;

const ACCEPTED: &str = "several transfers such as \"(100, 501, 8) (100, 1501, 3)\"";

/// Splits `(100, 501, 8) (100, 1501, 3)` into the contents of its parentheses. Commas, semicolons
/// and plus signs may appear between them. Returns `None` for a single pair of parentheses, and for
/// any other text.
fn split(text: &str) -> Option<Vec<&str>> {
    let mut rest = text.strip_prefix('(')?;
    let mut groups = Vec::new();
    loop {
        let (inside, after) = rest.split_once(')')?;
        groups.push(inside);
        let after = after.trim_start_matches(|c: char| c.is_whitespace() || matches!(c, ',' | ';' | '+'));
        if after.is_empty() {
            return (groups.len() > 1).then_some(groups);
        }
        rest = after.strip_prefix('(')?;
    }
}

/// Parses one transfer, `100,501,8` or `(100, 501, 8)`.
///
/// # Errors
///
/// The text is anything else.
pub fn transfer(text: &str) -> Result<Transfer, RowMistake> {
    match parse_separated(text.trim().trim_start_matches('(').trim_end_matches(')'))? {
        Some(SetCommand::Transfer(transfer)) => Ok(transfer),
        _ => Err(RowMistake::NoTransfer),
    }
}

/// Parses a cell with several pairs of parentheses, which must all hold transfers. Returns `None`
/// for any other cell, including one with a single transfer.
pub(crate) fn parse(text: &str) -> Option<Result<Vec<Transfer>, RowMistake>> {
    let Some(groups) = split(text) else {
        let inside = text.strip_prefix('(')?.strip_suffix(')')?;
        let refused =
            || Err(invalid(format!("{} contains something other than transfers", excerpt(text)), ACCEPTED));
        return inside.contains(')').then(refused);
    };
    let most = Transfer::MAX_PER_TRANSACTION;
    if groups.len() > most {
        return Some(Err(invalid(
            format!("{} transfers in one cell", groups.len()),
            format!("at most {most}"),
        )));
    }
    let transfer = |inside: &&str| match parse_separated(inside)? {
        Some(SetCommand::Transfer(transfer)) => Ok(transfer),
        _ => {
            let other = excerpt(&format!("({inside})"));
            Err(invalid(format!("{other} appears beside other transactions"), ACCEPTED))
        }
    };
    Some(groups.iter().map(transfer).collect())
}
