//! Explores every schedule of one transaction, with a bounded number of disturbances: refused and
//! lost requests, a coordinator that gives up or dies, recoveries, and the expiry of the session.
//! Some configurations have a last voter, which may get an early outcome.
//!
//! The coordinator and each shard's recoverer are real machines. A shard is only a register, and
//! may vote either way. `tests/model` checks the machine together with real shards.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use super::*;

/// The index of the coordinator among the machines. A recoverer has the number of its shard.
const COORDINATOR: usize = 0;

/// A request as a shard sees it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Command {
    Prepare,
    PrepareAndDecide { commit: bool },
    Fence,
    Outcome { commit: bool },
    Close,
    Expire,
}

#[derive(Clone, Default, Hash, Debug)]
struct Shard {
    /// Whether the shard votes YES if it is asked in time.
    consents: bool,
    register: Option<TxnStatus>,
    is_closed: bool,
    /// The reply of a shard that has forgotten the register, which only the checks still read.
    forgotten: Option<TxnStatus>,
}

impl Shard {
    fn apply(&mut self, command: Command) -> TxnStatus {
        match (command, self.forgotten, self.register) {
            (Command::Close, _, register) => {
                self.is_closed = true;
                if register == Some(Yes) { Yes } else { Done }
            }
            (Command::Expire, ..) => *self.forgotten.insert(Expired),
            (_, Some(status), _) => status,
            (Command::PrepareAndDecide { commit }, _, register) => {
                let vote = self.apply(Command::Prepare);
                // O7: only a YES that was just cast gets the outcome.
                if register.is_none() && vote == Yes {
                    self.apply(Command::Outcome { commit });
                }
                vote
            }
            (Command::Prepare | Command::Fence, _, Some(vote)) => vote,
            (Command::Prepare | Command::Fence, ..) if self.is_closed => Closed,
            (Command::Prepare, ..) if self.consents => *self.register.insert(Yes),
            (Command::Prepare | Command::Fence, ..) => *self.register.insert(NO),
            (Command::Outcome { commit }, _, register) => {
                self.register = Some(match (register, commit) {
                    (Some(Yes | YesCommitted), true) => YesCommitted,
                    (Some(Yes | YesAborted), false) => YesAborted,
                    (None | Some(NO), false) => NO,
                    _ => return Invalid,
                });
                Done
            }
        }
    }
}

/// A machine, the shard that it asks, and its request.
type Task = (usize, ShardId, Request);

#[derive(Clone, Copy, Hash, Debug)]
enum Progress {
    Queued,
    Sent(Command),
    Replied(TxnStatus),
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Advance(Task),
    ArriveLate(ShardId, Command),
    Mark(ShardId),
    Disturb(Disturbance),
}

#[derive(Clone, Copy, Debug)]
enum Disturbance {
    Fail(Task, Delivery),
    GiveUp,
    Die,
    Recover(ShardId),
    Expire,
}

#[derive(Clone, Hash, Debug)]
struct State {
    machines: Vec<Machine>,
    shards: Vec<Shard>,
    tasks: BTreeMap<Task, Progress>,
    /// Copies that nobody waits for. They may still take effect.
    strays: BTreeSet<(ShardId, Command)>,
    is_dead: bool,
    told: Option<Decision>,
    disturbances_left: u8,
}

impl State {
    fn new(consents: &[bool], last_voter: Option<ShardId>, disturbances_left: u8) -> State {
        let mut state = State {
            machines: vec![Machine::default(); consents.len() + 1],
            shards: consents.iter().map(|&consents| Shard { consents, ..Shard::default() }).collect(),
            tasks: BTreeMap::new(),
            strays: BTreeSet::new(),
            is_dead: false,
            told: None,
            disturbances_left,
        };
        let group = Group { last_voter, ..group(1, &state.participants()) };
        state.machines[COORDINATOR].begin(group);
        state.take_output(COORDINATOR);
        state
    }

    fn participants(&self) -> Vec<ShardId> {
        (1..=self.shards.len() as u16).map(ShardId).collect()
    }

    fn in_doubt(&self) -> impl Iterator<Item = ShardId> {
        self.participants().into_iter().filter(|shard| self.shards[shard.index()].register == Some(Yes))
    }

    fn steps(&self) -> Vec<Step> {
        let mut steps: Vec<Step> = self.tasks.keys().copied().map(Step::Advance).collect();
        steps.extend(self.strays.iter().map(|&(shard, command)| Step::ArriveLate(shard, command)));
        for shard in self.participants() {
            if self.machines[COORDINATOR].mark(shard, 2) == 2
                && self.shards[shard.index()].forgotten.is_none()
            {
                steps.push(Step::Mark(shard));
            }
        }
        if self.disturbances_left > 0 {
            steps.extend(self.disturbances().into_iter().map(Step::Disturb));
        }
        steps
    }

