//! One turn (iteration of the event loop) of a simulated server: its inputs, the production code of
//! the turn, the checks of the result, and the faults that strike at its end.

use std::io;
use std::ops::ControlFlow;
use std::time::Duration;

use crate::base::types::{NodeId, Origin, Slot, Time, Value};
use crate::coordinator::LinkEvent;
use crate::coordinator::message::{ServerRefusal, ShardResponse};
use crate::shard::{self, Input, PeerMessage, drive};
use crate::sim::checks::bounds;
use crate::sim::checks::checker::Observed;
use crate::sim::coverage::Seen;
use crate::sim::stage::{Topic, WatchedOutbox};
use crate::sim::world::disk::{FaultyLog, OverwriteFault};
use crate::sim::world::network::{Endpoint, Packet};
use crate::sim::world::outbox::{Outbox, Sent, TimedOutput};
use crate::sim::world::server::SimServer;
use crate::sim::world::situations::{BeforeTurn, LogFiles};
use crate::sim::world::{World, text};

impl SimServer {
    /// Takes the inputs of a turn, including a timer that is due. If there is nothing to do, breaks
    /// with the time of the next deadline.
    fn take_inputs(&mut self, now: Time, random: u64) -> ControlFlow<Time, Vec<Input>> {
        let Some(running) = &self.running else { return ControlFlow::Break(Time(u64::MAX)) };
        let mut inputs = std::mem::take(&mut self.inbox);
        self.spinning = if inputs.is_empty() { self.spinning + 1 } else { 0 };
        let has_work = running.wal.has_work() || running.journal.has_work();
        if running.shard.next_deadline() <= self.clock.local(now) {
            inputs.push(Input::Timer { random });
        } else if inputs.is_empty() && !running.shard.has_backlog() && !has_work {
            self.spinning = 0;
            return ControlFlow::Break(self.clock.true_time_of(running.shard.next_deadline(), now));
        }
        if has_work {
            self.spinning = 0;
        }
        ControlFlow::Continue(inputs)
    }

    /// A repair or a lagging peer needs a turn for each read, and no input (Q6). Such turns count
    /// as spinning only once they outnumber the slots of any run.
    fn count_reading(&mut self, has_read: bool) {
        self.reading = if has_read && self.spinning > 0 { self.reading + 1 } else { 0 };
        if (1..bounds::READING_TURNS).contains(&self.reading) {
            self.spinning -= 1;
        }
    }

    /// Returns the time at which the next turn is due. Panics if the server spins, which means that
    /// this time never moves forward.
    fn next_turn(&mut self, now: Time, sync_us: u64) -> Time {
        let Some(running) = &self.running else { return now };
        let mut wake = self.clock.true_time_of(running.shard.next_deadline(), now);
        if running.shard.has_backlog() || running.journal.has_work() {
            wake = now;
        } else if running.wal.has_work() {
            // The log's background writes take time, during which messages arrive.
            wake = wake.min(Time(now.0 + (sync_us / 2).min(500)));
        }
        if wake > now {
            self.spinning = 0;
        }
        let id = self.id;
        assert!(
            self.spinning < bounds::SPINNING_TURNS,
            "{id} spins: its deadline {wake:?} never moves at {now:?}"
        );
        wake
    }
}

