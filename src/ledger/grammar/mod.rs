//! Parses the words of a request. Redis clients, `bank client` and the prompts share this grammar.
//!
//! Keywords may be in either letter case, and the options of a request in any order. Some requests
//! have a stricter form for numbered accounts, which [`numbered`] parses.

pub(crate) mod numbered;
mod read;
mod search;
#[cfg(test)]
mod tests;
pub(crate) mod usage;
pub(crate) mod word;

use std::sync::Arc;

use smol_str::SmolStr;

use crate::base::types::{AccountId, KeyText, Transfer, Transfers, digits, named_enum};
use crate::ledger::grammar::usage::{Access, REQUESTS, Usage};
use crate::ledger::grammar::word::is_word;
use crate::ledger::invalid::excerpt;
use crate::ledger::read::Read;
use crate::ledger::reversal::Reversal;
use crate::ledger::{Account, Amount, Direction, Invalid, Kind, Limit, Metadata, NamedTransfer, Request};

named_enum! {
    /// The first word of a request.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(crate) enum Verb {
        Transfer => "transfer",
        Balance => "balance",
        Open => "open",
        Deposit => "deposit",
        Withdraw => "withdraw",
        Transact => "transact",
        Hold => "hold",
        Post => "post",
        Void => "void",
        Cancel => "cancel",
        Reverse => "reverse",
        Limit => "limit",
        Freeze => "freeze",
        Unfreeze => "unfreeze",
        Close => "close",
        Metadata => "metadata",
        Account => "account",
        History => "history",
        Statement => "statement",
        Balances => "balances",
        Books => "books",
        Lookup => "lookup",
        Find => "find",
        Search => "search",
        Accounts => "accounts",
        Holds => "holds",
        Sum => "sum",
        Xrange => "xrange",
        Xrevrange => "xrevrange",
        Xread => "xread",
    }
}

impl Verb {
    pub(crate) fn of(word: &[u8]) -> Option<Verb> {
        Verb::ALL.into_iter().find(|verb| is_word(word, verb.name()))
    }

    fn usage(self) -> &'static Usage {
        &REQUESTS[self as usize]
    }

    /// The syntax of the request for named accounts, for error messages.
    fn form(self) -> String {
        // Named accounts have a statement in place of a history.
        let usage = if self == Verb::History { Verb::Statement } else { self }.usage();
        format!("{} {}", usage.name.to_uppercase(), usage.named_form())
    }

    /// Whether the request only reads, and so takes no memo, date, reference or metadata.
    fn is_read(self) -> bool {
        self.usage().access != Access::Write
    }

    /// Whether the request queries the books of named accounts, and changes nothing.
    fn reads_books(self) -> bool {
        self.usage().access == Access::ReadBooks
    }

    /// Whether the request is one for [`numbered::parse`].
    fn is_for_numbers(self, words: &[&[u8]]) -> bool {
        let accounts = match self {
            Verb::Transfer | Verb::Hold | Verb::Post => 2,
            Verb::Void | Verb::Balance | Verb::History => 1,
            _ => return false,
        };
        // A keyword in place of an account also goes to that parser, whose error shows the syntax.
        let is_keyword =
            |word: &&[u8]| ["KEY", "ID", "FULL", "LOCAL"].iter().any(|keyword| is_word(word, keyword));
        words.iter().take(accounts).all(|word| looks_numbered(word)) || words.first().is_some_and(is_keyword)
    }
}

/// Whether a word is meant as the number of an account, even if it is not a valid one.
fn looks_numbered(word: &[u8]) -> bool {
    word.iter().all(|byte| byte.is_ascii_digit() || b"+-.,".contains(byte))
}

/// A parsed request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Command {
    /// A transaction of named accounts. The caller may add a missing key, and then calls
    /// [`Command::check`].
    Write(Arc<Request>),
    Balance(Account),
    Account(Account),
    /// A query about the history of named accounts, or a `REVERSE`, which begins with one.
    Read(Box<Read>),
    /// `TRANSACT` for numbered accounts. If it `posts`, the first transfer spends a reservation.
    Transact {
        account: AccountId,
        key: KeyText,
        transfers: Transfers,
        posts: bool,
        keeps_key: bool,
    },
    /// `CANCEL` for a numbered account.
    Cancel {
        account: AccountId,
        key: KeyText,
    },
}

