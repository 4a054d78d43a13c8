//! Questions that a leader answers from its state without writing anything: balances, the status of
//! a transaction, the time of the shard, and whether it leads. Each waits for a heartbeat round
//! that starts after its arrival (P5).

use std::collections::BTreeSet;

use crate::bank::numbered::keys::ShardTime;
use crate::bank::{AccountRef, Bank, Status};
use crate::ledger::{Account, AccountInfo, Stamp, Unread};
use crate::shard::admission::malformed;
use crate::shard::books::{Step, Waiting};
use crate::shard::{Event, Input, Output, Requester, Shard};
use crate::two_phase::message::{Refusal, Request, Response};
use crate::types::{AccountId, Reason, ShardId, Slot, Time, TxnId};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Question {
    /// Whether this server leads, for a probe.
    Leading,
    /// The time of the shard, once the log has at least this one.
    Time { logged: ShardTime },
    Balance {
        account: AccountId,
        /// The client also wants to know what is reserved.
        in_full: bool,
    },
    /// The state of a named account. With a stamp, the answer waits until the account is settled up
    /// to there (L6). A drain does not help with that, because the votes that it conceals still
    /// count.
    Account { account: Account, settled: Option<Stamp> },
    /// What this shard knows of a transaction, with any number of participants if the client can
    /// read them.
    Status { id: TxnId, in_full: bool },
    /// A question about the past of named accounts.
    Books(Waiting),
    /// See [`Request::Key`].
    Key { key: u128, ends_reservation: bool },
}

/// A question that waits for its heartbeat round (P5), or for the outcomes of transactions (T6).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Pending {
    pub requester: Requester,
    pub request: u64,
    question: Question,
    /// The round that must be confirmed. `None` until the end of the turn in which the question
    /// arrived.
    round: Option<u64>,
    /// The decided slot at arrival, which must be applied first.
    slot: Slot,
    pub deadline: Time,
    /// Whether this question waits for the outcomes of transactions.
    waits: bool,
}

impl Question {
    /// The account whose balance is asked for.
    fn account_to_read(&self, bank: &Bank) -> Option<AccountRef> {
        match self {
            Question::Balance { account, .. } => Some((*account).into()),
            Question::Account { account, settled: None } => {
                bank.ledger().position(account).map(AccountRef::Named)
            }
            _ => None,
        }
    }
}

impl Input {
    /// The account whose balance this input asks a leader for.
    fn account_to_read(&self, bank: &Bank) -> Option<AccountRef> {
        let Input::Request { request, .. } = self else { return None };
        match request {
            Request::Read { account, local: false, .. }
            | Request::ReadFull { account, .. }
            | Request::Statement { account, .. } => Some((*account).into()),
            Request::Account { account, settled: None, .. } => {
                bank.ledger().position(account).map(AccountRef::Named)
            }
            _ => None,
        }
    }
}

impl Shard {
    /// Begins the drain for the reads among these inputs, before any of them is handled. Another
    /// input may decide a slot, and the reads would have to wait for each vote that leaves then.
    pub(super) fn expect_reads(&mut self, now: Time, inputs: &[Input], out: &mut Output) {
        if self.drain.is_active() || self.bank.locks().is_empty() {
            return;
        }
        let asked = inputs.iter().filter_map(|input| input.account_to_read(&self.bank));
        let mut accounts: BTreeSet<AccountRef> =
            asked.filter(|account| self.bank.is_locked(*account)).collect();
        if !accounts.is_empty() {
            // Earlier reads must not lose their turn to these.
            accounts.extend(self.reads.iter().filter_map(|read| read.question.account_to_read(&self.bank)));
            self.drain(now, &accounts, &BTreeSet::new(), out);
        }
    }

