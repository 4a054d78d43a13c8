//! The checker of named accounts names the rule that a wrong run has broken. The simulator shows
//! that it accepts right ones.

use std::collections::BTreeMap;
use std::time::Duration;

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::sim::serializability::ledger::{
    AnsweredQuery, AppliedEvent, ReadAnswer, ShardVote, Transcript, Write, WriteReply,
};
use shardpaxosbank::internal::sim::{Plan, ledger_transcript};
use shardpaxosbank::ledger::{
    Account, Amount, Cause, Direction, Kind, Limit, Page, Query, Reading, Request, Stamp, Unread,
};
use shardpaxosbank::types::ShardId;

const SECOND: u64 = 1_000_000_000;

/// The verdict on a bank of one shard that has carried these requests out, one each second.
fn verdict(requests: &[Request]) -> String {
    let topology = Topology { clusters: 1, servers_per_cluster: 1, accounts: 2, initial_balance: 1 };
    let mut writes = Vec::new();
    let mut events = Vec::new();
    let shard = ShardId(1);
    for (decided_at, request) in (1..).zip(requests) {
        let request = request.clone().memo(&decided_at.to_string());
        let wall = decided_at * SECOND;
        let until =
            if let Kind::Hold { seconds } = request.kind() { Some(wall + seconds * SECOND) } else { None };
        let stamp = Stamp::new(wall, shard);
        let lines = BTreeMap::new();
        writes.push(Write { request: request.clone(), invoked: decided_at, replied: None });
        events.push(AppliedEvent {
            shard,
            decided_at,
            stamp,
            vote: ShardVote { stamp, wall, has_one_outcome: true },
            request,
            is_expiry: false,
            until,
            lines,
        });
    }
    let (reads, queries, accounts) = Default::default();
    let map = topology.placement().founding_map();
    let transcript = Transcript { map, writes, reads, queries, events, accounts, has_good_clocks: true };
    transcript.check().expect_err("the last request must not take effect").to_string()
}

#[test]
fn the_model_refuses_what_no_bank_may_do() {
    let alice: Account = "alice/EUR".parse().expect("a name");
    let deposit = |key, amount| Request::deposit(key, &alice, Amount(amount));
    let withdraw = |key, amount| Request::withdraw(key, &alice, Amount(amount));
    let hold = |seconds| Request::hold("h", &alice, &alice.world(), Amount(5), Duration::from_secs(seconds));
    let post = |amount| Request::post("h", &alice, &alice.world(), Amount(amount));
    let cases = [
        (vec![withdraw("a", 5), withdraw("b", 1)], "L1", "-6, below -5"),
        (vec![hold(9), withdraw("a", 1)], "L1", "-6, below -5"),
        (vec![withdraw("a", 9).force(), withdraw("b", 1)], "L1", "-10, below -5"),
        (vec![Request::limit(&alice, Limit::ZERO), withdraw("a", 1)], "L1", "-1, below 0"),
        (vec![deposit("a", Amount::MAX.0), deposit("b", 1)], "L1", "with 9223372036854775808"),
        (vec![deposit("a", 1), Request::close(&alice)], "L2", "finds 1"),
        (vec![hold(1), post(5)], "L4", "with the deadline"),
        (vec![deposit("a", 1), deposit("a", 1)], "L5", "has a used key"),
        (vec![Request::cancel("a", &alice), deposit("a", 1)], "L5", "has a used key"),
        (vec![hold(9), Request::void("h", &alice), post(5)], "L5", "ends no reservation"),
        (vec![hold(9), post(6)], "L5", "spends"),
        (vec![Request::freeze(&alice, Direction::In), withdraw("a", 1), deposit("b", 2)], "L6", ", 2)"),
        (vec![Request::close(&alice), deposit("a", 1).force()], "L6", "is closed"),
    ];
    for (mut requests, rule, text) in cases {
        requests.insert(0, Request::open(&alice, Limit::of(Amount(5))));
        let verdict = verdict(&requests);
        assert!(verdict.starts_with(rule) && verdict.contains(text), "{rule} {text}: {verdict}");
    }
}

/// An event of a transaction that has several participants.
fn across(run: &Transcript) -> Option<usize> {
    run.events.iter().position(|event| event.stamp.shard() != event.shard)
}

/// A submission that took effect and was acknowledged.
fn acknowledged(run: &Transcript) -> Option<usize> {
    let took_effect = |write: &Write| run.events.iter().any(|event| event.request == write.request);
    run.writes.iter().position(|write| write.replied.is_some() && took_effect(write))
}

fn answer(run: &mut Transcript, reply: WriteReply) -> Option<()> {
    let at = acknowledged(run)?;
    run.writes[at].replied.as_mut().map(|(_, told)| *told = reply)
}

/// A page of a statement that has several lines.
fn statement(run: &mut Transcript) -> Option<&mut Page> {
    run.queries.iter_mut().find_map(|question| match (&question.query, &mut question.answer) {
        (Query::Statement { .. }, Ok(Reading::Page(page))) if page.entries.len() > 1 => Some(page),
        _ => None,
    })
}

