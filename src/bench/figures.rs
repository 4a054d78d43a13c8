//! The summary of a run: a table for people, and a JSON object for programs.

use serde_json::{Value, json};

use crate::base::vec_map::VecMap;
use crate::bench::drive::{INTERVAL, Measured};
use crate::bench::floor::Floor;
use crate::support::metrics::{Latencies, per_second};
use crate::terminal::print::layout::{Grid, joined, plain};

/// The resources used by a server, or by all clients together, during the whole run including the
/// warm-up.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct ResourceUse {
    pub cpu_ns: Option<u64>,
    /// The number of syncs of the disk.
    pub syncs: u64,
    pub wal_bytes: u64,
    /// The bytes sent on all connections.
    pub net_bytes: u64,
    /// The resident bytes at the end and at their peak, for servers in separate processes.
    pub memory: Option<(u64, u64)>,
}

pub(crate) struct Figures {
    pub settings: Value,
    /// The bank and the load of the run, in sentences.
    pub description: String,
    /// The result of the final check, as a sentence.
    pub checked: String,
    pub measured: Measured,
    /// The costs by the name of the server, or by [`CLIENTS`].
    pub costs: VecMap<String, ResourceUse>,
    pub floor: Option<Floor>,
}

const MILLION: u64 = 1_000_000;

