//! The duties of a server that only named accounts need: the newest events of the journal,
//! questions about the past, the wall clocks of the cluster, and the copy that a split begins with.
//! The core reaches them through [`Hooks`](super::hooks::Hooks).

pub(crate) mod books;
pub(crate) mod copying;
pub(super) mod hooks;
pub(crate) mod journal;
mod status;
pub(crate) mod wall_clock;

use crate::base::types::Incidental;
use copying::Copier;
use journal::{JournalState, Tail};
use wall_clock::WallClocks;

/// The state of those duties.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Services {
    pub journal: Incidental<JournalState>,
    pub wall_clocks: WallClocks,
    /// The model checker splits no shard.
    pub copier: Incidental<Copier>,
}

impl Services {
    /// Starts with the events that a restart has computed again.
    pub(super) fn new(tail: Tail) -> Services {
        Services { journal: Incidental(JournalState::new(tail)), ..Services::default() }
    }
}
