//! Records with versions, whose copies can be merged in any order (U1).
//!
//! Of two records with the same key, the one with the higher version wins. Merging is therefore
//! commutative and idempotent while the records fit into [`Records::MAX_BYTES`]. At that limit a
//! merge skips records, so the order matters. An old copy never undoes anything. The bank keeps its
//! users in this form, and only `security` knows what keys and values mean.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The version of a record. Versions are compared lexicographically.
pub type Version = (u64, u64);

/// A value with its version. Between equal versions, the greater value wins.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Record {
    pub version: Version,
    pub value: Vec<u8>,
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Records(BTreeMap<String, Record>);

/// The encoded size of a record: its version, and its key and value with their lengths.
fn record_bytes(key: &str, record: &Record) -> usize {
    4 * size_of::<u64>() + key.len() + record.value.len()
}

impl Records {
    /// The maximum encoded size of all records. It fits into one slot, and into one frame of a
    /// client.
    pub(crate) const MAX_BYTES: usize = 248 * 1024;

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Record)> {
        self.0.iter()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The encoded size of all records.
    pub(crate) fn bytes(&self) -> usize {
        self.iter().map(|(key, record)| record_bytes(key, record)).sum()
    }

    /// The records that would change `other` in a merge.
    pub(crate) fn newer_than(&self, other: &Records) -> Records {
        let newer = self.iter().filter(|(key, record)| other.0.get(*key).is_none_or(|old| old < record));
        newer.map(|(key, record)| (key.clone(), record.clone())).collect()
    }

    /// Takes the newer records of `other`, except those that would exceed [`Records::MAX_BYTES`].
    /// Returns whether it took any.
    pub(crate) fn merge(&mut self, other: &Records) -> bool {
        let mut bytes = self.bytes();
        let mut has_changed = false;
        for (key, record) in other.newer_than(self).0 {
            let freed = self.0.get(&key).map_or(0, |old| record_bytes(&key, old));
            let after = bytes - freed + record_bytes(&key, &record);
            if after <= Records::MAX_BYTES {
                self.0.insert(key, record);
                bytes = after;
                has_changed = true;
            }
        }
        has_changed
    }
}

impl FromIterator<(String, Record)> for Records {
    fn from_iter<I: IntoIterator<Item = (String, Record)>>(records: I) -> Records {
        Records(records.into_iter().collect())
    }
}

/// Shows no value, because values contain the hashes of passwords.
impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records", self.0.len())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Records of these keys and versions, each with so many bytes.
    pub(crate) fn records(all: &[(&str, u64, usize)]) -> Records {
        let record = |version, bytes| Record { version: (version, 0), value: vec![7; bytes] };
        all.iter().map(|(key, version, bytes)| (key.to_string(), record(*version, *bytes))).collect()
    }

    #[test]
    fn copies_merge_to_the_same_records_in_any_order() {
        let copies = [
            records(&[("a", 1, 9), ("b", 5, 1)]),
            records(&[("a", 2, 0), ("b", 5, 2)]),
            records(&[("b", 4, 3), ("c", 1, 1)]),
        ];
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let mut merged = Records::default();
            for index in &order {
                merged.merge(&copies[*index]);
            }
            assert_eq!(merged, records(&[("a", 2, 0), ("b", 5, 2), ("c", 1, 1)]), "{order:?}");
            assert!(copies.iter().all(|copy| !merged.merge(copy)), "U1: an old copy changes nothing");
        }
    }

    #[test]
    fn full_records_still_take_a_smaller_value() {
        let mut full = records(&[("a", 1, Records::MAX_BYTES - 33)]);
        assert_eq!(full.bytes(), Records::MAX_BYTES);
        assert!(!full.merge(&records(&[("b", 1, 0)])));
        assert!(full.merge(&records(&[("a", 2, 0), ("b", 1, 0)])));
        assert_eq!(full, records(&[("a", 2, 0), ("b", 1, 0)]));
    }
}
