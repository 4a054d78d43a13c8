//! Begins a set on a new bank, and keeps the figures of the earlier banks apart from its own.

use super::tracing::Interlude;
use super::unknown::{CommittedKeys, UnknownTransfer};
use super::{RunServers, Runner, start_coordinator};
use crate::base::types::NodeId;
use crate::base::vec_map::VecMap;
use crate::runner::report::{ElectionReport, Performance, Resolved, ServerChange, ServerRow};
use crate::set_file::{Partition, Set};
use crate::support::metrics::ServerMetrics;
use crate::terminal::exit::CommandError;

/// The part of a run that a report covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Period {
    /// The whole run, which has only one bank.
    OnlyBank,
    /// The bank that was started for the set with this number.
    Set(u64),
    /// The banks of all sets.
    AllBanks,
}

/// The figures of the banks that were replaced.
#[derive(Default)]
pub(super) struct EarlierBanks {
    performance: Performance,
    /// The sum of each server's metrics.
    metrics: VecMap<NodeId, ServerMetrics>,
    /// The elections of each bank, with the number of its set. The bank of rows that were typed
    /// before the first set has none.
    elections: Vec<(Option<u64>, Vec<ElectionReport>)>,
    /// The late outcomes that `performance` counts, and that no report has shown yet.
    pub resolved: Vec<Resolved>,
    /// The rows that were still unknown when their banks ended.
    pub unknown: Vec<UnknownTransfer>,
}

impl Runner {
    /// Whether each set begins on a new bank.
    pub(crate) fn resets_each_set(&self) -> bool {
        self.options.reset_each_set
    }

    /// Gives `set` a new bank, if each set begins on one. A bank that nobody has changed is kept.
    /// Accounts that have moved stay in their new shards.
    pub(super) fn reset_for(&mut self, set: &Set) -> Result<(), CommandError> {
        if !self.options.reset_each_set {
            return Ok(());
        }
        if self.is_bank_used {
            let moves = Vec::from_iter(self.servers.account_map().moves());
            self.replace_bank()?;
            self.move_again(&moves)?;
        }
        // A server that starts waits for its witnesses (W4), for a whole timeout if one is down. So
        // all servers come up first, and those that stay are asked to lead.
        self.send_server_hints(set);
        let roster = self.servers.roster();
        self.leaders = self.first_choices.iter().map(|server| (roster.shard_of(*server), *server)).collect();
        self.catch_up()?;
        self.needs_catch_up |= self.servers.begin_with(&set.live)?;
        self.set_of_bank = Some(set.number);
        Ok(())
    }

    /// Brings all servers of a bank that is about to end together again, if that tells an unknown
    /// row its fate. Only a retry would tell one with a key.
    fn resolve_unknown_rows(&mut self) -> Result<(), CommandError> {
        if self.unknown_transfers.values().any(|unknown| unknown.command.key().is_none()) {
            let failovers = self.figures.failovers.len();
            let down =
                Vec::from_iter(self.servers.roster().servers().filter(|s| !self.servers.state(*s).is_up()));
            self.change_all(&down, ServerChange::Recover)?;
            self.partition(&Partition::default())?;
            self.figures.failovers.truncate(failovers);
            self.orphan_reports.clear();
            self.trace_interlude(Interlude::BeforeReset);
        }
        let resolved = self.take_resolved().into_iter();
        self.earlier.resolved = resolved.map(|late| Resolved { is_of_earlier_bank: true, ..late }).collect();
        self.earlier.unknown.extend(std::mem::take(&mut self.unknown_transfers).into_values());
        Ok(())
    }

    fn replace_bank(&mut self) -> Result<(), CommandError> {
        self.resolve_unknown_rows()?;
        let servers = RunServers::new((self.factory)()?);
        self.coordinator = start_coordinator(servers.fleet.as_ref(), self.coordinator_number)?;
        let mut old = std::mem::replace(&mut self.servers, servers);
        self.earlier.performance.merge(&std::mem::take(&mut self.figures));
        self.earlier.elections.push((self.set_of_bank, old.views()));
        for row in old.server_rows() {
            self.earlier.metrics.entry(row.server).or_default().add_work(&row.metrics);
        }
        self.committed_keys = CommittedKeys::default();
        self.orphans.clear();
        self.old_leaders.clear();
        self.leaders.clear();
        self.needs_catch_up = true;
        self.is_bank_used = false;
        self.trace_new_period();
        // A browser that shows the console stays with the run.
        let port = old.fleet.console_port();
        drop(old);
        if let Some(Err(e)) = port.map(|port| self.servers.fleet.console(port)) {
            log::warn!("the console has ended with its bank: {e}");
        }
        Ok(())
    }

    /// Returns the period that reports cover. It is the whole run if the user has asked for that,
    /// here or at the start.
    pub(crate) fn period(&self, wants_whole_run: bool) -> Period {
        match self.set_of_bank {
            None => Period::OnlyBank,
            Some(_) if wants_whole_run || self.options.whole_run => Period::AllBanks,
            Some(number) => Period::Set(number),
        }
    }

    /// The figures of the transactions and failovers since the present bank started.
    pub fn figures(&self) -> &Performance {
        &self.figures
    }

    pub(crate) fn figures_of(&self, period: Period) -> Performance {
        let mut figures = if period == Period::AllBanks {
            self.earlier.performance.clone()
        } else {
            Performance::default()
        };
        figures.merge(&self.figures);
        figures
    }

    /// Adds the work of the earlier banks' servers to `rows`, if `period` includes it.
    pub(crate) fn add_earlier_work(&self, period: Period, rows: &mut [ServerRow]) {
        for row in rows.iter_mut().filter(|_| period == Period::AllBanks) {
            if let Some(earlier) = self.earlier.metrics.get(&row.server) {
                row.metrics.add_work(earlier);
            }
        }
    }

    /// Returns the elections of each bank so far, with the number of its set.
    pub(crate) fn views_of_all_banks(&mut self) -> Vec<(Option<u64>, Vec<ElectionReport>)> {
        let mut all = self.earlier.elections.clone();
        all.push((self.set_of_bank, self.servers.views()));
        all
    }
}
