//! Records the metrics of real servers, and writes down which alerts must fire on them. Each scrape
//! stands for one minute, so no test waits for the `for` of a rule.
//!
//! Each expectation becomes a file in `target/tmp/alerts`, named after its line in the test.
//! `make test-interop` lets promtool evaluate the shipped rules on these files.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::Location;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::Watched;
use crate::support::{data, eventually, put};

/// The value of each series in one minute.
type Samples = BTreeMap<String, f64>;

#[derive(Clone, Default)]
pub struct Recording(Vec<Samples>);

impl Recording {
    /// A Prometheus that starts now, and sees the same for a quarter of an hour.
    pub fn of(bank: &Watched) -> Recording {
        Recording::default().scrape(bank).goes_on()
    }

    /// Adds one minute.
    pub fn scrape(mut self, bank: &Watched) -> Recording {
        let mut samples = Samples::new();
        for server in 1..=bank.all.running.len() {
            let target = format!("job=\"bank\",instance=\"host-{server}\"");
            let page = bank.page(server, "/metrics");
            let date = SystemTime::now().duration_since(UNIX_EPOCH).expect("a date").as_secs_f64();
            samples.insert(format!("up{{{target}}}"), f64::from(page.is_some()));
            let lines = page.iter().flat_map(|(_, body)| body.lines());
            for line in lines.filter(|line| line.starts_with("shardpaxosbank_")) {
                let (series, value) = line.rsplit_once(' ').expect("a series and its value");
                // The time of promtool begins in 1970. A bank that is not followed has no such
                // time.
                let is_unset = series.contains("_followed_") && value == "0";
                let shift = if series.contains("_timestamp_") && !is_unset { date } else { 0.0 };
                let value = value.parse::<f64>().expect("a number") - shift;
                samples.insert(series.replacen('{', &format!("{{{target},"), 1), value);
            }
        }
        self.0.push(samples);
        self
    }

    /// Adds the first minute that fits. The condition judges the scrape itself, because a state
    /// that was seen just before may have passed.
    pub fn scrape_when(self, bank: &Watched, what: &str, fits: impl Fn(&Recording) -> bool) -> Recording {
        eventually(what, || Some(self.clone().scrape(bank)).filter(&fits))
    }

    /// The sum of a server's series whose text contains `part`, in the last minute.
    pub fn metric(&self, server: usize, part: &str) -> f64 {
        let instance = format!("instance=\"host-{server}\"");
        let samples = self.0[self.0.len() - 1].iter();
        let chosen = samples.filter(|(series, _)| series.contains(&instance) && series.contains(part));
        chosen.map(|(_, value)| value).sum()
    }

    /// Adds a quarter of an hour in which requests and syncs go on as in the last minute.
    pub fn goes_on(mut self) -> Recording {
        let last = self.0[self.0.len() - 1].clone();
        let before = self.0[self.0.len().saturating_sub(2)].clone();
        for minutes in 1..=15 {
            let continued = |(series, value): (&String, &f64)| {
                let is_counter = series.contains("_total{") || series.contains("_bucket{");
                let earlier = before.get(series).filter(|_| is_counter && !series.contains("elections"));
                (series.clone(), value + f64::from(minutes) * (value - earlier.unwrap_or(value)))
            };
            self.0.push(last.iter().map(continued).collect());
        }
        self
    }

    /// Sets the series whose text contains `part`, for states that a test cannot cause.
    pub fn with(mut self, part: &str, value: f64) -> Recording {
        let mut found = self.0.iter_mut().flatten().filter(|(series, _)| series.contains(part)).peekable();
        assert!(found.peek().is_some(), "no series contains {part}");
        for (_, old) in found {
            *old = value;
        }
        self
    }

    /// Keeps only the series whose text contains `part`, so that long recordings stay quick.
    pub fn only(mut self, part: &str) -> Recording {
        for samples in &mut self.0 {
            samples.retain(|series, _| series.contains(part));
        }
        self
    }

    /// Removes the series whose text contains `part`, as if the servers did not know it.
    pub fn without(mut self, part: &str) -> Recording {
        for samples in &mut self.0 {
            samples.retain(|series, _| !series.contains(part));
        }
        self
    }

    /// Lets the series whose text contains `part` fall by one in each minute.
    pub fn falling(mut self, part: &str) -> Recording {
        for (minute, samples) in (0..).zip(&mut self.0) {
            let chosen = samples.iter_mut().filter(|(series, _)| series.contains(part));
            for (_, value) in chosen {
                *value -= f64::from(minute);
            }
        }
        self
    }

    /// Replaces a part of the names and labels of all series.
    pub fn renamed(self, from: &str, to: &str) -> Recording {
        let rename = |samples: Samples| samples.into_iter().map(|(s, v)| (s.replace(from, to), v)).collect();
        Recording(self.0.into_iter().map(rename).collect())
    }

    /// Expects that an alert fires in the last minute. `labels` select it further, as in PromQL.
    #[track_caller]
    pub fn fires(&self, alert: &str, labels: &str) -> &Recording {
        let query = format!("group(ALERTS{{alertstate=\"firing\",alertname=\"{alert}\",{labels}}})");
        self.expect(&query, json!([{"labels": "{}", "value": 1}]))
    }

    /// Expects that no alert with these labels fires in the last minute.
    #[track_caller]
    pub fn spares(&self, labels: &str) -> &Recording {
        self.expect(&format!("ALERTS{{alertstate=\"firing\",{labels}}}"), json!([]))
    }

    #[track_caller]
    fn expect(&self, query: &str, samples: Value) -> &Recording {
        let series = |name: &String| {
            // A recording has the error of a clock, which goes on with the time of promtool.
            let pace = if name.contains("_clock_timestamp_") { 60.0 } else { 0.0 };
            let value = |(minute, samples): (u32, &Samples)| {
                samples
                    .get(name)
                    .map_or("stale".into(), |value| (value + pace * f64::from(minute)).to_string())
            };
            json!({"series": name, "values": (0..).zip(&self.0).map(value).collect::<Vec<_>>().join(" ")})
        };
        let names: BTreeSet<&String> = self.0.iter().flat_map(Samples::keys).collect();
        let check =
            json!({"expr": query, "eval_time": format!("{}m", self.0.len() - 1), "exp_samples": samples});
        let input: Vec<Value> = names.into_iter().map(series).collect();
        let test = json!({"interval": "1m", "input_series": input, "promql_expr_test": [check]});
        let file =
            json!({"rule_files": [data("deploy/alerts.yaml")], "evaluation_interval": "1m", "tests": [test]});
        static WRITTEN: AtomicUsize = AtomicUsize::new(0);
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("alerts");
        std::fs::create_dir_all(&dir).expect("a directory");
        let place = Location::caller().to_string().replace(['/', ':'], "-");
        put(&dir, &format!("{place}-{}.yaml", WRITTEN.fetch_add(1, Ordering::Relaxed)), &file.to_string());
        self
    }
}
