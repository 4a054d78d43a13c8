//! Every release leaves samples of what it stored and sent, which the later ones must understand.

use std::fs;

use super::{assert_clean, root};

/// These releases have no frames. The first cannot talk to any later one, and 0.3.0 has recorded
/// the layouts of the second.
const WITHOUT_FRAMES: [&str; 2] = ["0.1.0", "0.2.0"];

/// Complains about the missing samples of each release but the one `in_development`.
fn check_samples(changelog: &str, in_development: &str, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let releases = changelog.lines().filter_map(|line| line.strip_prefix("## "));

    let mut samples = Vec::new();
    for release in releases.filter(|release| *release != in_development) {
        samples.push(format!("tests/stored/{release}"));
        if !WITHOUT_FRAMES.contains(&release) {
            samples.push(format!("tests/frames/{release}.txt"));
        }
    }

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
