//! Changes of users, certificates and authorities, and the files that hold them.

use std::fs::{self, Permissions};
use std::io::{BufRead, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use shardpaxosbank::internal::security::certificate;
use shardpaxosbank::internal::security::users::Users;

use super::{Encrypted, add_user, start};
use crate::support::local::Stops;
use crate::support::ports::base_port;
use crate::support::processes::Processes;
use crate::support::programs::tool;
use crate::support::{Ran, Running, bank, data, eventually, run, temp};

/// A secured bank whose servers do not run.
pub(super) fn stopped() -> Processes {
    let mut all = Processes::builder().tls("required").prepare();
    command(&all, "cert create").with_code(0);
    all.launch_all(&[1]);
    all.kill(1);
    all
}

pub(super) fn command(all: &Processes, words: &str) -> Ran {
    run(&[words.split(' ').collect(), vec!["--config", &all.path]].concat())
}

fn secret(all: &Processes, name: &str) -> PathBuf {
    all.dir.path().join("certificates").join(name)
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("a mode");
}

/// Waits until S1 gives a user with a certificate this reply to a transfer, or refuses it so.
fn hears(all: &Processes, user: &str, part: &str) {
    eventually(part, || {
        // S1 may show its previous certificate for another second, which the user may not trust.
        let Encrypted(mut line) = Encrypted::open(all, user).ok()?;
        let mut reply = String::new();
        let sent = line.get_mut().write_all(b"TRANSFER 1 2 1 KEY k\r\n");
        let heard = sent.and_then(|()| line.read_line(&mut reply));
        heard.map_or_else(|e| e.to_string(), |_| reply).contains(part).then_some(())
    });
}

/// Keeps a user's certificate and key under another name.
pub(super) fn copy_certificate(all: &Processes, user: &str, to: &str) {
    for kind in ["crt", "key"] {
        let [from, to] = [user, to].map(|name| secret(all, &format!("{name}.{kind}")));
        fs::copy(from, to).expect("a copy");
    }
}

#[test]
fn a_refused_file_of_users_is_reported_and_comes_into_force_after_chmod() {
    let all = start(&[("shop", "transfer", "", None)]);
    hears(&all, "shop", "+OK");
    // An editor saves the file without the user, and with the usual mode of new files.
    let file = secret(&all, "users.toml");
    let edited = secret(&all, "edited");
    fs::write(&edited, "[operator]\nrole = \"operator\"\n").expect("a file");
    set_mode(&edited, 0o644);
    fs::rename(&edited, &file).expect("a new name");
    let refused = || Some(command(&all, "status")).filter(|ran| ran.out.contains("users.toml: every user"));
    eventually("the status names the file", refused).with_code(1);
    set_mode(&file, 0o600);
    hears(&all, "shop", "shop, who is no user");
    eventually("the status is good again", || (command(&all, "status").code == Some(0)).then_some(()));
}

#[cfg_attr(feature = "full", test)]
fn a_name_that_is_used_again_revives_no_certificate() {
    let all = start(&[("shop", "transfer", "", None), ("admin", "operator", "", None)]);
    // The first operator has no generation, like every user from a file without generations.
    for (name, by) in [("shop", "operator"), ("operator", "admin")] {
        hears(&all, name, "+OK");
        copy_certificate(&all, name, "stolen");
        command(&all, &format!("user remove {name}")).with_code(0);
        let mut add = bank(&["user", "add", name, "--role", "operator", "--config", &all.path]);
        add.env("BANK_USER", by);
        Running::start(add).finish().with_code(0);
        hears(&all, "stolen", &format!("-ERR its certificate belongs to an earlier user named {name}"));
        hears(&all, name, "+OK");
    }
    // Neither a renewal nor a change of rights makes another user of it.
    command(&all, "cert renew shop").with_code(0);
    add_user(&all, "shop", "transfer", "5", None).with_code(0);
    hears(&all, "shop", "-NOPERM shop may not take money from account 1");
}

#[test]
fn only_the_flag_lifts_a_limit_to_accounts() {
    let all = stopped();
    let change = |role, accounts| add_user(&all, "shop", role, accounts, None);
    change("transfer", "1-3").with_code(0);
    for role in ["transfer", "read"] {
        change(role, "").with_code(0);
        assert!(change("operator", "").with_code(2).err.contains("`--accounts all` lifts the limit"));
    }
    assert!(change("transfer", "").with_code(0).out.contains("which may debit 1-3"));
    change("read", "4").with_code(2);
    change("operator", "all").with_code(0);
    assert!(!change("transfer", "").with_code(0).out.contains("may debit"));
}

#[test]
fn a_password_is_accepted_only_if_auth_can_carry_it() {
    let all = start(&[("till", "read", "", Some(&"ä".repeat(128)))]);
    assert_eq!(Encrypted::of(&all, "operator").ask(&format!("AUTH till {}\n", "ä".repeat(128))), ["+OK"]);
    let said = add_user(&all, "till", "read", "", Some(&"ä".repeat(129))).with_code(2).err;
    assert!(said.contains("258 bytes, and AUTH takes at most 256"), "{said}");
}

#[test]
fn simultaneous_changes_of_users_all_take_effect() {
    let all = stopped();
    add_user(&all, "gone", "transfer", "", None).with_code(0);
    let mut changes: Vec<String> = (0..16).map(|number| format!("add user-{number} --role read")).collect();
    changes.insert(8, "remove gone".into());
    let begin = |words: &String| {
        Running::start(bank(
            &[vec!["user"], words.split(' ').collect(), vec!["--config", &all.path]].concat(),
        ))
    };
    for running in changes.iter().map(begin).collect::<Vec<_>>() {
        running.finish().with_code(0);
    }
    let users = Users::load(&secret(&all, "")).expect("users").by_name;
    assert!(users.len() == 17 && !users.contains_key("gone"), "{:?}", users.keys());
}

#[test]
fn replaced_files_keep_their_owner_and_mode() {
    let all = stopped();
    let files = ["users.toml", "S1.key"].map(|name| secret(&all, name));
    for file in &files {
        set_mode(file, 0o640);
        // Only root can give a file away.
        if rustix::process::geteuid().is_root() {
            chown(file, Some(999), Some(998)).expect("another owner");
        }
    }
    let describe = || files.each_ref().map(|file| fs::metadata(file).expect("a file"));
    let before = describe();
    add_user(&all, "shop", "transfer", "", None).with_code(0);
    command(&all, "cert renew S1").with_code(0);
    for (old, new) in before.iter().zip(describe()) {
        assert_eq!((new.uid(), new.gid(), new.mode()), (old.uid(), old.gid(), old.mode()));
    }
}

#[test]
fn further_names_of_servers_survive_a_renewal() {
    let all = stopped();
    let hosts = || certificate::read(&secret(&all, "S2.crt")).expect("a certificate").hosts.join(" ");
    let said = command(&all, "cert renew --host bank-clients --host ::1").with_code(0).out;
    assert!(said.starts_with("Renewed 3 certificates"), "{said}");
    command(&all, "cert renew").with_code(0);
    assert_eq!(hosts(), "s2 127.0.0.1 ::1 bank-clients localhost");
    command(&all, "cert renew S2 --host *.example").with_code(0);
    assert_eq!(hosts(), "s2 *.example 127.0.0.1 localhost");
    assert!(command(&all, "cert renew --host bank:7101").with_code(2).err.contains("without a port"));
}

/// A bank with certificates, and no servers running.
fn certified() -> Processes {
    let all = Processes::builder().tls("required").prepare();
    command(&all, "cert create").with_code(0);
    all
}

/// Adds a user without a certificate, under a name that only a stored user can have.
fn add_old_user(all: &Processes, name: &str) {
    let file = secret(all, "users.toml");
    let users = fs::read_to_string(&file).expect("the users");
    fs::write(file, format!("{users}\n[{name}]\nrole = \"read\"\n")).expect("the users");
}

/// Makes files appear under a second name, as a volume that ignores case does.
fn also_named(all: &Processes, name: &str, second_name: &str) {
    for kind in ["crt", "key"] {
        let [file, second] = [name, second_name].map(|name| secret(all, &format!("{name}.{kind}")));
        if !second.exists() {
            fs::hard_link(file, second).expect("a link");
        }
    }
}

#[test]
fn a_new_user_named_like_a_server_is_refused() {
    let all = certified();
    for name in ["s1", "s40"] {
        let refusal = command(&all, &format!("user add {name} --role read --offline")).with_code(2).err;
        assert!(refusal.contains(&format!("the server {}", name.to_uppercase())), "{refusal}");
    }
}

#[test]
fn an_old_user_named_like_a_server_leaves_its_key_alone() {
    let all = certified();
    add_old_user(&all, "s2");
    also_named(&all, "S2", "s2");
    let key = || fs::read(secret(&all, "s2.key")).expect("the key of S2");
    let before = key();

    for words in ["cert renew s2", "user add s2 --role transfer --offline"] {
        let refusal = command(&all, words).with_code(2).err;
        assert!(refusal.contains("a file of the server S2"), "{refusal}");
    }
    command(&all, "user remove s2 --offline").with_code(0);
    assert_eq!(key(), before);
}

#[test]
fn an_old_user_keeps_its_key_when_a_server_gets_its_name() {
    let all = certified();
    add_old_user(&all, "s4");
    command(&all, "user add s4 --role transfer --offline").with_code(0);
    command(&all, "cert renew s4").with_code(0);
    also_named(&all, "s4", "S4");

    let refusal = command(&all, "add C2 --config-only").with_code(2).err;
    assert!(refusal.contains("belongs to the user s4"), "{refusal}");

    command(&all, "user remove s4 --offline").with_code(0);
    assert!(!secret(&all, "s4.key").exists());
}

/// Runs the commands of `bank` with which each file begins.
#[test]
fn deployed_servers_have_the_names_that_their_clients_use() {
    for (file, host) in [("compose.yaml", "localhost"), ("kubernetes.yaml", "bank-clients")] {
        let text = fs::read_to_string(data(&format!("deploy/{file}"))).expect("a file");
        let dir = temp();
        let mut script = "set -e\n".to_string();
        for words in text.lines().filter_map(|line| line.strip_prefix("#   bank ")) {
            script += &format!("echo password | \"$0\" {words}\n");
        }
        let mut shell = Command::new("bash");
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_bank")]).current_dir(dir.path());
        Running::start(shell).finish().with_code(0);
        let hosts = certificate::read(&dir.path().join("certificates/S9.crt")).expect("a certificate").hosts;
        assert!(hosts.iter().any(|named| named == host), "{file}: {hosts:?}");
    }
}

/// After a change, the number of a pod no longer tells that of its server.
#[test]
fn a_pod_runs_the_server_that_has_its_host_name() {
    let text = fs::read_to_string(data("deploy/kubernetes.yaml")).expect("a file");
    let script = text.split("- |\n").nth(1).and_then(|rest| rest.split("ports:").next()).expect("a script");
    let script = script.replace("/etc/bank/", "").replace("exec bank", "echo");

    let dir = temp();
    let mut init = bank(&["init", ".", "--config-only", "--clusters", "1"]);
    init.args(["bank-10.bank", "bank-0.bank", "bank-1.bank"].iter().flat_map(|host| ["--host", host]));
    init.current_dir(dir.path());
    Running::start(init).finish().with_code(0);

    for (pod, server) in [("bank-10", "S1"), ("bank-0", "S2"), ("bank-1", "S3")] {
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).env("HOSTNAME", pod).current_dir(dir.path());
        let ran = Running::start(shell).finish().with_code(0);
        assert!(ran.out.contains(&format!("--server {server} ")), "{pod}: {}", ran.out);
    }
}

