//! The conditions that a bank has to meet before a split begins.

use std::time::{Duration, Instant};

use super::{POLL_INTERVAL, SplitArgs};
use crate::base::config::Stage;
use crate::base::types::{NodeId, ShardId, Slot};
use crate::node::health::describe_change;
use crate::node::health::{ClusterHealth, StatusByServer, is_before_its_cut, list, poll, servers_are};
use crate::operate::configuration::{advise_start, argument};
use crate::operate::found::found_shards;
use crate::terminal::exit::CommandError;
use crate::terminal::print;
use crate::terminal::print::layout::{bytes, cluster};
use crate::transport::admin::connection::AskError;
use crate::transport::admin::findings::FindingKind;
use crate::transport::admin::growth::outdated_file;
use crate::transport::admin::status::{LedgerStatus, Status};
use crate::transport::connections::Context;
use crate::wal::DiskSpace;

/// The time that servers which have just started may take to elect leaders and to raise their
/// level.
const READY_TIMEOUT: Duration = Duration::from_secs(5);
/// The space that the child's copy needs, in percent of the journal's size. The copied bytes also
/// stay in the log, and they get an index.
const COPY_PERCENT: u64 = 250;
/// The space that a server needs after the cut for its next log segments and journal files.
const WORKING_BYTES: u64 = 32 * 1024 * 1024;
/// Upper estimates of the size of an account, a key and a reservation in a snapshot.
const ACCOUNT_BYTES: u64 = 128;
const KEY_BYTES: u64 = 64;
const RESERVATION_BYTES: u64 = 256;

/// Checks that the child is an added cluster in the configuration, with a higher number than the
/// parent.
pub(super) fn check_clusters(args: &SplitArgs, context: &Context) -> Result<(), CommandError> {
    let roster = context.roster();
    let add = format!("`bank add {} C{}` adds a cluster", argument(&args.config), roster.clusters() + 1);
    let [parent, child] = [args.parent, args.child].map(cluster);
    Err(CommandError::usage(if args.parent >= args.child {
        format!(
            "{parent} cannot split into {child}; name the cluster that has the accounts first, and the new one second"
        )
    } else if !roster.has_shard(args.child) {
        format!("{} lists no {child}; {add}", args.config.display())
    } else if context.topology.roster().has_shard(args.child) {
        format!("{child} has named accounts of its own; {add} that can take some")
    } else {
        return Ok(());
    }))
}

