//! Converts typed input into the words of the grammar, by resolving quotes and flags.

use super::{MANUAL, ManualPage};
use crate::ledger::Invalid;
use crate::set_file::keyed::QUOTES;

/// The flags with a value that only requests for numbered accounts have. Their values must not be
/// taken for accounts.
const OTHER_FLAGS: [&str; 2] = ["--id", "--consistency"];

/// Splits a line at its spaces. A word, or the value in `--memo="a b"`, may be quoted. A quote
/// closes the word only if a space or the end of the line follows, so apostrophes need no escape.
pub(crate) fn split(line: &str) -> Result<Vec<String>, Invalid> {
    let mut words = Vec::new();
    let mut rest = line.trim();
    while !rest.is_empty() {
        let mut end = rest.find(char::is_whitespace).unwrap_or(rest.len());
        let flag = match rest[..end].find('=') {
            Some(at) if rest.starts_with("--") => &rest[..=at],
            _ => "",
        };
        match QUOTES.iter().find(|(open, _)| rest[flag.len()..].starts_with(*open)) {
            None => words.push(rest[..end].into()),
            Some((open, close)) => {
                let start = flag.len() + open.len_utf8();
                let ends_word = |at: &usize| rest[*at..].chars().next().is_none_or(char::is_whitespace);
                let mut after_quotes =
                    rest[start..].match_indices(*close).map(|(at, c)| start + at + c.len());
                end = after_quotes.find(ends_word).ok_or_else(|| {
                    Invalid::Syntax(format!("the quote {open} is not closed; end the word with {close}"))
                })?;
                words.push(format!("{flag}{}", &rest[start..end - close.len_utf8()]));
            }
        }
        rest = rest[end..].trim_start();
    }
    Ok(words)
}

/// Returns the number of values that follow the keyword `word`, if some request has that keyword
/// and it can be written as a flag.
fn count_values(word: &str) -> Option<usize> {
    let mut keywords = MANUAL.iter().flat_map(|page| &page.keywords).filter(|keyword| keyword.flag.is_some());
    keywords.find(|keyword| keyword.word.eq_ignore_ascii_case(word)).map(|keyword| keyword.values.len())
}

/// Replaces flags by their keywords, and moves them after the request's operands. The value after a
/// plain keyword is never taken for a flag, and neither is anything after `--`. The `bool` says
/// whether `--json` was given to a request that supports it.
pub(super) fn flags_to_keywords(words: &[String]) -> (Vec<&str>, bool) {
    let page = words.first().and_then(|name| ManualPage::of(name));
    let mut is_json = false;
    let mut rest = words.iter().map(String::as_str).peekable();
    let mut plain = Vec::from_iter(rest.next());
    let mut flags = Vec::new();
    let mut without_value = None;
    while let Some(word) = rest.next() {
        if word == "--" {
            plain.extend(&mut rest);
        } else if word == "--json" && page.is_some_and(|page| page.has_json) {
            is_json = true;
        } else if word.starts_with("--") {
            let (flag, value) =
                word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
            let (keyword, takes_value) = match count_values(&flag[2..]) {
                Some(values) => (&flag[2..], values == 1),
                None => (flag, OTHER_FLAGS.contains(&flag)),
            };
            // In `--key $UNSET --force`, `--force` must not be taken for the key.
            match value.or_else(|| rest.next_if(|next| takes_value && !next.starts_with("--"))) {
                None if takes_value => without_value = Some(keyword),
                value => flags.extend([keyword].into_iter().chain(value)),
            }
        } else {
            plain.push(word);
            // A reference may be spelt like a keyword.
            let is_operand = page.is_some_and(|page| {
                page.operands.get(plain.len() - 2).is_some_and(|name| name == "reference")
            });
            if !is_operand && count_values(word) == Some(1) {
                plain.extend(rest.next());
            }
        }
    }
    // The grammar reports a missing operand or value only if no other word takes its position, so
    // the flags are dropped in those cases.
    let operands_end = page.map_or(plain.len(), |page| 1 + page.operands.len());
    let words = match (plain.split_at_checked(operands_end), without_value) {
        (None, _) => plain,
        (Some((operands, _)), Some(keyword)) => [operands, &[keyword]].concat(),
        (Some((operands, options)), None) => [operands, &flags, options].concat(),
    };
    (words, is_json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_keep_a_word_together() {
        for (line, expected) in [
            ("  a\u{a0}b\tc ", &["a", "b", "c"][..]),
            (r#"memo "rent for  May" key ''"#, &["memo", "rent for  May", "key", ""]),
            (r#"o'neil/EUR 'it's "fine"' “ä ö”"#, &["o'neil/EUR", r#"it's "fine""#, "ä ö"]),
            (r#"--memo="a b" c="d"#, &["--memo=a b", r#"c="d"#]),
        ] {
            assert_eq!(split(line).expect(line), expected);
        }
        for line in [r#"memo ""#, r#"memo "a"b"#, "--memo='a b"] {
            assert!(split(line).expect_err(line).to_string().contains("is not closed"));
        }
    }

    #[test]
    fn flags_become_keywords_behind_the_operands() {
        for (line, expected) in [
            ("hold --ttl=9 a --key k=1 b 5", "hold a b 5 ttl 9 key k=1"),
            ("limit --key limit a 5", "limit a 5 key limit"),
            ("withdraw --force a 5 MEMO --key", "withdraw a 5 force MEMO --key"),
            ("withdraw a 5 --key --force", "withdraw a 5 key"),
            ("deposit a --key k", "deposit a"),
            ("deposit a memo order 17", "deposit a memo order 17"),
            ("close a memo --key", "close a memo --key"),
            ("open --limit 5 -- --a", "open --a limit 5"),
            ("balances --json a b --at 0", "balances a at 0 b"),
            ("lookup a key --json", "lookup a key --json"),
            ("close a --json", "close a --json"),
            ("xread streams journal $ --block=0", "xread block 0 streams journal $"),
            ("balance --consistency local --reserved 7", "balance 7 --consistency local --reserved"),
        ] {
            assert_eq!(flags_to_keywords(&split(line).expect(line)).0.join(" "), expected);
        }
    }
}
