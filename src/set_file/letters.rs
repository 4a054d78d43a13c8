//! The accounts that a file or a user writes as the letters A to J. Tables print them the same way.

use super::cell;
use super::text::plain;
use crate::base::types::{AccountId, Transfer};

/// A set of accounts from 1 to 10. Bit `n` stands for account `n`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Letters(u16);

impl Letters {
    /// Collects the letters in a valid transaction or list of accounts. `A-C` includes B.
    pub(crate) fn in_text(text: &str) -> Letters {
        let text = plain(text);
        let words = text.split(|c: char| !c.is_alphanumeric() && !"-.".contains(c));
        let mut letters = Letters::default();
        for word in words.take_while(|word| !word.eq_ignore_ascii_case("key")) {
            let ends = word.split(['-', '.']).filter(|end| matches!(end.as_bytes(), [b'A'..=b'z']));
            let mut ends = ends.filter_map(|end| cell::account(end).ok());
            if let Some(first) = ends.next() {
                for account in first.0..=ends.next().unwrap_or(first).0 {
                    letters.0 |= 1 << account;
                }
            }
        }
        letters
    }

    pub(crate) fn extend(&mut self, more: Letters) {
        self.0 |= more.0;
    }

    /// Formats an account: as its letter if it is in this set, and otherwise as its number.
    pub fn account(self, account: AccountId) -> String {
        match account.0 {
            n @ 1..=10 if self.0 & (1 << n) != 0 => char::from(b'A' + n as u8 - 1).into(),
            n => n.to_string(),
        }
    }

    pub(crate) fn transfer(self, Transfer { from, to, amount }: &Transfer) -> String {
        format!("({}, {}, {amount})", self.account(*from), self.account(*to))
    }

    /// Formats transfers as they are written in a set file.
    pub(crate) fn written(self, transfers: &[Transfer]) -> String {
        transfers.iter().map(|transfer| self.transfer(transfer)).collect::<Vec<_>>().join(" ")
    }
}
