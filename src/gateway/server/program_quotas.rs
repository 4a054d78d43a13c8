//! Counts the operations that programs (clients that use the Rust library) have in progress, so
//! that no program starves the others.

use crate::base::hash::DenseMap;
use crate::gateway::server::reads::waits;
use crate::gateway::server::{GRANTED, STATEMENTS};
use crate::two_phase::Op;

#[derive(Clone, Copy, Default)]
struct Count {
    all: usize,
    /// The operations whose answers may be long. [`GUARANTEED_REQUESTS`] such answers fit into the
    /// connection's buffer.
    long: usize,
}

fn is_long(op: &Op) -> bool {
    matches!(op, Op::Statement(..) | Op::Query(_))
}

#[derive(Default)]
pub(super) struct Programs {
    /// The counts of each open connection that has operations in progress. Operations of closed
    /// connections are included only in `total`.
    open: DenseMap<usize, Count>,
    /// The number of operations in progress, except those that block for new journal entries. A
    /// stopping server does not wait for those, because their programs retry at another server.
    all: usize,
}

impl Programs {
    /// Whether connection `token` may start `op`. `allowance` is the number of operations that it
    /// may have in progress, and `statements` is the number of statement requests of all clients.
    pub(crate) fn may_begin(&self, token: usize, op: &Op, allowance: usize, statements: usize) -> bool {
        let own = self.open.get(&token).copied().unwrap_or_default();
        let has_turn = !matches!(op, Op::Statement(..)) || statements < STATEMENTS;
        own.all < allowance && has_turn && (!is_long(op) || own.long < GRANTED)
    }

    pub(crate) fn begun(&mut self, token: usize, op: &Op) {
        let count = self.open.entry(token).or_default();
        count.all += 1;
        self.all += usize::from(!waits(op));
        count.long += usize::from(is_long(op));
    }

    pub(crate) fn ended(&mut self, token: usize, op: &Op) {
        self.all -= usize::from(!waits(op));
        let Some(count) = self.open.get_mut(&token) else { return };
        count.all -= 1;
        count.long -= usize::from(is_long(op));
        if count.all == 0 {
            self.open.remove(&token);
        }
    }

    /// Forgets a connection. Its operations continue to execute.
    pub(crate) fn disconnected(&mut self, token: usize) {
        self.open.remove(&token);
    }

    /// Whether any program waits for an outcome.
    pub(crate) fn wait(&self) -> bool {
        self.all > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::AccountId;
    use crate::gateway::server::Budget;
    use crate::ledger::{Query, Selection};
    use crate::two_phase::Detail;

    #[test]
    fn consumers_are_limited_and_do_not_keep_a_server_from_stopping() {
        let op = Op::Query(Query::Stream { selection: Selection::ALL, wait_ms: 1000 }.into());
        let mut programs = Programs::default();
        for _ in 0..GRANTED {
            assert!(programs.may_begin(1, &op, Budget::default().allowance(0), STATEMENTS));
            programs.begun(1, &op);
        }
        assert!(!programs.may_begin(1, &op, Budget::default().allowance(0), 0) && !programs.wait());
        programs.ended(1, &op);
        assert!(programs.may_begin(1, &op, Budget::default().allowance(0), 0) && !programs.wait());
    }

    /// A read-only user sends as many requests as possible, and keeps reconnecting.
    #[test]
    fn busy_programs_leave_room_for_others() {
        let read = Op::Read(AccountId(1), Detail::Balance);
        let statement = Op::Statement(AccountId(1), 1000);
        let mut programs = Programs::default();
        let mut all = 0;
        let mut statements = 0;
        for token in 1..=50 {
            while programs.may_begin(token, &statement, Budget::default().allowance(all), statements) {
                programs.begun(token, &statement);
                all += 1;
                statements += 1;
            }
            while programs.may_begin(token, &read, Budget::default().allowance(all), statements) {
                programs.begun(token, &read);
                all += 1;
            }
            programs.disconnected(token);
        }
        assert_eq!(statements, 50 * GRANTED);
        for _ in 0..GRANTED {
            assert!(programs.may_begin(99, &read, Budget::default().allowance(all), statements));
            assert!(programs.may_begin(99, &statement, Budget::default().allowance(all), statements));
            programs.begun(99, &statement);
        }
        assert!(!programs.may_begin(99, &read, Budget::default().allowance(all), statements));
        programs.ended(99, &statement);
        assert!(
            programs.may_begin(99, &read, Budget::default().allowance(all), statements) && programs.wait()
        );
    }
}