impl World {
    pub(crate) fn server_turn(&mut self, id: NodeId) {
        let now = self.now;
        let random = self.rng.next_u64();
        let (low, high) = self.options.sync_us;
        let sync_us = low + self.rng.below(high - low + 1);
        if !self.servers[&id].is_up() || !self.permit_turn(id) {
            return;
        }
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        if server.busy_until > now {
            let at = server.busy_until;
            return self.wake(Endpoint::Server(id), at);
        }
        let mut inputs = match server.take_inputs(now, random) {
            ControlFlow::Continue(inputs) => inputs,
            ControlFlow::Break(at) => return self.wake(Endpoint::Server(id), at),
        };
        self.see_clock_readings(&inputs);
        inputs.extend(self.read_wall_clock(id));
        let seek_us = self.seek_us;
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        let meter = server.disk.meter.clone();
        let local = server.clock.local(now);
        let sync_us = sync_us * server.disk_slowness;
        let Some(running) = &mut server.running else { return };
        server.disk.inner.set_time(now.0);
        let before = BeforeTurn::of(running);
        let mut outbox = Outbox::new(now, sync_us).with_reads(meter.clone(), seek_us);
        let mut log = FaultyLog::for_turn(&mut running.wal, server.overwriting);
        let shard = &mut running.shard;
        let mut ports =
            WatchedOutbox::new(&mut outbox, self.stage.as_deref_mut(), id, &server.disk, &server.clients);
        let done = match &mut server.tap {
            None => drive::turn(local, shard, &mut log, inputs, &mut ports),
            Some(tap) => tap.turn(local, shard, &mut log, inputs, &mut ports, |ports| ports.outbox.at),
        };
        let told_crash = ports.finish();
        let loses_write =
            log.has_struck() && done.is_ok() && server.overwriting == OverwriteFault::WriteIsLost;
        let died_overwriting = log.has_struck() && done.is_err();
        let appended = log.appended;
        let may_continue = meter.exempt(|| self.check_turn(id, done.is_ok(), &appended));
        self.follow_steps();
        if !may_continue {
            return self.crash(id);
        }
        let done = done.and_then(|()| self.tend_journal(id, &mut outbox));
        let done = done.and_then(|()| self.maintain_log(id, random));
        let done = done.and_then(|()| self.check_files(id, local));
        let done = done.and_then(|()| self.record_speed(id, sync_us, &mut outbox));
        let reads = meter.reads();
        reads.check_turn(id, &self.options.limits);
        outbox.charge_reads();
        self.see_repairs(id);

        let server = self.server(id);
        let dies = server.dies_before_release && outbox.syncs > 0;
        server.busy_until = outbox.at;
        server.count_reading(reads.calls > 0);
        let wake = server.next_turn(now, sync_us).max(outbox.at);
        if let Some(running) = &server.running {
            let after = LogFiles::of(&running.wal);
            self.see_turn(id, &before, &after, reads.calls, &outbox, done.as_ref().err());
        }
        for TimedOutput { at, syncs, sent } in outbox.outgoing {
            if !dies || syncs == 0 {
                self.dispatch(at, id, sent);
            }
        }
        if let Some(text) = told_crash {
            self.stage().tell(now, Topic::Protocol, text);
            self.crash(id);
        } else if let Err(e) = done {
            self.stop_failed(id, &e, died_overwriting);
        } else if loses_write {
            self.lose_write(id);
        } else if dies {
            self.coverage.see(Seen::DiedBeforeResponding);
            self.crash(id);
        } else {
            self.wake(Endpoint::Server(id), wake);
            self.spread_lineups(id);
        }
    }

    /// Compares a server with the checker's state. Returns false if the server has to crash,
    /// because its wrong state is beyond the fault model.
    fn check_turn(&mut self, id: NodeId, durable: bool, appended: &[(Slot, Value)]) -> bool {
        self.check_rollback_detection(id);
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        let Some(running) = &server.running else { return false };
        let misled = server.misreading.is_present();
        let disk_damaged = server.disk_fault.is_some();
        let observed = Observed { restored: false, durable, misled, disk_damaged };
        // A single server decides within one turn, and may have written to a file that is lost
        // (W5).
        let lost = |slot| {
            appended.iter().rfind(|(own, _)| disk_damaged && *own == slot).map(|(_, value)| value.clone())
        };
        for (_, value) in appended.iter().filter(|_| running.shard.replica().is_leader()) {
            self.checker.leader_stores(running.shard.shard(), running.shard.replica().promised(), value);
        }
        self.checker.observe(&running.shard, observed, |slot| running.value(slot).or_else(|| lost(slot)));
        if durable {
            self.checker.check_epoch(&running.shard, server.was_damaged);
        }
        // W2: the next record has to say how far slots are decided. Otherwise a recovery would
        // conclude less from the record than it proves.
        let said = running.wal.decided();
        let decided = running.shard.replica().decided();
        assert!(
            !durable || said >= decided,
            "W2: the log of {id} records slot {said} as decided instead of {decided}"
        );
        // The misread value may have no effect, or take effect only later, as the amount of a
        // prepared transfer does.
        if misled && self.checker.is_wrong(&running.shard) {
            server.misreading.record_wrong_after(running.shard.bank().applied());
        }
        // A leader with a wrong state would give clients wrong answers before any peer can notice.
        !(misled && running.shard.replica().is_leader())
    }

