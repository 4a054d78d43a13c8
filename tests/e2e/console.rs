//! The console in a browser, compared with what clients are told.

mod finding;
mod rights;

use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use shardpaxosbank::client::config_file;
use shardpaxosbank::client::{AccountId, Bank};
use shardpaxosbank::internal::admin::command::AdminCommand;
use shardpaxosbank::internal::admin::connection as admin;
use shardpaxosbank::ledger::{Amount, Limit, Request};
use shardpaxosbank::types::{NodeId, Transfer};

use crate::support::browser::Browser;
use crate::support::processes::{Guest, Processes};
use crate::support::{Running, bank, eventually, put, run, temp};

/// Types into the search field, and waits until the answer begins like this.
fn search(browser: &mut Browser, text: &str, beginning: &str) -> String {
    let text = json!(text);
    let beginning = json!(beginning);
    browser.until(&format!(
        "(document.querySelector('#search').value = {text}, document.forms[0].requestSubmit(), true)"
    ));
    let found = "document.querySelector('#found')";
    let found = browser.until(&format!("{found}.textContent.startsWith({beginning}) && {found}.innerText"));
    found.as_str().expect("text").to_string()
}

/// Waits until the page shows these numbers of committed and aborted transactions.
fn await_totals(browser: &mut Browser, committed: u64, aborted: u64) {
    let totals =
        "[...document.querySelectorAll('[data-total]')].slice(0, 2).map((total) => total.textContent)";
    let shown = format!("{totals}.join(', ')");
    let wanted = format!("{committed} committed, {aborted} aborted");
    let numbers = format!("{totals}.map((text) => parseInt(text))");
    browser.until(&format!("{numbers}[0] >= {committed} && {numbers}[1] >= {aborted}"));
    assert_eq!(browser.until(&shown), wanted);
}

/// Waits until the text of an element begins like this, and returns whether it is red then.
fn is_red(browser: &mut Browser, selector: &str, beginning: &str) -> bool {
    let element = format!("document.querySelector('{selector}')");
    let colour = format!("getComputedStyle({element}).color.match(/\\d+/g).map(Number)");
    let colour = browser.until(&format!("{element}.textContent.startsWith('{beginning}') && {colour}"));
    let [red, green, blue] = [0, 1, 2].map(|part| colour[part].as_u64().expect("a colour"));
    red > 2 * green.max(blue)
}

/// Reads the address that the prompt prints for `console`.
fn console_address(prompt: &mut Running) -> String {
    let address = |line: String| line.split(' ').find(|word| word.starts_with("http://")).map(String::from);
    std::iter::from_fn(|| prompt.line()).find_map(address).expect("an address")
}

/// The tour has transfers across shards, and aborts that reach no log.
#[cfg_attr(feature = "full", test)]
fn interop_the_console_counts_as_the_prompt_does() {
    let (input, mut keys) = std::io::pipe().expect("a pipe");
    let mut command = bank(&["demo", "--interactive"]);
    // The tour leaves its trace in this directory.
    let dir = temp();
    command.stdin(input).env("TMPDIR", dir.path());
    let mut demo = Running::start(command);
    writeln!(keys, "console").expect("it reads");
    let mut browser = Browser::open(&console_address(&mut demo));
    let mut said = std::iter::from_fn(|| demo.line());
    let tour = std::fs::read_to_string(crate::support::data("demo.csv")).expect("the tour");
    let mut committed = 0;
    let mut aborted = 0;
    for _ in tour.lines().filter(|line| line.starts_with(|first: char| first.is_ascii_digit())) {
        writeln!(keys, "next").expect("it reads");
        let summary =
            said.find(|line| line.contains("set ") && line.contains(" committed, ")).expect("a set");
        let before = |word| -> u64 {
            let number = summary.split_once(word).and_then(|(text, _)| text.rsplit(' ').next()?.parse().ok());
            number.unwrap_or_else(|| panic!("no number before {word:?} in {summary}"))
        };
        committed += before(" committed");
        aborted += before(" aborted");
        await_totals(&mut browser, committed, aborted);
    }
    browser.until("document.querySelector('#aborted').textContent.includes('no quorum')");
}

