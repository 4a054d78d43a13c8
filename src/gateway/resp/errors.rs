//! Counts error replies by their first word.

use crate::gateway::resp::codec::Reply;

/// The words with which error replies begin.
const WORDS: [&str; 27] = [
    "ERR",
    "BUSY",
    "CANCELLED",
    "CLOSED",
    "EXECABORT",
    "EXISTS",
    "EXPIRED",
    "FROZEN",
    "IDREQUIRED",
    "IDREUSED",
    "INSUFFICIENT",
    "INVALID",
    "LOCKED",
    "NOAUTH",
    "NOENTRY",
    "NOHOLD",
    "NOPERM",
    "NOPROTO",
    "NOQUORUM",
    "NOTEMPTY",
    "OVERFLOW",
    "SESSIONFULL",
    "STORAGEFULL",
    "UNAVAILABLE",
    "UNKNOWN",
    "UNKNOWNACCOUNT",
    "WRONGPASS",
];

/// The number of error replies for each first word.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ErrorCounts([u64; WORDS.len()]);

impl ErrorCounts {
    /// Counts a reply if it is an error.
    pub fn count(&mut self, reply: &Reply) {
        let Reply::Error(text) = reply else { return };
        self.count_word(text.split(' ').next().unwrap_or_default());
    }

    pub(crate) fn count_word(&mut self, first: &str) {
        let place = WORDS.iter().position(|word| *word == first);
        debug_assert!(place.is_some(), "{first} is missing in WORDS");
        self.0[place.unwrap_or(0)] += 1;
    }

    /// Every word with its count, also if that is 0.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        WORDS.into_iter().zip(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::Reason;
    use crate::gateway::resp::outcome;

    #[test]
    fn errors_count_under_their_whole_first_word() {
        let mut counts = ErrorCounts::default();
        let unknown = outcome::unknown(None, true, None);
        for reply in [&unknown, &Reply::OK, &outcome::refused(Reason::UnknownAccount), &unknown] {
            counts.count(reply);
        }
        let counted: Vec<_> = counts.iter().filter(|(_, count)| *count > 0).collect();
        assert_eq!(counted, [("UNKNOWN", 2), ("UNKNOWNACCOUNT", 1)]);
    }
}
