//! Searches, statements and texts on the page.

use serde_json::{Value, json};
use shardpaxosbank::client::Bank;
use shardpaxosbank::client::config_file;
use shardpaxosbank::internal::admin::command::AdminCommand;
use shardpaxosbank::internal::admin::connection as admin;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request, Stamp};
use shardpaxosbank::types::{NodeId, ShardId};

use super::{click, look_up, shows, texts, type_into};
use crate::support::browser::Browser;
use crate::support::processes::Processes;

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// A bank with two accounts, and its console.
struct Shop {
    bank: Bank,
    buyer: Account,
    seller: Account,
    browser: Browser,
}

impl Shop {
    fn pay(&self, key: &str, label: impl FnOnce(Request) -> Request) -> Stamp {
        let payment = Request::transfer(key, &self.buyer, &self.seller, Amount(5));
        self.bank.execute(label(payment)).expect("no limit")
    }

    fn open(&self, name: &str, pairs: Pairs<'_>) -> Stamp {
        let request = Request::open(&name.parse().expect("a name"), Limit::NONE);
        let request = pairs.iter().fold(request, |request, (name, value)| request.metadata(name, value));
        self.bank.execute(request).expect("a new name")
    }

    /// The texts in the fields for the account, the key and the metadata.
    fn form(&mut self) -> Value {
        self.browser.until("[...document.forms[0].querySelectorAll('input')].map((input) => input.value)")
    }

