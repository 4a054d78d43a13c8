//! Answers `COMMAND` from the bank's [table of requests](REQUESTS), and from the table of supported
//! Redis commands.
//!
//! The replies have the layout of Redis 7, from which redis-cli builds its help and its hints.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use crate::ledger::grammar::usage::Arg::{After, All, ByKind, Many, Number, OneOf, Optional, Text, Word};
use crate::ledger::grammar::usage::{Access, Arg, REQUESTS, Usage};
use crate::protocols::resp::codec::Reply;

/// The subcommand of `COMMAND`. Names are in lower case, and an empty list of names means all
/// commands.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum CommandQuery {
    Count,
    List,
    Info(Vec<String>),
    Docs(Vec<String>),
}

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

/// The Redis commands that the bank supports, each with the group that it has in Redis.
const REDIS_COMMANDS: &[(&str, Usage)] = &[
    (
        "transactions",
        Usage::new("multi", Access::Neither, &[], "Begin a list of transfers that take effect together"),
    ),
    (
        "transactions",
        Usage::new("exec", Access::Neither, &[], "Carry out all transfers since MULTI, or none"),
    ),
    ("transactions", Usage::new("discard", Access::Neither, &[], "Drop the transfers since MULTI")),
    (
        "transactions",
        Usage::new("unwatch", Access::Neither, &[], "Do nothing, because nothing can be watched"),
    ),
    (
        "connection",
        Usage::new("auth", Access::Neither, &[Optional(&Text("user")), Text("password")], "Log in"),
    ),
    (
        "connection",
        Usage::new("hello", Access::Neither, &[Optional(&All("options", &HELLO))], "Choose RESP2 or RESP3"),
    ),
    (
        "connection",
        Usage::new("client", Access::Neither, &[OneOf("subcommand", &CLIENT)], "Name this connection"),
    ),
    (
        "connection",
        Usage::new("ping", Access::Neither, &[Optional(&Text("message"))], "Return PONG, or the message"),
    ),
    ("connection", Usage::new("echo", Access::Neither, &[Text("message")], "Return the message")),
    (
        "connection",
        Usage::new("select", Access::Neither, &[Number("index")], "Select the only database, which is 0"),
    ),
    ("connection", Usage::new("reset", Access::Neither, &[], "Return the connection to its initial state")),
    ("connection", Usage::new("quit", Access::Neither, &[], "Close the connection after the last reply")),
    (
        "server",
        Usage::new("info", Access::Neither, &[Optional(&Many(&Text("section")))], "Describe this server"),
    ),
    (
        "server",
        Usage::new("config", Access::Neither, &[After("GET", &Many(&Text("pattern")))], "Return parameters"),
    ),
    (
        "server",
        Usage::new(
            "command",
            Access::Neither,
            &[Optional(&OneOf("subcommand", &COMMAND))],
            "Describe requests",
        ),
    ),
];

/// Returns all commands, each as its group and its usage.
pub(super) fn all() -> impl Iterator<Item = (&'static str, &'static Usage)> {
    REQUESTS
        .iter()
        .map(|usage| ("bank", usage))
        .chain(REDIS_COMMANDS.iter().map(|(group, usage)| (*group, usage)))
}

/// The replies of `COMMAND INFO` and `COMMAND DOCS` for one command.
struct Description {
    name: &'static str,
    info: Reply,
    docs: Reply,
}

/// The descriptions of all commands. Connections share them, so that unread replies take little
/// memory.
static DESCRIPTIONS: LazyLock<Vec<Description>> = LazyLock::new(|| {
    all()
        .map(|(group, usage)| Description { name: usage.name, info: info(usage), docs: docs(group, usage) })
        .collect()
});