impl Command {
    /// Checks a `Write` for everything that does not depend on the state of the bank. The parser
    /// has checked all other commands.
    pub(crate) fn check(&self) -> Result<(), Invalid> {
        if let Command::Write(request) = self { request.check() } else { Ok(()) }
    }
}

/// Parses a request. Returns `None` if its verb is unknown, or if it is for [`numbered::parse`].
pub(crate) fn parse(words: &[&[u8]]) -> Option<Result<Command, Invalid>> {
    let (first, rest) = words.split_first()?;
    let verb = Verb::of(first)?;
    (!verb.is_for_numbers(rest)).then(|| Words { verb, rest }.command())
}

/// The words of a request that are still to be read.
struct Words<'a> {
    verb: Verb,
    rest: &'a [&'a [u8]],
}

/// A name of metadata and its value. An edit removes a name that has none.
type PairWords<'a> = (&'a [u8], Option<&'a [u8]>);

/// The options after the fixed part of a request.
#[derive(Default)]
struct RequestOptions<'a> {
    key: Option<&'a [u8]>,
    /// The key of the reservation that the request ends, if `key` is the request's own.
    hold: Option<&'a [u8]>,
    memo: Option<&'a [u8]>,
    reference: Option<&'a [u8]>,
    date: Option<&'a [u8]>,
    limit: Option<&'a [u8]>,
    ttl: Option<&'a [u8]>,
    fingerprint: Option<&'a [u8]>,
    metadata: Vec<PairWords<'a>>,
    directions: [bool; 2],
    is_forced: bool,
    keeps_key: bool,
    /// Sender, receiver and amount of each transfer of `TRANSACT`.
    transfers: Vec<[&'a [u8]; 3]>,
    posts: bool,
}

impl<'a> Words<'a> {
    fn command(mut self) -> Result<Command, Invalid> {
        if self.verb.reads_books() {
            return self.books_query().map(|read| Command::Read(Box::new(read)));
        }
        if self.verb == Verb::Reverse {
            return Read::reversing(self.reversal()?).map(|read| Command::Read(Box::new(read)));
        }
        let first = self.next("an account")?;
        let mut request = match self.verb {
            verb if verb.is_read() => return self.read(first),
            Verb::Transact | Verb::Cancel if looks_numbered(first) => return self.numbered(first),
            Verb::Transfer | Verb::Hold | Verb::Post => {
                let transfer = named_transfer([first, self.next("the receiver")?, self.next("the amount")?])?;
                Request::single(if self.verb == Verb::Post { Kind::Post } else { Kind::Transfer }, transfer)
            }
            verb => {
                let account = self.named(first)?;
                match verb {
                    Verb::Deposit | Verb::Withdraw => self.with_world(account)?,
                    Verb::Open => Request::open(&account, Limit::ZERO),
                    Verb::Void => Request::new(Kind::Void, &account),
                    Verb::Cancel => Request::new(Kind::Cancel, &account),
                    Verb::Limit => Request::limit(&account, text(self.next("the limit")?).parse()?),
                    Verb::Freeze => Request::freeze(&account, Direction::Both),
                    Verb::Unfreeze => Request::unfreeze(&account),
                    Verb::Close => Request::close(&account),
                    Verb::Metadata => Request::edit_metadata(&account),
                    _ => Request::new(Kind::Transfer, &account),
                }
            }
        };
        let options = self.options()?;
        self.complete(&mut request, &options)?;
        Ok(Command::Write(Arc::new(request)))
    }

