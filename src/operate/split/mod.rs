//! `bank split`: moves half of the named accounts of a shard, the *parent*, to an added cluster,
//! the *child*. The child copies the parent's journal, all shards record that the child has joined
//! (the *count*), and then the parent gives the accounts away (the *cut*).
//!
//! The command queries the leaders for their states, and sends them the step that [`split_plan`]
//! chooses. All progress is stored in the logs of the shards, so running the command again
//! continues the split.

mod checks;
mod leaders;
mod progress;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::bank::command::SplitStep;
use crate::bank::named::SplitStatus;
use crate::bank::named::split_plan::{self, NextStep, SplitError};
use crate::base::types::ShardId;
use crate::node::health::poll;
use crate::operate::{configuration, grow};
use crate::terminal::exit::{CommandError, Exit};
use crate::terminal::print::layout::{bytes, cluster, fold};
use crate::terminal::{print, signals};
use crate::transport::admin::growth::{percent, remedy, share};
use crate::transport::admin::status::Status;
use crate::transport::connections::Context;
use leaders::Leaders;
use progress::SplitProgress;

/// The time between two polls of the shards.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time between two attempts to cut. Transfers between shards wait meanwhile (G3).
const CUT_INTERVAL: Duration = Duration::from_millis(5);
/// The time between two checks of the child's free space, during the count and the cut.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);
/// The advice after a split has stopped early. It does not claim that there was no cut, because a
/// step that was sent may still take effect.
const UNFINISHED: &str = "`bank status` shows how far the split has got, and the same command continues it";

/// Arguments of `bank split`.
pub struct SplitArgs {
    pub config: PathBuf,
    pub parent: ShardId,
    pub child: ShardId,
    /// Whether the user has already confirmed, with `--yes`, that a cut is final.
    pub is_confirmed: bool,
    /// Whether to check that the child's data directories have space for the entire copy.
    pub checks_space: bool,
    /// The time after which the command fails if the split makes no progress.
    pub timeout: Duration,
}

/// Splits a shard, or continues its split. Returns a message for the user.
///
/// # Errors
///
/// The bank is not ready for the split, the user declines or interrupts, or the split makes no
/// progress.
pub fn split(args: &SplitArgs) -> Result<String, CommandError> {
    let context = &configuration::load_current(&args.config)?.context;
    checks::check_clusters(args, context)?;
    let statuses = checks::await_servers(args, context)?;
    let mut leaders = Leaders::new(context, args.child);
    let shards = leaders.await_states(args.timeout)?;
    let is_of_parent = |status: &&Status| context.roster().shard_of(status.server) == args.parent;
    let ledgers = statuses.iter().filter(is_of_parent).filter_map(|status| status.ledger.as_ref());
    let reserve = ledgers.map(checks::reserve_bytes).max().unwrap_or(0);
    if !matches!(plan(&shards, args.parent, 0, &leaders)?, NextStep::Finishing | NextStep::Done) {
        let missing = missing_bytes(args, &shards);
        if args.checks_space {
            checks::check_space(context, &leaders.spaces_of_child(), missing, reserve)?;
        }
        confirm(args, missing)?;
        // The child gets no numbered accounts, but its servers report their number to clients.
        let accounts = statuses.iter().map(|status| status.accounts).max();
        if let Some(accounts) = accounts.filter(|accounts| *accounts > context.topology.accounts) {
            grow::add_accounts(context, args.child, accounts)?;
        }
    }
    let shards = run(args, context, &mut leaders, reserve)?;
    let [parent, child] = [args.parent, args.child]
        .map(|shard| format!("{} has {}", cluster(shard), percent(share(&shards[shard.index()], shard))));
    Ok(format!("The split is complete: {parent} of the names, and {child}"))
}

/// Returns the number of bytes of the parent's journal that the child has yet to copy.
fn missing_bytes(args: &SplitArgs, shards: &[SplitStatus]) -> u64 {
    shards[args.parent.index()].position.saturating_sub(shards[args.child.index()].position)
}

