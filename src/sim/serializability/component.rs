//! One independent part of a transcript: replays an order of its operations, and searches for an
//! order that satisfies every claim. A *claim* bounds one balance at an operation's instant. An
//! *open* transfer has no reply, and may take effect at any later time or never.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::sim::serializability::order::{FIXED, TopologicalOrder};
use crate::sim::serializability::solver::{Contradiction, Lit, Solver, TruthValue};
use crate::sim::serializability::sum::{Sum, Term};

/// A period of one account, between two times at which none of its transfers was in progress. The
/// balance at its start, `base`, is therefore known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AccountSpan {
    pub account: u64,
    pub base: i128,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum NodeKind {
    /// Moves money. `changes` has the index of each affected span, with the change of its balance.
    /// `checked` says that each payer must have the amount; only the search for a minimal violation
    /// switches that off.
    Effect { changes: Arc<[(u32, i128)]>, checked: bool },
    /// A balance within these bounds was observed.
    Observation { span: u32, low: Option<i128>, high: Option<i128> },
}

/// An operation and its claims.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct OperationNode {
    /// The operation's index in the transcript.
    pub operation: u32,
    pub invoked: u64,
    /// The time of the reply. If it is `None`, the transfer may have taken effect at any later
    /// time, or never.
    pub replied: Option<u64>,
    pub kind: NodeKind,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Component {
    pub spans: Vec<AccountSpan>,
    pub nodes: Vec<OperationNode>,
}

/// The index of a span, and the lowest and the highest balance that the claim allows.
pub(crate) type BalanceClaim = (u32, Option<i128>, Option<i128>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SearchResult {
    /// Some order satisfies every claim.
    Explained,
    /// No order does.
    Impossible,
    /// The budget ran out.
    GaveUp,
}

impl OperationNode {
    /// Whether this operation ended before `other` began.
    pub(crate) fn precedes(&self, other: &OperationNode) -> bool {
        self.replied.is_some_and(|r| r < other.invoked)
    }

    /// The instant that the first guess assigns: the middle of the interval, or after everything
    /// else for an open operation.
    fn guess(&self) -> u64 {
        self.replied.map_or(u64::MAX, |r| self.invoked + (r - self.invoked) / 2)
    }

    /// The change that this operation makes to the balance of the span with the index `of`.
    pub(crate) fn delta(&self, of: u32) -> i128 {
        let NodeKind::Effect { changes, .. } = &self.kind else { return 0 };
        changes.iter().find(|(span, _)| *span == of).map_or(0, |(_, delta)| *delta)
    }

    /// Returns the operation's claims: that each payer has enough money, or that an observed
    /// balance is right.
    pub(crate) fn claims(&self) -> impl Iterator<Item = BalanceClaim> + '_ {
        let (changes, seen) = match &self.kind {
            NodeKind::Effect { changes, checked: true } => (&changes[..], None),
            NodeKind::Effect { .. } => (&[][..], None),
            NodeKind::Observation { span, low, high } => (&[][..], Some((*span, *low, *high))),
        };
        let debits = changes.iter().filter(|(_, delta)| *delta < 0);
        debits.map(|(span, delta)| (*span, Some(-delta), None)).chain(seen)
    }

    pub(crate) fn has_claims(&self) -> bool {
        self.claims().next().is_some()
    }
}

/// The search restarts after a number of conflicts that is this constant times the next number of
/// Luby's sequence.
const RESTART: u64 = 128;

impl Component {
    /// Decides whether there is an order of instants, each within its interval, that satisfies
    /// every claim. Gives up after `most` steps, or when `budget` is used up. Subtracts the steps
    /// from `budget`.
    pub(crate) fn solve(&self, budget: &mut u64, most: u64) -> SearchResult {
        self.solve_or_blame(budget, most).0
    }

    /// Like `solve`, but if the answer is `Impossible`, also returns operations whose claims
    /// suffice to prove it.
    pub(crate) fn solve_or_blame(&self, budget: &mut u64, most: u64) -> (SearchResult, Vec<u32>) {
        let mut guess: Vec<u32> = (0..self.nodes.len() as u32).collect();
        guess.sort_unstable_by_key(|n| (self.nodes[*n as usize].guess(), *n));
        if self.replay(&guess, |_| TruthValue::Open).is_empty() {
            return (SearchResult::Explained, Vec::new());
        }
        let mut search = OrderSearch::new(self);
        let most = most.min(*budget);
        let answer = search.run(most);
        *budget -= search.solver.work.min(most);
        let mut blamed = Vec::new();
        if answer == SearchResult::Impossible {
            let used = search.solver.used();
            let is_used = |n: &usize| search.sums_of[*n].iter().any(|s| used[*s]);
            blamed = (0..self.nodes.len()).filter(is_used).map(|n| self.nodes[n].operation).collect();
        }
        (answer, blamed)
    }

