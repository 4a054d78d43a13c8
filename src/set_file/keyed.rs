//! Transactions with an idempotency key, and reservations: `(100, 501, 8) KEY rent`, `HOLD (100,
//! 501, 8) KEY table-4 TTL 60`, `POST (100, 501, 5) KEY table-4` and `VOID (100) KEY table-4`.

use std::sync::Arc;

use super::cell::{self, excerpt};
use super::numbers::without_point;
use super::text::{is_visible, plain};
use super::{Letters, RowMistake, SetCommand, invalid, transaction};
use crate::base::types::{MAX_KEY_BYTES, MAX_RESERVATION_SECONDS};
use crate::calls::{Intent, NumberedRequest, Ttl};

/// The idempotency key of a row, and the request that the row makes under it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Keyed {
    pub key: String,
    pub request: NumberedRequest,
}

/// The pairs of opening and closing quotes that people and word processors use.
pub(crate) const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('“', '”'), ('„', '“'), ('‘', '’')];

const ACCEPTED: &str = "\"(100, 501, 8) KEY rent\", \"HOLD (100, 501, 8) KEY table-4 TTL 60\", \
                        \"POST (100, 501, 5) KEY table-4\", \"VOID (100) KEY table-4\"";

/// Whether `c` can separate the parts of a row.
fn is_separator(c: char) -> bool {
    matches!(c, ',' | ';' | '，' | '；')
}

/// Returns the number of opening parentheses in `text` minus the number of closing ones.
pub(super) fn open_parentheses(text: &str) -> isize {
    let one = |c| match c {
        '(' | '（' => 1,
        ')' | '）' => -1,
        _ => 0,
    };
    text.chars().map(one).sum()
}

/// Splits off a leading `HOLD`, `POST` or `VOID`, and returns that word and the rest.
pub(super) fn split_verb(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (verb, rest) = text.split_at(end);
    let is_known = ["hold", "post", "void"].iter().any(|known| verb.eq_ignore_ascii_case(known));
    is_known.then(|| (verb, rest.trim_start()))
}

/// Returns the text before the word `KEY` and the text after it.
fn split_key(text: &str) -> Option<(&str, &str)> {
    let is_word = |at: &usize| {
        let is_end = |c: char| c.is_whitespace() || is_separator(c) || matches!(c, ')' | '）');
        let before = text[..*at].ends_with(is_end);
        before && text[*at + 3..].starts_with(char::is_whitespace)
    };
    let at = text.to_ascii_lowercase().match_indices("key").map(|(at, _)| at).find(is_word)?;
    Some((&text[..at], text[at + 3..].trim()))
}

/// Splits off the key at the beginning of `text`, and returns the key and the rest. A quoted key
/// may contain any text.
fn split_off_key(text: &str) -> Result<(&str, &str), &'static str> {
    let Some((open, close)) = QUOTES.iter().find(|(open, _)| text.starts_with(*open)) else {
        let (key, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        let key = key.trim_end_matches(is_separator);
        return match open_parentheses(key) {
            0 => Ok((key, rest)),
            _ => Err("a key with a single parenthesis, which needs quotes,"),
        };
    };
    let inside = &text[open.len_utf8()..];
    let end = inside.rfind(*close).ok_or("a quote before the key and none after it")?;
    Ok((&inside[..end], &inside[end + close.len_utf8()..]))
}

/// Parses a cell that has a key, or that begins with `HOLD`, `POST` or `VOID`. Returns `None` for
/// any other cell.
///
/// The key is the user's own text, so it stays as it is. Around it, typographic characters are
/// replaced.
pub(crate) fn parse(text: &str) -> Option<Result<SetCommand, RowMistake>> {
    let text = text.trim();
    let inside = QUOTES.iter().find_map(|(open, close)| text.strip_prefix(*open)?.strip_suffix(*close));
    // An apostrophe marks a cell as text in spreadsheets.
    let text = inside.unwrap_or(text.trim_start_matches('\''));
    let (front, after_key) =
        split_key(text).map_or((text, None), |(front, after_key)| (front, Some(after_key)));
    let front = plain(front);
    // Some people separate the key with a comma, or write it inside the parentheses.
    let is_inside = after_key.is_some() && open_parentheses(&front) > 0;
    let front = front.trim_end_matches(|c: char| c.is_whitespace() || is_separator(c));
    let front = format!("{front}{}", if is_inside { ")" } else { "" });
    let (verb, transfers) =
        split_verb(front.trim()).map_or((None, front.trim()), |(verb, rest)| (Some(verb), rest));
    let malformed = |why: &str| invalid(format!("{why} in {}", excerpt(text)), ACCEPTED);
    let Some(after_key) = after_key else { return verb.map(|_| Err(malformed("no KEY"))) };
    let key = if is_inside { after_key.trim_end().strip_suffix([')', '）']) } else { Some(after_key) };
    let key = key.ok_or_else(|| malformed("a parenthesis that is not closed"));
    Some(key.and_then(|key| with_key(verb, transfers, key, malformed)))
}

