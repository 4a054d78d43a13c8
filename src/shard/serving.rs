//! Routes each request to the part that handles it, and each response to its requester.

use crate::bank::command::MAX_COPY_BYTES;
use crate::base::config::rules::Feature;
use crate::base::types::{ClientId, Reason, Time};
use crate::paxos::Standing;
use crate::shard::named::books::BooksQuery;
use crate::shard::proposing::requests::Requester;
use crate::shard::reads::drain::{DrainConditions, ReadAccounts};
use crate::shard::reads::{Question, ReadView};
use crate::shard::{Event, Excerpt, Output, Shard};
use crate::two_phase;
use crate::two_phase::Detail;
use crate::two_phase::message::{Refusal, Request, Response};

impl Shard {
    /// Accepts a request, or returns its response if that is already known.
    pub(super) fn request(
        &mut self,
        now: Time,
        from: Requester,
        request: Request,
        out: &mut Output,
    ) -> Option<Response> {
        let number = request.number();
        let refuse = |why| Some(Response::Refused { request: number, why });
        // P4: nobody is told anything about a state that others contradict. Probes only ask who
        // leads.
        if self.comparison.is_silent() && !matches!(request, Request::Probe { .. }) {
            return refuse(Refusal::Busy);
        }
        if let Request::LocalRead { account, .. } = request {
            let balance = self.bank.balance(account).ok_or(Reason::UnknownAccount);
            return Some(Response::Balance { request: number, balance, reserved: None });
        }
        if let (Request::Journal { event, position, .. }, Requester::Client(client)) = (&request, from) {
            return self.serve_child(now, (client, number), *event, *position).and_then(refuse);
        }
        let campaign = !matches!(request, Request::Probe { campaign: false, .. });
        if let Some(why) = self.refusal(now, campaign, out) {
            return refuse(why);
        }
        let question = match request {
            // G12: its NO, or its close of a session, would contradict the real disks.
            Request::Submit { .. } if self.bank.may_replace_lost_shard() => return refuse(Refusal::Busy),
            Request::Submit { blocks, .. } => {
                let why = self.enqueue(now, from, number, blocks).err()?;
                if let (Refusal::Malformed(what), Requester::Client(client)) = (&why, from) {
                    out.events.push(Event::Malformed { client, what: what.clone() });
                }
                return refuse(why);
            }
            Request::Read { account, detail, .. } => Question::Balance { account, detail },
            Request::Statement { account, .. } => Question::Balance { account, detail: Detail::WithReserved },
            Request::Account { account, settled, range_code, .. } => {
                Question::Account { account, settled, range_code }
            }
            Request::Books { ask, .. }
                if !self.bank.rules().has(Feature::NamedAccounts) || !ask.is_valid() =>
            {
                return refuse(Refusal::Malformed(format!(
                    "{} takes no such question about its journal",
                    self.settings.shard
                )));
            }
            Request::Books { ask, range_code, .. } => {
                Question::Books { query: BooksQuery::new(now, ask), range_code }
            }
            Request::Key { key, ends_reservation, .. } => Question::Key { key, ends_reservation },
            Request::Status { id, .. } => Question::Status(id),
            Request::Clock { .. } => Question::Time {
                logged: self.key_clock.log_recent_time(now, &self.bank, &self.settings.limits),
            },
            Request::Probe { .. } => Question::Leading,
            Request::LocalRead { .. } | Request::Journal { .. } => {
                unreachable!("any server has answered these")
            }
        };
        let decided = self.replica.decided();
        self.reads.accept(now, from, number, question, decided, &self.settings).err().and_then(refuse)
    }

