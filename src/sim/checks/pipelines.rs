//! Checks the pipelines of a run against their answers and the events of the shards (O1, O4). A
//! pipeline is a sequence of requests that are sent without waiting for replies, and must take
//! effect in order.

use std::collections::{BTreeMap, BTreeSet};

use super::predictor::Predictor;
use crate::base::config::rules::Feature;
use crate::ledger::Account;
use crate::sim::coverage::Seen;
use crate::sim::serializability::ledger::Event;
use crate::sim::world::World;
use crate::sim::world::clients::Asked;
use crate::two_phase::{Op, Outcome, PipelineMode};

/// The events of each submission, by the memo that identifies the submission.
type Events<'a> = BTreeMap<&'a str, Vec<&'a Event>>;

/// All balances that each predictable account has had in the sequential model.
type Balances = BTreeMap<Account, BTreeSet<i128>>;

impl World {
    pub(in crate::sim) fn check_pipelines(&mut self) {
        let mut pipelines: BTreeMap<(u32, u64), Vec<&Asked>> = BTreeMap::new();
        for (client, asked) in self.all_asked() {
            if let Some(id) = asked.pipeline {
                pipelines.entry((client, id.number)).or_default().push(asked);
            }
        }
        let mut events = Events::new();
        for event in self.checker.events.iter().filter(|event| !event.is_expiry) {
            events.entry(&event.request.memo).or_default().push(event);
        }
        // Below level 6, a coordinator cannot raise the time of a shard.
        let has_guards = Feature::Guards.is_in(self.options.releases.founding_level());
        let mut compared = 0;
        let mut balances = Balances::new();
        for ((_, number), pipeline) in &pipelines {
            check_order(pipeline, &events, has_guards);
            if pipeline[0].pipeline.is_some_and(|id| id.mode == PipelineMode::UntilRefused) {
                check_stop(pipeline, &events);
            }
            if *number > 0 {
                compared += compare_with_model(pipeline, &events, &mut balances);
            }
        }
        for (_, asked) in self.all_asked() {
            if let (Op::Account(account), Some(Outcome::Account(info))) = (&asked.op, definite(asked)) {
                let has_had = balances.get(account).is_none_or(|all| all.contains(&info.balance));
                assert!(has_had, "O2: {account} was read with {}, which it never had", info.balance);
            }
        }
        for _ in 0..compared {
            self.coverage.see(Seen::Sequential);
        }
    }
}

fn events_of<'a>(asked: &Asked, events: &'a Events<'_>) -> &'a [&'a Event] {
    let Op::Ledger { request, .. } = &asked.op else { return &[] };
    events.get(request.memo.as_str()).map_or(&[], Vec::as_slice)
}

/// Returns the first answer to an operation, unless that answer is *unknown*.
pub(super) fn definite(asked: &Asked) -> Option<&Outcome> {
    asked.outcomes.first().filter(|outcome| **outcome != Outcome::Unknown)
}

/// Checks that on each account, no transaction gets its YES before an earlier transaction of the
/// pipeline whose outcome was never unknown (O1). With `has_guards`, the later transaction must
/// also get the higher stamp (O3).
fn check_order(pipeline: &[&Asked], events: &Events<'_>, has_guards: bool) {
    let mut last: BTreeMap<&Account, &Event> = BTreeMap::new();
    for asked in pipeline {
        for event in events_of(asked, events) {
            for account in event.lines.keys().filter(|account| !account.is_world()) {
                if let Some(earlier) = last.get(account) {
                    let Event { request, vote, .. } = event;
                    assert!(
                        earlier.vote.stamp < vote.stamp,
                        "O1: {request} has overtaken {}",
                        earlier.request
                    );
                    assert!(
                        earlier.stamp < event.stamp || !has_guards,
                        "O3: {request} has a lower stamp than {}",
                        earlier.request
                    );
                }
                if asked.outcomes.first() != Some(&Outcome::Unknown) {
                    last.insert(account, event);
                }
            }
        }
    }
}

/// Checks that nothing in the pipeline takes effect from its first refused request on (O4).
fn check_stop(pipeline: &[&Asked], events: &Events<'_>) {
    let has_failed = |asked: &Asked| {
        definite(asked).is_some_and(|outcome| !matches!(outcome, Outcome::Stamped(_) | Outcome::Repeated(_)))
    };
    for asked in pipeline.iter().skip_while(|asked| !has_failed(asked)) {
        assert!(events_of(asked, events).is_empty(), "O4: {:?} took effect behind a refusal", asked.op);
    }
}

/// Compares the answers of a pipeline with those of the sequential model, and records the model's
/// balances in `balances`. Returns the number of answers that the model could predict.
fn compare_with_model(pipeline: &[&Asked], events: &Events<'_>, balances: &mut Balances) -> usize {
    let mut predictor = Predictor::default();
    let mut compared = 0;
    for asked in pipeline {
        compared += usize::from(predictor.check(asked, !events_of(asked, events).is_empty()));
        for (account, balance) in predictor.balances() {
            balances.entry(account.clone()).or_default().insert(balance);
        }
    }
    balances.retain(|account, _| predictor.can_predict(account));
    compared
}
