//! Checks that a run left the bank in the right state: all servers of a shard agree, and no money
//! is missing. Unless the outcome of a transfer is unknown, every balance must also be the result
//! of the committed transfers.

use std::time::{Duration, Instant};

use crate::base::types::{AccountId, NodeId, ShardId, Slot};
use crate::bench::drive::Finished;
use crate::runner::cluster::{Fleet, unexpected};
use crate::runner::report::ServerState;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::joined;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::status::Status;

/// The number of balances that one command requests.
const AT_ONCE: usize = 50_000;
/// The time that servers get to reach the same state after the load has ended.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the balances of the numbered accounts with which the bank was founded, read from one
/// running server of each shard. Account 1 has index 0.
///
/// # Errors
///
/// A shard has no running server, or a server does not answer or lacks an account.
pub(crate) fn balances(fleet: &mut dyn Fleet) -> Result<Vec<u64>, CommandError> {
    let roster = fleet.context().roster();
    let mut all = vec![0; fleet.context().topology.accounts as usize];
    for shard in roster.shards() {
        let up = roster.servers_of(shard).find(|server| fleet.state(*server) == ServerState::Live);
        let server = up.ok_or_else(|| CommandError::failure(format!("no server of {shard} is up")))?;
        for (account, balance) in of_server(fleet, shard, server)? {
            all[account.0 as usize - 1] = balance;
        }
    }
    Ok(all)
}

fn of_server(
    fleet: &mut dyn Fleet,
    shard: ShardId,
    server: NodeId,
) -> Result<Vec<(AccountId, u64)>, CommandError> {
    let map = fleet.context().account_map();
    let candidates = map.ranges().first_accounts(shard).map(AccountId).chain(map.moved().arrivals(shard));
    let accounts = Vec::from_iter(candidates.filter(|account| map.first_home_of(*account) == Some(shard)));
    let mut all = Vec::new();
    for asked in accounts.chunks(AT_ONCE) {
        let report = fleet.ask(server, AdminCommand::Balances(asked.to_vec()))?;
        let AdminReport::Balances(balances) = report else { return Err(unexpected(server, report)) };
        for (account, balance) in asked.iter().zip(balances) {
            let absent = || CommandError::failure(format!("{server} does not hold account {account}"));
            all.push((*account, balance.ok_or_else(absent)?));
        }
    }
    Ok(all)
}

pub(crate) fn status(fleet: &mut dyn Fleet, server: NodeId) -> Result<Status, CommandError> {
    match fleet.ask(server, AdminCommand::Status)? {
        AdminReport::Status(status) => Ok(*status),
        other => Err(unexpected(server, other)),
    }
}

/// Waits until the servers of a shard are in the same state, and returns the slot up to which they
/// have applied its log.
///
/// # Errors
///
/// A server does not answer or has no space for its log, or the servers do not reach the same state
/// in time. In the last case, the message shows the differences.
pub(crate) fn agreement(fleet: &mut dyn Fleet, shard: ShardId) -> Result<Slot, CommandError> {
    let begun = Instant::now();
    let roster = fleet.context().roster();
    loop {
        let all: Vec<Status> =
            roster.servers_of(shard).map(|s| status(fleet, s)).collect::<Result<_, _>>()?;
        let furthest = all.iter().map(|status| status.applied).max().unwrap_or_default();
        if all.iter().all(|status| (status.applied, status.digest) == (furthest, all[0].digest)) {
            return Ok(furthest);
        }
        if begun.elapsed() > CATCH_UP_TIMEOUT {
            let state = |s: &Status| format!("{} slot {} digest {:016x}", s.server, s.applied, s.digest);
            let what = format!("the servers of {shard} are in different states");
            return Err(CommandError::failure(joined(all.iter().map(state))).about(what));
        }
        // Waits until the servers that lag behind have caught up.
        for server in roster.servers_of(shard) {
            if let AdminReport::Behind { applied } =
                fleet.ask(server, AdminCommand::AwaitApplied(furthest))?
            {
                let what = format!("{server} has no space for its log and has stopped at slot {applied}");
                return Err(CommandError::failure(what));
            }
        }
    }
}

/// Waits for the [`agreement`] of every shard.
pub(crate) fn all_agree(fleet: &mut dyn Fleet) -> Result<(), CommandError> {
    for shard in fleet.context().roster().shards() {
        agreement(fleet, shard)?;
    }
    Ok(())
}

/// Checks that the servers of each shard agree, that the total is that of the balances `before` the
/// run, and, if all outcomes are known, that each balance matches them.
///
/// # Errors
///
/// The first check that fails, or a server that does not answer.
pub(crate) fn check(fleet: &mut dyn Fleet, before: &[u64], finished: &Finished) -> Result<(), CommandError> {
    let topology = fleet.context().topology;
    let wrong = |what| Err(CommandError::failure(what));
    for (shard, &decided) in topology.roster().shards().zip(&finished.decided) {
        let applied = agreement(fleet, shard)?;
        if applied < decided {
            return wrong(format!(
                "{shard} has applied only slot {applied}, although slot {decided} was decided"
            ));
        }
        // While the outcome of a transfer is unknown, the balances cannot be predicted.
        for server in fleet.context().roster().servers_of(shard).filter(|_| finished.unresolved == 0) {
            for (AccountId(account), balance) in of_server(fleet, shard, server)? {
                let had = before[account as usize - 1];
                let change = finished.changes[account as usize - 1];
                if had.checked_add_signed(change) != Some(balance) {
                    let expected = format!("it had {had}, and its transfers add {change}");
                    return wrong(format!("account {account} holds {balance} on {server}; {expected}"));
                }
            }
        }
    }
    // The states are equal, so the balances of any server will do.
    let [had, has] = [before, &balances(fleet)?].map(|all| all.iter().map(|b| u128::from(*b)).sum::<u128>());
    if had == has { Ok(()) } else { wrong(format!("the bank had {had} units and has {has}")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::{Settings, Topology};
    use crate::bench::drive::Measured;
    use crate::runner::cluster::{DataDir, ThreadFleet};

    /// Without this test, a check that never finds anything would go unnoticed.
    #[test]
    fn what_is_off_is_named() {
        let topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 10, initial_balance: 100 };
        let data = DataDir::temporary().expect("a directory");
        let mut bank = ThreadFleet::start(topology, Settings::default(), data).expect("a bank");
        let before = balances(&mut bank).expect("balances");
        assert_eq!(before, [100; 10]);
        let finished = |changes: Vec<i64>, unresolved| Finished {
            measured: Measured::default(),
            changes,
            unresolved,
            decided: vec![Slot::ZERO; 2],
        };
        assert_eq!(check(&mut bank, &before, &finished(vec![0; 10], 0)), Ok(()));
        let mut changes = vec![0; 10];
        changes[6] = 5;
        changes[2] = -5;
        let off = check(&mut bank, &before, &finished(changes.clone(), 0)).expect_err("it is off");
        assert!(off.message.starts_with("account 3 holds 100 on S1"), "{off}");
        // An unresolved transfer may have happened or not, but the total must be right in any case.
        assert_eq!(check(&mut bank, &before, &finished(changes, 1)), Ok(()));
        let mut more = before;
        more[0] += 1;
        let off = check(&mut bank, &more, &finished(vec![0; 10], 1)).expect_err("money is gone");
        assert_eq!(off.message, "the bank had 1001 units and has 1000");
    }
}
