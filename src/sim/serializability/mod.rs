//! Judges what clients saw: is there one bank, doing one thing at a time, that explains all of it?
//!
//! The input is a **transcript**: every operation with its call, its reply and the moments of both.
//! The literature calls it a *history*, hence the module's name; it has nothing to do with the
//! committed transactions that a bank lists as its history.
//!
//! The correctness condition is strict serializability. A transfer is one operation on the bank as
//! one object, so that is the same as linearizability (Herlihy and Wing, "Linearizability: A
//! Correctness Condition for Concurrent Objects", 1990). Every operation needs an instant between
//! its invocation and its reply at which it happened at once:
//!
//! | reply | what must be true at the instant |
//! |---|---|
//! | a transfer committed | the sender had the amount, and both balances changed |
//! | several transfers committed | whoever paid on balance had the money; all balances changed |
//! | aborted: insufficient balance | a sender had less than the amount |
//! | aborted: lock contention, no quorum, storage full | the transfer never has an effect |
//! | aborted: invalid amount, same or unknown account | this is the first defect of the transfer |
//! | a read of a balance | the account had exactly this |
//! | none | a transfer took effect at some moment after its invocation, or never |
//!
//! All moments come from one clock. A precedes B if A's reply is *before* B's invocation. Equal
//! moments count as concurrent, because the clock cannot tell which came first. An operation
//! without a reply never ends.
//!
//! Named accounts have stamps and need no search: [`ledger`] judges them.
//!
//! # Algorithm
//!
//! The problem is NP-complete (Papadimitriou, "The serializability of concurrent database updates",
//! 1979). The known searches (Wing and Gong, "Testing and verifying concurrent objects", 1993;
//! Lowe, "Testing for linearizability", 2017) enumerate sets of operations that have happened so
//! far, of which n concurrent operations have 2^n. Money allows a better search: effects add up, so
//! a balance depends only on *which* transfers came before.
//!
//! 1. [`claims`] judges everything that needs no state. Effects, and claims about single balances,
//!    remain.
//! 2. [`split`] cuts the transcript at moments with known balances into independent parts.
//! 3. [`component`] guesses an order (every operation in the middle of its interval) and replays
//!    it. Most parts of a correct transcript are done then.
//! 4. Otherwise each claim becomes a sum: a known balance, and a term for each transfer that could
//!    lie on either side. [`solver`] searches for answers to all questions "is this before that?"
//!    that make every sum right and form an order ([`order`]), and learns a new clause from each
//!    dead end. When propagation stops, the present total order is replayed. The search ends when a
//!    replay satisfies every claim. Otherwise it goes on with the violated claim that took part in
//!    the most recent conflicts, so it decides nothing that no violated claim asks for. [`sum`]
//!    reasons about a single balance, by bounds and by subset sums.
//! 5. [`explain`] reduces a part without an order to the claims that the proof needs, then to the
//!    shortest prefix without an order, and then to a minimal set of claims.
//!
//! # Why the verdict is right
//!
//! *Accepted means explained.* A part is accepted only when a total order has been replayed from
//! first to last and every claim held. The order respects real time, so instants within the
//! intervals exist: give each operation the latest invocation among itself and its predecessors. If
//! that were after its reply, the operation would precede something that the order places earlier.
//! Parts are independent because they share no stretch of an account in which the balance is in
//! question. Their instants are real moments, so the orders can be merged.
//!
//! *Rejected means inexplicable.* Every conclusion holds in all explanations: sums, because an
//! explanation places each concurrent transfer on one side of each claim; cycles, because an
//! explanation is an order; and "never happened", because it is equivalent to "after everything
//! that could notice", where the sender needs no money. Learnt clauses follow from these. A part is
//! rejected only when they contradict each other without any assumption.
//!
//! *Everything else is undecided.* The search is finite but may be long, so it has a budget of
//! elementary steps. If the budget runs out, the result is [`Failure::Undecided`], which names the
//! part. Every part gets a small budget first, so that a hard part does not hide an easy violation
//! elsewhere.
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
//! * A claim by *lock contention*. A lock is held until the outcome is applied, possibly long after
//!   the reply of the transfer that took it (T3), so such an abort proves nothing about
//!   concurrency.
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
use crate::sim::serializability::component::Answer;

/// The request of a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    Transfer(Transfer),
    /// Several transfers that take effect at the same moment, or not at all.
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
    /// A moment of the clock that all operations share, like the moment of the reply.
    pub invoked: u64,
    /// `None`: the client died or never learnt the outcome.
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
pub struct Undecided {
    /// The operations of the part.
    pub operations: Vec<usize>,
    text: String,
}

/// The reason why a transcript was not accepted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Violation(Violation),
    #[error(transparent)]
    Undecided(Undecided),
}

/// The steps that [`check`] may take. In the worst case they last about a minute; a transcript of
/// some hundred operations takes milliseconds.
pub const BUDGET: u64 = 1_000_000_000;
/// Steps for each part before any part gets more.
const FIRST_TRY: u64 = 1_000_000;

/// Decides whether one order of instants, each within its operation's interval, explains everything
/// that clients saw.
pub fn check(topology: &Topology, operations: &[Operation]) -> Result<Report, Failure> {
    check_within(BUDGET, topology, operations)
}

/// Like [`check`], with a given budget of elementary steps for all parts together. The result
/// depends on nothing else.
pub fn check_within(budget: u64, topology: &Topology, operations: &[Operation]) -> Result<Report, Failure> {
    let claims::Claims { effects, observations } =
        claims::judge(topology, operations).map_err(|(i, why)| explain::alone(operations, i, why))?;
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
            Answer::Explained => {}
            Answer::Impossible => return Err(explain::violation(operations, part)),
            Answer::GaveUp => hard.push(part),
        }
    }
    let mut undecided = None;
    for part in hard {
        match part.solve(&mut left, budget) {
            Answer::Explained => {}
            Answer::Impossible => return Err(explain::violation(operations, part)),
            Answer::GaveUp => undecided = undecided.or(Some(part)),
        }
    }
    report.steps = budget - left;
    undecided.map_or(Ok(report), |part| Err(Failure::Undecided(explain::undecided(operations, part))))
}
