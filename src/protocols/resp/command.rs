//! Parses arguments into commands. Names and keywords are case-insensitive. [`catalog`] lists the
//! commands and their syntax. The [`grammar`] module parses the commands about accounts.
//!
//! Numbers are decimal, with leading zeros allowed. A session is written as the bank shows it
//! (`D1-2`) or as a plain number.

use std::fmt;

use crate::base::types::TxnId;
use crate::calls::failure::{Code, Failure};
use crate::ledger::grammar::numbered::{self, Numbered, SyntaxError};
use crate::ledger::grammar::usage::Usage;
use crate::ledger::grammar::word::{SHOWN_BYTES, is_word, number, show};
use crate::ledger::grammar::{self, Verb};
use crate::protocols::resp::catalog::{self, CommandQuery};
use crate::protocols::resp::codec::{MAX_WORD_BYTES, Protocol};

/// The user name that Redis assumes if a login has only a password.
const DEFAULT_USER: &[u8] = b"default";

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Command {
    /// Open a session.
    Session,
    /// A request in the syntax that only numbered accounts use.
    Numbered(Numbered),
    /// A request for named accounts, or `TRANSACT` or `CANCEL` for numbered ones.
    Ledger(grammar::Command),
    /// Look up the outcome of the transaction with this id.
    Txn(TxnId),
    Ping(Option<Vec<u8>>),
    Hello {
        /// `None` keeps the current version.
        protocol: Option<Protocol>,
        credentials: Option<Credentials>,
        /// See [`ClientSubcommand::SetName`].
        name: Option<String>,
    },
    Auth(Credentials),
    /// The requested sections, in lower case.
    Info(Vec<String>),
    /// Describe the supported commands.
    Command(CommandQuery),
    Quit,
    Echo(Vec<u8>),
    /// Select the only database, number 0.
    Select,
    Client(ClientSubcommand),
    /// Return the configuration parameters whose names match any of these lower-case patterns.
    ConfigGet(Vec<String>),
    /// Reset the state of the connection.
    Reset,
    Multi,
    Exec,
    Discard,
    /// Stop watching keys. Nothing is ever watched.
    Unwatch,
}

impl Command {
    /// Whether the command carries a password.
    pub(crate) fn is_login(&self) -> bool {
        matches!(self, Command::Auth(_) | Command::Hello { credentials: Some(_), .. })
    }
}

/// A user name and a password.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Credentials {
    pub user: String,
    pub password: Vec<u8>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} with a password", self.user)
    }
}

/// A subcommand of `CLIENT`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ClientSubcommand {
    Id,
    GetName,
    /// Set the connection's name, which is printable ASCII without spaces. An empty name removes
    /// it.
    SetName(String),
    /// The client's library and its version, which are discarded.
    SetInfo,
}

