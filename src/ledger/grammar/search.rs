//! Parses the requests that find accounts, reservations and entries.

use super::read::{parse_at, parse_count, time};
use super::{PairWords, Verb, Words, is_word, metadata, syntax, text, utf8};
use crate::ledger::read::Read;
use crate::ledger::{AccountCursor, Filter, HoldCursor, Invalid, Moment, Selection, Stamp, Subject};

impl<'a> Words<'a> {
    pub(super) fn search(mut self) -> Result<Read, Invalid> {
        Read::search(match self.verb {
            Verb::Accounts => return self.accounts(),
            Verb::Search => self.entries()?,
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

    fn accounts(&mut self) -> Result<Read, Invalid> {
        let mut values = [None; 5];
        let mut pairs = Vec::new();
        let mut is_with_metadata = false;
        while !self.rest.is_empty() {
            self.values_and_pairs(["PREFIX", "CURRENCY", "AT", "COUNT", "CURSOR"], &mut values, &mut pairs)?;
            match self.rest.split_off_first() {
                Some(word) if !is_word(word, "WITHMETA") => return Err(self.unexpected(word)),
                word => is_with_metadata |= word.is_some(),
            }
        }

        let [prefix, currency, at, count, cursor] = values;
        let filter = filter(prefix, currency, at)?;
        let cursor = AccountCursor::resume(cursor.map(text).as_deref(), filter, metadata(&pairs)?)?;
        let mut read = Read::search(Subject::Accounts { cursor, count: parse_count(count)? })?;
        read.is_with_metadata = is_with_metadata;
        Ok(read)
    }

    fn holds(&mut self) -> Result<Subject, Invalid> {
        let [payer, count, cursor] = self.last_values(["ACCOUNT", "COUNT", "CURSOR"])?;
        let payer = payer.map(|payer| self.named(payer)).transpose()?;
        let cursor = HoldCursor::resume(cursor.map(text).as_deref(), payer)?;
        Ok(Subject::Holds { cursor, count: parse_count(count)? })
    }

    fn find(&mut self) -> Result<Subject, Invalid> {
        let reference = self.next("the reference")?;
        let [from, count] =
            self.last_values(["FROM", "COUNT"]).map_err(|invalid| match is_word(reference, "META") {
                true => syntax("FIND takes a reference; to find metadata, write SEARCH META name value"),
                false => invalid,
            })?;
        Ok(Subject::reference(utf8(reference, "reference")?, selection(from, count)?))
    }

    fn entries(&mut self) -> Result<Subject, Invalid> {
        let mut values = [None; 3];
        let mut pairs = Vec::new();
        self.values_and_pairs(["REF", "FROM", "COUNT"], &mut values, &mut pairs)?;
        if let Some(word) = self.rest.first() {
            return Err(self.unexpected(word));
        }

        let [reference, from, count] = values;
        let pairs = metadata(&pairs)?;
        if pairs.is_empty() {
            return Err(self.missing("META"));
        }
        let reference = utf8(reference.unwrap_or_default(), "REF")?.into();
        Ok(Subject::Entries { reference, pairs, selection: selection(from, count)? })
    }

    /// Reads the values of `keywords` and the pairs after `META`, in any order, up to another word.
    fn values_and_pairs<const N: usize>(
        &mut self,
        keywords: [&str; N],
        values: &mut [Option<&'a [u8]>; N],
        pairs: &mut Vec<PairWords<'a>>,
    ) -> Result<(), Invalid> {
        let mut options = Vec::from_iter(keywords.into_iter().zip(values));
        loop {
            self.values(&mut options)?;
            if !self.skip("META") {
                return Ok(());
            }
            pairs.push(self.pair()?);
        }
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

fn selection(from: Option<&[u8]>, count: Option<&[u8]>) -> Result<Selection, Invalid> {
    let from = from.map(time).transpose()?.map_or(Stamp::ZERO, Moment::start);
    Ok(Selection::ALL.from(from).count(parse_count(count)?))
}
