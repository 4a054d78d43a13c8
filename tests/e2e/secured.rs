//! Banks with encryption, certificates, users and roles.

mod rights;
mod searches;
mod secrets;
mod users;

use std::assert_matches;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use shardpaxosbank::client::config_file::{self, ClusterConfig};
use shardpaxosbank::client::{AccountId, Bank, Error, Transfer};
use shardpaxosbank::internal::coordinator::{ControlOutcome, Op, Outcome, WriteOutcome};
use shardpaxosbank::internal::net::connections::Endpoints;
use shardpaxosbank::internal::net::{Address, BlockingConnection};
use shardpaxosbank::internal::relay::Relay;
use shardpaxosbank::internal::runner::coordinator_thread::{
    CoordinatorCommand, CoordinatorThread, CoordinatorUpdate,
};
use shardpaxosbank::internal::security::certificate::CertificateSubject;
use shardpaxosbank::types::NodeId;

use crate::support::browser::Browser;
use crate::support::ports::free_ports;
use crate::support::processes::{Guest, Processes};
use crate::support::programs::tool;
use crate::support::{LIMIT, Ran, bank, eventually, put, run};

/// Starts a cluster that encrypts everything, and adds these users: name, role, accounts and
/// password.
fn start(users: &[(&str, &str, &str, Option<&str>)]) -> Processes {
    let mut all = Processes::builder().tls("required").prepare();
    run(&["cert", "create", "--config", &all.path]).with_code(0);
    for (name, role, accounts, password) in users {
        add_user(&all, name, role, accounts, *password).with_code(0);
    }
    launch(&mut all);
    all
}

/// Starts the three servers, and waits until the bank is founded.
fn launch(all: &mut Processes) {
    all.launch_all(&[1, 2, 3]);
    all.found();
    connect(all, "operator").balance(AccountId(1)).expect("the bank begins");
}

fn add_user(all: &Processes, name: &str, role: &str, accounts: &str, password: Option<&str>) -> Ran {
    let mut arguments = vec!["user", "add", "--config", &all.path, name, "--role", role];
    if !accounts.is_empty() {
        arguments.extend(["--accounts", accounts]);
    }
    let Some(password) = password else { return run(&arguments) };
    arguments.push("--password");
    let mut command = bank(&arguments);
    let input = put(all.dir.path(), "password", password);
    command.stdin(std::fs::File::open(input).expect("the password"));
    crate::support::Running::start(command).finish()
}

/// The configuration from the view of a user.
fn config_of(all: &Processes, user: &str) -> ClusterConfig {
    let mut config = config_file::load(Path::new(&all.path)).expect("a sound configuration");
    config.context.act_as(CertificateSubject::User(user.into()));
    config
}

fn connect(all: &Processes, user: &str) -> Bank {
    Bank::connect_to(&config_of(all, user)).expect("a bank").with_timeout(LIMIT)
}

/// A client of the Redis protocol with an encrypted connection.
struct Encrypted(BufReader<BlockingConnection>);

impl Encrypted {
    fn of(all: &Processes, user: &str) -> Encrypted {
        Encrypted::open(all, user).expect("a connection")
    }

    fn open(all: &Processes, user: &str) -> std::io::Result<Encrypted> {
        let server = NodeId(1);
        let context = config_of(all, user).context;
        let line =
            BlockingConnection::open(&context.addresses[&server].client, context.security(), server, LIMIT)?;
        line.set_read_timeout(LIMIT).expect("a socket");
        Ok(Encrypted(BufReader::new(line)))
    }

    fn ask(&mut self, requests: &str) -> Vec<String> {
        self.0.get_mut().write_all(requests.replace('\n', "\r\n").as_bytes()).expect("room");
        let mut line = || {
            let mut line = String::new();
            self.0.read_line(&mut line).expect("a reply");
            line.trim_end().to_string()
        };
        requests.lines().map(|_| line()).collect()
    }
}

