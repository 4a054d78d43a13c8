//! Formats the committed transactions in the servers' logs, for one server or for many side by
//! side.
//!
//! The servers of a cluster have the same log, except that some may lag. So a cluster's log is
//! shown once, after it has been compared with each server's log.

use std::collections::BTreeMap;

use super::log_rows::{ABORT, LogLocation, LogRow, named_transfer_text, rows_of};
use super::tables::{AbridgedLine, RowLimit, abridge, stale_note};
use crate::base::types::{NodeId, ShardId, Slot, TxnId};
use crate::node::health::list;
use crate::runner::report::{CommittedLog, Scope, ServerState};
use crate::set_file::Letters;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{
    Grid, SEPARATOR, Tone, cluster_title, count, fold, joined, key_text, side_by_side, stack,
};

/// Marks a transfer across shards.
const ACROSS: &str = "↔";

/// The log of one server, or the reason why it cannot be read.
pub struct ReplicaLog {
    pub server: NodeId,
    pub state: ServerState,
    pub log: Result<CommittedLog, CommandError>,
}

/// The logs of some servers of one cluster.
pub struct ClusterLog {
    shard: ShardId,
    /// The rows that any of the servers has, in log order.
    lines: Vec<LogRow>,
    /// One line per server that says how much of `lines` the server has.
    coverage: Vec<String>,
    /// Footnotes that explain the symbols in `coverage`, and why servers are missing rows.
    notes: Vec<String>,
}

impl ClusterLog {
    pub fn new(shard: ShardId, replicas: &[ReplicaLog], letters: Letters) -> ClusterLog {
        let rows =
            |replica: &ReplicaLog| replica.log.as_ref().map_or(Vec::new(), |log| rows_of(log, letters));
        let each: Vec<Vec<LogRow>> = replicas.iter().map(rows).collect();
        let mut merged: BTreeMap<LogLocation, &[LogRow]> = BTreeMap::new();
        for rows in each.iter().flat_map(|rows| by_location(rows)) {
            // A server that is missing the start of the log knows fewer phases, so the longer
            // version wins.
            let known = merged.entry(rows[0].location).or_insert(rows);
            if rows.len() > known.len() && commits(rows).eq(commits(known)) {
                *known = rows;
            }
        }
        let lines: Vec<LogRow> = merged.values().copied().flatten().cloned().collect();
        let describe = |(ReplicaLog { server, state, log }, server_rows): (&ReplicaLog, &Vec<LogRow>)| match (
            log, state,
        ) {
            (Ok(log), _) if let Some(location) = first_difference(log, server_rows, &merged) => Tone::Bad
                .paint(match location {
                    LogLocation::Slot(slot) => format!("{server} differs at slot {slot}"),
                    LogLocation::Journal(_) => format!("{server} differs in its journal"),
                }),
            (Ok(_), ServerState::Live) => format!("{server} has {}", describe_coverage(server_rows, &lines)),
            (Ok(_), _) => {
                Tone::Down.paint(format_args!("{server}* has {}", describe_coverage(server_rows, &lines)))
            }
            (Err(_), ServerState::Crashed) => Tone::Down.paint(format_args!("{server} has crashed")),
            (Err(_), _) => Tone::Unsure.paint(format_args!("{server} cannot tell")),
        };
        let coverage = replicas.iter().zip(&each).map(describe).collect();
        ClusterLog { shard, lines, coverage, notes: notes(replicas) }
    }

    /// Returns the heading, and a line for each transfer.
    fn listing(&self, rows: RowLimit) -> Vec<String> {
        let [slots, journal] = sections(&self.lines);
        let width = slots.last().map_or(0, |line| slot_of(line).len()).max("slot".len());
        // Only the unabridged log has a column for ballots.
        let ballot_width = match rows {
            RowLimit::All => {
                let ballots = slots.iter().filter_map(|line| line.ballot);
                ballots.map(|ballot| ballot.to_string().len().max("ballot".len())).max()
            }
            RowLimit::Abridged => None,
        };
        let column = |text: &str| ballot_width.map_or(String::new(), |width| format!("{text:width$} "));
        let heading = format!("{:>width$} {}transfer", "slot", column("ballot"));
        let mut listing = vec![cluster_title(self.shard), heading];
        let mut before = None;
        let mut text = |part| match part {
            AbridgedLine::<LogRow>::Item(line) => {
                let continues = before.replace(line).is_some_and(|before| line.continues(before));
                let slot = if continues { "and".to_string() } else { slot_of(line) };
                let symbol = if line.scope == Scope::CrossShard { ACROSS } else { "" };
                let ballot = column(&if continues { String::new() } else { ballot_of(line) });
                format!("{slot:>width$} {ballot}{} {symbol} {}", line.transfer, line.phase)
                    .trim_end()
                    .to_string()
            }
            AbridgedLine::LeftOut(more) => format!("{:>width$} {more} more", "…"),
        };
        listing.extend(abridge(slots, rows).map(&mut text));
        if !journal.is_empty() {
            listing.push("journal of named accounts".into());
        }
        listing.extend(abridge(journal, rows).map(text));
        listing
    }
}

