//! The metadata of a transaction or an account, and the edits of an account's metadata.
//!
//! ```text
//! metadata   its pairs, in ascending order of their names
//! pair       the length of the name, the name, the length of the value plus 1, the value
//! ```
//!
//! The lengths are varints. In an edit, 0 in place of the value removes the name.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::base::types::text::json_line;
use crate::base::varint;
use crate::ledger::Invalid;
use crate::ledger::invalid::excerpt;

/// A map of texts that the bank stores with a transaction or an account, and by which it finds
/// them. The metadata of an [edit](super::Request::edit_metadata) may also remove names.
///
/// ```
/// use shardpaxosbank::ledger::Metadata;
///
/// let metadata = Metadata::default().with("invoice", "903").with("channel", "web");
/// assert_eq!(metadata.get("invoice"), Some("903"));
/// assert_eq!(metadata.to_string(), r#"{"channel":"web","invoice":"903"}"#);
/// ```
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Metadata(Box<[u8]>);

/// Encoded metadata, which may come from anywhere.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Pairs<'a>(pub &'a [u8]);

/// A name and its value. An edit removes a name that has none.
type Pair<'a> = (&'a [u8], Option<&'a [u8]>);

/// A name that has a value.
type SetPair<'a> = (&'a [u8], &'a [u8]);

impl Metadata {
    pub const MAX_PAIRS: usize = 50;
    pub const MAX_NAME_CHARS: usize = 40;
    pub const MAX_VALUE_CHARS: usize = 500;
    /// The maximum size of all names and values together, in UTF-8.
    pub const MAX_BYTES: usize = 4096;
    /// An upper bound for the size of valid metadata with its lengths.
    pub(crate) const MAX_ENCODED_BYTES: usize = Metadata::MAX_BYTES + 4 * Metadata::MAX_PAIRS;

    /// Sets the value of a name.
    #[must_use]
    pub fn with(self, name: &str, value: &str) -> Metadata {
        self.with_change(name, Some(value))
    }

    /// Sets the value of a name, or marks the name for removal.
    pub(crate) fn with_change(&self, name: &str, value: Option<&str>) -> Metadata {
        let mut pairs: BTreeMap<_, _> = self.pairs().iter().collect();
        pairs.insert(name.as_bytes(), value.map(str::as_bytes));
        Metadata::encode(pairs)
    }

    /// Builds metadata from the pairs that a user has listed.
    ///
    /// # Errors
    ///
    /// A name comes twice, or a limit is exceeded.
    pub(crate) fn from_list<'a>(
        list: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Metadata, Invalid> {
        Metadata::from_bytes(
            list.into_iter().map(|(name, value)| (name.as_bytes(), value.map(str::as_bytes))).collect(),
        )
    }

    /// Like [`Metadata::from_list`], and also refuses texts that are not UTF-8.
    pub(crate) fn from_bytes(mut pairs: Vec<Pair<'_>>) -> Result<Metadata, Invalid> {
        pairs.sort_unstable();
        if let Some([(name, _), _]) = pairs.array_windows().find(|[one, next]| one.0 == next.0) {
            return Err(invalid(format!(
                "the name '{}' comes twice in the metadata; give it once",
                excerpt(name)
            )));
        }

        let metadata = Metadata::encode(pairs);
        metadata.pairs().check()?;
        Ok(metadata)
    }

    fn encode<'a>(sorted: impl IntoIterator<Item = Pair<'a>>) -> Metadata {
        let mut out = Vec::new();
        for (name, value) in sorted {
            varint::put(&mut out, name.len());
            out.extend_from_slice(name);
            varint::put(&mut out, value.map_or(0, |value| value.len() + 1));
            out.extend_from_slice(value.unwrap_or_default());
        }
        Metadata(out.into())
    }

    pub(crate) fn pairs(&self) -> Pairs<'_> {
        Pairs(&self.0)
    }

    /// Whether no name is set or removed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(other, _)| *other == name).map(|(_, value)| value)
    }

    /// Returns the names and their values, in ascending order of the names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.changes().filter_map(|(name, value)| Some((name, value?)))
    }

    /// Like [`Metadata::iter`], and includes the names that an edit removes, without a value.
    pub fn changes(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let text = |bytes| str::from_utf8(bytes).unwrap_or_default();
        self.pairs().iter().map(move |(name, value)| (text(name), value.map(text)))
    }

    pub(crate) fn to_json(&self) -> serde_json::Value {
        self.changes().collect()
    }
}

impl From<Pairs<'_>> for Metadata {
    fn from(pairs: Pairs<'_>) -> Metadata {
        Metadata(pairs.0.into())
    }
}

