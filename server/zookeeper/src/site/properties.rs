//! Java's properties files, as `Properties.load` reads them from bytes.
//!
//! `tests/properties.rs` compares this parser with Java's. The crate `jprop` misreads indented
//! lines, and `java-properties` would add `regex` and `encoding_rs` to every build.

use std::collections::BTreeMap;

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// Returns the keys and values in a file, in order; `None` if a Unicode escape is malformed.
pub(super) fn parse(bytes: &[u8]) -> Option<Vec<(String, String)>> {
    let latin1: String = bytes.iter().copied().map(char::from).collect();
    let mut pairs = Vec::new();
    let mut entry = String::new();
    // The empty line at the end completes an entry whose last line ends with a backslash.
    for line in latin1.replace("\r\n", "\n").split(['\n', '\r']).chain([""]) {
        let line = line.trim_start_matches(BLANKS);
        if entry.is_empty() && line.starts_with(['#', '!']) {
            continue;
        }
        entry.push_str(line);
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        if backslashes % 2 == 1 {
            entry.pop();
        } else if !entry.is_empty() {
            let (key, value) = split(&entry);
            pairs.push((unescape(key)?, unescape(value)?));
            entry.clear();
        }
    }
    Some(pairs)
}

/// Returns the text of a file with these keys and values.
pub(super) fn format(entries: &BTreeMap<String, String>) -> String {
    let escape = |text: &str| -> String {
        let unit = |unit: u16| match char::from_u32(unit.into()) {
            Some(it) if it.is_ascii_alphanumeric() || "./_-@".contains(it) => it.to_string(),
            _ => format!("\\u{unit:04x}"),
        };
        text.encode_utf16().map(unit).collect()
    };
    entries.iter().map(|(key, value)| escape(key) + "=" + &escape(value) + "\n").collect()
}

/// Splits an entry at the first blank, `=` or `:` that is not escaped.
fn split(entry: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = entry.find(|character: char| {
        let ends_key = !is_escaped && (BLANKS.contains(&character) || "=:".contains(character));
        is_escaped = !is_escaped && character == '\\';
        ends_key
    });
    let (key, rest) = entry.split_at(end.unwrap_or(entry.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANKS))
}

fn unescape(text: &str) -> Option<String> {
    let mut units = Vec::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        let escaped = if character == '\\' { characters.next() } else { None };
        units.push(match escaped {
            Some('u') => {
                let mut digits = (0..4).map(|_| characters.next()?.to_digit(16));
                digits.try_fold(0, |unit, digit| Some(unit << 4 | digit? as u16))?
            }
            Some('t') => 0x09,
            Some('n') => 0x0a,
            Some('f') => 0x0c,
            Some('r') => 0x0d,
            other => other.unwrap_or(character) as u16,
        });
    }
    String::from_utf16(&units).ok()
}
