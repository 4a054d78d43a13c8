//! Cost classes of history queries. When queries compete for a shard's journal reader, their class
//! decides the order (Q3). A gateway charges a query for the size of its answer (Q4).

use crate::ledger::{Page, Query, Reading, Scope, Subject};

/// The size of an entry with one transfer and a short memo.
const USUAL_ENTRY_BYTES: usize = 256;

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
    /// Any part of the index, because the query rejects some of the events that it finds there.
    Search,
}

impl QueryCost {
    pub(crate) const ALL: [QueryCost; 6] = [
        QueryCost::Lookup,
        QueryCost::Page,
        QueryCost::List,
        QueryCost::Reservations,
        QueryCost::Sum,
        QueryCost::Search,
    ];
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
            Query::Search(Subject::Entries { reference, pairs, .. }, scope) => {
                let terms = usize::from(!reference.is_empty()) + pairs.pairs().iter().count();
                if terms == 1 && *scope == Scope::default() { QueryCost::Page } else { QueryCost::Search }
            }
            _ => QueryCost::Page,
        }
    }

    /// The size that the answer may reach. A small count is no limit, because a single entry may
    /// fill a page.
    pub(crate) fn max_answer_bytes(&self) -> usize {
        match self {
            Query::Balances { accounts, .. } => Reading::ITEM_BYTES * accounts.len(),
            _ => Page::MAX_BYTES,
        }
    }

    /// The size of an answer that has all the items that the query asks for, if they are of the
    /// usual size.
    pub(crate) fn full_answer_bytes(&self) -> usize {
        let items = match self {
            Query::Lookup { .. } | Query::Search(Subject::Entry(_) | Subject::Original(_), _) => 1,
            Query::Search(Subject::Accounts { count, .. } | Subject::Holds { count, .. }, _) => *count,
            _ => self.selection().map_or(usize::MAX, |selection| selection.count),
        };
        items.saturating_mul(USUAL_ENTRY_BYTES).min(self.max_answer_bytes())
    }
}
