//! Reads a transaction's register, which stores its vote and is written once. Every request of
//! two-phase commit does that first, so it may arrive twice or late.

use super::TxnStatus;
use super::session_table::ActiveSession;
use crate::bank::command::{Command, Fingerprint, TxnRange};
use crate::base::types::{Reason, TxnId};

/// Returns the response to a transaction if its register, the low-water mark or the state of its
/// session already determines it. `None` means that this request may set the register.
///
/// `is_vote_request` limits the request to the session's window. Outcomes and fences may also set
/// registers beyond the window.
#[inline(always)]
pub(super) fn existing_answer(
    session: &ActiveSession,
    txn: TxnRef,
    is_vote_request: bool,
) -> Option<TxnStatus> {
    let id = txn.id;
    let state = session.state();
    if id.seq < state.mark() {
        return Some(TxnStatus::Finished);
    }
    let register = state.get(id.seq).status();
    if register.is_some() && state.fingerprint(id.seq) != txn.fingerprint {
        return Some(TxnStatus::Aborted(Reason::IdReused));
    }
    if state.is_closed() {
        return register.or(Some(TxnStatus::Closed));
    }
    let fits = state.in_window(id.seq) && (txn.fingerprint.is_none() || state.in_client_id_window(id.seq));
    if is_vote_request && !fits {
        return Some(TxnStatus::Busy);
    }
    register.or_else(|| (!state.has_space_for(id.seq)).then_some(TxnStatus::Busy))
}

/// A transaction that a decided block refers to.
///
/// Several coordinators may execute a transfer with a client-chosen id, one after the other or at
/// once, and a client may give one id to two transfers. Each pair of id and transfer is a
/// transaction of its own, so that neither takes effect in only one of its shards. Only one of them
/// gets the register of a shard. The others get a NO there for as long as the register is kept
/// (T1).
#[derive(Clone, Copy)]
pub(super) struct TxnRef {
    /// The index of the transaction in its block.
    pub index: usize,
    pub id: TxnId,
    /// The fingerprint, if a client chose the id.
    pub fingerprint: Option<Fingerprint>,
}

/// Returns the transactions of a fence or of a block of outcomes.
pub(super) fn transactions<'a>(
    range: TxnRange,
    command: &'a Command<'_>,
) -> impl Iterator<Item = TxnRef> + 'a {
    let (Command::Outcome { fingerprints, .. } | Command::Fence { fingerprints, .. }) = *command else {
        unreachable!("other blocks are voted on")
    };
    range.seqs().enumerate().map(move |(index, seq)| TxnRef {
        index,
        id: range.id(seq),
        fingerprint: fingerprints.get(index).map(|fingerprint| fingerprint.get().into()),
    })
}
