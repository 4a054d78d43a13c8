//! Reads metadata as people type it: `invoice=903`, or `invoice=903&channel=web`.
//!
//! Names and values may contain any character, and nobody escapes them in a search field. So a text
//! can have several *readings*: `link=/?a=1&b=2` is one pair or two. The console searches for all
//! of them, and the bank's data decides which one was meant.

use crate::ledger::Metadata;

/// Returns the metadata that `text` may stand for. It has no reading if it lacks a `=`, or exceeds
/// the limits of metadata.
pub(super) fn readings(text: &str) -> Vec<Metadata> {
    // Each `=` may be the one between the name and the value of a single pair.
    let singles = text.match_indices('=').map(|(at, _)| vec![(&text[..at], &text[at + 1..])]);

    let mut readings = Vec::new();
    for exact in [split(text)].into_iter().chain(singles) {
        let trimmed = exact.iter().map(|(name, value)| (name.trim(), value.trim())).collect();
        for pairs in [trimmed, exact] {
            if let Ok(reading) =
                Metadata::from_list(pairs.into_iter().map(|(name, value)| (name, Some(value))))
                && !reading.is_empty()
                && !readings.contains(&reading)
            {
                readings.push(reading);
            }
        }
    }
    readings
}

/// Splits `text` into as many pairs as possible. A value ends at the last `&` before the next `=`,
/// so `company=AT&T&tier=gold` has two pairs.
fn split(text: &str) -> Vec<(&str, &str)> {
    let mut pairs = Vec::new();
    let mut rest = text;
    while let Some((name, after)) = rest.split_once('=') {
        let end = after.match_indices('=').find_map(|(at, _)| after[..at].rfind('&'));
        let (value, next) = end.map_or((after, ""), |end| (&after[..end], &after[end + 1..]));
        pairs.push((name, value));
        rest = next;
    }
    pairs
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_plain_pair_has_one_reading_and_other_text_has_none() {
        assert_eq!(readings("invoice=903"), [Metadata::default().with("invoice", "903")]);
        for text in ["", "invoice", "a&b", "=903", &format!("a={}", "x".repeat(501))] {
            assert_eq!(readings(text), [], "{text}");
        }
    }

    proptest! {
        #[test]
        fn every_pair_is_a_reading_of_its_own_text(name in text_of("a2é=&% +", 1), value in text_of("a2é=&% +", 0)) {
            let pair = Metadata::default().with(&name, &value);
            let text = format!("{name}={value}");
            prop_assert!(readings(&text).contains(&pair));
        }

        #[test]
        fn several_pairs_are_read_with_any_spaces_around_the_signs(
            pairs in prop::collection::btree_map(text_of("a2é%+", 1), text_of("a2é&%+", 0), 1..5),
            spaces in [text_of(" ", 0), text_of(" ", 0), text_of(" ", 0), text_of(" ", 0)],
        ) {
            let [a, b, c, d] = spaces;
            let typed: Vec<_> = pairs.iter().map(|(name, value)| format!("{a}{name}{b}={c}{value}{d}")).collect();
            let meant = pairs.iter().fold(Metadata::default(), |all, (name, value)| all.with(name, value));
            prop_assert!(readings(&typed.join("&")).contains(&meant));
        }
    }

    /// Texts of up to five of these characters.
    fn text_of(characters: &str, min_length: usize) -> impl Strategy<Value = String> + use<> {
        let character = prop::sample::select(Vec::from_iter(characters.chars()));
        prop::collection::vec(character, min_length..6).prop_map(String::from_iter)
    }
}
