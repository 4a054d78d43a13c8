//! The arguments of `bank resize` and `bank replace`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use shardpaxosbank::internal::cli::local::resize;
use shardpaxosbank::internal::exit::CommandError;
use shardpaxosbank::internal::operate::configuration;
use shardpaxosbank::internal::operate::resize::{ResizeArgs, Target};

use crate::growth::Operands;
use crate::{BankOperand, config_file};

const ABOUT: &str = "The bank keeps serving, and nothing else restarts. A new server copies the state and the whole \
                     journal before it counts. On one machine, the command starts and stops the servers itself. \
                     After Ctrl-C the change goes on, and the same command completes it. The configuration must set \
                     allow_admin.";

/// The options of both commands.
#[derive(Args)]
struct Options {
    /// A host for the new servers; can be repeated. The servers are assigned to the hosts
    /// round-robin, and you start them there. A bank on this machine needs none.
    #[arg(long = "host", value_name = "HOST", conflicts_with = "cancel")]
    hosts: Vec<String>,
    /// As for `bank init`. By default, each server gets the lowest ports, starting from those of
    /// the first server, that are free on its host.
    #[arg(long, conflicts_with = "cancel")]
    base_port: Option<u16>,
    /// The parent of the servers' directories; by default, the directory of the configuration.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// End the change in progress, unless it is decided.
    #[arg(long)]
    cancel: bool,
    /// Do not ask before going down to one server, or to a majority on one host.
    #[arg(long)]
    yes: bool,
    /// Stop waiting after this many seconds without progress. The change goes on.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=86_400))]
    wait: u32,
}

impl Options {
    fn run(self, config: PathBuf, target: Target) -> Result<String, CommandError> {
        let Options { hosts, base_port, data_dir, cancel, yes, wait } = self;
        let timeout = Duration::from_secs(wait.into());
        resize(&ResizeArgs {
            config,
            target,
            hosts,
            base_port,
            data_dir,
            is_cancellation: cancel,
            is_confirmed: yes,
            timeout,
        })
    }
}

#[derive(Args)]
#[command(override_usage = "bank resize [OPTIONS] [BANK] <CLUSTER> --servers <SERVERS>", after_help = ABOUT)]
pub struct Resize {
    #[command(flatten)]
    operands: Operands,
    /// The new number of servers in the cluster: 1, 3, 5, 7 or 9. Servers that are down leave
    /// first, then those that share a host, and then the newest.
    #[arg(long, required_unless_present = "cancel", value_parser = cluster_size)]
    servers: Option<usize>,
    #[command(flatten)]
    options: Options,
}

fn cluster_size(text: &str) -> Result<usize, &'static str> {
    let size = text.trim().parse().ok().filter(|size| matches!(size, 1 | 3 | 5 | 7 | 9));
    size.ok_or("must be 1, 3, 5, 7 or 9, because a further server would survive no further failure")
}

impl Resize {
    pub fn run(self) -> Result<String, CommandError> {
        let hint = "name the cluster, as in `bank resize mybank C2 --servers 5`";
        let (config, [cluster]) = self.operands.parse(hint)?;
        self.options.run(config, Target::Cluster(cluster, self.servers))
    }
}

#[derive(Args)]
#[command(override_usage = "bank replace [OPTIONS] [BANK] <SERVER>", after_help = ABOUT)]
pub struct Replace {
    /// The bank's directory or configuration file, which may be left out, and then the server to
    /// replace, such as S4. It may be alive or dead.
    #[arg(value_name = "OPERAND")]
    words: Vec<PathBuf>,
    /// Another way to name the bank. The default is $BANK_CONFIG, or ./cluster.toml if it is unset.
    #[arg(long, value_name = "BANK", value_parser = config_file())]
    config: Option<PathBuf>,
    #[command(flatten)]
    options: Options,
}

impl Replace {
    pub fn run(self) -> Result<String, CommandError> {
        let (bank, server) = match &self.words[..] {
            [server] if !configuration::locate(server.clone()).exists() => (None, server),
            [bank, server] if self.config.is_none() => (Some(configuration::locate(bank.clone())), server),
            _ => return Err(CommandError::usage("name one server, as in `bank replace mybank S4`")),
        };
        let target = Target::Server(server.to_string_lossy().trim().into());
        self.options.run(BankOperand { bank, config: self.config }.path(), target)
    }
}
