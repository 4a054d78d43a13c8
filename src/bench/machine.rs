//! Describes where and when a benchmark ran, so that readers can put its figures in context.

use std::time::SystemTime;

use serde::Serialize;

use crate::base::print::layout::count;
use crate::operate::configuration::shell_word;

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
        let read = |path: &str| os::read_proc(path).unwrap_or_default();
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let cpu = field(&read("cpuinfo"), "model name").unwrap_or_else(|| "unknown CPU".into());
        let kib = field(&read("meminfo"), "MemTotal").and_then(|text| text.split(' ').next()?.parse().ok());
        let memory = kib.map_or(String::new(), |kib: f64| format!(", {:.0} GiB of memory", kib / 1048576.0));
        let system = read("sys/kernel/osrelease");
        let date = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let load = read("loadavg").split(' ').next().and_then(|load| load.parse().ok());
        Machine {
            date: date.replace('T', " ").replace('Z', " UTC"),
            version: env!("CARGO_PKG_VERSION"),
            command: std::env::args().map(shell_word).collect::<Vec<_>>().join(" "),
            hardware: format!("{cpu}, {}{memory}, Linux {}", count(cores as u64, "core"), system.trim()),
            busy: load.filter(|load| *load > BUSY * cores as f64),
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

/// The value of a line such as `name : value`.
fn field(text: &str, name: &str) -> Option<String> {
    let (_, value) =
        text.lines().filter_map(|line| line.split_once(':')).find(|(key, _)| key.trim() == name)?;
    Some(value.trim().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_machine_is_named() {
        let machine = Machine { busy: Some(3.5), ..Machine::now() };
        assert!(machine.warning().is_some_and(|text| text.contains("load average 3.5")));
        assert_eq!(Machine { busy: None, ..machine }.warning(), None);
        assert_eq!(field("a: b\nMemTotal:   12 kB\n", "MemTotal").as_deref(), Some("12 kB"));
    }
}
