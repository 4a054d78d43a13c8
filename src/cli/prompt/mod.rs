//! The prompt of `bank run` and `bank client`: carries out one command after the other.

mod changes;
pub(crate) mod editor;
pub mod language;
mod pager;
mod requests;

use std::io::{self, ErrorKind, IsTerminal};
use std::path::Path;

use crate::cli::queries::total;
use pager::Pager;

use crate::cli::output::performance::details;
use crate::cli::output::tables;
use crate::cli::prompt::editor::Prompt;
use crate::cli::prompt::language::{Language, PromptCommand};

use crate::cli::tour::{self, Figures};
use crate::exit::{CommandError, Exit, ResultExt, cannot_be};
use crate::print;
use crate::print::layout::{count, fold, joined, shape, stack};
use crate::runner::Runner;
use crate::runner::report::{RowOutcome, ServerState, SetReport};
use crate::set_file::{Command, Keyed, Row, Set, SetFile};
use crate::types::{AccountId, NodeId, Reason, ShardId, Transfer};

/// The directory of `trace` alone.
const DEFAULT_TRACE: &str = "bank-trace";
const NO_SET_LEFT: &str = "no set is left; `quit` ends, `transfer A B X` runs one more transaction";

/// Why a run ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum Ended {
    #[error(transparent)]
    Failed(#[from] CommandError),
    #[error(transparent)]
    Output(#[from] io::Error),
}

/// Whether standard input and standard output are a terminal.
pub fn at_terminal() -> bool {
    io::stdin().is_terminal() && print::out_is_terminal()
}

/// The comment above a set, folded.
pub(super) fn comment(file: &SetFile, set: &Set) -> String {
    let is_visible = |c: &char| *c == '\n' || !print::is_hidden(*c);
    fold(&file.comment(set).chars().filter(is_visible).collect::<String>())
}

/// Offers the prompt until the user leaves it.
pub(super) fn interact(runner: &mut Runner, file: &SetFile, figures: Figures) -> Result<(), Ended> {
    let language = Language {
        topology: *runner.topology(),
        roster: runner.servers.roster(),
        has_sets: !file.sets.is_empty(),
        has_threads: runner.servers.are_threads(),
    };
    let has_user = at_terminal();
    let mut prompt = Prompt::new(language, has_user)?;
    let mut session =
        Session { runner, file, figures, has_user, next: 0, last: None, pager: Pager::default() };
    print::line(stack([session.greeting(), session.introduction()]))?;
    loop {
        let command = match prompt.read(&session.waiting(), session.runner.interrupt()) {
            Err(e) if e.kind() == ErrorKind::Interrupted => {
                return Err(CommandError::new(Exit::Interrupted, "interrupted").into());
            }
            command => command?,
        };
        session.runner.letters.extend(prompt.letters);
        let has_next = has_user && (session.next_set().is_some() || !session.pager.is_empty());
        match command.or(has_next.then_some(PromptCommand::Next)) {
            None => {}
            Some(PromptCommand::Quit) => break,
            Some(command) => match session.obey(command) {
                Ok(answer) if answer.is_empty() => {}
                Ok(answer) => print::line(answer)?,
                Err(e) if e.exit == Exit::Interrupted => return Err(e.into()),
                Err(e) => print::line(fold(&format!("error: {e}")))?,
            },
        }
        let late = requests::late_outcomes(session.runner);
        if !late.is_empty() {
            print::line(late)?;
        }
    }
    // The path of the trace page may be among the parts that were never shown.
    let unseen = if session.pager.is_empty() { String::new() } else { session.traced(false) };
    if !unseen.is_empty() {
        print::line(unseen)?;
    }
    session.runner.servers.farewell().map_or(Ok(()), print::line).map_err(Ended::from)
}

struct Session<'a> {
    runner: &'a mut Runner,
    file: &'a SetFile,
    figures: Figures,
    /// Whether somebody types at a terminal.
    has_user: bool,
    /// The index of the next set.
    next: usize,
    last: Option<SetReport>,
    /// The rest of the last set's answer, which `next` shows before it runs another set.
    pager: Pager,
}

