//! The arguments of `bank backup` and `bank restore`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use jiff::{Span, SpanRelativeTo};
use shardpaxosbank::client::config_file::CERTIFICATES;
use shardpaxosbank::internal::exit::{CommandError, Exit};
use shardpaxosbank::internal::operate::backup::{self, FollowArgs, RestoreArgs};
use shardpaxosbank::ledger::{Moment, Stamp};

use crate::{BankOperand, cluster_id, config_file};

const USAGE: &str = "\
bank backup [--config <BANK>] --to <DIR> [--follow]
       bank backup <DIRS>... --to <DIR>
       bank backup verify <DIR>";

const HELP: &str = "\
The first form copies a running bank over the network. It needs an operator and
allow_admin. Repeat it with the same directory: it fetches only the new part of
the journal, and replaces the previous backup when the new one is complete.
Meanwhile it needs memory for the state of each shard. The directory needs room
for three more copies of the states, for all fetched data, and for two copies of
the newest journal entries. Only one backup can write there at a time, but you
can verify or restore the previous one.

With --follow, it keeps running, and adds each transaction of named accounts
within three seconds. It waits through outages, and fetches lost files again. It
exits with 2 if the servers belong to another bank, or to another history of
this one. Other backups can update the same directory meanwhile. To copy that
directory, pause all of them, as in `flock copy tar -cf copy.tar copy`.

The second form reads data directories, whether their servers run or not. It
includes cluster.toml if that is next to them. It does not clear the alert
BankBackupOld. Its temporary files need room on the volume of --to.

The third form checks a backup without restoring it. It exits with 1 if the
backup is damaged or was salvaged. Do not edit or remove files in a backup.
For example:

  bank backup --config mybank --to copy
  bank backup verify copy
  bank restore copy --to again";

#[derive(Args)]
#[command(override_usage = USAGE, after_help = HELP)]
pub struct Backup {
    /// The servers' data directories, or directories that contain them: a majority of each
    /// cluster.
    dirs: Vec<PathBuf>,
    /// The running bank. The default is $BANK_CONFIG, or ./cluster.toml if it is unset.
    #[arg(long, value_name = "BANK", value_parser = config_file(), conflicts_with = "dirs")]
    config: Option<PathBuf>,
    /// A new or empty directory. For a running bank, it may also hold the previous backup.
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Write a backup even if acknowledged transfers are missing from it because of damage. The
    /// exit code is still 1. It never replaces an earlier backup.
    #[arg(long, requires = "to")]
    salvage: bool,
    /// Keep the backup complete up to a recent stamp, until the command is stopped.
    #[arg(long, requires = "to", conflicts_with_all = ["dirs", "salvage"])]
    follow: bool,
    /// With --follow: the age at which the image of numbered accounts is renewed, such as 90s or
    /// 1h. A change of users renews it at once.
    #[arg(long, value_name = "TIME", requires = "follow", default_value = "5m", value_parser = duration)]
    renew_after: Duration,
    /// Do not clear the alert BankBackupOld. A job does that with --report, after its other steps.
    #[arg(long, requires = "to", conflicts_with = "dirs")]
    no_report: bool,
    /// Copy nothing, but tell the servers the time of the backup in this directory.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["dirs", "to"])]
    report: Option<PathBuf>,
}

impl Backup {
    /// Makes a backup, or verifies one. With `--to`, the word `verify` is just the name of a
    /// directory.
    pub fn run(self) -> Result<Exit, CommandError> {
        let Backup { dirs, config, to, salvage, follow, renew_after, no_report, report } = self;
        let config = BankOperand { bank: None, config }.path();
        match (&dirs[..], to) {
            _ if let Some(dir) = report => backup::report_backup(&config, &dir),
            ([], Some(to)) if follow => {
                backup::follow(&FollowArgs { config, to, renewal_interval: renew_after, reports: !no_report })
            }
            ([], Some(to)) => backup::backup_servers(&config, &to, salvage, !no_report),
            (dirs, Some(to)) => backup::backup(dirs, &to, salvage),
            ([word, dir], None) if word == Path::new("verify") => backup::verify(dir),
            (_, None) => Err(CommandError::usage(
                "name the directory of the new backup with --to DIR, or check one with `bank backup verify DIR`",
            )),
        }
    }
}

#[derive(Args)]
pub struct Restore {
    /// The directory that `bank backup` wrote.
    backup: PathBuf,
    /// A new or empty directory, which will contain `cluster.toml` and one directory for each
    /// server.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Restore the named accounts as they were at this stamp or time, without any later entry. With
    /// '(' before it, leave out that stamp too.
    #[arg(long, value_name = "TIME")]
    until: Option<Moment>,
    /// Take the numbered accounts from the backup's image even if they may have changed between it
    /// and the moment of the named accounts. Without this flag, such a restore is refused.
    #[arg(long)]
    numbered_from_image: bool,
    /// The new bank's cluster id, 32 hexadecimal digits; random by default. If you reuse the old
    /// id, stop all old servers first, and never start them again. If one was still running when
    /// the new ones started, restore again.
    #[arg(long, value_name = "HEX", value_parser = cluster_id)]
    cluster_id: Option<u128>,
    /// The certificates of the copied bank, if it is secured. Their users.toml knows which users
    /// were removed after the backup.
    #[arg(long, value_name = "DIR", env = CERTIFICATES)]
    certificates: Option<PathBuf>,
    /// Restore a secured bank without its certificates, even if they are given. All clients need
    /// new files, and users who were removed after the backup can log in again with passwords.
    #[arg(long)]
    new_authority: bool,
    /// The number of servers in each cluster of the new bank: 1, 3, 5, 7 or 9. By default, each
    /// cluster keeps its servers. Another number, or any number after `bank resize` or `bank
    /// replace`, renumbers the servers, so they get new certificates, and the directory of
    /// --certificates must contain ca.key.
    #[arg(long, value_name = "N")]
    servers: Option<u16>,
    /// Move numbered accounts to other clusters. Each line of the file is an account, its cluster
    /// and its new cluster, such as 2007,c3,c1. `reshard --save FILE` at the prompt writes one.
    #[arg(long, value_name = "FILE")]
    moves: Option<PathBuf>,
}

impl Restore {
    pub fn run(self) -> Result<Exit, CommandError> {
        let Restore {
            backup,
            to,
            until,
            numbered_from_image,
            cluster_id,
            certificates,
            new_authority,
            servers,
            moves,
        } = self;
        let until = until.map(Moment::end).filter(|end| *end != Stamp::MAX);
        backup::restore(&RestoreArgs {
            from: backup,
            to,
            cluster_id,
            certificates: certificates.filter(|_| !new_authority),
            new_authority,
            servers,
            moves,
            until,
            numbered_from_image,
        })
    }
}

/// Parses a duration such as `90s`, `1h` or `2d`.
fn duration(text: &str) -> Result<Duration, &'static str> {
    let length = text.parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    length
        .and_then(Duration::try_from)
        .map_err(|_| "write a time such as 90s, 5m, 1h or 2d, in weeks or smaller units")
}