    fn disturbances(&self) -> Vec<Disturbance> {
        let mut all: Vec<Disturbance> = self.in_doubt().map(Disturbance::Recover).collect();
        for (task, progress) in &self.tasks {
            // A lost reply has the same effect as a copy that arrives late.
            if matches!(progress, Progress::Sent(_)) && task.2.group().is_some() {
                all.extend([Delivery::Refused, Delivery::Uncertain].map(|how| Disturbance::Fail(*task, how)));
            }
        }
        if let Some(group) = self.machines[COORDINATOR].get(1).filter(|_| !self.is_dead) {
            all.push(Disturbance::Die);
            all.extend((!group.all_voted()).then_some(Disturbance::GiveUp));
        }
        all.extend(self.machines[1].expiries().is_empty().then_some(Disturbance::Expire));
        all
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Advance(task) => self.advance(task),
            Step::ArriveLate(shard, command) => {
                self.strays.remove(&(shard, command));
                self.shards[shard.index()].apply(command);
            }
            Step::Mark(shard) => self.shards[shard.index()].forgotten = Some(Finished),
            Step::Disturb(disturbance) => {
                self.disturbances_left -= 1;
                self.disturb(disturbance);
            }
        }
        while let Some(task) = self.next_without_choice() {
            self.advance(task);
        }
        self.check();
    }

    /// Returns a task whose delay would add no schedule: only a request for votes may never be
    /// sent, and only a vote can become stale on its way.
    fn next_without_choice(&self) -> Option<Task> {
        let mut tasks = self.tasks.iter().map(|(task, progress)| (*task, *progress));
        let next = tasks.find(|((.., request), progress)| match progress {
            Progress::Queued => !request.is_prepare(),
            Progress::Sent(_) => false,
            Progress::Replied(_) => !request.is_prepare() && !matches!(request, Request::Fence(_)),
        });
        next.map(|(task, _)| task)
    }

    fn advance(&mut self, task @ (sender, shard, request): Task) {
        let machine = &mut self.machines[sender];
        let next = match self.tasks.remove(&task).expect("an open task") {
            Progress::Queued => {
                machine.on_sent(Time(0), shard, request);
                let command = match request {
                    Request::Prepare(_) => Command::Prepare,
                    Request::PrepareAndDecide(id) => {
                        Command::PrepareAndDecide { commit: machine[id].early_commits() == [true] }
                    }
                    Request::Fence(_) => Command::Fence,
                    Request::Outcome(id) => {
                        Command::Outcome { commit: machine[id].commits() == Some(&[true]) }
                    }
                    Request::Close(_) => Command::Close,
                    Request::Expire(_) => Command::Expire,
                };
                assert!(!request.is_prepare() || self.told.is_none(), "T8: sent after its report");
                Progress::Sent(command)
            }
            Progress::Sent(command) => Progress::Replied(self.shards[shard.index()].apply(command)),
            Progress::Replied(status) => {
                assert_eq!(machine.on_reply(shard, request, &result(status)), Ok(()), "T2");
                return self.take_output(sender);
            }
        };
        self.tasks.insert(task, next);
    }

    fn disturb(&mut self, disturbance: Disturbance) {
        match disturbance {
            Disturbance::Fail(task @ (sender, shard, request), delivery) => {
                if delivery == Delivery::Uncertain {
                    self.cancel(task);
                }
                self.tasks.insert(task, Progress::Queued);
                self.machines[sender].on_failed(shard, request, delivery);
            }
            Disturbance::GiveUp => self.machines[COORDINATOR].give_up(1, |_, _| false),
            Disturbance::Die => {
                self.is_dead = true;
                for task in self.tasks.clone().into_keys().filter(|task| task.0 == COORDINATOR) {
                    self.cancel(task);
                }
            }
            Disturbance::Recover(home) => {
                let txn =
                    InDoubtTxn { id: txn(1), fingerprint: None, participants: self.participants(), home };
                self.machines[usize::from(home.0)].recover(txn, usize::MAX);
            }
            Disturbance::Expire => {
                let session = txn(1).session;
                let span =
                    crate::bank::command::SessionSpan { first: session.number(), last: session.number() };
                self.machines[1].expire(session, Expiry::new(self.shards.len() as u16, span));
            }
        }
        for sender in 0..self.machines.len() {
            self.take_output(sender);
        }
    }

    fn cancel(&mut self, task: Task) {
        if let Some(Progress::Sent(command)) = self.tasks.remove(&task) {
            self.strays.insert((task.1, command));
        }
    }

    fn take_output(&mut self, sender: usize) {
        let (actions, reports) = self.machines[sender].output();
        for action in actions {
            match action {
                Action::Send(shard, request) | Action::SendLater(shard, request) => {
                    self.tasks.insert((sender, shard, request), Progress::Queued);
                }
                Action::Replace { shard, old, new } => {
                    self.cancel((sender, shard, old));
                    self.tasks.insert((sender, shard, new), Progress::Queued);
                }
                Action::Cancel(shard, request) => self.cancel((sender, shard, request)),
            }
        }
        for report in reports {
            // A client keeps its first definite answer.
            if let Report::Decided(_, decisions) = report
                && matches!(self.told, None | Some(Decision::InDoubt))
            {
                self.told = Some(decisions[0]);
            }
        }
    }

    fn check(&self) {
        let registers = || self.shards.iter().map(|shard| shard.register);
        let all_yes = registers().all(|register| matches!(register, Some(Yes | YesCommitted | YesAborted)));
        let wrong = if all_yes { YesAborted } else { YesCommitted };
        assert!(registers().all(|register| register != Some(wrong)), "T2: {self:#?}");
        assert!(self.in_doubt().all(|shard| self.shards[shard.index()].forgotten.is_none()), "T7: {self:#?}");
        let is_true = match self.told {
            Some(Decision::Commit) => all_yes,
            Some(Decision::Abort) => !all_yes,
            Some(Decision::NeverProposed) => registers().all(|register| register.is_none()),
            Some(Decision::Forgotten) => self.shards.iter().all(|shard| shard.forgotten.is_some()),
            Some(Decision::InDoubt) | None => true,
        };
        assert!(is_true, "T8: {self:#?}");
    }

    /// Checks a state in which nothing is under way: a living coordinator has finished, and one
    /// recovery by each shard releases all locks that a dead one has left.
    fn check_end(mut self) {
        let has_finished =
            self.told.is_some_and(|told| told != Decision::InDoubt) && self.in_doubt().count() == 0;
        assert!(self.is_dead || has_finished, "T3: {self:#?}");
        for home in self.in_doubt().collect::<Vec<_>>() {
            self.disturb(Disturbance::Recover(home));
            while let Some(task) = self.tasks.keys().next() {
                self.take(Step::Advance(*task));
            }
        }
        assert_eq!(self.in_doubt().count(), 0, "T4: {self:#?}");
    }
}

