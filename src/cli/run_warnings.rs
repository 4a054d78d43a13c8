//! The warnings that `bank run` prints on standard error if a set file probably needs other flags.

use crate::base::config::{Locks, Topology};
use crate::runner::{RunOptions, Runner};
use crate::set_file::{Conflict, ReportNote, SetCommand, SetFile};
use crate::terminal::print;
use crate::terminal::print::layout;

/// Warns about clusters that some rows need, but that no set lists as live. Such a file was
/// probably written for another topology.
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

/// Warns about accounts in the file that the bank does not have. It asks the servers, because the
/// bank may have grown since its creation.
pub(super) fn warn_of_unknown_accounts(name: &str, file: &SetFile, runner: &mut Runner) {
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

/// Points out that rows of the file would conflict on a lock under `--race --locks exclusive`.
/// Files with contact servers are often written to test such conflicts, but without `--race`, rows
/// that share an account run in order, whatever the lock mode.
pub(super) fn note_lock_flags(
    name: &str,
    file: &SetFile,
    topology: &Topology,
    options: RunOptions,
    locks: Locks,
) {
    let is_exclusive = locks == Locks::Exclusive;
    let has_contacts = file.sets.iter().any(|set| !set.contacts.is_empty());
    if is_exclusive && options.race || !is_exclusive && !has_contacts {
        return;
    }
    let conflict = file.first_conflict(topology, options.reset_each_set, options.in_flight);
    let Some(Conflict { set, rows: [first, second], account }) = conflict else {
        if is_exclusive && !file.commands().any(|row| matches!(row, SetCommand::FailCoordinator(..))) {
            print::note(format_args!(
                "note: {name}: --locks exclusive alone changes no outcome, because rows that share an account \
                 keep their order; --race lifts that order"
            ));
        }
        return;
    };
    let now = match (is_exclusive, options.race) {
        (true, _) => " and keep their order, so --locks exclusive alone changes nothing there",
        (false, false) => " and keep their order",
        (false, true) => ", whose lock is shared",
    };
    print::note(format_args!(
        "note: {name}: rows {first} and {second} of set {set} share account {}{now}; with --race --locks exclusive \
         they would meet at a lock",
        file.letters.account(account)
    ));
}

/// Warns if `--apply-reshard` has nothing to apply.
pub(super) fn warn_of_missing_reshard(name: &str, file: &SetFile) {
    if !file.sets.iter().flat_map(|set| file.requested_reports(set)).any(|note| note == ReportNote::Reshard) {
        print::note(format_args!(
            "warning: {name}: no set asks for a reshard, so --apply-reshard moves nothing; write `reshard` in a cell \
             after a set's live servers"
        ));
    }
}
