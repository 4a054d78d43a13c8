//! Matches names against patterns, in which `*` stands for any text.

use wildcard::WildcardBuilder;

/// Whether all of `name` matches `pattern`. The byte `any_one`, if there is one, stands for any
/// single byte. No other byte has a special meaning.
pub(crate) fn matches(name: &[u8], pattern: &[u8], any_one: Option<u8>) -> bool {
    let builder = WildcardBuilder::new(pattern).without_escape();
    let builder = match any_one {
        Some(symbol) => builder.with_one_metasymbol(symbol),
        None => builder.without_one_metasymbol(),
    };
    builder.build().expect("without escapes, every pattern is valid").is_match(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_star_and_the_chosen_byte_are_special() {
        for (name, pattern, any_one, is_match) in [
            ("shop/a/EUR", "shop/*", None, true),
            ("shop/a/EUR", "*/**/EUR", None, true),
            ("Shop/EUR", "shop/*", None, false),
            ("aba", "ab*ba", None, false),
            ("ab/EUR", "a?/EUR", None, false),
            ("a?/EUR", "a?/EUR", None, true),
            ("ab/EUR", "a?/EUR", Some(b'?'), true),
            ("a\\b/EUR", "a\\*", None, true),
            ("a\\", "a\\", None, true),
            ("a", "", None, false),
        ] {
            assert_eq!(matches(name.as_bytes(), pattern.as_bytes(), any_one), is_match, "{name} {pattern}");
        }
    }
}
