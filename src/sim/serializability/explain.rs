//! Writes the message that explains why a part of a transcript has no serial order. It names the
//! few claims (bounds on a balance) that contradict each other.

use std::collections::BTreeSet;
use std::fmt::Write;

use crate::sim::serializability::component::{
    BalanceClaim, Component, EffectIndex, NodeKind, OperationNode, SearchResult,
};
use crate::sim::serializability::{Call, Failure, Inconclusive, Operation, Reply, Violation};

/// The number of steps for each attempt to leave a claim out, and for all attempts together. A
/// claim stays in if the steps do not suffice.
const STEPS_PER_ATTEMPT: u64 = 10_000_000;
const TOTAL_STEPS: u64 = 400_000_000;
/// The maximum number of transfers or balances that a message lists. It only counts the rest.
const MAX_LISTED: usize = 12;

/// Returns the violation by a single operation that is wrong in every state.
pub(crate) fn alone(operations: &[Operation], index: usize, why: super::claims::WrongReply) -> Failure {
    let text = format!("{}\n  {why}", describe(operations, index));
    Failure::Violation(Violation { operations: vec![index], text })
}

pub(crate) fn inconclusive(operations: &[Operation], part: &Component) -> Inconclusive {
    let mut members: Vec<usize> = part.nodes.iter().map(|n| n.operation as usize).collect();
    members.sort_unstable();
    let from = part.nodes.iter().map(|n| n.invoked).min().unwrap_or(0);
    let to = part.nodes.iter().filter_map(|n| n.replied).max().unwrap_or(from);
    let mut accounts: Vec<u64> = part.spans.iter().map(|s| s.account).collect();
    accounts.sort_unstable();
    accounts.dedup();
    let text = format!(
        "undecided: the budget did not suffice for {} operations between {from} and {to} on {} account(s), {}; the \
         first is\n  {}",
        members.len(),
        accounts.len(),
        some_of(accounts.iter().map(u64::to_string), MAX_LISTED),
        members.first().map_or(String::new(), |i| describe(operations, *i)),
    );
    Inconclusive { operations: members, text }
}

/// Reduces a part that has no order to a few contradicting claims, and returns them as a violation.
pub(crate) fn violation(operations: &[Operation], part: &Component) -> Failure {
    let mut effort = TOTAL_STEPS;
    let part = blamed(part.clone(), &mut effort);
    let part = narrow(shortest_prefix(&part, &mut effort), &mut effort);
    let claims: Vec<&OperationNode> = part.nodes.iter().filter(|n| n.has_claims()).collect();
    let mut at_fault: Vec<usize> = claims.iter().map(|n| n.operation as usize).collect();
    at_fault.sort_unstable_by_key(|i| (operations[*i].invoked, *i));
    let mut text = match at_fault.len() {
        1 => String::from("no order of instants explains this operation:"),
        n => format!("no order of instants explains these {n} operations together:"),
    };
    let index = EffectIndex::new(&part);
    for i in at_fault.iter().take(MAX_LISTED) {
        let node = claims.iter().find(|n| n.operation as usize == *i).expect("they come from the claims");
        write!(text, "\n  {}", describe(operations, *i)).expect("a string takes everything");
        for claim in node.claims() {
            text.push_str(&surroundings(operations, &part, &index, node, claim));
        }
    }
    if at_fault.len() > MAX_LISTED {
        write!(text, "\n  and {} more", at_fault.len() - MAX_LISTED).expect("a string takes everything");
    }
    let mut operations = at_fault;
    operations.sort_unstable();
    Failure::Violation(Violation { operations, text })
}

/// Describes what is known about the balance that a claim refers to.
fn surroundings(
    operations: &[Operation],
    part: &Component,
    index: &EffectIndex,
    node: &OperationNode,
    (span, low, high): BalanceClaim,
) -> String {
    let account = part.spans[span as usize].account;
    let (base, mut concurrent) = part.around(index, node, span);
    concurrent.retain(|n| part.nodes[*n as usize].operation != node.operation);
    concurrent.sort_unstable_by_key(|n| (part.nodes[*n as usize].invoked, *n));
    let mut text = format!("\n      account {account} had {base} by all that ended before it began");
    if !concurrent.is_empty() {
        let listed_transfers = concurrent.iter().map(|n| {
            let other = &part.nodes[*n as usize];
            let open = if other.replied.is_none() { ", open" } else { "" };
            format!("#{} ({:+}{open})", other.operation, other.delta(span))
        });
        let listed_transfers = some_of(listed_transfers, MAX_LISTED);
        write!(text, "; beside it: {listed_transfers}").expect("a string takes everything");
    }
    let mut possible = BTreeSet::from([base]);
    for n in &concurrent {
        let delta = part.nodes[*n as usize].delta(span);
        possible.extend(possible.clone().into_iter().map(|b| b + delta));
        if possible.len() > 4096 {
            return text;
        }
    }
    possible.retain(|b| *b >= 0);
    let fits = |b: &i128| low.is_none_or(|low| low <= *b) && high.is_none_or(|high| *b <= high);
    let needed = match (low, high) {
        (Some(low), Some(high)) if low == high => format!("{low}"),
        (Some(low), _) => format!("at least {low}"),
        (_, Some(high)) => format!("at most {high}"),
        _ => String::new(),
    };
    let verdict = if possible.iter().any(fits) { "possible alone" } else { "impossible" };
    let listed = some_of(possible.iter().map(i128::to_string), MAX_LISTED);
    write!(text, "\n      it needs {needed}, which is {verdict}: the balance may have been {listed}")
        .expect("a string takes everything");
    if !matches!(operations[node.operation as usize].call, Call::Read(_)) && node.replied.is_none() {
        text.push_str(", if it took effect");
    }
    text
}

