//! `bank bench` measures what it claims to measure, and leaves nothing behind. No test depends on
//! speed.

use serde_json::Value;

use crate::support::programs::tool;
use crate::support::{Ran, run, temp};

fn bench(arguments: &[&str]) -> Ran {
    // The number of transfers ensures a measurement on slow machines as well.
    run(&[&["bench", "--transfers", "2000", "--warm-up", "0.2"], arguments].concat())
}

fn object(ran: Ran) -> Value {
    serde_json::from_str(&ran.with_code(0).out).expect("one JSON object")
}

fn number(object: &Value, path: &str) -> f64 {
    object.pointer(path).and_then(Value::as_f64).unwrap_or_else(|| panic!("no {path} in {object}"))
}

#[test]
fn a_run_is_summed_up() {
    let dir = temp();
    let place = dir.path().display().to_string();
    let shape =
        ["--clusters", "2", "--accounts", "1000", "--batch", "40", "--clients", "3", "--in-flight", "2"];
    let drawn = ["--cross", "0.3", "--reads", "0.2", "--skew", "0.4", "--seed", "5"];
    let how = ["--data-dir", &place, "--json"];
    let said = object(bench(&[&shape[..], &drawn, &how].concat()));
    assert_eq!(std::fs::read_dir(dir.path()).expect("a directory").count(), 0, "what was made is removed");
    for path in ["/throughput_tps", "/committed", "/reads", "/syncs"] {
        assert!(number(&said, path) > 0.0, "{path} in {said}");
    }
    assert_eq!(said["cpu_ns_per_transfer"].as_f64().is_some_and(|ns| ns > 0.0), cfg!(linux_calls), "{said}");
    let count = |of: &str| number(&said, &format!("/latency_us/{of}/count"));
    let aborted = said["aborted"].as_object().expect("reasons").values().filter_map(Value::as_f64);
    let answered = number(&said, "/committed") + aborted.sum::<f64>() + number(&said, "/unknown");
    assert_eq!(count("transfer"), answered, "{said}");
    assert_eq!(count("transfer"), count("intra") + count("cross"));
    assert!((0.2..0.4).contains(&(count("cross") / count("transfer"))), "{said}");
    assert!((0.15..0.25).contains(&(count("read") / (count("transfer") + count("read")))), "{said}");
    for of in ["transfer", "intra", "cross", "read", "batch"] {
        let at = |share: &str| number(&said, &format!("/latency_us/{of}/{share}"));
        assert!(at("p50") > 0.0 && at("p50") <= at("p99") && at("p99") <= at("max"), "{of} in {said}");
        assert!(at("mean") > 0.0 && at("mean") <= at("max"), "{of} in {said}");
    }
    // Each transfer takes at least three bytes in the logs of three servers, and was sent to two of
    // them.
    assert!(number(&said, "/wal_bytes_per_transfer") > 9.0 && number(&said, "/net_bytes_per_transfer") > 6.0);
    assert_eq!(number(&said, "/settings/clients"), 3.0);
    let course = said.pointer("/course/committed").and_then(Value::as_array).expect("a course");
    assert_eq!(course.iter().filter_map(Value::as_f64).sum::<f64>(), number(&said, "/committed"));
}

#[test]
fn the_text_says_what_ran_and_what_was_checked() {
    let flags =
        ["--clusters", "2", "--accounts", "1000", "--batch", "40", "--clients", "3", "--cross", "0.25"];
    let text = bench(&flags).with_code(0).out.replace('\n', " ");
    for said in [
        "2 clusters of 3 servers",
        "3 clients each send transfers in batches of 40",
        "25 % of the transfers go across shards",
        "transfers/s committed",
        "on every server, all 1,000 balances match",
    ] {
        assert!(text.contains(said), "{said}: {text}");
    }
}

