//! The thread that gathers the data for the console.
//!
//! The thread is a loop on one channel. While somebody has the page open, it begins a *round* once
//! a second: it polls the servers that the page shows, each on a separate thread, and publishes the
//! results as soon as all servers have answered or [`PUBLISH_TIMEOUT`] has passed. A late answer
//! appears in a later publication. While nobody has the page open, the thread sleeps and keeps no
//! data.

use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use parking_lot::Mutex;
use serde_json::json;

use super::ask::{ConsoleResult, PollAnswers, describe_failure, look_up};
use super::books::LedgerLookup;
use super::time_series::{Seconds, TimeSeries};
use super::{ConsoleSearch, SearchTarget, overview};
use crate::base::config::Lineups;
use crate::base::types::{AccountId, NodeId, ShardId, Transfer, TxnId};
use crate::base::vec_map::VecMap;
use crate::ledger::Scope;
use crate::transport::admin::config_changes::ConfigState;
use crate::transport::admin::connection::AskError;
use crate::transport::admin::status::{Status, Won};
use crate::transport::connections::Context;
use crate::transport::connections::login::Login;

/// The interval between two polls of a server.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval before polling a server that did not answer, and before repeating a lookup.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// The lookup of the totals adds up all accounts, so the interval before it is repeated is this
/// multiple of the time that it took.
const TOTALS_INTERVAL_FACTOR: u32 = 10;
/// The time after which a round publishes the answers that have arrived, without waiting for the
/// rest.
const PUBLISH_TIMEOUT: Duration = Duration::from_millis(300);
/// The time for which the thread keeps polling after the last visit.
const WATCH_DURATION: Duration = Duration::from_secs(10);
/// The time for which an account or a lookup is remembered after somebody searched for it.
const SEARCH_LIFETIME: Duration = Duration::from_secs(5);
/// The maximum number of numbered accounts that are remembered at the same time, and separately
/// that of lookups.
const MAX_SEARCHES: usize = 96;
/// The maximum number of lookups that run at the same time. The page of a named account needs
/// seven.
const MAX_RUNNING_LOOKUPS: usize = 10;
/// The maximum number of servers that the overview shows. In a larger bank, it shows the clusters
/// of the first servers, and the cluster of the server that serves the page.
pub(super) const MAX_SERVERS: usize = 60;

/// A function that polls one server; see [`poll_server`](super::ask::poll_server). Tests replace
/// it.
pub(super) type PollFn =
    dyn Fn(&Context, NodeId, &[AccountId], Option<Duration>) -> Result<PollAnswers, AskError> + Send + Sync;

enum GathererEvent {
    /// A visitor's search and login, and the number of numbered accounts in the bank.
    Visit(ConsoleSearch, Login, u64),
    Answered(NodeId, Result<PollAnswers, AskError>),
    Found(LookupKey, ConsoleResult),
    Configured(Arc<ConfigState>),
    End,
}

/// Identifies a lookup. Visitors share its answer only if they may see the same accounts (U3).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct LookupKey {
    target: SearchTarget,
    scope: Option<Scope>,
}

impl LookupKey {
    fn new(target: &SearchTarget, login: &Login) -> LookupKey {
        LookupKey { target: target.clone(), scope: login.scope() }
    }
}

/// The answers that visitors see, as JSON.
#[derive(Default)]
struct Published {
    bank: Option<String>,
    accounts: VecMap<AccountId, String>,
    found: VecMap<LookupKey, String>,
}

/// A handle to the thread, which ends when the handle is dropped.
pub(super) struct Gatherer {
    events: Sender<GathererEvent>,
    published: Arc<Mutex<Published>>,
    thread: Option<JoinHandle<()>>,
}

impl Gatherer {
    /// Starts the thread for the console of the server `me`.
    pub(crate) fn start(me: NodeId, context: Context, ask: Arc<PollFn>) -> io::Result<Gatherer> {
        let (events, received) = unbounded();
        let published = Arc::<Mutex<Published>>::default();
        let now = Instant::now();
        let worker = GathererLoop {
            me,
            shown: shown(me, &context),
            context: Arc::new(context),
            ask,
            events: received,
            sender: events.clone(),
            published: published.clone(),
            started: now,
            watched_until: now,
            round_at: now,
            publish_at: None,
            servers: VecMap::new(),
            total_accounts: 0,
            accounts: VecMap::new(),
            lookups: VecMap::new(),
        };
        let thread = Builder::new().name(format!("{me} console")).spawn(move || worker.run())?;
        Ok(Gatherer { events, published, thread: Some(thread) })
    }

