//! Finds out what configurations know of changes of servers, and chooses the servers of a restored
//! or recovered bank (M5).
//!
//! A new bank keeps the latest members that its states or its configuration know. A change that is
//! in progress ends: before its switch it is cancelled, and after its switch it is completed.

use std::path::{Path, PathBuf};

use super::config_tables::with_servers;
use super::followed::Progress;
use super::manifest::Manifest;
use super::read_settings;
use super::settings::OldSettings;
use crate::bank::Bank;
use crate::base::config::{AddressBook, Amendment, Lineup, Lineups, Roster, Stage, Topology};
use crate::base::types::{NodeId, ShardId};
use crate::client::config_file;
use crate::net::context::Context;
use crate::operate::configuration;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;
use crate::terminal::print::layout::{cluster, joined};
use crate::wal::{FileDisk, read_identity};

/// Returns the latest lineup of each cluster.
pub(crate) fn newest(sources: impl IntoIterator<Item = Lineups>) -> Lineups {
    let mut newest = Lineups::default();
    for source in sources {
        let is_later = |(shard, lineup): &(ShardId, &Lineup)| {
            newest.get(*shard).is_none_or(|known| known.version < lineup.version)
        };
        let all = newest.iter().chain(source.iter().filter(is_later));
        newest = all.map(|(shard, lineup)| (shard, lineup.clone())).collect();
    }
    newest
}

pub(crate) fn in_state(bank: &Bank) -> Lineups {
    bank.lineup().map(|lineup| (bank.shard(), lineup.clone())).into_iter().collect()
}

/// Returns the lineups in the text of a configuration, if it is one of the bank `cluster_id`.
fn in_text(text: &str, cluster_id: u128) -> Lineups {
    let context = parse(text).ok().filter(|context| context.cluster_id == cluster_id);
    context.map(|context| context.lineups).unwrap_or_default()
}

/// Returns the lineups in the configurations that lie beside these data directories.
pub(crate) fn beside(dirs: &[PathBuf]) -> Lineups {
    newest(dirs.iter().filter_map(|dir| {
        let (identity, _) = read_identity(&FileDisk::open_read_only(dir)).ok()?;
        let context = config_file::load(&dir.with_file_name(configuration::DEFAULT)).ok()?.context;
        (context.cluster_id == identity.cluster_id).then_some(context.lineups)
    }))
}

/// Returns the lineups that earlier commands have stored in the backup `dir`. They lead to the bank
/// even if all servers in the command's own configuration have left.
pub(super) fn in_backup(dir: &Path, cluster_id: u128) -> Lineups {
    let settings = Manifest::read(dir).and_then(|manifest| read_settings(dir, &manifest));
    let of_images = settings.ok().and_then(|settings| settings.configuration);
    let followed = Progress::read(dir).ok().flatten().map(|progress| progress.configuration);
    newest(of_images.into_iter().chain(followed).map(|text| in_text(&text, cluster_id)))
}

/// Chooses the servers of the bank that begins with the states `banks`, and enters them into these
/// states and into `settings`. `known` are the lineups of any other sources.
///
/// # Errors
///
/// The configuration lacks a cluster, or contradicts the states.
pub(crate) fn settle(
    settings: &mut OldSettings,
    topology: Topology,
    banks: &mut [Bank],
    known: Lineups,
) -> Result<Roster, CommandError> {
    settings.check_clusters(banks.len())?;
    let known = newest(banks.iter().map(in_state).chain([known]));
    let roster = match &mut settings.configuration {
        Some(text) => settle_configuration(text, &known, banks.len())?,
        None => with_founders(topology, banks.len(), &settled(&known)),
    };

    for bank in banks {
        let lineup = roster.lineups().get(bank.shard()).filter(|lineup| lineup.version > 0);
        // No configuration of the new bank is older than this lineup, so it needs no addresses.
        bank.set_lineup(lineup.map(|lineup| Lineup { addresses: AddressBook::new(), ..lineup.clone() }));
    }
    Ok(roster)
}

/// Does the part of [`settle`] that concerns the configuration `text`, whose first `joined`
/// clusters have states.
fn settle_configuration(text: &mut String, known: &Lineups, joined: usize) -> Result<Roster, CommandError> {
    let old = parse(text)?;
    let mut context = old.clone();
    context.learn(known);
    let roster = context.roster();
    let is_rejected = |(shard, lineup): &(ShardId, &Lineup)| {
        shard.index() < joined && roster.version_of(*shard) < lineup.version
    };
    if let Some((shard, _)) = known.iter().find(is_rejected) {
        return Err(CommandError::failure(format!(
            "{} gives a server of {} to another cluster; use the file with which the servers last ran",
            configuration::DEFAULT,
            cluster(shard)
        )));
    }

    // G2: a cluster that has not joined starts empty, which only its founders can do.
    if roster.shards().skip(joined).any(|shard| roster.version_of(shard) > 0) {
        let first = cluster(ShardId(joined as u16 + 1));
        print::note(format_args!("note: the clusters from {first} on had not joined; repeat `bank add`"));
        context.addresses.retain(|server, _| roster.shard_of(*server).index() < joined);
        let kept = context.lineups.iter().filter(|(shard, _)| shard.index() < joined);
        context.lineups = kept.map(|(shard, lineup)| (shard, lineup.clone())).collect();
    }

    context.learn(&settled(&context.lineups));
    if context.lineups != old.lineups {
        *text = with_servers(text, &context).or_failure("the old configuration")?;
    }
    Ok(context.roster())
}

