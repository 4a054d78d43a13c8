//! The *labels* of a transaction or an account: its optional fields, as one [`Section`]. A
//! transaction may have a reference, a request key (L10), metadata, a [`Fingerprint`], a
//! [`Refusal`], and either the stamp of the entry that it reverses or its [`PostKey`]. An account
//! may have metadata.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zerocopy::IntoBytes;

use crate::base::types::{ShardId, Value};
use crate::ledger::fingerprint::Fingerprint;
use crate::ledger::section::{Section, Tag, field_bytes, put_field};
use crate::ledger::{Direction, Metadata, Pairs, PostKey, Refusal, Stamp};

/// A well-formed section. Most transactions have an empty one, which takes no allocation.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Labels(Box<[u8]>);

/// The label that ties a transaction to another request. A post reverses nothing, so there is at
/// most one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Link {
    Reverses(Stamp),
    PostKey(PostKey),
}

impl Link {
    const BYTES: usize = size_of::<u64>() + size_of::<u16>();

    /// Encodes the link as a stamp, which logs, journals and frames hold in ten bytes. A
    /// [`PostKey`] becomes a value above all real stamps.
    pub(crate) fn to_stored(self) -> Stamp {
        match self {
            Link::Reverses(stamp) => stamp,
            Link::PostKey(key) => key.to_stored(),
        }
    }

    pub(crate) fn from_stored(stored: Stamp) -> Link {
        PostKey::from_stored(stored).map_or(Link::Reverses(stored), Link::PostKey)
    }

    fn to_bytes(self) -> [u8; Link::BYTES] {
        let stamp = self.to_stored();
        let mut bytes = [0; Link::BYTES];
        let (nanos, shard) = bytes.split_at_mut(size_of::<u64>());
        nanos.copy_from_slice(&stamp.nanos().to_le_bytes());
        shard.copy_from_slice(&stamp.shard().0.to_le_bytes());
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Link> {
        let (nanos, shard) = bytes.split_first_chunk()?;
        let shard = ShardId(u16::from_le_bytes(shard.try_into().ok()?));
        Some(Link::from_stored(Stamp::new(u64::from_le_bytes(*nanos), shard)))
    }
}

impl Labels {
    #[inline]
    pub(crate) fn new(reference: &str, link: Option<Link>) -> Labels {
        Labels::join(reference, link, "", Section::default())
    }

    /// Joins the fields that have their own forms in a stored entry, and the `later` ones.
    pub(crate) fn join(reference: &str, link: Option<Link>, request_key: &str, later: Section<'_>) -> Labels {
        let link = link.map(Link::to_bytes);
        let fields = [
            (Tag::Reference, reference.as_bytes()),
            (Tag::Link, link.as_ref().map_or(&[][..], |bytes| bytes)),
            (Tag::RequestKey, request_key.as_bytes()),
        ];

        let size: usize = fields.iter().map(|(_, bytes)| field_bytes(bytes)).sum();
        let mut out = Vec::with_capacity(size + later.0.len());
        for (tag, bytes) in fields {
            put_field(&mut out, tag as u8, bytes);
        }
        out.extend_from_slice(later.0);
        Labels(out.into())
    }

    /// Returns the labels of an account.
    pub(crate) fn of_metadata(metadata: Pairs<'_>) -> Labels {
        Labels(Section::default().with(Tag::Metadata, metadata.0).into())
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(crate) fn section(&self) -> Section<'_> {
        Section(&self.0)
    }

    /// The fields that a stored entry keeps in its section, and that entries below level 9 lack.
    #[inline]
    pub(crate) fn later_fields(&self) -> Section<'_> {
        self.section().after(Tag::LAST_WITH_OWN_FORM)
    }

    /// Returns a copy without the [later fields](Labels::later_fields).
    pub(crate) fn without_later_fields(&self) -> Labels {
        Labels(self.0[..self.0.len() - self.later_fields().0.len()].into())
    }

    /// Sets a field, or removes it if `bytes` is empty.
    pub(crate) fn set(&mut self, tag: Tag, bytes: &[u8]) {
        self.0 = self.section().with(tag, bytes).into();
    }

    #[inline]
    fn text(&self, tag: Tag) -> &str {
        if self.is_empty() { "" } else { str::from_utf8(self.section().get(tag)).unwrap_or_default() }
    }

    #[inline]
    pub(crate) fn reference(&self) -> &str {
        self.text(Tag::Reference)
    }

    #[inline]
    pub(crate) fn link(&self) -> Option<Link> {
        Link::from_bytes(self.section().get(Tag::Link))
    }

    /// The request key, which is empty if there is none.
    #[inline]
    pub(crate) fn request_key(&self) -> &str {
        self.text(Tag::RequestKey)
    }