    /// Waits for the answer to a search, and returns the stamps of its entries.
    fn found(&mut self) -> Value {
        let stamps = "[...found.querySelectorAll('td:first-child a')].map((link) => link.title)";
        self.browser.until(&format!("!found.textContent.startsWith('Looking for') && {stamps}"))
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_people_find_what_they_type_and_see_it_whole() {
    let local = Processes::builder().clusters(2).servers(1).up();
    let config = config_file::load(local.config.as_ref()).expect("a sound configuration").context;
    let names = (0..).map(|n| format!("user{n}/EUR").parse::<Account>().expect("a name"));
    let mut in_c1 = names.filter(|name| name.home(&config.topology.placement()) == Some(ShardId(1)));
    let mut shop = Shop {
        bank: Bank::connect(&local.config).expect("a bank"),
        buyer: in_c1.next().expect("a name"),
        seller: in_c1.next().expect("a name"),
        browser: Browser::open(&format!("http://127.0.0.1:{}/", local.base_port + 201)),
    };
    for account in [&shop.buyer, &shop.seller] {
        shop.open(account.as_str(), &[]);
    }

    typed_metadata_is_found(&mut shop);
    a_text_with_two_readings_finds_both(&mut shop);
    a_key_asks_for_its_account(&mut shop);
    an_old_search_leaves_the_form(&mut shop);
    every_view_shows_a_refund(&mut shop);
    back_returns_to_the_page_of_a_statement(&mut shop);
    only_joiners_that_shape_a_text_are_kept(&mut shop);

    // Only the search for reversals needs the other shard.
    admin::ask(&config, NodeId(2), &AdminCommand::Fail).expect("S2 answers");
    look_up(&mut shop.browser, "#search", shop.seller.as_str());
    shows(&mut shop.browser, "#statement", "the bank cannot tell now whether this is reversed");
}

fn typed_metadata_is_found(shop: &mut Shop) {
    let cases: [(&str, Pairs<'_>); 8] = [
        ("company=AT&T", &[("company", "AT&T")]),
        ("R&D=yes", &[("R&D", "yes")]),
        ("file=a%20b+100%", &[("file", "a%20b+100%")]),
        (" invoice = 903 ", &[("invoice", "903")]),
        ("padded= 7", &[("padded", " 7")]),
        ("a=b=c", &[("a=b", "c")]),
        ("order=4&channel=web", &[("order", "4"), ("channel", "web")]),
        ("brand = M&M & sale = 50%25", &[("brand", "M&M"), ("sale", "50%25")]),
    ];
    for (n, (typed, pairs)) in cases.into_iter().enumerate() {
        let name = format!("tagged{n}/EUR");
        let stamp = shop.open(&name, pairs);

        look_up(&mut shop.browser, "#meta", typed);
        assert_eq!(shop.found(), json!([stamp.to_string()]), "{typed}");

        type_into(&mut shop.browser, "#with", typed);
        shop.browser.until(&format!("{}.join() === '{name}'", texts("#accounts td:first-child")));
    }

    // A link puts its pair into the form as one would type it.
    click(&mut shop.browser, "#found td:last-child div:last-child a");
    shows(&mut shop.browser, "#found", "The metadata sale=50%25");
    assert_eq!(shop.form(), json!(["", "", "sale=50%25"]));
}

fn a_text_with_two_readings_finds_both(shop: &mut Shop) {
    let one = shop.open("one/EUR", &[("link", "/?a=1&b=2")]);
    let two = shop.open("two/EUR", &[("link", "/?a=1"), ("b", "2")]);
    shop.open("neither/EUR", &[("link", "/?a=1")]);

    look_up(&mut shop.browser, "#meta", "link=/?a=1&b=2");
    assert_eq!(shop.found(), json!([one.to_string(), two.to_string()]));

    let listed = texts("#accounts td:first-child");
    type_into(&mut shop.browser, "#with", "link=/?a=1&b=2");
    shop.browser.until(&format!("{listed}.join() === 'two/EUR'"));
    click(&mut shop.browser, "#accounts-next");
    shop.browser.until(&format!("{listed}.join() === 'one/EUR'"));
    shop.browser.until("document.querySelector('#accounts-next').disabled");
}

fn a_key_asks_for_its_account(shop: &mut Shop) {
    let stamp = shop.pay("order-1", |payment| payment);

    look_up(&mut shop.browser, "#search", "order-1");
    shows(&mut shop.browser, "#found", "a key or a reference goes into its own field");
    type_into(&mut shop.browser, "#search", "7");
    look_up(&mut shop.browser, "#key", "order-1");
    shows(&mut shop.browser, "#found", "needs the named account that owns it");

    type_into(&mut shop.browser, "#search", "");
    look_up(&mut shop.browser, "#key", "order-1");
    shows(&mut shop.browser, "#found", "To look for the key order-1, enter its account too.");
    look_up(&mut shop.browser, "#search", shop.buyer.as_str());
    assert_eq!(shop.found(), json!([stamp.to_string()]), "the key has waited for its account");
}

fn an_old_search_leaves_the_form(shop: &mut Shop) {
    let stamp = shop.pay("order-2", |payment| payment.reference("cart-2").metadata("cart", "2"));
    let [buyer, seller] = [&shop.buyer, &shop.seller].map(Account::to_string);

    let by_key = [("#search", buyer.as_str()), ("#key", "order-2")];
    let cases: [(Pairs<'_>, &str); 4] = [
        (&by_key, ""),
        (&by_key, &seller),
        (&[("#key", "cart-2")], &seller),
        (&[("#meta", "cart=2")], &seller),
    ];
    for (search, next_account) in cases {
        type_into(&mut shop.browser, "#search", "");
        for (field, text) in search {
            look_up(&mut shop.browser, field, text);
        }
        assert_eq!(shop.found(), json!([stamp.to_string()]), "{search:?}");

        type_into(&mut shop.browser, "#search", next_account);
        assert_eq!(shop.form(), json!([next_account, "", ""]), "after {search:?}");
    }
}

fn every_view_shows_a_refund(shop: &mut Shop) {
    let paid = shop.pay("order-3", |payment| payment.reference("cart-3").metadata("cart", "3"));
    for n in 0..10 {
        shop.pay(&format!("between-{n}"), |payment| payment);
    }
    let refund = format!("reversed by {}", shop.bank.reverse(paid).expect("no limit"));

    for (field, text) in [("#meta", "cart=3"), ("#key", "cart-3"), ("#search", &paid.to_string())] {
        look_up(&mut shop.browser, field, text);
        shows(&mut shop.browser, "#found tbody tr", &refund);
    }

    look_up(&mut shop.browser, "#search", shop.seller.as_str());
    shows(&mut shop.browser, "#statement", "between-9");
    click(&mut shop.browser, "#older");
    shows(&mut shop.browser, "#statement", &refund);
}

fn back_returns_to_the_page_of_a_statement(shop: &mut Shop) {
    shop.pay("first", |payment| payment);
    for n in 0..10 {
        shop.pay(&format!("later-{n}"), |payment| payment);
    }
    let browser = &mut shop.browser;
    look_up(browser, "#search", shop.buyer.as_str());
    shows(browser, "#statement", "later-9");
    browser.until("(day.value = '2999-01-01', day.dispatchEvent(new Event('change')))");
    click(browser, "#older");
    shows(browser, "#statement tbody tr", "first");

    click(browser, "#statement td a");
    shows(browser, "#found", "Transaction ");
    browser.until("(history.back(), true)");
    let top_row = browser.until("past.checkVisibility() && statement.querySelector('tbody tr')?.textContent");
    assert!(top_row.as_str().is_some_and(|row| row.contains("first")), "{top_row}");
    assert_eq!(browser.until("[day.value]"), json!(["2999-01-01"]));

    click(browser, "#newer");
    shows(browser, "#statement", "later-9");
}

fn only_joiners_that_shape_a_text_are_kept(shop: &mut Shop) {
    let kept = [
        // Persian, also after a Latin word, and Sinhala.
        "می\u{200c}خواهم",
        "PDF\u{200c}ها",
        "ශ්\u{200d}රී",
        // A family, a skin tone, a variation selector, and the flag of Scotland.
        "👨\u{200d}👩\u{200d}👧",
        "👩🏽\u{200d}💻",
        "🏳\u{fe0f}\u{200d}🌈",
        "🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}",
    ];
    let disguised = "ad\u{200d}mi\u{200c}n 1\u{200d}2 ب\u{202e}ب 🏴\u{e0061}";
    let as_codes = "ad\\u200dmi\\u200cn 1\\u200d2 ب\\u202eب 🏴\\udb40\\udc61";

    let text = format!("{} {disguised}", kept.join(" "));
    shop.pay("texts", |payment| payment.reference("texts").memo(&text).metadata("note", &text));
    type_into(&mut shop.browser, "#search", "");
    look_up(&mut shop.browser, "#key", "texts");
    shop.found();
    let shown = shop.browser.until(&texts("#found td bdi"));
    let expected = format!("{} {as_codes}", kept.join(" "));
    let copies = shown.as_array().expect("texts").iter().filter(|text| **text == expected);
    assert_eq!(copies.count(), 2, "{shown}");
}
