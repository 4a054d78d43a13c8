//! `bank bench --report DIR`: a page with plots of many runs, and their results as JSON.
//!
//! The flags describe the first run, and each series varies one parameter of it. The page needs no
//! network and follows the reader's choice of a light or dark theme.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::base::config::Topology;
use crate::base::os::durable;
use crate::bench::drive::INTERVAL;
use crate::bench::figures::Figures;
use crate::bench::machine::Machine;
use crate::bench::plot::{Axis, AxisUnit, Plot, Scale, Series, short, svg};
use crate::bench::{BankUnderTest, BenchArgs, Deployment, Load, draw, measure};
use crate::cli::build;
use crate::support::metrics::Latencies;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;
use crate::trace::page::escaped;

/// The rates of the open-loop runs, as shares of the operations per second that the first run
/// achieved.
const LOADS: [f64; 6] = [0.1, 0.25, 0.5, 0.75, 0.9, 1.0];
const SKEWS: [f64; 6] = [0.0, 0.25, 0.5, 0.75, 0.9, 1.0];
const ACCOUNTS: [u64; 4] = [1_000, 10_000, 100_000, 1_000_000];
const CLUSTERS: [u16; 3] = [1, 2, 3];
/// The quantiles at which the percentile plot shows the latency.
const SHARES: [f64; 10] = [0.0, 0.25, 0.5, 0.75, 0.9, 0.95, 0.99, 0.995, 0.999, 0.9999];

