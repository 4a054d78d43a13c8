//! The table of the bank's requests. It supplies the syntax in error messages, the help of `bank
//! client` and of the prompts, and the answers to `COMMAND`.

use std::fmt;

use Access::{Read, ReadBooks, Write};
use Arg::{After, All, ByKind, Many, Number, OneOf, Optional, Text, Word};

/// A part of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arg {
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
    /// An argument that differs between the two kinds of accounts, or that one of them lacks.
    ByKind {
        numbered: Option<&'static Arg>,
        named: Option<&'static Arg>,
    },
}

/// The kind of access that a request needs to the state of the bank.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Write,
    Read,
    /// It queries the books of named accounts. `HISTORY` is for numbered accounts, and does not.
    ReadBooks,
    Neither,
}

/// The description of one request.
pub(crate) struct Usage {
    pub name: &'static str,
    pub access: Access,
    pub args: &'static [Arg],
    /// One line without a full stop.
    pub summary: &'static str,
    /// `None` if named accounts have no such request.
    pub example: Option<&'static str>,
}

const fn for_names(arg: &'static Arg) -> Arg {
    ByKind { numbered: None, named: Some(arg) }
}

const FROM: Arg = Text("from");
const TO: Arg = Text("to");
const AMOUNT: Arg = Number("amount");
const ACCOUNT: Arg = Text("account");
const PAYER: Arg = ByKind { numbered: Some(&FROM), named: Some(&ACCOUNT) };
const ID: Arg = Text("session:seq");
const KEY: Arg = After("KEY", &Text("key"));
/// With this option, `KEY` is the request's own key instead of that of the reservation.
const HOLD: Arg = for_names(&Optional(&After("HOLD", &Text("key"))));
const IDENTITY: Arg =
    ByKind { numbered: Some(&Optional(&OneOf("identity", &[After("ID", &ID), KEY]))), named: Some(&KEY) };
const VIEW: Arg =
    ByKind { numbered: Some(&Optional(&OneOf("view", &[Word("FULL"), Word("LOCAL")]))), named: None };
const MEMO: Arg = for_names(&Optional(&After("MEMO", &Text("text"))));
const DATE: Arg = for_names(&Optional(&After("DATE", &Text("day"))));
const REF: Arg = for_names(&Optional(&After("REF", &Text("text"))));
const PAIRS: Arg = Many(&All("pairs", &[Word("META"), Text("name"), Text("value")]));
const META: Arg = for_names(&Optional(&PAIRS));
const FINGERPRINT: Arg = for_names(&Optional(&After("FINGERPRINT", &Text("row"))));
const UNSET: Arg = Optional(&Many(&All("names", &[Word("UNSET"), Text("name")])));
const FORCE: Arg = for_names(&Optional(&Word("FORCE")));
const KEEPKEY: Arg = Optional(&Word("KEEPKEY"));
const LIMIT: Arg = OneOf("limit", &[Number("n"), Word("NONE")]);
const DIRECTION: Arg = Optional(&OneOf("direction", &[Word("IN"), Word("OUT")]));
const TRANSFER: Arg = All("transfer", &[FROM, TO, AMOUNT]);
const TRANSFERS: Arg = Optional(&Many(&All("transfers", &[Word("TRANSFER"), FROM, TO, AMOUNT])));
const COUNT: Arg = Optional(&After("COUNT", &Number("n")));
const STREAM: Arg = Text("stream");
const STREAMS: Arg = After("STREAMS", &All("streams", &[Text("journal"), Text("stamp")]));
const TIME: Arg = Text("time");
const SINCE: Arg = Optional(&After("FROM", &TIME));
const AT: Arg = Optional(&After("AT", &TIME));
const PREFIX: Arg = After("PREFIX", &Text("text"));
const CURRENCY: Arg = Optional(&After("CURRENCY", &Text("code")));
const CURSOR: Arg = Optional(&After("CURSOR", &Text("next")));

