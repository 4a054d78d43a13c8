//! A shard's record of the expired sessions of other shards (T7): a floor at level 0, and spans at
//! level 1, where it has capacity for more sessions.

use std::assert_matches;

use super::*;
use crate::bank::command::SessionSpan;
use crate::base::config::Rules;
use crate::base::config::limits::SESSION_UNIT_BYTES;

const SHARED: Rules = Rules { level: 1, locks: Locks::Shared };

fn empty(shard: ShardId, limits: &Limits) -> Log {
    let bank = Bank::new(bank().topology, shard).with_limits(limits);
    Log { bank, effects: SlotEffects::default(), committed: Vec::new() }
}

fn at_level_1(shard: ShardId, limits: &Limits) -> Log {
    let mut log = empty(shard, limits);
    assert_eq!(log.put(|out| command::put_level(out, SHARED, "")), [TxnStatus::Done]);
    log
}

impl Log {
    fn open_for_client_ids(&mut self) -> Option<Session> {
        self.put(command::with_client_id::put_open);
        match self.effects.results[0] {
            BlockResult::Opened(session) => Some(session),
            _ => None,
        }
    }

    fn expire_span(&mut self, session: Session, first: u64, last: u64) -> TxnStatus {
        self.put(|out| command::put_expire_span(out, session, SessionSpan { first, last }))[0]
    }

    fn issue_more(&mut self) -> TxnStatus {
        self.put(command::put_more_sessions)[0]
    }
}

