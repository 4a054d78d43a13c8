//! Parses the requests that read the history of named accounts.

use std::time::Duration;

use super::{Verb, Words, is_word, looks_numbered, syntax, text, utf8};
use crate::base::types::{MAX_KEY_BYTES, digits};
use crate::ledger::invalid::excerpt;
use crate::ledger::read::{JOURNAL, Read};
use crate::ledger::{Account, Invalid, Moment, Query, Selection, Stamp};

impl<'a> Words<'a> {
    pub(super) fn books_query(mut self) -> Result<Read, Invalid> {
        let query = match self.verb {
            Verb::Xread => return self.xread(),
            Verb::Statement => self.statement()?,
            Verb::Xrange | Verb::Xrevrange => self.range()?,
            Verb::Balances => self.balances()?,
            Verb::Lookup => self.lookup()?,
            Verb::Books if self.rest.is_empty() => Query::Books,
            _ => return self.search(),
        };
        match self.rest.first() {
            None => Ok(Read::new(query)),
            Some(word) => Err(self.unexpected(word)),
        }
    }

    fn statement(&mut self) -> Result<Query, Invalid> {
        let account = self.owner()?;
        let mut selection = Selection::ALL;
        let mut from = None;
        let mut to = None;
        let mut count = None;
        loop {
            self.values(&mut [("FROM", &mut from), ("TO", &mut to), ("COUNT", &mut count)])?;
            if !self.skip("REV") {
                break;
            }
            selection = selection.reversed();
        }
        let from = from.map(time).transpose()?.map_or(Stamp::ZERO, Moment::start);
        let to = to.map(time).transpose()?.map_or(Stamp::MAX, Moment::end);
        Ok(Query::Statement { account, selection: selection.from(from).to(to).count(parse_count(count)?) })
    }

    fn range(&mut self) -> Result<Query, Invalid> {
        let account = match self.rest.first() {
            _ if self.skip(JOURNAL) => None,
            Some(word) if !word.contains(&b'/') => return Err(unknown_stream(word)),
            Some(_) => Some(self.owner()?),
            None => return Err(self.missing("the stream")),
        };
        let first = time(self.next("the range")?)?;
        let last = time(self.next("the end of the range")?)?;
        let mut count = None;
        self.values(&mut [("COUNT", &mut count)])?;
        let selection = match self.verb {
            Verb::Xrange => Selection::ALL.from(first.start()).to(last.end()),
            _ => Selection::ALL.from(last.start()).to(first.end()).reversed(),
        };
        let selection = selection.count(parse_count(count)?);
        Ok(match account {
            Some(account) => Query::Statement { account, selection },
            None => Query::Stream { selection, wait_ms: 0 },
        })
    }

    fn xread(&mut self) -> Result<Read, Invalid> {
        let mut count = None;
        let mut block = None;
        self.values(&mut [("COUNT", &mut count), ("BLOCK", &mut block)])?;
        if !self.skip("STREAMS") {
            return Err(self.rest.first().map_or(self.missing("STREAMS"), |word| self.unexpected(word)));
        }
        let from = match self.rest {
            [stream, ..] if !is_word(stream, JOURNAL) => return Err(unknown_stream(stream)),
            [] | [_] => return Err(self.missing("the stamp of the last entry that was read, or 0,")),
            [_, b"$"] => None,
            [_, b"+"] => {
                return Err(syntax("XREAD takes no +; XREVRANGE journal + - COUNT 1 gives the last entry"));
            }
            // A stamp names the last entry that the client has read, so it is excluded. Any other
            // time is included.
            [_, last] => match text(last).parse::<Stamp>() {
                Ok(last) => Some(last.min(Stamp::MAX).next()),
                Err(_) => Some(time(last)?.start()),
            },
            _ => {
                return Err(syntax(
                    "XREAD follows one stream, journal, which has the entries of all accounts",
                ));
            }
        };
        // As in Redis, 0 means no limit, for `COUNT` and for `BLOCK`.
        let count = Some(parse_count(count)?).filter(|count| *count > 0).unwrap_or(usize::MAX);
        let block =
            block.map(|ms| whole_number(ms, "BLOCK is a whole number of milliseconds")).transpose()?;
        let block = block
            .map_or(Duration::ZERO, |ms| if ms == 0 { Duration::MAX } else { Duration::from_millis(ms) });
        Ok(Read::following(from, count, block))
    }

