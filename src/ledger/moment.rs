//! The times that users write at the ends of a range, and the time of a stamp as text.

use std::str::FromStr;

use jiff::fmt::temporal::Pieces;
use jiff::{Timestamp, civil};

use crate::base::types::{ShardId, digits};
use crate::ledger::invalid::excerpt;
use crate::ledger::{Date, Invalid, Stamp};

const MILLISECOND: i128 = 1_000_000;
const SECOND: i128 = 1000 * MILLISECOND;
const DAY: i128 = 86_400 * SECOND;
/// Smaller numbers would be dates before 1974 as Unix milliseconds, so the user must have meant
/// another unit.
const MIN_MILLIS: u64 = 100_000_000_000;
/// Redis libraries write this number for `+`. Lower numbers that lie beyond the last stamp are
/// refused.
const ENDLESS_MILLIS: u64 = i64::MAX as u64;

/// A time as a user writes it. It covers a range of stamps, which is as wide as the time is
/// imprecise.
///
/// | text | the stamps that it covers |
/// |---|---|
/// | `1798236286123-145600000002` | this one |
/// | `1798236286123` | those of this Unix millisecond |
/// | `2026-11-30` | those of this day in UTC |
/// | `2026-11-30T14:05:00+01:00` | those of this second, or of its fraction if it has one |
/// | `0` or `-`, and `+` | none: they come before and after all stamps |
///
/// Other ids of Redis streams, such as `0-0` and `1798236286123-0`, are ordered among the stamps as
/// Redis would sort them. A `(` before a time makes that end of a range exclusive.
///
/// ```
/// use shardpaxosbank::ledger::{Moment, Selection};
///
/// let first: Moment = "2026-11-01".parse()?;
/// let last: Moment = "2026-11-30".parse()?;
/// let november = Selection::ALL.from(first.start()).to(last.end());
/// assert_eq!(last.end().to_rfc3339(), "2026-11-30T23:59:59.999Z");
/// # Ok::<(), shardpaxosbank::ledger::Invalid>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Moment {
    start: Stamp,
    end: Stamp,
}

impl Moment {
    /// The lowest stamp of a range that begins at this time.
    pub fn start(self) -> Stamp {
        self.start
    }

    /// The highest stamp of a range that ends at this time. A balance at this time is read at this
    /// stamp.
    pub fn end(self) -> Stamp {
        self.end
    }

    /// Returns the moment that covers `length` nanoseconds from `nanos` on. Times outside the range
    /// of stamps are clamped.
    fn span(nanos: i128, length: i128) -> Moment {
        let limited = |nanos: i128| nanos.clamp(0, Stamp::MAX_NANOS.into()) as u64;
        let end = Stamp::last_of(limited(nanos + length - 1));
        Moment { start: Stamp::new(limited(nanos), ShardId(0)), end }
    }

    /// Converts an id of a Redis stream. Most ids lie between two stamps, and so cover none.
    fn id(millis: u64, sequence: u64) -> Moment {
        let whole = Moment::span(i128::from(millis) * MILLISECOND, MILLISECOND);
        let just_after = |end: Stamp| Moment { start: end.next(), end };
        match i128::from(sequence / 100_000) - MILLISECOND {
            ..0 => just_after(whole.start.previous()),
            MILLISECOND.. => just_after(whole.end),
            nanos => {
                let last = Moment::span(i128::from(millis) * MILLISECOND + nanos, 1).end;
                let stamp = u16::try_from(sequence % 100_000).map(|n| Stamp::new(last.nanos(), ShardId(n)));
                stamp.map_or(just_after(last), |stamp| Moment { start: stamp, end: stamp })
            }
        }
    }