/// Ends the changes that are in progress.
fn settled(lineups: &Lineups) -> Lineups {
    let end = |shard, lineup: &Lineup| match lineup.stage() {
        Stage::Settled => lineup.clone(),
        Stage::Switched => lineup.advanced().expect("the release follows the switch"),
        Stage::Announced => {
            print::note(format_args!(
                "note: {} keeps {}, because the change of its servers was not decided yet",
                cluster(shard),
                joined(&lineup.members)
            ));
            lineup.amended(&Amendment::Cancel).expect("an announced change can be cancelled")
        }
    };
    lineups.iter().map(|(shard, lineup)| (shard, end(shard, lineup))).collect()
}

/// Returns the roster of a bank without a configuration. Its states name only the servers of the
/// `changed` clusters. Each other cluster was founded with the lowest numbers that were free.
fn with_founders(topology: Topology, clusters: usize, changed: &Lineups) -> Roster {
    let numbered = topology.roster().with_clusters(clusters as u16);
    let mut free = (1..).map(NodeId).filter(|server| changed.shard_of(*server).is_none());

    let mut lineups = Vec::new();
    for shard in numbered.shards() {
        let founders = || Lineup::founding(free.by_ref().take(numbered.cluster_size()));
        let lineup = changed.get(shard).cloned().unwrap_or_else(founders);
        if lineup != numbered.lineup(shard) {
            lineups.push((shard, lineup));
        }
    }
    numbered.with_lineups(Lineups::from_iter(lineups))
}

fn parse(text: &str) -> Result<Context, CommandError> {
    let config = config_file::check(Path::new(configuration::DEFAULT), text);
    config.map(|config| config.context).map_err(CommandError::failure)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const C1: ShardId = ShardId(1);
    const TOPOLOGY: Topology =
        Topology { clusters: 1, servers_per_cluster: 3, accounts: 9, initial_balance: 1 };

    fn set(numbers: &[u16]) -> BTreeSet<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }

    /// The announcement that S4 replaces S1.
    fn announced() -> Lineup {
        let addresses = AddressBook::from([(NodeId(4), vec!["d:1".into(), "d:2".into()])]);
        let swap = Amendment::Announce { joining: set(&[4]), leaving: set(&[1]), addresses };
        TOPOLOGY.roster().lineup(C1).amended(&swap).expect("a swap")
    }

    fn first_configuration() -> String {
        format!(
            "preferred_leaders = [\"S1\", \"S2\"]\ncluster_id = \"{:032x}\"\nclusters = 1\nservers_per_cluster = 3\n\
             accounts = 9\ninitial_balance = 1\n[servers]\nS1 = \"a:1\"\nS2 = \"b:1\"\nS3 = \"c:1\"\n",
            7
        )
    }

    /// Returns the new configuration of a bank with one state, which must agree with it.
    fn restored(text: String, in_state: Option<Lineup>) -> Context {
        let mut settings = OldSettings { configuration: Some(text), ..OldSettings::default() };
        let mut banks = [Bank::new(TOPOLOGY, C1)];
        banks[0].set_lineup(in_state);
        let roster = settle(&mut settings, TOPOLOGY, &mut banks, Lineups::default()).expect("one bank");

        let context = parse(&settings.configuration.expect("a text")).expect("a configuration");
        let lineup = Lineup { addresses: AddressBook::new(), ..context.roster().lineup(C1) };
        assert_eq!((banks[0].lineup(), lineup.stage()), (Some(&lineup), Stage::Settled), "M5");
        assert!(roster.servers().eq(context.addresses.keys().copied()));
        context
    }

    #[test]
    fn a_change_is_cancelled_before_its_switch_and_completed_after_it() {
        let before = restored(first_configuration(), Some(announced())).roster().lineup(C1);
        assert_eq!((before.members, before.retired), (set(&[1, 2, 3]), set(&[4])));

        let after = restored(first_configuration(), announced().advanced());
        assert_eq!(after.roster().lineup(C1).members, set(&[2, 3, 4]));
        assert_eq!(after.addresses[&NodeId(4)].client.to_string(), "d:2");
    }

    #[test]
    fn a_configuration_that_is_newer_than_the_state_gives_the_members() {
        let mut context = parse(&first_configuration()).expect("a configuration");
        context.learn(&Lineups::of(C1, announced().advanced().expect("the switch")));
        let newer = with_servers(&first_configuration(), &context).expect("all addresses are known");

        for in_state in [None, Some(announced())] {
            assert_eq!(restored(newer.clone(), in_state).roster().lineup(C1).members, set(&[2, 3, 4]));
        }
    }

    #[test]
    fn without_a_configuration_later_clusters_get_the_free_numbers() {
        let changed = settled(&Lineups::of(C1, announced().advanced().expect("the switch")));
        let roster = with_founders(TOPOLOGY, 3, &changed);
        assert_eq!(Vec::from_iter(roster.servers().map(|server| server.0)), [2, 3, 4, 5, 6, 7, 8, 9, 10]);
        assert!(with_founders(TOPOLOGY, 3, &Lineups::default()).lineups().is_empty());
    }
}
