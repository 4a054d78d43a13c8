//! Sets of the times of in-doubt YES votes, in nanoseconds. The earliest vote limits the *settled*
//! time, up to which no transaction can get a stamp any more (L3).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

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
        let entry = match self.0.first_entry() {
            Some(first) if *first.key() == vote / BITS => Entry::Occupied(first),
            _ => self.0.entry(vote / BITS),
        };
        if let Entry::Occupied(mut bits) = entry {
            *bits.get_mut() &= !(1 << (vote % BITS));
            if *bits.get() == 0 {
                bits.remove();
            }
        }
    }
}

/// The number of votes that fit into two cache lines together with their account's claim.
const INLINE_VOTES: usize = 5;
/// Fills the unused places. It is later than every vote.
const NO_VOTE: u64 = u64::MAX;

/// The vote times of the locks on one account, in ascending order. Few accounts have so many that
/// they need an allocation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct AccountVotes {
    earliest: [u64; INLINE_VOTES],
    /// The further votes, if there are any.
    #[expect(clippy::box_collection, reason = "the box takes a quarter of the space")]
    later: Option<Box<VecDeque<u64>>>,
}

impl Default for AccountVotes {
    fn default() -> AccountVotes {
        AccountVotes { earliest: [NO_VOTE; INLINE_VOTES], later: None }
    }
}

impl AccountVotes {
    #[inline]
    pub(super) fn first(&self) -> Option<u64> {
        Some(self.earliest[0]).filter(|vote| *vote != NO_VOTE)
    }

    #[inline]
    pub(super) fn insert(&mut self, vote: u64) {
        let mut latest = vote;
        for place in &mut self.earliest {
            let earlier = latest.min(*place);
            latest = latest.max(*place);
            *place = earlier;
        }
        if latest != NO_VOTE {
            let later = self.later.get_or_insert_default();
            match later.back() {
                // Votes arrive out of order only while an image is restored.
                Some(last) if *last > latest => {
                    later.insert(later.partition_point(|other| *other < latest), latest)
                }
                _ => later.push_back(latest),
            }
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, vote: u64) {
        let mut next = NO_VOTE;
        if let Some(later) = &mut self.later {
            let index = if vote <= later[0] { 0 } else { later.partition_point(|other| *other < vote) };
            next = later.remove(index).expect("T5: a lock ends once");
            if later.is_empty() {
                self.later = None;
            }
        }
        // The votes after the removed one move up by one place.
        for place in self.earliest.iter_mut().rev() {
            let own = *place;
            *place = std::hint::select_unpredictable(own >= vote, next, own);
            next = own;
        }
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