#[test]
fn each_user_may_do_what_its_role_and_accounts_allow() {
    let all = start(&[("shop", "transfer", "1-3", None), ("viewer", "Read", "", None)]);
    let transfer = |from, amount| Transfer { from: AccountId(from), to: AccountId(9), amount };
    let shop = connect(&all, "shop");
    let session = shop.session().expect("a session");
    session.submit(session.next_id().expect("an id"), transfer(1, 5)).expect("its own account");
    shop.transact("order-1", &[transfer(2, 5), transfer(3, 5)]).expect("its own accounts");
    assert_eq!(shop.balance(AccountId(9)), Ok(115));
    // One foreign account spoils the whole transaction.
    for denied in [
        shop.transact("order-2", &[transfer(3, 1), transfer(4, 1)]),
        shop.hold("order-3", transfer(4, 1), LIMIT),
        session.transfer(AccountId(4), AccountId(1), 1).map(drop),
    ] {
        assert_eq!(denied, Err(Error::Denied("shop may not take money from account 4".into())));
    }
    let viewer = connect(&all, "viewer");
    assert_eq!(viewer.balance(AccountId(9)), Ok(115));
    assert_matches!(viewer.transact("order-4", &[transfer(1, 1)]), Err(Error::Denied(_)));
    assert_matches!(viewer.session().map(drop), Err(Error::Denied(_)));
    assert_eq!(connect(&all, "operator").balance(AccountId(4)), Ok(100));

    // A user who is removed is out within seconds.
    run(&["user", "remove", "--config", &all.path, "shop"]).with_code(0);
    eventually("the connection ends", || {
        let asked = shop.with_timeout(std::time::Duration::from_millis(500)).balance(AccountId(9));
        matches!(asked, Err(Error::Refused(why)) if why.contains("shop, who is no user")).then_some(())
    });
}

/// A program that prepares only the receiving half of a transfer, and then reports it as committed,
/// would create money. So only servers and operators write to the logs of shards.
#[test]
fn a_coordinator_needs_the_rights_of_an_operator() {
    let all = start(&[("shop", "transfer", "", None)]);
    let pay = || Op::Transfer(Transfer { from: AccountId(1), to: AccountId(2), amount: 5 });
    let outcome = |user: &str| {
        let coordinator = CoordinatorThread::start(config_of(&all, user).context).expect("a thread");
        if user == "operator" {
            coordinator.send(CoordinatorCommand::LiveShards(all.topology().roster().shards().collect()));
        }
        coordinator.send(CoordinatorCommand::Op(pay()));
        loop {
            if let CoordinatorUpdate::Op(outcome) =
                coordinator.updates.recv_timeout(LIMIT).expect("an outcome")
            {
                break outcome;
            }
        }
    };
    assert_eq!(outcome("operator"), Outcome::Write(WriteOutcome::Committed));
    assert_ne!(outcome("shop"), Outcome::Write(WriteOutcome::Committed));
    assert_eq!(connect(&all, "shop").balance(AccountId(2)), Ok(105));
    // Its server forgets for nobody which leaders the others use.
    let config = config_of(&all, "shop");
    let program = Relay::start(&config.context).expect("a thread");
    let told = program.ask(Op::Confirm { anew: true }, LIMIT).expect("an answer").outcome;
    assert_eq!(told, Outcome::Control(ControlOutcome::Idle));
    // A set file and the prompt need one as well.
    let mut command = bank(&["client", "--config", &all.path]);
    command.env("BANK_USER", "shop");
    let said = crate::support::Running::start(command).finish().with_code(2).err;
    assert!(said.contains("needs a user with the role operator"), "{said}");
}

