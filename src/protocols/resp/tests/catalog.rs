//! Tests that `COMMAND` describes the requests that the parser accepts.

use super::{parse, words};
use crate::ledger::grammar::usage::Arg;
use crate::protocols::resp::catalog::{all, answer};
use crate::protocols::resp::{Command, Protocol};

/// All spellings of an argument, with a valid example for each value.
fn spellings(arg: Arg) -> Vec<String> {
    let product = |first: Vec<String>, second: Vec<String>| -> Vec<String> {
        first.iter().flat_map(|a| second.iter().map(move |b| format!("{a} {b}"))).collect()
    };
    match arg {
        Arg::Number("index") => vec!["0".into()],
        Arg::Number(_) => vec!["2".into()],
        Arg::Text("from" | "account" | "payer") => vec!["a/EUR".into()],
        Arg::Text("to") => vec!["b/EUR".into()],
        Arg::Text("day") => vec!["2026-11-30".into()],
        Arg::Text("stream" | "journal") => vec!["journal".into()],
        Arg::Text("time" | "start" | "end" | "stamp") => vec!["1798236286123-145600000002".into()],
        Arg::Text("row") => vec!["fAAAAAAAAAAAAAAAAAAAAAAAA".into()],
        Arg::Text("code") => vec!["EUR".into()],
        // A request lists each name of metadata once.
        Arg::Text("name") => vec!["name#".into()],
        Arg::Text(_) => vec!["D1-2:7".into()],
        Arg::ByKind { .. } => spellings(arg.widest()),
        Arg::Word(word) => vec![word.into()],
        Arg::After(keyword, value) => product(vec![keyword.into()], spellings(*value)),
        Arg::Optional(inner) => [vec![String::new()], spellings(*inner)].concat(),
        Arg::Many(one) => [spellings(*one), product(spellings(*one), spellings(*one))].concat(),
        Arg::OneOf(_, choices) => choices.iter().flat_map(|choice| spellings(*choice)).collect(),
        Arg::All(_, parts) => parts.iter().map(|part| spellings(*part)).fold(vec![String::new()], product),
    }
}

/// The reply to a request, on one line and without the lengths of strings.
fn ask(line: &str) -> String {
    let Ok(Command::Command(query)) = parse(&words(line)) else { panic!("{line} is refused") };
    let mut bytes = Vec::new();
    answer(&query).encode(Protocol::Resp3, &mut bytes);
    let text = String::from_utf8(bytes).expect("text");
    text.lines().filter(|line| !line.starts_with('$')).collect::<Vec<_>>().join(" ")
}

#[test]
fn every_described_form_is_accepted() {
    for (_, request) in all() {
        for rest in spellings(Arg::All("", request.args)) {
            let rest = String::from_iter(
                rest.split_inclusive('#').enumerate().map(|(n, part)| part.replace('#', &n.to_string())),
            );
            let line = format!("{} {rest}", request.name);
            let numbered = line.replace("a/EUR", "1").replace("b/EUR", "2");
            let is_accepted = [&line, &numbered].iter().any(|line| parse(&words(line)).is_ok());
            // These options need a key. A list needs a transfer.
            let has_options = ["FORCE", "MEMO", "DATE", "REF", "META", "KEEPKEY"]
                .iter()
                .any(|option| line.contains(option));
            let lacks_key = request.name == "transfer" && has_options && !line.contains(" KEY ");
            let is_empty = request.name == "transact" && !line.contains("b/EUR");
            let lacks_post = request.name == "transact" && line.contains("HOLD") && !line.contains("POST");
            let is_empty = is_empty
                || request.name == "metadata" && !["META", "UNSET"].iter().any(|word| line.contains(word));
            // Only a reply has a valid cursor.
            assert_eq!(
                is_accepted,
                !lacks_key && !is_empty && !lacks_post && !line.contains("CURSOR"),
                "{line}"
            );
        }
    }
}

#[test]
fn requests_are_described_as_redis_describes_its_own() {
    let count = all().count();
    assert_eq!(ask("COMMAND COUNT"), format!(":{count}"));
    assert!(ask("COMMAND LIST").starts_with(&format!("*{count} transfer balance ")));
    assert!(ask("COMMAND").starts_with(&format!("*{count} *10 transfer :-4 *1 +write ")));
    assert!(ask("COMMAND DOCS").starts_with(&format!("%{count} transfer %3 summary ")));
    assert_eq!(ask("COMMAND INFO get TXN"), "*2 _ *10 txn :2 *1 +readonly :0 :0 :0 *0 *0 *0 *0");
    let docs = ask("command docs get History");
    let arguments = "group bank arguments *2 %2 name account type string \
                     %4 name n type integer token COUNT flags *1 +optional";
    assert!(docs.starts_with("%1 history %3 summary List ") && docs.ends_with(arguments), "{docs}");
}
