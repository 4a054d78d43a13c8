//! The choices that a seed makes before its run: the bank, the network, and the kinds and frequency
//! of faults. Most runs have only some of the kinds (*swarm testing*), so that one fault does not
//! always hide what another one would reveal.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::config::limits::CLIENT_BUFFER_BYTES;
use crate::base::config::{Limits, Locks, Timeouts, Topology};
use crate::base::types::AccountId;
use crate::sim::faults::wall_clocks::WallFaults;
use crate::sim::load::splits::PlannedSplit;
use crate::sim::workload::SplitMix64;
use crate::sim::world::Options;
use crate::sim::world::network::Weather;
use crate::sim::world::rollout::Rollout;
use crate::sim::world::trace::TraceSink;
use crate::wal::Retention;

/// The frequency of each fault and of each kind of operation. Unless a field says otherwise, its
/// value is the probability, per thousand, in each step of ten milliseconds.
#[derive(Clone, Default, Debug)]
pub struct Swarm {
    /// A server loses its power, or its process dies.
    pub crash: u64,
    /// A fault is armed, so that a server dies at one of its next writes or syncs, or stops because
    /// that operation fails.
    pub harm: u64,
    /// A fault is armed, so that a server loses its power when it next overwrites votes.
    pub overwrite: u64,
    /// A server is asked to stop.
    pub leave: u64,
    /// A fault is armed in a starting server, so that it dies again soon; per thousand starts.
    pub relapse: u64,
    /// A server's network cable is unplugged.
    pub fail: u64,
    /// A server stalls.
    pub stall: u64,
    pub partition: u64,
    /// A link begins to fail and recover repeatedly.
    pub flap: u64,
    /// Connections break.
    pub rupture: u64,
    /// A frame that the network has kept is delivered again.
    pub redeliver: u64,
    pub slow_network: u64,
    /// The link into a server narrows, above all into one that has to catch up with a new disk.
    pub narrow: u64,
    /// Messages to a server take longer and longer, as if a queue filled up.
    pub lag: u64,
    pub slow_disk: u64,
    /// A clock runs fast or slow.
    pub skew: u64,
    /// A clock jumps ahead or back.
    pub jump: u64,
    /// A disk fills up, or all disks of a cluster.
    pub full: u64,
    /// The disk of a stopped server is replaced by an empty one.
    pub wipe: u64,
    /// A disk is copied, or restored from its old copy.
    pub image: u64,
    /// A server's log, snapshot or sync point is damaged.
    pub damage: u64,
    /// A server restarts and reads one bit of its log wrongly.
    pub mislead: u64,
    /// A scenario (a targeted sequence of faults) begins, unless another one is in progress.
    pub scenario: u64,
    /// A coordinator dies, and another one replaces it.
    pub death: u64,
    /// A coordinator is suspended.
    pub pause: u64,
    /// A fault is repaired.
    pub mend: u64,
    /// The operations with client-chosen ids; per thousand operations that `ledger` leaves over.
    pub client_ids: u64,
    /// The transactions with several transfers, with or without client-chosen ids; per thousand
    /// transactions.
    pub transactions: u64,
    /// The operations on numbered accounts with idempotency keys; per thousand operations that
    /// `ledger` and `client_ids` leave over.
    pub keyed: u64,
    /// The operations on named accounts; per thousand submitted operations.
    pub ledger: u64,
    /// The queries about the past; per thousand operations on named accounts. It is also the
    /// probability that the consumer of the journal's stream and the paging readers act in a step.
    pub queries: u64,
    /// The keeper, the thread that writes a server's journal, stalls.
    pub keeper_stall: u64,
    /// A file of a journal or of an index is damaged.
    pub journal_damage: u64,
    /// A client submits an operation; per thousand attempts, of which each step makes one to three.
    pub submit: u64,
    /// A coordinator abandons its open operations, as it does when they time out in a gateway.
    pub give_up: u64,
    /// An operator reports servers as down, or lets a coordinator assume a leader.
    pub hearsay: u64,
    /// An operator begins to change the servers of a cluster, unless a change is in progress.
    pub resize: u64,
}

