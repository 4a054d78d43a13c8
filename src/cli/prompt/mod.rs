//! The interactive prompt of `bank run` and `bank client`, which executes one command at a time.

mod changes;
mod dead_coordinator;
pub(crate) mod editor;
pub mod language;
mod pager;
mod requests;

use std::io::{self, ErrorKind, IsTerminal};
use std::path::Path;

use crate::base::os::durable;
use crate::base::types::text::is_hidden;
use crate::cli::queries::total;
use crate::cli::{hints, reshard};
use crate::set_file::coordinator::check_crosses_shards;
use pager::Pager;

use crate::cli::output::tables;
use crate::cli::prompt::editor::Prompt;
use crate::cli::prompt::language::{Language, PromptCommand};

use crate::base::types::{AccountId, NodeId, Reason, ShardId, Transfer};
use crate::cli::tour::{self, FigureSource};
use crate::runner::Runner;
use crate::runner::report::{Resolved, RowOutcome, ServerState, SetReport};
use crate::set_file::{ReportNote, Set, SetCommand, SetFile, SetRow};
use crate::terminal::exit::{CommandError, Exit, ResultExt, cannot_be};
use crate::terminal::print;
use crate::terminal::print::layout::{count, fold, joined, shape, stack};

/// The directory that `trace` uses if it has no argument.
const DEFAULT_TRACE: &str = "bank-trace";
/// The line number of a row that was typed at the prompt, and so is in no file.
const TYPED_LINE: usize = 0;
pub(super) const SKIPPED_TRANSFERS: &str =
    "the skipped sets move no money, although balances carry over from set to set";
const NO_SET_LEFT: &str = "no set is left; `quit` ends, `transfer A B X` runs one more transaction";

/// Why a run ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum EarlyExit {
    #[error(transparent)]
    Failed(#[from] CommandError),
    #[error(transparent)]
    Output(#[from] io::Error),
}

/// Whether standard input and standard output are a terminal.
pub fn at_terminal() -> bool {
    io::stdin().is_terminal() && print::out_is_terminal()
}

/// Returns the comment above a set, wrapped and without hidden characters.
pub(super) fn comment(file: &SetFile, set: &Set) -> String {
    let is_visible = |c: &char| *c == '\n' || !is_hidden(*c);
    fold(&file.comment(set).chars().filter(is_visible).collect::<String>())
}

/// Runs the prompt until the user leaves it. `next_index` is the index of the first set to run.
pub(super) fn interact(
    runner: &mut Runner,
    file: &SetFile,
    next_index: usize,
    figures: FigureSource,
    is_tour: bool,
) -> Result<(), EarlyExit> {
    let language = Language {
        topology: *runner.topology(),
        roster: runner.servers.roster(),
        has_sets: !file.sets.is_empty(),
        has_threads: runner.servers.are_threads(),
    };
    // Threads elect no leader until the runner has chosen one.
    if language.has_threads {
        runner.catch_up()?;
    }
    let has_user = at_terminal();
    let mut prompt = Prompt::new(language, has_user)?;
    let mut session = PromptSession {
        runner,
        file,
        figures,
        is_tour,
        has_user,
        next_index,
        last: None,
        pager: Pager::default(),
        has_missed_reshard: false,
    };
    print::line(stack([session.greeting(), session.introduction()]))?;
    loop {
        let read = || prompt.read(&session.prompt_text(), session.runner.interrupt());
        let command = match session.runner.untraced(read) {
            Err(e) if e.kind() == ErrorKind::Interrupted => {
                return Err(CommandError::new(Exit::Interrupted, "interrupted").into());
            }
            command => command?,
        };
        session.runner.letters.extend(prompt.letters);
        let has_next = has_user && (session.next_set().is_some() || !session.pager.is_empty());
        let on_enter = match session.has_dead_coordinator() {
            true => has_user.then_some(PromptCommand::Wait),
            false => has_next.then_some(PromptCommand::Next),
        };
        match command.or(on_enter) {
            None => {}
            Some(PromptCommand::Quit) => break,
            Some(command) => match session.execute(command) {
                Ok(answer) if answer.is_empty() => {}
                Ok(answer) => print::line(answer)?,
                Err(EarlyExit::Failed(e)) if e.exit != Exit::Interrupted => {
                    print::line(fold(&format!("error: {e}")))?
                }
                Err(ended) => return Err(ended),
            },
        }
        let late = session.news()?;
        if !late.is_empty() {
            print::line(late)?;
        }
    }
    let recovered = dead_coordinator::await_recovery(session.runner)?;
    if !recovered.is_empty() {
        print::line(recovered)?;
    }
    // The path of the trace page may be among the parts that were never shown.
    let unseen = if session.pager.is_empty() { String::new() } else { write_trace_page(session.runner) };
    if !unseen.is_empty() {
        print::line(unseen)?;
    }
    if let Some(note) = session.runner.servers.exit_warning() {
        print::line(note)?;
    }
    if session.has_missed_reshard {
        return Err(CommandError::failure("--apply-reshard could not make the moves of a set").into());
    }
    Ok(())
}

struct PromptSession<'a> {
    runner: &'a mut Runner,
    file: &'a SetFile,
    figures: FigureSource,
    is_tour: bool,
    /// Whether the prompt runs at a terminal, not from a script.
    has_user: bool,
    /// The index of the next set.
    next_index: usize,
    last: Option<SetReport>,
    /// The output of the last set that has not been shown yet. The command `next` shows it before
    /// it runs another set.
    pager: Pager,
    /// Whether `--apply-reshard` could not make the moves of a set.
    has_missed_reshard: bool,
}