/// Splits `rows` into those from the log and those from the journal.
fn sections(rows: &[LogRow]) -> [&[LogRow]; 2] {
    rows.split_at(rows.partition_point(|row| row.location < LogLocation::Journal(0))).into()
}

fn slot_of(row: &LogRow) -> String {
    match row.location {
        LogLocation::Slot(slot) => slot.to_string(),
        LogLocation::Journal(_) => String::new(),
    }
}

fn ballot_of(row: &LogRow) -> String {
    row.ballot.map_or(String::new(), |ballot| ballot.to_string())
}

/// Returns the footnotes that explain the symbols in the logs of `replicas`, and why some of them
/// are missing lines.
fn notes(replicas: &[ReplicaLog]) -> Vec<String> {
    let mut gaps: BTreeMap<(Slot, Slot), Vec<NodeId>> = BTreeMap::new();
    let mut notes = Vec::new();
    for ReplicaLog { server, state, log } in replicas {
        match log {
            Ok(log) => {
                for gap in &log.gaps {
                    gaps.entry(*gap).or_default().push(*server);
                }
                notes.extend(omission(*server, log));
            }
            Err(why) if *state != ServerState::Crashed => notes.push(why.to_string()),
            Err(_) => {}
        }
    }
    for ((from, to), servers) in gaps {
        notes.push(format!("Slots {from} to {to} are not in the log of {} any more.", list(&servers)));
    }
    notes.extend(stale_note(replicas.iter().map(|replica| replica.state)));
    notes
}

/// Returns a note on what the server's list of transactions leaves out, if anything.
fn omission(server: NodeId, log: &CommittedLog) -> Option<String> {
    if log.has_journal_gap {
        Some(format!("The journal of {server} has missing or damaged events, and is listed from there on."))
    } else {
        (log.journal_start > 0)
            .then(|| "Older payments of named accounts are left out; `xrange journal - +` has all.".into())
    }
}

fn by_location(rows: &[LogRow]) -> impl Iterator<Item = &[LogRow]> {
    rows.chunk_by(|one, other| one.location == other.location)
}

/// Returns the committed transfers among `rows`, reduced to the fields that are equal on all
/// servers.
fn commits(rows: &[LogRow]) -> impl DoubleEndedIterator<Item = (LogLocation, Option<TxnId>, &str)> {
    rows.iter().filter(|row| row.is_committed).map(|row| (row.location, row.id, row.transfer.as_str()))
}

/// Returns the first location that `log` covers and at which its `rows` have different commits than
/// the merged rows in `all` (P1).
fn first_difference(
    log: &CommittedLog,
    rows: &[LogRow],
    all: &BTreeMap<LogLocation, &[LogRow]>,
) -> Option<LogLocation> {
    let server_rows: BTreeMap<LogLocation, &[LogRow]> =
        by_location(rows).map(|rows| (rows[0].location, rows)).collect();
    let is_covered = |location: &LogLocation| match location {
        LogLocation::Slot(slot) => {
            log.lines.last().is_some_and(|last| *slot <= last.slot)
                && !log.gaps.iter().any(|(from, to)| (from..=to).contains(&slot))
        }
        LogLocation::Journal(position) => {
            log.payments.last().is_some_and(|last| (log.journal_start..=last.position).contains(position))
        }
    };
    let differs = |location: &LogLocation| {
        commits(server_rows.get(location).copied().unwrap_or_default()).ne(commits(all[location]))
    };
    all.keys().copied().filter(is_covered).find(differs)
}

/// Describes which of the entries in `all` are among `server_rows`, such as `the first 5`.
fn describe_coverage(server_rows: &[LogRow], all: &[LogRow]) -> String {
    // Phases are not compared: a server that is missing the prepare of a commit does not show that
    // commit as a phase.
    let is_same = |(one, other): (&LogRow, &LogRow)| {
        one.location == other.location
            && one.id == other.id
            && one.is_committed == other.is_committed
            && one.transfer == other.transfer
    };
    let is_prefix = |(server_rows, all): (&[LogRow], &[LogRow])| {
        server_rows.len() <= all.len() && server_rows.iter().zip(all).all(is_same)
    };
    match entries(server_rows).count() {
        0 => "none".into(),
        n if server_rows.len() == all.len() => format!("all {n}"),
        n if sections(server_rows).into_iter().zip(sections(all)).all(is_prefix) => format!("the first {n}"),
        n if server_rows.iter().rev().zip(all.iter().rev()).all(is_same) => format!("the last {n}"),
        n => format!("{n} of {}", entries(all).count()),
    }
}

