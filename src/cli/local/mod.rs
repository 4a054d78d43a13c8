//! `bank up`, `bank restart` and `bank down`: a whole bank as processes of this machine, from one
//! configuration.

mod cut_off;
mod directions;
mod launch;
mod levels;
mod processes;
mod readiness;
mod resize;
mod restart;

pub(crate) use processes::pids;
pub use processes::{down, up};
pub use resize::resize;
pub use restart::restart;
