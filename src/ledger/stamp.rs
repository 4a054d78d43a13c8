//! Stamps, which say when a transaction took effect, and value dates.

use std::fmt::{self, NumBuffer};
use std::str::FromStr;
use std::time::Duration;

use jiff::{ToSpan, civil};
use serde::{Deserialize, Serialize};

use crate::base::types::{ShardId, digits};
use crate::ledger::Invalid;
use crate::ledger::invalid::excerpt;

const NANOS_PER_MILLI: u64 = 1_000_000;

/// The time of a transaction of named accounts. It is also its identifier: no other transaction of
/// the bank has the same stamp.
///
/// Stamps define a serial order, in which no money is spent before it has arrived (L3). The text of
/// a stamp has Unix milliseconds, a dash, a 1, six digits of nanoseconds and five of a shard, as in
/// `1798236286123-145600000002`. These texts sort in the same order as their stamps.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp {
    nanos: u64,
    shard: ShardId,
}

impl Stamp {
    /// Comes before every transaction.
    pub const ZERO: Stamp = Stamp { nanos: 0, shard: ShardId(0) };
    /// Comes after every transaction.
    pub const MAX: Stamp = Stamp::last_of(Stamp::MAX_NANOS);
    /// The latest wall time that a log accepts, in the year 2255.
    pub(crate) const MAX_WALL_NANOS: u64 = 9_000_000_000_000_000_000;
    /// The latest time of a stamp. Its milliseconds still have 13 digits.
    pub(crate) const MAX_NANOS: u64 = 10_000_000_000_000_000_000 - 1;

    pub fn new(nanos: u64, shard: ShardId) -> Stamp {
        Stamp { nanos, shard }
    }

    /// Whether a user has given this stamp as a time. That includes the stamp after the start of a
    /// millisecond, as in `AFTER 0`.
    pub(crate) fn is_time(self) -> bool {
        matches!(self.shard.0, 0 | u16::MAX)
            || self.shard.0 == 1 && self.nanos.is_multiple_of(NANOS_PER_MILLI)
    }

    /// The highest stamp of a nanosecond. No shard issues it.
    pub(crate) const fn last_of(nanos: u64) -> Stamp {
        Stamp { nanos, shard: ShardId(u16::MAX) }
    }

    /// The lowest stamp above this one.
    pub(crate) fn next(self) -> Stamp {
        match self.shard.0.checked_add(1) {
            Some(shard) => Stamp { shard: ShardId(shard), ..self },
            None => Stamp { nanos: self.nanos.saturating_add(1), shard: ShardId(0) },
        }
    }

    /// The highest stamp below this one, or [`Stamp::ZERO`].
    pub(crate) fn previous(self) -> Stamp {
        match self.shard.0.checked_sub(1) {
            Some(shard) => Stamp { shard: ShardId(shard), ..self },
            None => self.nanos.checked_sub(1).map_or(Stamp::ZERO, Stamp::last_of),
        }
    }

    /// The time since the beginning of 1970, in UTC.
    pub fn unix_time(self) -> Duration {
        Duration::from_nanos(self.nanos)
    }

    /// [`Stamp::unix_time`] in nanoseconds.
    pub fn nanos(self) -> u64 {
        self.nanos
    }

    /// Like `to_string`, but fast enough for every reply.
    pub(crate) fn to_text(self) -> String {
        let mut text = String::with_capacity(32);
        self.put_text(&mut text);
        text
    }

    /// Appends the stamp to `text`.
    #[inline]
    pub(crate) fn put_text(self, text: &mut String) {
        // Redis libraries parse the second part as a number, so it must not begin with 0.
        let rest = (NANOS_PER_MILLI + self.nanos % NANOS_PER_MILLI) * 100_000 + u64::from(self.shard.0);
        text.push_str((self.nanos / NANOS_PER_MILLI).format_into(&mut NumBuffer::new()));
        text.push('-');
        text.push_str(rest.format_into(&mut NumBuffer::new()));
    }

    /// The shard that issued the stamp. It is no real shard in the stamp of a restore, or in one
    /// that only bounds a range.
    pub fn shard(self) -> ShardId {
        self.shard
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_text())
    }
}

impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Stamp {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Stamp, Invalid> {
        let parse = || {
            let (millis, rest) = text.split_once("-1").filter(|(_, rest)| rest.len() == 11)?;
            let (nanos, shard) = rest.split_at_checked(6)?;
            let nanos = digits::<u64>(millis)?.checked_mul(NANOS_PER_MILLI)?.checked_add(digits(nanos)?)?;
            Some(Stamp { nanos, shard: ShardId(digits(shard)?) })
        };
        parse().ok_or_else(|| Invalid::Stamp(excerpt(text.as_bytes())))
    }
}

/// The value date of a transaction, such as `2026-11-30`. The bank stores it and does not act on
/// it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "u32")]
pub struct Date(u32);

impl Date {
    /// Returns `None` if the calendar has no such day, or the year is not from 1 to 9999.
    pub fn new(year: u32, month: u32, day: u32) -> Option<Date> {
        let date = civil::Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?);
        Date::from_civil(date.ok()?)
    }

    fn from_civil(date: civil::Date) -> Option<Date> {
        let code = i32::from(date.year()) * 10_000 + i32::from(date.month()) * 100 + i32::from(date.day());
        (date.year() >= 1).then_some(Date(code.cast_unsigned()))
    }

    pub(super) fn to_civil(self) -> civil::Date {
        civil::date((self.0 / 10_000) as i16, (self.0 / 100 % 100) as i8, (self.0 % 100) as i8)
    }

    /// Returns `None` if the result is not in the years from 1 to 9999.
    pub(crate) fn plus_days(self, days: i8) -> Option<Date> {
        Date::from_civil(self.to_civil().checked_add(days.days()).ok()?)
    }

    /// The number that encodes the date in the log, such as 20261130. It is never 0.
    pub(crate) fn code(self) -> u32 {
        self.0
    }
}

impl TryFrom<u32> for Date {
    type Error = Invalid;

    fn try_from(code: u32) -> Result<Date, Invalid> {
        Date::new(code / 10_000, code / 100 % 100, code % 100).ok_or_else(|| Invalid::Date(code.to_string()))
    }
}

impl FromStr for Date {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Date, Invalid> {
        let date = match text.split('-').collect::<Vec<_>>()[..] {
            [year, month, day] if year.len() == 4 => digits(year).zip(digits(month)).zip(digits(day)),
            _ => None,
        };
        let date = date.and_then(|((year, month), day)| Date::new(year, month, day));
        date.ok_or_else(|| Invalid::Date(excerpt(text.as_bytes())))
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}-{:02}", self.0 / 10_000, self.0 / 100 % 100, self.0 % 100)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_stamp_has_the_form_of_a_stream_id() {
        let stamp = Stamp::new(1_798_236_286_123_456_000, ShardId(2));
        assert_eq!(stamp.to_string(), "1798236286123-145600000002");
        for text in ["1798236286123", "1798236286123-245600000002", "1-145600099999", "-145600000002"] {
            assert_eq!(text.parse::<Stamp>(), Err(Invalid::Stamp(text.into())));
        }
    }

    #[test]
    fn a_date_is_a_day_of_the_calendar() {
        assert_eq!("2028-2-29".parse::<Date>().map(|date| date.to_string()).as_deref(), Ok("2028-02-29"));
        for text in
            ["2026-02-29", "2100-02-29", "2026-11-31", "2026-13-01", "26-11-30", "30.11.2026", "2026-11"]
        {
            assert_eq!(text.parse::<Date>(), Err(Invalid::Date(text.into())));
        }
    }

    #[test]
    fn dates_lie_in_the_years_1_to_9999() {
        let first = Date::new(1, 1, 1).expect("the first day");
        let last = Date::new(9999, 12, 31).expect("the last day");
        assert_eq!([first.plus_days(-1), last.plus_days(1)], [None; 2]);
        assert_eq!([Date::new(0, 12, 31), Date::new(10_000, 1, 1), Date::new(2026, 257, 1)], [None; 3]);
    }

    proptest! {
        #[test]
        fn stamps_sort_as_text(
            nanos in 1u64 << 60..=Stamp::MAX_NANOS, distance: u64, shift in 4u32..64, shards: [u16; 2]
        ) {
            let one = Stamp::new(nanos, ShardId(shards[0]));
            let other = Stamp::new((nanos - (distance >> shift)).max(1 << 60), ShardId(shards[1]));
            prop_assert_eq!(one.to_string().cmp(&other.to_string()), one.cmp(&other));
            prop_assert_eq!(one.to_string().parse(), Ok(one));
        }
    }
}
