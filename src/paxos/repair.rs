//! How a server whose disk lost records takes part in elections, and how it repairs its log (W2).
//!
//! Such a server knows its promise, or it would not have started, but not every vote. In later
//! campaigns it therefore *vouches* slot by slot, which means that it is certain how it voted
//! there. It vouches for the votes that it knows. It does not vouch for a slot where it may have
//! forgotten a vote, nor for any slot up to the last one that it knows as decided, as long as it
//! lacks some of the values. For every slot that is not decided, a candidate needs a majority that
//! vouches ([`choose`]). It still considers every vote that any server remembers.
//!
//! Why this is safe: let (b, v) be the vote of the highest ballot that any promise reports for a
//! slot. The members of a vouching majority have voted in no ballot above b, and have promised the
//! candidate's ballot. So nothing was or will be chosen between these two ballots. In b only v can
//! be chosen, and whatever was chosen below b is v, because v was proposed in b.
//!
//! Lost values come from any server that has them, either before a campaign ends or from the next
//! leader. The server reads the slots after them from its own log. Forgotten votes stop mattering
//! once the server has accepted every slot that phase 1 found, in a ballot above its promise at the
//! start. That phase 1 did not count what the server had forgotten, so nothing else from earlier
//! ballots can be chosen.
//!
//! # Rules during the repair
//!
//! * A candidate that lacks a majority of votes for a slot still learns the slots before it that
//!   were known as decided *before its campaign*. Without that condition: of five servers, S2 hears
//!   that y of ballot 6 was decided for slot 5, forgets the value, and only then promises ballot 5
//!   to S1, to whom the others report x of ballot 2.
//! * A server that does not vote (W3) tells candidates which slots it knows as decided, and asks
//!   them for those that it lacks. Without that: S3 has lost the entry that names its disk, which
//!   only S3 knows as decided. S2 has lost its vote for the next slot, which S1 never received. No
//!   leader is elected without S3, and S3 waits for a leader to decide the entry again.
//! * A server accepts no proposal for a slot that it knows as decided and whose value it lost,
//!   unless the leader knows the slot as decided, too. Otherwise the decision may stem from a later
//!   ballot than the leader's, and the server votes for an outdated value.
//! * A leader decides nothing by what its own log said before, only what a majority accepts in its
//!   ballot.
//! * A server vouches again slot by slot as it votes again, and for everything once its forgotten
//!   votes have stopped mattering. It records that, because the next start meets the same damage.
//!   No snapshot removes that part of the log while doubts remain.
//! * A leader that hears of doubts about its own ballot begins a new one at once, if a majority is
//!   certain to vouch in it. Otherwise damage adds up from server to server as they are restarted,
//!   until no majority vouches.

use std::collections::BTreeSet;

use crate::base::types::{Ballot, Loss, NodeId, Record, Slot, Time, Value, Vote};
use crate::base::vec_map::VecMap;
use crate::paxos::message::{Fetch, ForgottenVotes, Learner, Message, Prepare, Promise};
use crate::paxos::output::{Event, Output, ReadLog, ReadPurpose};
use crate::paxos::replica::{Replica, Role};

/// The damage that is left to repair.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Repair {
    loss: Loss,
    /// Whether votes were forgotten, and no `Vouch` record says yet that they have stopped
    /// mattering.
    doubted: bool,
    /// The promise when the server started: no forgotten vote was cast in a higher ballot.
    promised: Ballot,
    /// The slot from which this server last read its own log.
    asked: Slot,
    /// The time at which a read of the log is repeated.
    pub(super) due: Option<Time>,
}

/// The most slots for which one message lists lost values.
const MAX_LISTED_SLOTS: u64 = 1 << 16;

impl Repair {
    /// The value of a vote that the damage has spared, unless it is back in the log.
    pub(super) fn intact_vote(&self, slot: Slot) -> Option<&Value> {
        match self.loss.votes.get(&slot) {
            Some(Vote::Cast(_, value)) => Some(value),
            _ => None,
        }
    }
}

impl Promise {
    /// The last slot that the acceptor knows as decided.
    pub(crate) fn known_decided(&self) -> Slot {
        self.loss.as_ref().map_or(self.decided, |loss| loss.known)
    }