#[cfg_attr(feature = "full", test)]
fn interop_redis_clients_log_in_with_a_certificate_or_a_password() {
    let all = start(&[
        ("shop", "transfer", "", None),
        ("till", "transfer", "5", Some("käse\n")),
        ("viewer", "read", "", Some("look\r\n")),
    ]);
    let mut shop = Encrypted::of(&all, "shop");
    assert_eq!([shop.ask("TRANSFER 1 2 5\n"), shop.ask("BALANCE 2\n")].concat(), ["+OK", ":105"]);
    // Requests behind a login wait for it. It replaces the certificate.
    let replies =
        shop.ask("AUTH till käse\nTRANSFER 5 2 1\nTRANSFER 1 2 1\nAUTH viewer nothing\nBALANCE 2\n");
    assert_eq!(replies[..2], ["+OK", "+OK"]);
    assert!(replies[2].starts_with("-NOPERM till may not take money from account 1;"), "{replies:?}");
    assert!(replies[3].starts_with("-WRONGPASS"), "{replies:?}");
    assert_eq!(replies[4], ":106");
    assert!(shop.ask("AUTH look\n")[0].starts_with("-WRONGPASS"), "there is no user called default");
    assert_eq!(shop.ask("RESET\nTRANSFER 1 2 1\n"), ["+RESET", "+OK"], "the certificate counts again");
    assert_eq!(shop.ask("HELLO 3 AUTH viewer look\n"), ["%7"], "a map, as in RESP3");

    let mut plain = Guest::of(&all, 1);
    assert!(plain.ask("PING").starts_with("-ERR this bank takes encrypted connections only"));
    assert_eq!(plain.line(), "", "it is closed");

    // Without a certificate, as most libraries connect.
    let port = all.client_address(1);
    let ca = all.dir.path().join("certificates/ca.crt").display().to_string();
    let port = port.rsplit(':').next().expect("a port");
    let ask = |login: &[&str], request: &[&str]| {
        let own = ["-p", port, "--tls", "--cacert", &ca, "--no-auth-warning"];
        tool("redis-cli", &[&own, login, request].concat())
    };
    assert!(ask(&[], &["balance", "2"]).starts_with("NOAUTH"));
    assert_eq!(ask(&["--user", "viewer", "--pass", "look"], &["balance", "2"]).trim(), "107");
    assert!(ask(&["-3", "--user", "viewer", "--pass", "look"], &["session"]).starts_with("NOPERM"));
}

/// Strangers begin handshakes and fall silent, and others send what no handshake begins with.
#[test]
fn a_handshake_that_stalls_holds_up_nobody() {
    let all = start(&[]);
    let connect = |n: usize| {
        let mut stream = TcpStream::connect(all.client_address(1)).expect("a connection");
        let begun: &[u8] = match n % 3 {
            0 => &[22],
            1 => &[22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3],
            _ => &[22; 600],
        };
        stream.write_all(begun).expect("room");
        stream
    };
    let strangers: Vec<TcpStream> = (0..60).map(connect).collect();
    assert_eq!(Encrypted::of(&all, "operator").ask("TRANSFER 1 2 5\n"), ["+OK"]);
    drop(strangers);
}

/// A secured bank whose servers do not run yet, and the port of the pages of S1.
fn with_pages() -> (Processes, u16) {
    let ports = free_ports(6);
    let separate = [0, 1, 2].map(|server| [ports[server], ports[server], ports[server + 3]]);
    let all = Processes::builder().tls("required").separate_ports(&separate).prepare();
    run(&["cert", "create", "--config", &all.path]).with_code(0);
    (all, ports[3])
}