/// Whether `text` is a step of a reservation without the word `KEY`.
pub(super) fn lacks_key(text: &str) -> bool {
    split_verb(text).is_some() && split_key(text).is_none()
}

/// Parses a transaction whose `key` is in another cell.
pub(super) fn parse_with_key(text: &str, key: &str) -> Result<SetCommand, RowMistake> {
    // A TTL follows the key.
    let (front, ttl) = text.split_at(text.rfind(')').map_or(text.len(), |at| at + 1));
    parse(&format!("{front} KEY \"{key}\"{ttl}")).expect("the text has a key")
}

fn with_key(
    verb: Option<&str>,
    transfers: &str,
    after_key: &str,
    malformed: impl Fn(&str) -> RowMistake,
) -> Result<SetCommand, RowMistake> {
    let (key, rest) = split_off_key(after_key).map_err(&malformed)?;
    let key: String = key.chars().filter(is_visible).collect();
    if key.is_empty() || key.contains(char::is_control) {
        return Err(malformed("a key without text, or with a control character"));
    }
    let rest = plain(rest);
    let rest = rest.trim_matches(|c: char| c.is_whitespace() || is_separator(c));
    let seconds = match rest.split_whitespace().collect::<Vec<_>>()[..] {
        [] => None,
        [ttl, seconds] if ttl.eq_ignore_ascii_case("ttl") => Some(seconds),
        _ => return Err(malformed("more than a TTL after the key, which needs quotes if it has spaces,")),
    };
    if key.len() > MAX_KEY_BYTES {
        return Err(invalid(format!("a key of {} bytes", key.len()), format!("at most {MAX_KEY_BYTES}")));
    }
    let intent = match (verb.map(str::to_ascii_lowercase).as_deref(), seconds) {
        (None, None) => Intent::Pay,
        (Some("post"), None) => Intent::Post,
        (Some("void"), None) => Intent::Void,
        (Some("hold"), Some(ttl)) => match without_point(ttl, "TTL")?.parse() {
            Ok(seconds @ 1..=MAX_RESERVATION_SECONDS) => Intent::Hold(Ttl(seconds * 1000)),
            _ => {
                let accepted = format!("1 to {MAX_RESERVATION_SECONDS} seconds");
                return Err(invalid(format!("a TTL of {}", excerpt(ttl)), accepted));
            }
        },
        (Some("hold"), None) => return Err(malformed("no TTL after the key")),
        _ => return Err(malformed("a TTL without HOLD")),
    };

    let request = parse_request(intent, transfers, malformed)?;
    Ok(SetCommand::Keyed(Arc::new(Keyed { key, request })))
}

/// Parses the `parentheses` of a row, which must hold what its verb needs.
fn parse_request(
    intent: Intent,
    parentheses: &str,
    malformed: impl Fn(&str) -> RowMistake,
) -> Result<NumberedRequest, RowMistake> {
    if let Some(several) = transaction::parse(parentheses) {
        let Intent::Pay = intent else {
            return Err(malformed("several transfers, although only one can be reserved,"));
        };
        return several.map(|transfers| NumberedRequest::pay(transfers.into()));
    }

    let inside = parentheses.trim_start_matches('(').trim_end_matches(')');
    let is_break = |c: char| matches!(c, ',' | ';') || c.is_whitespace();
    let parts: Vec<&str> = inside.split(is_break).filter(|part| !part.is_empty()).collect();
    match (intent, cell::command(&parts)?) {
        (Intent::Pay, Some(SetCommand::Transfer(transfer))) => Ok(NumberedRequest::Transfer(transfer)),
        (Intent::Hold(ttl), Some(SetCommand::Transfer(transfer))) => {
            Ok(NumberedRequest::Hold { transfer, ttl })
        }
        (Intent::Post, Some(SetCommand::Transfer(transfer))) => Ok(NumberedRequest::Post([transfer].into())),
        (Intent::Void, Some(SetCommand::Balance(account))) => Ok(NumberedRequest::Void(account)),
        (Intent::Void, _) => Err(malformed("not exactly one account before the key")),
        _ => Err(malformed("not exactly one transfer before the key")),
    }
}

impl Keyed {
    /// Formats the row as it is written in a set file.
    pub(super) fn written(&self, letters: Letters) -> String {
        let needs_quotes = self.key.contains(char::is_whitespace)
            || self.key.ends_with(is_separator)
            || open_parentheses(&self.key) != 0
            || QUOTES.iter().any(|(open, _)| self.key.starts_with(*open));
        let quote = if needs_quotes { "\"" } else { "" };
        let key = format!("KEY {quote}{}{quote}", self.key);

        let transfers = letters.written(self.request.transfers());
        let account = letters.account(self.request.default_owner());
        match self.request.intent() {
            Intent::Pay => format!("{transfers} {key}"),
            Intent::Hold(Ttl(millis)) => format!("HOLD {transfers} {key} TTL {}", millis / 1000),
            Intent::Post => format!("POST {transfers} {key}"),
            Intent::Void => format!("VOID ({account}) {key}"),
            Intent::Cancel => unreachable!("no row cancels a key"),
        }
    }
}
