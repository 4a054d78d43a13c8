//! Finds the posts of a journal whose reservations have ended in the importing bank.
//!
//! That happens if one export has the hold, and the next one is imported too late. The exported
//! bank has paid, so such a post becomes a transfer. An ended reservation never returns, so every
//! later import makes the same transfer, under the same key.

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
    /// The line of its hold, if the file has that.
    hold: Option<usize>,
}

impl Post {
    pub(super) fn new(line: usize, request: &Request, hold: Option<usize>) -> Post {
        Post { line, account: request.account.clone(), key: request.key.clone().unwrap_or_default(), hold }
    }
}

/// Fills [`Plan::late_posts`].
pub(super) fn find(bank: &Bank, plan: &mut Plan, args: &ImportArgs) -> Result<(), Error> {
    let mut posts = std::mem::take(&mut plan.posts);
    posts.retain(|post| plan.sends(post.line));
    posts.sort_by_key(|post| post.hold);
    let mut late = Occurrences::default();
    let bar = counter("checking reservation");
    for Post { line, account, key, hold } in posts {
        let entries = match bank.lookup_key(&account, &key) {
            Err(Error::Declined { .. } | Error::Denied(_)) => Vec::new(),
            entries => entries?,
        };
        match entries.last().map(|entry| entry.kind) {
            Some(EntryKind::Expire | EntryKind::Void) => {
                plan.late_posts.insert(line);
                late.add(|| {
                    format!("the post of line {line} is a transfer here, because its reservation has ended")
                });
            }
            // No earlier import has come this far.
            None if hold.is_some() => break,
            _ => {}
        }
        bar.inc(1);
    }
    bar.finish_and_clear();
    late.note().iter().for_each(|note| args.note(note));
    Ok(())
}
