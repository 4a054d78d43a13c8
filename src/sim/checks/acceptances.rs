//! Checks P2 from outside the servers, with a record of the promises and votes that the simulator
//! has observed:
//!
//! * A slot may be decided, and a server may lead, only with the observed support of a majority.
//! * An observed vote does not vanish.
//! * In one ballot, a slot has one value.
//! * Once a majority has voted for a value, decided or not, every vote in a higher ballot is for
//!   the same value.
//!
//! A server may have had several disks. For each slot, only the votes of the disk that was admitted
//! last before that slot are valid (W3). Only the members of a ballot's epoch count, and only for
//! the slots of that epoch (M1, M2).

use std::collections::BTreeSet;

use crate::bank::command;
use crate::base::config::Roster;
use crate::base::types::{Ballot, Incarnation, NodeId, ShardId, Slot, Value};
use crate::base::vec_map::VecMap;
use crate::paxos::Message;
use crate::shard::Shard;

/// The promise and the votes that were observed on one disk of a server, at the end of turns whose
/// records are durable.
#[derive(Default, Debug)]
struct AcceptorState {
    promised: Ballot,
    /// By ballot: the highest position, up to which every slot is accepted in that ballot or
    /// decided.
    positions: VecMap<Ballot, Slot>,
    /// The votes above the server's decided slot, as last observed.
    votes: VecMap<Slot, (Ballot, Value)>,
    /// The server's ballot and decided slot, if it was the leader when it was last observed.
    led: Option<(Ballot, Slot)>,
}

impl AcceptorState {
    fn has_accepted(&self, ballot: Ballot, slot: Slot) -> bool {
        self.positions.get(&ballot).is_some_and(|position| *position >= slot)
    }
}

/// Returns the ballot and the position up to which `message` acknowledges acceptances, if it
/// acknowledges any.
pub(crate) fn acknowledgement(message: &Message) -> Option<(Ballot, Slot)> {
    match message {
        Message::Accepted(m) => Some((m.ballot, m.position)),
        Message::HeartbeatReply(m) => Some((m.ballot, m.position)),
        _ => None,
    }
}

type ServerDisk = (NodeId, Incarnation);

/// Returns the incarnation of the disk that `server` has when the bank is created.
pub(crate) fn first_disk(server: NodeId) -> Incarnation {
    Incarnation(u128::from(server.0))
}

/// The members of a cluster from one switch to the next.
pub(crate) struct Epoch {
    /// The slot of the switch. The members decide the slots after it.
    pub start: Slot,
    pub members: BTreeSet<NodeId>,
}

impl Epoch {
    /// Whether `is_so` holds for more than half of the members.
    pub(crate) fn has_majority(&self, is_so: impl Fn(&NodeId) -> bool) -> bool {
        self.members.iter().filter(|member| is_so(member)).count() > self.members.len() / 2
    }
}

pub struct Acceptances {
    roster: Roster,
    /// By shard and number.
    epochs: Vec<Vec<Epoch>>,
    disks: VecMap<ServerDisk, AcceptorState>,
    /// The disks that were admitted, by the slots whose values admit them.
    admitted: VecMap<(ShardId, Slot), Vec<ServerDisk>>,
    /// For each slot: the lowest ballot in which a majority was seen to vote for one value, and
    /// that value.
    chosen: VecMap<(ShardId, Slot), (Ballot, Value)>,
}

impl Acceptances {
    pub fn new(roster: Roster) -> Acceptances {
        let first = |shard| vec![Epoch { start: Slot::ZERO, members: roster.members_of(shard).collect() }];
        let epochs = roster.shards().map(first).collect();
        Acceptances { roster, epochs, disks: VecMap::new(), admitted: VecMap::new(), chosen: VecMap::new() }
    }

    pub(crate) fn epochs(&self, shard: ShardId) -> &[Epoch] {
        &self.epochs[shard.index()]
    }

    /// Returns the number of the epoch whose members decide `slot`, as far as is known yet.
    fn epoch_of(&self, shard: ShardId, slot: Slot) -> usize {
        self.epochs(shard).iter().rposition(|epoch| epoch.start < slot).expect("slots count from 1")
    }

