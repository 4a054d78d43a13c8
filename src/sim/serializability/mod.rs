//! Checks what clients saw: could a single bank that does one thing at a time explain all of it?
//!
//! The input is a **transcript**: every operation with its call, its reply and the times of both.
//! The literature calls it a *history*; it has nothing to do with the committed transactions that a
//! bank lists as its history.
//!
//! The correctness condition is strict serializability. A transfer is one operation on the bank as
//! one object, so that is the same as linearizability (Herlihy and Wing, "Linearizability: A
//! Correctness Condition for Concurrent Objects", 1990). Every operation needs an instant between
//! its invocation and its reply at which it happened atomically:
//!
//! | reply | what must be true at the instant |
//! |---|---|
//! | a transfer committed | the sender had the amount, and both balances changed |
//! | several transfers committed | each net payer had the money; all balances changed |
//! | aborted: insufficient balance | a sender had less than the amount |
//! | aborted: lock contention, no quorum, storage full | the transfer never has an effect |
//! | aborted: invalid amount, same or unknown account | this is the first defect of the transfer |
//! | a read of a balance | the account had exactly this |
//! | none | a transfer took effect at some time after its invocation, or never |
//!
//! All times come from one clock. A precedes B if A's reply is *before* B's invocation. Operations
//! whose times are equal are concurrent, because the clock cannot show which came first. An
//! operation without a reply is *open*: it never ends.
//!
//! Transactions of named accounts have stamps that give their order, so they need no search:
//! [`ledger`] checks them.
//!
//! # Algorithm
//!
//! The problem is NP-complete (Papadimitriou, "The serializability of concurrent database updates",
//! 1979). The known searches (Wing and Gong, "Testing and verifying concurrent objects", 1993;
//! Lowe, "Testing for linearizability", 2017) enumerate sets of operations that have happened so
//! far, of which n concurrent operations have 2^n. Money allows a better search: effects add up, so
//! a balance depends only on *which* transfers came before.
//!
//! 1. [`claims`] checks everything that needs no state. What remains are *effects* (transfers that
//!    may have moved money) and *claims* (bounds on one balance at an operation's instant).
//! 2. [`split`] divides the transcript into independent parts, at times when balances are known.
//! 3. [`component`] guesses an order (every operation in the middle of its interval) and replays
//!    it. This suffices for most parts of a correct transcript.
//! 4. Otherwise each claim becomes a sum: a known balance, and a term for each transfer that could
//!    lie on either side of the claim. [`solver`] has a variable "is A before B?" for each such
//!    pair. It searches for values that satisfy every sum and form an order ([`order`]), and learns
//!    a new clause from each conflict. When propagation stops, the current total order is replayed.
//!    The search ends when a replay satisfies every claim. Otherwise it continues with the violated
//!    claim that took part in the most recent conflicts, so it decides only variables that a
//!    violated claim needs. [`sum`] reasons about a single balance, by bounds and by subset sums.
//! 5. [`explain`] reduces a part without an order to the claims that the proof needs, then to the
//!    shortest prefix without an order, and then to a minimal set of claims.
//!
//! # Why the verdict is right
//!
//! *Accepted means explained.* A part is accepted only when a total order has been replayed from
//! first to last and every claim held. The order respects real time, so instants within the
//! intervals exist: give each operation the latest invocation among itself and its predecessors. If
//! that were after its reply, the operation would precede something that the order places earlier.
//! Parts are independent because they share no period in which the balance of an account is
//! uncertain. Their instants are real times, so the orders can be merged.
//!
//! *Rejected means inexplicable.* Every conclusion holds in all explanations: sums, because an
//! explanation places each concurrent transfer on one side of each claim; cycles, because an
//! explanation is an order; and "never happened", because it is equivalent to "after everything
//! that could notice", where the sender needs no money. Learnt clauses follow from these. A part is
//! rejected only when they contradict each other without any assumption.
//!
//! *Everything else is inconclusive.* The search is finite but may be long, so it has a budget of
//! elementary steps. If the budget runs out, the result is [`Failure::Inconclusive`], which names
//! the part. Every part gets a small budget first, so that a hard part does not hide an easy
//! violation elsewhere.
//!
//! In practice, 160 concurrent operations on six accounts, a fifth of them reads, take a fraction
//! of a second, and so do a thousand operations of which dozens stay open. Two kinds of transcripts
//! are sometimes out of reach: half reads at that concurrency, and thousands of operations beside
//! seventy open ones. Their balances say much, but only jointly.
//!
//! The messages are as short as a limited effort can make them: see [`explain`].
//!
//! # Deliberately absent
//!
//! * Servers, logs and votes. This module sees only what clients saw, so it also finds errors on
//!   which the servers agree.
//! * Any claim from an abort for *lock contention*. A lock is held until the outcome is applied,
//!   possibly long after the reply of the transfer that took it (T3), so such an abort proves
//!   nothing about concurrency.
//! * An order within one client beyond real time: a client may have many operations open.
//! * Clocks, randomness, and containers whose order differs from run to run: a transcript always
//!   gets the same verdict.

