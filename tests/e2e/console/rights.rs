//! The console of users who are restricted, narrowed or removed (U3).

use std::fs::File;
use std::io::{Read, Write};
use std::time::Duration;

use serde_json::{Value, json};
use shardpaxosbank::client::Bank;
use shardpaxosbank::client::config_file;
use shardpaxosbank::internal::net::BlockingConnection;
use shardpaxosbank::internal::security::certificate::CertificateSubject;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request, Stamp};
use shardpaxosbank::types::NodeId;

use super::{click, look_up, shows, texts};
use crate::support::browser::Browser;
use crate::support::local::Local;
use crate::support::processes::Processes;
use crate::support::programs::tool;
use crate::support::{LIMIT, Running, bank, eventually, put, run};

/// A secured bank, in which one transaction has paid a shop and its courier, and was refunded.
struct Market {
    local: Local,
    paid: Stamp,
    refunded: Stamp,
}

impl Market {
    fn start() -> Market {
        let local = Processes::builder().servers(1).tls("required").up();
        let bank = Bank::connect(&local.config).expect("a bank");
        let execute = |request: Request| bank.execute(request).expect("it takes effect");

        let [buyer, shop, courier] =
            ["buyer/EUR", "shop/EUR", "courier/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        for account in [&buyer, &shop, &courier] {
            execute(Request::open(account, Limit::NONE).metadata("tier", "gold"));
        }
        for payer in [&buyer, &courier] {
            execute(Request::hold("card", payer, &shop, Amount(1), Duration::from_secs(3600)));
        }

        let sale =
            Request::transfer("sale", &buyer, &shop, Amount(50)).and_transfer(&shop, &courier, Amount(3));
        let paid = execute(sale.reference("order-1").metadata("invoice", "903"));
        let refunded = bank.reverse(paid).expect("no limit");
        Market { local, paid, refunded }
    }

    /// Runs `bank user`.
    fn user(&self, words: &str) {
        run(&[vec!["user"], words.split(' ').collect(), vec!["--config", &self.local.config]].concat())
            .with_code(0);
    }

