//! The schedules of G1 to G8. In names, `x` stays in D1, `y` moves to D3, and `z` moves on to D4.

use super::*;
use crate::bank::command::{Parent, SplitStep};
use crate::bank::named::CopyFault;
use crate::bank::named::split_plan::{self, NextStep, SplitError};
use crate::ledger::bucket_of;

const D3: ShardId = ShardId(3);
const D4: ShardId = ShardId(4);
const TOKEN: u64 = 7;
const MOVED: TestAnswer = Other(TxnStatus::Keyed(KeyAnswer::Moved));

fn name(word: &str) -> String {
    let buckets = match word {
        "x" => 0..2048,
        "y" => 4096..6144,
        "z" => 6144..8192,
        "far" => 8192..16384,
        _ => return word.into(),
    };
    let mut all = (0..).map(|n| format!("{word}{n}/EUR"));
    all.find(|name| buckets.contains(&bucket_of(name.as_bytes()))).expect("names never end")
}

fn parse(line: &str) -> Request {
    let words: Vec<String> = line.split(' ').map(name).collect();
    let parsed = grammar::parse(&words.iter().map(String::as_bytes).collect::<Vec<_>>());
    let Some(Ok(Command::Write(request))) = parsed else { panic!("{line}: {parsed:?}") };
    Request::clone(&request)
}

impl TestShard {
    /// D1, in which each of the three accounts has 100.
    fn parent() -> TestShard {
        let mut parent = TestShard::after(&[]);
        for holder in ["x", "y", "z"] {
            parent.local(&format!("OPEN {holder}"));
            parent.local(&format!("TRANSFER world/EUR {holder} 100 KEY first"));
        }
        parent
    }

    fn added(id: ShardId) -> TestShard {
        TestShard { bank: Bank::new(TOPOLOGY, id).with_shipped_rules(), ..TestShard::after(&[]) }
    }

    fn id(&self) -> ShardId {
        self.bank.ledger().shard
    }

    fn step(&mut self, step: SplitStep) -> TestAnswer {
        answer(&self.apply(|out| command::put_split(out, step)))
    }

    fn as_parent(&self) -> Parent {
        let status = self.bank.split_status();
        let first_bucket = status.map.buckets(self.id()).first;
        Parent {
            shard: self.id(),
            first_bucket,
            token: TOKEN,
            position: status.position,
            checksum: status.checksum,
            restoration: status.restoration,
        }
    }

    fn follower(&self, id: ShardId, parent: Parent) -> TestShard {
        let mut child = TestShard::added(id);
        child.step(SplitStep::Follow(parent));
        child.catch_up(self);
        child
    }

    /// Copies the parent's journal in pieces that end inside events. Each piece arrives twice.
    fn catch_up(&mut self, parent: &TestShard) {
        let first = self.bank.ledger().copy_status().expect("a copy").next;
        for (chunk, position) in parent.journal[first as usize..].chunks(61).zip((first..).step_by(61)) {
            for _ in 0..2 {
                self.apply(|out| command::put_copy(out, position, chunk));
            }
        }
    }

    fn cut(&mut self, child: ShardId) -> TestAnswer {
        self.step(SplitStep::Count(child.0));
        self.step(SplitStep::Cut { child, token: TOKEN })
    }

    fn split(&mut self, id: ShardId) -> TestShard {
        let mut child = self.follower(id, self.as_parent());
        assert_eq!(self.cut(id), Other(TxnStatus::Done));
        child.catch_up(self);
        assert!(child.journal == self.journal && child.bank.ledger().has_buckets());
        child
    }

    /// Sends the last transaction again.
    fn resend(&mut self, range_code: u16, participants: &[ShardId], line: &str) -> TestAnswer {
        let range = self.range;
        answer(&self.apply(|out| {
            command::put_ledger(out, range, participants, |out| {
                command::put_entry(out, &parse(line), "", |_| true)
            });
            command::set_range_code(out, range_code);
        }))
    }

    fn routed(&mut self, range_code: u16, participants: &[ShardId], line: &str) -> TestAnswer {
        self.range.first += 1;
        self.resend(range_code, participants, line)
    }

    fn across(&mut self, participants: &[ShardId], line: &str) -> TestAnswer {
        self.routed(self.bank.ledger().map().range_code(self.id()), participants, line)
    }

    fn local(&mut self, line: &str) -> Stamp {
        let answer = self.across(&[self.id()], line);
        let Done(stamp) = answer else { panic!("{line}: {answer:?}") };
        stamp
    }

    fn balance(&self, word: &str) -> Option<i128> {
        self.bank.ledger().account(&account_of(&name(word))).map(|info| info.balance)
    }
}