/// The choices that a seed makes before its run begins.
#[derive(Clone, Debug)]
pub struct Plan {
    pub options: Options,
    pub coordinators: u64,
    pub swarm: Swarm,
    /// The numbered accounts that are added during the run and that clients use.
    pub later: Vec<AccountId>,
    pub splits: Vec<PlannedSplit>,
    /// The number of holders of named accounts.
    pub holders: u64,
    /// Whether some amounts of named accounts come close to 64 bits.
    pub has_huge_amounts: bool,
    pub wall_faults: WallFaults,
    /// The longest delay before a thread of a journal begins its work.
    pub thread_lag_us: u64,
    /// The time that a disk takes for a read that does not continue the previous one.
    pub seek_us: u64,
    /// The bandwidth of the link into each server, if it has a limit.
    pub bytes_per_second: Option<u64>,
    /// The bytes that a coordinator can send to one server in a turn.
    pub buffer_bytes: usize,
    /// The reads of a numbered account's balance; per thousand operations that have neither a key
    /// nor a client-chosen id.
    pub reads: u64,
    /// The initial balance and the usual amounts are multiples of this number. In some runs it is
    /// large enough that amounts need more than one byte.
    pub unit: u64,
    /// The duration of the phase with faults.
    pub chaos_us: u64,
    /// The longest delay of a message after everything has healed. The network is steady then, but
    /// not always fast.
    pub steady_us: u64,
    /// Whether the peers of a process that ends find their connections refused. A firewall may hide
    /// that.
    pub refuses_connections: bool,
}

/// In runs whose sessions expire, the idle timeout of a session is below this limit.
pub(crate) const FORGETFUL_MS: u64 = 10_000;
/// The longest delay of a message in a fast network.
pub(crate) const FAST_US: u64 = 600;

impl Plan {
    /// Draws all choices. Add any new draw at the end, so that each seed keeps its other choices.
    pub fn draw(seed: u64) -> Plan {
        let rng = &mut SplitMix64::new(seed ^ 0x5eed);
        let mut plan = Plan::draw_usual(seed, rng);
        let topology = plan.options.topology;
        plan.add_relapses(rng);
        plan.choose_final_delay(rng);
        plan.let_sessions_expire(rng);
        let digest_slots = 1 + rng.below(6);
        if plan.options.limits != Limits::default() {
            plan.options.limits.digest_slots = digest_slots;
        }
        plan.swarm.mislead = if rng.one_in(4) { 10 } else { 0 };
        plan.fit_segments();
        if rng.one_in(4) {
            plan.fill_disks(rng);
        }
        plan.options.retention = snapshots(rng, &mut plan.options.limits);
        plan.swarm.scenario = if rng.one_in(2) { 40 } else { 0 };
        plan.swarm.client_ids = if rng.one_in(4) { 100 + rng.below(700) } else { 0 };
        plan.swarm.leave = zero_or_below(rng, 20);
        if plan.swarm.client_ids > 0 {
            // Client-chosen ids make the state large, and in a slow network each piece of a
            // snapshot takes a round trip.
            plan.options.limits.piece_bytes = plan.options.limits.piece_bytes.max(64);
        }
        if rng.one_in(3) {
            plan.options.provisional = topology.roster().servers().collect();
        }
        if rng.one_in(4) {
            // A mixture: some directories of a new bank were lost before their first use.
            plan.options.provisional = topology.roster().servers().filter(|_| rng.one_in(2)).collect();
        }
        // A quarter of the banks are like the first ones: they have exclusive locks, and only
        // numbered accounts.
        let age = rng.below(4);
        let locks = if age < 2 { Locks::Exclusive } else { Locks::Shared };
        plan.options.rollout = Rollout::draw(rng, &topology.roster().servers().collect(), locks);
        plan.swarm.transactions = if rng.one_in(2) { 30 + rng.below(250) } else { 0 };
        plan.swarm.keyed = if rng.one_in(4) { 100 + rng.below(600) } else { 0 };
        plan.choose_key_limits(rng);
        plan.choose_later_accounts(rng);
        if rng.one_in(2) {
            plan.options.rollout = plan.options.rollout.with_witnesses();
            plan.swarm.image = zero_or_below(rng, 100);
        }
        plan.options.has_old_logs = rng.one_in(2) && plan.options.provisional.is_empty();
        plan.wall_faults = WallFaults::draw(rng, &topology.roster());
        if age > 0 && rng.below(5) < 2 {
            plan.use_named_accounts(rng);
        }
        // The seed decides, because a draw would change the runs that the planted bugs name.
        if seed % 25 == 13 {
            plan.change_timeouts(rng);
        }
        if rng.one_in(3) {
            plan.shrink_buffers(rng);
        }
        plan.options.has_full_logs = rng.one_in(3) && plan.options.has_old_logs && plan.swarm.full > 0;
        plan.choose_splits();
        if rng.one_in(2) {
            plan.charge_for_bytes(rng);
        }
        plan.refuses_connections = rng.one_in(2);
        plan.swarm.hearsay = if rng.one_in(6) { 1 + rng.below(40) } else { 0 };
        if plan.swarm.ledger > 0 {
            plan.choose_clock_offset(rng);
            plan.options.has_final_refusals = !rng.one_in(3);
        }
        plan
    }

