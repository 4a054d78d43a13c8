//! Counts the operations that programs (clients that use the Rust library) have in progress, so
//! that no program starves the others.

use crate::base::hash::DenseMap;
use crate::coordinator::Op;
use crate::gateway::reads::is_blocking;
use crate::gateway::{GUARANTEED_REQUESTS, MAX_STATEMENTS};

#[derive(Clone, Copy, Default)]
struct OpCount {
    total: usize,
    /// The operations whose answers may be long. [`GUARANTEED_REQUESTS`] such answers fit into the
    /// connection's buffer.
    long: usize,
}

fn is_long(op: &Op) -> bool {
    matches!(op, Op::History(..) | Op::Query(_))
}

#[derive(Default)]
pub(super) struct Programs {
    /// The counts of each open connection that has operations in progress. Operations of closed
    /// connections are included only in [`Programs::total`].
    by_connection: DenseMap<usize, OpCount>,
    /// The number of operations in progress, except those that block for new journal entries. A
    /// stopping server does not wait for those, because their programs retry at another server.
    total: usize,
}

impl Programs {
    /// Whether connection `token` may start `op`. `allowance` is the number of operations that it
    /// may have in progress, and `statements` is the number of statement requests of all clients.
    pub(crate) fn may_begin(&self, token: usize, op: &Op, allowance: usize, statements: usize) -> bool {
        let own = self.by_connection.get(&token).copied().unwrap_or_default();
        let is_within_statement_limit = !matches!(op, Op::History(..)) || statements < MAX_STATEMENTS;
        own.total < allowance && is_within_statement_limit && (!is_long(op) || own.long < GUARANTEED_REQUESTS)
    }

    pub(crate) fn record_start(&mut self, token: usize, op: &Op) {
        let count = self.by_connection.entry(token).or_default();
        count.total += 1;
        self.total += usize::from(!is_blocking(op));
        count.long += usize::from(is_long(op));
    }

    pub(crate) fn record_end(&mut self, token: usize, op: &Op) {
        self.total -= usize::from(!is_blocking(op));
        let Some(count) = self.by_connection.get_mut(&token) else { return };
        count.total -= 1;
        count.long -= usize::from(is_long(op));
        if count.total == 0 {
            self.by_connection.remove(&token);
        }
    }

    /// Forgets a connection. Its operations continue to execute.
    pub(crate) fn disconnected(&mut self, token: usize) {
        self.by_connection.remove(&token);
    }

    /// Whether any operation is in progress, other than those that block for new journal entries.
    pub(crate) fn any_waiting(&self) -> bool {
        self.total > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::AccountId;
    use crate::coordinator::Detail;
    use crate::gateway::Budget;
    use crate::ledger::{Query, Selection};

    #[test]
    fn consumers_are_limited_and_do_not_keep_a_server_from_stopping() {
        let op = Op::Query(Query::Stream { selection: Selection::ALL, wait_ms: 1000 }.into());
        let mut programs = Programs::default();
        for _ in 0..GUARANTEED_REQUESTS {
            assert!(programs.may_begin(1, &op, Budget::default().allowance(0), MAX_STATEMENTS));
            programs.record_start(1, &op);
        }
        assert!(!programs.may_begin(1, &op, Budget::default().allowance(0), 0) && !programs.any_waiting());
        programs.record_end(1, &op);
        assert!(programs.may_begin(1, &op, Budget::default().allowance(0), 0) && !programs.any_waiting());
    }

    /// A read-only user sends as many requests as possible, and keeps reconnecting.
    #[test]
    fn busy_programs_leave_room_for_others() {
        let read = Op::Read(AccountId(1), Detail::Balance);
        let statement = Op::History(AccountId(1), 1000);
        let mut programs = Programs::default();
        let mut all = 0;
        let mut statements = 0;
        for token in 1..=50 {
            while programs.may_begin(token, &statement, Budget::default().allowance(all), statements) {
                programs.record_start(token, &statement);
                all += 1;
                statements += 1;
            }
            while programs.may_begin(token, &read, Budget::default().allowance(all), statements) {
                programs.record_start(token, &read);
                all += 1;
            }
            programs.disconnected(token);
        }
        assert_eq!(statements, 50 * GUARANTEED_REQUESTS);
        for _ in 0..GUARANTEED_REQUESTS {
            assert!(programs.may_begin(99, &read, Budget::default().allowance(all), statements));
            assert!(programs.may_begin(99, &statement, Budget::default().allowance(all), statements));
            programs.record_start(99, &statement);
        }
        assert!(!programs.may_begin(99, &read, Budget::default().allowance(all), statements));
        programs.record_end(99, &statement);
        assert!(
            programs.may_begin(99, &read, Budget::default().allowance(all), statements)
                && programs.any_waiting()
        );
    }
}
