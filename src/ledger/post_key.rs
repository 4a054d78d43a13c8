//! The form in which entries below level 8 store the `Idempotency-Key` of a post over HTTP (A5).
//!
//! It is a hash among the [labels](super::labels), which no shard examines. Its stored form is that
//! of a stamp above [`Stamp::MAX`], so it shares a field with the stamp of a reversed entry. Posts
//! carry it beside their request key, because they may be the retry of such an entry.

use crate::base::hash::sha256;
use crate::base::types::ShardId;
use crate::ledger::Stamp;

/// With these bits set, a value is above all real stamps.
const HIGH_BITS: u64 = 0b11 << 62;

/// The hash of the idempotency key under which a reservation is posted.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PostKey(Stamp);

impl PostKey {
    /// Hashes a key. Banks store the result, so this function must never change.
    pub(crate) fn of(key: &str) -> PostKey {
        let hash = sha256::truncate(sha256::of(&[key.as_bytes()]));
        PostKey(Stamp::new(hash as u64 | HIGH_BITS, ShardId((hash >> u64::BITS) as u16)))
    }

    /// The text of the hash in an export.
    pub(crate) fn to_text(self) -> String {
        self.0.to_text()
    }

    pub(crate) fn from_text(text: &str) -> Option<PostKey> {
        PostKey::from_stored(text.parse().ok()?)
    }

    /// Returns `None` for a real stamp.
    pub(super) fn from_stored(stored: Stamp) -> Option<PostKey> {
        (stored > Stamp::MAX).then_some(PostKey(stored))
    }

    pub(super) fn to_stored(self) -> Stamp {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::command::{LedgerEntry, put_entry};
    use crate::ledger::labels::Annex;
    use crate::ledger::{Account, Amount, Request};

    fn post() -> Request {
        let payer: Account = "a/EUR".parse().expect("a name");
        let mut request = Request::post("card", &payer, &payer.world(), Amount(5));
        request.labels.set_post_key(Some(PostKey::of("abc")));
        request.reference("order 1")
    }

    #[test]
    fn the_hash_is_that_of_stored_posts() {
        assert_eq!(PostKey::of("abc").0, Stamp::new(0xeacf_018f_bf16_78ba, ShardId(0x4141)));
    }

    #[test]
    fn an_entry_of_the_log_keeps_the_key_and_reverses_nothing() {
        let mut bytes = Vec::new();
        put_entry(&mut bytes, &post(), "", |_| true);
        let stored = LedgerEntry::decode(&bytes).expect("an entry").to_request();
        assert_eq!(stored.labels.post_key(), Some(PostKey::of("abc")));
        assert_eq!(stored.labels.reverses(), None);
        assert_eq!(stored.check(), Ok(()));
    }

    /// That release shows the first word of the labels as `reverses` if it is a stamp.
    #[test]
    fn release_0_4_0_finds_only_the_reference_in_an_answer() {
        let annex = Annex { labels: post().labels, ..Annex::default() };
        let mut bytes = Vec::new();
        crate::base::codec::encode(&annex, &mut bytes);
        let sent: Vec<u16> = crate::base::codec::decode(&bytes).expect("a list of numbers");
        let text = String::from_utf16_lossy(&sent[1..]);
        let (first, reference) = text.split_once(' ').expect("two parts");
        assert!(first.parse::<Stamp>().is_err(), "{first}");
        assert_eq!(reference, "order 1");
        assert!(size_of_val(&sent[..]) <= Annex::label_bytes(reference.len()));
        assert_eq!(crate::base::codec::decode::<Annex>(&bytes).ok(), Some(annex));
    }
}
