//! Messages for users name a cause and a remedy. The numbers of the safety rules belong in
//! comments, in assertions and in the simulator.

use super::source::{Literal, Source, literals};
use super::{assert_sources_pass, complaints};

/// The letters of the rules. Servers, clusters and shards have others.
const RULE_LETTERS: &str = "ABGJLOPQRTUW";
const PANICS: [&str; 7] =
    ["assert!", "assert_eq!", "assert_ne!", "debug_assert!", "panic!", "unreachable!", "expect"];

fn is_rule(word: &str) -> bool {
    word.strip_prefix(|c| RULE_LETTERS.contains(c))
        .is_some_and(|digits| (1..=2).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_digit()))
}

/// Whether the code ends inside the arguments of something that panics.
fn ends_in_panic(code: &str) -> bool {
    let mut depth = 0;
    for (at, c) in code.char_indices().rev() {
        match c {
            ')' => depth += 1,
            '(' if depth > 0 => depth -= 1,
            '(' if PANICS.iter().any(|name| code[..at].ends_with(name)) => return true,
            _ => {}
        }
    }
    false
}

fn check_messages(source: &Source) -> Vec<String> {
    if source.is_in("src/sim/") || !source.is_in("src/") && !source.is_in("bin/") {
        return Vec::new();
    }
    let mut found = Vec::new();
    for Literal { start, text } in literals(source) {
        let Some(rule) = text.split(|c: char| !c.is_alphanumeric()).find(|word| is_rule(word)) else {
            continue;
        };
        let before: String = source.code.chars().take(start).collect();
        let line = before.matches('\n').count();
        let is_shipped = source.shipped.lines().nth(line).is_some_and(|code| !code.is_empty());
        if is_shipped && !ends_in_panic(&before) {
            found.push(format!("{}:{}: a message names the rule {rule}", source.path, line + 1));
        }
    }
    found
}

#[test]
fn no_message_names_a_rule() {
    assert_sources_pass(check_messages);
}

#[test]
fn rules_in_messages_are_rejected() {
    for (text, expected) in [
        ("fn f() { fail(format!(\"{x} is lost (G2)\")); }", 1),
        ("#[error(\"G10: no cut\")] struct E;", 1),
        ("fn f() { assert!(g(x), \"G2: lost\"); } // \"G2\"", 0),
        ("fn f() { fail(\"S1 of C2 in D2\"); }", 0),
        ("#[cfg(test)]\nmod tests {\nfn f() { fail(\"G2\"); }\n}", 0),
    ] {
        assert_eq!(complaints(check_messages, "src/a.rs", text), expected, "{text}");
    }
}
