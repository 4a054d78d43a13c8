//! Tests the wall time in a leader's slots (L4), and answers that wait for a final account (L6,
//! L11).

use super::*;
use crate::bank::{KeyAnswer, TxnStatus};
use crate::base::config::rules::SERVING_LEVEL;
use crate::coordinator::message::QueryRound;
use crate::ledger::{self, Account, Amount, Limit, Query, Stamp, Unread};
use crate::paxos::message::Prepare;
use crate::shard::leadership::LeaderStatus;

const S3: NodeId = NodeId(3);
const SECOND: u64 = 1_000_000_000;
pub(super) const TODAY: u64 = 1_800_000_000 * SECOND;
const YEAR: u64 = 365 * 24 * 3600 * SECOND;
const BOTH: [ShardId; 2] = [ShardId(1), ShardId(2)];

/// Returns a named account whose home is `shard`.
pub(super) fn account_in(shard: ShardId) -> Account {
    let accounts = (0..).map(|n| format!("{n}/EUR").parse::<Account>().expect("a name"));
    accounts.into_iter().find(|account| account.home(&THREES.placement()) == Some(shard)).expect("some name")
}

fn one(seq: u64) -> TxnRange {
    TxnRange { session: Session::new(ShardId(2), 1), first: seq, count: 1 }
}

pub(super) fn submit(request: u64, put: impl FnOnce(&mut Vec<u8>)) -> Input {
    let mut blocks = Vec::new();
    put(&mut blocks);
    Input::Request {
        client: ClientId(1),
        request: ShardRequest::Submit { request, blocks: Value(blocks.into()) },
    }
}

fn execute(seq: u64, shards: &[ShardId], request: &ledger::Request) -> Input {
    let entry = |out: &mut Vec<u8>| command::put_entry(out, request, "", |_| true);
    submit(seq, |out| command::put_ledger(out, one(seq), shards, entry))
}

pub(super) fn open() -> Input {
    execute(1, &BOTH[..1], &ledger::Request::open(&account_in(BOTH[0]), Limit::NONE))
}

pub(super) fn clock(from: NodeId, wall: u64) -> Input {
    if from == S1 {
        Input::WallTime(wall)
    } else {
        Input::Peer { from, message: NamedMessage::WallTime(wall).into() }
    }
}

#[test]
fn a_slot_has_the_latest_time_that_a_majority_has_reached() {
    for (clocks, expected) in [
        ([TODAY + 60 * YEAR, TODAY, TODAY + 5], TODAY + 5),
        ([TODAY, TODAY + 60 * YEAR, TODAY + 5], TODAY + 5),
        ([TODAY - 50 * YEAR, TODAY, TODAY + 5], TODAY),
        ([u64::MAX; 3], Stamp::MAX_WALL_NANOS),
    ] {
        let (mut shard, now) = leader_of_three();
        let readings = [S1, S2, S3].into_iter().zip(clocks).rev().map(|(from, wall)| clock(from, wall));
        turn_of_many(&mut shard, now, readings.chain([open()]).collect());
        decide(&mut shard, now, 1);
        assert_eq!(shard.bank().ledger().time(), expected, "{clocks:?}");
    }
}

#[test]
fn a_request_waits_for_recent_readings_of_a_majority() {
    let (mut shard, now) = leader_of_three();
    turn(&mut shard, now, clock(S2, TODAY));
    shard.services.wall_clocks.record_own_reading(
        now + Duration::from_secs(2),
        TODAY + YEAR,
        &shard.settings,
    );
    let later = now + Duration::from_secs(2);
    shard.services.wall_clocks.end_turn(
        later,
        shard.leader_status(later),
        &shard.bank,
        &shard.settings,
        &mut shard.requests,
    );
    assert_eq!(shard.services.wall_clocks.agreed(), None, "the reading of S2 is too old");

    let (mut shard, now) = leader_of_three();
    turn_of_many(&mut shard, now, vec![clock(S1, TODAY + YEAR), open()]);
    assert!(shard.queue().0 == 1 && !shard.has_backlog());
    turn(&mut shard, now, clock(S3, TODAY - SECOND / 5));
    assert!(!shard.has_backlog(), "this reading may be stale");
    let now = now + Duration::from_millis(200);
    turn(&mut shard, now, clock(S3, TODAY));
    decide(&mut shard, now, 1);
    assert_eq!(shard.bank().ledger().time(), TODAY);
    assert_eq!(shard.clock_difference(now), Duration::from_nanos(YEAR + SECOND / 5));
}

