//! Sends the first query of a [ledger read](super::reads) before the read's turn, so that the reads
//! of a pipeline share their rounds.
//!
//! A read of specific accounts may start once the earlier writes and barriers of its connection are
//! answered. Its pipeline position keeps the later writes waiting (O1). The read of a reversal
//! starts at once, because an entry never changes. An early query that fails is repeated in its
//! turn.
//!
//! A query is charged for its answer when it is sent (Q4). The size is unknown then, so there are
//! two charges. The connection pays for the size that its latest answers [predict](AnswerForecast),
//! which lets many short reads run together. The gateway counts the size that the answer may reach,
//! which bounds the harm of a wrong forecast. A read that finds no room waits for its turn.

use std::sync::Arc;

use crate::base::types::Time;
use crate::coordinator::{Op, Outcome, ReadOutcome};
use crate::gateway::reads::QueuedRead;
use crate::gateway::{Gateway, OutcomeRecipient, ReplyShape, RequestId, has_room_for_names};
use crate::ledger::follow_up::FollowUp;
use crate::ledger::{Page, Query};

/// Only this many of a connection's oldest reads may start early.
const MAX_EARLY_READS: usize = 64;
/// The limit on the stored and the expected answers to the early queries of a connection.
const MAX_EARLY_BYTES: usize = 1024 * 1024;
/// An answer that exceeds its forecast is dropped if it takes its connection beyond this size.
const MAX_STORED_BYTES: usize = 2 * MAX_EARLY_BYTES;
/// An answer up to this size is short.
const SHORT_ANSWER_BYTES: usize = 32 * 1024;
/// A short read starts early only while the answers that are due from its shard cannot exceed this
/// size.
const MAX_DUE_BYTES: usize = 16 * 1024 * 1024;
/// A long read has this lower limit. Its pages keep a leader busy, so further ones would only delay
/// the reads of other clients.
const MAX_DUE_BYTES_FOR_LONG: usize = 8 * Page::MAX_BYTES;

#[derive(Default)]
pub(super) enum EarlyQuery {
    #[default]
    Unsent,
    /// The answer is expected to have this size.
    Sent(usize),
    /// The answer waits for the read's turn, and has this size.
    Answered(Box<(Op, Outcome)>, usize),
    /// All further queries of the read run in its turn.
    Over,
}

impl EarlyQuery {
    pub(super) fn bytes(&self) -> usize {
        match self {
            EarlyQuery::Sent(bytes) | EarlyQuery::Answered(_, bytes) => *bytes,
            EarlyQuery::Unsent | EarlyQuery::Over => 0,
        }
    }
}

/// The size of the longest recent answer to a connection's queries, once it has had one.
#[derive(Clone, Copy, Default)]
pub(super) struct AnswerForecast(Option<usize>);

impl AnswerForecast {
    /// A long answer fades slowly, because the last page of a long statement may be short.
    pub(super) fn record(&mut self, outcome: &Outcome) {
        let Some(bytes) = answer_bytes(outcome) else { return };
        let faded = self.0.unwrap_or(0) / 4 * 3;
        self.0 = Some(bytes.max(faded));
    }

    fn bytes_for(self, query: &Query) -> usize {
        match self.0 {
            Some(bytes) => bytes.min(query.max_answer_bytes()),
            None => query.full_answer_bytes(),
        }
    }
}

/// The size of the answer to a query, or `None` if the query has failed.
fn answer_bytes(outcome: &Outcome) -> Option<usize> {
    let Outcome::Read(ReadOutcome::Query(result)) = outcome else { return None };
    (**result).as_ref().ok().map(|reading| reading.bytes())
}

/// Whether an early query with an answer of the `expected` size may join the `early_bytes` of its
/// connection, and the `due_bytes` of its shard.
fn has_room_for_answer(expected: usize, early_bytes: usize, due_bytes: usize) -> bool {
    let max_due = if expected <= SHORT_ANSWER_BYTES { MAX_DUE_BYTES } else { MAX_DUE_BYTES_FOR_LONG };
    early_bytes + expected <= MAX_EARLY_BYTES && due_bytes < max_due
}

impl QueuedRead {
    /// Whether the first query may be sent, now that the connection has had `replies` replies.
    fn may_start_early(&self, replies: u64) -> bool {
        let is_ordered = self.awaited_replies <= replies && !self.read.query().reads_everything();
        matches!(self.early, EarlyQuery::Unsent) && (is_ordered || self.read.follow_up().is_some())
    }
}

