//! `bank bench --report DIR`: a page with plots of many runs, and their results as JSON.
//!
//! The flags describe the first run, and each series varies one parameter of it. The page needs no
//! network and follows the reader's choice of a light or dark theme.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::lab::bench::drive::INTERVAL;
use crate::lab::bench::figures::Figures;
use crate::lab::bench::machine::Machine;
use crate::lab::bench::plot::{Axis, Plot, Scale, Series, Unit, short, svg};
use crate::lab::bench::{Bank, BenchArgs, Place, draw, measure};
use crate::metrics::Latencies;
use crate::print;
use crate::trace::page::escaped;

/// The loads of the open-loop runs, as shares of the maximum throughput.
const LOADS: [f64; 6] = [0.1, 0.25, 0.5, 0.75, 0.9, 1.0];
const SKEWS: [f64; 6] = [0.0, 0.25, 0.5, 0.75, 0.9, 1.0];
const ACCOUNTS: [u64; 4] = [1_000, 10_000, 100_000, 1_000_000];
const CLUSTERS: [u16; 3] = [1, 2, 3];
/// The shares of batches, or transfers, at which the percentile plot shows the latency.
const SHARES: [f64; 10] = [0.0, 0.25, 0.5, 0.75, 0.9, 0.95, 0.99, 0.995, 0.999, 0.9999];

/// A run, with its series and the value that the series varies.
struct Run {
    series: &'static str,
    value: f64,
    args: BenchArgs,
}

/// The results of a run.
struct Measured {
    series: &'static str,
    value: f64,
    figures: Figures,
}

/// Makes all runs and writes the page. Returns its path and the results of the first run.
///
/// # Errors
///
/// The directory cannot be written, or a run fails. Earlier results are lost then.
pub(crate) fn write(
    args: &BenchArgs,
    dir: &Path,
    stop: &Arc<AtomicBool>,
) -> Result<(PathBuf, Figures), String> {
    let machine = Machine::now();
    let base = measure(args, Bank::start(args)?, stop)?;
    let mut measured = Vec::new();
    let runs = series(args, &base);
    for (n, run) in runs.iter().enumerate() {
        if stop.load(Ordering::Relaxed) {
            return Err("interrupted".into());
        }
        print::note(format_args!("run {} of {}: {} {}", n + 2, runs.len() + 1, run.series, short(run.value)));
        let figures = measure(&run.args, Bank::start(&run.args)?, stop)?;
        measured.push(Measured { series: run.series, value: run.value, figures });
    }
    let page = page(&machine, &base, &plots(args, &base, &measured))?;
    let put = |name: &str, text: &str| {
        let path = dir.join(name);
        fs::write(&path, text).map(|()| path.clone()).map_err(|e| format!("{}: {e}", path.display()))
    };
    let to_json = |Measured { series, value, figures }: &Measured| json!({ "series": series, "value": value, "figures": figures.json() });
    let others: Vec<Value> = measured.iter().map(to_json).collect();
    let all = json!({ "about": machine.json(), "base": base.json(), "runs": others });
    put("report.json", &format!("{all:#}\n"))?;
    Ok((put("index.html", &page)?, base))
}

fn series(args: &BenchArgs, base: &Figures) -> Vec<Run> {
    let plain = BenchArgs { floor: None, report: None, ..args.clone() };
    let mut runs = Vec::new();
    for share in LOADS {
        let mut args = plain.clone();
        args.load.rate = Some((base.operations_rate() * share).max(1.0));
        runs.push(Run { series: "load", value: share, args });
    }
    for skew in SKEWS {
        runs.push(Run { series: "skew", value: skew, args: BenchArgs { skew, ..plain.clone() } });
    }
    // The accounts and clusters of a running bank are fixed.
    if !matches!(args.place, Place::Elsewhere(_)) {
        let enough =
            |accounts: u64, clusters: u16| accounts >= draw::least_accounts(args.mix) * u64::from(clusters);
        for accounts in ACCOUNTS.into_iter().filter(|accounts| enough(*accounts, args.topology.clusters)) {
            let mut args = plain.clone();
            args.topology.accounts = accounts;
            runs.push(Run { series: "accounts", value: accounts as f64, args });
        }
        for clusters in CLUSTERS.into_iter().filter(|clusters| enough(args.topology.accounts, *clusters)) {
            let mut args = plain.clone();
            args.topology.clusters = clusters;
            runs.push(Run { series: "clusters", value: f64::from(clusters), args });
        }
    }
    runs
}

