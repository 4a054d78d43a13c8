//! Follows the operators' pages and the file for Compose on hosts of their own, which are network
//! namespaces. A stranger on the same network then tries every port on which a server listens.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::mode_of;
use crate::docs::{examples, pages_below};
use crate::support::{Ran, Running, data, eventually, temp};

/// Creates a namespace for each argument, joins them by a bridge, and enters their names in
/// `/etc/hosts`. The directory `/var/lib` is empty for them.
const SET_UP: &str = r#"
    mount -t tmpfs none /run
    mount -t tmpfs none /var/lib
    echo 127.0.0.1 localhost > /run/hosts
    mount --bind /run/hosts /etc/hosts
    ip link add switch up type bridge
    n=0
    for host; do
        n=$((n + 1))
        echo "10.0.0.$n $host" >> /run/hosts
        ip netns add "$host"
        ip link add "port$n" up master switch type veth peer name eth netns "$host"
        nsenter --net="/run/netns/$host" sh -ec "ip link set lo up; ip link set eth up; ip addr add 10.0.0.$n/24 dev eth"
    done
    echo ready
    exec sleep infinity
"#;

/// Prints whatever somebody without a login gets from the port `$2` of the host `$1`.
const INTRUDE: &str = r#"
    for tls in "" "--tls --insecure"; do
        for request in "OPEN thief/EUR" "DEPOSIT thief/EUR 1000000 KEY loot" "BALANCE thief/EUR" "BALANCE 1"; do
            redis-cli -h "$1" -p "$2" $tls $request 2>&1 | grep '^[0-9]' || true
        done
    done
    for page in /v1/books /console.json /metrics /status; do
        for scheme in http https; do
            curl --silent --insecure --fail "$scheme://$1:$2$page" || true
        done
    done
"#;

const STRANGER: &str = "stranger";

/// Some hosts and a stranger, cut off from all other networks. Dropping it ends all their
/// processes.
struct Network {
    first_process: Running,
    hosts: Vec<String>,
    /// Contains the program `bank`.
    installed: TempDir,
}

impl Network {
    fn of(hosts: &[&str]) -> Network {
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--net", "--mount-proc", "--pid", "--kill-child"]);
        unshare
            .args(["sh", "-ec", SET_UP, "sh", STRANGER])
            .args(hosts)
            .env("PATH", search_path(Path::new("/sbin")));
        let mut first_process = Running::start(unshare);
        if first_process.line().is_none() {
            panic!("no namespaces: {:?}", first_process.finish());
        }

        let installed = temp();
        symlink(env!("CARGO_BIN_EXE_bank"), installed.path().join("bank")).expect("a link");
        Network { first_process, hosts: hosts.iter().map(|host| host.to_string()).collect(), installed }
    }

    /// Starts a script in `dir` on a host.
    fn start(&self, host: &str, dir: &Path, script: &str) -> Running {
        let id = self.first_process.id();
        let mut nsenter = Command::new("nsenter");
        nsenter.args([format!("--target={id}"), format!("--pid=/proc/{id}/ns/pid_for_children")]);
        nsenter.args(["--user", "--mount", "--preserve-credentials"]);
        nsenter.args(["nsenter", &format!("--net=/run/netns/{host}"), "env", "--chdir"]).arg(dir);
        nsenter
            .args(["sh", "-euc", script])
            .env("PATH", search_path(self.installed.path()))
            .env_remove("BANK_CONFIG");
        Running::start(nsenter)
    }

    fn run(&self, host: &str, dir: &Path, script: &str) -> Ran {
        self.start(host, dir, script).finish()
    }

    /// Starts a server, and waits until it listens.
    fn serve(&self, host: &str, dir: &Path, command: &str) -> Running {
        let mut server = self.start(host, dir, command);
        if server.line().is_none() {
            panic!("{command}: {:?}", server.finish());
        }
        server
    }

    /// Returns what the stranger gets from all ports of all hosts.
    fn loot(&self) -> String {
        let root = Path::new("/");
        let mut loot = String::new();
        for host in &self.hosts {
            let sockets = self.run(host, root, "ss --no-header --listening --tcp --numeric").with_code(0).out;
            for port in sockets.lines().filter_map(|line| line.split_whitespace().nth(3)?.rsplit(':').next())
            {
                loot +=
                    &self.run(STRANGER, root, &format!("set -- {host} {port}\n{INTRUDE}")).with_code(0).out;
            }
        }
        loot
    }
}

fn search_path(first: &Path) -> String {
    format!("{}:{}", first.display(), std::env::var("PATH").expect("a PATH"))
}

/// Checks the mode of every server's directory below `dir`.
fn assert_private(dir: &Path) {
    for path in fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path()) {
        let name = path.file_name().expect("a name").to_string_lossy();
        if name.strip_prefix('S').is_some_and(|number| number.parse::<u16>().is_ok()) {
            assert_eq!(mode_of(&path), 0o700, "U4: {}", path.display());
        } else if path.is_dir() && mode_of(&path) != 0o700 {
            assert_private(&path);
        }
    }
}

/// Returns the first example of a page that contains `part`.
fn example(page: &str, part: &str) -> String {
    let mut codes = examples(&format!("docs/operating/{page}")).into_iter().map(|(code, _)| code);
    codes.find(|code| code.contains(part)).unwrap_or_else(|| panic!("{page} has no example with {part}"))
}

