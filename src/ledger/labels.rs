//! The *labels* of a transaction: its reference, its request key (L10), and either the stamp of the
//! entry that it reverses or its [`PostKey`].

use smol_str::SmolStr;

use crate::ledger::{Direction, PostKey, Stamp};

/// Most transactions have no labels, so they are boxed and take one word.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Labels(Option<Box<LabelFields>>);

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
struct LabelFields {
    reference: SmolStr,
    link: Option<Link>,
    request_key: SmolStr,
}

/// The label that ties a transaction to another request. A post reverses nothing, so there is at
/// most one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Link {
    Reverses(Stamp),
    PostKey(PostKey),
}

impl Link {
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
}

impl Labels {
    #[inline]
    pub(crate) fn new(reference: &str, link: Option<Link>) -> Labels {
        let fields = || LabelFields { reference: reference.into(), link, ..LabelFields::default() };
        Labels((!reference.is_empty() || link.is_some()).then(|| fields().into()))
    }

    fn edit(&mut self, change: impl FnOnce(&mut LabelFields)) {
        let mut fields = self.0.take().map(|fields| *fields).unwrap_or_default();
        change(&mut fields);
        self.0 = (fields != LabelFields::default()).then(|| fields.into());
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    #[inline]
    pub(crate) fn reference(&self) -> &str {
        self.0.as_deref().map_or("", |fields| &fields.reference)
    }

    #[inline]
    pub(crate) fn link(&self) -> Option<Link> {
        self.0.as_deref().and_then(|fields| fields.link)
    }

    /// The request key, which is empty if there is none.
    #[inline]
    pub(crate) fn request_key(&self) -> &str {
        self.0.as_deref().map_or("", |fields| &fields.request_key)
    }

    #[inline]
    pub(crate) fn reverses(&self) -> Option<Stamp> {
        if let Some(Link::Reverses(stamp)) = self.link() { Some(stamp) } else { None }
    }

    pub(crate) fn post_key(&self) -> Option<PostKey> {
        if let Some(Link::PostKey(key)) = self.link() { Some(key) } else { None }
    }

    pub(crate) fn set_reference(&mut self, reference: &str) {
        self.edit(|fields| fields.reference = reference.into());
    }

    pub(crate) fn set_request_key(&mut self, key: &str) {
        self.edit(|fields| fields.request_key = key.into());
    }

    /// Sets the link to the reversed entry. It replaces any link, including a post key.
    pub(crate) fn set_reverses(&mut self, reverses: Option<Stamp>) {
        self.edit(|fields| fields.link = reverses.map(Link::Reverses));
    }

    /// Sets the link to a post key. It replaces any link, including a reversed entry.
    pub(crate) fn set_post_key(&mut self, key: Option<PostKey>) {
        self.edit(|fields| fields.link = key.map(Link::PostKey));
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

    /// An upper bound for the bytes that labels with a reference of this size take in a frame.
    pub(super) fn label_bytes(reference_bytes: usize) -> usize {
        const STAMP_AND_SEPARATORS: usize = 30;
        size_of::<u16>() * (STAMP_AND_SEPARATORS + reference_bytes)
    }
}
