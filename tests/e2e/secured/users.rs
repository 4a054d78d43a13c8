//! Users that live in the bank. Every server and every operator has a directory of its own.

use std::assert_matches;
use std::fs;
use std::io::{BufRead, Write};
use std::path::PathBuf;

use shardpaxosbank::internal::admin::command::{AdminCommand, AdminReport};
use shardpaxosbank::internal::admin::connection;
use shardpaxosbank::internal::net::BlockingConnection;
use shardpaxosbank::internal::security::certificate;
use shardpaxosbank::types::NodeId;

use super::secrets::{command, copy_certificate};
use super::{Encrypted, add_user, config_of};
use crate::support::processes::Processes;
use crate::support::{LIMIT, Ran, Running, bank, eventually, run};

/// A bank on several machines. `certificates` is the directory of the first operator.
struct Machines(Processes);

impl Machines {
    /// Prepares three servers in so many clusters, with the operator `admin`, and `shop`.
    fn new(clusters: u16) -> Machines {
        let all =
            Machines(Processes::builder().clusters(clusters).servers(3 / clusters).tls("required").prepare());
        command(&all.0, "cert create").with_code(0);
        command(&all.0, "user add admin --role operator --offline").with_code(0);
        let said = command(&all.0, "user add shop --role transfer").with_code(0).out;
        assert!(said.contains("No server answers"), "{said}");
        // These stay when their users are removed.
        copy_certificate(&all.0, "shop", "kept");
        for machine in ["host-1", "host-2", "host-3", "laptop"] {
            fs::create_dir(all.file(machine, "")).expect("a directory");
            for entry in fs::read_dir(all.file("certificates", "")).expect("a directory") {
                all.copy(&entry.expect("a file").file_name().to_string_lossy(), machine);
            }
        }
        all
    }

    fn file(&self, machine: &str, name: &str) -> PathBuf {
        self.0.dir.path().join(machine).join(name)
    }

    fn copy(&self, name: &str, machine: &str) {
        fs::copy(self.file("certificates", name), self.file(machine, name)).expect("a copy");
    }

    fn launch(&mut self, servers: &[usize], flag: &str) {
        for server in servers {
            let mut command = self.0.command(*server, flag);
            command.env("BANK_CERTIFICATES", self.file(&format!("host-{server}"), ""));
            self.0.launch_as(*server, command);
        }
        for server in servers {
            self.0.listens(*server);
        }
    }

    /// Starts a command of the operator `admin`, on its own machine.
    fn on_laptop(&self, words: &str) -> Running {
        let mut command = bank(&[words.split(' ').collect(), vec!["--config", &self.0.path]].concat());
        command.env("BANK_CERTIFICATES", self.file("laptop", "")).env("BANK_USER", "admin");
        Running::start(command)
    }

    fn connect(&self, server: u16, user: &str) -> Encrypted {
        let context = config_of(&self.0, user).context;
        let address = &context.addresses[&NodeId(server)].client;
        let line = BlockingConnection::open(address, context.security(), NodeId(server), LIMIT)
            .expect("a connection");
        line.set_read_timeout(LIMIT).expect("a socket");
        Encrypted(std::io::BufReader::new(line))
    }

    /// The reply of a server to a transfer with the certificate in these files.
    fn pay(&self, server: u16, user: &str) -> String {
        self.connect(server, user).ask("TRANSFER 1 2 1\n").remove(0)
    }

    fn status_says(&self, part: &str) -> Ran {
        eventually(part, || Some(command(&self.0, "status --json")).filter(|ran| ran.out.contains(part)))
    }
}

fn has_ended(Encrypted(mut line): Encrypted) -> bool {
    let sent = line.get_mut().write_all(b"PING\r\n");
    !matches!(sent.and_then(|()| line.read_line(&mut String::new())), Ok(1..))
}