#[cfg_attr(feature = "full", test)]
fn interop_a_stranger_robs_a_bank_that_is_open_to_the_network() {
    let network = Network::of(&["a"]);
    let dir = temp();
    let script = "bank init open --clusters 1 --servers 1 --host a --open-to-network && bank up open";
    network.run("a", dir.path(), script).with_code(0);
    let loot = network.loot();
    assert!(["\n1000000\n", "currencies", "# HELP"].iter().all(|part| loot.contains(part)), "{loot}");
}

#[cfg_attr(feature = "full", test)]
fn interop_no_first_example_for_operators_gives_a_stranger_anything() {
    let mut followed = 0;
    for page in pages_below("docs/operating") {
        // The next test has the examples that need several hosts.
        let first = examples(&page).into_iter().next().filter(|(code, _)| !code.starts_with("bank node"));
        let Some((code, _)) = first else { continue };
        let network = Network::of(&["a"]);
        let dir = temp();
        if !code.starts_with("bank init") {
            network.run("a", dir.path(), &example("operations.md", "bank init")).with_code(0);
        }

        let mut running = network.start("a", dir.path(), &code);
        if code.contains("--follow") {
            eventually("a backup", || {
                network.run("a", dir.path(), "bank backup verify copy").code.filter(|code| *code == 0)
            });
            assert!(!running.has_ended(), "{page}");
        } else {
            running.finish().with_code(0);
        }
        assert_eq!(network.loot(), "", "U4: {page}");
        assert_private(dir.path());
        followed += 1;
    }
    assert!(followed >= 8, "only {followed} pages have examples");
}

#[cfg_attr(feature = "full", test)]
fn interop_a_bank_on_several_hosts_is_closed_and_founded_once() {
    let hosts = ["a.example", "b.example", "c.example"];
    let network = Network::of(&[&hosts[..], &["office"]].concat());
    let office = temp();
    let operate = |script: &str| network.run("office", office.path(), script);
    operate(&example("operations.md", "--host")).with_code(0);

    // Each host gets only the files that the manual names.
    let dirs = [(); 9].map(|()| temp());
    let serve = |server: usize, page: &str| {
        let dir = dirs[server - 1].path();
        let files = format!("certificates/ca.crt certificates/users.toml certificates/S{server}.*");
        operate(&format!("cd fleet && cp --parents cluster.toml {files} '{}'", dir.display())).with_code(0);
        let command = example(page, "bank node").replace("S4", &format!("S{server}"));
        network.serve(hosts[(server - 1) % 3], dir, &format!("echo $$ > pid && exec {command}"))
    };
    let mut servers = Vec::from_iter((1..=9).map(|server| serve(server, "operations.md")));
    assert!(operate("bank status fleet").with_code(1).out.contains("bank found"));
    operate(&example("operations.md", "bank found")).with_code(0);
    operate("bank client --config fleet transfer 100 1501 8 key order-1").with_code(0);
    assert_eq!(network.loot(), "", "U4");

    network.run(hosts[0], dirs[3].path(), "kill $(cat pid)").with_code(0);
    servers.remove(3).finish().with_code(0);
    operate("rm -r /var/lib/bank/S4").with_code(0);
    servers.push(serve(4, "disks.md"));
    eventually("a healthy bank", || operate("bank status fleet").code.filter(|code| *code == 0));
    assert_eq!(operate("stat -c %a /var/lib/bank/S? | uniq").out, "700\n");
}

#[cfg_attr(feature = "full", test)]
fn interop_the_bank_of_compose_is_closed_and_founded_once() {
    let text = fs::read_to_string(data("deploy/compose.yaml")).expect("a file");
    let hosts = ["s1", "s2", "s3", "s4", "s5", "s6", "s7", "s8", "s9"];
    let network = Network::of(&hosts);
    let dir = temp();
    let in_container = |words: &str, host: &str| {
        let words = words.replace("/var/lib/bank", &format!("/var/lib/{host}"));
        format!("bank {}", words.replace("/etc/bank", "."))
    };
    for words in text.lines().filter_map(|line| line.strip_prefix("#   bank ")) {
        network.run("s1", dir.path(), &format!("echo password | bank {words}")).with_code(0);
    }

    let commands = text.lines().filter_map(|line| line.strip_prefix("    command: "));
    let serve = |(command, host): (&str, &str)| {
        let words = serde_json::from_str::<Vec<String>>(command).expect("a list").join(" ");
        network.serve(host, dir.path(), &in_container(&words, host))
    };
    let servers = Vec::from_iter(commands.zip(hosts).map(serve));
    assert_eq!(servers.len(), hosts.len());

    let mut steps =
        text.lines().filter_map(|line| line.strip_prefix("#   docker compose run --rm --no-deps s1 "));
    network.run("s1", dir.path(), &in_container(steps.next().expect("the founding"), "s1")).with_code(0);
    let pay = "REDISCLI_AUTH=password redis-cli -p 7101 --tls --cacert certificates/ca.crt --user shop \
               TRANSFER 100 1501 8 KEY first";
    eventually("a payment", || (network.run("s1", dir.path(), pay).out == "OK\n").then_some(()));
    assert_eq!(network.loot(), "", "U4");
}
