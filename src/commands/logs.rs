//! The format of log lines: time, level, thread, module, message.

use std::io::Write;
use std::time::SystemTime;

use crate::print;

/// Starts logging to standard error, at the level in `RUST_LOG` or else at `default`.
pub fn begin(default: &str) {
    env_logger::Builder::from_env(env_logger::Env::default().default_filter_or(default))
        .format(|out, record| {
            // Each server's thread carries its name, and many servers may write to one log.
            let time = humantime::format_rfc3339_micros(SystemTime::now());
            let thread = std::thread::current();
            let (level, style) = (record.level(), out.default_level_style(record.level()));
            let (name, target) = (thread.name().unwrap_or("-"), record.target());
            let what = print::escape_hidden(&record.args().to_string());
            writeln!(out, "[{time} {style}{level:<5}{style:#} {name} {target}] {what}")
        })
        .init();
}
