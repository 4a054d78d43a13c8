//! Reads of a named account that one shard owns, which is any but `world`.

use std::collections::BTreeMap;

use crate::base::config::BucketMap;
use crate::base::types::{Reason, ShardId, Time};
use crate::calls::outcome::{Outcome, ReadOutcome, Unserved, WriteOutcome};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::reads::ReadKind;
use crate::coordinator::message::ShardRequest;
use crate::ledger::{Account, AccountInfo, Stamp, bucket_of};

/// A read of a named account that its shard has not answered yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct AccountRead {
    account: Account,
    /// Set if the read only delays the answer to a change of the account: the stamp of that change.
    /// The answer waits until the account is settled up to this change (L6).
    change: Option<AccountChange>,
    /// The map by which the shard was chosen (G7).
    map: BucketMap,
}

/// The reads in progress, by tag. `begin` and `on_answer` return the outcome if the read has ended.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct AccountReads(BTreeMap<u64, AccountRead>);

impl AccountReads {
    pub(crate) fn request(&self, tag: u64, request: u64, shard: ShardId) -> ShardRequest {
        let AccountRead { account, change, map } = &self.0[&tag];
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

        let home = account.home_in(&map).expect("L11: `world` is read by a query");
        self.0.insert(tag, AccountRead { account, change, map });
        if !links.add_read(now, tag, home, ReadKind::Account) {
            return self.on_answer(now, tag, Err(Reason::NoQuorum), links);
        }
        None
    }

    /// Handles the answer of the shard, or the reason why there is none.
    pub(crate) fn on_answer(
        &mut self,
        now: Time,
        tag: u64,
        answer: Result<AccountInfo, Reason>,
        links: &mut ShardLinks,
    ) -> Option<Outcome> {
        let read = self.0.remove(&tag)?;
        match (answer, read.change) {
            // G7: the account may have left that shard.
            (Err(Reason::NoQuorum), _) if read.map != *links.map() => {
                self.begin(now, tag, read.account, read.change, links)
            }
            (Ok(_), Some(change)) => Some(change.answer.into()),
            // The change has taken effect, so an abort would be a false answer.
            (Err(_), Some(_)) => Some(Outcome::Write(WriteOutcome::Unknown)),
            (Ok(info), None) => Some(Outcome::Read(ReadOutcome::Account(Box::new(info)))),
            (Err(reason), None) => Some(Outcome::Unserved(Unserved::Refused(reason))),
        }
    }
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
