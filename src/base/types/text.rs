//! Escapes the characters in users' texts that a terminal or a viewer would execute or hide.

use std::fmt::Write;

/// Whether a character has an effect instead of a glyph: it controls a terminal, ends a line,
/// changes the direction of the text around it, or has no width.
pub(crate) fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{feff}')
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
        || matches!(c, '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

/// Appends a character as `\u202e`, which JSON reads as the same character.
pub(crate) fn push_escaped(text: &mut String, c: char) {
    for unit in c.encode_utf16(&mut [0; 2]) {
        write!(text, "\\u{unit:04x}").expect("a string takes any text");
    }
}

/// Encodes a value as JSON with all hidden characters escaped, so that no reader sees a line break
/// in it.
pub(crate) fn json_line(value: &serde_json::Value) -> String {
    let json = serde_json::to_string(value).expect("a value has only string keys");
    if json.bytes().fold(true, |is_plain, byte| is_plain & (b' '..=b'~').contains(&byte)) {
        return json;
    }

    let mut line = String::with_capacity(json.len());
    for c in json.chars() {
        if is_hidden(c) {
            push_escaped(&mut line, c);
        } else {
            line.push(c);
        }
    }
    line
}
