//! The limits on the size of comments and pictures. Files and functions have none, because they are
//! split by idea, and a limit on lines rewards dense ones.

use super::source::Source;
use super::{assert_sources_pass, complaints, files, root};

/// Narrower than the code, which `.rustfmt.toml` limits: prose is harder to read in long lines.
const MAX_COMMENT_COLUMNS: usize = 100;
/// Every version of a picture stays in the repository's history.
const MAX_PICTURE_BYTES: u64 = 100_000;

fn check_comments(source: &Source) -> Vec<String> {
    let mut complaints = Vec::new();
    for (line, (text, code)) in source.text.lines().zip(source.code.lines()).enumerate() {
        let columns = text.chars().count();
        let is_comment = text.trim_start().starts_with("//") && code.trim().is_empty();
        if is_comment && columns > MAX_COMMENT_COLUMNS {
            let path = &source.path;
            complaints.push(format!(
                "{path}:{}: a comment of {columns} columns, more than {MAX_COMMENT_COLUMNS}",
                line + 1
            ));
        }
    }
    complaints
}

#[test]
fn no_comment_is_too_wide() {
    assert_sources_pass(check_comments);
}

#[test]
fn no_picture_is_too_large() {
    let pictures = files(&root().join("docs/pictures"));
    assert!(!pictures.is_empty());
    for picture in pictures {
        let bytes = picture.metadata().expect("a file").len();
        assert!(bytes <= MAX_PICTURE_BYTES, "{}: {bytes} bytes", picture.display());
    }
}

#[test]
fn wide_comments_are_rejected() {
    let comment = |columns: usize| format!("fn f() {{}}\n/// {}\n", "é".repeat(columns - 4));
    assert_eq!(complaints(check_comments, "src/a.rs", &comment(MAX_COMMENT_COLUMNS)), 0);
    assert_eq!(complaints(check_comments, "tests/a.rs", &comment(MAX_COMMENT_COLUMNS + 1)), 1);
    let address = format!("const TEXT: &str = \"\n// {}\";", "a".repeat(MAX_COMMENT_COLUMNS));
    assert_eq!(complaints(check_comments, "src/a.rs", &address), 0);
}
