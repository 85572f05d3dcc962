//! The text forms of keys, paths and user names, which may be any bytes.

use std::borrow::Cow;
use std::fmt::Write;

fn is_plain(byte: u8) -> bool {
    matches!(byte, b' '..=b'~') && !matches!(byte, b'%' | b'"' | b'\\')
}

/// Percent-encodes `%`, `"`, `\` and all bytes that are not printable ASCII. The result is safe on
/// a terminal, and the same inside a JSON string.
///
/// ```
/// assert_eq!(tenure_usage::escape(b"/a b\n\xff"), "/a b%0A%FF");
/// ```
pub fn escape(bytes: &[u8]) -> Cow<'_, str> {
    if bytes.iter().copied().all(is_plain) {
        return Cow::Borrowed(str::from_utf8(bytes).expect("the bytes are ASCII"));
    }
    let mut text = String::with_capacity(bytes.len());
    for &byte in bytes {
        if is_plain(byte) {
            text.push(byte.into());
        } else {
            let _ = write!(text, "%{byte:02X}");
        }
    }
    Cow::Owned(text)
}

/// Reverses [`escape`]. A `%` that two hexadecimal digits do not follow stands for itself.
pub fn unescape(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        let digit = |at: usize| char::from(*after.get(at)?).to_digit(16);
        if let (b'%', Some(high), Some(low)) = (first, digit(0), digit(1)) {
            bytes.push((high * 16 + low) as u8);
            rest = &after[2..];
        } else {
            bytes.push(*first);
            rest = after;
        }
    }
    bytes
}

/// Quotes `bytes` where a shell needs it, so that the result can be pasted as an argument of any
/// command. The result is printable ASCII.
///
/// No argument can contain a NUL, and a shell would silently cut the word there. Such a name is put
/// in double quotes instead, which is how `txn` reads it.
///
/// ```
/// use tenure_usage::shell_word;
///
/// assert_eq!(shell_word(b"/app/100%"), "/app/100%");
/// assert_eq!(shell_word(b"/a b"), "'/a b'");
/// assert_eq!(shell_word(b"/a b\n"), r"$'/a b\x0a'");
/// assert_eq!(shell_word(b"/a$b\0"), r#""/a\x24b\x00""#);
/// ```
pub fn shell_word(bytes: &[u8]) -> String {
    let is_bare = |byte: u8| byte.is_ascii_alphanumeric() || b"%+,-./:=@_".contains(&byte);
    let is_quotable = |byte: u8| matches!(byte, b' '..=b'~') && byte != b'\'';
    let with_escapes = |is_kept: &dyn Fn(u8) -> bool| {
        let mut text = String::with_capacity(bytes.len());
        for &byte in bytes {
            if is_kept(byte) {
                text.push(byte.into());
            } else {
                let _ = write!(text, "\\x{byte:02x}");
            }
        }
        text
    };
    if !bytes.is_empty() && bytes.iter().copied().all(is_bare) {
        with_escapes(&is_bare)
    } else if bytes.iter().copied().all(is_quotable) {
        format!("'{}'", with_escapes(&is_quotable))
    } else if bytes.contains(&0) {
        format!("\"{}\"", with_escapes(&is_bare))
    } else {
        format!("$'{}'", with_escapes(&|byte| is_quotable(byte) && byte != b'\\'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_survive_as_printable_text() {
        let bytes: Vec<u8> = (0..=255).chain(*b"%41%").collect();
        let text = escape(&bytes);
        assert!(text.bytes().all(|byte| byte == b'%' || is_plain(byte)));
        assert_eq!(unescape(&text), bytes);
    }
}
