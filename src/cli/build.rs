//! Whether this executable was built for speed. Commands that print figures say if it was not.

/// `.cargo/build.rs` sets the variable.
pub(crate) const IS_FAST_BUILD: bool =
    matches!(env!("OPT_LEVEL").as_bytes(), b"3") && !cfg!(debug_assertions);

pub(crate) const SLOW_BUILD: &str = "this build is not the fast one, which `cargo install` makes";