#[cfg_attr(feature = "full", test)]
fn changes_reach_a_cluster_that_was_down_and_no_file_undoes_them() {
    let mut all = Machines::new(3);
    all.launch(&[1, 2, 3], "--format");
    all.0.found();
    let mut open = all.connect(2, "shop");
    assert_eq!(open.ask("TRANSFER 1 2 1\n"), ["+OK"]);
    all.0.kill(1);
    let said = command(&all.0, "user remove shop").with_code(1).err;
    assert!(said.contains("Removed the user shop") && said.contains("  S1 is not reached"), "{said}");
    assert!(has_ended(open));
    // S1 leads a cluster of its own, and neither its log nor its file knows of the removal.
    all.launch(&[1], "--format");
    assert!(all.pay(1, "kept").contains("shop, who is no user"), "U2");
    assert!(command(&all.0, "user sync").with_code(0).out.contains("All 3 servers have the change"));
    all.status_says("users-file-behind");

    // A removal that has reached only the file can be repeated.
    add_user(&all.0, "temp", "read", "", None).with_code(0);
    let offline = command(&all.0, "user remove temp --offline").with_code(0).err;
    assert!(offline.contains("Only users.toml gets the change"), "{offline}");
    assert!(command(&all.0, "user remove temp").with_code(0).out.contains("All 3 servers have the change"));

    // Two operators on different machines lose no change.
    let other = all.on_laptop("user add app --role read");
    add_user(&all.0, "till", "transfer", "", Some("secret")).with_code(0);
    other.finish().with_code(0);
    let listed = command(&all.0, "user list").with_code(0).out;
    assert!(listed.contains("app") && listed.contains("till") && !listed.contains("shop"), "{listed}");

    // While no server runs, an old file gets a new user, and a change of the removed one.
    for server in 1..=3 {
        all.0.stop(server);
    }
    let dump = run(&["wal", "dump", &all.0.place(1).display().to_string()]).with_code(0).out;
    assert!(dump.contains("changes of users") && !dump.contains("argon2"), "{dump}");
    fs::copy(all.file("host-3", "users.toml"), all.file("certificates", "users.toml")).expect("a copy");
    command(&all.0, "user add late --role transfer").with_code(0);
    command(&all.0, "user add shop --role operator").with_code(0);
    all.copy("users.toml", "host-3");
    all.launch(&[1, 2, 3], "--format");
    eventually("the new user pays", || (all.pay(1, "late") == "+OK").then_some(()));
    assert!(all.pay(3, "kept").contains("shop, who is no user"), "U1");
    assert_eq!(all.connect(3, "late").ask("AUTH till secret\n"), ["+OK"]);

    let edited = fs::read_to_string(all.file("host-2", "users.toml")).expect("a file");
    fs::write(all.file("host-2", "users.toml"), edited + "[typed]\nrole = \"read\"\n").expect("room");
    all.status_says("ignores what its users.toml says about typed");
}

#[cfg_attr(feature = "full", test)]
fn a_server_with_an_empty_disk_and_an_old_file_serves_no_removed_user() {
    let mut all = Machines::new(1);
    all.launch(&[1, 2, 3], "--format");
    all.0.found();
    for name in ["shop", "admin"] {
        command(&all.0, &format!("user remove {name}")).with_code(0);
    }
    for server in 1..=3 {
        all.0.kill(server);
    }
    fs::remove_dir_all(all.0.place(1)).expect("a directory");
    all.launch(&[1], "--rejoin");
    let writes_back = all.on_laptop("user add evil --role operator");
    assert!(all.pay(1, "kept").starts_with("-BUSY this server has heard from no leader"), "U2");
    assert!(writes_back.finish().with_code(1).err.contains("no server took the change"));
    all.status_says("users-unconfirmed").with_code(1);
    let listed = connection::ask(
        &config_of(&all.0, "operator").context,
        NodeId(1),
        &AdminCommand::Log { with_phases: false, journal_end: u64::MAX },
    );
    assert_matches!(listed, Ok(AdminReport::Failed(why)) if why.contains("no leader"));

    all.launch(&[2, 3], "--format");
    eventually("S1 serves users", || (all.pay(1, "operator") == "+OK").then_some(()));
    assert!(all.pay(1, "kept").contains("shop, who is no user"));
    let said = all.on_laptop("user sync").finish().with_code(1).err;
    assert!(said.contains("admin, who is no user"), "{said}");
    assert!(!command(&all.0, "user list").with_code(0).out.contains("evil"));
    assert!(command(&all.0, "user remove operator").with_code(2).err.contains("no operator left"));
}

