//! Checks P1 from outside a server: compares the promises and acknowledgements that it has sent
//! with its state after a restart.

use crate::base::types::{Ballot, NodeId, Slot, Vote};
use crate::base::vec_map::VecMap;
use crate::paxos::Message;
use crate::shard::Shard;
use crate::sim::checks::acceptances::acknowledgement;

/// The promises and acknowledgements that a server has sent to its peers.
#[derive(Clone, Default, Debug)]
pub struct SentPromises {
    /// The highest ballot in which the server sent a message; every such message implies a promise.
    promised: Ballot,
    /// The kind of the message that raised `promised`, for the text of a violation.
    message_kind: &'static str,
    /// By ballot: the highest position that the server acknowledged.
    accepted: VecMap<Ballot, Slot>,
    /// The server knew all slots up to this one to be decided. Any vote that it still holds for
    /// them is the decided value.
    decided: Slot,
}

impl SentPromises {
    /// Records a message that server `me` sends to a peer. `decided` is the last slot that the
    /// sender knew to be decided.
    pub fn record(&mut self, me: NodeId, decided: Slot, message: &Message) {
        let (ballot, message_kind) = match message {
            Message::Promise(m) => (m.ballot, "a promise"),
            Message::Accepted(m) => (m.ballot, "an acceptance"),
            Message::HeartbeatReply(m) => (m.ballot, "the answer to a heartbeat"),
            Message::Prepare(m) => (m.ballot, "a prepare"),
            Message::Accept(m) if m.ballot.leader() == Some(me) => (m.ballot, "a proposal"),
            Message::Heartbeat(m) => (m.ballot, "a heartbeat"),
            _ => return,
        };
        if ballot > self.promised {
            self.promised = ballot;
            self.message_kind = message_kind;
        }
        if let Some((_, position)) = acknowledgement(message) {
            self.decided = decided.max(self.decided);
            let known = self.accepted.entry(ballot).or_default();
            *known = position.max(*known);
        }
    }

    /// Stops expecting the votes for slots after `above` whose ballot is older than `promised`
    /// (W2). Such votes were lost with damaged records, and were already void when a later record
    /// resolved the doubts about those slots.
    pub(crate) fn excuse_lost_votes(&mut self, promised: Ballot, above: Slot) {
        for (ballot, position) in &mut self.accepted {
            if *ballot < promised {
                *position = above.min(*position);
            }
        }
    }

    /// Checks a server that was just restored from its disk: it must remember every promise and
    /// acknowledgement that it has sent.
    pub fn check(&self, server: &Shard) {
        let me = server.id();
        let replica = server.replica();
        assert!(
            replica.promised() >= self.promised,
            "P1: {me} sent {} in ballot {} and restarts with the promise {}",
            self.message_kind,
            self.promised,
            replica.promised()
        );
        let loss = replica.loss();
        for (ballot, position) in &self.accepted {
            let mut slot = replica.decided().next();
            while slot <= *position {
                let vote = match &loss {
                    None => replica.entry(slot).map(|(ballot, _)| *ballot),
                    // W2: a server must know which votes it has lost.
                    Some(loss) => match loss.votes.get(&slot) {
                        Some(Vote::Cast(ballot, _) | Vote::Lost(Some(ballot))) => Some(*ballot),
                        Some(Vote::Lost(None)) => Some(replica.promised()),
                        None => (slot <= loss.hidden.max(loss.known)).then(|| replica.promised()),
                    },
                };
                assert!(
                    vote.is_some_and(|vote| vote >= *ballot || slot <= self.decided),
                    "P1: {me} acknowledged slot {slot} in ballot {ballot} and restarts with the vote {vote:?}"
                );
                slot = slot.next();
            }
        }
    }
}