#[test]
fn an_idle_leader_ends_a_reservation() {
    let (mut shard, now) = leader_of_three();
    let [from, to] = BOTH.map(account_in);
    let hold =
        execute(2, &BOTH[..1], &ledger::Request::hold("k", &from, &to, Amount(5), Duration::from_secs(9)));
    turn_of_many(&mut shard, now, vec![clock(S1, TODAY), clock(S2, TODAY), open(), hold]);
    decide(&mut shard, now, 1);
    for (wall, slot, reservations) in [(TODAY + 9 * SECOND - 1, 1, 1), (TODAY + 9 * SECOND, 2, 0)] {
        turn_of_many(&mut shard, now, vec![clock(S1, wall), clock(S2, wall)]);
        assert_eq!(shard.replica().position(), Slot(slot));
        decide(&mut shard, now, slot);
        assert_eq!(shard.bank().ledger().open_reservations(), reservations);
    }
}

#[test]
fn an_account_is_settled_once_its_earlier_votes_are_decided() {
    let (mut shard, now) = leader_of_three();
    let [from, to] = BOTH.map(account_in);
    let pay =
        |seq: u64| execute(seq, &BOTH, &ledger::Request::transfer(&seq.to_string(), &from, &to, Amount(1)));
    let limit = execute(3, &BOTH[..1], &ledger::Request::limit(&from, Limit::of(Amount(5))));
    turn_of_many(&mut shard, now, vec![clock(S1, TODAY), clock(S2, TODAY), open(), pay(2), limit, pay(4)]);
    decide(&mut shard, now, 1);
    let request = ShardRequest::Account {
        request: 9,
        account: from,
        settled: Some(Stamp::new(TODAY + 2, BOTH[0])),
        range_code: 0,
    };
    turn(&mut shard, now, Input::Request { client: ClientId(1), request });
    let is_settled = |out: Output| {
        out.replies.iter().any(|(_, r)| matches!(r, ShardResponse::Account { info: Ok(_), .. }))
    };
    assert!(!is_settled(confirm(&mut shard, now, 99, 1)));
    turn(&mut shard, now, submit(5, |out| command::put_stamped_outcome(out, one(2), &[None])));
    assert!(is_settled(decide(&mut shard, now, 2)), "the later vote does not matter");
}

/// A leader with one named account, which pays an account of another shard.
struct Payer {
    shard: Shard,
    now: Time,
}

impl Payer {
    /// Opens the account, executes `requests` with the following stamps, and begins a read.
    fn read_after(requests: Vec<Input>) -> Payer {
        let (shard, now) = leader_of_three();
        let mut payer = Payer { shard, now };
        payer.decide([clock(S1, TODAY), clock(S2, TODAY), open()].into_iter().chain(requests).collect());
        let account = account_in(BOTH[0]);
        let request = ShardRequest::Account { request: 99, account, settled: None, range_code: 0 };
        turn(&mut payer.shard, now, Input::Request { client: ClientId(1), request });
        assert!(confirm(&mut payer.shard, now, 99, 1).replies.is_empty());
        payer
    }