    /// The votes that the acceptor remembers.
    pub fn remembered_votes(&self) -> Box<dyn Iterator<Item = (Slot, Ballot, &Value)> + '_> {
        match &self.loss {
            None => {
                let slots = (self.decided.0 + 1..).map(Slot);
                Box::new(slots.zip(&self.votes).map(|(slot, (ballot, value))| (slot, *ballot, value)))
            }
            Some(loss) => Box::new(loss.votes.iter().filter_map(|(slot, vote)| match vote {
                Vote::Cast(ballot, value) => Some((*slot, *ballot, value)),
                Vote::Lost(_) => None,
            })),
        }
    }

    /// Whether the acceptor has the decided value of a slot, or a vote that may be for it.
    fn has(&self, slot: Slot) -> bool {
        let lacks = |loss: &Loss| loss.gaps.iter().any(|(from, to)| (*from..=*to).contains(&slot));
        match &self.loss {
            _ if slot <= self.decided => true,
            None => slot.0 <= self.decided.0 + self.votes.len() as u64,
            Some(loss) if slot <= loss.known => !lacks(loss),
            Some(loss) => matches!(loss.votes.get(&slot), Some(Vote::Cast(..))),
        }
    }

    /// Whether it is certain that the acceptor voted for a slot in no ballot above `highest`.
    fn vouches(&self, slot: Slot, highest: Ballot) -> bool {
        let Some(loss) = &self.loss else { return slot > self.decided };
        slot > loss.known
            && match loss.votes.get(&slot) {
                None => slot > loss.hidden,
                Some(Vote::Cast(..)) => true,
                Some(Vote::Lost(ballot)) => ballot.is_some_and(|ballot| ballot <= highest),
            }
    }
}

/// Chooses the value that a new leader must propose for each slot above `decided`: the vote of the
/// highest ballot (P2). The second result is the first slot for which no majority vouches, if there
/// is one. The votes are then valid only for the slots before it.
pub(crate) fn choose(
    promises: &VecMap<NodeId, Promise>,
    decided: Slot,
    majority: usize,
) -> (VecMap<Slot, (Ballot, Value)>, Option<Slot>) {
    let mut votes: VecMap<Slot, (Ballot, Value)> = VecMap::new();
    for (slot, ballot, value) in
        promises.values().flat_map(Promise::remembered_votes).filter(|(slot, ..)| *slot > decided)
    {
        match votes.get(&slot) {
            Some((highest, known)) if *highest == ballot => {
                assert_eq!(known, value, "P2: two values for slot {slot} in ballot {ballot}");
            }
            Some((highest, _)) if *highest > ballot => {}
            _ => _ = votes.insert(slot, (ballot, value.clone())),
        }
    }
    // Between two slots that a promise mentions, the number of vouching servers never falls, so
    // checking the mentioned slots and their successors is enough.
    let mut slots = BTreeSet::from([decided.next()]);
    for loss in promises.values().filter_map(|promise| promise.loss.as_ref()) {
        slots.extend(loss.votes.keys().flat_map(|slot| [*slot, slot.next()]));
    }
    slots.extend(votes.keys().flat_map(|slot| [*slot, slot.next()]));
    for slot in slots.into_iter().filter(|slot| *slot > decided) {
        let highest = votes.get(&slot).map_or(Ballot::ZERO, |(ballot, _)| *ballot);
        if promises.values().filter(|promise| promise.vouches(slot, highest)).count() < majority {
            return (votes, Some(slot));
        }
    }
    (votes, None)
}

impl Replica {
    /// Sets what is left of the votes after damage. Everything else was restored from intact
    /// records.
    pub(crate) fn with_loss(mut self, loss: Option<Loss>) -> Replica {
        let promised = self.promised;
        let asked = self.decided.next();
        self.repair =
            loss.map(|loss| Repair { doubted: loss.has_doubts(), loss, promised, asked, due: None });
        self
    }

    /// The last slot that this server knows as decided. Values above [`Replica::decided`] may be
    /// lost.
    pub(crate) fn known_decided(&self) -> Slot {
        self.repair.as_ref().map_or(self.decided, |repair| repair.loss.known.max(self.decided))
    }

    /// Whether this server still has damage to repair, now or after its next start (W2).
    pub(crate) fn is_repairing(&self) -> bool {
        self.repair.is_some() || self.owes_vouch
    }

    /// Whether damage has made this server forget votes that still matter (W2).
    pub(crate) fn lacks_votes(&self) -> bool {
        self.forgotten_votes() != ForgottenVotes::None
    }

    /// Whether this server knows all of its votes for a slot.
    pub(crate) fn vouches(&self, slot: Slot) -> bool {
        self.repair.is_none() || slot <= self.log.last()
    }

