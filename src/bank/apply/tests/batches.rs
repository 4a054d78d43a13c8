//! The fast path for blocks of unused sequence numbers gives the same results as the general path.

use super::*;
use crate::bank::levels::Feature;
use crate::bank::participant::SlotTally;
use crate::base::config::Rules;

/// Applies transfers or prepares from sequence number 3 on. Returns all their observable effects.
fn outcome_of(
    log: &mut Log,
    session: Session,
    shards: &[ShardId],
    transfers: &[Transfer],
) -> impl PartialEq + std::fmt::Debug + use<> {
    let range = TxnRange { session, first: 3, count: transfers.len() as u32 };
    let statuses = log.put(|out| command::put_narrow(out, range, shards, transfers));
    assert_eq!(log.bank.digest(), log.bank.compute_digest());
    let SlotEffects { tally: SlotTally { prepared, aborted, .. }, commits, .. } = log.effects.clone();
    let committed: Vec<_> = log.committed.iter().map(|one| (one.id, one.transfer)).collect();
    let again = log.put(|out| command::put_narrow(out, range, shards, transfers));
    (statuses, again, prepared, aborted, commits, committed, [1, 2, 3, 4].map(|account| log.balance(account)))
}

proptest! {
    #[test]
    fn a_batch_has_the_results_of_its_transfers_one_by_one(
        rows in prop::collection::vec((1..5_u64, 1..4_u64, prop_oneof![9 => Just(1), 1 => 0..30_i64]), 1..150),
        is_across: bool,
    ) {
        let transfer = |(from, step, amount)| match is_across {
            false => t(from, (from + step - 1) % 4 + 1, amount),
            true if step == 1 => t(from, 5, amount),
            true => t(5, from, amount),
        };
        let (transfers, shards): (Vec<_>, _) = (rows.into_iter().map(transfer).collect(), &BOTH[..=is_across.into()]);
        let [(mut fast, session), (mut slow, _)] = [(); 2].map(|()| Log::new());
        for log in [&mut fast, &mut slow] {
            log.put(|out| command::put_level(out, Rules { level: Feature::NamedAccounts.level(), locks: Locks::Shared }, ""));
        }
        // A register with a later sequence number disables the fast path.
        slow.fence(session, 200);
        prop_assert_eq!(outcome_of(&mut fast, session, shards, &transfers), outcome_of(&mut slow, session, shards, &transfers));
    }
}

#[test]
fn a_batch_that_reaches_beyond_the_window_is_executed_only_inside() {
    let (mut log, session) = Log::new();
    let range = TxnRange { session, first: SESSION_WINDOW, count: 2 };
    let statuses = log.put(|out| command::put_transfers(out, range, &[t(1, 2, 1); 2]));
    assert_eq!((statuses, log.balance(1)), (vec![TxnStatus::Committed, TxnStatus::Busy], 9));
}