impl Session<'_> {
    fn next_set(&self) -> Option<&Set> {
        self.file.sets.get(self.next)
    }

    /// Examples of first commands. A script gets one line.
    fn greeting(&mut self) -> String {
        let sets = self.file.sets.len();
        let all = count(sets as u64, "set");
        if !self.has_user {
            return match sets {
                0 => "`transfer A B X` moves money, `help` lists all commands".into(),
                _ => format!("{all}; `next` runs the first, `help` lists all commands"),
            };
        }
        let (bank, accounts) =
            (shape(&self.runner.servers.context().grown_topology()), self.runner.servers.count_accounts());
        let first = format!("run the first of {all}");
        let examples = [
            ("next, or Enter", first.as_str()),
            ("transfer 1 2 5000", "move money, or learn why not"),
            ("balance 1 2", "show balances, on each server"),
            ("log", "show the committed transactions of every server"),
            ("performance", "show throughput and latency"),
            ("fail S1", "disconnect a server; `status` then says what is wrong"),
            ("help", "list all commands"),
        ];
        let offered = &examples[usize::from(sets == 0)..];
        let (offered, payment) = (tour::examples(offered), tour::examples(&tour::PAYMENT));
        format!("{bank}, with accounts 1 to {accounts}. For example:\n{offered}\n{payment}")
    }

    fn waiting(&self) -> String {
        match self.next_set() {
            _ if !self.pager.is_empty() => "bank (next: more)> ".into(),
            Some(set) => format!("bank (next: set {})> ", set.number),
            None if self.file.sets.is_empty() => "bank> ".into(),
            None => "bank (no sets left)> ".into(),
        }
    }

    fn obey(&mut self, command: PromptCommand) -> Result<String, CommandError> {
        let runner = &mut *self.runner;
        Ok(match command {
            PromptCommand::Next if !self.pager.is_empty() => self.pager.screen(),
            PromptCommand::Next => self.run_next()?,
            PromptCommand::Skip => self.skip(),
            PromptCommand::Transfer(transfer) => self.transact(vec![transfer], None)?,
            PromptCommand::Transaction(transfers) => self.transact(transfers, None)?,
            PromptCommand::Keyed(transfers, keyed) => self.transact(transfers, Some(keyed))?,
            PromptCommand::Request(typed) => requests::execute(runner, &typed)?,
            PromptCommand::Balance(accounts) => super::queries::balances(runner, &accounts)?,
            PromptCommand::History(accounts) => super::queries::histories(runner, &accounts)?,
            PromptCommand::Log(servers, rows) => super::queries::logs_of(runner, &servers, rows)?,
            PromptCommand::Slot(slot) => super::queries::slot(runner, slot)?,
            PromptCommand::Total => total(runner)?,
            PromptCommand::Status => {
                let health = runner.servers.health();
                format!("{}\n{}", fold(&health.verdict()), health.table())
            }
            PromptCommand::Db if let Some(report) = &mut self.last => {
                // Show the present balances, not those at the end of the set.
                report.modified = runner.servers.balances(report.modified.keys().copied())?;
                report.performance.servers = runner.servers.server_rows();
                tables::modified(report, tables::Rows::All)
            }
            PromptCommand::Performance => {
                super::queries::overview(runner, self.last.as_ref().map(|set| &set.performance))?
            }
            PromptCommand::AllPerformance => {
                let mut set = self.last.as_ref().map(|set| set.performance.clone()).unwrap_or_default();
                set.servers = runner.servers.server_rows();
                details(&set, Some(runner.whole_run()))
            }
            PromptCommand::Console => format!("open {} in a browser", runner.servers.console()?),
            PromptCommand::Views => tables::views(&runner.servers.views()),
            PromptCommand::Reshard if let Some(report) = &self.last => runner.plan(report).text(),
            PromptCommand::Save(path) if let Some(report) = &self.last => {
                std::fs::write(&path, tables::everything(report) + "\n")
                    .or_failure(cannot_be("written", &path))?;
                format!("saved to {}", path.display())
            }
            PromptCommand::Db | PromptCommand::Reshard | PromptCommand::Save(_) => {
                "no set has run yet; `transfer A B X` is one of its own".into()
            }
            PromptCommand::Trace(dir) => self.trace(&dir)?,
            PromptCommand::FailLeader => {
                changes::fail_leader(runner, last_cluster(runner, self.last.as_ref()))?
            }
            PromptCommand::Change(change, servers) => changes::apply(runner, change, &servers)?,
            PromptCommand::Help(text) => text,
            PromptCommand::Clear if print::out_is_terminal() => print::CLEAR.into(),
            PromptCommand::Clear | PromptCommand::Quit => String::new(),
        })
    }

    fn run_next(&mut self) -> Result<String, CommandError> {
        let Some(set) = self.file.sets.get(self.next) else { return Ok(NO_SET_LEFT.into()) };
        self.next += 1;
        let changed = describe(&self.runner.servers.changes(&set.live));
        let report = self.runner.run_set_of(self.file, set)?;
        let mut shown = vec![changed, tables::outcomes(&report)];
        if report.performance.aborted.contains_key(&RowOutcome::Aborted(Reason::NoQuorum)) {
            shown.extend(self.runner.servers.health().outages());
        }
        let asked = self
            .file
            .notes(set)
            .map(|note| tour::answer(self.runner, self.file, note, &report, self.figures));
        let asked: Result<Vec<String>, _> = asked.collect();
        self.last = Some(report);
        let asked = asked?;
        let ending = self.traced(self.next_set().is_none());
        let is_guided = !asked.is_empty() || self.next_set().is_none() && !ending.is_empty();
        let parts = [stack(shown)].into_iter().chain(asked).chain([ending, self.introduction()]);
        if !(self.has_user && is_guided) {
            return Ok(stack(parts));
        }
        self.pager = Pager::new(parts);
        Ok(self.pager.screen())
    }

    /// The comment above the next set, if it has one.
    fn introduction(&self) -> String {
        let set = self.next_set().filter(|set| !self.file.comment(set).is_empty());
        set.map_or(String::new(), |set| format!("\nNext, set {}:\n{}", set.number, comment(self.file, set)))
    }

    /// Writes the page of a traced run, and says where it is. After the last set, it also says what
    /// to try next.
    fn traced(&self, is_last: bool) -> String {
        match self.runner.write_trace() {
            Ok(None) => String::new(),
            Ok(Some(page)) if is_last => tour::ending(page, true),
            Ok(Some(page)) => format!("trace: {}", page.display()),
            Err(e) => format!("error: {e}"),
        }
    }

    /// Begins a recording. Without a directory of the user's choice, one that is under way goes on.
    fn trace(&mut self, dir: &Path) -> Result<String, CommandError> {
        if dir == Path::new(DEFAULT_TRACE)
            && let Some(page) = self.runner.write_trace()?
        {
            let page = page.display();
            return Ok(format!("recording already; `trace DIR` begins another page\ntrace: {page}"));
        }
        self.runner.trace(dir, "The prompt", self.file)?;
        Ok(format!("recording; {} shows each set and transfer from now on", dir.join("index.html").display()))
    }

    fn skip(&mut self) -> String {
        let Some(set) = self.next_set() else { return NO_SET_LEFT.into() };
        let said = format!("set {} is left out", set.number);
        self.next += 1;
        self.pager = Pager::default();
        let has_ended = self.next_set().is_none() && self.last.is_some();
        stack([said, if has_ended { self.traced(true) } else { self.introduction() }])
    }

    /// Runs a transaction as a set of its own. If a plain transfer aborts, the first line says why.
    fn transact(&mut self, transfers: Vec<Transfer>, keyed: Option<Keyed>) -> Result<String, CommandError> {
        let (first, is_plain) = (transfers[0], transfers.len() == 1 && keyed.is_none());
        let (set, mut file) = (single(self.runner, first), SetFile::default());
        file.keyed.extend(keyed.map(|keyed| (set.line, keyed)));
        file.transactions.extend((transfers.len() > 1).then(|| (set.line, transfers.into())));
        let report = self.runner.run_set_of(&file, &set)?;
        let why = match report.results[0].outcome {
            RowOutcome::Aborted(reason) if is_plain => self.explain(&first, reason, &report),
            _ => None,
        };
        let table = tables::results(&report, tables::Rows::All);
        self.last = Some(report);
        Ok(stack([why.unwrap_or_default(), table, self.traced(false)]))
    }

    fn explain(&mut self, transfer: &Transfer, reason: Reason, report: &SetReport) -> Option<String> {
        let servers = &mut self.runner.servers;
        match reason {
            Reason::InsufficientBalance => held(report, transfer.from).map(|held| lacks(transfer, held)),
            Reason::NoQuorum => Some(servers.health().outages().join("\n")),
            Reason::InvalidAmount => Some("the least amount is 1".into()),
            Reason::UnknownAccount => Some(format!("the accounts are 1 to {}", servers.count_accounts())),
            _ => None,
        }
    }
}