impl<'a> Pairs<'a> {
    /// Returns the pairs, up to the first one that is cut off.
    pub(crate) fn iter(self) -> impl Iterator<Item = Pair<'a>> + Clone {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let length: usize = varint::take(&mut rest)?;
            let name = rest.split_off(..length)?;
            match varint::take::<usize>(&mut rest)?.checked_sub(1) {
                Some(length) => Some((name, Some(rest.split_off(..length)?))),
                None => Some((name, None)),
            }
        })
    }

    /// Returns the names that have a value, each with that value.
    pub(crate) fn values(self) -> impl Iterator<Item = SetPair<'a>> {
        self.iter().filter_map(|(name, value)| Some((name, value?)))
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has_removals(self) -> bool {
        self.iter().any(|(_, value)| value.is_none())
    }

    /// Whether every pair of `wanted` is among these.
    pub(crate) fn includes(self, wanted: Pairs<'_>) -> bool {
        let mut own = self.iter();
        wanted.iter().all(|pair| own.any(|other| other == pair))
    }

    /// Returns the metadata of an account that has these pairs, after `edit`.
    pub(crate) fn edited(self, edit: Pairs<'_>) -> Metadata {
        let mut pairs = Vec::with_capacity(Metadata::MAX_PAIRS);
        let mut own = self.iter().peekable();
        for (name, value) in edit.iter() {
            pairs.extend(std::iter::from_fn(|| own.next_if(|old| old.0 < name)));
            own.next_if(|old| old.0 == name);
            pairs.extend(value.map(|value| (name, Some(value))));
        }
        Metadata::encode(pairs.into_iter().chain(own))
    }

    /// Returns the pairs that an account loses by `edit`.
    pub(crate) fn lost_by(self, edit: Pairs<'_>) -> impl Iterator<Item = SetPair<'a>> {
        self.beside(edit).filter_map(|(pair, new)| (new? != Some(pair.1)).then_some(pair))
    }

    /// Returns the pairs that `other` lacks.
    pub(crate) fn missing_from(self, other: Pairs<'_>) -> impl Iterator<Item = SetPair<'a>> {
        self.beside(other).filter_map(|(pair, theirs)| (theirs != Some(Some(pair.1))).then_some(pair))
    }

    /// Returns each pair that has a value, with what `other` has under its name.
    fn beside<'b>(self, other: Pairs<'b>) -> impl Iterator<Item = (SetPair<'a>, Option<Option<&'b [u8]>>)> {
        let mut others = other.iter().peekable();
        self.values().map(move |pair| {
            while others.next_if(|(name, _)| *name < pair.0).is_some() {}
            (pair, others.next_if(|(name, _)| *name == pair.0).map(|(_, value)| value))
        })
    }

    /// Whether the bytes are those of metadata within all limits.
    pub(crate) fn is_valid(self) -> bool {
        let with_length = |length: usize, bytes: usize| varint::encoded_bytes(length as u64) + bytes;
        let size = |(name, value): Pair<'_>| {
            with_length(name.len(), name.len())
                + value.map_or(1, |value| with_length(value.len() + 1, value.len()))
        };

        self.iter().map(size).sum::<usize>() == self.0.len()
            && self.iter().is_sorted_by(|one, next| one.0 < next.0)
            && self.check().is_ok()
    }

    /// Checks the limits.
    pub(crate) fn check(self) -> Result<(), Invalid> {
        let mut count = 0;
        let mut bytes = 0;
        for (name, value) in self.iter() {
            let value = value.unwrap_or_default();
            check_pair(name, value)?;
            count += 1;
            bytes += name.len() + value.len();
        }

        if count > Metadata::MAX_PAIRS {
            return Err(invalid(format!(
                "metadata has at most {} pairs, not {count}; leave some out",
                Metadata::MAX_PAIRS
            )));
        }
        if bytes > Metadata::MAX_BYTES {
            return Err(invalid(format!(
                "the names and values of metadata have at most {} bytes together, not {bytes}; shorten them",
                Metadata::MAX_BYTES
            )));
        }
        Ok(())
    }
}

fn check_pair(name: &[u8], value: &[u8]) -> Result<(), Invalid> {
    let count_chars = |text: &[u8]| match str::from_utf8(text) {
        _ if text.is_ascii() => Ok(text.len()),
        Ok(text) => Ok(text.chars().count()),
        Err(_) => {
            Err(invalid(format!("metadata is text in UTF-8, and '{}' is not; convert it", excerpt(text))))
        }
    };

    let chars = count_chars(name)?;
    if !(1..=Metadata::MAX_NAME_CHARS).contains(&chars) {
        return Err(invalid(format!(
            "a name in metadata has 1 to {} characters, and '{}' has {chars}; choose another one",
            Metadata::MAX_NAME_CHARS,
            excerpt(name)
        )));
    }

    let chars = count_chars(value)?;
    if chars > Metadata::MAX_VALUE_CHARS {
        return Err(invalid(format!(
            "a value in metadata has at most {} characters, and that of '{}' has {chars}; shorten it",
            Metadata::MAX_VALUE_CHARS,
            excerpt(name)
        )));
    }
    Ok(())
}