fn measure_named(flags: &[&str]) {
    let shape = ["--named", "--clusters", "2", "--accounts", "300", "--batch", "50", "--cross", "0.3"];
    let said = object(bench(&[&shape[..], flags, &["--balance", "20", "--json"]].concat()));
    for path in ["/throughput_tps", "/latency_us/cross/count"] {
        assert!(number(&said, path) > 0.0, "{path} in {said}");
    }
    let aborted = said["aborted"].as_object().expect("reasons").values().filter_map(Value::as_f64);
    let answered = number(&said, "/committed") + aborted.sum::<f64>();
    assert!(answered >= 2000.0 && answered == number(&said, "/latency_us/transfer/count"), "{said}");
    if !cfg!(linux_calls) {
        return assert!(said["busiest_server"].is_null(), "{said}");
    }
    let cost = |server: &str| number(&said, &format!("/cpu_ns_per_transfer_by/{server}"));
    assert!(cost("clients") > 0.0, "{said}");
    let busiest = cost(said["busiest_server"]["name"].as_str().expect("a server"));
    assert!((1..=6).all(|n| cost(&format!("S{n}")) <= busiest), "{said}");
    assert!((0.98e9..1.02e9).contains(&(busiest * number(&said, "/busiest_server/projected_tps"))), "{said}");
    assert_eq!(said["settings"]["named"], true);
    assert_eq!(said["settings"]["resp"], flags == ["--resp"]);
    assert_eq!(said["settings"]["http"], flags == ["--http"]);
}

#[test]
fn named_accounts_are_measured_and_their_books_checked() {
    measure_named(&[]);
}

#[cfg_attr(feature = "full", test)]
fn named_accounts_are_measured_through_resp() {
    measure_named(&["--resp"]);
}

#[cfg_attr(feature = "full", test)]
fn named_accounts_are_measured_through_http() {
    measure_named(&["--http"]);
}

/// A batch contains more reads than the requested number of operations, and they are answered
/// first. The run must continue until transfers are measured, too.
#[test]
fn a_short_run_measures_whole_batches() {
    let load = ["--mix", "smallbank", "--batch", "1000", "--transfers", "50", "--warm-up", "0"];
    let said = object(run(&[&["bench", "--json"], &load[..]].concat()));
    assert!(number(&said, "/committed") > 0.0 && number(&said, "/throughput_tps") > 0.0, "{said}");
}

#[cfg_attr(feature = "full", test)]
fn a_fixed_rate_is_kept_and_processes_are_measured() {
    let shape = ["--processes", "--batch", "10", "--rate", "1000", "--mix", "smallbank", "--json"];
    // A busy machine would answer the batches of a warm-up during the measurement.
    let said = object(run(&[&["bench", "--transfers", "2000", "--warm-up", "0"], &shape[..]].concat()));
    let asked = number(&said, "/latency_us/transfer/count") + number(&said, "/latency_us/read/count");
    assert!(asked <= 1000.0 * number(&said, "/seconds") + 11.0, "{said}");
    for server in ["S1", "S2", "S3"] {
        assert!(number(&said, &format!("/rss_bytes/{server}")) > 1e6, "{said}");
        assert!(number(&said, &format!("/cpu_ns_per_transfer_by/{server}")) > 0.0, "{said}");
    }
    let floor =
        ["bench", "--seconds", "1", "--warm-up", "0.2", "--batch", "1", "--in-flight", "50", "--floor"];
    let ran = run(&floor).with_code(0);
    assert!(ran.out.contains("% of it"), "{}", ran.out);
    assert!(ran.out.contains("transfers/s committed") && ran.out.contains("CPU ns"), "{}", ran.out);
}

#[test]
fn what_cannot_be_measured_is_refused_by_name() {
    for (arguments, part) in [
        (&["--cross", "1.5"][..], "--cross"),
        (&["--batch", "0"], "--batch"),
        (&["--servers", "2"], "--servers 2"),
        (&["--accounts", "1"], "needs at least 2 accounts"),
        (&["--rate", "0"], "--rate"),
        (&["--named", "--reads", "0.5"], "--reads"),
        (&["--named", "--clients", "300"], "--clients times --in-flight"),
        (&["--config", "/nowhere/cluster.toml"], "/nowhere/cluster.toml"),
        (&["--config", "x.toml", "--accounts", "5"], "--accounts"),
        (&["--data-dir", "/nowhere"], "/nowhere"),
    ] {
        let ran = run(&[&["bench"], arguments].concat()).with_code(2);
        assert!(ran.err.contains(part), "{arguments:?}: {}", ran.err);
    }
}

