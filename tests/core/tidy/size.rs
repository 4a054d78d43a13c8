//! The limits on the size of functions, comments and pictures. Files have none, because they are
//! split by idea.

use super::source::{Source, functions};
use super::{assert_sources_pass, complaints, files, root};

const MAX_FUNCTION_LINES: usize = 70;
/// Narrower than the code, which `.rustfmt.toml` limits: prose is harder to read in long lines.
const MAX_COMMENT_COLUMNS: usize = 100;
/// Every version of a picture stays in the repository's history.
const MAX_PICTURE_BYTES: u64 = 100_000;

fn check_functions(source: &Source) -> Vec<String> {
    let long = functions(&source.code).into_iter().filter(|function| function.lines > MAX_FUNCTION_LINES);
    long.map(|function| {
        let (path, line, name, lines) = (&source.path, function.line, function.name, function.lines);
        format!(
            "{path}:{line}: {name} has {lines} lines, more than {MAX_FUNCTION_LINES}; split it by its steps"
        )
    })
    .collect()
}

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
fn no_function_is_too_long() {
    assert_sources_pass(check_functions);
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
fn long_functions_are_rejected() {
    // Two lines are those of the signature and of the closing brace.
    let function = |lines: usize| format!("fn long() {{\n{}}}\n", "    f(\"}\");\n".repeat(lines - 2));
    assert_eq!(complaints(check_functions, "src/a.rs", &function(MAX_FUNCTION_LINES)), 0);
    assert_eq!(complaints(check_functions, "bin/a.rs", &function(MAX_FUNCTION_LINES + 1)), 1);
    let in_tests = format!("// A test.\n#[cfg(test)]\nmod tests {{\n{}}}", function(MAX_FUNCTION_LINES + 1));
    let complaint = &check_functions(&Source::new("src/a.rs", &in_tests))[0];
    assert!(complaint.starts_with("src/a.rs:4: long has 71 lines"), "{complaint}");
    let without_body = "trait T { fn a(b: [u8; 2]); }\nmacro_rules! m { ($c:block) => { fn a() $c } }\n";
    let table = format!("{without_body}const TABLE: &[u8] = &[\n{}];", "    1,\n".repeat(MAX_FUNCTION_LINES));
    assert_eq!(complaints(check_functions, "src/a.rs", &table), 0);
}

#[test]
fn wide_comments_are_rejected() {
    let comment = |columns: usize| format!("fn f() {{}}\n/// {}\n", "é".repeat(columns - 4));
    assert_eq!(complaints(check_comments, "src/a.rs", &comment(MAX_COMMENT_COLUMNS)), 0);
    assert_eq!(complaints(check_comments, "tests/a.rs", &comment(MAX_COMMENT_COLUMNS + 1)), 1);
    let address = format!("const TEXT: &str = \"\n// {}\";", "a".repeat(MAX_COMMENT_COLUMNS));
    assert_eq!(complaints(check_comments, "src/a.rs", &address), 0);
}
