//! Escapes the characters that a terminal would execute instead of showing them.
//!
//! Keys, values and names come from any client of the cluster. [`stdout`](crate::stdout) and
//! [`stderr`](crate::stderr) pass all output for a terminal through [`escape`], so no command has
//! to know which parts of its output those are.

use crate::quote::{push_escaped, push_number};

/// Returns `bytes` with Go's escape sequences in place of control characters and invalid UTF-8.
/// Line feeds and tabs are kept.
pub fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if is_executed(c) {
                push_escaped(&mut text, c);
            } else {
                text.push(c);
            }
        }
        chunk.invalid().iter().for_each(|&byte| push_number(&mut text, 'x', 2, byte.into()));
    }
    text
}

/// Does the same as [`escape`], but for line feeds and tabs too.
pub(crate) fn escape_line(bytes: &[u8]) -> String {
    escape(bytes).replace('\n', "\\n").replace('\t', "\\t")
}

fn is_executed(c: char) -> bool {
    match c {
        '\n' | '\t' => false,
        // Unicode's separators of lines, and its characters that reorder the text after them.
        '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => true,
        _ => c.is_control(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_text_is_not() {
        for (bytes, shown) in [
            (&b"\x1b[2J\r\x07\x08\0\x7f"[..], r"\x1b[2J\r\a\b\x00\x7f"),
            (b"\x9b31m \xc2\x9b31m", r"\x9b31m \u009b31m"),
            ("a\u{202e}b\u{2067}c\u{2028}".as_bytes(), r"a\u202eb\u2067c\u2028"),
        ] {
            assert_eq!(escape(bytes), shown);
        }
        let text = "a: \"b\\c\"\n\te\u{301} 日本\u{3000}\u{a0}👩\u{200d}💻 │\n";
        assert_eq!(escape(text.as_bytes()), text);
        assert_eq!(escape_line(b"a\nb\t\x1b"), r"a\nb\t\x1b");
    }
}