impl PromptSession<'_> {
    fn next_set(&self) -> Option<&Set> {
        self.file.sets.get(self.next_index)
    }

    /// Whether the shards hold the locks of a dead coordinator, which they do until the user
    /// continues.
    fn has_dead_coordinator(&self) -> bool {
        self.runner.paused_orphan().is_some()
    }

    /// Returns the opening text, with examples of first commands. A script gets only one line.
    fn greeting(&mut self) -> String {
        let sets = self.file.sets.len() - self.next_index;
        let all = count(sets as u64, "set");
        if !self.has_user {
            return match sets {
                0 => "`transfer A B X` moves money, `help` lists all commands".into(),
                _ => format!("{all}; `next` runs the first, `help` lists all commands"),
            };
        }
        let bank = shape(&self.runner.servers.context().grown_topology());
        let accounts = self.runner.servers.count_accounts();
        let offered = hints::at_start(self.runner, sets);
        format!("{bank}, with accounts 1 to {accounts}. For example:\n{offered}")
    }

    fn prompt_text(&self) -> String {
        match self.next_set() {
            _ if self.has_dead_coordinator() => "bank (next: wait)> ".into(),
            _ if !self.pager.is_empty() => "bank (press Enter for more)> ".into(),
            Some(set) => format!("bank (next: set {})> ", set.number),
            None if self.file.sets.is_empty() => "bank> ".into(),
            None => "bank (no sets left)> ".into(),
        }
    }

    /// Executes a command, and returns its output. If the command has to wait for the recovery of a
    /// dead coordinator's transfer, that happens first.
    fn execute(&mut self, command: PromptCommand) -> Result<String, EarlyExit> {
        // The unseen output describes the bank before this command.
        if command != PromptCommand::Next && !self.pager.is_empty() {
            print::line(self.pager.take_all())?;
        }
        if dead_coordinator::waits_for_recovery(&command) {
            let recovered = dead_coordinator::await_recovery(self.runner)?;
            if !recovered.is_empty() {
                print::line(recovered)?;
            }
        }
        Ok(self.dispatch(command)?)
    }

    /// Describes the outcomes that the last command has made known without reporting them.
    fn news(&mut self) -> Result<String, CommandError> {
        let orphans = dead_coordinator::news(self.runner)?;
        let resolved = self.runner.take_resolved();
        let rows = self.describe_resolved(&resolved)?;
        let page = if resolved.is_empty() { String::new() } else { write_trace_page(self.runner) };
        Ok(stack([orphans, rows, page, requests::late_outcomes(self.runner)]))
    }

    /// Formats late outcomes that belong to no set's report, and adds them to the last report.
    fn describe_resolved(&mut self, resolved: &[Resolved]) -> Result<String, CommandError> {
        if let Some(last) = &mut self.last {
            let accounts = resolved.iter().flat_map(|late| late.command.accounts());
            last.modified.extend(self.runner.servers.balances(accounts)?);
            last.resolved.extend_from_slice(resolved);
        }
        Ok(tables::resolved(resolved, self.runner.letters))
    }

    fn dispatch(&mut self, command: PromptCommand) -> Result<String, CommandError> {
        let runner = &mut *self.runner;
        Ok(match command {
            PromptCommand::Next if !self.pager.is_empty() => self.pager.take_screen(),
            PromptCommand::Next => self.run_next()?,
            PromptCommand::Skip => self.skip(),
            PromptCommand::SkipTo(number) => self.skip_to(number)?,
            PromptCommand::Row(row) => self.run_row(row)?,
            PromptCommand::Request(typed) => requests::execute(runner, &typed)?,
            PromptCommand::Wait => dead_coordinator::wait(runner)?,
            PromptCommand::Balance(accounts) => {
                let table = super::queries::balances(runner, &accounts)?;
                let note = "The transfer of the dead coordinator changes no balance while it is in doubt.";
                if runner.orphans().next().is_some() { stack([table, note.into()]) } else { table }
            }
            PromptCommand::Locks => super::queries::locks(runner)?,
            PromptCommand::Wal(servers) => super::queries::wal(runner, &servers)?,
            PromptCommand::History(accounts) => {
                stack([super::queries::histories(runner, &accounts)?, reshard::earlier_logs(runner)])
            }
            PromptCommand::Log(servers, rows) => super::queries::logs_of(runner, &servers, rows)?,
            PromptCommand::Slot(slot) => super::queries::slot(runner, slot)?,
            PromptCommand::Total => total(runner)?,
            PromptCommand::Status => {
                let health = runner.servers.health();
                format!("{}\n{}", fold(&health.verdict()), health.table(runner.servers.account_map()))
            }
            PromptCommand::Db if let Some(report) = &mut self.last => {
                // Show the current balances, not those at the end of the set.
                report.modified = runner.servers.balances(report.modified.keys().copied())?;
                report.performance.servers = runner.servers.server_rows();
                tables::modified(report, tables::RowLimit::All)
            }
            PromptCommand::Performance { has_details, wants_whole_run } => {
                let period = runner.period(wants_whole_run);
                let last_set = self.last.as_ref().map(|set| &set.performance);
                match has_details {
                    true => super::queries::details(runner, period, last_set),
                    false => super::queries::overview(runner, period, last_set)?,
                }
            }
            PromptCommand::Console => format!("open {} in a browser", runner.servers.console()?),
            PromptCommand::Views { wants_whole_run } => super::queries::views(runner, wants_whole_run),
            PromptCommand::Reshard if let Some(report) = &self.last => reshard::propose(runner, report)?,
            PromptCommand::ApplyReshard if let Some(report) = &self.last => {
                let mut plan = runner.plan_reshard(report)?;
                stack([reshard::apply(runner, &mut plan)?, write_trace_page(runner)])
            }
            PromptCommand::UndoReshard => stack([reshard::undo(runner)?, write_trace_page(runner)]),
            PromptCommand::SaveMoves(path) if let Some(report) = &self.last => {
                reshard::save(runner, report, &path)?
            }
            PromptCommand::Save(path) if let Some(report) = &self.last => {
                durable::write(&path, tables::everything(report) + "\n")
                    .or_failure(cannot_be("written", &path))?;
                format!("saved to {}", path.display())
            }
            PromptCommand::Db
            | PromptCommand::Reshard
            | PromptCommand::ApplyReshard
            | PromptCommand::SaveMoves(_)
            | PromptCommand::Save(_) => {
                "no set has run yet; `transfer A B X` runs as a set of its own".into()
            }
            PromptCommand::Trace(dir) => self.trace(&dir)?,
            PromptCommand::FailLeader => {
                let text = changes::fail_leader(runner, last_cluster(runner, self.last.as_ref()))?;
                stack([dead_coordinator::with_locks(runner, text)?, write_trace_page(runner)])
            }
            PromptCommand::Change(change, servers) => {
                let text = changes::apply(runner, change, &servers)?;
                stack([dead_coordinator::with_locks(runner, text)?, write_trace_page(runner)])
            }
            PromptCommand::Help(text) => text,
            PromptCommand::Clear if print::out_is_terminal() => print::CLEAR.into(),
            PromptCommand::Clear | PromptCommand::Quit => String::new(),
        })
    }

    fn run_next(&mut self) -> Result<String, CommandError> {
        let Some(set) = self.file.sets.get(self.next_index) else { return Ok(NO_SET_LEFT.into()) };
        self.next_index += 1;
        let changed = match self.runner.resets_each_set() {
            true => describe_new_bank(self.runner, set),
            false => describe_changes(&self.runner.servers.changes(&set.live)),
        };
        let report = self.runner.run_set(set)?;
        let mut shown = vec![changed, tables::outcomes(&report)];
        if report.performance.aborted.contains_key(&RowOutcome::Aborted(Reason::NoQuorum)) {
            shown.extend(self.runner.servers.health().outages());
        }
        let reshards = self.runner.earlier_dirs().len();
        let mut reports = Vec::new();
        for note in self.file.requested_reports(set) {
            reports.push(match tour::requested_report(self.runner, self.file, note, &report, self.figures) {
                Err(e) if e.exit != Exit::Interrupted => {
                    self.has_missed_reshard |= note == ReportNote::Reshard;
                    fold(&format!("error: {e}"))
                }
                text => text?,
            });
        }
        // The user may leave before the pager reaches the report.
        if self.has_user && self.runner.earlier_dirs().len() > reshards {
            shown.push("Accounts have moved after this set. Its last report lists them.".into());
        }
        self.last = Some(report);
        let ending = if self.next_set().is_none() { self.ending() } else { write_trace_page(self.runner) };
        let needs_paging = !reports.is_empty() || self.next_set().is_none() && !ending.is_empty();
        let parts = [stack(shown)].into_iter().chain(reports).chain([ending, self.introduction()]);
        if !(self.has_user && needs_paging) {
            return Ok(stack(parts));
        }
        self.pager = Pager::new(parts);
        Ok(self.pager.take_screen())
    }

    /// Returns the comment above the next set, or an empty string if there is none.
    fn introduction(&self) -> String {
        let set = self.next_set().filter(|set| !self.file.comment(set).is_empty());
        set.map_or(String::new(), |set| format!("\nNext, set {}:\n{}", set.number, comment(self.file, set)))
    }

    /// Writes the trace page, and returns the text after the last set: the path of that page, and
    /// commands to try next. The text is empty for a script that records no trace.
    fn ending(&mut self) -> String {
        let page = match self.runner.write_trace() {
            Ok(None) if !self.has_user => return String::new(),
            Ok(page) => page.map_or(String::new(), tour::page_note),
            Err(e) => format!("error: {e}"),
        };
        let Some(last) = &self.last else { return page };
        let further =
            if self.is_tour { tour::further_runs("Beyond the tour, after `quit`:") } else { String::new() };
        stack([page, hints::after_sets(self.runner, last), further])
    }

    /// Starts recording a trace into `dir`. If `dir` is the default and a recording is in progress,
    /// that recording continues.
    fn trace(&mut self, dir: &Path) -> Result<String, CommandError> {
        if dir == Path::new(DEFAULT_TRACE)
            && let Some(page) = self.runner.write_trace()?
        {
            let page = page.display();
            return Ok(format!("recording already; `trace DIR` begins another page\ntrace: {page}"));
        }
        self.runner.start_trace(dir, "The prompt", self.file)?;
        Ok(format!("recording; {} shows each set and transfer from now on", dir.join("index.html").display()))
    }

    fn skip(&mut self) -> String {
        let Some(set) = self.next_set() else { return NO_SET_LEFT.into() };
        let skipped = format!("set {} is left out", set.number);
        self.next_index += 1;
        let has_ended = self.next_set().is_none() && self.last.is_some();
        stack([skipped, if has_ended { self.ending() } else { self.introduction() }])
    }

    /// Makes the set with this number the next one.
    fn skip_to(&mut self, number: u64) -> Result<String, CommandError> {
        let index = self.file.find_set(number, self.next_index).map_err(CommandError::usage)?;
        let misses_transfers = index > self.next_index && !self.runner.resets_each_set();
        self.next_index = index;
        let caveat = if misses_transfers { format!("; {SKIPPED_TRANSFERS}") } else { String::new() };
        Ok(stack([fold(&format!("set {number} is next{caveat}")), self.introduction()]))
    }

    /// Runs a row as a set of its own.
    fn run_row(&mut self, row: SetCommand) -> Result<String, CommandError> {
        match row {
            SetCommand::Transfer(_)
            | SetCommand::Transaction(_)
            | SetCommand::Keyed(_)
            | SetCommand::Balance(_)
            | SetCommand::Fail(_)
            | SetCommand::FailLeader
            | SetCommand::Recover(_) => Ok(stack([self.run_typed(row)?, write_trace_page(self.runner)])),
            SetCommand::FailCoordinator(_, ref transfers) => {
                check_crosses_shards(transfers, self.runner.servers.account_map())
                    .map_err(CommandError::usage)?;
                let outcome = self.run_typed(row)?;
                Ok(stack([outcome, write_trace_page(self.runner), dead_coordinator::announce(self.runner)?]))
            }
            SetCommand::Partition(_) | SetCommand::Heal => {
                let (text, resolved) = changes::partition(self.runner, row)?;
                let text = stack([text, self.describe_resolved(&resolved)?]);
                Ok(stack([dead_coordinator::with_locks(self.runner, text)?, write_trace_page(self.runner)]))
            }
        }
    }

    /// Runs a row, and formats its outcome. If a single transfer without a key aborts, the first
    /// line of the output says why.
    fn run_typed(&mut self, row: SetCommand) -> Result<String, CommandError> {
        let report = self.runner.run_typed(&typed_set(self.runner, row))?;

        let result = &report.results[0];
        let why = match (result.outcome, result.command.transfers()) {
            (RowOutcome::Aborted(reason), [transfer]) if result.command.key().is_none() => {
                self.explain(transfer, reason, &report)
            }
            _ => None,
        };
        let table = tables::results(&report, tables::RowLimit::All);
        let late = tables::resolved(&report.resolved, self.runner.letters);
        self.last = Some(report);
        Ok(stack([why.unwrap_or_default(), table, late]))
    }

    fn explain(&mut self, transfer: &Transfer, reason: Reason, report: &SetReport) -> Option<String> {
        let servers = &mut self.runner.servers;
        match reason {
            Reason::InsufficientBalance => {
                live_balance(report, transfer.from).map(|balance| describe_shortfall(transfer, balance))
            }
            Reason::NoQuorum => Some(servers.health().outages().join("\n")),
            Reason::LockContention => Some("a transfer in doubt holds a lock; `locks` shows which".into()),
            Reason::InvalidAmount => Some("the minimum amount is 1".into()),
            Reason::UnknownAccount => Some(format!("the accounts are 1 to {}", servers.count_accounts())),
            _ => None,
        }
    }
}