    /// In some runs, keeps all clocks within the configured offset, so that the stamps have to
    /// follow real time (L12). A few other runs have an offset that their clocks exceed.
    fn choose_clock_offset(&mut self, rng: &mut SplitMix64) {
        let offset = Duration::from_millis([0, 0, 5, 25][rng.below(4) as usize]);
        match rng.below(6) {
            0 | 1 => {
                self.options.limits.clock_offset = offset;
                self.wall_faults = WallFaults::within(offset);
                self.swarm.skew = 0;
                self.swarm.jump = 0;
            }
            2 => self.options.limits.clock_offset = offset,
            _ => {}
        }
    }

    /// Draws a usual plan for numbered accounts that `is_wanted`, and gives it the default
    /// settings.
    pub(super) fn with_default_settings(rng: &mut SplitMix64, is_wanted: impl Fn(&Plan) -> bool) -> Plan {
        let mut plan = loop {
            let plan = Plan::draw(rng.next_u64());
            let has_usual_window = plan.options.limits.window_slots == Limits::default().window_slots;
            if has_usual_window && plan.swarm.ledger == 0 && plan.splits.is_empty() && is_wanted(&plan) {
                break plan;
            }
        };
        let Limits { reserve_bytes, batch_bytes, frame_bytes, group_max, .. } = plan.options.limits;
        plan.options.limits =
            Limits { reserve_bytes, batch_bytes, frame_bytes, group_max, ..Limits::default() };
        plan.options.timeouts = Timeouts::default();
        plan.options.rollout = Rollout::with_locks(Locks::Shared).with_witnesses();
        plan.options.has_old_logs = false;
        plan.steady_us = FAST_US;
        // These faults leave nothing that could strike after the healing.
        let Swarm { crash, fail, stall, partition, rupture, death, mend, keyed, transactions, .. } =
            plan.swarm;
        plan.swarm = Swarm {
            crash,
            fail,
            stall,
            partition,
            rupture,
            death,
            mend,
            keyed,
            transactions,
            submit: 30,
            ..Swarm::default()
        };
        plan
    }

    /// Lets reads take time, and gives links a bandwidth.
    fn charge_for_bytes(&mut self, rng: &mut SplitMix64) {
        self.seek_us = [100, 1_000, 6_000][rng.below(3) as usize];
        self.bytes_per_second = Some(2_500_000 << rng.below(6));
        self.swarm.narrow = zero_or_below(rng, 10).max(self.swarm.wipe);
    }

    /// Shrinks the limits, so that a few transactions fill a coordinator's window or a lock table,
    /// and a few requests fill a connection's buffer.
    fn shrink_buffers(&mut self, rng: &mut SplitMix64) {
        self.options.limits.unvoted_bytes = 1 + rng.below(2_000) as usize;
        self.buffer_bytes = 100 + rng.below(600) as usize;
        self.swarm.give_up = zero_or_below(rng, 10);
        self.options.limits.lock_bytes = 1_500 + rng.below(3_000);
    }

