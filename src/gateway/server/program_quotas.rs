//! Counts the operations that programs have in progress, so that none of them keeps the others out.

use crate::base::hash::DenseMap;
use crate::gateway::server::reads::waits;
use crate::gateway::server::{GRANTED, STATEMENTS};
use crate::two_phase::Op;

#[derive(Clone, Copy, Default)]
struct Count {
    all: usize,
    /// Those whose answers may be long. [`GRANTED`] of them fit into the connection's buffer.
    long: usize,
}

fn is_long(op: &Op) -> bool {
    matches!(op, Op::Statement(..) | Op::Query(_))
}

#[derive(Default)]
pub(super) struct Programs {
    /// By connection, if it has any. Those of closed connections count only in `all`.
    open: DenseMap<usize, Count>,
    /// Without those that wait for entries of the journal. Their programs ask another server.
    all: usize,
}

impl Programs {
    /// Whether a connection may have this operation in progress, besides its others. It may have
    /// `allowance` operations, and all clients together have `statements` requests for statements.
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

    /// Forgets a connection. Its operations continue.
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

    /// Somebody who may only read asks as often as possible, and connects again and again.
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