/// JavaScript's numbers cannot hold these odd balances, nor the amount.
#[cfg_attr(feature = "full", test)]
fn interop_large_numbered_amounts_are_exact() {
    let dir = temp();
    let file = put(dir.path(), "large.csv", "1,\"(1, 2, 2)\"\n");
    let size = ["--clusters=2", "--servers=1", "--accounts=6", "--balance=9007199254740997"];
    let mut command = bank(&[&["run", &file, "--interactive"], &size[..]].concat());
    command.stdin(Stdio::piped()).env("TMPDIR", dir.path());
    let mut prompt = Running::start(command);
    prompt.type_in("next\nCF (3, 4, 9007199254740993)\nconsole\n");
    let mut browser = Browser::open(&console_address(&mut prompt));

    let found = search(&mut browser, "2", "Account 2 has ");
    assert!(found.contains("has 9,007,199,254,740,999 units."), "{found}");
    assert_eq!(browser.until(&texts("#found li b")), json!(["9,007,199,254,740,999"]));
    shows(&mut browser, "#doubts li", "moves 9,007,199,254,740,993 from 3 to 4");
}

#[cfg_attr(feature = "full", test)]
fn interop_processes_count_each_transaction_once_and_show_an_outage() {
    let local = Processes::builder().clusters(3).up();
    let path = local.config.clone();
    let config = config_file::load(Path::new(&path)).expect("a sound configuration").context;
    let endpoints = &config.addresses[&NodeId(1)];

    let mut guest = Guest::at(&endpoints.client.to_string());
    for request in [
        "TRANSFER 1 2 1 KEY a",
        "TRANSFER 1 1001 1 KEY b",
        "TRANSFER 2001 3 1 KEY c",
        "TRANSFER 1002 4 1 KEY rent",
    ] {
        assert_eq!(guest.ask(request), "+OK", "{request}");
    }
    assert!(guest.ask("TRANSFER 5 1005 99 KEY too-much").starts_with("-INSUFFICIENT"));
    assert!(guest.ask("TRANSFER 5 5 1 KEY to-itself").starts_with("-INVALID"));
    assert!(guest.ask("BALANCE 9999").starts_with("-UNKNOWNACCOUNT"), "a read is no transaction");

    let library = Bank::connect(&path).expect("a bank");
    let transfer = |from, to, amount| Transfer { from: AccountId(from), to: AccountId(to), amount };
    library.transact("three shards", &[transfer(6, 1006, 1), transfer(1006, 2006, 1)]).expect("it commits");
    library.transact("too much", &[transfer(7, 1007, 99)]).expect_err("it aborts");
    run(&["client", "--config", &path, "transfer", "1008", "8", "99"]);

    let mut browser = Browser::open(&format!("http://{}/", endpoints.admin.as_ref().expect("pages")));
    await_totals(&mut browser, 5, 4);
    let figures = "[...document.querySelectorAll('tr[data-server]')].map((row) => row.innerText)";
    browser.until(&format!(
        "{figures}.filter((row) => /\\t[\\d.]+\\t[\\d.,]+ [µm]?s\\t/.test(row)).length === 9"
    ));
    assert!(!is_red(&mut browser, "#verdict", "All 3 clusters work"));

    for server in [5, 6] {
        admin::ask(&config, NodeId(server), &AdminCommand::Fail).expect("it answers");
    }
    assert!(is_red(&mut browser, "#verdict", "C2 has no majority"));
    assert!(is_red(&mut browser, ".cluster:nth-child(2) > p", ""));
    search(&mut browser, "1001", "No leader of C2 confirms the balance");
    browser.until("document.querySelector('#found').textContent.split('11stale: ').length === 4");
}

fn shows(browser: &mut Browser, selector: &str, text: &str) {
    let node = format!("document.querySelector('{selector}')");
    browser.until(&format!("{node}?.checkVisibility() && {node}.textContent.includes({})", json!(text)));
}

/// Clicks an element as soon as it is enabled.
fn click(browser: &mut Browser, selector: &str) {
    let node = format!("document.querySelector('{selector}')");
    browser.until(&format!("!{node}.disabled && ({node}.click(), true)"));
}

/// Replaces the text in a field, with the events of a keyboard.
fn type_into(browser: &mut Browser, selector: &str, text: &str) {
    let field = format!("document.querySelector('{selector}')");
    let edit =
        if text.is_empty() { "'delete'".into() } else { format!("'insertText', false, {}", json!(text)) };
    browser.until(&format!(
        "{field}.checkVisibility() && ({field}.focus(), {field}.select(), document.execCommand({edit}), true)"
    ));
}

/// Types into a field of the search, and submits the form.
fn look_up(browser: &mut Browser, selector: &str, text: &str) {
    type_into(browser, selector, text);
    click(browser, "form button");
}

