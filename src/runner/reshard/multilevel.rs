//! Multilevel graph partitioning: divides the vertices of a graph into parts of limited size, so
//! that few edges run between parts.
//!
//! Moving one vertex at a time gets stuck, because a group gains only when all of it moves. So the
//! graph is first *coarsened*: neighbours merge into one vertex, level by level. The smallest graph
//! is divided greedily. On the way back, each level is *refined* by moving its vertices, which
//! stand for ever smaller groups.
//!
//! Each part has an *anchor*, a vertex that never moves. Every vertex has a light edge to the
//! anchor of its present part. All these edges together weigh less than one real edge, so of equal
//! cuts, the one with fewer moves wins.
//!
//! Sources: G. Karypis and V. Kumar, "A Fast and High Quality Multilevel Scheme for Partitioning
//! Irregular Graphs" (1998), and C. Fiduccia and R. Mattheyses, "A Linear-Time Heuristic for
//! Improving Network Partitions" (1982).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// One attempt is made for each of these. A merged vertex weighs at most that fraction of a part.
/// Heavy vertices keep closed groups whole, and light ones leave more choice in a tangled graph.
const FRACTIONS: [u64; 2] = [1, 16];
/// A pass of refinement ends after this many moves that have found nothing better.
const FRUITLESS_MOVES: usize = 200;
const MAX_PASSES: usize = 4;

/// The permitted sizes of parts. Members without edges are not in the graph, and can fill up any
/// part that is too small.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub least: u64,
    pub most: u64,
    /// The number of members, with and without edges.
    pub total: u64,
}

impl Sizes {
    /// Returns 0 if parts with these weights can have permitted sizes, and otherwise a measure of
    /// how far they are from that.
    fn excess(self, weights: &[u64]) -> u64 {
        let mut above = 0;
        let mut filled = 0;
        for &weight in weights {
            above += weight.saturating_sub(self.most);
            filled += weight.max(self.least);
        }
        above + filled.saturating_sub(self.total)
    }
}

/// Returns the new part of each vertex, or `None` if `is_interrupted` has returned true. `homes`
/// has the present parts, whose sizes must be permitted. The result never cuts more edges.
///
/// `exit_costs` has, for each part, the number of moves that a vertex causes by leaving it.
pub(super) fn partition(
    exit_costs: &[i64],
    homes: &[usize],
    edges: &[(usize, usize)],
    sizes: Sizes,
    is_interrupted: &dyn Fn() -> bool,
) -> Option<Vec<usize>> {
    let parts = exit_costs.len();
    let graph = Graph::new(exit_costs, homes, edges);
    let present = (0..parts).chain(homes.iter().copied()).collect();
    let mut best = Division::new(&graph, sizes, present);
    best.refine(is_interrupted)?;
    for fraction in FRACTIONS {
        let division = divide(&graph, sizes, sizes.most / fraction, is_interrupted)?;
        if division.cost() < best.cost() {
            best = division;
        }
    }
    Some(best.part_of.split_off(parts))
}

fn divide<'a>(
    graph: &'a Graph,
    sizes: Sizes,
    max_weight: u64,
    is_interrupted: &dyn Fn() -> bool,
) -> Option<Division<'a>> {
    let (group_of, weights) = graph.groups(max_weight);
    let part_of = if weights.len() == graph.len() || is_interrupted() {
        graph.divide_greedily(sizes)
    } else {
        let coarse = graph.merged(&group_of, weights);
        let division = divide(&coarse, sizes, max_weight, is_interrupted)?;
        group_of.iter().map(|group| division.part_of[*group]).collect()
    };
    let mut division = Division::new(graph, sizes, part_of);
    division.refine(is_interrupted)?;
    Some(division)
}

/// An undirected graph. Its first `parts` vertices are the anchors, which list no edges themselves.
struct Graph {
    parts: usize,
    weights: Vec<u64>,
    /// The neighbours of each vertex, with the weights of the edges.
    edges: Vec<Vec<(usize, i64)>>,
}

impl Graph {
    fn new(exit_costs: &[i64], homes: &[usize], pairs: &[(usize, usize)]) -> Graph {
        let parts = exit_costs.len();
        let mut edges = vec![Vec::new(); parts];
        edges.extend(homes.iter().map(|home| vec![(*home, exit_costs[*home])]));
        let weight = homes.iter().map(|home| exit_costs[*home]).sum::<i64>() + 1;
        for (one, other) in pairs {
            edges[parts + one].push((parts + other, weight));
            edges[parts + other].push((parts + one, weight));
        }
        let mut weights = vec![0; parts];
        weights.resize(edges.len(), 1);
        Graph::with_joined_edges(parts, weights, edges)
    }

