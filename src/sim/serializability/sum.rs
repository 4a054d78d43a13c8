//! One claim about a balance, as a sum over the solver's variables. Each variable says whether a
//! concurrent transfer came before the claim.
//!
//! `base + Σ delta·[literal]` must lie in `low..=high`. There are two kinds of reasoning: bounds
//! (how much the unassigned terms can still add or subtract), and for exact balances a subset sum
//! over the unassigned terms, which also notices that 2s and 4s do not add up to 7.

use crate::sim::serializability::solver::{Lit, TruthValue};

/// The largest target of a subset sum. Larger targets are left to the bounds, which detect a
/// conflict later.
const KNAPSACK_WIDTH: i128 = 1 << 13;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Term {
    pub lit: Lit,
    /// The change in balance if the literal holds; not 0.
    pub delta: i128,
}

/// A claim: `active` (always true if `None`) implies `low <= sum <= high`.
#[derive(Clone, Debug)]
pub(crate) struct Sum {
    pub terms: Vec<Term>,
    pub low: Option<i128>,
    pub high: Option<i128>,
    pub active: Option<Lit>,
    base: i128,
    /// The smallest and the largest value that the sum can still take.
    pub least: i128,
    pub most: i128,
    /// The largest change by one term.
    largest: i128,
}

/// A term whose variable has a value.
struct DecidedTerm {
    /// The position of the assignment in the solver's trail.
    when: u32,
    /// The term's literal or its negation, whichever is true.
    lit: Lit,
    delta: i128,
    /// The amount that the term adds to the sum: `delta` or 0.
    contribution: i128,
}

/// The bound on which a conclusion rests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ViolatedBound {
    Low,
    High,
    /// Both bounds, by a subset sum.
    Exact,
}

impl Sum {
    pub(crate) fn new(
        base: i128,
        terms: Vec<Term>,
        low: Option<i128>,
        high: Option<i128>,
        active: Option<Lit>,
    ) -> Sum {
        let least = base + terms.iter().map(|t| t.delta.min(0)).sum::<i128>();
        let most = base + terms.iter().map(|t| t.delta.max(0)).sum::<i128>();
        let largest = terms.iter().map(|t| t.delta.abs()).max().unwrap_or(0);
        Sum { terms, low, high, active, base, least, most, largest }
    }

    /// Narrows the bounds when a term is decided (`sign` 1), or widens them again when it is undone
    /// (`sign` -1).
    pub(crate) fn decide(&mut self, term: usize, holds: bool, sign: i128) {
        let delta = self.terms[term].delta;
        if holds == (delta > 0) {
            self.least += sign * delta.abs();
        } else {
            self.most -= sign * delta.abs();
        }
    }

    pub(crate) fn is_exact(&self) -> bool {
        self.low.is_some() && self.low == self.high
    }

    /// The bound that can no longer be met, if there is one.
    pub(crate) fn broken(&self) -> Option<ViolatedBound> {
        if self.low.is_some_and(|low| self.most < low) {
            return Some(ViolatedBound::Low);
        }
        self.high.is_some_and(|high| self.least > high).then_some(ViolatedBound::High)
    }

    /// Whether an unassigned term may have to hold, or not to hold, to keep a bound.
    pub(crate) fn is_tight(&self) -> bool {
        self.low.is_some_and(|low| self.most - self.largest < low)
            || self.high.is_some_and(|high| self.least + self.largest > high)
    }

    /// Returns the literal of an unassigned term that must hold to keep a bound, with that bound.
    pub(crate) fn forced(&self, term: Term) -> Option<(Lit, ViolatedBound)> {
        let size = term.delta.abs();
        let up = if term.delta > 0 { term.lit } else { !term.lit };
        if self.low.is_some_and(|low| self.most - size < low) {
            return Some((up, ViolatedBound::Low));
        }
        self.high.is_some_and(|high| self.least + size > high).then_some((!up, ViolatedBound::High))
    }

    /// Returns the literals that follow from the subset sum, or `None` if no subset fits. The list
    /// is empty if the claim is not an exact balance, or the target exceeds [`KNAPSACK_WIDTH`].
    pub(crate) fn knapsack(&self, value: impl Fn(Lit) -> TruthValue, work: &mut u64) -> Option<Vec<Lit>> {
        let mut forced = Vec::new();
        let target = match self.low {
            Some(low) if self.is_exact() => low,
            _ => return Some(forced),
        };
        let range = self.most - self.least;
        let goal = target - self.least;
        if goal < 0 || goal > range {
            return None;
        }
        // Choosing the terms to leave out instead of those to take may need a smaller table.
        let flip = goal > range - goal;
        let goal = if flip { range - goal } else { goal };
        if goal > KNAPSACK_WIDTH {
            return Some(forced);
        }
        let free: Vec<Term> =
            self.terms.iter().copied().filter(|t| value(t.lit) == TruthValue::Open).collect();
        let goal = goal as usize;
        let words = goal / 64 + 1;
        *work += (free.len() * words) as u64;
        // Row i contains the sums that the first i terms can make.
        let mut made = vec![0u64; words * (free.len() + 1)];
        made[0] = 1;
        for (i, term) in free.iter().enumerate() {
            let (done, rest) = made.split_at_mut(words * (i + 1));
            let row = &done[words * i..];
            rest[..words].copy_from_slice(row);
            or_shifted_up(&mut rest[..words], row, term.delta.abs());
        }
        if !has(&made[words * free.len()..], goal) {
            return None;
        }
        // From the other end: the sums from which the remaining terms can reach the goal.
        let mut wanted = vec![0u64; words];
        let mut shifted = vec![0u64; words];
        wanted[goal / 64] = 1 << (goal % 64);
        for (i, term) in free.iter().enumerate().rev() {
            let row = &made[words * i..words * (i + 1)];
            let without = row.iter().zip(&wanted).any(|(a, b)| a & b != 0);
            shifted.fill(0);
            or_shifted_down(&mut shifted, &wanted, term.delta.abs());
            let with = row.iter().zip(&shifted).any(|(a, b)| a & b != 0);
            if with != without {
                let taken = with != flip;
                forced.push(if taken == (term.delta > 0) { term.lit } else { !term.lit });
            }
            for (a, b) in wanted.iter_mut().zip(&shifted) {
                *a |= b;
            }
        }
        Some(forced)
    }