/// Checks all reachable states. The coordinator must report each of `decisions` in some of them.
///
/// A last voter may also be asked before its turn, so these states include all ordinary commits.
fn explore(consents: &[bool], last_voter: Option<ShardId>, disturbances: u8, decisions: &[Decision]) {
    let mut missing = decisions.to_vec();
    let mut has_early_outcome = false;
    let mut seen = BTreeSet::new();
    let mut open = vec![State::new(consents, last_voter, disturbances)];
    while let Some(state) = open.pop() {
        missing.retain(|decision| state.told != Some(*decision));
        has_early_outcome |= state.tasks.keys().any(|task| task.2 == Request::PrepareAndDecide(1));
        for step in state.steps() {
            let mut next = state.clone();
            next.take(step);
            let mut hasher = DefaultHasher::new();
            next.hash(&mut hasher);
            if seen.insert(hasher.finish()) {
                open.push(next);
            }
        }
        if state.tasks.is_empty() {
            state.check_end();
        }
    }
    println!("{} distinct states", seen.len());
    assert_eq!(missing, []);
    assert_eq!(has_early_outcome, last_voter.is_some());
}

const WITHOUT_FORGETTING: [Decision; 4] =
    [Decision::Commit, Decision::Abort, Decision::NeverProposed, Decision::InDoubt];

#[test]
fn two_shards_and_one_disturbance() {
    explore(&[true, true], None, 1, &WITHOUT_FORGETTING);
    explore(&[true, false], None, 1, &[Decision::Abort]);
}

#[cfg_attr(feature = "full", test)]
fn two_shards_and_three_disturbances() {
    explore(&[true, true], None, 3, &[Decision::Forgotten]);
    explore(&[true, false], None, 2, &[Decision::Abort]);
}

#[cfg_attr(feature = "full", test)]
fn three_shards_and_one_disturbance() {
    explore(&[true, true, true], None, 1, &WITHOUT_FORGETTING);
    explore(&[true, true, false], None, 1, &[Decision::Abort]);
}

#[test]
fn an_early_outcome_and_one_disturbance() {
    explore(&[true, true], Some(D1), 1, &WITHOUT_FORGETTING);
    explore(&[true, false], Some(D1), 1, &[Decision::Abort]);
    explore(&[false, true], Some(D1), 1, &[Decision::Abort]);
}

#[cfg_attr(feature = "full", test)]
fn an_early_outcome_and_three_disturbances() {
    explore(&[true, true], Some(D1), 3, &[Decision::Forgotten]);
    explore(&[true, false], Some(D1), 2, &[Decision::Abort]);
}

#[cfg_attr(feature = "full", test)]
fn an_early_outcome_among_three_shards() {
    explore(&[true, true, true], Some(D1), 1, &WITHOUT_FORGETTING);
    explore(&[true, true, false], Some(D1), 1, &[Decision::Abort]);
}
