//! `bank status`: an overview of all servers of a bank.

use std::path::Path;
use std::time::Duration;

use crossbeam::channel::Receiver;
use serde_json::{Value, json};

use crate::base::clock::wall_time;
use crate::base::types::{NodeId, Slot};
use crate::base::vec_map::VecMap;
use crate::node::health::lag_of;
use crate::node::health::poll::{StatusResult, learn_and_look, poll_while_settling};
use crate::node::health::text::BankHealth;
use crate::node::http;
use crate::operate::configuration::{self, advise_start};
use crate::terminal::exit::{CommandError, Exit, after_output, deliver};
use crate::terminal::print::layout::{Grid, GridCell, NONE, Tone, duration, fold, joined, whole_seconds};
use crate::terminal::{print, signals};
use crate::transport::admin::connection::AskError;
use crate::transport::admin::status::Seat;
use crate::transport::admin::status::{ServerRole, Status};
use crate::transport::connections::Context;

/// The interval between two overviews of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// A followed backup that is older causes a warning, like the alert `BankFollowedBackupOld`.
const MAX_FOLLOWED_AGE: Duration = Duration::from_secs(60);

/// The output format of `bank status`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StatusFormat {
    Text,
    Json,
    /// Text that is refreshed until Ctrl-C.
    Watch,
}

/// Queries all servers and prints their status. The exit code is 1 unless the bank is healthy.
pub fn status(path: &Path, format: StatusFormat) -> Result<Exit, CommandError> {
    let context = &mut configuration::load(path)?.context;
    if format == StatusFormat::Watch {
        return Ok(watch(context, path, &signals::interrupt()?));
    }
    let (statuses, health) = poll_while_settling(|| learn_and_look(context));
    let text = match format {
        StatusFormat::Json => format!("{:#}", to_json(&statuses, &health, context)),
        _ => to_text(&statuses, &health, context, path),
    };
    Ok(deliver(text, exit_code(&health)))
}

fn exit_code(health: &BankHealth) -> Exit {
    if health.is_well() { Exit::Success } else { Exit::Failure }
}

/// Prints an overview every second. The exit code is that of the last one.
fn watch(context: &mut Context, path: &Path, interrupt: &Receiver<()>) -> Exit {
    loop {
        let (statuses, health) = learn_and_look(context);
        // Clears the terminal, so that the new overview replaces the old one.
        let clear = if print::out_is_terminal() { print::CLEAR } else { "" };
        let written = print::line(format_args!("{clear}{}", to_text(&statuses, &health, context, path)));
        if written.is_err() || interrupt.recv_timeout(WATCH_INTERVAL).is_ok() {
            return after_output(written, exit_code(&health));
        }
    }
}

/// Formats the health verdict, the state of each cluster, and the state of each server.
fn to_text(
    statuses: &VecMap<NodeId, StatusResult>,
    health: &BankHealth,
    context: &Context,
    path: &Path,
) -> String {
    if statuses.values().all(|status| matches!(status, Err(AskError::Unreachable(_)))) {
        return Tone::Bad.paint(fold(&advise_start(context, path)));
    }
    let servers = to_table(statuses, |server| context.roster().shard_of(server).0);
    let parts = [fold(&health.verdict())]
        .into_iter()
        .chain(followed_backup(statuses))
        .chain(release_table(statuses))
        .chain([health.table(&context.account_map())])
        .chain(health.ledger_table())
        .chain(health.share_table());
    parts.chain([servers]).collect::<Vec<_>>().join("\n")
}

/// Returns a line with the age of the followed backup, if the bank has one.
fn followed_backup(statuses: &VecMap<NodeId, StatusResult>) -> Option<String> {
    let best = statuses.values().flatten().max_by_key(|status| status.followed_backup)?;
    let age = best.followed_backup_age()?;
    let lead = Duration::from_secs(best.followed_backup).saturating_sub(Duration::from_nanos(wall_time()));

    let text = format!("the followed backup is {} old", whole_seconds(age));
    let warning = if best.followed_backup == Status::NOTHING_FOLLOWED {
        "no followed backup is known to be recent and whole; see what `bank backup --follow` reports".into()
    } else if lead > MAX_FOLLOWED_AGE {
        let lead = whole_seconds(lead);
        format!("the followed backup is dated {lead} ahead of this machine's clock; synchronise the clocks")
    } else if age > MAX_FOLLOWED_AGE {
        format!("{text}; see why `bank backup --follow` stands still")
    } else {
        return Some(text);
    };
    Some(Tone::Unsure.paint(fold(&format!("warning: {warning}"))))
}