/// Returns an expression for the texts of all elements that match.
fn texts(selector: &str) -> String {
    format!("[...document.querySelectorAll('{selector}')].map((node) => node.textContent)")
}

fn the_lists_are_shown(browser: &mut Browser, guest: &mut Guest) {
    for n in 10..22 {
        guest.stamp(&format!("OPEN s{n}/USD"));
    }
    guest.stamp(&format!("DEPOSIT s10/USD {} KEY in", i64::MAX));
    guest.stamp("HOLD s10/USD s11/USD 1500 KEY card TTL 3600 REF <b>&order DATE 2026-01-31");
    shows(browser, "#holds", "s10/USD → s11/USD 1,500");
    shows(browser, "#latest", "2026-01-31");
    shows(browser, "#accounts", "s10/USD9,223,372,036,854,775,807");
    shows(browser, "#books", "USD9,223,372,036,854,775,807");
    click(browser, "#accounts-next");
    shows(browser, "#accounts tbody tr", "s19/USD");
    browser.until("(prefix.value = 's2', prefix.dispatchEvent(new Event('input')))");
    shows(browser, "#accounts tbody tr", "s20/USD");
    click(browser, "#holds td:last-child a");
    shows(browser, "#found", "The reference <b>&order");
    shows(browser, "#found tbody", "holds10/USD");
    metadata_is_shown_and_found(browser, guest);
    for width in [390, 1280] {
        let screen = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        browser.call("Emulation.setDeviceMetricsOverride", screen);
        browser.until(&format!("innerWidth === {width} && books.scrollWidth <= books.clientWidth"));
    }
}

fn metadata_is_shown_and_found(browser: &mut Browser, guest: &mut Guest) {
    guest.stamp("METADATA s21/USD META tier gold META note <img>&=%");
    browser.until("(input => (input.value = 'tier=gold', input.dispatchEvent(new Event('input'))))(document.querySelector('#with'))");
    shows(browser, "#accounts tbody tr", "s21/USD");
    shows(browser, "#accounts tbody tr", "note = <img>&=%");

    click(browser, "#accounts td:last-child a");
    shows(browser, "#found", "The metadata note=");
    shows(browser, "#found tbody", "metadatas21/USD");
    browser.until("document.querySelector('main img') === null");
}

/// The account has two lines and the balance 2^53 + 1, and the page shows it.
fn the_books_are_shown(browser: &mut Browser, bank: &Bank, name: &str) {
    let account = name.parse().expect("a name");
    let withdraw =
        |n| Request::withdraw(&format!("<b>&{n}"), &account, Amount(2)).memo("<img src=x>\r\n\u{202e}");
    let stamps: Vec<_> = (1..=9).map(|n| bank.execute(withdraw(n)).expect("it is covered")).collect();
    let newest = "<b>&9<img src=x>\\u000d\n\\u202e-29,007,199,254,740,975";
    shows(browser, "#statement tbody tr", newest);
    shows(browser, "#curve", "0 to 9,007,199,254,740,993");
    shows(browser, "#curve .number", "9,007,199,254,740,975");
    shows(browser, "#books", "The books add up.");
    shows(browser, "#books tbody", "EUR9,007,199,254,740,9759,007,199,254,740,975");
    shows(browser, "#latest tbody tr", "<b>&9");
    browser.until("document.querySelector('main :is(img, bdi *)') === null");

    click(browser, "#older");
    shows(browser, "#statement tbody tr", &format!("open{name} limit 5"));
    browser.until("document.querySelector('#older').disabled");
    click(browser, "#newer");
    shows(browser, "#statement tbody tr", newest);
    click(browser, "#statement td:nth-child(4) a");
    shows(browser, "#found", &format!("The key <b>&9 of {name}"));
    shows(browser, "#found tbody", newest);
    click(browser, "#found td a");
    shows(browser, "#found", &format!("Transaction {}", stamps[8]));
    shows(browser, "#found tbody", &format!("{name} → world/EUR 2"));
    let reversal = bank.reverse(stamps[8]).expect("it is covered");
    shows(browser, "#found tbody", &format!("reversed by {reversal}"));
    shows(browser, "#latest tbody", &format!("reversed by {reversal}"));
}