#[cfg_attr(feature = "full", test)]
fn interop_pages_ask_for_a_login_and_health_checks_do_not() {
    let (mut all, port) = with_pages();
    add_user(&all, "prometheus", "read", "", Some("scrape")).with_code(0);
    add_user(&all, "clerk", "transfer", "1-5", Some("numbers")).with_code(0);
    launch(&mut all);
    let secrets = all.dir.path().join("certificates").display().to_string();
    let ca = format!("{secrets}/ca.crt");
    let certificate = format!("{secrets}/operator.crt");
    let key = format!("{secrets}/operator.key");
    let get = |login: &[&str], scheme: &str, page: &str| {
        let url = format!("{scheme}://localhost:{port}{page}");
        let own = ["-s", "-w", " %{http_code}", "--cacert", &ca];
        tool("curl", &[&own, login, &[url.as_str()]].concat())
    };
    let metrics = get(&["-u", "prometheus:scrape"], "https", "/metrics");
    assert!(metrics.contains("certificate_expiry_timestamp_seconds{") && metrics.ends_with(" 200"));
    assert!(get(&["--cert", &certificate, "--key", &key], "https", "/status").ends_with(" 200"));
    assert!(get(&["-u", "prometheus:other"], "https", "/status").ends_with(" 401"));
    assert!(get(&[], "https", "/").ends_with(" 401"));
    let named = "/console.json?named=alice/EUR";
    assert!(get(&["-u", "prometheus:scrape"], "https", named).ends_with(" 200"));
    assert!(get(&["-u", "clerk:numbers"], "https", named).ends_with(" 403"));
    assert!(get(&["-u", "clerk:numbers"], "https", "/console.json?account=1").ends_with(" 200"));
    assert!(get(&[], "http", "/status").ends_with("use https\n 403"));
    for scheme in ["http", "https"] {
        assert!(get(&[], scheme, "/livez").ends_with(" 200"), "{scheme}");
    }
    // Browsers fetch nothing from an address with a password, so the page must leave it out.
    let mut browser = Browser::open(&format!("https://prometheus:scrape@localhost:{port}/"));
    browser.until("document.querySelector('#verdict').textContent.startsWith('The cluster works')");
}

/// A server of another bank, another server's name, and a missing login are refused by name.
#[cfg_attr(feature = "full", test)]
fn wrong_certificates_are_refused_with_their_cause() {
    let all = start(&[]);
    let other = start(&[]);
    let foreign = |user: &str| {
        let mut config = config_of(&all, user);
        let security = config_of(&other, user).context.security().cloned().expect("it is secured");
        config.context.security = Some(security);
        Bank::connect_to(&config).map(drop).expect_err("another bank's certificate")
    };
    let why = foreign("operator").to_string();
    assert!(why.contains("its certificate does not come from this bank's authority"), "{why}");

    // S2 shows the certificate of S3.
    let mut all = all;
    all.kill(2);
    let secrets = all.dir.path().join("certificates");
    for kind in ["crt", "key"] {
        let [from, to] = ["S3", "S2"].map(|name| secrets.join(format!("{name}.{kind}")));
        std::fs::copy(from, to).expect("a copy");
    }
    all.launch(2);
    all.listens(2);
    let mut liar = all.running[1].take().expect("it runs");
    liar.complains_of("claims to be S2, but has authenticated as S3");
    let status = run(&["status", "--config", &all.path]).with_code(1);
    assert!((status.out + &status.err).contains("its certificate is for S3, not for S2"));
    all.running[1] = Some(liar);

    let missing = bank(&["client", "--config", &all.path, "balance", "1"]).env("BANK_USER", "bob").output();
    let said = String::from_utf8(missing.expect("it runs").stderr).expect("text");
    assert!(said.contains("bob.crt: there is none") && said.contains("BANK_USER"), "{said}");
}

/// An open bank under load becomes a secured one, server by server. No transfer is lost or made
/// twice.
#[cfg_attr(feature = "full", test)]
fn a_running_bank_changes_over_server_by_server() {
    let ports = free_ports(3);
    let secured = |tls| Processes::builder().ports(&ports).tls(tls);
    let mut all = secured("off").prepare();
    for server in 1..=3 {
        all.launch(server);
    }
    for server in 1..=3 {
        all.listens(server);
    }
    all.found();
    let mut paid = 0;
    for tls in ["optional", "required"] {
        if tls == "required" {
            // Programs are the first to require it.
            put(all.dir.path(), "cluster.toml", &secured(tls).text());
        }
        let bank = connect(&all, "operator");
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let payer = std::thread::spawn(move || {
            let session = bank.session().expect("a session");
            let pay = |n: u64| session.transfer(AccountId(n % 9 + 1), AccountId(10), 1).map(drop);
            let mut count = 0;
            while !stopped.load(Ordering::Relaxed) && count < 400 {
                pay(count).expect("a transfer");
                count += 1;
            }
            count
        });
        run(&["cert", "create", "--config", &all.path]).with_code(0);
        put(all.dir.path(), "cluster.toml", &secured(tls).text());
        for server in 1..=3 {
            all.kill(server);
            all.launch(server);
            all.listens(server);
            let bank = connect(&all, "operator");
            assert_eq!(bank.balance(AccountId(1)).map(drop), Ok(()), "S{server} with tls {tls}");
        }
        stop.store(true, Ordering::Relaxed);
        paid += payer.join().expect("every transfer is made");
    }
    assert_eq!(connect(&all, "operator").balance(AccountId(10)), Ok(100 + paid));
    assert!(Guest::of(&all, 2).ask("PING").starts_with("-ERR"));
}

