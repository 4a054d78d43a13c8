//! Reads of one named account. The balance of `world` is the sum of its parts in all shards.

use std::collections::BTreeMap;

use crate::base::config::BucketMap;
use crate::base::types::{Reason, ShardId, Time};
use crate::calls::outcome::{Outcome, ReadOutcome, Unserved, WriteOutcome};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::link::TaskKind;
use crate::coordinator::links::reads::ReadKind;
use crate::coordinator::message::ShardRequest;
use crate::coordinator::transaction::Participants;
use crate::ledger::{Account, AccountInfo, Stamp, bucket_of};

/// A read of a named account that some shards have not answered yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct AccountRead {
    account: Account,
    /// Set if the read only delays the answer to a change of the account: the stamp of that change.
    /// The answer waits until the account is settled up to this change (L6).
    change: Option<AccountChange>,
    /// The map by which the shards were chosen (G7).
    map: BucketMap,
    /// The number of shards that have not answered.
    missing: usize,
    /// The sum of the parts of `world` so far.
    world: AccountInfo,
}

impl AccountRead {
    /// Cancels the read at all shards other than the one that has just answered.
    fn cancel_others(&self, tag: u64, links: &mut ShardLinks) {
        if self.missing > 1 {
            links.cancel(|kind| kind == TaskKind::Read { tag, question: ReadKind::Account });
        }
    }
}

/// The reads in progress, by tag. `begin` and `on_answer` return the outcome if the read has ended.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct AccountReads(BTreeMap<u64, AccountRead>);

impl AccountReads {
    pub(crate) fn request(&self, tag: u64, request: u64, shard: ShardId) -> ShardRequest {
        let AccountRead { account, change, map, .. } = &self.0[&tag];
        ShardRequest::Account {
            request,
            account: account.clone(),
            settled: change.map(|change| change.stamp),
            range_code: map.range_code(shard),
        }
    }

    pub(crate) fn begin(
        &mut self,
        now: Time,
        tag: u64,
        account: Account,
        change: Option<AccountChange>,
        links: &mut ShardLinks,
    ) -> Option<Outcome> {
        let map = links.map().clone();
        if let Some(change) = change.filter(|change| is_settled_by_cut(&account, change.stamp, &map)) {
            return Some(change.answer.into());
        }
        let shards = shards_of_account(&account, &map);
        let read = AccountRead { account, change, map, missing: shards.len(), world: AccountInfo::world() };
        self.0.insert(tag, read);
        for shard in shards.iter() {
            if !links.add_read(now, tag, *shard, ReadKind::Account) {
                return self.on_answer(now, tag, Err(Reason::NoQuorum), links);
            }
        }
        None
    }

    /// Handles the answer of one shard, or the reason why there is none.
    pub(crate) fn on_answer(
        &mut self,
        now: Time,
        tag: u64,
        answer: Result<AccountInfo, Reason>,
        links: &mut ShardLinks,
    ) -> Option<Outcome> {
        let mut read = self.0.remove(&tag)?;
        let outcome = match (answer, read.change) {
            // G7: the account may have left that shard.
            (Err(Reason::NoQuorum), _) if read.map != *links.map() => {
                read.cancel_others(tag, links);
                return self.begin(now, tag, read.account, read.change, links);
            }
            (Ok(_), Some(change)) => change.answer.into(),
            // The change has taken effect, so an abort would be a false answer.
            (Err(_), Some(_)) => Outcome::Write(WriteOutcome::Unknown),
            (Ok(info), None) if !read.account.is_world() => {
                Outcome::Read(ReadOutcome::Account(Box::new(info)))
            }
            // A shard has no part of `world` before its first account of that currency.
            (answer @ (Ok(_) | Err(Reason::UnknownAccount)), None) if read.account.is_world() => {
                let part = answer.unwrap_or(AccountInfo::world());
                read.world.balance += part.balance;
                read.world.reserved += part.reserved;
                read.missing -= 1;
                if read.missing > 0 {
                    self.0.insert(tag, read);
                    return None;
                }
                return Some(Outcome::Read(ReadOutcome::Account(Box::new(read.world))));
            }
            (answer, None) => {
                Outcome::Unserved(Unserved::Refused(answer.err().unwrap_or(Reason::UnknownAccount)))
            }
        };
        read.cancel_others(tag, links);
        Some(outcome)
    }
}

/// Returns the shard that owns an account, or all shards that own buckets for `world`.
fn shards_of_account(account: &Account, map: &BucketMap) -> Participants {
    account.home_in(map).map_or_else(|| Participants::among(map.owners()), |home| Participants::of(&[home]))
}

/// Whether the shard that made the change with the stamp `change` has split since. A shard splits
/// only while it has no locks (G3), so the change is then settled.
fn is_settled_by_cut(account: &Account, change: Stamp, map: &BucketMap) -> bool {
    let home = || map.home_at(change.nanos(), || bucket_of(account.as_bytes()));
    map.cuts().iter().any(|cut| cut.nanos > change.nanos() && cut.parent == home())
}

/// A `FREEZE` or `LIMIT` that has taken effect, and whose answer waits for a read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct AccountChange {
    pub stamp: Stamp,
    pub answer: WriteOutcome,
}