    /// Returns decided literals that suffice for a conclusion: that `forced` holds or, if it is
    /// `None`, that the sum violates a bound. `decided` returns the trail position at which a
    /// literal became true, if it did and may be used. The latest literals are left out first.
    pub(crate) fn explain(
        &self,
        side: ViolatedBound,
        forced: Option<Lit>,
        decided: impl Fn(Lit) -> Option<u32>,
        work: &mut u64,
    ) -> Vec<Lit> {
        let mut known: Vec<DecidedTerm> = Vec::new();
        let mut free: Vec<i128> = Vec::new();
        let mut fixed = self.base;
        for term in &self.terms {
            if forced == Some(!term.lit) {
                fixed += term.delta;
            } else if forced == Some(term.lit) {
                // The opposite of the forced literal adds nothing.
            } else if let Some(when) = decided(term.lit) {
                known.push(DecidedTerm { when, lit: term.lit, delta: term.delta, contribution: term.delta });
            } else if let Some(when) = decided(!term.lit) {
                known.push(DecidedTerm { when, lit: !term.lit, delta: term.delta, contribution: 0 });
            } else {
                free.push(term.delta);
            }
        }
        known.sort_unstable_by_key(|term| std::cmp::Reverse(term.when));
        *work += self.terms.len() as u64;
        fixed += known.iter().map(|term| term.contribution).sum::<i128>();
        let mut spare = match side {
            ViolatedBound::Low => {
                let most = fixed + free.iter().map(|d| d.max(&0)).sum::<i128>();
                self.low.expect("concluded from it") - 1 - most
            }
            ViolatedBound::High => {
                let least = fixed + free.iter().map(|d| d.min(&0)).sum::<i128>();
                least - self.high.expect("concluded from it") - 1
            }
            ViolatedBound::Exact => return self.explain_exact(known, &free, fixed),
        };
        debug_assert!(spare >= 0, "the conclusion does not follow");
        known.retain(|DecidedTerm { delta, contribution, .. }| {
            let loss = if side == ViolatedBound::Low {
                delta.max(&0) - contribution
            } else {
                contribution - delta.min(&0)
            };
            let needed = loss > spare;
            spare -= if needed { 0 } else { loss };
            needed
        });
        known.into_iter().map(|term| term.lit).collect()
    }

    fn explain_exact(&self, mut known: Vec<DecidedTerm>, free: &[i128], fixed: i128) -> Vec<Lit> {
        let target = self.low.expect("concluded from it");
        let lowest = self.base + self.terms.iter().map(|t| t.delta.min(0)).sum::<i128>();
        let width = (target - lowest.min(fixed)).max(0);
        if width > 8 * KNAPSACK_WIDTH {
            return known.into_iter().map(|term| term.lit).collect();
        }
        let mut least = fixed + free.iter().map(|d| d.min(&0)).sum::<i128>();
        let mut made = vec![0u64; width as usize / 64 + 1];
        made[0] = 1;
        for delta in free {
            let row = made.clone();
            or_shifted_up(&mut made, &row, delta.abs());
        }
        known.retain(|DecidedTerm { delta, contribution, .. }| {
            let freed = least - contribution + delta.min(&0);
            let mut more = made.clone();
            or_shifted_up(&mut more, &made, delta.abs());
            let needed = target >= freed && has(&more, (target - freed) as usize);
            if !needed {
                least = freed;
                made = more;
            }
            needed
        });
        known.into_iter().map(|term| term.lit).collect()
    }
}

fn has(bits: &[u64], index: usize) -> bool {
    bits.get(index / 64).is_some_and(|word| word >> (index % 64) & 1 == 1)
}

/// Performs `to |= row << by`; bits beyond the end of the row are lost.
fn or_shifted_up(to: &mut [u64], row: &[u64], by: i128) {
    if by >= to.len() as i128 * 64 {
        return;
    }
    let words = by as usize / 64;
    let bits = by as u32 % 64;
    let to = &mut to[words..];
    if bits == 0 {
        for (to, word) in to.iter_mut().zip(row) {
            *to |= word;
        }
        return;
    }
    to[0] |= row[0] << bits;
    for ((to, low), high) in to[1..].iter_mut().zip(row).zip(&row[1..]) {
        *to |= high << bits | low >> (64 - bits);
    }
}

/// Performs `to |= row >> by`.
fn or_shifted_down(to: &mut [u64], row: &[u64], by: i128) {
    if by >= to.len() as i128 * 64 {
        return;
    }
    let words = by as usize / 64;
    let bits = by as u32 % 64;
    let row = &row[words..];
    if bits == 0 {
        for (to, word) in to.iter_mut().zip(row) {
            *to |= word;
        }
        return;
    }
    to[row.len() - 1] |= row[row.len() - 1] >> bits;
    for ((to, low), high) in to.iter_mut().zip(row).zip(&row[1..]) {
        *to |= low >> bits | high << (64 - bits);
    }
}
