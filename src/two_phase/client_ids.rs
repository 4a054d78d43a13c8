//! Transactions whose ids clients choose, and the sessions for them.
//!
//! A client that knows an id may submit its transfer again at any server. The registers of T1
//! belong to the id together with the transfer, so all coordinators that carry it out reach the
//! same decision. Only the client knows how many copies there are. Therefore only a register proves
//! a definite NO (T8), no transfer is repeated under another id, and no mark passes a named
//! transaction. Shards remember it as long as its session.

use crate::bank::command::Range;
use crate::bank::{BlockResult, Status, named_window};
use crate::two_phase::admission::{Unsent, Wait, Work};
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::Group;
use crate::two_phase::io::{Outcome, Output};
use crate::two_phase::link::{SentRequest, ShardLink, TaskKind};
use crate::two_phase::servers::Reach;
use crate::two_phase::transaction::{Contents, Txn};
use crate::types::{Reason, Session, ShardId, Time, TxnId};

/// How many times the issuer of a session hears that it is in use, within the time after which an
/// idle session expires. Sessions that were idle for an eighth of that time may have to make room
/// for others, so the issuer has to hear of a used one more often.
pub(crate) const SIGNS_OF_LIFE: u32 = 16;

impl Coordinator {
    /// The highest sequence number that a client may choose in a session.
    pub(crate) fn named_max(&self) -> u64 {
        named_window(self.limits.session_window)
    }

    // ---- sessions of clients ----

    /// Asks a shard to open a session for a client. Prefers a shard with a known leader, and skips
    /// those that were asked before.
    pub(super) fn open_for(&mut self, now: Time, tag: u64, out: &mut Output) {
        let tried = self.sessions.shards_tried(tag);
        let links = || self.links.iter().filter(|link| !tried.contains(&link.shard));
        let usable = |link: &&ShardLink| {
            let looked_for_anew = self.lazy && link.tasks.is_empty();
            (link.servers.reach != Reach::NoQuorum || looked_for_anew) && link.full_until <= now
        };
        let shard = links()
            .find(|link| link.leader().is_some() && usable(link))
            .or_else(|| links().find(usable))
            .map(|link| link.shard);
        let Some(shard) = shard else {
            let no_room = self.sessions.end_opening(tag);
            let is_full = self.links.iter().any(|link| link.full_until > now);
            let why = match (is_full, no_room) {
                (true, _) => Reason::StorageFull,
                (false, true) => Reason::NoSession,
                (false, false) => Reason::NoQuorum,
            };
            return out.answer(tag, Outcome::Aborted(why));
        };
        self.links.ask(now, shard, TaskKind::OpenFor { tag });
    }

    /// A shard has no room for a session, or cannot be reached. Another one is asked.
    pub(super) fn open_elsewhere(&mut self, now: Time, tag: u64, shard: ShardId, out: &mut Output) {
        self.sessions.shards_tried(tag).insert(shard);
        self.open_for(now, tag, out);
    }

    /// A shard cannot open or confirm a session for a client. Another one may open it, or the
    /// client may ask again.
    pub(super) fn turn_away(&mut self, now: Time, shard: ShardId, kind: TaskKind, out: &mut Output) {
        match kind {
            TaskKind::OpenFor { tag } => self.open_elsewhere(now, tag, shard, out),
            TaskKind::Touch { session } => self.drop_touch(session, out),
            _ => {}
        }
    }

    /// A client gets its session. Its issuer considers the session unused until this coordinator
    /// reports a use, which happens before any other shard hears of it (T7): at once, or before its
    /// first transfer.
    pub(super) fn opened_for(&mut self, now: Time, tag: u64, session: Session, out: &mut Output) {
        self.sessions.end_opening(tag);
        if self.sessions.is_touching(session) {
            // A client used this number before it was issued, so the issuer may have answered that
            // there is no such session.
            self.touch_anew(now, session, out);
        }
        out.answer(tag, Outcome::Opened(session));
    }

    /// Tells the issuer of a session that it is in use, and ignores the answers to earlier reports.
    pub(super) fn touch_anew(&mut self, now: Time, session: Session, out: &mut Output) {
        self.links[session.shard().index()].remove_all(|kind| kind == TaskKind::Touch { session });
        self.touch(now, session, out);
    }

    /// Takes out the task of a refused request whose only task was to open a session for a client,
    /// and returns the client's tag. The leader refuses such a request if it has no room.
    pub(super) fn refused_open(&mut self, index: usize, sent: &SentRequest) -> Option<u64> {
        let [id] = sent.tasks[..] else { return None };
        let TaskKind::OpenFor { tag } = self.links[index].tasks.get(&id)?.kind else { return None };
        self.links[index].remove(id);
        Some(tag)
    }

