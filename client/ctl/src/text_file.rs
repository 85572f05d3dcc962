//! Reads the text files that people write, such as passwords and configurations.

use std::path::Path;
use std::{fs, io};

/// Reads a file, and [decodes](decode) it.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&fs::read(path)?)
}

/// Decodes UTF-8, or UTF-16 if a byte order mark says so, and drops the mark. Fails instead of
/// replacing a byte, which would change a password.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without a mark and UTF-32 can decode without errors, but then have NUL characters.
    if has_errors || text.contains('\0') {
        let why = "it is not text in UTF-8, or in UTF-16 with a byte order mark; save it as UTF-8";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_byte_order_mark_selects_an_encoding() {
        for bytes in [
            &b"p\xc3\xa4"[..],
            b"\xef\xbb\xbfp\xc3\xa4",
            b"\xff\xfep\0\xe4\0",
            b"\xfe\xff\0p\0\xe4",
        ] {
            assert_eq!(decode(bytes).expect("text"), "pä");
        }
        for bytes in [&b"p\xe4"[..], b"p\0w\0", b"\xff\xfep\0w", b"\xff\xfe\0\0p\0\0\0"] {
            assert!(decode(bytes).is_err(), "{bytes:?}");
        }
    }
}
