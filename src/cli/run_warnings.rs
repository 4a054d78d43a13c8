//! What `bank run` says on standard error if a set file probably needs other flags.

use crate::config::Topology;
use crate::print;
use crate::print::layout;
use crate::runner::Runner;
use crate::set_file::SetFile;

/// Names clusters that rows need in vain. The file was probably written for another bank.
pub(super) fn warn_of_absent_clusters(name: &str, file: &SetFile, topology: &Topology) {
    let clusters: Vec<String> = file.clusters_never_live(topology).into_iter().map(layout::cluster).collect();
    let subject = match &clusters[..] {
        [] => return,
        [one] => format!("{one} is never live, although rows need it"),
        [others @ .., last] => {
            format!("{} and {last} are never live, although rows need them", others.join(", "))
        }
    };
    print::note(format_args!(
        "warning: {name}: {subject}; these rows abort with no-quorum. If the file is for another bank, \
         --accounts and --clusters choose it"
    ));
}

/// Names accounts that the bank does not have. It may have more than it began with.
pub(super) fn warn_of_unknown(name: &str, file: &SetFile, runner: &mut Runner) {
    let mut unknown = file.unknown_accounts(runner.topology());
    if unknown.is_empty() {
        return;
    }
    let accounts = runner.servers.count_accounts();
    unknown.retain(|account| runner.servers.shard_of(*account).is_none());
    let what = match unknown[..] {
        [] => return,
        [one] => format!("account {one}, which is not among 1 to {accounts}; its"),
        [first, ..] => format!("{} accounts beyond 1 to {accounts}, such as {first}; their", unknown.len()),
    };
    print::note(format_args!(
        "warning: {name}: names {what} transactions abort with unknown-account (see --accounts)"
    ));
}
