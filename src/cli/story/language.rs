//! The commands of a story. Those that the prompt has, too, are parsed by its [`Language`].

use std::time::Duration;

use super::resizing::PlannedServers;
use super::setting::Setting;
use super::words::{Links, Words, coordinator_number, time, unknown, without_comment};
use crate::base::config::{Amendment, Topology};
use crate::base::types::{AccountId, ShardId, TxnId};
use crate::cli::prompt::language::{Language, PromptCommand, PromptError};
use crate::cli::request::split;
use crate::coordinator::{Detail, Op};
use crate::protocols::resp;
use crate::runner::op_of;
use crate::runner::report::ServerChange;
use crate::set_file::text::plain;
use crate::set_file::{SetCommand, cell};
use crate::sim::stage::{Moment, Place, Topic, Trigger};
use crate::sim::world::clients::accounts_of;

/// The longest time that one `run` lets pass.
const MAX_RUN: Duration = Duration::from_secs(60);
/// The furthest that a wall clock is set ahead, a hundred years.
const MAX_AHEAD: Duration = Duration::from_hours(100 * 365 * 24);

/// The usage of each command that `help` lists, and what it does.
pub(super) const COMMANDS: [(&str, &str); 27] = [
    ("transfer 1 2 3", "submit a transfer; `K2 transfer …` uses another coordinator"),
    ("read 1", "submit a read of a balance"),
    ("step 3", "deliver three messages"),
    ("run 2s", "let time pass"),
    ("until S1 decides", "let time pass until a line has this text"),
    ("lose Accept S1 S3", "lose the next such message; `lose 20%` for any"),
    ("delay S1 S2", "hold the messages of a link back"),
    ("deliver S1 S2", "let them continue"),
    ("cut S1 S2", "cut a link; `cut S1 -> S2` only one way"),
    ("heal", "mend all links, and end `lose 20%`"),
    ("crash S1", "also `crash S1 after Accept S2`, `crash S1 before sync`"),
    ("restart S1", "start a server from its disk, or a new coordinator"),
    ("fail S1", "disconnect a server"),
    ("recover S1", "bring it back"),
    ("pause coordinator", "suspend it, until `resume coordinator`"),
    ("campaign S2", "start phase 1"),
    ("resize C1 5", "change the number of servers; `resize C1 cancel` stops"),
    ("replace S3", "let a new server take its place"),
    ("show heartbeats", "or `syncs` or `bookkeeping`; `hide` undoes it"),
    ("balance 1 2", "the balances on each server"),
    ("log", "the committed transactions"),
    ("slot 3", "one slot on each server"),
    ("locks", "the locked accounts"),
    ("wal S1", "the newest records on a disk"),
    ("views", "the elections so far"),
    ("status", "the role, ballot and slots of each server"),
    ("total", "the sum of all money"),
];

/// The names of the commands that `help` does not list.
const OTHER_COMMANDS: &str =
    "resume hide start hold post void reserved ask open lookup ahead exchange full space bank help quit";

const TOPICS: [(&str, Topic); 3] =
    [("heartbeats", Topic::Heartbeats), ("syncs", Topic::Syncs), ("bookkeeping", Topic::Bookkeeping)];

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Command {
    /// Submit an operation to the coordinator with this number, or else to the oldest one.
    Submit(Option<u32>, Op),
    Step(u32),
    Run(Duration),
    Until(String),
    /// Set a trigger, which is written like this.
    Arm(Trigger, String),
    /// Lose this many of a thousand messages.
    LoseShare(u64),
    Delay(Links),
    Deliver(Links),
    Cut(Links),
    Heal,
    Change(Change, Vec<Place>),
    /// Announce or cancel a change of a cluster's servers.
    Amend(ShardId, Amendment),
    /// Show or hide topics.
    Show(Vec<Topic>, bool),
    /// Look at the servers.
    Query(PromptCommand),
    /// Execute a command without its output.
    Silently(Box<Command>),
    Help,
    Quit,
}

/// A fault or repair that a command applies to a server or a coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Change {
    Crash,
    Restart,
    Fail,
    /// Reconnect it, or start it if it is not running.
    Recover,
    Pause,
    Resume,
    Campaign,
    /// Restart it with its other disk: first a new one, then the old one.
    ExchangeDisk,
    FillDisk,
    FreeDisk,
    SetClockAhead(Duration),
}

