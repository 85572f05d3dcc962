//! The names of objects. A name says which entries the object covers and which state it continues,
//! so a listing alone shows what can be restored.
//!
//! ```text
//! TIMELINE-CLUSTER-HISTORY/
//!     log-AFTER-LAST-TIME-CURSOR-HASH_BEFORE-HASH-EARLIEST-LATEST-UPTIME-RETENTION-HAS_BASE-NONCE
//!     part-INDEX-UPTIME-NONCE-NUMBER
//!     base-INDEX-TIME-CURSOR-HASH-UPTIME-RETENTION-NONCE-PARTS
//!     replay-INDEX-TIME-IS_OK
//! ```
//!
//! The random nonce prevents two members from writing to the same name. An object's name is
//! authenticated together with its content.

use std::fmt;
use std::str::Split;
use std::time::Duration;

use crate::point::{Moment, Point, Timeline, Timestamp};

/// The maximum value of an index, time or other decimal number in a name. The limit keeps
/// arithmetic on these numbers from overflowing.
const MAX_NUMBER: u64 = 1 << 62;

/// The name of the directory in the bucket that holds the objects of one timeline (one history of a
/// cluster).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Directory {
    pub(crate) timeline: Timeline,
    pub(crate) cluster_id: u64,
    /// A random id of the cluster's history, which changes at a restore or a forced new cluster. A
    /// cluster recognizes its own backup directories by this id, since different clusters can have
    /// the same cluster id.
    pub(crate) history_id: u64,
}

/// The upload time and the retention of an object, which determine when it expires.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct Lifetime {
    /// The upload time of the object, in milliseconds of *uptime*: the time for which leaders have
    /// been running the backup of this timeline. Each leader continues counting from its
    /// predecessor's last value with its own monotonic clock, so the uptime never advances faster
    /// than real time.
    pub(crate) uptime_ms: u64,
    /// The time for which the object is retained, in seconds, as configured on the member that
    /// uploaded it. A later leader with a shorter setting still honours this value.
    pub(crate) retention_s: u32,
}

/// The parsed name of a log object: an object in the bucket that holds the Raft entries with
/// indexes in `(after, last]`. The range is empty if the cluster was idle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct LogName {
    pub(crate) last: u64,
    pub(crate) lifetime: Lifetime,
    /// A wall-clock time at which the entry at index `last` was the newest entry. If it is
    /// uncertain when that entry was written, this is the earliest possible time, so that the
    /// backup is never reported as more recent than it is.
    pub(crate) time: Timestamp,
    pub(crate) after: u64,
    /// The state machine's cursor (its own position in its history of changes, such as a revision)
    /// after the entry `last`. If the object was cut off at its size limit, this is the cursor of
    /// an earlier state.
    pub(crate) cursor: u128,
    /// The hash of the whole log up to `after`, which identifies the object's predecessor.
    pub(crate) hash_before: u64,
    /// The hash of the whole log up to `last`.
    pub(crate) log_hash: u64,
    /// The minimum of `time` and the times of the object's entries. In an object without entries,
    /// a value below `time` means that the leader's wall clock has jumped from there to `time`.
    pub(crate) earliest: Timestamp,
    /// The maximum of `time` and the times of the object's entries.
    pub(crate) latest: Timestamp,
    /// Whether this object's entries were restorable when it was uploaded: the backup had a
    /// snapshot, and no gap in the log since that snapshot.
    pub(crate) has_base: bool,
    pub(crate) nonce: u32,
}

/// The parsed name of a base snapshot's manifest: the metadata object that is uploaded after the
/// objects with the snapshot's data (its parts). The snapshot is called a base because the log is
/// replayed on top of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct BaseName {
    pub(crate) index: u64,
    pub(crate) lifetime: Lifetime,
    /// A wall-clock time by which the snapshot's last entry had been written. If the wall clock was
    /// adjusted after that entry, this is the later of the times by the old and the new clock.
    pub(crate) time: Timestamp,
    /// The state machine's cursor in the snapshot: its own position in its history of changes, such
    /// as a revision.
    pub(crate) cursor: u128,
    /// The hash of the whole log up to `index`.
    pub(crate) log_hash: u64,
    pub(crate) nonce: u32,
    pub(crate) parts: u64,
}

/// The identity of a snapshot in the bucket: the fields that appear in the names of all its
/// objects, both the manifest and the pieces of its data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct BaseId {
    pub(crate) index: u64,
    pub(crate) uptime_ms: u64,
    nonce: u32,
}

/// The stored result of a test restore, which verifies a timeline (one directory of a backup) by
/// replaying its whole log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ReplayRecord {
    /// The index of the last backed-up entry at the time of the test restore.
    pub index: u64,
    /// The time of the test restore, by the clock of the machine that ran it.
    pub time: Timestamp,
    /// Whether the test restore replayed all restorable entries without an error. A gap in the
    /// backed-up log does not count as an error.
    pub is_ok: bool,
}

/// The parsed name of an object in the bucket, without its directory. A snapshot's manifest
/// (`Base`) sorts before the pieces of its data (`Part`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Object {
    Base(BaseName),
    Part { base: BaseId, number: u64 },
    Log(LogName),
    Replay(ReplayRecord),
}

/// The full name of an object in the bucket: its directory, and its name within that directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Name(pub(crate) Directory, pub(crate) Object);

impl Lifetime {
    pub(crate) fn new(uptime_ms: u64, retention: Duration) -> Lifetime {
        let retention_s = retention.as_millis().div_ceil(1000).try_into().unwrap_or(u32::MAX);
        Lifetime { uptime_ms, retention_s }
    }

