//! Counts the situations of servers for [`Coverage`](crate::sim::Coverage). Some of the functions
//! named `see_…` also check what they see, and record it in the world.

use std::io;

use crate::base::types::{NodeId, SnapshotInfo};
use crate::coordinator::message::{ServerRefusal, ShardResponse};
use crate::paxos::leadership_transfer::{STEP_DOWN_FOR_SHUTDOWN, STEP_DOWN_FOR_SLOWNESS};
use crate::paxos::membership::{LOST_DISK_PROMISED, LOST_DISK_VOTED};
use crate::paxos::replica::{STEP_DOWN_FOR_FORGOTTEN_VOTES, STEP_DOWN_FOR_NO_QUORUM, STEP_DOWN_FOR_SPACE};
use crate::paxos::{self, Message};
use crate::shard::{NamedMessage, PeerMessage, STEP_DOWN_FOR_INDEX};
use crate::sim::coverage::Seen;
use crate::sim::world::World;
use crate::sim::world::disk::SimDisk;
use crate::sim::world::outbox::{Outbox, Sent};
use crate::sim::world::server::RunningServer;
use crate::wal::Wal;
use crate::{coordinator, shard};

/// The state of a server before a turn, from which `see_turn` detects the situations of the turn.
pub(crate) struct BeforeTurn {
    in_flight: bool,
    log: LogFiles,
}

/// The snapshot and the log segments on a server's disk.
#[derive(PartialEq)]
pub(crate) struct LogFiles {
    snapshot: Option<SnapshotInfo>,
    oldest: u32,
}

impl LogFiles {
    pub(crate) fn of(wal: &Wal<SimDisk>) -> LogFiles {
        LogFiles { snapshot: wal.snapshot(), oldest: wal.oldest_segment() }
    }
}

impl BeforeTurn {
    pub(crate) fn of(running: &RunningServer) -> BeforeTurn {
        let replica = running.shard.replica();
        BeforeTurn {
            in_flight: replica.is_leader() && replica.position() > replica.decided(),
            log: LogFiles::of(&running.wal),
        }
    }
}

impl World {
    pub(crate) fn see_turn(
        &mut self,
        id: NodeId,
        before: &BeforeTurn,
        after: &LogFiles,
        reads: u64,
        outbox: &Outbox,
        error: Option<&io::Error>,
    ) {
        if after.snapshot != before.log.snapshot
            && let Some(snapshot) = after.snapshot
        {
            self.check_synced(id, snapshot.slot);
        }
        let now = self.now;
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        let coverage = &mut self.coverage;
        coverage.see_if(std::mem::take(&mut server.stalled) && server.busy_until >= now, Seen::Stalled);
        coverage.see_if(server.disk_slowness > 1 && outbox.syncs > 0, Seen::SlowDisk);
        coverage.see_if(!server.clock.has_true_rate(), Seen::ClockSkewed);
        match server.jumped.take() {
            Some(true) => coverage.see(Seen::ClockJumpedForward),
            Some(false) => coverage.see(Seen::ClockJumpedBack),
            None => {}
        }
        coverage.see_if(after.snapshot != before.log.snapshot, Seen::SnapshotTaken);
        coverage.see_if(after.oldest != before.log.oldest, Seen::SegmentDeleted);
        coverage.see_if(reads > 0, Seen::ReadFromDisk);
        let deposed = |s: &Sent| matches!(s, Sent::Paxos(paxos::Event::LostLeadership { .. }));
        let was_deposed = outbox.outgoing.iter().any(|outgoing| deposed(&outgoing.sent));
        coverage.see_if(before.in_flight && was_deposed, Seen::DeposedInFlight);
        if let Some(error) = error {
            let text = error.to_string();
            coverage.see_if(server.disk.is_dead() && outbox.syncs == 0, Seen::DiedBeforeSync);
            coverage.see_if(text.contains("injected failure of a write"), Seen::WriteFailed);
            let sync = text.contains("injected failure of a sync") || text.contains("of a directory sync");
            coverage.see_if(sync, Seen::SyncFailed);
        }
    }