impl Change {
    fn check(self, place: Place) -> Result<(), &'static str> {
        match self {
            Change::Crash | Change::Restart | Change::Recover => Ok(()),
            Change::Pause | Change::Resume if place.is_coordinator() => Ok(()),
            Change::Pause | Change::Resume => {
                Err("only a coordinator pauses; `delay S1 all` holds up a server")
            }
            _ if place.is_coordinator() => Err("this is for servers; a coordinator can `crash` or `pause`"),
            _ => Ok(()),
        }
    }
}

#[derive(Clone)]
pub(super) struct Parser {
    topology: Topology,
    servers: PlannedServers,
    has_clocks: bool,
}

impl Parser {
    pub(super) fn new(setting: &Setting) -> Parser {
        let topology = setting.topology;
        Parser { topology, servers: PlannedServers::new(topology.roster()), has_clocks: setting.has_clocks }
    }

    /// Takes note of the servers that `command` adds or removes, for the lines after it.
    pub(super) fn follow(&mut self, command: &Command) -> Result<(), String> {
        match command {
            Command::Amend(shard, amendment) => self.servers.follow(*shard, amendment),
            Command::Silently(command) => self.follow(command),
            _ => Ok(()),
        }
    }

    /// Parses a line. Returns `None` if it has only a comment.
    pub(super) fn parse(&self, line: &str) -> Result<Option<Command>, String> {
        let line = plain(line);
        let line = without_comment(&line).trim_end_matches([';', ' ']);
        // A transfer may be in parentheses, too, and its accounts may be single letters.
        let inner = line.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).map(str::trim);
        match inner.filter(|inner| split_name(inner).0.len() > 1) {
            _ if line.is_empty() => Ok(None),
            Some(inner) => Ok(Some(Command::Silently(Box::new(self.command(inner)?)))),
            None => self.command(line).map(Some),
        }
    }

    fn command(&self, line: &str) -> Result<Command, String> {
        let (name, rest) = split_name(line);
        if let Some(number) = coordinator_number(name) {
            return match self.command(rest.trim_start_matches([':', ' ']))? {
                Command::Submit(None, op) => Ok(Command::Submit(Some(number), op)),
                _ => Err(format!(
                    "a request must follow the name of a coordinator, as in `{name} transfer 1 2 3`"
                )),
            };
        }

        let name = name.to_lowercase();
        let command = match self.own_command(&name, rest) {
            Some(parsed) => parsed.map_err(|why| format!("{name}: {why}"))?,
            None => self.prompt_command(&name, line)?,
        };

        let accounts = match &command {
            Command::Submit(_, op) => accounts_of(op),
            Command::Query(PromptCommand::Balance(accounts)) => accounts.clone(),
            _ => Vec::new(),
        };
        let last = self.topology.accounts;
        match accounts.iter().find(|account| !(1..=last).contains(&account.0)) {
            Some(account) => Err(format!("there is no account {account}; the accounts are 1 to {last}")),
            None => Ok(command),
        }
    }

    /// Returns `None` if `name` is no command that stories parse themselves.
    fn own_command(&self, name: &str, rest: &str) -> Option<Result<Command, String>> {
        let mut words = Words::new(rest, self.servers.machines.clone());
        let submit = |op| Command::Submit(None, op);
        let amend = |(shard, amendment)| Command::Amend(shard, amendment);
        let command = match name {
            "step" => count(&mut words).map(Command::Step),
            "run" => return Some(run(rest)),
            "until" => return Some(until(rest)),
            "lose" if rest.contains('%') => return Some(share(rest)),
            "lose" => words
                .pattern(None)
                .map(|pattern| Command::Arm(Trigger::Lose(pattern), format!("lose {rest}"))),
            "delay" => words.links().map(Command::Delay),
            "deliver" if words.is_empty() || words.is_only("all") => {
                return Some(Ok(Command::Deliver(Links {
                    from: Place::All,
                    to: Place::All,
                    is_two_way: true,
                })));
            }
            "deliver" => words.links().map(Command::Deliver),
            "cut" => words.links().map(Command::Cut),
            "crash" => crash(&mut words, rest),
            "restart" => change(Change::Restart, &mut words),
            "fail" => change(Change::Fail, &mut words),
            "recover" | "start" => change(Change::Recover, &mut words),
            "pause" => change(Change::Pause, &mut words),
            "resume" => change(Change::Resume, &mut words),
            "campaign" => change(Change::Campaign, &mut words),
            "resize" => self.servers.resize(&mut words).map(amend),
            "replace" => self.servers.replace(&mut words).map(amend),
            "exchange" => change(Change::ExchangeDisk, &mut words),
            "full" => change(Change::FillDisk, &mut words),
            "space" => change(Change::FreeDisk, &mut words),
            "show" => topics(&mut words).map(|topics| Command::Show(topics, true)),
            "hide" => topics(&mut words).map(|topics| Command::Show(topics, false)),
            "read" => account(&mut words).map(|account| submit(Op::Read(account, Detail::Balance))),
            "reserved" => account(&mut words).map(|account| submit(Op::Read(account, Detail::WithReserved))),
            "open" => Ok(submit(Op::Open)),
            "lookup" => return Some(txn_id(rest).map(|id| submit(Op::Lookup(id)))),
            "ask" | "ahead" if !self.has_clocks => Err("this needs the first line `bank clocks`".into()),
            "ask" => return Some(named_request(rest).map(submit)),
            "ahead" => ahead(&mut words),
            "transfer" if let Some((transfer, id)) = rest.rsplit_once(" ID ") => {
                return Some(self.transfer_with_id(transfer, id).map(submit));
            }
            "partition" => Err("a story cuts links instead; `cut S1 C1` cuts S1 off from its cluster".into()),
            "bank" => Err("only the first command of a story describes its bank".into()),
            "help" | "?" => return Some(Ok(Command::Help)),
            _ => return None,
        };
        Some(command.and_then(|command| words.end().map(|()| command)))
    }

    fn transfer_with_id(&self, transfer: &str, id: &str) -> Result<Op, String> {
        match self.command(&format!("transfer {transfer}"))? {
            Command::Submit(_, Op::Transfer(transfer)) => Ok(Op::WithClientId { id: txn_id(id)?, transfer }),
            _ => Err("only a single transfer without a key takes an ID".into()),
        }
    }

    fn prompt_command(&self, name: &str, line: &str) -> Result<Command, String> {
        let names = COMMANDS.iter().map(|(usage, _)| split_name(usage).0).chain(OTHER_COMMANDS.split(' '));
        let see_manual = "docs/start/stories.md lists the commands";
        let roster = self.servers.machines.clone();
        let language = Language { topology: self.topology, roster, has_sets: false, has_threads: true };
        let command = match language.parse(line) {
            Ok(Some(command)) => command,
            Ok(None) | Err(PromptError::Unknown { .. } | PromptError::NeedsSets(_)) => {
                return Err(unknown("command", if name.is_empty() { line } else { name }, names, see_manual));
            }
            Err(why) => return Err(why.to_string()),
        };

        let servers = |servers: Vec<_>| servers.into_iter().map(Place::Server).collect();
        let instead = |advice| Err(format!("a story has no `{name}`; {advice}"));
        match command {
            PromptCommand::Balance(_)
            | PromptCommand::Log(..)
            | PromptCommand::Slot(_)
            | PromptCommand::Locks
            | PromptCommand::Wal(_)
            | PromptCommand::Views { .. }
            | PromptCommand::Status
            | PromptCommand::Total => Ok(Command::Query(command)),
            PromptCommand::Row(
                row @ (SetCommand::Transfer(_) | SetCommand::Transaction(_) | SetCommand::Keyed(_)),
            ) => Ok(Command::Submit(None, op_of(&row))),
            PromptCommand::Row(SetCommand::Heal) => Ok(Command::Heal),
            PromptCommand::Change(ServerChange::Fail, all) => Ok(Command::Change(Change::Fail, servers(all))),
            PromptCommand::Change(ServerChange::Recover, all) => {
                Ok(Command::Change(Change::Recover, servers(all)))
            }
            PromptCommand::Quit => Ok(Command::Quit),

            PromptCommand::Row(SetCommand::FailCoordinator(..)) => {
                instead("write `crash coordinator before COMMIT`")
            }
            PromptCommand::Wait => instead("`run 2s` lets time pass"),
            PromptCommand::Request(_) => Err("a request of named accounts follows the word `ask`".into()),
            _ => instead(see_manual),
        }
    }
}

