//! Describes where and when a benchmark ran, so that readers can put its figures in context.

use std::time::SystemTime;

use serde::Serialize;

use crate::base::shell::shell_word;
use crate::terminal::print::layout::{count, utc_time};

use crate::base::os;

/// The load average per core above which other programs are likely to distort the figures.
const BUSY: f64 = 0.25;

/// The machine and time of a run. Create it before the run, whose own load would raise the load
/// average.
#[derive(Serialize)]
pub(crate) struct Machine {
    pub date: String,
    pub version: &'static str,
    pub command: String,
    /// The CPU, its cores, the memory and the kernel.
    #[serde(rename = "machine")]
    pub hardware: String,
    /// The average load of the last minute, if it was high.
    #[serde(rename = "load_before")]
    pub busy: Option<f64>,
}

impl Machine {
    pub(crate) fn now() -> Machine {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let cpu = os::cpu_model().unwrap_or_else(|| "unknown CPU".into());
        let memory = os::total_memory().map_or(String::new(), |bytes| {
            format!(", {:.0} GiB of memory", bytes as f64 / f64::from(1 << 30))
        });
        let date = utc_time(SystemTime::now());
        Machine {
            date: date.replace('T', " ").replace('Z', " UTC"),
            version: env!("CARGO_PKG_VERSION"),
            command: std::env::args().map(shell_word).collect::<Vec<_>>().join(" "),
            hardware: format!("{cpu}, {}{memory}, {}", count(cores as u64, "core"), os::kernel()),
            busy: os::load_average().filter(|load| *load > BUSY * cores as f64),
        }
    }

    /// Returns a warning if the machine was busy.
    pub(crate) fn warning(&self) -> Option<String> {
        let load = self.busy?;
        Some(format!(
            "The machine was busy when the first run began (load average {load}), so these figures may be too low."
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_machine_is_named() {
        let machine = Machine { busy: Some(3.5), ..Machine::now() };
        assert!(machine.warning().is_some_and(|text| text.contains("load average 3.5")));
        assert_eq!(Machine { busy: None, ..machine }.warning(), None);
    }
}