    /// Switches to the server addresses in a reloaded configuration.
    pub(crate) fn apply_config(&self, config: Arc<ConfigState>) {
        // This fails only if the thread has panicked.
        let _ = self.events.send(GathererEvent::Configured(config));
    }

    /// Records a visit, and returns the published data as JSON. `accounts` is a lower bound for the
    /// number of numbered accounts.
    pub(crate) fn show(&self, search: &ConsoleSearch, accounts: u64, login: &Login) -> String {
        // This fails only if the thread has panicked.
        let _ = self.events.send(GathererEvent::Visit(search.clone(), login.clone(), accounts));

        // The overview lists transfers of numbered accounts.
        let overview = login.check_numbered().is_ok();
        let allows = |lookup: LedgerLookup| login.check(&lookup.op()).is_ok();
        let may = json!({
            "overview": overview,
            "lists": allows(LedgerLookup::Holds { cursor: None }),
            "journal": allows(LedgerLookup::Latest),
        });

        let published = self.published.lock();
        let or_null = |text: Option<&String>| text.map_or("null", String::as_str).to_string();
        let account = or_null(search.account.and_then(|account| published.accounts.get(&account)));
        let bank = or_null(if overview { published.bank.as_ref() } else { None });
        let mut found = VecMap::from([("txn", None), ("named", None)]);
        for target in &search.targets {
            found.insert(target.field(), published.found.get(&LookupKey::new(target, login)));
        }
        let fields = found.into_iter().map(|(name, answer)| format!("\"{name}\":{}", or_null(answer)));
        let found = Vec::from_iter(fields).join(",");
        format!("{{\"bank\":{bank},\"account\":{account},{found},\"may\":{may}}}\n")
    }
}

impl Drop for Gatherer {
    fn drop(&mut self) {
        let _ = self.events.send(GathererEvent::End);
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            log::error!("the thread of the console has panicked; see its message above");
        }
    }
}

/// Returns the shards that the console shows, in order.
fn shown(me: NodeId, context: &Context) -> Vec<ShardId> {
    let roster = context.roster();
    let own = roster.shard_of(me);
    let count = MAX_SERVERS / roster.cluster_size();
    let mut shown: Vec<ShardId> = roster.shards().take(count.max(1)).collect();
    if !shown.contains(&own) {
        shown.pop();
        shown.push(own);
    }
    shown
}

/// The console's data about one server.
#[derive(Default)]
pub(super) struct KnownServer {
    /// Whether a thread is polling the server.
    is_polling: bool,
    /// The earliest time for the next poll after a failed one.
    retry_at: Option<Instant>,
    /// The status or the error from the last poll; `None` until the first poll has finished.
    pub last_poll: Option<Result<Status, AskError>>,
    /// The time of the server's last answer.
    pub answered_at: Seconds,
    /// The last election that the server won.
    pub won: Option<Won>,
    pub series: TimeSeries,
    pub in_doubt: VecMap<TxnId, InDoubtTransaction>,
    pub balances: VecMap<AccountId, Result<u64, AskError>>,
}

/// A transaction in doubt.
pub(super) struct InDoubtTransaction {
    /// The first transfer, or `None` for a transaction of named accounts.
    pub first: Option<Transfer>,
    /// The number of transfers that the server lists for the transaction.
    pub transfers: usize,
    /// The time at which the console first saw the transaction.
    pub since: Seconds,
}

struct LookupState {
    /// The login of the first visitor who wanted the lookup.
    login: Login,
    wanted_until: Instant,
    is_running: bool,
    /// The time at which to repeat the lookup, because the answer may change. While the lookup is
    /// running, the time at which it began.
    due_at: Instant,
}

struct GathererLoop {
    me: NodeId,
    context: Arc<Context>,
    ask: Arc<PollFn>,
    shown: Vec<ShardId>,
    events: Receiver<GathererEvent>,
    /// The sending side of `events`, for the threads that poll servers and run lookups.
    sender: Sender<GathererEvent>,
    published: Arc<Mutex<Published>>,
    /// The origin of all [`Seconds`].
    started: Instant,
    watched_until: Instant,
    round_at: Instant,
    /// The latest time at which to publish the results of the current round.
    publish_at: Option<Instant>,
    servers: VecMap<NodeId, KnownServer>,
    /// The number of numbered accounts in the bank.
    total_accounts: u64,
    /// The numbered accounts that somebody has searched for, each with the time at which to forget
    /// it.
    accounts: VecMap<AccountId, Instant>,
    lookups: VecMap<LookupKey, LookupState>,
}