    /// Tells the issuer of a session that it is in use, and asks whether it exists.
    fn touch(&mut self, now: Time, session: Session, out: &mut Output) {
        let shard = session.shard();
        self.sessions.begin_touch(session);
        self.links.search_if_idle(now, shard);
        if self.links.lacks_quorum(shard) {
            return self.drop_touch(session, out);
        }
        self.links.add_task(shard, TaskKind::Touch { session });
    }

    pub(super) fn on_touched(&mut self, now: Time, session: Session, result: &BlockResult, out: &mut Output) {
        let waiting = self.end_touch(session);
        let status = result.unpack().and_then(|statuses| statuses.first().copied());
        if status == Some(Status::Done) {
            self.sessions.remember(now, session);
            waiting.into_iter().for_each(|unsent| self.execute_named(now, unsent, out));
            return;
        }
        self.sessions.forget(session);
        let outcome = if status == Some(Status::Expired) { Outcome::Forgotten } else { Outcome::Unknown };
        waiting.into_iter().for_each(|unsent| out.answer(unsent.tag, outcome.clone()));
    }

    /// The issuer of a session has no majority or no disk space, so nobody can tell whether the
    /// session exists.
    fn drop_touch(&mut self, session: Session, out: &mut Output) {
        let waiting = self.end_touch(session);
        waiting.into_iter().for_each(|unsent| out.answer(unsent.tag, Outcome::Unknown));
    }

    /// The issuer has answered, or cannot. Returns the transactions that waited for it.
    fn end_touch(&mut self, session: Session) -> Vec<Unsent> {
        self.sessions.end_touch(session);
        self.admission.release(Wait::Issuer(session))
    }

    // ---- transactions with an id ----

    pub(super) fn accept_named(&mut self, now: Time, id: TxnId, unsent: Unsent, out: &mut Output) {
        let tag = unsent.tag;
        if id.seq == 0 || id.seq > self.named_max() {
            return out.answer(tag, Outcome::SessionFull);
        }
        if !self.issues(id.session) {
            return out.answer(tag, Outcome::Forgotten);
        }
        let session = id.session;
        let Some(touched) = self.sessions.last_touched(session) else {
            // A shard makes room for any session of another shard at its first use. If this one was
            // never opened, nobody would ever close it, so its issuer is asked first.
            self.admission.park(Wait::Issuer(session), unsent);
            if !self.sessions.is_touching(session) {
                self.touch(now, session, out);
            }
            return;
        };
        // The issuer does not see the transactions of other shards, so it has to be told that the
        // session is in use.
        let interval = self.timeouts.session_idle().map(|idle| idle / SIGNS_OF_LIFE);
        let is_due = interval.is_some_and(|interval| now.since(touched) >= interval);
        if is_due && !self.sessions.is_touching(session) {
            self.touch(now, session, out);
        }
        self.execute_named(now, unsent, out);
    }

    /// Whether a shard of this bank may have issued the session.
    pub(super) fn issues(&self, session: Session) -> bool {
        self.topology.roster().has_shard(session.shard()) && session.number() > 0
    }

    /// Goes on with a transaction whose session is known to exist.
    fn execute_named(&mut self, now: Time, unsent: Unsent, out: &mut Output) {
        let Unsent { tag, work: Work::Txn(txn), .. } = unsent else { unreachable!("reads have no ids") };
        txn.participants().iter().for_each(|shard| self.links.search_if_idle(now, *shard));
        match txn.id() {
            // Every shard supports a single transfer, so it needs nothing else.
            Some(id) if txn.level() == 0 => {
                let group_id = self.begin_named(tag, id, txn);
                if self.obstacle_of(now, &self.groups[&group_id]).is_some() {
                    self.evaluate(now, group_id, out);
                }
            }
            _ => self.admission.push(self.begin_wait(now, tag, Work::Txn(txn))),
        }
    }

    /// Begins a transaction under the id that its client chose. It forms a group of its own.
    pub(super) fn begin_named(&mut self, tag: u64, id: TxnId, txn: Txn) -> u64 {
        let (name, participants) = (txn.name(), txn.participants().to_vec());
        let group = Group::new(Range::one(id), participants, Contents::Txns(vec![txn]), vec![tag]);
        self.begin_group(Group { name, ..group })
    }
}
