//! Turns the text of an idempotency key, in a header or in a path, into the key that the bank
//! stores.

use std::borrow::Cow;

use data_encoding::HEXLOWER;
use smol_str::SmolStr;

use crate::base::hash::sha256;
use crate::base::types::MAX_KEY_BYTES;

/// Removes the quotes from a key, if it has any. The IETF draft puts the header in quotes, but most
/// clients do not. Both forms mean the same key.
pub(super) fn unquoted(key: &str) -> SmolStr {
    if key.starts_with('"')
        && let Ok(inner) = serde_json::from_str(key)
    {
        return inner;
    }
    key.into()
}

/// Replaces a key that is too long to store by its hash. Banks store the result, so this function
/// must never change.
pub(super) fn shortened(key: &str) -> Cow<'_, str> {
    if key.len() <= MAX_KEY_BYTES {
        return key.into();
    }
    format!("sha256:{}", HEXLOWER.encode(&sha256::of(&[key.as_bytes()]))).into()
}

/// Returns the key that a header with the text `written` would have set: a header loses the white
/// space around it, and then its quotes. If these may be part of a key, for example one from a
/// Redis client, this also returns that key.
pub(super) fn in_path(written: &str) -> (String, Option<String>) {
    let trimmed = written.trim_ascii();
    let inner = unquoted(trimmed);
    if inner.is_empty() {
        return (shortened(written).into(), None);
    }

    // Only a header sets a long key. In quotes, it keeps the white space around that key.
    let is_ambiguous = trimmed != written || inner != written && written.len() <= MAX_KEY_BYTES;
    (shortened(&inner).into(), is_ambiguous.then(|| shortened(written).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_in_a_path_has_a_second_form_if_a_header_would_change_it() {
        for written in ["k ", " k", "\tk  ", "\"k\"", " \"k\" "] {
            assert_eq!(in_path(written), ("k".into(), Some(written.into())), "{written:?}");
        }
        for written in ["k", "a b", " ", "\"\""] {
            assert_eq!(in_path(written), (written.into(), None), "{written:?}");
        }
        assert_eq!(in_path("\"k \""), ("k ".into(), Some("\"k \"".into())));

        let padded = format!("{:255}", "k");
        assert_eq!(in_path(&padded), ("k".into(), Some(shortened(&padded).into())));
    }
}
