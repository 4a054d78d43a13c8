//! Cells with several transfers, which take effect together or not at all.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::cell::excerpt;
use super::{Command, cell};
use crate::types::Transfer;

/// The transfers of each row that has several, by the row's line. The row's command is the first of
/// them, for programs that do not know such rows.
pub(crate) type Together = BTreeMap<usize, Arc<[Transfer]>>;

const ACCEPTED: &str = "accepted: several transfers such as \"(100, 501, 8) (100, 1501, 3)\"";

/// Splits `(100, 501, 8) (100, 1501, 3)` into the contents of its parentheses. Commas, semicolons
/// and plus signs may stand between them. Returns `None` for any other text.
fn split(text: &str) -> Option<Vec<&str>> {
    let mut rest = text.strip_prefix('(')?;
    let mut groups = Vec::new();
    loop {
        let (inside, behind) = rest.split_once(')')?;
        groups.push(inside);
        let behind = behind.trim_start_matches(|c: char| c.is_whitespace() || matches!(c, ',' | ';' | '+'));
        if behind.is_empty() {
            return (groups.len() > 1).then_some(groups);
        }
        rest = behind.strip_prefix('(')?;
    }
}

/// Parses one transfer, `100,501,8` or `(100, 501, 8)`.
///
/// # Errors
///
/// The text is anything else.
pub fn transfer(text: &str) -> Result<Transfer, String> {
    let inside = text.trim().trim_start_matches('(').trim_end_matches(')');
    let parts: Vec<&str> = inside.split([',', ';']).map(str::trim).collect();
    match cell::command(&parts)? {
        Some(Command::Transfer(transfer)) => Ok(transfer),
        _ => Err("a transfer is FROM,TO,AMOUNT, as in 100,501,8".into()),
    }
}

/// Parses a cell with several transfers. Returns `None` for a cell with anything else.
pub(crate) fn parse(text: &str) -> Option<Result<Vec<Transfer>, String>> {
    let Some(groups) = split(text) else {
        let inside = text.strip_prefix('(')?.strip_suffix(')')?;
        let refused = format!("{} has more than transfers; {ACCEPTED}", excerpt(text));
        return inside.contains(')').then_some(Err(refused));
    };
    let most = Transfer::MAX_PER_TRANSACTION;
    if groups.len() > most {
        return Some(Err(format!("{} transfers in one cell; accepted: at most {most}", groups.len())));
    }
    let transfer = |inside: &&str| {
        let parts: Vec<&str> = inside.split([',', ';']).map(str::trim).collect();
        match cell::command(&parts)? {
            Some(Command::Transfer(transfer)) => Ok(transfer),
            _ => {
                let other = excerpt(&format!("({inside})"));
                Err(format!("{other} stands beside other transactions; {ACCEPTED}"))
            }
        }
    };
    Some(groups.iter().map(transfer).collect())
}
