//! Every release leaves samples of what it stored, which all later ones must understand, and of
//! what it sent, which the next one must.

use std::fs;

use super::{assert_clean, root};

/// Complains about the missing samples of each release but the one `in_development`.
fn check_samples(changelog: &str, in_development: &str, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let headings = changelog.lines().filter_map(|line| line.strip_prefix("## "));
    let releases: Vec<&str> = headings.filter(|release| *release != in_development).collect();

    let mut samples: Vec<String> = releases.iter().map(|release| format!("tests/stored/{release}")).collect();
    samples.extend(releases.first().map(|last| format!("tests/frames/{last}.txt")));

    let missing = samples.into_iter().filter(|path| !exists(path));
    missing.map(|path| format!("{path} is missing; see \"Releasing\" in CONTRIBUTING.md")).collect()
}

#[test]
fn every_release_has_its_samples() {
    let changelog = fs::read_to_string(root().join("CHANGELOG.md")).expect("the changelog");
    assert!(changelog.contains("\n## 0.3.0\n"), "the headings are no longer plain versions");
    assert_clean(check_samples(&changelog, env!("CARGO_PKG_VERSION"), |path| root().join(path).exists()));
}

#[test]
fn missing_samples_are_found() {
    let changelog = "# Changelog\n## 0.5.0\n## 0.4.0\n## 0.2.0\n";
    assert_eq!(check_samples(changelog, "0.5.0", |_| false).len(), 3);
    assert_eq!(check_samples(changelog, "0.5.0", |path| path.starts_with("tests/stored/")).len(), 1);
    assert_eq!(check_samples(changelog, "0.6.0", |path| !path.contains("0.5.0")).len(), 2);
}
