//! The builder of banks that tests run without processes.

use std::collections::BTreeSet;

use crate::base::config::{Limits, Locks, Timeouts, Topology};
use crate::base::types::{NodeId, Origin, Time};
use crate::journal;
use crate::shard::Shard;
use crate::shard::drive::{self, ServerConfig};
use crate::sim::rollout::Rollout;
use crate::sim::{Options, TraceSink, Weather, World};
use crate::wal::{DirectoryIdentity, Disk, ExpectedIdentity, RecoveredLog, Retention, StorageError, Wal};

/// Describes a bank in the memory of a test. By default, it has the default settings, the newest
/// release, a calm network and fast disks.
///
/// [`Self::simulate`] runs it in the simulator. A test that drives the servers itself uses
/// [`Self::format`], [`Self::open`] and [`Self::restore`] on its own disks.
#[derive(Clone, Debug)]
pub struct MemoryBuilder {
    options: Options,
    cluster_id: u128,
}

impl MemoryBuilder {
    pub fn new(topology: Topology) -> MemoryBuilder {
        let options = Options {
            topology,
            added_clusters: 0,
            timeouts: Timeouts::default(),
            limits: Limits::default(),
            seed: 1,
            weather: Weather::CALM,
            sync_us: (100, 100),
            segment_bytes: 65_536,
            retention: Retention::default(),
            lines: false,
            odd_clocks: false,
            provisional: BTreeSet::new(),
            has_old_logs: false,
            has_full_logs: false,
            has_final_refusals: false,
            rollout: Rollout::default(),
            trace: TraceSink::Off,
        };
        MemoryBuilder { options, cluster_id: 1 }
    }

    pub fn timeouts(mut self, timeouts: Timeouts) -> MemoryBuilder {
        self.options.timeouts = timeouts;
        self
    }

    pub fn limits(mut self, limits: Limits) -> MemoryBuilder {
        self.options.limits = limits;
        self
    }

    pub fn segment_bytes(mut self, bytes: u64) -> MemoryBuilder {
        self.options.segment_bytes = bytes;
        self
    }

    // ---- In the simulator -----------------------------------------------------------------------

    pub fn seed(mut self, seed: u64) -> MemoryBuilder {
        self.options.seed = seed;
        self
    }

    pub fn locks(mut self, locks: Locks) -> MemoryBuilder {
        self.options.rollout = Rollout::with_locks(locks);
        self
    }

    /// Starts from logs below the serving level. With `are_full`, they have filled their disks.
    pub fn old_logs(mut self, are_full: bool) -> MemoryBuilder {
        self.options.has_old_logs = true;
        self.options.has_full_logs = are_full;
        self
    }

    pub fn retention(mut self, retention: Retention) -> MemoryBuilder {
        self.options.retention = retention;
        self
    }

    /// See [`Options::lines`].
    pub fn lines(mut self, lines: bool) -> MemoryBuilder {
        self.options.lines = lines;
        self
    }

    /// Starts the clocks at different times.
    pub fn odd_clocks(mut self) -> MemoryBuilder {
        self.options.odd_clocks = true;
        self
    }

    /// Lets these servers format their own disks (W3).
    pub fn provisional(mut self, servers: BTreeSet<NodeId>) -> MemoryBuilder {
        self.options.provisional = servers;
        self
    }

    pub fn trace(mut self, trace: TraceSink) -> MemoryBuilder {
        self.options.trace = trace;
        self
    }

    /// Formats simulated disks, and starts all servers.
    pub fn simulate(self) -> World {
        World::new(self.options)
    }

    // ---- On the disks of a test -----------------------------------------------------------------

    pub fn cluster_id(mut self, cluster_id: u128) -> MemoryBuilder {
        self.cluster_id = cluster_id;
        self
    }

    /// Formats an empty disk for a founding server.
    pub fn format<D: Disk>(&self, disk: D, server: NodeId, incarnation: u128) -> Wal<D> {
        let Options { topology, segment_bytes, .. } = self.options;
        let cluster_id = self.cluster_id;
        let identity = DirectoryIdentity {
            cluster_id,
            topology,
            server,
            shard: topology.roster().shard_of(server),
            incarnation,
            origin: Origin::Founder,
        };
        Wal::format(disk, identity, segment_bytes).expect("a new disk takes a log")
    }

    /// Opens the log of a server.
    ///
    /// # Errors
    ///
    /// Those of [`Wal::open`].
    pub fn open<D: Disk>(&self, disk: D, server: NodeId) -> Result<(Wal<D>, RecoveredLog), StorageError> {
        let topology = self.options.topology;
        Wal::open(disk, ExpectedIdentity { cluster_id: Some(self.cluster_id), topology, server })
    }

    /// Restores a server from its opened log.
    ///
    /// # Errors
    ///
    /// Those of [`drive::restore`].
    pub fn restore<D: Disk>(
        &self,
        server: NodeId,
        (mut wal, recovered): (Wal<D>, RecoveredLog),
        now: Time,
        random: u64,
    ) -> Result<(Shard, Wal<D>), StorageError> {
        let Options { topology, timeouts, limits, .. } = self.options;
        let journal_stored = journal::contiguous_end(wal.disk()).expect("a disk that works");
        let config =
            ServerConfig { server, topology, roster: topology.roster(), timeouts, limits, journal_stored };

        let shard = drive::restore(config, now, random, &mut wal, recovered)?;
        Ok((shard, wal))
    }
}
