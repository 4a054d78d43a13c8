//! Who can reach a bank, and who can read its directories, if nobody asks for anything else (U4).

#[cfg(target_os = "linux")]
mod hosts;

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use crate::support::ports::free_ports;
use crate::support::processes::{Guest, Processes};
use crate::support::{Running, run, temp};

const REFUSAL: &str = "could move all the money";

fn mode_of(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").mode() & 0o777
}

#[test]
fn init_secures_a_bank_unless_all_its_hosts_are_loopback_addresses() {
    for (flags, is_secured) in [
        ("--host localhost", false),
        ("--host 127.0.0.2 --host [::1]", false),
        ("--host 127.0.0.1 --tls", true),
        ("--host 0.0.0.0", true),
        ("--host bank.example", true),
        ("--host 127.0.0.1 --host 10.0.0.1", true),
        ("--host 10.0.0.1 --open-to-network", false),
    ] {
        let dir = temp();
        let place = dir.path().display().to_string();
        let arguments =
            [vec!["init", &place, "--clusters", "1", "--config-only"], flags.split(' ').collect()];
        let said = run(&arguments.concat()).with_code(0).out;

        let text = fs::read_to_string(dir.path().join("cluster.toml")).expect("a configuration");
        let has_certificates = dir.path().join("certificates/S1.key").exists();
        let signs = [text.contains("\ntls = \"required\""), has_certificates, said.contains("TLS")];
        assert_eq!(signs, [is_secured; 3], "U4: {flags}");
        assert_eq!(text.contains("\nopen_to_network = true\n"), flags.contains("--open"), "{flags}");
    }
}

/// Each of a server's three addresses, and `--listen`, meets each setting.
#[test]
fn a_server_listens_beyond_loopback_only_with_logins_or_by_request() {
    for (setting, flags, may_listen) in [
        ("", &[][..], false),
        ("open_to_network = false", &[], false),
        ("tls = \"optional\"", &[], false),
        ("tls = \"required\"", &[], true),
        ("open_to_network = true", &[], true),
        ("", &["--open-to-network"], true),
    ] {
        for exposed in ["peer", "client", "admin", "--listen"] {
            let ports = free_ports(3).try_into().expect("three ports");
            let builder = Processes::builder().servers(1).separate_ports(&[ports]);
            let text = builder
                .text()
                .replace(&format!("{exposed} = \"127.0.0.1"), &format!("{exposed} = \"0.0.0.0"));
            let all = builder.config(&format!("{setting}\n{text}")).prepare();
            if setting.starts_with("tls") {
                run(&["cert", "create", "--config", &all.path]).with_code(0);
            }

            let mut command = all.command(1, "--format");
            command.args(flags).args(["--listen", "0.0.0.0"].iter().filter(|_| exposed == "--listen"));
            let mut server = Running::start(command);
            assert_eq!(server.line().is_some(), may_listen, "U4: {setting} {flags:?}, {exposed}");
            if !may_listen {
                let said = server.finish().with_code(2).err;
                assert!(said.contains(REFUSAL) && said.contains("open_to_network"), "{said}");
            }
        }
    }
}

#[test]
fn a_restart_stops_no_server_that_could_not_listen_again() {
    let local = Processes::builder().up();
    let text = fs::read_to_string(&local.config).expect("a configuration");
    fs::write(&local.config, text.replace("admin = \"127.0.0.1", "admin = \"0.0.0.0")).expect("space");
    let before = ["S1", "S2", "S3"].map(|server| local.process_id(server));

    assert!(local.run("restart", &[]).with_code(2).err.contains(REFUSAL));
    assert_eq!(["S1", "S2", "S3"].map(|server| local.process_id(server)), before);
    assert_eq!(Guest::at(&format!("127.0.0.1:{}", local.base_port + 101)).ask("BALANCE 1"), ":10");
}

#[test]
fn data_directories_are_their_owners_alone() {
    let local = Processes::builder().servers(1).init();
    let dir = Path::new(&local.place).join("S1");
    assert_eq!(mode_of(&dir), 0o700, "U4: before any server runs");

    fs::set_permissions(&dir, Permissions::from_mode(0o755)).expect("its owner");
    local.run("up", &[]).with_code(0);
    assert_eq!(mode_of(&dir), 0o700, "U4: a directory that was open");
}

#[test]
fn a_directory_that_holds_no_server_keeps_its_mode() {
    let all = Processes::builder().servers(1).prepare();
    fs::create_dir(all.place(1)).expect("a directory");
    fs::set_permissions(all.place(1), Permissions::from_mode(0o755)).expect("its owner");
    let dir = all.place(1).display().to_string();
    let said = run(&["node", "--config", &all.path, "--server", "S1", "--data-dir", &dir]).with_code(2).err;
    assert!(said.contains("--format"), "{said}");
    assert_eq!(mode_of(&all.place(1)), 0o755);
}
