//! A SAT solver with conflict-driven clause learning. Its variables say "is A before B?", and its
//! constraints are clauses, sums of balances, and an acyclic order.
//!
//! Source: J. Marques-Silva and K. Sakallah, "GRASP" (1996), and M. Moskewicz et al., "Chaff"
//! (2001), for learning and watched literals; the first unique implication point ends each
//! analysis. A literal may stand for an edge in [`TopologicalOrder`], so a cycle is a conflict like
//! any other, explained by its edges. Every conclusion follows from the claims alone, so an empty
//! clause proves that there is no order.

use std::ops::Not;

use crate::sim::serializability::order::{Tag, TopologicalOrder};
use crate::sim::serializability::sum::{Sum, ViolatedBound};

/// A variable or its negation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub(crate) struct Lit(u32);

impl Lit {
    pub(crate) fn new(variable: usize) -> Lit {
        Lit((variable as u32) << 1)
    }

    fn var(self) -> usize {
        (self.0 >> 1) as usize
    }

    fn is_positive(self) -> bool {
        self.0 & 1 == 0
    }

    fn index(self) -> usize {
        self.0 as usize
    }
}

impl Not for Lit {
    type Output = Lit;

    fn not(self) -> Lit {
        Lit(self.0 ^ 1)
    }
}

/// The value of a literal. `Open` means unassigned, and has nothing to do with open transfers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TruthValue {
    Open,
    True,
    False,
}

#[derive(Clone, Copy, Debug)]
enum AssignmentReason {
    Decision,
    Clause(u32),
    Sum(u32, ViolatedBound),
}

/// The problem has no solution.
#[derive(Debug)]
pub(crate) struct Contradiction;

pub(crate) struct Solver {
    pub order: TopologicalOrder,
    /// The meaning of each variable for the order: true adds an edge from the first node to the
    /// second, and false adds the reverse edge.
    edges: Vec<Option<(u32, u32)>>,
    value: Vec<TruthValue>,
    level: Vec<u32>,
    position: Vec<u32>,
    reason: Vec<AssignmentReason>,
    trail: Vec<Lit>,
    /// The position in the trail at which each decision level begins.
    levels: Vec<usize>,
    /// The length of the trail's prefix that is already counted in sums and in the order.
    done: usize,
    clauses: Vec<Vec<Lit>>,
    watches: Vec<Vec<u32>>,
    sums: Vec<Sum>,
    /// The occurrences of a variable in sums: (sum, term).
    terms_of: Vec<Vec<(u32, u32)>>,
    /// For each variable, the sums that it activates.
    guards_of: Vec<Vec<u32>>,
    dirty: Vec<u32>,
    dirty_exact: Vec<u32>,
    is_dirty: Vec<bool>,
    is_dirty_exact: Vec<bool>,
    seen: Vec<bool>,
    /// For each sum, a score of how often it took part in conflicts. Recent conflicts weigh more.
    pub blame: Vec<u64>,
    weight: u64,
    /// For each sum, whether the learnt clauses depend on it.
    used: Vec<bool>,
    /// For each variable, whether the learnt clauses depend on its assignment at level 0.
    granted: Vec<bool>,
    pub conflicts: u64,
    /// Elementary steps so far, which the caller compares with its budget.
    pub work: u64,
    contradictory: bool,
}

impl Solver {
    pub(crate) fn new(order: TopologicalOrder) -> Solver {
        Solver {
            order,
            edges: Vec::new(),
            value: Vec::new(),
            level: Vec::new(),
            position: Vec::new(),
            reason: Vec::new(),
            trail: Vec::new(),
            levels: Vec::new(),
            done: 0,
            clauses: Vec::new(),
            watches: Vec::new(),
            sums: Vec::new(),
            terms_of: Vec::new(),
            guards_of: Vec::new(),
            dirty: Vec::new(),
            dirty_exact: Vec::new(),
            is_dirty: Vec::new(),
            is_dirty_exact: Vec::new(),
            seen: Vec::new(),
            blame: Vec::new(),
            weight: 1 << 10,
            used: Vec::new(),
            granted: Vec::new(),
            conflicts: 0,
            work: 0,
            contradictory: false,
        }
    }

    /// Adds a variable; `edge` is its meaning for the order.
    pub(crate) fn new_variable(&mut self, edge: Option<(u32, u32)>) -> Lit {
        let lit = Lit::new(self.value.len());
        self.edges.push(edge);
        self.value.push(TruthValue::Open);
        self.level.push(0);
        self.position.push(0);
        self.reason.push(AssignmentReason::Decision);
        self.watches.push(Vec::new());
        self.watches.push(Vec::new());
        self.terms_of.push(Vec::new());
        self.guards_of.push(Vec::new());
        self.seen.push(false);
        self.granted.push(false);
        lit
    }

