//! The transaction that undoes an entry (L8).
//!
//! A reversal is an ordinary transaction with a derived idempotency key, so it happens at most once
//! (L5). The key has two hashes. The first one identifies the original entry by its account and
//! key, which survive an import. The second one covers the reversal's own transfers, so no other
//! request can take the key.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use smol_str::SmolStr;

use crate::base::hash::sha256;
use crate::ledger::{
    Account, Date, Entry, EntryKind, Handling, Kind, Labels, Link, Metadata, NamedTransfer, Reading, Request,
    Stamp,
};

/// The prefix of a reversal's key. The form of these keys must never change: banks store them, and
/// a different key would refund a payment a second time.
const KEY_PREFIX: &str = "~reversal:";
const HASH_BYTES: usize = 12;
const HASH_CHARS: usize = HASH_BYTES / 3 * 4;
/// The size of the *stem* of a key, which is its prefix and its first hash.
const STEM_BYTES: usize = KEY_PREFIX.len() + HASH_CHARS;

/// The prefix of the key that an import gives to the surviving part of a partly lost transaction,
/// followed by its old stamp. It is used if the owner of the original key pays nothing in that part
/// (L9). Such an entry cannot be reversed.
pub(crate) const PARTIAL_KEY_PREFIX: &str = "~partial:";

/// Whether an import generated this key. A client's own key may have the same prefix, so the stamp
/// is checked too.
pub(crate) fn is_partial_key(key: &[u8]) -> bool {
    let stamp = str::from_utf8(key).ok().and_then(|key| key.strip_prefix(PARTIAL_KEY_PREFIX));
    stamp.is_some_and(|stamp| stamp.parse::<Stamp>().is_ok())
}

/// A `REVERSE` whose entry has yet to be read.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Reversal {
    pub stamp: Stamp,
    pub is_forced: bool,
    pub memo: SmolStr,
    pub date: Option<Date>,
    /// The reference of the reversal. If it is empty, that of the original entry is used.
    pub reference: SmolStr,
    /// The key that the client has chosen, if any (L10).
    pub request_key: Option<SmolStr>,
    pub metadata: Metadata,
    pub keeps_key: bool,
}

/// The reason why an entry cannot be reversed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Irreversible {
    #[error(
        "no entry has the stamp {0}; nothing was done: look up the key of the payment to get its stamp, which a restore may have changed, and reverse that"
    )]
    NoEntry(Stamp),
    #[error(
        "an entry of the type {0} has moved no money; nothing was done: only a transfer or a post can be reversed; to end a reservation, void it"
    )]
    MovesNoMoney(EntryKind),
    #[error("a part of this entry concerns only the accounts of other users; nothing was done")]
    Hidden,
    #[error(
        "a recovery has lost a part of this entry; nothing was done: settle it by hand, under the key settles:{0}"
    )]
    Partial(Stamp),
}

impl Reversal {
    pub(crate) fn of(stamp: Stamp) -> Reversal {
        Reversal {
            stamp,
            is_forced: false,
            memo: SmolStr::default(),
            date: None,
            reference: SmolStr::default(),
            request_key: None,
            metadata: Metadata::default(),
            keeps_key: false,
        }
    }

    /// Builds the reversing transaction from the answer to
    /// [`Subject::Original`](super::Subject::Original).
    pub(crate) fn request(&self, original: &Reading) -> Result<Request, Irreversible> {
        let page = match original {
            Reading::Page(page) => page,
            Reading::Partial(..) => return Err(Irreversible::Partial(self.stamp)),
            _ => return Err(Irreversible::Hidden),
        };
        self.undoing(page.entries.first().ok_or(Irreversible::NoEntry(self.stamp))?)
    }

    /// Builds the reversing transaction from the original, which must have all its transfers.
    pub(crate) fn undoing(&self, entry: &Entry) -> Result<Request, Irreversible> {
        let request = undo(entry).ok_or(Irreversible::MovesNoMoney(entry.kind))?;
        let reference = if self.reference.is_empty() { entry.reference() } else { &self.reference };
        let mut labels = Labels::new(reference, Some(Link::Reverses(self.stamp)));
        labels.set_request_key(self.request_key.as_deref().unwrap_or_default());
        labels.set_metadata(&self.metadata);
        // L14: an import must see that the payment of its row has gone back.
        labels.set_fingerprint(entry.annex.labels.fingerprint().map(|print| print.for_reversal(false)));
        let handling = Handling {
            keeps_key: self.keeps_key,
            inherits_reference: self.reference.is_empty() && !reference.is_empty(),
            ..Handling::default()
        };
        Ok(Request {
            memo: self.memo.clone(),
            date: self.date,
            is_forced: self.is_forced,
            labels,
            handling,
            ..request
        })
    }
}

