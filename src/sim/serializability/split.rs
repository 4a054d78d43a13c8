//! Divides a transcript into parts that can be checked independently.
//!
//! While no transfer is in progress on an account, its balance is known, because every transfer
//! that began has ended. The transfers of an account therefore fall into *busy periods*: maximal
//! sequences of overlapping transfers. A claim (a bound on a balance) joins the busy periods that
//! its interval meets into one *span*, and a transfer connects the spans of its accounts. Parts
//! that are not connected are independent: instants within the operations' own intervals, chosen
//! for each part alone, form an answer for the whole (locality; Herlihy and Wing 1990, theorem 1,
//! with spans for objects).

use crate::sim::serializability::component::{AccountSpan, Component, NodeKind, OperationNode};

/// A transfer that may move money. It refers to accounts, because the spans are not known yet.
#[derive(Clone, Debug)]
pub(crate) struct TransferEffect {
    pub operation: u32,
    pub invoked: u64,
    pub replied: Option<u64>,
    /// The accounts that it changes, each once, with the change of the balance.
    pub changes: Vec<(u64, i128)>,
}

/// A read or an abort which shows that the balance of `account` was within `low..=high`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Observation {
    pub operation: u32,
    pub invoked: u64,
    pub replied: u64,
    pub account: u64,
    pub low: Option<i128>,
    pub high: Option<i128>,
}

/// A maximal sequence of overlapping transfers on one account.
struct BusyPeriod {
    account: u64,
    start: u64,
    /// The time of the last reply, or `None` if a transfer in this period never ends.
    end: Option<u64>,
    /// The balance at the start.
    base: i128,
    /// The sum of all changes to the balance; meaningless if the period never ends.
    change: i128,
}

/// Returns the parts in which something could be wrong. Those with transfers come first, in the
/// order of `effects`.
pub(crate) fn split(
    initial: i128,
    effects: &[TransferEffect],
    observations: &[Observation],
) -> Vec<Component> {
    let (mut busy_periods, sides) = busy_periods(initial, effects);
    let mut groups = DisjointSets((0..busy_periods.len() as u32).collect());
    let mut alone = Vec::new();
    let mut tied: Vec<(u32, u32)> = Vec::new();
    for (number, seen) in observations.iter().enumerate() {
        match overlap(&busy_periods, initial, seen) {
            Overlap::Satisfied => {}
            Overlap::Known(base) => alone.push((number, base)),
            Overlap::Periods(first, last) => {
                for other in first + 1..=last {
                    groups.unite(first, other);
                }
                tied.push((number as u32, first));
            }
        }
    }
    let span_of = spans(&busy_periods, &mut groups);
    for sides in &sides {
        for pair in sides.windows(2) {
            groups.unite(pair[0], pair[1]);
        }
    }
    let mut index_in_part = vec![u32::MAX; busy_periods.len()];
    let mut parts: Vec<Component> = Vec::new();
    let mut part_of = vec![u32::MAX; busy_periods.len()];
    let mut part = |groups: &mut DisjointSets, period: u32, parts: &mut Vec<Component>| {
        let root = groups.find(period) as usize;
        if part_of[root] == u32::MAX {
            part_of[root] = parts.len() as u32;
            parts.push(Component::default());
        }
        part_of[root] as usize
    };
    let mut local = |span: u32, part: &mut Component, busy_periods: &mut [BusyPeriod]| {
        let span = span_of[span as usize] as usize;
        if index_in_part[span] == u32::MAX {
            index_in_part[span] = part.spans.len() as u32;
            let period = &busy_periods[span];
            part.spans.push(AccountSpan { account: period.account, base: period.base });
        }
        index_in_part[span]
    };
    for (effect, sides) in effects.iter().zip(&sides) {
        // Transfers that cancel each other out change no balance.
        let Some(first) = sides.first() else { continue };
        let index = part(&mut groups, *first, &mut parts);
        let change = |(side, (_, delta)): (&u32, &(u64, i128))| {
            (local(*side, &mut parts[index], &mut busy_periods), *delta)
        };
        let changes = sides.iter().zip(&effect.changes).map(change).collect();
        let &TransferEffect { operation, invoked, replied, .. } = effect;
        let kind = NodeKind::Effect { changes, checked: true };
        parts[index].nodes.push(OperationNode { operation, invoked, replied, kind });
    }
    for (number, period) in tied {
        let index = part(&mut groups, period, &mut parts);
        let span = local(period, &mut parts[index], &mut busy_periods);
        parts[index].nodes.push(observe(&observations[number as usize], span));
    }
    for (number, base) in alone {
        let seen = &observations[number];
        let spans = vec![AccountSpan { account: seen.account, base }];
        parts.push(Component { spans, nodes: vec![observe(seen, 0)] });
    }
    parts
}

