//! Collects the connections that need attention in the next pass of the event loop.

/// Tokens that are added one by one and taken all at once. Sorting them once for each pass costs
/// less than keeping a set in order. Tokens are never reused, so those of closed connections may
/// stay until that pass skips them.
#[derive(Default)]
pub(super) struct TokenList(Vec<usize>);

impl TokenList {
    pub(super) fn insert(&mut self, token: usize) {
        if self.0.last() != Some(&token) {
            self.0.push(token);
        }
    }

    pub(super) fn extend(&mut self, tokens: impl IntoIterator<Item = usize>) {
        for token in tokens {
            self.insert(token);
        }
    }

    pub(super) fn any(&self, is_wanted: impl FnMut(&usize) -> bool) -> bool {
        self.0.iter().any(is_wanted)
    }

    /// Returns each token once, in ascending order.
    pub(super) fn sorted(&mut self) -> &[usize] {
        self.0.sort_unstable();
        self.0.dedup();
        &self.0
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_pass_sees_the_tokens_as_an_ordered_set_would() {
        let mut list = TokenList::default();
        for tokens in [[7, 7, 3, 9, 3, 7], [9, 1, 9, 1, 1, 2]] {
            list.extend(tokens);
            assert!(list.sorted().iter().eq(&BTreeSet::from(tokens)));
            list.clear();
        }
    }
}
