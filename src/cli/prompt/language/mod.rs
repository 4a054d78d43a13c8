//! The language of the prompt.
//!
//! Older names such as `PrintBalance(100)` are aliases. Names are case-insensitive, and parentheses
//! are optional. Transactions can be typed as in set files, and the set file parser also reads the
//! names of accounts and servers. A line with a named account is instead a request of the grammar
//! that Redis clients use; see [`TypedRequest`].
//!
//! Deliberately absent: the execution of commands, and the [line editor](super::editor).

mod arguments;
mod help;
mod vocabulary;

use std::path::PathBuf;

use arguments::{MAX_ACCOUNTS, is_separator, quoted, read_account, unexpected, words};
use vocabulary::{ALL, Availability, DATASTORE, LEDGER, NAMED, PAST, REJOIN, Spec, Takes, WHOLE_RUN, find};

use crate::base::config::{Roster, Topology};
use crate::base::types::{AccountId, NodeId, Slot};
use crate::cli::output::tables::RowLimit;
use crate::cli::request::{self, ManualPage, TypedRequest};
use crate::ledger::Invalid;
use crate::runner::report::ServerChange;
use crate::set_file::{Letters, Partition, RowMistake, SetCommand, coordinator, keyed, transaction};
use crate::terminal::print::layout::cluster;

/// A parsed command. Each list has at least one item, and lists of accounts and of servers have no
/// duplicates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PromptCommand {
    /// Run the next set.
    Next,
    /// Skip the next set.
    Skip,
    /// Make the set with this number the next one.
    SkipTo(u64),
    /// Show the balances of accounts on each server of their clusters.
    Balance(Vec<AccountId>),
    /// Show the most recent transfers of accounts.
    History(Vec<AccountId>),
    Log(Vec<NodeId>, RowLimit),
    /// Show one slot of the log on each server.
    Slot(Slot),
    /// Show which transaction holds which lock.
    Locks,
    /// Show the newest records in the write-ahead logs of servers.
    Wal(Vec<NodeId>),
    /// Show the total of all money.
    Total,
    /// Show the current balances of the accounts in the last set.
    Db,
    /// Show the health of each cluster.
    Status,
    /// Show throughput and latency, as an overview or in detail.
    Performance {
        has_details: bool,
        wants_whole_run: bool,
    },
    /// Show the address of the console.
    Console,
    /// List the elections so far.
    Views {
        wants_whole_run: bool,
    },
    /// Show which accounts to move to other shards.
    Reshard,
    /// Move these accounts.
    ApplyReshard,
    /// Return all moved accounts to the shards of their ranges.
    UndoReshard,
    /// Write these moves to a file.
    SaveMoves(PathBuf),
    Change(ServerChange, Vec<NodeId>),
    /// Fail the leader of the cluster in which the last transaction began.
    FailLeader,
    /// Wait until the shards have finished the transfers of a dead coordinator.
    Wait,
    /// Run a row of a set file as a set of its own. Reads and changes of servers have commands that
    /// show more, and so do not take this way.
    Row(SetCommand),
    /// A request of named accounts, or `transact` or `cancel` for numbered ones.
    Request(TypedRequest),
    Save(PathBuf),
    /// Record all further sets for a trace page in this directory.
    Trace(PathBuf),
    /// Show this help text.
    Help(String),
    Clear,
    Quit,
}

impl PromptCommand {
    /// Returns the accounts that `line`, the text of this command, writes as letters.
    pub(crate) fn letters(&self, line: &str) -> Letters {
        match self {
            PromptCommand::Balance(_) | PromptCommand::History(_) => Letters::in_text(line),
            PromptCommand::Row(row) if row.accounts().next().is_some() => Letters::in_text(line),
            _ => Letters::default(),
        }
    }
}