    #[inline]
    pub(crate) fn metadata(&self) -> Pairs<'_> {
        Pairs(self.section().get(Tag::Metadata))
    }

    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        Fingerprint::decode(self.section().get(Tag::Fingerprint))
    }

    pub(crate) fn set_fingerprint(&mut self, print: Option<Fingerprint>) {
        self.set(Tag::Fingerprint, print.as_ref().map_or(&[], IntoBytes::as_bytes));
    }

    pub(crate) fn refusal(&self) -> Option<Refusal> {
        Refusal::decode(self.section().get(Tag::Refusal))
    }

    pub(crate) fn set_refusal(&mut self, refusal: Refusal) {
        self.set(Tag::Refusal, &refusal.to_bits().to_le_bytes());
    }

    /// The metadata as a JSON object on one line, unless there is none.
    pub(crate) fn metadata_text(&self) -> Option<String> {
        (!self.metadata().is_empty()).then(|| Metadata::from(self.metadata()).to_string())
    }

    /// Adds the field `metadata` to a JSON object, unless there is none.
    pub(crate) fn add_to_json(&self, object: &mut serde_json::Value) {
        if !self.metadata().is_empty() {
            object["metadata"] = Metadata::from(self.metadata()).to_json();
        }
    }

    #[inline]
    pub(crate) fn reverses(&self) -> Option<Stamp> {
        if let Some(Link::Reverses(stamp)) = self.link() { Some(stamp) } else { None }
    }

    pub(crate) fn post_key(&self) -> Option<PostKey> {
        if let Some(Link::PostKey(key)) = self.link() { Some(key) } else { None }
    }

    pub(crate) fn set_reference(&mut self, reference: &str) {
        self.set(Tag::Reference, reference.as_bytes());
    }

    pub(crate) fn set_request_key(&mut self, key: &str) {
        self.set(Tag::RequestKey, key.as_bytes());
    }

    pub(crate) fn set_metadata(&mut self, metadata: &Metadata) {
        self.set(Tag::Metadata, metadata.pairs().0);
    }

    /// Sets the link to the reversed entry. It replaces any link, including a post key.
    pub(crate) fn set_reverses(&mut self, reverses: Option<Stamp>) {
        self.set_link(reverses.map(Link::Reverses));
    }

    /// Sets the link to a post key. It replaces any link, including a reversed entry.
    pub(crate) fn set_post_key(&mut self, key: Option<PostKey>) {
        self.set_link(key.map(Link::PostKey));
    }

    fn set_link(&mut self, link: Option<Link>) {
        self.set(Tag::Link, link.map(Link::to_bytes).as_ref().map_or(&[], |bytes| bytes));
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        for (number, bytes) in self.section().fields() {
            match Tag::of(number) {
                Some(Tag::Link) => map.entry(&Tag::Link, &self.link()),
                Some(tag @ Tag::Metadata) => map.entry(&tag, &Metadata::from(Pairs(bytes))),
                Some(Tag::Fingerprint) => map.entry(&Tag::Fingerprint, &self.fingerprint()),
                Some(Tag::Refusal) => map.entry(&Tag::Refusal, &self.refusal().map(Refusal::decline)),
                Some(tag) => map.entry(&tag, &String::from_utf8_lossy(bytes)),
                None => map.entry(&number, &bytes),
            };
        }
        map.finish()
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

/// Keeps the fields that only a later release knows.
impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Labels, D::Error> {
        let Value(bytes) = Value::deserialize(deserializer)?;
        if !Section(&bytes).is_well_formed() {
            return Err(serde::de::Error::custom("a malformed section"));
        }
        Ok(Labels(bytes[..].into()))
    }
}

/// The fields of an [`Entry`](super::Entry) that are not public.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Annex {
    /// The index of each transfer in the request. The parts of several shards are merged by these
    /// indices.
    pub places: Vec<u16>,
    pub labels: Labels,
    /// Whether an import has [replayed](super::Request::replayed) the request.
    pub is_replayed: bool,
    /// The direction of a `FREEZE`. It is set only if the other direction was frozen before,
    /// because the new state then does not show it.
    pub direction: Option<Direction>,
}

impl Annex {
    /// The bytes that `is_replayed`, `direction` and the request key take in a frame.
    pub(super) fn flag_bytes(&self) -> usize {
        let has_direction = matches!(self.direction, Some(Direction::In | Direction::Out));
        let flags = usize::from(self.is_replayed) + usize::from(has_direction);
        size_of::<u16>() * (flags + self.labels.request_key().len())
    }

    /// An upper bound for the bytes that a link and a reference of this size take in a frame.
    pub(super) fn label_bytes(reference_bytes: usize) -> usize {
        const STAMP_AND_SEPARATORS: usize = 30;
        size_of::<u16>() * (STAMP_AND_SEPARATORS + reference_bytes)
    }
}
