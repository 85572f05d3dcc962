//! The library level: the version of the replica's own rules for applying entries.
//!
//! A [feature level](crate::FeatureLevel) belongs to the state machine, whose author may update
//! only this library. The cluster therefore has a second level, which rises in the same way: with a
//! log entry, once every member supports it. Earlier entries are replayed under the earlier rules.

use std::fmt;
use std::num::NonZeroU32;

/// The version of the rules by which a replica applies entries, and of the formats that it stores.
/// Each level includes all lower levels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LibraryLevel(pub u8);

impl LibraryLevel {
    /// The level of versions 0.1 and 0.2.
    pub const FIRST: LibraryLevel = LibraryLevel(1);
    /// The level of version 0.3. Commands have fingerprints and a wall-clock time, idempotency keys
    /// have owners and are stored incrementally, and the cluster knows its migrations' checksums.
    pub const SECOND: LibraryLevel = LibraryLevel(2);
    /// The highest level that this version implements.
    pub const LATEST: LibraryLevel = LibraryLevel::SECOND;

    /// Returns the checksum that a member publishes for this level and the checksum of its schema.
    ///
    /// A field of its own would not do: version 0.2 ignores unknown attributes, so a member that is
    /// rolled back to it would not withdraw its level.
    pub(crate) fn mix_into(self, schema_hash: Option<NonZeroU32>) -> Option<NonZeroU32> {
        if self == LibraryLevel::FIRST {
            return schema_hash;
        }
        let schema_hash = schema_hash.map_or(0, NonZeroU32::get);
        Some(NonZeroU32::MIN | crc32c::crc32c_append(schema_hash, &[self.0]))
    }
}

impl Default for LibraryLevel {
    fn default() -> LibraryLevel {
        LibraryLevel::FIRST
    }
}

impl fmt::Display for LibraryLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
