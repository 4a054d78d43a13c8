//! No behaviour depends on the wording of a message. Code asks a failure for its variant or its
//! code, so anybody may improve a text.

use super::source::Source;
use super::{assert_sources_pass, complaints};

/// The methods that look into a text.
const SEARCHES: [&str; 10] = [
    "contains",
    "starts_with",
    "ends_with",
    "strip_prefix",
    "strip_suffix",
    "split",
    "split_once",
    "rsplit_once",
    "find",
    "matches",
];
/// The names under which this code keeps messages.
const MESSAGES: [&str; 10] =
    ["message", "detail", "why", "reason", "refusal", "rejection", "trouble", "failure", "error", "e"];

/// The files that read a message all the same, each with its reason.
const EXCEPTIONS: [(&str, &str); 5] = [
    (
        "src/base/codec.rs",
        "it adds a remedy to the rejections of releases 0.1.0 and 0.2.0, which never change",
    ),
    ("src/net/admin/connection.rs", "a rejection travels as text, and the name of a setting is its code"),
    ("src/journal/cold/location.rs", "the error of a server travels as text, and a fixed phrase is its code"),
    ("src/operate/export/read.rs", "it only leaves the remedy out of a note"),
    ("src/cli/output/total.rs", "it only avoids printing the name of a server twice"),
];
/// The files that may know that a failure is a line of text in RESP.
const ENCODERS: [&str; 2] = ["src/gateway/resp/codec.rs", "src/gateway/resp/reply_reader.rs"];

fn check_wording(source: &Source) -> Vec<String> {
    // The simulator and the benchmarks are clients, which get nothing but text.
    let is_client = source.is_in("src/sim/") || source.is_in("src/bench/");
    let is_product = source.is_in("src/") || source.is_in("bin/");
    if !is_product || is_client || EXCEPTIONS.iter().any(|(file, _)| source.is_in(file)) {
        return Vec::new();
    }
    let tokens = &source.tokens;
    let words: Vec<&str> = tokens.iter().map(|(_, word)| word.as_str()).collect();
    let mut found = Vec::new();
    for (place, (line, _)) in tokens.iter().enumerate() {
        let reads_message = match words[..=place] {
            [.., "to_string", "(", ")", ".", search, "("] => SEARCHES.contains(&search),
            [.., name, ".", search, "("] => MESSAGES.contains(&name) && SEARCHES.contains(&search),
            [.., "Reply", "::", "Error"] => !ENCODERS.iter().any(|file| source.is_in(file)),
            _ => false,
        };
        if reads_message {
            found.push(format!(
                "{}:{line}: reads a message; give the failure a variant or a code",
                source.path
            ));
        }
    }
    found
}

#[test]
fn no_behaviour_depends_on_the_wording_of_a_message() {
    assert_sources_pass(check_wording);
}

#[test]
fn searches_in_messages_are_rejected() {
    for (text, expected) in [
        ("fn f() { if e.message.contains(\"is full\") {} }", 1),
        ("fn f() { if error.to_string()\n.starts_with(BUSY) {} }", 1),
        ("fn f() { let Reply::Error(text) = reply else { return }; }", 1),
        ("fn f() { let (code, _) = why.split_once(' ')?; }", 1),
        ("fn f() { if line.starts_with('#') && failure.code() == Code::Busy {} }", 0),
        ("#[cfg(test)]\nmod tests {\nfn f() { assert!(why.contains(\"is full\")); }\n}", 0),
    ] {
        assert_eq!(complaints(check_wording, "src/a.rs", text), expected, "{text}");
    }
}