/// The reason why a line is not a valid command. The message is one line that names the mistake and
/// the valid input.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PromptError {
    #[error("unknown command {}; {advice}", quoted(name))]
    Unknown { name: String, advice: String },
    #[error("{name}: these servers are separate processes; {advice}")]
    NeedsThreads { name: &'static str, advice: &'static str },
    #[error("{0}: there are no sets here; `bank run FILE` has some")]
    NeedsSets(&'static str),
    /// One of the errors below, prefixed with the usage of its command.
    #[error("{usage}: {why}")]
    Argument { usage: String, why: Box<PromptError> },
    #[error("{expected}, got {}", quoted(got))]
    Unexpected { expected: String, got: String },
    #[error("one command takes {MAX_ACCOUNTS} accounts at most, got {0}; `total` adds up all")]
    TooManyAccounts(u64),
    #[error("the name of the file to write is missing")]
    NoFile,
    #[error(transparent)]
    Transaction(#[from] RowMistake),
    #[error("{name}: {why}")]
    Request { name: &'static str, why: Invalid },
}

/// The parser of the prompt, with the facts about the bank and the sets that determine which
/// commands are valid.
#[derive(Clone, Debug)]
pub struct Language {
    pub topology: Topology,
    /// All servers, including those of added clusters, which `topology` lacks.
    pub roster: Roster,
    pub has_sets: bool,
    /// Whether the servers are threads of this process.
    pub has_threads: bool,
}

impl Language {
    fn offers(&self, spec: &Spec) -> bool {
        match spec.availability {
            Availability::Everywhere => true,
            Availability::Sets => self.has_sets,
            Availability::Threads(_) => self.has_threads,
        }
    }

    fn commands(&self) -> impl Iterator<Item = &'static Spec> {
        vocabulary::commands().filter(|spec| self.offers(spec))
    }

    /// Parses one line. Returns `None` if it is empty.
    pub fn parse(&self, line: &str) -> Result<Option<PromptCommand>, PromptError> {
        let line = line.trim();
        if line.is_empty() {
            return Ok(None);
        }
        let (name, argument) = match line.starts_with(['(', '-']) {
            true => (name_of_bare(line), line),
            false => split_name(line),
        };
        let spec = self.offered(name)?;
        let argument = argument.trim();
        if argument == "--help" {
            return Ok(Some(PromptCommand::Help(help::explain(spec))));
        }
        // The meaning for numbered accounts takes precedence. Only a line that has none is parsed
        // as a request of the grammar.
        let built = self.build(spec, line, argument).or_else(|why| {
            let is_request =
                matches!(spec.takes, Takes::Request(_)) || arguments::has_named_account(spec, argument);
            if is_request && let Some(parsed) = request(spec.name, argument) {
                return parsed;
            }
            Err(PromptError::Argument { usage: spec.usage(), why: Box::new(why) })
        });
        built.map(Some)
    }

    /// Returns the command called `name`, or the reason why this prompt does not offer it.
    fn offered(&self, name: &str) -> Result<&'static Spec, PromptError> {
        let spec = find(name).ok_or_else(|| self.unknown_command(name))?;
        match spec.availability {
            _ if self.offers(spec) => Ok(spec),
            Availability::Threads(advice) => Err(PromptError::NeedsThreads { name: spec.name, advice }),
            _ => Err(PromptError::NeedsSets(spec.name)),
        }
    }

    fn build(&self, spec: &Spec, line: &str, argument: &str) -> Result<PromptCommand, PromptError> {
        let topology = &self.topology;
        let is_empty = |text: &str| text.chars().all(is_separator);
        match &spec.takes {
            Takes::Nothing(command) if is_empty(argument) => Ok(command.clone()),
            Takes::Nothing(_) => Err(unexpected("nothing may follow it", argument)),
            Takes::Accounts(make) => arguments::accounts(spec, argument, topology).map(make),
            Takes::Servers(change) => {
                let (change, servers) = match (change, arguments::option(argument, REJOIN)) {
                    (ServerChange::Restart, (servers, true)) => (ServerChange::Rejoin, servers),
                    _ => (*change, argument.into()),
                };
                Ok(PromptCommand::Change(change, arguments::servers(spec, &servers, &self.roster)?))
            }
            Takes::Log => {
                let (servers, shows_all) = arguments::option(argument, ALL);
                let shows_all = shows_all || starts_with(line, DATASTORE);
                let servers = arguments::servers(
                    spec,
                    if is_empty(&servers) { "all" } else { &servers },
                    &self.roster,
                )?;
                Ok(PromptCommand::Log(servers, if shows_all { RowLimit::All } else { RowLimit::Abridged }))
            }
            Takes::Wal => arguments::servers(spec, argument, &self.roster).map(PromptCommand::Wal),
            Takes::Slot => match argument.trim_matches(is_separator).parse() {
                Ok(slot @ 1..) => Ok(PromptCommand::Slot(Slot(slot))),
                _ => Err(unexpected("N is the number of a slot, from 1, as `log` lists them", argument)),
            },
            Takes::Set => match words(&argument.to_lowercase())[..] {
                [] => Ok(PromptCommand::Skip),
                [number] | ["to" | "set", number] | ["to", "set", number]
                    if let Ok(number) = number.parse() =>
                {
                    Ok(PromptCommand::SkipTo(number))
                }
                _ => Err(unexpected("N is the number of the set to go to", argument)),
            },
            Takes::Performance => {
                let [has_details, wants_whole_run] = arguments::flags(argument, [ALL, WHOLE_RUN])?;
                Ok(PromptCommand::Performance { has_details, wants_whole_run })
            }
            Takes::Views => {
                let [wants_whole_run] = arguments::flags(argument, [WHOLE_RUN])?;
                Ok(PromptCommand::Views { wants_whole_run })
            }
            Takes::Groups => {
                let partition = Partition::parse(argument, &self.roster)?.checked(&self.roster)?;
                Ok(PromptCommand::Row(SetCommand::Partition(partition)))
            }
            Takes::Reshard => arguments::reshard(argument),
            Takes::Transfer => match (keyed::parse(argument), transaction::parse(argument)) {
                (Some(parsed), _) => Ok(PromptCommand::Row(parsed?)),
                (None, Some(transfers)) => Ok(PromptCommand::Row(SetCommand::Transaction(transfers?.into()))),
                (None, None) => Ok(PromptCommand::Row(SetCommand::Transfer(arguments::transfer(argument)?))),
            },
            Takes::CoordinatorFailure => {
                let (point, _) = coordinator::split_word(line).ok_or_else(|| coordinator::misplaced(line))?;
                let transfers = match transaction::parse(argument) {
                    _ if keyed::parse(argument).is_some() => return Err(coordinator::misplaced(line).into()),
                    Some(transfers) => transfers?,
                    None => vec![arguments::transfer(argument)?],
                };

                Ok(PromptCommand::Row(SetCommand::FailCoordinator(point, transfers.into())))
            }
            Takes::Pending(_) => match keyed::parse(line) {
                Some(parsed) => Ok(PromptCommand::Row(parsed?)),
                None => Err(unexpected("its parts are missing", argument)),
            },
            Takes::File(make) => arguments::file(argument).map(make),
            Takes::Directory(usual, make) => {
                arguments::file(if argument.is_empty() { usual } else { argument }).map(make)
            }
            Takes::Topic => match argument.split(is_separator).find(|word| !word.is_empty()) {
                Some(name) if name.eq_ignore_ascii_case(LEDGER) => Ok(PromptCommand::Help(help::ledger())),
                Some(name) if name.eq_ignore_ascii_case(NAMED) => Ok(PromptCommand::Help(help::named())),
                Some(name) if name.eq_ignore_ascii_case(PAST) => Ok(PromptCommand::Help(help::past())),
                Some(name) => Ok(PromptCommand::Help(help::explain(self.offered(name)?))),
                None => Ok(PromptCommand::Help(self.help())),
            },
            Takes::Request(_) => Err(unexpected("the words of a request are needed", argument)),
        }
    }

    /// Returns the error for an unknown command. It suggests the commands that begin with `name`,
    /// or else one with a similar spelling.
    fn unknown_command(&self, name: &str) -> PromptError {
        let lower = name.to_lowercase();
        let begun = self.commands().map(|spec| spec.name).filter(|known| starts_with(known, name));
        let mut meant: Vec<&str> = begun.collect();
        if meant.is_empty() {
            let distance = |known: &&str| strsim::damerau_levenshtein(&lower, &known.to_lowercase());
            let names = self.commands().flat_map(Spec::names).filter(|known| known.len() > 2);
            let is_near = |known: &&str| distance(known) <= name.chars().count() / 3;
            meant.extend(names.min_by_key(distance).filter(is_near));
        }
        let advice = match meant.is_empty() || name.is_empty() {
            true => "`help` lists all commands".into(),
            false => format!("did you mean `{}`?", meant.join("` or `")),
        };
        PromptError::Unknown { name: name.into(), advice }
    }

    /// Returns the rest of the command that `typed` begins, and the length in bytes of its part
    /// before the placeholders, which the user can accept. Returns `None` if there is nothing to
    /// suggest, as for an empty line.
    pub fn hint(&self, typed: &str) -> Option<(String, usize)> {
        let (name, argument) = split_name(typed);
        if name.is_empty() {
            return None;
        }
        if argument.is_empty() {
            let begins = |spec: &&Spec| starts_with(spec.name, name);
            let spec =
                find(name).filter(|spec| self.offers(spec)).or_else(|| self.commands().find(begins))?;
            let rest = if starts_with(spec.name, name) { &spec.name[name.len()..] } else { "" };
            let arguments: String = spec.arguments().iter().map(|argument| format!(" {argument}")).collect();
            return Some((format!("{rest}{arguments}"), rest.len())).filter(|(hint, _)| !hint.is_empty());
        }
        let spec = find(name).filter(|spec| self.offers(spec))?;
        let given = words(argument);
        let arguments = spec.arguments();
        let left = arguments.get(given.len()..).filter(|left| !left.is_empty())?;
        // An option is the last argument.
        if given.iter().any(|word| word.starts_with("--")) {
            return None;
        }
        let space = if typed.ends_with([' ', '(', ',']) { "" } else { " " };
        Some((format!("{space}{}", left.join(" ")), 0))
    }

    /// Returns the byte offset of the last word of `typed`, and the completions that can replace
    /// that word. File names are not completed here.
    pub fn completions(&self, typed: &str) -> (usize, Vec<String>) {
        let start =
            typed.char_indices().rfind(|(_, c)| is_separator(*c)).map_or(0, |(at, c)| at + c.len_utf8());
        let (before, word) = typed.split_at(start);
        let (name, _) = split_name(before.trim_start());
        let takes = find(name).filter(|spec| self.offers(spec)).map(|spec| &spec.takes);
        // Aliases and clusters are offered only once the user has typed a letter of the word.
        let max_extras = if word.is_empty() { 0 } else { usize::MAX };
        let servers = |option: Option<&str>| {
            let clusters = self.roster.shards().map(cluster).take(max_extras);
            let others = ["all"].into_iter().chain(option).map(String::from);
            let servers = self.roster.servers().map(|server| server.to_string());
            servers.chain(clusters).chain(others).collect()
        };
        let mut offered: Vec<String> = match takes {
            Some(Takes::Servers(change)) => servers((*change == ServerChange::Restart).then_some(REJOIN)),
            Some(Takes::Log) => servers(Some(ALL)),
            Some(Takes::Groups) => self.roster.servers().map(|server| server.to_string()).collect(),
            Some(Takes::Wal) => servers(None),
            Some(Takes::Performance) => vec![ALL.into(), WHOLE_RUN.into()],
            Some(Takes::Reshard) => {
                vec![vocabulary::APPLY.into(), vocabulary::SAVE.into(), vocabulary::UNDO.into()]
            }
            Some(Takes::Views) => vec![WHOLE_RUN.into()],
            _ if before.trim().is_empty() || matches!(takes, Some(Takes::Topic)) => {
                let names = self.commands().flat_map(|spec| spec.names().take(max_extras.saturating_add(1)));
                let topics: &[&str] = if takes.is_some() { &[LEDGER, NAMED, PAST] } else { &[] };
                let names = names.chain(topics.iter().copied());
                names.filter(|name| name.len() > word.len()).map(String::from).collect()
            }
            Some(takes) if matches!(takes, Takes::Request(_)) || before.contains('/') => {
                let page = ManualPage::of(name).filter(|page| words(before).len() > page.operands.len());
                let keywords = page.iter().flat_map(|page| &page.keywords).map(|keyword| keyword.word);
                let json = page.filter(|page| page.has_json).map(|_| "--json");
                keywords.chain(json).map(String::from).collect()
            }
            _ => Vec::new(),
        };
        offered.retain(|name| starts_with(name, word));
        (start, offered)
    }
}