    fn balances(&mut self) -> Result<Query, Invalid> {
        let mut accounts = Vec::new();
        let mut at = None;
        self.values(&mut [("AT", &mut at)])?;
        while accounts.is_empty() || !self.rest.is_empty() {
            accounts.push(self.account()?);
            self.values(&mut [("AT", &mut at)])?;
        }
        if accounts.len() > Query::MAX_ACCOUNTS {
            let most = Query::MAX_ACCOUNTS;
            let given = accounts.len();
            return Err(syntax(&format!(
                "BALANCES takes up to {most} accounts, not {given}; ask for the others AT the stamp of the first reply"
            )));
        }
        Ok(Query::Balances { accounts, at: parse_at(at)? })
    }

    fn lookup(&mut self) -> Result<Query, Invalid> {
        let account = self.owner()?;
        let mut key = None;
        self.values(&mut [("KEY", &mut key)])?;
        match key.ok_or_else(|| self.missing("KEY"))? {
            key if (1..=MAX_KEY_BYTES).contains(&key.len()) => {
                Ok(Query::Lookup { account, key: utf8(key, "KEY")?.into() })
            }
            key => Err(Invalid::KeyLength { bytes: key.len() }),
        }
    }

    /// Reads a named account. The error for a numbered one names the request to use instead.
    fn account(&mut self) -> Result<Account, Invalid> {
        let word = self.next("an account")?;
        let instead = if self.verb == Verb::Balances { "BALANCE" } else { "HISTORY" };
        self.named(word).map_err(|mistake| match !word.is_empty() && looks_numbered(word) {
            true => syntax(&format!("{mistake}; numbered accounts have {instead}")),
            false => mistake,
        })
    }

    /// Reads an account other than `world`, which has no statement and no keys.
    fn owner(&mut self) -> Result<Account, Invalid> {
        let account = self.account()?;
        if account.is_world() { Err(Invalid::World(account)) } else { Ok(account) }
    }

    /// Reads these keywords and their values, in any order, up to the first other word.
    pub(super) fn values(&mut self, options: &mut [(&str, &mut Option<&'a [u8]>)]) -> Result<(), Invalid> {
        while let Some((keyword, value)) = options.iter_mut().find(|(keyword, _)| self.skip(keyword)) {
            self.value(keyword.as_bytes(), value)?;
        }
        Ok(())
    }

    /// Consumes the next word if it is `keyword`. Returns whether it was.
    pub(super) fn skip(&mut self, keyword: &str) -> bool {
        self.rest.first().is_some_and(|word| is_word(word, keyword)) && self.rest.split_off_first().is_some()
    }
}

pub(super) fn time(word: &[u8]) -> Result<Moment, Invalid> {
    text(word).parse()
}

/// Parses the value of `AT` into the last stamp of that time. Returns `None`, the present, for `+`
/// and for no value.
pub(super) fn parse_at(at: Option<&[u8]>) -> Result<Option<Stamp>, Invalid> {
    Ok(at.filter(|at| *at != b"+").map(time).transpose()?.map(Moment::end))
}

/// Parses the value of `COUNT`. Without one, there is no limit.
pub(super) fn parse_count(count: Option<&[u8]>) -> Result<usize, Invalid> {
    let count = count.map(|count| whole_number(count, "COUNT is a whole number of entries")).transpose()?;
    Ok(count.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX))
}

fn whole_number(word: &[u8], rule: &str) -> Result<u64, Invalid> {
    digits(&text(word)).ok_or_else(|| syntax(&format!("{rule}, not '{}'", excerpt(word))))
}

fn unknown_stream(word: &[u8]) -> Invalid {
    syntax(&format!(
        "'{}' is no stream for this request; XREAD and XRANGE read {JOURNAL}, and XRANGE also an account such as alice/EUR",
        excerpt(word)
    ))
}