impl Gateway {
    /// Sends the queries of a connection that need not wait for their turn.
    pub(super) fn send_early_queries(&mut self, now: Time, token: usize) {
        for index in 0..MAX_EARLY_READS {
            let Some(client) = self.clients.get_mut(&token) else { return };
            if client.http.is_some() && client.batch().is_none() {
                return;
            }
            let replies = client.replies_sent();
            let Some(job) = client.reads.jobs.get_mut(index) else { return };
            if !job.may_start_early(replies) {
                continue;
            }

            // The answer to the read of a reversal is not stored. Its write has limits of its own.
            let is_stored = job.read.follow_up().is_none();
            let expected = if is_stored { client.reads.forecast.bytes_for(job.read.query()) } else { 0 };
            let due_bytes = self.queries.due_bytes(job.read.query(), self.coordinator.map());
            if is_stored && !has_room_for_answer(expected, client.reads.early_bytes, due_bytes) {
                return;
            }

            let mut op = Op::Query(Arc::new(job.read.query().clone()));
            if !self.queries.have_spare_room_for(&op) || !has_room_for_names(self.names_bytes, &op) {
                return;
            }
            job.login.attach_user(&mut op);
            job.early = EarlyQuery::Sent(expected);
            job.is_executing = true;
            let from = OutcomeRecipient::Reader(RequestId { token, number: job.number });

            client.reads.early_bytes += expected;
            client.update_charge();
            self.begin(now, from, op, ReplyShape::Single);
        }
    }