#[cfg_attr(feature = "full", test)]
fn a_payment_shows_its_reversal_by_stamp_and_by_key() {
    let local = Processes::builder().accounts(1000).balance(10).up();
    let bank = Bank::connect(&local.config).expect("a bank");
    let [buyer, shop, fees] = ["buyer/EUR", "shop/EUR", "fees/EUR"].map(|name| name.parse().expect("a name"));
    for account in [&buyer, &shop, &fees] {
        bank.execute(Request::open(account, Limit::NONE)).expect("a new name");
    }
    let sale = |key| Request::transfer(key, &buyer, &shop, Amount(50)).and_transfer(&shop, &fees, Amount(1));
    let [kept, returned] = ["kept", "returned"].map(|key| bank.execute(sale(key)).expect("no limit"));
    let reversal = bank.reverse(returned).expect("no limit");
    for (key, stamp, expected) in
        [("kept", kept, Value::Null), ("returned", returned, reversal.to_string().into())]
    {
        for (field, search) in
            [("stamp", format!("stamp={stamp}")), ("key", format!("owner={buyer}&key={key}"))]
        {
            let entry = eventually("an answer", || {
                let response = local.page(1, &format!("/console.json?{search}"));
                let page: Value = serde_json::from_str(&response[response.find('{')?..]).expect("JSON");
                page[field]["entries"].get(0).filter(|entry| entry["is_reversal_unknown"].is_null()).cloned()
            });
            assert_eq!(entry["reversed_by"], expected, "{entry}");
            assert_eq!(entry.to_string().contains("fees"), field == "stamp", "{entry}");
        }
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_people_see_the_bank_and_find_accounts_and_transactions() {
    let bank = Processes::builder().accounts(1000).balance(10).up();
    let config = config_file::load(Path::new(&bank.config)).expect("a sound configuration").context;
    let endpoints = &config.addresses[&NodeId(2)];
    let mut guest = Guest::at(&endpoints.client.to_string());
    let id = format!("{}:1", guest.ask("SESSION"));
    assert_eq!(guest.ask(&format!("TRANSFER 7 8 3 ID {id}")), "+OK");
    assert!(guest.ask("TRANSFER 7 8 3000 KEY too-much").starts_with("-INSUFFICIENT"));

    let admin = endpoints.admin.as_ref().expect("pages");
    let mut browser = Browser::open(&format!("http://{admin}/"));
    let verdict = |line: &str| format!("document.querySelector('#verdict').textContent === '{line}'");
    browser.until(&verdict("The cluster works, and all of its servers are up."));
    browser.until("document.querySelector('.cluster').textContent.includes('leads')");
    browser.until("document.querySelector('#aborted').textContent.includes('insufficient balance')");
    browser.until("document.querySelectorAll('svg path.main').length === 2");

    let balance = bank.run("client", &["balance", "8"]).with_code(0).out;
    assert_eq!(balance, "13\n");
    search(&mut browser, "8", "Account 8 has 13 units.");
    let servers = "[...document.querySelectorAll('#found li b')].map((displayed) => displayed.textContent)";
    let displayed = browser.until(&format!("{servers}.length === 3 && {servers}"));
    assert_eq!(displayed, json!(["13", "13", "13"]));

    search(&mut browser, &id, &format!("Transaction {id} is committed."));
    search(&mut browser, "D1-77:1", "Transaction D1-77:1 was never seen");
    search(&mut browser, "1001", "Not found: an account is a whole number from 1 to 1000.");
    let marked = search(&mut browser, "<b>x", "Not found: a transaction is SESSION:NUMBER");
    assert!(!marked.contains('<'), "{marked}");
    search(&mut browser, "alice/eur", "Not found: a named account");

    let name = "<i>a&b=c/EUR";
    search(&mut browser, name, &format!("The bank tells no balance of {name}.UNKNOWNACCOUNT"));
    guest.stamp(&format!("OPEN {name} LIMIT 5"));
    guest.stamp(&format!("DEPOSIT {name} 9007199254740993 KEY in"));
    let found =
        search(&mut browser, name, &format!("Account {name} in C1 has the balance 9,007,199,254,740,993."));
    assert!(found.contains("limit: 5"), "{found}");
    let figures = "1 named account, 1 key, 0 reservations; clocks ";
    browser.until(&format!("document.querySelector('.ledger').textContent.startsWith('{figures}')"));

    the_books_are_shown(&mut browser, &Bank::connect(&bank.config).expect("a bank"), name);
    the_lists_are_shown(&mut browser, &mut guest);

    admin::ask(&config, NodeId(3), &AdminCommand::Fail).expect("S3 answers");
    browser.until("document.querySelector('#verdict').textContent.includes('S3 is down')");
    let fetched = "performance.getEntriesByType('resource').map((entry) => entry.name)";
    let own = format!("{fetched}.every((name) => name.startsWith('http://{admin}/console.json?'))");
    browser.until(&own);
}