/// A browser shows the page with a script that reports the size of each plot.
#[cfg_attr(feature = "full", test)]
fn interop_a_report_shows_every_plot_in_a_browser() {
    let dir = temp();
    let place = dir.path().join("report");
    let shown = place.display().to_string();
    let quick = ["--transfers", "300", "--warm-up", "0.1", "--batch", "20", "--accounts", "100"];
    let shape = ["--clusters", "2", "--cross", "0.5"];
    let ran = run(&[&["bench", "--report", &shown], &shape[..], &quick].concat());
    assert!(ran.with_code(0).out.contains("transfers/s committed"));
    let page = std::fs::read_to_string(place.join("index.html")).expect("the page");
    let plots = ["course", "percentiles", "load", "skew", "skew-throughput", "accounts", "clusters"];
    let figures = std::fs::read_to_string(place.join("report.json")).expect("the figures");
    let figures: Value = serde_json::from_str(&figures).expect("JSON");
    assert!(
        figures["about"]["command"].as_str().is_some_and(|typed| typed.contains("--report")),
        "{figures}"
    );
    assert!(
        page.contains("offered operations/s") && page.contains("--transfers 300"),
        "the command stands above"
    );
    let runs = figures["runs"].as_array().expect("runs");
    assert!(runs.len() >= 18 && runs.iter().all(|run| number(run, "/figures/throughput_tps") > 0.0));
    assert!(
        !["src=", "href=", "@import", "url("].iter().any(|part| page.contains(part)),
        "nothing is fetched"
    );

    let measures = "<script>for (const plot of document.querySelectorAll('section')) {\
                    const svg = plot.querySelector('svg'); if (!svg) continue;\
                    const box = svg.getBoundingClientRect(), lines = svg.querySelectorAll('polyline').length;\
                    plot.dataset.seen = `${plot.id} ${Math.round(box.width)}x${Math.round(box.height)} ${lines > 0}`;\
                    }</script></body>";
    let measured = place.join("measured.html");
    std::fs::write(&measured, page.replace("</body>", measures)).expect("a page");
    let url = format!("file://{}", measured.display());
    let profile = format!("--user-data-dir={}", dir.path().join("browser").display());
    let flags = [
        "--headless",
        "--no-sandbox",
        "--disable-gpu",
        "--window-size=1000,800",
        &profile,
        "--dump-dom",
        &url,
    ];
    let seen = tool("chromium", &flags);
    for plot in plots {
        let said = seen.split(&format!("data-seen=\"{plot} ")).nth(1).unwrap_or_else(|| panic!("no {plot}"));
        let (size, rest) = said.split_once(' ').expect("a size");
        let (width, height) = size.split_once('x').expect("a size");
        let [width, height] = [width, height].map(|side| side.parse::<u32>().expect("a number"));
        assert!(width > 600 && height > 200 && rest.starts_with("true"), "{plot}: {said:.40}");
    }
}

#[test]
fn only_a_build_that_is_not_the_fast_one_says_so() {
    let ran =
        run(&["bench", "--servers", "1", "--batch", "10", "--transfers", "100", "--warm-up", "0", "--json"])
            .with_code(0);
    let is_release = env!("CARGO_BIN_EXE_bank").ends_with("/release/bank");
    assert_eq!(ran.err.contains("not fully optimised"), !is_release, "{ran:?}");
    assert!(ran.out.replace(' ', "").contains(&format!("\"optimised\":{is_release}")), "{ran:?}");
}

#[cfg_attr(feature = "full", test)]
fn processes_report_more_balances_than_fit_into_a_frame() {
    run(&["bench", "--processes", "--accounts", "40000", "--transfers", "100", "--warm-up", "0"])
        .with_code(0);
}

#[test]
fn every_read_of_an_application_is_measured() {
    let flags =
        "bench --named --users 30 --clients 4 --seconds 0.1 --warm-up 0 --clusters 2 --servers 1 --queries";
    let flags = Vec::from_iter(flags.split(' '));
    let said = object(run(&[&flags[..], &["--http", "--json"]].concat()));
    let loads = said["loads"].as_array().expect("a list");
    assert!(
        loads.len() == 7 && loads.iter().all(|load| number(load, "/requests_per_second") > 0.0),
        "{said}"
    );

    let text = run(&[&flags[..], &["holds,mix"]].concat()).with_code(0).out;
    assert!(text.contains("holds") && text.contains("mix") && !text.contains("statement"), "{text}");
}