    /// Accepts a question, unless too many wait.
    pub(super) fn take_question(
        &mut self,
        now: Time,
        requester: Requester,
        request: u64,
        question: Question,
    ) -> Result<(), Refusal> {
        match question {
            // If the account is not there yet, the answer is for this shard to give (B5).
            Question::Balance { account, .. }
                if self.topology.placement().home_of(account) != Some(self.shard) =>
            {
                return malformed(format!("account {account} is not in {}", self.shard));
            }
            Question::Account { ref account, .. }
                if account.home(&self.topology.placement()).is_some_and(|home| home != self.shard) =>
            {
                return malformed(format!("account {account} is not in {}", self.shard));
            }
            Question::Status { id, .. } if id.session.shard().0 > self.topology.clusters => {
                return malformed(format!("session {} belongs to no shard of this bank", id.session));
            }
            _ => {}
        }
        // Reads may wait long for a lock. Meanwhile the coordinator that can free it must be able
        // to find this leader (T6).
        let most = match question {
            Question::Leading | Question::Time { .. } => 2 * self.limits.waiting_reads,
            _ => self.limits.waiting_reads,
        };
        if self.reads.len() >= most {
            return Err(Refusal::Busy);
        }
        let (slot, deadline) = (self.replica.decided(), now + self.timeouts.read());
        self.reads.push(Pending { requester, request, question, round: None, slot, deadline, waits: false });
        Ok(())
    }

    /// Starts one heartbeat round for all questions of this turn (P5).
    pub(super) fn begin_reads(&mut self, out: &mut Output) {
        if self.replica.is_leader() && self.reads.iter().any(|r| r.round.is_none()) {
            let round = self.replica.begin_round(&mut out.paxos);
            self.reads.iter_mut().for_each(|r| _ = r.round.get_or_insert(round));
        }
    }

    /// Ends the oldest reads that wait for a transaction in doubt, so that they take no more than
    /// half of all places (Q3).
    fn limit_stuck_reads(&mut self, now: Time) {
        let excess = self.reads.len().saturating_sub(self.limits.waiting_reads / 2);
        let confirmed = self.replica.confirmed_round();
        let is_stuck = |read: &&mut Pending| {
            read.round.is_some_and(|round| round <= confirmed)
                && read.deadline + self.timeouts.in_doubt() <= now + self.timeouts.read()
        };
        self.reads
            .iter_mut()
            .take(excess)
            .filter(is_stuck)
            .for_each(|read| read.deadline = read.deadline.min(now));
    }

    pub(super) fn answer_reads(&mut self, now: Time, out: &mut Output) {
        if self.reads.is_empty() && !self.drain.is_active() {
            return;
        }
        self.limit_stuck_reads(now);
        // Thousands of reads may wait for their round while nothing is locked anywhere.
        let may_drain = self.drain.is_active() || !self.bank.locks().is_empty();
        let (mut waiting, mut served) = (BTreeSet::new(), BTreeSet::new());
        let confirmed = self.replica.confirmed_round();
        let ready = self.replica.phase1_decided();
        let silent = self.comparison.is_silent();
        let applied = self.bank.applied();
        for mut read in std::mem::take(&mut self.reads) {
            let in_force = ready && read.round.is_some_and(|r| r <= confirmed) && read.slot <= applied;
            let in_force = in_force && (read.question == Question::Leading || !silent);
            let response = if let (true, Question::Books(waiting), Requester::Client(client)) =
                (in_force, &mut read.question, read.requester)
            {
                let tell = |told| Response::Books { request: read.request, told: Box::new(told) };
                match self.settle_question(now, (client, read.request), waiting) {
                    Step::Reading => continue,
                    Step::Tell(told) => Some(tell(told)),
                    Step::Wait => (read.deadline <= now).then(|| tell(Err(Unread::Unsettled(self.shard)))),
                    Step::WaitUntil(until) => {
                        read.deadline = until;
                        None
                    }
                }
            } else if in_force {
                self.answer_to(now, &mut read, out)
            } else if read.deadline <= now {
                Some(Response::Refused { request: read.request, why: Refusal::NotLeader(None) })
            } else {
                None
            };
            let account = if may_drain { read.question.account_to_read(&self.bank) } else { None };
            match response {
                Some(response) => match read.question {
                    Question::Status { id, .. } if self.drain.conceals(id) => {
                        self.drain.keep(read.requester, response);
                    }
                    _ => {
                        served.extend(account.filter(|_| !has_failed(&response)));
                        self.reply(now, read.requester, response, out);
                    }
                },
                None => {
                    waiting.extend(account);
                    self.reads.push(read);
                }
            }
        }
        self.drain(now, &waiting, &served, out);
    }

