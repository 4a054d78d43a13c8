//! The fingerprint, which binds a client-chosen id to one transaction (T1).

use zerocopy::IntoBytes;

use smallvec::SmallVec;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::bank::command::TransferRecord;
use crate::bank::tables::digest::halves;
use crate::base::hash::sha256;
use crate::base::types::{AccountId, Transfer};

/// Distinguishes the different transactions that clients may submit under the same client-chosen
/// id.
///
/// A fingerprint consists of three numbers. For a single transfer, they are its sender, receiver
/// and amount. For several transfers, the first number is 0, which is not a valid account, and the
/// other two are a hash of the transfers. The hash is cryptographic: if a client could make two
/// lists with one fingerprint, D1 might vote YES for the first of them and D2 for the second.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Fingerprint(pub(crate) [u64; 3]);

impl Fingerprint {
    pub(crate) fn of(transfers: &[Transfer]) -> Fingerprint {
        if let [single] = *transfers {
            return single.into();
        }
        let [low, high] = halves(hash_contents(transfers));
        Fingerprint([0, low, high])
    }

    /// Returns the transfer if the transaction has only one.
    pub(crate) fn transfer(self) -> Option<Transfer> {
        let [from, to, amount] = self.0;
        (from != 0).then_some(Transfer { from: AccountId(from), to: AccountId(to), amount: amount as i64 })
    }
}

impl From<Transfer> for Fingerprint {
    fn from(transfer: Transfer) -> Fingerprint {
        Fingerprint([transfer.from.0, transfer.to.0, transfer.amount as u64])
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.transfer() {
            Some(transfer) => transfer.fmt(f),
            None => write!(f, "#{:016x}{:016x}", self.0[2], self.0[1]),
        }
    }
}

/// Returns the cryptographic hash of a list of transfers.
pub(crate) fn hash_contents(transfers: &[Transfer]) -> u128 {
    let records: SmallVec<TransferRecord, 2> = transfers.iter().map(|transfer| (*transfer).into()).collect();
    sha256::truncate(sha256::of(&[records.as_bytes()]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec;

    fn t(from: u64, to: u64, amount: i64) -> Transfer {
        Transfer { from: AccountId(from), to: AccountId(to), amount }
    }

    #[test]
    fn a_fingerprint_belongs_to_one_list() {
        let one = t(1, 2, 3);
        let other = t(4, 5, 6);
        let all = [&[one, other][..], &[other, one], &[one], &[one, one]].map(Fingerprint::of);
        assert_eq!(all.map(Fingerprint::transfer), [None, None, Some(one), None]);
        assert!((1..all.len()).all(|i| !all[..i].contains(&all[i])), "{all:?}");
        // Banks have stored these bytes, so they never change.
        let mut stored = Vec::new();
        codec::encode(&t(0, 16_396_025_095_359_648_863, -673_083_928_214_714_683), &mut stored);
        assert_eq!(codec::decode(&stored).ok(), Some(all[0]));
    }
}