    /// Decides a slot. Returns the balance and the reserved money if the read is answered.
    fn decide(&mut self, inputs: Vec<Input>) -> Option<(i128, i128)> {
        let requests = inputs.iter().filter(|input| matches!(input, Input::Request { .. })).count();
        turn_of_many(&mut self.shard, self.now, inputs);
        let slot = self.shard.bank().applied().next();
        let replies = decide(&mut self.shard, self.now, slot.0).replies;
        let answered = replies.iter().filter(|(_, reply)| matches!(reply, ShardResponse::Done { .. }));
        assert_eq!(answered.count(), requests, "a read delays no vote");
        replies.into_iter().find_map(|(_, reply)| match reply {
            ShardResponse::Account { info: Ok(info), .. } => Some((info.balance, info.reserved)),
            _ => None,
        })
    }
}

fn pay(seq: u64, amount: u64) -> Input {
    let [from, to] = BOTH.map(account_in);
    execute(seq, &BOTH, &ledger::Request::transfer(&seq.to_string(), &from, &to, Amount(amount)))
}

/// Commits a transaction with a stamp of the other shard, `nanos` after the account was opened.
fn commit(seq: u64, nanos: u64) -> Input {
    let stamp = Stamp::new(TODAY + nanos, BOTH[1]);
    submit(50 + seq, |out| command::put_stamped_outcome(out, one(seq), &[Some(stamp)]))
}

#[test]
fn a_read_shows_no_transaction_without_those_before_it() {
    let mut payer = Payer::read_after(vec![pay(2, 1)]);
    assert_eq!(payer.decide(vec![pay(3, 2)]), None);
    assert_eq!(payer.decide(vec![commit(2, 20)]), None, "L11: the payment of 2 may get an earlier stamp");
    assert_eq!(payer.decide(vec![pay(4, 4), pay(5, 8), commit(5, 30)]), None);
    assert_eq!(payer.decide(vec![commit(3, 10)]), Some((-3, 0)), "L11: these are the books at 20");
}

#[test]
fn a_read_shows_a_post_together_with_the_end_of_its_reservation() {
    let [from, to] = BOTH.map(account_in);
    let hold = ledger::Request::hold("h", &from, &to, Amount(40), Duration::from_secs(60));
    let post = ledger::Request::post("h", &from, &to, Amount(30));
    let mut payer = Payer::read_after(vec![execute(2, &BOTH[..1], &hold), execute(3, &BOTH, &post)]);
    assert_eq!(payer.decide(vec![pay(4, 1), commit(3, 2)]), Some((-30, 0)), "L11");
}

#[test]
fn a_candidate_hears_of_the_clocks_at_once() {
    let (mut shard, now) = leader_of_three();
    turn(&mut shard, now, clock(S1, TODAY));
    let prepare = Prepare { ballot: Ballot::new(2, S2), decided: Slot::ZERO };
    let mut out = Output::default();
    shard.step_all(now, vec![from_s2(Message::Prepare(prepare)), Input::TurnEnd], &mut out);
    assert!(out.peers.contains(&(S2, NamedMessage::WallTime(TODAY).into())));
}

#[test]
fn a_leader_at_a_held_level_refuses_a_field_that_it_does_not_know() {
    let bank = Bank::new(THREES, ShardId(1)).with_shipped_rules().with_level(SERVING_LEVEL);
    let (mut shard, now) = elected(bank, Vec::new());
    let mut known = Vec::new();
    let request = crate::ledger::Request::open(&"a/EUR".parse().expect("a name"), crate::ledger::Limit::ZERO);
    command::put_entry(&mut known, &request.metadata("a", "b"), "", |_| true);
    let unknown = command::LedgerEntry::decode(&known).expect("an entry").with_section(b"\x7f\x01b");

    for (entry, is_refused) in [(known, false), (unknown, true)] {
        let input = submit(2, |out| command::put_ledger(out, one(2), &BOTH[..1], |out| out.extend(&entry)));
        let replies = turn(&mut shard, now, input).replies;
        let refusal =
            matches!(replies[..], [(_, ShardResponse::Refused { why: ServerRefusal::Malformed(_), .. })]);
        assert_eq!(refusal, is_refused, "L13: {replies:?}");
    }
}

