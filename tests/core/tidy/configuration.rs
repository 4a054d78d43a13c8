//! Compares the tables of `docs/reference/configuration.md` with the parser of `cluster.toml`: the
//! keys, their defaults, and their values.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use shardpaxosbank::client::config_file;

use super::root;

/// The required keys, with values that leave room for the limits of each other key.
const REQUIRED: [(&str, &str); 5] = [
    ("cluster_id", "\"000102030405060708090a0b0c0d0e0f\""),
    ("clusters", "1"),
    ("servers_per_cluster", "1"),
    ("accounts", "3000"),
    ("initial_balance", "10"),
];

/// One row of the reference.
struct Key {
    /// The dotted path, such as `keep.audit_mib`. The keys of an address begin with `servers.S1`.
    path: String,
    default: String,
    values: String,
}

fn documented_keys() -> Vec<Key> {
    let page = fs::read_to_string(root().join("docs/reference/configuration.md")).expect("a page");
    let section = page.split("\n## ").find(|section| section.starts_with("Keys\n")).expect("the keys");
    let mut keys = Vec::new();
    for table in section.split("\n### ") {
        let prefix = match table.strip_prefix("`[").and_then(|heading| heading.split_once(']')) {
            Some(("servers", _)) => "servers.S1.".to_string(),
            Some((name, _)) => format!("{name}."),
            None => String::new(),
        };
        for row in table.lines().filter(|line| line.starts_with("| `")) {
            let cells: Vec<String> = row.split('|').map(|cell| cell.trim().replace('`', "")).collect();
            let path = format!("{prefix}{}", cells[1]);
            keys.push(Key { path, default: cells[2].clone(), values: cells[3].clone() });
        }
    }
    keys
}

/// Loads the smallest valid file after a change of one key, or after its removal if `value` is
/// `None`. Returns everything that the file configures.
fn load(path: &str, value: Option<&str>) -> Result<String, String> {
    let mut keys: BTreeMap<String, String> = REQUIRED.map(|(k, v)| (k.into(), v.into())).into();
    let is_size = matches!(path, "clusters" | "servers_per_cluster");
    let servers = value.filter(|_| is_size).map_or(1, |count| count.parse().expect("a number"));
    for n in 1..=servers.max(1) {
        keys.insert(format!("servers.S{n}.peer"), format!("\"peer.example:{n}\""));
        keys.insert(format!("servers.S{n}.client"), format!("\"client.example:{n}\""));
    }
    keys.remove(path);
    keys.extend(value.map(|value| (path.into(), value.into())));

    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("cluster.toml");
    let text: String = keys.iter().map(|(key, value)| format!("{key} = {value}\n")).collect();
    fs::write(&file, text).expect("a file");
    let (config, certificates) = config_file::load_with_certificates(&file)?;
    let requires_tls = config.context.security().map(|security| security.is_required());
    Ok(format!("{config:?} {requires_tls:?} {:?}", certificates.strip_prefix(dir.path())))
}

/// The keys below a table. The parser lists them when it meets an unknown one.
fn parsed_keys(prefix: &str) -> Vec<String> {
    let Err(error) = load(&format!("{prefix}surprise"), Some("1")) else { panic!("{prefix} takes any key") };
    let Some((_, known)) = error.split_once("unknown field `surprise`") else {
        return vec![prefix.trim_end_matches('.').to_string()];
    };
    let names = known.split('`').skip(1).step_by(2);
    let keys_below = |name| match (prefix, name) {
        ("", "servers") => parsed_keys("servers.S1."),
        ("", _) if !REQUIRED.iter().any(|(required, _)| *required == name) => {
            parsed_keys(&format!("{name}."))
        }
        _ => vec![format!("{prefix}{name}")],
    };
    names.flat_map(keys_below).collect()
}

#[test]
fn every_key_is_documented() {
    let documented: BTreeSet<String> = documented_keys().into_iter().map(|key| key.path).collect();
    assert_eq!(documented, parsed_keys("").into_iter().collect());
}

#[test]
fn the_documented_defaults_apply() {
    for Key { path, default, .. } in documented_keys() {
        let without = load(&path, None);
        assert_eq!(without.is_err(), default == "required", "{path}: {without:?}");
        if !matches!(default.as_str(), "required" | "none") {
            assert_eq!(load(&path, Some(&default)), without, "{path}");
        }
    }
}

#[test]
fn the_documented_values_are_accepted() {
    let number = |text: &str| text.split(", ").next()?.replace(',', "").parse::<i64>().ok();
    let mut ranges = 0;
    for Key { path, values, .. } in documented_keys() {
        if let Some((Some(low), Some(high))) = values.split_once(" to ").map(|(a, b)| (number(a), number(b)))
        {
            let accepted = [low - 1, low, high, high + 1].map(|n| load(&path, Some(&n.to_string())).is_ok());
            assert_eq!(accepted, [false, true, true, false], "{path}: {values}");
            ranges += 1;
        }
        for word in values.split(", ").filter(|word| word.starts_with('"')) {
            assert!(load(&path, Some(word)).is_ok(), "{path} = {word}");
        }
    }
    assert!(ranges >= 10, "only {ranges} ranges were recognised");
}
