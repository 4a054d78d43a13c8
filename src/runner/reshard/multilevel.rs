//! Multilevel graph partitioning: divides the vertices of a graph into parts of limited size and
//! load, so that few edges run between parts.
//!
//! Moving one vertex at a time gets stuck, because a group gains only when all of it moves. So the
//! graph is first *coarsened*: neighbours merge into one vertex, level by level. The smallest graph
//! is divided greedily. On the way back, each level is *refined* by moving its vertices, which
//! stand for ever smaller groups.
//!
//! Each part has an *anchor*, a vertex that never moves. Every vertex has a light edge to the
//! anchor of its present part, so a vertex stays where it is unless its move gains something.
//!
//! Sources: G. Karypis and V. Kumar, "A Fast and High Quality Multilevel Scheme for Partitioning
//! Irregular Graphs" (1998), and C. Fiduccia and R. Mattheyses, "A Linear-Time Heuristic for
//! Improving Network Partitions" (1982).

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::{Add, Sub};

use super::traffic::{SLIGHT_LOAD, TRANSFER_COST};

/// The searches. Each yields one division.
const ATTEMPTS: [Attempt; 7] = [
    Attempt { load_percent: Some(105), start: Start::Present },
    Attempt { load_percent: Some(105), start: Start::Groups { per_part: 1 } },
    Attempt { load_percent: Some(105), start: Start::Groups { per_part: 16 } },
    // An even load may cut through a busy group, which can cost more than it gains.
    Attempt { load_percent: Some(150), start: Start::Groups { per_part: 1 } },
    Attempt { load_percent: Some(200), start: Start::Groups { per_part: 1 } },
    Attempt { load_percent: None, start: Start::Present },
    Attempt { load_percent: None, start: Start::Groups { per_part: 1 } },
];
/// A pass of refinement ends after this many moves that have found nothing better.
const FRUITLESS_MOVES: usize = 200;
const MAX_PASSES: usize = 4;

struct Attempt {
    /// The highest load of a part, in percent of the average.
    load_percent: Option<u64>,
    start: Start,
}

enum Start {
    /// Refine the present division.
    Present,
    /// Merge vertices into groups, of which at least so many fit into a part. Heavy groups keep
    /// closed communities whole, and light ones leave more choice in a tangled graph.
    Groups { per_part: u64 },
}

/// The weight of a vertex, a group or a part.
#[derive(Clone, Copy, Default)]
struct Weight {
    members: u64,
    /// The number of ends of edges at these members.
    load: u64,
}

#[derive(Clone, Copy)]
enum Measure {
    Members,
    Load,
}

impl Weight {
    fn get(self, measure: Measure) -> u64 {
        match measure {
            Measure::Members => self.members,
            Measure::Load => self.load,
        }
    }

    fn is_within(self, limit: Weight) -> bool {
        self.members <= limit.members && self.load <= limit.load
    }
}

impl Add for Weight {
    type Output = Weight;

    fn add(self, other: Weight) -> Weight {
        Weight { members: self.members + other.members, load: self.load + other.load }
    }
}

impl Sub for Weight {
    type Output = Weight;

    fn sub(self, other: Weight) -> Weight {
        Weight { members: self.members - other.members, load: self.load - other.load }
    }
}

/// The permitted sizes of parts. Members without edges are not in the graph, and can fill up any
/// part that is too small.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub least: u64,
    pub most: u64,
    /// The number of members, with and without edges.
    pub total: u64,
}

#[derive(Clone, Copy)]
struct Limits {
    sizes: Sizes,
    /// The highest load of a part. A division may miss this limit, but not the sizes.
    load: u64,
}

impl Limits {
    fn heaviest(self) -> Weight {
        Weight { members: self.sizes.most, load: self.load }
    }

    /// Measures how far parts with these weights are from the limits. Both values are 0 if they
    /// keep them.
    fn excess(self, weights: &[Weight]) -> Weight {
        let mut excess = Weight::default();
        let mut filled = 0;
        for weight in weights {
            excess.members += weight.members.saturating_sub(self.sizes.most);
            excess.load += weight.load.saturating_sub(self.load);
            filled += weight.members.max(self.sizes.least);
        }
        excess.members += filled.saturating_sub(self.sizes.total);
        excess
    }
}

