//! A client of gateways whose accounts no other client uses. It sends its steps (requests) in
//! *bursts*, and waits for the answers to one burst before it sends the next. It keeps the answers
//! for the checks.
//!
//! It follows the manual's rules for every kind of write: after an unknown outcome it retries under
//! the same key or cancels that key. Each attempt that may take effect has its own memo, so it
//! learns of an earlier success as a difference in that field (L16).

use std::ops::Range;
use std::time::Duration;

use smol_str::SmolStr;

use super::answers::CustomerAnswer;
use super::library::{self, Calls};
use super::program::Program;
use super::resp::RespPipeline;
use super::steps::{CustomerStep, ReadStep, StepGenerator, cancellation};
use super::wires::Wires;
use super::{GatewayClient, http};
use crate::base::types::Time;
use crate::base::vec_map::VecMap;
use crate::client::Bank;
use crate::coordinator::{Op, Outcome, PipelineId, PipelineMode, WriteOutcome};
use crate::ledger::{Kind, PostKey, Request, Stamp};
use crate::sim::checks::bounds;
use crate::sim::checks::predictor::Predictor;
use crate::sim::coverage::Seen;
use crate::sim::load::metadata;
use crate::sim::workload::SplitMix64;
use crate::sim::world::World;
use crate::sim::world::clients::SubmittedOp;

pub(super) const MAX_CUSTOMERS: u64 = 24;
/// The number of numbered accounts of each customer.
pub(super) const NUMBERED_ACCOUNTS: u64 = 3;
/// The number of steps after which a customer stops. Once an answer is lost, few of the later
/// answers can be predicted.
const STEPS: usize = 30;
const MAX_BURST: u64 = 10;
/// The checks treat each burst as a separate client. The numbers of these clients start here.
const FIRST_CLIENT: u32 = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CustomerProtocol {
    Resp,
    Http,
    Library(Calls),
}

enum BurstExchange {
    Resp(RespPipeline),
    /// The token of the connection.
    Http(usize),
    Library(Box<Program<Vec<CustomerAnswer>>>),
}

/// Steps that wait for their answers.
struct Burst {
    steps: Vec<CustomerStep>,
    began: u64,
    sent: Time,
    exchange: BurstExchange,
}

impl Burst {
    /// Checks that the gateway is not late with the next reply (Q2). A program of the library gives
    /// up by itself.
    fn check_deadline(&self, world: &World) {
        let (since, answered) = match &self.exchange {
            BurstExchange::Resp(pipeline) => (pipeline.heard, pipeline.answered()),
            BurstExchange::Http(_) => (self.sent, 0),
            BurstExchange::Library(_) => return,
        };
        // A list of accounts takes one query for each shard.
        let queries = match self.steps.get(answered) {
            Some(CustomerStep::Read(ReadStep::Accounts(_))) => world.options.roster().clusters(),
            _ => 1,
        };
        let limit = bounds::answer(&world.options.timeouts) * u32::from(queries);
        assert!(world.now <= since + limit, "Q2: a customer has had no reply for {limit:?} since {since:?}");
    }
}

/// A step with its answer, and the logical times at which its burst began and ended.
struct Answered {
    step: CustomerStep,
    answer: CustomerAnswer,
    interval: Range<u64>,
}

impl Answered {
    fn request(&self) -> Option<&Request> {
        if let CustomerStep::Write(request) = &self.step { Some(request) } else { None }
    }

    /// Returns the stamp with which this submission, as opposed to another one with its key, has
    /// taken effect.
    fn effect(&self, effects: &StampsByMemo) -> Option<Stamp> {
        effects.get(&self.request()?.memo).copied()
    }
}

/// The stamp of each submission that has taken effect, by its memo.
type StampsByMemo = VecMap<SmolStr, Stamp>;