    /// Replays a total order and returns the nodes whose claims do not hold. `taken` says whether
    /// an open transfer takes effect. If that is unassigned, the transfer takes effect if the payer
    /// has the money.
    fn replay(&self, order: &[u32], taken: impl Fn(u32) -> TruthValue) -> Vec<u32> {
        let mut violated = Vec::new();
        let mut balances: Vec<i128> = self.spans.iter().map(|s| s.base).collect();
        for &number in order {
            let Some(node) = self.nodes.get(number as usize) else { continue };
            if node.has_claims() {
                let holds = node.claims().all(|(span, low, high)| {
                    let balance = balances[span as usize];
                    low.is_none_or(|low| low <= balance) && high.is_none_or(|high| balance <= high)
                });
                let choice = if node.replied.is_some() { TruthValue::True } else { taken(number) };
                if choice == TruthValue::False || (!holds && choice == TruthValue::Open) {
                    continue;
                }
                if !holds {
                    violated.push(number);
                }
            }
            if let NodeKind::Effect { changes, .. } = &node.kind {
                for (span, delta) in changes.iter() {
                    balances[*span as usize] += delta;
                }
            }
        }
        violated
    }

    /// Returns the balance of `span` after the effects that certainly precede `node`, and the
    /// effects on `span` that may lie on either side of `node`.
    pub(crate) fn around(&self, index: &EffectIndex, node: &OperationNode, span: u32) -> (i128, Vec<u32>) {
        let lists = &index.effects[span as usize];
        let before = lists.by_reply.partition_point(|n| self.nodes[*n as usize].precedes(node));
        let base = self.spans[span as usize].base + lists.sums[before];
        let until = |n: &u32| node.replied.is_none_or(|r| self.nodes[*n as usize].invoked <= r);
        let mut concurrent: Vec<u32> = lists.open.iter().copied().filter(until).collect();
        let end = lists.by_invocation.partition_point(until);
        for i in (0..end).rev() {
            if lists.latest[i] < node.invoked {
                break;
            }
            let number = lists.by_invocation[i];
            if !self.nodes[number as usize].precedes(node) {
                concurrent.push(number);
            }
        }
        (base, concurrent)
    }
}

/// The effects on one span, as indices of nodes, sorted for lookups.
#[derive(Default)]
struct SpanEffects {
    by_reply: Vec<u32>,
    /// `sums[i]` is the total change in balance by the first i effects of `by_reply`.
    sums: Vec<i128>,
    by_invocation: Vec<u32>,
    /// `latest[i]` is the latest reply among the first i + 1 effects of `by_invocation`.
    latest: Vec<u64>,
    open: Vec<u32>,
}

pub(crate) struct EffectIndex {
    effects: Vec<SpanEffects>,
}

impl EffectIndex {
    pub(crate) fn new(component: &Component) -> EffectIndex {
        let mut effects: Vec<SpanEffects> = component.spans.iter().map(|_| SpanEffects::default()).collect();
        for (number, node) in component.nodes.iter().enumerate() {
            let NodeKind::Effect { changes, .. } = &node.kind else { continue };
            for (span, _) in changes.iter() {
                let lists = &mut effects[*span as usize];
                let list = if node.replied.is_some() { &mut lists.by_reply } else { &mut lists.open };
                list.push(number as u32);
            }
        }
        for (span, lists) in effects.iter_mut().enumerate() {
            let node = |n: &u32| &component.nodes[*n as usize];
            lists.by_invocation = lists.by_reply.clone();
            lists.by_invocation.sort_unstable_by_key(|n| (node(n).invoked, *n));
            lists.by_reply.sort_unstable_by_key(|n| (node(n).replied, *n));
            lists.sums = vec![0];
            for n in &lists.by_reply {
                let sum = lists.sums.last().expect("it begins with one") + node(n).delta(span as u32);
                lists.sums.push(sum);
            }
            let mut latest = 0;
            for n in &lists.by_invocation {
                latest = latest.max(node(n).replied.unwrap_or(u64::MAX));
                lists.latest.push(latest);
            }
        }
        EffectIndex { effects }
    }
}