/// Waits until the servers are ready for the split, and fails if that takes too long. Founds the
/// child if it waits for that. Returns the statuses of the servers that answer.
pub(super) fn await_servers(args: &SplitArgs, context: &Context) -> Result<Vec<Status>, CommandError> {
    let mut begun = Instant::now();
    let mut has_reported = false;
    loop {
        let mut statuses = Vec::new();
        for status in poll::ask_all(context).into_values() {
            match status {
                Ok(status) => statuses.push(status),
                Err(AskError::Refused(why)) => return Err(CommandError::usage(why)),
                Err(AskError::Unreachable(_)) => {}
            }
        }
        if statuses.is_empty() {
            return Err(CommandError::failure(advise_start(context, &args.config)));
        }
        if let Some(why) =
            outdated_file(&context.roster(), &statuses).or_else(|| outdated_servers(args, &statuses))
        {
            return Err(CommandError::failure(why));
        }
        let mut lineups = context.lineups.iter();
        if let Some((shard, lineup)) = lineups.find(|(_, lineup)| lineup.stage() != Stage::Settled) {
            let change = describe_change(shard, lineup);
            return Err(CommandError::failure(format!("{change}; split when that change is complete")));
        }
        if needs_founding(args.child, context, &statuses) {
            found_shards(context, &[args.child], args.timeout)?;
            begun = Instant::now();
            continue;
        }

        // A child that is copying is busy, and may need longer to become ready than an idle one.
        let is_begun =
            statuses.iter().flat_map(|status| &status.growth).any(|growth| growth.split.copy.is_some());
        let timeout = if is_begun { args.timeout } else { READY_TIMEOUT.min(args.timeout) };
        match unready_cluster(args, context, &statuses) {
            None => return Ok(statuses),
            Some(why) if begun.elapsed() > timeout => {
                return Err(CommandError::failure(why));
            }
            Some(why) if begun.elapsed() > READY_TIMEOUT && !has_reported => {
                has_reported = true;
                print::note(format_args!("waiting, because {why}"));
            }
            Some(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Whether the servers of `child` run on empty disks, and have never had accounts. Founding it can
/// then lose nothing (G12), so it needs no `bank found`.
fn needs_founding(child: ShardId, context: &Context, statuses: &[Status]) -> bool {
    let answers: StatusByServer<'_> = statuses.iter().map(|status| (status.server, status)).collect();
    let servers = || context.roster().servers_of(child).map(|server| answers.get(&server));
    let waits = |status: &&Status| status.findings.iter().any(|finding| finding.is(FindingKind::Unfounded));

    servers().all(|status| status.is_some_and(|status| status.decided == Slot::ZERO))
        && servers().flatten().any(waits)
        && is_before_its_cut(child, &context.topology, &context.roster(), &answers)
}

/// Returns an error message if some servers do not list the child, because they would stop when it
/// joins (G2).
fn outdated_servers(args: &SplitArgs, statuses: &[Status]) -> Option<String> {
    let lacks_child =
        |status: &&Status| status.growth.as_ref().is_none_or(|growth| growth.listed_clusters < args.child.0);
    let servers: Vec<NodeId> = statuses.iter().filter(lacks_child).map(|status| status.server).collect();
    (!servers.is_empty()).then(|| {
        format!(
            "{} without {}; restart each with this release and this configuration (`bank restart {}`)",
            servers_are(&servers, "running"),
            cluster(args.child),
            argument(&args.config)
        )
    })
}

/// Describes the first cluster that is not ready for the split, if any. Until the child has joined,
/// all of its servers must be ready.
fn unready_cluster(args: &SplitArgs, context: &Context, statuses: &[Status]) -> Option<String> {
    let answers: StatusByServer<'_> = statuses.iter().map(|status| (status.server, status)).collect();
    (1..=args.child.0).map(ShardId).find_map(|shard| {
        let health = ClusterHealth::new(shard, &context.topology, &context.roster(), &answers);
        if let Some(what) = health.unreadiness() && (!health.works() || !health.has_joined) {
            return Some(format!("{what}; a split needs a leader in every cluster, and all servers of the new one"));
        }
        // The child could not read the events of a parent at a higher level.
        if shard == args.child && statuses.iter().any(|other| other.level > health.level) {
            return Some(format!(
                "{} follows older rules than other clusters; all of its servers must be up with this release first",
                cluster(shard)
            ));
        }
        let holds_lower_level = |other: &Status| {
            other.level < health.level && other.findings.iter().any(|finding| finding.is(FindingKind::LevelHeld))
        };
        (!health.has_joined && statuses.iter().any(holds_lower_level)).then(|| {
            format!(
                "{} follows newer rules than the level at which the bank is held, so the split would rule \
                 out a rollback to the earlier release; run `bank raise-level` first",
                cluster(shard)
            )
        })
    })
}

/// Returns the space that each server of the child must have left after its copy: enough to keep
/// working, and to write a snapshot of the parent's ledger.
pub(super) fn reserve_bytes(parent: &LedgerStatus) -> u64 {
    WORKING_BYTES
        + parent.accounts * ACCOUNT_BYTES
        + parent.keys * KEY_BYTES
        + parent.reservations * RESERVATION_BYTES
}

/// Checks that each of `disks` has space for the `missing` bytes of journal, plus `reserve_bytes`.
/// Servers that share a disk each need that much.
pub(super) fn check_space(
    context: &Context,
    disks: &[(NodeId, DiskSpace)],
    missing: u64,
    reserve_bytes: u64,
) -> Result<(), CommandError> {
    let volume_of =
        |(server, space): &(NodeId, DiskSpace)| (context.addresses[server].peer.host(), space.volume);
    for disk in disks {
        let sharing: Vec<NodeId> = disks
            .iter()
            .filter(|other| volume_of(other) == volume_of(disk))
            .map(|(server, _)| *server)
            .collect();
        let needed = (missing * COPY_PERCENT / 100 + reserve_bytes) * sharing.len() as u64;
        if disk.1.free < needed {
            return Err(CommandError::failure(format!(
                "the disk of {} has {} free, and needs about {} for the copy and the work after the cutover; make \
                 room there and repeat this command, or add --no-space-check if old files move to a cold \
                 directory with room",
                list(&sharing),
                bytes(disk.1.free),
                bytes(needed)
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::base::config::rules::{HIGHEST_LEVEL, SERVING_LEVEL};
    use std::path::Path;

    use super::*;
    use crate::client::config_file;
    use crate::transport::admin::status::ServerRole;

    fn context() -> Context {
        let text = include_str!("../../../data/cluster.toml").replace("clusters = 3", "clusters = 2");
        config_file::check(Path::new(""), &text).expect("a sound file").context
    }

    #[test]
    fn servers_on_one_disk_need_room_for_all_of_their_copies() {
        let disks = [(7, 1), (8, 2), (9, 2)]
            .map(|(server, volume)| (NodeId(server), DiskSpace { volume, free: 400 }));
        for (missing, reserve_bytes, fits) in [(80, 0, true), (81, 0, false), (0, 200, true), (1, 199, false)]
        {
            match check_space(&context(), &disks, missing, reserve_bytes) {
                Ok(()) => assert!(fits),
                Err(e) => assert!(!fits && e.message.contains("disk of S8 and S9"), "{e}"),
            }
        }
    }

    #[test]
    fn a_split_needs_new_rules_everywhere_and_all_servers_of_the_child() {
        let args = SplitArgs {
            config: "b".into(),
            parent: ShardId(1),
            child: ShardId(3),
            is_confirmed: true,
            checks_space: true,
            timeout: READY_TIMEOUT,
        };
        let obstacle = |down: u16, level_of_c2| {
            let status = |server: u16| {
                let role = if server % 3 == 1 { ServerRole::Leader } else { ServerRole::Follower };
                let level = if (4..=6).contains(&server) { level_of_c2 } else { HIGHEST_LEVEL };
                Status { role, level, led_until: READY_TIMEOUT, ..Status::new(NodeId(server)) }
            };
            let statuses: Vec<Status> = (1..=9).filter(|server| *server != down).map(status).collect();
            unready_cluster(&args, &context(), &statuses).unwrap_or_default()
        };
        assert_eq!(obstacle(2, HIGHEST_LEVEL), "");
        assert!(obstacle(4, HIGHEST_LEVEL).starts_with("C2 has no leader"));
        assert!(obstacle(9, HIGHEST_LEVEL).starts_with("C3 works, but S9 is down"));
        assert_eq!(obstacle(2, SERVING_LEVEL), "", "only the child needs the newest rules");
    }
}