/// The leader resumes after a stall of nine seconds, and finds readings from the start of the
/// stall. Its timers may have stood still in the meantime.
#[test]
fn readings_that_waited_during_a_stall_are_not_used() {
    for timer_seconds in [9, 0] {
        let (mut shard, start) = leader_of_three();
        turn_of_many(&mut shard, start, [S1, S2, S3].map(|server| clock(server, TODAY)).into());
        let now = start + Duration::from_secs(timer_seconds);
        shard.services.wall_clocks.record_own_reading(now, TODAY + 9 * SECOND, &shard.settings);
        for (peer, wall) in [(S2, TODAY + 1), (S2, TODAY + 2), (S3, TODAY + SECOND)] {
            shard.services.wall_clocks.record_peer_reading(now, peer, wall, &shard.settings);
        }
        assert_eq!(shard.agreed_wall_time(now), None, "L4");
        shard.services.wall_clocks.record_peer_reading(now, S2, TODAY + 9 * SECOND, &shard.settings);
        assert_eq!(shard.agreed_wall_time(now), Some(TODAY + 9 * SECOND));
    }
}

/// The older a reading is, the more a fast timer adds to it.
#[test]
fn stretched_timeouts_prolong_only_later_readings() {
    let (mut shard, start) = leader_of_three();
    turn_of_many(&mut shard, start, [S1, S2, S3].map(|server| clock(server, TODAY)).into());
    turn_of_many(&mut shard, start, [S2, S3].map(|peer| slow::stall_of(peer, 2000)).into());
    let later = start + Duration::from_secs(9);
    assert_eq!(shard.agreed_wall_time(later), None, "L4");
    turn(&mut shard, start, clock(S2, TODAY));
    assert_eq!(shard.agreed_wall_time(later), Some(TODAY + 9 * SECOND));
}

#[test]
fn no_query_raises_the_time_to_the_last_stamp() {
    let (mut shard, now) = leader_of_three();
    let ask = QueryRound::Read { query: Query::Books.into(), at: Some(Stamp::MAX) };
    turn(
        &mut shard,
        now,
        Input::Request {
            client: ClientId(1),
            request: ShardRequest::Books { request: 1, ask, range_code: 0 },
        },
    );
    let refusal = ShardResponse::Books { request: 1, told: Box::new(Err(Unread::Future)) };
    assert_eq!((confirm(&mut shard, now, 99, 0).replies, shard.queue().0), (vec![(ClientId(1), refusal)], 0));
}

#[test]
fn a_slow_clock_of_the_leader_vouches_for_no_reading() {
    let (mut shard, start) = leader_of_three();
    turn_of_many(&mut shard, start, vec![clock(S1, TODAY - 300 * SECOND), clock(S2, TODAY)]);
    let now = start + Duration::from_secs(60);
    shard.services.wall_clocks.record_own_reading(now, TODAY - 240 * SECOND, &shard.settings);
    shard.services.wall_clocks.record_peer_reading(now, S2, TODAY + 1, &shard.settings);
    assert_eq!(shard.agreed_wall_time(now), None, "L4");
}

const MILLI: u64 = 1_000_000;

/// Returns the stamp that an opening gets at `now`, if the leader's clock shows `own`.
fn time_of_opening(mut shard: Shard, now: Time, own: u64, peers: Vec<Input>) -> u64 {
    turn_of_many(&mut shard, now, [clock(S1, own)].into_iter().chain(peers).chain([open()]).collect());
    decide(&mut shard, now, 1);
    shard.bank().ledger().time()
}

#[test]
fn a_leader_uses_its_own_clock_unless_it_is_far_ahead_of_the_majority() {
    for (lead, expected) in [(20 * MILLI, TODAY + 20 * MILLI), (SECOND, TODAY)] {
        let (mut shard, now) = leader_of_three();
        turn_of_many(&mut shard, now, vec![clock(S2, TODAY), clock(S3, TODAY)]);
        assert_eq!(time_of_opening(shard, now, TODAY + lead, vec![clock(S2, TODAY)]), expected, "L12");
    }
}