impl GathererLoop {
    fn run(mut self) {
        loop {
            let now = Instant::now();
            let is_watched = now < self.watched_until;
            if !is_watched {
                self.forget();
            } else if self.round_at <= now {
                self.begin_round(now);
            }
            if self.publish_at.is_some_and(|at| at <= now || !self.servers.values().any(|s| s.is_polling)) {
                self.publish_at = None;
                self.publish(now);
            }
            let round = is_watched.then_some(self.round_at.min(self.watched_until));
            let event = match round.into_iter().chain(self.publish_at).min() {
                Some(due) => self.events.recv_deadline(due),
                None => self.events.recv().map_err(|_| RecvTimeoutError::Disconnected),
            };
            match event {
                Ok(GathererEvent::Visit(search, login, accounts)) => {
                    self.total_accounts = self.total_accounts.max(accounts);
                    self.visit(&search, &login);
                }
                Ok(GathererEvent::Answered(server, answers)) => {
                    self.handle_poll_result(server, answers);
                    let status = self.servers.get(&server).and_then(KnownServer::status);
                    self.learn(&status.map(|status| status.lineup.known.clone()).unwrap_or_default());
                }
                Ok(GathererEvent::Found(key, found)) => self.handle_lookup_result(key, found),
                Ok(GathererEvent::Configured(config)) if config.addresses != self.context.addresses => {
                    self.learn(&config.lineups);
                    Arc::make_mut(&mut self.context).prefer_addresses(&config.addresses);
                }
                Ok(GathererEvent::End) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(GathererEvent::Configured(_)) | Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }

    /// Takes the changes of servers that are news, and forgets the servers that have retired.
    fn learn(&mut self, lineups: &Lineups) {
        if !lineups.is_empty() {
            Arc::make_mut(&mut self.context).learn(lineups);
            self.servers.retain(|server, _| self.context.addresses.contains_key(server));
        }
    }

    /// Drops all data, which would be out of date at the next visit.
    fn forget(&mut self) {
        self.publish_at = None;
        self.servers.clear();
        self.accounts.clear();
        self.lookups.clear();
        *self.published.lock() = Published::default();
    }

    fn visit(&mut self, search: &ConsoleSearch, login: &Login) {
        let now = Instant::now();
        self.watched_until = now + WATCH_DURATION;
        let until = now + SEARCH_LIFETIME;
        if let Some(account) = search.account
            && (self.accounts.len() < MAX_SEARCHES || self.accounts.contains_key(&account))
        {
            self.accounts.insert(account, until);
        }
        for target in &search.targets {
            let key = LookupKey::new(target, login);
            if self.lookups.len() < MAX_SEARCHES || self.lookups.contains_key(&key) {
                let new =
                    LookupState { login: login.clone(), wanted_until: until, is_running: false, due_at: now };
                self.lookups.entry(key).or_insert(new).wanted_until = until;
                self.look_up(now);
            }
        }
    }

    /// Forgets old searches, starts the lookups that are due, and polls the servers of the shown
    /// shards and of the shards of searched accounts.
    fn begin_round(&mut self, now: Instant) {
        self.round_at = now + POLL_INTERVAL;
        self.publish_at = Some(now + PUBLISH_TIMEOUT);
        self.accounts.retain(|_, until| now < *until);
        self.lookups.retain(|_, lookup| lookup.is_running || now < lookup.wanted_until);
        self.look_up(now);
        let roster = self.context.roster();
        let map = self.context.account_map();
        let searched = self.accounts.keys().filter_map(|account| map.home_of(*account));
        let mut shards: Vec<ShardId> = self.shown.iter().copied().chain(searched).collect();
        shards.sort_unstable();
        shards.dedup();
        for shard in shards {
            let of_shard = |account: &&AccountId| map.home_of(**account) == Some(shard);
            let accounts: Vec<AccountId> = self.accounts.keys().filter(of_shard).copied().collect();
            for server in roster.servers_of(shard) {
                self.ask(now, server, accounts.clone());
            }
        }
    }

    /// Polls a server on another thread, unless a poll is already running or its retry is not due
    /// yet.
    fn ask(&mut self, now: Instant, server: NodeId, accounts: Vec<AccountId>) {
        let known = self.servers.entry(server).or_default();
        if known.is_polling || known.retry_at.is_some_and(|at| now < at) {
            return;
        }
        let ask = self.ask.clone();
        let context = self.context.clone();
        let sender = self.sender.clone();
        let after = known.series.last_uptime();
        let task = move || {
            let answers = ask(&context, server, &accounts, after);
            // The console may have ended meanwhile.
            let _ = sender.send(GathererEvent::Answered(server, answers));
        };
        match Builder::new().name(format!("{} console", self.me)).spawn(task) {
            Ok(_) => known.is_polling = true,
            Err(e) => {
                known.last_poll = Some(Err(AskError::Unreachable(format!("no thread to ask {server}: {e}"))))
            }
        }
    }

    fn handle_poll_result(&mut self, server: NodeId, answers: Result<PollAnswers, AskError>) {
        let now = Instant::now();
        let answered_at = self.seconds(now);
        // There is no entry if the data was dropped during the poll, because nobody had the page
        // open.
        let Some(known) = self.servers.get_mut(&server) else { return };
        known.is_polling = false;
        known.balances.clear();
        match answers {
            Ok(PollAnswers { status, activity, balances }) => {
                known.answered_at = answered_at;
                known.won = status.elections.last().copied();
                known.series.add(answered_at, &activity.samples);
                let seen = std::mem::take(&mut known.in_doubt);
                let numbered = activity.in_doubt.into_iter().map(|(id, transfer)| (id, Some(transfer)));
                for (id, transfer) in numbered.chain(activity.named_in_doubt.into_iter().map(|id| (id, None)))
                {
                    let since = seen.get(&id).map_or(answered_at, |doubt| doubt.since);
                    let doubt = known.in_doubt.entry(id).or_insert(InDoubtTransaction {
                        first: transfer,
                        transfers: 0,
                        since,
                    });
                    doubt.transfers += 1;
                }
                known.balances.extend(balances);
                known.last_poll = Some(Ok(status.brief()));
            }
            Err(e) => {
                known.retry_at = Some(now + RETRY_INTERVAL);
                known.series.forget(answered_at);
                known.in_doubt.clear();
                known.last_poll = Some(Err(e));
            }
        }
    }

    /// Starts the lookups that are due, on other threads.
    fn look_up(&mut self, now: Instant) {
        let mut free =
            MAX_RUNNING_LOOKUPS.saturating_sub(self.lookups.values().filter(|l| l.is_running).count());
        let is_connected =
            |known: &KnownServer| matches!(&known.last_poll, Some(Ok(status)) if !status.failed);
        let others = self.servers.iter().filter(|(server, known)| **server != self.me && is_connected(known));
        let servers: Vec<NodeId> =
            [self.me].into_iter().chain(others.map(|(server, _)| *server).take(2)).collect();
        for (key, lookup) in &mut self.lookups {
            if free == 0 || lookup.is_running || now < lookup.due_at {
                continue;
            }
            let context = self.context.clone();
            let sender = self.sender.clone();
            let servers = servers.clone();
            let key = key.clone();
            let login = lookup.login.clone();
            let task = move || {
                let found = look_up(&context, &servers, &key.target, &login);
                // The console may have ended meanwhile.
                let _ = sender.send(GathererEvent::Found(key, found));
            };
            if Builder::new().name(format!("{} console", self.me)).spawn(task).is_ok() {
                lookup.is_running = true;
                lookup.due_at = now;
                free -= 1;
            }
        }
    }

    fn handle_lookup_result(&mut self, key: LookupKey, found: ConsoleResult) {
        let Some(lookup) = self.lookups.get_mut(&key) else { return };
        lookup.is_running = false;
        let is_costly = key.target == SearchTarget::Ledger(LedgerLookup::Books) && found.is_ok();
        let interval =
            if is_costly { lookup.due_at.elapsed() * TOTALS_INTERVAL_FACTOR } else { Duration::ZERO };
        lookup.due_at = Instant::now() + interval.max(RETRY_INTERVAL);
        let shown = match &key.target {
            SearchTarget::Txn(id) => overview::transaction(*id, &found),
            SearchTarget::Named(account) => {
                overview::named_account(&self.context, account, &found, &self.servers)
            }
            SearchTarget::Ledger(_) => found.unwrap_or_else(|why| json!({"trouble": describe_failure(&why)})),
        };
        self.published.lock().found.insert(key, shown.to_string());
    }

    fn publish(&mut self, now: Instant) {
        let bank = overview::bank(
            self.me,
            &self.context,
            &self.shown,
            &self.servers,
            self.total_accounts,
            self.seconds(now),
        );
        let accounts = self.accounts.keys().filter_map(|account| {
            let description = overview::account(&self.context, *account, &self.servers)?;
            Some((*account, description.to_string()))
        });
        let bank = Some(bank.to_string());
        let accounts = accounts.collect();
        let mut published = self.published.lock();
        published.bank = bank;
        published.accounts = accounts;
        published.found.retain(|key, _| self.lookups.contains_key(key));
    }

    fn seconds(&self, now: Instant) -> Seconds {
        now.duration_since(self.started).as_secs_f64()
    }
}

impl KnownServer {
    /// The server's status, if it answered the last poll.
    pub(crate) fn status(&self) -> Option<&Status> {
        self.last_poll.as_ref()?.as_ref().ok()
    }
}
