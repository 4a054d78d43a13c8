//! `bank backup --follow`: keeps a backup complete up to a recent stamp (J13).
//!
//! | module | job |
//! |---|---|
//! | this one | the loop: the configuration, renewals, and messages |
//! | `rounds` | one round over all shards, and the progress file |
//! | `shard` | fetches the new events of one shard |
//! | `chain` | decides which of them a majority has vouched for |
//! | `census` | finds lost files |
//! | `link` | the connection to one server |
//! | `helpers` | the threads that renew the images, and advance the time of idle shards |
//!
//! The command may be killed at any point. It continues from what [`followed`] has stored.

mod census;
mod chain;
mod helpers;
mod link;
mod rounds;
mod shard;
#[cfg(test)]
mod tests;

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use std::{io, thread};

use crossbeam::channel::{Receiver, TryRecvError};

use self::helpers::{Pacer, Renewal};
use self::link::ServerLink;
use self::rounds::BankFollower;
use super::config_tables::with_servers;
use super::manifest::{Manifest, find_manifest, transactions};
use super::network::previous_manifest;
use super::place::UpdateError;
use super::{followed, members};
use crate::base::config::Lineups;
use crate::base::os::{durable, whole};
use crate::base::types::ShardId;
use crate::client::config_file::ClusterConfig;
use crate::ledger::Stamp;
use crate::node::health::poll::is_down;
use crate::operate::configuration::{self, advise_start};
use crate::terminal::exit::{CommandError, Exit, ResultExt, cannot_be};
use crate::terminal::print::layout::whole_seconds;
use crate::terminal::{print, signals};
use crate::wal::{Disk, FileDisk};

const ROUND_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two looks at the configuration and at the backup's manifest.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(1);
/// Idle shards are asked to advance once the backup is this old. That costs each of them a slot.
const MAX_IDLE_AGE: Duration = Duration::from_millis(800);
/// The census of a large backup pauses for this many times its own duration.
const PAUSE_PER_CENSUS: u32 = 20;
/// The pause after a renewal that has failed doubles between these limits.
const MIN_RENEWAL_RETRY: Duration = Duration::from_secs(1);
const MAX_RENEWAL_RETRY: Duration = Duration::from_secs(30);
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
    /// Files of the backup are missing, damaged or cannot be read, until a renewal replaces them.
    Damaged(CommandError),
    /// The directory is not this command's to write. Only this setback ends the command.
    Foreign(CommandError),
}

impl From<CommandError> for Setback {
    fn from(error: CommandError) -> Setback {
        Setback::Damaged(error)
    }
}

impl From<UpdateError> for Setback {
    fn from(error: UpdateError) -> Setback {
        match error {
            UpdateError::Foreign(error) => Setback::Foreign(error),
            UpdateError::Failed(error) => Setback::Damaged(error),
        }
    }
}

impl From<io::Error> for Setback {
    fn from(error: io::Error) -> Setback {
        Setback::Disk(error)
    }
}

/// The configuration of the bank, with the changes of servers that the command has learned.
struct Settings {
    config: Arc<ClusterConfig>,
    /// The text of the file.
    text: String,
    /// That text with the servers of `config`, for a restore and for the next start.
    current_text: String,
}

impl Settings {
    fn read(path: &Path) -> Result<Settings, CommandError> {
        let config = configuration::load(path)?.into();
        let text = whole::read_text(path, whole::CONFIGURATION).or_usage(cannot_be("read", path))?;
        Ok(Settings { config, current_text: text.clone(), text })
    }

    /// Takes those of `lineups` that are newer than its own.
    fn learn(&mut self, lineups: &Lineups) {
        if !self.config.context.roster().learn(lineups) {
            return;
        }

        let mut config = ClusterConfig::clone(&self.config);
        config.context.learn(lineups);
        // If the file cannot be rewritten, a restore still finds the servers in the images.
        self.current_text = with_servers(&self.text, &config.context).unwrap_or_else(|_| self.text.clone());
        self.config = config.into();
    }

    /// Takes the lineups that renewals, other backups and earlier followers have stored.
    fn learn_from(&mut self, backup: &Path) {
        self.learn(&members::in_backup(backup, self.config.context.cluster_id));
    }
}

