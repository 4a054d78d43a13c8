//! Human-readable tables. All functions return text without a final newline.
//!
//! The text is the same on a terminal, in a pipe and in a file, apart from its colours.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{orphans, performance};
use crate::calls::statement::{End, Statement};
use crate::runner::report::{
    CoordinatorFailure, ElectionReport, Failover, MendedCuts, Notation, Performance, Resolved, RowOutcome,
    RowReport, Scope, ServerBalances, ServerRole, ServerRow, ServerState, SetReport, Takeover, UnansweredRow,
};
use crate::set_file::{Letters, SetCommand};
use crate::terminal::print::layout::{
    Grid, GridCell, NONE, SEPARATOR, Tone, cluster, cluster_title, count, duration, fold, joined, key_text,
    side_by_side, stack,
};

/// Selects whether a long list is shown abridged or in full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowLimit {
    /// If there are more than 60 rows, only the first and last 20, and the number of rows between
    /// them.
    Abridged,
    All,
}

const MAX_UNABRIDGED: usize = 60;
const AT_EACH_END: usize = 20;
/// A shorter wait is not worth a note.
const NOTICEABLE: Duration = Duration::from_millis(100);

/// Formats the complete report of a set without colours, as `save` writes it.
pub fn everything(report: &SetReport) -> String {
    let parts = [
        summary(report),
        results(report, RowLimit::All),
        resolved(&report.resolved, report.notation.letters),
        modified(report, RowLimit::All),
        performance::details(&report.performance, None),
    ];
    let parts: Vec<String> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    anstream::adapter::strip_str(&parts.join("\n\n")).to_string()
}

/// Formats the summary of a set, the outcomes of its rows, and the outcomes of earlier rows that
/// have since become known.
pub(crate) fn outcomes(report: &SetReport) -> String {
    let late = resolved(&report.resolved, report.notation.letters);
    stack([fold(&summary(report)), results(report, RowLimit::Abridged), late, order_note(report)])
}

/// Returns a line that names `--race` if the order of rows has cost most of a set's time, and
/// otherwise an empty string.
pub(crate) fn order_note(report: &SetReport) -> String {
    let Performance { held_up, span, paused, .. } = report.performance;
    match 2 * held_up > span + paused && held_up >= NOTICEABLE {
        true => format!(
            "Set {} mostly waited for rows that share accounts; --race gives up their order.",
            report.set.unwrap_or_default()
        ),
        false => String::new(),
    }
}

/// Summarizes a set in one line, such as `set 3: 4 committed, 1 aborted (insufficient-balance 1), 2
/// unknown, 12.0 ms`.
pub fn summary(report: &SetReport) -> String {
    let performance = &report.performance;
    let tone = if performance.committed > 0 { Tone::Good } else { Tone::Plain };
    let mut parts = vec![tone.paint(format!("{} committed", performance.committed))];
    let reasons = joined(performance.aborted.iter().map(|(why, count)| format!("{} {count}", why.name())));
    parts.push(match performance.aborted_total() {
        0 => "0 aborted".to_string(),
        total => Tone::Bad.paint(format!("{total} aborted ({reasons})")),
    });
    if performance.unknown > 0 {
        parts.push(Tone::Unsure.paint(format!("{} unknown", performance.unknown)));
    }
    let reads = report.results.iter().filter(|row| matches!(row.command, SetCommand::Balance(_))).count();
    if reads > 0 {
        parts.push(count(reads as u64, "read"));
    }
    let (of_this_set, earlier): (Vec<_>, Vec<_>) =
        report.resolved.iter().partition(|late| late.set == report.set);
    if !earlier.is_empty() {
        parts.push(format!("{} resolved from earlier sets", earlier.len()));
    }
    if !of_this_set.is_empty() {
        parts.push(format!("{} resolved later", of_this_set.len()));
    }
    parts.push(duration(performance.span));
    if !performance.paused.is_zero() {
        parts.push(format!("plus {} of pauses", duration(performance.paused)));
    }
    let failovers = &performance.failovers;
    if !failovers.is_empty() {
        let took = duration(failovers.iter().map(|failover| failover.took).sum());
        parts.push(format!("plus {took} for {}", count(failovers.len() as u64, "failover")));
    }
    format!("{}: {}", set_name(report.set), parts.join(", "))
}