    /// Adds a clause of at least two literals. Call it only before the search begins.
    pub(crate) fn add_clause(&mut self, clause: Vec<Lit>) {
        self.attach(clause);
    }

    /// Adds a sum and returns its index. Call it only before the search begins.
    pub(crate) fn add_sum(&mut self, sum: Sum) -> usize {
        let number = self.sums.len() as u32;
        for (i, term) in sum.terms.iter().enumerate() {
            self.terms_of[term.lit.var()].push((number, i as u32));
        }
        if let Some(active) = sum.active {
            self.guards_of[active.var()].push(number);
        }
        self.is_dirty.push(false);
        self.is_dirty_exact.push(false);
        self.blame.push(0);
        self.used.push(false);
        self.sums.push(sum);
        self.touch(number);
        number as usize
    }

    pub(crate) fn sum(&self, number: usize) -> &Sum {
        &self.sums[number]
    }

    pub(crate) fn value(&self, lit: Lit) -> TruthValue {
        match (self.value[lit.var()], lit.is_positive()) {
            (TruthValue::Open, _) => TruthValue::Open,
            (TruthValue::True, true) | (TruthValue::False, false) => TruthValue::True,
            _ => TruthValue::False,
        }
    }

    /// The edge that `lit` stands for.
    pub(crate) fn edge(&self, lit: Lit) -> Option<(u32, u32)> {
        self.edges[lit.var()].map(|(a, b)| if lit.is_positive() { (a, b) } else { (b, a) })
    }

    /// Makes `lit`, whose variable has no value yet, true as a new decision.
    pub(crate) fn decide(&mut self, lit: Lit) {
        debug_assert!(self.value(lit) == TruthValue::Open);
        self.levels.push(self.trail.len());
        self.assign(lit, AssignmentReason::Decision);
    }

    /// Propagates until nothing more follows, learning from every conflict on the way. Returns
    /// whether there was a conflict.
    pub(crate) fn propagate_and_learn(&mut self) -> Result<bool, Contradiction> {
        let before = self.conflicts;
        if self.contradictory {
            return Err(Contradiction);
        }
        while let Some(conflict) = self.propagate() {
            self.conflicts += 1;
            self.age_blame();
            self.learn(conflict);
            if self.contradictory {
                return Err(Contradiction);
            }
        }
        Ok(self.conflicts > before)
    }

    pub(crate) fn restart(&mut self) {
        self.back_to(0);
    }

    /// Increases the weight of the next conflict, which has the same effect as letting earlier ones
    /// fade.
    fn age_blame(&mut self) {
        self.weight += self.weight / 32;
        if self.weight > 1 << 50 {
            self.weight >>= 40;
            for score in &mut self.blame {
                *score >>= 40;
            }
        }
    }

    /// Returns, for each sum, whether the proof of the contradiction needs it. Call it only after a
    /// contradiction.
    pub(crate) fn used(&mut self) -> &[bool] {
        for index in (0..self.trail.len()).rev() {
            let lit = self.trail[index];
            if self.granted[lit.var()] {
                for before in self.antecedents(lit) {
                    self.granted[before.var()] = true;
                }
            }
        }
        &self.used
    }

    // ---- Conclusions ---------------------------------------------------------------------------

    fn assign(&mut self, lit: Lit, reason: AssignmentReason) {
        let var = lit.var();
        self.value[var] = if lit.is_positive() { TruthValue::True } else { TruthValue::False };
        self.level[var] = self.levels.len() as u32;
        self.position[var] = self.trail.len() as u32;
        self.reason[var] = reason;
        self.trail.push(lit);
    }

    /// Queues a sum to be checked again.
    fn touch(&mut self, number: u32) {
        let index = number as usize;
        if !std::mem::replace(&mut self.is_dirty[index], true) {
            self.dirty.push(number);
        }
        if self.sums[index].is_exact() && !std::mem::replace(&mut self.is_dirty_exact[index], true) {
            self.dirty_exact.push(number);
        }
    }

    /// Propagates all assignments. Returns a violated clause, as a set of false literals, if there
    /// is one.
    fn propagate(&mut self) -> Option<Vec<Lit>> {
        loop {
            while self.done < self.trail.len() {
                let lit = self.trail[self.done];
                if let Some(conflict) = self.propagate_literal(lit) {
                    return Some(conflict);
                }
            }
            if let Some(number) = self.dirty.pop() {
                self.is_dirty[number as usize] = false;
                if let Some(conflict) = self.check_bounds(number) {
                    self.touch(number);
                    return Some(conflict);
                }
            } else {
                let number = self.dirty_exact.pop()?;
                self.is_dirty_exact[number as usize] = false;
                if let Some(conflict) = self.check_exact(number) {
                    self.touch(number);
                    return Some(conflict);
                }
            }
        }
    }

