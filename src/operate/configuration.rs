//! Finds and loads the configuration of a command, and words the advice for users who have none or
//! whose bank is down.

use std::path::{Path, PathBuf};

pub use crate::base::shell::quoted;
use crate::client::config_file::{self, ClusterConfig};
use crate::node::bank_dir::refuse_interrupted;
use crate::node::health::poll;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::joined;
use crate::transport::admin::growth::outdated_file;
use crate::transport::connections::Context;

/// The environment variable that names the configuration.
pub const VARIABLE: &str = "BANK_CONFIG";
/// The configuration file to use if neither `--config` nor [`VARIABLE`] names one.
pub const DEFAULT: &str = "cluster.toml";

/// The maximum number of addresses in an error message.
const MAX_ADDRESSES_SHOWN: usize = 3;

/// Returns the path of the configuration file. `path` is either that file or the bank's directory.
pub fn locate(path: PathBuf) -> PathBuf {
    if path.is_dir() { path.join(DEFAULT) } else { path }
}

/// Returns the shortest command-line argument that names the file `config`, quoted for a shell.
pub(crate) fn argument(config: &Path) -> String {
    let dir = config.parent().filter(|dir| config.ends_with(DEFAULT) && !dir.as_os_str().is_empty());
    quoted(dir.unwrap_or(config))
}

/// Reads and checks a configuration file and, with TLS, the certificate files. If the configuration
/// file is missing, the error says how to get one.
pub fn load(path: &Path) -> Result<ClusterConfig, CommandError> {
    if let Some(dir) = std::path::absolute(path).ok().as_deref().and_then(Path::parent) {
        refuse_interrupted(dir)?;
    }
    let config = config_file::load(path).map_err(|what| {
        let advice = match (path.exists(), path.extension()) {
            (true, _) => String::new(),
            (false, None) => format!("; `bank init {}` creates a bank there", quoted(path)),
            (false, Some(_)) => format!(
                "; `bank init DIR` creates a bank, and --config or {VARIABLE} names its directory or its \
                 configuration"
            ),
        };
        CommandError::usage(what + &advice)
    })?;
    if let Some(security) = config.context.security() {
        security.check().map_err(CommandError::usage)?;
    }
    Ok(config)
}

/// Like [`load`], with the changes of servers that the running ones know and the file lacks.
pub(crate) fn load_current(path: &Path) -> Result<ClusterConfig, CommandError> {
    let mut config = load(path)?;
    poll::learn_servers(&mut config.context);
    Ok(config)
}

/// Fails if the running servers know of others than those in the file. Whoever starts servers needs
/// a file that lists the right ones.
pub(crate) fn check_servers(context: &Context, path: &Path) -> Result<(), CommandError> {
    let mut current = context.clone();
    poll::learn_servers(&mut current);
    if current.addresses.keys().eq(context.addresses.keys()) {
        return Ok(());
    }
    let why = "the servers have changed since this file was written; use the file of the last `bank resize` or \
               `bank replace`, or repeat that command with this one";
    Err(CommandError::usage(why).about(path.display()))
}

/// Returns the advice for a user whose bank does not answer at all.
pub(crate) fn advise_start(context: &Context, config: &Path) -> String {
    let shown =
        joined(context.addresses.values().take(MAX_ADDRESSES_SHOWN).map(|endpoints| &endpoints.client));
    let more = if context.addresses.len() > MAX_ADDRESSES_SHOWN { ", …" } else { "" };
    let command = match config == Path::new(DEFAULT) {
        true => "bank up".to_string(),
        false => format!("bank up {}", argument(config)),
    };
    format!("no server answers at {shown}{more}; start them with `{command}`")
}

/// Fails if a running server reports that a cluster has joined the bank, and the configuration does
/// not list that cluster (G2).
pub(crate) fn check_clusters(context: &Context, path: &Path) -> Result<(), CommandError> {
    let outdated = outdated_file(&context.roster(), poll::ask_all(context).values().flatten());
    outdated.map_or(Ok(()), |why| Err(CommandError::usage(why).about(path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::shell::shell_word;

    #[test]
    fn advice_can_be_pasted_into_a_shell() {
        let paths =
            ["my/cluster.toml", "cluster.toml", "my/a.toml", "Bob's bank/cluster.toml", "-x/cluster.toml"];
        let expected = ["my", "cluster.toml", "my/a.toml", r"'Bob'\''s bank'", "./-x"];
        assert_eq!(paths.map(|path| argument(Path::new(path))), expected);
        let typed = ["--cross=0.5", "my dir", ""].map(shell_word);
        assert_eq!(typed, ["--cross=0.5", "'my dir'", "''"]);
    }
}