fn invalid(text: String) -> Invalid {
    Invalid::Syntax(text)
}

/// Writes a JSON object on one line. A name that an edit removes has the value `null`.
impl fmt::Display for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&json_line(&self.to_json()))
    }
}

impl fmt::Debug for Metadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.changes()).finish()
    }
}

/// Serializes a map of optional strings.
impl Serialize for Metadata {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(Vec::from_iter(self.changes()))
    }
}

/// Refuses a name that comes twice, and metadata beyond the limits.
impl<'de> Deserialize<'de> for Metadata {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Metadata, D::Error> {
        deserializer.deserialize_map(MapVisitor)
    }
}

struct MapVisitor;

impl<'de> de::Visitor<'de> for MapVisitor {
    type Value = Metadata;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object whose values are strings")
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<Metadata, A::Error> {
        let mut list = Vec::new();
        while let Some(pair) = map.next_entry::<String, Option<String>>()? {
            list.push(pair);
        }
        Metadata::from_list(list.iter().map(|(name, value)| (name.as_str(), value.as_deref())))
            .map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn refusal(list: &[(String, String)]) -> Option<String> {
        let list = list.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
        Metadata::from_list(list).err().map(|invalid| invalid.to_string())
    }

    #[test]
    fn each_limit_is_reached_and_its_refusal_names_it() {
        let one = |name: usize, value: usize| vec![("é".repeat(name), "€".repeat(value))];
        let many = |count: usize| Vec::from_iter((0..count).map(|n| (n.to_string(), String::new())));
        let heavy = |last: usize| {
            Vec::from_iter((0..9).map(|n| (n.to_string(), "v".repeat(if n < 8 { 499 } else { last }))))
        };

        for (allowed, beyond, limit) in [
            (one(40, 0), one(41, 0), "1 to 40 characters"),
            (one(1, 0), one(0, 0), "1 to 40 characters"),
            (one(1, 500), one(1, 501), "at most 500 characters"),
            (many(50), many(51), "at most 50 pairs"),
            (heavy(95), heavy(96), "at most 4096 bytes"),
            (one(1, 1), [one(1, 1), one(1, 2)].concat(), "comes twice"),
        ] {
            assert_eq!(refusal(&allowed), None);
            assert!(refusal(&beyond).is_some_and(|why| why.contains(limit)), "{limit}");
        }
    }

    #[test]
    fn only_the_shortest_form_in_ascending_order_is_valid() {
        assert!(Pairs(b"\x01a\x02x\x01b\x00").is_valid());
        for wrong in [
            &b"\x01b\x01\x01a\x01"[..],
            b"\x01a\x01\x01a\x01",
            b"\x81\x00a\x01",
            b"\x01a\x03x",
            b"\x01\xff\x01",
        ] {
            assert!(!Pairs(wrong).is_valid(), "{wrong:?}");
        }
    }

    fn edits() -> impl Strategy<Value = BTreeMap<String, Option<String>>> {
        prop::collection::btree_map("[a-cé\"]{1,2}", prop::option::of("[x\n]{0,1}"), 0..6)
    }

    fn metadata_of(map: &BTreeMap<String, Option<String>>) -> Metadata {
        map.iter()
            .rev()
            .fold(Metadata::default(), |all, (name, value)| all.with_change(name, value.as_deref()))
    }

    proptest! {
        #[test]
        fn an_edit_changes_exactly_the_names_that_it_lists(mut map in edits(), edit in edits()) {
            map.retain(|_, value| value.is_some());
            let before = metadata_of(&map);
            let changes = metadata_of(&edit);
            map.extend(edit);
            map.retain(|_, value| value.is_some());

            let after = before.pairs().edited(changes.pairs());
            prop_assert_eq!(&after, &metadata_of(&map));
            prop_assert!(after.pairs().is_valid());

            let lost = Vec::from_iter(before.pairs().lost_by(changes.pairs()));
            let is_kept = |pair: &(&[u8], &[u8])| after.pairs().values().any(|other| other == *pair);
            prop_assert_eq!(after.pairs().includes(before.pairs()), lost.is_empty());
            prop_assert_eq!(&lost, &Vec::from_iter(before.pairs().missing_from(after.pairs())));
            prop_assert_eq!(lost, Vec::from_iter(before.pairs().values().filter(|pair| !is_kept(pair))));
            prop_assert_eq!(serde_json::from_str::<Metadata>(&changes.to_string()).ok(), Some(changes));
        }
    }
}
