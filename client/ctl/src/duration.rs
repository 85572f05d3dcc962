//! Durations in Go's notation, which the options of etcd and etcdctl use: `5s`, `1m30s`, `1.5h`,
//! `300ms`.

use std::time::Duration;

/// Parses a duration such as `1h30m`, `1.5s`, `-5ms` or `0` into nanoseconds, like Go's
/// `time.ParseDuration`. Returns `None` if `text` is invalid or out of range.
pub fn parse_ns(text: &str) -> Option<i64> {
    const UNITS: [(&str, i128); 8] = [
        ("ns", 1),
        ("us", 1_000),
        ("µs", 1_000),
        ("μs", 1_000),
        ("ms", 1_000_000),
        ("s", 1_000_000_000),
        ("m", 60_000_000_000),
        ("h", 3_600_000_000_000),
    ];
    let unsigned_text = text.strip_prefix(['-', '+']).unwrap_or(text);
    if unsigned_text == "0" {
        return Some(0);
    }
    let mut rest = unsigned_text;
    let mut total: i128 = 0;
    while !rest.is_empty() {
        let number_end = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at(number_end);
        let unit_end = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, after) = after.split_at(unit_end);
        let (_, unit_ns) = UNITS.iter().find(|(name, _)| *name == unit)?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
            return None;
        }
        let whole: i128 = if whole.is_empty() { 0 } else { whole.parse::<i64>().ok()?.into() };
        // Further digits amount to less than a nanosecond, even if the unit is hours.
        let digits = &fraction[..fraction.len().min(18)];
        let part: i128 = if digits.is_empty() { 0 } else { digits.parse::<i64>().ok()?.into() };
        total += whole * unit_ns + part * unit_ns / 10_i128.pow(digits.len() as u32);
        rest = after;
    }
    let total = if text.starts_with('-') { -total } else { total };
    if unsigned_text.is_empty() { None } else { i64::try_from(total).ok() }
}

/// Parses a duration that is not negative.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let ns = parse_ns(text).and_then(|ns| u64::try_from(ns).ok());
    ns.map(Duration::from_nanos)
        .ok_or_else(|| format!("expected a duration such as 5s, 300ms or 1m30s, not {text:?}"))
}

/// Formats a duration in Go's notation: `1m30s`, `1.5s`, `2.345ms`, `12µs`.
pub(crate) fn text(duration: Duration) -> String {
    let secs = duration.as_secs();
    let ns = u64::from(duration.subsec_nanos());
    let in_unit = |whole: u64, rest: u64, digits: usize, unit: &str| {
        let fraction = format!("{rest:0digits$}");
        match fraction.trim_end_matches('0') {
            "" => format!("{whole}{unit}"),
            fraction => format!("{whole}.{fraction}{unit}"),
        }
    };
    match (secs, ns) {
        (0, 0) => "0s".to_owned(),
        (0, ns) if ns < 1_000 => format!("{ns}ns"),
        (0, ns) if ns < 1_000_000 => in_unit(ns / 1_000, ns % 1_000, 3, "µs"),
        (0, ns) => in_unit(ns / 1_000_000, ns % 1_000_000, 6, "ms"),
        (secs, ns) => {
            let hours = secs / 3600;
            let minutes = secs / 60 % 60;
            let seconds = in_unit(secs % 60, ns, 9, "s");
            match (hours, minutes) {
                (0, 0) => seconds,
                (0, minutes) => format!("{minutes}m{seconds}"),
                (hours, minutes) => format!("{hours}h{minutes}m{seconds}"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_written_as_go_writes_them() {
        for (ns, expected) in [
            (0, "0s"),
            (1, "1ns"),
            (1_500, "1.5µs"),
            (2_345_678, "2.345678ms"),
            (20_000_000, "20ms"),
            (1_000_000_000, "1s"),
            (5_000_500_000, "5.0005s"),
            (90_000_000_000, "1m30s"),
            (3_600_000_000_000, "1h0m0s"),
        ] {
            assert_eq!(text(Duration::from_nanos(ns)), expected);
        }
    }

    #[test]
    fn nonzero_durations_require_a_unit() {
        for (text, ns) in [
            ("0", 0),
            ("-0", 0),
            ("5s", 5_000_000_000),
            ("-5ms", -5_000_000),
            ("+1h0m30s", 3_630_000_000_000),
            ("1.5h", 5_400_000_000_000),
            (".5s", 500_000_000),
            ("1.s", 1_000_000_000),
            ("100µs", 100_000),
            ("100μs", 100_000),
            ("0.000000001s", 1),
        ] {
            assert_eq!(parse_ns(text), Some(ns), "{text}");
        }
        for text in ["", "5", "s", ".s", "5 s", "5d", "1.2.3s", "5s3", "-", "--5s", "99999999999h"]
        {
            assert_eq!(parse_ns(text), None, "{text:?}");
        }
    }

    #[test]
    fn an_invalid_duration_is_refused() {
        for text in ["", "5", "s", "5 s", "-5s", "5d", "1.2.3s", "99999999999999999999h", "5s3"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