/// Parses a request. After a failure, the connection continues.
///
/// The parser checks only the syntax of a transaction id. The caller knows whether the shard
/// exists, whether the session was opened, and which sequence numbers it may use.
pub fn parse(args: &[&[u8]]) -> Result<Command, Failure> {
    let Some((&name, rest)) = args.split_first() else { return Err(unknown_command(b"", &[])) };
    if let Some(command) = grammar::parse(args) {
        let command = command?;
        command.check()?;
        return Ok(Command::Ledger(command));
    }
    if let Some(remedy) = unsupported_stream_remedy(name) {
        return Err(error(&format!("the bank has no {}; {remedy}", show(name).to_uppercase())));
    }
    if let Some(long) = rest.iter().find(|arg| arg.len() > MAX_WORD_BYTES) {
        return Err(error(&format!("an argument has at most {MAX_WORD_BYTES} bytes, not {}", long.len())));
    }
    if let Some(verb) = Verb::of(name) {
        return numbered::parse(verb, rest).map(Command::Numbered).map_err(|e| syntax_error(verb.name(), e));
    }
    match (lower(name).as_str(), rest) {
        ("session", []) => Ok(Command::Session),
        ("txn", [id]) => numbered::parse_id(id).map(Command::Txn).map_err(Failure::from),
        ("ping", []) => Ok(Command::Ping(None)),
        ("ping", [message]) => Ok(Command::Ping(Some(message.to_vec()))),
        ("hello", []) => Ok(Command::Hello { protocol: None, credentials: None, name: None }),
        ("auth", [password]) => Ok(Command::Auth(credentials(DEFAULT_USER, password))),
        ("auth", [user, password]) => Ok(Command::Auth(credentials(user, password))),
        ("hello", [version, options @ ..]) => hello(version, options),
        ("info", sections) => Ok(Command::Info(sections.iter().map(|section| lower(section)).collect())),
        ("command", subcommand) => query(subcommand).map(Command::Command),
        ("quit", _) => Ok(Command::Quit),
        ("echo", [message]) => Ok(Command::Echo(message.to_vec())),
        ("select", [database]) => match number(database) {
            Some(0) => Ok(Command::Select),
            Some(_) => Err(error("DB index is out of range, there is 0 only")),
            None => Err(error("invalid DB index")),
        },
        ("client", [what, rest @ ..]) => client(what, rest),
        ("config", [what, rest @ ..]) => match (lower(what).as_str(), rest) {
            ("get", []) => Err(wrong_count("config|get")),
            ("get", patterns) => Ok(Command::ConfigGet(patterns.iter().map(|name| lower(name)).collect())),
            _ => Err(unknown_subcommand(what, "CONFIG", "GET")),
        },
        ("reset", []) => Ok(Command::Reset),
        // Ignore any arguments, because the client expects the following requests to be part of a
        // transaction.
        ("multi", _) => Ok(Command::Multi),
        ("exec", []) => Ok(Command::Exec),
        ("discard", []) => Ok(Command::Discard),
        ("unwatch", []) => Ok(Command::Unwatch),
        ("watch", _) => {
            Err(error("nothing can be watched; a transfer refuses by itself what the balance does not allow"))
        }
        (name, _) if catalog::all().any(|(_, usage)| usage.name == name) => Err(wrong_count(name)),
        _ => Err(unknown_command(name, rest)),
    }
}

/// Returns the remedy if `name` is a command of Redis streams that the journal does not support.
fn unsupported_stream_remedy(name: &[u8]) -> Option<&'static str> {
    let is_among = |names: &[&str]| names.iter().any(|known| is_word(name, known));
    if !name.first().is_some_and(|first| first.eq_ignore_ascii_case(&b'x')) {
        None
    } else if is_among(&["XADD", "XDEL", "XDELEX", "XTRIM", "XSETID"]) {
        Some("only requests such as TRANSFER add entries to the journal, and nothing removes one")
    } else if is_among(&["XREADGROUP", "XGROUP", "XACK", "XACKDEL", "XPENDING", "XCLAIM", "XAUTOCLAIM"]) {
        Some(
            "the journal has no consumer groups: store the last stamp with your own data, and pass it to XREAD",
        )
    } else {
        is_among(&["XLEN", "XINFO"])
            .then_some("XRANGE journal - + COUNT 1 gives the first entry, and XREVRANGE the last")
    }
}

fn hello(version: &[u8], options: &[&[u8]]) -> Result<Command, Failure> {
    let protocol = match number(version) {
        Some(2) => Protocol::Resp2,
        Some(3) => Protocol::Resp3,
        // Libraries look for this code and then fall back to RESP2.
        Some(_) => return Err(Failure::new(Code::NoProto, "unsupported protocol version")),
        None => return Err(error("Protocol version is not an integer or out of range")),
    };
    let mut login = None;
    let mut name = None;
    let mut options = options;
    loop {
        options = match options {
            [] => return Ok(Command::Hello { protocol: Some(protocol), credentials: login, name }),
            [option, user, password, rest @ ..] if is_word(option, "AUTH") => {
                login = Some(credentials(user, password));
                rest
            }
            [option, new, rest @ ..] if is_word(option, "SETNAME") => {
                name = Some(parse_name(new)?);
                rest
            }
            [option, ..] => {
                return Err(error(&format!("Syntax error in HELLO option '{}'", show(option))));
            }
        };
    }
}