    /// Creates a graph in which all edges between the same vertices have become one.
    fn with_joined_edges(parts: usize, weights: Vec<u64>, mut edges: Vec<Vec<(usize, i64)>>) -> Graph {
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
    fn groups(&self, max_weight: u64) -> (Vec<usize>, Vec<u64>) {
        let mut group_of: Vec<Option<usize>> = (0..self.parts).map(Some).collect();
        group_of.resize(self.len(), None);
        let mut weights = vec![0; self.parts];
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
                let rating = edge as f64 / weight as f64;
                if other >= self.parts && weight + self.weights[vertex] <= max_weight && rating > best_rating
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
                weights[group] += self.weights[vertex];
            }
        }
        (group_of.into_iter().flatten().collect(), weights)
    }

    /// Returns the graph with one vertex for each group.
    fn merged(&self, group_of: &[usize], weights: Vec<u64>) -> Graph {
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
    fn divide_greedily(&self, sizes: Sizes) -> Vec<usize> {
        // A number that is no part means that the vertex has no place yet.
        let mut part_of = Vec::from_iter(0..self.len());
        let mut weights = vec![0; self.parts];
        let mut order = Vec::from_iter(self.parts..self.len());
        order.sort_unstable_by_key(|vertex| Reverse(self.weights[*vertex]));
        for vertex in order {
            let ties = self.ties(vertex, &part_of);
            let overflow = |part: usize| (weights[part] + self.weights[vertex]).saturating_sub(sizes.most);
            let best = (0..self.parts).min_by_key(|&part| (overflow(part), -ties[part], weights[part]));
            part_of[vertex] = best.expect("there are parts");
            weights[part_of[vertex]] += self.weights[vertex];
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
    sizes: Sizes,
    part_of: Vec<usize>,
    /// The weight of each part.
    weights: Vec<u64>,
    /// The weight of the edges between parts.
    cut: i64,
}

impl<'a> Division<'a> {
    fn new(graph: &'a Graph, sizes: Sizes, part_of: Vec<usize>) -> Division<'a> {
        let mut weights = vec![0; graph.parts];
        let mut cut = 0;
        for (vertex, &part) in part_of.iter().enumerate() {
            weights[part] += graph.weights[vertex];
            for &(other, weight) in &graph.edges[vertex] {
                if other < vertex && part_of[other] != part {
                    cut += weight;
                }
            }
        }
        Division { graph, sizes, part_of, weights, cut }
    }

    fn cost(&self) -> (u64, i64) {
        (self.sizes.excess(&self.weights), self.cut)
    }

    fn refine(&mut self, is_interrupted: &dyn Fn() -> bool) -> Option<()> {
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
        Some(())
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
            if let Some((gain, _)) = self.best_move(vertex, false) {
                *bound = Some(gain);
                queues[self.part_of[vertex]].push((gain, vertex));
            }
        }
        let mut best = self.cost();
        let mut moves_since_best = Vec::new();
        while moves_since_best.len() < FRUITLESS_MOVES {
            let unloads = self.cost().0 > 0;
            let from = match unloads {
                true => (0..graph.parts).max_by_key(|part| self.weights[*part]),
                false => (0..graph.parts).max_by_key(|part| queues[*part].peek().copied()),
            };
            let from = from.expect("there are parts");
            let Some((bound, vertex)) = queues[from].pop() else { break };
            if bounds[vertex].take_if(|latest| *latest == bound).is_none() {
                continue;
            }
            let Some((gain, to)) = self.best_move(vertex, unloads) else { continue };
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
        self.cut = best.1;
    }

    /// Returns the highest gain of moving `vertex`, and the part that gives it. A move that
    /// `unloads` must leave its target lighter than its source was, and within the limit.
    fn best_move(&self, vertex: usize, unloads: bool) -> Option<(i64, usize)> {
        let from = self.part_of[vertex];
        let ties = self.graph.ties(vertex, &self.part_of);
        let limit = if unloads { self.sizes.most.min(self.weights[from] - 1) } else { u64::MAX };
        let mut best = None;
        for (to, tie) in ties.iter().enumerate() {
            let gain = tie - ties[from];
            let fits = self.weights[to] + self.graph.weights[vertex] <= limit;
            if to != from && fits && best.is_none_or(|(highest, _)| gain > highest) {
                best = Some((gain, to));
            }
        }
        best
    }

    fn put(&mut self, vertex: usize, to: usize) {
        let from = std::mem::replace(&mut self.part_of[vertex], to);
        self.weights[from] -= self.graph.weights[vertex];
        self.weights[to] += self.graph.weights[vertex];
    }
}
