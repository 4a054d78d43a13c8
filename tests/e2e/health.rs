//! Outages of real servers, and what `bank status`, `/readyz`, `bank up` and the alerts make of
//! them. This file has those of servers and connections.

mod backups;
pub mod clocks;
mod cold;
mod journal;
mod lost_files;
#[cfg(linux_calls)]
mod other_clusters;
mod pages;
mod prometheus;
mod requests;
mod secrets;
mod settings;
#[cfg(linux_calls)]
mod sick;
mod steering;
mod storage;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use serde_json::Value;
use shardpaxosbank::client::config_file;
use shardpaxosbank::internal::admin::command::AdminCommand;
use shardpaxosbank::internal::admin::connection as admin;
use shardpaxosbank::internal::admin::findings::{FindingKind, Severity};
use shardpaxosbank::internal::codec::{self, Opener, kind};
use shardpaxosbank::internal::net::connections::Context;
use shardpaxosbank::internal::net::encode;
use shardpaxosbank::types::NodeId;

use crate::support::ports::free_ports;
use crate::support::processes::{Guest, Processes, config_text};
use crate::support::{LIMIT, Running, bank, data, eventually, put, run};
use prometheus::Recording;

/// A bank whose servers have separate addresses for peers, clients and pages.
pub struct Watched {
    all: Processes,
    /// The three ports of each server.
    ports: Vec<[u16; 3]>,
}

const PEER: usize = 0;
const CLIENT: usize = 1;
const PAGES: usize = 2;

impl Watched {
    /// Prepares the servers. `settings` are lines of the configuration.
    fn new(clusters: u16, settings: &str) -> Watched {
        let ports: Vec<[u16; 3]> = (0..clusters).flat_map(|_| free_ports(9).as_chunks().0.to_vec()).collect();
        let all = Processes::builder().clusters(clusters).settings(settings).separate_ports(&ports).prepare();
        Watched { all, ports }
    }

    fn start(clusters: u16, settings: &str) -> Watched {
        Watched::new(clusters, settings).started()
    }

    fn started(mut self) -> Watched {
        for server in 1..=self.ports.len() {
            self.all.launch(server);
        }
        for server in 1..=self.ports.len() {
            self.all.listens(server);
        }
        self.all.found();
        self.is_well();
        self
    }

    /// Restarts a server with a configuration in which each first port is replaced by the second.
    fn restart_with(&mut self, server: usize, replaced: &[(u16, u16)]) {
        let text = replace_ports(&self.all.path, replaced);
        let own = put(self.all.dir.path(), &format!("S{server}.toml"), &text);
        let path = std::mem::replace(&mut self.all.path, own);
        self.all.kill(server);
        self.all.launch(server);
        self.all.listens(server);
        self.all.path = path;
    }

    fn port(&self, server: usize, purpose: usize) -> u16 {
        self.ports[server - 1][purpose]
    }

    /// The code and the body of a page, if the server answers.
    fn page(&self, server: usize, path: &str) -> Option<(u16, String)> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port(server, PAGES))).ok()?;
        stream.set_read_timeout(Some(LIMIT)).expect("a socket");
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes()).ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).ok()?;
        let (head, body) = text.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, body.to_string()))
    }

    /// The sum of a server's series whose text contains `part`.
    fn metric(&self, server: usize, part: &str) -> f64 {
        let (_, page) = self.page(server, "/metrics").expect("the metrics");
        let lines = page.lines().filter(|line| !line.starts_with('#') && line.contains(part));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }

    /// Waits until `/readyz` of a server begins like this.
    fn readyz_says(&self, server: usize, code: u16, beginning: &str) {
        let fits = |page: &(u16, String)| page.0 == code && page.1.starts_with(beginning);
        eventually(&format!("S{server} to say {beginning}"), || self.page(server, "/readyz").filter(fits));
    }

    /// Waits until `bank status` says this, with this exit code.
    fn status_says(&self, code: i32, part: &str) {
        eventually(&format!("the status to say {part}"), || {
            let ran = run(&["status", "--config", &self.all.path]);
            let words: Vec<&str> = ran.out.split_whitespace().collect();
            (ran.code == Some(code) && words.join(" ").contains(part)).then_some(())
        });
    }

    fn is_well(&self) {
        self.status_says(0, "servers are up");
    }

    /// Records a moment at which the scraped series whose text contains `part` add up to more than
    /// `least` at a server.
    fn record_when(&self, server: usize, part: &str, least: f64) -> Recording {
        Recording::default().scrape_when(self, part, |now| now.metric(server, part) > least).goes_on()
    }

    fn command(&self, server: usize, command: &AdminCommand) {
        admin::ask(&context_of(&self.all.path), NodeId(server as u16), command).expect("it answers");
    }

    /// Repeats a request until its reply begins like this.
    fn answers(&self, server: usize, request: &str, beginning: &str) {
        let mut guest = Guest::of(&self.all, server);
        eventually(beginning, || guest.ask(request).starts_with(beginning).then_some(()));
    }
}