/// Passes everything on to `server`, but flips a bit in each encrypted record of the server after
/// the first `sound` ones. Returns the address for clients.
fn spoil(server: String, sound: usize) -> std::net::SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    let address = listener.local_addr().expect("an address");
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = client.expect("a client");
            let mut server = TcpStream::connect(&server).expect("the server");
            let mut from = client.try_clone().expect("a socket");
            let mut to = server.try_clone().expect("a socket");
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            std::thread::spawn(move || -> std::io::Result<()> {
                let mut encrypted = 0;
                loop {
                    let mut header = [0; 5];
                    server.read_exact(&mut header)?;
                    let mut record = vec![0; usize::from(u16::from_be_bytes([header[3], header[4]]))];
                    server.read_exact(&mut record)?;
                    encrypted += usize::from(header[0] == 23);
                    record[0] ^= u8::from(encrypted > sound);
                    client.write_all(&[&header, &record[..]].concat())?;
                }
            });
        }
    });
    address
}

/// Somebody on the way damages what servers send. A program that took that for a refusal would send
/// its transfer to the next server, and pay once at each of them.
#[test]
fn a_transfer_whose_answer_is_damaged_is_made_once() {
    let all = start(&[]);
    let honest = connect(&all, "operator");
    let mut expected = 100;
    let mut was_unknown = false;
    for sound in 0.. {
        let mut config = config_of(&all, "operator");
        assert!(config.context.security.is_some(), "it is secured");
        for server in 1..=3 {
            let address = Address::from(spoil(all.client_address(server), sound));
            config.context.addresses.insert(NodeId(server as u16), Endpoints::from(address));
        }
        let client = Relay::start(&config.context).expect("a thread");
        let pay = Op::Transfer(Transfer { from: AccountId(1), to: AccountId(2), amount: 1 });
        let outcome = client.ask(pay, LIMIT).expect("an outcome").outcome;
        expected +=
            u64::from(matches!(outcome, Outcome::Write(WriteOutcome::Committed | WriteOutcome::Unknown)));
        was_unknown |= outcome.is_unknown();
        // The damage may have hit the answer to a ping while the transfer was still in progress.
        let balance = || honest.balance(AccountId(2)).expect("a balance");
        let found = eventually("the transfer is made", || Some(balance()).filter(|found| *found >= expected));
        assert_eq!(found, expected, "{outcome:?} after {sound} records");
        if outcome.is_committed() {
            break;
        }
    }
    assert!(was_unknown, "no answer was damaged");
}

#[test]
fn a_pipeline_continues_after_each_of_its_logins() {
    let all = start(&[("shop", "read", "", Some("made-up"))]);
    let requests = "AUTH shop wrong\nMULTI\nAUTH shop made-up\nDISCARD\nAUTH shop made-up\nTRANSFER 1 2 1\n";
    let replies = Encrypted::of(&all, "operator").ask(requests);
    let codes: Vec<_> = replies.iter().filter_map(|reply| reply.split(' ').next()).collect();
    assert_eq!(codes, ["-WRONGPASS", "+OK", "-ERR", "+OK", "+OK", "-NOPERM"]);
}