    fn read(&self, account: &[u8]) -> Result<Command, Invalid> {
        let account = self.named(account)?;
        match (self.verb, self.rest) {
            (Verb::History, _) => Err(syntax("named accounts have no HISTORY; STATEMENT lists their lines")),
            (Verb::Balance, []) => Ok(Command::Balance(account)),
            (_, []) => Ok(Command::Account(account)),
            (_, [word, ..]) if is_word(word, "FULL") || is_word(word, "LOCAL") => Err(syntax(
                "named accounts take neither FULL nor LOCAL; ACCOUNT shows what is reserved, and is never out of date",
            )),
            (_, [word, ..]) => Err(self.unexpected(word)),
        }
    }

    fn reversal(&mut self) -> Result<Reversal, Invalid> {
        let stamp = text(self.next("the stamp")?).parse()?;
        let options = self.options()?;
        let request_key = options.key.map(|key| utf8(key, "KEY")).transpose()?;
        let memo = utf8(options.memo.unwrap_or_default(), "MEMO")?;
        let reference = utf8(options.reference.unwrap_or_default(), "REF")?;
        let date = options.date.map(|date| text(date).parse()).transpose()?;
        let metadata = metadata(&options.metadata)?;
        Ok(Reversal {
            stamp,
            is_forced: options.is_forced,
            memo,
            date,
            reference,
            request_key,
            metadata,
            keeps_key: options.keeps_key,
        })
    }

    fn with_world(&mut self, account: Account) -> Result<Request, Invalid> {
        if account.is_world() {
            return Err(Invalid::World(account));
        }
        let amount = text(self.next("the amount")?).parse()?;
        let world = account.world();
        let (from, to) = if self.verb == Verb::Deposit { (world, account) } else { (account, world) };
        Ok(Request::single(Kind::Transfer, NamedTransfer { from, to, amount }))
    }

    /// Adds the options to the fixed part of a request.
    #[inline(always)]
    fn complete(&self, request: &mut Request, options: &RequestOptions<'_>) -> Result<(), Invalid> {
        for transfer in &options.transfers {
            request.transfers.push(named_transfer(*transfer)?);
        }
        request.kind = match (self.verb, options.limit, options.directions) {
            (Verb::Transact, ..) if options.posts => Kind::Post,
            (Verb::Hold, ..) => {
                let ttl = options.ttl.ok_or_else(|| self.missing("TTL"))?;
                Kind::Hold { seconds: digits(&text(ttl)).ok_or_else(|| Invalid::Ttl(excerpt(ttl)))? }
            }
            (_, Some(limit), _) => Kind::Open(text(limit).parse()?),
            (_, _, [true, false]) => Kind::Freeze(Direction::In),
            (_, _, [false, true]) => Kind::Freeze(Direction::Out),
            _ => request.kind,
        };
        request.key = options.key.map(|key| utf8(key, "KEY")).transpose()?;
        request.memo = options.memo.map(|memo| utf8(memo, "MEMO")).transpose()?.unwrap_or_default();
        request.date = options.date.map(|date| text(date).parse()).transpose()?;
        request.is_forced = options.is_forced;
        request.handling.keeps_key = options.keeps_key;
        if let Some(hold) = options.hold {
            if !matches!(request.kind, Kind::Post | Kind::Void) {
                return Err(syntax("HOLD names the reservation of a POST; add that, or leave HOLD out"));
            }
            if let Some(own) = request.key.replace(utf8(hold, "KEY")?) {
                Request::check_chosen_key(&own)?;
                request.labels.set_request_key(&own);
            }
        }
        if let Some(reference) = options.reference {
            request.labels.set_reference(&utf8(reference, "REF")?);
        }
        if !options.metadata.is_empty() {
            request.labels.set_metadata(&metadata(&options.metadata)?);
        }
        if let Some(print) = options.fingerprint {
            request.labels.set_fingerprint(Some(text(print).parse()?));
        }
        Ok(())
    }

