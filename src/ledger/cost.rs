//! Cost classes of history queries. When queries compete for a shard's journal reader, their class
//! decides the order (Q3).

use crate::ledger::{Query, Subject};

/// The amount of a shard's data that a query may have to read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum QueryCost {
    /// One page of events, which the index finds.
    Page,
    /// The names of all accounts or reservations, and the history of a few.
    List,
    /// The history of all accounts.
    Sum,
}

impl Query {
    pub(crate) fn cost(&self) -> QueryCost {
        match self {
            Query::Books | Query::Search(Subject::Books(_) | Subject::Sum(_), _) => QueryCost::Sum,
            Query::Accounts { .. } | Query::Search(Subject::Accounts { .. } | Subject::Holds { .. }, _) => {
                QueryCost::List
            }
            _ => QueryCost::Page,
        }
    }
}
