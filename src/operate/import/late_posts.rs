//! Finds the posts of a journal whose reservations have ended in the importing bank.
//!
//! That happens if one export has the hold, and the next one is imported too late. The exported
//! bank has paid, so such a post becomes a forced transfer. An ended reservation never returns, so
//! every later import makes the same transfer, under the same key.

use std::collections::HashSet;

use smol_str::SmolStr;

use super::ImportArgs;
use super::mistake::Occurrences;
use super::plan::Plan;
use crate::client::{Bank, Error};
use crate::ledger::{Account, EntryKind, Request};
use crate::print::progress::counter;

pub(super) struct Post {
    line: usize,
    account: Account,
    key: SmolStr,
}

impl Post {
    pub(super) fn new(line: usize, request: &Request) -> Post {
        Post { line, account: request.account.clone(), key: request.key.clone().unwrap_or_default() }
    }
}

/// Fills [`Plan::late_posts`].
pub(super) fn find(bank: &Bank, plan: &mut Plan, args: &ImportArgs) -> Result<(), Error> {
    let mut posts = std::mem::take(&mut plan.posts);
    posts.retain(|post| plan.sends(post.line));
    let mut unreadable = HashSet::new();
    let mut late = Occurrences::default();
    let bar = counter("checking reservation");
    for Post { line, account, key } in posts {
        if unreadable.contains(&account) {
            continue;
        }
        let entries = match bank.lookup_key(&account, &key) {
            Err(Error::Declined { .. } | Error::Denied(_)) => {
                unreadable.insert(account);
                continue;
            }
            entries => entries?,
        };
        if entries.last().is_some_and(|entry| matches!(entry.kind, EntryKind::Expire | EntryKind::Void)) {
            plan.late_posts.insert(line);
            late.add(|| {
                format!(
                    "the post of line {line} is a forced transfer here, because its reservation has ended"
                )
            });
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    late.note().iter().for_each(|note| args.note(note));
    Ok(())
}