/// Every write of named accounts takes these options, so the syntax in messages leaves them out.
const COMMON_OPTIONS: [Arg; 5] = [MEMO, DATE, REF, META, KEEPKEY];

/// The requests of the [grammar](super) come first, in the order of their verbs.
pub(crate) const REQUESTS: &[Usage] = &[
    Usage::new(
        "transfer",
        Write,
        &[FROM, TO, AMOUNT, IDENTITY, FORCE, MEMO, DATE, REF, META, KEEPKEY],
        "Move money within one currency, at most once under one key or id",
    )
    .example(r#"transfer alice/EUR bob/EUR 300 KEY order-1 MEMO "rent for May""#),
    Usage::new(
        "balance",
        Read,
        &[ACCOUNT, VIEW],
        "Show a balance, which includes reserved money only for a named account",
    )
    .example("balance alice/EUR"),
    Usage::new(
        "open",
        Write,
        &[ACCOUNT, Optional(&After("LIMIT", &LIMIT)), MEMO, DATE, REF, META, KEEPKEY],
        "Open an account, with an overdraft up to its limit",
    )
    .example("open alice/EUR LIMIT 500"),
    Usage::new(
        "deposit",
        Write,
        &[ACCOUNT, AMOUNT, KEY, MEMO, DATE, REF, META, KEEPKEY],
        "Bring money into the bank",
    )
    .example("deposit alice/EUR 5000 KEY salary-5"),
    Usage::new(
        "withdraw",
        Write,
        &[ACCOUNT, AMOUNT, KEY, FORCE, MEMO, DATE, REF, META, KEEPKEY],
        "Take money out of the bank",
    )
    .example("withdraw alice/EUR 2000 KEY payout-1"),
    Usage::new(
        "transact",
        Write,
        &[
            ACCOUNT,
            KEY,
            HOLD,
            Optional(&After("POST", &TRANSFER)),
            TRANSFERS,
            FORCE,
            MEMO,
            DATE,
            REF,
            META,
            KEEPKEY,
        ],
        "Make up to 1000 transfers of named or of numbered accounts, all or none",
    )
    .example("transact a/EUR KEY k TRANSFER a/EUR b/EUR 95 TRANSFER a/EUR fees/EUR 5"),
    Usage::new(
        "hold",
        Write,
        &[FROM, TO, AMOUNT, KEY, After("TTL", &Number("seconds")), MEMO, DATE, REF, META, KEEPKEY],
        "Reserve money for a transfer, until it is posted, voided or its time is over",
    )
    .example("hold alice/EUR bob/EUR 500 KEY table-4 TTL 60"),
    Usage::new(
        "post",
        Write,
        &[FROM, TO, AMOUNT, HOLD, KEY, MEMO, DATE, REF, META, KEEPKEY],
        "Spend reserved money, and release the rest",
    )
    .example("post alice/EUR bob/EUR 450 HOLD table-4 KEY bill-4"),
    Usage::new("void", Write, &[PAYER, HOLD, KEY, MEMO, DATE, REF, META, KEEPKEY], "Release reserved money")
        .example("void alice/EUR KEY table-4"),
    Usage::new(
        "cancel",
        Write,
        &[ACCOUNT, KEY, FINGERPRINT, MEMO, DATE, REF, META, KEEPKEY],
        "Cancel an unused key of a named or numbered account",
    )
    .example("cancel alice/EUR KEY order-2"),
    Usage::new(
        "reverse",
        Write,
        &[Text("stamp"), Optional(&KEY), FORCE, MEMO, DATE, REF, META, KEEPKEY],
        "Undo all transfers of an entry, at most once",
    )
    .example("reverse 1798236286123-145600000002 KEY refund-1"),
    Usage::new(
        "limit",
        Write,
        &[ACCOUNT, LIMIT, Optional(&KEY), MEMO, DATE, REF, META, KEEPKEY],
        "Change the overdraft of an account",
    )
    .example("limit alice/EUR 10000"),
    Usage::new(
        "freeze",
        Write,
        &[ACCOUNT, DIRECTION, Optional(&KEY), MEMO, DATE, REF, META, KEEPKEY],
        "Stop the credits of an account, its debits, or both",
    )
    .example("freeze alice/EUR OUT"),
    Usage::new(
        "unfreeze",
        Write,
        &[ACCOUNT, Optional(&KEY), MEMO, DATE, REF, META, KEEPKEY],
        "Lift every freeze of an account",
    )
    .example("unfreeze alice/EUR"),
    Usage::new(
        "close",
        Write,
        &[ACCOUNT, Optional(&KEY), MEMO, DATE, REF, META, KEEPKEY],
        "Close an empty account permanently",
    )
    .example("close alice/EUR"),
    Usage::new(
        "metadata",
        Write,
        &[ACCOUNT, Optional(&PAIRS), UNSET, Optional(&KEY), MEMO, DATE, REF],
        "Set and remove names in the metadata of an account",
    )
    .example("metadata alice/EUR META tier gold UNSET trial"),
    Usage::new("account", Read, &[ACCOUNT], "Show the money, limit, state and metadata of an account")
        .example("account alice/EUR"),
    Usage::new(
        "history",
        Read,
        &[ACCOUNT, COUNT],
        "List the last transfers of a numbered account, newest first",
    ),
    Usage::new(
        "statement",
        ReadBooks,
        &[ACCOUNT, SINCE, Optional(&After("TO", &TIME)), COUNT, Optional(&Word("REV"))],
        "List the lines of an account, with the balance after each",
    )
    .example("statement alice/EUR FROM 2026-11-01 TO 2026-11-30"),
    Usage::new(
        "balances",
        ReadBooks,
        &[Many(&ACCOUNT), AT],
        "Show the balances of up to 1000 accounts at one moment, now or in the past",
    )
    .example("balances alice/EUR bob/EUR AT 2026-11-30"),
    Usage::new(
        "books",
        ReadBooks,
        &[AT, CURRENCY],
        "Compare the money from world with the sum of all accounts",
    )
    .example("books"),
    Usage::new("lookup", ReadBooks, &[ACCOUNT, KEY], "Show what has happened under a key")
        .example("lookup alice/EUR KEY order-1"),
    Usage::new(
        "find",
        ReadBooks,
        &[Text("reference"), SINCE, COUNT],
        "List the entries that have a reference",
    )
    .example("find order-17"),
    Usage::new(
        "search",
        ReadBooks,
        &[PAIRS, Optional(&After("REF", &Text("text"))), SINCE, COUNT],
        "List the entries whose metadata has all of some pairs",
    )
    .example("search META invoice 903"),
    Usage::new(
        "accounts",
        ReadBooks,
        &[Optional(&PREFIX), CURRENCY, Optional(&PAIRS), AT, COUNT, CURSOR, Optional(&Word("WITHMETA"))],
        "List named accounts with their balances, in pages",
    )
    .example("accounts PREFIX seller: COUNT 20"),
    Usage::new(
        "holds",
        ReadBooks,
        &[Optional(&After("ACCOUNT", &Text("payer"))), COUNT, CURSOR],
        "List open reservations, in pages",
    )
    .example("holds ACCOUNT alice/EUR"),
    Usage::new("sum", ReadBooks, &[PREFIX, AT], "Add up the accounts whose names have a prefix")
        .example("sum PREFIX seller: AT 2026-11-30"),
    Usage::new(
        "xrange",
        ReadBooks,
        &[STREAM, Text("start"), Text("end"), COUNT],
        "List entries of the stream journal or of an account, oldest first",
    )
    .example("xrange journal - + COUNT 20"),
    Usage::new(
        "xrevrange",
        ReadBooks,
        &[STREAM, Text("end"), Text("start"), COUNT],
        "List entries of the stream journal or of an account, newest first",
    )
    .example("xrevrange journal + - COUNT 20"),
    Usage::new(
        "xread",
        ReadBooks,
        &[COUNT, Optional(&After("BLOCK", &Number("ms"))), STREAMS],
        "List the entries of the journal after a stamp, or wait for some",
    )
    .example("xread COUNT 100 BLOCK 5000 STREAMS journal 0"),
    Usage::new("session", Write, &[], "Open a session, whose ids make transfers safe to repeat"),
    Usage::new(
        "txn",
        Read,
        &[ID],
        "Show whether the transfer with this id is committed, aborted, in doubt, finished or never seen",
    ),
];

/// The names of the requests that change the bank.
pub fn names_of_writes() -> impl Iterator<Item = &'static str> {
    REQUESTS.iter().filter(|usage| usage.access == Write).map(|usage| usage.name)
}

