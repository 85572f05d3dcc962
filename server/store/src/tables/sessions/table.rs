//! The table of sessions: the responses to each session's latest writes, and the serial numbers
//! that it has used before them.
//!
//! A session keeps its responses in the order of execution, and remembers the serial numbers of the
//! dropped ones as ranges. A number in neither is certainly new, so a write is not refused because
//! others have overtaken it.
//!
//! Before [`RETRY_CHECK_LEVEL`](super::RETRY_CHECK_LEVEL), a session has no ranges, and refuses the
//! numbers that are [`SESSION_WINDOW`] or more below its highest. Its first write with a
//! [`RetryCheck`] converts it.

use std::num::NonZeroU64;
use std::ops::RangeInclusive;

use bytes::Bytes;
use imbl::OrdMap;

use super::{MAX_SESSION_WINDOW, RetryCheck, SESSION_WINDOW, SessionCommand};
use crate::Rejection;
use crate::hash::Hasher;

/// The maximum number of responses that are kept for retries, over all sessions. It applies only
/// while the state exceeds its quota.
///
/// Responses count toward the quota, but deletes are executed beyond it, and add responses. (A
/// limit that always held would let one client with many sessions lock out all other clients.)
const MAX_RESPONSES: usize = 1 << 20;
/// The limit on the total size of the responses kept for retries, in bytes. Once it is reached,
/// only short responses are kept. All rejections are short, and so are still kept; otherwise the
/// retry of a rejected write would appear to have succeeded.
pub(super) const MAX_RESPONSES_BYTES: u64 = 64 << 20;
/// The maximum size of a response that is still kept for retries once all kept responses together
/// have reached [`MAX_RESPONSES_BYTES`].
const SHORT_RESPONSE_BYTES: usize = 64;
/// The maximum number of ranges of a session. Each write in flight and each kept response may leave
/// a gap between two ranges. Beyond that, the lowest gaps count as used.
pub(super) const MAX_RANGES: u64 = 2 * MAX_SESSION_WINDOW;

const RESPONSE_DOMAIN: u64 = 9;
const RANGE_DOMAIN: u64 = 0x7261_6e67;

/// A session, and a serial number or a position in it.
pub(super) type Place = (i64, u64);

/// The result of an exactly-once write, which is kept so that a retry gets the same result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Kept {
    /// The store's revision after the write.
    pub(super) revision: i64,
    /// The encoded [response](super::response); empty if it was too long to be kept.
    pub(super) response: Bytes,
    /// The write's position in the order of its session's executions, from 1; 0 in a session that
    /// was not converted.
    pub(super) position: u64,
    pub(super) fingerprint: Option<NonZeroU64>,
}

/// The table with the results of each session's latest writes, which are kept so that a retried
/// write is not executed twice.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sessions {
    /// The results that are kept for retries, by session and serial number.
    pub(super) kept: OrdMap<Place, Kept>,
    /// The serial numbers of those results, by session and position.
    pub(super) by_position: OrdMap<Place, u64>,
    /// The ranges of used serial numbers: the first number of each, by session and last number.
    pub(super) ranges: OrdMap<Place, u64>,
    pub(super) range_counts: OrdMap<i64, u64>,
    /// The total size of the encoded responses, in bytes.
    pub(super) response_bytes: u64,
    /// The sum of the hashes of the results and the ranges.
    pub(super) hash: u64,
}

pub(super) fn all_of(session: i64) -> RangeInclusive<Place> {
    (session, 0)..=(session, u64::MAX)
}

/// Whether `serial` is too old for a session that was not converted, whose highest is `latest`.
pub(super) fn is_behind(serial: u64, latest: u64) -> bool {
    latest.saturating_sub(serial) >= SESSION_WINDOW
}