/// Parses a request of the grammar. Returns `None` if the grammar has no such request.
fn request(name: &'static str, argument: &str) -> Option<Result<PromptCommand, PromptError>> {
    let parsed = match request::split(&format!("{name} {argument}")) {
        Ok(words) => TypedRequest::parse(&words)?,
        Err(why) => Err(why),
    };
    Some(parsed.map(PromptCommand::Request).map_err(|why| PromptError::Request { name, why }))
}

/// Whether `name` begins with `typed`, ignoring case.
fn starts_with(name: &str, typed: &str) -> bool {
    name.get(..typed.len()).is_some_and(|head| head.eq_ignore_ascii_case(typed))
}

/// Whether the argument of the command in `typed` is a file or a directory.
pub(crate) fn takes_file(typed: &str) -> bool {
    let (name, rest) = split_name(typed.trim_start());
    !rest.is_empty()
        && find(name).is_some_and(|spec| matches!(spec.takes, Takes::File(_) | Takes::Directory(..)))
}

fn split_name(line: &str) -> (&str, &str) {
    line.split_at(line.find(|c: char| c.is_whitespace() || "([{".contains(c)).unwrap_or(line.len()))
}

/// Returns the command that is implied by bare transactions as in set files: `transfer` for `(100,
/// 501, 8)`, and `balance` for reads such as `(100) (200)`.
fn name_of_bare(transactions: &str) -> &'static str {
    let mut each = transactions.split_inclusive(')').map(|one| one.trim_start_matches([' ', ',', ';']));
    let is_read = |one: &str| read_account(one).is_some() || one.contains('/') && words(one).len() == 1;
    if each.all(|one| one.is_empty() || is_read(one)) { "balance" } else { "transfer" }
}