    /// Stores the answer to an early query, or prepares the write that follows it.
    pub(super) fn handle_early_outcome(&mut self, now: Time, from: RequestId, op: &Op, outcome: Outcome) {
        self.due_reads.push(from.token);
        let Some(client) = self.clients.get_mut(&from.token) else { return };
        let Some(job) = client.reads.find(from.number) else { return };
        let expected = std::mem::replace(&mut job.early, EarlyQuery::Over).bytes();
        client.reads.early_bytes -= expected;
        client.update_charge();

        let Some(bytes) = answer_bytes(&outcome) else { return };
        if client.check_room(bytes).is_err() {
            return;
        }

        let may_store = client.reads.early_bytes + bytes <= MAX_STORED_BYTES;
        let Some(job) = client.reads.find(from.number) else { return };
        if let Some(FollowUp::Post(posting)) = job.read.follow_up()
            && let Outcome::Read(ReadOutcome::Query(result)) = &outcome
            && (**result).as_ref().is_ok_and(|lines| posting.is_key_unused(lines))
        {
            // An earlier request may make the reservation, so the read is repeated in its turn.
        } else if job.read.follow_up().is_some() {
            // The read's turn reports a failure, if that recurs.
            let _ = self.follow_up(now, from, op, outcome);
        } else if may_store {
            job.early = EarlyQuery::Answered(Box::new((op.clone(), outcome)), bytes);
            client.reads.early_bytes += bytes;
            client.update_charge();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::{Settings, Timeouts, Topology};
    use crate::coordinator::Coordinator;
    use crate::ledger::grammar::{self, Command};
    use crate::ledger::read::Read;
    use crate::ledger::{Account, Entry, EntryKind, Reading, Stamp};
    use crate::transport::connections::login::Login;

    const NOW: Time = Time(0);
    const LONG: &str = "STATEMENT a/EUR COUNT 1000";

    fn gateway() -> Gateway {
        let topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 2, initial_balance: 1 };
        let coordinator = Coordinator::hosted(topology, topology.unmoved(), Timeouts::default(), NOW);
        Gateway::new(coordinator, Settings::default())
    }

    fn read(line: &str) -> Read {
        match grammar::parse(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()) {
            Some(Ok(Command::Read(read))) => *read,
            other => panic!("{other:?}"),
        }
    }

    fn query(line: &str) -> Op {
        Op::Query(Arc::new(read(line).query().clone()))
    }

    fn page_of(bytes: usize) -> Outcome {
        let entry = Entry { memo: "m".repeat(bytes), ..Entry::new(Stamp::ZERO, EntryKind::Open) };
        let page = Page { entries: vec![entry], settled: Stamp::ZERO, is_truncated: false };
        Outcome::Read(ReadOutcome::Query(Box::new(Ok(Reading::Page(page)))))
    }

    /// Queues 70 reads on a connection that has had answers of the `earlier` sizes. Returns how
    /// many of them start.
    fn pipeline(gateway: &mut Gateway, token: usize, earlier: &[usize], line: &str) -> usize {
        for bytes in earlier {
            gateway.clients.entry(token).or_default().reads.forecast.record(&page_of(*bytes));
        }
        for number in 0..70 {
            assert!(gateway.queue_read_as(RequestId { token, number }, read(line), Login::Open).is_none());
        }

        let before = gateway.pending.len();
        gateway.send_early_queries(NOW, token);
        gateway.pending.len() - before
    }

    #[test]
    fn long_reads_are_charged_before_their_answers_arrive() {
        for line in [LONG, "STATEMENT a/EUR", "XRANGE a/EUR - +", "HOLDS ACCOUNT a/EUR COUNT 1000"] {
            assert_eq!(pipeline(&mut gateway(), 1, &[], line), 5, "Q4: {line}");
        }
        let long_lookups = pipeline(&mut gateway(), 1, &[Page::MAX_BYTES], "LOOKUP a/EUR KEY k");
        assert_eq!(long_lookups, 5, "Q4");
    }

    #[test]
    fn short_reads_start_together() {
        for line in ["STATEMENT a/EUR REV COUNT 10", "LOOKUP a/EUR KEY k", "BALANCES a/EUR b/EUR"] {
            assert_eq!(pipeline(&mut gateway(), 1, &[], line), MAX_EARLY_READS, "{line}");
        }
        assert_eq!(pipeline(&mut gateway(), 1, &[2000], LONG), MAX_EARLY_READS);
    }

    #[test]
    fn a_statement_with_a_short_last_page_counts_as_long() {
        assert!(pipeline(&mut gateway(), 1, &[Page::MAX_BYTES, 100], LONG) < 8);
    }

    #[test]
    fn many_pipelines_share_one_limit_even_if_their_forecasts_are_wrong() {
        for (earlier, max_due) in [(&[][..], MAX_DUE_BYTES_FOR_LONG), (&[100], MAX_DUE_BYTES)] {
            let mut gateway = gateway();
            let started: usize = (0..32).map(|token| pipeline(&mut gateway, token, earlier, LONG)).sum();
            assert_eq!(started, max_due.div_ceil(Page::MAX_BYTES), "Q4");
        }
    }

    #[test]
    fn queries_of_programs_are_charged_unless_they_wait_for_entries() {
        let consumer = read("XREAD BLOCK 0 STREAMS journal 0").next_query(std::time::Duration::ZERO);
        for (op, started) in
            [(query(LONG), 0), (query("LOOKUP a/EUR KEY k"), 0), (Op::Query(consumer.into()), 5)]
        {
            let mut gateway = gateway();
            for tag in 0..8 {
                let program = OutcomeRecipient::Program { token: 2, tag };
                gateway.begin(NOW, program, op.clone(), ReplyShape::Single);
            }
            assert_eq!(pipeline(&mut gateway, 1, &[], LONG), started, "Q4: {op:?}");
        }
    }

    #[test]
    fn queries_that_wait_for_one_shard_delay_no_reads_of_another() {
        let mut gateway = gateway();
        let home = |name: &str| name.parse::<Account>().expect("a name").home_in(gateway.coordinator.map());
        let other =
            (0..).map(|n| format!("b{n}/EUR")).find(|name| home(name) != home("a/EUR")).expect("a name");

        let waiting = [format!("STATEMENT {other}"), format!("BALANCES a/EUR {other}"), "FIND order".into()];
        for (tag, line) in (0..300).zip(waiting.iter().cycle()) {
            gateway.begin(NOW, OutcomeRecipient::Program { token: 2, tag }, query(line), ReplyShape::Single);
        }
        assert_eq!(pipeline(&mut gateway, 1, &[], "LOOKUP a/EUR KEY k"), MAX_EARLY_READS, "Q3");
    }

    #[test]
    fn answers_far_beyond_their_forecast_are_not_stored() {
        let mut gateway = gateway();
        for number in 0..pipeline(&mut gateway, 1, &[100], LONG) as u64 {
            let from = RequestId { token: 1, number };
            gateway.handle_early_outcome(NOW, from, &query(LONG), page_of(Page::MAX_BYTES));
        }

        let reads = &gateway.clients[&1].reads;
        let stored: usize = reads.jobs.iter().map(|job| job.early.bytes()).sum();
        assert_eq!(stored, reads.early_bytes);
        assert!((MAX_EARLY_BYTES..=MAX_STORED_BYTES).contains(&stored), "Q4: {stored}");
    }
}