/// Returns divisions with permitted sizes, from those with an even load to those with the fewest
/// cut edges. Each has the new part of every vertex. Returns `None` if `is_interrupted` has
/// returned true.
///
/// `homes` has the present parts. `exit_costs` has, for each part, the number of moves that a
/// vertex causes by leaving it.
pub(super) fn partitions(
    exit_costs: &[i64],
    homes: &[usize],
    edges: &[(usize, usize)],
    sizes: Sizes,
    is_interrupted: &dyn Fn() -> bool,
) -> Option<Vec<Vec<usize>>> {
    let parts = exit_costs.len();
    let graph = Graph::new(exit_costs, homes, edges);
    let total_load = 2 * edges.len() as u64;
    // No vertex can be split, and a slight load need not be.
    let lowest_limit = graph.weights.iter().map(|weight| weight.load).fold(2 * SLIGHT_LOAD, u64::max);

    let mut found = Vec::new();
    for Attempt { load_percent, start } in ATTEMPTS {
        let load = load_percent.map_or(total_load, |percent| total_load * percent / 100 / parts as u64);
        let limits = Limits { sizes, load: load.max(lowest_limit) };
        let mut division = match start {
            Start::Present => {
                let present = (0..parts).chain(homes.iter().copied()).collect();
                Division::new(&graph, limits, present).refined(is_interrupted)?
            }
            Start::Groups { per_part } => {
                let heaviest = Weight { members: sizes.most / per_part, load: limits.load / per_part };
                divide(&graph, limits, heaviest, is_interrupted)?
            }
        };
        if division.excess().members == 0 {
            found.push(division.part_of.split_off(parts));
        }
    }
    Some(found)
}

fn divide<'a>(
    graph: &'a Graph,
    limits: Limits,
    max_weight: Weight,
    is_interrupted: &dyn Fn() -> bool,
) -> Option<Division<'a>> {
    let (group_of, weights) = graph.groups(max_weight);
    let part_of = if weights.len() == graph.len() || is_interrupted() {
        graph.divide_greedily(limits)
    } else {
        let coarse = graph.merged(&group_of, weights);
        let division = divide(&coarse, limits, max_weight, is_interrupted)?;
        group_of.iter().map(|group| division.part_of[*group]).collect()
    };
    Division::new(graph, limits, part_of).refined(is_interrupted)
}

/// An undirected graph. Its first `parts` vertices are the anchors, which list no edges themselves.
struct Graph {
    parts: usize,
    weights: Vec<Weight>,
    /// The neighbours of each vertex, with the weights of the edges.
    edges: Vec<Vec<(usize, i64)>>,
}

impl Graph {
    fn new(exit_costs: &[i64], homes: &[usize], pairs: &[(usize, usize)]) -> Graph {
        let parts = exit_costs.len();
        let mut edges = vec![Vec::new(); parts];
        edges.extend(homes.iter().map(|home| vec![(*home, exit_costs[*home])]));
        let mut weights = vec![Weight::default(); parts];
        weights.resize(edges.len(), Weight { members: 1, load: 0 });

        for &(one, other) in pairs {
            for (from, to) in [(one, other), (other, one)] {
                edges[parts + from].push((parts + to, TRANSFER_COST as i64));
                weights[parts + from].load += 1;
            }
        }
        Graph::with_joined_edges(parts, weights, edges)
    }

    /// Creates a graph in which all edges between the same vertices have become one.
    fn with_joined_edges(parts: usize, weights: Vec<Weight>, mut edges: Vec<Vec<(usize, i64)>>) -> Graph {
        let mut sums = vec![0; weights.len()];
        for list in &mut edges {
            for &(other, weight) in list.iter() {
                sums[other] += weight;
            }
            list.retain_mut(|(other, weight)| {
                *weight = std::mem::take(&mut sums[*other]);
                *weight > 0
            });
        }
        Graph { parts, weights, edges }
    }

    fn len(&self) -> usize {
        self.weights.len()
    }

