//! Single words of a request: numbers, keywords, and excerpts for errors.

/// Maximum length of a client's text that an error quotes.
pub(crate) const SHOWN_BYTES: usize = 128;

/// Parses decimal digits, with leading zeros allowed. Returns `None` for anything else and for
/// overflow.
pub(crate) fn number(digits: &[u8]) -> Option<u64> {
    let append =
        |number: u64, byte: &u8| number.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?.into());
    digits.iter().try_fold(0, append).filter(|_| !digits.is_empty())
}

/// Compares bytes with a word and ignores the letter case.
#[inline]
pub(crate) fn is_word(bytes: &[u8], word: &str) -> bool {
    // Most clients use the usual spelling, and the exact comparison is several times faster.
    bytes.len() == word.len() && (bytes == word.as_bytes() || bytes.eq_ignore_ascii_case(word.as_bytes()))
}

/// The beginning of a word, for an error reply.
pub(crate) fn show(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(SHOWN_BYTES)]).into_owned()
}