    /// Returns this server's report of its remaining votes, if some are lost.
    pub(crate) fn loss(&self) -> Option<Loss> {
        let Repair { loss, .. } = self.repair.as_ref()?;
        let mut votes = loss.votes.clone();
        let mut slot = self.decided.next();
        while let Some((ballot, value)) = self.log.get(slot) {
            votes.insert(slot, Vote::Cast(*ballot, value.clone()));
            slot = slot.next();
        }
        let mut hidden = loss.hidden;
        if hidden <= self.log.last() {
            hidden = Slot::ZERO;
        }
        let after = |(from, to): &(Slot, Slot)| {
            let from = (*from).max(self.decided.next());
            (from <= *to).then_some((from, *to))
        };
        let gaps = loss.gaps.iter().filter_map(after).collect();
        Some(Loss { known: self.known_decided(), votes, hidden, gaps })
    }

    /// W2: whether this server may have forgotten votes, and of which ballots.
    pub(super) fn forgotten_votes(&self) -> ForgottenVotes {
        match &self.repair {
            Some(Repair { loss, promised, .. }) if loss.has_doubts() => {
                if self.promised > *promised {
                    ForgottenVotes::OfOlderBallots
                } else {
                    ForgottenVotes::OfThisBallot
                }
            }
            // It vouches for no slot up to the last one that it knows as decided, either.
            Some(repair) if self.decided < repair.loss.known => ForgottenVotes::OfOlderBallots,
            _ => ForgottenVotes::None,
        }
    }

    /// Reads this server's own log again from the first missing value, but not before `due`.
    pub(super) fn salvage_again(&mut self, due: Time) {
        if let Some(repair) = &mut self.repair {
            repair.asked = Slot::ZERO;
            repair.due = Some(due);
        }
    }

    /// Continues the repair: asks for the next missing value, or, if none is missing, takes back
    /// the intact votes that follow directly.
    pub(super) fn repair_log(&mut self, out: &mut Output) {
        let leads = self.is_leader();
        let Some(Repair { loss, doubted, asked, due, .. }) = &mut self.repair else { return };
        *due = None;
        if self.decided < loss.known {
            // A leader need not read them: it decides what a majority accepts in its ballot, which
            // has the same values (P2).
            if *asked != self.decided.next() && !leads {
                *asked = self.decided.next();
                let from = *asked;
                let to = loss.known;
                let max_bytes = self.limits.catch_up_bytes;
                out.reads.push(ReadLog { purpose: ReadPurpose::Salvage, from, to, max_bytes });
            }
            return;
        }
        // New acceptances replace forgotten votes.
        loss.votes = loss.votes.split_off(&self.log.last().next());
        let mut next = self.log.last().next();
        while let Some(Vote::Cast(ballot, value)) = loss.votes.get(&next) {
            let ballot = *ballot;
            let value = value.clone();
            loss.votes.remove(&next);
            self.log.put(next, ballot, value);
            next = next.next();
        }
        if loss.votes.is_empty() && loss.hidden <= self.log.last() {
            let doubted = *doubted;
            let last = self.log.last();
            self.repair = None;
            if doubted {
                // Every slot in question has a vote again.
                self.vouch(last, out);
            }
            out.events.push(Event::LogRepaired);
        }
    }

    /// Records that the forgotten votes above `slot` no longer matter. Without the record, the next
    /// start would find them missing again, so on a full disk the write is retried until it fits.
    pub(super) fn vouch(&mut self, slot: Slot, out: &mut Output) {
        self.owes_vouch = !self.fits(&Value::noop(), out);
        if !self.owes_vouch {
            out.records.push(Record::Vouch(slot));
        }
    }

    /// Advances the decided slot with values that were read back from this server's own log.
    pub(super) fn salvage(
        &mut self,
        now: Time,
        first: Slot,
        entries: Vec<(Ballot, Value)>,
        out: &mut Output,
    ) {
        if self.is_leader() {
            return;
        }
        let before = self.decided;
        let known = self.known_decided();
        for (slot, (ballot, value)) in (first.0..=known.0).map(Slot).zip(entries) {
            if slot != self.decided.next() {
                continue;
            }
            if self.log.get(slot).is_none() {
                self.log.put(slot, ballot.min(self.promised), value);
            }
            self.set_decided(now, slot, out);
            self.position = self.position.max(slot);
        }
        if self.decided > before {
            out.events.push(Event::Salvaged { decided: self.decided });
            self.continue_campaign(now, out);
        }
    }

    /// Ends the doubts about forgotten votes once this server has accepted every slot that phase 1
    /// of its ballot found.
    pub(super) fn settle_forgotten_votes(&mut self, phase1_end: Slot, out: &mut Output) {
        let promised = self.promised;
        let position = self.position;
        let Some(Repair { loss, doubted, promised: then, .. }) = &mut self.repair else { return };
        if loss.has_doubts() && promised > *then && position >= phase1_end && position >= loss.known {
            // Remembered votes above do not matter either, because phase 1 found nothing there.
            loss.votes.clear();
            loss.hidden = Slot::ZERO;
            *doubted = false;
            self.vouch(position, out);
            self.repair_log(out);
        }
    }

