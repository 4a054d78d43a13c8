//! `bank backup --follow`: keeps a backup complete up to a recent stamp (J13).
//!
//! | module | job |
//! |---|---|
//! | this one | the loop: the configuration, renewals, and messages |
//! | `rounds` | one round over all shards, and the progress file |
//! | `shard` | fetches the new events of one shard |
//! | `chain` | decides which of them a majority has vouched for |
//! | `link` | the connection to one server |
//! | `helpers` | the threads that renew the images, and advance the time of idle shards |
//!
//! The command may be killed at any point. It continues from what [`followed`] has stored.

mod chain;
mod helpers;
mod link;
mod rounds;
mod shard;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use std::{io, thread};

use crossbeam::channel::{Receiver, TryRecvError, select};

use self::helpers::{Pacer, Renewal};
use self::rounds::BankFollower;
use super::followed;
use super::manifest::{Manifest, find_manifest};
use super::network::{previous_histories, refuse_to_replace};
use crate::base::os::{durable, whole};
use crate::client::config_file::ClusterConfig;
use crate::ledger::Stamp;
use crate::node::health::poll::is_down;
use crate::operate::configuration::{self, advise_start};
use crate::terminal::exit::{CommandError, Exit, ResultExt, cannot_be};
use crate::terminal::{print, signals};
use crate::wal::FileDisk;

const ROUND_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two looks at the configuration and at the backup's manifest.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(1);
/// Idle shards are asked to advance once the backup is this old. That costs each of them a slot.
const MAX_IDLE_AGE: Duration = Duration::from_millis(800);
/// The longest time until a renewal that has failed is tried again.
const RENEWAL_RETRY: Duration = Duration::from_secs(30);
/// A backup that stands still for less than this is not worth a warning, as during an election.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// The time between two warnings about a backup that stands still.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The arguments of `bank backup --follow`.
pub struct FollowArgs {
    pub config: PathBuf,
    pub to: PathBuf,
    /// The age at which the images are renewed.
    pub renewal_interval: Duration,
    /// Whether the servers are told of each renewal, as of any complete backup.
    pub reports: bool,
}

/// The reason why a round has not stored everything.
enum Setback {
    /// The bank is not available, for this reason.
    Waiting(String),
    /// The backup cannot be written for now.
    Disk(io::Error),
    /// The servers do not continue the backup, for this reason.
    Foreign(String),
    Unusable(CommandError),
}

impl From<io::Error> for Setback {
    fn from(error: io::Error) -> Setback {
        Setback::Disk(error)
    }
}

/// The configuration of the bank, and the text of its file.
struct Settings {
    config: Arc<ClusterConfig>,
    text: String,
}

impl Settings {
    fn read(path: &Path) -> Result<Settings, CommandError> {
        let config = configuration::load(path)?.into();
        Ok(Settings {
            config,
            text: whole::read_text(path, whole::CONFIGURATION).or_usage(cannot_be("read", path))?,
        })
    }
}

/// Makes a backup unless the directory has one, and follows the bank until a signal arrives.
///
/// # Errors
///
/// The first backup fails. Later, only [`Exit::Usage`] is returned, if the servers do not continue
/// the backup or it is damaged. Another start would not help then.
pub fn follow(args: &FollowArgs) -> Result<Exit, CommandError> {
    let stop = signals::service_stop()?;
    let settings = Settings::read(&args.config)?;
    if previous_histories(&settings.config, &args.to)?.is_none() {
        if is_down(&settings.config.context) {
            return Err(CommandError::new(
                Exit::NotYet,
                advise_start(&settings.config.context, &args.config),
            ));
        }
        let first = helpers::renew(args.config.clone(), args.to.clone(), args.reports, true)?;
        select! {
            recv(stop) -> _ => return Ok(Exit::Interrupted),
            recv(first) -> made => print::remark(made.or_failure("the first backup")??),
        }
    }

    let _lock = lock(&args.to)?;
    let follower = Follower {
        args,
        settings,
        unusable_config: None,
        bank: None,
        pacer: Pacer::start()?,
        is_verified: false,
        needs_repair: false,
        renewal: None,
        no_renewal_before: Instant::now(),
        pruned_for: None,
        stall: None,
    };
    follower.run(&stop)
}