    /// Returns the moment that covers one unit of the last digit of `clock`, such as `14:05:00.25`.
    fn at(day: Date, clock: &str, zone: &str) -> Option<Moment> {
        // ISO 8601 has shorter forms than RFC 3339, whose last digit is no second.
        let (places, beyond_nanos) = match clock.as_bytes() {
            [_, _, b':', _, _, b':', _, _] => (0, &[][..]),
            [_, _, b':', _, _, b':', _, _, b'.', fraction @ ..] => {
                (fraction.len().min(9), fraction.get(9..).unwrap_or_default())
            }
            _ => return None,
        };
        if !beyond_nanos.iter().all(u8::is_ascii_digit) {
            return None;
        }

        // A `Timestamp` could not hold the last day of 9999, which users write for "no end".
        let text = format!("{day}T{}{zone}", &clock[..clock.len() - beyond_nanos.len()]);
        let pieces = Pieces::parse(&text).ok()?;
        let local = unix_nanos(pieces.date().to_datetime(pieces.time()?));
        let offset = i128::from(pieces.to_numeric_offset()?.seconds()) * SECOND;
        Some(Moment::span(local - offset, SECOND / 10_i128.pow(places as u32)))
    }

    /// Parses a time without `(`. The error tells the user what to write instead.
    fn parse(text: &str) -> Result<Moment, &'static str> {
        const FORMS: &str =
            "write a stamp, Unix milliseconds, a day such as 2026-11-30, or 2026-11-30T14:05:00Z";
        let (millis, sequence) = text.split_once('-').map_or((text, None), |(one, other)| (one, Some(other)));
        match (digits::<u64>(millis), sequence.map(digits::<u64>)) {
            _ if text == "-" => Ok(Moment { start: Stamp::ZERO, end: Stamp::ZERO }),
            _ if text == "+" => Ok(Moment { start: Stamp::MAX, end: Stamp::MAX }),
            (Some(millis), Some(Some(sequence))) if text.parse::<Stamp>().is_ok() => {
                Ok(Moment::id(millis, sequence))
            }
            (Some(1..=9999), None | Some(Some(_))) => {
                Err("for a year or a month, write its first or its last day, such as 2026-11-30")
            }
            (Some(1..MIN_MILLIS), None | Some(Some(_))) => Err(
                "a number counts Unix milliseconds, so add 000 to seconds, or write a day as in 2026-11-30",
            ),
            (Some(millis @ ..ENDLESS_MILLIS), None) if millis > Stamp::MAX_NANOS / 1_000_000 => {
                Err("a number counts Unix milliseconds, so keep only its first 13 digits")
            }
            (Some(millis), None) => Ok(Moment::span(i128::from(millis) * MILLISECOND, MILLISECOND)),
            (Some(millis), Some(Some(sequence))) => Ok(Moment::id(millis, sequence)),
            _ => match text.split_once(['T', 't', ' ']) {
                None => {
                    let day = text.parse::<Date>().map_err(|_| FORMS)?;
                    Ok(Moment::span(unix_nanos(day.to_civil().into()), DAY))
                }
                Some((day, time)) => {
                    let day = day.parse::<Date>().map_err(|_| FORMS)?;
                    let zone = time.find(['Z', 'z', '+', '-']);
                    let (clock, zone) =
                        time.split_at(zone.ok_or("add Z for UTC, or an offset such as +01:00")?);
                    Moment::at(day, clock, zone).ok_or(FORMS)
                }
            },
        }
    }
}

impl FromStr for Moment {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Moment, Invalid> {
        let excluding = |time: Moment| Moment { start: time.end.next(), end: time.start.previous() };
        let moment = match text.strip_prefix('(') {
            Some(time) => Moment::parse(time).map(excluding),
            None => Moment::parse(text),
        };
        moment.map_err(|remedy| Invalid::Time { text: excerpt(text.as_bytes()), remedy })
    }
}

/// The nanoseconds from 1970 to a time in UTC.
fn unix_nanos(time: civil::DateTime) -> i128 {
    time.duration_since(civil::date(1970, 1, 1).into()).as_nanos()
}

