//! Refused files, failed logins, and certificates near their end.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use shardpaxosbank::internal::authority::Authority;
use shardpaxosbank::internal::security::certificate::{Certificate, CertificateSubject};
use shardpaxosbank::types::NodeId;

use super::{ABOUT_THE_BANK, PAGES, Recording, Watched};
use crate::support::programs::tool;
use crate::support::run;

/// Starts a bank with certificates, whose pages need no login. Returns their directory, too.
fn secured() -> (Watched, PathBuf) {
    let bank = Watched::new(1, "tls = \"optional\"");
    run(&["cert", "create", "--config", &bank.all.path]).with_code(0);
    let dir = bank.all.dir.path().join("certificates");
    (bank.started(), dir)
}

#[cfg_attr(feature = "full", test)]
fn a_file_that_is_not_in_force_is_a_fault_until_it_is_mended() {
    let (bank, dir) = secured();
    let users = dir.join("users.toml");
    let certificate = dir.join("S2.crt");
    fs::set_permissions(&users, Permissions::from_mode(0o644)).expect("its owner");
    let changed = fs::read_to_string(&users).expect("the users") + "\n";
    fs::write(&users, changed).expect("room");
    bank.status_says(1, "Fault at S1, S2 and S3: a changed file is not in force");
    bank.record_when(1, r#"kind="file-refused""#, 0.0).fires("BankFault", r#"kind="file-refused""#);
    assert!(bank.metric(1, "failed_reloads_total") >= 1.0);
    fs::set_permissions(&users, Permissions::from_mode(0o600)).expect("its owner");
    bank.is_well();

    let good = fs::read(&certificate).expect("a certificate");
    fs::write(&certificate, "no certificate").expect("room");
    bank.status_says(1, "Fault at S2: a changed file is not in force");
    bank.readyz_says(2, 200, "ok");
    fs::write(&certificate, good).expect("room");
    bank.is_well();
}

#[cfg_attr(feature = "full", test)]
fn certificates_near_their_end_are_warnings() {
    let (bank, dir) = secured();
    Recording::of(&bank).spares(&format!("{ABOUT_THE_BANK},alertname=~\".*Expires\""));
    let end = SystemTime::now() + Duration::from_secs(10 * 86_400);
    let expires = end.duration_since(UNIX_EPOCH).expect("a date").as_secs() as i64;
    let subject = CertificateSubject::Server(NodeId(2));
    let short = Certificate { subject, hosts: Vec::new(), generation: None, expires, serial: String::new() };
    Authority::open(&dir).and_then(|authority| authority.issue(&dir, &short)).expect("a certificate");
    bank.status_says(0, "Warning at S2: its certificate expires within 10 days");
    Recording::of(&bank).fires("BankCertificateExpires", r#"server="S2""#);

    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = end.into();
    let old = params.self_signed(&KeyPair::generate().expect("a key")).expect("an authority");
    let both = fs::read_to_string(dir.join("ca.crt")).expect("the authority") + &old.pem();
    fs::write(dir.join("ca.crt"), both).expect("room");
    bank.status_says(0, "Warning at S1, S2 and S3: the bank's authority expires within 10 days");
    Recording::of(&bank).fires("BankAuthorityExpires", "");
}

#[test]
fn failed_logins_of_clients_are_counted() {
    let (bank, _) = secured();
    let before = Recording::default().scrape(&bank);
    for _ in 0..2 {
        bank.answers(1, "AUTH operator wrong", "-WRONGPASS");
    }
    assert_eq!(bank.metric(1, "failed_logins_total"), 2.0);
    before.scrape(&bank).goes_on().fires("BankLoginsFail", r#"server="S1""#);
    bank.is_well();
}

#[cfg_attr(feature = "full", test)]
fn interop_failed_logins_at_the_pages_are_counted() {
    let (mut bank, dir) = secured();
    let text = fs::read_to_string(&bank.all.path).expect("the configuration");
    fs::write(&bank.all.path, text.replace("optional", "required")).expect("room");
    bank.restart_with(1, &[]);
    let url = format!("https://127.0.0.1:{}/metrics", bank.port(1, PAGES));
    let [ca, certificate, key] =
        ["ca.crt", "operator.crt", "operator.key"].map(|f| dir.join(f).display().to_string());
    let get = |login: &[&str]| tool("curl", &[&["-s", "--cacert", &ca, &url], login].concat());
    get(&["-u", "operator:wrong"]);
    let page = get(&["--cert", &certificate, "--key", &key]);
    assert!(page.contains("failed_logins_total{server=\"S1\",shard=\"D1\"} 1\n"), "{page}");
}
