//! The rules of `docs/internals/safety/`: what must never happen, what must happen in some state,
//! and the memory that the checks need.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::bank::command::{self, Command, TxnRange};
use shardpaxosbank::internal::bank::{Bank, SlotEffects, TxnStatus};
use shardpaxosbank::internal::coordinator::message::ShardResponse;
use shardpaxosbank::internal::coordinator::{self, LinkEvent, Outcome, WriteOutcome};
use shardpaxosbank::internal::{paxos, shard};
use shardpaxosbank::types::{AccountId, NodeId, Reason, ShardId, Slot, Transfer, TxnId, Value};

use super::node::{Node, RULES_SLOT, Shared, newest_rules};
use super::state::{Budget, State, number_of};
use super::world::World;

/// A violated rule, after which a property of the model is named.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Rule {
    P1,
    P2,
    P4,
    P5,
    B1,
    B2,
    T1,
    T2,
    T3,
    T4,
    T5,
    T8,
    Assertions,
}

impl Rule {
    pub const ALL: [Rule; 13] = [
        Rule::P1,
        Rule::P2,
        Rule::P4,
        Rule::P5,
        Rule::B1,
        Rule::B2,
        Rule::T1,
        Rule::T2,
        Rule::T3,
        Rule::T4,
        Rule::T5,
        Rule::T8,
        Rule::Assertions,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Rule::P1 => "P1 promises and acceptances that leave are durable",
            Rule::P2 => "P2 a slot has one value, on all servers and across restarts",
            Rule::P4 => "P4 equal slots, equal banks and digests",
            Rule::P5 => "P5 a confirmed leader knows all that was decided when it was asked",
            Rule::B1 => "B1 no account holds less than what is held from it",
            Rule::B2 => "B2 balances and money in transit keep their sum",
            Rule::T1 => "T1 a vote register is written once",
            Rule::T2 => "T2 committed only if all voted YES, never here and aborted there",
            Rule::T3 => "T3 what the client was told is what the registers say",
            Rule::T4 => "T4 left alone, everything is resolved and no lock stays",
            Rule::T5 => "T5 locks come and go by the log alone",
            Rule::T8 => "T8 what was refused, or aborted to the client, never takes effect",
            Rule::Assertions => "the core's own assertions hold",
        }
    }
}

macro_rules! seen {
    ($($name:ident $text:literal,)*) => {
        /// Events that must happen in some state. Otherwise the model would prove nothing.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum Seen {
            $($name,)*
        }

        impl Seen {
            pub const COUNT: usize = [$(Seen::$name),*].len();

            pub fn text(self) -> &'static str {
                match self {
                    $(Seen::$name => $text,)*
                }
            }
        }
    };
}

seen! {
    Leads "a leader emerges",
    LeadsAgain "a second ballot leads",
    OldTail "an old tail is proposed again",
    Deposed "a leader steps down",
    CaughtUp "a candidate fetches what it lacks",
    Resent "what was lost is sent again",
    BothSlots "both slots are decided",
    Confirmed "a leader is confirmed",
    Done "a proposal is answered as done",
    Unsure "a proposal is answered as unsure",
    Crash "a server loses its memory",
    DiedBeforeSync "a server dies between sending and syncing",
    DiedBeforeRelease "a server dies between syncing and releasing",
    YesYes "all shards vote YES",
    YesBySecond "both shards vote YES without their third servers",
    YesByThird "both shards vote YES without their second servers",
    No "a shard votes NO by itself",
    FenceBeatsPrepare "a fence beats a prepare",
    LatePrepare "a prepare of a dead coordinator takes a lock",
    DiedBetweenVotes "the coordinator dies between the votes",
    RecoveryCommits "recovery commits",
    RecoveryAborts "recovery aborts",
    RecoveryDropped "a recovery finds that another one was faster",
    ToldCommitted "the client is told that it committed",
    ToldAborted "the client is told that it aborted",
    ToldUnknown "the client is told that it is not known",
}

/// The decided log of a shard, and the resulting bank.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Truth {
    pub values: Vec<Value>,
    /// The bank before the first slot, and after each of them.
    banks: Vec<Bank>,
    /// The register of the client's transfer.
    pub register: Option<TxnStatus>,
}

impl Truth {
    pub fn new(topology: Topology, shard: ShardId) -> Truth {
        let empty = Bank::new(topology, shard);
        let value = newest_rules();
        let mut bank = empty.clone();
        bank.apply(RULES_SLOT, &value, &mut SlotEffects::default());
        Truth { values: vec![value], banks: vec![empty, bank], register: None }
    }

