//! The locks of transactions in doubt, and the servers that hold them.

use super::log_rows::named_transfer_text;
use super::tables::{AbridgedLine, RowLimit, abridge, stale_note};
use crate::base::types::{NodeId, ShardId, TxnId};
use crate::base::vec_map::VecMap;
use crate::ledger::Account;
use crate::runner::report::ServerState;
use crate::set_file::Letters;
use crate::terminal::exit::CommandError;
use crate::terminal::print::escape_hidden;
use crate::terminal::print::layout::{Grid, cluster, count, fold, joined, stack};
use crate::transport::admin::held_locks::{HeldLock, HeldLocks};

const NO_LOCKS: &str = "No account is locked. A transfer across shards holds its locks from the YES votes until its \
    outcome, usually for a few milliseconds.";
const LEGEND: &str = "Each of these shards has voted YES. It keeps the account locked until the outcome is in its log, \
    and applies the change if that is a commit.";

/// The locks on one server, or the reason why they cannot be read.
pub(crate) struct ServerLocks {
    pub server: NodeId,
    pub shard: ShardId,
    pub state: ServerState,
    pub locks: Result<HeldLocks, CommandError>,
}

/// One locked account of a transaction.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LockRow {
    id: TxnId,
    shard: ShardId,
    account: String,
    change: i128,
    transfers: String,
}

/// Formats a table with a row for each locked account of each transaction, and the servers that
/// hold the lock. A long table is abridged. `advice` follows if there is no lock.
pub(crate) fn table(servers: &[ServerLocks], letters: Letters, advice: &str) -> String {
    let mut holders: VecMap<LockRow, Vec<String>> = VecMap::new();
    let mut notes = Vec::new();
    for ServerLocks { server, shard, state, locks } in servers {
        let locks = match locks {
            Ok(locks) => locks,
            Err(why) => {
                notes.push(why.to_string());
                continue;
            }
        };
        let symbol = if state.is_stale() { "*" } else { "" };
        for (id, lock) in &locks.listed {
            for row in rows_of(*id, *shard, lock, letters) {
                holders.entry(row).or_default().push(format!("{server}{symbol}"));
            }
        }
        if locks.unlisted > 0 {
            notes.push(format!(
                "{server} has the locks of {}, too.",
                count(locks.unlisted, "further transaction")
            ));
        }
    }
    let has_locks = |server: &&ServerLocks| server.locks.as_ref().is_ok_and(|locks| !locks.listed.is_empty());
    notes.extend(stale_note(servers.iter().filter(has_locks).map(|server| server.state)));
    if holders.is_empty() {
        let has_answer = servers.iter().any(|server| server.locks.is_ok());
        if has_answer {
            notes.push(format!("{NO_LOCKS} {advice}"));
        }
        return fold(&stack(notes));
    }
    let rows: Vec<(LockRow, Vec<String>)> = holders.into_iter().collect();
    let header = ["account", "change", "held by", "transaction", "locked on"];
    let mut table = Grid::new(header).right([0, 1]).wrapping();
    for part in abridge(&rows, RowLimit::Abridged) {
        match part {
            AbridgedLine::Item((row, servers)) => table.add([
                row.account.clone(),
                format!("{:+}", row.change),
                row.id.to_string(),
                row.transfers.clone(),
                format!("{}: {}", cluster(row.shard), joined(servers)),
            ]),
            AbridgedLine::LeftOut(more) => table.add(["…".to_string(), format!("{more} more")]),
        }
    }
    stack([table.to_string(), fold(LEGEND), fold(&stack(notes))])
}

fn rows_of(id: TxnId, shard: ShardId, lock: &HeldLock, letters: Letters) -> Vec<LockRow> {
    let row = |account, change, transfers: &str| LockRow {
        id,
        shard,
        account,
        change,
        transfers: transfers.into(),
    };
    match lock {
        HeldLock::Numbered { transfers, accounts } => {
            let transfers = letters.written(transfers);
            accounts
                .iter()
                .map(|(account, change)| row(letters.account(*account), *change, &transfers))
                .collect()
        }
        HeldLock::Named { transfers, accounts } => {
            let transfers = joined(transfers.iter().map(named_transfer_text));
            let name = |account: &Account| escape_hidden(&account.to_string());
            accounts.iter().map(|(account, change)| row(name(account), *change, &transfers)).collect()
        }
    }
}