    /// Draws the basic plan: a bank, its network, and the basic faults.
    fn draw_usual(seed: u64, rng: &mut SplitMix64) -> Plan {
        let clusters = [1, 2, 2, 2, 3, 4][rng.below(6) as usize];
        let unit = if seed % 4 == 3 { 100 } else { 1 };
        let topology = Topology {
            clusters,
            servers_per_cluster: [1, 3, 3, 3, 3, 5][rng.below(6) as usize],
            accounts: u64::from(clusters) * 2 + rng.below(12),
            initial_balance: unit * (10 + rng.below(20)),
        };
        let weather = weather(rng);
        let swarm = swarm(rng);
        let slow_disks = rng.one_in(4);
        let timeouts = timeouts(rng);
        let limits = limits(rng);
        let coordinators = 1 + rng.below(4);
        let options = Options {
            topology,
            added_clusters: 0,
            timeouts,
            limits,
            seed,
            weather,
            sync_us: (50, 100 + rng.below(if slow_disks { 30_000 } else { 1_000 })),
            // Small, so that new segments are frequent, but larger than any value that these
            // clients cause.
            segment_bytes: 32_768 << rng.below(3),
            odd_clocks: rng.one_in(2),
            retention: Retention::default(),
            lines: false,
            provisional: BTreeSet::new(),
            has_old_logs: false,
            has_full_logs: false,
            has_final_refusals: false,
            rollout: Rollout::default(),
            trace: TraceSink::Off,
        };
        let reads = 100 + rng.below(600);
        let chaos_us = 2_000_000 + rng.below(6_000_000);

        Plan {
            options,
            coordinators,
            swarm,
            later: Vec::new(),
            splits: Vec::new(),
            holders: 0,
            has_huge_amounts: false,
            wall_faults: WallFaults::default(),
            thread_lag_us: 0,
            seek_us: 0,
            bytes_per_second: None,
            buffer_bytes: CLIENT_BUFFER_BYTES,
            reads,
            unit,
            chaos_us,
            steady_us: FAST_US,
            refuses_connections: false,
        }
    }

    /// Draws the frequencies of `overwrite` and `lag`, and how power failures tear writes. In a
    /// quarter of the runs, also lets most servers die again soon after they start.
    fn add_relapses(&mut self, rng: &mut SplitMix64) {
        self.swarm.overwrite = zero_or_below(rng, 20);
        self.swarm.lag = zero_or_below(rng, 20);
        if rng.one_in(4) {
            self.swarm.relapse = 800;
            self.swarm.crash = self.swarm.crash.max(10);
        }
        self.options.lines = rng.one_in(2) || self.swarm.relapse > 100;
    }

    /// Chooses the network's delay after the healing.
    fn choose_final_delay(&mut self, rng: &mut SplitMix64) {
        let slow_us = 1000 + rng.below(longest_delay_us(&self.options.timeouts));
        self.steady_us = match rng.below(4) {
            0 if self.options.limits == Limits::default() => slow_us,
            1 => slow_us.min(5_000),
            _ => FAST_US,
        };
    }

    /// Gives some servers and clients a second set of timeouts, as during a rolling restart.
    fn change_timeouts(&mut self, rng: &mut SplitMix64) {
        let session_idle_timeout_ms = self.options.timeouts.session_idle_timeout_ms;
        let new = Timeouts { session_idle_timeout_ms, ..odd_timeouts(rng) };
        self.steady_us = self.steady_us.min(longest_delay_us(&new));
        let servers = self.options.topology.roster().servers().filter(|_| rng.one_in(2)).collect();
        self.options.rollout = self.options.rollout.clone().with_new_timeouts(new, servers);
    }

    /// In half of the runs, lets idle sessions expire soon. Half of those runs also allow only a
    /// few sessions.
    fn let_sessions_expire(&mut self, rng: &mut SplitMix64) {
        if !rng.one_in(2) {
            return;
        }
        // Just long enough for a client to open a session and use it in the steady network.
        self.options.timeouts.session_idle_timeout_ms = 150 + rng.below(1_500) + self.steady_us / 50;
        let few = 1 + rng.below(6) as usize;
        if rng.one_in(2) {
            self.options.limits.sessions = few;
            self.options.limits.more_sessions = 2 * few;
        }
    }

    /// In half of the runs, lets shards forget idempotency keys soon. In some of those runs, a
    /// shard also stores only a few keys at a time.
    fn choose_key_limits(&mut self, rng: &mut SplitMix64) {
        let attempt_ms = 200 + rng.below(1_000);
        let key_ms = rng.below(500);
        let few = 1 + rng.below(8) as usize;
        if rng.one_in(2) {
            self.options.limits.attempt_ms = attempt_ms;
            self.options.limits.key_ms = key_ms;
            if rng.one_in(4) {
                self.options.limits.keys = few;
            }
        }
    }

