//! One slot of the log on each server: its stage in Paxos, and its contents.

use super::blocks::summary;
use super::tables::stale_note;
use crate::base::types::{NodeId, ShardId, Slot};
use crate::runner::report::ServerState;
use crate::set_file::Letters;
use crate::shard::history::committed_log::SlotState;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{Grid, NONE, cluster, fold, stack};

const LEGEND: &str = "A server accepts a proposal, learns that a majority has decided it, and then applies it to \
    its balances. Each cluster has a log of its own. `open` begins a client's session, and `mark` says that its earlier \
    transactions are finished.";

/// The slot on one server, or the reason why it cannot be read.
pub(crate) struct SlotCopy {
    pub server: NodeId,
    pub shard: ShardId,
    pub state: ServerState,
    pub slot: Result<SlotState, CommandError>,
}

/// Formats a table with a row for each server.
pub(crate) fn table(slot: Slot, copies: &[SlotCopy], letters: Letters) -> String {
    let mut table = Grid::new(["server", &format!("slot {slot}"), "ballot", "content"]).wrapping();
    let mut above = None;
    for copy in copies {
        let symbol = if copy.state.is_stale() { "*" } else { "" };
        let (stage, ballot, content) = match &copy.slot {
            Err(_) if copy.state == ServerState::Crashed => ("crashed", NONE.into(), String::new()),
            Err(why) => ("unknown", NONE.into(), why.to_string()),
            Ok(state @ SlotState { entry: Some((ballot, value)), .. }) => {
                let content = match above {
                    Some((shard, other, server)) if (shard, other) == (copy.shard, value) => {
                        format!("as on {server}")
                    }
                    _ => {
                        above = Some((copy.shard, value, copy.server));
                        summary(&value.0, letters)
                    }
                };
                (stage(state), ballot.leader().map_or(NONE.into(), |_| ballot.to_string()), content)
            }
            Ok(state) => {
                (stage(state), NONE.into(), if state.is_applied { "in a snapshot" } else { "" }.into())
            }
        };
        table.add([
            format!("{}{symbol} in {}", copy.server, cluster(copy.shard)),
            stage.into(),
            ballot,
            content,
        ]);
    }
    let note = stale_note(copies.iter().map(|copy| copy.state));
    stack([table.to_string(), fold(LEGEND), note.unwrap_or_default()])
}

fn stage(state: &SlotState) -> &'static str {
    match state {
        SlotState { is_applied: true, .. } => "applied",
        SlotState { is_decided: true, .. } => "decided",
        SlotState { entry: Some(_), .. } => "accepted",
        _ => "empty",
    }
}