    /// Learns decided values from phase 1 when a candidate cannot lead because no majority vouches
    /// for the slot `unvouched`. For earlier slots that are known as decided, phase 1 still finds
    /// the chosen value (P2). This applies only to slots that were known as decided before the
    /// campaign: those that a promise reports may have been decided since, in a higher ballot.
    /// Returns whether it learned a slot.
    pub(super) fn learn_chosen(
        &mut self,
        now: Time,
        votes: &VecMap<Slot, (Ballot, Value)>,
        unvouched: Slot,
        out: &mut Output,
    ) -> bool {
        let before = self.decided;
        // M2: the votes of these members say nothing about the slots after a switch.
        let epoch = self.lineup().epoch;
        while self.decided.next() < unvouched.min(self.decided_before_campaign.next())
            && self.lineup().epoch == epoch
        {
            let slot = self.decided.next();
            let Some((ballot, value)) = votes.get(&slot).filter(|(_, value)| self.fits(value, out)) else {
                break;
            };
            out.records.push(Record::Learn { slot, ballot: *ballot, value: value.clone() });
            self.log.put(slot, *ballot, value.clone());
            self.set_decided(now, slot, out);
            self.position = self.position.max(slot);
        }
        if self.decided > before {
            self.repair_log(out);
            self.continue_campaign(now, out);
        }
        self.decided > before
    }

    /// Asks all servers for the next decided entries, if this candidate has heard of decided slots
    /// that it lacks and is not fetching already.
    pub(super) fn fetch_as_candidate(&mut self, out: &mut Output) {
        let from = self.decided.next();
        let Role::Candidate { fetching, .. } = &mut self.role else { return };
        if self.reported_decided > self.decided && !std::mem::replace(fetching, true) {
            // This includes servers that promised nothing: one that waits to be readmitted may be
            // the only one with the value (W3).
            out.now.extend(self.peers().into_iter().map(|peer| (peer, Message::Fetch(Fetch { from }))));
        }
    }

    /// Exchanges decided slots with a candidate, as a server that does not vote (W3). If damage
    /// keeps every campaign from succeeding, no leader would ever do that for them.
    pub(super) fn exchange_decided(&mut self, now: Time, candidate: NodeId, m: &Prepare, out: &mut Output) {
        let decided = self.known_decided();
        let incarnation = self.membership.mine();
        if decided > m.decided {
            out.now.push((candidate, Message::Learner(Learner { ballot: m.ballot, decided, incarnation })));
        }
        // Each campaign postpones this server's timeout, so it may never ask by itself.
        if m.decided > self.decided {
            self.fetch_as_learner(now, Some(candidate), out);
        }
    }

    /// Notes what a server that does not vote knows as decided. A candidate that cannot lead asks
    /// for these slots, and from its next campaign on may [learn](Replica::learn_chosen) them from
    /// phase 1.
    pub(super) fn note_decided(&mut self, m: &Learner) {
        if matches!(self.role, Role::Candidate { .. }) && m.ballot == self.promised {
            self.reported_decided = self.reported_decided.max(m.decided);
        }
    }

    /// Reports where damage prevented a campaign from succeeding.
    pub(super) fn report_loss(&self, out: &mut Output) {
        let Role::Candidate { promises, .. } = &self.role else { return };
        if promises.len() < self.majority() || promises.values().all(|promise| promise.loss.is_none()) {
            return;
        }
        let known = promises.values().map(Promise::known_decided).max().unwrap_or_default();
        let (_, Some(slot)) = choose(promises, self.decided, self.majority()) else { return };
        if slot > known {
            let slots = vec![(slot, slot)];
            return out.events.push(Event::Lost { slots, decided: false });
        }
        let mut slots: Vec<(Slot, Slot)> = Vec::new();
        let last = known.0.min(self.decided.0 + MAX_LISTED_SLOTS);
        let gone = |slot: &Slot| !promises.values().any(|promise| promise.has(*slot));
        for slot in (slot.0..=last).map(Slot).filter(gone) {
            match slots.last_mut().filter(|(_, last)| last.next() == slot) {
                Some((_, last)) => *last = slot,
                None => slots.push((slot, slot)),
            }
        }
        // If some server has each value, they are on their way.
        if !slots.is_empty() {
            out.events.push(Event::Lost { slots, decided: true });
        }
    }
}