/// Returns a table of the servers' releases and levels, if they are not all the same. A server
/// that has applied nothing has no level yet.
fn release_table(statuses: &VecMap<NodeId, StatusResult>) -> Option<String> {
    let mut groups: VecMap<(&str, u32), Vec<NodeId>> = VecMap::new();
    for status in statuses.values().flatten().filter(|status| status.applied > Slot::ZERO) {
        groups.entry((status.release(), status.level)).or_default().push(status.server);
    }
    let mut table = Grid::new(["release", "level", "servers"]).right([1]);
    for ((release, level), servers) in &groups {
        table.add([release.to_string(), level.to_string(), joined(servers)]);
    }
    (groups.len() > 1).then(|| table.to_string())
}

fn to_json(statuses: &VecMap<NodeId, StatusResult>, health: &BankHealth, context: &Context) -> Value {
    let shard = |server| context.roster().shard_of(server);
    let one = |(server, status): (&NodeId, &StatusResult)| match status {
        Ok(status) => {
            let findings = health.findings().filter(|(reporter, _)| reporter == server);
            let mut described = http::describe(status, shard(*server), status.uptime);
            described["findings"] = findings.map(|(_, finding)| http::describe_finding(finding)).collect();
            described
        }
        Err(e) => {
            json!({"server": server.to_string(), "shard": shard(*server).to_string(), "error": e.to_string()})
        }
    };
    Value::Array(statuses.iter().map(one).collect())
}

fn to_table(statuses: &VecMap<NodeId, StatusResult>, cluster: impl Fn(NodeId) -> u16) -> String {
    let header = ["server", "role", "leader", "ballot", "lag", "in doubt", "log", "up"];
    let mut states = Grid::new(header).right(4..8);
    let mut logs = Grid::new(["server", "decided", "applied", "digest"]).right(1..3);
    let mut notes = Vec::new();
    for (server, status) in statuses {
        match status {
            Ok(status) => {
                let is_peer = |other: &&Status| cluster(other.server) == cluster(*server);
                let lag = lag_of(status, &Vec::from_iter(statuses.values().flatten().filter(is_peer)));
                let tone = match status.role {
                    _ if status.failed || status.stopped.is_some() => Tone::Down,
                    ServerRole::Leader => Tone::Leader,
                    _ => Tone::Plain,
                };
                states.add(state_of(*server, status, lag).map(|text| GridCell::new(text, tone)));
                let digest = format!("{:016x}", status.digest);
                logs.add([
                    GridCell::from(server),
                    status.decided.into(),
                    status.applied.into(),
                    digest.into(),
                ]);
                notes.extend(status.stopped.iter().map(|why| format!("{server} has stopped: {why}")));
                notes.extend(status.metrics.damage.iter().map(|what| format!("{server}: {what}")));
            }
            Err(e) => {
                let why = if matches!(e, AskError::Refused(_)) { "refuses" } else { "away" };
                states.add([GridCell::new(server, Tone::Down), GridCell::new(why, Tone::Down)]);
                notes.push(e.to_string());
            }
        }
    }
    [vec![states.to_string(), logs.to_string()], Vec::from_iter(pace_table(statuses)), notes]
        .concat()
        .join("\n")
}

/// Returns a table of the servers' disks, timeouts and links, if any server reports them.
fn pace_table(statuses: &VecMap<NodeId, StatusResult>) -> Option<String> {
    let paces = statuses.values().flatten().filter_map(|status| Some((status.server, status.pace.as_ref()?)));
    let paces = Vec::from_iter(paces);

    let mut table = Grid::new(["server", "last sync", "election timeout", "round trips"]).right([1]);
    for (server, pace) in &paces {
        let timeout = duration(pace.election_timeout);
        let timeout = match pace.stretched_by {
            Some(slow) => GridCell::new(format!("{timeout}, as {slow} is slow"), Tone::Unsure),
            None => timeout.into(),
        };
        let round_trips = match &pace.round_trips[..] {
            [] => NONE.into(),
            all => joined(all.iter().map(|(peer, took)| format!("{peer} {}", duration(*took)))),
        };
        table.add([GridCell::from(server), duration(pace.last_sync).into(), timeout, round_trips.into()]);
    }
    (!paces.is_empty()).then(|| table.to_string())
}

/// Returns the cells of a server's row in the table of states.
fn state_of(server: NodeId, status: &Status, lag: u64) -> [String; 8] {
    let role = match (status.stopped.is_some(), status.failed, status.repairing) {
        (true, ..) => "stopped".into(),
        (_, true, _) => "disconnected".into(),
        (_, _, true) => format!("{}, repairing", status.role),
        _ if status.seat() != Seat::Member => {
            format!("{}, {}", status.role, status.seat().name())
        }
        _ => status.role.to_string(),
    };
    let log = match status.room {
        Some(room) => format!("full, {room} B left"),
        None => format!("{} MiB", status.log_bytes >> 20),
    };
    [
        server.to_string(),
        role,
        status.leader.map_or_else(|| "-".into(), |leader| leader.to_string()),
        status.ballot.to_string(),
        lag.to_string(),
        status.in_doubt.to_string(),
        log,
        format!("{} s", status.uptime.as_secs()),
    ]
}