    /// Whether somebody may know that a transaction committed whose outcome the balance of this
    /// account lacks (T6).
    fn may_lack_outcomes(&self, account: AccountRef) -> bool {
        self.bank.is_locked(account) && !self.drain.is_drained(account, &self.bank)
    }

    /// The state of a named account, or `None` while outcomes are missing (T6, L6).
    fn account_info(&self, account: &Account, settled: Option<Stamp>) -> Option<Result<AccountInfo, Reason>> {
        let ledger = self.bank.ledger();
        let Some(position) = ledger.position(account) else { return Some(Err(Reason::UnknownAccount)) };
        let waits = match settled {
            Some(stamp) => ledger.settled(position) < stamp.nanos(),
            None => self.may_lack_outcomes(AccountRef::Named(position)),
        };
        (!waits).then(|| Ok(ledger.info(position)))
    }

    /// The answer to a question whose round is confirmed, or `None` if it has to wait for the
    /// outcomes of transactions.
    fn answer_to(&self, now: Time, read: &mut Pending, out: &mut Output) -> Option<Response> {
        let request = read.request;
        match read.question {
            Question::Leading => {
                let (ballot, decided) = (self.replica.promised(), self.replica.decided());
                // Others may contradict this state (P4). To hide the level would be worse: a
                // coordinator would take new accounts for unknown ones.
                let level = self.bank.rules().level;
                Some(Response::Leading { request, ballot, decided, level })
            }
            Question::Time { logged } if read.deadline <= now && !self.may_tell_time(logged) => {
                Some(Response::Refused { request, why: Refusal::Busy })
            }
            Question::Time { logged } => self.may_tell_time(logged).then(|| {
                let is_full = self.keys_in_use() >= self.key_limit();
                Response::Clock { request, now: self.shard_time(now), is_full }
            }),
            Question::Status { id, in_full } => {
                let (status, name) =
                    (self.bank.sessions().lookup(id).map(Status::code), self.bank.sessions().name(id));
                let participants = self.bank.locks().get(&id).map(|lock| lock.participants());
                Some(if in_full {
                    let participants = participants.map(<[ShardId]>::to_vec);
                    Response::Found { request, status, name, participants }
                } else {
                    let participants = participants.and_then(|all| all.try_into().ok());
                    Response::Status { request, status, name, participants }
                })
            }
            Question::Key { key, ends_reservation } => {
                let is_reserved = self
                    .bank
                    .reservations()
                    .get(key)
                    .is_some_and(|held| held.is_posting || !ends_reservation);
                Some(Response::Key { request, is_used: is_reserved || self.bank.keys().get(key).is_some() })
            }
            Question::Books(_) => unreachable!("only clients ask about the past"),
            Question::Account { ref account, settled } => {
                let info = self.account_info(account, settled);
                let info = info.or((read.deadline <= now).then_some(Err(Reason::LockContention)))?;
                Some(Response::Account { request, info: info.map(Box::new) })
            }
            Question::Balance { account, in_full } => match self.may_lack_outcomes(account.into()) {
                false => {
                    let balance = self.bank.balance(account);
                    Some(match balance {
                        Some(balance) if in_full => {
                            let reserved = self.bank.reservations().of(account);
                            Response::FullBalance { request, balance, reserved }
                        }
                        _ => Response::Balance { request, balance: balance.ok_or(Reason::UnknownAccount) },
                    })
                }
                // T6: two readers could see two undecided transactions in different orders.
                true if read.deadline <= now => {
                    Some(Response::Balance { request, balance: Err(Reason::LockContention) })
                }
                true => {
                    if !std::mem::replace(&mut read.waits, true) {
                        out.events.push(Event::ReadWaits { account });
                    }
                    None
                }
            },
        }
    }
}

/// Whether the response to a read has no balance.
fn has_failed(response: &Response) -> bool {
    matches!(
        response,
        Response::Balance { balance: Err(_), .. }
            | Response::Account { info: Err(_), .. }
            | Response::Refused { .. }
    )
}