mod claims;
mod component;
mod explain;
pub mod ledger;
mod order;
mod solver;
mod split;
mod sum;

use std::sync::Arc;

use crate::base::config::Topology;
use crate::base::types::{AccountId, Reason, Transfer};
use crate::sim::serializability::component::SearchResult;

/// The request of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    Transfer(Transfer),
    /// Several transfers that take effect atomically, or not at all.
    Transaction(Arc<[Transfer]>),
    Read(AccountId),
}

/// The answer to a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reply {
    Committed,
    Aborted(Reason),
    Balance(u64),
}

/// One operation of a client. A client may have many operations open at once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    pub client: u32,
    pub call: Call,
    /// The time of the invocation, on the clock that all operations share.
    pub invoked: u64,
    /// The time of the reply, and the reply. `None` if the client died or never received the
    /// outcome.
    pub replied: Option<(u64, Reply)>,
}

/// Statistics of an accepted transcript.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Report {
    pub operations: usize,
    /// Committed transfers.
    pub committed: usize,
    /// Transfers without a reply that may have taken effect.
    pub open: usize,
    /// Reads and aborts that say something about a balance.
    pub observations: usize,
    /// Independent parts.
    pub parts: usize,
    /// Operations in the largest part.
    pub largest_part: usize,
    /// Elementary steps of the search, which the budget limits.
    pub steps: u64,
}

/// Operations that no order of instants explains together.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{text}")]
pub struct Violation {
    /// Indices of the operations in the transcript. The set is minimal unless the effort to reduce
    /// it ran out.
    pub operations: Vec<usize>,
    text: String,
}

/// A part of the transcript that was too hard for the budget. It may be right or wrong.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{text}")]
pub struct Inconclusive {
    /// The indices of the part's operations in the transcript.
    pub operations: Vec<usize>,
    text: String,
}

/// The reason why a transcript was not accepted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Violation(Violation),
    #[error(transparent)]
    Inconclusive(Inconclusive),
}

/// The number of steps that [`check`] may take. In the worst case they last about a minute; a
/// transcript of a few hundred operations takes milliseconds.
pub const BUDGET: u64 = 1_000_000_000;
/// The number of steps that each part gets before any part gets more.
const FIRST_TRY: u64 = 1_000_000;

/// Decides whether one order of instants, each within its operation's interval, explains everything
/// that clients saw.
pub fn check(topology: &Topology, operations: &[Operation]) -> Result<Report, Failure> {
    check_within(BUDGET, topology, operations)
}

/// Like [`check`], with a given budget of elementary steps for all parts together. The result
/// depends on nothing else.
pub fn check_within(budget: u64, topology: &Topology, operations: &[Operation]) -> Result<Report, Failure> {
    let claims::TranscriptClaims { effects, observations } =
        claims::extract(topology, operations).map_err(|(i, why)| explain::alone(operations, i, why))?;
    let parts = split::split(i128::from(topology.initial_balance), &effects, &observations);
    let open = effects.iter().filter(|e| e.replied.is_none()).count();
    let mut report = Report {
        operations: operations.len(),
        committed: effects.len() - open,
        open,
        observations: observations.len(),
        parts: parts.len(),
        largest_part: parts.iter().map(|p| p.nodes.len()).max().unwrap_or(0),
        steps: 0,
    };
    let mut left = budget;
    let mut hard = Vec::new();
    for part in &parts {
        match part.solve(&mut left, FIRST_TRY) {
            SearchResult::Explained => {}
            SearchResult::Impossible => return Err(explain::violation(operations, part)),
            SearchResult::GaveUp => hard.push(part),
        }
    }
    let mut inconclusive = None;
    for part in hard {
        match part.solve(&mut left, budget) {
            SearchResult::Explained => {}
            SearchResult::Impossible => return Err(explain::violation(operations, part)),
            SearchResult::GaveUp => inconclusive = inconclusive.or(Some(part)),
        }
    }
    report.steps = budget - left;
    inconclusive
        .map_or(Ok(report), |part| Err(Failure::Inconclusive(explain::inconclusive(operations, part))))
}