/// Names the set with this number. Rows that were typed at the prompt have none.
fn set_name(number: Option<u64>) -> String {
    number.map_or("typed".into(), |number| format!("set {number}"))
}

/// Formats a table of the set's rows, which is abridged if `rows` allows it. A line for each new
/// leader and each coordinator failure follows.
pub fn results(report: &SetReport, rows: RowLimit) -> String {
    let Performance { failovers, coordinator_failures, .. } = &report.performance;
    let mut table = Grid::new(["n", "transaction", "scope", "outcome", "latency"]).right([0, 4]).wrapping();
    for part in abridge(&report.results, rows) {
        match part {
            AbridgedLine::Item(row) => {
                let what = row.command.written(report.notation.letters);
                let latency = row.latency_without_backoff().map_or(NONE.to_string(), duration);
                table.add([
                    row.n.into(),
                    what.into(),
                    scope(row.scope),
                    outcome(row.outcome),
                    latency.into(),
                ]);
                for (why, time) in waits(row, coordinator_failures) {
                    table.add(["", "", "", &why, &format!("+{}", duration(time))]);
                }
            }
            AbridgedLine::LeftOut(more) => table.add(["…".to_string(), format!("{more} more")]),
        }
    }
    let mut parts = vec![table.to_string()];
    parts.extend(report.takeovers.iter().map(takeover));
    let subject = |mended: &MendedCuts| format!("The partition of row {}", mended.n);
    parts.extend(report.performance.mended.iter().map(|cuts| mended(&subject(cuts), cuts)));
    parts.extend(failovers.iter().map(failover));
    parts.extend(report.performance.unanswered.iter().map(unanswered));
    parts.extend(coordinator_failures.iter().map(|failure| orphans::in_set(failure, report.set)));
    stack(parts)
}

/// Says that the partition which `subject` names has mended the cuts of an earlier one.
pub(crate) fn mended(subject: &str, cuts: &MendedCuts) -> String {
    let clusters = orphans::clusters(&cuts.clusters);
    fold(&format!(
        "{subject} replaces the earlier one, so it mends the links in {clusters}. To keep several clusters \
         split, name all their groups in one partition."
    ))
}

fn unanswered(UnansweredRow { n, old_leader, slot }: &UnansweredRow) -> String {
    let what = match slot {
        Some(slot) => format!("It accepted the transfer, but could not decide it; see `slot {slot}`."),
        None => "It could not serve it, because no majority confirmed that it leads.".into(),
    };
    fold(&format!("Row {n} went to the old leader {old_leader}, which is cut off. {what}"))
}

fn takeover(Takeover { shard, from, to, obstacle }: &Takeover) -> String {
    let name = cluster(*shard);
    match obstacle {
        None => format!("The contact server {to} took over {name} from {from} before the set began."),
        Some(why) => Tone::Unsure
            .paint(fold(&format!("{from} leads {name} instead of the contact server {to}: {why}."))),
    }
}

/// Returns the delays of a row that are not part of its latency, each with its reason.
fn waits(row: &RowReport, failures: &[CoordinatorFailure]) -> impl Iterator<Item = (String, Duration)> {
    let failure = failures.iter().find(|failure| failure.waiting.binary_search(&row.n).is_ok());
    let locks = failure.map(|failure| ("waiting for locks".to_string(), failure.waited));
    let attempts = row.retries.count + 1;
    locks
        .into_iter()
        .chain((attempts > 1).then(|| (format!("{attempts} attempts; pauses"), row.retries.paused())))
}

/// Describes a failover: which server became the leader, and how long that took.
pub(crate) fn failover(failover: &Failover) -> String {
    let name = cluster(failover.shard);
    let to = failover.to;
    let took = duration(failover.took);
    let fate = if failover.was_cut_off { "was cut off" } else { "failed" };
    let cause =
        failover.from.map_or("it got its majority back".into(), |from| format!("the leader {from} {fate}"));
    format!("Failover in {name}: {cause}, and {to} was elected {took} later.")
}