/// Says which servers a set reconnects and disconnects before it begins.
fn describe(changes: &[(NodeId, bool)]) -> String {
    let list = |what: &str, wanted: bool| {
        let names = joined(changes.iter().filter(|(_, up)| *up == wanted).map(|(server, _)| server));
        (!names.is_empty()).then(|| format!("{what} {names}"))
    };
    let said: Vec<String> =
        [list("reconnects", true), list("disconnects", false)].into_iter().flatten().collect();
    if said.is_empty() { String::new() } else { fold(&format!("The set first {}.", said.join(" and "))) }
}

/// Why an account cannot pay, such as `account 1 has 5, 5000 are needed`.
pub(super) fn lacks(transfer: &Transfer, held: u64) -> String {
    format!("account {} has {held}, {} are needed", transfer.from, transfer.amount)
}

/// The balance of an account at the end of a set.
fn held(report: &SetReport, account: AccountId) -> Option<u64> {
    let balances = report.modified.get(&account)?;
    let is_live = |server: &NodeId| report.state_of(*server) == ServerState::Live;
    balances.iter().find(|(server, held)| is_live(server) && held.is_some()).and_then(|(_, held)| *held)
}

/// The cluster of the last transaction, as for `LF` in a set file.
fn last_cluster(runner: &Runner, last: Option<&SetReport>) -> ShardId {
    let rows = last.map_or(&[][..], |report| &report.results).iter().rev();
    let mut accounts = rows.filter_map(|row| row.command.accounts().next());
    accounts.find_map(|account| runner.servers.shard_of(account)).unwrap_or(ShardId(1))
}

/// A set of one transfer, for the servers that are live.
fn single(runner: &Runner, transfer: Transfer) -> Set {
    let live = runner.servers.with_state(ServerState::Live);
    let rows = vec![Row { line: 0, command: Command::Transfer(transfer) }];
    Set { number: 0, line: 0, live, contacts: Vec::new(), rows }
}
