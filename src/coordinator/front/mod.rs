//! The front of a coordinator, which leads each operation through the parts that clients need.
//!
//! 1. `intake.rs` validates it, finds its shards, and gives it its place in a pipeline.
//! 2. `admit.rs` keeps it until these shards are ready. It then gives a transaction its id, and
//!    hands it to the commit machine.
//! 3. `answer.rs` turns the decision into the answer, or into another attempt.
//!
//! This file fixes the order of the steps in a *turn*, one iteration of the caller's event loop,
//! and passes the results of tasks to the parts that wait for them.

mod admit;
mod answer;
mod intake;

use crate::bank::BlockResult;
use crate::base::types::{Incidental, Reason, Session, ShardId, Time, TxnId};
use crate::coordinator::admission::queue::{AdmissionQueue, Wait};
use crate::coordinator::driver::{Clients, Driver, TaskEnd, WantedLeaders};
use crate::coordinator::io::{CoordinatorEvent, Output};
use crate::coordinator::links::link::{ShardLink, TaskKind};
use crate::coordinator::links::reads::{ReadKind, ShardRead};
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::coordinator::numbered::account_discovery::KnownAccounts;
use crate::coordinator::order::{Pipelines, SendContext};
use crate::coordinator::reads::PendingReads;
use crate::coordinator::reads::waiters::Waiters;
use crate::coordinator::retry::Retrier;
use crate::coordinator::sessions::clients::ClientSessions;
use crate::coordinator::sessions::own::OwnSession;
use crate::two_phase::Report;

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Front {
    /// `Incidental` excludes the pipelines from the model checker's comparison of states, because
    /// it submits none.
    pub pipelines: Incidental<Pipelines>,
    admission: AdmissionQueue,
    accounts: KnownAccounts,
    session: OwnSession,
    client_sessions: ClientSessions,
    retrier: Retrier,
    reads: PendingReads,
    waiters: Waiters,
    pub has_final_refusals: bool,
}

impl Front {
    pub(super) fn with_fixed_accounts(self) -> Front {
        Front { accounts: KnownAccounts::fixed(), ..self }
    }

    pub(super) fn session(&self) -> Option<Session> {
        self.session.current()
    }

    pub(super) fn retrier(&self) -> &Retrier {
        &self.retrier
    }

    /// See [`Input::Claim`](super::Input::Claim).
    pub(super) fn claim(&mut self, now: Time, session: Session, driver: &mut Driver, out: &mut Output) {
        self.client_sessions.touch_again(now, session, &mut self.admission, &mut driver.links, out);
    }

    /// See [`Input::OpenSession`](super::Input::OpenSession).
    pub(super) fn open_session(&mut self, now: Time, driver: &mut Driver) {
        self.session.open(now, &mut driver.links);
    }

    /// Acts on timeouts, begins the operations that are ready, and sends their requests.
    pub(super) fn end_turn(&mut self, now: Time, driver: &mut Driver, out: &mut Output) {
        let earlier_answers = out.answers.len();
        if driver.links.take_new_cuts() {
            // G6: a shard has split, so the unsent transactions need new routes.
            self.session.leave_at_cut(&mut driver.links);
            self.withdraw_unsent(now, driver);
            self.admission.reroute_batches(driver.links.map());
        }
        driver.check_links(now, self, out);
        self.reads.refuse_hopeless(now, &driver.timeouts, &mut driver.links, out);
        driver.links.watch_outages(|| self.pipelines.0.has_waiting());
        self.begin_operations(now, earlier_answers, driver, out);
        driver.links.watch_outages(|| self.pipelines.0.has_waiting());
        driver.send(now, self, out);
        self.waiters.answer(&driver.links, self.admission.is_quiescent() && self.pipelines.0.is_empty(), out);
        driver.rest_if_quiet(self.admission.is_quiescent() && self.waiters.is_empty());
    }

    /// Turns waiting operations into tasks. A refused operation unblocks its successors in the same
    /// turn. `seen` is the number of answers in `out` that the pipelines have already processed.
    fn begin_operations(&mut self, now: Time, mut seen: usize, driver: &mut Driver, out: &mut Output) {
        loop {
            let first_new = driver.machine.next_id();
            self.start_unblocked(now, driver, out);
            self.admit(now, driver, out);
            self.form_groups(now, driver, out);
            self.reads.begin_key_checks(now, &mut driver.links, &driver.timeouts, out);
            let has_read_ended = self.reads.begin_receiver_reads(now, &mut driver.links, out);
            self.pipelines.0.note_groups(&mut driver.machine, first_new);
            self.pipelines.0.answered(&out.answers[seen..]);
            seen = out.answers.len();
            if !self.pipelines.0.has_unblocked() && !has_read_ended {
                break;
            }
        }
        let context =
            SendContext { session: &mut self.session, accounts: &self.accounts, reads: &self.reads, driver };
        self.pipelines.0.send_ahead(now, context);
        self.pipelines.0.open_gates(&mut driver.machine, &mut driver.links);
    }