fn plots(args: &BenchArgs, base: &Figures, measured: &[Measured]) -> Vec<Plot> {
    let line = |series: &str, name: &str, y: &dyn Fn(&Figures) -> f64| Series {
        name: name.into(),
        points: runs_of(series, measured).map(|run| (run.value, y(&run.figures))).collect(),
    };
    let aborted = line("skew", "aborted", &|figures| 100.0 * figures.aborted_share());
    let committed = line("skew", "committed", &Figures::throughput);
    let mut plots = vec![
        course_plot(base),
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
    if !matches!(args.place, Place::Elsewhere(_)) {
        let cost = |figures: &Figures| figures.processor_ns_per_transfer().unwrap_or(0.0);
        let accounts = line("accounts", "all", &cost);
        plots.push(cost_plot("accounts", "Cost per transfer against accounts", Scale::Log, accounts));
        let clusters = line("clusters", "all", &cost);
        plots.push(cost_plot("clusters", "Cost per transfer against clusters", Scale::Linear, clusters));
    }
    plots
}

fn linear(label: &'static str) -> Axis {
    Axis { label, scale: Scale::Linear, unit: Unit::One }
}

fn logarithmic(label: &'static str) -> Axis {
    Axis { label, scale: Scale::Log, unit: Unit::One }
}

fn latency(label: &'static str) -> Axis {
    Axis { label, scale: Scale::Log, unit: Unit::Microseconds }
}

fn runs_of<'a>(series: &str, measured: &'a [Measured]) -> impl Iterator<Item = &'a Measured> {
    measured.iter().filter(move |run| run.series == series)
}

fn course_plot(base: &Figures) -> Plot {
    let seconds = INTERVAL.as_secs_f64();
    // The last interval is incomplete.
    let course = &base.measured.course[..base.measured.course.len().saturating_sub(1)];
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
        x: logarithmic("one in so many took longer"),
        y: latency("latency"),
        series: base.measured.kinds().map(percentiles).collect(),
    }
}

fn load_plot(args: &BenchArgs, base: &Figures, measured: &[Measured]) -> Plot {
    let quantile = |name: &str, share: f64| {
        let point = |run: &Measured| {
            (base.operations_rate() * run.value, run.figures.measured.batch.quantile(share) as f64)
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
        series: vec![quantile("p50", 0.5), quantile("p99", 0.99), quantile("p99.9", 0.999)],
    }
}

fn cost_plot(id: &'static str, title: &'static str, scale: Scale, series: Series) -> Plot {
    Plot {
        id,
        title,
        note: format!("Processor time of all servers and clients together, by the number of {id}."),
        x: Axis { label: id, scale, unit: Unit::One },
        y: linear("ns per transfer"),
        series: vec![series],
    }
}

/// The circumstances of the runs.
fn about(machine: &Machine) -> String {
    let Machine { date, version, command, hardware, .. } = machine;
    let warning =
        machine.warning().map_or(String::new(), |text| format!("<p class=\"warning\">{text}</p>\n"));
    format!(
        "<p>{} · bank {version} · {}<br><code>{}</code></p>\n{warning}",
        escaped(date),
        escaped(hardware),
        escaped(command)
    )
}

fn page(machine: &Machine, base: &Figures, plots: &[Plot]) -> Result<String, String> {
    let (headline, table) = (escaped(&base.headline()), escaped(&base.table()));
    let mut body = format!("{}<p class=\"lead\">{headline}</p>\n<pre>{table}</pre>\n", about(machine));
    for plot in plots {
        let _ = writeln!(
            body,
            "<section id=\"{}\">\n<h2>{}</h2>\n<p>{}</p>\n<figure>{}</figure>\n{}</section>",
            plot.id,
            escaped(plot.title),
            escaped(&plot.note),
            svg(plot)?,
            figures_of(plot)
        );
    }
    let mut settings = String::new();
    for (name, value) in base.settings.as_object().into_iter().flatten() {
        let _ =
            writeln!(settings, "<tr><th>{}</th><td>{}</td></tr>", escaped(name), escaped(&value.to_string()));
    }
    let page = include_str!("report.html");
    Ok(page.replace("<!-- settings -->", &settings).replace("<!-- body -->", &body))
}

/// The points of a plot as a table, for readers who cannot see the plot or want the numbers.
fn figures_of(plot: &Plot) -> String {
    let mut rows = String::new();
    for series in &plot.series {
        for (x, y) in series.points.iter().take(100) {
            let _ = writeln!(
                rows,
                "<tr><td>{}</td><td>{}</td><td>{}</td></tr>",
                escaped(&series.name),
                plot.x.text(*x),
                plot.y.text(*y)
            );
        }
    }
    format!(
        "<details><summary>figures</summary><table><tr><th></th><th>{}</th><th>{}</th></tr>\n{rows}</table></details>\n",
        escaped(plot.x.label),
        escaped(plot.y.label)
    )
}