    /// Records the `roster` after a step that `shard` has decided in `slot`.
    pub(crate) fn follow_step(&mut self, roster: &Roster, shard: ShardId, slot: Slot) {
        self.roster.clone_from(roster);
        let members = BTreeSet::from_iter(roster.members_of(shard));
        let epochs = &mut self.epochs[shard.index()];
        if epochs.last().is_some_and(|last| last.members != members) {
            epochs.push(Epoch { start: slot, members });
            // M2: the old members have chosen nothing beyond the switch.
            self.chosen.retain(|(of, later), _| *of != shard || *later <= slot);
        }
    }

    /// Whether a decided slot has admitted any disk of `server`.
    pub(crate) fn was_admitted(&self, server: NodeId) -> bool {
        self.admitted.values().flatten().any(|(of, _)| *of == server)
    }

    /// Forgets the votes of `server` for the slots after `above`, because they are lost. Its
    /// promises and acknowledged positions stay, because messages that carry them may still be in
    /// flight.
    pub fn forget(&mut self, server: NodeId, above: Slot) {
        for (_, acceptor) in self.disks.iter_mut().filter(|((of, _), _)| *of == server) {
            acceptor.votes.retain(|slot, _| *slot <= above);
            acceptor.led = None;
        }
    }

    /// Records the disks that a decided value admits. Their votes are valid in later slots. The
    /// exception is the founding entry, the first one of a new bank: it names one disk of every
    /// server, and those disks vote on the entry itself.
    pub(crate) fn record_admissions(&mut self, shard: ShardId, slot: Slot, value: &Value) {
        let rejoins = command::rejoined(value).into_iter();
        let disks: Vec<_> = rejoins.map(|(server, known)| (server, known.incarnation)).collect();
        let servers: BTreeSet<NodeId> = disks.iter().map(|(server, _)| *server).collect();
        let founds = slot == Slot(1) && servers.len() == self.roster.cluster_size();
        if !disks.is_empty() {
            self.admitted.insert((shard, if founds { Slot::ZERO } else { slot }), disks);
        }
    }

    /// Whether a disk was seen to accept a slot in any ballot, or to know it as decided.
    pub(crate) fn has_accepted(&self, disk: ServerDisk, slot: Slot) -> bool {
        let positions = self.disks.get(&disk).map(|acceptor| &acceptor.positions);
        positions.is_some_and(|positions| positions.values().any(|position| *position >= slot))
    }

    /// Whether the votes of `disk` are valid for `slot`: it is the server's last disk that was
    /// admitted before that slot.
    fn is_valid_for(&self, (server, disk): ServerDisk, slot: Slot) -> bool {
        let shard = self.roster.shard_of(server);
        let before = self.admitted.range((shard, Slot::ZERO)..(shard, slot)).rev();
        let latest = before.flat_map(|(_, disks)| disks.iter().rev()).find(|(of, _)| *of == server);
        latest.map_or(disk == first_disk(server), |(_, known)| *known == disk)
    }

    /// Whether `server` votes with the disk that the decided slots admitted last, and no server has
    /// voted to admit another disk for it.
    pub(crate) fn may_vote(&self, server: &Shard) -> bool {
        let disk = (server.id(), server.replica().membership().mine());
        server.replica().is_voter()
            && self.is_valid_for(disk, Slot(u64::MAX))
            && !self.may_be_replaced(disk, server.replica().decided())
    }

    /// Whether some vote for a slot after `decided` would admit another disk of `server`. This
    /// includes the votes on replaced disks, which keep their votes for older slots.
    fn may_be_replaced(&self, (server, disk): ServerDisk, decided: Slot) -> bool {
        let votes = self.disks.values().flat_map(|acceptor| acceptor.votes.range(decided.next()..));
        let mut rejoins = votes.flat_map(|(_, (_, value))| command::rejoined(value));
        rejoins.any(|(of, known)| of == server && known.incarnation != disk)
    }

