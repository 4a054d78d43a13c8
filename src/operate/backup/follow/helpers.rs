//! The two threads of a following backup whose work may take long: one renews the images, and the
//! other advances the time of idle shards.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crossbeam::channel::{Receiver, Sender, bounded};

use crate::base::config::Lineups;
use crate::client::Bank;
use crate::client::config_file::ClusterConfig;
use crate::ledger::{Selection, Stamp};
use crate::operate::backup::network::{UpdateOptions, update};
use crate::operate::backup::place::UpdateError;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;

/// The time that the shards may take to advance their time.
const ADVANCE_TIMEOUT: Duration = Duration::from_secs(2);
const NO_THREAD: &str = "no thread can be started";

/// The result of a backup: its description.
pub(super) type Renewal = Receiver<Result<String, UpdateError>>;

/// Starts to make or renew the backup in `to`. Only the first one prints its progress.
pub(super) fn renew(
    config: PathBuf,
    to: PathBuf,
    known: Lineups,
    reports: bool,
    is_first: bool,
) -> Result<Renewal, CommandError> {
    let (send, result) = bounded(1);
    let run = move || {
        if !is_first {
            print::mute_thread();
        }
        let options = UpdateOptions { salvage: false, reports, verifies_all: false };
        // The command may have been stopped meanwhile.
        let _ = send.send(update(&config, &to, &known, options).map(|(text, _)| text));
    };
    thread::Builder::new().name("renewal".into()).spawn(run).or_failure(NO_THREAD)?;
    Ok(result)
}

/// Advances the time of idle shards. Without that, nothing would show that they had no transaction
/// since their last one.
pub(super) struct Pacer(Sender<(Arc<ClusterConfig>, Option<u64>)>);

impl Pacer {
    pub(super) fn start() -> Result<Pacer, CommandError> {
        let (send, times) = bounded(0);
        thread::Builder::new().name("pacer".into()).spawn(move || advance(&times)).or_failure(NO_THREAD)?;
        Ok(Pacer(send))
    }

    /// Asks all shards to advance to the time `wall`, or without it to the latest time of any
    /// shard. Does nothing while the last request is still under way.
    pub(super) fn advance_to(&self, config: &Arc<ClusterConfig>, wall: Option<u64>) {
        let _ = self.0.try_send((config.clone(), wall));
    }
}

fn advance(times: &Receiver<(Arc<ClusterConfig>, Option<u64>)>) {
    let mut connected: Option<(Arc<ClusterConfig>, Bank)> = None;
    for (config, wall) in times {
        connected.take_if(|(known, _)| !Arc::ptr_eq(known, &config));
        if connected.is_none() {
            connected =
                Bank::start(&config, None).ok().map(|bank| (config, bank.with_timeout(ADVANCE_TIMEOUT)));
        }

        // J4: a shard advances to the end of a query before it answers.
        let query = wall.map_or(Selection::ALL, |wall| Selection::ALL.to(Stamp::last_of(wall))).count(0);
        if let Some(Err(error)) = connected.as_ref().map(|(_, bank)| bank.journal(query)) {
            log::debug!("the shards do not advance their time: {error}");
            connected = None;
        }
    }
}