    /// Counts a literal in all sums, adds its edge to the order, and examines the clauses that
    /// watch its negation.
    fn propagate_literal(&mut self, lit: Lit) -> Option<Vec<Lit>> {
        self.done += 1;
        self.work += 1;
        let var = lit.var();
        for i in 0..self.terms_of[var].len() {
            let (number, term) = self.terms_of[var][i];
            let sum = &mut self.sums[number as usize];
            let holds = sum.terms[term as usize].lit == lit;
            sum.decide(term as usize, holds, 1);
            self.touch(number);
        }
        for i in 0..self.guards_of[var].len() {
            self.touch(self.guards_of[var][i]);
        }
        if let Some((from, to)) = self.edge(lit) {
            let tag = lit.index() as Tag;
            if let Err(cycle) = self.order.add(from, to, tag, &mut self.work) {
                // The edge was not added, so backtracking must not remove it.
                self.done -= 1;
                self.uncount(lit);
                return Some(cycle.into_iter().chain([tag]).map(|t| !Lit(t)).collect());
            }
        }
        self.follow_clauses(lit)
    }

    fn uncount(&mut self, lit: Lit) {
        for i in 0..self.terms_of[lit.var()].len() {
            let (number, term) = self.terms_of[lit.var()][i];
            let sum = &mut self.sums[number as usize];
            let holds = sum.terms[term as usize].lit == lit;
            sum.decide(term as usize, holds, -1);
        }
    }

    fn follow_clauses(&mut self, lit: Lit) -> Option<Vec<Lit>> {
        let falsified = !lit;
        let mut watching = std::mem::take(&mut self.watches[falsified.index()]);
        let mut conflict = None;
        let mut kept = 0;
        for i in 0..watching.len() {
            let number = watching[i];
            watching[kept] = number;
            kept += 1;
            if conflict.is_some() {
                continue;
            }
            self.work += 1;
            let mut clause = std::mem::take(&mut self.clauses[number as usize]);
            if clause[0] == falsified {
                clause.swap(0, 1);
            }
            match self.value(clause[0]) {
                TruthValue::True => {}
                first => match (2..clause.len()).find(|k| self.value(clause[*k]) != TruthValue::False) {
                    Some(k) => {
                        clause.swap(1, k);
                        self.watches[clause[1].index()].push(number);
                        kept -= 1;
                    }
                    None if first == TruthValue::Open => {
                        self.assign(clause[0], AssignmentReason::Clause(number))
                    }
                    None => conflict = Some(clause.clone()),
                },
            }
            self.clauses[number as usize] = clause;
        }
        watching.truncate(kept);
        self.watches[falsified.index()] = watching;
        conflict
    }

    fn check_bounds(&mut self, number: u32) -> Option<Vec<Lit>> {
        let sum = &self.sums[number as usize];
        let active = sum.active.map_or(TruthValue::True, |a| self.value(a));
        if active == TruthValue::False {
            return None;
        }
        if let Some(side) = sum.broken() {
            return match sum.active {
                Some(a) if active == TruthValue::Open => {
                    self.assign(!a, AssignmentReason::Sum(number, side));
                    None
                }
                _ => Some(self.explain_sum(number, side, None)),
            };
        }
        if active == TruthValue::Open || !sum.is_tight() {
            return None;
        }
        self.work += sum.terms.len() as u64;
        for i in 0..self.sums[number as usize].terms.len() {
            let sum = &self.sums[number as usize];
            let term = sum.terms[i];
            if self.value(term.lit) == TruthValue::Open
                && let Some((lit, side)) = sum.forced(term)
            {
                self.assign(lit, AssignmentReason::Sum(number, side));
            }
        }
        None
    }

    fn check_exact(&mut self, number: u32) -> Option<Vec<Lit>> {
        let mut work = 0;
        let forced = self.sums[number as usize].knapsack(|l| self.value(l), &mut work);
        self.work += work;
        match forced {
            None => Some(self.explain_sum(number, ViolatedBound::Exact, None)),
            Some(forced) => {
                for lit in forced {
                    self.assign(lit, AssignmentReason::Sum(number, ViolatedBound::Exact));
                }
                None
            }
        }
    }

