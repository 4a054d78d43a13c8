//! The duties of a server that only named accounts need.

pub(crate) mod books;
pub(crate) mod copying;
pub(crate) mod journal;
pub(crate) mod wall_clock;
