//! The load of `--named`: transfers with random keys between named accounts, sent as a program
//! sends them: through [`Bank::execute_all`], as a Redis client, or over HTTP.
//!
//! Each numbered account has a named twin in the same shard, so both loads draw the same transfers.
//! A call blocks, so each batch in flight has a thread.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::base::config::{Settings, Topology};
use crate::base::os;
use crate::bench::callers::{BenchClient, Interface, KeyedTransfer, connect};
use crate::bench::draw::{OpGenerator, OpKind, Submitted};
use crate::bench::drive::{EndCondition, Finished, Load, MAX_SLEEP, Measured, OpCounts, add_changes};
use crate::bench::figures::CLIENTS;
use crate::bench::usage;
use crate::client::Bank;
use crate::client::config_file::ClusterConfig;
use crate::coordinator::WriteOutcome;
use crate::ledger::{Account, Amount, Limit, Query, Request};
use crate::terminal::exit::{CommandError, ResultExt};
use crate::transport::connections::Context;

/// The most batches that all clients together may have in flight.
pub(crate) const MAX_THREADS: usize = 1024;
const CURRENCY: &str = "EUR";
/// The number of accounts that one call opens.
const OPENINGS: usize = 8192;
/// The name of the library's threads.
const RELAY: &str = "relay";

/// The named twins of all numbered accounts, in a bank that was started for the run.
pub(crate) struct Twins {
    config: ClusterConfig,
    /// The twin of account `n` is at index `n - 1`.
    accounts: Vec<Account>,
}

impl Twins {
    /// Opens the accounts, and deposits the initial balance in each.
    pub(crate) fn open(context: &Context) -> Result<Twins, CommandError> {
        let config =
            ClusterConfig { context: context.clone(), settings: Settings::default(), allow_admin: false };
        let twins = Twins { config, accounts: names(&context.topology) };
        let bank = twins.connect()?;
        let balance = Amount(context.topology.initial_balance);
        for accounts in twins.accounts.chunks(OPENINGS) {
            let openings = accounts.iter().map(|account| Request::open(account, Limit::ZERO));
            let deposits = accounts.iter().map(|account| Request::deposit("first", account, balance));
            let mut results = bank.execute_all(openings);
            results.extend(bank.execute_all(deposits.filter(|_| balance.0 > 0)));
            let failure = results.into_iter().find_map(Result::err);
            if let Some(error) = failure {
                return Err(CommandError::failure(error).about("the accounts cannot be opened"));
            }
        }
        Ok(twins)
    }

    fn connect(&self) -> Result<Bank, CommandError> {
        Bank::start(&self.config, None).or_failure("a client cannot connect")
    }

    /// Returns one caller for each batch in flight. Callers of the library share the connection of
    /// their client. Other callers are spread over the servers round-robin.
    fn callers(&self, load: Load, interface: Interface) -> Result<Vec<BenchClient>, CommandError> {
        if interface != Interface::Library {
            let caller = if interface == Interface::Resp { BenchClient::Redis } else { BenchClient::Http };
            let servers = self.config.context.addresses.values().cycle();
            return servers
                .take(load.clients * load.in_flight)
                .map(|server| connect(server).map(caller))
                .collect();
        }
        let banks: Vec<Bank> = (0..load.clients).map(|_| self.connect()).collect::<Result<_, _>>()?;
        Ok(banks
            .into_iter()
            .flat_map(|bank| std::iter::repeat_n(bank, load.in_flight))
            .map(BenchClient::Library)
            .collect())
    }

