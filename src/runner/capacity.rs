//! Checks whether the machine has enough file descriptors, threads, memory and disk space for many
//! servers.

use std::path::Path;
use std::thread::available_parallelism;

use rustix::process::{Resource, getrlimit, getuid};

use crate::base::config::limits::{
    MIN_CONNECTIONS, POOL_FILES, SEGMENT_BYTES, SPARE_CONNECTIONS, WITNESS_REACH,
};
use crate::base::config::{Timeouts, Topology};
use crate::base::os;
use crate::terminal::exit::CommandError;

/// The file descriptors that each server reserves for its disk, peers, HTTP pages and newcomers.
/// The index of a terabyte of journal has up to 42 open files.
const RESERVED_DESCRIPTORS: u64 = 112 + (POOL_FILES + SPARE_CONNECTIONS) as u64;
/// The further descriptors that each server reserves per server of the bank, because its gateway
/// and its recoverer may connect to all servers, and their gateways and recoverers to it.
const RESERVED_PER_SERVER: u64 = 4;

/// The minimum number of file descriptors of a running server with one client, apart from two per
/// peer.
const MIN_SERVER_DESCRIPTORS: u64 = 15;
/// The file descriptors that the rest of the process needs.
const PROCESS_DESCRIPTORS: u64 = 16;

/// The number of threads per server: its event loop, and the keeper and reader threads of its
/// journal.
const THREADS_PER_SERVER: u64 = 3;

/// The memory of a server and its threads at startup, in bytes.
const MEMORY_PER_SERVER: u64 = 3 << 20;
/// The further bytes that a server needs per server of the bank, for that server's address and
/// connection state.
const MEMORY_PER_OTHER_SERVER: u64 = 1400;

/// A process with more servers than this does not use huge pages.
const SERVERS_WITH_HUGE_PAGES: usize = 16;

/// With more servers than this on a core, heartbeats at the default interval would take most of its
/// time.
const SERVERS_ON_A_CORE: usize = 100;

/// Returns how many of the `wanted` client connections each server can have, if this process runs
/// `servers` servers. It raises the limit of file descriptors first, and logs a warning if there
/// are not enough file descriptors for all.
pub(crate) fn affordable_connections(wanted: u32, servers: usize, topology: &Topology) -> u32 {
    let limit = os::raise_descriptor_limit();
    let reserved = RESERVED_DESCRIPTORS
        + RESERVED_PER_SERVER * topology.roster().server_count() as u64
        + remote_witnesses(topology);
    let fitting = fitting(wanted, limit / servers.max(1) as u64, reserved);
    if fitting < wanted {
        log::warn!(
            "a server takes {fitting} connections of clients at most, not {wanted}: this process may have {limit} \
             descriptors, for {servers} servers, and each keeps {reserved} for its disk, peers and pages; raise `ulimit -Hn`"
        );
    }
    fitting
}

fn fitting(wanted: u32, descriptors: u64, reserved: u64) -> u32 {
    let left = descriptors.saturating_sub(reserved).clamp(u64::from(MIN_CONNECTIONS), u64::from(u32::MAX));
    wanted.min(left as u32)
}

/// Checks that the process may open enough file descriptors for all servers of a bank.
///
/// # Errors
///
/// There are too few. The error says how many are needed, and how to raise the limit.
pub(crate) fn check_descriptors(topology: &Topology) -> Result<(), CommandError> {
    let needed = needed_descriptors(topology);
    let limit = os::raise_descriptor_limit();
    if needed <= limit {
        return Ok(());
    }
    let servers = topology.roster().server_count();
    Err(CommandError::usage(format!(
        "{servers} servers in one process need {needed} file descriptors, and it may have {limit}: raise the limit \
         (`ulimit -n {needed}`), or start fewer clusters"
    )))
}

fn needed_descriptors(topology: &Topology) -> u64 {
    let peers = u64::from(topology.servers_per_cluster) - 1;
    PROCESS_DESCRIPTORS + topology.roster().server_count() as u64 * (MIN_SERVER_DESCRIPTORS + 2 * peers)
}

/// The number of servers in other clusters that are witnesses of one server, which means that they
/// remember how far it has got (W4).
fn remote_witnesses(topology: &Topology) -> u64 {
    u64::from((topology.clusters - 1).min(2 * WITNESS_REACH)) * u64::from(topology.servers_per_cluster)
}

/// Returns for how many clusters on either side a server acts as a witness, when all servers share
/// one process. Witnessing takes two connections per pair of servers, so in a large bank the result
/// is 0: servers watch only their own cluster.
pub(crate) fn witness_reach(topology: &Topology) -> u16 {
    let servers = topology.roster().server_count();
    let needed = needed_descriptors(topology) + 2 * servers as u64 * remote_witnesses(topology);
    if servers <= SERVERS_ON_A_CORE && 2 * needed <= os::raise_descriptor_limit() { WITNESS_REACH } else { 0 }
}

/// Checks that the user may start the threads of all servers of a bank. No limit applies to root.
///
/// # Errors
///
/// The limit is too low. The error says how to raise it.
pub(crate) fn check_threads(topology: &Topology) -> Result<(), CommandError> {
    let limit = if getuid().is_root() { None } else { getrlimit(Resource::Nproc).current };
    check_threads_against(topology, limit.unwrap_or(u64::MAX))
}