#[test]
fn a_leader_keeps_to_its_own_clock_while_readings_lag() {
    let (mut shard, now) = leader_of_three();
    turn_of_many(&mut shard, now, vec![clock(S1, TODAY), clock(S2, TODAY)]);
    let lagging = (1..=9).map(|n| clock(S2, TODAY - n * 100 * MILLI));
    assert_eq!(time_of_opening(shard, now, TODAY, lagging.collect()), TODAY, "L12");
}

#[test]
fn a_clock_that_is_set_forward_loses_the_trust_of_its_leader() {
    for lead_ms in [1000, YEAR / MILLI] {
        let mut leader = Timekeeper::new();
        leader.turn(300, 0, 0);
        assert_eq!(leader.greatest_lead(300, lead_ms, 0), Some(0), "L4");
    }
}

#[test]
fn a_slot_with_stamps_is_decided_when_the_offset_has_passed_whatever_the_clocks_show() {
    let offset = Duration::from_millis(25);
    let (mut shard, now) = leader_of_three();
    shard.settings.limits.clock_offset = offset;
    turn_of_many(&mut shard, now, vec![clock(S1, TODAY), clock(S2, TODAY), open()]);
    assert!(decide(&mut shard, now, 1).replies.is_empty(), "L12");
    assert!(shard.next_deadline() <= now + offset);

    let timer = || vec![clock(S1, TODAY - YEAR), Input::Timer { random: 0 }];
    assert!(turn_of_many(&mut shard, now + offset / 2, timer()).replies.is_empty(), "L12");
    assert_eq!(turn_of_many(&mut shard, now + offset, timer()).replies.len(), 1);
}

#[test]
fn a_new_leader_waits_for_the_offset_before_its_first_decision() {
    let (mut shard, now) = leader_of_three();
    shard.settings.limits.clock_offset = Duration::from_millis(25);
    shard.leading = None;
    shard.handle_leadership_change(now, &mut Output::default());
    shard.replica.propose(Value::noop(), &mut Default::default());
    turn(&mut shard, now, clock(S1, TODAY));

    decide(&mut shard, now, 1);
    assert_eq!(shard.replica().decided(), Slot(0), "L12");
    turn(&mut shard, now + Duration::from_millis(25), Input::Timer { random: 0 });
    assert_eq!(shard.replica().decided(), Slot(1));
}

#[test]
fn a_read_waits_for_the_open_slots_that_may_change_its_account() {
    let own = account_in(BOTH[0]);
    let other: Account = own.to_string().replace("EUR", "USD").parse().expect("a name");
    let local = |seq, request: ledger::Request| execute(seq, &BOTH[..1], &request);
    let hold = ledger::Request::hold("h", &own, &own.world(), Amount(5), Duration::from_secs(9));
    for (request, seconds, must_wait) in [
        (ledger::Request::deposit("d", &own, Amount(1)), 0, true),
        (ledger::Request::void("h", &own), 0, true),
        (ledger::Request::open(&other, Limit::NONE), 0, false),
        (ledger::Request::open(&other, Limit::NONE), 9, true),
    ] {
        let (mut shard, now) = leader_of_three();
        turn_of_many(
            &mut shard,
            now,
            vec![clock(S1, TODAY), clock(S2, TODAY), open(), local(2, hold.clone())],
        );
        decide(&mut shard, now, 1);
        let wall = TODAY + seconds * SECOND;
        turn_of_many(&mut shard, now, vec![clock(S1, wall), clock(S2, wall), local(3, request.clone())]);

        let read = ShardRequest::Account { request: 9, account: own.clone(), settled: None, range_code: 0 };
        turn(&mut shard, now, Input::Request { client: ClientId(1), request: read });
        let has_answer = |out: Output| out.replies.iter().any(|(_, reply)| reply.number() == 9);
        assert_eq!(has_answer(confirm(&mut shard, now, 99, 1)), !must_wait, "L12: {request}");
        assert_eq!(has_answer(decide(&mut shard, now, 2)), must_wait, "{request}");
    }
}