impl Stamp {
    /// The time of the stamp in UTC and to the millisecond, such as `2026-12-25T22:04:46.123Z`.
    pub fn to_rfc3339(self) -> String {
        format!("{:.3}", Timestamp::UNIX_EPOCH + self.unix_time())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ends(text: &str) -> [String; 2] {
        let moment: Moment = text.parse().expect("a time");
        [moment.start(), moment.end()].map(|stamp| stamp.to_string())
    }

    #[test]
    fn a_time_covers_the_stamps_that_agree_with_its_digits() {
        for (text, start, end) in [
            ("1798236286123-145600000002", "1798236286123-145600000002", "1798236286123-145600000002"),
            ("(1798236286123-145600000002", "1798236286123-145600000003", "1798236286123-145600000001"),
            ("1798236286123", "1798236286123-100000000000", "1798236286123-199999965535"),
            ("(1798236286123", "1798236286124-100000000000", "1798236286122-199999965535"),
            ("2026-12-25", "1798156800000-100000000000", "1798243199999-199999965535"),
            ("2026-12-25T22:04:46Z", "1798236286000-100000000000", "1798236286999-199999965535"),
            ("2016-12-31T23:59:60z", "1483228799000-100000000000", "1483228799999-199999965535"),
            ("2026-1-2T00:00:00-00:00", "1767312000000-100000000000", "1767312000999-199999965535"),
            ("2026-12-26 03:34:46.12+05:30", "1798236286120-100000000000", "1798236286129-199999965535"),
            (
                "2026-12-25t14:04:46.1234560009-08:00",
                "1798236286123-145600000000",
                "1798236286123-145600065535",
            ),
        ] {
            assert_eq!(ends(text), [start, end], "{text}");
        }
    }

    #[test]
    fn other_ids_of_redis_lie_between_two_stamps() {
        for (text, start, end) in [
            ("1798236286123-0", "1798236286123-100000000000", "1798236286122-199999965535"),
            ("(1798236286123-0", "1798236286123-100000000000", "1798236286122-199999965535"),
            ("1798236286123-145600099999", "1798236286123-145600100000", "1798236286123-145600065535"),
            (
                "1798236286123-18446744073709551615",
                "1798236286124-100000000000",
                "1798236286123-199999965535",
            ),
        ] {
            assert_eq!(ends(text), [start, end], "{text}");
        }
    }

    #[test]
    fn the_edges_of_time_include_everything() {
        let moment = |text: &str| text.parse::<Moment>().expect("a time");
        for text in ["-", "0", "0-0", "0-1", "(0", "(0-0", "0001-01-01", "1970-01-01T00:00:00+01:00"] {
            assert!(moment(text).start().nanos() <= 1_000_000, "{text}");
        }
        for text in [
            "+",
            "9999-12-31",
            "9999-12-31T23:59:59-12:00",
            "9223372036854775807",
            "18446744073709551615-18446744073709551615",
        ] {
            assert_eq!(moment(text).end(), Stamp::MAX, "{text}");
        }
    }

    #[test]
    fn a_doubtful_time_is_refused_with_a_remedy() {
        for (text, remedy) in [
            ("2026-11", "its first or its last day"),
            ("2026", "its first or its last day"),
            ("1798236286", "add 000"),
            ("1798236286-0", "add 000"),
            ("1798236286123456", "first 13 digits"),
            ("2026-11-30T14:05:00", "add Z"),
        ] {
            let error = text.parse::<Moment>().expect_err("no time").to_string();
            assert!(
                error.starts_with(&format!("'{text}' is no time; ")) && error.contains(remedy),
                "{error}"
            );
        }
        let times = ["24:00:00Z", "14:05Z", "14:05:00.Z", "14:05:00.12345678é9Z", "14:05:00+1", "14:05:00Z1"];
        let others = ["", "(", "((0", "$", "now", "-1", "2026-02-29", "1798236286123-", "1798236286123-1-2"];
        for text in times.map(|time| format!("2026-11-30T{time}")).into_iter().chain(others.map(String::from))
        {
            assert!(text.parse::<Moment>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_stamp_is_covered_by_its_text_and_its_time(nanos in 0..=Stamp::MAX_NANOS, shard: u16) {
            let stamp = Stamp::new(nanos, ShardId(shard));
            prop_assert_eq!(stamp.to_string().parse(), Ok(Moment { start: stamp, end: stamp }));
            let millisecond = Moment::span(i128::from(nanos) / MILLISECOND * MILLISECOND, MILLISECOND);
            prop_assert_eq!(stamp.to_rfc3339().parse(), Ok(millisecond));
        }
    }
}