/// Returns the next step of the split of `parent` into the last of `shards`. Nothing is sent.
fn plan(
    shards: &[SplitStatus],
    parent: ShardId,
    token: u64,
    leaders: &Leaders<'_>,
) -> Result<NextStep, CommandError> {
    split_plan::next(shards, parent, token, leaders.child_hears_parent()).map_err(|e| match e {
        SplitError::Failed { fault, .. } => CommandError::failure(format!("{e}; {}", remedy(fault))),
        _ => CommandError::usage(e),
    })
}

/// Prints what cannot be undone. Fails unless `--yes` was given, or the user is at a terminal and
/// confirms at the prompt.
fn confirm(args: &SplitArgs, missing: u64) -> Result<(), CommandError> {
    let [parent, child] = [args.parent, args.child].map(cluster);
    let copy = match missing {
        0 => format!("has nothing left to copy from {parent}, and will"),
        _ => format!("will copy {} of journal from {parent}, and then", bytes(missing)),
    };
    print::note(fold(&format!(
        "{child} {copy} take half of its named accounts. A split is final: clusters never merge, and once \
         the copy is nearly complete, the bank needs {child} permanently."
    )));
    if args.is_confirmed
        || print::is_interactive() && print::confirm(format_args!("Type yes to split {parent}:"))
    {
        return Ok(());
    }
    Err(CommandError::usage("not confirmed, so nothing was changed; --yes confirms the split"))
}

/// Proposes steps until the child has its buckets. Returns the states of the shards after that.
/// `reserve` is the number of bytes that each of the child's servers must have free after the copy.
fn run(
    args: &SplitArgs,
    context: &Context,
    leaders: &mut Leaders<'_>,
    reserve: u64,
) -> Result<Vec<SplitStatus>, CommandError> {
    let interrupt = signals::interrupt()?;
    let token = rand::random();
    let mut progress = SplitProgress::new(args.parent, args.child, Instant::now());
    let mut space_due = Instant::now();
    let mut has_just_checked = false;
    loop {
        let mut interval = POLL_INTERVAL;
        let obstacle = match leaders.states() {
            Err(leaderless) => leaderless.to_string(),
            Ok(shards) => {
                let next = plan(&shards, args.parent, token, leaders)?;
                // The parent was queried before the child, and may have cut in between, so wait for
                // a state that shows the cut.
                if next == NextStep::Done && shards[args.parent.index()].map.cut_for(args.child).is_some() {
                    return Ok(shards);
                }
                // Check the space again: the first check was an estimate, and neither a count nor a
                // cut can be undone.
                let is_irreversible =
                    matches!(next, NextStep::Propose(_, SplitStep::Count(_) | SplitStep::Cut { .. }));
                if is_irreversible && args.checks_space && !has_just_checked && space_due <= Instant::now() {
                    let missing = missing_bytes(args, &shards);
                    checks::check_space(context, &leaders.spaces_of_child(), missing, reserve)?;
                    space_due = Instant::now() + SPACE_INTERVAL;
                    // G3: a server that is down makes the check slow, so query the states again.
                    has_just_checked = true;
                    continue;
                }
                has_just_checked = false;
                let [copied, total] = [args.child, args.parent].map(|shard| shards[shard.index()].position);
                progress.show_short_copy(next, copied, total, Instant::now());
                progress.observe(next, Instant::now());
                if let NextStep::Propose(shard, step) = next {
                    leaders.propose(shard, step);
                    if matches!(step, SplitStep::Cut { .. }) {
                        interval = CUT_INTERVAL;
                    }
                }
                progress.obstacle(next)
            }
        };
        if progress.last_gain().elapsed() > args.timeout {
            let seconds = args.timeout.as_secs();
            let verdict = poll::look(context).1.verdict();
            return Err(CommandError::failure(format!(
                "no progress for {seconds} s: {obstacle}\n{verdict}\n{UNFINISHED}"
            )));
        }
        if interrupt.recv_timeout(interval).is_ok() {
            return Err(CommandError::new(Exit::Interrupted, format!("interrupted; {UNFINISHED}")));
        }
    }
}
