//! The committed transactions in the servers' logs: those of one server, or of many side by side.
//!
//! The servers of a cluster have the same log, apart from their delays. So a cluster's log is shown
//! once, after it has been compared with that of each server.

use std::collections::BTreeMap;

use super::layout::{Entry, Grid, RULE, Tone, cluster_title, count, fold, key_text, side_by_side, stack};
use super::tables::{Rows, Shown, abridge};
use super::{Log, LogLine, Scope, ServerState};
use crate::commands::exit::CommandError;
use crate::server::health::list;
use crate::types::{NodeId, ShardId, Slot};

/// Marks a transfer across shards.
const ACROSS: &str = "↔";

/// The log of one server, or the reason why it cannot be read.
pub struct Replica {
    pub server: NodeId,
    pub state: ServerState,
    pub log: Result<Log, CommandError>,
}

/// The logs of some servers of one cluster.
pub struct ClusterLog {
    shard: ShardId,
    /// The lines that any of the servers has, in log order.
    lines: Vec<LogLine>,
    /// A line for each server, which says how much of this it has.
    shares: Vec<String>,
    /// Why servers lack lines.
    notes: Vec<String>,
}

impl ClusterLog {
    pub fn new(shard: ShardId, replicas: &[Replica]) -> ClusterLog {
        let mut slots: BTreeMap<Slot, &[LogLine]> = BTreeMap::new();
        let mut gaps: BTreeMap<(Slot, Slot), Vec<NodeId>> = BTreeMap::new();
        let mut notes = Vec::new();
        for Replica { server, state, log } in replicas {
            match log {
                Ok(log) => {
                    by_slot(log).for_each(|lines| _ = slots.entry(lines[0].slot).or_insert(lines));
                    log.gaps.iter().for_each(|gap| gaps.entry(*gap).or_default().push(*server));
                }
                Err(why) if *state != ServerState::Crashed => notes.push(why.to_string()),
                Err(_) => {}
            }
        }
        for ((from, to), servers) in gaps {
            notes.push(format!("Slots {from} to {to} are not in the log of {} any more.", list(&servers)));
        }
        let lines = slots.values().copied().flatten().copied().collect::<Vec<_>>();
        let share = |Replica { server, state, log }: &Replica| match (log, state) {
            (Ok(log), _) if let Some(slot) = difference(log, &slots) => {
                Tone::Bad.paint(format_args!("{server} differs at slot {slot}"))
            }
            (Ok(log), ServerState::Live) => format!("{server} has {}", part(&log.lines, &lines)),
            (Ok(log), _) => Tone::Down.paint(format_args!("{server}* has {}", part(&log.lines, &lines))),
            (Err(_), ServerState::Crashed) => Tone::Down.paint(format_args!("{server} has crashed")),
            (Err(_), _) => Tone::Unsure.paint(format_args!("{server} cannot tell")),
        };
        let shares = replicas.iter().map(share).collect();
        let failed = replicas.iter().filter(|replica| replica.state == ServerState::Failed);
        notes.extend(failed.map(|_| "* failed: what the server last had".to_string()).next());
        ClusterLog { shard, lines, shares, notes }
    }

    /// The heading, and a line for each transfer.
    fn listing(&self, rows: Rows) -> Vec<String> {
        let width = self.lines.last().map_or(0, |line| line.slot.to_string().len()).max("slot".len());
        let mut listing = vec![cluster_title(self.shard), format!("{:>width$} transfer", "slot")];
        let mut before = None;
        listing.extend(abridge(&self.lines, rows).map(|part| match part {
            Shown::Item(line) => {
                let continues = before.replace(line.id) == Some(line.id);
                let slot = if continues { "and".to_string() } else { line.slot.to_string() };
                let mark = if line.scope == Scope::CrossShard { ACROSS } else { "" };
                format!("{slot:>width$} {} {mark}", line.transfer).trim_end().to_string()
            }
            Shown::LeftOut(more) => format!("{:>width$} {more} more", "…"),
        }));
        listing
    }
}

fn by_slot(log: &Log) -> impl Iterator<Item = &[LogLine]> {
    log.lines.chunk_by(|one, other| one.slot == other.slot)
}

/// The first slot that a log covers, and in which it has other transactions than `all` (P1).
fn difference(log: &Log, all: &BTreeMap<Slot, &[LogLine]>) -> Option<Slot> {
    let own: BTreeMap<Slot, &[LogLine]> = by_slot(log).map(|lines| (lines[0].slot, lines)).collect();
    let is_covered = |slot: &Slot| !log.gaps.iter().any(|(from, to)| (from..=to).contains(&slot));
    let mut covered = all.range(..=log.lines.last()?.slot).filter(|(slot, _)| is_covered(slot));
    covered.find(|(slot, lines)| own.get(slot) != Some(lines)).map(|(slot, _)| *slot)
}

/// Describes which of `all` transactions a log has, such as `the first 5`.
fn part(own: &[LogLine], all: &[LogLine]) -> String {
    match transactions(own) {
        0 => "none".into(),
        n if own.len() == all.len() => format!("all {n}"),
        n if all.starts_with(own) => format!("the first {n}"),
        n if all.ends_with(own) => format!("the last {n}"),
        n => format!("{n} of {}", transactions(all)),
    }
}

/// A transaction of several transfers has several lines, and counts once.
fn transactions(lines: &[LogLine]) -> u64 {
    lines.chunk_by(|one, other| one.id == other.id).count() as u64
}

/// The logs of clusters side by side, each above a line for each of its servers.
pub fn many(clusters: &[ClusterLog], rows: Rows) -> String {
    let listings: Vec<Vec<String>> = clusters.iter().map(|cluster| cluster.listing(rows)).collect();
    let height = listings.iter().map(Vec::len).max().unwrap_or(0);
    let column = |(mut lines, cluster): (Vec<String>, &ClusterLog)| {
        lines.resize(height + 1, String::new());
        [lines, cluster.shares.clone()].concat().join("\n")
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
    let mut shown = clusters.iter().flat_map(|cluster| abridge(&cluster.lines, rows));
    if shown.any(|part| matches!(part, Shown::LeftOut(_))) {
        notes.push("`log --all` lists every transfer.".into());
    }
    stack([side_by_side(&columns, RULE), fold(&notes.join("\n"))])
}

/// A server's committed transactions in log order.
pub fn one(server: NodeId, log: &Log) -> String {
    let Log { lines, gaps, keys } = log;
    let mut title = format!("{server}: {} in log order", count(transactions(lines), "committed transaction"));
    for (from, to) in gaps {
        title += &format!("\nslots {from} to {to} are not in its log any more");
    }
    if lines.is_empty() {
        return title;
    }
    let columns = if keys.is_empty() { 4 } else { 5 };
    let header = ["slot", "id", "transaction", "scope", "key"];
    let mut table = Grid::new(header.into_iter().take(columns)).right([0]).wrapping();
    for line in lines {
        let key = keys.get(&line.id).map_or_else(String::new, |key| key_text(key));
        let cells: [Entry; 5] =
            [line.slot.into(), line.id.into(), line.transfer.into(), line.scope.into(), key.into()];
        table.add(cells.into_iter().take(columns));
    }
    format!("{title}\n{table}")
}
