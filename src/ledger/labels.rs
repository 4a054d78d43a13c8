//! The *labels* of a transaction: its reference, and either the stamp of the entry that it
//! reverses or its [`PostKey`].

use smol_str::SmolStr;

use crate::ledger::{Direction, PostKey, Stamp};

/// The reference and the link of a transaction. Most transactions have neither, so they are boxed
/// and take one word.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Labels(Option<Box<(SmolStr, Option<Link>)>>);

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
        Labels((!reference.is_empty() || link.is_some()).then(|| Box::new((reference.into(), link))))
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    #[inline]
    pub(crate) fn reference(&self) -> &str {
        self.0.as_deref().map_or("", |(reference, _)| reference)
    }

    #[inline]
    pub(crate) fn link(&self) -> Option<Link> {
        self.0.as_deref().and_then(|(_, link)| *link)
    }

    #[inline]
    pub(crate) fn reverses(&self) -> Option<Stamp> {
        if let Some(Link::Reverses(stamp)) = self.link() { Some(stamp) } else { None }
    }

    pub(crate) fn post_key(&self) -> Option<PostKey> {
        if let Some(Link::PostKey(key)) = self.link() { Some(key) } else { None }
    }

    pub(crate) fn set_reference(&mut self, reference: &str) {
        *self = Labels::new(reference, self.link());
    }

    /// Sets the link to the reversed entry. It replaces any link, including a post key.
    pub(crate) fn set_reverses(&mut self, reverses: Option<Stamp>) {
        *self = Labels::new(self.reference(), reverses.map(Link::Reverses));
    }

    /// Sets the link to a post key. It replaces any link, including a reversed entry.
    pub(crate) fn set_post_key(&mut self, key: Option<PostKey>) {
        *self = Labels::new(self.reference(), key.map(Link::PostKey));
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
    /// The bytes that `is_replayed` and `direction` take in a frame.
    pub(super) fn mark_bytes(&self) -> usize {
        let has_direction = matches!(self.direction, Some(Direction::In | Direction::Out));
        size_of::<u16>() * (usize::from(self.is_replayed) + usize::from(has_direction))
    }

    /// An upper bound for the bytes that labels with a reference of this size take in a frame.
    pub(super) fn label_bytes(reference_bytes: usize) -> usize {
        const STAMP_AND_SEPARATORS: usize = 30;
        size_of::<u16>() * (STAMP_AND_SEPARATORS + reference_bytes)
    }
}