    /// Requests a page of the console or of the API with the certificate of `user`. Returns the
    /// status and the body.
    fn get(&self, user: &str, path: &str) -> (u16, String) {
        let server = NodeId(1);
        let mut context = config_file::load(self.local.config.as_ref()).expect("a configuration").context;
        context.act_as(CertificateSubject::User(user.into()));
        let endpoints = &context.addresses[&server];
        let address = if path.starts_with("/v1/") {
            &endpoints.client
        } else {
            endpoints.admin.as_ref().expect("pages")
        };

        let mut line =
            BlockingConnection::open(address, context.security(), server, LIMIT).expect("a server");
        line.set_read_timeout(LIMIT).expect("a socket");
        write!(line, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").expect("room");
        let mut response = String::new();
        line.read_to_string(&mut response).expect("text, and then the end");

        let (head, body) = response.split_once("\r\n\r\n").expect("a head");
        (head[9..12].parse().expect("a status"), body.into())
    }

    /// Returns the items with which the API answers `user`, or `None` if it refuses the user.
    fn over_api(&self, user: &str, path: &str) -> Option<Vec<Value>> {
        let (status, body) = self.get(user, &format!("/v1/{path}"));
        let answer: Value = serde_json::from_str(&body).expect("JSON");
        match status {
            200 => Some(answer["data"].as_array().cloned().unwrap_or_else(|| vec![answer])),
            403 => None,
            404 => Some(Vec::new()),
            _ => panic!("{path}: {body}"),
        }
    }

    /// Returns the console's answer in `field`, or `None` if it refuses the user.
    fn in_console(&self, user: &str, field: &str, query: &str) -> Option<Value> {
        eventually(query, || match self.get(user, &format!("/console.json?{query}")) {
            (403, _) => Some(None),
            (200, body) => {
                let answer = serde_json::from_str::<Value>(&body).expect("JSON")[field].take();
                (!answer.is_null() && !answer.to_string().contains("is_reversal_unknown"))
                    .then_some(Some(answer))
            }
            other => panic!("{query}: {other:?}"),
        })
    }
}

/// The users ask one after the other, so each could get the answer of the one before.
#[cfg_attr(feature = "full", test)]
fn each_user_sees_in_the_console_what_the_api_shows_it() {
    let market = Market::start();
    let users = [
        ("everything", ""),
        ("buyer", " --names buyer/*"),
        ("courier", " --names courier/* --accounts 1-3"),
        ("seller", " --names shop/*,courier/*"),
        ("stranger", " --names other/*"),
        ("till", " --accounts 1-3"),
    ];
    for (user, flags) in users {
        market.user(&format!("add {user} --role transfer{flags}"));
        eventually("the new user", || (market.get(user, "/status").0 == 200).then_some(()));
    }

    let Market { paid, refunded, .. } = market;
    let views = [
        ("stamp", format!("stamp={paid}"), format!("transactions/{paid}")),
        ("ref", "ref=order-1".into(), "transactions?ref=order-1".into()),
        ("meta", "meta=invoice%3D903".into(), "transactions?metadata[invoice]=903".into()),
        ("key", "owner=buyer/EUR&key=sale".into(), "accounts/buyer/EUR/keys/sale".into()),
        (
            "statement",
            format!("statement=courier/EUR&to={paid}"),
            format!("accounts/courier/EUR/statement?order=desc&to={paid}"),
        ),
        ("holds", "holds=".into(), "holds".into()),
        ("latest", "latest=".into(), "journal?order=desc&limit=10".into()),
    ];
    for (field, query, path) in &views {
        for (user, _) in users {
            let mut expected = market.over_api(user, path);
            for entry in expected.iter_mut().flatten() {
                entry["more"] = 0.into();
                if entry["stamp"] == paid.to_string() {
                    entry["reversed_by"] = refunded.to_string().into();
                }
            }
            for entry in expected.iter().flatten().filter(|entry| entry["stamp"] == paid.to_string()) {
                let sees_owner = ["everything", "buyer"].contains(&user);
                let shown = ["metadata", "user"].map(|field| entry.get(field).is_some());
                assert_eq!(shown, [sees_owner; 2], "U3: {user} gets {entry} from {path}");
            }
            assert!(user != "everything" || expected.as_ref().is_some_and(|all| !all.is_empty()), "{path}");

            let shown = market.in_console(user, field, query).map(|mut answer| answer["entries"].take());
            assert_eq!(shown, expected.map(Value::from), "U3: {user} asks for {query}");
        }
    }

    for (query, path) in
        [("accounts=", "accounts"), ("accounts=&with=tier%3Dgold", "accounts?metadata[tier]=gold")]
    {
        for (user, _) in users {
            let row = |one: &Value| json!([one["account"], one["balance"], one["limit"], one["state"]]);
            let expected = market.over_api(user, path).map(|accounts| accounts.iter().map(row).collect());
            let shown = market.in_console(user, "accounts", query).map(|mut answer| answer["rows"].take());
            assert_eq!(shown, expected, "U3: {user} asks for {query}");
        }
    }
}

#[test]
fn a_monitor_gets_the_state_of_the_servers_and_nothing_else() {
    let market = Market::start();
    // Lists of accounts stay with a user whose role changes.
    market.user("add demoted --role transfer --names * --accounts 1-3 --treasury");
    for user in ["demoted", "new"] {
        market.user(&format!("add {user} --role monitor"));
        eventually("the role", || market.get(user, "/").1.contains("the role of").then_some(()));

        for path in ["/metrics", "/status", "/readyz"] {
            assert_eq!(market.get(user, path).0, 200, "{path}");
        }
        let pages = ["/", "/console.json", "/console.json?account=1", "/console.json?named=buyer/EUR"];
        let api = ["journal", "books", "accounts", "holds", "accounts/buyer/EUR", "transactions?ref=order-1"];
        for path in pages.map(String::from).into_iter().chain(api.map(|path| format!("/v1/{path}"))) {
            assert_eq!(market.get(user, &path).0, 403, "U4: {user} asks for {path}");
        }

        let run_as_user = |words: &str| {
            let mut command = bank(&Vec::from_iter(words.split(' ')));
            command.env("BANK_CONFIG", &market.local.config).env("BANK_USER", user);
            Running::start(command).finish()
        };
        run_as_user("status").with_code(0);
        for words in ["client balance 1", "client balance buyer/EUR", "client transfer 1 2 3 key k", "export"]
        {
            let ran = run_as_user(words);
            assert!(ran.code != Some(0) && ran.err.contains("role"), "U4: {words}: {ran:?}");
        }
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_the_page_follows_the_rights_of_its_user() {
    let market = Market::start();
    let mut add =
        bank(&["user", "add", "app", "--role", "transfer", "--password", "--config", &market.local.config]);
    add.stdin(File::open(put(market.local.dir.path(), "password", "secret")).expect("the password"));
    Running::start(add).finish().with_code(0);

    let url = format!("https://app:secret@localhost:{}/", market.local.base_port + 201);
    let ca = format!("{}/certificates/ca.crt", market.local.place);
    eventually("the new user", || {
        tool("curl", &["-s", "--cacert", &ca, &url]).contains("<html").then_some(())
    });

    let mut browser = Browser::open(&url);
    let browser = &mut browser;
    let visible = "['verdict', 'stale', 'clusters', 'figures', 'journal', 'lists', 'found'].filter((id) => \
                   document.getElementById(id).checkVisibility()).join()";
    look_up(browser, "#key", "order-1");
    shows(browser, "#found", "buyer/EUR → shop/EUR 50");
    browser.until(&format!("{visible} === 'verdict,clusters,figures,journal,lists,found'"));

    // The search goes on, and nothing remains of the overview or of other accounts.
    market.user("add app --role transfer --names courier/*");
    shows(browser, "#verdict", "You may look up your named accounts");
    browser.until(&format!("{visible} === 'verdict,lists,found' && verdict.className === ''"));
    browser.until(&format!("{}.join() === 'courier/EUR'", texts("#accounts td:first-child")));
    browser.until("!document.body.innerText.includes('buyer')");
    shows(browser, "#found", "shop/EUR → courier/EUR 3");
    shows(browser, "#holds", "courier/EUR → shop/EUR 1");

    click(browser, "#found td a");
    shows(browser, "#found", &format!("Transaction {}", market.paid));
    shows(browser, "#found", &format!("reversed by {}", market.refunded));
    browser.until("!document.querySelector('#found').innerText.includes('invoice')");
    look_up(browser, "#meta", "tier=gold");
    shows(browser, "#found", "courier/EUR");
    look_up(browser, "#search", "buyer/EUR");
    shows(browser, "#found", "Not allowed: app may not read buyer/EUR");

    market.user("add app --role transfer --names courier/* --accounts 1-3");
    shows(browser, "#verdict", "The cluster works");

    // A browser with a window would prompt for a password after the status 401, and keep the page
    // waiting.
    market.user("remove app");
    shows(browser, "#verdict", "You have no access to this console.The server says: no user has this name");
    browser.until(&format!("{visible} === 'verdict' && verdict.className === 'bad'"));
}
