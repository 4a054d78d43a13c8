//! Watches the turns of coordinators: tells their answers, and crashes them between two requests.

use super::steps::subject;
use super::triggers::Moment;
use super::{Stage, Topic};
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::ShardRequest;
use crate::coordinator::{self, CoordinatorEvent, Op, Outcome, ReadOutcome, Unserved, WriteOutcome};
use crate::sim::world::clients::{SubmittedOp, outcome_text};
use crate::sim::world::network::Endpoint;
use crate::two_phase::CommitEvent;

/// Describes an operation as a story has submitted it.
pub(crate) fn describe_op(op: &Op) -> String {
    match op {
        Op::Read(account, _) => format!("read {account}"),
        Op::Account(account) | Op::NamedBalance(account) => format!("read {account}"),
        Op::Ledger { request, .. } => request.decode().to_string(),
        Op::Open => "open".into(),
        Op::Lookup(id) => format!("lookup {id}"),
        op if op.is_transaction() => subject(op.intent(), op.transfers().iter().copied()),
        _ => "the query".into(),
    }
}

fn describe_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Write(WriteOutcome::Stamped(_) | WriteOutcome::Repeated(_)) => "committed".into(),
        Outcome::Write(WriteOutcome::NotReserved) => "aborted: nothing is reserved".into(),
        Outcome::Write(WriteOutcome::Unknown) => "is unknown so far".into(),
        Outcome::Unserved(Unserved::NoAnswer) => "has got no answer".into(),
        Outcome::Read(ReadOutcome::Balance(balance)) => format!("gives {balance}"),
        Outcome::Read(ReadOutcome::FullBalance { balance, reserved }) => {
            format!("gives {balance}, and {reserved} reserved")
        }
        other => outcome_text(other),
    }
}

impl Stage {
    /// Watches the output of a turn of the coordinator `id`. If the coordinator has to crash, this
    /// removes the output that follows the crash, and returns the line that tells it.
    pub(crate) fn watch_coordinator(
        &mut self,
        now: Time,
        id: u32,
        submissions: &VecMap<u64, SubmittedOp>,
        out: &mut coordinator::Output,
    ) -> Option<String> {
        for event in &out.events {
            self.tell_coordinator_event(now, id, event);
        }
        let probes = out.send.iter().filter(|(_, request)| matches!(request, ShardRequest::Probe { .. }));
        for server in probes.map(|(server, _)| server).chain(&out.connect) {
            self.tell_search(now, id, *server, out.connect.contains(server));
        }

        for (at, (to, request)) in out.send.iter().enumerate() {
            let label = self.request_label(Endpoint::Client(id), Endpoint::Server(*to), request);
            if let Some(crash) = self.crash_at_message(&label) {
                out.send.truncate(at + usize::from(crash.moment == Moment::After));
                out.answers.clear();
                out.connect.clear();
                return Some(crash.text);
            }
        }

        for answer in &out.answers {
            let op = describe_op(&submissions[&answer.tag].op);
            self.tell(
                now,
                Topic::Protocol,
                format!("K{id} answers: {op} {}", describe_outcome(&answer.outcome)),
            );
        }
        None
    }

    /// Tells that a coordinator has lost a leader, if it probes another server of that cluster or
    /// `reconnects` to the leader.
    fn tell_search(&mut self, now: Time, me: u32, server: NodeId, reconnects: bool) {
        let shard = self.roster.shard_of(server);
        let known = self.found_leaders.get_mut(&(me, shard));
        if let Some(leader) =
            known.and_then(|known| known.take_if(|leader| (*leader == server) == reconnects))
        {
            self.tell(
                now,
                Topic::Protocol,
                format!("K{me} misses {leader}, and looks for the leader of {shard}"),
            );
        }
    }

    fn tell_coordinator_event(&mut self, now: Time, me: u32, event: &CoordinatorEvent) {
        match *event {
            CoordinatorEvent::LeaderFound { shard, leader, .. } => {
                if self
                    .found_leaders
                    .insert((me, shard), Some(leader))
                    .is_some_and(|before| before != Some(leader))
                {
                    self.tell(now, Topic::Protocol, format!("K{me} finds that {leader} leads {shard}"));
                }
            }
            CoordinatorEvent::NoQuorum { shard } => {
                self.tell_once(now, format!("K{me} finds no leader of {shard}"))
            }
            CoordinatorEvent::Commit(CommitEvent::Fencing { id, .. }) => {
                let subject = self.transactions.subject_of(id);
                self.tell(
                    now,
                    Topic::Protocol,
                    format!("K{me} stops sending {subject}, and will send a fence"),
                );
            }
            CoordinatorEvent::Repeating { .. } => {
                self.tell(now, Topic::Protocol, format!("K{me} has met a lock, and tries again"));
            }
            _ => self.tell(now, Topic::Bookkeeping, format!("K{me} {event:?}")),
        }
    }
}