/// A run that is still to be made: the name of its series, the value that the series varies, and
/// its arguments.
type PlannedRun = (&'static str, f64, BenchArgs);

/// A finished run, with the name of its series and the value that the series varies.
struct SeriesPoint {
    series: &'static str,
    value: f64,
    figures: Figures,
}

/// Makes all runs and writes the page. Returns the results of the first run.
///
/// # Errors
///
/// The directory cannot be written, a run fails, or the user interrupts the runs before the last
/// one. The results of the runs so far are lost then.
pub(crate) fn write(args: &BenchArgs, dir: &Path, stop: &AtomicBool) -> Result<Figures, CommandError> {
    let machine = Machine::now();
    let base = measure(args, BankUnderTest::start(args)?, stop)?;
    let runs = series(args, &base);
    let mut measured = Vec::new();
    for (n, &(series, value, ref args)) in runs.iter().enumerate() {
        if stop.load(Ordering::Relaxed) {
            return Err(CommandError::failure("interrupted"));
        }
        print::note(format_args!("run {} of {}: {series} {}", n + 2, runs.len() + 1, short(value)));
        measured.push(SeriesPoint {
            series,
            value,
            figures: measure(args, BankUnderTest::start(args)?, stop)?,
        });
    }
    let to_json =
        |m: &SeriesPoint| json!({"series": m.series, "value": m.value, "figures": m.figures.json()});
    let others: Value = measured.iter().map(to_json).collect();
    let all = json!({ "about": machine, "base": base.json(), "runs": others });
    let data = dir.join("report.json");
    let index = dir.join("index.html");
    durable::write(&data, format!("{all:#}\n")).or_failure(data.display())?;
    durable::write(&index, page(&machine, &base, &plots(args, &base, &measured)))
        .or_failure(index.display())?;
    print::note(format_args!("{} is written", index.display()));
    Ok(base)
}

fn series(args: &BenchArgs, base: &Figures) -> Vec<PlannedRun> {
    let plain = BenchArgs { floor: None, report: None, ..args.clone() };
    let mut runs = Vec::new();
    for share in LOADS {
        let load = Load { rate: Some((base.operations_rate() * share).max(1.0)), ..args.load };
        runs.push(("load", share, BenchArgs { load, ..plain.clone() }));
    }
    runs.extend(SKEWS.map(|skew| ("skew", skew, BenchArgs { skew, ..plain.clone() })));
    let accounts = ACCOUNTS.map(|n| ("accounts", n as f64, Topology { accounts: n, ..args.topology }));
    let clusters = CLUSTERS.map(|n| ("clusters", f64::from(n), Topology { clusters: n, ..args.topology }));
    for (series, value, topology) in accounts.into_iter().chain(clusters) {
        // The accounts and clusters of a running bank are fixed.
        let is_fixed = matches!(args.deployment, Deployment::Existing(_));
        if !is_fixed && topology.accounts >= draw::min_accounts(args.mix) * u64::from(topology.clusters) {
            runs.push((series, value, BenchArgs { topology, ..plain.clone() }));
        }
    }
    runs
}

fn plots(args: &BenchArgs, base: &Figures, measured: &[SeriesPoint]) -> Vec<Plot> {
    let line = |series: &str, name: &str, y: &dyn Fn(&Figures) -> f64| Series {
        name: name.into(),
        points: runs_of(series, measured).map(|run| (run.value, y(&run.figures))).collect(),
    };
    let aborted = line("skew", "aborted", &|figures| 100.0 * figures.aborted_share());
    let committed = line("skew", "committed", &Figures::throughput);
    let mut plots = vec![
        throughput_plot(base),
        percentiles_plot(base),
        load_plot(args, base, measured),
        Plot {
            id: "skew",
            title: "Aborts against skew",
            note: "At 0, all accounts are equally likely. At 1, one account is in every transfer. In between, the distribution is Zipf with the exponent \
                   skew / (1 - skew)."
                .into(),
            x: linear("skew"),
            y: linear("aborted, per cent"),
            series: vec![aborted],
        },
        Plot {
            id: "skew-throughput",
            title: "Throughput against skew",
            note: "The same runs.".into(),
            x: linear("skew"),
            y: linear("transfers/s"),
            series: vec![committed],
        },
    ];
    if !matches!(args.deployment, Deployment::Existing(_)) {
        let cost = |figures: &Figures| figures.cpu_ns_per_transfer().unwrap_or(0.0);
        let accounts = line("accounts", "all", &cost);
        plots.push(cost_plot("accounts", "Cost per transfer against accounts", Scale::Log, accounts));
        let clusters = line("clusters", "all", &cost);
        plots.push(cost_plot("clusters", "Cost per transfer against clusters", Scale::Linear, clusters));
    }
    plots
}

fn linear(label: &'static str) -> Axis {
    Axis { label, scale: Scale::Linear, unit: AxisUnit::One }
}

fn latency(label: &'static str) -> Axis {
    Axis { label, scale: Scale::Log, unit: AxisUnit::Microseconds }
}

fn runs_of<'a>(series: &str, measured: &'a [SeriesPoint]) -> impl Iterator<Item = &'a SeriesPoint> {
    measured.iter().filter(move |run| run.series == series)
}

fn throughput_plot(base: &Figures) -> Plot {
    let seconds = INTERVAL.as_secs_f64();
    // The last interval is incomplete.
    let course =
        &base.measured.commits_per_interval[..base.measured.commits_per_interval.len().saturating_sub(1)];
    let course = course.iter().enumerate().map(|(n, count)| (n as f64 * seconds, *count as f64 / seconds));
    Plot {
        id: "course",
        title: "Throughput over time",
        note: format!("Committed transfers of the first run, counted every {} ms.", INTERVAL.as_millis()),
        x: linear("seconds"),
        y: linear("transfers/s"),
        series: vec![Series { name: "committed".into(), points: course.collect() }],
    }
}

fn percentiles_plot(base: &Figures) -> Plot {
    let percentiles = |(name, latencies): (&str, &Latencies)| Series {
        name: name.into(),
        points: SHARES.map(|share| (1.0 / (1.0 - share), latencies.quantile(share) as f64)).to_vec(),
    };
    Plot {
        id: "percentiles",
        title: "Latency percentiles",
        note: "Latencies of the first run. At 100, one in a hundred took longer (p99).".into(),
        x: Axis { label: "one in N took longer", scale: Scale::Log, unit: AxisUnit::One },
        y: latency("latency"),
        series: base.measured.kinds().map(percentiles).collect(),
    }
}

