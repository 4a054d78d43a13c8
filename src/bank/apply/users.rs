//! The users of the bank, as a part of a shard's state (U1). The state machine only stores them.

use std::sync::Arc;

use crate::bank::tables::digest::{DigestSum, USER, bytes_contribution, contribution};
use crate::bank::tables::{StateTable, part_bytes};
use crate::base::types::records::Records;

/// The user records, with their contribution to the digest and their size in an image. Both are
/// cached, because every slot needs the digest.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct UserRecords {
    records: Arc<Records>,
    contribution: u64,
    image_bytes: u64,
}

pub(crate) fn records_contribution(records: &Records) -> u64 {
    let contributions = records.iter().map(|(key, record)| {
        let stem = contribution(USER, record.version.0, record.version.1);
        bytes_contribution(bytes_contribution(stem, key.as_bytes()), &record.value)
    });
    contributions.collect::<DigestSum>().sum()
}

impl UserRecords {
    pub(crate) fn records(&self) -> &Arc<Records> {
        &self.records
    }

    /// Returns a digest of the records. Equal records have equal digests.
    pub(crate) fn digest(&self) -> u64 {
        self.contribution
    }

    /// Merges those of `records` that are newer than the stored ones. Returns whether there were
    /// any.
    pub(crate) fn merge(&mut self, records: &Records) -> bool {
        let has_changed = Arc::make_mut(&mut self.records).merge(records);
        if has_changed {
            self.contribution = records_contribution(&self.records);
            self.image_bytes = part_bytes(&self.records);
        }
        has_changed
    }
}

/// All records form one part. A bank without records has no such part.
impl StateTable for UserRecords {
    type Part = Arc<Records>;

    fn contribution(&self) -> u64 {
        self.contribution
    }

    fn image_bytes(&self, _: usize) -> u64 {
        self.image_bytes
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        if self.records.is_empty() {
            return None;
        }
        write(std::mem::take(self).records);
        Some(())
    }

    fn free_some(&mut self) -> Option<()> {
        self.pop_parts(0, &mut drop)
    }
}