/// Returns the statuses with which a leader answers `inputs` in the next slot.
fn statuses_of(shard: &mut Shard, now: Time, inputs: Vec<Input>) -> Vec<TxnStatus> {
    turn_of_many(shard, now, inputs);
    let slot = shard.bank().applied().next();
    let results = decide(shard, now, slot.0).replies.into_iter().flat_map(|(_, reply)| match reply {
        ShardResponse::Done { results, .. } => results,
        _ => Vec::new(),
    });
    results.flat_map(|result| result.unpack().expect("statuses")).collect()
}

#[test]
fn a_hold_is_refused_while_a_missing_clock_could_take_a_tenth_of_its_time() {
    let [from, to] = BOTH.map(account_in);
    let hold = |seq, key, seconds| {
        execute(
            seq,
            &BOTH[..1],
            &ledger::Request::hold(key, &from, &to, Amount(5), Duration::from_secs(seconds)),
        )
    };
    let booked = TxnStatus::Committed;
    let refused = TxnStatus::Keyed(KeyAnswer::Late);

    for (doubt_ms, seconds, expected) in [
        (900_000, 600, refused),
        (900, 8, refused),
        (900, 9, booked),
        (900, 604_800, booked),
        (300, 1, booked),
    ] {
        let (mut shard, now) = leader_of_three();
        let deposit = execute(3, &BOTH[..1], &ledger::Request::deposit("d", &from, Amount(7)));
        let clocks = [clock(S1, TODAY - doubt_ms * MILLI), clock(S2, TODAY)];
        let inputs = clocks.into_iter().chain([open(), hold(2, "k", seconds), deposit]).collect();
        assert_eq!(
            statuses_of(&mut shard, now, inputs),
            [booked, expected, booked],
            "L4: {doubt_ms}, {seconds}"
        );
    }

    let (mut shard, now) = leader_of_three();
    statuses_of(&mut shard, now, vec![clock(S1, TODAY), clock(S2, TODAY), open(), hold(2, "old", 600)]);
    // The fields of a replay are not compared, so it needs no reader of the journal (L16).
    let retry = ledger::Request::hold("old", &from, &to, Amount(5), Duration::from_secs(600)).replayed();
    let inputs = vec![clock(S2, TODAY + 900 * SECOND), execute(3, &BOTH[..1], &retry), hold(4, "new", 600)];
    assert_eq!(statuses_of(&mut shard, now, inputs), [TxnStatus::Keyed(KeyAnswer::Done), refused]);
    assert_eq!(statuses_of(&mut shard, now, vec![clock(S3, TODAY), hold(5, "new", 600)]), [booked]);
}

/// A leader whose clock and peers are observed turn by turn.
struct Timekeeper {
    shard: Shard,
    now: Time,
    true_time: u64,
}

impl Timekeeper {
    fn new() -> Timekeeper {
        let (shard, now) = leader_of_three();
        Timekeeper { shard, now, true_time: TODAY }
    }

    /// Lets `ms` pass, and runs a turn with readings of right clocks that are `late_ms` old, and
    /// with a clock that is `lead_ms` ahead. Returns the lead of the wall time in milliseconds.
    fn turn(&mut self, ms: u64, lead_ms: u64, late_ms: u64) -> Option<i64> {
        self.now = self.now + Duration::from_millis(ms);
        self.true_time += ms * MILLI;

        let role = LeaderStatus { leads: true, ..self.shard.leader_status(self.now) };
        let Shard { services, settings, bank, requests, .. } = &mut self.shard;
        let clocks = &mut services.wall_clocks;
        clocks.record_own_reading(self.now, self.true_time + lead_ms * MILLI, settings);
        for peer in [S2, S3] {
            clocks.record_peer_reading(self.now, peer, self.true_time - late_ms * MILLI, settings);
        }
        clocks.end_turn(self.now, role, bank, settings, requests);
        clocks.agreed().map(|wall| (wall as i64 - self.true_time as i64) / MILLI as i64)
    }