/// The steps of the manual, while the servers run.
#[cfg_attr(feature = "full", test)]
fn interop_a_new_authority_overlaps_with_the_old_one() {
    let all = start(&[("shop", "transfer", "", None)]);
    let next = secret(&all, "next");
    let mut create = bank(&["cert", "create", "--config", &all.path]);
    create.env("BANK_CERTIFICATES", &next);
    Running::start(create).finish().with_code(0);
    let [old, new] = [secret(&all, "ca.crt"), next.join("ca.crt")].map(|file| fs::read(file).expect("it"));
    fs::write(secret(&all, "ca.crt"), [old, new.clone()].concat()).expect("a file");
    copy_certificate(&all, "shop", "late");
    let [late, late_key] = ["late.crt", "late.key"].map(|name| secret(&all, name).display().to_string());
    fs::copy(next.join("ca.key"), secret(&all, "ca.key")).expect("a copy");
    command(&all, "cert renew S1 S2 S3 operator shop").with_code(0);
    hears(&all, "shop", "+OK");
    hears(&all, "late", "+OK");
    // OpenSSL also tells the two authorities apart, although they have the same name.
    let address = all.client_address(1);
    let both = secret(&all, "ca.crt").display().to_string();
    let port = address.rsplit(':').next().expect("a port");
    let ping = ["-p", port, "--tls", "--cacert", &both, "--cert", &late, "--key", &late_key, "PING"];
    assert_eq!(tool("redis-cli", &ping), "PONG\n");

    fs::write(secret(&all, "ca.crt"), new).expect("a file");
    hears(&all, "late", "does not come from its bank's authority");
    hears(&all, "shop", "+OK");
}

#[test]
fn the_logs_of_a_secured_bank_are_its_owners_alone() {
    let dir = temp();
    let place = dir.path().display().to_string();
    let port = base_port(1).to_string();
    let config = format!("{place}/cluster.toml");
    let _stops = Stops(config.clone());
    run(&["init", &place, "--tls", "--clusters", "1", "--servers", "1", "--base-port", &port]).with_code(0);
    // A log and a directory that exist already may be open to others.
    fs::write(dir.path().join("S1.log"), "").expect("a file");
    let paths = ["S1", "S1.log"].map(|name| dir.path().join(name));
    for path in &paths {
        set_mode(path, 0o755);
    }
    run(&["up", "--config", &config]).with_code(0);
    assert_eq!(paths.map(|path| fs::metadata(path).expect("it exists").mode() & 0o777), [0o700; 2]);
}
