//! Moves numbered accounts between two sets. `plan` chooses the moves, and `file` stores them for
//! `bank restore`.
//!
//! The runner lets everything finish, stops its servers, has their directories rewritten as those
//! of a new bank, and starts the servers again on the same ports.

pub(crate) mod file;
mod multilevel;
mod plan;
mod traffic;

use std::path::{Path, PathBuf};

use super::{Runner, start_coordinator};
use crate::base::config::Move;
use crate::base::types::NodeId;
use crate::runner::report::{ElectionReport, ServerChange, ServerState, SetReport};
use crate::terminal::exit::{CommandError, Exit};
use crate::terminal::print::layout::count;
pub use plan::ReshardPlan;

/// The error message for servers that the runner has not started.
pub(crate) const NEEDS_THREADS: &str = "these servers are processes, which this command cannot stop; \
    `reshard --save FILE` at the prompt writes the moves, and `bank restore --moves FILE` makes them in a backup of \
    the stopped bank";

/// Reads the stopped bank in `data`, and writes it with `moves` into the new directory `to`.
pub(crate) type Rewrite = fn(data: &Path, to: &Path, moves: &[Move]) -> Result<(), CommandError>;

/// The reshards of a run.
pub(super) struct Reshards {
    rewrite: Rewrite,
    /// The directories of the banks that the present one continues, oldest first.
    earlier_dirs: Vec<PathBuf>,
}

/// The roles of the servers before a reshard, which they get back after it.
struct ServerRoles {
    live: Vec<NodeId>,
    failed: Vec<NodeId>,
    crashed: Vec<NodeId>,
    leaders: Vec<NodeId>,
    elections: Vec<ElectionReport>,
}

fn before_any_move(error: CommandError) -> CommandError {
    error.about("no account has moved")
}

impl Runner {
    /// Proposes accounts to move to other shards, based on the transfers of a set.
    pub(crate) fn plan_reshard(&mut self, report: &SetReport) -> Result<ReshardPlan, CommandError> {
        let accounts = self.servers.count_accounts();
        let plan =
            ReshardPlan::of(report, self.servers.account_map(), accounts, &|| !self.interrupt.is_empty());
        plan.ok_or_else(|| before_any_move(CommandError::new(Exit::Interrupted, "interrupted")))
    }

    /// Whether the `reshard` of a set file moves accounts.
    pub(crate) fn applies_reshards(&self) -> bool {
        self.options.apply_reshard
    }

    /// The directories with the logs from before each reshard, oldest first.
    pub(crate) fn earlier_dirs(&self) -> &[PathBuf] {
        self.reshards.as_ref().map_or(&[], |reshards| &reshards.earlier_dirs)
    }

    /// Lets all transactions finish that can, and returns the reason why `moves` cannot be made
    /// now, if there is one.
    pub(crate) fn obstacle_to(&mut self, moves: &[Move]) -> Result<Option<String>, CommandError> {
        if !self.servers.are_threads() {
            return Ok(Some(NEEDS_THREADS.into()));
        }
        if !self.servers.partition().is_healed() {
            return Ok(Some("the network is partitioned; `heal` mends it".into()));
        }
        if self.options.has_background_load {
            return Ok(Some("accounts do not move under load; run the demo without --load".into()));
        }
        let accounts = self.servers.count_accounts();
        if let Err(e) = self.servers.account_map().after(moves, accounts) {
            return Ok(Some(e.to_string()));
        }
        self.end_pause().map_err(before_any_move)?;
        self.barrier(true).map_err(before_any_move)?;

        let health = self.servers.health();
        let outages = health.outages();
        if outages.is_empty() {
            return Ok(None);
        }
        let remedy = health.absent_in_outages().next().map_or(String::new(), |server| {
            format!("; `recover {server}` brings a server back, as does the row `R({server})`")
        });
        Ok(Some(format!(
            "only a majority of each cluster knows what it has decided{remedy}\n{}",
            outages.join("\n")
        )))
    }

    /// Makes `moves`, to which there is no [obstacle](Runner::obstacle_to). If the new bank cannot
    /// be written, the old one runs on. Every error says whether the accounts have moved.
    pub(crate) fn reshard(&mut self, moves: &[Move], rewrite: Rewrite) -> Result<(), CommandError> {
        let roles = self.server_roles().map_err(before_any_move)?;
        let replaced = self.replace_with_moved(moves, rewrite);
        let fate = match &replaced {
            Ok(_) => format!("the accounts have moved ({})", count(moves.len() as u64, "move")),
            Err(error) => error.message.clone(),
        };
        let resumed = self.resume(roles).map_err(|error| error.about(&fate));

        let earlier = match replaced {
            Ok(earlier) => earlier,
            Err(error) => return resumed.and(Err(error)),
        };
        self.reshards
            .get_or_insert(Reshards { rewrite, earlier_dirs: Vec::new() })
            .earlier_dirs
            .push(earlier);
        self.trace_reshard(moves.len());
        resumed
    }

    /// Repeats the `moves` of earlier sets in a bank that has just been reset.
    pub(super) fn move_again(&mut self, moves: &[Move]) -> Result<(), CommandError> {
        let Some(reshards) = &mut self.reshards else { return Ok(()) };
        reshards.earlier_dirs.clear();
        if moves.is_empty() {
            return Ok(());
        }
        let rewrite = reshards.rewrite;
        self.catch_up()?;
        self.servers.hide_elections(|_| true);
        let roles = self.server_roles()?;
        self.replace_with_moved(moves, rewrite).map(drop).and(self.resume(roles))
    }

    fn server_roles(&mut self) -> Result<ServerRoles, CommandError> {
        let elections = self.servers.views();
        let mut leaders = Vec::new();
        for shard in self.servers.roster().shards() {
            leaders.extend(self.servers.leader(shard)?.map(|leader| leader.server));
        }

        Ok(ServerRoles {
            live: self.servers.with_state(ServerState::Live),
            failed: self.servers.with_state(ServerState::Failed),
            crashed: self.servers.with_state(ServerState::Crashed),
            leaders,
            elections,
        })
    }

    /// Replaces the bank, and returns the directory of the old one. Whatever the result, the runner
    /// must then [resume](Runner::resume).
    fn replace_with_moved(&mut self, moves: &[Move], rewrite: Rewrite) -> Result<PathBuf, CommandError> {
        self.coordinator.stop();
        self.trace_restart();
        self.servers.replace_bank(&|data, to| rewrite(data, to, moves))
    }

    /// Starts a coordinator, and gives the restarted servers their `roles` back.
    fn resume(&mut self, roles: ServerRoles) -> Result<(), CommandError> {
        let ServerRoles { live, failed, crashed, leaders, elections } = roles;
        self.trace_moves();
        self.coordinator = start_coordinator(self.servers.fleet.as_ref(), self.coordinator_number)?;

        // A server that starts waits for its witnesses (W4), so all of them come up first.
        self.send_hints_among(&live, &leaders);
        self.barrier(true)?;
        self.servers.hide_elections(|won| !live.contains(&won.server) && !elections.contains(won));

        for (servers, change) in [(failed, ServerChange::Fail), (crashed, ServerChange::Crash)] {
            for server in servers {
                self.servers.fleet.change(server, change)?;
            }
        }
        self.barrier(true)
    }
}