    /// Stores what the server remembers as a witness, prepares log segments in advance, and
    /// sometimes deletes those that have become too old.
    fn maintain_log(&mut self, id: NodeId, random: u64) -> io::Result<()> {
        let by_age = self.options.retention.audit_age.is_some() && random.is_multiple_of(16);
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        let Some(running) = &mut server.running else { return Ok(()) };
        drive::store_witness_memory(&mut running.shard, &mut running.wal)?;
        running.wal.prepare_ahead()?;
        let oldest = running.wal.oldest_segment();
        if by_age {
            running.wal.trim_audit_log()?;
        }
        self.coverage.see_if(running.wal.oldest_segment() > oldest, Seen::SegmentDeletedByAge);
        Ok(())
    }

    /// Tells the core how long its turn and a sync have taken (P6).
    fn record_speed(&mut self, id: NodeId, sync_us: u64, outbox: &mut Outbox) -> io::Result<()> {
        outbox.charge_reads();
        let took = outbox.at.since(self.now);
        self.checker.turn_took(id, took, Duration::from_micros(sync_us));
        let server = self.server(id);
        let end = server.clock.local(outbox.at);
        let Some(running) = &mut server.running else { return Ok(()) };
        let has_synced = outbox.syncs > 0 || drive::measure_disk(end, &running.shard, &mut running.wal)?;
        running.shard.record_turn(end, took, has_synced.then(|| Duration::from_micros(sync_us)));
        Ok(())
    }

    /// Does a step of the census. It reads the same headers every second, so they are cached and
    /// take no time.
    fn check_files(&mut self, id: NodeId, local: Time) -> io::Result<()> {
        let server = self.server(id);
        let meter = &server.disk.meter;
        let Some(running) = server.running.as_mut() else {
            return Ok(());
        };
        let loss = meter.exempt(|| {
            meter.reset();
            let loss = drive::check_files(local, &mut running.shard, &mut running.wal);
            assert!(
                meter.reads().calls <= bounds::CENSUS_READS,
                "Q6: the census of {id} reads several files in a turn"
            );
            loss
        })?;
        if let Some(loss) = loss {
            assert!(
                server.was_damaged || server.disk.is_dead(),
                "W5: {id} has an intact disk, and reports {loss}"
            );
            self.note(|| format!("{id} has lost {loss}"));
        }
        Ok(())
    }

    /// Updates `rejoining` and `is_repairing`, and counts the admission of a new disk and the
    /// repair of a damaged log.
    fn see_repairs(&mut self, id: NodeId) {
        let server = self.servers.get_mut(&id).expect("a server of this topology");
        let Some(running) = &server.running else { return };
        if server.disk_replacements > 0 {
            let waits = !self.checker.acceptances.may_vote(&running.shard);
            let admitted = std::mem::replace(&mut server.rejoining, waits) && !waits;
            self.coverage.see_if(admitted, Seen::Rejoined);
            let provisional = running.wal.identity().origin == Origin::Provisional;
            self.coverage.see_if(admitted && provisional, Seen::ProvisionalRejoined);
        }
        if server.is_repairing && !running.shard.replica().is_repairing() {
            server.is_repairing = false;
            self.coverage.see(Seen::LogRepaired);
        }
    }