/// Writes the page of a traced run, and returns a line with its path or with an error. Returns an
/// empty string if the run is not traced.
fn write_trace_page(runner: &mut Runner) -> String {
    match runner.write_trace() {
        Ok(None) => String::new(),
        Ok(Some(page)) => format!("trace: {}", page.display()),
        Err(e) => format!("error: {e}"),
    }
}

/// Describes the new bank on which `set` begins.
fn describe_new_bank(runner: &Runner, set: &Set) -> String {
    let down = joined(
        runner.servers.context().founding_clusters().servers().filter(|server| !set.live.contains(server)),
    );
    let without = if down.is_empty() { down } else { format!(", and disconnects {down}") };
    fold(&stack([
        format!("The set begins on a new bank{without}."),
        reshard::kept_moves(runner).unwrap_or_default(),
    ]))
}

/// Describes which servers a set reconnects (`true`) and disconnects (`false`) before it begins.
fn describe_changes(changes: &[(NodeId, bool)]) -> String {
    let list = |what: &str, wanted: bool| {
        let names = joined(changes.iter().filter(|(_, up)| *up == wanted).map(|(server, _)| server));
        (!names.is_empty()).then(|| format!("{what} {names}"))
    };
    let phrases: Vec<String> =
        [list("reconnects", true), list("disconnects", false)].into_iter().flatten().collect();
    if phrases.is_empty() {
        String::new()
    } else {
        fold(&format!("The set first {}.", phrases.join(" and ")))
    }
}

