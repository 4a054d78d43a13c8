//! Parses dates as spreadsheets spell them. A spelling is accepted only if it has exactly one
//! meaning.
//!
//! Examples are `2026/11/30`, `20261130`, `30 Nov 2026` and `November 30, 2026`, each with an
//! optional time. `03/04/2026` follows the order of the file's unambiguous dates.

use crate::base::types::digits;
use crate::ledger::Date;
use crate::operate::csv::is_digits;
use crate::set_file::text::plain;

/// The earliest year that a two-digit year can mean. The latest is 99 years after it.
const FIRST_SHORT_YEAR: u32 = 1970;
const MINUTES_PER_DAY: i32 = 24 * 60;
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// The order of day and month in a date such as `03/04/2026`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DateOrder {
    DayFirst,
    MonthFirst,
}

impl DateOrder {
    pub(super) fn flag(self) -> &'static str {
        if self == DateOrder::DayFirst { "--day-first" } else { "--month-first" }
    }
}

/// The reason why a cell is not a date. The messages continue a sentence about the cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum DateError {
    #[error(
        "may begin with the day or the month, and no other date shows which; add --day-first or --month-first"
    )]
    Ambiguous,
    #[error(
        "is ambiguous, because line {day_first} begins with the day and line {month_first} with the month; \
         write all dates as in 2026-11-30"
    )]
    Mixed { day_first: usize, month_first: usize },
    #[error("contradicts --day-first or --month-first; correct the flag or the date")]
    Contradicts,
    #[error("may be a spreadsheet's count of days, from 1900 or 1904; format the column as in 2026-11-30")]
    Serial,
    #[error("has no year of four digits; add --day-first or --month-first if it ends with the year")]
    ShortYear,
    #[error("has an unknown time zone; write only the day, or an offset as in 2026-11-30T14:05+01:00")]
    Zone,
    #[error("is not a valid date with a four-digit year; write it as in 2026-11-30")]
    NoDate,
}

/// The days that a cell may mean.
enum DateMeaning {
    Certain(Date),
    ByOrder { day_first: Option<Date>, month_first: Option<Date> },
}

/// A date as its cell alone shows it, without a flag or the other dates of the file.
pub(super) struct WrittenDate {
    /// The date, or the earlier one if its day and month can be swapped.
    pub unordered: Date,
    /// If they can be swapped: a number of two bits that says how the cell has written them.
    pub spelling: Option<u8>,
}

impl WrittenDate {
    /// Returns `None` also for plain digits, which may be an amount or an id.
    pub(super) fn of(text: &str) -> Option<WrittenDate> {
        let marks = text.bytes().filter(|byte| !byte.is_ascii_alphanumeric()).count();
        let digits = text.bytes().filter(u8::is_ascii_digit).count();
        if marks < 2 || digits < 3 {
            return None;
        }

        let (date, needs_order) = match meaning(text, true).ok()? {
            DateMeaning::Certain(date) => (date, false),
            DateMeaning::ByOrder { day_first, month_first } => (day_first.or(month_first)?, true),
        };
        let code = date.code();
        let swapped = Date::new(code / 10_000, code % 100, code / 100 % 100).filter(|other| *other != date);
        Some(WrittenDate {
            unordered: swapped.filter(|other| other.code() < code).unwrap_or(date),
            spelling: swapped.map(|other| u8::from(needs_order) << 1 | u8::from(other.code() < code)),
        })
    }
}

/// Parses the dates of a file. It holds the order of day and month, as the user gives it or as the
/// cells reveal it.
#[derive(Default)]
pub(super) struct DateParser {
    given: Option<DateOrder>,
    /// The first line whose date can only begin with the day.
    day_first: Option<usize>,
    month_first: Option<usize>,
}

impl DateParser {
    pub(super) fn new(given: Option<DateOrder>) -> DateParser {
        DateParser { given, ..DateParser::default() }
    }

    pub(super) fn observe(&mut self, text: &str, line: usize) {
        match meaning(text, false) {
            Ok(DateMeaning::ByOrder { month_first: None, .. }) => _ = self.day_first.get_or_insert(line),
            Ok(DateMeaning::ByOrder { day_first: None, .. }) => _ = self.month_first.get_or_insert(line),
            _ => {}
        }
    }

    pub(super) fn parse(&self, text: &str) -> Result<Date, DateError> {
        match meaning(text, self.given.is_some())? {
            DateMeaning::Certain(date) => Ok(date),
            DateMeaning::ByOrder { day_first, month_first } => {
                let date = if self.order()? == DateOrder::DayFirst { day_first } else { month_first };
                date.ok_or(DateError::Contradicts)
            }
        }
    }

