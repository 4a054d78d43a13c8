//! `make test` needs no programs but Rust, make and a C compiler, so it leaves out the tests whose
//! names begin with `interop_`. Only their attribute does that, and not their name.

use std::fs;

use super::{assert_clean, files, root};

const ONLY_IN_FULL: &str = r#"#[cfg_attr(feature = "full", test)]"#;

fn check_attributes(text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let wrong = lines.windows(2).filter(|pair| pair[1].starts_with("fn interop_") && pair[0] != ONLY_IN_FULL);
    wrong.map(|pair| format!("`{}` needs {ONLY_IN_FULL}", pair[1])).collect()
}

#[test]
fn tests_that_need_other_programs_are_left_out_of_the_quick_ones() {
    let all = files(&root().join("tests"));
    let sources = all.iter().filter(|path| path.extension().is_some_and(|extension| extension == "rs"));
    assert_clean(
        sources.flat_map(|path| check_attributes(&fs::read_to_string(path).expect("UTF-8"))).collect(),
    );

    assert_eq!(check_attributes("#[cfg_attr(linux_calls, test)]\nfn interop_a() {").len(), 1);
    assert!(check_attributes(&format!("{ONLY_IN_FULL}\nfn interop_a() {{")).is_empty());
}
