//! The connections between gateways and their clients. Each is identified by a token, and delivers
//! its messages in order until it breaks.

use std::collections::VecDeque;

use crate::base::types::Time;
use crate::base::vec_map::VecMap;
use crate::gateway::Sockets;
use crate::net::call::named::Stamped;
use crate::net::call::outcome::FrozenOutcome;
use crate::net::call::{Call, CallAnswer, CallId, CallResult};
use crate::net::memory::Charge;
use crate::protocols::api::problem::Problem;
use crate::sim::coverage::{Coverage, Seen};
use crate::sim::workload::SplitMix64;
use crate::transport::connections::login::{Login, LoginError, Visitor};

const MAX_DELAY_US: u64 = 2_000;
/// The longest time for which a stalled server leaves a request in its socket.
const MAX_STALL_US: u64 = 1_500_000;

pub(super) enum ToGateway {
    /// Complete requests in RESP.
    Resp(Vec<u8>),
    /// One request in HTTP.
    Http(Vec<u8>),
    Calls(Vec<Call>),
    Closed,
}

pub(super) enum ToClient {
    /// Replies in RESP, or one response in HTTP. A long reply may arrive in parts.
    Bytes(Vec<u8>),
    Answer(CallAnswer),
    Closed,
}

struct Wire {
    gateway: u32,
    requests: VecDeque<(Time, ToGateway)>,
    replies: VecDeque<(Time, ToClient)>,
    is_broken: bool,
}

pub(super) struct Wires {
    pub now: Time,
    rng: SplitMix64,
    /// The probability that a connection breaks, per thousand requests and answers.
    pub break_rate: u64,
    /// The gateways that accept connections.
    pub gateways: Vec<u32>,
    wires: VecMap<usize, Wire>,
    tokens: usize,
    pub coverage: Coverage,
}

impl Wires {
    pub(super) fn new(seed: u64, break_rate: u64) -> Wires {
        Wires {
            now: Time::default(),
            rng: SplitMix64::new(seed),
            break_rate,
            gateways: Vec::new(),
            wires: VecMap::new(),
            tokens: 0,
            coverage: Coverage::default(),
        }
    }

    /// Connects to a random gateway, if there is one, and returns the token of the connection.
    pub(super) fn connect(&mut self) -> Option<usize> {
        let index = self.rng.below(self.gateways.len().max(1) as u64);
        let gateway = *self.gateways.get(index as usize)?;
        self.tokens += 1;
        let wire = Wire { gateway, requests: VecDeque::new(), replies: VecDeque::new(), is_broken: false };
        self.wires.insert(self.tokens, wire);
        Some(self.tokens)
    }

    fn arrival(&mut self, max_delay_us: u64) -> Time {
        Time(self.now.0 + 1 + self.rng.below(max_delay_us))
    }

    /// Sends `message` to a gateway. If the connection breaks meanwhile, the message is lost or may
    /// be read much later.
    pub(super) fn send(&mut self, token: usize, message: ToGateway) {
        let breaks = self.rng.below(1000) < self.break_rate;
        let is_lost = breaks && self.rng.one_in(3);
        let at = self.arrival(if breaks { MAX_STALL_US } else { MAX_DELAY_US });
        if let Some(wire) = self.wires.get_mut(&token).filter(|wire| !wire.is_broken && !is_lost) {
            wire.requests.push_back((at, message));
        }
        if breaks {
            self.close(token);
        }
    }

    /// Sends to a client, unless the connection breaks.
    fn answer(&mut self, token: usize, message: ToClient) {
        if self.rng.below(1000) < self.break_rate {
            self.coverage.see_if(!self.has_hung_up(token), Seen::AnswerLost);
            self.close(token);
        }
        let at = self.arrival(MAX_DELAY_US);
        if let Some(wire) = self.wires.get_mut(&token).filter(|wire| !wire.is_broken) {
            wire.replies.push_back((at, message));
        }
    }

    /// Closes a connection. Each end receives the close after the messages that are in flight to
    /// it.
    pub(super) fn close(&mut self, token: usize) {
        let at = self.arrival(MAX_DELAY_US);
        if let Some(wire) = self.wires.get_mut(&token).filter(|wire| !wire.is_broken) {
            wire.is_broken = true;
            wire.requests.push_back((at, ToGateway::Closed));
            wire.replies.push_back((at, ToClient::Closed));
        }
    }

