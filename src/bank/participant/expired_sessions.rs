//! The sessions of other shards that have expired (T7), as spans of consecutive numbers.
//!
//! Sessions expire in about the order in which they were opened, so most spans soon merge. Two
//! spans remain apart only while a session between them is alive, or was forgotten by its issuer
//! without notifying other shards. The next expiry above such a gap closes it.

use std::collections::BTreeMap;

use crate::bank::tables::digest::{DigestSum, EXPIRED, contribution};
use crate::bank::tables::{StateTable, part_bytes};
use crate::base::types::{Session, ShardId};

/// A set of sessions, stored as a map from the first to the last session of each span. No two spans
/// touch, so equal contents have equal representations.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ExpiredSessions {
    spans: BTreeMap<Session, Session>,
    digest_sum: DigestSum,
}

impl ExpiredSessions {
    /// The number of spans.
    pub(crate) fn len(&self) -> usize {
        self.spans.len()
    }

    pub(crate) fn contains(&self, session: Session) -> bool {
        self.spans.range(..=session).next_back().is_some_and(|(_, last)| *last >= session)
    }

    #[cfg(test)]
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Session, Session)> + '_ {
        self.spans.iter().map(|(first, last)| (*first, *last))
    }

    /// Returns the last stored span that overlaps or adjoins the span from `first` to `last`.
    pub(crate) fn touched(&self, first: Session, last: Session) -> Option<(Session, Session)> {
        let before = self.spans.range(..=Session(last.0 + 1)).next_back();
        before.map(|(start, end)| (*start, *end)).filter(|(_, end)| end.0 + 1 >= first.0)
    }

    /// Adds the sessions from `first` to `last`, and merges them with the spans that they touch.
    pub(crate) fn insert(&mut self, mut first: Session, mut last: Session) {
        // No session has the number 0, so spans of different shards never touch.
        while let Some((start, end)) = self.touched(first, last) {
            self.spans.remove(&start);
            self.digest_sum.remove(span_contribution(start, end));
            first = first.min(start);
            last = last.max(end);
        }
        self.spans.insert(first, last);
        self.digest_sum.add(span_contribution(first, last));
    }

    /// Removes all spans of the sessions that `issuer` has issued.
    pub(crate) fn remove_all(&mut self, issuer: ShardId) {
        for (first, last) in self.spans.extract_if(.., |first, _| first.shard() == issuer) {
            self.digest_sum.remove(span_contribution(first, last));
        }
    }
}

impl StateTable for ExpiredSessions {
    type Part = (Session, Session);

    fn contribution(&self) -> u64 {
        self.digest_sum.sum()
    }

    fn image_bytes(&self, _: usize) -> u64 {
        self.len() as u64 * part_bytes(&(Session(0), Session(0)))
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        self.spans.pop_first().map(write)
    }

    fn free_some(&mut self) -> Option<()> {
        self.spans.pop_first().map(drop)
    }
}

/// Returns the contribution to the digest of the span of expired sessions from `first` to `last`.
pub(crate) fn span_contribution(first: Session, last: Session) -> u64 {
    contribution(EXPIRED, first.0, last.0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn spans_are_a_set(steps in prop::collection::vec((1u16..3, 1u64..40, 0u64..6), 1..40)) {
            let mut expired = ExpiredSessions::default();
            let mut model = BTreeSet::new();
            for (shard, first, more) in steps {
                let session = |number| Session::new(ShardId(shard), number);
                let touches = (first - 1..=first + more + 1).any(|number| model.contains(&session(number)));
                model.extend((first..=first + more).map(session));
                prop_assert_eq!(expired.touched(session(first), session(first + more)).is_some(), touches);
                expired.insert(session(first), session(first + more));
                let shares = expired.iter().map(|(first, last)| span_contribution(first, last));
                prop_assert_eq!(expired.digest_sum, shares.collect());
                for number in 1..50 {
                    prop_assert_eq!(expired.contains(session(number)), model.contains(&session(number)));
                }
                let ends = model.iter().filter(|session| !model.contains(&Session(session.0 + 1))).count();
                prop_assert_eq!(expired.len(), ends, "touching spans are one");
            }
        }
    }
}
