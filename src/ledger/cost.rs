//! The order in which questions about the past go when they compete for a shard's reader (Q3).

use crate::ledger::{Query, Subject};

/// How much of a shard a question may have to read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Cost {
    /// One page of events, which the index finds.
    Page,
    /// The names of all accounts or reservations, and the past of a few.
    List,
    /// The past of all accounts.
    Sum,
}

impl Query {
    pub(crate) fn cost(&self) -> Cost {
        match self {
            Query::Books | Query::Search(Subject::Books(_) | Subject::Sum(_), _) => Cost::Sum,
            Query::Accounts { .. } | Query::Search(Subject::Accounts { .. } | Subject::Holds { .. }, _) => {
                Cost::List
            }
            _ => Cost::Page,
        }
    }
}