    /// Returns the greatest lead of the wall time in twenty such turns.
    fn greatest_lead(&mut self, ms: u64, lead_ms: u64, late_ms: u64) -> Option<i64> {
        (0..20).filter_map(|_| self.turn(ms, lead_ms, late_ms)).max()
    }

    fn stretch_timeouts(&mut self) {
        self.shard.settings.timeouts = self.shard.settings.timeouts.stretched(Duration::from_secs(8));
    }
}

#[test]
fn a_jump_of_both_clocks_of_a_leader_moves_no_stamp() {
    // The leader may take the jump for a long turn, and stretch its timeouts.
    for is_stretched in [false, true] {
        let mut leader = Timekeeper::new();
        assert_eq!(leader.greatest_lead(300, 0, 0), Some(0));

        leader.now = leader.now + Duration::from_secs(20);
        if is_stretched {
            leader.stretch_timeouts();
        }
        assert_eq!(leader.greatest_lead(300, 20_000, 0), Some(0), "L4");
    }
}

#[test]
fn a_lead_that_late_readings_could_explain_is_not_trusted_for_ever() {
    let mut leader = Timekeeper::new();
    leader.turn(300, 0, 0);
    leader.now = leader.now + Duration::from_millis(800);

    let leads = Vec::from_iter((0..110).map(|_| leader.turn(300, 800, 0)));
    assert_eq!((leads[50], leads[109]), (Some(800), Some(0)), "L4");
}

#[test]
fn the_trust_in_a_clock_ends_when_the_members_change() {
    for lead_ms in [700, 1100, 10_000] {
        let mut leader = Timekeeper::new();
        let three = std::mem::replace(&mut leader.shard.settings.members, [S1].into());
        assert_eq!(leader.greatest_lead(300, lead_ms, 0), Some(lead_ms as i64));

        leader.shard.settings.members = three;
        assert_eq!(leader.greatest_lead(300, lead_ms, 0), Some(0), "L4");
    }
}

#[test]
fn slow_disks_do_not_make_a_leader_trust_a_clock_that_is_ahead() {
    for lead_ms in [1000, 10_000] {
        let mut leader = Timekeeper::new();
        leader.stretch_timeouts();
        assert_eq!(leader.greatest_lead(2000, lead_ms, 0), Some(0), "L4");
    }
}

#[test]
fn a_leader_keeps_its_right_clock_while_readings_wait_for_a_disk_or_a_network() {
    for (turn_ms, late_ms) in [(300, 800), (4000, 4000)] {
        let mut leader = Timekeeper::new();
        leader.turn(300, 0, 0);
        if turn_ms > 300 {
            leader.stretch_timeouts();
        }
        let leads = Vec::from_iter((0..90).map(|_| leader.turn(turn_ms, 0, late_ms)));
        assert!(leads.iter().flatten().all(|lead| *lead == 0) && leads[89].is_some(), "L12: {leads:?}");
    }
}

