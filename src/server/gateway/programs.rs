//! Counts the operations that programs have in progress, so that none of them keeps the others out.

use std::collections::HashMap;

use crate::protocol::txn::Op;
use crate::server::gateway::{GRANTED, STATEMENTS, allowance};

#[derive(Clone, Copy, Default)]
struct Count {
    all: usize,
    statements: usize,
}

#[derive(Default)]
pub(super) struct Programs {
    /// By connection, if it has any. Those of closed connections count only in `all`.
    open: HashMap<usize, Count>,
    all: usize,
}

impl Programs {
    /// Whether a connection may have this operation in progress, besides its others. All clients
    /// together have so many operations and requests for statements in progress.
    pub(crate) fn may_begin(&self, token: usize, op: &Op, all: usize, statements: usize) -> bool {
        let own = self.open.get(&token).copied().unwrap_or_default();
        let is_read_in_turn = matches!(op, Op::Statement(..));
        own.all < allowance(all) && (!is_read_in_turn || own.statements < GRANTED && statements < STATEMENTS)
    }

    pub(crate) fn begun(&mut self, token: usize, op: &Op) {
        let count = self.open.entry(token).or_default();
        (count.all, self.all) = (count.all + 1, self.all + 1);
        count.statements += usize::from(matches!(op, Op::Statement(..)));
    }

    pub(crate) fn ended(&mut self, token: usize, op: &Op) {
        self.all -= 1;
        let Some(count) = self.open.get_mut(&token) else { return };
        count.all -= 1;
        count.statements -= usize::from(matches!(op, Op::Statement(..)));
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
    use crate::types::AccountId;

    /// Somebody who may only read asks as often as possible, and connects again and again.
    #[test]
    fn busy_programs_leave_room_for_others() {
        let (read, statement) = (Op::Read(AccountId(1)), Op::Statement(AccountId(1), 1000));
        let (mut programs, mut all, mut statements) = (Programs::default(), 0, 0);
        for token in 1..=50 {
            while programs.may_begin(token, &statement, all, statements) {
                programs.begun(token, &statement);
                (all, statements) = (all + 1, statements + 1);
            }
            while programs.may_begin(token, &read, all, statements) {
                programs.begun(token, &read);
                all += 1;
            }
            programs.disconnected(token);
        }
        assert_eq!(statements, 50 * GRANTED);
        for _ in 0..GRANTED {
            assert!(programs.may_begin(99, &read, all, statements));
            assert!(programs.may_begin(99, &statement, all, statements));
            programs.begun(99, &statement);
        }
        assert!(!programs.may_begin(99, &read, all, statements));
        programs.ended(99, &statement);
        assert!(programs.may_begin(99, &read, all, statements) && programs.wait());
    }
}
