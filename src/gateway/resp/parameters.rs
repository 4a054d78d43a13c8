//! Answers `CONFIG GET`.

use crate::gateway::resp::codec::Reply;

/// Returns the `parameters` whose names match any of `patterns`, as `CONFIG GET` does. Names are in
/// lower case. An unknown name is not an error.
pub(crate) fn matching(patterns: &[String], parameters: &[(&str, String)]) -> Reply {
    let is_requested =
        |name: &str| patterns.iter().any(|pattern| matches(pattern.as_bytes(), name.as_bytes()));
    let bulk = |text: &str| Reply::Bulk(text.as_bytes().to_vec());
    let found = parameters.iter().filter(|(name, _)| is_requested(name));
    Reply::Map(found.map(|(name, value)| (bulk(name), bulk(value))).collect())
}

/// Whether a name matches a pattern, where `*` stands for any characters and `?` for one.
fn matches(pattern: &[u8], name: &[u8]) -> bool {
    let mut pattern_index = 0;
    let mut name_index = 0;
    // The positions in the pattern and in the name at which to resume if the text after the last
    // star does not match: that star then consumes one more character. An earlier star never needs
    // to consume more, so the cost is at most the product of both lengths.
    let mut retry = None;
    while name_index < name.len() {
        match pattern.get(pattern_index) {
            Some(b'*') => {
                retry = Some((pattern_index + 1, name_index + 1));
                pattern_index += 1;
            }
            Some(expected) if *expected == b'?' || *expected == name[name_index] => {
                pattern_index += 1;
                name_index += 1;
            }
            _ => {
                let Some((after_star, next)) = retry else { return false };
                retry = Some((after_star, next + 1));
                pattern_index = after_star;
                name_index = next;
            }
        }
    }
    pattern[pattern_index..].iter().all(|byte| *byte == b'*')
}