/// Splits a line after its first word, which begins with a letter.
fn split_name(line: &str) -> (&str, &str) {
    let is_word = line.starts_with(|c: char| c.is_alphabetic() || c == '?');
    let end = line.find(|c: char| !c.is_alphanumeric() && c != '?').unwrap_or(line.len());
    let (name, rest) = line.split_at(if is_word { end } else { 0 });
    (name, rest.trim())
}

fn count(words: &mut Words) -> Result<u32, String> {
    let count = words.next().map_or(Some(1), |word| word.parse().ok().filter(|count| *count > 0));
    count.ok_or_else(|| "a number of messages is needed, as in `step 3`; `run 2s` takes a time".into())
}

fn run(text: &str) -> Result<Command, String> {
    match time(text)? {
        time if time <= MAX_RUN => Ok(Command::Run(time)),
        _ => Err(format!("at most {} s pass at once", MAX_RUN.as_secs())),
    }
}

fn until(text: &str) -> Result<Command, String> {
    let quoted = ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote));
    match quoted.unwrap_or(text) {
        text if text.trim().is_empty() => {
            Err("the text to wait for is missing, as in `until S1 decides`".into())
        }
        text => Ok(Command::Until(text.into())),
    }
}

fn share(text: &str) -> Result<Command, String> {
    let percent = text.strip_suffix('%').and_then(|number| number.trim().parse::<u64>().ok());
    let percent = percent.filter(|percent| *percent <= 100);
    percent.map(|percent| Command::LoseShare(10 * percent)).ok_or_else(|| {
        "a share is a whole number from 0% to 100% and nothing else; it applies to all messages".into()
    })
}