    pub fn bank(&self) -> &Bank {
        self.banks.last().expect("there is one before the first value")
    }
}

/// Returns the register of `id`, by applying a fence to a copy of the bank.
fn register(bank: &Bank, id: TxnId) -> Option<TxnStatus> {
    let mut blocks = Vec::new();
    command::put_fence(&mut blocks, TxnRange { session: id.session, first: id.seq, count: 1 });
    let mut copy = bank.clone();
    let mut effects = SlotEffects::default();
    if bank.locks().get(&id).is_some() {
        return Some(TxnStatus::Yes);
    }
    copy.apply(bank.applied().next(), &Value::from_slice(&blocks), &mut effects);
    let status = effects.results.first().and_then(|r| r.unpack()).and_then(|s| s.first().copied());
    // If the fence changed the state, there was no register before.
    let mut unchanged = bank.clone();
    unchanged.apply(bank.applied().next(), &Value::noop(), &mut effects);
    status.filter(|s| copy.digest() == unchanged.digest() && *s != TxnStatus::Expired)
}

/// The number of rounds after which everything must be resolved (T4).
const ROUNDS: usize = 12;

/// Compares the slots that a server knows as decided with those that anybody ever knew, and
/// remembers new ones.
pub fn note_decided(world: &World, state: &mut State, node: &Node) {
    let index = world.bounds.topology.roster().shard_of(node.shard.id()).index();
    let applied = node.shard.bank().applied();
    for slot in (1..=applied.0).map(Slot) {
        let Some(value) = node.decided_value(slot) else {
            state.breaks(Rule::P2, format!("{} has lost decided slot {slot}", node.shard.id()));
            return;
        };
        match state.truth[index].values.get(slot.0 as usize - 1) {
            Some(known) if known == value => {}
            Some(known) => {
                let what = format!("slot {slot} was {known:?} and is {value:?} at {}", node.shard.id());
                state.breaks(Rule::P2, what);
                return;
            }
            None => learn(world, state, index, slot, value),
        }
    }
    let bank = node.shard.bank();
    let truth = &state.truth[index].banks[applied.0 as usize];
    if bank == truth && bank.digest() == truth.digest() {
        return;
    }
    let shard = world.bounds.topology.roster().shard_of(node.shard.id());
    let mut accounts = world.bounds.topology.placement().first_accounts(shard).map(AccountId);
    let same_locks =
        accounts.all(|a| bank.is_locked(a) == truth.is_locked(a)) && bank.locks() == truth.locks();
    let rule = if same_locks { Rule::P4 } else { Rule::T5 };
    state.breaks(rule, format!("{} is not what its log makes it after slot {applied}", node.shard.id()));
}

/// Handles the first report that a slot is decided.
fn learn(world: &World, state: &mut State, index: usize, slot: Slot, value: &Value) {
    let id = world.id();
    let mut truth = Truth::clone(&state.truth[index]);
    let before = truth.register;
    let mut bank = truth.bank().clone();
    bank.apply(slot, value, &mut SlotEffects::default());
    truth.values.push(value.clone());
    if state.amount != 0 {
        truth.register = register(&bank, id);
        note_register(world, state, before, truth.register, value);
    } else if slot == RULES_SLOT.next().next() && truth.values.iter().all(|v| !v.is_empty()) {
        world.saw(Seen::BothSlots);
    }
    truth.banks.push(bank);
    if let Some(number) = number_of(value).filter(|n| state.refused.contains(n)) {
        state.breaks(Rule::T8, format!("value {number} was refused and is decided in slot {slot}"));
    }
    state.truth[index] = Shared::new(truth);
    if state.amount != 0 {
        check_transfer(world, state);
    }
    check_money(world, state);
}

fn note_register(
    world: &World,
    state: &mut State,
    before: Option<TxnStatus>,
    after: Option<TxnStatus>,
    value: &Value,
) {
    let settles = matches!(
        (before, after),
        (None, _) | (Some(TxnStatus::Yes), Some(TxnStatus::YesCommitted | TxnStatus::YesAborted))
    );
    if before != after && !settles {
        state.breaks(Rule::T1, format!("the register was {before:?} and is {after:?}"));
    }
    let prepares = command::blocks(&value.0)
        .any(|b| matches!(b, Ok(Command::Prepare { .. } | Command::Transaction { .. })));
    match (before, after) {
        (None, Some(TxnStatus::Yes)) if state.client.is_none() => world.saw(Seen::LatePrepare),
        (None, Some(TxnStatus::Aborted(r))) if r != Reason::NoQuorum => world.saw(Seen::No),
        (Some(TxnStatus::Aborted(Reason::NoQuorum)), _) if prepares => world.saw(Seen::FenceBeatsPrepare),
        _ => {}
    }
}