/// Makes a backup unless the directory has one, and follows the bank until a signal arrives.
///
/// # Errors
///
/// The configuration cannot be used, or a bank without a backup does not run. Later, only
/// [`Exit::Usage`] is returned, if the directory belongs to another bank, history or follower.
/// Another start would not help then.
pub fn follow(args: &FollowArgs) -> Result<Exit, CommandError> {
    let stop = signals::service_stop()?;
    let settings = Settings::read(&args.config)?;
    if find_manifest(&args.to).is_err() && is_down(&settings.config.context) {
        return Err(CommandError::new(Exit::NotYet, advise_start(&settings.config.context, &args.config)));
    }

    let follower = Follower {
        args,
        settings,
        unusable_config: None,
        lock: None,
        bank: None,
        pacer: Pacer::start()?,
        has_begun: false,
        files: FileState::Unverified,
        next_census: Instant::now(),
        current_at: 0,
        are_stamps_ahead: false,
        renewal: None,
        renewal_retry: MIN_RENEWAL_RETRY,
        no_renewal_before: Instant::now(),
        is_pruned: false,
        stall: None,
    };
    follower.run(&stop)
}

/// A period in which the backup stands still.
struct Stall {
    /// The time of the next warning.
    warning: Instant,
    is_reported: bool,
}

/// What is known about the files of the backup.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileState {
    /// Whatever has ended the last command may have damaged them.
    Unverified,
    Whole,
    /// The backup cannot be restored until a renewal has fetched what it lacks.
    Lacking,
}

struct Follower<'a> {
    args: &'a FollowArgs,
    settings: Settings,
    /// The error of the configuration file that was reported last.
    unusable_config: Option<CommandError>,
    /// The directory of the followed part, locked against other followers.
    lock: Option<FileDisk>,
    /// `None` before the first round, and after an error of the disk.
    bank: Option<BankFollower>,
    pacer: Pacer,
    /// Whether this command has had a backup to continue.
    has_begun: bool,
    files: FileState,
    next_census: Instant,
    /// The last [`BankFollower::current_at`].
    current_at: u64,
    /// Whether the operator has been told that the bank's stamps are ahead of its clocks.
    are_stamps_ahead: bool,
    renewal: Option<Renewal>,
    /// The pause after the next renewal, unless that one succeeds and the files are whole.
    renewal_retry: Duration,
    no_renewal_before: Instant,
    /// Whether the journals of the manifest have replaced all followed files that they can.
    is_pruned: bool,
    stall: Option<Stall>,
}

