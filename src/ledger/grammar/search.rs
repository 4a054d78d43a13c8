//! Parses the requests that find accounts, reservations and entries.

use super::read::{parse_at, parse_count, time};
use super::{Verb, Words, text, utf8};
use crate::ledger::read::Read;
use crate::ledger::{AccountCursor, Filter, HoldCursor, Invalid, Moment, Selection, Stamp, Subject};

impl<'a> Words<'a> {
    pub(super) fn search(mut self) -> Result<Read, Invalid> {
        Read::search(match self.verb {
            Verb::Accounts => self.accounts()?,
            Verb::Holds => self.holds()?,
            Verb::Find => self.find()?,
            Verb::Sum => {
                let [prefix, at] = self.last_values(["PREFIX", "AT"])?;
                Subject::Sum(filter(Some(prefix.ok_or_else(|| self.missing("PREFIX"))?), None, at)?)
            }
            _ => {
                let [currency, at] = self.last_values(["CURRENCY", "AT"])?;
                Subject::Books(filter(None, currency, at)?)
            }
        })
    }

    fn accounts(&mut self) -> Result<Subject, Invalid> {
        let [prefix, currency, at, count, cursor] =
            self.last_values(["PREFIX", "CURRENCY", "AT", "COUNT", "CURSOR"])?;
        let cursor = AccountCursor::resume(cursor.map(text).as_deref(), filter(prefix, currency, at)?)?;
        Ok(Subject::Accounts { cursor, count: parse_count(count)? })
    }

    fn holds(&mut self) -> Result<Subject, Invalid> {
        let [payer, count, cursor] = self.last_values(["ACCOUNT", "COUNT", "CURSOR"])?;
        let payer = payer.map(|payer| self.named(payer)).transpose()?;
        let cursor = HoldCursor::resume(cursor.map(text).as_deref(), payer)?;
        Ok(Subject::Holds { cursor, count: parse_count(count)? })
    }

    fn find(&mut self) -> Result<Subject, Invalid> {
        let text = utf8(self.next("the reference")?, "reference")?.into();
        let [from, count] = self.last_values(["FROM", "COUNT"])?;
        let from = from.map(time).transpose()?.map_or(Stamp::ZERO, Moment::start);
        Ok(Subject::Reference { text, selection: Selection::ALL.from(from).count(parse_count(count)?) })
    }

    /// Reads the values of `keywords`, and refuses any other word in the rest of the request.
    fn last_values<const N: usize>(&mut self, keywords: [&str; N]) -> Result<[Option<&'a [u8]>; N], Invalid> {
        let mut values = [None; N];
        self.values(&mut keywords.into_iter().zip(&mut values).collect::<Vec<_>>())?;
        self.rest.first().map_or(Ok(values), |word| Err(self.unexpected(word)))
    }
}

fn filter(prefix: Option<&[u8]>, currency: Option<&[u8]>, at: Option<&[u8]>) -> Result<Filter, Invalid> {
    let prefix = utf8(prefix.unwrap_or_default(), "PREFIX")?.into();
    Ok(Filter { prefix, currency: currency.map(|currency| text(currency).into()), at: parse_at(at)? })
}