/// Explains why an account with this `balance` cannot pay, such as `account 1 has 5, 5000 are
/// needed`.
pub(super) fn describe_shortfall(transfer: &Transfer, balance: u64) -> String {
    let verb = if transfer.amount == 1 { "is" } else { "are" };
    format!("account {} has {balance}, {} {verb} needed", transfer.from, transfer.amount)
}

/// Returns the balance of an account on a live server at the end of a set.
fn live_balance(report: &SetReport, account: AccountId) -> Option<u64> {
    let balances = report.modified.get(&account)?;
    let is_live = |server: &NodeId| report.state_of(*server) == ServerState::Live;
    balances
        .iter()
        .find(|(server, balance)| is_live(server) && balance.is_some())
        .and_then(|(_, balance)| *balance)
}

/// Returns the cluster that `LF` means, as in a set file: that of the first account in the last
/// transaction or read. The default is the first cluster.
fn last_cluster(runner: &Runner, last: Option<&SetReport>) -> ShardId {
    let rows = last.map_or(&[][..], |report| &report.results).iter().rev();
    let mut accounts = rows.filter_map(|row| row.command.accounts().next());
    accounts.find_map(|account| runner.servers.shard_of(account)).unwrap_or(ShardId(1))
}

/// Builds a set of one row, which keeps the currently live servers.
fn typed_set(runner: &Runner, command: SetCommand) -> Set {
    let live = runner.servers.up();
    let rows = vec![SetRow { line: TYPED_LINE, command }];
    Set { number: 0, line: TYPED_LINE, live, contacts: Vec::new(), rows }
}