    fn numbered(&mut self, account: &[u8]) -> Result<Command, Invalid> {
        let account = number(account)?;
        let options = self.options()?;
        let has_texts = options.memo.or(options.date).or(options.reference).is_some();
        if has_texts || !options.metadata.is_empty() || options.is_forced {
            return Err(syntax(
                "only named accounts, such as alice/EUR, take MEMO, DATE, REF, META and FORCE",
            ));
        }
        if options.fingerprint.is_some() {
            return Err(syntax("only named accounts, such as alice/EUR, take FINGERPRINT"));
        }
        if options.hold.is_some() {
            return Err(numbered::no_request_key());
        }
        let key = numbered::parse_key(options.key.ok_or(Invalid::NoKey)?)?;
        if self.verb == Verb::Cancel {
            return Ok(Command::Cancel { account, key });
        }
        let one = |words| numbered_transfer(account, words);
        let transfers = options.transfers.iter().map(one).collect::<Result<Transfers, Invalid>>()?;
        check_numbered(account, &transfers, options.posts)?;
        Ok(Command::Transact { account, key, transfers, posts: options.posts, keeps_key: options.keeps_key })
    }

    fn options(&mut self) -> Result<RequestOptions<'a>, Invalid> {
        let mut options = RequestOptions::default();
        while let Some((word, rest)) = self.rest.split_first() {
            self.rest = rest;
            let value = match self.verb {
                _ if is_word(word, "KEY") => &mut options.key,
                _ if is_word(word, "MEMO") => &mut options.memo,
                _ if is_word(word, "DATE") => &mut options.date,
                _ if is_word(word, "REF") => &mut options.reference,
                Verb::Open if is_word(word, "LIMIT") => &mut options.limit,
                Verb::Cancel if is_word(word, "FINGERPRINT") => &mut options.fingerprint,
                Verb::Hold if is_word(word, "TTL") => &mut options.ttl,
                Verb::Post | Verb::Void | Verb::Transact if is_word(word, "HOLD") => &mut options.hold,
                _ => {
                    self.other_option(word, &mut options)?;
                    continue;
                }
            };
            self.value(word, value)?;
        }
        Ok(options)
    }

    /// Reads the value of `keyword` into `target`, and refuses a second one.
    fn value(&mut self, keyword: &[u8], target: &mut Option<&'a [u8]>) -> Result<(), Invalid> {
        let name = || excerpt(keyword).to_uppercase();
        let value =
            self.rest.split_off_first().ok_or_else(|| self.missing(&format!("the value of {}", name())))?;
        match target.replace(value) {
            None => Ok(()),
            Some(_) => Err(syntax(&format!("{} comes twice; give it once", name()))),
        }
    }

    /// Reads the name and the value after `META`.
    fn pair(&mut self) -> Result<PairWords<'a>, Invalid> {
        Ok((self.next("the name after META")?, Some(self.next("the value after META and its name")?)))
    }

    /// Reads an option that has no value or may be repeated.
    fn other_option(&mut self, word: &[u8], options: &mut RequestOptions<'a>) -> Result<(), Invalid> {
        match self.verb {
            Verb::Transfer | Verb::Withdraw | Verb::Transact | Verb::Reverse if is_word(word, "FORCE") => {
                options.is_forced = true
            }
            Verb::Freeze if is_word(word, "IN") => options.directions[0] = true,
            Verb::Freeze if is_word(word, "OUT") => options.directions[1] = true,
            Verb::Transact if is_word(word, "POST") && !options.transfers.is_empty() => {
                return Err(syntax("a TRANSACT has one POST at most, before its transfers"));
            }
            Verb::Transact if is_word(word, "POST") || is_word(word, "TRANSFER") => {
                options.posts |= is_word(word, "POST");
                let words = [self.next("a sender")?, self.next("a receiver")?, self.next("an amount")?];
                options.transfers.push(words);
            }
            Verb::Metadata if is_word(word, "UNSET") => {
                options.metadata.push((self.next("the name after UNSET")?, None))
            }
            _ if is_word(word, "KEEPKEY") => options.keeps_key = true,
            _ if is_word(word, "META") => options.metadata.push(self.pair()?),
            _ if is_word(word, "ID") => {
                return Err(syntax("this request takes no ID; give it a KEY of its own"));
            }
            _ if options.memo.is_some() => {
                return Err(syntax(&format!(
                    "{}, and a MEMO with spaces needs quotes",
                    self.unexpected(word)
                )));
            }
            _ if !options.metadata.is_empty() => {
                return Err(syntax(&format!(
                    "{}; each pair has its own META, and a text with spaces needs quotes",
                    self.unexpected(word)
                )));
            }
            _ => return Err(self.unexpected(word)),
        }
        Ok(())
    }

    fn named(&self, word: &[u8]) -> Result<Account, Invalid> {
        if word.is_empty() || !looks_numbered(word) {
            return Account::from_bytes(word);
        }
        let verb = self.verb.name().to_uppercase();
        Err(syntax(&format!(
            "{verb} takes a named account such as alice/EUR, not the number {}",
            excerpt(word)
        )))
    }

    fn next(&mut self, what: &str) -> Result<&'a [u8], Invalid> {
        self.rest.split_off_first().copied().ok_or_else(|| self.missing(what))
    }

    fn missing(&self, what: &str) -> Invalid {
        syntax(&format!("{what} is missing; the form is {}", self.verb.form()))
    }

    fn unexpected(&self, word: &[u8]) -> Invalid {
        syntax(&format!("syntax error at '{}'; the form is {}", excerpt(word), self.verb.form()))
    }
}

