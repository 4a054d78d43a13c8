//! Describes the requests, for `COMMAND` and for errors that show the form of a request.
//!
//! The replies have the layout of Redis 7, from which redis-cli builds its help and its hints.

use std::fmt;
use std::sync::LazyLock;

use crate::gateway::resp::codec::Reply;

use Arg::{After, All, Many, Number, OneOf, Optional, Text, Word};

/// What `COMMAND` asks for. Names are in lower case, and none stands for all.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Query {
    Count,
    List,
    Info(Vec<String>),
    Docs(Vec<String>),
}

/// A part of a request.
#[derive(Clone, Copy)]
pub(super) enum Arg {
    Number(&'static str),
    Text(&'static str),
    /// A keyword that stands alone.
    Word(&'static str),
    /// A keyword and its value.
    After(&'static str, &'static Arg),
    Optional(&'static Arg),
    /// One or more.
    Many(&'static Arg),
    OneOf(&'static str, &'static [Arg]),
    All(&'static str, &'static [Arg]),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Changes the state of the bank.
    Write,
    Read,
    /// The others are groups of Redis.
    Transactions,
    Connection,
    Server,
}

pub(super) struct Request {
    pub name: &'static str,
    kind: Kind,
    pub args: &'static [Arg],
    summary: &'static str,
}

const fn request(name: &'static str, kind: Kind, args: &'static [Arg], summary: &'static str) -> Request {
    Request { name, kind, args, summary }
}

const FROM: Arg = Text("from");
const TO: Arg = Text("to");
const AMOUNT: Arg = Number("amount");
const ACCOUNT: Arg = Text("account");
const ID: Arg = Text("session:seq");
const KEY: Arg = After("KEY", &Text("key"));
const MEMO: Arg = Optional(&After("MEMO", &Text("text")));
const DATE: Arg = Optional(&After("DATE", &Text("date")));
const REF: Arg = Optional(&After("REF", &Text("text")));
const FORCE: Arg = Optional(&Word("FORCE"));
const LIMIT: Arg = OneOf("limit", &[Number("n"), Word("NONE")]);
const TRANSFER: Arg = All("transfer", &[FROM, TO, AMOUNT]);
const COUNT: Arg = Optional(&After("COUNT", &Number("n")));
const STREAM: Arg = Text("stream");
const TIME: Arg = Text("time");
const AT: Arg = Optional(&After("AT", &TIME));
const PREFIX: Arg = After("PREFIX", &Text("text"));
const CURRENCY: Arg = Optional(&After("CURRENCY", &Text("code")));
const CURSOR: Arg = Optional(&After("CURSOR", &Text("next")));
const NAMES: Arg = Optional(&Many(&Text("name")));
const HELLO: [Arg; 3] = [
    Number("version"),
    Optional(&After("AUTH", &All("login", &[Text("user"), Text("password")]))),
    Optional(&After("SETNAME", &Text("name"))),
];
const CLIENT: [Arg; 4] = [
    Word("ID"),
    Word("GETNAME"),
    After("SETNAME", &Text("name")),
    After("SETINFO", &All("library", &[Text("attribute"), Text("value")])),
];
const COMMAND: [Arg; 4] =
    [Word("COUNT"), Word("LIST"), All("info", &[Word("INFO"), NAMES]), All("docs", &[Word("DOCS"), NAMES])];

pub(super) const REQUESTS: &[Request] = &[
    request(
        "transfer",
        Kind::Write,
        &[FROM, TO, AMOUNT, Optional(&OneOf("identity", &[After("ID", &ID), KEY])), FORCE, MEMO, DATE, REF],
        "Moves money. Under one key or id it moves once, however often the request is sent.",
    ),
    request(
        "hold",
        Kind::Write,
        &[FROM, TO, AMOUNT, KEY, After("TTL", &Number("seconds")), MEMO, DATE, REF],
        "Reserves money for a transfer until POST, VOID or the end of its time.",
    ),
    request(
        "post",
        Kind::Write,
        &[FROM, TO, AMOUNT, KEY, MEMO, DATE, REF],
        "Transfers reserved money, and returns the rest.",
    ),
    request("void", Kind::Write, &[FROM, KEY, MEMO, DATE, REF], "Gives reserved money back."),
    request(
        "transact",
        Kind::Write,
        &[
            ACCOUNT,
            KEY,
            Optional(&After("POST", &TRANSFER)),
            Optional(&Many(&All("transfers", &[Word("TRANSFER"), FROM, TO, AMOUNT]))),
            FORCE,
            MEMO,
            DATE,
            REF,
        ],
        "Makes up to 1000 transfers, all or none. The key belongs to the account.",
    ),
    request("cancel", Kind::Write, &[ACCOUNT, KEY, MEMO, DATE, REF], "Rules an unused key out."),
    request(
        "reverse",
        Kind::Write,
        &[Text("stamp"), FORCE, MEMO, DATE, REF],
        "Undoes all transfers of an entry, at most once.",
    ),
    request(
        "open",
        Kind::Write,
        &[ACCOUNT, Optional(&After("LIMIT", &LIMIT)), MEMO, DATE, REF],
        "Opens a named account, such as alice/EUR.",
    ),
    request(
        "deposit",
        Kind::Write,
        &[ACCOUNT, AMOUNT, KEY, MEMO, DATE, REF],
        "Brings money into a named account.",
    ),
    request(
        "withdraw",
        Kind::Write,
        &[ACCOUNT, AMOUNT, KEY, FORCE, MEMO, DATE, REF],
        "Takes money of a named account out of the bank.",
    ),
    request(
        "limit",
        Kind::Write,
        &[ACCOUNT, LIMIT, Optional(&KEY), MEMO, DATE, REF],
        "Sets the overdraft of a named account.",
    ),
    request(
        "freeze",
        Kind::Write,
        &[
            ACCOUNT,
            Optional(&OneOf("direction", &[Word("IN"), Word("OUT")])),
            Optional(&KEY),
            MEMO,
            DATE,
            REF,
        ],
        "Stops the credits of a named account, its debits, or both.",
    ),
    request("unfreeze", Kind::Write, &[ACCOUNT, Optional(&KEY), MEMO, DATE, REF], "Lifts every freeze."),
    request(
        "close",
        Kind::Write,
        &[ACCOUNT, Optional(&KEY), MEMO, DATE, REF],
        "Closes an empty named account for good.",
    ),
    request("account", Kind::Read, &[ACCOUNT], "Returns the balance, limit and state of a named account."),
    request(
        "statement",
        Kind::Read,
        &[
            ACCOUNT,
            Optional(&After("FROM", &TIME)),
            Optional(&After("TO", &TIME)),
            COUNT,
            Optional(&Word("REV")),
        ],
        "Lists the lines of a named account, with the balance after each.",
    ),
    request(
        "balances",
        Kind::Read,
        &[Many(&ACCOUNT), AT],
        "Returns the balances of up to 1000 named accounts at one moment.",
    ),
    request(
        "books",
        Kind::Read,
        &[AT, CURRENCY],
        "Returns for each currency the money from world, and the sum of all balances.",
    ),
    request("lookup", Kind::Read, &[ACCOUNT, KEY], "Lists the lines under a key of a named account."),
    request(
        "find",
        Kind::Read,
        &[Text("reference"), Optional(&After("FROM", &TIME)), COUNT],
        "Lists the entries that have a reference.",
    ),
    request(
        "accounts",
        Kind::Read,
        &[Optional(&PREFIX), CURRENCY, AT, COUNT, CURSOR],
        "Lists named accounts at one moment, in pages.",
    ),
    request(
        "holds",
        Kind::Read,
        &[Optional(&After("ACCOUNT", &Text("payer"))), COUNT, CURSOR],
        "Lists open reservations of named accounts, in pages.",
    ),
    request("sum", Kind::Read, &[PREFIX, AT], "Adds up the accounts whose names have a prefix."),
    request(
        "xrange",
        Kind::Read,
        &[STREAM, Text("start"), Text("end"), COUNT],
        "Lists entries of the stream journal or of a named account, oldest first.",
    ),
    request(
        "xrevrange",
        Kind::Read,
        &[STREAM, Text("end"), Text("start"), COUNT],
        "Lists entries of the stream journal or of a named account, newest first.",
    ),
    request(
        "xread",
        Kind::Read,
        &[
            COUNT,
            Optional(&After("BLOCK", &Number("ms"))),
            After("STREAMS", &All("streams", &[Text("journal"), Text("stamp")])),
        ],
        "Lists the entries of the journal behind a stamp, or waits for some.",
    ),
    request("session", Kind::Write, &[], "Opens a session, whose ids make transfers safe to repeat."),
    request(
        "balance",
        Kind::Read,
        &[ACCOUNT, Optional(&OneOf("view", &[Word("FULL"), Word("LOCAL")]))],
        "Returns a balance. For a numbered account, FULL adds what is reserved, and LOCAL may be out of date.",
    ),
    request(
        "history",
        Kind::Read,
        &[ACCOUNT, COUNT],
        "Lists the last transfers of a numbered account, newest first.",
    ),
    request("txn", Kind::Read, &[ID], "Returns the outcome of the transfer with this id."),
    request("multi", Kind::Transactions, &[], "Begins a list of transfers that take effect together."),
    request("exec", Kind::Transactions, &[], "Carries out all transfers since MULTI, or none."),
    request("discard", Kind::Transactions, &[], "Drops the transfers since MULTI."),
    request("unwatch", Kind::Transactions, &[], "Does nothing, because nothing can be watched."),
    request("auth", Kind::Connection, &[Optional(&Text("user")), Text("password")], "Logs in."),
    request("hello", Kind::Connection, &[Optional(&All("options", &HELLO))], "Chooses RESP2 or RESP3."),
    request("client", Kind::Connection, &[OneOf("subcommand", &CLIENT)], "Names this connection."),
    request("ping", Kind::Connection, &[Optional(&Text("message"))], "Returns PONG, or the message."),
    request("echo", Kind::Connection, &[Text("message")], "Returns the message."),
    request("select", Kind::Connection, &[Number("index")], "Selects the only database, which is 0."),
    request("reset", Kind::Connection, &[], "Returns the connection to its initial state."),
    request("quit", Kind::Connection, &[], "Closes the connection after the last reply."),
    request("info", Kind::Server, &[Optional(&Many(&Text("section")))], "Describes this server."),
    request("config", Kind::Server, &[After("GET", &Many(&Text("pattern")))], "Returns parameters."),
    request("command", Kind::Server, &[Optional(&OneOf("subcommand", &COMMAND))], "Describes requests."),
];

/// The replies to `COMMAND INFO` and `COMMAND DOCS` for each request. Connections share them, so
/// that unread replies take little memory.
static DESCRIPTIONS: LazyLock<Vec<(Reply, Reply)>> =
    LazyLock::new(|| REQUESTS.iter().map(|request| (request.info(), request.docs())).collect());

/// Answers `COMMAND`. As in Redis, `INFO` has a null for an unknown name, and `DOCS` leaves it out.
pub(crate) fn answer(query: &Query) -> Reply {
    let places = |names: &[String]| -> Vec<Option<usize>> {
        match names {
            [] => (0..REQUESTS.len()).map(Some).collect(),
            _ => names.iter().map(|name| REQUESTS.iter().position(|known| known.name == name)).collect(),
        }
    };
    match query {
        Query::Count => Reply::Integer(REQUESTS.len() as i64),
        Query::List => Reply::Array(REQUESTS.iter().map(|request| bulk(request.name)).collect()),
        Query::Info(names) => {
            let info =
                |place: Option<usize>| place.map_or(Reply::Null, |at| Reply::Shared(&DESCRIPTIONS[at].0));
            Reply::Array(places(names).into_iter().map(info).collect())
        }
        Query::Docs(names) => {
            let docs = |at: usize| (bulk(REQUESTS[at].name), Reply::Shared(&DESCRIPTIONS[at].1));
            Reply::Map(places(names).into_iter().flatten().map(docs).collect())
        }
    }
}

/// The whole form of a request for numbered accounts, such as `VOID from KEY key`. `None` for the
/// requests of Redis, whose errors keep the words that libraries know.
pub(super) fn form(name: &str) -> Option<String> {
    let request = REQUESTS.iter().find(|request| request.name == name)?;
    let is_own = matches!(request.kind, Kind::Write | Kind::Read) && !request.args.is_empty();
    let for_names = [FORCE, MEMO, DATE, REF].map(|arg| arg.to_string());
    let args = request.args.iter().map(Arg::to_string).filter(|arg| !for_names.contains(arg));
    is_own.then(|| format!("{} {}", name.to_uppercase(), args.collect::<Vec<_>>().join(" ")))
}

fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.as_bytes().to_vec())
}

fn flags(words: &[&'static str]) -> Reply {
    Reply::Array(words.iter().map(|word| Reply::Simple((*word).into())).collect())
}

impl Request {
    /// Name, number of words, flags, three positions of Redis keys, and four lists that are empty
    /// here. A negative number of words is a minimum.
    fn info(&self) -> Reply {
        let (least, is_exact) = All("", self.args).words();
        let arity = if is_exact { 1 + least } else { -1 - least };
        let own = match self.kind {
            Kind::Write => flags(&["write"]),
            Kind::Read => flags(&["readonly"]),
            _ => flags(&[]),
        };
        let first = [bulk(self.name), Reply::Integer(arity), own];
        Reply::Array([first.to_vec(), vec![Reply::Integer(0); 3], vec![flags(&[]); 4]].concat())
    }

    fn docs(&self) -> Reply {
        let group = match self.kind {
            Kind::Write | Kind::Read => "bank",
            Kind::Transactions => "transactions",
            Kind::Connection => "connection",
            Kind::Server => "server",
        };
        let mut fields = vec![(bulk("summary"), bulk(self.summary)), (bulk("group"), bulk(group))];
        fields.extend((!self.args.is_empty()).then(|| arguments(self.args)));
        Reply::Map(fields)
    }
}

fn arguments(args: &[Arg]) -> (Reply, Reply) {
    (bulk("arguments"), Reply::Array(args.iter().map(|arg| arg.docs(None, &[])).collect()))
}

impl Arg {
    /// The least number of words, and whether it is the only possible one.
    fn words(self) -> (i64, bool) {
        match self {
            Number(_) | Text(_) | Word(_) => (1, true),
            After(_, value) => (1 + value.words().0, value.words().1),
            Optional(_) => (0, false),
            Many(one) => (one.words().0, false),
            OneOf(_, choices) => (choices.iter().map(|choice| choice.words().0).min().unwrap_or(0), false),
            All(_, parts) => {
                let words = parts.iter().map(|part| part.words());
                words.fold((0, true), |all, one| (all.0 + one.0, all.1 && one.1))
            }
        }
    }

    /// Describes the argument, with the keyword and the flags that surround it.
    fn docs(self, token: Option<&str>, marks: &[&'static str]) -> Reply {
        let (name, kind, token, parts) = match self {
            After(keyword, value) => return value.docs(Some(keyword), marks),
            Optional(inner) => return inner.docs(token, &[marks, &["optional"]].concat()),
            Many(inner) => return inner.docs(token, &[marks, &["multiple"]].concat()),
            Number(name) => (name, "integer", token, None),
            Text(name) => (name, "string", token, None),
            Word(word) => (word, "pure-token", Some(word), None),
            OneOf(name, choices) => (name, "oneof", token, Some(choices)),
            All(name, parts) => (name, "block", token, Some(parts)),
        };
        let mut fields = vec![(bulk("name"), bulk(&name.to_lowercase())), (bulk("type"), bulk(kind))];
        fields.extend(token.map(|token| (bulk("token"), bulk(token))));
        fields.extend((!marks.is_empty()).then(|| (bulk("flags"), flags(marks))));
        fields.extend(parts.map(arguments));
        Reply::Map(fields)
    }
}

impl fmt::Display for Arg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join =
            |parts: &[Arg], between| parts.iter().map(Arg::to_string).collect::<Vec<_>>().join(between);
        match self {
            Number(text) | Text(text) | Word(text) => f.write_str(text),
            After(keyword, value) => write!(f, "{keyword} {value}"),
            Optional(inner) => write!(f, "[{inner}]"),
            Many(one) => write!(f, "{one} ..."),
            OneOf(_, choices) => f.write_str(&join(choices, " | ")),
            All(_, parts) => f.write_str(&join(parts, " ")),
        }
    }
}
