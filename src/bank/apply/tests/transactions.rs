//! Transactions of several transfers.

use super::*;
use crate::base::config::Rules;
use crate::base::config::limits::LOCK_BYTES;

const ALL: [ShardId; 3] = [ShardId(1), ShardId(2), ShardId(3)];
const NO: TxnStatus = TxnStatus::Aborted(Reason::InsufficientBalance);

impl Log {
    pub(crate) fn transaction(
        &mut self,
        session: Session,
        seq: u64,
        shards: &[ShardId],
        transfers: &[Transfer],
    ) -> TxnStatus {
        self.put(|out| command::put_transaction(out, TxnId { session, seq }, shards, transfers, None, None))
            [0]
    }

    /// The first of three shards with four accounts each, where such transactions are allowed.
    fn with_three_shards() -> (Log, Session) {
        let topology = Topology { clusters: 3, servers_per_cluster: 1, accounts: 12, initial_balance: 10 };
        let mut log =
            Log { bank: Bank::new(topology, D1), effects: SlotEffects::default(), committed: Vec::new() };
        log.put(|out| command::put_level(out, Rules { level: 2, locks: Locks::Shared }, ""));
        log.put(command::put_open);
        let BlockResult::Opened(session) = log.effects.results[0] else { panic!("an open opens") };
        (log, session)
    }
}

#[test]
fn money_that_comes_in_may_go_out_at_the_same_moment() {
    let (mut log, s) = Log::with_three_shards();
    assert_eq!(log.transaction(s, 1, &[D1], &[t(2, 3, 25), t(1, 2, 8), t(4, 2, 7)]), TxnStatus::Committed);
    assert_eq!([1, 2, 3, 4].map(|account| log.balance(account)), [2, 0, 35, 3]);
    let transfers: Vec<Transfer> = log.committed.iter().map(|committed| committed.transfer).collect();
    assert_eq!((transfers, log.effects.commits), (vec![t(2, 3, 25), t(1, 2, 8), t(4, 2, 7)], 1));
    // All or nothing.
    assert_eq!(log.transaction(s, 2, &[D1], &[t(3, 1, 5), t(4, 1, 4)]), NO);
    assert_eq!([1, 2, 3, 4].map(|account| log.balance(account)), [2, 0, 35, 3]);
    assert_eq!(log.transaction(s, 1, &[D1], &[t(2, 3, 25), t(1, 2, 8), t(4, 2, 7)]), TxnStatus::Committed);
    assert_eq!(log.balance(3), 35, "a repetition");
}

/// A YES takes only the net debit from an account. An abort gives it back, and a commit applies the
/// credits.
#[test]
fn several_shards_agree_on_several_transfers() {
    let (mut log, s) = Log::with_three_shards();
    let pays = [t(1, 5, 9), t(9, 1, 4)];
    let gets = [t(2, 5, 3), t(9, 2, 4)];
    for (seq, commit, after) in [(1, false, [10, 10]), (3, true, [5, 11])] {
        assert_eq!(log.transaction(s, seq, &ALL, &pays), TxnStatus::Yes);
        assert_eq!(log.transaction(s, seq + 1, &ALL, &gets), TxnStatus::Yes);
        // Locked money cannot be spent. A debit that the transactions in doubt may still cover is
        // contended, and a larger one is refused.
        assert_eq!(log.transfer(s, 10 + seq, t(1, 3, 6)), TxnStatus::Contended);
        assert_eq!(log.transfer(s, 11 + seq, t(1, 3, 99)), NO);
        assert_eq!(log.bank.total(), 40);
        assert_eq!(
            (log.outcome(s, seq, commit), log.outcome(s, seq + 1, commit)),
            (TxnStatus::Done, TxnStatus::Done)
        );
        assert_eq!([1, 2].map(|account| log.balance(account)), after);
    }
    assert_eq!(log.committed.iter().map(|c| c.transfer).collect::<Vec<_>>(), gets);
    let id = TxnId { session: s, seq: 4 };
    assert!(log.effects.tally.general_commits().eq([(id, &ALL[..])]));
    assert!(log.bank.locks().is_empty());
}