    /// Counts the situations of a message that reaches a server.
    pub(crate) fn see_message(&mut self, to: NodeId, message: &PeerMessage) {
        if let PeerMessage::Named(NamedMessage::Indexed { position, has_cold_files: true }) = message {
            self.record_peer_index(to, *position);
        }
        let PeerMessage::Paxos(message) = message else { return };
        if let Message::Snapshot(info) = message {
            self.max_pieces = self.max_pieces.max(info.pieces());
        }
        let Some(running) = &self.servers[&to].running else { return };
        let replica = running.shard.replica();
        let requests_vote = matches!(message, Message::PreVote(_) | Message::Prepare(_) | Message::Accept(_));
        self.coverage.see_if(requests_vote && !replica.is_voter(), Seen::LearnerAsked);
        let Message::Refuse(refuse) = message else { return };
        self.coverage.see(Seen::StaleBallot);
        let campaigns = replica.promised() == refuse.ballot && !replica.is_leader();
        self.coverage.see_if(campaigns && refuse.promised > refuse.ballot, Seen::CampaignOutbid);
    }

    /// Counts the refusals for lack of space among a server's answers to clients.
    pub(crate) fn see_refusal(&mut self, id: NodeId, response: &ShardResponse) {
        if matches!(response, ShardResponse::Refused { why: ServerRefusal::StorageFull, .. }) {
            self.coverage.see(Seen::RefusedForSpace);
            self.server(id).was_out_of_space = true;
        }
    }

    pub(crate) fn see_paxos(&mut self, id: NodeId, event: &paxos::Event) {
        match event {
            paxos::Event::NoSpace { what: "a proposal" } => self.server(id).was_out_of_space = true,
            paxos::Event::SpaceBack if std::mem::take(&mut self.server(id).was_out_of_space) => {
                self.coverage.see(Seen::SpaceBack);
            }
            _ => {}
        }
        let situation = match event {
            paxos::Event::PreVoteRefused { .. } => Seen::PreVoteRefused,
            paxos::Event::Leading { decided, phase1_end, .. } if phase1_end > decided => {
                Seen::OldValuesProposedAgain
            }
            paxos::Event::LostLeadership { why, .. } if *why == STEP_DOWN_FOR_NO_QUORUM => {
                Seen::SteppedDownWithoutQuorum
            }
            paxos::Event::LostLeadership { why, .. } if *why == STEP_DOWN_FOR_SPACE => Seen::ResignedForSpace,
            paxos::Event::LostLeadership { why, .. } if *why == STEP_DOWN_FOR_SHUTDOWN => {
                Seen::ResignedForShutdown
            }
            paxos::Event::LostLeadership { why, .. } if *why == STEP_DOWN_FOR_SLOWNESS => {
                Seen::ResignedForSlowness
            }
            paxos::Event::LostLeadership { why, .. } if *why == STEP_DOWN_FOR_INDEX => {
                self.check_successor(id);
                Seen::ResignedForJournal
            }
            paxos::Event::CampaignsAsSuccessor { .. } => Seen::CampaignedAsSuccessor,
            paxos::Event::LostLeadership { why, .. } if *why == STEP_DOWN_FOR_FORGOTTEN_VOTES => {
                Seen::RenewedBallot
            }
            paxos::Event::Founding { .. } => Seen::Founded,
            paxos::Event::Rewritten { .. } => Seen::Rewritten,
            paxos::Event::NoSpace { what: "a proposal" } => Seen::NoSpaceToAccept,
            paxos::Event::Paused => Seen::PausedForJournal,
            paxos::Event::CaughtUp { .. } => Seen::CaughtUp,
            paxos::Event::Salvaged { .. } => Seen::Salvaged,
            paxos::Event::Resending { .. } => Seen::Resent,
            paxos::Event::Ignored { what, .. } if *what == LOST_DISK_VOTED => Seen::OldDiskIgnored,
            paxos::Event::Ignored { what, .. } if *what == LOST_DISK_PROMISED => Seen::OldPromiseLate,
            _ => return,
        };
        self.coverage.see(situation);
    }

