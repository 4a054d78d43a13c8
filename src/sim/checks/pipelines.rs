//! Checks the pipelines of a run against their answers and the events of the shards (O1, O4). A
//! pipeline is a sequence of requests that are sent without waiting for replies, and must take
//! effect in order.

use std::collections::BTreeSet;

use super::predictor::Predictor;
use crate::base::vec_map::VecMap;
use crate::coordinator::{Op, Outcome, PipelineMode, ReadOutcome, WriteOutcome};
use crate::ledger::Account;
use crate::sim::coverage::Seen;
use crate::sim::serializability::ledger::AppliedEvent;
use crate::sim::world::World;
use crate::sim::world::clients::SubmittedOp;

/// The events of each submission, by the memo that identifies the submission.
type EventsByMemo<'a> = VecMap<&'a str, Vec<&'a AppliedEvent>>;

/// All balances that each predictable account has had in the sequential model.
type ModelBalances = VecMap<Account, BTreeSet<i128>>;

impl World {
    pub(in crate::sim) fn check_pipelines(&mut self) {
        let mut pipelines: VecMap<(u32, u64), Vec<&SubmittedOp>> = VecMap::new();
        for (client, submission) in self.all_submissions() {
            if let Some(id) = submission.pipeline {
                pipelines.entry((client, id.number)).or_default().push(submission);
            }
        }
        let mut events = EventsByMemo::new();
        for event in
            self.checker.events.iter().filter(|event| !event.is_expiry && !event.request.memo.is_empty())
        {
            events.entry(&event.request.memo).or_default().push(event);
        }
        let mut compared = 0;
        let mut balances = ModelBalances::new();
        for ((_, number), pipeline) in &pipelines {
            check_order(pipeline, &events);
            if pipeline[0].pipeline.is_some_and(|id| id.mode == PipelineMode::UntilRefused) {
                check_stop(pipeline, &events);
            }
            if *number > 0 {
                compared += compare_with_model(
                    Predictor::new(&self.checker.events),
                    pipeline,
                    &events,
                    &mut balances,
                );
            }
        }
        for (_, submission) in self.all_submissions() {
            if let (Op::Account(account), Some(Outcome::Read(ReadOutcome::Account(info)))) =
                (&submission.op, definite(submission))
            {
                let has_had = balances.get(account).is_none_or(|all| all.contains(&info.balance));
                assert!(has_had, "O2: {account} was read with {}, which it never had", info.balance);
            }
        }
        for _ in 0..compared {
            self.coverage.see(Seen::ComparedWithModel);
        }
    }
}

fn events_of<'a>(submission: &SubmittedOp, events: &'a EventsByMemo<'_>) -> &'a [&'a AppliedEvent] {
    let Op::Ledger { request, .. } = &submission.op else { return &[] };
    events.get(request.decode().memo.as_str()).map_or(&[], Vec::as_slice)
}

/// Returns the first answer to an operation, unless that answer is *unknown*.
pub(super) fn definite(submission: &SubmittedOp) -> Option<&Outcome> {
    submission.outcomes.first().filter(|outcome| !outcome.is_unknown())
}

/// Checks that on each account, no transaction gets its YES before an earlier transaction of the
/// pipeline whose outcome was never unknown (O1). The later transaction must
/// also get the higher stamp (O3).
fn check_order(pipeline: &[&SubmittedOp], events: &EventsByMemo<'_>) {
    let mut last: VecMap<&Account, &AppliedEvent> = VecMap::new();
    for submission in pipeline {
        for event in events_of(submission, events) {
            for account in event.lines.keys().filter(|account| !account.is_world()) {
                if let Some(earlier) = last.get(account) {
                    let AppliedEvent { request, vote, .. } = event;
                    assert!(
                        earlier.vote.stamp < vote.stamp,
                        "O1: {request} has overtaken {}",
                        earlier.request
                    );
                    assert!(
                        earlier.stamp < event.stamp,
                        "O3: {request} has a lower stamp than {}",
                        earlier.request
                    );
                }
                if submission.outcomes.first() != Some(&Outcome::Write(WriteOutcome::Unknown)) {
                    last.insert(account, event);
                }
            }
        }
    }
}

/// Checks that nothing in the pipeline takes effect from its first refused request on (O4).
fn check_stop(pipeline: &[&SubmittedOp], events: &EventsByMemo<'_>) {
    let has_failed = |submission: &SubmittedOp| {
        definite(submission).is_some_and(|outcome| {
            !matches!(outcome, Outcome::Write(WriteOutcome::Stamped(_) | WriteOutcome::Repeated(_)))
        })
    };
    for submission in pipeline.iter().skip_while(|submission| !has_failed(submission)) {
        assert!(
            events_of(submission, events).is_empty(),
            "O4: {:?} took effect after a refusal",
            submission.op
        );
    }
}

/// Compares the answers of a pipeline with those of the sequential model, and records the model's
/// balances in `balances`. Returns the number of answers that the model could predict.
fn compare_with_model(
    mut predictor: Predictor,
    pipeline: &[&SubmittedOp],
    events: &EventsByMemo<'_>,
    balances: &mut ModelBalances,
) -> usize {
    let mut compared = 0;
    for submission in pipeline {
        compared += usize::from(predictor.check(submission, !events_of(submission, events).is_empty()));
        for (account, balance) in predictor.balances() {
            balances.entry(account.clone()).or_default().insert(balance);
        }
    }
    balances.retain(|account, _| predictor.can_predict(account));
    compared
}