    /// In some runs, plans numbered accounts that the bank adds later.
    fn choose_later_accounts(&mut self, rng: &mut SplitMix64) {
        let count = 1 + rng.below(4);
        let is_far = rng.one_in(2);
        if !rng.one_in(4) {
            return;
        }
        // The first shard gets more than a thousand added accounts before another shard gets any. A
        // state of that size does not suit runs with full disks or with snapshots in tiny pieces.
        let is_roomy = self.options.retention == Retention::default() && self.swarm.full == 0;
        let distance = if is_far && is_roomy && self.options.topology.clusters > 1 { 1024 } else { 0 };
        let later = |i| AccountId(self.options.topology.accounts + 1 + i + i % 2 * distance);
        self.later = (0..count).map(later).collect();
    }

    fn use_named_accounts(&mut self, rng: &mut SplitMix64) {
        self.swarm.ledger = 400 + rng.below(550);
        self.holders = 2 + rng.below(4);
        self.has_huge_amounts = rng.one_in(4);
        // Named accounts keep their keys, which makes the state large, and each piece of a snapshot
        // takes a round trip.
        self.options.limits.piece_bytes = self.options.limits.piece_bytes.max(256);
        self.shrink_journals(rng);
    }

    /// Shrinks the journal's files to a few events, so that keys soon move from the state to the
    /// index, and the index has many sorted runs.
    fn shrink_journals(&mut self, rng: &mut SplitMix64) {
        let limits = &mut self.options.limits;
        let most = [200, 400, 800, 800, 4_000, 12_000][rng.below(6) as usize];
        limits.journal_file_bytes = 200 + rng.below(most);
        limits.digest_slots = limits.digest_slots.min(1 << rng.below(6));
        limits.piece_bytes = limits.piece_bytes.min(256 << rng.below(4));
        if rng.one_in(2) {
            limits.unwritten_bytes = 200 + rng.below(2_000);
        }
        self.thread_lag_us = [100, 3_000, 30_000, 200_000][rng.below(4) as usize];
        self.swarm.queries = if rng.one_in(5) { 0 } else { 50 + rng.below(300) };
        self.swarm.keeper_stall = zero_or_below(rng, 20);
        self.swarm.journal_damage = if rng.one_in(3) { 0 } else { rng.below(100) };
        // A journal grows long only in a bank that works most of the time.
        if rng.one_in(3) {
            self.swarm.mend += 50;
        }
    }

    /// Limits the size of a slot's value, so that it fits into a log segment however many sessions
    /// clients abandon.
    fn fit_segments(&mut self) {
        let most = self.options.segment_bytes as usize / 4;
        self.options.limits.reserve_bytes = self.options.segment_bytes / 8;
        self.options.limits.batch_bytes = self.options.limits.batch_bytes.min(most);
        self.options.limits.frame_bytes = self.options.limits.frame_bytes.min(most);
    }

    /// Lets disks fill up. A full disk matters only when a server needs another segment, so
    /// segments are small, and the reserve holds only a few slots.
    fn fill_disks(&mut self, rng: &mut SplitMix64) {
        self.swarm.full = 5 + rng.below(25);
        self.options.segment_bytes = 12_288 + 4_096 * rng.below(3);
        self.options.limits.reserve_bytes = 1_000 + rng.below(2_000);
        self.options.limits.batch_bytes = self.options.limits.batch_bytes.min(1_500);
        self.options.limits.frame_bytes = self.options.limits.frame_bytes.min(1_500);
        self.options.limits.group_max = self.options.limits.group_max.min(20);
    }
}

fn weather(rng: &mut SplitMix64) -> Weather {
    let storm = rng.one_in(2);
    let max_delay_us = 100 + rng.below(if storm { 100_000 } else { 3_000 });
    Weather {
        min_delay_us: 50,
        // A few networks are so slow that timeouts expire before responses arrive.
        max_delay_us: if rng.one_in(20) { 2_000_000 } else { max_delay_us },
        loss: zero_or_below(rng, 300),
        duplication: zero_or_below(rng, 200),
        reorder: rng.one_in(2),
        straggle: zero_or_below(rng, 30),
        kept_frames: zero_or_below(rng, 50),
        bytes: rng.one_in(16),
    }
}