struct OrderSearch<'a> {
    component: &'a Component,
    solver: Solver,
    /// The sums that encode each node's claims.
    sums_of: Vec<Vec<usize>>,
    /// For an open transfer, the literal "it takes effect".
    taken: Vec<Option<Lit>>,
}

impl<'a> OrderSearch<'a> {
    fn new(component: &'a Component) -> OrderSearch<'a> {
        let nodes = &component.nodes;
        let mut search = OrderSearch {
            component,
            solver: Solver::new(real_time(nodes)),
            sums_of: vec![Vec::new(); nodes.len()],
            taken: vec![None; nodes.len()],
        };
        for (number, node) in nodes.iter().enumerate() {
            if node.replied.is_none() {
                search.taken[number] = Some(search.solver.new_variable(None));
            }
        }
        let index = EffectIndex::new(component);
        let mut pairs: BTreeMap<(u32, u32), Lit> = BTreeMap::new();
        let claims =
            (0..).zip(nodes).flat_map(|(number, node)| node.claims().map(move |c| (number, node, c)));
        for (number, node, (span, low, high)) in claims {
            let number: u32 = number;
            let (base, concurrent) = component.around(&index, node, span);
            let mut terms = Vec::new();
            for other in concurrent {
                if other == number {
                    continue;
                }
                let pair = (other.min(number), other.max(number));
                let lit = *pairs.entry(pair).or_insert_with(|| search.solver.new_variable(Some(pair)));
                let lit = if pair.0 == other { lit } else { !lit };
                if let Some(taken) = search.taken[other as usize] {
                    // A transfer that never takes effect is placed after everything that could
                    // notice it.
                    let unless = search.taken[number as usize].map(|t| !t);
                    search.solver.add_clause([!lit, taken].into_iter().chain(unless).collect());
                }
                terms.push(Term { lit, delta: nodes[other as usize].delta(span) });
            }
            let sum = Sum::new(base, terms, low, high, search.taken[number as usize]);
            search.sums_of[number as usize].push(search.solver.add_sum(sum));
        }
        search.once_before_always_before(&pairs);
        search
    }

    /// Adds clauses which say that an open transfer cannot come before one claim and after a later
    /// one.
    ///
    /// An open transfer is concurrent with everything that follows it, and each such pair has its
    /// own variable. Without these clauses, the search would learn the rule one conflict at a time.
    /// They use one additional variable for each time between claims, which says whether the
    /// transfer has happened by then.
    fn once_before_always_before(&mut self, pairs: &BTreeMap<(u32, u32), Lit>) {
        let mut noticing: Vec<Vec<(u32, Lit)>> = vec![Vec::new(); self.taken.len()];
        for (&(a, b), &lit) in pairs {
            for (open, other, before) in [(a, b, lit), (b, a, !lit)] {
                let is_answered = self.component.nodes[other as usize].replied.is_some();
                if self.taken[open as usize].is_some() && is_answered {
                    noticing[open as usize].push((other, before));
                }
            }
        }
        for others in noticing {
            let node = |n: u32| &self.component.nodes[n as usize];
            let mut replies: Vec<u64> = others.iter().filter_map(|(n, _)| node(*n).replied).collect();
            replies.sort_unstable();
            let last_before = |invoked: u64| {
                let i = replies.partition_point(|r| *r < invoked);
                i.checked_sub(1).map(|i| replies[i])
            };
            let mut times: Vec<u64> =
                others.iter().filter_map(|(n, _)| last_before(node(*n).invoked)).collect();
            times.sort_unstable();
            times.dedup();
            let happened: Vec<Lit> = times.iter().map(|_| self.solver.new_variable(None)).collect();
            for pair in happened.windows(2) {
                self.solver.add_clause(vec![!pair[0], pair[1]]);
            }
            for (other, before) in others {
                let node = &self.component.nodes[other as usize];
                let replied = node.replied.expect("only answered ones were taken");
                let after = times.partition_point(|m| *m < replied);
                if let Some(happened) = happened.get(after) {
                    self.solver.add_clause(vec![!before, *happened]);
                }
                if let Some(time) = last_before(node.invoked) {
                    let index = times.partition_point(|m| *m < time);
                    self.solver.add_clause(vec![!happened[index], before]);
                }
            }
        }
    }

    fn run(&mut self, budget: u64) -> SearchResult {
        let mut restarts = 1;
        let mut next_restart = RESTART;
        loop {
            match self.solver.propagate_and_learn() {
                Err(Contradiction) => return SearchResult::Impossible,
                Ok(_) if self.solver.conflicts >= next_restart => {
                    restarts += 1;
                    next_restart = self.solver.conflicts + RESTART * luby(restarts);
                    self.solver.restart();
                    continue;
                }
                Ok(_) => {}
            }
            self.solver.work += self.component.nodes.len() as u64;
            if self.solver.work > budget {
                return SearchResult::GaveUp;
            }
            let taken = |n: u32| self.taken[n as usize].map_or(TruthValue::True, |t| self.solver.value(t));
            let violated = self.component.replay(self.solver.order.sequence(), taken);
            let blame =
                |n: &u32| self.sums_of[*n as usize].iter().map(|s| self.solver.blame[*s]).max().unwrap_or(0);
            let Some(worst) = violated.into_iter().rev().max_by_key(blame) else {
                return SearchResult::Explained;
            };
            self.pursue(worst);
        }
    }

    /// Decides every variable in the claims of the node `violated` as the current order suggests.
    /// The most distant operations come first, so that the variables left for propagation are those
    /// of the node's neighbours.
    fn pursue(&mut self, violated: u32) {
        let here = self.solver.order.position(violated);
        let mut decided = false;
        loop {
            let terms = self.sums_of[violated as usize].iter().flat_map(|sum| &self.solver.sum(*sum).terms);
            let next = terms.filter(|t| self.solver.value(t.lit) == TruthValue::Open);
            let distance = |lit: Lit| {
                let (a, b) = self.solver.edge(lit).expect("terms are about the order");
                let there = self.solver.order.position(if a == violated { b } else { a });
                there.abs_diff(here)
            };
            let Some(lit) = next.map(|t| t.lit).max_by_key(|l| (distance(*l), *l)) else {
                assert!(decided, "a claim whose variables are all decided holds in the order");
                return;
            };
            let (a, b) = self.solver.edge(lit).expect("terms are about the order");
            let as_it_stands = self.solver.order.position(a) < self.solver.order.position(b);
            self.solver.decide(if as_it_stands { lit } else { !lit });
            decided = true;
            match self.solver.propagate_and_learn() {
                Ok(false) => {}
                // The solver has learnt a clause from a conflict, which `run` takes into account.
                _ => return,
            }
        }
    }
}

/// Returns the nodes in the order of the first guess, with edges that enforce real time. An edge
/// for each pair of operations that do not overlap would be too many. Additional nodes for points
/// in time replace those edges: an operation that ended by such a time comes before its node, and
/// an operation that was invoked later comes after it.
fn real_time(nodes: &[OperationNode]) -> TopologicalOrder {
    let mut replies: Vec<u64> = nodes.iter().filter_map(|n| n.replied).collect();
    replies.sort_unstable();
    let last_before = |invoked: u64| {
        let i = replies.partition_point(|r| *r < invoked);
        i.checked_sub(1).map(|i| replies[i])
    };
    let mut times: Vec<u64> = nodes.iter().filter_map(|n| last_before(n.invoked)).collect();
    times.sort_unstable();
    times.dedup();
    let count = nodes.len() as u32;
    let mut sequence: Vec<u32> = (0..count + times.len() as u32).collect();
    sequence.sort_unstable_by_key(|n| match nodes.get(*n as usize) {
        Some(node) => (node.guess(), false, *n),
        None => (times[(*n - count) as usize], true, *n),
    });
    let mut order = TopologicalOrder::new(sequence);
    let mut fix = |a: u32, b: u32| order.add(a, b, FIXED, &mut 0).expect("time does not run backwards");
    for i in 1..times.len() as u32 {
        fix(count + i - 1, count + i);
    }
    for (number, node) in nodes.iter().enumerate() {
        if let Some(replied) = node.replied {
            let time = times.partition_point(|c| *c < replied);
            if time < times.len() {
                fix(number as u32, count + time as u32);
            }
        }
        if let Some(time) = last_before(node.invoked) {
            fix(count + times.partition_point(|c| *c < time) as u32, number as u32);
        }
    }
    order
}

/// Returns element `i`, counted from 1, of the sequence 1 1 2 1 1 2 4 … See M. Luby, A. Sinclair
/// and D. Zuckerman, "Optimal Speedup of Las Vegas Algorithms" (1993).
fn luby(i: u64) -> u64 {
    let mut i = i;
    loop {
        let bits = 64 - i.leading_zeros();
        if i + 1 == 1 << bits {
            return 1 << (bits - 1);
        }
        i -= (1 << (bits - 1)) - 1;
    }
}
