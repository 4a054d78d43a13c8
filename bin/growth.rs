//! The arguments of `bank add` and `bank split`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use shardpaxosbank::internal::exit::CommandError;
use shardpaxosbank::internal::operate::add::{AddArgs, add};
use shardpaxosbank::internal::operate::configuration;
use shardpaxosbank::internal::operate::split::{SplitArgs, split};
use shardpaxosbank::types::ShardId;

use crate::{BankOperand, config_file};

/// The operands of a command about clusters: an optional bank, followed by names of clusters.
#[derive(Args)]
pub struct Operands {
    /// The bank's directory or configuration file, which may be left out, and then each cluster by
    /// a name such as C4.
    #[arg(value_name = "OPERAND")]
    words: Vec<PathBuf>,
    /// Another way to name the bank. The default is $BANK_CONFIG, or ./cluster.toml if it is unset.
    #[arg(long, value_name = "BANK", value_parser = config_file())]
    config: Option<PathBuf>,
}

impl Operands {
    /// Returns the path of the configuration, and the `N` clusters. `hint` is the error message for
    /// any other operands.
    pub fn parse<const N: usize>(mut self, hint: &str) -> Result<(PathBuf, [ShardId; N]), CommandError> {
        let has_bank = self.words.len() > N && self.config.is_none();
        let bank = has_bank.then(|| configuration::locate(self.words.remove(0)));
        let cluster = |word: &PathBuf| {
            let number = word.to_str()?.strip_prefix(['C', 'c', 'D', 'd'])?.parse().ok()?;
            (number > 0).then_some(ShardId(number))
        };
        let clusters: Option<Vec<ShardId>> = self.words.iter().map(cluster).collect();
        let clusters =
            clusters.and_then(|all| all.try_into().ok()).ok_or_else(|| CommandError::usage(hint))?;
        Ok((BankOperand { bank, config: self.config }.path(), clusters))
    }
}

#[derive(Args)]
#[command(override_usage = "bank add [OPTIONS] [BANK] <CLUSTER>")]
#[command(
    after_help = "The command lists the new servers in the configuration, keeps a copy of the old file, \
                        and creates their directories and certificates. The cluster has no accounts until \
                        `bank split` gives it some."
)]
pub struct Add {
    #[command(flatten)]
    operands: Operands,
    /// A host for the new servers; can be repeated. The servers are assigned to the hosts
    /// round-robin. A bank on this machine needs none.
    #[arg(long = "host", value_name = "HOST")]
    hosts: Vec<String>,
    /// As for `bank init`. By default, each server gets the lowest ports, starting from those of
    /// S1, that no other server uses on its host.
    #[arg(long)]
    base_port: Option<u16>,
    /// The parent of the servers' directories; by default, the directory of the configuration.
    #[arg(long, conflicts_with = "config_only")]
    data_dir: Option<PathBuf>,
    /// Create no directories. `bank node --format` creates them elsewhere.
    #[arg(long)]
    config_only: bool,
}

impl Add {
    pub fn run(self) -> Result<String, CommandError> {
        let Add { operands, hosts, base_port, data_dir, config_only } = self;
        let (config, [cluster]) = operands.parse("name the new cluster, as in `bank add mybank C4`")?;
        add(&AddArgs { config, cluster, hosts, base_port, data_dir, config_only })
    }
}

#[derive(Args)]
#[command(override_usage = "bank split [OPTIONS] [BANK] <CLUSTER> <NEW_CLUSTER>")]
#[command(
    after_help = "The new cluster copies the journal of the old one while the bank keeps serving, and then takes \
                        over at a cutover, which is final. After Ctrl-C, the same command continues. The \
                        configuration must set allow_admin. A split frees no disk space or memory."
)]
pub struct Split {
    #[command(flatten)]
    operands: Operands,
    /// Split without asking.
    #[arg(long)]
    yes: bool,
    /// Split even if the copy does not fit into the new data directories. Use it if their old files
    /// move to cold directories. The data directories still need room for the recent files, the
    /// index and the log.
    #[arg(long)]
    no_space_check: bool,
    /// Give up after this many seconds without progress.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=86_400))]
    wait: u32,
}

impl Split {
    pub fn run(self) -> Result<String, CommandError> {
        let hint = "name the cluster that splits and the new one, as in `bank split mybank C1 C4`";
        let (config, [parent, child]) = self.operands.parse(hint)?;
        let timeout = Duration::from_secs(self.wait.into());
        split(&SplitArgs {
            config,
            parent,
            child,
            is_confirmed: self.yes,
            checks_space: !self.no_space_check,
            timeout,
        })
    }
}