fn load_plot(args: &BenchArgs, base: &Figures, measured: &[SeriesPoint]) -> Plot {
    let series = |name: &str, figure: fn(&Latencies) -> u64| {
        let point = |run: &SeriesPoint| {
            (base.operations_rate() * run.value, figure(&run.figures.measured.batch) as f64)
        };
        let points = runs_of("load", measured).map(point).collect();
        Series { name: name.into(), points }
    };
    Plot {
        id: "load",
        title: "Latency against load",
        note: format!(
            "Open loop: batches of {} become due at a fixed rate, and latency counts from that time.",
            args.load.batch
        ),
        x: linear("offered operations/s"),
        y: latency("latency of a batch"),
        series: vec![
            series("avg", Latencies::mean),
            series("p50", |batch| batch.quantile(0.5)),
            series("p99", |batch| batch.quantile(0.99)),
            series("p99.9", |batch| batch.quantile(0.999)),
        ],
    }
}

fn cost_plot(id: &'static str, title: &'static str, scale: Scale, series: Series) -> Plot {
    Plot {
        id,
        title,
        note: format!("CPU time of all servers and clients together, by the number of {id}."),
        x: Axis { label: id, scale, unit: AxisUnit::One },
        y: linear("ns per transfer"),
        series: vec![series],
    }
}

/// Returns the page's paragraph on the date, the machine and the command.
fn about(machine: &Machine) -> String {
    let Machine { date, version, command, hardware, .. } = machine;
    let slow = (!build::IS_FAST_BUILD).then(|| format!("Note: {}.", build::SLOW_BUILD));
    let warning: String = machine
        .warning()
        .into_iter()
        .chain(slow)
        .map(|text| format!("<p class=\"warning\">{text}</p>\n"))
        .collect();
    let [date, hardware, command] = [date, hardware, command].map(|text| escaped(text));
    format!("<p>{date} · bank {version} · {hardware}<br><code>{command}</code></p>\n{warning}")
}

fn page(machine: &Machine, base: &Figures, plots: &[Plot]) -> String {
    let headline = escaped(&base.headline());
    let table = escaped(&base.table());
    let mut body = format!("{}<p class=\"lead\">{headline}</p>\n<pre>{table}</pre>\n", about(machine));
    for plot in plots {
        let id = plot.id;
        let title = escaped(plot.title);
        let note = escaped(&plot.note);
        body += &format!("<section id=\"{id}\">\n<h2>{title}</h2>\n<p>{note}</p>\n");
        body += &format!("<figure>{}</figure>\n{}</section>\n", svg(plot), points_table(plot));
    }
    let mut settings = String::new();
    for (name, value) in base.settings.as_object().into_iter().flatten() {
        settings += &format!("<tr><th>{}</th><td>{}</td></tr>\n", escaped(name), escaped(&value.to_string()));
    }
    include_str!("report.html").replace("<!-- settings -->", &settings).replace("<!-- body -->", &body)
}

/// Renders the first 100 points of each line as a table, for readers who cannot see the plot or
/// want the numbers.
fn points_table(plot: &Plot) -> String {
    let mut rows = String::new();
    for series in &plot.series {
        for (x, y) in series.points.iter().take(100) {
            let name = escaped(&series.name);
            let x = plot.x.text(*x);
            let y = plot.y.text(*y);
            rows += &format!("<tr><td>{name}</td><td>{x}</td><td>{y}</td></tr>\n");
        }
    }
    let header =
        format!("<tr><th></th><th>{}</th><th>{}</th></tr>", escaped(plot.x.label), escaped(plot.y.label));
    format!("<details><summary>figures</summary><table>{header}\n{rows}</table></details>\n")
}