    pub(super) fn next_deadline(&self, driver: &Driver) -> Option<Time> {
        if self.pipelines.0.has_unblocked() {
            return Some(Time::default());
        }
        let session = match self.admission.wants_session() {
            true => self.session.next_deadline(&driver.links, driver.timeouts.usual().read()),
            false => None,
        };
        session.into_iter().chain(self.admission.next_deadline(&driver.links, &driver.timeouts)).min()
    }
}

impl Clients for Front {
    fn wanted_leaders(&self) -> WantedLeaders {
        if self.waiters.need_leaders() {
            WantedLeaders::All
        } else if self.admission.has_waiting() {
            WantedLeaders::Owners
        } else {
            WantedLeaders::None
        }
    }

    fn next_id(&self) -> Option<TxnId> {
        self.session.next_id()
    }

    fn on_report(&mut self, now: Time, report: Report, driver: &mut Driver, out: &mut Output) {
        match report {
            Report::Decided(id, decisions) => self.answer_group(now, id, &decisions, driver, out),
            Report::SessionEnded { session, expired } if self.session.current() == Some(session) => {
                self.session.leave(session, expired, out);
                self.withdraw_unsent(now, driver);
            }
            Report::SessionStuck(session) => self.session.leave(session, false, out),
            _ => {}
        }
    }

    fn on_task_end(
        &mut self,
        now: Time,
        shard: ShardId,
        kind: TaskKind,
        end: TaskEnd,
        driver: &mut Driver,
        out: &mut Output,
    ) {
        let Front { session: own, client_sessions, admission, accounts, reads, .. } = self;
        let links = &mut driver.links;
        match (kind, end) {
            (TaskKind::Open, TaskEnd::Done(BlockResult::Opened(session))) => {
                own.opened(session);
                out.events.push(CoordinatorEvent::SessionOpened(session));
            }
            (TaskKind::Open, TaskEnd::Done(_)) => {
                own.note_no_capacity(now, driver.timeouts.usual().election())
            }
            (TaskKind::Open, TaskEnd::Refused) => own.refused(),
            (TaskKind::Open, TaskEnd::Unreachable) => own.shard_lost(shard),
            (TaskKind::OpenFor { tag }, TaskEnd::Done(BlockResult::Opened(session))) => {
                client_sessions.on_opened(now, tag, session, admission, links, out);
            }
            (TaskKind::OpenFor { tag }, _) => client_sessions.open_elsewhere(now, tag, shard, links, out),
            (TaskKind::Touch { session }, TaskEnd::Done(result)) => {
                for unsent in client_sessions.on_touched(now, session, &result, admission, out) {
                    self.execute_with_client_id(now, unsent, driver, out);
                }
            }
            (TaskKind::Touch { session }, _) => client_sessions.drop_touch(session, admission, out),
            (TaskKind::Read { tag, question: ReadKind::Exists { account, local } }, _) => {
                accounts.on_answer(
                    Wait::for_existence(tag, account, local),
                    None,
                    admission,
                    reads,
                    links,
                    out,
                );
            }
            (TaskKind::Read { tag, question: read_kind }, _) => {
                reads.on_no_quorum(now, ShardRead { shard, tag, read_kind }, links, out);
            }
            (TaskKind::Commit(_), _) => unreachable!("the machine gets these"),
        }
    }

    fn read_request(&mut self, now: Time, read: ShardRead, number: u64, link: &ShardLink) -> ShardRequest {
        self.reads.note_sent(now, read.tag);
        self.reads.request(read.tag, read.read_kind, number, link)
    }

    fn on_read(
        &mut self,
        now: Time,
        read: ShardRead,
        response: ShardResponse,
        driver: &mut Driver,
        out: &mut Output,
    ) -> bool {
        let Front { admission, accounts, reads, .. } = self;
        match (read.read_kind, response) {
            (ReadKind::Exists { account, local }, ShardResponse::Balance { balance, .. }) => {
                // Any other answer, even that the account is locked, shows that it exists.
                let exists = balance != Err(Reason::UnknownAccount);
                let wait = Wait::for_existence(read.tag, account, local);
                accounts.on_answer(wait, Some(exists), admission, reads, &mut driver.links, out);
                true
            }
            (_, response) => reads.on_response(now, read, response, &mut driver.links, out),
        }
    }
}