fn outcome(outcome: RowOutcome) -> GridCell {
    let tone = match outcome {
        RowOutcome::Committed => Tone::Good,
        RowOutcome::Aborted(_) | RowOutcome::Refused(_) => Tone::Bad,
        RowOutcome::Unknown => Tone::Unsure,
        RowOutcome::Balance(_) | RowOutcome::Done => Tone::Plain,
    };
    GridCell::new(outcome, tone)
}

/// Formats the late outcomes of transfers that were first reported as unknown, or returns an empty
/// string if there are none.
pub(crate) fn resolved(all: &[Resolved], letters: Letters) -> String {
    if all.is_empty() {
        return String::new();
    }
    let mut table = Grid::new(["set", "n", "transaction", "scope", "outcome"]).right([0, 1]).wrapping();
    for late in all {
        let what = match &late.command {
            SetCommand::FailCoordinator(_, transfers) => letters.written(transfers),
            row => row.written(letters),
        };
        let set = late.set.map_or("typed".into(), GridCell::from);
        table.add([set, late.n.into(), what.into(), scope(late.scope), outcome(late.outcome)]);
    }
    let note = match all.iter().any(|late| late.is_of_earlier_bank) {
        true => {
            "Before the previous bank ended, its links were mended and its servers came back. Its transfers \
                 have moved no money in this bank."
        }
        false => "",
    };
    stack([format!("Unknown before, known now:\n{table}"), fold(note)])
}

/// Formats the balances of the accounts in the set's transfers and in those that it has resolved,
/// whether they have changed or not.
pub fn modified(report: &SetReport, rows: RowLimit) -> String {
    if report.modified.is_empty() {
        let has_transfers = report.results.iter().any(|row| row.command.is_write());
        let why = if has_transfers { "No transfer names an account of this bank." } else { "No transfers." };
        return why.to_string();
    }
    balances(&report.modified, &report.performance.servers, rows, report.notation)
}

/// Formats the balances on each server, with the clusters side by side. `servers` must have a row
/// for each server in `balances`.
pub fn balances(
    balances: &ServerBalances,
    servers: &[ServerRow],
    rows: RowLimit,
    Notation { letters, has_node_lines }: Notation,
) -> String {
    let mut tables = Vec::new();
    let mut states = Vec::new();
    for cluster in servers.chunk_by(|one, other| one.shard == other.shard) {
        let accounts: Vec<_> =
            balances.iter().filter(|(_, on)| on.contains_key(&cluster[0].server)).collect();
        if accounts.is_empty() {
            continue;
        }
        let names = cluster.iter().map(|row| GridCell::new(row.server, row.tone()));
        let mut table =
            Grid::new([GridCell::from("account")].into_iter().chain(names)).right(0..=cluster.len()).bare();
        for part in abridge(&accounts, rows) {
            match part {
                AbridgedLine::Item((account, on)) => {
                    let cells = cluster.iter().map(|row| balance_cell(row.up, on[&row.server]));
                    table.add([letters.account(**account).into()].into_iter().chain(cells));
                }
                AbridgedLine::LeftOut(more) => table.add([format!("… {more}")]),
            }
        }
        tables.push(format!("{}\n{table}", cluster_title(cluster[0].shard)));
        states.extend(cluster.iter().map(|row| row.up));
    }
    let lines = if has_node_lines { node_lines(balances, rows, letters) } else { String::new() };
    stack([side_by_side(&tables, SEPARATOR), legend(&states), lines])
}

/// Formats the balances of each account as `n4 : 8, n5 : 8, n6 : 10`. With several accounts, each
/// line begins with its account.
fn node_lines(balances: &ServerBalances, rows: RowLimit, letters: Letters) -> String {
    let accounts = Vec::from_iter(balances);
    stack(abridge(&accounts, rows).map(|part| match part {
        AbridgedLine::Item((account, on)) => {
            let shown = |balance: &Option<u64>| balance.map_or(NONE.to_string(), |units| units.to_string());
            let line =
                joined(on.iter().map(|(server, balance)| format!("n{} : {}", server.0, shown(balance))));
            if accounts.len() == 1 { line } else { format!("account {}: {line}", letters.account(**account)) }
        }
        AbridgedLine::LeftOut(more) => format!("… {more} more"),
    }))
}

