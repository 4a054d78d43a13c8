//! The parts of a [`Direction`] that concern more than Paxos. A server that knows which others are
//! absent need not wait for them (P7).

use crate::bank::Bank;
use crate::base::config::Roster;
use crate::base::types::{AccountId, Time};
use crate::coordinator::message::ServerRefusal;
use crate::paxos::Direction;
use crate::shard::proposing::requests::{QueuedRequest, ResponseTarget};
use crate::shard::{Output, Shard};

impl Shard {
    pub(in crate::shard) fn direct(&mut self, now: Time, direction: Option<Direction>, out: &mut Output) {
        let me = self.settings.me;
        if let Some(Direction { absent, .. }) = &direction
            && let Some(witness) = self.witness_mut()
        {
            // A server that is cut off hears no witness at all.
            witness.excuse(|other| absent.contains(&other) || absent.contains(&me));
        }
        self.replica.direct(now, direction, &mut out.paxos);
    }

    /// Refuses the requests that a leader without a majority has made itself. Some of them wait for
    /// decisions that never come, and would keep the transfers behind them from being proposed.
    pub(in crate::shard) fn refuse_own_requests_if_stranded(&mut self, now: Time, out: &mut Output) {
        if !self.replica.is_stranded() {
            return;
        }
        let refusal = |queued: &QueuedRequest| match queued.requester {
            ResponseTarget::Client(_) => None,
            _ => Some(ServerRefusal::NoQuorum),
        };
        for (requester, response) in self.requests.refuse(refusal) {
            self.reply(now, requester, response, out);
        }
    }
}

/// Whether a lock on `account` waits for a shard without a majority.
pub(in crate::shard) fn is_lock_stuck(
    account: AccountId,
    bank: &Bank,
    direction: &Direction,
    roster: &Roster,
) -> bool {
    let mut locks = bank.locks().iter().map(|(_, lock)| lock);
    !direction.absent.is_empty()
        && locks.any(|lock| {
            lock.accounts().any(|locked| locked == account)
                && lock.participants().iter().any(|shard| direction.lacks_majority(*shard, roster))
        })
}