    /// Returns the days that a cell may mean. There are two only if the order is unknown.
    pub(super) fn meanings(&self, text: &str) -> impl Iterator<Item = Date> {
        let parser = |order| DateParser::new(self.order().ok().or(Some(order)));
        [DateOrder::DayFirst, DateOrder::MonthFirst]
            .map(|order| parser(order).parse(text))
            .into_iter()
            .flatten()
    }

    pub(super) fn order(&self) -> Result<DateOrder, DateError> {
        match (self.given, self.day_first, self.month_first) {
            (Some(order), ..) => Ok(order),
            (None, Some(_), None) => Ok(DateOrder::DayFirst),
            (None, None, Some(_)) => Ok(DateOrder::MonthFirst),
            (None, Some(day_first), Some(month_first)) => Err(DateError::Mixed { day_first, month_first }),
            (None, None, None) => Err(DateError::Ambiguous),
        }
    }
}

/// Whether `text` can be parsed as a date, given the right flag.
pub(super) fn is_date(text: &str) -> bool {
    meaning(text, true).is_ok()
}

/// Returns the time of day, such as `14:05:59.120`, of a cell that has one, with or without a date.
pub(super) fn time_of_day(text: &str) -> Option<&str> {
    let before_hours = text[..text.find(':')?].trim_end_matches(|c: char| c.is_ascii_digit());
    let day = before_hours.trim_end_matches([' ', 'T', 't']);
    let clock = text[before_hours.len()..].split(|c| !matches!(c, '0'..='9' | ':' | '.')).next()?;
    (minutes_of(clock).is_some() && (day.is_empty() || is_date(day))).then_some(clock)
}

/// Parses the most common spelling, `2026-11-30`, without allocating.
fn iso_date(text: &str) -> Option<Date> {
    let [_, _, _, _, b'-', _, _, b'-', _, _] = text.as_bytes() else { return None };
    Date::new(digits(&text[..4])?, digits(&text[5..7])?, digits(&text[8..])?)
}

fn meaning(text: &str, allows_short_year: bool) -> Result<DateMeaning, DateError> {
    if let Some(date) = iso_date(text) {
        return Ok(DateMeaning::Certain(date));
    }
    let text = plain(text).to_ascii_lowercase();
    let (day, shift) = without_time(text.trim())?;
    let parts = day.split([' ', '-', '/', '.', ',', '年', '月', '日']);
    let parts: Vec<&str> = parts.filter(|part| !part.is_empty()).collect();
    let date = |year: &str, month: &str, day: &str| {
        let day = digits(day).filter(|_| day.len() <= 2)?;
        Date::new(year_of(year)?, month_of(month)?, day)?.plus_days(shift)
    };
    let certain = match parts[..] {
        // This must be `YYYYMMDD`: if the year came last, the month would be 19 or 20.
        [all] if all.len() == 8 && is_digits(all) && matches!(&all[..2], "19" | "20") => {
            date(&all[..4], &all[4..6], &all[6..])
        }
        [days] | [days, _] if days.len() == 5 && is_digits(days) => return Err(DateError::Serial),
        [year, month, day] if year.len() == 4 && is_digits(year) => date(year, month, day),
        [_, _, year] if year.len() == 2 && is_digits(year) && !allows_short_year => {
            return Err(DateError::ShortYear);
        }
        [first, second, year] => match (date(year, second, first), date(year, first, second)) {
            (day_first, month_first) if day_first != month_first && is_digits(first) && is_digits(second) => {
                return Ok(DateMeaning::ByOrder { day_first, month_first });
            }
            (day_first, month_first) => day_first.or(month_first),
        },
        _ => None,
    };
    certain.map(DateMeaning::Certain).ok_or(DateError::NoDate)
}

/// Returns the number of a month, given its digits or at least three letters of its English name.
fn month_of(text: &str) -> Option<u32> {
    let is_named = |name: &&str| text.len() >= 3 && name.starts_with(text);
    digits(text).filter(|_| text.len() <= 2).or_else(|| Some(MONTHS.iter().position(is_named)? as u32 + 1))
}

fn year_of(text: &str) -> Option<u32> {
    let year = digits(text)?;
    match text.len() {
        2 => (FIRST_SHORT_YEAR..).find(|full| full % 100 == year),
        4 => Some(year),
        _ => None,
    }
}