    /// Puts the bank under load. Also returns the CPU time of the clients in nanoseconds.
    pub(crate) fn drive(
        &self,
        load: Load,
        interface: Interface,
        source: OpGenerator,
        stop: &AtomicBool,
        progress: &(dyn Fn(f64) + Sync),
    ) -> Result<(Finished, Option<u64>), CommandError> {
        let mut callers = self.callers(load, interface)?;
        let changes = vec![0; self.accounts.len()];
        let begun = Instant::now();
        let finished =
            Finished { measured: Measured::default(), changes, unresolved: 0, decided: Vec::new() };
        let shared = Mutex::new(SharedState { source, drawn: 0, finished, is_over: false });
        let run = NamedLoad {
            twins: self,
            load,
            begun,
            measured_from: begun + load.warm_up,
            shared,
            stop,
            progress,
        };
        let cpu_ns = std::thread::scope(|scope| {
            let spawn = |caller| {
                let thread = std::thread::Builder::new().name(CLIENTS.into());
                let run = &run;
                let spawned = thread.spawn_scoped(scope, move || run.send_batches(caller));
                spawned.inspect_err(|_| run.shared.lock().is_over = true)
            };
            let threads: Result<Vec<_>, _> = callers.iter_mut().map(spawn).collect();
            let threads = threads.or_failure("the clients' threads cannot be started")?;
            let panicked = |_| Err(CommandError::failure("a client's thread panicked"));
            let ended = threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked));
            ended.collect::<Result<Vec<Option<u64>>, _>>()
        })?;
        let relays = (interface == Interface::Library).then_some(usage::threads().get(RELAY).copied());
        let cpu_ns = cpu_ns.into_iter().chain(relays).sum();
        Ok((run.shared.into_inner().finished, cpu_ns))
    }

    /// Checks that the bank has issued and holds exactly what was deposited, and, if all outcomes
    /// are known, that each balance matches them.
    pub(crate) fn check(&self, finished: &Finished) -> Result<(), CommandError> {
        let bank = self.connect()?;
        let first = i128::from(self.config.context.topology.initial_balance);
        let books = bank.books().or_failure("the books cannot be read")?;
        let totals = books.currencies.get(CURRENCY).copied().unwrap_or_default();
        let deposited = first * self.accounts.len() as i128;
        if (totals.issued, totals.held) != (deposited, deposited) {
            return Err(CommandError::failure(format!(
                "{deposited} units were deposited, but the books have {} as issued and {} as held",
                totals.issued, totals.held
            )));
        }
        // While the outcome of a transfer is unknown, the balances cannot be predicted.
        let parts = self.accounts.chunks(Query::MAX_ACCOUNTS).filter(|_| finished.unresolved == 0);
        for (accounts, changes) in parts.zip(finished.changes.chunks(Query::MAX_ACCOUNTS)) {
            let read = bank.balances(accounts, None).or_failure("the balances cannot be read")?;
            for ((account, balance), change) in accounts.iter().zip(read.balances).zip(changes) {
                if balance != first + i128::from(*change) {
                    let expected = format!("it had {first}, and its transfers add {change}");
                    return Err(CommandError::failure(format!("{account} holds {balance}; {expected}")));
                }
            }
        }
        Ok(())
    }
}

/// Returns a name for each numbered account. The name belongs to the account's shard, or to one
/// that has split from it.
pub(super) fn names(topology: &Topology) -> Vec<Account> {
    let placement = topology.placement();
    let sizes: Vec<usize> =
        topology.roster().shards().map(|shard| placement.first_accounts(shard).count()).collect();
    let mut shards = vec![Vec::new(); sizes.len()];
    let mut left = topology.accounts;
    let mut names = (0_u64..).filter_map(|n| format!("user:{n:08}/{CURRENCY}").parse::<Account>().ok());
    while left > 0
        && let Some(account) = names.next()
    {
        let home = account.home_in(&placement.founding_map()).expect("only world has no home").index();
        if shards[home].len() < sizes[home] {
            shards[home].push(account);
            left -= 1;
        }
    }
    shards.concat()
}

/// The state that the threads of a run share.
struct SharedState {
    source: OpGenerator,
    /// The number of batches that were drawn.
    drawn: u64,
    finished: Finished,
    is_over: bool,
}

struct NamedLoad<'a> {
    twins: &'a Twins,
    load: Load,
    /// The start of the warm-up. `measured_from` is its end.
    begun: Instant,
    measured_from: Instant,
    shared: Mutex<SharedState>,
    stop: &'a AtomicBool,
    progress: &'a (dyn Fn(f64) + Sync),
}

