//! Describes where and when a benchmark ran, so that its figures can be judged later.

use std::fs;
use std::time::SystemTime;

use serde_json::{Value, json};

/// Above this load for each core, other programs take part of the processor.
const BUSY: f64 = 0.25;

/// The circumstances of a run. Create this before the run, because its load counts, too.
pub(crate) struct Machine {
    pub date: String,
    pub version: &'static str,
    pub command: String,
    /// The processor, its cores, the memory and the system.
    pub hardware: String,
    /// The average load of the last minute, if it was high.
    pub busy: Option<f64>,
}

impl Machine {
    pub(crate) fn now() -> Machine {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let cpu = field(&read("/proc/cpuinfo"), "model name").unwrap_or_else(|| "unknown processor".into());
        let kib =
            field(&read("/proc/meminfo"), "MemTotal").and_then(|text| text.split(' ').next()?.parse().ok());
        let memory = kib.map_or(String::new(), |kib: f64| format!(", {:.0} GiB of memory", kib / 1048576.0));
        let system = read("/proc/sys/kernel/osrelease");
        let threads = if cores == 1 { "1 core".into() } else { format!("{cores} cores") };
        let load = read("/proc/loadavg").split(' ').next().and_then(|load| load.parse().ok());
        Machine {
            date: humantime::format_rfc3339_seconds(SystemTime::now())
                .to_string()
                .replace('T', " ")
                .replace('Z', " UTC"),
            version: env!("CARGO_PKG_VERSION"),
            command: std::env::args().map(quoted).collect::<Vec<_>>().join(" "),
            hardware: format!("{cpu}, {threads}{memory}, Linux {}", system.trim()),
            busy: load.filter(|load| *load > BUSY * cores as f64),
        }
    }

    /// Says that other programs were running, if so.
    pub(crate) fn warning(&self) -> Option<String> {
        let load = self.busy?;
        Some(format!(
            "The machine was busy when the first run began (load average {load}), so these figures may be too low."
        ))
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "date": self.date,
            "version": self.version,
            "command": self.command,
            "machine": self.hardware,
            "load_before": self.busy,
        })
    }
}

/// The value of a line such as `name : value`.
fn field(text: &str, name: &str) -> Option<String> {
    let (_, value) =
        text.lines().filter_map(|line| line.split_once(':')).find(|(key, _)| key.trim() == name)?;
    Some(value.trim().to_string())
}

/// An argument as one would type it in a shell.
fn quoted(argument: String) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./,:=+@%".contains(c);
    match !argument.is_empty() && argument.chars().all(is_plain) {
        true => argument,
        false => format!("'{}'", argument.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_can_be_typed_again() {
        let typed = ["bank", "--cross=0.5", "my dir", "it's", ""].map(|argument| quoted(argument.into()));
        assert_eq!(typed, ["bank", "--cross=0.5", "'my dir'", r"'it'\''s'", "''"]);
    }

    #[test]
    fn a_busy_machine_is_named() {
        let machine = Machine { busy: Some(3.5), ..Machine::now() };
        assert!(machine.warning().is_some_and(|text| text.contains("load average 3.5")));
        assert_eq!(Machine { busy: None, ..machine }.warning(), None);
        assert_eq!(field("a: b\nMemTotal:   12 kB\n", "MemTotal").as_deref(), Some("12 kB"));
    }
}
