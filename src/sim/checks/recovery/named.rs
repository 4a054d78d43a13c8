//! Checks named accounts after a recovery: each transaction is complete or reported as partial, and
//! clients can retry their requests (R2, R4).

use std::collections::BTreeSet;

use super::ReplayedShard;
use crate::bank::command::{self, KeyFinding, LedgerEntry, TxnRange};
use crate::bank::named::JournalEvent;
use crate::bank::{Bank, BlockResult, KeyAnswer, SlotEffects, TxnStatus, VoteNote};
use crate::base::config::{BucketMap, Limits};
use crate::base::types::{Session, ShardId, Value};
use crate::base::vec_map::VecMap;
use crate::ledger::{Account, Cause, Decline, Kind, Request, Stamp};
use crate::operate::reconcile::{Reconciled, RecoveryItem};
use crate::sim::serializability::ledger::home_at;
use crate::sim::world::World;

/// The requests that have moved money, each with the shards that have its event.
type PaymentsByStamp = VecMap<Stamp, (Request, Vec<ShardId>)>;

/// A recovered shard to which clients send their requests again.
struct Restarted<'a> {
    bank: Bank,
    events: &'a [JournalEvent<'a>],
    session: Session,
    range_code: u16,
}

fn apply(bank: &mut Bank, put: impl FnOnce(&mut Vec<u8>)) -> BlockResult {
    let mut bytes = Vec::new();
    let mut effects = SlotEffects::default();
    put(&mut bytes);
    bank.apply(bank.applied().next(), &Value(bytes.into()), &mut effects);
    effects.results.remove(0)
}

impl Restarted<'_> {
    /// Retries a request whose idempotency key belongs to this shard, and returns the shard's vote.
    fn retry(&mut self, request: &Request, participants: &[ShardId]) -> BlockResult {
        let mut bytes = Vec::new();
        command::put_entry(&mut bytes, request, "", |_| true);
        let entry = LedgerEntry::decode(&bytes).expect("it was just encoded");
        let judge = |event: &JournalEvent<'_>| {
            let opens = |other: LedgerEntry<'_>| {
                matches!(other.kind, Kind::Open(_)) && other.account == entry.account
            };
            let found = match entry.kind {
                Kind::Open(_) => event.entry.is_some_and(opens).then(KeyFinding::nothing),
                _ => KeyFinding::of(&entry, event),
            };
            Some((0, found?.compared(&entry, event)))
        };
        let finding = self.events.iter().rev().find_map(judge);
        let range = TxnRange { session: self.session, first: self.bank.applied().0, count: 1 };
        let searched = self.bank.ledger().head().position;
        apply(&mut self.bank, |out| {
            command::put_ledger(out, range, participants, |out| out.extend(&bytes));
            command::set_range_code(out, self.range_code);
            command::set_findings(out, searched, finding.as_slice());
        })
    }
}