fn lock(backup: &Path) -> Result<FileDisk, CommandError> {
    find_manifest(backup)?;
    let dir = followed::directory(backup);
    durable::create_private_dirs(&dir).or_failure(cannot_be("made", &dir))?;
    FileDisk::open_backup(&dir).map_err(|e| match e.kind() {
        io::ErrorKind::ResourceBusy => {
            CommandError::usage("another command follows the bank there; stop it first")
                .about(backup.display())
        }
        _ => CommandError::failure(e),
    })
}

/// A period in which the backup stands still.
struct Stall {
    /// The time of the next warning.
    warning: Instant,
    is_reported: bool,
}

struct Follower<'a> {
    args: &'a FollowArgs,
    settings: Settings,
    /// The error of the configuration file that was reported last.
    unusable_config: Option<CommandError>,
    /// `None` before the first round, and after an error of the disk.
    bank: Option<BankFollower>,
    pacer: Pacer,
    is_verified: bool,
    /// Whether followed events are damaged, until a renewal has fetched them again.
    needs_repair: bool,
    renewal: Option<Renewal>,
    no_renewal_before: Instant,
    /// The manifest whose journals have replaced all followed files that they can.
    pruned_for: Option<Manifest>,
    stall: Option<Stall>,
}

impl Follower<'_> {
    fn run(mut self, stop: &Receiver<Exit>) -> Result<Exit, CommandError> {
        let to = self.args.to.display();
        print::remark(format_args!(
            "following the bank into {to}; `bank backup verify` prints how far it reaches"
        ));

        let mut next_inspection = Instant::now();
        loop {
            let begun = Instant::now();
            let inspects = begun >= next_inspection;
            if inspects {
                next_inspection = begun + INSPECTION_INTERVAL;
            }

            match self.round(inspects) {
                Ok(()) => self.end_stall(),
                Err(Setback::Waiting(why)) => self.note_stall(&why),
                Err(Setback::Disk(error)) => {
                    self.bank = None;
                    self.note_stall(&format!("{to} cannot be written: {error}"));
                }
                Err(Setback::Foreign(why)) => return Err(refuse_to_replace(&self.args.to, why)),
                Err(Setback::Unusable(error)) => return Err(CommandError::usage(error.message)),
            }

            let has_backlog = self.bank.as_ref().is_some_and(BankFollower::has_backlog);
            if let Ok(exit) = stop.recv_deadline(if has_backlog { begun } else { begun + ROUND_INTERVAL }) {
                print::remark(format_args!("stopped, {}", self.describe()));
                return Ok(exit);
            }
        }
    }

    fn round(&mut self, inspects: bool) -> Result<(), Setback> {
        if inspects {
            self.reload()?;
        }
        let bank = match &mut self.bank {
            Some(bank) => bank,
            None => {
                let bank = self.open()?;
                self.bank.insert(bank)
            }
        };

        let copied = bank.round(&self.settings);
        let age = bank.wall().map(|wall| Duration::from_nanos(wall.saturating_sub(bank.complete_until())));
        if let Some(wall) = bank.wall().filter(|_| age > Some(MAX_IDLE_AGE)) {
            self.pacer.advance_to(&self.settings.config, wall);
        }
        let is_stuck = !bank.has_backlog() && age.is_none_or(|age| age > QUIET_TIME);
        let slowest = bank.slowest();

        if inspects && matches!(copied, Ok(()) | Err(Setback::Disk(_))) {
            self.tend_images()?;
        }
        match copied {
            Ok(()) if is_stuck => Err(Setback::Waiting(format!(
                "the time of {slowest} does not advance; `bank status` shows whether a cluster lacks a leader or disk \
                 space, or has a transaction in doubt"
            ))),
            copied => copied,
        }
    }

    /// Continues the backup. The events since its images are verified once, because whatever has
    /// ended the last command may have damaged them.
    fn open(&mut self) -> Result<BankFollower, Setback> {
        let bank = BankFollower::open(&self.args.to, &self.settings)?;
        if !std::mem::replace(&mut self.is_verified, true) && !bank.is_intact(&Manifest::read(&self.args.to)?)
        {
            self.needs_repair = true;
            print::note(format_args!(
                "warning: {} has damaged events, which are fetched again; check its disk",
                followed::directory(&self.args.to).display()
            ));
        }
        Ok(bank)
    }

    /// Reads the configuration again if it has changed, or if the backup stands still, which new
    /// certificates may end. A file that cannot be used changes nothing.
    fn reload(&mut self) -> Result<(), Setback> {
        let text = whole::read_text(&self.args.config, whole::CONFIGURATION);
        if self.stall.is_none() && text.is_ok_and(|text| text == self.settings.text) {
            self.unusable_config = None;
            return Ok(());
        }

        match Settings::read(&self.args.config) {
            Ok(settings) => {
                previous_histories(&settings.config, &self.args.to)?;
                self.settings = settings;
                self.unusable_config = None;
            }
            Err(error) if self.unusable_config.as_ref() == Some(&error) => {}
            Err(error) => {
                print::note(format_args!("warning: the earlier configuration stays in use: {error}"));
                self.unusable_config = Some(error);
            }
        }
        Ok(())
    }

    /// Renews the images when they are old, and removes the followed files that they have absorbed.
    fn tend_images(&mut self) -> Result<(), Setback> {
        let FollowArgs { config, to, renewal_interval, reports } = self.args;
        if let Some(renewal) = &self.renewal {
            let why = match renewal.try_recv() {
                Err(TryRecvError::Empty) => return Ok(()),
                Err(TryRecvError::Disconnected) => Some("its thread has ended".into()),
                Ok(result) => result.err().map(|error| error.message),
            };
            self.renewal = None;
            self.needs_repair &= why.is_some();
            self.no_renewal_before = Instant::now() + RENEWAL_RETRY.min(*renewal_interval);
            if let Some(why) = why {
                print::note(format_args!(
                    "warning: the image of numbered accounts and users is not renewed: {why}"
                ));
            }
        }

        let manifest = Manifest::read(to)?;
        let age = manifest.made_at().and_then(|made_at| SystemTime::now().duration_since(made_at).ok());
        let is_due = age.is_none_or(|age| age >= *renewal_interval) || !manifest.content.left_out.is_empty();
        if let Some(bank) = &self.bank
            && self.pruned_for.as_ref() != Some(&manifest)
            && bank.prune(&manifest)?
        {
            self.pruned_for = Some(manifest);
        }

        if (is_due || self.needs_repair) && Instant::now() >= self.no_renewal_before {
            self.renewal = helpers::renew(config.clone(), to.clone(), *reports, false).ok();
        }
        Ok(())
    }

    fn note_stall(&mut self, why: &str) {
        let now = Instant::now();
        let description = self.describe();
        let stall = self.stall.get_or_insert(Stall { warning: now + QUIET_TIME, is_reported: false });
        if now >= stall.warning {
            *stall = Stall { warning: now + WARNING_INTERVAL, is_reported: true };
            print::note(print::escape_hidden(&format!(
                "warning: the backup stands still, {description}: {why}"
            )));
        }
    }

    fn end_stall(&mut self) {
        if self.stall.take().is_some_and(|stall| stall.is_reported) {
            print::note("the backup follows the bank again");
        }
    }

    fn describe(&self) -> String {
        let stored = followed::Progress::read(&self.args.to).ok().flatten();
        match stored.and_then(|stored| stored.shards.iter().map(|shard| shard.settled).min()) {
            None | Some(0) => "with its images only".into(),
            Some(time) => format!("with every transaction up to {}", Stamp::last_of(time).to_rfc3339()),
        }
    }
}

/// Calls `work` for all items at the same time, because each may wait for a server. Returns the
/// results in order.
fn each_at_once<T: Send, R: Send>(items: &mut [T], work: impl Fn(&mut T) -> R + Sync) -> Vec<R> {
    thread::scope(|scope| {
        let threads = Vec::from_iter(items.iter_mut().map(|item| scope.spawn(|| work(item))));
        let join = |thread: thread::ScopedJoinHandle<'_, R>| {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        threads.into_iter().map(join).collect()
    })
}
