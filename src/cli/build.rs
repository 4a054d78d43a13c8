//! Whether this executable is a fully optimized build. Commands that print performance figures warn
//! if it is not.

/// The build script `.cargo/build.rs` sets `OPT_LEVEL`.
pub(crate) const IS_FAST_BUILD: bool =
    matches!(env!("OPT_LEVEL").as_bytes(), b"3") && !cfg!(debug_assertions);

pub(crate) const SLOW_BUILD: &str = "this build is not fully optimised; `cargo install` makes a faster one";