fn change(change: Change, words: &mut Words) -> Result<Command, String> {
    let places = words.places(&[])?;
    places.iter().try_for_each(|place| change.check(*place))?;
    Ok(Command::Change(change, places))
}

/// `text` has all arguments.
fn crash(words: &mut Words, text: &str) -> Result<Command, String> {
    let places = words.places(&["before", "after"])?;
    let Some(moment) =
        [Moment::Before, Moment::After].into_iter().find(|moment| words.take(&moment.to_string()))
    else {
        return Ok(Command::Change(Change::Crash, places));
    };
    let [place] = places[..] else {
        return Err(format!("`{moment}` takes one place; write a line for each"));
    };

    let trigger = match words.take("sync") {
        true if place.is_coordinator() => {
            return Err("a coordinator has no disk; name one of its messages".into());
        }
        true => Trigger::CrashAtSync(moment, place),
        false => Trigger::CrashAtMessage(moment, words.pattern(Some(place))?),
    };
    Ok(Command::Arm(trigger, format!("crash {text}")))
}

fn ahead(words: &mut Words) -> Result<Command, String> {
    let place = words.place()?;
    let change = Change::SetClockAhead(time(&words.next().unwrap_or_default())?.min(MAX_AHEAD));
    change.check(place)?;
    Ok(Command::Change(change, vec![place]))
}

fn topics(words: &mut Words) -> Result<Vec<Topic>, String> {
    let choices = "the choices are heartbeats, syncs and bookkeeping";
    let mut topics = Vec::new();
    while let Some(word) = words.next() {
        let topic = TOPICS.iter().find(|(name, _)| name.eq_ignore_ascii_case(&word));
        topics.push(topic.ok_or_else(|| unknown("word", &word, TOPICS.map(|(name, _)| name), choices))?.1);
    }
    if topics.is_empty() { Err(choices.into()) } else { Ok(topics) }
}

fn account(words: &mut Words) -> Result<AccountId, String> {
    let word = words.next().ok_or("an account is missing")?;
    cell::account(&word).map_err(|why| why.to_string())
}

fn txn_id(text: &str) -> Result<TxnId, String> {
    text.trim().to_uppercase().parse().map_err(|()| "an id is SESSION:SEQUENCE, as in D1-2:7".into())
}

/// Parses a request in the words of a Redis client.
fn named_request(text: &str) -> Result<Op, String> {
    let words = split(text).map_err(|why| why.to_string())?;
    match resp::parse(&Vec::from_iter(words.iter().map(String::as_bytes))) {
        Ok(resp::Command::Ledger(command)) => Ok(command.into()),
        Ok(_) => Err("this is no request of named accounts".into()),
        Err(why) => Err(why.to_string()),
    }
}
