//! The page of `bank run --trace`, in a browser, compared with the output of `--json`.

mod generated;
pub mod page;
mod whole_run;

use serde_json::{Value, json};
use shardpaxosbank::config::Topology;
use shardpaxosbank::types::AccountId;

use crate::support::programs::tool;
use crate::support::{Ran, data, put, run, temp};

/// Opens a copy of a page in a browser and runs a script there, which returns a value. `width` is
/// that of a frame, because a window has a minimum.
fn in_browser(dir: &std::path::Path, page: &str, width: u32, script: &str) -> Value {
    let script = format!(
        "<script>const said = (() => {{ {script} }})();\
         const node = document.createElement('pre'); node.id = 'said';\
         node.textContent = JSON.stringify(said); parent.document.body.append(node);</script></body>"
    );
    put(dir, "inner.html", &page.replace("</body>", &script));
    let outer =
        format!("<body><iframe src='inner.html' style='width:{width}px;height:768px'></iframe></body>");
    let url = format!("file://{}", put(dir, "outer.html", &outer));
    let profile = format!("--user-data-dir={}", dir.join("browser").display());
    let flags = ["--headless", "--no-sandbox", "--disable-gpu", "--allow-file-access-from-files"];
    let seen =
        tool("chromium", &[&flags[..], &["--window-size=1500,900", &profile, "--dump-dom", &url]].concat());
    let said = seen.split_once("<pre id=\"said\">").and_then(|(_, rest)| rest.split_once("</pre>"));
    let said = said.unwrap_or_else(|| panic!("the script said nothing: {seen}")).0;
    let text = said.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&");
    serde_json::from_str(&text).unwrap_or_else(|e| panic!("{e}: {text}"))
}

/// What the list of the page shows for a row of the output.
fn shown(row: &Value) -> Value {
    let text = |key: &str| row[key].as_str().unwrap_or_default().to_string();
    let units = |count: &Value| if count == 1 { "1 unit".to_string() } else { format!("{count} units") };
    let what = match row["kind"].as_str() {
        Some("transfer") => format!("{} → {}: {}", row["from"], row["to"], units(&row["amount"])),
        Some("balance") => format!("Balance of {}", row["account"]),
        Some("fail") => format!("{} fails", text("server")),
        _ => format!("{} returns", text("server")),
    };
    let outcome = match row["outcome"].as_str() {
        Some("ok") => units(&row["balance"]),
        Some("aborted") => format!("aborted: {}", text("reason")),
        Some(outcome) => outcome.into(),
        None => "done".into(),
    };
    let latency = row.get("latency_us").map_or(String::new(), |us| format!("{us} µs"));
    json!([row["n"].to_string(), what, outcome, latency])
}

