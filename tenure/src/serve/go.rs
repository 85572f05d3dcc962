//! Parses and formats values as Go's `flag` and `strconv` packages do, since etcd uses them for its
//! flags.

/// Parses a boolean like Go's `strconv.ParseBool`.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses an unsigned integer of `bits` bits like Go's `strconv.ParseUint` with base 0: decimal,
/// `0x`, `0o`, `0b`, a leading `0` for octal, and underscores between digits.
pub(crate) fn unsigned(text: &str, bits: u32) -> Option<u64> {
    let lower = text.to_ascii_lowercase();
    let (radix, digits) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..]),
        [b'0', b'o', ..] => (8, &lower[2..]),
        [b'0', b'b', ..] => (2, &lower[2..]),
        [b'0', _, ..] => (8, &lower[1..]),
        _ => (10, lower.as_str()),
    };
    let has_prefix = digits.len() < lower.len();
    let is_separated = !digits.ends_with('_')
        && !digits.contains("__")
        && (has_prefix || !digits.starts_with('_'));
    let plain = digits.replace('_', "");
    // Rust would accept a sign.
    if !is_separated || !plain.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return None;
    }
    u64::from_str_radix(&plain, radix).ok().filter(|&value| bits >= 64 || value >> bits == 0)
}

/// Parses a 64-bit signed integer like Go's `strconv.ParseInt` with base 0.
pub(crate) fn signed(text: &str) -> Option<i64> {
    let (is_negative, digits) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    let value = i128::from(unsigned(digits, 64)?);
    i64::try_from(if is_negative { -value } else { value }).ok()
}

/// Formats a number like Go's `strconv.FormatFloat` with the format `g` and the fewest digits that
/// identify it.
pub(crate) fn shortest(number: f32) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent))) if !(-4..6).contains(&exponent) => {
            format!("{digits}e{exponent:+03}")
        }
        _ => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_are_parsed_as_in_go() {
        for text in ["1", "t", "T", "true", "TRUE", "True"] {
            assert_eq!(boolean(text), Some(true), "{text}");
        }
        for text in ["0", "f", "F", "false", "FALSE", "False"] {
            assert_eq!(boolean(text), Some(false), "{text}");
        }
        for text in ["", "yes", "on", "tRUE", " true", "2"] {
            assert_eq!(boolean(text), None, "{text:?}");
        }
    }

    #[test]
    fn numbers_have_gos_prefixes_and_underscores() {
        for (text, value) in [
            ("0", 0),
            ("100", 100),
            ("0x64", 100),
            ("0X64", 100),
            ("0b11", 3),
            ("0o17", 15),
            ("017", 15),
            ("1_000", 1000),
            ("0x_ff", 255),
            ("0_7", 7),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(unsigned(text, 64), Some(value), "{text}");
        }
        for text in [
            "",
            "-1",
            "+1",
            "1.5",
            "1e3",
            "08",
            "_1",
            "1_",
            "1__0",
            "0x",
            "0b2",
            "x",
            " 1",
            "18446744073709551616",
        ] {
            assert_eq!(unsigned(text, 64), None, "{text:?}");
        }
        assert_eq!(unsigned("4294967295", 32), Some(u64::from(u32::MAX)));
        assert_eq!(unsigned("4294967296", 32), None);
        for (text, value) in
            [("-1", -1), ("+1", 1), ("-0x10", -16), ("-9223372036854775808", i64::MIN)]
        {
            assert_eq!(signed(text), Some(value), "{text}");
        }
        for text in ["", "-", "--1", "9223372036854775808", "-9223372036854775809"] {
            assert_eq!(signed(text), None, "{text:?}");
        }
    }
}
