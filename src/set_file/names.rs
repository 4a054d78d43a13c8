//! What the names in a header mean.
//!
//! A column gets a role only from its whole name, so `sender balance` is no sender. Capitals,
//! plurals and punctuation do not matter. A name that merely *mentions* a role never gets it for
//! that. It only casts doubt on a role that the column would get from its position.

use std::borrow::Cow;

use super::text::plain;

/// A part of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Sender,
    Receiver,
    Amount,
}

impl Part {
    /// The parts in their usual order.
    pub(super) const ALL: [Part; 3] = [Part::Sender, Part::Receiver, Part::Amount];

    pub(super) fn word(self) -> &'static str {
        match self {
            Part::Sender => "sender",
            Part::Receiver => "receiver",
            Part::Amount => "amount",
        }
    }
}

/// What a column holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Set,
    /// A name such as `No` or `Test`, which holds the set numbers in the first column only.
    Number,
    /// The ids or numbers of the rows.
    Id,
    Transaction,
    Part(Part),
    Key,
    Live,
    Contacts,
    /// Servers in a role that this bank does not know.
    OtherServers,
    Remark,
}

/// A name for a role consists of one of the `words`, and any `fillers` before and after it.
struct Spelling {
    role: Role,
    words: &'static [&'static str],
    fillers: &'static [&'static [&'static str]],
}

impl Spelling {
    /// Whether a name that ends with the letters `rest` has this spelling. `had_word` tells whether
    /// one of the `words` came before them.
    fn completes(&self, rest: &[u8], had_word: bool) -> bool {
        let Some(&initial) = rest.first() else { return had_word };
        let continues_with = |words: &[&str], had_word: bool| {
            for word in words {
                // Each word may be in the plural.
                if word.as_bytes()[0] == initial
                    && let Some(after) = rest.strip_prefix(word.as_bytes())
                    && (self.completes(after, had_word)
                        || after.strip_prefix(b"s").is_some_and(|after| self.completes(after, had_word)))
                {
                    return true;
                }
            }
            false
        };

        !had_word && continues_with(self.words, true)
            || self.fillers.iter().any(|fillers| continues_with(fillers, had_word))
    }
}

const NUMBER: &[&str] = &["number", "num", "no", "nr"];
const ID: &[&str] = &["id", "uuid", "index", "idx"];
const ROW: &[&str] = &["transaction", "transfer", "payment", "txn", "tx", "request", "row", "line"];
const HOLDER: &[&str] = &["account", "acct", "acc", "client", "customer", "user", "item", "id"];
const SERVER: &[&str] = &["server", "node", "replica", "list", "of"];

/// The first spelling that fits a name applies.
const SPELLINGS: [Spelling; 14] = [
    Spelling { role: Role::Set, words: &["set"], fillers: &[NUMBER, &["id", "test"]] },
    Spelling { role: Role::Number, words: NUMBER, fillers: &[] },
    Spelling {
        role: Role::Number,
        words: &["test", "case", "scenario", "round", "batch", "group"],
        fillers: &[NUMBER, &["id", "test"]],
    },
    Spelling { role: Role::Id, words: ID, fillers: &[ROW, &["order"]] },
    Spelling { role: Role::Id, words: NUMBER, fillers: &[ROW] },
    Spelling { role: Role::Id, words: &["row", "line", "unnamed0"], fillers: &[] },
    Spelling {
        role: Role::Transaction,
        words: &["transaction", "transfer", "command", "operation", "txn"],
        fillers: &[],
    },
    Spelling {
        role: Role::Part(Part::Sender),
        words: &[
            "from", "sender", "sending", "sndr", "payer", "payor", "source", "src", "origin", "debit",
            "debtor",
        ],
        fillers: &[HOLDER, NUMBER, &["transfer", "paid", "sent"]],
    },
    Spelling {
        role: Role::Part(Part::Receiver),
        words: &[
            "to",
            "receiver",
            "receiving",
            "rcvr",
            "into",
            "recipient",
            "payee",
            "beneficiary",
            "destination",
            "dest",
            "dst",
            "target",
            "credit",
            "creditor",
        ],
        fillers: &[HOLDER, NUMBER, &["transfer", "paid", "sent"]],
    },
    Spelling {
        role: Role::Part(Part::Amount),
        words: &["amount", "amt", "value", "sum", "unit"],
        fillers: &[ROW, &["in", "unit", "cent", "usd", "eur", "gbp", "dollar", "euro"]],
    },
    Spelling { role: Role::Key, words: &["key"], fillers: &[ROW, &["idempotency", "dedup", "retry"]] },
    Spelling { role: Role::Live, words: &["live", "alive", "active"], fillers: &[SERVER] },
    Spelling { role: Role::Contacts, words: &["contact"], fillers: &[SERVER] },
    Spelling {
        role: Role::Remark,
        words: &[
            "remark",
            "comment",
            "note",
            "memo",
            "description",
            "date",
            "time",
            "timestamp",
            "balance",
            "fee",
        ],
        fillers: &[],
    },
];

