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

/// Returns the number of words after `word` that are text, whatever they look like.
fn count_texts(word: &str) -> usize {
    if word.eq_ignore_ascii_case("META") { 2 } else { count_values(word).unwrap_or(0) }
}

/// Refuses a pair that is typed as `META name=value`. The grammar would store it under a wrong
/// name, which no entry can correct.
pub(super) fn check_pairs(words: &[&str]) -> Result<(), Invalid> {
    let operands = words.first().and_then(|name| ManualPage::of(name)).map_or(0, |page| page.operands.len());
    let mut rest = words.get(1 + operands..).unwrap_or_default();
    while let [word, after @ ..] = rest {
        if word.eq_ignore_ascii_case("META")
            && let Some((name, value)) = after.first().and_then(|name| name.split_once('='))
        {
            return Err(Invalid::Syntax(format!(
                "a space separates a name and its value; write META {} {}",
                name.escape_debug(),
                value.escape_debug()
            )));
        }
        rest = after.get(count_texts(word)..).unwrap_or_default();
    }
    Ok(())
}

/// Replaces flags by their keywords, and moves them after the request's operands. A value after a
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
        } else if word == "--keep-key" {
            flags.push("KEEPKEY");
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
            if !is_operand {
                plain.extend(rest.by_ref().take(count_texts(word)));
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
    fn a_pair_with_an_equals_sign_in_its_name_is_refused() {
        let check = |line: &str| check_pairs(&Vec::from_iter(line.split(' ')));
        for line in ["close a META x=1 y=2", "close a memo meta META n v meta x=1", "search meta x=1"] {
            assert!(check(line).is_err_and(|why| why.to_string().ends_with("write META x 1")), "{line}");
        }
        for line in ["close a META url a=b", "close a META meta a=b", "metadata a UNSET a=b", "find meta a=b"]
        {
            assert_eq!(check(line), Ok(()), "{line}");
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
            ("close a meta --key --help --key k", "close a key k meta --key --help"),
            ("search META a --json --json", "search META a --json"),
            ("find meta --count 3", "find meta count 3"),
            ("xread streams journal $ --block=0", "xread block 0 streams journal $"),
            ("balance --consistency local --reserved 7", "balance 7 --consistency local --reserved"),
        ] {
            assert_eq!(flags_to_keywords(&split(line).expect(line)).0.join(" "), expected);
        }
    }
}