impl Usage {
    pub(crate) const fn new(
        name: &'static str,
        access: Access,
        args: &'static [Arg],
        summary: &'static str,
    ) -> Usage {
        Usage { name, access, args, summary, example: None }
    }

    const fn example(self, example: &'static str) -> Usage {
        Usage { example: Some(example), ..self }
    }

    /// The request with this name in lower case.
    pub(crate) fn of(name: &str) -> Option<&'static Usage> {
        REQUESTS.iter().find(|usage| usage.name == name)
    }

    /// All arguments for named accounts.
    pub(crate) fn named_args(&self) -> impl Iterator<Item = Arg> {
        self.args.iter().filter_map(|arg| arg.for_named())
    }

    /// The syntax after the request's name for named accounts, such as `account [IN|OUT] [KEY
    /// key]`. It leaves out [`COMMON_OPTIONS`].
    pub(crate) fn named_form(&self) -> String {
        join(
            self.args.iter().filter(|arg| !COMMON_OPTIONS.contains(arg)).filter_map(|arg| arg.for_named()),
            " ",
        )
    }

    /// The syntax after the request's name for numbered accounts.
    pub(crate) fn numbered_form(&self) -> String {
        join(self.args.iter().filter_map(|arg| arg.for_numbered()), " ")
    }
}