/// Returns the span of each busy period, as the index of the span's first period. The periods of
/// one account that an observation overlaps form one span.
fn spans(busy_periods: &[BusyPeriod], groups: &mut DisjointSets) -> Vec<u32> {
    let mut span_of: Vec<u32> = (0..busy_periods.len() as u32).collect();
    for i in 1..busy_periods.len() as u32 {
        if busy_periods[i as usize].account == busy_periods[i as usize - 1].account
            && groups.find(i) == groups.find(i - 1)
        {
            span_of[i as usize] = span_of[i as usize - 1];
        }
    }
    span_of
}

fn observe(seen: &Observation, span: u32) -> OperationNode {
    let &Observation { operation, invoked, replied, low, high, .. } = seen;
    OperationNode {
        operation,
        invoked,
        replied: Some(replied),
        kind: NodeKind::Observation { span, low, high },
    }
}

/// Returns the busy periods of all accounts, sorted by account and time. Also returns, for each
/// effect, the index of the period of each of its changes.
fn busy_periods(initial: i128, effects: &[TransferEffect]) -> (Vec<BusyPeriod>, Vec<Vec<u32>>) {
    let mut entries: Vec<(u64, u64, u32, u32)> = Vec::with_capacity(2 * effects.len());
    for (number, effect) in effects.iter().enumerate() {
        let changes = (0..).zip(&effect.changes);
        entries.extend(changes.map(|(i, (account, _))| (*account, effect.invoked, number as u32, i)));
    }
    entries.sort_unstable();
    let mut busy_periods: Vec<BusyPeriod> = Vec::new();
    let mut sides: Vec<Vec<u32>> = effects.iter().map(|effect| vec![0; effect.changes.len()]).collect();
    for (account, invoked, number, i) in entries {
        let effect = &effects[number as usize];
        let previous = busy_periods.last().filter(|r| r.account == account);
        // Intervals that share one point in time overlap.
        if previous.is_none_or(|r| r.end.is_some_and(|end| end < invoked)) {
            let base = previous.map_or(initial, |r| r.base + r.change);
            busy_periods.push(BusyPeriod { account, start: invoked, end: Some(invoked), base, change: 0 });
        }
        let index = busy_periods.len() as u32 - 1;
        let period = busy_periods.last_mut().expect("one was just added, or there was one");
        period.end = period.end.and_then(|end| Some(end.max(effect.replied?)));
        period.change += effect.changes[i as usize].1;
        sides[number as usize][i as usize] = index;
    }
    (busy_periods, sides)
}

/// The result of comparing an observation with the busy periods of its account.
enum Overlap {
    /// The claim holds at a time at which the balance is known.
    Satisfied,
    /// The operation could see only this balance, which does not fit the claim.
    Known(i128),
    /// The operation's instant must lie within these busy periods, given as the first and the last
    /// index.
    Periods(u32, u32),
}

fn overlap(busy_periods: &[BusyPeriod], initial: i128, seen: &Observation) -> Overlap {
    let first = busy_periods.partition_point(|r| {
        r.account < seen.account || (r.account == seen.account && r.end.is_some_and(|end| end < seen.invoked))
    });
    let last = busy_periods.partition_point(|r| {
        r.account < seen.account || (r.account == seen.account && r.start <= seen.replied)
    });
    let fits = |balance: i128| {
        seen.low.is_none_or(|low| low <= balance) && seen.high.is_none_or(|high| balance <= high)
    };
    if first >= last {
        let before = first.checked_sub(1).map(|i| &busy_periods[i]).filter(|r| r.account == seen.account);
        let balance = before.map_or(initial, |r| r.base + r.change);
        return if fits(balance) { Overlap::Satisfied } else { Overlap::Known(balance) };
    }
    for (i, period) in busy_periods[first..last].iter().enumerate() {
        // The operation can see the gap before each period, except before the first one if it was
        // invoked within that period.
        if (i > 0 || seen.invoked < period.start) && fits(period.base) {
            return Overlap::Satisfied;
        }
    }
    let end = &busy_periods[last - 1];
    if end.end.is_some_and(|e| e < seen.replied) && fits(end.base + end.change) {
        return Overlap::Satisfied;
    }
    Overlap::Periods(first as u32, last as u32 - 1)
}

/// Disjoint sets, as a forest (R. Tarjan 1975), with path halving.
struct DisjointSets(Vec<u32>);

impl DisjointSets {
    fn find(&mut self, mut x: u32) -> u32 {
        while self.0[x as usize] != x {
            self.0[x as usize] = self.0[self.0[x as usize] as usize];
            x = self.0[x as usize];
        }
        x
    }

    fn unite(&mut self, a: u32, b: u32) {
        let a = self.find(a);
        let b = self.find(b);
        // The smaller number becomes the root, so that the result does not depend on the order of
        // calls.
        self.0[a.max(b) as usize] = a.min(b);
    }
}