    pub(crate) fn see_shard(&mut self, id: NodeId, event: &shard::Event) {
        match event {
            shard::Event::Recovering { id: txn } => {
                let all = self.recoverers.entry(*txn).or_default();
                all.insert(id);
                self.coverage.see_if(all.len() > 1, Seen::TwoRecoverers);
            }
            shard::Event::Recovery(event) => {
                let (txn, situation) = match event {
                    coordinator::CoordinatorEvent::Commit(coordinator::CommitEvent::Recovered {
                        id,
                        commit: true,
                    }) => (id, Seen::RecovererCommitted),
                    coordinator::CoordinatorEvent::Commit(coordinator::CommitEvent::Recovered {
                        id,
                        commit: false,
                    }) => (id, Seen::RecovererAborted),
                    coordinator::CoordinatorEvent::Commit(coordinator::CommitEvent::RecoveryDropped {
                        id,
                    }) => (id, Seen::RecovererFoundFinished),
                    _ => return,
                };
                self.coverage.see(situation);
                if let Some(all) = self.recoverers.get_mut(txn) {
                    all.remove(&id);
                }
            }
            shard::Event::RulesProposed(rules) => self.check_proposed_level(id, rules.level),
            shard::Event::Journal(notice) => self.see_notice(id, notice),
            shard::Event::ReadWaits { .. } => self.coverage.see(Seen::ReadWaited),
            shard::Event::Draining { .. } => self.coverage.see(Seen::Draining),
            shard::Event::SnapshotBegun { .. } => self.server(id).was_sent_snapshot = true,
            shard::Event::SnapshotSourceChanged { .. } => self.coverage.see(Seen::SnapshotSourceChanged),
            shard::Event::SnapshotInstalled { .. } => {
                self.coverage.see(Seen::SnapshotInstalled);
                self.server(id).has_just_installed = true;
            }
            shard::Event::SnapshotRefused { from, slot, why } => {
                panic!("P4: {id} refuses the snapshot of slot {slot} that {from} sent: {why}")
            }
            shard::Event::LogDamaged { slot, why } => {
                let disk_damaged = self.servers[&id].disk_fault.is_some() || self.servers[&id].was_damaged;
                assert!(disk_damaged, "W2: {id} cannot read slot {slot} although its disk is intact: {why}");
                self.coverage.see(Seen::FoundWhileRunning);
            }
            shard::Event::DigestConfirmed { .. } => self.coverage.see(Seen::DigestConfirmed),
            shard::Event::DigestsDiffer { .. } => self.coverage.see(Seen::DigestsDiffer),
            _ => {}
        }
    }

    /// Checks that `leader` raises no level against a hold (P4).
    fn check_proposed_level(&mut self, leader: NodeId, level: u32) {
        let Some(running) = &self.servers[&leader].running else { return };
        let before = running.shard.bank().rules();
        let is_old = self.options.has_old_logs && !before.can_serve();
        self.coverage.see_if(is_old && !running.shard.bank().locks().is_empty(), Seen::RaisedInDoubt);
        self.coverage.see_if(is_old && !running.shard.replica().has_space(), Seen::RaisedOnFullDisk);

        for server in self.roster().cluster_of(leader) {
            let allowed = match self.servers[&server].allowed_level {
                0 => {
                    self.coverage.see(if is_old {
                        Seen::RaisedWithoutServer
                    } else {
                        Seen::RulesDespiteAbsentServer
                    });
                    self.options.rollout.founding_level()
                }
                reported => reported,
            };
            assert!(
                level <= allowed.max(before.level),
                "P4: {leader} proposes level {level}, and {server} holds {allowed}"
            );
        }
    }
}