    /// Checks a server that has ended a turn, with all its records durable, or that was just
    /// restored.
    pub(crate) fn observe(&mut self, server: &Shard) {
        let me = server.id();
        let replica = server.replica();
        let promised = replica.promised();
        let position = replica.position();
        let decided = replica.decided();
        let disk = (me, replica.membership().mine());
        let acceptor = self.disks.entry(disk).or_default();
        let mut fresh = Vec::new();
        let before = std::mem::take(&mut acceptor.votes);
        // Skips the votes that damage has destroyed (W2). The simulator identifies those when the
        // server starts.
        for (slot, (ballot, value)) in
            before.range(decided.next()..).filter(|(slot, _)| replica.vouches(**slot))
        {
            let now = replica.entry(*slot);
            assert!(
                now.is_some_and(|now| now.0 > *ballot || *now == (*ballot, value.clone())),
                "P2: {me} held a vote for slot {slot} in {ballot}, and now one in {:?}",
                now.map(|(ballot, _)| ballot)
            );
        }
        let mut slot = decided.next();
        while let Some((ballot, value)) = replica.entry(slot) {
            if before.get(&slot).is_none_or(|(known, _)| known != ballot) {
                fresh.push(slot);
            }
            acceptor.votes.insert(slot, (*ballot, value.clone()));
            slot = slot.next();
        }
        acceptor.promised = promised.max(acceptor.promised);
        let known = acceptor.positions.entry(promised).or_default();
        *known = position.max(*known);
        // The only new member may decide its switch and lead again within one turn. Its ballot is
        // checked after the next one.
        let shard = self.roster.shard_of(me);
        let epoch = promised.epoch() as usize;
        let leads = replica.is_leader() && epoch < self.epochs[shard.index()].len();
        let led = std::mem::replace(&mut acceptor.led, leads.then_some((promised, decided)));
        for slot in fresh {
            self.check_vote(disk, shard, slot);
        }
        if !leads {
            return;
        }

        let epoch = &self.epochs(shard)[epoch];
        match led.filter(|(ballot, _)| *ballot == promised) {
            None => {
                assert!(epoch.members.contains(&me), "M1: {me} leads in {promised}, and is no member");
                assert!(
                    self.has_majority(epoch, |_, h| h.promised >= promised),
                    "P2: {me} leads in {promised}, which no majority of its members has promised"
                );
            }
            // A leader decides only in its own ballot.
            Some((_, before)) if before < decided => assert!(
                self.has_majority(epoch, |_, h| h.has_accepted(promised, decided)),
                "P2: {me} decides slot {decided} in {promised}, in which no majority has accepted it"
            ),
            Some(_) => {}
        }
    }

    /// Checks a vote that is new since the server was last observed.
    fn check_vote(&mut self, disk: ServerDisk, shard: ShardId, slot: Slot) {
        let me = disk.0;
        let (ballot, value) = &self.disks[&disk].votes[&slot];
        let mut voters = Vec::new();
        for ((server, _), acceptor) in
            self.disks.iter().filter(|((s, _), _)| self.roster.shard_of(*s) == shard)
        {
            if let Some((_, other)) = acceptor.votes.get(&slot).filter(|(other, _)| other == ballot) {
                assert!(
                    other == value,
                    "P2: {me} votes for another value of slot {slot} in {ballot} than others"
                );
                voters.push(*server);
            }
        }

        // The switch to a later epoch may have been decided in this very turn.
        let number = ballot.epoch() as usize;
        let Some(epoch) = self.epochs(shard).get(number) else { return };
        assert!(epoch.start < slot, "M3: {me} votes in {ballot} for slot {slot} of an earlier epoch");
        let chosen = self.chosen.get(&(shard, slot));
        assert!(
            chosen.is_none_or(|(lower, chosen)| ballot < lower || value == chosen),
            "P2: {me} votes in {ballot} for another value of slot {slot} than a majority did in {:?}",
            chosen.map(|(ballot, _)| ballot)
        );
        if self.epoch_of(shard, slot) == number
            && epoch.has_majority(|member| voters.contains(member))
            && chosen.is_none_or(|(lower, _)| ballot < lower)
        {
            let chosen = (*ballot, value.clone());
            self.chosen.insert((shard, slot), chosen);
        }
    }

    /// Records an acknowledgement that `server` has sent. The acknowledged votes must be durable;
    /// otherwise P1 is violated, which other checks detect.
    pub(crate) fn record_acknowledgement(&mut self, server: NodeId, message: &Message) {
        let (Some((ballot, position)), Some(disk)) = (acknowledgement(message), message.voting_disk()) else {
            return;
        };
        let known = self.disks.entry((server, disk)).or_default().positions.entry(ballot).or_default();
        *known = position.max(*known);
    }