/// Without this check, a late prepare of an expired session would lock its account forever.
#[test]
fn below_the_floor_nothing_unknown_comes_to_life() {
    let mut log = Log { bank: bank(), effects: SlotEffects::default(), committed: Vec::new() };
    assert_eq!(log.fence(foreign(2), 1), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(log.expire(foreign(9), &[]), TxnStatus::Invalid, "it was never closed here");
    assert_eq!(log.close(foreign(9)), TxnStatus::Done);
    assert_eq!(log.expire(foreign(9), &[foreign(2), foreign(4)]), TxnStatus::Done);
    for number in [1, 3, 5, 8, 9] {
        assert_eq!(log.prepare(foreign(number), 1, t(1, 5, 1)), TxnStatus::Expired, "{number}");
        assert!(log.bank.sessions().is_expired(foreign(number)));
    }
    // A known session, one that the expiry listed as live, and one that was issued later.
    for (number, account) in [(2, 1), (4, 2), (10, 3)] {
        assert_eq!(log.prepare(foreign(number), 2, t(account, 5, 1)), TxnStatus::Yes, "{number}");
    }
    // A session that an old leader lists as live may have expired since.
    assert_eq!(
        (log.outcome(foreign(4), 2, false), log.close(foreign(4))),
        (TxnStatus::Done, TxnStatus::Done)
    );
    assert_eq!(log.expire(foreign(4), &[]), TxnStatus::Done);
    assert_eq!(
        (log.close(foreign(10)), log.outcome(foreign(10), 2, false)),
        (TxnStatus::Yes, TxnStatus::Done)
    );
    assert_eq!(log.expire(foreign(10), &[foreign(2), foreign(4)]), TxnStatus::Done);
    assert_eq!((log.bank.sessions().count(), log.fence(foreign(4), 1)), (1, TxnStatus::Expired));
    assert_eq!(log.bank.digest(), digest_anew(&log.bank));
}

/// Without the span, a late prepare of an expired session would lock its account forever. If the
/// span included a live neighbour, one shard would refuse a transaction that another shard accepts.
#[test]
fn what_lies_in_a_span_never_comes_to_life() {
    let mut log = at_level_1(D1, &Limits::default());
    assert_eq!(log.fence(foreign(4), 1), TxnStatus::Aborted(Reason::NoQuorum));
    assert_eq!(log.expire_span(foreign(6), 5, 8), TxnStatus::Invalid, "it was never closed here");
    assert_eq!(log.close(foreign(6)), TxnStatus::Done);
    assert_eq!(log.expire_span(foreign(6), 4, 8), TxnStatus::Done);
    for number in 5..=8 {
        assert_eq!(log.prepare(foreign(number), 1, t(1, 5, 1)), TxnStatus::Expired, "{number}");
        assert!(log.bank.sessions().is_expired(foreign(number)));
    }
    // A known session, and the neighbours of the span.
    for (number, account) in [(3, 1), (4, 2), (9, 3)] {
        assert_eq!(log.prepare(foreign(number), 2, t(account, 5, 1)), TxnStatus::Yes, "{number}");
    }
    // Duplicate expiries change nothing, whatever their spans are.
    assert_eq!(log.expire_span(foreign(6), 1, 20), TxnStatus::Done);
    assert_eq!((log.bank.participant.sessions.expired().len(), log.bank.sessions().count()), (1, 3));
    assert!(!log.bank.sessions().is_expired(foreign(20)));
    assert_eq!(log.bank.digest(), digest_anew(&log.bank));
}

/// A server that knows only level 0 could not apply these entries.
#[test]
fn level_0_knows_neither_spans_nor_more_sessions() {
    let mut log = empty(D1, &Limits { sessions: 1, ..Limits::default() });
    assert_eq!((log.issue_more(), log.close(foreign(6))), (TxnStatus::Invalid, TxnStatus::Done));
    assert_eq!(log.expire_span(foreign(6), 6, 6), TxnStatus::Invalid);
    assert!(log.open_for_client_ids().is_some() && log.open_for_client_ids().is_none());
    assert_eq!(log.close(foreign(7)), TxnStatus::Busy, "the issuer has one session at most");
    assert_eq!(log.bank.digest(), log.bank.compute_digest());
    // The rules alone give this shard capacity for more sessions of other shards. It issues no more
    // itself, because its rules say nothing about those of the other shards.
    log.put(|out| command::put_level(out, SHARED, ""));
    assert_eq!((log.open_for_client_ids(), log.close(foreign(7))), (None, TxnStatus::Done));
    assert_eq!(log.expire_span(foreign(6), 6, 6), TxnStatus::Done);
    assert_eq!((log.issue_more(), log.issue_more()), (TxnStatus::Done, TxnStatus::Done));
    assert!(log.open_for_client_ids().is_some());
    assert_eq!(log.bank.digest(), log.bank.compute_digest());
}

/// Without the limit on their size, clients that use up all their ids would fill sixty times as
/// much memory on every server as at level 0.
#[test]
fn sessions_use_capacity_by_their_number_and_their_size() {
    let limits = Limits { sessions: 2, more_sessions: 6, ..Limits::default() };
    let mut log = at_level_1(D1, &limits);
    let first = log.open_for_client_ids().expect("free capacity");
    assert!(log.open_for_client_ids().is_some() && log.open_for_client_ids().is_none());
    assert_eq!(log.issue_more(), TxnStatus::Done);
    assert_eq!((log.bank.sessions().used_capacity(), log.bank.sessions().capacity()), (2, 6));
    let transfers = vec![t(1, 2, 0); SESSION_UNIT_BYTES / 16];
    let range = TxnRange { session: first, first: 1, count: transfers.len() as u32 };
    log.put(|out| command::with_client_id::put_transfers(out, range, &transfers));
    assert_eq!((log.bank.sessions().used_capacity(), log.bank.sessions().capacity_used_by(first)), (4, 3));
    assert!(
        log.open_for_client_ids().is_some()
            && log.open_for_client_ids().is_some()
            && log.open_for_client_ids().is_none()
    );
    assert_eq!((log.close(first), log.expire_span(first, 1, 1)), (TxnStatus::Done, TxnStatus::Done));
    assert_eq!(log.bank.sessions().used_capacity(), 3);
}

/// No client is served without a coordinator's session.
#[test]
fn the_size_of_clients_sessions_takes_no_capacity_from_coordinators() {
    let mut log = at_level_1(D1, &Limits { sessions: 2, more_sessions: 6, ..Limits::default() });
    let session = log.open_for_client_ids().expect("free capacity");
    assert_eq!(log.issue_more(), TxnStatus::Done);
    let transfers = vec![t(1, 2, 0); SESSION_UNIT_BYTES / 4];
    let range = TxnRange { session, first: 1, count: transfers.len() as u32 };
    log.put(|out| command::with_client_id::put_transfers(out, range, &transfers));
    assert!(log.bank.sessions().used_capacity() >= 6 && log.open_for_client_ids().is_none());
    log.put(command::put_open);
    assert_matches!(log.effects.results[0], BlockResult::Opened(_));
}

proptest! {
    /// T7: an issuer opens, forgets and retires sessions in any order, and its messages to another
    /// shard arrive late and more than once. That shard never treats a live session as expired,
    /// remembers each session that it was told to expire, and keeps fewer spans than there were
    /// sessions at a time.
    #[cfg_attr(feature = "full", test)]
    fn spans_tell_the_truth_in_any_order(
        steps in prop::collection::vec((0u8..6, any::<prop::sample::Index>()), 1..150)
    ) {
        let limits = Limits { more_sessions: 8, ..Limits::default() };
        let mut issuer = at_level_1(ShardId(2), &limits);
        let mut other = at_level_1(D1, &limits);
        issuer.issue_more();
        let mut sent = Vec::new();
        let mut retired = std::collections::BTreeSet::new();
        for (kind, index) in steps {
            let live: Vec<Session> = issuer.bank.sessions().issued().map(|(session, _)| session).collect();
            match kind {
                0 | 1 => _ = issuer.open_for_client_ids(),
                _ if live.is_empty() => {}
                // The other shard has never seen this session.
                2 if !other.bank.participant.sessions.table().contains(*index.get(&live)) => {
                    let session = *index.get(&live);
                    issuer.close(session);
                    prop_assert_eq!(issuer.expire(session, &[]), TxnStatus::Done);
                }
                2 | 3 => {
                    let session = *index.get(&live);
                    sent.push((session, issuer.bank.sessions().expired_around(session)));
                    prop_assert_eq!((issuer.close(session), other.close(session)), (TxnStatus::Done, TxnStatus::Done));
                    let SessionSpan { first, last } = sent[sent.len() - 1].1;
                    prop_assert_eq!(other.expire_span(session, first, last), TxnStatus::Done);
                    prop_assert_eq!(issuer.expire_span(session, first, last), TxnStatus::Done);
                    retired.insert(session);
                }
                4 => _ = other.fence(*index.get(&live), 1),
                _ if sent.is_empty() => {}
                _ => {
                    let (session, SessionSpan { first, last }) = *index.get(&sent);
                    prop_assert_eq!(other.expire_span(session, first, last), TxnStatus::Done);
                }
            }
            for (session, _) in issuer.bank.sessions().issued() {
                prop_assert!(!other.bank.sessions().is_expired(session), "{}", session);
            }
            prop_assert!(retired.iter().all(|session| other.bank.sessions().is_expired(*session)));
            prop_assert!(other.bank.participant.sessions.expired().len() <= 2 * 8, "{:?}", other.bank.participant.sessions.expired());
            prop_assert_eq!(other.bank.digest(), digest_anew(&other.bank));
        }
    }
}