/// Answers `COMMAND`. As in Redis, `INFO` returns a null for an unknown name, and `DOCS` omits it.
pub(crate) fn answer(query: &CommandQuery) -> Reply {
    let find = |names: &[String]| -> Vec<Option<&'static Description>> {
        match names {
            [] => DESCRIPTIONS.iter().map(Some).collect(),
            _ => names.iter().map(|name| DESCRIPTIONS.iter().find(|known| known.name == name)).collect(),
        }
    };
    match query {
        CommandQuery::Count => Reply::Integer(DESCRIPTIONS.len() as i64),
        CommandQuery::List => Reply::Array(DESCRIPTIONS.iter().map(|known| bulk(known.name)).collect()),
        CommandQuery::Info(names) => {
            let info = |found: Option<&'static Description>| {
                found.map_or(Reply::Null, |found| Reply::Shared(&found.info))
            };
            Reply::Array(find(names).into_iter().map(info).collect())
        }
        CommandQuery::Docs(names) => {
            let docs = |found: &'static Description| (bulk(found.name), Reply::Shared(&found.docs));
            let mut seen = BTreeSet::new();
            let distinct = find(names).into_iter().flatten().filter(|found| seen.insert(found.name));
            Reply::Map(distinct.map(docs).collect())
        }
    }
}

fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.as_bytes().to_vec())
}

fn flags(words: &[&'static str]) -> Reply {
    Reply::Array(words.iter().map(|word| Reply::Simple((*word).into())).collect())
}

/// Builds the `COMMAND INFO` entry: name, arity, flags, three positions of Redis keys, and four
/// lists that are empty here. The arity is the number of words; a negative arity is a minimum.
fn info(usage: &Usage) -> Reply {
    let (least, is_exact) = count_words(All("", usage.args));
    let arity = if is_exact { 1 + least } else { -1 - least };
    let access_flags = match usage.access {
        Access::Write => flags(&["write"]),
        Access::Read | Access::ReadBooks => flags(&["readonly"]),
        Access::Neither => flags(&[]),
    };
    let first = [bulk(usage.name), Reply::Integer(arity), access_flags];
    Reply::Array([first.to_vec(), vec![Reply::Integer(0); 3], vec![flags(&[]); 4]].concat())
}

fn docs(group: &str, usage: &Usage) -> Reply {
    let mut fields =
        vec![(bulk("summary"), bulk(&format!("{}.", usage.summary))), (bulk("group"), bulk(group))];
    if !usage.args.is_empty() {
        fields.push(arguments(usage.args));
    }
    Reply::Map(fields)
}

fn arguments(args: &[Arg]) -> (Reply, Reply) {
    (bulk("arguments"), Reply::Array(args.iter().map(|arg| describe(*arg, None, &[])).collect()))
}

/// Returns the minimum number of words in an argument, and whether that is also the maximum.
fn count_words(arg: Arg) -> (i64, bool) {
    match arg {
        Number(_) | Text(_) | Word(_) => (1, true),
        After(_, value) => {
            let (least, is_exact) = count_words(*value);
            (1 + least, is_exact)
        }
        Optional(_) => (0, false),
        Many(one) => (count_words(*one).0, false),
        OneOf(_, choices) => (choices.iter().map(|choice| count_words(*choice).0).min().unwrap_or(0), false),
        All(_, parts) => {
            let mut total = 0;
            let mut are_all_exact = true;
            for part in parts {
                let (least, is_exact) = count_words(*part);
                total += least;
                are_all_exact &= is_exact;
            }
            (total, are_all_exact)
        }
        ByKind { .. } => count_words(arg.widest()),
    }
}

/// Describes an argument for `COMMAND DOCS`. `token` is the keyword before it, and `flag_names` are
/// its flags, such as `optional`.
fn describe(arg: Arg, token: Option<&str>, flag_names: &[&'static str]) -> Reply {
    let (name, kind, token, parts) = match arg {
        ByKind { .. } => return describe(arg.widest(), token, flag_names),
        After(keyword, value) => return describe(*value, Some(keyword), flag_names),
        Optional(inner) => return describe(*inner, token, &[flag_names, &["optional"]].concat()),
        Many(inner) => return describe(*inner, token, &[flag_names, &["multiple"]].concat()),
        Number(name) => (name, "integer", token, None),
        Text(name) => (name, "string", token, None),
        Word(word) => (word, "pure-token", Some(word), None),
        OneOf(name, choices) => (name, "oneof", token, Some(choices)),
        All(name, parts) => (name, "block", token, Some(parts)),
    };
    let mut fields = vec![(bulk("name"), bulk(&name.to_lowercase())), (bulk("type"), bulk(kind))];
    fields.extend(token.map(|token| (bulk("token"), bulk(token))));
    if !flag_names.is_empty() {
        fields.push((bulk("flags"), flags(flag_names)));
    }
    fields.extend(parts.map(arguments));
    Reply::Map(fields)
}
