//! A backup and a restore in one step, for the `reshard` of `bank run`.

use std::path::Path;

use super::copy::{self, BackupStates, ReadOptions};
use super::restore::{NewBank, key_warnings, seconds_now};
use super::target::fill;
use super::{assemble_journal, configures_bank, members, settings_beside, sources, with_shards};
use crate::bank::{Prolonging, begin_resharded};
use crate::base::config::{Lineups, Move};
use crate::base::os::dirs;
use crate::client::config_file;
use crate::operate::configuration;
use crate::operate::data_dirs::{lowest_hold, servers};
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;

/// Reads the stopped bank in `data`, and writes it with `moves` into the new directory `to`. That
/// gets a configuration only if `data` has one.
pub(crate) fn write_resharded(data: &Path, to: &Path, moves: &[Move]) -> Result<(), CommandError> {
    let dirs = servers(data)?;
    let options =
        ReadOptions { lineups: members::beside(&dirs), scratch: Some(data.into()), ..ReadOptions::default() };
    let BackupStates { cluster_id, topology, mut banks, events, left_out, .. } =
        copy::read(&sources(&dirs), options)?;
    if !left_out.is_empty() {
        return Err(CommandError::failure(left_out.join("\n")));
    }
    let mut journals = Vec::new();
    for ((shard, bank), events) in with_shards(&banks).zip(events) {
        journals.push(assemble_journal(&dirs, &[], shard, bank.ledger().head(), events).or_failure(shard)?);
    }
    check_configurations(data, cluster_id)?;
    let mut settings = settings_beside(&dirs, cluster_id)?;
    let roster = members::settle(&mut settings, topology, &mut banks, Lineups::default())?;
    let events = begin_resharded(&mut banks, seconds_now(), moves, Prolonging::Never)
        .map_err(CommandError::failure)?
        .events;
    for warning in key_warnings(&banks, settings.key_limit()).lines() {
        print::note(warning);
    }
    let held_level = lowest_hold(&dirs);
    let new = NewBank {
        cluster_id: rand::random(),
        topology,
        roster: &roster,
        settings,
        banks: &banks,
        journals,
        events,
        held_level,
    };
    fill(to, |to| {
        new.settings.write_for_same_place(to, new.cluster_id, banks[0].account_map())?;
        new.write_directories(to)
    })
}

/// Refuses a configuration in `data` that would be left without the new id and the new table.
fn check_configurations(data: &Path, cluster_id: u128) -> Result<(), CommandError> {
    let usual = data.join(configuration::DEFAULT);
    if usual.exists() {
        return config_file::load(&usual).map(drop).map_err(CommandError::failure);
    }
    let paths = dirs::names(data).or_failure(data.display())?.into_iter().map(|name| data.join(name));
    for path in paths.filter(|path| path.extension().is_some_and(|ending| ending == "toml")) {
        if configures_bank(&path, cluster_id) {
            let what = format!(
                "configures this bank, but a reshard updates only the file with the default name; rename \
                 it to {}",
                configuration::DEFAULT
            );
            return Err(CommandError::failure(what).about(path.display()));
        }
    }
    Ok(())
}