pub(super) fn hash_of_result((session, serial): Place, kept: &Kept) -> u64 {
    let hasher =
        Hasher::new(RESPONSE_DOMAIN).word(session as u64).word(serial).word(kept.revision as u64);
    let hasher = hasher.bytes(&kept.response);
    if kept.position == 0 {
        return hasher.finish();
    }
    hasher.word(kept.position).word(kept.fingerprint.map_or(0, NonZeroU64::get)).finish()
}

pub(super) fn hash_of_range((session, last): Place, first: u64) -> u64 {
    Hasher::new(RANGE_DOMAIN).word(session as u64).word(first).word(last).finish()
}

impl Sessions {
    /// Returns the result of the first execution if the write is a retry, and `None` if it is new.
    /// Fails if its serial number belongs to another request, or to a write whose result is gone,
    /// or if no more responses can be kept.
    pub(super) fn find(
        &self,
        write: &SessionCommand,
        is_over_quota: bool,
    ) -> Result<Option<&Kept>, Rejection> {
        let &SessionCommand { session, serial, check, .. } = write;
        if let Some(kept) = self.kept.get(&(session, serial)) {
            let is_other = kept.fingerprint.zip(check).is_some_and(|(it, to)| it != to.fingerprint);
            return if is_other { Err(Rejection::SerialReused) } else { Ok(Some(kept)) };
        }
        let count = self.converted_count(session);
        let mut serials = self.kept.range(all_of(session)).map(|((_, serial), _)| *serial);
        let is_used = if count > 0 {
            self.range_from(session, serial).is_some_and(|(first, _)| first <= serial)
        } else {
            serials.next_back().is_some_and(|latest| is_behind(serial, latest))
        };
        if is_used {
            return Err(Rejection::SerialTooOld);
        }
        // A write that evicts a response of its session adds none, so it is allowed at the limit.
        let evicts = || {
            if let Some(RetryCheck { window, .. }) = check {
                return count >= window;
            }
            let oldest = self.kept.range(all_of(session)).next();
            count == 0 && oldest.is_some_and(|((_, oldest), _)| is_behind(*oldest, serial))
        };
        if is_over_quota && self.kept.len() + self.ranges.len() >= MAX_RESPONSES && !evicts() {
            return Err(Rejection::TooManyResponses);
        }
        Ok(None)
    }

    /// Keeps the response of a new write for retries, and drops those that leave the window.
    pub(super) fn keep(&mut self, write: &SessionCommand, revision: i64, mut response: Vec<u8>) {
        let &SessionCommand { session, serial, check, .. } = write;
        if check.is_some() && self.positions(session).is_none() {
            self.convert(session);
        }
        let newest = self.positions(session).map(|(_, newest)| newest);
        let position = newest.or(check.map(|_| 0)).map_or(0, |newest| newest + 1);
        if position == 0 {
            let serials = self.kept.range(all_of(session)).map(|(place, _)| *place);
            let old: Vec<_> = serials.take_while(|&(_, old)| is_behind(old, serial)).collect();
            for place in old {
                self.remove(place);
            }
        }
        let window = check.map_or(MAX_SESSION_WINDOW, |check| check.window);
        while let Some((&(_, oldest), &old)) = self.by_position.range(all_of(session)).next()
            && position - oldest >= window
        {
            self.remove((session, old));
            self.mark_used(session, old);
        }
        if self.response_bytes >= MAX_RESPONSES_BYTES && response.len() > SHORT_RESPONSE_BYTES {
            response.clear();
        }
        let fingerprint = check.map(|check| check.fingerprint);
        let response = response.into_boxed_slice().into();
        self.insert((session, serial), Kept { revision, response, position, fingerprint });
    }

    /// Drops everything of a session that has ended.
    pub(crate) fn end(&mut self, session: i64) {
        while let Some((&place, _)) = self.kept.range(all_of(session)).next() {
            self.remove(place);
        }
        while let Some((_, last)) = self.range_from(session, 0) {
            self.remove_range((session, last));
        }
    }