#[test]
fn a_transaction_belongs_to_its_participants() {
    let (mut log, s) = Log::with_three_shards();
    let unknown = TxnStatus::Aborted(Reason::UnknownAccount);
    let two = [D1, ShardId(3)];
    assert_eq!(log.transaction(s, 1, &two, &[t(1, 9, 1), t(1, 5, 1)]), unknown, "a shard is missing");
    assert_eq!(log.transaction(s, 2, &two, &[t(1, 9, 1), t(9, 10, 1)]), unknown, "nothing of this shard");
    assert_eq!(log.transaction(s, 3, &two, &[t(1, 9, 1), t(1, 99, 1)]), unknown);
    assert_eq!(
        log.transaction(s, 4, &two, &[t(1, 99, 1), t(1, 9, 0)]),
        TxnStatus::Aborted(Reason::InvalidAmount)
    );
    assert_eq!(log.transaction(s, 5, &two, &[t(1, 9, 1)]), TxnStatus::Yes);
    assert_eq!(log.transaction(s, 5, &two, &[t(2, 9, 1)]), TxnStatus::Aborted(Reason::IdReused));
    assert_eq!(log.prepare(s, 5, t(1, 5, 1)), TxnStatus::Aborted(Reason::IdReused));
}

#[test]
fn nobody_has_more_than_all_money() {
    let (mut log, s) = Log::with_three_shards();
    let two = [D1, ShardId(2)];
    assert_eq!(log.transaction(s, 1, &two, &[t(5, 1, i64::MAX), t(6, 1, i64::MAX), t(7, 1, i64::MAX)]), NO);
    assert_eq!(log.transaction(s, 2, &two, &[t(1, 5, i64::MAX), t(1, 6, i64::MAX), t(1, 7, i64::MAX)]), NO);
}

/// With exclusive locks, an account in one transaction is unavailable to all others.
#[test]
fn an_exclusive_lock_keeps_transactions_away_as_well() {
    let (mut log, s) = Log::with_three_shards();
    log.put(|out| command::put_level(out, Rules { level: 2, locks: Locks::Exclusive }, ""));
    let locked = TxnStatus::Aborted(Reason::LockContention);
    assert_eq!(log.transaction(s, 1, &ALL, &[t(1, 5, 1), t(9, 2, 1)]), TxnStatus::Yes);
    assert_eq!((log.transfer(s, 2, t(2, 3, 1)), log.prepare(s, 3, t(5, 1, 1))), (locked, locked));
    assert_eq!(log.transaction(s, 4, &[D1], &[t(3, 4, 1), t(4, 2, 1)]), locked);
    assert_eq!(log.transaction(s, 5, &[D1], &[t(3, 4, 1), t(4, 3, 1)]), TxnStatus::Committed);
}

/// Shards with older rules never get here, because their servers could not read the block.
#[test]
fn older_rules_know_no_blocks_of_one_transaction() {
    let (mut log, s) = Log::new();
    assert_eq!(log.transaction(s, 1, &[D1], &[t(1, 2, 1), t(2, 3, 1)]), TxnStatus::Invalid);
    assert_eq!(log.bank.sessions().status(TxnId { session: s, seq: 1 }), None);
}

/// One client could otherwise fill the memory of every server.
#[cfg_attr(feature = "full", test)]
fn what_in_doubt_transactions_take_is_limited() {
    let (mut log, s) = Log::with_three_shards();
    let transfers = vec![t(5, 1, 1); Transfer::MAX_PER_TRANSACTION];
    let mut prepared = 0;
    while log.transaction(s, prepared + 1, &ALL, &transfers) == TxnStatus::Yes {
        prepared += 1;
    }
    assert_eq!(prepared, LOCK_BYTES / (24_000 + 41 + 6));
    assert_eq!(
        log.bank.sessions().status(TxnId { session: s, seq: prepared + 1 }),
        None,
        "it may come again"
    );
    log.outcome(s, 1, false);
    assert_eq!(log.transaction(s, prepared + 1, &ALL, &transfers), TxnStatus::Yes);
}

#[cfg_attr(feature = "full", test)]
fn locks_that_wait_for_one_shard_leave_room_for_others() {
    let (mut log, s) = Log::with_three_shards();
    log.put(|out| command::put_level(out, Rules { level: 6, locks: Locks::Shared }, ""));
    let [of_second, of_third] = [5, 9].map(|payer| vec![t(payer, 1, 1); Transfer::MAX_PER_TRANSACTION]);
    let votes = (1..).map(|seq| (seq, log.transaction(s, seq, &ALL[..2], &of_second)));
    let (seq, refusal) = votes.into_iter().find(|(_, vote)| *vote != TxnStatus::Yes).expect("a limit");
    assert_eq!(refusal, TxnStatus::Contended);
    assert_eq!(log.transaction(s, seq + 1, &[D1, ALL[2]], &of_third), TxnStatus::Yes, "Q3");
}