/// Checks T2, T3 and T8 with the two registers and the client's knowledge of them.
fn check_transfer(world: &World, state: &mut State) {
    let registers: Vec<Option<TxnStatus>> = state.truth.iter().map(|t| t.register).collect();
    let yes = |r: &Option<TxnStatus>| {
        matches!(r, Some(TxnStatus::Yes | TxnStatus::YesCommitted | TxnStatus::YesAborted))
    };
    let all_yes = registers.iter().all(yes);
    let committed = registers.contains(&Some(TxnStatus::YesCommitted));
    let aborted = |r: &Option<TxnStatus>| matches!(r, Some(TxnStatus::YesAborted | TxnStatus::Aborted(_)));
    let any_aborted = registers.iter().any(aborted);
    let text = format!("the registers are {registers:?}, the client was told {:?}", state.told);
    if committed && (!all_yes || any_aborted) || all_yes && registers.contains(&Some(TxnStatus::YesAborted)) {
        state.breaks(Rule::T2, &*text);
    }
    match state.told {
        Some(Outcome::Write(WriteOutcome::Committed)) if !all_yes || any_aborted => {
            state.breaks(Rule::T3, &*text)
        }
        Some(Outcome::Write(WriteOutcome::Aborted(_))) if committed || all_yes => {
            state.breaks(Rule::T8, &*text)
        }
        _ => {}
    }
    if all_yes && registers.iter().all(|r| *r == Some(TxnStatus::Yes)) {
        world.saw(Seen::YesYes);
        for (seen, follower) in [(Seen::YesBySecond, 1), (Seen::YesByThird, 2)] {
            if is_stored_by_one(world, state, follower) {
                world.saw(seen);
            }
        }
    }
}

/// Whether, in every cluster, the follower at this place alone holds the latest value.
fn is_stored_by_one(world: &World, state: &State, follower: usize) -> bool {
    let topology = world.bounds.topology;
    topology.roster().shards().all(|shard| {
        let latest = Slot(state.truth[shard.index()].values.len() as u64);
        let holds = |server: NodeId| state.nodes[server.index()].log.durable().value(latest).is_some();
        let holders =
            topology.roster().servers_of(shard).enumerate().skip(1).filter(|(_, server)| holds(*server));
        holders.map(|(index, _)| index).eq([follower])
    })
}

/// Checks B1 and B2, considering what only one shard has done of the transfer.
fn check_money(world: &World, state: &mut State) {
    let Topology { accounts, initial_balance, .. } = world.bounds.topology;
    let mut total: i128 = state.truth.iter().map(|t| t.bank().total() as i128).sum();
    if state.amount != 0 {
        let done = |account: AccountId| {
            let shard = world.bounds.topology.unmoved().first_home_of(account).expect("the accounts exist");
            i128::from(state.truth[shard.index()].register == Some(TxnStatus::YesCommitted))
        };
        for Transfer { from, to, amount } in world.transfers(state.amount) {
            total += i128::from(amount) * (done(from) - done(to));
        }
    }
    if total != i128::from(accounts * initial_balance) {
        state.breaks(Rule::B2, format!("the sum is {total}"));
    }
    let banks = state.truth.iter().map(|t| t.bank());
    let held = |bank: &'_ Bank| {
        let transfers = bank.locks().iter().flat_map(|(_, lock)| lock.transfers().to_vec());
        transfers.filter(|t| bank.balance(t.from).is_some_and(|b| b < t.amount as u64)).collect::<Vec<_>>()
    };
    let short = banks.flat_map(held).next();
    let short = short.map(|t| format!("account {} holds less than {}", t.from, t.amount));
    if let Some(what) = short {
        state.breaks(Rule::B1, what);
    }
}

/// Handles the outcome of the client's transfer.
pub fn note_told(world: &World, state: &mut State, outcome: Outcome) {
    world.saw(match outcome {
        Outcome::Write(WriteOutcome::Committed) => Seen::ToldCommitted,
        Outcome::Write(WriteOutcome::Unknown) => Seen::ToldUnknown,
        _ => Seen::ToldAborted,
    });
    if state.told.as_ref().is_some_and(|told| !told.is_unknown()) {
        state.breaks(Rule::T3, format!("told {:?}, then {outcome:?}", state.told));
    }
    state.told = Some(outcome);
    check_transfer(world, state);
}

