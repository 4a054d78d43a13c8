//! The shipped configuration of nginx, in front of a secured bank.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use super::hold;
use super::users::{add, connect};
use crate::support::builder::ProcessBuilder;
use crate::support::ports::free_ports;
use crate::support::processes::Processes;
use crate::support::programs::tool;
use crate::support::{Running, data, eventually, put, run};

const NAME: &str = "bank.example";

/// A secured bank with the users `shop` and `till`, and nginx in front of it.
struct Proxied {
    all: Processes,
    port: u16,
    _nginx: Running,
}

fn certificate(all: &Processes, name: &str) -> String {
    all.dir.path().join("certificates").join(name).display().to_string()
}

impl Proxied {
    fn start(builder: ProcessBuilder) -> Proxied {
        let mut all = builder.tls("required").settings("[clients]\nproxies = [\"127.0.0.1\"]").prepare();
        run(&["cert", "create", "--config", &all.path]).with_code(0);
        run(&["cert", "renew", "--config", &all.path, "--host", NAME]).with_code(0);
        for user in ["shop --role transfer --treasury --password", "till --role read --password"] {
            add(&all, user, "kä:se");
        }
        all.launch_all(&[1, 2, 3]);
        all.found();
        let dir = all.dir.path();
        let port = free_ports(1)[0];
        let mut site = fs::read_to_string(data("deploy/nginx.conf"))
            .expect("the configuration")
            .replace("listen 443", &format!("listen 127.0.0.1:{port}"))
            // nginx finds these beside its configuration, whose path may have spaces.
            .replace("/etc/nginx/bank/public.", "certificates/S1.")
            .replace("/etc/nginx/bank/ca.crt", "certificates/ca.crt");
        for server in 1..=3 {
            site = site.replace(&format!("127.0.0.1:710{server}"), &all.client_address(server));
        }
        let places = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {kind};"));
        let whole = format!(
            "daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {}\n{site} }}",
            places.join(" ")
        );
        let mut command = Command::new("nginx");
        command.args(["-e", "stderr", "-c", &put(dir, "nginx.conf", &whole), "-p"]).arg(dir);
        let proxied = Proxied { all, port, _nginx: Running::start(command) };
        eventually("nginx listens", || TcpStream::connect(("127.0.0.1", port)).ok());
        eventually("all servers answer", || (0..3).all(|_| proxied.logs_in("shop:kä:se", &[])).then_some(()));
        proxied
    }

    /// The arguments with which curl reaches a path of the API.
    fn arguments(&self, path: &str) -> [String; 9] {
        let url = format!("https://{NAME}:{}/v1{path}", self.port);
        let resolve = format!("{NAME}:{}:127.0.0.1", self.port);
        let authority = certificate(&self.all, "ca.crt");
        ["-s", "--noproxy", "*", "--path-as-is", "--resolve", &resolve, "--cacert", &authority, &url]
            .map(String::from)
    }

    fn curl(&self, path: &str, arguments: &[&str]) -> String {
        tool("curl", &[&self.arguments(path).each_ref().map(String::as_str), arguments].concat())
    }

