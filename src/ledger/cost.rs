//! Cost classes of history queries. When queries compete for a shard's journal reader, their class
//! decides the order (Q3).

use crate::ledger::{Query, Subject};

/// The amount of a shard's data that a query may have to read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum QueryCost {
    /// The few events of one key or one stamp. Captures and refunds wait for these (Q10).
    Lookup,
    /// One page of events, which the index finds.
    Page,
    /// The names of all accounts, and the history of a few.
    List,
    /// All reservations, and the history of a few.
    Reservations,
    /// The history of all accounts.
    Sum,
}

impl QueryCost {
    pub(crate) const ALL: [QueryCost; 5] =
        [QueryCost::Lookup, QueryCost::Page, QueryCost::List, QueryCost::Reservations, QueryCost::Sum];
}

impl Query {
    pub(crate) fn cost(&self) -> QueryCost {
        match self {
            Query::Books | Query::Search(Subject::Books(_) | Subject::Sum(_), _) => QueryCost::Sum,
            Query::Accounts { .. } | Query::Search(Subject::Accounts { .. }, _) => QueryCost::List,
            Query::Search(Subject::Holds { cursor, .. }, _) if cursor.indexed_payer().is_none() => {
                QueryCost::Reservations
            }
            Query::Lookup { .. } | Query::Search(Subject::Original(_), _) => QueryCost::Lookup,
            _ => QueryCost::Page,
        }
    }
}