#[test]
fn each_side_keeps_its_accounts_and_reservations_over_two_generations() {
    let mut d1 = TestShard::parent();
    for holder in ["x", "y", "z"] {
        d1.local(&format!("HOLD {holder} world/EUR 10 KEY held TTL 60"));
    }
    let mut d3 = d1.split(D3);
    d3.local("TRANSFER world/EUR z 5 KEY second");
    let mut d4 = d3.split(D4);
    let d5 = d1.split(ShardId(5));
    assert_eq!([&d1, &d3, &d4, &d5].map(|shard| shard.balance("z")), [None, None, Some(105), None]);
    assert_eq!([&d1, &d3, &d4, &d5].map(|shard| shard.balance("world/EUR")), [-300, -5, 0, 0].map(Some));
    for (shard, holder) in [(&mut d1, "x"), (&mut d3, "y"), (&mut d4, "z")] {
        assert_eq!((shard.bank.ledger().open_reservations(), shard.bank.ledger().opened_accounts()), (1, 1));
        shard.local(&format!("POST {holder} world/EUR 10 KEY held"));
    }
    assert_eq!([d1, d3, d4, d5].iter().map(|shard| shard.bank.ledger().sums()["EUR"]).sum::<i128>(), 0);
}

#[test]
fn a_repetition_across_the_cut_gets_its_first_stamp() {
    let mut d1 = TestShard::parent();
    let opened = d1.bank.ledger().account(&account_of(&name("y"))).expect("an account").opened;
    let lines = ["TRANSFER x y 1 KEY k", "TRANSFER y x 2 KEY k"];
    let stamps = lines.map(|line| Repeated(d1.local(line)));
    let mut d3 = d1.split(D3);
    assert_eq!([d1.across(&[D1, D3], lines[0]), d3.across(&[D1, D3], lines[1])], stamps);
    assert_eq!(d3.across(&[D3], "OPEN y"), Repeated(opened));
}

#[test]
fn a_stale_route_pays_into_no_dead_row() {
    let mut d1 = TestShard::parent();
    let stamp = d1.local("TRANSFER x y 1 KEY before");
    d1.split(D3);
    assert_eq!(d1.resend(0, &[D1], "TRANSFER x y 1 KEY before"), Done(stamp));
    assert_eq!(d1.routed(0, &[D1], "TRANSFER x y 1 KEY after"), MOVED);
    assert_eq!(d1.across(&[D1], "TRANSFER x y 1 KEY after"), No(Cause::UnknownAccount));
}

#[test]
fn a_child_does_nothing_of_its_own_before_the_cut() {
    let mut d1 = TestShard::parent();
    d1.local("HOLD y x 10 KEY held TTL 1");
    let mut d3 = d1.follower(D3, d1.as_parent());
    d3.wall += 5 * SECOND;
    assert_eq!(d3.routed(8192, &[D2, D3], "TRANSFER y far 1 KEY k"), MOVED);
    assert_eq!((d3.bank.ledger().next_deadline(), d3.balance("y")), (None, None));
    d1.apply(|out| command::put_raise(out, 2000 * SECOND));
    d1.cut(D3);
    d3.catch_up(&d1);
    assert_eq!(d3.journal, d1.journal);
    assert_eq!(d3.resend(8192, &[D2, D3], "TRANSFER y far 1 KEY k"), MOVED);
    assert!(d3.local("TRANSFER y z 1 KEY k").nanos() > 2000 * SECOND);
}

#[test]
fn a_lock_delays_the_cut_and_the_pause_ends_by_itself() {
    let mut d1 = TestShard::parent();
    let pay = |d1: &mut TestShard| (d1.across(&[D1, D2], "TRANSFER far y 1 KEY k"), d1.range);
    let (Yes(vote), first) = pay(&mut d1) else { panic!("no vote") };
    assert_eq!(d1.cut(D3), Other(TxnStatus::Busy));
    assert_eq!(pay(&mut d1).0, MOVED);
    d1.local("TRANSFER x y 1 KEY inside");
    d1.wall += SECOND;
    assert_eq!(d1.cut(D3), Other(TxnStatus::Busy));
    let (Yes(later), second) = pay(&mut d1) else { panic!("the pause goes on") };
    d1.commit((first, vote));
    d1.abort((second, later));
    assert_eq!(d1.split(D3).balance("y"), Some(102));
    assert_eq!(d1.cut(D3), Other(TxnStatus::Invalid));
}

#[test]
fn a_close_has_to_name_every_counted_cluster() {
    let mut d1 = TestShard::parent();
    assert_eq!(d1.step(SplitStep::Cut { child: D3, token: TOKEN }), Other(TxnStatus::Invalid));
    d1.step(SplitStep::Count(3));
    let session = d1.range.session;
    let answers = [0, 1].map(|added| answer(&d1.apply(|out| command::put_close(out, session, added))));
    assert_eq!(answers, [TxnStatus::Busy, TxnStatus::Done].map(Other));
}