fn check_threads_against(topology: &Topology, limit: u64) -> Result<(), CommandError> {
    let servers = topology.roster().server_count() as u64;
    match servers * THREADS_PER_SERVER {
        needed if needed > limit => Err(CommandError::usage(format!(
            "{servers} servers need {needed} threads, and this user may have {limit}: raise the limit (`ulimit -u`), \
             or start fewer clusters"
        ))),
        _ => Ok(()),
    }
}

/// Checks that there is enough memory for all servers of a bank in this process.
///
/// # Errors
///
/// There is too little. The error says how much is needed.
pub(crate) fn check_memory(topology: &Topology) -> Result<(), CommandError> {
    let free = os::available_memory();
    let servers = topology.roster().server_count();
    let needed = needed_memory(topology);
    match free {
        Some(free) if needed > free => Err(CommandError::usage(format!(
            "{servers} servers in one process need some {} MiB of memory, and {} MiB are free; start fewer clusters",
            needed >> 20,
            free >> 20
        ))),
        _ => Ok(()),
    }
}

/// Turns huge pages off in a process with many servers. The allocator gives each thread its own
/// pages, so huge pages would nearly triple the memory of idle servers.
pub(crate) fn limit_huge_pages(topology: &Topology) {
    if topology.roster().server_count() > SERVERS_WITH_HUGE_PAGES {
        os::disable_huge_pages();
    }
}

fn needed_memory(topology: &Topology) -> u64 {
    let servers = topology.roster().server_count() as u64;
    servers * (MEMORY_PER_SERVER + servers * MEMORY_PER_OTHER_SERVER)
}

/// Checks that there is disk space for the first segment of every server's log.
///
/// # Errors
///
/// There is too little. The error says how much is needed.
pub(crate) fn check_space(path: &Path, topology: &Topology) -> Result<(), CommandError> {
    let servers = topology.roster().server_count() as u64;
    let needed = servers * SEGMENT_BYTES;
    // The directory may not exist yet, so this queries its nearest existing ancestor. If that fails
    // too, the first failing write reveals the problem.
    let there = |dir: &Path| os::disk_space(if dir == Path::new("") { Path::new(".") } else { dir });
    let Some((free, _)) = path.ancestors().find_map(there) else { return Ok(()) };
    if needed <= free {
        return Ok(());
    }
    let needed = needed >> 20;
    let free = free >> 20;
    let what = format!("{servers} servers need {needed} MiB for their logs, and {free} MiB are free");
    Err(CommandError::usage(what).about(path.display()))
}

/// Returns the timeouts for servers that share this machine. With very many servers, heartbeats
/// would take all CPU time, and late heartbeats would depose leaders, so the intervals grow with
/// the number of servers.
pub(crate) fn shared_timeouts(topology: &Topology) -> Timeouts {
    let cores = available_parallelism().map_or(1, usize::from);
    scaled_timeouts(topology.roster().server_count().div_ceil(SERVERS_ON_A_CORE * cores) as u64)
}

fn scaled_timeouts(times: u64) -> Timeouts {
    let usual = Timeouts::default();
    Timeouts {
        heartbeat_interval_ms: usual.heartbeat_interval_ms * times,
        election_timeout_ms: usual.election_timeout_ms * times,
        in_doubt_timeout_ms: usual.in_doubt_timeout_ms * times,
        read_timeout_ms: usual.read_timeout_ms * times,
        unreachable_timeout_ms: usual.unreachable_timeout_ms * times,
        session_idle_timeout_ms: usual.session_idle_timeout_ms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_for_disk_peers_and_pages_come_first() {
        assert_eq!(fitting(4096, 1 << 20, 82), 4096);
        assert_eq!(fitting(4096, 4178, 82), 4096);
        assert_eq!(fitting(4096, 1024, 82), 942);
        assert_eq!(fitting(4096, 50, 82), MIN_CONNECTIONS, "some have to come in");
    }

    #[cfg(linux_calls)]
    #[test]
    fn many_servers_get_no_huge_pages() {
        limit_huge_pages(&Topology { clusters: 6, ..Topology::default() });
        assert_eq!(rustix::thread::transparent_huge_pages_are_disabled(), Ok(true));
    }

    #[test]
    fn many_servers_need_much() {
        let bank = |clusters| Topology { clusters, ..Topology::default() };
        assert!(needed_descriptors(&bank(3)) < 256 && needed_descriptors(&bank(30)) > 1024);
        // A run of one row on 300 servers takes 950 MiB.
        assert!(needed_memory(&bank(3)) < 32 << 20 && needed_memory(&bank(100)) > 950 << 20);
        let said = check_threads_against(&bank(100), 899).expect_err("too few threads");
        assert!(said.message.starts_with("300 servers need 900 threads"), "{said}");
        assert_eq!(check_threads_against(&bank(100), 900), Ok(()));
        for times in [1, 5, 45] {
            assert_eq!(scaled_timeouts(times).validate(), Ok(()), "{times}");
        }
    }

    #[cfg_attr(linux_calls, test)]
    fn a_full_disk_is_refused() {
        // This file system has no free space.
        let said = check_space(Path::new("/proc/none"), &Topology { clusters: 100, ..Topology::default() })
            .expect_err("too little space");
        assert_eq!(said.message, "/proc/none: 300 servers need 1200 MiB for their logs, and 0 MiB are free");
    }
}
