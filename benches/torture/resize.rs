//! Changes the servers of the first cluster under load: from three to five, a swap of a dead
//! leader, and back to three. The old servers and the load keep their old configurations.

use std::ops::Range;
use std::process::{Command, Stdio};
use std::time::Duration;

use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::types::ShardId;

use crate::load::record::Record;
use crate::load::{Load, pause};
use crate::servers::{SERVERS, Servers};
use crate::{RECOVERED, net};

const C1: ShardId = ShardId(1);
/// The servers that join during a run.
pub const NEWCOMERS: u16 = 3;

/// Returns the times of the changes that met no fault, by the clock of the load.
pub fn change(servers: &mut Servers, load: &Load, rng: &mut SplitMix64) -> Result<[Range<u64>; 2], String> {
    let begun = load.now();
    operate(servers, &["resize", "C1", "--servers", "5"], &[SERVERS + 1, SERVERS + 2], |_| Ok(()))?;
    let growth = begun..load.now();

    let dead = servers.leader(C1).ok_or("C1 has no leader")?;
    servers.kill(dead)?;
    load.await_commits(C1, RECOVERED)?;
    operate(servers, &["replace", &format!("S{dead}")], &[SERVERS + 3], |servers| {
        pause(Duration::from_millis(rng.below(1000)));
        let Some(leader) = servers.leader(C1) else { return Ok(()) };
        servers.kill(leader)?;
        servers.start(leader)
    })?;
    load.await_commits(C1, RECOVERED)?;

    let begun = load.now();
    operate(servers, &["resize", "C1", "--servers", "3"], &[], |_| Ok(()))?;
    Ok([growth, begun..load.now()])
}

/// Returns the longest time from request to final answer among the requests that were open at some
/// moment of `span`.
pub fn longest_wait(records: &[Record], span: Range<u64>) -> Duration {
    let entries = records.iter().flat_map(|record| &record.entries);
    let waits = entries.filter_map(|entry| Some(entry.invoked..entry.answer?.0));
    let within = waits.filter(|wait| wait.start < span.end && span.start < wait.end);
    Duration::from_micros(within.map(|wait| wait.end - wait.start).max().unwrap_or(0))
}

/// Runs a command, starts the `joining` servers once it has listed them, and then does `harm`.
fn operate(
    servers: &mut Servers,
    words: &[&str],
    joining: &[u16],
    harm: impl FnOnce(&mut Servers) -> Result<(), String>,
) -> Result<(), String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bank"));
    command.args(words).arg("--config").arg(servers.config_file()).args(["--wait", "60"]);
    command.args(joining.iter().map(|server| format!("--host={}", net::address(*server))));
    let failed = |e| format!("bank {}: {e}", words[0]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(failed)?;

    while !joining.iter().all(|server| servers.members(C1).contains(server))
        && child.try_wait().map_err(failed)?.is_none()
    {
        pause(Duration::from_millis(20));
        servers.reload()?;
    }
    for server in joining {
        servers.add(*server)?;
    }
    harm(servers)?;

    let output = child.wait_with_output().map_err(failed)?;
    if !output.status.success() {
        return Err(format!("bank {}: {}", words[0], String::from_utf8_lossy(&output.stderr)));
    }
    println!("{}", String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default());
    servers.reload()?;
    servers.await_retired()?;
    servers.heal().map(drop)
}
