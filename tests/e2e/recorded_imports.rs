//! An import gives each row its recorded key and fingerprint. With others, it would book the rows
//! of an imported file again.
//!
//! The files of `tests/imports` vary in encoding, separator, line ends, quotes, padding, titles,
//! and the spelling of dates and amounts. `0.9.0.json` has what `bank export --json` showed after
//! that release had imported them. Never record it again to make this test pass.

use std::path::{Path, PathBuf};

use encoding_rs::{UTF_16BE, UTF_16LE};
use serde::Deserialize;

use crate::import::export;
use crate::support::processes::Processes;
use crate::support::{Ran, put, run};

#[derive(Deserialize)]
struct RecordedImport {
    file: String,
    flags: String,
    /// The account, the key and the fingerprint of each entry.
    entries: Vec<[String; 3]>,
}

fn sample(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/imports").join(name)
}

fn import(all: &Processes, file: &Path, flags: &str) -> Ran {
    let file = file.display().to_string();
    let mut arguments = vec!["import", "--config", &all.path, "--open-missing", "none", &file];
    arguments.extend(flags.split(' '));
    // The signs need a confirmation, and the files share their days.
    arguments.extend(["--column", "direction=", "--allow-similar-rows"]);
    run(&arguments)
}

/// Returns the account, the key and the fingerprint of each entry that has a fingerprint.
fn imported_entries(all: &Processes) -> Vec<[String; 3]> {
    let fields = |line| {
        let entry: serde_json::Value = serde_json::from_str(line).expect("JSON");
        let text = |name| entry[name].as_str().map(String::from);
        Some([text("account")?, text("key")?, text("fingerprint")?])
    };
    export(all, &["--json"]).lines().filter_map(fields).collect()
}

#[test]
fn rows_keep_their_keys_and_fingerprints() {
    let recorded = std::fs::read(sample("0.9.0.json")).expect("the record");
    let recorded: Vec<RecordedImport> = serde_json::from_slice(&recorded).expect("JSON");
    let all = Processes::builder().clusters(1).servers(1).patient().start();

    for RecordedImport { file, flags, .. } in &recorded {
        let mut path = sample(file);
        // UTF-16 without a byte-order mark is refused. Saved as UTF-8, it has the same rows.
        if file.ends_with("-unmarked.csv") {
            let refusal = import(&all, &path, flags).with_code(2).err;
            assert!(refusal.contains("save the file as CSV UTF-8"), "{refusal}");

            let encoding = if file.starts_with("utf16le") { UTF_16LE } else { UTF_16BE };
            let bytes = std::fs::read(&path).expect("the sample");
            path = put(all.dir.path(), file, &encoding.decode(&bytes).0).into();
        }
        import(&all, &path, flags).with_code(0);
    }

    let mut booked = imported_entries(&all).into_iter();
    for RecordedImport { file, flags, entries } in recorded {
        assert_eq!(Vec::from_iter(booked.by_ref().take(entries.len())), entries, "{file} {flags}");
    }
    assert_eq!(booked.next(), None);
}
