//! A directed acyclic graph, and a total order of its nodes that respects it while edges are added
//! and removed.
//!
//! Source: D. Pearce and P. Kelly, "A Dynamic Topological Sort Algorithm for Directed Acyclic
//! Graphs" (2006). A new edge that points backwards moves only the nodes between its ends. Removing
//! edges never invalidates the order.

use std::collections::VecDeque;

/// The origin of an edge: a literal of the search, or [`FIXED`] for an edge that is never removed.
pub(crate) type Tag = u32;
pub(crate) const FIXED: Tag = Tag::MAX;

/// The graph and its order.
pub(crate) struct TopologicalOrder {
    /// Outgoing and incoming edges of each node, the newest last, so that undoing is popping.
    outgoing: Vec<Vec<(u32, Tag)>>,
    incoming: Vec<Vec<u32>>,
    position: Vec<u32>,
    /// The node at each position; the inverse of `position`.
    at: Vec<u32>,
    /// Scratch space: the edge by which the forward search reached a node.
    reached_by: Vec<Option<(u32, Tag)>>,
    seen: Vec<bool>,
}

impl TopologicalOrder {
    /// Creates a graph without edges, with its nodes in the order of `sequence`, which contains
    /// every number from 0 on exactly once.
    pub(crate) fn new(sequence: Vec<u32>) -> TopologicalOrder {
        let n = sequence.len();
        let mut position = vec![0; n];
        for (i, node) in sequence.iter().enumerate() {
            position[*node as usize] = i as u32;
        }
        TopologicalOrder {
            outgoing: vec![Vec::new(); n],
            incoming: vec![Vec::new(); n],
            position,
            at: sequence,
            reached_by: vec![None; n],
            seen: vec![false; n],
        }
    }

    /// All nodes, in an order that respects every edge.
    pub(crate) fn sequence(&self) -> &[u32] {
        &self.at
    }

    pub(crate) fn position(&self, node: u32) -> u32 {
        self.position[node as usize]
    }

    /// Adds an edge. If that would close a cycle, fails with the tags on the path back, except
    /// [`FIXED`]. Adds the number of visited nodes to `work`.
    pub(crate) fn add(&mut self, from: u32, to: u32, tag: Tag, work: &mut u64) -> Result<(), Vec<Tag>> {
        let last = self.position(from);
        let first = self.position(to);
        if first < last {
            let (mut after, cycle) = self.search_forward(to, from, last);
            *work += after.len() as u64;
            if let Some(cycle) = cycle {
                return Err(cycle);
            }
            let mut before = self.search_backward(from, first);
            *work += before.len() as u64;
            let mut positions: Vec<u32> =
                before.iter().chain(&after).map(|n| self.position[*n as usize]).collect();
            positions.sort_unstable();
            before.sort_unstable_by_key(|n| self.position[*n as usize]);
            after.sort_unstable_by_key(|n| self.position[*n as usize]);
            for (node, new_position) in before.into_iter().chain(after).zip(positions) {
                self.position[node as usize] = new_position;
                self.at[new_position as usize] = node;
            }
        }
        self.outgoing[from as usize].push((to, tag));
        self.incoming[to as usize].push(from);
        Ok(())
    }

    /// Removes the edge from `from` to `to`, which must be the newest edge of both nodes.
    pub(crate) fn remove(&mut self, from: u32, to: u32) {
        let out = self.outgoing[from as usize].pop();
        let inc = self.incoming[to as usize].pop();
        debug_assert!(out.map(|(n, _)| n) == Some(to) && inc == Some(from), "edges are undone in reverse");
    }

    /// Returns the nodes reachable from `start` up to position `last`. If `goal` is among them,
    /// stops there, and also returns the tags on a shortest path to it.
    fn search_forward(&mut self, start: u32, goal: u32, last: u32) -> (Vec<u32>, Option<Vec<Tag>>) {
        let mut reached = vec![start];
        let mut queue = VecDeque::from([start]);
        self.seen[start as usize] = true;
        let mut found = false;
        'search: while let Some(node) = queue.pop_front() {
            for &(next, tag) in &self.outgoing[node as usize] {
                if self.position[next as usize] > last || self.seen[next as usize] {
                    continue;
                }
                self.seen[next as usize] = true;
                self.reached_by[next as usize] = Some((node, tag));
                reached.push(next);
                queue.push_back(next);
                if next == goal {
                    found = true;
                    break 'search;
                }
            }
        }
        let mut tags = Vec::new();
        if found {
            let mut node = goal;
            while let Some((previous, tag)) = self.reached_by[node as usize] {
                if tag != FIXED {
                    tags.push(tag);
                }
                node = previous;
            }
        }
        for node in &reached {
            self.seen[*node as usize] = false;
            self.reached_by[*node as usize] = None;
        }
        (reached, found.then_some(tags))
    }

    fn search_backward(&mut self, start: u32, first: u32) -> Vec<u32> {
        let mut reached = vec![start];
        self.seen[start as usize] = true;
        let mut next = 0;
        while next < reached.len() {
            for &previous in &self.incoming[reached[next] as usize] {
                if self.position[previous as usize] >= first && !self.seen[previous as usize] {
                    self.seen[previous as usize] = true;
                    reached.push(previous);
                }
            }
            next += 1;
        }
        for node in &reached {
            self.seen[*node as usize] = false;
        }
        reached
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edges_move_nodes_and_cycles_are_named() {
        let mut order = TopologicalOrder::new(vec![0, 1, 2, 3]);
        let mut work = 0;
        order.add(3, 1, 7, &mut work).unwrap();
        assert!(order.position(3) < order.position(1));
        order.add(1, 0, FIXED, &mut work).unwrap();
        assert_eq!(order.add(0, 3, 9, &mut work), Err(vec![7]));
        order.remove(1, 0);
        order.add(0, 3, 9, &mut work).unwrap();
        assert_eq!(order.sequence().iter().filter(|n| **n != 2).collect::<Vec<_>>(), [&0, &3, &1]);
    }
}