    fn logs_in(&self, login: &str, arguments: &[&str]) -> bool {
        self.curl("/books", &[&["-u", login], arguments].concat()).contains("currencies")
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_a_guesser_behind_nginx_slows_down_only_itself() {
    let proxied = Proxied::start(Processes::builder().clusters(3).servers(1));
    let guesser = ["--interface", "127.0.0.2"];
    for name in 0..60 {
        let refusal =
            proxied.curl("/books", &[&guesser[..], &["-u", &format!("user{name}:123456")]].concat());
        assert!(refusal.contains("WRONGPASS"), "{refusal}");
    }
    assert!((0..3).all(|_| proxied.logs_in("till:kä:se", &guesser)), "other users of the same address");
    // The guesser cannot choose the address for which it is blamed.
    let guess = |number: u32| {
        let claim = format!("X-Forwarded-For: 192.0.2.{number}");
        let login = format!("shop:{number}");
        let mut command = Command::new("curl");
        command.args(proxied.arguments("/books")).args(guesser).args(["-H", &claim, "-u", &login]);
        Running::start(command)
    };
    eventually("the guesser is slowed down", || {
        let guesses: Vec<Running> = (0..30).map(guess).collect();
        assert!((0..6).all(|_| proxied.logs_in("shop:kä:se", &[])), "the same user at another address");
        guesses.into_iter().any(|guess| guess.finish().out.contains("BUSY")).then_some(())
    });
}

#[cfg_attr(feature = "full", test)]
fn interop_nginx_passes_over_a_server_that_hangs_and_repeats_no_write() {
    let proxied = Proxied::start(Processes::builder());
    let ask = |method: &str, path: &str| {
        proxied.curl(
            path,
            &["-u", "shop:kä:se", "-X", method, "-H", "Content-Type: application/json", "-m", "25"],
        )
    };
    eventually("an account", || ask("PUT", "/accounts/alice/EUR").contains("stamp").then_some(()));
    let follower = proxied.all.leader(1..=3) % 3 + 1;
    proxied.all.process(follower).signal(libc::SIGSTOP);
    // One write goes into the connection that nginx has kept with the follower.
    let responses = [(); 9].map(|()| ask("POST", "/accounts/alice/EUR/freeze"));
    let count = |text: &str| responses.iter().filter(|response| response.contains(text)).count();
    assert_eq!([count("504 Gateway"), count("stamp")], [1, 8], "T8: {responses:?}");
    for path in ["/journal", "/accounts/alice/EUR/statement"].repeat(3) {
        assert!(ask("GET", path).contains("stamp"), "{path}");
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_nginx_passes_every_request_on_unchanged() {
    let proxied = Proxied::start(Processes::builder().clusters(3).servers(1));
    let Proxied { all, port, .. } = &proxied;
    let dir = all.dir.path();
    let resolve = format!("{NAME}:{port}:127.0.0.1");
    let authority = certificate(all, "ca.crt");
    let as_shop =
        |path: &str, arguments: &[&str]| proxied.curl(path, &[&["-u", "shop:kä:se"], arguments].concat());
    assert!(proxied.curl("/books", &[]).contains("NOAUTH"));

    let mut operator = connect(all, "operator");
    for name in ["mallory", "victim", "eu%2Fshop"] {
        operator.ask(&format!(r#"PUT /accounts/{name}/EUR {{"limit":100}}"#)).stamp();
    }
    operator.keyed("card", &hold("victim/EUR", "mallory/EUR", 7)).stamp();
    assert!(as_shop("/accounts/eu%2Fshop/EUR", &[]).contains(r#""account":"eu/shop/EUR""#));
    let json = ["-H", "Content-Type: application/json", "-d"];
    let key = "..%2F..%2F..%2Fvictim%2FEUR%2Fholds%2Fcard";
    let posted = as_shop(&format!("/accounts/mallory/EUR/holds/{key}/post"), &[&json[..], &["{}"]].concat());
    assert!(posted.contains("NOHOLD"), "{posted}");
    assert_eq!(operator.get("/accounts/victim/EUR")["reserved"], "7");

    let transfer = r#"{"from":"world/EUR","to":"mallory/EUR","amount":1}"#;
    let large = format!(r#"{{"transfers":[{}]}}"#, vec![format!("{transfer:1400}"); 1000].join(","));
    let body = format!("@{}", put(dir, "large.json", &large));
    let paid = as_shop("/transactions", &[&json[..], &[&body, "-H", "Idempotency-Key: large"]].concat());
    assert!(paid.contains("stamp"), "{paid}");
    let long = as_shop(&format!("/balances?{}", "account=%6D%61%6C%6C%6F%72%79%2FEUR&".repeat(1000)), &[]);
    assert!(long.contains(r#""mallory/EUR":"1000""#), "{long}");

    // `head` ends the stream, which it can do only if nginx holds no event back.
    let follow = format!(
        "curl -sN --noproxy '*' --resolve {resolve} --cacert '{authority}' -u shop:kä:se -H 'Accept: text/event-stream' \
         https://{NAME}:{port}/v1/journal | head -n 1"
    );
    assert!(tool("sh", &["-c", &follow]).starts_with("id: "));
}