/// Draws the frequencies of the basic faults. `Plan::draw` adds further faults.
fn swarm(rng: &mut SplitMix64) -> Swarm {
    Swarm {
        crash: zero_or_below(rng, 20),
        harm: zero_or_below(rng, 30),
        relapse: 100,
        fail: zero_or_below(rng, 20),
        stall: zero_or_below(rng, 20),
        partition: zero_or_below(rng, 15),
        flap: zero_or_below(rng, 10),
        rupture: zero_or_below(rng, 30),
        redeliver: zero_or_below(rng, 60),
        slow_network: zero_or_below(rng, 8),
        slow_disk: zero_or_below(rng, 8),
        skew: zero_or_below(rng, 20),
        jump: zero_or_below(rng, 20),
        wipe: if rng.one_in(8) { 5 } else { 0 },
        damage: if rng.one_in(6) { 20 } else { 0 },
        death: zero_or_below(rng, 30),
        pause: zero_or_below(rng, 10),
        mend: 1 + rng.below(20),
        submit: 50 + rng.below(900),
        ..Swarm::default()
    }
}

/// Returns the longest network delay with which `timeouts` still work. A campaign needs a round
/// trip within the election timeout. A read, a probe and a new connection each need a round trip
/// within their own timeout.
fn longest_delay_us(timeouts: &Timeouts) -> u64 {
    (timeouts.election_timeout_ms * 375).min(timeouts.read_timeout_ms * 300).min(120_000)
}

/// Returns the default timeouts in half of the runs.
fn timeouts(rng: &mut SplitMix64) -> Timeouts {
    if rng.one_in(2) { Timeouts::default() } else { odd_timeouts(rng) }
}

/// Returns timeouts that fit together badly: recovery interferes with healthy coordinators, and
/// clients give up before servers do, or the other way round.
fn odd_timeouts(rng: &mut SplitMix64) -> Timeouts {
    let heartbeat_interval_ms = 10 + rng.below(60);
    Timeouts {
        heartbeat_interval_ms,
        election_timeout_ms: heartbeat_interval_ms * (3 + rng.below(6)),
        in_doubt_timeout_ms: 20 + rng.below(1500),
        read_timeout_ms: 100 + rng.below(5000),
        unreachable_timeout_ms: 100 + rng.below(2000),
        ..Timeouts::default()
    }
}

/// Returns the default limits in half of the runs. In the other half, the limits are so small that
/// they are reached all the time.
fn limits(rng: &mut SplitMix64) -> Limits {
    if rng.one_in(2) {
        return Limits::default();
    }
    let frame_bytes = 100 + rng.below(1_000) as usize;
    Limits {
        window_slots: 1 + rng.below(6),
        batch_bytes: rng.below(300) as usize,
        tail_bytes: rng.below(2_000) as usize,
        catch_up_bytes: rng.below(500) as usize,
        // A queue must have space for the largest request.
        queue_bytes: frame_bytes + 400 + rng.below(1_500) as usize,
        waiting_reads: 2 + rng.below(20) as usize,
        recoveries: 1 + rng.below(4) as usize,
        session_window: 8 + rng.below(40),
        sessions: Limits::default().sessions,
        group_max: 1 + rng.below(8) as usize,
        frame_bytes,
        ..Limits::default()
    }
}

/// In half of the runs, lets servers take snapshots often and keep so little log that many of them
/// need a snapshot from another server. The other half keeps the defaults. Changes `limits`
/// accordingly, and returns how much log is kept.
fn snapshots(rng: &mut SplitMix64, limits: &mut Limits) -> Retention {
    if rng.one_in(2) {
        return Retention::default();
    }
    limits.digest_slots = limits.digest_slots.min(1 << rng.below(4));
    // Small pieces prolong the transfer of a snapshot.
    limits.piece_bytes = if rng.one_in(4) { 64 << rng.below(4) } else { 8 };
    limits.snapshot_bytes = 500 + rng.below(10_000);
    let audit_bytes = rng.below(2) * 40_000;
    // The ages are short, because a run lasts only seconds.
    match rng.below(3) {
        0 => Retention {
            audit_bytes: u64::MAX,
            audit_age: Some(Duration::from_millis(200 + rng.below(2_000))),
        },
        _ => Retention { audit_bytes, audit_age: None },
    }
}

/// Returns 0 with a probability of one half, and otherwise a random number below `most`.
fn zero_or_below(rng: &mut SplitMix64, most: u64) -> u64 {
    if rng.one_in(2) { rng.below(most) } else { 0 }
}