    /// Lets each vertex that is still alone join the neighbour with the heaviest edge for its
    /// weight. Returns the group of each vertex, and the weight of each group.
    fn groups(&self, max_weight: Weight) -> (Vec<usize>, Vec<Weight>) {
        let mut group_of: Vec<Option<usize>> = (0..self.parts).map(Some).collect();
        group_of.resize(self.len(), None);
        let mut weights = vec![Weight::default(); self.parts];
        // Vertices with few neighbours have the least choice, so they choose first.
        let mut order = Vec::from_iter(self.parts..self.len());
        order.sort_unstable_by_key(|vertex| self.edges[*vertex].len());
        for vertex in order {
            if group_of[vertex].is_some() {
                continue;
            }
            let mut partner = vertex;
            let mut best_rating = 0.0;
            for &(other, edge) in &self.edges[vertex] {
                let weight = group_of[other].map_or(self.weights[other], |group| weights[group]);
                let rating = edge as f64 / weight.members as f64;
                if other >= self.parts
                    && rating > best_rating
                    && (weight + self.weights[vertex]).is_within(max_weight)
                {
                    partner = other;
                    best_rating = rating;
                }
            }
            let group = *group_of[partner].get_or_insert_with(|| {
                weights.push(self.weights[partner]);
                weights.len() - 1
            });
            if group_of[vertex].replace(group).is_none() {
                weights[group] = weights[group] + self.weights[vertex];
            }
        }
        (group_of.into_iter().flatten().collect(), weights)
    }

    /// Returns the graph with one vertex for each group.
    fn merged(&self, group_of: &[usize], weights: Vec<Weight>) -> Graph {
        let mut edges = vec![Vec::new(); weights.len()];
        for (list, &group) in self.edges.iter().zip(group_of) {
            for &(other, weight) in list {
                if group_of[other] != group {
                    edges[group].push((group_of[other], weight));
                }
            }
        }
        Graph::with_joined_edges(self.parts, weights, edges)
    }

    /// Places the vertices from the heaviest on, each where it fits and has the most edges.
    fn divide_greedily(&self, limits: Limits) -> Vec<usize> {
        // A number that is no part means that the vertex has no place yet.
        let mut part_of = Vec::from_iter(0..self.len());
        let mut weights = vec![Weight::default(); self.parts];
        let mut order = Vec::from_iter(self.parts..self.len());
        order.sort_unstable_by_key(|vertex| Reverse(self.weights[*vertex].load));

        for vertex in order {
            let ties = self.ties(vertex, &part_of);
            let rank = |&part: &usize| {
                let Weight { members, load } = weights[part] + self.weights[vertex];
                (
                    members.saturating_sub(limits.sizes.most),
                    load.saturating_sub(limits.load),
                    -ties[part],
                    load,
                )
            };
            let best = (0..self.parts).min_by_key(rank).expect("there are parts");
            part_of[vertex] = best;
            weights[best] = weights[best] + self.weights[vertex];
        }
        part_of
    }

    /// Returns the weight of the edges from `vertex` to each part.
    fn ties(&self, vertex: usize, part_of: &[usize]) -> Vec<i64> {
        let mut ties = vec![0; self.parts];
        for &(other, weight) in &self.edges[vertex] {
            if part_of[other] < self.parts {
                ties[part_of[other]] += weight;
            }
        }
        ties
    }
}

/// A division of a graph into parts.
struct Division<'a> {
    graph: &'a Graph,
    limits: Limits,
    part_of: Vec<usize>,
    /// The weight of each part.
    weights: Vec<Weight>,
    /// The weight of the edges between parts.
    cut: i64,
}

