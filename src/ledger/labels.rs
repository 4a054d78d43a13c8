//! The *labels* of a transaction: its reference, and either the stamp of the entry that it reverses
//! or its [`PostKey`].
//!
//! Release 0.3.0 exchanges requests and entries in layouts that have no field for labels. They
//! therefore travel at the end of another field, and values without labels keep their bytes.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use smol_str::{SmolStr, format_smolstr};

use crate::ledger::{Date, Direction, Invalid, Kind, NamedTransfer, PostKey, Request, Stamp};

/// Most transactions have no labels, and then these take one word.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Labels(Option<Box<(SmolStr, Option<Stamp>)>>);

impl Labels {
    #[inline]
    pub(crate) fn new(reference: &str, reverses: Option<Stamp>) -> Labels {
        Labels((!reference.is_empty() || reverses.is_some()).then(|| Box::new((reference.into(), reverses))))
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
    pub(crate) fn reverses(&self) -> Option<Stamp> {
        self.stored_stamp().filter(|stored| PostKey::from_stored(*stored).is_none())
    }

    pub(crate) fn post_key(&self) -> Option<PostKey> {
        self.stored_stamp().and_then(PostKey::from_stored)
    }

    pub(crate) fn set_post_key(&mut self, key: Option<PostKey>) {
        self.set_reverses(key.map(PostKey::to_stored));
    }

    /// The reversed stamp or the key of a post, which share one field of an entry.
    #[inline]
    pub(crate) fn stored_stamp(&self) -> Option<Stamp> {
        self.0.as_deref().and_then(|(_, reverses)| *reverses)
    }

    pub(crate) fn set_reference(&mut self, reference: &str) {
        *self = Labels::new(reference, self.stored_stamp());
    }

    pub(crate) fn set_reverses(&mut self, reverses: Option<Stamp>) {
        *self = Labels::new(self.reference(), reverses);
    }

    fn encode(&self) -> String {
        // Release 0.4.0 ignores a first word that is no stamp.
        let sign = if self.post_key().is_some() { "#" } else { "" };
        format!("{sign}{} {}", self.stored_stamp().map(Stamp::to_text).unwrap_or_default(), self.reference())
    }

    fn decode(text: &str) -> Labels {
        let (reverses, reference) = text.split_once(' ').unwrap_or_default();
        Labels::new(reference, reverses.trim_start_matches('#').parse().ok())
    }
}

/// A serialized [`Request`].
#[derive(Serialize, Deserialize)]
#[serde(rename = "Request")]
pub(super) struct RequestLayout {
    kind: Kind,
    /// Labels follow a line break, and a tab begins a replay. No name has either, so releases that
    /// do not know them refuse such a request.
    account: SmolStr,
    #[serde(deserialize_with = "crate::base::types::decode_small")]
    transfers: SmallVec<[NamedTransfer; 1]>,
    key: Option<SmolStr>,
    memo: SmolStr,
    date: Option<Date>,
    is_forced: bool,
}

impl From<Request> for RequestLayout {
    fn from(request: Request) -> RequestLayout {
        let Request { kind, account, transfers, key, memo, date, is_forced, is_replayed, labels } = request;
        let mut account = match labels.is_empty() {
            true => account.as_str().into(),
            false => format_smolstr!("{account}\n{}", labels.encode()),
        };
        if is_replayed {
            account = format_smolstr!("\t{account}");
        }
        RequestLayout { kind, account, transfers, key, memo, date, is_forced }
    }
}

impl TryFrom<RequestLayout> for Request {
    type Error = Invalid;

    fn try_from(layout: RequestLayout) -> Result<Request, Invalid> {
        let RequestLayout { kind, account, transfers, key, memo, date, is_forced } = layout;
        let is_replayed = account.starts_with('\t');
        let account = &account[usize::from(is_replayed)..];
        let (name, labels) = match account.split_once('\n') {
            Some((name, labels)) => (name, Labels::decode(labels)),
            None => (account, Labels::default()),
        };
        Ok(Request {
            kind,
            account: name.parse()?,
            transfers,
            key,
            memo,
            date,
            is_forced,
            is_replayed,
            labels,
        })
    }
}

/// The private part of an [`Entry`](super::Entry). It is serialized as one list, of which release
/// 0.3.0 reads only a place for each transfer.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(from = "Vec<u16>", into = "Vec<u16>")]
pub(crate) struct Annex {
    /// The place of each transfer in the request, by which the parts of several shards are joined.
    pub places: Vec<u16>,
    pub labels: Labels,
    /// Whether an import has [replayed](Request::replayed) the request.
    pub is_replayed: bool,
    /// The direction of a `FREEZE`, if the other one was frozen before, so that the state does not
    /// show it.
    pub direction: Option<Direction>,
}

impl Annex {
    /// Labels follow this number, which is no place.
    const SEPARATOR: u16 = u16::MAX;
    /// These numbers follow the places, where older releases ignore them.
    const REPLAYED: u16 = 0x8000;
    const FREEZES_IN: u16 = 0x8001;
    const FREEZES_OUT: u16 = 0x8002;

    fn marks(&self) -> impl Iterator<Item = u16> + use<> {
        let direction = match self.direction {
            Some(Direction::In) => Some(Annex::FREEZES_IN),
            Some(Direction::Out) => Some(Annex::FREEZES_OUT),
            _ => None,
        };
        self.is_replayed.then_some(Annex::REPLAYED).into_iter().chain(direction)
    }

    /// The serialized size of the marks.
    pub(super) fn mark_bytes(&self) -> usize {
        size_of::<u16>() * self.marks().count()
    }

    /// An upper bound for the serialized size of labels with a reference of this size.
    pub(super) fn label_bytes(reference_bytes: usize) -> usize {
        const STAMP_AND_SEPARATORS: usize = 30;
        size_of::<u16>() * (STAMP_AND_SEPARATORS + reference_bytes)
    }
}

impl From<Annex> for Vec<u16> {
    fn from(annex: Annex) -> Vec<u16> {
        let marks = annex.marks();
        let Annex { mut places, labels, .. } = annex;
        places.extend(marks);
        if !labels.is_empty() {
            places.push(Annex::SEPARATOR);
            places.extend(labels.encode().encode_utf16());
        }
        places
    }
}

impl From<Vec<u16>> for Annex {
    fn from(mut places: Vec<u16>) -> Annex {
        let separator = places.iter().position(|place| *place == Annex::SEPARATOR);
        let labels =
            separator.map(|at| Labels::decode(&String::from_utf16_lossy(&places.split_off(at)[1..])));
        let mut annex = Annex { labels: labels.unwrap_or_default(), ..Annex::default() };
        while let Some(mark) = places.pop_if(|last| *last >= Annex::REPLAYED) {
            match mark {
                Annex::REPLAYED => annex.is_replayed = true,
                Annex::FREEZES_IN => annex.direction = Some(Direction::In),
                Annex::FREEZES_OUT => annex.direction = Some(Direction::Out),
                _ => {}
            }
        }
        Annex { places, ..annex }
    }
}
