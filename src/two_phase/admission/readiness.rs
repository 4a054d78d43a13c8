//! The questions that admission asks a transaction before it may get an id. Most transactions need
//! nothing, and keep the defaults.

use crate::base::config::rules::Feature;
use crate::base::config::{BucketMap, Limits, Timeouts};
use crate::base::types::Time;
use crate::two_phase::admission::queue::Stop;
use crate::two_phase::io::Output;
use crate::two_phase::links::Links;
use crate::two_phase::transaction::Retry;

/// The features that an operation needs from the rules of its shards.
#[derive(Clone, Copy)]
pub(crate) struct Needs {
    pub feature: Feature,
    /// A later feature that it uses where the shards have it.
    pub preferred: Option<Feature>,
    /// Whether all other founders need `feature`, too, unless they cannot be reached.
    pub is_everywhere: bool,
}

impl Needs {
    pub(crate) fn only(feature: Feature) -> Needs {
        Needs { feature, preferred: None, is_everywhere: false }
    }
}

/// Whether a transaction may use the reserve of a full log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Reserve {
    Never,
    /// It is urgent, and may do so in a request of its own after a full shard has refused it.
    Allowed,
    Claimed,
}

/// A transaction on its way through admission and through its pipeline.
pub(crate) trait Readiness {
    /// `None` if every shard can take it.
    fn needs(&self) -> Option<Needs>;

    /// The feature with which the shard of its key can tell whether that is used.
    fn key_read_feature(&self) -> Feature;

    /// The coordinator has accepted it from its client.
    fn accepted(&mut self, _links: &Links) {}

    /// Finds its participants again, if the owners of its accounts have changed (G6).
    fn reroute(&mut self, _map: &BucketMap) {}

    /// Asks the shards for anything else that it needs. It has waited `since` then.
    fn await_ready(
        &mut self,
        _now: Time,
        _since: Time,
        _links: &mut Links,
        _timeouts: &Timeouts,
        _limits: &Limits,
        _out: &mut Output,
    ) -> Result<(), Stop> {
        Ok(())
    }

    /// When [`Readiness::await_ready`] would ask again.
    fn next_question(&self, _links: &Links) -> Option<Time> {
        None
    }

    /// An attempt was refused, and another one follows.
    fn retried(&mut self, reason: Option<Retry>);

    /// The buckets of its accounts, if it only has to stay behind earlier transactions on those.
    /// Otherwise it stays behind all earlier ones of its shards.
    fn buckets(&self) -> Option<&[u16]> {
        None
    }

    fn reserve(&self) -> Reserve {
        Reserve::Never
    }

    /// Lets it use the reserve. Returns `false` unless that was [allowed](Reserve::Allowed).
    fn claim_reserve(&mut self) -> bool {
        false
    }

    /// It has waited in its pipeline, and now passes admission again.
    fn resume(&mut self) {}

    /// Whether it may be sent ahead of the answers to its predecessors, with or without a gate.
    fn may_send_ahead(&self, now: Time, has_gate: bool, links: &Links, limits: &Limits) -> bool;

    /// It leaves its pipeline in that way.
    fn send_ahead(&mut self, _now: Time, _links: &Links, _limits: &Limits) {}
}