#[cfg_attr(feature = "full", test)]
fn a_revoked_certificate_ends_and_its_user_stays() {
    let mut all = Machines::new(1);
    all.launch(&[1, 2, 3], "--format");
    all.0.found();
    let serial = |name: &str| certificate::read(&all.file("certificates", name)).expect("a file").serial;
    let stolen = serial("kept.crt");
    let of_server = serial("S2.crt");
    command(&all.0, "cert renew shop S2").with_code(0);
    let [mut open, mut other] = ["kept", "shop"].map(|user| all.connect(2, user));
    assert_eq!([open.ask("TRANSFER 1 2 1\n"), other.ask("TRANSFER 1 2 1\n")], [["+OK"]; 2]);
    let said = command(&all.0, &format!("cert revoke {}", all.file("certificates", "kept.crt").display()));
    assert!(said.with_code(0).out.starts_with(&format!("Revoked the certificate {stolen} of shop")));
    assert!(has_ended(open) && !has_ended(other));
    assert!(all.pay(3, "kept").contains("its certificate is revoked"));
    let listed = all.on_laptop("cert list").finish().with_code(0).out;
    assert!(
        listed.contains("is revoked") && listed.contains(&format!("Revoked: {stolen} of shop")),
        "{listed}"
    );

    let refusal = |which: &str| command(&all.0, &format!("cert revoke {which}")).with_code(2).err;
    assert!(refusal(&of_server.to_uppercase()).contains("S2 still uses this certificate"));
    assert!(refusal(&serial("ca.crt")).contains("of no server or user"));
    let unused = all.0.dir.path().join("unused.crt");
    fs::copy(all.file("certificates", "S2.crt"), &unused).expect("a file");
    command(&all.0, "cert renew S2").with_code(0);
    let said = command(&all.0, &format!("cert revoke {}", unused.display())).with_code(0).err;
    assert!(said.contains("can still pose as S2"), "{said}");
    assert!(refusal(&stolen[1..]).contains("nor a serial number"));
    command(&all.0, "user add admin --role transfer").with_code(0);
    assert!(refusal(&serial("operator.crt")).contains("would lock out operator"));
    let said = all.on_laptop("user sync").finish().with_code(1).err;
    assert!(said.contains("needs a user with the role operator"), "{said}");

    let accounts = ["1000000000000000000"; 5_000].join(",");
    add_user(&all.0, "wide", "transfer", &accounts, None).with_code(0);
    assert!(
        add_user(&all.0, "wider", "transfer", &accounts, None).with_code(2).err.contains("and the limit is")
    );
    assert!(!all.file("certificates", "wider.crt").exists());
}

#[test]
fn a_change_that_would_reach_no_server_is_refused() {
    let all = Machines::new(1);
    let users = || fs::read(all.file("laptop", "users.toml")).expect("a file");
    let before = users();
    let revoke = format!("cert revoke {}", all.file("laptop", "shop.crt").display());
    for words in ["user remove shop", "user add shop --role read", &revoke] {
        let said = all.on_laptop(words).finish().with_code(2).err;
        assert!(
            said.contains("nothing was changed: no server can be reached") && users() == before,
            "{said}"
        );
    }
    all.on_laptop("user remove shop --offline").finish().with_code(0);
}
