//! The commands that the program suggests.
//!
//! A hint matches the current state of the bank: a suggested transfer commits, and a suggested
//! failure leaves every cluster a majority, in whichever order the hints of one list are typed.

use crate::base::shell::shell_word;
use crate::base::types::{AccountId, ShardId, Transfer};
use crate::cli::build;
use crate::runner::Runner;
use crate::runner::report::{RowOutcome, ServerState, SetReport};
use crate::terminal::print::layout::{Tone, cluster, count, stack};

/// The maximum number of accounts per shard that a hint searches for one that can pay.
const SEARCHED_ACCOUNTS: usize = 10;

/// A command to type, and what it does.
pub(super) struct Hint {
    command: String,
    effect: String,
}

impl Hint {
    pub(super) fn new(command: impl Into<String>, effect: impl Into<String>) -> Hint {
        Hint { command: command.into(), effect: effect.into() }
    }
}

/// Formats the hints, one per line.
pub(super) fn list(hints: &[Hint]) -> String {
    let width = hints.iter().map(|hint| hint.command.chars().count() + 2).fold(20, usize::max);
    let typed = |command| Tone::Leader.paint(format!("{command:width$}"));
    stack(hints.iter().map(|hint| format!("  {}{}", typed(&hint.command), hint.effect)))
}

/// Returns the commands to suggest when a prompt starts. `sets` is the number of sets to run.
pub(super) fn at_start(runner: &mut Runner, sets: usize) -> String {
    let mut hints = Vec::new();
    if sets > 0 {
        // A transfer would change the outcomes of the sets.
        hints.push(Hint::new(
            "next",
            format!("run the first of {}; so does Enter", count(sets as u64, "set")),
        ));
    } else {
        hints.push(Hint::new("status", "show the leaders, and what is wrong"));
        hints.extend(transfer(runner, &[]).map(plain_transfer));
    }
    hints.push(Hint::new("balance 1", "show an account's balance on every server"));
    hints.push(Hint::new("help", "list all commands"));
    if sets == 0 {
        hints.push(ledger_hint());
    }
    list(&hints)
}

/// Returns the commands to suggest at the prompt after the last set.
pub(super) fn after_sets(runner: &mut Runner, last: &SetReport) -> String {
    let accounts = last_accounts(last);
    let shown: Vec<String> = accounts.iter().map(|account| runner.letters.account(*account)).collect();
    let mut hints = vec![
        match shown.is_empty() {
            true => Hint::new("balance 1", "show an account's balance on every server"),
            false => Hint::new(format!("balance {}", shown.join(" ")), "show these balances on every server"),
        },
        Hint::new("log", "show the committed transactions of every server"),
        Hint::new("performance", "show throughput and latency"),
    ];
    hints.extend(transfer(runner, &accounts).map(|transfer| {
        match runner.servers.shard_of(transfer.from) == runner.servers.shard_of(transfer.to) {
            true => plain_transfer(transfer),
            false => Hint::new(
                format!("CF {transfer}"),
                "kill a coordinator between the phases, and see its locks",
            ),
        }
    }));
    hints.extend(failure_hint(runner));
    hints.push(ledger_hint());
    what_next(&hints)
}

/// Returns the shell commands to suggest after a run without a prompt.
pub(super) fn in_shell() -> String {
    // After `make run`, the program is not installed.
    let program =
        std::env::args_os().next().map_or("bank".into(), |name| name.to_string_lossy().into_owned());
    let hints = [
        Hint::new("bank demo", "take the tour at a prompt, and fail servers yourself"),
        Hint::new("bank bench", "measure the bank under load"),
        Hint::new("bank init mybank", "create a bank to use as a ledger"),
    ];
    let mut parts = vec![what_next(&hints)];
    if program != "bank" {
        parts.push(format!("Here, `bank` is {}", shell_word(program)));
    }
    stack(parts)
}

/// Returns the sequence of commands that opens two named accounts, deposits money and makes a
/// payment.
pub(super) fn payment() -> String {
    let hints = [
        Hint::new("open alice/EUR", "open an account"),
        Hint::new("open bob/EUR", "open a second one"),
        Hint::new("deposit alice/EUR 5000", "bring 50.00 euros into the bank"),
        Hint::new("transfer alice/EUR bob/EUR 1250", "pay 12.50"),
    ];
    list(&hints)
}

fn what_next(hints: &[Hint]) -> String {
    let mut parts = vec![format!("\n{}", Tone::Title.paint("Try next:")), list(hints)];
    if !build::IS_FAST_BUILD {
        parts.push("This build is not the fast one. `make run` with FAST=1 gives better figures.".into());
    }
    stack(parts)
}

fn ledger_hint() -> Hint {
    Hint::new("help ledger", "use the bank as a ledger, with names and currencies")
}

fn plain_transfer(Transfer { from, to, amount }: Transfer) -> Hint {
    Hint::new(format!("transfer {from} {to} {amount}"), format!("move a unit from account {from} to {to}"))
}

/// Returns the first two accounts of the set's last committed transaction.
fn last_accounts(set: &SetReport) -> Vec<AccountId> {
    let last = set.results.iter().rfind(|row| row.outcome == RowOutcome::Committed);
    last.into_iter().flat_map(|row| row.command.accounts()).take(2).collect()
}

/// Finds a transfer of one unit that would commit now, across shards if possible. It tries the
/// accounts in `preferred` first.
fn transfer(runner: &mut Runner, preferred: &[AccountId]) -> Option<Transfer> {
    runner.catch_up().ok()?;
    let topology = *runner.topology();
    let servers = &mut runner.servers;
    let mut working: Vec<ShardId> = topology.roster().shards().collect();
    working.retain(|shard| matches!(servers.leader(*shard), Ok(Some(_))));
    let mut accounts = preferred.to_vec();
    for shard in &working {
        accounts.extend(topology.placement().first_accounts(*shard).take(SEARCHED_ACCOUNTS).map(AccountId));
    }
    accounts.retain(|account| servers.shard_of(*account).is_some_and(|shard| working.contains(&shard)));
    let balances = servers.balances(accounts.iter().copied()).ok()?;
    let can_pay = |account: &AccountId| {
        let mut live =
            balances[account].iter().filter(|(server, _)| servers.state(**server) == ServerState::Live);
        live.all(|(_, balance)| *balance > Some(0))
    };
    let from = accounts.iter().copied().find(can_pay)?;
    accounts.retain(|account| *account != from);
    let elsewhere = accounts.iter().find(|account| servers.shard_of(**account) != servers.shard_of(from));
    Some(Transfer { from, to: *elsewhere.or(accounts.first())?, amount: 1 })
}

/// Suggests recovering the failed servers if there are any, and otherwise failing a leader.
fn failure_hint(runner: &mut Runner) -> Option<Hint> {
    let servers = &mut runner.servers;
    let roster = servers.roster();
    if !servers.with_state(ServerState::Failed).is_empty() {
        return Some(Hint::new("recover all", "bring back the servers that are down"));
    }
    let is_all_live =
        |shard: &ShardId| roster.servers_of(*shard).all(|server| servers.state(server) == ServerState::Live);
    let shard = roster.shards().find(is_all_live)?;
    if roster.cluster_size() <= 1 {
        return None;
    }
    let leader = servers.leader(shard).ok()??.server;
    let verb = if servers.are_threads() { "crash" } else { "fail" };
    let effect = format!("fail the leader of {}, which elects another and goes on", cluster(shard));
    Some(Hint::new(format!("{verb} {leader}"), effect))
}
