//! The parts of a server's core that only named accounts need: the newest events of the journal
//! (their history), reads and queries about that history, the wall clocks of the cluster, and the
//! copying of the journal that starts a split. `turn.rs` connects these parts to a server's turn.

pub(crate) mod books;
pub(crate) mod copying;
pub(crate) mod final_reads;
pub(crate) mod journal;
pub(crate) mod real_time;
mod short_holds;
mod status;
pub(super) mod turn;
pub(crate) mod wall_clock;

use crate::base::types::Incidental;
use copying::Copier;
use journal::{JournalState, JournalTail};
use wall_clock::WallClocks;

/// The state of the parts that only named accounts need.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct NamedServices {
    pub journal: Incidental<JournalState>,
    pub wall_clocks: WallClocks,
    /// Not part of the state that the model checker compares, because it splits no shard.
    pub copier: Incidental<Copier>,
}

impl NamedServices {
    /// Creates the state with `tail`, the events that a restart has recomputed from the log.
    pub(super) fn new(tail: JournalTail) -> NamedServices {
        NamedServices { journal: Incidental(JournalState::new(tail)), ..NamedServices::default() }
    }
}