impl Arg {
    fn for_named(self) -> Option<Arg> {
        if let ByKind { named, .. } = self { named.copied() } else { Some(self) }
    }

    fn for_numbered(self) -> Option<Arg> {
        if let ByKind { numbered, .. } = self { numbered.copied() } else { Some(self) }
    }

    /// The form for numbered accounts, which accepts more where both kinds have one, or else that
    /// for named accounts.
    pub(crate) fn widest(self) -> Arg {
        self.for_numbered().or(self.for_named()).unwrap_or(All("", &[]))
    }
}

fn join(args: impl IntoIterator<Item = Arg>, between: &str) -> String {
    args.into_iter().map(|arg| arg.to_string()).collect::<Vec<_>>().join(between)
}

impl fmt::Display for Arg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Number(text) | Text(text) | Word(text) => f.write_str(text),
            After(keyword, value) => write!(f, "{keyword} {value}"),
            Optional(Many(one)) => write!(f, "[{one}]..."),
            Optional(inner) => write!(f, "[{inner}]"),
            Many(one) => write!(f, "{one}..."),
            OneOf(_, choices) => {
                let has_spaces = choices.iter().any(|choice| matches!(choice, After(..) | All(..)));
                f.write_str(&join(choices.iter().copied(), if has_spaces { " | " } else { "|" }))
            }
            All(_, parts) => f.write_str(&join(parts.iter().copied(), " ")),
            ByKind { .. } => self.widest().fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::grammar::Verb;

    #[test]
    fn each_verb_has_its_own_row() {
        for verb in Verb::ALL {
            assert_eq!(verb.usage().name, verb.name());
        }
    }

    #[test]
    fn each_kind_of_account_has_its_own_form() {
        let transfer = Usage::of("transfer").expect("a request");
        assert_eq!(transfer.named_form(), "from to amount KEY key [FORCE]");
        assert_eq!(transfer.numbered_form(), "from to amount [ID session:seq | KEY key] [KEEPKEY]");
    }
}
