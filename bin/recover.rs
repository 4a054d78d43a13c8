//! The arguments of `bank recover`.

use std::path::PathBuf;

use clap::Args;
use shardpaxosbank::internal::operate::recover::RecoverArgs;

use crate::ConfigFlag;

const HELP: &str = "\
Use it when a cluster has permanently lost a majority of its disks, or was
started from stale copies. Stop all servers first. The command lists what may be
lost, and asks before it writes. The old directories stay unchanged.
For example:

  bank down mybank
  bank recover --config mybank mybank --to again
  bank up again
  bank audit again";

#[derive(Args)]
#[command(after_help = HELP)]
pub struct Recover {
    /// All data directories that are left, or directories that contain them, and the latest backup.
    /// Each shard continues from its newest source.
    #[arg(required = true)]
    dirs: Vec<PathBuf>,
    #[command(flatten)]
    config: ConfigFlag,
    /// A new or empty directory, which will contain one directory for each server.
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// The numbered account that takes the difference if the balances do not add up. Can be
    /// repeated, if one has too little.
    #[arg(long, value_name = "ACCOUNT")]
    difference_to: Vec<u64>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

impl Recover {
    pub fn args(self) -> RecoverArgs {
        let Recover { dirs, config, to, difference_to, yes } = self;
        RecoverArgs { config: config.path, dirs, to, difference_to, is_confirmed: yes }
    }
}
