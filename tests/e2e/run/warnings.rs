//! The lines that name the flags which a set file probably needs.

use crate::support::{put, run, temp};

#[test]
fn unknown_accounts_are_counted_in_proper_english() {
    let dir = temp();
    for (rows, said) in [
        ("(1, 3001, 2)", "names account 3001, which is not among 1 to 3000; its transactions"),
        ("(3001, 3002, 2)", "names 2 accounts beyond 1 to 3000, such as 3001; their transactions"),
    ] {
        let file = put(dir.path(), "unknown.csv", rows);
        let err = run(&["run", &file, "--servers", "1", "--json"]).with_code(0).err;
        assert!(err.contains(said), "{err}");
    }
}
