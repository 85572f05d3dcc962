//! The names of objects. They say what each one covers, so that a listing is enough to plan a restore.
//!
//! ```text
//! TIMELINE/log-AFTER-LAST-TIME-CURSOR-HASH      the entries in (AFTER, LAST]; none if the cluster was idle
//! TIMELINE/part-INDEX-TIME-NUMBER               a piece of the snapshot at INDEX
//! TIMELINE/base-INDEX-TIME-CURSOR-PARTS         its manifest, which is written last
//! ```
//!
//! Each name has a time in microseconds, so two leaders never write the same one. None is a prefix of another. A name is authenticated with
//! its object's content.

use std::fmt;

use crate::point::{Moment, Point, Timeline, Timestamp};

/// A run of entries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct LogName {
    pub(crate) last: u64,
    /// The log has no other entry up to this time.
    pub(crate) time: Timestamp,
    pub(crate) after: u64,
    /// That of the state after `last`, or an earlier one.
    pub(crate) cursor: u128,
    /// The hash of the whole log up to `last`.
    pub(crate) log_hash: u64,
}

/// A snapshot, which is called a base because the log is replayed on top of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct BaseName {
    pub(crate) index: u64,
    pub(crate) time: Timestamp,
    /// That of its state.
    pub(crate) cursor: u128,
    pub(crate) parts: u64,
}

/// An object of a timeline.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Object {
    Base(BaseName),
    Part { index: u64, time: Timestamp, number: u64 },
    Log(LogName),
}

/// An object of an archive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Name(pub(crate) Timeline, pub(crate) Object);

impl LogName {
    pub(crate) fn moment(&self, timeline: Timeline) -> Moment {
        Moment { point: Point { timeline, index: self.last }, time: self.time, cursor: self.cursor }
    }
}

impl BaseName {
    pub(crate) fn moment(&self, timeline: Timeline) -> Moment {
        Moment { point: Point { timeline, index: self.index }, time: self.time, cursor: self.cursor }
    }

    pub(crate) fn part(&self, number: u64) -> Object {
        Object::Part { index: self.index, time: self.time, number }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/", self.0)?;
        match self.1 {
            Object::Log(LogName { after, last, time, cursor, log_hash }) => {
                write!(f, "log-{after:019}-{last:019}-{:016}-{cursor:032x}-{log_hash:016x}", time.0)
            }
            Object::Part { index, time, number } => write!(f, "part-{index:019}-{:016}-{number:08}", time.0),
            Object::Base(BaseName { index, time, cursor, parts }) => {
                write!(f, "base-{index:019}-{:016}-{cursor:032x}-{parts:08}", time.0)
            }
        }
    }
}

impl Name {
    /// None for anything else that is in the bucket.
    pub(crate) fn parse(text: &str) -> Option<Name> {
        let (timeline, rest) = text.split_once('/')?;
        // Below this, arithmetic does not overflow.
        let number = |text: &str| text.parse().ok().filter(|&number: &u64| number <= 1 << 62);
        let (time, hex) = (|text| number(text).map(Timestamp), |text| u128::from_str_radix(text, 16).ok());
        let object = match rest.splitn(7, '-').collect::<Vec<_>>()[..] {
            ["log", after, last, at, cursor, hash] => {
                let (after, last) = number(after).zip(number(last)).filter(|(after, last)| after <= last)?;
                Object::Log(LogName {
                    after,
                    last,
                    time: time(at)?,
                    cursor: hex(cursor)?,
                    log_hash: hex(hash)? as u64,
                })
            }
            ["part", index, at, part] => {
                Object::Part { index: number(index)?, time: time(at)?, number: number(part)? }
            }
            ["base", index, at, cursor, parts] => Object::Base(BaseName {
                index: number(index)?,
                time: time(at)?,
                cursor: hex(cursor)?,
                parts: number(parts)?,
            }),
            _ => return None,
        };
        Some(Name(timeline.parse().ok()?, object)).filter(|name| name.to_string() == text)
    }
}
