//! Only the bank knows the old levels, because only the replay of old logs needs them. Everywhere
//! else, code compares a level with the two constants of `config::rules`.

use super::source::{Source, tokens};
use super::{assert_sources_pass, complaints};

/// Complains where code outside the bank names a feature of a level, or compares a level with a
/// number.
fn check_levels(source: &Source) -> Vec<String> {
    if source.is_in("src/bank/") {
        return Vec::new();
    }
    let tokens = tokens(&source.shipped);
    let is_level = |word: &str| word.to_lowercase().split('_').any(|part| part == "level");
    let is_number = |word: &str| word.starts_with(|c: char| c.is_ascii_digit()) && word != "0";
    let is_sign = |word: &str| ["<", ">", "=", "!", "+", "-", "(", ")", ":", "."].contains(&word);

    let mut found = Vec::new();
    for (index, (line, word)) in tokens.iter().enumerate() {
        let next = tokens[index + 1..].iter().map(|(_, word)| word).find(|word| !is_sign(word));
        let has_number =
            next.is_some_and(|next| is_level(word) && is_number(next) || is_number(word) && is_level(next));
        if word == "Feature" || has_number {
            found.push(format!("{}:{line}: only src/bank knows the old levels", source.path));
        }
    }
    found
}

#[test]
fn only_the_bank_knows_the_old_levels() {
    assert_sources_pass(check_levels);

    for bad in [
        "status.level >= 6",
        "8 <= level",
        "bank.level() < 7",
        "rules.has(Feature::Guards)",
        "SERVING_LEVEL - 1",
    ] {
        let code = format!("fn f() {{ {bad} }}");
        assert_eq!(complaints(check_levels, "src/node/mod.rs", &code), 1, "{bad}");
        assert_eq!(complaints(check_levels, "src/bank/mod.rs", &code), 0, "{bad}");
    }
    assert_eq!(complaints(check_levels, "src/node/mod.rs", "fn f() { level < HIGHEST_LEVEL }"), 0);
}
