//! Quotes the words of printed commands, so that a shell reads them back unchanged.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::base::types::text::is_hidden;

/// Quotes a path as one shell word that cannot be mistaken for a flag.
pub fn quoted(path: &Path) -> String {
    let bytes = path.as_os_str().as_bytes();
    if bytes.starts_with(b"-") { word(&[b"./", bytes].concat()) } else { word(bytes) }
}

/// Quotes a text as one shell word, if it needs quotes.
pub(crate) fn shell_word(text: impl AsRef<str>) -> String {
    word(text.as_ref().as_bytes())
}

/// The program's output shows a hidden character as an escape, which a shell would take literally.
/// `printf` therefore produces such characters. Unlike `$'…'`, it works in every POSIX shell.
fn word(bytes: &[u8]) -> String {
    if let Ok(text) = str::from_utf8(bytes)
        && needs_no_quotes(text)
    {
        return text.into();
    }

    let mut word = String::from("'");
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\'' => word += r"'\''",
                // A shell drops a line feed at the end of the output of `printf`.
                ' ' | '\n' => word.push(c),
                c if is_hidden(c) || c.is_whitespace() => word += &printed(c.to_string().as_bytes()),
                c => word.push(c),
            }
        }
        if !chunk.invalid().is_empty() {
            word += &printed(chunk.invalid());
        }
    }
    word + "'"
}

fn needs_no_quotes(text: &str) -> bool {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+,:@=%".contains(c);
    // zsh replaces `=name` by the path of that program.
    !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain)
}

/// Closes the single quotes, has `printf` produce `bytes`, and opens the quotes again.
fn printed(bytes: &[u8]) -> String {
    let octal: String = bytes.iter().map(|byte| format!("\\{byte:03o}")).collect();
    format!(r#"'"$(printf '{octal}')"'"#)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::process::Command;

    use super::*;

    fn read_back(word: &str) -> Vec<u8> {
        assert!(!word.contains(|c| is_hidden(c) && c != '\n'), "{word:?} would be printed with escapes");
        Command::new("sh").args(["-c", &format!("printf %s {word}")]).output().expect("a shell").stdout
    }

    #[test]
    fn a_shell_reads_any_word_back_unchanged() {
        for text in
            ["می\u{200c}خواهم/IRR", "\u{202e}a\u{e0041}", "it's $5 `a` \\u200c *", "a\tb\r\n", "a\u{a0}b"]
        {
            assert_eq!(read_back(&shell_word(text)), text.as_bytes());
        }

        let latin_1 = b"caf\xe9 1";
        assert_eq!(read_back(&quoted(Path::new(OsStr::from_bytes(latin_1)))), latin_1);
    }
}