#[test]
fn a_read_raises_the_time_while_a_server_may_hold_votes_that_the_election_has_not_seen() {
    let old_votes = |count| vec![(Ballot::new(0, S3), Value::noop()); count];
    for (votes_of_s3, must_raise) in [(None, true), (Some(3), true), (Some(2), false)] {
        let (mut shard, now) = leader_with(old_votes(1));
        if let Some(votes) = votes_of_s3.map(old_votes) {
            let ballot = shard.replica().promised();
            let late =
                Promise { ballot, decided: Slot::ZERO, votes, loss: None, incarnation: DISK, voter: true };
            turn(&mut shard, now, Input::Peer { from: S3, message: Message::Promise(late).into() });
        }
        turn_of_many(&mut shard, now, vec![clock(S1, TODAY), clock(S2, TODAY), open()]);
        decide(&mut shard, now, 2);

        let wall = TODAY + 50 * MILLI;
        let account = account_in(BOTH[0]);
        let request = ShardRequest::Account { request: 9, account, settled: None, range_code: 0 };
        let read = Input::Request { client: ClientId(1), request };
        turn_of_many(&mut shard, now, vec![clock(S1, wall), clock(S2, wall), read]);
        assert_eq!(confirm(&mut shard, now, 99, 2).replies.is_empty(), must_raise, "L12: {votes_of_s3:?}");
        if must_raise {
            assert_eq!(decide(&mut shard, now, 3).replies.len(), 1);
            assert_eq!(shard.bank().ledger().time(), wall, "a vote that returns gets a later stamp");
        }
    }
}

#[test]
fn reads_on_full_disks_after_an_election_wait_for_no_timer() {
    // With the second size, queries of the history have used up their part of the reserve.
    for free in [limits::RESERVE_BYTES, limits::RESERVE_BYTES * 55 / 100] {
        let (mut shard, now) = leader_with(vec![(Ballot::new(0, S3), Value::noop())]);
        turn_of_many(&mut shard, now, vec![clock(S1, TODAY), clock(S2, TODAY), open()]);
        decide(&mut shard, now, 2);

        // The disk of S3 is full too, so no majority could take over.
        let full = HeartbeatReply {
            ballot: Ballot::new(1, S1),
            round: 0,
            position: Slot::ZERO,
            space: Some(free),
            forgotten_votes: crate::paxos::message::ForgottenVotes::None,
            incarnation: DISK,
        };
        turn(&mut shard, now, Input::Peer { from: S3, message: Message::HeartbeatReply(full).into() });
        turn(&mut shard, now, Input::FreeSpace(Some(free)));

        for request in 1..=2 * limits::WINDOW_SLOTS {
            let wall = TODAY + request * MILLI;
            let must_raise = shard.replica().may_have_unseen_votes();
            let account = account_in(BOTH[0]);
            let read = ShardRequest::Account { request, account, settled: None, range_code: 0 };
            let read = Input::Request { client: ClientId(1), request: read };
            let mut replies =
                turn_of_many(&mut shard, now, vec![clock(S1, wall), clock(S2, wall), read]).replies;

            let decided = shard.replica().decided().0;
            replies.extend(confirm(&mut shard, now, u64::MAX, decided).replies);
            let proposed = shard.replica().position().0;
            replies.extend(decide(&mut shard, now, proposed).replies);
            let is_answered = matches!(replies[..], [(_, ShardResponse::Account { info: Ok(_), .. })]);
            assert!(is_answered, "read {request} with {free} bytes: {replies:?}");
            assert_eq!(shard.bank().ledger().time() == wall, must_raise, "L12: {request}");
        }
        assert_eq!(shard.replica().position(), Slot(1 + limits::WINDOW_SLOTS));
    }
}

#[test]
fn the_end_of_a_reservation_holds_up_no_request() {
    let (mut shard, now) = leader_of_three();
    let [from, to] = BOTH.map(account_in);
    let local = |seq, request: ledger::Request| execute(seq, &BOTH[..1], &request);
    let deposit = |seq: u64| local(seq, ledger::Request::deposit(&seq.to_string(), &from, Amount(1)));
    let hold = local(2, ledger::Request::hold("k", &from, &to, Amount(5), Duration::from_secs(1)));
    turn_of_many(&mut shard, now, vec![clock(S1, TODAY), clock(S2, TODAY), open(), hold]);
    decide(&mut shard, now, 1);
    turn(&mut shard, now, deposit(3));

    turn_of_many(&mut shard, now, vec![clock(S1, TODAY + SECOND), clock(S2, TODAY + SECOND)]);
    turn(&mut shard, now, deposit(4));
    assert_eq!((shard.queue().0, shard.replica().position()), (0, Slot(4)));
}
