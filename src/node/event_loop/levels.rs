//! Keeps the level of a cluster from rising while an operator tries a release.
//!
//! A server that *holds* a level reports it to its peers as the highest one that it supports, so a
//! leader of any release waits. The server still applies every level that its release knows.

use crate::base::codec::{Capabilities, kind};
use crate::base::config::rules::{HIGHEST_LEVEL, SERVING_LEVEL};
use crate::base::types::NodeId;
use crate::node::event_loop::Node;
use crate::node::event_loop::state::NodeState;
use crate::terminal::print::layout::joined;
use crate::transport::admin::command::AdminReport;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::wal::SharedDisk;

impl<D: SharedDisk> Node<D> {
    /// Tells the core and the peers up to which level this server lets its cluster rise.
    pub(super) fn announce_level(&mut self, state: &mut NodeState<D>) {
        // A server with a lower hold starts only if its shard has already risen beyond it.
        let level =
            state.wal.held_level().map_or(HIGHEST_LEVEL, |held| held.clamp(SERVING_LEVEL, HIGHEST_LEVEL));
        state.shard.allow_level(level);
        let capabilities = Capabilities::up_to_level(level);
        self.conns.capabilities = capabilities;
        for peer in &self.peers {
            if let Some(token) = self.conns.dialled(*peer) {
                self.conns.send(token, kind::CAPABILITIES, &capabilities);
            }
        }
    }

    /// Ends this server's hold on the level.
    pub(super) fn release_level(&mut self, state: &mut NodeState<D>) -> AdminReport {
        if let Err(e) = state.wal.set_held_level(None) {
            return AdminReport::Failed(format!("{}: {e}", self.me));
        }
        self.announce_level(state);
        AdminReport::Done
    }
}

/// Returns a finding if a hold keeps the server's cluster below the level of its release.
pub(super) fn finding<D: SharedDisk>(state: &NodeState<D>) -> Option<Finding> {
    describe(state.shard.bank().rules().level, state.wal.held_level(), &state.shard.level_blockers())
}

/// `blockers` are the peers that hold the cluster below the level at which it serves.
fn describe(level: u32, held: Option<u32>, blockers: &[NodeId]) -> Option<Finding> {
    if !blockers.is_empty() {
        let text = format!(
            "this release serves only from level {SERVING_LEVEL} on, and the cluster is held at level {level} by {}; \
             stop all servers, and start them with this release and `--hold-level {SERVING_LEVEL}`",
            joined(blockers)
        );
        return Some(Finding::new(FindingKind::LevelTooLow, text).unready());
    }

    let level = held?.max(level);
    let text = format!("level {level} is held; `bank raise-level` makes the upgrade final");
    (level < HIGHEST_LEVEL).then(|| Finding::new(FindingKind::LevelHeld, text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::admin::findings::Severity;

    #[test]
    fn a_hold_is_a_fault_only_if_it_keeps_the_shard_from_serving() {
        let blocked = describe(8, Some(9), &[NodeId(2), NodeId(3)]).expect("a finding");
        assert_eq!((blocked.severity, blocked.is_unready), (Severity::Fault, true));
        assert!(blocked.text.contains("held at level 8 by S2, S3"), "{}", blocked.text);

        let severity = |level, held| describe(level, held, &[]).map(|finding| finding.severity);
        assert_eq!([severity(9, Some(9)), severity(9, Some(7))], [Some(Severity::Note); 2]);
        assert_eq!([severity(9, None), severity(HIGHEST_LEVEL, Some(9))], [None; 2]);
    }
}
