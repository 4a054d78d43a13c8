//! The commands of a story that change the servers of a cluster, in the words of `bank resize` and
//! `bank replace`.
//!
//! Later lines may name the new servers, so these get their numbers when a line is parsed. A story
//! makes one change at a time, and each is taken to be complete before the next.

use std::collections::BTreeSet;

use super::words::Words;
use crate::base::config::{Amendment, Lineup, Lineups, MAX_MEMBERS, Roster};
use crate::base::types::ShardId;
use crate::sim::stage::Place;
use crate::sim::world::lineups::{announcement, with_machines};

/// The servers that a bank has after the lines so far.
#[derive(Clone)]
pub(super) struct PlannedServers {
    /// Every server that a line may name, even if it has retired.
    pub machines: Roster,
    roster: Roster,
}

impl PlannedServers {
    pub(super) fn new(roster: Roster) -> PlannedServers {
        PlannedServers { machines: roster.clone(), roster }
    }

    /// Parses the arguments of `resize`. The servers with the highest numbers leave first.
    pub(super) fn resize(&self, words: &mut Words) -> Result<(ShardId, Amendment), String> {
        let usage = "a cluster and its new size are needed, as in `resize C1 5`, or `resize C1 cancel`";
        let Ok(Place::Cluster(shard)) = words.place() else { return Err(usage.into()) };
        if words.take("cancel") || words.take("--cancel") {
            return Ok((shard, Amendment::Cancel));
        }

        _ = words.take("--servers") || words.take("to");
        let size: usize = words.next().and_then(|word| word.parse().ok()).ok_or(usage)?;
        let members = self.completed(shard).members;
        if size.is_multiple_of(2) || size > MAX_MEMBERS {
            return Err(format!("a cluster has an odd number of servers, up to {MAX_MEMBERS}"));
        }
        if size == members.len() {
            return Err("the cluster has that size already".into());
        }

        let leaving = members.iter().copied().skip(size).collect();
        Ok((shard, announcement(&self.machines, size.saturating_sub(members.len()), leaving)))
    }

    /// Parses the argument of `replace`.
    pub(super) fn replace(&self, words: &mut Words) -> Result<(ShardId, Amendment), String> {
        let Place::Server(server) = words.place()? else {
            return Err("one server is needed, as in `replace S3`".into());
        };
        let shard = self.machines.shard_of(server);
        if !self.completed(shard).members.contains(&server) {
            return Err(format!("{server} is no member any more"));
        }
        Ok((shard, announcement(&self.machines, 1, BTreeSet::from([server]))))
    }

    /// Takes note of a parsed command.
    pub(super) fn follow(&mut self, shard: ShardId, amendment: &Amendment) -> Result<(), String> {
        let before = match amendment {
            Amendment::Cancel => self.roster.lineup(shard),
            Amendment::Announce { .. } => self.completed(shard),
        };
        let after = before.amended(amendment).ok_or("no earlier line has begun a change of this cluster")?;

        self.machines = with_machines(&self.machines, shard, &after.joining);
        self.roster.learn(&Lineups::of(shard, after));
        Ok(())
    }

    /// The lineup of a cluster once its last change is complete.
    fn completed(&self, shard: ShardId) -> Lineup {
        let steps = std::iter::successors(Some(self.roster.lineup(shard)), Lineup::advanced);
        steps.last().expect("it begins with the present one")
    }
}
