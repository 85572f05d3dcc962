//! The table of sessions in checkpoints, and its size and invariants.
//!
//! ```text
//! item = session serial revision response        the response is empty if it was too long to keep
//!      | session 0 1 serial revision response position fingerprint      of a converted session
//!      | session 0 2 last first                                         a range of used numbers
//! ```
//!
//! The results come first, and then the ranges, each in ascending order.

use std::num::NonZeroU64;
use std::ops::Bound::{Excluded, Unbounded};

use super::table::{
    Kept, MAX_RANGES, Place, Sessions, all_of, hash_of_range, hash_of_result, is_behind,
};
use super::{MAX_SESSION_WINDOW, response};
use crate::Cursor;
use crate::checkpoint::error::{CheckpointError, require};
use crate::checkpoint::part::{Header, MAX_COUNT, Progress};
use crate::hash::Hasher;
use crate::table::{Items, Table};
use crate::wire::{DecodeError, Reader, put_bytes, put_signed, put_varint};

const SESSIONS_DOMAIN: u64 = 10;
const CONVERTED: u8 = 1;
const RANGE: u8 = 2;

/// The approximate memory of a response that is kept for retries, besides its encoded bytes.
const KEPT_BYTES: u64 = 128;
/// The approximate memory of a range, and the further memory of a converted session's response.
const NUMBERS_BYTES: u64 = 48;
/// The maximum checkpoint overhead of one item, in bytes.
const ITEM_BYTES: u64 = 64;
/// The minimum checkpoint overhead of one item, in bytes.
const SHORT_ITEM_BYTES: u64 = 5;
/// The bytes that a converted session's response usually adds to that minimum.
const CONVERTED_ITEM_BYTES: u64 = 15;

enum Item {
    Result(Kept),
    /// The first number of a range.
    Range(u64),
}

fn put_result((session, serial): Place, kept: &Kept, out: &mut Vec<u8>) {
    put_signed(session, out);
    if kept.position > 0 {
        out.extend([0, CONVERTED]);
    }
    put_varint(serial, out);
    put_signed(kept.revision, out);
    put_bytes(&kept.response, out);
    if kept.position > 0 {
        put_varint(kept.position, out);
        put_varint(kept.fingerprint.map_or(0, NonZeroU64::get), out);
    }
}

fn put_range((session, last): Place, first: u64, out: &mut Vec<u8>) {
    put_signed(session, out);
    out.extend([0, RANGE]);
    put_varint(last, out);
    put_varint(first, out);
}

fn take_item(reader: &mut Reader<'_>) -> Result<(Place, Item), DecodeError> {
    let session = reader.signed()?;
    let mut serial = reader.varint()?;
    let is_converted = serial == 0;
    if is_converted {
        match reader.byte("session item")? {
            CONVERTED => serial = reader.varint()?,
            RANGE => return Ok(((session, reader.varint()?), Item::Range(reader.varint()?))),
            other => return Err(DecodeError::UnknownTag("session item", other)),
        }
    }
    let (revision, response) = (reader.signed()?, reader.bytes()?);
    let mut number = || if is_converted { reader.varint() } else { Ok(0) };
    let (position, fingerprint) = (number()?, NonZeroU64::new(number()?));
    Ok(((session, serial), Item::Result(Kept { revision, response, position, fingerprint })))
}

/// An encoder that writes the table to a checkpoint.
struct SessionItems {
    table: Sessions,
    last_result: Option<Place>,
    last_range: Option<Place>,
}

impl Items for SessionItems {
    fn put_next(&mut self, out: &mut Vec<u8>) -> bool {
        let after = |last: Option<Place>| (last.map_or(Unbounded, Excluded), Unbounded);
        if let Some((&place, kept)) = self.table.kept.range(after(self.last_result)).next() {
            put_result(place, kept, out);
            self.last_result = Some(place);
        } else if let Some((&place, &first)) =
            self.table.ranges.range(after(self.last_range)).next()
        {
            put_range(place, first, out);
            self.last_range = Some(place);
        } else {
            return false;
        }
        true
    }
}

impl Sessions {
    fn len(&self) -> u64 {
        (self.kept.len() + self.ranges.len()) as u64
    }

