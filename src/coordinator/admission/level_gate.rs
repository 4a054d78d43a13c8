//! Makes an operation wait until its shards have a sufficient *level*, the version of the rules by
//! which a shard applies its log.
//!
//! A leader reports the level of its shard, but the level may rise later: servers are upgraded, and
//! a new bank leaves its first level shortly after it starts. A coordinator therefore relies on a
//! low level only if a leader has reported it since the operation arrived, and keeps probing while
//! the operation waits.
//!
//! Operations on named accounts wait until all founding shards have the required level, so that no
//! account is refused merely because of the shard that its name maps to. A shard without a majority
//! is not awaited, nor is a slow one (P6). A request may therefore take effect, and its retry may
//! later find a shard with older rules. `reads/key_checks.rs` lets such a retry through.

use std::slice;

use crate::base::config::ClusterTimeouts;
use crate::base::config::rules::Feature;
use crate::base::types::{Reason, ShardId, Time};
use crate::calls::ShardReach;
use crate::coordinator::admission::queue::{Unsent, ValidOp};
use crate::coordinator::admission::readiness::{Needs, NotAdmitted, TxnReadiness};
use crate::coordinator::io::Output;
use crate::coordinator::kinds::AnyTxn;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::level::ask_for_level;
use crate::coordinator::links::link::ShardLink;
use crate::coordinator::transaction::Transaction;

/// The level that the next step of an operation needs.
#[derive(Clone, Copy)]
struct Requirement<'a> {
    shards: &'a [ShardId],
    feature: Feature,
    preferred: Option<Feature>,
    /// Whether the operation continues without the feature once it is certain that the level is
    /// lower.
    is_optional: bool,
    /// Whether all other founding shards need the level, too, unless they are slow or cannot be
    /// reached.
    is_everywhere: bool,
}

impl Requirement<'_> {
    /// Returns the requirement for the next step of `unsent`, or `None` if every level supports the
    /// step.
    fn of(unsent: &Unsent) -> Option<Requirement<'_>> {
        if let Some(check) = &unsent.check {
            // A shard with older rules cannot have added accounts.
            let shards = slice::from_ref(check.shard());
            return Some(Requirement {
                shards,
                feature: Feature::Growth,
                preferred: None,
                is_optional: true,
                is_everywhere: false,
            });
        }
        let Needs { feature, preferred, is_everywhere } = match &unsent.work {
            ValidOp::Txn(txn) => txn.needs()?,
            ValidOp::Read(read) => read.needs()?,
        };
        Some(Requirement {
            shards: unsent.work.shards(),
            feature,
            preferred,
            is_optional: false,
            is_everywhere,
        })
    }
}

/// Returns the requirement that an operation currently waits for. Once all relevant shards have the
/// needed feature, this is the operation's preferred feature, if it has one.
fn requirement<'a>(unsent: &'a Unsent, links: &ShardLinks) -> Option<Requirement<'a>> {
    let needed = Requirement::of(unsent)?;
    if let Some(feature) = needed.preferred
        && links_below(needed, links).next().is_none()
    {
        return Some(Requirement { feature, is_optional: true, is_everywhere: false, ..needed });
    }
    Some(needed)
}

/// Whether all participants of `txn` are known to have the feature that it needs. Whatever lets a
/// transaction bypass [`await_level`], or gives it other participants afterwards, must check this.
#[inline]
pub(crate) fn is_supported(txn: &AnyTxn, links: &ShardLinks) -> bool {
    let has = |feature| txn.participants().iter().all(|shard| links[shard.index()].level.has(feature));
    txn.needs().is_none_or(|needs| has(needs.feature))
}

/// Whether a transaction waits only to find out whether its shards have its preferred feature, and
/// has waited for less than an election timeout.
pub(crate) fn awaits_preferred_feature(
    now: Time,
    unsent: &Unsent,
    links: &ShardLinks,
    timeouts: &ClusterTimeouts,
) -> bool {
    unsent.work.txn().is_some()
        && now.since(unsent.since) < unsent.timeouts(timeouts).election()
        && unsent.check.is_none()
        && requirement(unsent, links).is_some_and(|needed| needed.is_optional)
}

/// Returns the links to the shards that are not known to have the level that an operation needs.
pub(crate) fn links_below_level<'a>(
    unsent: &'a Unsent,
    links: &'a ShardLinks,
) -> impl Iterator<Item = &'a ShardLink> + Clone {
    requirement(unsent, links).into_iter().flat_map(|needed| links_below(needed, links))
}

