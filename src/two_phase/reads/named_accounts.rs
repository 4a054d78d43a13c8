//! Reads of one named account. The balance of `world` is the sum of its parts in all shards.

use std::collections::BTreeMap;

use crate::ledger::{Account, AccountInfo, Stamp};
use crate::two_phase::io::Outcome;
use crate::two_phase::link::{Question, TaskKind};
use crate::two_phase::links::Links;
use crate::two_phase::message::Request;
use crate::types::{Reason, ShardId, Time};

/// A question about a named account that some shards have not answered yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct AccountRead {
    account: Account,
    /// The stamp of a change whose answer waits until the account is settled up to there (L6).
    change: Option<Stamp>,
    missing: usize,
    /// The sum of the parts of `world` so far.
    world: AccountInfo,
}

/// The reads in progress, by tag. Each step returns the outcome if it has ended the read.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct AccountReads(BTreeMap<u64, AccountRead>);

impl AccountReads {
    pub(super) fn request(&self, tag: u64, request: u64) -> Request {
        let AccountRead { account, change, .. } = &self.0[&tag];
        Request::Account { request, account: account.clone(), settled: *change }
    }

    /// Asks these shards about an account: its own one, or all of them for `world`.
    pub(super) fn begin(
        &mut self,
        now: Time,
        tag: u64,
        (account, change): (Account, Option<Stamp>),
        shards: &[ShardId],
        links: &mut Links,
    ) -> Option<Outcome> {
        let read = AccountRead { account, change, missing: shards.len(), world: AccountInfo::WORLD };
        self.0.insert(tag, read);
        for shard in shards {
            if !links.add_read(now, tag, *shard, Question::Account) {
                return self.on_answer(tag, Err(Reason::NoQuorum), links);
            }
        }
        None
    }

    /// Handles the answer of one shard, or the reason why there is none.
    pub(super) fn on_answer(
        &mut self,
        tag: u64,
        answer: Result<AccountInfo, Reason>,
        links: &mut Links,
    ) -> Option<Outcome> {
        let mut read = self.0.remove(&tag)?;
        let outcome = match (answer, read.change) {
            (Ok(_), Some(stamp)) => Outcome::Stamped(stamp),
            // The change has taken effect, so no other answer is true.
            (Err(_), Some(_)) => Outcome::Unknown,
            (Ok(info), None) if !read.account.is_world() => Outcome::Account(Box::new(info)),
            // A shard has no part of `world` before its first account of that currency.
            (answer @ (Ok(_) | Err(Reason::UnknownAccount)), None) if read.account.is_world() => {
                let part = answer.unwrap_or(AccountInfo::WORLD);
                read.world.balance += part.balance;
                read.world.reserved += part.reserved;
                read.missing -= 1;
                if read.missing > 0 {
                    self.0.insert(tag, read);
                    return None;
                }
                Outcome::Account(Box::new(read.world))
            }
            (answer, None) => Outcome::Aborted(answer.err().unwrap_or(Reason::UnknownAccount)),
        };
        if read.missing > 1 {
            links.cancel(|kind| kind == TaskKind::Read { tag, question: Question::Account });
        }
        Some(outcome)
    }
}