/// Checks the number of transfers, and that a numbered account may own their key.
pub(crate) fn check_numbered(account: AccountId, transfers: &[Transfer], posts: bool) -> Result<(), Invalid> {
    match transfers {
        _ if !(1..=Transfer::MAX_PER_TRANSACTION).contains(&transfers.len()) => {
            Err(Invalid::TransactionSize { transfers: transfers.len() })
        }
        [first, ..] if posts && first.from != account => {
            Err(Invalid::ForeignReservation { account: account.to_string(), payer: first.from.to_string() })
        }
        _ if transfers.iter().all(|transfer| transfer.from != account) => {
            Err(Invalid::NoPayer(account.to_string()))
        }
        _ => Ok(()),
    }
}

#[inline(always)]
fn named_transfer([from, to, amount]: [&[u8]; 3]) -> Result<NamedTransfer, Invalid> {
    let named = |word: &[u8], other: &[u8]| match !word.is_empty() && looks_numbered(word) {
        false => Account::from_bytes(word),
        true if looks_numbered(other) => Err(syntax(&format!(
            "{} and {} are numbered accounts; a transaction has accounts of one kind",
            excerpt(from),
            excerpt(to)
        ))),
        true => Err(Invalid::Mixed { numbered: excerpt(word), named: Account::from_bytes(other)? }),
    };
    Ok(NamedTransfer { from: named(from, to)?, to: named(to, from)?, amount: text(amount).parse()? })
}

fn numbered_transfer(owner: AccountId, [from, to, amount]: &[&[u8]; 3]) -> Result<Transfer, Invalid> {
    let numbered = |word: &[u8]| match looks_numbered(word) {
        true => number(word),
        false => Err(Invalid::Mixed { numbered: owner.to_string(), named: Account::from_bytes(word)? }),
    };
    Ok(Transfer {
        from: numbered(from)?,
        to: numbered(to)?,
        amount: text(amount).parse::<Amount>()?.0 as i64,
    })
}

fn number(word: &[u8]) -> Result<AccountId, Invalid> {
    let wrong =
        || syntax(&format!("an account is a whole number or a name like alice/EUR, not '{}'", excerpt(word)));
    digits(&text(word)).map(AccountId).ok_or_else(wrong)
}

fn text(word: &[u8]) -> std::borrow::Cow<'_, str> {
    str::from_utf8(word).map_or_else(|_| String::from_utf8_lossy(word), Into::into)
}

#[inline(always)]
fn utf8(word: &[u8], what: &str) -> Result<SmolStr, Invalid> {
    let wrong = |_| syntax(&format!("a {what} is text in UTF-8, and '{}' is not; convert it", excerpt(word)));
    str::from_utf8(word).map(SmolStr::new).map_err(wrong)
}

fn metadata(pairs: &[PairWords<'_>]) -> Result<Metadata, Invalid> {
    Metadata::from_bytes(pairs.to_vec())
}

fn syntax(text: &str) -> Invalid {
    Invalid::Syntax(text.into())
}
