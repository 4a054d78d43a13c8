//! The shipped configuration of nginx, in front of a secured bank.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use super::hold;
use super::users::{connect, start};
use crate::support::ports::free_ports;
use crate::support::programs::tool;
use crate::support::{Running, data, eventually, put, run};

const NAME: &str = "bank.example";

#[cfg_attr(feature = "full", test)]
fn interop_nginx_passes_every_request_on_unchanged() {
    let all = start(&["shop --role transfer --treasury --password"]);
    run(&["cert", "renew", "--config", &all.path, "--host", NAME]).with_code(0);
    let dir = all.dir.path();
    let file = |name: &str| dir.join("certificates").join(name).display().to_string();
    let port = free_ports(1)[0];
    let mut site = fs::read_to_string(data("deploy/nginx.conf"))
        .expect("the configuration")
        .replace("listen 443", &format!("listen 127.0.0.1:{port}"))
        .replace("/etc/nginx/bank/public.", &file("S1."))
        .replace("/etc/nginx/bank/ca.crt", &file("ca.crt"));
    for server in 1..=3 {
        site = site.replace(&format!("127.0.0.1:710{server};"), &format!("{};", all.client_address(server)));
    }
    let places =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
    let whole = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {}\n{site} }}",
        places.join(" ")
    );
    let mut command = Command::new("nginx");
    command.args(["-e", "stderr", "-c", &put(dir, "nginx.conf", &whole), "-p"]).arg(dir);
    let _nginx = Running::start(command);
    eventually("nginx listens", || TcpStream::connect(("127.0.0.1", port)).ok());

    let resolve = format!("{NAME}:{port}:127.0.0.1");
    let authority = file("ca.crt");
    let curl = |path: &str, arguments: &[&str]| {
        let url = format!("https://{NAME}:{port}/v1{path}");
        let usual =
            ["-s", "--noproxy", "*", "--path-as-is", "--resolve", &resolve, "--cacert", &authority, &url];
        tool("curl", &[&usual[..], arguments].concat())
    };
    let as_shop = |path: &str, arguments: &[&str]| curl(path, &[&["-u", "shop:kä:se"], arguments].concat());
    eventually("all new certificates", || {
        (0..3).all(|_| as_shop("/books", &[]).contains("currencies")).then_some(())
    });
    assert!(curl("/books", &[]).contains("NOAUTH"));

    let mut operator = connect(&all, "operator");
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
        "curl -sN --noproxy '*' --resolve {resolve} --cacert {authority} -u shop:kä:se -H 'Accept: text/event-stream' \
         https://{NAME}:{port}/v1/journal | head -n 1"
    );
    assert!(tool("sh", &["-c", &follow]).starts_with("id: "));
}