    /// The number of results and ranges that a converted session has.
    pub(crate) fn item_count_of(&self, session: i64) -> u64 {
        self.converted_count(session) + self.range_counts.get(&session).unwrap_or(&0)
    }

    /// Whether any session was converted, so that a release below that level cannot load the table.
    pub(crate) fn has_converted(&self) -> bool {
        !self.by_position.is_empty()
    }

    fn converted_count(&self, session: i64) -> u64 {
        self.positions(session).map_or(0, |(oldest, newest)| newest - oldest + 1)
    }

    /// The positions of the oldest and the newest result of a converted session.
    fn positions(&self, session: i64) -> Option<(u64, u64)> {
        let mut positions = self.by_position.range(all_of(session)).map(|(place, _)| place.1);
        let oldest = positions.next()?;
        Some((oldest, positions.next_back().unwrap_or(oldest)))
    }

    /// Gives positions to the results of a session, and marks the numbers that it refuses as used.
    fn convert(&mut self, session: i64) {
        let places: Vec<Place> = self.kept.range(all_of(session)).map(|(it, _)| *it).collect();
        if let Some(&(_, latest)) = places.last()
            && latest > SESSION_WINDOW
        {
            self.insert_range((session, latest - SESSION_WINDOW), 1);
        }
        for (position, place) in (1..).zip(places) {
            if let Some(kept) = self.remove(place) {
                self.insert(place, Kept { position, ..kept });
            }
        }
    }

    /// The first and the last number of the session's lowest range that ends at `serial` or above.
    fn range_from(&self, session: i64, serial: u64) -> Option<(u64, u64)> {
        let (&(_, last), &first) =
            self.ranges.range((session, serial)..=(session, u64::MAX)).next()?;
        Some((first, last))
    }

    /// Adds a serial number to the session's ranges.
    fn mark_used(&mut self, session: i64, serial: u64) {
        let (mut first, mut last) = (serial, serial);
        while let Some((other_first, other_last)) = self.range_from(session, serial - 1)
            && other_first - 1 <= serial
        {
            self.remove_range((session, other_last));
            (first, last) = (first.min(other_first), last.max(other_last));
        }
        self.insert_range((session, last), first);
        if self.range_counts[&session] > MAX_RANGES {
            let lowest: Vec<Place> =
                self.ranges.range(all_of(session)).map(|(place, _)| *place).take(2).collect();
            for &place in &lowest {
                self.remove_range(place);
            }
            self.insert_range(lowest[1], 1);
        }
    }

    pub(super) fn insert(&mut self, place: Place, kept: Kept) {
        self.hash = self.hash.wrapping_add(hash_of_result(place, &kept));
        self.response_bytes += kept.response.len() as u64;
        if kept.position > 0 {
            self.by_position.insert((place.0, kept.position), place.1);
        }
        let before = self.kept.insert(place, kept);
        assert!(before.is_none(), "a write of a session is executed once");
    }

    fn remove(&mut self, place: Place) -> Option<Kept> {
        let kept = self.kept.remove(&place)?;
        self.hash = self.hash.wrapping_sub(hash_of_result(place, &kept));
        self.response_bytes -= kept.response.len() as u64;
        self.by_position.remove(&(place.0, kept.position));
        Some(kept)
    }

    pub(super) fn insert_range(&mut self, place: Place, first: u64) {
        self.hash = self.hash.wrapping_add(hash_of_range(place, first));
        self.ranges.insert(place, first);
        *self.range_counts.entry(place.0).or_default() += 1;
    }

    fn remove_range(&mut self, place: Place) {
        let Some(first) = self.ranges.remove(&place) else { return };
        self.hash = self.hash.wrapping_sub(hash_of_range(place, first));
        self.range_counts[&place.0] -= 1;
        if self.range_counts[&place.0] == 0 {
            self.range_counts.remove(&place.0);
        }
    }
}
