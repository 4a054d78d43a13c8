//! The newest records in a server's write-ahead log.

use super::blocks::summary;
use crate::base::types::NodeId;
use crate::set_file::Letters;
use crate::terminal::print::layout::{Grid, NONE, count, fold, stack};
use crate::wal::StoredRecord;

/// Explains the tables, which list the oldest record first.
pub(crate) const LEGEND: &str = "Each sync makes one group of records durable. A server writes `promise` in phase 1 \
    of Paxos, `accept` before it votes for a slot, and `learn` when it catches up. `prepare` and `outcome` are the \
    phases of two-phase commit, and a `fence` reads a vote during a recovery, or writes NO if there is none. The other contents set the shard's rules, \
    and keep the sessions of coordinators and the order of their rows.";

/// Formats a heading, and a row for each record.
pub(crate) fn table(server: NodeId, records: &[StoredRecord], letters: Letters) -> String {
    if records.is_empty() {
        return format!("{server}: its log has no records");
    }
    let mut table = Grid::new(["group", "record", "slot", "ballot", "content"]).right([0, 2]).wrapping();
    for StoredRecord { group, kind, slot, ballot, payload } in records {
        let [slot, ballot, content] = match kind.as_str() {
            "accept" | "learn" => [slot.to_string(), ballot.to_string(), summary(&payload.0, letters)],
            "promise" => [NONE.into(), ballot.to_string(), String::new()],
            "decided" => [slot.to_string(), NONE.into(), "all slots up to here are decided".into()],
            "history" => [slot.to_string(), NONE.into(), "the commits up to here, for `log`".into()],
            _ => [slot.to_string(), NONE.into(), String::new()],
        };
        table.add([group.to_string(), kind.clone(), slot, ballot, content]);
    }
    let heading =
        format!("{server}: the last {} of its write-ahead log", count(records.len() as u64, "record"));
    stack([fold(&heading), table.to_string()])
}