    fn restore_result(&mut self, place: Place, kept: Kept) -> Result<(), CheckpointError> {
        let is_next = self.kept.get_max().is_none_or(|(last, _)| *last < place);
        require(is_next && self.ranges.is_empty(), "session responses are out of order")?;
        let is_readable = kept.response.is_empty() || response::decode(&kept.response).is_ok();
        let has_position = kept.position <= MAX_COUNT as u64
            && !self.by_position.contains_key(&(place.0, kept.position));
        require(place.1 > 0 && is_readable && has_position, "invalid session response")?;
        self.insert(place, kept);
        Ok(())
    }

    fn restore_range(&mut self, place: Place, first: u64) -> Result<(), CheckpointError> {
        let is_next = self.ranges.get_max().is_none_or(|(last, _)| *last < (place.0, first));
        require(is_next && (1..=place.1).contains(&first), "invalid serial numbers of a session")?;
        self.insert_range(place, first);
        Ok(())
    }
}

impl Table for Sessions {
    fn hash(&self) -> u64 {
        Hasher::new(SESSIONS_DOMAIN).word(self.hash).finish()
    }

    fn size_bytes(&self) -> u64 {
        let numbers = (self.by_position.len() + self.ranges.len()) as u64;
        self.kept.len() as u64 * KEPT_BYTES + numbers * NUMBERS_BYTES + self.response_bytes
    }

    /// Estimates the size of the whole table, since even an incremental checkpoint contains all of
    /// it.
    fn part_bytes(&self, _since: Cursor) -> u64 {
        let converted_bytes = self.by_position.len() as u64 * CONVERTED_ITEM_BYTES;
        self.len() * SHORT_ITEM_BYTES + converted_bytes + self.response_bytes
    }

    fn checkpoint_bytes(&self) -> u64 {
        self.len() * ITEM_BYTES + self.response_bytes
    }

    fn items(&self, _since: Cursor) -> Box<dyn Items> {
        Box::new(SessionItems { table: self.clone(), last_result: None, last_range: None })
    }

    fn item_count(&self) -> Option<u64> {
        Some(self.len())
    }

    fn begin_part(&mut self, _header: &Header) {
        *self = Self::default();
    }

    fn restore(
        &mut self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        match take_item(item)? {
            _ if progress.is_known => Ok(()),
            (place, Item::Result(kept)) => self.restore_result(place, kept),
            (place, Item::Range(first)) => self.restore_range(place, first),
        }
    }

    fn verify(
        &self,
        item: &mut Reader<'_>,
        _progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let matches = match take_item(item)? {
            (place, Item::Result(kept)) => self.kept.get(&place) == Some(&kept),
            (place, Item::Range(first)) => self.ranges.get(&place) == Some(&first),
        };
        require(matches, "a session response does not match the state")
    }

    fn check_invariants(&self) {
        let results = self.kept.iter().map(|(place, kept)| hash_of_result(*place, kept));
        let ranges = self.ranges.iter().map(|(place, first)| hash_of_range(*place, *first));
        let sum = results.chain(ranges).fold(0, u64::wrapping_add);
        assert!(sum == self.hash, "the hash of the sessions is the sum of their items' hashes");
        let bytes: usize = self.kept.values().map(|kept| kept.response.len()).sum();
        assert!(bytes as u64 == self.response_bytes, "the bytes of the responses are counted");
        let is_within = |(&(session, serial), kept): (&Place, &Kept)| {
            if let Some(((_, newest), _)) = self.by_position.range(all_of(session)).next_back() {
                return self.by_position.get(&(session, kept.position)) == Some(&serial)
                    && newest - kept.position < MAX_SESSION_WINDOW;
            }
            let latest = self.kept.range(all_of(session)).next_back();
            latest.is_some_and(|((_, latest), _)| !is_behind(serial, *latest))
        };
        assert!(self.kept.iter().all(is_within), "no session keeps more than its window");
        let is_counted = |(&session, &count): (&i64, &u64)| {
            count <= MAX_RANGES && self.ranges.range(all_of(session)).count() as u64 == count
        };
        assert!(self.range_counts.iter().all(is_counted), "the ranges of a session are bounded");
    }
}
