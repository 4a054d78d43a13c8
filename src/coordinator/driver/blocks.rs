//! Encodes tasks as blocks for a shard's log.

use crate::bank::{VoteNote, command};
use crate::coordinator::driver::Driver;
use crate::coordinator::links::link::{BlockCount, ShardLink, TaskKind};
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::transaction::{BlockAddress, TxnBlock};
use crate::two_phase::{Expiry, Request};

/// An upper bound for the size of a block without a list.
const SMALL_BLOCK_BYTES: usize = 64;

impl Driver {
    /// Appends the blocks of a task for the shard of `link`, and returns their number.
    pub(super) fn put_blocks(&self, link: &ShardLink, kind: TaskKind, out: &mut Vec<u8>) -> BlockCount {
        match kind {
            TaskKind::Commit(Request::Prepare(id)) => return self.put_prepare(link, &self.machine[id], out),
            TaskKind::Commit(Request::PrepareAndDecide(id)) => {
                let group = &self.machine[id];
                let count = self.put_prepare(link, group, out);
                let start = out.len();
                put_outcome(group, group.early_commits(), out);
                command::make_early(&mut out[start..]);
                return BlockCount { early_outcomes: 1, ..count };
            }
            TaskKind::Commit(Request::Fence(id)) => put_fence(&self.machine[id], out),
            TaskKind::Commit(Request::Outcome(id)) => {
                let group = &self.machine[id];
                let commits =
                    group.commits().expect("T2: an outcome is sent after the votes have determined it");
                put_outcome(group, commits, out);
            }
            TaskKind::Commit(Request::Close(session)) => {
                let added = self.machine.expiries()[&session].shard_count - self.links.map().founders();
                command::put_close(out, session, added);
            }
            TaskKind::Commit(Request::Expire(session)) => match &self.machine.expiries()[&session] {
                Expiry { expired_around: Some(span), .. } => command::put_expire_span(out, session, *span),
                Expiry { live, .. } => command::put_expire(out, session, live),
            },
            TaskKind::Open => command::put_open(out),
            TaskKind::OpenFor { .. } => command::with_client_id::put_open(out),
            TaskKind::Touch { session } => command::put_touch(out, session),
            TaskKind::Read { .. } => unreachable!("reads are not blocks"),
        }
        BlockCount { guards: 0, own: 1, early_outcomes: 0 }
    }

    /// An upper bound for the size of the blocks of a task.
    pub(in crate::coordinator) fn task_bytes(&self, kind: TaskKind) -> usize {
        match kind {
            TaskKind::Commit(Request::Expire(session)) => {
                SMALL_BLOCK_BYTES + size_of_val(&self.machine.expiries()[&session].live[..])
            }
            kind => kind.group().map_or(SMALL_BLOCK_BYTES, |id| self.machine[id].block_bytes()),
        }
    }

    fn put_prepare(&self, link: &ShardLink, group: &TxnGroup, out: &mut Vec<u8>) -> BlockCount {
        let guards = group.put_guards(link, out);
        let address = BlockAddress {
            range: group.range,
            participants: &group.participants,
            link,
            account_map: &self.account_map,
        };
        let own = group.payload.contents.put(&address, out);
        BlockCount { guards, own, early_outcomes: 0 }
    }
}

fn put_fence(group: &TxnGroup, out: &mut Vec<u8>) {
    match group.fingerprint {
        None => command::put_fence(out, group.range),
        Some(fingerprint) => command::with_client_id::put_fence(out, group.range, &[fingerprint]),
    }
}

/// If the votes came with stamps, each commit carries the highest of them (L3).
fn put_outcome(group: &TxnGroup, commits: &[bool], out: &mut Vec<u8>) {
    if group.notes().iter().any(|notes| !notes.is_empty()) {
        let time = |(i, commits): (usize, &bool)| {
            commits.then(|| group.votes_on(i).commit_time().unwrap_or(VoteNote::EARLIEST))
        };
        let times: Vec<Option<VoteNote>> = commits.iter().enumerate().map(time).collect();
        return VoteNote::put_outcome(out, group.range, &times);
    }
    let commits = command::bits(commits.iter().copied());
    match group.fingerprint {
        None => command::put_outcome(out, group.range, &commits),
        Some(fingerprint) => command::with_client_id::put_outcome(out, group.range, &commits, &[fingerprint]),
    }
}