fn context_of(path: &str) -> Context {
    config_file::load(Path::new(path)).expect("a sound configuration").context
}

fn replace_ports(path: &str, replaced: &[(u16, u16)]) -> String {
    let text = fs::read_to_string(path).expect("the configuration");
    let replace = |part: &str| {
        let port = part.strip_prefix("127.0.0.1:").and_then(|port| port.parse().ok());
        let other = replaced.iter().find(|(from, _)| Some(*from) == port);
        other.map_or(part.to_string(), |(_, to)| format!("127.0.0.1:{to}"))
    };
    text.split('"').map(replace).collect::<Vec<_>>().join("\"")
}

fn swapped(a: u16, b: u16) -> [(u16, u16); 2] {
    [(a, b), (b, a)]
}

/// These alerts judge the machine on which the test runs.
const ABOUT_THE_BANK: &str = r#"alertname!~"BankDiskSlow|BankDiskNearlyFull|BankDiskFillsUp""#;

#[cfg_attr(feature = "full", test)]
fn a_healthy_bank_raises_nothing_whatever_strangers_and_clients_get_wrong() {
    let bank = Watched::start(2, "");
    // A server of another bank claims to be S2.
    let other = Context { cluster_id: 7, ..context_of(&bank.all.path) };
    let hello = other.hello(NodeId(1), Opener::Peer { server: NodeId(2), incarnation: 1, process: 1 });
    let mut frame = Vec::new();
    encode(kind::HELLO, &mut frame, |out| codec::encode(&hello, out));
    let mut guest = Guest::of(&bank.all, 1);
    let recording = eventually("a minute without an election", || {
        let before = Recording::default().scrape(&bank);
        let mut stranger = TcpStream::connect(("127.0.0.1", bank.port(1, PEER))).expect("S1");
        stranger.write_all(&frame).expect("room");
        let mut refusal = Vec::new();
        stranger.read_to_end(&mut refusal).expect("a refusal");
        assert!(String::from_utf8_lossy(&refusal).contains("belongs to the bank"));
        let requests = ["TRANSFER 1 11 1", "TRANSFER 11 1 1", "TRANSFER 1 2 5000", "NONSENSE"];
        let words = requests.map(|request| guest.ask(request).split(' ').next().map(String::from));
        let is_usual = words == ["+OK", "+OK", "-INSUFFICIENT", "-ERR"].map(|word| Some(word.into()));
        let ran = run(&["status", "--config", &bank.all.path]);
        assert!(!ran.out.contains("belongs to the bank"), "{ran:?}");
        let recording = before.scrape(&bank);
        // A server that the machine pauses may also misjudge the clocks for a moment.
        let is_calm =
            |s| recording.metric(s, "_ready{") == 1.0 && recording.metric(s, "clock-differs") == 0.0;
        (is_usual && (1..=6).all(is_calm) && ran.code == Some(0)).then(|| recording.goes_on())
    });
    assert!(bank.metric(1, r#"word="INSUFFICIENT""#) >= 1.0);
    recording.spares(ABOUT_THE_BANK);

    // The kinds that are left out here have rules of their own.
    let own_rules = [
        FindingKind::Isolated,
        FindingKind::DiskFull,
        FindingKind::DiskFilling,
        FindingKind::ColdUnavailable,
        FindingKind::ColdSlow,
        FindingKind::CertificateExpires,
        FindingKind::ClockDiffers,
        FindingKind::ClockOffset,
        FindingKind::OffsetsDiffer,
    ];
    for (name, severity) in FindingKind::ALL
        .iter()
        .filter(|kind| !own_rules.contains(kind) && !FindingKind::is_repair(kind.name()))
        .map(|k| (k.name(), k.severity()))
    {
        let reported = recording.clone().with(&format!("kind=\"{name}\""), 1.0);
        match severity {
            Severity::Fault if name == "unreachable" => reported.fires("BankServerUnreachable", ""),
            Severity::Fault => reported.fires("BankFault", &format!("kind=\"{name}\"")),
            Severity::Warning => reported.fires("BankWarning", &format!("kind=\"{name}\"")),
            Severity::Note => reported.spares(ABOUT_THE_BANK),
        };
    }
    let of_a_later_release = recording.renamed("certificate-expires", "new").with("kind=\"new\"", 1.0);
    of_a_later_release.fires("BankWarning", "");
}

#[cfg_attr(feature = "full", test)]
fn a_server_with_two_peers_swapped_is_not_ready_until_it_is_mended() {
    let mut bank = Watched::start(1, "");
    bank.restart_with(3, &swapped(bank.port(1, PEER), bank.port(2, PEER)));
    bank.readyz_says(3, 503, "isolated: it cannot connect to S1 and S2");
    bank.status_says(1, "S2 turned it away: the connection is meant for S1, but has reached S2");
    for server in 1..=2 {
        bank.readyz_says(server, 200, "ok");
    }
    let json = |text: String| serde_json::from_str::<Value>(&text).expect("JSON");
    let is_refused = |s3: &Value| s3["ready"] == false && s3["findings"][0]["kind"] == "refused";
    eventually("the refusal in JSON", || {
        let ran = run(&["status", "--json", "--config", &bank.all.path]);
        let own = json(bank.page(3, "/status").expect("a page").1);
        (ran.code == Some(1) && is_refused(&json(ran.out)[2]) && is_refused(&own)).then_some(())
    });
    eventually("the console", || {
        bank.page(1, "/console.json").filter(|(_, shown)| shown.contains("Fault at S3: no connection to S1"))
    });

    // It hears what is decided, but cannot ask for what it has missed.
    bank.command(3, &AdminCommand::Fail);
    eventually("no findings about peers", || (bank.metric(3, r#"kind="refused""#) == 0.0).then_some(()));
    let mut guest = Guest::of(&bank.all, 1);
    let mut pay = || ["TRANSFER 1 2 1", "TRANSFER 2 1 1"].map(|request| guest.ask(request));
    for _ in 0..550 {
        pay();
    }
    bank.command(3, &AdminCommand::Recover);
    eventually("a lag", || (pay(), (bank.metric(3, "lag_slots") > 1000.0).then_some(())).1);
    let s3 = r#"server="S3""#;
    let recording = bank.record_when(3, r#"kind="refused""#, 1.0);
    recording.fires("BankServerNotReady", s3).fires("BankFault", s3).fires("BankServerLags", s3);

    bank.restart_with(3, &[]);
    bank.is_well();
}

/// Consensus works then, but the server's gateway finds no leader.
#[test]
fn a_server_with_two_client_addresses_swapped_is_not_ready() {
    let mut bank = Watched::start(1, "");
    bank.restart_with(3, &swapped(bank.port(1, CLIENT), bank.port(2, CLIENT)));
    bank.readyz_says(3, 503, "isolated: it cannot connect to S1 and S2");
    bank.status_says(1, "S2 turned it away: the connection is meant for S1, but has reached S2");
}

#[cfg_attr(feature = "full", test)]
fn a_wrong_address_of_a_server_that_is_up_is_a_fault() {
    let mut bank = Watched::start(1, "");
    let nobody = free_ports(1)[0];
    bank.restart_with(3, &[(bank.port(2, CLIENT), nobody)]);
    bank.status_says(1, &format!("Fault at S3: no connection to S2 at 127.0.0.1:{nobody}"));
    bank.record_when(3, "unreachable_servers", 0.0).fires("BankServerUnreachable", r#"server="S3""#);
}

#[cfg_attr(feature = "full", test)]
fn clusters_that_refuse_each_other_stay_ready_but_are_not_well() {
    let mut bank = Watched::start(2, "");
    // Each server of C2 has moved to the address of the next one, and C1 was not told.
    let old = [4, 5, 6].map(|server| bank.port(server, CLIENT));
    let moved = [(old[0], old[1]), (old[1], old[2]), (old[2], old[0])];
    for server in 4..=6 {
        bank.all.kill(server);
    }
    let true_path = put(bank.all.dir.path(), "moved.toml", &replace_ports(&bank.all.path, &moved));
    let old_path = std::mem::replace(&mut bank.all.path, true_path);
    for server in 4..=6 {
        bank.all.launch(server);
    }
    bank.status_says(1, "Fault at S1, S2 and S3: no connection to S4");
    for server in 1..=6 {
        bank.readyz_says(server, 200, "ok");
    }

    let before = Recording::default().scrape(&bank);
    bank.answers(1, "TRANSFER 1 11 1", "-NOQUORUM");
    let word = r#"word="NOQUORUM""#;
    let earlier = before.metric(1, word);
    let is_counted = |now: &Recording| now.metric(1, word) > earlier;
    let recording = before.scrape_when(&bank, "a counted error", is_counted).goes_on();
    recording.fires("BankFault", r#"kind="refused""#).fires("BankRequestsFail", word);

    // C2 moves back. The servers of C1 notice that without a restart.
    for server in 4..=6 {
        bank.all.kill(server);
    }
    bank.all.path = old_path;
    for server in 4..=6 {
        bank.all.launch(server);
    }
    bank.is_well();
}

#[cfg_attr(feature = "full", test)]
fn dead_servers_are_reported_down_to_the_last_one() {
    let mut bank = Watched::start(2, "");
    bank.all.kill(6);
    bank.status_says(1, "C2 works, but S6 is down ┌");
    let recording = bank.record_when(4, "unreachable_servers", 0.0);
    recording.fires("BankServerDown", r#"instance="host-6""#);
    recording.spares(r#"alertname=~"BankDown|BankFault|BankServerUnreachable""#);
    for server in 1..=5 {
        bank.readyz_says(server, 200, "ok");
    }

    const OWNERS: &str = r#"alertname="BankNamesWithoutOneOwner""#;
    recording.spares(OWNERS);
    for share in [0.25, 0.75] {
        recording.clone().with("named_share_ratio", share).fires("BankNamesWithoutOneOwner", "");
    }

    for server in 4..=5 {
        bank.all.kill(server);
    }
    for server in 1..=3 {
        bank.readyz_says(server, 200, "ok");
    }
    Recording::of(&bank).fires("BankWithoutLeader", r#"shard="D2""#).spares(OWNERS);

    for server in 1..=3 {
        bank.all.kill(server);
    }
    Recording::of(&bank).fires("BankDown", "");
}

#[test]
fn a_leader_that_is_left_disconnected_leads_nothing() {
    let bank = Watched::start(1, "");
    let leader = eventually("a disconnected leader", || {
        let leader = bank.all.leader(1..=3);
        bank.command(leader, &AdminCommand::Fail);
        let still_leads = bank.metric(leader, r#"role="leader""#) == 1.0;
        still_leads.then_some(leader).or_else(|| (bank.command(leader, &AdminCommand::Recover), None).1)
    });
    Recording::of(&bank).fires("BankServerNotReady", &format!("server=\"S{leader}\""));
    let [follower, last] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    bank.command(follower, &AdminCommand::Fail);
    bank.readyz_says(last, 503, "no-quorum");
    Recording::of(&bank).fires("BankWithoutLeader", r#"shard="D1""#);
}

#[test]
fn the_alert_on_leaders_ignores_readiness_and_knows_older_servers() {
    let bank = Watched::start(1, "");
    let leader = eventually("a leader", || {
        let recording = Recording::of(&bank);
        let leader = (1..=3).find(|server| recording.metric(*server, "_leads{") == 1.0)?;
        Some(recording.only(&format!("host-{leader}")))
    });

    let unready = leader.clone().with("_ready{", 0.0).with("_findings{", 1.0);
    unready.spares(r#"alertname="BankWithoutLeader""#);
    leader.clone().with("_leads{", 0.0).fires("BankWithoutLeader", r#"shard="D1""#);

    let older = leader.without("_leads{");
    older.clone().spares(r#"alertname="BankWithoutLeader""#);
    older.with(r#"role="leader""#, 0.0).fires("BankWithoutLeader", r#"shard="D1""#);
}

#[test]
fn a_cluster_that_elects_often_is_reported() {
    let bank = Watched::start(1, "");
    let mut recording = Recording::default().scrape(&bank);
    for _ in 0..4 {
        let won = || (1..=3).map(|server| bank.metric(server, "elections_won")).sum::<f64>();
        // The count comes first, so that it rises even if the leader changes by itself.
        let before = won();
        let leader = bank.all.leader(1..=3);
        bank.command(leader, &AdminCommand::Fail);
        eventually("an election", || (won() > before).then_some(()));
        bank.command(leader, &AdminCommand::Recover);
        bank.is_well();
        recording = recording.scrape(&bank);
    }
    recording.fires("BankElectsOften", r#"shard="D1""#);
}

#[cfg_attr(feature = "full", test)]
fn bank_up_names_a_server_that_is_disconnected() {
    let local = Processes::builder().accounts(1000).balance(10).up();
    admin::ask(&context_of(&local.config), NodeId(2), &AdminCommand::Fail).expect("S2 answers");
    let said = local.run("up", &[]).with_code(1).err;
    assert!(said.contains("S2 is not ready (failed: "), "{said}");
    local.run("down", &[]).with_code(0);

    // S3 runs with two peers swapped, in a bank that takes no admin commands.
    let text = fs::read_to_string(&local.config).expect("the configuration");
    fs::write(&local.config, text.replace("allow_admin = true", "allow_admin = false")).expect("room");
    let wrong = replace_ports(&local.config, &swapped(local.base_port + 1, local.base_port + 2));
    let wrong = put(local.dir.path(), "wrong.toml", &wrong);
    let [dir, pid] = ["S3", "S3.pid"].map(|name| local.config.replace("cluster.toml", name));
    let place = ["--data-dir", &dir, "--pid-file", &pid];
    let mut s3 =
        Running::start(bank(&[&["node", "--config", &wrong, "--server", "S3"], &place[..]].concat()));
    s3.line().expect("it listens");
    let said = local.run("up", &[]).with_code(1).err;
    assert!(said.contains("S3 is not ready (") && !said.contains("S1 is not ready"), "{said}");
    s3.kill();
    local.run("up", &[]).with_code(0);
}

#[test]
fn every_alert_has_a_test() {
    let tests = [
        include_str!("health.rs"),
        include_str!("health/backups.rs"),
        include_str!("health/clocks.rs"),
        include_str!("health/cold.rs"),
        include_str!("health/journal.rs"),
        include_str!("health/requests.rs"),
        include_str!("health/secrets.rs"),
        include_str!("health/steering.rs"),
        include_str!("health/storage.rs"),
    ];
    let rules = fs::read_to_string(data("deploy/alerts.yaml")).expect("the alerts");
    for alert in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(tests.iter().any(|test| test.contains(&format!("fires(\"{alert}\""))), "{alert}");
    }
}

/// The severity decides whether an alert wakes somebody, so it must not change by accident.
#[test]
fn findings_keep_their_severity_and_all_but_notes_have_a_runbook() {
    let runbooks = include_str!("../../docs/runbooks.md");
    for kind in FindingKind::ALL {
        let name = kind.name();
        let expected = match name {
            "journal-unchecked" | "rejoining" | "short-history" | "timeouts-differ" => Severity::Note,
            "handover-pending" | "level-held" | "users-file-behind" | "users-unconfirmed" => Severity::Note,
            "clock-offset" | "offsets-differ" => Severity::Warning,
            "behind" | "certificate-expires" | "clock-differs" | "cold-slow" => Severity::Warning,
            "disk-filling" | "inodes-low" | "restart-needed" | "users-file-ignored" => Severity::Warning,
            _ => Severity::Fault,
        };
        assert_eq!(kind.severity(), expected, "{name}");
        if expected != Severity::Note {
            assert!(runbooks.contains(&format!("`{name}`")), "no runbook names {name}");
        }
    }
}
