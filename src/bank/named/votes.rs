//! Sets of the times of in-doubt YES votes, in nanoseconds. The earliest vote limits the *settled*
//! time, up to which no transaction can get a stamp any more (L3).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use crate::bank::tables::prefetch::prefetch;

const BITS: u64 = u64::BITS as u64;

/// The vote times of a whole shard, as a sparse bit set: a map from `vote / 64` to a word of bits.
/// The votes of one block have consecutive times, so each takes one bit.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct AllVotes(BTreeMap<u64, u64>);

impl AllVotes {
    #[inline]
    pub(super) fn first(&self) -> Option<u64> {
        self.0.first_key_value().map(|(word, bits)| word * BITS + u64::from(bits.trailing_zeros()))
    }

    pub(super) fn insert(&mut self, vote: u64) {
        let bits = match self.0.last_entry() {
            Some(last) if *last.key() == vote / BITS => last.into_mut(),
            _ => self.0.entry(vote / BITS).or_default(),
        };
        *bits |= 1 << (vote % BITS);
    }

    pub(super) fn remove(&mut self, vote: u64) {
        if let Entry::Occupied(mut bits) = self.0.entry(vote / BITS) {
            *bits.get_mut() &= !(1 << (vote % BITS));
            if *bits.get() == 0 {
                bits.remove();
            }
        }
    }
}

/// The vote times of the locks on one account. Most accounts have only one, which needs no
/// allocation.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct AccountVotes {
    first: Option<u64>,
    /// In ascending order.
    later: VecDeque<u64>,
}

impl AccountVotes {
    #[inline]
    pub(super) fn first(&self) -> Option<u64> {
        self.first
    }

    #[inline]
    pub(super) fn insert(&mut self, vote: u64) {
        match self.first {
            None => self.first = Some(vote),
            Some(first) if *self.later.back().unwrap_or(&first) < vote => self.later.push_back(vote),
            // Votes arrive out of order only while an image is restored.
            Some(first) => {
                self.first = Some(first.min(vote));
                self.later.insert(self.rank(vote), first.max(vote));
            }
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, vote: u64) {
        if self.first == Some(vote) {
            self.first = self.later.pop_front();
        } else {
            self.later.remove(self.rank(vote));
        }
    }

    /// Prefetches the vote that follows the first one.
    #[inline]
    pub(super) fn prefetch(&self) {
        if let Some(second) = self.later.front() {
            prefetch(second);
        }
    }

    /// Frees the memory that a busy account has needed, but keeps enough for an ordinary one.
    #[inline]
    pub(super) fn shrink(&mut self) {
        const KEPT_VOTES: usize = 16;
        if self.later.capacity() > KEPT_VOTES {
            self.later.shrink_to(KEPT_VOTES);
        }
    }

    fn rank(&self, vote: u64) -> usize {
        self.later.partition_point(|other| *other < vote)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn both_sets_know_their_earliest_vote(toggled in prop::collection::vec(0_u64..24, 0..200)) {
            let mut all = AllVotes::default();
            let mut own = AccountVotes::default();
            let mut model = BTreeSet::new();
            for vote in toggled.into_iter().map(|n| 9 * n) {
                if model.remove(&vote) {
                    all.remove(vote);
                    own.remove(vote);
                } else {
                    model.insert(vote);
                    all.insert(vote);
                    own.insert(vote);
                }
                prop_assert_eq!([all.first(), own.first()], [model.first().copied(); 2]);
            }
        }
    }
}