/// Handles a leader's answer to the model's own requests.
pub fn note_answer(world: &World, state: &mut State, response: &ShardResponse) {
    match response {
        ShardResponse::Leading { decided, .. } => {
            world.saw(Seen::Confirmed);
            if state.asked.is_some_and(|asked| *decided < asked) {
                let what = format!("{:?} were decided, the answer knows {decided}", state.asked);
                state.breaks(Rule::P5, what);
            }
        }
        ShardResponse::Done { request, .. } => {
            world.saw(Seen::Done);
            let decided = state.truth[0].values.iter().any(|v| number_of(v) == Some(*request));
            if !decided {
                state.breaks(Rule::T3, format!("value {request} is done, but not decided"));
            }
        }
        ShardResponse::Unsure { .. } => world.saw(Seen::Unsure),
        ShardResponse::Refused { request, .. } => {
            state.refused.push(*request);
            let decided = state.truth[0].values.iter().any(|v| number_of(v) == Some(*request));
            if decided {
                state.breaks(Rule::T8, format!("value {request} is refused, but decided"));
            }
        }
        ShardResponse::Balance { .. }
        | ShardResponse::Status { .. }
        | ShardResponse::Statement { .. }
        | ShardResponse::Account { .. }
        | ShardResponse::Moved { .. }
        | ShardResponse::Books { .. }
        | ShardResponse::Key { .. }
        | ShardResponse::Journal { .. }
        | ShardResponse::Clock { .. } => {}
    }
}

pub fn note_paxos(world: &World, event: &paxos::Event) {
    match event {
        paxos::Event::Leading { ballot, decided, phase1_end } => {
            world.saw(Seen::Leads);
            if ballot.round > 1 {
                world.saw(Seen::LeadsAgain);
            }
            if phase1_end > decided {
                world.saw(Seen::OldTail);
            }
        }
        paxos::Event::LostLeadership { .. } => world.saw(Seen::Deposed),
        paxos::Event::CaughtUp { .. } => world.saw(Seen::CaughtUp),
        paxos::Event::Resending { .. } => world.saw(Seen::Resent),
        _ => {}
    }
}

pub fn note_shard(world: &World, event: &shard::Event) {
    let shard::Event::Recovery(event) = event else { return };
    match event {
        coordinator::CoordinatorEvent::Commit(coordinator::CommitEvent::Recovered {
            commit: true, ..
        }) => world.saw(Seen::RecoveryCommits),
        coordinator::CoordinatorEvent::Commit(coordinator::CommitEvent::Recovered {
            commit: false, ..
        }) => world.saw(Seen::RecoveryAborts),
        coordinator::CoordinatorEvent::Commit(coordinator::CommitEvent::RecoveryDropped { .. }) => {
            world.saw(Seen::RecoveryDropped)
        }
        _ => {}
    }
}

impl World {
    /// Checks T4: whether everything is resolved once nothing goes wrong any more. Everything in
    /// flight is either lost or delivered first.
    pub fn resolves(&self, state: &State, lose: bool) -> bool {
        // Events of this continuation do not count as seen: the checker does not explore it.
        let aside = World::new(self.bounds.clone());
        let mut state = state.clone();
        state.left = Budget::default();
        if lose {
            state.net.clear();
        }
        for _ in 0..ROUNDS {
            if self.is_resolved(&state) {
                return true;
            }
            for shard in self.bounds.topology.roster().shards() {
                let servers: Vec<_> = self.bounds.topology.roster().servers_of(shard).collect();
                let leads = |s: &&NodeId| state.nodes[s.index()].shard.replica().is_leader();
                let leader = servers.iter().find(leads).copied();
                match leader {
                    Some(leader) => _ = aside.pause(&mut state, leader, None),
                    None => {
                        state.left.campaigns = 1;
                        aside.campaign(&mut state, servers[0], servers[servers.len() - 1], None);
                        state.left.campaigns = 0;
                    }
                }
                aside.deliver_all(&mut state);
            }
            for server in std::mem::take(&mut state.cut) {
                aside.client_turn(&mut state, vec![LinkEvent::Connected(server).into()]);
            }
            aside.wait(&mut state);
            aside.deliver_all(&mut state);
        }
        self.is_resolved(&state)
    }

    fn is_resolved(&self, state: &State) -> bool {
        let answered = state.client.is_none() || state.told.as_ref().is_some_and(|told| !told.is_unknown());
        state.net.is_empty() && answered && state.truth.iter().all(|t| t.bank().locks().is_empty())
    }
}