    /// Closes a connection whose client reads no more.
    pub(super) fn hang_up(&mut self, token: usize) {
        self.close(token);
        if let Some(wire) = self.wires.get_mut(&token) {
            wire.replies.clear();
        }
    }

    /// Breaks all connections of a gateway that has died.
    pub(super) fn remove_gateway(&mut self, gateway: u32) {
        self.gateways.retain(|other| *other != gateway);
        let own = self.wires.iter().filter(|(_, wire)| wire.gateway == gateway);
        for token in own.map(|(token, _)| *token).collect::<Vec<_>>() {
            self.close(token);
            self.wires.entry(token).and_modify(|wire| wire.requests.clear());
        }
    }

    /// Takes all messages that have reached `gateway`, each with the token of its connection.
    pub(super) fn take_requests(&mut self, gateway: u32) -> Vec<(usize, ToGateway)> {
        self.wires.retain(|_, wire| !(wire.is_broken && wire.requests.is_empty() && wire.replies.is_empty()));
        let mut arrived = Vec::new();
        for (token, wire) in self.wires.iter_mut().filter(|(_, wire)| wire.gateway == gateway) {
            while let Some((_, message)) = wire.requests.pop_front_if(|(at, _)| *at <= self.now) {
                self.coverage.see_if(
                    wire.is_broken && !matches!(message, ToGateway::Closed),
                    Seen::RequestReadAfterBreak,
                );
                arrived.push((*token, message));
            }
        }
        arrived
    }

    /// Takes the next message that has reached the client of a connection.
    pub(super) fn take_reply(&mut self, token: usize) -> Option<ToClient> {
        let (_, message) = self.wires.get_mut(&token)?.replies.pop_front_if(|(at, _)| *at <= self.now)?;
        Some(message)
    }

    pub(super) fn next_arrival(&self) -> Option<Time> {
        let firsts =
            |wire: &Wire| [wire.requests.front().map(|(at, _)| *at), wire.replies.front().map(|(at, _)| *at)];
        self.wires.values().flat_map(firsts).flatten().min()
    }
}

/// The bank requires no login, and every client reads its replies at once.
impl Sockets for Wires {
    fn name(&self, token: usize) -> String {
        format!("connection {token}")
    }

    fn login(&mut self, _: usize) -> Result<Login, LoginError> {
        Ok(Login::Open)
    }

    fn visitor(&mut self, _: usize) -> Visitor {
        Visitor { remote: None, login: Ok(Login::Open) }
    }

    fn admit(&mut self, _: usize) -> Result<(), LoginError> {
        Ok(())
    }

    fn is_user_unconfirmed(&mut self, _: usize) -> bool {
        false
    }

    fn check_host(&self, _: usize, _: Option<&str>) -> Result<(), Problem> {
        Ok(())
    }

    fn release_request(&mut self, _: usize) {}

    /// Ignores the limit: a gateway reads all requests at once, as it does when many connections
    /// are ready in one turn.
    fn set_pipeline(&mut self, _: usize) {}

    fn has_hung_up(&self, token: usize) -> bool {
        self.wires.get(&token).is_none_or(|wire| wire.is_broken)
    }

    fn takes_replies(&self, _: usize) -> bool {
        true
    }

    fn unread_bytes(&self, _: usize) -> usize {
        0
    }

    fn charge(&self, _: usize) -> Charge {
        Charge::default()
    }

    fn reply(&mut self, token: usize, _: usize, bytes: &[u8]) {
        self.answer(token, ToClient::Bytes(bytes.into()));
    }

    fn is_of_the_last_release(&self, _: usize) -> bool {
        false
    }

    fn answer_call(&mut self, token: usize, answer: CallAnswer) {
        self.coverage.see_if(matches!(answer.result, CallResult::Busy), Seen::GatewayBusy);
        self.answer(token, ToClient::Answer(answer));
    }

    fn answer_stamps(&mut self, token: usize, stamps: &[Stamped]) {
        for (tag, stamp) in stamps.iter().map(Stamped::get) {
            self.answer_call(
                token,
                CallAnswer {
                    call: CallId::Op(tag),
                    result: CallResult::Done(FrozenOutcome::Stamped(stamp), None),
                },
            );
        }
    }
}
