//! Routes each request to the part that handles it, and each response to its requester.

use crate::base::types::{Reason, Time};
use crate::coordinator::LinkEvent;
use crate::coordinator::message::{ServerRefusal, ShardRequest, ShardResponse};
use crate::paxos::Standing;
use crate::shard::proposing::requests::ResponseTarget;
use crate::shard::reads::drain::{DrainConditions, ReadAccounts};
use crate::shard::{Event, Output, Shard};

impl Shard {
    /// Handles a request. Returns the response if it is known at once, and `None` if the request
    /// was accepted and is answered later.
    pub(super) fn request(
        &mut self,
        now: Time,
        from: ResponseTarget,
        request: ShardRequest,
        out: &mut Output,
    ) -> Option<ShardResponse> {
        let number = request.number();
        let refuse = |why| Some(ShardResponse::Refused { request: number, why });
        // P4: a server reveals nothing about its state while other servers report different
        // digests. A probe only asks which server leads.
        if self.digest_comparison.is_silent() && !matches!(request, ShardRequest::Probe { .. }) {
            return refuse(ServerRefusal::Busy);
        }
        if let ShardRequest::LocalRead { account, .. } = request {
            let balance = self.bank.balance(account).ok_or(Reason::UnknownAccount);
            return Some(ShardResponse::Balance { request: number, balance, reserved: None });
        }
        if let Some(served) = self.serve_without_leader(now, from, &request) {
            return served.err().and_then(refuse);
        }
        let campaign = !matches!(request, ShardRequest::Probe { campaign: false, .. });
        if let Some(why) = self.refusal(now, campaign, out) {
            return refuse(why);
        }
        let query = match request {
            // G12: this shard may have replaced one whose disks were lost. If it voted NO or closed
            // a session, it could contradict the original disks.
            ShardRequest::Submit { .. } if self.bank.may_be_empty_replacement() => {
                return refuse(ServerRefusal::Busy);
            }
            ShardRequest::Submit { blocks, .. } => {
                let why = self.enqueue(now, from, number, blocks).err()?;
                if let (ServerRefusal::Malformed(what), ResponseTarget::Client(client)) = (&why, from) {
                    out.events.push(Event::Malformed { client, what: what.clone() });
                }
                return refuse(why);
            }
            read => match self.query_for(now, read) {
                Ok(query) => query,
                Err(why) => return refuse(why),
            },
        };
        let decided = self.replica.decided();
        self.reads
            .accept(now, from, number, query, decided, self.bank.account_map(), &self.settings)
            .err()
            .and_then(refuse)
    }

    /// Returns the reason to refuse a request that needs a leader: this server does not lead, is
    /// about to step down, or may have a disk from the past (W4). If `campaign` is set and no
    /// leader is known, the server may start a campaign first.
    fn refusal(&mut self, now: Time, campaign: bool, out: &mut Output) -> Option<ServerRefusal> {
        if let Some(why) = self.rollback.refusal(now, &self.replica) {
            return Some(why);
        }
        let mut standing = self.replica.standing(now);
        if self.step_down_reason(now).is_some() {
            let leader = if let Standing::Following(leader) = standing { Some(leader) } else { None };
            return Some(ServerRefusal::NotLeader(leader));
        }
        if campaign && matches!(standing, Standing::Searching) {
            self.replica.campaign_if_leaderless(now, &mut out.paxos);
            standing = self.replica.standing(now);
        }
        match standing {
            Standing::Leading => None,
            Standing::Following(leader) => Some(ServerRefusal::NotLeader(Some(leader))),
            Standing::Searching => Some(ServerRefusal::NotLeader(None)),
            Standing::NoQuorum => Some(ServerRefusal::NoQuorum),
        }
    }

    pub(super) fn reply(&mut self, now: Time, to: ResponseTarget, response: ShardResponse, out: &mut Output) {
        match to {
            ResponseTarget::Client(client) => out.replies.push((client, response)),
            ResponseTarget::Recoverer => {
                let input = LinkEvent::Response { from: self.settings.me, response }.into();
                self.recovery_step(now, input, out);
            }
            ResponseTarget::Clock => self.key_clock.on_tick_response(now, &response),
            ResponseTarget::Upkeep | ResponseTarget::Nobody => {}
        }
    }

    /// Continues, ends or begins the drain of `accounts` (T6).
    pub(super) fn drain(&mut self, now: Time, accounts: &ReadAccounts, out: &mut Output) {
        let conditions = DrainConditions {
            is_phase1_decided: self.replica.phase1_decided(),
            is_stepping_down: self.step_down_reason(now).is_some(),
            longest_in_doubt: self.recovery_timers.longest_recent(),
            shared_timeouts: self.settings.shared_timeouts,
        };
        let withheld =
            self.reads.advance_drain(now, accounts, &self.bank, &conditions, &mut self.jitter, out);
        self.send_withheld_votes(now, withheld, out);
    }

    /// Sends the votes that a drain has withheld.
    pub(super) fn send_withheld_votes(
        &mut self,
        now: Time,
        withheld: Vec<(ResponseTarget, ShardResponse)>,
        out: &mut Output,
    ) {
        for (requester, response) in withheld {
            // P4: other servers may have reported different digests since the results were
            // computed.
            let response = match self.digest_comparison.is_silent() {
                true => ShardResponse::Unsure { request: response.number() },
                false => response,
            };
            self.reply(now, requester, response, out);
        }
    }
}