/// Strips the time of day from `text`. Also returns the number of days from the written date to the
/// date in UTC. Midnight keeps its date in every zone, because programs write plain dates that way.
fn without_time(text: &str) -> Result<(&str, i8), DateError> {
    let Some(colon) = text.find(':') else { return Ok((text, 0)) };
    let (day, time) = text.split_at(text[..colon].rfind([' ', 't']).ok_or(DateError::NoDate)?);
    let rest = time[1..].trim_start_matches(|c: char| c.is_ascii_digit() || c == ':' || c == '.');
    let clock = &time[1..time.len() - rest.len()];
    let is_midnight = !clock.contains(|c| matches!(c, '1'..='9'));
    if is_midnight || rest.split_whitespace().all(|word| matches!(word, "am" | "pm" | "z" | "utc" | "gmt")) {
        return Ok((day, 0));
    }
    let offset = match rest.trim().trim_start_matches("utc").trim_start_matches("gmt").split_at_checked(1) {
        Some(("+", offset)) => minutes_of(offset),
        Some(("-", offset)) => minutes_of(offset).map(|minutes| -minutes),
        _ => None,
    };
    let utc = minutes_of(clock).ok_or(DateError::NoDate)? - offset.ok_or(DateError::Zone)?;
    Ok((day, utc.div_euclid(MINUTES_PER_DAY) as i8))
}

/// Converts `14`, `1405`, `14:05` or `14:05:59` to minutes since midnight.
fn minutes_of(clock: &str) -> Option<i32> {
    let compact = || clock.split_at_checked(2).filter(|_| clock.len() == 4);
    let (hours, rest) = clock.split_once(':').or_else(compact).unwrap_or((clock, "0"));
    let minutes = digits::<i32>(rest.split(':').next()?).filter(|minutes| *minutes < 60)?;
    Some(digits::<i32>(hours).filter(|hours| *hours < 24)? * 60 + minutes)
}

#[cfg(test)]
mod tests {
    use super::DateError::*;
    use super::*;

    fn parse(text: &str, column: &[&str], given: Option<DateOrder>) -> Result<String, DateError> {
        let mut dates = DateParser::new(given);
        for (cell, line) in column.iter().chain([&text]).zip(1..) {
            dates.observe(cell, line);
        }
        dates.parse(text).map(|date| date.to_string())
    }

    #[test]
    fn a_date_has_one_meaning_or_none() {
        for text in [
            "2026-04-03",
            "2026/4/3",
            "20260403",
            "2026年4月3日",
            "3 Apr 2026",
            "03-APR-2026",
            "April 3, 2026",
            "2026-04-03 17:05:00",
            "2026-04-03T00:00:00.000Z",
            "Apr 3 2026 5:05 PM",
            "2026-04-03T23:15:00Z",
            "2026-04-03 10:15:00.123+00",
            "2026-04-03 10:15 UTC",
            "2026-04-03T00:00:00+02:00",
            "2026-04-04 01:00+02:00",
            "2026-04-02 19:00:00 -0500",
        ] {
            assert_eq!(parse(text, &[], None).as_deref(), Ok("2026-04-03"), "{text}");
        }
        for (texts, error) in [
            (&["03/04/2026", "3.4.2026", "03-04-2026"][..], Ambiguous),
            (&["46115", "46115.5"], Serial),
            (&["2026-04-02 22:00 CST", "2026-04-03 1:00 PM +02:00"], Zone),
            (&["30/11/26"], ShortYear),
            (
                &[
                    "2026-02-30",
                    "2026-30-11",
                    "31/31/2026",
                    "010.09.2024",
                    "03042026",
                    "2026-11",
                    "today",
                    "12:00",
                ],
                NoDate,
            ),
        ] {
            for text in texts {
                assert_eq!(parse(text, &[], None), Err(error), "{text}");
            }
        }
    }

    #[test]
    fn offsets_and_short_years_cross_the_ends_of_months_and_centuries() {
        for (text, date) in [
            ("2024-03-01T00:30+01:00", "2024-02-29"),
            ("2026-01-01T00:30+01:00", "2025-12-31"),
            ("2026-04-30T23:30-01:00", "2026-05-01"),
            ("2026-12-31T23:30-01:00", "2027-01-01"),
            ("3.4.69", "2069-04-03"),
            ("3-Apr-70", "1970-04-03"),
        ] {
            assert_eq!(parse(text, &[], Some(DateOrder::DayFirst)).as_deref(), Ok(date));
        }
    }

    #[test]
    fn the_column_or_the_user_gives_the_order() {
        let read = |column, given| parse("03/04/2026", column, given);
        assert_eq!(read(&["13/04/2026"], None).as_deref(), Ok("2026-04-03"));
        assert_eq!(read(&["04/13/2026"], None).as_deref(), Ok("2026-03-04"));
        assert_eq!(read(&["13 Apr 2026", "2026-04-13", "04/04/2026", "31/04/2026"], None), Err(Ambiguous));
        assert_eq!(read(&["13/04/2026", "04/13/2026"], None), Err(Mixed { day_first: 1, month_first: 2 }));
        assert_eq!(read(&[], Some(DateOrder::MonthFirst)).as_deref(), Ok("2026-03-04"));
        assert_eq!(parse("13/04/2026", &[], Some(DateOrder::MonthFirst)), Err(Contradicts));
    }
}