fn some_of(items: impl Iterator<Item = String>, most: usize) -> String {
    let items: Vec<String> = items.collect();
    let mut text = items[..items.len().min(most)].join(", ");
    if items.len() > most {
        write!(text, " and {} more", items.len() - most).expect("a string takes everything");
    }
    text
}

fn describe(operations: &[Operation], index: usize) -> String {
    let Operation { client, call, invoked, replied } = &operations[index];
    let call = match call {
        Call::Transfer(t) => format!("transfer {} → {} of {}", t.from, t.to, t.amount),
        Call::Transaction(transfers) => {
            let all = transfers.iter().map(|t| format!("{} → {} of {}", t.from, t.to, t.amount));
            format!("transfers {}", some_of(all, MAX_LISTED))
        }
        Call::Read(account) => format!("read of {account}"),
    };
    let (until, reply) = match replied {
        None => (String::from("…"), String::from("no reply")),
        Some((at, Reply::Committed)) => (at.to_string(), String::from("committed")),
        Some((at, Reply::Aborted(reason))) => (at.to_string(), format!("aborted: {}", reason.name())),
        Some((at, Reply::Balance(balance))) => (at.to_string(), format!("balance {balance}")),
    };
    format!("#{index} client {client}, {invoked} to {until}: {call}: {reply}")
}

/// Whether the search proves that `part` has no order. False also if it runs out of steps.
fn is_impossible(part: &Component, effort: &mut u64) -> bool {
    *effort > 0 && part.solve(effort, STEPS_PER_ATTEMPT) == SearchResult::Impossible
}

/// Returns the part as it was known at `time`: operations invoked later are removed, and transfers
/// without a reply by then are open.
fn until(part: &Component, time: u64) -> Component {
    let nodes = part.nodes.iter().filter(|n| n.invoked <= time).filter_map(|n| {
        let replied = n.replied.filter(|r| *r <= time);
        let is_effect = matches!(n.kind, NodeKind::Effect { .. });
        (is_effect || replied.is_some()).then_some(OperationNode { replied, ..n.clone() })
    });
    Component { spans: part.spans.clone(), nodes: nodes.collect() }
}

/// Finds the shortest prefix without an order. Every prefix of an explicable transcript is
/// explicable, so a binary search finds the first reply that makes it inexplicable.
fn shortest_prefix(part: &Component, effort: &mut u64) -> Component {
    let mut replies: Vec<u64> = part.nodes.iter().filter_map(|n| n.replied).collect();
    replies.sort_unstable();
    replies.dedup();
    let mut low = 0;
    let mut high = replies.len();
    let mut best = part.clone();
    while low < high {
        let middle = (low + high) / 2;
        let prefix = until(part, replies[middle]);
        if is_impossible(&prefix, effort) {
            best = prefix;
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    best
}

/// Removes all claims that the proof of impossibility does not need, then those that the next proof
/// does not need, and so on. Each result has been proved impossible again.
fn blamed(part: Component, effort: &mut u64) -> Component {
    let mut proved = part;
    let mut next = proved.clone();
    loop {
        let (answer, mut blamed) = next.solve_or_blame(effort, *effort / 4);
        if answer != SearchResult::Impossible {
            return proved;
        }
        blamed.sort_unstable();
        let claims = next.nodes.iter().filter(|n| n.has_claims()).map(|n| n.operation);
        let mut left_out: Vec<u32> = claims.filter(|i| blamed.binary_search(i).is_err()).collect();
        left_out.sort_unstable();
        proved = next;
        if left_out.is_empty() {
            return proved;
        }
        next = without(&proved, &left_out);
    }
}

/// Removes claims, many at once and then fewer, as long as the rest remains impossible. Effects
/// stay: without their claims they only move money.
fn narrow(mut part: Component, effort: &mut u64) -> Component {
    let mut claims: Vec<u32> = part.nodes.iter().filter(|n| n.has_claims()).map(|n| n.operation).collect();
    claims.sort_unstable();
    let mut size = claims.len().div_ceil(2);
    while size > 0 {
        let mut start = 0;
        while start < claims.len() {
            let end = (start + size).min(claims.len());
            let fewer = without(&part, &claims[start..end]);
            if is_impossible(&fewer, effort) {
                part = fewer;
                claims.drain(start..end);
            } else {
                start = end;
            }
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
    part
}

/// Removes the claims of `operations`, which are in ascending order.
fn without(part: &Component, operations: &[u32]) -> Component {
    let nodes = part.nodes.iter().filter_map(|n| match &n.kind {
        _ if operations.binary_search(&n.operation).is_err() => Some(n.clone()),
        NodeKind::Effect { changes, .. } => Some(OperationNode {
            kind: NodeKind::Effect { changes: changes.clone(), checked: false },
            ..n.clone()
        }),
        NodeKind::Observation { .. } => None,
    });
    Component { spans: part.spans.clone(), nodes: nodes.collect() }
}
