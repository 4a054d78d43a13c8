//! A request of named accounts on its way from a program to the log.
//!
//! It is encoded once, as the [entry](LedgerEntry) that the log stores. The gateway checks and
//! routes these bytes in place, and the coordinator adds only the user.

use std::fmt;
use std::hash::{Hash, Hasher};

use smallvec::SmallVec;

use super::entry::{LedgerEntry, entry_bytes, put_entry};
use crate::base::config::BucketMap;
use crate::base::types::{ShardId, Value};
use crate::ledger::{Account, Handling, Mention, Request, bucket_of};

/// Consecutive requests share an allocation of up to this size. One request that waits for long
/// keeps all of it in memory.
const PACK_BYTES: usize = 2048;

/// The entry of a request that has passed [`Request::check`], with all transfers and without a
/// user.
#[derive(Clone)]
pub struct EncodedRequest {
    pack: Value,
    summary: EntrySummary,
}

/// The location of an entry in its pack, and the facts that are needed too often to decode it.
#[derive(Clone, Copy, Default)]
struct EntrySummary {
    offset: u16,
    pays: bool,
    /// These two are not encoded, so only the process that has built the request knows them.
    inherits_reference: bool,
    lacks_hold: bool,
    text_bytes: u32,
}

impl EntrySummary {
    #[inline]
    fn of(request: &Request) -> EntrySummary {
        let Handling { inherits_reference, lacks_hold, .. } = request.handling;
        let text_bytes = request.names_bytes() + request.labels.later_fields().0.len();
        EntrySummary {
            pays: request.kind().pays(),
            inherits_reference,
            lacks_hold,
            text_bytes: text_bytes as u32,
            offset: 0,
        }
    }
}

impl EncodedRequest {
    /// Encodes a request that has passed [`Request::check`], except that it may lack its key.
    pub fn new(request: &Request) -> EncodedRequest {
        let mut bytes = Vec::with_capacity(entry_bytes(request, ""));
        put_entry(&mut bytes, request, "", |_| true);
        EncodedRequest { pack: Value(bytes.into()), summary: EntrySummary::of(request) }
    }

    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        let rest = &self.pack.0[self.summary.offset.into()..];
        let length = rest.first_chunk().expect("an entry begins with its length");
        &rest[..u32::from_le_bytes(*length) as usize]
    }

    #[inline(always)]
    pub fn entry(&self) -> LedgerEntry<'_> {
        LedgerEntry::decode(self.bytes()).expect("the request was checked")
    }

    /// Copies the names and texts into a [`Request`], for messages and other rare uses.
    pub fn decode(&self) -> Request {
        self.entry().to_request()
    }

    /// Like [`Request::account_at`], without decoding the rest.
    pub(crate) fn account_at(&self, mention: Mention) -> Account {
        let entry = self.entry();
        let mut names = entry.transfers().flat_map(|transfer| [transfer.from, transfer.to]);
        let name = usize::from(mention.0).checked_sub(1).and_then(|n| names.nth(n));
        Account::from_bytes(name.unwrap_or(entry.account)).expect("the request was checked")
    }

    /// Whether the request moves money.
    #[inline]
    pub(crate) fn pays(&self) -> bool {
        self.summary.pays
    }

    /// See [`Handling::inherits_reference`].
    pub(crate) fn inherits_reference(&self) -> bool {
        self.summary.inherits_reference
    }

    /// See [`Handling::lacks_hold`].
    #[inline]
    pub(crate) fn lacks_hold(&self) -> bool {
        self.summary.lacks_hold
    }

    /// The size of the parts that can make a request large: the names in its transfers, and its
    /// section.
    #[inline]
    pub(crate) fn text_bytes(&self) -> usize {
        self.summary.text_bytes as usize
    }
}

impl From<Request> for EncodedRequest {
    fn from(request: Request) -> EncodedRequest {
        EncodedRequest::new(&request)
    }
}

impl PartialEq for EncodedRequest {
    fn eq(&self, other: &EncodedRequest) -> bool {
        self.bytes() == other.bytes()
    }
}

impl Eq for EncodedRequest {}

impl Hash for EncodedRequest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.bytes().hash(state);
    }
}

impl fmt::Debug for EncodedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.decode().fmt(f)
    }
}

/// Builds many [`EncodedRequest`]s with few allocations.
#[derive(Default)]
pub(crate) struct RequestPacker {
    finished: SmallVec<EncodedRequest, 1>,
    /// The pack that is being filled, and its entries.
    pack: Vec<u8>,
    summaries: SmallVec<EntrySummary, 4>,
}

impl RequestPacker {
    /// Adds a request that has passed [`Request::check`].
    #[inline]
    pub(crate) fn push(&mut self, request: &Request) {
        self.begin_entry(entry_bytes(request, ""), EntrySummary::of(request));
        put_entry(&mut self.pack, request, "", |_| true);
    }

    /// Adds an entry from a program, which could have sent anything. Returns `Some(false)` if the
    /// request is invalid, and `None` if it cannot even be read. Nothing is added in either case.
    ///
    /// An entry with a single transfer keeps its bytes. Any other is rebuilt from its request, so
    /// that nothing derived, such as the hash of a list, is taken on trust.
    #[inline]
    pub(crate) fn push_untrusted(&mut self, entry: &LedgerEntry<'_>) -> Option<bool> {
        if let Some(transfer) = entry.checked_single_transfer() {
            let text_bytes = (transfer.from.len() + transfer.to.len() + entry.section().0.len()) as u32;
            let summary = EntrySummary { pays: entry.kind.pays(), text_bytes, ..EntrySummary::default() };
            self.begin_entry(entry.bytes.len(), summary);
            self.pack.extend_from_slice(entry.bytes);
            return Some(true);
        }
        let request = entry.read_request()?;
        let is_valid = entry.has_valid_section() && request.check().is_ok();
        if is_valid {
            self.push(&request);
        }
        Some(is_valid)
    }

    #[inline]
    fn begin_entry(&mut self, max_bytes: usize, summary: EntrySummary) {
        if self.pack.len() + max_bytes > PACK_BYTES {
            self.end_pack();
        }
        self.pack.reserve(max_bytes);
        self.summaries.push(EntrySummary { offset: self.pack.len() as u16, ..summary });
    }

    fn end_pack(&mut self) {
        let pack = Value::from_slice(&self.pack);
        self.pack.clear();
        self.finished
            .extend(self.summaries.drain(..).map(|summary| EncodedRequest { pack: pack.clone(), summary }));
    }

    /// Returns the requests in the order in which they were added.
    pub(crate) fn finish(mut self) -> SmallVec<EncodedRequest, 1> {
        self.end_pack();
        self.finished
    }
}

/// Returns the shard of the account that owns a valid request.
pub(crate) fn owner_home(map: &BucketMap, request: &EncodedRequest) -> ShardId {
    map.home(|| bucket_of(request.entry().account))
}