/// Returns the opposite transfers under their derived key, or `None` if the entry has moved no
/// money.
fn undo(entry: &Entry) -> Option<Request> {
    let back = |one: &NamedTransfer| NamedTransfer::new(&one.to, &one.from, one.amount);
    let first = back(entry.transfers.first().filter(|_| entry.kind.moves_money())?);
    let request = Request::transact("", first.owner(), entry.transfers.iter().map(back));
    let key = complete_key(&key_stem(entry)?, &request);
    Some(request.key(&key))
}

/// Returns the account and the key of the reversal of a complete entry, or `None` if it has moved
/// no money.
pub(crate) fn key_of(entry: &Entry) -> Option<(Account, String)> {
    let request = undo(entry)?;
    Some((request.account, request.key?.into()))
}

fn short_hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(&sha256::of(&[text.as_bytes()])[..HASH_BYTES])
}

/// Returns the first hash in the key that reverses the entry of `account` and `key`.
pub(crate) fn original_hash(account: &Account, key: &str) -> [u8; HASH_BYTES] {
    *sha256::of(&[account.as_bytes(), b"\n", key.as_bytes()]).first_chunk().expect("the whole hash is longer")
}

/// Returns the [`key_stem`] of the entry that a key reverses, if it is the key of a reversal.
pub(crate) fn stem_in(key: &str) -> Option<&str> {
    key.get(..STEM_BYTES).filter(|_| is_reversal_key(key.as_bytes()))
}

/// Returns the [`original_hash`] in the key of a reversal.
pub(crate) fn original_hash_in(key: &[u8]) -> Option<[u8; HASH_BYTES]> {
    let digits = key.get(KEY_PREFIX.len()..STEM_BYTES).filter(|_| is_reversal_key(key))?;
    URL_SAFE_NO_PAD.decode(digits).ok()?.try_into().ok()
}

/// Returns an account whose statement has the original of a valid reversal, and the [`key_stem`] of
/// that original. The payer is preferred, because a customer has fewer lines than a shop.
pub(crate) fn trace_of_original(reversal: &Request) -> (&Account, &str) {
    let NamedTransfer { from, to, .. } = &reversal.transfers[0];
    (if to.is_world() { from } else { to }, &reversal.key.as_deref().unwrap_or_default()[..STEM_BYTES])
}

/// Returns the beginning of the key that the reversal of `entry` has.
pub(crate) fn key_stem(entry: &Entry) -> Option<String> {
    let hash = original_hash(entry.account.as_ref()?, &entry.key);
    Some(format!("{KEY_PREFIX}{}", URL_SAFE_NO_PAD.encode(hash)))
}

fn complete_key(stem: &str, request: &Request) -> String {
    let line = |NamedTransfer { from, to, amount }: &NamedTransfer| format!("\n{from}\n{to}\n{amount}");
    let transfers: String = request.transfers.iter().map(line).collect();
    format!("{stem}{}", short_hash(&format!("{stem}{}{transfers}", request.account)))
}

/// Whether a request has the key of a reversal and is not that reversal, or claims to be a
/// reversal under another key.
#[inline]
pub(super) fn misuses_key(request: &Request) -> bool {
    let key = request.key.as_deref().unwrap_or_default();
    if !is_reversal_key(key.as_bytes()) {
        return request.labels.reverses().is_some();
    }
    request.kind != Kind::Transfer || key != complete_key(&key[..STEM_BYTES], request)
}

/// Whether `key` is that of the reversal of `original`. Below level 6, a shard stored only its own
/// transfers. Unless the original `is_complete`, only the stem is compared.
pub(crate) fn is_key_of(key: &str, original: &Entry, is_complete: bool) -> bool {
    let compared = ..if is_complete { STEM_BYTES + HASH_CHARS } else { STEM_BYTES };
    undo(original).and_then(|request| request.key).is_some_and(|own| own.get(compared) == key.get(compared))
}

/// Whether `key` has the form that is reserved for reversals.
#[inline]
pub(crate) fn is_reversal_key(key: &[u8]) -> bool {
    key.len() == STEM_BYTES + HASH_CHARS && key.starts_with(KEY_PREFIX.as_bytes()) && key.is_ascii()
}
