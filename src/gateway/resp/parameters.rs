//! Answers `CONFIG GET`.

use crate::gateway::resp::codec::Reply;

/// Returns the `parameters` whose names match any of `patterns`, as `CONFIG GET` does. Names are in
/// lower case. An unknown name is not an error.
pub(crate) fn matching(patterns: &[String], parameters: &[(&str, String)]) -> Reply {
    let asked = |name: &str| patterns.iter().any(|pattern| matches(pattern.as_bytes(), name.as_bytes()));
    let bulk = |text: &str| Reply::Bulk(text.as_bytes().to_vec());
    let found = parameters.iter().filter(|(name, _)| asked(name));
    Reply::Map(found.map(|(name, value)| (bulk(name), bulk(value))).collect())
}

/// Whether a name matches a pattern, where `*` stands for any characters and `?` for one.
fn matches(pattern: &[u8], name: &[u8]) -> bool {
    let mut at = 0;
    let mut read = 0;
    // The positions in the pattern and in the name at which to resume if the text after the last
    // star does not match: that star then consumes one more character. An earlier star never needs
    // to consume more, so the cost is at most the product of both lengths.
    let mut retry = None;
    while read < name.len() {
        match pattern.get(at) {
            Some(b'*') => {
                retry = Some((at + 1, read + 1));
                at += 1;
            }
            Some(expected) if *expected == b'?' || *expected == name[read] => {
                at += 1;
                read += 1;
            }
            _ => {
                let Some((after_star, next)) = retry else { return false };
                retry = Some((after_star, next + 1));
                at = after_star;
                read = next;
            }
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}