impl<'a> Division<'a> {
    fn new(graph: &'a Graph, limits: Limits, part_of: Vec<usize>) -> Division<'a> {
        let mut weights = vec![Weight::default(); graph.parts];
        let mut cut = 0;
        for (vertex, &part) in part_of.iter().enumerate() {
            weights[part] = weights[part] + graph.weights[vertex];
            for &(other, weight) in &graph.edges[vertex] {
                if other < vertex && part_of[other] != part {
                    cut += weight;
                }
            }
        }
        Division { graph, limits, part_of, weights, cut }
    }

    fn excess(&self) -> Weight {
        self.limits.excess(&self.weights)
    }

    fn cost(&self) -> (u64, u64, i64) {
        let excess = self.excess();
        (excess.members, excess.load, self.cut)
    }

    /// Returns the measure in which a part is too heavy, if there is one.
    fn exceeded_measure(&self) -> Option<Measure> {
        match self.excess() {
            Weight { members: 0, load: 0 } => None,
            Weight { members: 0, .. } => Some(Measure::Load),
            _ => Some(Measure::Members),
        }
    }

    fn refined(mut self, is_interrupted: &dyn Fn() -> bool) -> Option<Division<'a>> {
        for _ in 0..MAX_PASSES {
            if is_interrupted() {
                return None;
            }
            let before = self.cost();
            self.run_pass();
            if self.cost() == before {
                break;
            }
        }
        Some(self)
    }

    /// Moves each vertex at most once, always the one with the highest gain, even if that is a
    /// loss. Then it returns to the best division that it has passed. If a move makes a part too
    /// heavy, the next ones unload it, so full parts can exchange vertices.
    fn run_pass(&mut self) {
        let graph = self.graph;
        // An upper bound for the gain of each vertex that may still move. An entry of a queue with
        // another value is outdated.
        let mut bounds = vec![None; graph.len()];
        let mut queues = vec![BinaryHeap::new(); graph.parts];
        for (vertex, bound) in bounds.iter_mut().enumerate().skip(graph.parts) {
            if let Some((gain, _)) = self.best_move(vertex, None) {
                *bound = Some(gain);
                queues[self.part_of[vertex]].push((gain, vertex));
            }
        }
        let mut best = self.cost();
        let mut moves_since_best = Vec::new();
        while moves_since_best.len() < FRUITLESS_MOVES {
            let exceeded = self.exceeded_measure();
            let from = match exceeded {
                Some(measure) => (0..graph.parts).max_by_key(|part| self.weights[*part].get(measure)),
                None => (0..graph.parts).max_by_key(|part| queues[*part].peek().copied()),
            };
            let from = from.expect("there are parts");
            let Some((bound, vertex)) = queues[from].pop() else { break };
            if bounds[vertex].take_if(|latest| *latest == bound).is_none() {
                continue;
            }
            let Some((gain, to)) = self.best_move(vertex, exceeded) else { continue };
            if gain < bound {
                bounds[vertex] = Some(gain);
                queues[from].push((gain, vertex));
                continue;
            }
            self.put(vertex, to);
            self.cut -= gain;
            moves_since_best.push((vertex, from));
            if self.cost() < best {
                best = self.cost();
                moves_since_best.clear();
            }
            for &(other, weight) in &graph.edges[vertex] {
                if let Some(bound) = bounds[other].as_mut().filter(|_| self.part_of[other] != to) {
                    *bound += 2 * weight;
                    queues[self.part_of[other]].push((*bound, other));
                }
            }
        }
        for (vertex, from) in moves_since_best {
            self.put(vertex, from);
        }
        self.cut = best.2;
    }

    /// Returns the highest gain of moving `vertex`, and the part that gives it. If a measure is
    /// `exceeded`, the move must leave its target lighter than its source was, and within the
    /// limit.
    fn best_move(&self, vertex: usize, exceeded: Option<Measure>) -> Option<(i64, usize)> {
        let from = self.part_of[vertex];
        let ties = self.graph.ties(vertex, &self.part_of);
        let fits = |to: usize| {
            exceeded.is_none_or(|measure| {
                let after = (self.weights[to] + self.graph.weights[vertex]).get(measure);
                after < self.weights[from].get(measure) && after <= self.limits.heaviest().get(measure)
            })
        };

        let mut best = None;
        for (to, tie) in ties.iter().enumerate() {
            let gain = tie - ties[from];
            if to != from && best.is_none_or(|(highest, _)| gain > highest) && fits(to) {
                best = Some((gain, to));
            }
        }
        best
    }

    fn put(&mut self, vertex: usize, to: usize) {
        let from = std::mem::replace(&mut self.part_of[vertex], to);
        self.weights[from] = self.weights[from] - self.graph.weights[vertex];
        self.weights[to] = self.weights[to] + self.graph.weights[vertex];
    }
}