fn links_below<'a>(
    Requirement { shards, feature, is_everywhere, .. }: Requirement<'_>,
    links: &'a ShardLinks,
) -> impl Iterator<Item = &'a ShardLink> + Clone {
    let all = if is_everywhere { links.founders() } else { &[] };
    let is_below = move |link: &&ShardLink| !link.level.has(feature);
    let is_awaited = |link: &&ShardLink| !link.level.was_unreachable() && !link.is_slow;
    let others = all.iter().filter(is_below).filter(is_awaited).filter(|link| !shards.contains(&link.shard));
    shards.iter().map(|shard| &links[shard.index()]).filter(is_below).chain(others)
}

/// Returns `Ok` if the operation's shards have the level that it needs, or if it can do without.
/// Otherwise probes their leaders again and returns `NotYet`, or another error if the operation
/// cannot wait any longer.
pub(crate) fn await_level(
    now: Time,
    unsent: &Unsent,
    links: &mut ShardLinks,
    timeouts: &ClusterTimeouts,
    out: &mut Output,
) -> Result<(), NotAdmitted> {
    let Some(Requirement { feature, is_optional, is_everywhere, .. }) = requirement(unsent, links) else {
        return Ok(());
    };
    let is_overdue = now.since(unsent.since) >= unsent.timeouts(timeouts).read();
    if is_overdue && is_everywhere {
        // Mark the silent shards as unreachable. The search for a leader may need longer to show
        // that a shard has no majority, and it would start over with each operation.
        let silent = links.iter_mut().filter(|link| link.level.last_probe() < unsent.first_probe);
        for link in silent {
            link.level.mark_unreachable();
        }
    }
    let below = || links_below_level(unsent, links);
    let is_current = below().all(|link| link.level.last_probe() >= unsent.first_probe);
    if below().next().is_none() || is_current && is_optional {
        return Ok(());
    }
    // HTTP does without a request key during an upgrade, so it should learn of that at once, and a
    // held level may lack metadata for weeks. Only a shard that has just been created is about to
    // leave its level.
    let is_refused_at_once = matches!(feature, Feature::RequestKeys | Feature::Metadata);
    let is_settled = is_refused_at_once && below().all(|link| link.level.has(Feature::NamedAccounts));
    if is_current && (is_overdue || is_settled) {
        return Err(NotAdmitted::OlderRules);
    }
    let lost = below().find(|link| link.servers.reach == ShardReach::NoQuorum);
    if let (Some(link), ValidOp::Read(read), None) = (lost, &unsent.work, &unsent.check) {
        return Err(NotAdmitted::Answer(read.without_majority(link.shard)));
    }
    let may_be_down = below().any(|link| !link.servers.is_reported_live);
    if lost.is_some() || is_overdue && may_be_down && unsent.txn_on_known_accounts().is_some() {
        return Err(NotAdmitted::Answer(unsent.work.outcome_if_unsent(Reason::NoQuorum)));
    }
    for shard in below().map(|link| link.shard).collect::<Vec<_>>() {
        // Each operation that needs this level requires a report from after its arrival, so probe
        // at once instead of waiting for the next interval.
        if feature.level() == Feature::WholeEntries.level() || is_refused_at_once {
            links[shard.index()].level.hurry(now, unsent.first_probe);
        }
        ask_for_level(now, shard, feature, links, timeouts, out);
    }
    Err(NotAdmitted::NotYet)
}

/// Whether an operation requires a level, and all shards below that level have reported theirs in
/// answer to the request number `probe` or a later one.
pub(crate) fn lacks_level_since(probe: u64, unsent: &Unsent, links: &ShardLinks) -> bool {
    let Some(needed) = Requirement::of(unsent) else { return false };
    let oldest_report = links_below(needed, links).map(|link| link.level.last_probe()).min();
    !needed.is_optional && oldest_report.is_some_and(|oldest| oldest >= probe)
}

/// Returns the time of the next probe for the levels that an operation waits for.
pub(crate) fn next_level_request(unsent: &Unsent, links: &ShardLinks) -> Option<Time> {
    links_below_level(unsent, links)
        .filter(|link| link.leader().is_some())
        .map(|link| link.level.next_probe_at())
        .min()
}