fn credentials(user: &[u8], password: &[u8]) -> Credentials {
    Credentials { user: String::from_utf8_lossy(user).into(), password: password.to_vec() }
}

fn client(what: &[u8], rest: &[&[u8]]) -> Result<Command, Failure> {
    let client = match (lower(what).as_str(), rest) {
        ("id", []) => ClientSubcommand::Id,
        ("getname", []) => ClientSubcommand::GetName,
        ("setname", [name]) => ClientSubcommand::SetName(parse_name(name)?),
        ("setinfo", [_attribute, _value]) => ClientSubcommand::SetInfo,
        (what @ ("id" | "getname" | "setname" | "setinfo"), _) => {
            return Err(wrong_count(&format!("client|{what}")));
        }
        _ => return Err(unknown_subcommand(what, "CLIENT", "ID, GETNAME, SETNAME, SETINFO")),
    };
    Ok(Command::Client(client))
}

fn query(subcommand: &[&[u8]]) -> Result<CommandQuery, Failure> {
    let Some((what, names)) = subcommand.split_first() else { return Ok(CommandQuery::Info(Vec::new())) };
    let names: Vec<String> = names.iter().map(|name| lower(name)).collect();
    match lower(what).as_str() {
        "info" => Ok(CommandQuery::Info(names)),
        "docs" => Ok(CommandQuery::Docs(names)),
        what @ ("count" | "list") if !names.is_empty() => Err(wrong_count(&format!("command|{what}"))),
        "count" => Ok(CommandQuery::Count),
        "list" => Ok(CommandQuery::List),
        _ => Err(unknown_subcommand(what, "COMMAND", "COUNT, DOCS, INFO, LIST")),
    }
}

// ---- Arguments --------------------------------------------------------------------------------

/// Validates a client name by the rule of Redis, whose client lists show one client per line.
fn parse_name(word: &[u8]) -> Result<String, Failure> {
    let name = String::from_utf8(word.to_vec()).ok();
    name.filter(|name| name.bytes().all(|byte| byte.is_ascii_graphic()))
        .ok_or_else(|| error("Client names cannot contain spaces, newlines or special characters."))
}

fn lower(word: &[u8]) -> String {
    String::from_utf8_lossy(word).to_ascii_lowercase()
}

// ---- Errors --------------------------------------------------------------------------------

fn error(text: &str) -> Failure {
    Failure::new(Code::Err, text)
}

/// Returns the syntax of a command for numbered accounts, as a suffix for an error message. It is
/// empty for Redis commands, whose errors keep the wording that libraries expect.
fn form(name: &str) -> String {
    match Usage::of(name).filter(|usage| !usage.args.is_empty()) {
        Some(usage) => format!("; the form is {} {}", name.to_uppercase(), usage.numbered_form()),
        None => String::new(),
    }
}

fn syntax_error(name: &str, mistake: SyntaxError) -> Failure {
    match mistake {
        SyntaxError::ArgumentCount => wrong_count(name),
        SyntaxError::Keyword { expected, found } => {
            error(&format!("syntax error: expected {expected}, not '{found}'{}", form(name)))
        }
        SyntaxError::Value(invalid) => invalid.into(),
    }
}

fn wrong_count(name: &str) -> Failure {
    error(&format!("wrong number of arguments for '{name}' command{}", form(name)))
}

fn unknown_subcommand(word: &[u8], command: &str, known: &str) -> Failure {
    error(&format!("unknown subcommand '{}' of {command}, which has {known}", show(word)))
}

/// Returns the error for an unknown command. It has the exact wording of Redis, including the final
/// space, because libraries look for it.
fn unknown_command(name: &[u8], args: &[&[u8]]) -> Failure {
    let mut shown = String::new();
    for arg in args {
        let room = SHOWN_BYTES.saturating_sub(shown.len());
        if room == 0 {
            break;
        }
        shown += &format!("'{}' ", show(&arg[..arg.len().min(room)]));
    }
    error(&format!("unknown command '{}', with args beginning with: {shown}", show(name)))
}
