//! The client that coordinates its own transfers, like `bank run`. It outlives every server, so it
//! learns the outcomes of transfers that have neither a key nor an id.

use std::time::Instant;

use crossbeam::channel::RecvTimeoutError;
use shardpaxosbank::internal::coordinator::{Detail, Op, Outcome, ReadOutcome, WriteOutcome};
use shardpaxosbank::internal::runner::coordinator_thread::{
    CoordinatorCommand, CoordinatorThread, CoordinatorUpdate, TaggedOp,
};
use shardpaxosbank::internal::sim::workload::SplitMix64;

use super::record::{Answer, Entry, Identity, Record, Request};
use super::{POLL, Shared, draw};

/// The largest number of rows in a batch. All of them are under way at once.
const MAX_BATCH: u64 = 256;

/// Sends one batch of rows after the other until the load ends.
pub fn run(shared: &Shared, mut rng: SplitMix64) -> Record {
    let client = CoordinatorThread::start(shared.context.clone()).expect("a thread");
    let mut record = Record::default();
    let mut is_running = false;
    let mut unresolved = 0;
    let mut next_at = Instant::now();
    while (is_running || unresolved > 0 || !shared.is_ending()) && !shared.is_past_deadline() {
        if !is_running && !shared.is_ending() && next_at <= Instant::now() {
            let count = 1 + if rng.one_in(8) { rng.below(MAX_BATCH) } else { rng.below(MAX_BATCH / 8) };
            let rows = (0..count).map(|_| draw_row(shared, &mut rng, &mut record)).collect();
            client.send(CoordinatorCommand::Rows { rows, in_flight: count as usize, race: true });
            is_running = true;
            next_at = Instant::now() + shared.interval() * count as u32;
        }
        match client.updates.recv_timeout(POLL) {
            Ok(CoordinatorUpdate::RowAnswered {
                tag,
                outcome: Outcome::Write(WriteOutcome::Unknown),
                ..
            }) => {
                record.entries[tag as usize].was_unknown = true;
                unresolved += 1;
            }
            Ok(CoordinatorUpdate::RowAnswered { tag, outcome, .. }) => {
                take(shared, &mut record, tag, &outcome, false)
            }
            Ok(CoordinatorUpdate::Resolved { tag, outcome }) => {
                take(shared, &mut record, tag, &outcome, true);
                unresolved -= 1;
            }
            Ok(CoordinatorUpdate::RowsDone(_)) => is_running = false,
            Ok(CoordinatorUpdate::TurnedAway(why)) => record.complaints.push(why),
            Ok(CoordinatorUpdate::Op(_)) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => panic!("the coordinator's thread has ended"),
        }
    }
    record
}

/// Adds a request to the record. The tag of its row is its index there.
fn draw_row(shared: &Shared, rng: &mut SplitMix64, record: &mut Record) -> TaggedOp {
    let request = draw::plain_request(shared.topology(), rng);
    let op = match &request {
        Request::Read(account) => Op::Read(*account, Detail::Balance),
        Request::Pay(transfers) => Op::Transfer(transfers[0]),
        other => unreachable!("{other:?} needs a key"),
    };
    record.entries.push(Entry::new(request, Identity::Anonymous, shared.now()));
    TaggedOp { tag: record.entries.len() as u64 - 1, op }
}

/// Records the outcome of a row. Each row has one, which comes as a resolution exactly if it was
/// unknown at first.
fn take(shared: &Shared, record: &mut Record, tag: u64, outcome: &Outcome, is_resolution: bool) {
    let entry = &mut record.entries[tag as usize];
    let answer = match outcome {
        Outcome::Write(WriteOutcome::Committed) => Some(Answer::Done),

        Outcome::Read(ReadOutcome::Balance(balance)) => Some(Answer::Balance(*balance)),
        _ => outcome.reason().map(Answer::Refused),
    };
    match answer.filter(|_| entry.answer.is_none() && entry.was_unknown == is_resolution) {
        Some(answer) => shared.answer(entry, answer),
        None => record.complaints.push(format!("{entry:?} was answered {outcome:?}")),
    }
}
