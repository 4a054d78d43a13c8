//! Matches names against patterns, in which `*` stands for any text.

/// Whether all of `name` matches `pattern`. The byte `any_one`, if there is one, stands for any
/// single byte.
///
/// Each part between two stars takes its first match. The search never backtracks, so its cost is
/// at most the product of both lengths.
pub(crate) fn matches(name: &[u8], pattern: &[u8], any_one: Option<u8>) -> bool {
    let fits = |text: &[u8], part: &[u8]| {
        text.len() == part.len() && text.iter().zip(part).all(|(t, p)| t == p || Some(*p) == any_one)
    };
    let mut parts = pattern.split(|byte| *byte == b'*');
    let first = parts.next().unwrap_or_default();
    let Some(last) = parts.next_back() else { return fits(name, first) };
    if name.len() < first.len() + last.len() {
        return false;
    }
    let (start, rest) = name.split_at(first.len());
    let (mut middle, end) = rest.split_at(rest.len() - last.len());
    for part in parts.filter(|part| !part.is_empty()) {
        let Some(at) = middle.windows(part.len()).position(|text| fits(text, part)) else { return false };
        middle = &middle[at + part.len()..];
    }
    fits(start, first) && fits(end, last)
}