    /// Stops a server after an error that its turn returned.
    fn stop_failed(&mut self, id: NodeId, error: &io::Error, died_overwriting: bool) {
        assert!(error.kind() != io::ErrorKind::StorageFull, "W1: {id} stops for lack of space: {error}");
        assert!(drive::newer_rules(error).is_none(), "P4: {id} stops during an upgrade: {error}");
        self.note(|| format!("{id} stops: {error}"));
        let server = &self.servers[&id];
        let is_damaged = server.was_damaged || server.journal_faults.has_occurred;
        // The power may be back by the time that a failure of the journal's thread reaches the
        // event loop.
        let is_injected =
            ["injected failure", "the power has failed"].iter().any(|text| error.to_string().contains(text));
        let is_caused = server.disk.is_dead() || is_damaged || is_injected;
        assert!(is_caused || drive::divergence(error).is_some(), "P4: {id} stops for no reason: {error}");
        if let Some(divergence) = drive::divergence(error) {
            let mut members = self.machines().cluster_of(id);
            let peer_was_misled = members.any(|m| m != id && self.servers[&m].misreading.has_occurred());
            let misled = self.servers[&id].misreading.is_present();
            self.checker.check_stop(divergence, misled, peer_was_misled);
        }
        self.coverage.see_if(died_overwriting, Seen::DiedOverwriting);
        // A sync point that reverts to an older state would hide undiscovered damage, for which W1
        // promises nothing.
        if died_overwriting && self.servers[&id].disk_fault.is_none() {
            self.tear(id)
        } else {
            self.crash(id)
        }
    }

    fn dispatch(&mut self, at: Time, id: NodeId, sent: Sent) {
        let me = Endpoint::Server(id);
        match sent {
            Sent::Peer(to, message) => {
                if self.chatter || !text::is_chatter(&message) {
                    self.note(|| format!("{id} → {to}  {}", text::peer_message(&message)));
                }
                let server = self.server(id);
                let decided = server.running.as_ref().map_or(Slot::ZERO, |r| r.shard.replica().decided());
                if let PeerMessage::Paxos(message) = &message {
                    server.sent_promises.record(id, decided, message);
                    self.checker.acceptances.record_acknowledgement(id, message);
                }
                self.send(at, me, Endpoint::Server(to), Packet::Peer(message));
            }
            Sent::Client(client, response) => {
                let Some(to) = self.servers[&id].clients.get(&client).copied() else { return };
                if let Some(running) = &self.servers[&id].running {
                    self.checker.check_response(&running.shard, client, &response);
                }
                let busy = matches!(response, ShardResponse::Refused { why: ServerRefusal::Busy, .. });
                self.coverage.see_if(busy, Seen::LeaderBusy);
                self.see_refusal(id, &response);
                let probe = self.connections.is_probe(client, response.number());
                let what = if probe { "Probe: " } else { "" };
                self.note(|| format!("{id} → {to}  {what}{}", text::response(&response)));
                self.send(at, me, to, Packet::Response(client, response));
            }
            Sent::Remote(to, request) => {
                self.note(|| format!("{id} → {to}  {}", text::request(&request)));
                if let Some(connection) = self.connections.get_open(me, to) {
                    self.remember_probe(connection, &request);
                    self.send(at, me, Endpoint::Server(to), Packet::Request(connection, request));
                } else {
                    // The event loop does the same: it answers a request that it cannot send by
                    // reporting the lost connection.
                    self.pass_to_coordinator(me, LinkEvent::Disconnected(to));
                    self.watch_unsent(me, to, request);
                }
            }
            Sent::Testimony(to, testimony) => {
                self.send(at, me, Endpoint::Server(to), Packet::Testimony(testimony))
            }
            Sent::Connect(to) => self.connect(me, to),
            Sent::Paxos(event) => {
                self.see_paxos(id, &event);
                self.note(|| format!("{id} {event:?}"));
            }
            Sent::Shard(event) => {
                self.see_shard(id, &event);
                if let shard::Event::DiskFromThePast { witness } = event {
                    self.check_exposure(id, witness);
                }
                if !matches!(event, shard::Event::Led { .. } | shard::Event::Applied { .. }) {
                    self.note(|| format!("{id} {event:?}"));
                }
            }
            Sent::Synced => self.note(|| format!("{id} synced")),
        }
    }
}
