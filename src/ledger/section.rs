//! A *section* holds the optional fields of a request or an entry. It travels as one value from
//! the socket to the journal, and only the code that acts on a field looks inside.
//!
//! ```text
//! section   its fields, in ascending order of their tags
//! field     tag u8, length as a varint, bytes
//! ```
//!
//! An empty field is left out, so equal contents have equal bytes.

use crate::base::varint;

/// The name of a field. The numbers are stored, and never change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub(crate) enum Tag {
    Reference = 1,
    Link = 2,
    RequestKey = 3,
    Metadata = 4,
    /// The metadata that an account had before an edit. Its shard adds this field to the event.
    EarlierMetadata = 5,
    Fingerprint = 6,
    Refusal = 7,
}

impl Tag {
    /// The fields up to this one are older than sections. A stored entry has shorter forms for
    /// them, which every level shares.
    pub(crate) const LAST_WITH_OWN_FORM: Tag = Tag::RequestKey;

    const ALL: [Tag; 7] = [
        Tag::Reference,
        Tag::Link,
        Tag::RequestKey,
        Tag::Metadata,
        Tag::EarlierMetadata,
        Tag::Fingerprint,
        Tag::Refusal,
    ];

    pub(crate) fn of(number: u8) -> Option<Tag> {
        Tag::ALL.into_iter().find(|tag| *tag as u8 == number)
    }
}

/// An encoded section, which may come from anywhere.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Section<'a>(pub &'a [u8]);

impl<'a> Section<'a> {
    /// Returns the number and the bytes of each field, up to the first one that is cut off.
    pub(crate) fn fields(self) -> impl Iterator<Item = (u8, &'a [u8])> + Clone {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let number = *rest.split_off_first()?;
            let length: usize = varint::take(&mut rest)?;
            Some((number, rest.split_off(..length)?))
        })
    }

    /// Returns the bytes of a field, which are empty if it is absent.
    #[inline]
    pub(crate) fn get(self, tag: Tag) -> &'a [u8] {
        self.fields().find(|(number, _)| *number == tag as u8).map_or(&[], |(_, bytes)| bytes)
    }

    /// Returns the fields whose tags follow `tag`.
    #[inline]
    pub(crate) fn after(self, tag: Tag) -> Section<'a> {
        let earlier = self.fields().take_while(|(number, _)| *number <= tag as u8);
        Section(&self.0[earlier.map(|(_, bytes)| field_bytes(bytes)).sum()..])
    }

    /// Returns a copy in which the field `tag` has `bytes`.
    pub(crate) fn with(self, tag: Tag, bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.0.len() - field_bytes(self.get(tag)) + field_bytes(bytes));
        for (number, earlier) in self.fields().take_while(|(number, _)| *number < tag as u8) {
            put_field(&mut out, number, earlier);
        }
        put_field(&mut out, tag as u8, bytes);
        out.extend_from_slice(self.after(tag).0);
        out
    }

    /// Whether the bytes are those that [`put_field`] writes for fields in ascending order.
    pub(crate) fn is_well_formed(self) -> bool {
        let size: usize = self.fields().map(|(_, bytes)| field_bytes(bytes)).sum();
        size == self.0.len() && self.fields().is_sorted_by(|(one, _), (next, _)| one < next)
    }
}

/// Returns the size of a field with `bytes`.
pub(crate) fn field_bytes(bytes: &[u8]) -> usize {
    if bytes.is_empty() { 0 } else { 1 + varint::encoded_bytes(bytes.len() as u64) + bytes.len() }
}

/// Appends a field, unless it is empty.
pub(crate) fn put_field(out: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    if !bytes.is_empty() {
        out.push(number);
        varint::put(out, bytes.len());
        out.extend_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_section_has_the_last_bytes_that_each_field_was_given(
            changes in prop::collection::vec((0..Tag::ALL.len(), prop::sample::select(vec![0, 1, 127, 128, 300])), 0..12),
        ) {
            let mut section = Vec::new();
            let mut model = BTreeMap::new();
            for (n, (tag, length)) in changes.into_iter().enumerate() {
                let bytes = vec![n as u8; length];
                section = Section(&section).with(Tag::ALL[tag], &bytes);
                model.insert(Tag::ALL[tag] as u8, bytes);
            }
            model.retain(|_, bytes| !bytes.is_empty());

            let section = Section(&section);
            prop_assert!(section.is_well_formed());
            prop_assert!(section.fields().eq(model.iter().map(|(number, bytes)| (*number, &bytes[..]))));
        }
    }

    #[test]
    fn only_the_shortest_form_in_ascending_order_is_well_formed() {
        assert!(Section(b"\x01\x01a\x04\x01b").is_well_formed());
        for wrong in
            [&b"\x04\x01b\x01\x01a"[..], b"\x01\x01a\x01\x01a", b"\x01\x00", b"\x01\x81\x00a", b"\x01\x02a"]
        {
            assert!(!Section(wrong).is_well_formed(), "{wrong:?}");
        }
    }
}