/// Starts the recovered shards. Added shards use sessions of the founding shards.
fn restart<'a>(map: &BucketMap, banks: Vec<Bank>, events: &'a [Vec<JournalEvent<'a>>]) -> Vec<Restarted<'a>> {
    let mut banks: Vec<Bank> = banks.into_iter().map(|bank| bank.with_limits(&Limits::default())).collect();
    let open = |bank| match apply(bank, command::put_open) {
        BlockResult::Opened(session) => session,
        other => panic!("R1: a recovered shard opens no session: {other:?}"),
    };
    let sessions: Vec<Session> = banks.iter_mut().take(map.founders().into()).map(open).collect();
    let shards = (1..).map(ShardId).zip(banks).zip(events).zip(sessions.into_iter().cycle());
    shards
        .map(|(((shard, bank), events), session)| Restarted {
            bank,
            events,
            session,
            range_code: map.range_code(shard),
        })
        .collect()
}

fn home(map: &BucketMap, request: &Request) -> ShardId {
    request.account().home_in(map).expect("`world` owns no request")
}

fn participants(map: &BucketMap, request: &Request, at: Stamp) -> Vec<ShardId> {
    let accounts = request.transfers().iter().flat_map(|one| [&one.from, &one.to]);
    accounts.filter_map(|account| home_at(map, account, at)).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns the surviving part of the transaction at `stamp`, if the recovery reported it as
/// partial.
fn part(items: &[RecoveryItem], stamp: Stamp) -> Option<&Request> {
    items.iter().find_map(|item| match item {
        RecoveryItem::Partial(other, part) if *other == stamp => Some(&**part),
        _ => None,
    })
}

/// Checks the named accounts of a recovered bank. `is_overruled` says that the surviving logs
/// contain votes for values that the real shards never decided.
pub(super) fn check(world: &World, shards: &[ReplayedShard], recovered: Reconciled, is_overruled: bool) {
    let Reconciled { banks, events: added, items, .. } = recovered;
    let map = &super::splits::joined_map(world, shards);
    let events: Vec<Vec<JournalEvent<'_>>> = shards
        .iter()
        .zip(&added)
        .map(|(shard, added)| JournalEvent::all(&shard.journal).chain(JournalEvent::all(added)).collect())
        .collect();
    let mut paid = PaymentsByStamp::new();
    for (shard, event) in
        (1..).map(ShardId).zip(&events).flat_map(|(shard, all)| all.iter().map(move |event| (shard, event)))
    {
        let is_copy = map.buckets_at(event.shard_time, shard).is_empty();
        let Some(entry) = event.entry.filter(|entry| entry.kind.pays() && !is_copy) else { continue };
        let memo = String::from_utf8_lossy(entry.memo);
        assert!(entry.has_all_transfers(), "R2: {shard} keeps only a part of {}", event.stamp);
        let new = || {
            (world.request_with_memo(&memo).expect("L5: a client has asked for each transaction"), Vec::new())
        };
        paid.entry(event.stamp).or_insert_with(new).1.push(shard);
    }
    check_sides(map, &paid, &items, &banks);
    let mut restarted = restart(map, banks, &events);
    // In the first pass the keys are in the shards' states, and in the second only in their
    // journals (J3).
    for _ in 0..2 {
        for (stamp, (request, _)) in &paid {
            let vote =
                restarted[home(map, request).index()].retry(request, &participants(map, request, Stamp::MAX));
            let expected = part(&items, *stamp)
                .map_or(VoteNote::from(*stamp), |_| VoteNote::from(Decline::from(Cause::KeyReused)));
            assert_eq!(
                vote.notes().next(),
                Some(Some(expected)),
                "R2: the retry of {request} after a recovery"
            );
        }
        if !is_overruled {
            let complete = paid.iter().filter(|(stamp, _)| part(&items, **stamp).is_none());
            retry_earlier(
                world,
                map,
                &mut restarted,
                &items,
                &complete.map(|(_, (request, _))| request).collect::<Vec<_>>(),
            );
        }
        for shard in &mut restarted {
            apply(&mut shard.bank, |out| command::put_forget(out, u64::MAX));
        }
    }
}

/// Checks that exactly the participants have each payment, and that the payments add up to the
/// balances.
fn check_sides(map: &BucketMap, paid: &PaymentsByStamp, items: &[RecoveryItem], banks: &[Bank]) {
    let mut balances = VecMap::<&Account, i128>::new();
    for (stamp, (request, found)) in paid {
        let kept = part(items, *stamp).unwrap_or(request);
        assert_eq!(
            *found,
            participants(map, kept, *stamp),
            "R2: the shards that have {request} after a recovery"
        );
        for one in kept.transfers() {
            *balances.entry(&one.from).or_default() -= i128::from(one.amount.0);
            *balances.entry(&one.to).or_default() += i128::from(one.amount.0);
        }
    }
    for (account, expected) in balances {
        let found: i128 =
            banks.iter().filter_map(|bank| bank.ledger().account(account)).map(|info| info.balance).sum();
        assert_eq!(found, expected, "R2: the balance of {account} after a recovery");
    }
}

/// Retries the lost requests that opened accounts, and the reservations that the requests in `paid`
/// have posted.
fn retry_earlier(
    world: &World,
    map: &BucketMap,
    restarted: &mut [Restarted<'_>],
    items: &[RecoveryItem],
    paid: &[&Request],
) {
    for event in &world.checker.events {
        let owner = home(map, &event.request);
        let request = &event.request;
        let shard = &mut restarted[owner.index()];
        let spends = |post: &&Request| {
            (post.kind, &post.account, &post.key) == (Kind::Post, &request.account, &request.key)
        };
        match request.kind {
            Kind::Open(limit) if items.contains(&RecoveryItem::Opened(request.account.to_string())) => {
                let stamp = shard.retry(request, &[owner]).notes().flatten().find_map(VoteNote::stamp);
                let found =
                    shard.bank.ledger().account(&request.account).map(|info| (Some(info.opened), info.limit));
                assert_eq!(found, Some((stamp, limit)), "R2: the retry of {request} after a recovery");
            }
            Kind::Hold { .. } if paid.iter().any(spends) => {
                let vote = shard.retry(request, &[owner]);
                assert!(
                    vote.has(TxnStatus::Keyed(KeyAnswer::Done)),
                    "R2: {request} gets {vote:?} after a recovery"
                );
            }
            _ => {}
        }
    }
}