/// A name that has one of these words is for [`Role::OtherServers`]. Such a column is only ever
/// skipped, so one word is enough.
const OTHER_SERVERS: &[&str] = &[
    "byzantine",
    "malicious",
    "faulty",
    "failed",
    "down",
    "dead",
    "crashed",
    "offline",
    "disconnected",
    "stopped",
    "unavailable",
    "inactive",
    "not",
    "expected",
];

/// Only so many bytes of a name are read. No name for a role is nearly as long, and this bounds
/// the recursion in [`Spelling::completes`].
const LONGEST_NAME: usize = 100;

/// Returns the role for which `name` stands as a whole.
pub(super) fn role_of(name: &str) -> Option<Role> {
    let whole = letters(name);
    // Courses write a transfer as `(s, r, amt)`.
    match whole.as_str() {
        "s" => return Some(Role::Part(Part::Sender)),
        "r" => return Some(Role::Part(Part::Receiver)),
        _ => {}
    }

    // Parentheses may explain a column, as in `Transaction (from, to, amount)`. But `Sender
    // (balance)` is no sender.
    let before_parentheses = name.split(['(', '（']).next().unwrap_or("");
    let explained = spelled_role(&letters(before_parentheses)).filter(|role| !matches!(role, Role::Part(_)));

    let has_other_servers = || has_word(name, OTHER_SERVERS).then_some(Role::OtherServers);
    spelled_role(&whole).or(explained).or_else(has_other_servers)
}

/// Whether `name` stands for `role`, or has a word for it among others.
pub(super) fn mentions(name: &str, role: Role) -> bool {
    role_of(name) == Some(role) || has_word_for(name, role)
}

/// Returns the parts of a transfer that `name` mentions.
pub(super) fn mentioned_parts(name: &str) -> impl Iterator<Item = Part> {
    let own = role_of(name);
    Part::ALL
        .into_iter()
        .filter(move |part| own == Some(Role::Part(*part)) || has_word_for(name, Role::Part(*part)))
}

/// Whether the parser understands anything of `name`.
pub(super) fn says_something(name: &str) -> bool {
    role_of(name).is_some() || mentioned_parts(name).next().is_some()
}

fn beginning(name: &str) -> Cow<'_, str> {
    plain(&name[..name.floor_char_boundary(LONGEST_NAME)])
}

/// Returns the letters and digits of a name, in lower case.
fn letters(name: &str) -> String {
    beginning(name).chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

fn spelled_role(letters: &str) -> Option<Role> {
    let may_be_name = letters.starts_with(|c: char| c.is_ascii_alphabetic());
    let found =
        SPELLINGS.iter().find(|spelling| may_be_name && spelling.completes(letters.as_bytes(), false));
    found.map(|spelling| spelling.role)
}

fn has_word_for(name: &str, role: Role) -> bool {
    SPELLINGS.iter().any(|spelling| spelling.role == role && has_word(name, spelling.words))
}

/// Whether `name` has one of `words`. Punctuation and capitals separate its words, as in `to_bank`
/// and `toBank`. A longer word is also found at either end of `frombank` or `senderbalance`.
fn has_word(name: &str, words: &[&str]) -> bool {
    let mut spaced = String::new();
    for c in beginning(name).chars() {
        if c.is_uppercase() && spaced.ends_with(char::is_lowercase) {
            spaced.push(' ');
        }
        spaced.push(if c.is_alphabetic() { c } else { ' ' });
    }

    let is_in = |own: &str, word: &str| {
        let singular = own.trim_suffix('s');
        own == word
            || singular == word
            || word.len() > 3 && (own.starts_with(word) || singular.ends_with(word))
    };
    spaced.to_lowercase().split_whitespace().any(|own| words.iter().any(|word| is_in(own, word)))
}
