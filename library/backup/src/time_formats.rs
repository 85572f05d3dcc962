//! Parses a time as logs and commands print it, since a restore target is pasted from there.
//!
//! A time needs UTC or an offset. Without a zone it could be hours off, and so could a time with
//! only the abbreviation of a zone: IST is used in India, Ireland and Israel.

use time::OffsetDateTime;
use time::format_description::parse_owned;
use time::format_description::well_known::Rfc3339;
use time::parsing::Parsed;

// The pieces of the formats, in the syntax of the crate `time`.
const CLOCK: &str = "[hour]:[minute][optional [:[second][optional [[first [.][,]][subsecond]]]]]";
const UTC: &str = "[first [Z][z][UTC][GMT]]";
const OFFSET: &str = "[offset_hour sign:mandatory][optional [[optional [:]][offset_minute]]]";
const WEEKDAY: &str = "[weekday repr:short]";
const MONTH: &str = "[month repr:short]";
const DAY: &str = "[optional [ ]][day padding:none]";

/// Returns the time that `text` names, or `None` if it is invalid or ambiguous.
pub(crate) fn parse(text: &str) -> Option<OffsetDateTime> {
    let text = without_zone_name(text.trim());
    let time = format!("{CLOCK}[optional [ ]][first [{UTC}][{OFFSET}]]");
    let formats = [
        // ISO 8601, Go and systemd.
        format!("[optional [{WEEKDAY} ]][year]-[month]-[day][first [T][ ]]{time}"),
        // `date`.
        format!("{WEEKDAY} {MONTH} {DAY} {time} [year]"),
        // `date -R`, and HTTP.
        format!("{WEEKDAY}, {DAY} {MONTH} [year] {time}"),
    ];
    let standard = OffsetDateTime::parse(text, &Rfc3339).ok();
    standard.or_else(|| formats.iter().find_map(|format| parse_as(text, format)))
}

/// Removes the name that Go prints after an offset, as in `+0100 CET`.
fn without_zone_name(text: &str) -> &str {
    let Some((rest, name)) = text.rsplit_once(' ') else { return text };
    let is_name = name.len() >= "UTC".len() && name.bytes().all(|it| it.is_ascii_uppercase());
    let has_offset = rest.rsplit_once(' ').is_some_and(|(_, word)| word.starts_with(['+', '-']));
    if is_name && has_offset { rest } else { text }
}

fn parse_as(text: &str, format: &str) -> Option<OffsetDateTime> {
    let format = parse_owned::<2>(format).expect("the formats are valid");
    // The names of UTC are mere literals, which set no offset.
    let mut parsed = Parsed::new().with_offset_hour(0)?;
    let rest = parsed.parse_item(text.as_bytes(), &format).ok()?;
    let weekday = parsed.weekday();
    let time = OffsetDateTime::try_from(parsed).ok()?;
    // A wrong weekday means that the date was edited, perhaps by mistake.
    (rest.is_empty() && weekday.is_none_or(|it| it == time.weekday())).then_some(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_logs_and_commands_print_them() {
        const SECONDS: i128 = 1_799_467_500;
        for (text, millis) in [
            ("2027-01-09T04:05:00Z", 0),
            ("2027-01-09T05:05:00+0100", 0),
            ("2027-01-09T05:05:00.123+0100", 123),
            ("2027-01-09T05:05:00,250000000+01:00", 250),
            ("2027-01-09 04:05:00 UTC", 0),
            (" 2027-01-09 05:05+01\r\n", 0),
            ("2027-01-09 03:35:00 -0030", 0),
            ("2027-01-08 22:35:00 -05:30", 0),
            ("2027-01-09 05:05:00.5 +0100 CET", 500),
            ("Sat 2027-01-09 04:05:00 UTC", 0),
            ("Sat Jan  9 04:05:00 UTC 2027", 0),
            ("Sat, 09 Jan 2027 05:05:00 +0100", 0),
            ("Sat, 09 Jan 2027 04:05:00 GMT", 0),
        ] {
            let nanos = parse(text).map(OffsetDateTime::unix_timestamp_nanos);
            assert_eq!(nanos, Some((1000 * SECONDS + millis) * 1_000_000), "{text}");
        }
    }

    #[test]
    fn an_ambiguous_time_is_refused() {
        for text in [
            "2027-01-09",
            "2027-01-09 04:05:00,123",
            "2027-01-09 04:05:00 IST",
            "2027-01-09 04:05:00 UTC+1",
            "2027-01-09 04:05:00 +010",
            "2027-01-09 04:05:00 +0100 PM",
            "01/09/2027 04:05:00 UTC",
            "Sat Jan  9 04:05:00 CST 2027",
            "Fri 2027-01-09 04:05:00 UTC",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
