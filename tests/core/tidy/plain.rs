//! Two habits make code short and hard to read: several assignments in one tuple, and `for_each` in
//! place of a loop.

use super::source::{Source, tokens};
use super::{assert_sources_pass, complaints};

/// Returns the index of the token that closes the bracket at `open`, and whether the bracket holds
/// a list.
fn bracket(words: &[&str], open: usize) -> (usize, bool) {
    let mut depth = 0;
    let mut is_list = false;
    for (index, word) in words.iter().enumerate().skip(open) {
        match *word {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            "," if depth == 1 => is_list = true,
            _ => {}
        }
        if depth == 0 {
            return (index, is_list);
        }
    }
    (words.len(), is_list)
}

/// Whether `(a, b) = (x, y);` begins at `open`. A `let … else` tests several patterns at once,
/// which is fine.
fn is_tuple_assignment(words: &[&str], open: usize) -> bool {
    if words[open] != "(" || open == 0 || !["let", ";", "{", "}", ">"].contains(&words[open - 1]) {
        return false;
    }
    let (close, is_list) = bracket(words, open);
    if !is_list || words.get(close + 1..close + 3) != Some(&["=", "("]) {
        return false;
    }
    let (end, is_list) = bracket(words, close + 2);
    is_list && words.get(end + 1).is_some_and(|next| [";", ",", "}"].contains(next))
}

fn check_plain(source: &Source) -> Vec<String> {
    let tokens = tokens(&source.code);
    let words: Vec<&str> = tokens.iter().map(|(_, word)| word.as_str()).collect();
    let mut found = Vec::new();
    for (index, (line, word)) in tokens.iter().enumerate() {
        if is_tuple_assignment(&words, index) {
            found.push(format!("{}:{line}: a tuple of assignments; write one for each value", source.path));
        }
        // `for_each(drop)` is the idiom that exhausts an iterator.
        if word == "for_each" && words.get(index + 2) != Some(&"drop") {
            found.push(format!("{}:{line}: for_each; write a `for` loop", source.path));
        }
    }
    found
}

#[test]
fn each_value_has_its_own_assignment_and_effects_are_in_loops() {
    assert_sources_pass(check_plain);
}

#[test]
fn compressed_code_is_rejected() {
    for (body, expected) in [
        ("let (a, mut b) = (f(x, y), None);", 1),
        ("g(); (self.a, self.b) = (1, 2);", 1),
        ("match x { A => (a, b) = (1, 2), }", 1),
        ("list.iter().for_each(|x| g(x));", 1),
        ("let (a, b) = list.split_at(1);", 0),
        ("let (a, b) = (x + y).div_rem(2);", 0),
        ("let (Some(a), Some(b)) = (x, y) else { return };", 0),
        ("if let (Some(a), Some(b)) = (x, y) { g() }", 0),
        ("queue.by_ref().for_each(drop);", 0),
    ] {
        assert_eq!(complaints(check_plain, "src/a.rs", &format!("fn f() {{ {body} }}")), expected, "{body}");
    }
}
