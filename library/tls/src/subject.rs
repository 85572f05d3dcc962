//! A certificate's subject as text (RFC 2253), exactly as Java's `X500Principal` writes it.
//! ZooKeeper compares this text with the ids in ACLs.

use std::fmt::Write;

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Name};

/// The attribute types that have a name, by OID.
const TYPES: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The charset in which the strings of a subject are decoded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Charset {
    /// The charset of each string's ASN.1 type, as in Java 25.
    OfType,
    /// UTF-8 for all types, as in Java 17.
    Utf8,
}

/// Formats a subject that is given in DER.
pub(crate) fn format(der: &[u8], charset: Charset) -> String {
    let Ok((_, name)) = X509Name::from_der(der) else { return String::new() };
    let mut parts: Vec<String> = name
        .iter()
        .map(|part| part.iter().map(|it| attribute(it, charset)).collect::<Vec<_>>().join("+"))
        .collect();
    parts.reverse();
    parts.join(",")
}

/// Formats one attribute as `TYPE=value` (RFC 2253, §2.3 and §2.4).
fn attribute(attribute: &AttributeTypeAndValue<'_>, charset: Charset) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let id = attribute.attr_type().to_id_string();
    let name = TYPES.iter().find(|(known, _)| *known == id).map(|(_, name)| *name);
    let mut out = format!("{}=", name.unwrap_or(&id));
    let Some(value) = name.and_then(|_| decode(attribute.attr_value(), charset)) else {
        out.push('#');
        for byte in attribute.attr_value().to_der_vec().unwrap_or_default() {
            write!(out, "{byte:02x}").expect("a string takes everything");
        }
        return out;
    };
    let inner =
        value.len() - value.trim_start_matches(BLANKS).len()..value.trim_end_matches(BLANKS).len();
    for (at, c) in value.char_indices() {
        out.extend((!inner.contains(&at) || ",=+<>#;\"\\".contains(c)).then_some('\\'));
        out.push(c);
    }
    out.replace('\0', "\\00")
}

/// Decodes a string; `None` for a value that is written in hexadecimal.
fn decode(value: &Any<'_>, charset: Charset) -> Option<String> {
    let bytes = value.data;
    let as_utf8 = lossy_utf8(bytes);
    let is_garbled = |c: char| c.is_control() || c == char::REPLACEMENT_CHARACTER;
    match value.tag() {
        Tag::Utf8String => Some(as_utf8),
        Tag::PrintableString | Tag::T61String | Tag::Ia5String | Tag::GeneralString => {
            Some(match charset {
                Charset::OfType => bytes.iter().copied().map(char::from).collect(),
                Charset::Utf8 => as_utf8,
            })
        }
        // The misread text is used only if it cannot be taken for an ordinary name.
        Tag::BmpString if charset == Charset::Utf8 && as_utf8.contains(is_garbled) => Some(as_utf8),
        Tag::BmpString => {
            let unit = |pair: &[u8]| Some(u16::from_be_bytes(pair.try_into().ok()?));
            bytes.chunks(2).map(|pair| char::from_u32(unit(pair)?.into())).collect()
        }
        _ => None,
    }
}

/// Decodes UTF-8 as Java does, which replaces an encoded surrogate by a single U+FFFD, where Rust
/// has one for each byte.
fn lossy_utf8(mut bytes: &[u8]) -> String {
    const INVALID: u8 = 0xff;
    let mut merged = Vec::new();
    loop {
        let (byte, rest) = match bytes {
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, rest @ ..] | [0xed, 0xa0..=0xbf, rest @ ..] => {
                (INVALID, rest)
            }
            [byte, rest @ ..] => (*byte, rest),
            [] => return String::from_utf8_lossy(&merged).into_owned(),
        };
        merged.push(byte);
        bytes = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tests/zookeeper/test_certificates.py` compares such subjects with a real ZooKeeper.
    #[test]
    fn strings_of_every_type_are_written_as_by_java() {
        let der =
            |tag: Tag, content: &[u8]| [&[tag.0 as u8, content.len() as u8], content].concat();
        for (tag, content, current, legacy) in [
            (Tag::Utf8String, &b"\ra\0, "[..], "\\\ra\\00\\,\\ ", None),
            (Tag::GeneralString, b"a", "a", None),
            (Tag::NumericString, b"1", "#120131", None),
            (Tag::VisibleString, b"a", "#1a0161", None),
            (Tag::UniversalString, b"\0\0\0a", "#1c0400000061", None),
            (Tag::T61String, b"\xfca", "üa", Some("\u{fffd}a")),
            (Tag::T61String, b"\xc3\xbc", "Ã¼", Some("ü")),
            (Tag::T61String, b"\xed\xbb", "í»", Some("\u{fffd}")),
            (Tag::BmpString, b"\0a\0\xfc", "aü", Some("\\00a\\00\u{fffd}")),
            (Tag::BmpString, b"\x04\x2f", "Я", Some("\x04/")),
            (Tag::BmpString, b"\x4e\x2d", "中", None),
        ] {
            let common_name = [der(Tag::Oid, &[0x55, 4, 3]), der(tag, content)].concat();
            let subject = der(Tag(0x30), &der(Tag(0x31), &der(Tag(0x30), &common_name)));
            assert_eq!(
                [Charset::OfType, Charset::Utf8].map(|charset| format(&subject, charset)),
                [current, legacy.unwrap_or(current)].map(|name| format!("CN={name}")),
            );
        }
    }
}