#[cfg_attr(feature = "full", test)]
fn interop_the_page_of_a_traced_run_says_what_the_output_says_and_explains_it() {
    let dir = temp();
    let place = dir.path().join("trace");
    let file = data("demo.csv").display().to_string();
    let ran: Ran = run(&["run", &file, "--json", "--trace", &place.display().to_string()]).with_code(0);
    assert!(ran.err.contains("trace: ") && ran.err.contains("index.html"), "{}", ran.err);
    let sets = ran.sets();
    let page = std::fs::read_to_string(place.join("index.html")).expect("the page");
    assert!(!["src=", "@import", "url("].iter().any(|part| page.contains(part)), "nothing is fetched");

    let list = "return [...document.querySelectorAll('.row')].map((row) => \
                [...['n', 'what', 'outcome'].map((name) => row.querySelector('.' + name).textContent), \
                row.querySelector('.latency').title]);";
    let rows = sets.iter().flat_map(|set| set["results"].as_array().expect("rows"));
    let expected: Vec<Value> = rows.map(shown).collect();
    let Value::Array(mut listed) = in_browser(dir.path(), &page, 1400, list) else { panic!("no rows") };
    let before_sets = Vec::from_iter(listed.extract_if(.., |row| row[0] == "0"));
    assert_eq!(listed, expected);
    assert!(before_sets.iter().all(|row| row[1] == "Before the first row"), "{before_sets:?}");

    // Each step of the transfer from 501 to 1650, with its explanation, as somebody would click
    // through it. On a telephone, the list leads to the same page.
    let click = "document.querySelector('.row[data-key=\"2.1\"]').click(); open('2.1');\
                 const steps = [...document.querySelectorAll('.step')].map((step) => { step.click(); return [\
                 step.dataset.role, step.textContent, $('dock').textContent]; });\
                 return { title: document.querySelector('#story h2').textContent, steps,\
                 story: $('story').textContent, fits: document.documentElement.scrollWidth <= innerWidth };";
    for width in [1400, 400] {
        let said = in_browser(dir.path(), &page, width, click);
        assert_eq!(
            (&said["title"], &said["fits"]),
            (&json!("15 units from account 501 to account 1650"), &json!(true))
        );
        let story = said["story"].as_str().expect("text");
        for part in
            ["Shard D1 voted YES", "Shard D2 voted YES", "both votes are YES and stored safely", "S1", "S6"]
        {
            assert!(story.contains(part), "{part}: {story}");
        }
        let steps = said["steps"].as_array().expect("steps");
        let text = |step: &Value, part: usize| step[part].as_str().expect("text").to_string();
        let at =
            |role: &str| steps.iter().position(|step| step[0] == role).unwrap_or_else(|| panic!("no {role}"));
        let order =
            ["Ask", "Request", "Accept", "Accepted", "Applied", "Answer", "Decision", "Reply"].map(at);
        assert!(order.is_sorted(), "{order:?}");
        assert!(steps.iter().all(|step| text(step, 2).contains("What if the coordinator had died")));
        assert!(text(&steps[at("Ask")], 2).contains("No server had heard of the transfer"));
        assert!(text(&steps[at("Decision")], 2).contains("would still have been committed"));
        assert!(
            text(&steps[steps.len() - 1], 2).contains("Nothing: both shards had carried out the outcome")
        );
        let moved: String = steps.iter().map(|step| text(step, 1)).collect();
        let balances = &sets[1]["modified"]["501"]["S1"];
        assert!(moved.contains(&format!("501: 18 → {balances}")), "{moved}");
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_the_page_tells_both_stories_of_a_partition() {
    for (name, role, fate) in [("adopted", "Adopts", "committed"), ("overwritten", "Overwrites", "aborted")] {
        let dir = temp();
        let file = data(&format!("partition/{name}.csv")).display().to_string();
        run(&["run", &file, "--trace", &dir.path().display().to_string()]).with_code(0);
        let page = std::fs::read_to_string(dir.path().join("index.html")).expect("the page");
        let script = "open('1.2'); const story = $('story').textContent; open('2.1');\
                      return { story, roles: [...document.querySelectorAll('.step')].map((step) => step.dataset.role) };";
        let said = in_browser(dir.path(), &page, 1400, script);
        assert!(said["story"].as_str().expect("text").contains("but no majority did"), "{said}");
        assert!(said["story"].as_str().expect("text").contains(&format!("unknown, then {fate}")), "{said}");
        assert!(said["story"].as_str().expect("text").contains("The client hears “unknown”"), "{said}");
        let roles = said["roles"].as_array().expect("steps");
        let place = |role: &str| roles.iter().position(|other| other == role);
        assert!(place(role).is_some() && place("Leads") <= place(role), "{said}");
    }
}

/// A transfer that S1 accepts alone, and that S2 adopts in the same set.
const ADOPTION: [&str; 4] = ["partition [S1] [S2] [S3]", "(100, 200, 3)", "partition [S1, S2] [S3]", "heal"];

#[test]
fn the_data_of_a_promise_has_the_value_that_it_carries() {
    let dir = temp();
    let page = page_of(dir.path(), &ADOPTION);
    // On a busy machine, S1 may need more than one round to become the leader.
    assert!(page.contains(".S1\",\"(100, 200, 3)\"]]]"), "no step reports the transfer with its ballot");
}

#[cfg_attr(feature = "full", test)]
fn interop_the_page_of_an_adoption_names_both_leaders_and_the_promised_value() {
    let dir = temp();
    let page = page_of(dir.path(), &ADOPTION);

    let heads = "return ['1.2', '1.3'].map((key) => { open(key);\
                 return [...document.querySelectorAll('.names small')].map((word) =>\
                 word.parentNode.firstChild.textContent + word.textContent); });";
    let heads = in_browser(dir.path(), &page, 1400, heads);
    assert_eq!(heads, json!([["S1 old leader", "S2 new leader"], ["S1 old leader", "S2 new leader"]]));

    for width in [400, 1366] {
        let row = in_browser(dir.path(), &page, width, &format!("{LOOK} open('1.3'); return look();"));
        let promise = assert_arrows(&row["labels"], &["Promise ("]);
        assert!(promise[0].ends_with(" with (100, 200, 3)"), "{promise:?}");
        assert_says(&row, &["S1 promises to follow S2, and reports (100, 200, 3) in slot "]);
        assert_eq!([&row["clashes"], &row["fits"]], [&json!(0), &json!(true)], "{row}");
    }
}

/// The page of a set with these rows.
fn page_of(dir: &std::path::Path, rows: &[&str]) -> String {
    let place = dir.join("trace");
    let rows: Vec<String> = rows.iter().map(|row| format!(",\"{row}\"\n")).collect();
    let file = put(dir, "rows.csv", &format!("1{}", rows.concat()));
    run(&["run", &file, "--json", "--trace", &place.display().to_string()]).with_code(0);
    std::fs::read_to_string(place.join("index.html")).expect("the page")
}

/// Defines `look`, which describes the row that is open as somebody sees it. `astray` counts the
/// lost messages that end on a line, and `clashes` the labels that cover each other. `early` says
/// that a follower applies a slot above the message from which it has learned of it.
const LOOK: &str = "const all = (query) => [...document.querySelectorAll(query)];\
    const box = (node) => node.getBoundingClientRect();\
    const covers = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;\
    const look = () => { const labels = all('.label > span'), crosses = all('.lost .cross').map(box); return {\
      address: location.hash, title: $('story').querySelector('h2').textContent, top: box($('items')).top,\
      labels: labels.map((label) => label.textContent),\
      seen: labels.filter((label) => box(label).bottom <= innerHeight).map((label) => label.textContent),\
      text: $('story').textContent, lost: crosses.length,\
      astray: crosses.filter((cross) => all('.life').some((line) => covers(cross, box(line)))).length,\
      clashes: labels.filter((a) => labels.some((b) => a !== b && covers(box(a), box(b)))).length,\
      early: tx.items.some((item, i) => item.role === 'Applied' && !item.byLeader && item.members.some((own) =>\
        tx.items.slice(i).flatMap((below) => below.members).some((told) => told.to === own.from && told.alsoLearn\
          && told.lasted >= 0 && told.at + told.lasted <= own.at))),\
      fits: $('main').scrollWidth <= $('main').clientWidth }; };";

/// Looks at every row of a page by its address, on a laptop and on a telephone. Checks that all
/// of them are readable, and returns those of the file as the laptop shows them.
fn looks(dir: &std::path::Path, page: &str) -> Vec<Value> {
    let script = format!(
        "{LOOK} return ROWS.map(({{ key }}) => {{ location.hash = key; follow(); return look(); }});"
    );
    let [_, laptop] = [400, 1366].map(|width| {
        let Value::Array(rows) = in_browser(dir, page, width, &script) else { panic!("no rows") };
        for row in &rows {
            assert_eq!(
                [&row["astray"], &row["clashes"], &row["fits"]],
                [&json!(0), &json!(0), &json!(true)],
                "{row}"
            );
            assert_eq!(row["early"], false, "{row}");
            let text = row["text"].as_str().expect("text");
            assert!(!["undefined", "NaN", "null"].iter().any(|part| text.contains(part)), "{text}");
        }
        rows
    });
    laptop.into_iter().filter(|row| row["address"] != "#1.0").collect()
}

/// Checks that labels which begin with these words appear in this order, and returns them.
fn assert_arrows(labels: &Value, names: &[&str]) -> Vec<String> {
    let mut rest = labels.as_array().expect("labels").iter().filter_map(Value::as_str);
    let mut next = |name| rest.find(|label| label.starts_with(name)).map(String::from);
    names.iter().map(|name| next(*name).unwrap_or_else(|| panic!("{name} of {names:?}: {labels}"))).collect()
}

fn assert_says(row: &Value, parts: &[&str]) {
    let text = row["text"].as_str().expect("text");
    for part in parts {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_the_page_opens_on_a_transfer_across_shards_whose_arrows_have_the_names_of_a_lecture() {
    let dir = temp();
    let page = page_of(dir.path(), &["(1, 2, 1)", "(3, 1003, 99)", "(100, 1501, 8)"]);
    let first = in_browser(dir.path(), &page, 1366, &format!("{LOOK} return look();"));
    assert_eq!(first["address"], "#1.3", "the first one that committed");
    assert!(first["top"].as_f64().expect("pixels") < 150.0, "{first}");
    let voting = ["Request", "2PC PREPARE", "Accept (", "Accepted (", "2PC VOTE YES", "Reply", "2PC COMMIT"];
    assert_arrows(&first["seen"], &voting[..1]);
    assert_arrows(&first["labels"], &voting);
    let labels = assert_arrows(&first["labels"], &["2PC COMMIT", "Accept (ballot ", "Learn (ballot "]);
    assert_arrows(&first["labels"], &["2PC COMMIT", "Accepted (ballot ", "2PC ACK"]);
    assert!(labels[1].contains(".S") && labels[1].contains(", slot "), "{labels:?}");
    assert_says(
        &first,
        &["Paxos, phase 2a", "It has nothing to do with the Prepare of Paxos", "100: 10 → 2"],
    );

    let rows = looks(dir.path(), &page);
    assert_eq!(rows[0]["title"], "1 unit from account 1 to account 2");
    assert!(!rows[0]["labels"].to_string().contains("2PC"), "one shard needs no votes");
    assert_arrows(&rows[1]["labels"], &["2PC PREPARE", "2PC VOTE NO", "Reply"]);

    let linked = "return ['1.1/2', '7.7'].map((place) => { location.hash = place; follow();\
                  return [location.hash, $('dock').hidden]; });";
    assert_eq!(in_browser(dir.path(), &page, 1366, linked), json!([["#1.1/2", false], ["#7.7", true]]));
}

#[cfg_attr(feature = "full", test)]
fn interop_an_election_and_an_abort_for_lack_of_a_quorum_have_diagrams() {
    let dir = temp();
    let rows = ["(1, 2, 1)", "LF", "(1, 1001, 1)", "F(S5)", "F(S6)", "(2, 1002, 1)", "(1002)"];
    let rows = looks(dir.path(), &page_of(dir.path(), &rows));
    assert_arrows(&rows[1]["labels"], &["Prepare (ballot ", "Promise (ballot "]);
    assert_says(&rows[1], &["Paxos, phase 1: an election", "was elected leader of D1"]);
    assert!(rows[1]["lost"].as_u64() > Some(0), "nothing reaches the old leader");
    assert_says(&rows[4], &["Shard D2 needs 2 of its 3 servers"]);
    for row in &rows[5..] {
        assert_arrows(&row["labels"], &["Who leads?", "Reply"]);
        assert_says(row, &["aborted: no-quorum", "S5 down", "S5 and S6 were down"]);
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_the_shards_finish_the_transfer_of_a_dead_coordinator_whose_lock_is_in_the_way() {
    let dir = temp();
    let rows = looks(dir.path(), &page_of(dir.path(), &["CF (700, 2700, 8)", "(700, 701, 5)"]));
    // The shard that takes over logs its own query after the answer of the other one (T7).
    let query = ["2PC QUERY", "Accept (", "2PC VOTE YES", "Accept (", "2PC COMMIT", "2PC ACK"];
    assert_arrows(&rows[0]["labels"], &[&["2PC PREPARE", "2PC VOTE YES", "Reply"], &query[..]].concat());
    let end = ["The coordinator dies", "accounts 700 and 2700 stayed locked", "committed among themselves"];
    assert_says(&rows[0], &end);
    let text = |row: usize| rows[row]["text"].as_str().expect("text");
    assert!(!text(0).contains("If the coordinator had died") && !text(0).contains("passed the result on"));
    assert_says(&rows[1], &["700 locked by row 1", "account 700 was locked by row 1", "Row 1: 8 units"]);
    assert!(text(1).matches("Attempt ").count() <= 2, "{}", text(1));
}

#[cfg_attr(feature = "full", test)]
fn interop_locks_outlast_a_leader_and_a_majority_and_a_fence_writes_no() {
    let dir = temp();
    let rows = [
        "CF (700, 2700, 8)",
        "LF",
        "F(S8)",
        "F(S9)",
        "(1)",
        "R(S8)",
        "CF1 (900, 2900, 8)",
        "CF1 (5, 2005, 11)",
    ];
    let rows = looks(dir.path(), &page_of(dir.path(), &rows));
    assert_arrows(&rows[0]["labels"], &["2PC VOTE YES", "Reply", "Promise (", "2PC QUERY", "2PC COMMIT"]);
    assert_says(&rows[0], &["of D1, and held the same lock", "D3 lost its majority", "S8 came back"]);
    assert_arrows(
        &rows[6]["labels"],
        &["2PC PREPARE", "2PC VOTE YES", "2PC QUERY", "2PC VOTE NO", "2PC ABORT"],
    );
    assert!(!rows[6]["labels"].to_string().contains("Reply"), "the client gets no answer");
    assert_says(&rows[6], &["finds no vote, and writes NO", "before it had asked D3", "available again"]);
    assert_says(&rows[0], &["first led shard D1. It checked account 700", "took over as the leader"]);
    assert_says(&rows[7], &["It asked only one shard to vote, and died", "voted NO"]);
}

/// Each kind of row, and what the page has to say about it.
const KINDS: [(&str, &[&str]); 9] = [
    ("HOLD (200, 501, 5) KEY t TTL 60", &["Reserve 5 units", "Account 200 had 10 units", "200: 10 → 5"]),
    ("(200, 502, 7)", &["account 200 has only 5 units, too few for 7"]),
    (
        "POST (200, 501, 4) KEY t",
        &["Spend reserved money: 4 units", "was reserved under this key", "200: 5 → 6"],
    ),
    ("POST (200, 501, 4) KEY t", &["The same was done before under this key"]),
    ("HOLD (200, 1501, 2) KEY u TTL 60", &["inside one shard", "This concerns only account 200"]),
    ("VOID (200) KEY u", &["Release the reserved money of account 200", "is available again", "200: 4 → 6"]),
    ("(310, 311, 1) (311, 312, 12)", &["account 311 has only 10 units, too few for 11"]),
    (
        "(300, 1300, 1) (301, 2300, 2)",
        &[
            "The client wants to make 2 transfers together",
            "across 3 shards",
            "accounts 300 and 301 have enough",
        ],
    ),
    ("(310, 9000, 1)", &["whether account 9000 exists", "there is no such account"]),
];

#[cfg_attr(feature = "full", test)]
fn interop_every_kind_of_row_has_texts_that_fit() {
    let dir = temp();
    let page = page_of(dir.path(), &KINDS.map(|(row, _)| row));

    let accounts: Vec<u64> = (1..20_000).step_by(333).collect();
    let read = format!(
        "const texts = ROWS.filter(({{ row }}) => row.n > 0).map(({{ key }}) => {{ open(key); return $('story').textContent +\
         [...document.querySelectorAll('.step')].map((step) => {{ step.click(); return $('dock').textContent; }}); }});\
         return {{ texts, shards: {accounts:?}.map(ABOUT.shardOf) }};"
    );
    let said = in_browser(dir.path(), &page, 1400, &read);
    for ((row, parts), text) in KINDS.iter().zip(said["texts"].as_array().expect("a text for each row")) {
        let text = text.as_str().expect("text");
        for part in *parts {
            assert!(text.contains(part), "{row}: {part}: {text}");
        }
        assert!(!["undefined", "NaN", "account ,"].iter().any(|part| text.contains(part)), "{row}: {text}");
        let is_wide = row.contains("2300");
        assert!(!is_wide || !text.to_lowercase().contains("both"), "{row} concerns three shards: {text}");
    }
    // A bank may have got accounts after its foundation.
    let homes = accounts.iter().map(|account| Topology::default().unmoved().home_of(AccountId(*account)));
    assert_eq!(said["shards"], json!(homes.collect::<Vec<_>>()));
}

#[test]
fn a_trace_needs_servers_in_the_same_process() {
    let dir = temp();
    let config = dir.path().join("bank");
    let file = data("demo.csv").display().to_string();
    let config = config.display().to_string();
    run(&["init", &config, "--config-only"]).with_code(0);
    let place = dir.path().join("trace");
    let toml = format!("{config}/cluster.toml");
    let shown = place.display().to_string();
    let ran = run(&["run", &file, "--config", &toml, "--trace", &shown]).with_code(2);
    assert!(ran.err.contains("--trace") && ran.err.contains("same process"), "{}", ran.err);
    assert!(!place.exists());
}
