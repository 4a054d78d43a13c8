//! Blocks of several transactions across shards, which share one lock record (T5, Q3).

use std::sync::Arc;

use super::*;
use crate::bank::Lock;

impl TestShard {
    /// Sends one block in which `a/EUR` pays each of `amounts` to D2. Returns its ids and results.
    fn prepare(&mut self, amounts: &[u64]) -> (TxnRange, Vec<TxnStatus>) {
        let range = TxnRange { first: self.range.first + 1, count: amounts.len() as u32, ..self.range };
        self.range.first += amounts.len() as u64;
        let entries = |out: &mut Vec<u8>| {
            for (seq, amount) in range.seqs().zip(amounts) {
                command::put_entry(
                    out,
                    &request(&format!("TRANSFER a/EUR B/EUR {amount} KEY {seq:03}")),
                    "",
                    |_| true,
                );
            }
        };
        let result = self.apply(|out| command::put_ledger(out, range, &[D1, D2], entries));
        (range, result.unpack().expect("statuses"))
    }
}

#[test]
fn an_outcome_may_cover_any_part_of_a_block() {
    const REFUSED: usize = 3;
    const ABORTED: usize = 5;
    let amounts = [1, 2, 4, 5000, 8, 16, 32, 64];
    for start in 0..amounts.len() {
        for end in start + 1..=amounts.len() {
            let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 1000"]);
            let (block, votes) = d1.prepare(&amounts);
            assert_eq!((votes[REFUSED], d1.bank.locks().len()), (TxnStatus::Declined, 7));
            for part in [start..end, 0..amounts.len()] {
                let commits = |n: &usize| ![REFUSED, ABORTED].contains(n);
                let stamps: Vec<_> = part
                    .clone()
                    .map(|n| commits(&n).then(|| Stamp::new(2000 * SECOND + n as u64, D2)))
                    .collect();
                let ids =
                    TxnRange { first: block.first + part.start as u64, count: part.len() as u32, ..block };
                let result = d1.apply(|out| command::put_stamped_outcome(out, ids, &stamps));
                assert_eq!(result.unpack(), Some(vec![TxnStatus::Done; part.len()]));
                let paid: u64 = part.clone().filter(commits).map(|n| amounts[n]).sum();
                assert_eq!(d1.money("a/EUR"), (-i128::from(paid), 0), "{part:?}");
                let in_doubt = (0..amounts.len()).filter(|n| *n != REFUSED && !part.contains(n));
                let locked = d1.bank.locks().iter().map(|(id, _)| (id.seq - block.first) as usize);
                assert!(locked.eq(in_doubt), "{part:?}");
            }
        }
    }
}

#[test]
fn a_block_meets_the_quota_where_single_transactions_would() {
    let [together, one_by_one] = [12, 1].map(|count| {
        let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 1000"]);
        d1.limits = Limits { lock_bytes: 2000, ..Limits::default() };
        d1.bank = d1.bank.with_limits(&d1.limits);
        [1; 12].chunks(count).flat_map(|amounts| d1.prepare(amounts).1).collect::<Vec<_>>()
    });
    assert_eq!(together, one_by_one);
    assert_eq!([together[1], together[11]], [TxnStatus::Yes, TxnStatus::Contended]);
}

#[test]
fn a_few_locks_do_not_keep_their_whole_block_in_memory() {
    for second_amount in [1, 5000] {
        let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 1000"]);
        let (block, _) = d1.prepare(&[1, second_amount, 1, 1, 1, 1]);
        let lock = d1.bank.locks().get(&block.id(block.first)).expect("a lock");
        let Lock::Named(record) = lock.record else { panic!("{lock:?}") };
        let record = Arc::downgrade(record);
        let rest = TxnRange { first: block.first + 1, count: 5, ..block };
        d1.apply(|out| command::put_stamped_outcome(out, rest, &[None; 5]));
        assert_eq!((d1.bank.locks().len(), record.strong_count()), (1, 0));
    }
}
