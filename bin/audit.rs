//! The arguments of `bank audit`.

use std::path::PathBuf;

use clap::Args;
use shardpaxosbank::internal::operate::audit::{AuditArgs, AuditSubject};

use crate::BankOperand;

const HELP: &str = "\
The audit reads the journal of every server, and is safe to run under load. The
configuration must set allow_admin. The exit code is 1 if anything differs, or
if a server cannot be read. For example:

  bank audit > november.txt
  bank audit --since november.txt > december.txt";

#[derive(Args)]
#[command(after_help = HELP)]
pub struct Audit {
    #[command(flatten)]
    bank: BankOperand,
    /// Prove that the history is unchanged since an earlier audit, given as one of its hashes or as
    /// a file with its output. Can be repeated.
    #[arg(long, value_name = "HASH|FILE")]
    since: Vec<String>,
    /// Read these data directories, or directories that contain them, instead of asking servers.
    #[arg(long, value_name = "DIR", num_args = 1.., conflicts_with_all = ["bank", "config", "backup"])]
    dirs: Vec<PathBuf>,
    /// Read this backup instead of asking servers.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["bank", "config"])]
    backup: Option<PathBuf>,
    /// Print JSON with the fields `ok`, `shards`, `in_doubt`, `settlements`, `key_sample`,
    /// `earlier_hashes`, `difference_count` and `differences`.
    #[arg(long)]
    json: bool,
}

impl Audit {
    pub fn args(self) -> AuditArgs {
        let subject = match self.backup {
            Some(backup) => AuditSubject::Backup(backup),
            None if self.dirs.is_empty() => AuditSubject::Servers(self.bank.path()),
            None => AuditSubject::Directories(self.dirs),
        };
        AuditArgs { subject, since: self.since, json: self.json }
    }
}