impl Follower<'_> {
    fn run(mut self, stop: &Receiver<Exit>) -> Result<Exit, CommandError> {
        let mut next_inspection = Instant::now();
        loop {
            let begun = Instant::now();
            let inspects = self.collect_renewal()? || begun >= next_inspection;
            if inspects {
                next_inspection = begun + INSPECTION_INTERVAL;
            }

            match self.round(inspects) {
                Ok(()) => self.end_stall(),
                Err(Setback::Waiting(why)) => self.note_stall(&why),
                Err(Setback::Disk(error)) => {
                    self.bank = None;
                    self.note_stall(&format!("{} cannot be written: {error}", self.args.to.display()));
                }
                Err(Setback::Damaged(error)) => {
                    self.bank = None;
                    self.note_loss(&error);
                    self.note_stall(&error.message);
                }
                Err(Setback::Foreign(error)) => return Err(error),
            }

            if inspects {
                self.renew_if_due();
                if self.bank.is_none() {
                    self.report_without_round();
                }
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
        self.lock()?;
        let _unpaused = self.check_unpaused()?;

        if !self.has_begun && (self.renewal.is_some() || Manifest::read_if_any(&self.args.to)?.is_none()) {
            self.files = FileState::Lacking;
            return Ok(());
        }
        let is_new = self.bank.is_none();
        if is_new {
            self.open()?;
        }
        if inspects || is_new {
            self.inspect()?;
        }
        self.copy()
    }

    /// Claims the directory, unless this command still has it. Once it has, other backups wait for
    /// its renewals instead of failing.
    fn lock(&mut self) -> Result<(), Setback> {
        if self.lock.as_ref().is_some_and(|lock| lock.keep_locked().is_ok()) {
            return Ok(());
        }
        self.lock = None;
        self.bank = None;

        let backup = &self.args.to;
        if !self.has_begun {
            previous_manifest(&self.settings.config, backup)?;
        }
        durable::create_private_dirs(backup)?;
        durable::create_private_dirs(&followed::directory(backup))?;
        match FileDisk::open_backup(followed::directory(backup)) {
            Err(e) if e.kind() == io::ErrorKind::ResourceBusy => {
                let what = "another command follows the bank there; stop it first";
                return Err(Setback::Foreign(CommandError::usage(what).about(backup.display())));
            }
            lock => self.lock = Some(lock?),
        }
        Ok(())
    }

    /// Returns the shared lock that every change of a backup needs, as `place` describes.
    fn check_unpaused(&self) -> Result<File, Setback> {
        let dir = File::open(&self.args.to)?;
        if matches!(dir.try_lock_shared(), Err(TryLockError::WouldBlock)) {
            return Err(Setback::Waiting("it waits for a program that has locked its directory".into()));
        }
        Ok(dir)
    }

    fn open(&mut self) -> Result<(), Setback> {
        self.settings.learn_from(&self.args.to);
        self.bank = Some(BankFollower::open(&self.args.to, &self.settings)?);
        self.is_pruned = false;
        if !std::mem::replace(&mut self.has_begun, true) {
            print::remark(format_args!(
                "following the bank into {}; `bank backup verify` prints how far it reaches",
                self.args.to.display()
            ));
        }
        Ok(())
    }

    /// Takes a new manifest, looks for lost files, and removes those that the images have absorbed.
    fn inspect(&mut self) -> Result<(), Setback> {
        let Some(bank) = &mut self.bank else { return Ok(()) };
        let manifest = Manifest::read(&self.args.to)?;
        if manifest != bank.manifest {
            previous_manifest(&self.settings.config, &self.args.to)?;
            bank.manifest = manifest;
            self.settings.learn_from(&self.args.to);
            self.is_pruned = false;
            self.next_census = Instant::now();
        }

        bank.mend_progress()?;
        self.is_pruned = self.is_pruned || bank.prune()?;

        let begun = Instant::now();
        if begun >= self.next_census {
            match bank.check_files(self.files != FileState::Whole) {
                Ok(()) => self.files = FileState::Whole,
                // Another backup has replaced the files meanwhile.
                Err(_) if Manifest::read(&self.args.to)? != bank.manifest => {}
                Err(error) => self.note_loss(&error),
            }
            self.next_census = Instant::now() + begun.elapsed() * PAUSE_PER_CENSUS;
        }
        Ok(())
    }

    fn note_loss(&mut self, error: &CommandError) {
        if std::mem::replace(&mut self.files, FileState::Lacking) != FileState::Lacking {
            print::note(print::escape_hidden(&format!(
                "warning: the backup cannot be restored until its files are fetched again, so check its disk: {error}"
            )));
        }
    }

    /// Copies the new events, and asks idle shards to advance.
    fn copy(&mut self) -> Result<(), Setback> {
        let followed = self.reported_time();
        let Some(bank) = &mut self.bank else { return Ok(()) };
        let copied = bank.round(&self.settings, followed);
        self.current_at = bank.current_at;
        self.settings.learn(&bank.reported_lineups());

        let Some(wall) = bank.wall() else {
            return copied.and(Err(time_stands_still(bank)));
        };
        let complete = bank.complete_until();
        let lead = Duration::from_nanos(complete.saturating_sub(wall));
        if Duration::from_nanos(wall.saturating_sub(complete)) > MAX_IDLE_AGE {
            self.pacer.advance_to(&self.settings.config, Some(wall));
        } else if !lead.is_zero() && complete < bank.settled_at_servers() {
            self.pacer.advance_to(&self.settings.config, None);
        }

        let were_ahead = std::mem::replace(&mut self.are_stamps_ahead, lead > QUIET_TIME);
        if self.are_stamps_ahead && !were_ahead {
            print::note(format_args!(
                "warning: the bank's stamps are {} ahead of its clocks, so the backup's stamp advances only with \
                 transactions; give --until a stamp instead of a time",
                whole_seconds(lead)
            ));
        }

        let age = Duration::from_nanos(wall.saturating_sub(bank.current_at));
        if age > QUIET_TIME && !bank.has_backlog() {
            copied.and(Err(time_stands_still(bank)))
        } else {
            copied
        }
    }

    /// The time that the servers show for this backup. It is 0 unless a restore would succeed.
    fn reported_time(&self) -> u64 {
        let current_at = self.bank.as_ref().map_or(self.current_at, |bank| bank.current_at);
        if self.files == FileState::Whole { current_at } else { 0 }
    }

    /// Tells the servers of a follower that cannot run rounds, so that their alert fires.
    fn report_without_round(&mut self) {
        let context = &self.settings.config.context;
        let followed = self.reported_time();
        let mut links = Vec::from_iter(context.roster().servers().map(ServerLink::new));
        // A server that is not reached keeps its older time.
        for head in each_at_once(&mut links, |link| link.head(context, followed, None)).into_iter().flatten()
        {
            self.settings.learn(&head.lineups);
        }
    }

    /// Reads the configuration again if it has changed, or if the backup stands still, which new
    /// certificates may end. A file that cannot be used changes nothing.
    fn reload(&mut self) -> Result<(), Setback> {
        let text = whole::read_text(&self.args.config, whole::CONFIGURATION);
        let is_going = self.has_begun && self.stall.is_none();
        if is_going && text.is_ok_and(|text| text == self.settings.text) {
            self.unusable_config = None;
            return Ok(());
        }

        match Settings::read(&self.args.config) {
            Ok(mut settings) => {
                if settings.text != self.settings.text {
                    previous_manifest(&settings.config, &self.args.to)?;
                }
                let old = &self.settings.config.context;
                if settings.config.context.cluster_id == old.cluster_id {
                    settings.learn(&old.lineups);
                }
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

    /// Starts a renewal if the backup lacks files, or its images are old or have other users.
    fn renew_if_due(&mut self) {
        let FollowArgs { config, to, renewal_interval, reports } = self.args;
        let is_old = |manifest: &Manifest| {
            let age = manifest.made_at().and_then(|made_at| SystemTime::now().duration_since(made_at).ok());
            age.is_none_or(|age| age >= *renewal_interval) || !manifest.content.left_out.is_empty()
        };
        let is_lacking = self.files == FileState::Lacking;
        let is_due = is_lacking
            || self
                .bank
                .as_ref()
                .is_some_and(|bank| is_old(&bank.manifest) || bank.reason_to_renew_first().is_some());

        if !is_due {
            self.renewal_retry = MIN_RENEWAL_RETRY;
        } else if self.lock.is_some() && self.renewal.is_none() && Instant::now() >= self.no_renewal_before {
            if is_lacking {
                // The open files may be among the lost ones. New ones begin before the renewal
                // reads the states, so that it fills the whole gap.
                self.bank = None;
            }
            let known = self.settings.config.context.lineups.clone();
            self.renewal = helpers::renew(config.clone(), to.clone(), known, *reports, !self.has_begun).ok();
        }
    }

    /// Handles the result of a renewal. Returns whether one has ended.
    ///
    /// # Errors
    ///
    /// The renewal has found that the servers do not continue the backup.
    fn collect_renewal(&mut self) -> Result<bool, CommandError> {
        let result = match self.renewal.as_ref().map(Renewal::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => return Ok(false),
            Some(Err(TryRecvError::Disconnected)) => {
                Err(CommandError::failure("its thread has ended").into())
            }
            Some(Ok(result)) => result,
        };
        self.renewal = None;

        if result.is_err() || self.files == FileState::Lacking {
            self.no_renewal_before = Instant::now() + self.renewal_retry;
            self.renewal_retry = MAX_RENEWAL_RETRY.min(self.renewal_retry * 2);
        }
        match result {
            Ok(description) if !self.has_begun => print::remark(description),
            Ok(_) => {}
            Err(UpdateError::Foreign(error)) => return Err(error),
            Err(UpdateError::Failed(error)) if !self.has_begun => {
                print::note(format_args!(
                    "warning: the first backup has failed, and is tried again: {error}"
                ));
            }
            Err(UpdateError::Failed(error)) => {
                print::note(format_args!(
                    "warning: the image of numbered accounts and users is not renewed: {error}"
                ));
            }
        }
        Ok(true)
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
        if self.stall.take().is_some_and(|stall| stall.is_reported) && self.has_begun {
            print::note("the backup follows the bank again");
        }
    }

    fn describe(&self) -> String {
        let backup = &self.args.to;
        let Some(manifest) = Manifest::read(backup).ok().filter(|_| self.files != FileState::Lacking) else {
            return "with nothing that can be restored".into();
        };

        let shards =
            followed::Progress::read(backup).ok().flatten().map_or(Vec::new(), |stored| stored.shards);
        let has_numbered = (1..).map(ShardId).zip(&shards).all(|(shard, followed)| {
            manifest.image(shard).is_none_or(|image| followed.has_numbered_of(image.digests))
        });
        match shards.iter().map(|shard| shard.settled).min() {
            None | Some(0) => "with its images only".into(),
            Some(time) => {
                format!("with {} up to {}", transactions(has_numbered), Stamp::last_of(time).to_rfc3339())
            }
        }
    }
}

fn time_stands_still(bank: &BankFollower) -> Setback {
    Setback::Waiting(format!(
        "the time of {} does not advance; `bank status` shows whether a cluster lacks a leader or disk space, or has a \
         transaction in doubt",
        bank.slowest()
    ))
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
