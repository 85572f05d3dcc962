//! The ways to identify a state in a backup: by its position in a timeline, by wall-clock time,
//! or by cursor.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::time_formats;

/// The error for an invalid URL, key file, restore target or other setting.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct SettingError(String);

impl SettingError {
    pub(crate) fn new(why: impl Into<String>) -> SettingError {
        SettingError(why.into())
    }
}

/// The random id of a timeline: one directory of a backup, with successive states of a cluster.
/// Formatted as 16 hexadecimal digits.
///
/// A timeline belongs to exactly one [history](tenure_replica::identity::HistoryId), but a history
/// can have several timelines. A restore and a forced new cluster begin a new history, and so a new
/// timeline. A leader that cannot prove that it continues a timeline, as after a rollback, begins a
/// new timeline in the same history.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Timeline(pub u64);

/// A wall-clock time in microseconds since the Unix epoch, from the clock of the leader at that
/// time. Formatted as RFC 3339. Parsed from that, and from the formats of logs and of `date` that
/// have UTC or an offset, such as `2026-12-28 14:05:00 UTC`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Timestamp(pub u64);

/// A restore point: the state after a given log entry in a timeline (one directory of a backup).
/// Formatted as `TIMELINE@INDEX-HASH`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Point {
    /// The timeline (backup directory) that contains the log entry.
    pub timeline: Timeline,
    /// The index of the entry in the Raft log.
    pub index: u64,
    /// The low 32 bits of the hash of the log up to the entry. The hash keeps the point unambiguous
    /// even if a copy of the cluster writes different entries to the timeline. It may be omitted in
    /// a restore target.
    pub hash: Option<u32>,
}

/// A restorable state: its [`Point`], with its wall-clock time and the state machine's cursor (such
/// as a revision).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    /// The restore point that identifies the state.
    pub point: Point,
    /// A time at which the cluster had this state.
    pub time: Timestamp,
    /// The state machine's cursor at the point,
    /// such as a revision, or 0 if the state machine has no cursor. For `Range::last`, this may be
    /// the cursor of an earlier state.
    pub cursor: u128,
}

/// The state to restore. Parsed from `latest`, a [`Timestamp`], or a restore point
/// (`TIMELINE@INDEX-HASH`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Target {
    /// The newest state.
    Latest,
    /// The state after all entries that were written up to this time.
    Time(Timestamp),
    /// The first state whose cursor (the state
    /// machine's own position, such as a revision) is at least `first`. The target matches no state
    /// if that cursor exceeds `last`.
    Cursor {
        /// The lowest state machine cursor (such as a revision) that the restored state may have.
        first: u128,
        /// The highest state machine cursor (such as a revision) that the restored state may have.
        last: u128,
    },
    /// The state at exactly this point.
    Point(Point),
}

impl Point {
    pub(crate) fn new(timeline: Timeline, index: u64, log_hash: u64) -> Point {
        Point { timeline, index, hash: Some(log_hash as u32) }
    }

    /// Whether the two points have the same index but different log hashes, so that they belong to
    /// diverged histories. False if either hash is unknown.
    pub(crate) fn contradicts(self, other: Point) -> bool {
        self.index == other.index
            && self.hash.zip(other.hash).is_some_and(|(own, other)| own != other)
    }
}

impl Timestamp {
    /// Creates a timestamp from the time elapsed since the Unix epoch.
    pub fn from_unix(unix_time: Duration) -> Timestamp {
        Timestamp(unix_time.as_micros() as u64)
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = OffsetDateTime::from_unix_timestamp((self.0 / 1_000_000) as i64).ok();
        match seconds.and_then(|time| time.format(&Rfc3339).ok()) {
            Some(text) => write!(f, "{}.{:06}Z", text.trim_end_matches('Z'), self.0 % 1_000_000),
            None => write!(f, "{} µs since 1970", self.0),
        }
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.timeline, self.index)?;
        self.hash.map_or(Ok(()), |hash| write!(f, "-{hash:08x}"))
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.point, self.time)
    }
}

impl FromStr for Timeline {
    type Err = SettingError;

    fn from_str(text: &str) -> Result<Timeline, SettingError> {
        u64::from_str_radix(text, 16)
            .map(Timeline)
            .map_err(|_| SettingError::new("expected a hexadecimal timeline id"))
    }
}

impl FromStr for Timestamp {
    type Err = SettingError;

    fn from_str(text: &str) -> Result<Timestamp, SettingError> {
        let time = time_formats::parse(text);
        let micros = time.and_then(|time| u64::try_from(time.unix_timestamp_nanos() / 1000).ok());
        micros.map(Timestamp).ok_or(SettingError::new(
            "expected a date and a time with Z, UTC or an offset, such as 2026-12-28T14:05:00Z or \
             2026-12-28 15:05:00 +01:00",
        ))
    }
}

impl FromStr for Target {
    type Err = SettingError;

    fn from_str(text: &str) -> Result<Target, SettingError> {
        match text.split_once('@') {
            Some((timeline, rest)) => {
                let invalid =
                    |_| SettingError::new("expected TIMELINE@INDEX or TIMELINE@INDEX-HASH");
                let (index, hash) =
                    rest.split_once('-').map_or((rest, None), |(index, hash)| (index, Some(hash)));
                Ok(Target::Point(Point {
                    timeline: timeline.parse()?,
                    index: index.parse().map_err(invalid)?,
                    hash: hash
                        .map(|hash| u32::from_str_radix(hash, 16))
                        .transpose()
                        .map_err(invalid)?,
                }))
            }
            None if text == "latest" => Ok(Target::Latest),
            None => text.parse().map(Target::Time),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_points_parse_as_targets() {
        let time = Timestamp(1_798_466_700_000_120);
        let point = Point::new(Timeline(0xab), 7, 9);
        assert_eq!(time.to_string(), "2026-12-28T14:05:00.000120Z");
        assert_eq!("2026-12-28T15:05:00.00012+01:00".parse(), Ok(time));
        assert_eq!(time.to_string().parse(), Ok(Target::Time(time)));
        assert_eq!(point.to_string().parse(), Ok(Target::Point(point)));
        assert_eq!("ab@7".parse(), Ok(Target::Point(Point { hash: None, ..point })));
        assert!(
            "2026-12-28T14:05:00".parse::<Target>().is_err(),
            "a time without a zone could be hours off"
        );
    }
}