#[test]
fn a_wrong_copy_and_a_second_founding_take_no_buckets() {
    let fault = |child: TestShard| child.bank.ledger().copy_status().and_then(|copy| copy.fault);
    let mut d1 = TestShard::parent();
    assert_eq!(fault(d1.follower(D3, Parent { checksum: 1, ..d1.as_parent() })), Some(CopyFault::Differs));
    let before = d1.as_parent();
    d1.split(D3);
    assert_eq!(fault(d1.follower(D3, Parent { token: 8, ..before })), Some(CopyFault::FoundedAgain));
}

#[test]
fn the_plan_counts_everywhere_before_it_cuts() {
    let mut all = [TestShard::parent(), TestShard::added(D2), TestShard::added(D3)];
    let next = |all: &[TestShard; 3], parent| {
        split_plan::next(&all.each_ref().map(|shard| shard.bank.split_status()), parent, TOKEN, true)
    };
    let mut steps = Vec::new();
    for _ in 0..7 {
        if let NextStep::Propose(shard, step) = next(&all, D1).expect("a possible split") {
            all[shard.index()].step(step);
            steps.push(format!("{shard}: {step}"));
        } else {
            assert_eq!(next(&all, D2), Err(SplitError::OtherParent { child: D3, parent: D1 }));
            let [parent, _, child] = &mut all;
            child.catch_up(parent);
        }
    }
    assert_eq!(
        steps,
        ["D3: follow D1", "D1: 3 clusters", "D2: 3 clusters", "D3: 3 clusters", "D1: split into D3"]
    );
    assert_eq!(
        [D1, D2].map(|parent| next(&all, parent)),
        [Ok(NextStep::Done), Err(SplitError::HasBuckets(D3))]
    );
}

#[test]
fn a_copy_from_before_a_restore_gets_no_cut() {
    let mut d1 = TestShard::parent();
    let mut restored = [d1.bank.clone(), TestShard::added(D2).bank];
    d1.local("TRANSFER x y 1 KEY lost");
    let d3 = d1.follower(D3, d1.as_parent());
    crate::bank::begin_restored(&mut restored, 2000).expect("a whole bank");
    let shards = [&restored[0], &restored[1], &d3.bank].map(Bank::split_status);
    assert_eq!(split_plan::next(&shards, D1, TOKEN, true), Err(SplitError::Outdated(D3)));
}

#[test]
fn a_count_that_has_begun_is_finished_although_the_child_lags() {
    let mut d1 = TestShard::parent();
    let mut d3 = TestShard::added(D3);
    d3.step(SplitStep::Follow(d1.as_parent()));
    d1.step(SplitStep::Count(3));
    let shards = [d1, TestShard::added(D2), d3].map(|shard| shard.bank.split_status());
    assert_eq!(split_plan::next(&shards, D1, TOKEN, true), Ok(NextStep::Propose(D2, SplitStep::Count(3))));
}

impl TestShard {
    /// Checks each page of each payer against a scan of all reservations.
    fn check_index_of_holds(&self) {
        let ledger = self.bank.ledger();
        let all = ledger.open_holds();
        let firsts = Vec::from_iter(all.iter_from(0, |_, _| true).map(|(key, ..)| key).chain([0]));
        for (_, payer) in ledger.rows().iter_from(0).zip(0..).filter(|(row, _)| !row.name.is_world()) {
            for &first in &firsts {
                let scanned = all.iter_from(first, move |_, other| other == payer).take(3);
                let page = ledger.open_holds_of(payer, first, 3);
                let found = page.iter_from(first, |_, _| true);
                assert!(found.map(|(key, ..)| key).eq(scanned.map(|(key, ..)| key)), "J11");
            }
        }
    }
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(8))]

    /// `apply` also checks that a state equals the one that its image restores, with its indexes.
    #[cfg_attr(feature = "full", test)]
    fn the_index_of_holds_finds_what_a_scan_finds(
        steps in proptest::collection::vec((0..8, 0..3_usize, 0..6), 30),
        split_at in 0..30_usize,
    ) {
        let mut shards = vec![TestShard::parent()];
        for (index, (kind, holder, key)) in steps.into_iter().enumerate() {
            if index == split_at {
                let child = shards[0].split(D3);
                shards.push(child);
            }
            let account = ["x", "y", "z"][holder];
            let home = if holder == 0 { 0 } else { shards.len() - 1 };
            let shard = &mut shards[home];
            let line = match kind {
                0..4 => format!("HOLD {account} world/EUR 1 KEY k{key} TTL {}", 1 + 20 * kind),
                4 => format!("HOLD world/EUR {account} 1 KEY k{key} TTL 60"),
                5 => format!("POST {account} world/EUR 1 KEY k{key}"),
                _ => format!("VOID {account} KEY k{key}"),
            };

            shard.wall += SECOND;
            shard.across(&[shard.id()], &line);
            for shard in &shards {
                shard.check_index_of_holds();
            }
        }
    }
}