impl NamedLoad<'_> {
    /// Sends one batch after another until the run is over, and returns the thread's CPU time.
    fn send_batches(&self, caller: &mut BenchClient) -> Result<Option<u64>, CommandError> {
        let mut keys = SmallRng::seed_from_u64(rand::random());
        while let Some((due, batch)) = self.next_batch() {
            let payment = |asked: &Submitted| {
                let [from, to] = [asked.from, asked.to].map(|n| &self.twins.accounts[n.0 as usize - 1]);
                KeyedTransfer {
                    key: keys.next_u64(),
                    from: from.clone(),
                    to: to.clone(),
                    amount: asked.amount,
                }
            };
            let outcomes = caller.pay(&batch.iter().map(payment).collect::<Vec<_>>());
            let mut shared = self.shared.lock();
            let outcomes = outcomes.inspect_err(|_| shared.is_over = true)?;
            self.record(&mut shared, due, &batch, &outcomes);
        }
        Ok(os::thread_cpu_ns())
    }

    /// Draws a batch, waits until it is due, and returns it with its due time. Returns `None` once
    /// the measurement is over.
    fn next_batch(&self) -> Option<(Instant, Vec<Submitted>)> {
        let mut shared = self.shared.lock();
        let mut batch = Vec::with_capacity(self.load.batch);
        shared.source.fill(&mut batch, self.load.batch);
        let earlier = (shared.drawn * self.load.batch as u64) as f64;
        shared.drawn += 1;
        drop(shared);
        let due_at = |rate| self.begun + Duration::from_secs_f64(earlier / rate);
        let due = self.load.rate.map_or_else(Instant::now, due_at);
        while !self.is_over() {
            let Some(left) = due.checked_duration_since(Instant::now()) else { return Some((due, batch)) };
            std::thread::sleep(left.min(MAX_SLEEP));
        }
        None
    }

    /// Whether the measurement is over. Ends it when its time or its number of operations is
    /// reached.
    fn is_over(&self) -> bool {
        let mut shared = self.shared.lock();
        if !shared.is_over {
            let measured = &mut shared.finished.measured;
            let span = self.measured_from.elapsed();
            let done = match self.load.end {
                EndCondition::After(whole) => span.as_secs_f64() / whole.as_secs_f64(),
                EndCondition::Operations(count) => measured.answered() as f64 / count as f64,
            };
            measured.span = span;
            (self.progress)(done.min(1.0));
            shared.is_over = done >= 1.0 || self.stop.load(Ordering::Relaxed);
        }
        shared.is_over
    }

    /// Records the outcomes of a batch, which a call returns all at once.
    fn record(&self, shared: &mut SharedState, due: Instant, batch: &[Submitted], outcomes: &[WriteOutcome]) {
        let Finished { measured, changes, unresolved, .. } = &mut shared.finished;
        let now = Instant::now();
        let at = now.checked_duration_since(self.measured_from).filter(|_| !shared.is_over);
        let mut rest = batch;
        for run in outcomes
            .chunk_by(|one, next| matches!((one, next), (WriteOutcome::Committed, WriteOutcome::Committed)))
        {
            let asked = rest.split_off(..run.len()).unwrap_or_default();
            let count = run.len() as u64;
            if run[0] == WriteOutcome::Committed {
                add_changes(changes, asked.iter());
                measured.committed_in_all += count;
            }
            *unresolved += u64::from(run[0] == WriteOutcome::Unknown);
            measured.transfers_in_all += count;
            let across = asked.iter().filter(|asked| asked.kind == OpKind::Across).count() as u64;
            if let Some(at) = at {
                measured.record(
                    &run[0].into(),
                    at,
                    now - due,
                    OpCounts { within: count - across, across, reads: 0 },
                );
            }
        }
        if at.is_some() {
            measured.batch.record(now - due);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::cluster::{DataDir, Fleet, ThreadFleet};

    /// Without this test, a check that never finds anything would go unnoticed.
    #[test]
    fn a_wrong_balance_and_wrong_books_are_named() {
        let topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 10, initial_balance: 100 };
        let data = DataDir::temporary().expect("a directory");
        let servers = ThreadFleet::start(topology, Settings::default(), data).expect("a bank");
        let twins = Twins::open(servers.context()).expect("accounts");
        let changes = vec![0; 10];
        let measured = Measured::default();
        let mut finished = Finished { measured, changes, unresolved: 0, decided: Vec::new() };
        assert_eq!(twins.check(&finished), Ok(()));
        finished.changes[7] = 5;
        let off = twins.check(&finished).expect_err("it is off");
        assert!(off.message.starts_with(&format!("{} holds 100", twins.accounts[7])), "{off}");
        let deposit = Request::deposit("more", &twins.accounts[7], Amount(5));
        twins.connect().expect("a client").execute(deposit).expect("a deposit");
        let off = twins.check(&finished).expect_err("there is too much money");
        assert!(off.message.starts_with("1000 units were deposited, but the books have 1005"), "{off}");
    }
}