/// The percentiles in the output, with their names.
const QUANTILES: [(&str, f64); 5] =
    [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p999", 0.999), ("max", 1.0)];

fn percentiles(latencies: &Latencies) -> Value {
    let quantiles = QUANTILES.map(|(name, share)| (name, latencies.quantile(share)));
    [("count", latencies.summary().count), ("mean", latencies.mean())].into_iter().chain(quantiles).collect()
}

/// Rounds to three significant digits.
fn rounded(value: f64) -> f64 {
    if value == 0.0 || !value.is_finite() {
        return 0.0;
    }
    let scale = 10_f64.powi(3 - value.abs().log10().ceil() as i32);
    (value * scale).round() / scale
}

impl Figures {
    /// Committed transfers per second.
    pub(crate) fn throughput(&self) -> f64 {
        per_second(self.measured.committed, self.measured.span)
    }

    /// Answered operations per second, including reads and aborted transfers.
    pub(crate) fn operations_rate(&self) -> f64 {
        per_second(self.measured.answered(), self.measured.span)
    }

    /// The share of aborted transfers among the committed and the aborted ones, from 0 to 1.
    pub(crate) fn aborted_share(&self) -> f64 {
        let aborted: u64 = self.measured.aborted.values().sum();
        aborted as f64 / (self.measured.committed + aborted).max(1) as f64
    }

    pub(crate) fn cpu_ns_per_transfer(&self) -> Option<f64> {
        let all: Option<u64> = self.costs.values().map(|cost| cost.cpu_ns).sum();
        all.map(|ns| self.per_transfer(ns))
    }

    /// Returns the server that used the most CPU time, and its nanoseconds per transfer. With a
    /// machine for each server, this one would limit the rate.
    fn busiest_server(&self) -> Option<(&str, f64)> {
        let servers = self.costs.iter().filter(|(name, _)| *name != CLIENTS);
        let (ns, name) = servers.filter_map(|(name, cost)| Some((cost.cpu_ns?, name))).max()?;
        (ns > 0 && self.measured.transfers_in_all > 0).then(|| (name.as_str(), self.per_transfer(ns)))
    }

    /// The throughput as a sentence.
    pub(crate) fn headline(&self) -> String {
        let reads = match self.measured.reads {
            0 => String::new(),
            _ => format!(", {} reads/s", grouped(self.reads_rate() as u64)),
        };
        let rate = grouped(self.throughput().round() as u64);
        let seconds = self.measured.span.as_secs_f64();
        format!("{rate} transfers/s committed{reads}, in {seconds:.1} s")
    }

    fn reads_rate(&self) -> f64 {
        per_second(self.measured.reads, self.measured.span)
    }

    fn transfer_latencies(&self) -> Latencies {
        let mut all = self.measured.within.clone();
        all.merge(&self.measured.across);
        all
    }

    fn per_transfer(&self, total: u64) -> f64 {
        total as f64 / self.measured.transfers_in_all.max(1) as f64
    }

    fn total(&self, of: impl Fn(&ResourceUse) -> u64) -> u64 {
        self.costs.values().map(of).sum()
    }

    pub(crate) fn json(&self) -> Value {
        let measured = &self.measured;
        let aborted: Value = measured.aborted.iter().map(|(why, count)| (why.name(), *count)).collect();
        let by_name = |of: &dyn Fn(&ResourceUse) -> Option<Value>| -> Value {
            self.costs.iter().filter_map(|(name, cost)| Some((name.clone(), of(cost)?))).collect()
        };
        let mut object = json!({
            "throughput_tps": self.throughput().round(),
            "committed": measured.committed,
            "aborted": aborted,
            "unknown": measured.unknown,
            "reads": measured.reads,
            "reads_per_second": self.reads_rate().round(),
            "reads_refused": measured.refused_reads,
            "seconds": measured.span.as_secs_f64(),
            "latency_us": {
                "transfer": percentiles(&self.transfer_latencies()),
                "intra": percentiles(&measured.within),
                "cross": percentiles(&measured.across),
                "read": percentiles(&measured.read),
                "batch": percentiles(&measured.batch),
            },
            "cpu_ns_per_transfer": self.cpu_ns_per_transfer().map(rounded),
            "cpu_ns_per_transfer_by": by_name(&|cost| Some(json!(rounded(self.per_transfer(cost.cpu_ns?))))),
            "syncs": self.total(|cost| cost.syncs),
            "wal_bytes_per_transfer": rounded(self.per_transfer(self.total(|cost| cost.wal_bytes))),
            "net_bytes_per_transfer": rounded(self.per_transfer(self.total(|cost| cost.net_bytes))),
            "rss_bytes": by_name(&|cost| Some(json!(cost.memory?.0))),
            "rss_bytes_most": by_name(&|cost| Some(json!(cost.memory?.1))),
            "course": { "interval_ms": INTERVAL.as_millis() as u64, "committed": measured.commits_per_interval },
            "settings": self.settings,
        });
        if let Some((name, ns)) = self.busiest_server() {
            object["busiest_server"] = json!({ "name": name, "cpu_ns_per_transfer": rounded(ns), "projected_tps": rounded(1e9 / ns).round() });
        }
        if let Some([first, last]) = measured.first_and_last_rate(MILLION) {
            object["first_million_tps"] = json!(first.round());
            object["last_million_tps"] = json!(last.round());
        }
        if let Some(floor) = &self.floor {
            object["floor"] = json!({
                "throughput_tps": floor.rate().round(),
                "latency_us": percentiles(&floor.latency),
                "share": rounded(self.throughput() / floor.rate()),
                "p50_times": rounded(self.times_the_floor(0.5)),
            });
        }
        object
    }

    /// Returns the ratio of a batch's latency to that of the [floor](super::floor), at the quantile
    /// `share`.
    fn times_the_floor(&self, share: f64) -> f64 {
        let floor = self.floor.as_ref().map_or(0, |floor| floor.latency.quantile(share));
        self.measured.batch.quantile(share) as f64 / floor.max(1) as f64
    }

    /// Renders the latencies. The table has no borders, because it would be too wide with them.
    fn latency_table(&self) -> String {
        let header = ["µs", "count", "avg", "p50", "p90", "p99", "p99.9", "max"];
        let mut table = Grid::new(header).right(1..header.len()).bare();
        let floor = self.floor.as_ref().map(|floor| ("batch on the floor", &floor.latency));
        for (name, latencies) in self.measured.kinds().chain(floor) {
            let cells = [name.to_string(), grouped(latencies.summary().count), grouped(latencies.mean())];
            let quantiles = QUANTILES.map(|(_, share)| grouped(latencies.quantile(share)));
            table.add(cells.into_iter().chain(quantiles));
        }
        table.to_string()
    }

    /// Renders the figures that follow the headline: aborts, latencies, resources and the floor.
    pub(crate) fn table(&self) -> String {
        let measured = &self.measured;
        let mut lines = Vec::new();
        if let Some(rates @ [first, last]) = measured.first_and_last_rate(MILLION) {
            let ratio = last / first;
            let [first, last] = rates.map(|rate| grouped(rate.round() as u64));
            lines.push(format!("the first million: {first}/s; the last: {last}/s, or {ratio:.2} times that"));
        }
        let aborted = joined(measured.aborted.iter().map(|(why, n)| format!("{} {why}", grouped(*n))));
        if !aborted.is_empty() {
            lines.push(format!("aborted: {aborted}"));
        }
        if measured.unknown + measured.refused_reads > 0 {
            lines.push(format!("unknown: {}; reads refused: {}", measured.unknown, measured.refused_reads));
        }
        lines.push(self.latency_table());

        // The column for memory appears only if the servers are separate processes.
        let columns = 5 + usize::from(self.costs.values().any(|cost| cost.memory.is_some()));
        let row = |(name, cost): (&String, &ResourceUse)| {
            let number = |total: u64| format!("{:.1}", self.per_transfer(total));
            let server = |text: String| if name == CLIENTS { "—".to_string() } else { text };
            let mut row = vec![
                name.clone(),
                cost.cpu_ns.map_or("—".into(), |ns| format!("{:.0}", self.per_transfer(ns))),
                server(number(cost.wal_bytes)),
                server(number(cost.net_bytes)),
                server(grouped(cost.syncs)),
                cost.memory.map_or("—".into(), |(now, _)| format!("{:.0}", now as f64 / 1e6)),
            ];
            row.truncate(columns);
            row
        };
        let header = ["per transfer", "CPU ns", "log bytes", "sent bytes", "all syncs", "RAM, MB"];
        lines.push(plain(&header[..columns], self.costs.iter().map(row).collect(), 1..columns));
        if let Some((name, ns)) = self.busiest_server() {
            let rate = grouped(rounded(1e9 / ns).round() as u64);
            lines.push(format!(
                "busiest server: {name}; a core of its own would allow about {rate} transfers/s"
            ));
        }
        if let Some(floor) = &self.floor {
            lines.push(format!(
                "floor: {} transfers/s; this is {:.1} % of it, and a batch takes {:.2} times as long (p50)",
                grouped(floor.rate().round() as u64),
                100.0 * self.throughput() / floor.rate(),
                self.times_the_floor(0.5)
            ));
        }
        lines.join("\n")
    }
}

/// The name of the clients in the costs.
pub(crate) const CLIENTS: &str = "clients";

/// Groups digits by threes.
pub(super) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let groups = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
    groups.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_and_the_last_commits_have_rates_of_their_own() {
        let commits_per_interval = vec![200, 0, 50, 25];
        let span = INTERVAL * 7 / 2;
        let measured = Measured { committed: 275, commits_per_interval, span, ..Measured::default() };
        let rates = |count| measured.first_and_last_rate(count).map(|rates| rates.map(f64::round));
        assert_eq!([rates(50), rates(138)], [Some([2000.0, 500.0]), None]);
    }

    #[test]
    fn numbers_are_rounded_to_what_was_measured() {
        assert_eq!([0.0, 1234.6, 0.012345, 99.96].map(rounded), [0.0, 1230.0, 0.0123, 100.0]);
        assert_eq!([0, 999, 1000, 1_234_567].map(grouped), ["0", "999", "1,000", "1,234,567"]);
    }
}