/// Makes a read of `world` last for the whole run, and show one shard's part at the end with the
/// other parts at the beginning.
fn read_world_at_two_times(run: &mut Transcript) -> Option<()> {
    let read = run.reads.iter_mut().find(|read| read.account.is_world())?;
    let mut changes: BTreeMap<Stamp, i128> = BTreeMap::new();
    let mut parts: BTreeMap<ShardId, i128> = BTreeMap::new();
    for event in &run.events {
        let change = event.lines.get(&read.account).map_or(0, |(change, _)| *change);
        *changes.entry(event.stamp).or_default() += change;
        *parts.entry(event.shard).or_default() += change;
    }

    let mut balances = vec![0];
    for change in changes.values() {
        balances.push(balances[balances.len() - 1] + change);
    }

    let ReadAnswer::Account(info) = &mut read.info else { return None };
    info.balance = parts.into_values().find(|part| !balances.contains(part))?;
    read.invoked = 0;
    read.answered = u64::MAX;
    Some(())
}

/// Falsifies a run. Returns `None` if the run has nothing of the kind.
type Falsification = fn(&mut Transcript) -> Option<()>;

const FALSIFICATIONS: [(&str, Falsification); 16] = [
    ("T2", |run| across(run).map(|at| drop(run.events.remove(at)))),
    ("L3", |run| across(run).map(|at| run.events[at].stamp = run.events[at].vote.stamp)),
    ("L3", |run| answer(run, WriteReply::Stamped(Stamp::ZERO))),
    ("T8", |run| answer(run, WriteReply::Aborted)),
    ("L2", |run| run.events.last_mut()?.lines.values_mut().next().map(|(_, balance)| *balance += 1)),
    ("L2", |run| run.accounts.values_mut().next().map(|info| info.reserved += 1)),
    ("L11", |run| {
        run.reads
            .iter_mut()
            .find_map(|read| if let ReadAnswer::Account(info) = &mut read.info { Some(info) } else { None })
            .map(|info| info.reserved = -1)
    }),
    // A read that began after everything else shows an earlier state.
    ("L11", |run| {
        let mut reads = run.reads.iter_mut().filter(|read| !read.info.fits(None) && !read.account.is_world());
        let stale = reads.find(|read| run.accounts.values().all(|last| !read.info.fits(Some(last))))?;
        stale.invoked = u64::MAX;
        stale.answered = u64::MAX;
        Some(())
    }),
    ("L11", read_world_at_two_times),
    ("H1", |run| {
        run.writes.iter_mut().find_map(|write| match &mut write.replied {
            Some((_, WriteReply::Declined(decline))) if decline.cause == Cause::Exists => {
                decline.cause = Cause::Cancelled;
                Some(())
            }
            _ => None,
        })
    }),
    ("J4", |run| statement(run).map(|page| _ = page.entries.pop())),
    ("J4", |run| statement(run).map(|page| page.entries.swap(0, 1))),
    ("J4", |run| statement(run)?.entries[0].balance.as_mut().map(|balance| *balance += 1)),
    // The books of a past moment answer a question that began after everything else.
    ("J4", |run| {
        let last = run.events.iter().map(|event| event.stamp).max()?;
        let is_early = |one: &&mut AnsweredQuery| {
            one.query == Query::Books && matches!(&one.answer, Ok(Reading::Books(books)) if books.at < last)
        };
        run.queries.iter_mut().find(is_early).map(|question| question.invoked = u64::MAX)
    }),
    ("J4", |run| {
        let AppliedEvent { stamp, request, .. } = run.events.first()?;
        let query = Query::Balances { accounts: vec![request.account().clone()], at: Some(*stamp) };
        run.queries.push(AnsweredQuery {
            query,
            invoked: u64::MAX,
            answered: u64::MAX,
            answer: Err(Unread::Future),
        });
        Some(())
    }),
    // The first transaction was sent after all answers.
    ("L12", |run| {
        let at = acknowledged(run).filter(|_| run.has_good_clocks)?;
        run.writes[at].invoked = u64::MAX;
        Some(())
    }),
];

#[cfg_attr(feature = "full", test)]
fn a_falsified_run_breaks_its_rule() {
    let mut left = FALSIFICATIONS.to_vec();
    for seed in (0..500).filter(|seed| Plan::draw(*seed).swarm.ledger > 0) {
        let run = ledger_transcript(seed);
        assert_eq!(run.check(), Ok(()), "seed {seed}");
        left.retain(|(rule, falsify)| {
            let mut wrong = run.clone();
            let is_falsified = falsify(&mut wrong).is_some();
            assert_eq!(
                wrong.check().err().map(|broken| broken.rule),
                is_falsified.then_some(*rule),
                "seed {seed}"
            );
            !is_falsified
        });
        if left.is_empty() {
            return;
        }
    }
    panic!("no run allowed {} of the falsifications", left.len());
}
