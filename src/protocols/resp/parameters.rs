//! Answers `CONFIG GET`.

use crate::base::glob;
use crate::protocols::resp::codec::Reply;

/// Returns the `parameters` whose names match any of `patterns`, as `CONFIG GET` does. Names are in
/// lower case. An unknown name is not an error.
pub(crate) fn matching(patterns: &[String], parameters: &[(&str, String)]) -> Reply {
    let is_requested = |name: &str| {
        patterns.iter().any(|pattern| glob::matches(name.as_bytes(), pattern.as_bytes(), Some(b'?')))
    };
    let bulk = |text: &str| Reply::Bulk(text.as_bytes().to_vec());
    let found = parameters.iter().filter(|(name, _)| is_requested(name));
    Reply::Map(found.map(|(name, value)| (bulk(name), bulk(value))).collect())
}
