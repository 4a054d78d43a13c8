//! The words for the steps by which a cluster changes its servers.

use std::collections::BTreeSet;

use crate::bank::command;
use crate::base::config::{Lineup, Stage};
use crate::base::types::{NodeId, ShardId, Value};

#[derive(Clone, Copy)]
enum Step {
    Announcement,
    Switch,
    Release,
    Cancellation,
}

/// The lineups that have taken effect so far, in any cluster.
#[derive(Default)]
pub(super) struct DecidedLineups(Vec<Lineup>);

fn names(servers: &BTreeSet<NodeId>) -> String {
    Vec::from_iter(servers.iter().map(NodeId::to_string)).join(" ")
}

impl DecidedLineups {
    /// Returns the kind of step that leads to `lineup`.
    fn step_to(&self, lineup: &Lineup) -> Step {
        let before = self.0.iter().find(|before| before.advanced().as_ref() == Some(lineup));
        match before.map(Lineup::stage) {
            Some(Stage::Announced) => Step::Switch,
            Some(_) => Step::Release,
            None if lineup.stage() == Stage::Announced => Step::Announcement,
            None => Step::Cancellation,
        }
    }

    /// Describes the steps in `value`.
    pub(super) fn describe(&self, value: &Value) -> Vec<String> {
        let describe = |lineup: &Lineup| match self.step_to(lineup) {
            Step::Announcement => format!("the announcement of {}", names(&lineup.future_members())),
            Step::Switch => format!("the switch to {}", names(&lineup.members)),
            Step::Release => "the release".into(),
            Step::Cancellation => "the cancellation".into(),
        };
        command::lineups(value).iter().map(describe).collect()
    }

    /// Describes what the steps in a decided `value` have done to a cluster that has the `present`
    /// lineup after it.
    pub(super) fn effects(&mut self, shard: ShardId, value: &Value, present: Option<&Lineup>) -> Vec<String> {
        let mut effects = Vec::new();
        for lineup in command::lineups(value) {
            if present != Some(&lineup) || self.0.contains(&lineup) {
                effects.push("the step comes too late, and changes nothing".into());
                continue;
            }

            let members = names(&lineup.members);
            effects.push(match self.step_to(&lineup) {
                Step::Announcement => {
                    format!(
                        "{} will decide for {shard}, but {members} still do",
                        names(&lineup.future_members())
                    )
                }
                Step::Switch => format!("{members} decide for {shard} from the next slot on"),
                Step::Release => format!("{shard} needs only {members}, and the others may be switched off"),
                Step::Cancellation => format!("{shard} stays with {members}"),
            });
            self.0.push(lineup);
        }
        effects
    }
}