    /// Lets the reader send confirmed bytes of the journal (G1). Only a leader can hasten their
    /// confirmation, so a follower that has none sends the child on.
    fn serve_child(
        &mut self,
        now: Time,
        (client, request): (ClientId, u64),
        event: u64,
        position: u64,
    ) -> Option<Refusal> {
        let end = self.journal.0.confirmed_end(self.bank.ledger());
        if self.rollback.stands_aside() || end <= position && self.leading.is_none() {
            return Some(Refusal::NotLeader(None));
        }
        let is_near = end.saturating_sub(position) <= MAX_COPY_BYTES as u64;
        if is_near && end < self.bank.ledger().head().position && self.leading.is_some() {
            self.comparison.hurry(now, self.bank.applied(), self.bank.digest());
        }
        let tail = self.journal.0.unwritten_events().cloned().collect();
        self.journal.0.read_excerpt(Excerpt { client, request, event, position, end, tail });
        None
    }

    /// Why this server can accept no request now, if it does not lead or is about to stop leading.
    /// If no leader is known, it may `campaign` first.
    fn refusal(&mut self, now: Time, campaign: bool, out: &mut Output) -> Option<Refusal> {
        if let Some(why) = self.rollback.refusal(now, &self.replica) {
            return Some(why);
        }
        let mut standing = self.replica.standing(now);
        if self.step_down_reason(now).is_some() {
            let leader = if let Standing::Following(leader) = standing { Some(leader) } else { None };
            return Some(Refusal::NotLeader(leader));
        }
        if campaign && matches!(standing, Standing::Searching) {
            self.replica.campaign_if_leaderless(now, &mut out.paxos);
            standing = self.replica.standing(now);
        }
        match standing {
            Standing::Leading => None,
            Standing::Following(leader) => Some(Refusal::NotLeader(Some(leader))),
            Standing::Searching => Some(Refusal::NotLeader(None)),
            Standing::NoQuorum => Some(Refusal::NoQuorum),
        }
    }

    pub(super) fn reply(&mut self, now: Time, to: Requester, response: Response, out: &mut Output) {
        match to {
            Requester::Client(client) => out.replies.push((client, response)),
            Requester::Recoverer => {
                let input = two_phase::Input::Response { from: self.settings.me, response };
                self.recovery_step(now, input, out);
            }
            Requester::Clock => self.key_clock.answered(now, &response),
            Requester::Journal | Requester::Nobody => {}
        }
    }

    /// Answers the reads that need not wait any longer, and drains the accounts of the others.
    pub(super) fn answer_reads(&mut self, now: Time, out: &mut Output) {
        let pass = self.reads.begin_pass(now, &self.bank, &self.replica, &self.settings, self.is_silent());
        let Some(mut pass) = pass else { return };
        let is_stepping_down = self.step_down_reason(now).is_some();
        loop {
            let view = ReadView {
                bank: &self.bank,
                replica: &self.replica,
                key_clock: &self.key_clock,
                settings: &self.settings,
                wall_time: self.wall_clocks.agreed(),
                is_stepping_down,
            };
            let next =
                self.reads.next_response(now, &mut pass, &view, &mut self.journal.0, &mut self.requests, out);
            let Some((requester, response)) = next else { break };
            self.reply(now, requester, response, out);
        }
        self.drain(now, pass.accounts(), out);
    }

    /// Continues, ends or begins the drain of these accounts (T6).
    pub(super) fn drain(&mut self, now: Time, accounts: &ReadAccounts, out: &mut Output) {
        let conditions = DrainConditions {
            is_phase1_decided: self.replica.phase1_decided(),
            is_stepping_down: self.step_down_reason(now).is_some(),
            longest_in_doubt: self.recovery_timers.longest_recent(),
            pace: self.settings.pace,
        };
        let kept = self.reads.advance_drain(now, accounts, &self.bank, &conditions, &mut self.jitter, out);
        self.send_kept(now, kept, out);
    }

    /// Sends the votes that a drain has kept back.
    pub(super) fn send_kept(&mut self, now: Time, kept: Vec<(Requester, Response)>, out: &mut Output) {
        for (requester, response) in kept {
            // P4: others may contradict the results by now.
            let response = match self.comparison.is_silent() {
                true => Response::Unsure { request: response.number() },
                false => response,
            };
            self.reply(now, requester, response, out);
        }
    }
}