    /// Whether most members of `epoch` have a disk for which `predicate` holds.
    fn has_majority(&self, epoch: &Epoch, predicate: impl Fn(ServerDisk, &AcceptorState) -> bool) -> bool {
        epoch.has_majority(|server| {
            let mut disks = self.disks.range((*server, Incarnation(0))..=(*server, Incarnation(u128::MAX)));
            disks.any(|(disk, acceptor)| predicate(*disk, acceptor))
        })
    }

    /// The value for which a majority was seen to vote.
    pub(crate) fn chosen(&self, shard: ShardId, slot: Slot) -> Option<Value> {
        self.chosen.get(&(shard, slot)).map(|(_, value)| value.clone())
    }

    /// Checks the first report that a slot is decided.
    pub(crate) fn check_decided(&self, who: NodeId, slot: Slot, value: &Value) {
        let shard = self.roster.shard_of(who);
        let chosen = self.chosen.get(&(shard, slot));
        assert!(
            chosen.is_none_or(|(_, chosen)| chosen == value),
            "P2: {who} considers a value of slot {slot} decided that differs from the one for which a majority voted in {:?}",
            chosen.map(|(ballot, _)| ballot)
        );
        let members = self.disks.iter().filter(|((s, _), _)| self.roster.shard_of(*s) == shard);
        let mut ballots = members.flat_map(|(_, acceptor)| acceptor.positions.keys().copied());
        // A cluster of one is seen only in the next epoch, if it accepts and decides a switch at
        // once.
        let number = self.epoch_of(shard, slot);
        let has_chosen = |ballot: Ballot| {
            ballot.epoch() as usize >= number
                && self.has_majority(&self.epochs(shard)[number], |disk, acceptor| {
                    acceptor.has_accepted(ballot, slot) && self.is_valid_for(disk, slot)
                })
        };
        assert!(
            ballots.any(has_chosen),
            "P2: {who} considers slot {slot} decided, which no majority has accepted in one ballot"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::Topology;
    use crate::base::types::Rejoined;

    const TOPOLOGY: Topology =
        Topology { clusters: 1, servers_per_cluster: 3, accounts: 3, initial_balance: 1 };

    /// Readmissions wait while a slot is open, so one slot may readmit a server as often as the
    /// cluster has servers, and with several disks. The last one is valid.
    #[test]
    fn the_disk_counts_that_was_admitted_last() {
        let mut acceptances = Acceptances::new(TOPOLOGY.roster());
        let mut admit = |slot, disks: [(u16, u128); 3]| {
            let ballot = Ballot::new(1, NodeId(1));
            let rejoined =
                |(server, disk)| (NodeId(server), Rejoined { incarnation: Incarnation(disk), ballot });
            acceptances.record_admissions(
                ShardId(1),
                Slot(slot),
                &command::rejoin_value(&disks.map(rejoined)),
            );
        };
        admit(1, [(1, 11), (2, 12), (3, 13)]);
        admit(5, [(3, 23), (3, 23), (3, 23)]);
        admit(7, [(3, 33), (3, 33), (3, 43)]);
        let counting = |server, slot| {
            let counts =
                |disk: &u128| acceptances.is_valid_for((NodeId(server), Incarnation(*disk)), Slot(slot));
            (0..50).filter(counts).collect::<Vec<u128>>()
        };
        assert_eq!([1, 2, 3].map(|server| counting(server, 1)), [[11], [12], [13]]);
        assert_eq!([5, 6, 7, 8].map(|slot| counting(3, slot)), [[13], [23], [23], [43]]);
        assert_eq!(counting(1, 8), [11]);
    }

    /// S3 gets a second disk, which votes for its own readmission and is lost again. The first disk
    /// returns and is readmitted.
    #[test]
    fn a_replaced_disk_replaces_nothing_by_its_old_votes() {
        let mut acceptances = Acceptances::new(TOPOLOGY.roster());
        let ballot = Ballot::new(1, NodeId(1));
        let [first, second] = [Incarnation(3), Incarnation(23)];
        let rejoined = Rejoined { incarnation: second, ballot };
        let vote = (ballot, command::rejoin_value(&[(NodeId(3), rejoined)]));
        acceptances.disks.entry((NodeId(3), second)).or_default().votes.insert(Slot(5), vote);
        assert!(acceptances.may_be_replaced((NodeId(3), first), Slot(4)));
        assert!(!acceptances.may_be_replaced((NodeId(3), second), Slot(4)));
        assert!(!acceptances.may_be_replaced((NodeId(3), first), Slot(5)));
    }
}