/// Formats a table of the most recent transfers of an account.
pub(crate) fn statement(statement: &Statement, letters: Letters) -> String {
    let mut table = Grid::new(["amount", "account", "balance", "key or id"]).right(0..3);
    for movement in &statement.movements {
        let key = movement.key.as_ref().map(|key| key_text(key));
        let amount = format!("{:+}", movement.amount);
        let other = letters.account(movement.other);
        let name = key.unwrap_or_else(|| movement.id.to_string());
        table.add([amount, other, movement.balance.to_string(), name]);
    }
    let older = match statement.end {
        End::Complete if statement.movements.is_empty() => "no transfers",
        End::Complete => return table.to_string(),
        End::LogEnds => "older transfers are not in the log any more",
        End::TimeUp => "older transfers could not be read in time; ask again",
        End::Unreadable => "the server cannot read its log; its messages say why",
    };
    if statement.movements.is_empty() { older.into() } else { format!("{table}\n{older}") }
}

/// Formats a table of the elections so far.
pub fn views(elections: &[ElectionReport]) -> String {
    if elections.is_empty() {
        return "No elections so far.".to_string();
    }
    let banks = elections.chunk_by(|one, other| one.reshards == other.reshards);
    Vec::from_iter(banks.map(views_of_bank))
        .join("\nA reshard restarted all servers, and their ballots began anew:\n")
}

fn views_of_bank(elections: &[ElectionReport]) -> String {
    let mut table =
        Grid::new(["at", "cluster", "shard", "leader", "ballot", "open slots found"]).right([0, 5]);
    for election in elections {
        table.add([
            format!("{:.3} s", election.at.as_secs_f64()),
            cluster(election.shard),
            election.shard.to_string(),
            election.server.to_string(),
            election.ballot.to_string(),
            election.phase1_slots.to_string(),
        ]);
    }
    table.to_string()
}

impl ServerRow {
    /// The style of this server's row: bold for a leader, and dim for a server that is down.
    pub(crate) fn tone(&self) -> Tone {
        match (self.up, self.role) {
            (ServerState::Live, ServerRole::Leader) => Tone::Leader,
            (ServerState::Live, _) => Tone::Plain,
            _ => Tone::Down,
        }
    }
}

/// A line of a list that may be abridged.
pub(super) enum AbridgedLine<'a, T> {
    Item(&'a T),
    /// A placeholder, with the number of omitted items.
    LeftOut(usize),
}

/// Returns all items, or only those at both ends if `rows` allows abridging and there are too many.
pub(super) fn abridge<T>(items: &[T], rows: RowLimit) -> impl Iterator<Item = AbridgedLine<'_, T>> {
    let shows_all = rows == RowLimit::All || items.len() <= MAX_UNABRIDGED;
    let (first, rest) = items.split_at(if shows_all { items.len() } else { AT_EACH_END });
    let (middle, last) = rest.split_at(rest.len().saturating_sub(AT_EACH_END));
    let left_out = (!middle.is_empty()).then_some(AbridgedLine::LeftOut(middle.len()));
    first.iter().map(AbridgedLine::Item).chain(left_out).chain(last.iter().map(AbridgedLine::Item))
}

fn balance_cell(state: ServerState, balance: Option<u64>) -> GridCell {
    match (balance, state) {
        (None, _) => GridCell::new(NONE, Tone::Down),
        (Some(balance), _) if state.is_stale() => GridCell::new(format_args!("{balance}*"), Tone::Down),
        (Some(balance), _) => balance.to_string().into(),
    }
}

/// Explains the symbols that [`balance_cell`] uses for the server states in `states`.
fn legend(states: &[ServerState]) -> String {
    let crashed = states.contains(&ServerState::Crashed).then(|| format!("{NONE} crashed"));
    Vec::from_iter(stale_note(states.iter().copied()).into_iter().chain(crashed)).join("; ")
}

/// Explains the `*` behind the servers with stale states, if there are any.
pub(super) fn stale_note(states: impl Iterator<Item = ServerState>) -> Option<String> {
    let names = BTreeSet::from_iter(states.filter(|state| state.is_stale()).map(|state| state.to_string()));
    (!names.is_empty()).then(|| format!("* {}: what the server last had", Vec::from_iter(names).join(" or ")))
}

fn scope(scope: Option<Scope>) -> GridCell {
    scope.map_or(NONE, Scope::name).into()
}
