//! Reads that servers with older rules do not know: of a balance together with the money that is
//! reserved beside it, and of an account's last transfers.
//!
//! A coordinator's knowledge of a shard's rules may be old, so it asks first. A new bank also
//! begins with old rules, and leaves them within moments. So a request for a statement waits for
//! new rules as long as a transaction does, and only then is refused.

use crate::config::rules::{BUNDLES, GROWTH};
use crate::protocol::txn::coordinator::Coordinator;
use crate::protocol::txn::io::{Outcome, Output};
use crate::protocol::txn::link::Question;
use crate::protocol::txn::servers::Reach;
use crate::types::{AccountId, Reason, ShardId, Time};

/// A read that waits until the rules of its shard are known.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct NewerRead {
    tag: u64,
    account: AccountId,
    question: Question,
    shard: ShardId,
    since: Time,
    /// The number of the next request when the read was submitted. A leader that answers a probe
    /// from then on tells the level that its shard has now.
    first_probe: u64,
}

impl NewerRead {
    /// The first level of rules with which servers know this read.
    fn level(&self) -> u32 {
        if matches!(self.question, Question::Statement(..)) { GROWTH } else { BUNDLES }
    }
}

impl Coordinator {
    pub(super) fn submit_newer_read(
        &mut self,
        now: Time,
        tag: u64,
        account: AccountId,
        question: Question,
        out: &mut Output,
    ) {
        let Some(shard) = self.topology.home_of(account) else {
            return self.answer(tag, Outcome::Aborted(Reason::UnknownAccount), None, out);
        };
        self.look_for(now, &[shard]);
        let first_probe = self.next_request;
        self.newer_reads.push(NewerRead { tag, account, question, shard, since: now, first_probe });
    }

    pub(super) fn send_newer_reads(&mut self, now: Time, out: &mut Output) {
        for read in std::mem::take(&mut self.newer_reads) {
            let link = &self.links[read.shard.index()];
            let has_older_rules = link.level < read.level() && link.last_probe >= read.first_probe;
            let is_statement = matches!(read.question, Question::Statement(..));
            if link.level >= read.level() || has_older_rules && !is_statement {
                // Where nothing can be reserved, an ordinary read says as much.
                self.submit_read(now, read.tag, read.account, read.question, out);
            } else if has_older_rules && now.since(read.since) >= self.timeouts.read() {
                self.answer(read.tag, Outcome::Unsupported, None, out);
            } else if link.servers.reach == Reach::NoQuorum {
                self.answer(read.tag, Outcome::Aborted(Reason::NoQuorum), None, out);
            } else {
                self.ask_for_levels(now, &[read.shard], read.level(), out);
                self.newer_reads.push(read);
            }
        }
    }

    pub(super) fn next_newer_read(&self) -> Option<Time> {
        self.next_level_request(self.newer_reads.iter().map(|read| read.shard))
    }
}