    /// Returns the clause that justifies a conclusion of a sum, without the concluded literal. All
    /// its literals are false.
    fn explain_sum(&mut self, number: u32, side: ViolatedBound, concluded: Option<Lit>) -> Vec<Lit> {
        self.blame[number as usize] += self.weight;
        self.used[number as usize] = true;
        let sum = &self.sums[number as usize];
        let before = concluded.map_or(u32::MAX, |l| self.position[l.var()]);
        let is_guard = concluded.is_some_and(|l| Some(!l) == sum.active);
        let decided = |lit: Lit| {
            let when = self.position[lit.var()];
            // A literal that is not counted yet cannot have contributed.
            (self.value(lit) == TruthValue::True && when < before && (when as usize) < self.done)
                .then_some(when)
        };
        let mut work = 0;
        let forced = if is_guard { None } else { concluded };
        let mut lits = sum.explain(side, forced, decided, &mut work);
        if !is_guard {
            lits.extend(sum.active);
        }
        self.work += work;
        lits.into_iter().map(|l| !l).collect()
    }

    // ---- Learning ------------------------------------------------------------------------------

    fn learn(&mut self, conflict: Vec<Lit>) {
        let top = conflict.iter().map(|l| self.level[l.var()]).max().unwrap_or(0);
        if top == 0 {
            self.contradictory = true;
            for lit in &conflict {
                self.granted[lit.var()] = true;
            }
            return;
        }
        self.back_to(top);
        let mut learnt = Vec::new();
        let mut marked = Vec::new();
        let mut open = 0;
        let mut index = self.trail.len();
        let mut next = conflict;
        let asserting = loop {
            for lit in next {
                let var = lit.var();
                if self.level[var] == 0 {
                    self.granted[var] = true;
                }
                if self.level[var] == 0 || self.seen[var] {
                    continue;
                }
                self.seen[var] = true;
                marked.push(var);
                if self.level[var] == top {
                    open += 1;
                } else {
                    learnt.push(lit);
                }
            }
            let lit = loop {
                index -= 1;
                if self.seen[self.trail[index].var()] {
                    break self.trail[index];
                }
            };
            open -= 1;
            if open == 0 {
                break !lit;
            }
            next = self.antecedents(lit);
        };
        let mut learnt = self.without_redundant(&learnt);
        for var in marked {
            self.seen[var] = false;
        }
        learnt.sort_unstable_by_key(|l| std::cmp::Reverse((self.level[l.var()], *l)));
        self.back_to(learnt.first().map_or(0, |l| self.level[l.var()]));
        learnt.insert(0, asserting);
        self.work += learnt.len() as u64;
        let reason = if learnt.len() > 1 {
            AssignmentReason::Clause(self.attach(learnt))
        } else {
            AssignmentReason::Decision
        };
        self.assign(asserting, reason);
    }

    /// Removes literals that follow from other literals of the clause, all of which are `seen`.
    fn without_redundant(&mut self, learnt: &[Lit]) -> Vec<Lit> {
        let redundant = |lit: &Lit| match self.reason[lit.var()] {
            AssignmentReason::Clause(number) => self.clauses[number as usize]
                .iter()
                .all(|l| *l == !*lit || self.seen[l.var()] || self.level[l.var()] == 0),
            _ => false,
        };
        let mut granted = Vec::new();
        let mut needed = Vec::new();
        for lit in learnt {
            if !redundant(lit) {
                needed.push(*lit);
            } else if let AssignmentReason::Clause(number) = self.reason[lit.var()] {
                granted.extend(self.clauses[number as usize].iter().map(|l| l.var()));
            }
        }
        for var in granted {
            self.granted[var] |= self.level[var] == 0;
        }
        needed
    }

    /// Returns the false literals of the clause that made `lit` true.
    fn antecedents(&mut self, lit: Lit) -> Vec<Lit> {
        match self.reason[lit.var()] {
            AssignmentReason::Decision => Vec::new(),
            AssignmentReason::Clause(number) => {
                self.clauses[number as usize].iter().copied().filter(|l| *l != lit).collect()
            }
            AssignmentReason::Sum(number, side) => self.explain_sum(number, side, Some(lit)),
        }
    }

    /// Adds a clause, which watches its first two literals.
    fn attach(&mut self, clause: Vec<Lit>) -> u32 {
        let number = self.clauses.len() as u32;
        self.watches[clause[0].index()].push(number);
        self.watches[clause[1].index()].push(number);
        self.clauses.push(clause);
        number
    }

    /// Undoes every decision level above `level`.
    fn back_to(&mut self, level: u32) {
        let Some(&keep) = self.levels.get(level as usize) else { return };
        while self.trail.len() > keep {
            let lit = self.trail.pop().expect("longer than what is kept");
            if self.done > self.trail.len() {
                self.done -= 1;
                self.uncount(lit);
                if let Some((from, to)) = self.edge(lit) {
                    self.order.remove(from, to);
                }
            }
            self.value[lit.var()] = TruthValue::Open;
        }
        self.levels.truncate(level as usize);
    }
}