pub(super) struct Customer {
    number: u64,
    protocol: CustomerProtocol,
    rng: SplitMix64,
    generator: StepGenerator,
    /// The requests that open accounts and have not succeeded yet.
    unopened: Vec<CustomerStep>,
    /// The retries and cancellations that come before any new step.
    follow_ups: Vec<CustomerStep>,
    burst: Option<Burst>,
    history: Vec<Answered>,
}

impl Customer {
    pub(super) fn new(number: u64, rng: &mut SplitMix64) -> Customer {
        let protocol = match rng.below(10) {
            0..3 => CustomerProtocol::Resp,
            3 | 7 => CustomerProtocol::Http,
            4 => CustomerProtocol::Library(Calls::OneByOne),
            5 => CustomerProtocol::Library(Calls::All),
            6 => CustomerProtocol::Library(Calls::UntilRefused),
            _ => CustomerProtocol::Library(Calls::InOrder),
        };
        let mut generator = StepGenerator::new(number, rng.next_u64());
        let unopened = generator.openings();
        Customer {
            number,
            protocol,
            rng: SplitMix64::new(rng.next_u64()),
            generator,
            unopened,
            follow_ups: Vec::new(),
            burst: None,
            history: Vec::new(),
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.burst.is_some()
    }

    pub(super) fn is_done(&self) -> bool {
        !self.is_waiting() && self.history.len() >= STEPS
    }

    /// Sends the next burst, if one is due. Each write increments the counter `submissions`. Unless
    /// it is known to be a retry, it gets the new value as its memo, which distinguishes it from
    /// other writes with the same idempotency key.
    pub(super) fn send_next_burst(&mut self, world: &mut World, wires: &mut Wires, submissions: &mut u64) {
        if self.is_waiting() || self.is_done() || wires.gateways.is_empty() {
            return;
        }
        let mut steps = self.draw_burst();
        for step in &mut steps {
            if let CustomerStep::Write(request) = step {
                *submissions += 1;
                let is_retry = self.generator.has_paid(request);
                request.memo = if is_retry { "".into() } else { submissions.to_string().into() };
                metadata::add(request, *submissions);
                match (self.protocol, request.kind) {
                    (CustomerProtocol::Resp, Kind::Open(_)) => request.labels.set_request_key(""),
                    // A5: the gateway adds this hash.
                    (CustomerProtocol::Http, Kind::Post) if !request.labels.request_key().is_empty() => {
                        request.labels.set_post_key(request.own_key().map(PostKey::of))
                    }
                    _ => {}
                }
            }
        }
        world.note(|| format!("customer {} sends {steps:?} by {:?}", self.number, self.protocol));
        let began = world.checker.next_logical_time();
        let mut connect = || wires.connect().expect("a gateway is up");
        let exchange = match self.protocol {
            CustomerProtocol::Resp => {
                let connection = connect();
                BurstExchange::Resp(RespPipeline::send(wires, connection, &steps))
            }
            CustomerProtocol::Http => {
                let connection = connect();
                http::send(wires, connection, &steps[0]);
                BurstExchange::Http(connection)
            }
            CustomerProtocol::Library(calls) => {
                let timeout = Duration::from_millis([300, 2_000, 5_000][self.rng.below(3) as usize]);
                let steps = steps.clone();
                let run = move |bank: &Bank| library::run(&bank.with_timeout(timeout), calls, &steps);
                BurstExchange::Library(Program::start(world, self.rng.next_u64(), 0, run).into())
            }
        };
        self.burst = Some(Burst { steps, began, sent: world.now, exchange });
    }

    fn draw_burst(&mut self) -> Vec<CustomerStep> {
        let size =
            if self.protocol == CustomerProtocol::Http { 1 } else { 1 + self.rng.below(MAX_BURST) as usize };
        if !self.unopened.is_empty() {
            return self.unopened.iter().take(size).cloned().collect();
        }
        if !self.follow_ups.is_empty() {
            return self.follow_ups.drain(..size.min(self.follow_ups.len())).collect();
        }
        let has_numbered =
            matches!(self.protocol, CustomerProtocol::Resp | CustomerProtocol::Library(Calls::OneByOne));
        let may_read = has_numbered || self.protocol == CustomerProtocol::Http;
        let step = |_| {
            if has_numbered && self.rng.one_in(4) {
                self.generator.numbered()
            } else {
                self.generator.named(may_read)
            }
        };
        (0..size).map(step).collect()
    }

    fn take_answers(&mut self, world: &mut World, burst: Burst, answers: Vec<CustomerAnswer>) {
        world.note(|| format!("customer {} is told {answers:?}", self.number));
        world.hash.add(&format!("{answers:?}"));
        let mut after_unknown = answers.iter().skip_while(|answer| **answer != CustomerAnswer::UNKNOWN);
        let has_gone_on = after_unknown.any(|answer| answer.stamp().is_some());
        world.coverage.see_if(
            has_gone_on && self.protocol == CustomerProtocol::Library(Calls::InOrder),
            Seen::LaterRequestExecuted,
        );
        let interval = burst.began..world.checker.next_logical_time();
        for (step, answer) in burst.steps.into_iter().zip(answers) {
            if let CustomerStep::Write(request) = &step {
                self.react(request, &answer);
            }
            self.history.push(Answered { step, answer, interval: interval.clone() });
        }
    }

    /// Records the success of a write, or plans what follows its failure.
    fn react(&mut self, request: &Request, answer: &CustomerAnswer) {
        if let Some(stamp) = answer.stamp() {
            self.generator.stamped(stamp, request);
            self.unopened.retain(
                |other| !matches!(other, CustomerStep::Write(open) if open.account == request.account),
            );
            return;
        }
        let is_unknown = *answer == CustomerAnswer::UNKNOWN;
        let next = match request.kind {
            Kind::Open(_) => None,
            Kind::Cancel => is_unknown.then(|| request.clone()),
            _ if is_unknown && self.rng.one_in(2) => Some(request.clone()),
            _ if is_unknown => cancellation(request),
            _ => None,
        };
        self.follow_ups.extend(next.map(CustomerStep::Write));
    }

    /// Rewrites the answers that are correct, although they differ from the answer that a shard
    /// would give at the request's position in the sequence.
    fn normalize_answers(&mut self, effects: &StampsByMemo) {
        for index in 0..self.history.len() {
            let answered = &self.history[index];
            let excused = match (self.protocol, &answered.answer) {
                // O5: the call cannot mark a request as late unless it knows the stamp of the
                // request's successor.
                (
                    CustomerProtocol::Library(Calls::InOrder),
                    &CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Stamped(stamp))),
                ) => {
                    let mut successors =
                        self.history[index..].iter().take_while(|later| later.interval == answered.interval);
                    let came_first =
                        |later: &Answered| later.effect(effects).is_some_and(|other| other < stamp);
                    successors
                        .any(|later| later.answer == CustomerAnswer::UNKNOWN && came_first(later))
                        .then_some(CustomerAnswer::Late(stamp))
                }
                _ => None,
            };
            if let Some(answer) = excused {
                self.history[index].answer = answer;
            }
        }
    }

    /// Compares the answers with those of the model, unless the customer's calls keep no order.
    /// Adds all steps but the reads of named accounts to the transcript of the run.
    pub(super) fn check(mut self, world: &mut World) {
        let is_ordered = self.protocol != CustomerProtocol::Library(Calls::All);
        // Stamps are in order only within one burst (O3), and only if its steps are pipelined.
        let is_pipelined = is_ordered && self.protocol != CustomerProtocol::Library(Calls::OneByOne);
        let pipeline = is_pipelined.then_some(PipelineId { number: 0, mode: PipelineMode::Overlapping });
        let submitted = world.checker.events.iter().filter(|event| !event.request.memo.is_empty());
        let effects: StampsByMemo =
            submitted.map(|event| (event.request.memo.clone(), event.stamp)).collect();
        self.normalize_answers(&effects);
        let mut predictor = Predictor::new(&world.checker.events);
        for account in &self.generator.numbered {
            predictor.add_numbered(*account, world.options.topology.initial_balance);
        }
        for Answered { step, answer, interval } in self.history {
            let has_effect =
                matches!(&step, CustomerStep::Write(request) if effects.contains_key(&request.memo));
            // Only HTTP marks every retry.
            let stamped = |stamp| match has_effect || self.protocol == CustomerProtocol::Http {
                true => Outcome::Write(WriteOutcome::Stamped(stamp)),
                false => Outcome::Write(WriteOutcome::Repeated(stamp)),
            };
            let outcomes = match answer {
                CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Stamped(stamp))) => vec![stamped(stamp)],
                CustomerAnswer::Outcome(outcome) => vec![outcome],
                CustomerAnswer::Late(stamp) => vec![Outcome::Write(WriteOutcome::Unknown), stamped(stamp)],
                CustomerAnswer::Numbers(numbers) => {
                    let CustomerStep::Read(read) = step else { unreachable!("only a read gets numbers") };
                    if let Some(expected) = read.expected(&predictor, &self.generator.accounts) {
                        assert!(
                            numbers == expected,
                            "O1: {read:?} gives {numbers:?}, but the model gives {expected:?}"
                        );
                        world.coverage.see_if(!matches!(read, ReadStep::Balance(_)), Seen::PredictedPast);
                    }
                    continue;
                }
            };
            let is_unknown = outcomes == [Outcome::Write(WriteOutcome::Unknown)];
            let (op, has_effect, situation) = match step {
                CustomerStep::Read(_) => continue,
                CustomerStep::Numbered(_) if outcomes == [Outcome::Write(WriteOutcome::Skipped)] => continue,
                // No event records whether a transaction of numbered accounts has taken effect.
                CustomerStep::Numbered(op) => (
                    op,
                    !matches!(
                        outcomes[0],
                        Outcome::Write(WriteOutcome::Aborted(_) | WriteOutcome::Refused(_))
                    ),
                    Seen::PredictedNumbered,
                ),
                CustomerStep::Write(request) => {
                    world.coverage.see_if(is_unknown && has_effect, Seen::UnknownTookEffect);
                    let situation = match request.kind {
                        Kind::Post if self.protocol == CustomerProtocol::Http => Seen::PredictedPost,
                        _ if request.labels.reverses().is_some() => Seen::PredictedReversal,
                        _ => Seen::PredictedWrite,
                    };
                    (Op::ledger(request), has_effect, situation)
                }
            };
            let client = FIRST_CLIENT + interval.start as u32;
            let submission = SubmittedOp::at_gateway(op, pipeline, outcomes, interval);
            world.coverage.see_if(is_ordered && predictor.check(&submission, has_effect), situation);
            world.departed.push((client, submission));
        }
    }
}

impl GatewayClient for Customer {
    fn poll(&mut self, world: &mut World, wires: &mut Wires) {
        let Some(Burst { steps, exchange, .. }) = &mut self.burst else { return };
        let answers = match exchange {
            BurstExchange::Resp(pipeline) => pipeline.poll(wires, steps),
            BurstExchange::Http(connection) => {
                http::poll(wires, *connection, &steps[0]).map(|answer| vec![answer])
            }
            BurstExchange::Library(program) => {
                program.poll(world, wires);
                program.take_result()
            }
        };
        if let Some(answers) = answers
            && let Some(burst) = self.burst.take()
        {
            self.take_answers(world, burst, answers);
        }

        if let Some(burst) = &self.burst {
            burst.check_deadline(world);
        }
    }

    fn next_deadline(&self) -> Option<Time> {
        match &self.burst.as_ref()?.exchange {
            BurstExchange::Library(program) => program.next_deadline(),
            _ => None,
        }
    }
}