    /// Whether an object with this upload time and retention has expired. `now` has the current
    /// time and the currently configured retention; the longer of the two retentions applies.
    pub(crate) fn is_over(self, now: Lifetime) -> bool {
        let retention_s = self.retention_s.max(now.retention_s);
        self.uptime_ms + 1000 * u64::from(retention_s) <= now.uptime_ms
    }
}

impl LogName {
    /// Returns the size, in microseconds, of a forward jump of the leader's wall clock that skipped
    /// `time`, or 0 if this object records no such jump. Only an object without entries records a
    /// jump: from `self.earliest` to `self.time`.
    pub(crate) fn jump_over_us(&self, time: Timestamp) -> u64 {
        let is_skipped = self.after == self.last && (self.earliest..self.time).contains(&time);
        if is_skipped { self.time.0 - self.earliest.0 } else { 0 }
    }

    pub(crate) fn moment(&self, timeline: Timeline) -> Moment {
        Moment {
            point: Point::new(timeline, self.last, self.log_hash),
            time: self.time,
            cursor: self.cursor,
        }
    }
}

impl BaseName {
    pub(crate) fn moment(&self, timeline: Timeline) -> Moment {
        Moment {
            point: Point::new(timeline, self.index, self.log_hash),
            time: self.time,
            cursor: self.cursor,
        }
    }

    pub(crate) fn id(&self) -> BaseId {
        BaseId { index: self.index, uptime_ms: self.lifetime.uptime_ms, nonce: self.nonce }
    }

    pub(crate) fn part(&self, number: u64) -> Object {
        Object::Part { base: self.id(), number }
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}-{:x}", self.timeline, self.cluster_id, self.history_id)
    }
}

impl fmt::Display for Lifetime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.uptime_ms, self.retention_s)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/", self.0)?;
        match self.1 {
            Object::Log(log) => {
                write!(
                    f,
                    "log-{:019}-{:019}-{}-{:032x}-",
                    log.after, log.last, log.time.0, log.cursor
                )?;
                write!(
                    f,
                    "{:x}-{:x}-{}-{}-",
                    log.hash_before, log.log_hash, log.earliest.0, log.latest.0
                )?;
                write!(f, "{}-{}-{:08x}", log.lifetime, u8::from(log.has_base), log.nonce)
            }
            Object::Part { base, number } => {
                write!(
                    f,
                    "part-{:019}-{}-{:08x}-{number:08}",
                    base.index, base.uptime_ms, base.nonce
                )
            }
            Object::Base(base) => {
                write!(f, "base-{:019}-{}-{:032x}-", base.index, base.time.0, base.cursor)?;
                write!(
                    f,
                    "{:x}-{}-{:08x}-{:08}",
                    base.log_hash, base.lifetime, base.nonce, base.parts
                )
            }
            Object::Replay(ReplayRecord { index, time, is_ok }) => {
                write!(f, "replay-{index:019}-{}-{}", time.0, u8::from(is_ok))
            }
        }
    }
}

impl Name {
    /// Parses an object's name. Returns `None` unless `text` is exactly in the format that this
    /// crate writes, since the bucket may also have unrelated objects.
    pub(crate) fn parse(text: &str) -> Option<Name> {
        let (directory, object) = text.split_once('/')?;
        let name =
            Name(Fields(directory.split('-')).directory()?, Fields(object.split('-')).object()?);
        (name.to_string() == text).then_some(name)
    }
}

/// A parser for the hyphen-separated fields of a name.
struct Fields<'a>(Split<'a, char>);

impl Fields<'_> {
    fn directory(&mut self) -> Option<Directory> {
        Some(Directory {
            timeline: Timeline(self.hex()?),
            cluster_id: self.hex()?,
            history_id: self.hex()?,
        })
    }

    fn object(&mut self) -> Option<Object> {
        Some(match self.0.next()? {
            "log" => Object::Log(self.log().filter(|log| log.after <= log.last)?),
            "part" => Object::Part {
                base: BaseId {
                    index: self.number()?,
                    uptime_ms: self.number()?,
                    nonce: self.hex()?,
                },
                number: self.number()?,
            },
            "base" => Object::Base(BaseName {
                index: self.number()?,
                time: self.time()?,
                cursor: self.hex()?,
                log_hash: self.hex()?,
                lifetime: self.lifetime()?,
                nonce: self.hex()?,
                parts: self.number()?,
            }),
            "replay" => Object::Replay(ReplayRecord {
                index: self.number()?,
                time: self.time()?,
                is_ok: self.number()? == 1,
            }),
            _ => return None,
        })
    }

    fn log(&mut self) -> Option<LogName> {
        Some(LogName {
            after: self.number()?,
            last: self.number()?,
            time: self.time()?,
            cursor: self.hex()?,
            hash_before: self.hex()?,
            log_hash: self.hex()?,
            earliest: self.time()?,
            latest: self.time()?,
            lifetime: self.lifetime()?,
            has_base: self.number()? == 1,
            nonce: self.hex()?,
        })
    }

    fn lifetime(&mut self) -> Option<Lifetime> {
        Some(Lifetime { uptime_ms: self.number()?, retention_s: self.number()?.try_into().ok()? })
    }

    fn time(&mut self) -> Option<Timestamp> {
        self.number().map(Timestamp)
    }

    fn number(&mut self) -> Option<u64> {
        self.0.next()?.parse().ok().filter(|&number| number <= MAX_NUMBER)
    }

    fn hex<T: TryFrom<u128>>(&mut self) -> Option<T> {
        u128::from_str_radix(self.0.next()?, 16).ok()?.try_into().ok()
    }
}