/// Groups `rows` into entries, one per commit or phase. A transaction with several transfers has
/// several rows in one entry.
fn entries(rows: &[LogRow]) -> impl Iterator<Item = &[LogRow]> {
    rows.chunk_by(|one, next| next.continues(one))
}

fn count_committed(rows: &[LogRow]) -> u64 {
    entries(rows).filter(|rows| rows[0].is_committed).count() as u64
}

/// Formats the logs of clusters side by side, each followed by one line per server.
pub fn many(clusters: &[ClusterLog], rows: RowLimit) -> String {
    let listings: Vec<Vec<String>> = clusters.iter().map(|cluster| cluster.listing(rows)).collect();
    let height = listings.iter().map(Vec::len).max().unwrap_or(0);
    let column = |(mut lines, cluster): (Vec<String>, &ClusterLog)| {
        lines.resize(height + 1, String::new());
        [lines, cluster.coverage.clone()].concat().join("\n")
    };
    let columns: Vec<String> = listings.into_iter().zip(clusters).map(column).collect();
    let mut notes = vec![format!(
        "A transfer is (from, to, amount). {ACROSS} marks one across shards: both logs have it."
    )];
    for note in clusters.iter().flat_map(|cluster| &cluster.notes) {
        if !notes.contains(note) {
            notes.push(note.clone());
        }
    }
    if clusters.iter().flat_map(|cluster| &cluster.lines).any(|line| line.phase == ABORT) {
        notes.push("Each attempt has its own phases. One that meets a lock or a used key aborts.".into());
    }
    let has_ballots = clusters.iter().flat_map(|cluster| &cluster.lines).any(|line| line.ballot.is_some());
    if has_ballots && rows == RowLimit::All {
        notes.push(
            "A ballot is a round of Paxos and its leader. `slot N` compares those of the servers.".into(),
        );
    }
    let mut shown =
        clusters.iter().flat_map(|cluster| sections(&cluster.lines)).flat_map(|lines| abridge(lines, rows));
    if shown.any(|part| matches!(part, AbridgedLine::LeftOut(_))) {
        notes.push("`log --all` lists every transfer.".into());
    }
    // A cluster that wraps onto a row of its own needs no padding, so consecutive empty lines are
    // merged.
    let table = side_by_side(&columns, SEPARATOR);
    let mut lines: Vec<&str> = table.lines().collect();
    lines.dedup_by(|line, above| line.is_empty() && above.is_empty());
    stack([lines.join("\n"), fold(&notes.join("\n"))])
}

/// Formats one server's committed transactions in log order.
pub fn one(server: NodeId, log: &CommittedLog, letters: Letters) -> String {
    let rows = rows_of(log, letters);
    let mut parts =
        vec![format!("{server}: {} in log order", count(count_committed(&rows), "committed transaction"))];
    parts.extend(
        log.gaps.iter().map(|(from, to)| format!("slots {from} to {to} are not in its log any more")),
    );
    let has_ballots = rows.iter().any(|row| row.ballot.is_some());
    let has_phases = rows.iter().any(|row| !row.phase.is_empty());
    let is_shown = [true, has_ballots, true, true, true, has_phases, !log.keys.is_empty()];
    let shown = |cells: [String; 7]| {
        cells.into_iter().zip(is_shown).filter_map(|(cell, is_shown)| is_shown.then_some(cell))
    };
    let header = ["slot", "ballot", "id", "transaction", "scope", "phase", "key"].map(String::from);
    let mut table = Grid::new(shown(header)).right([0]).wrapping();
    for row in &rows {
        let Some(id) = row.id else { break };
        let key = log.keys.get(&id).map_or_else(String::new, |key| key_text(key));
        table.add(shown([
            slot_of(row),
            ballot_of(row),
            id.to_string(),
            row.transfer.clone(),
            row.scope.to_string(),
            row.phase.into(),
            key,
        ]));
    }
    if rows.first().is_some_and(|row| row.id.is_some()) {
        parts.push(table.to_string());
    }
    if !log.payments.is_empty() {
        let mut table = Grid::new(["journal of named accounts", "key"]).wrapping();
        for payment in &log.payments {
            table.add([
                joined(payment.transfers.iter().map(named_transfer_text)),
                key_text(payment.key.as_bytes()),
            ]);
        }
        parts.push(table.to_string());
    }
    parts.extend(omission(server, log));
    stack(parts)
}
