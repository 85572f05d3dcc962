//! The table of the sessions: which writes they have made, and what came of each.
//!
//! A client whose response was lost does not know whether its write was executed. If it names a
//! session (a lease) and a serial number with the write, it can repeat the write until it is
//! answered, at any member: the write is executed once, and each repetition gets the response of
//! the first time (Raft thesis §6.3).
//!
//! The table keeps the responses to the last [`SESSION_WINDOW`] serial numbers of each session. It
//! is part of the state, so all members agree on what was done, across leaders, restarts and
//! snapshots. A session ends with its lease, and its responses go.
//!
//! ```text
//! command  = session serial command              the command without its version
//! item     = session serial revision answer      the response is empty if it was too long to be kept
//! ```

pub(crate) mod response;

use bytes::Bytes;
use imbl::OrdMap;

use crate::Cursor;
use crate::checkpoint::error::{CheckpointError, require};
use crate::checkpoint::part::{Header, Progress};
use crate::hash::Hasher;
use crate::table::{Items, Table};
use crate::wire::{DecodeError, Reader, put_bytes, put_signed, put_varint};
use crate::{ClusterCommand, Command, KeyCommand, LeaseCommand, Rejection, Response};

/// The number of most recent writes that a session can retry. Older serial numbers are rejected.
pub const SESSION_WINDOW: u64 = 32;
/// Responses count toward the quota, but deletes are executed beyond it. Then no more responses are
/// kept than this. (A limit that always held would let one client with many sessions lock out all
/// others.)
const MAX_RESPONSES: usize = 1 << 20;
/// When all responses take this many bytes, only short ones are kept, as all refusals are: a write
/// that was refused must not seem done.
const MAX_RESPONSES_BYTES: u64 = 64 << 20;
const SHORT_RESPONSE_BYTES: usize = 64;

/// A write that is executed once, however often it is repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionCommand {
    /// The lease that is the session.
    pub session: i64,
    /// Which of the session's writes it is; not 0.
    pub serial: u64,
    /// The write.
    pub command: Box<Command>,
}

impl SessionCommand {
    /// The checks that need no state.
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        let is_write = match &*self.command {
            Command::Keys(command) => !matches!(command, KeyCommand::Compact { .. }),
            Command::Leases(command) => {
                matches!(command, LeaseCommand::Grant { .. } | LeaseCommand::Revoke { .. })
            }
            Command::Cluster(ClusterCommand::NoSpace) => true,
            Command::Cluster(_)
            | Command::Sessions(_)
            | Command::Users(_)
            | Command::AsUser(_)
            | Command::Znodes(_) => false,
        };
        if self.serial > 0 && is_write { Ok(()) } else { Err(Rejection::InvalidSerial) }
    }
}

/// What came of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Kept {
    /// The store's revision after it.
    revision: i64,
    /// See [`response`]; empty if it was too long to be kept.
    response: Bytes,
}

/// The latest writes of all sessions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sessions {
    /// By session and serial number.
    kept: OrdMap<(i64, u64), Kept>,
    /// What the responses take.
    response_bytes: u64,
    /// The sum of the hashes.
    hash: u64,
}

/// What came of a write.
type Outcome = Result<Response, Rejection>;

impl Sessions {
    /// The kept response to this write and the revision after it. `None`: the session has not made
    /// this write yet, and may make it now.
    pub(crate) fn response_to(
        &self,
        session: i64,
        serial: u64,
        is_over_quota: bool,
    ) -> Result<Option<(i64, Outcome)>, Rejection> {
        if let Some(Kept { revision, response }) = self.kept.get(&(session, serial)) {
            let response = response::decode(response)
                .map_err(|_| Rejection::ResponseNotKept { revision: *revision });
            return response.map(|response| Some((*revision, response)));
        }
        let latest = self.kept.range((session, 0)..=(session, u64::MAX)).next_back();
        if latest.is_some_and(|((_, latest), _)| is_behind(serial, *latest)) {
            return Err(Rejection::SerialTooOld);
        }
        // A session that goes on forgets as much as it adds.
        let oldest = self.kept.range((session, 0)..=(session, u64::MAX)).next();
        let replaces = oldest.is_some_and(|((_, oldest), _)| is_behind(*oldest, serial));
        if is_over_quota && self.kept.len() >= MAX_RESPONSES && !replaces {
            return Err(Rejection::TooManyResponses);
        }
        Ok(None)
    }

    /// Keeps what came of a write, and forgets what falls out of the session's window.
    pub(crate) fn keep(&mut self, session: i64, serial: u64, revision: i64, result: &Outcome) {
        let old = self.kept.range((session, 0)..(session, serial)).map(|(key, _)| *key);
        let old: Vec<_> = old.take_while(|&(_, old)| is_behind(old, serial)).collect();
        for key in &old {
            self.forget(key);
        }
        let mut response = response::encode(result);
        if self.response_bytes >= MAX_RESPONSES_BYTES && response.len() > SHORT_RESPONSE_BYTES {
            response.clear();
        }
        let response = response.into();
        self.insert((session, serial), Kept { revision, response });
    }

    /// The session has ended.
    pub(crate) fn end(&mut self, session: i64) {
        let all: Vec<_> =
            self.kept.range((session, 0)..=(session, u64::MAX)).map(|(key, _)| *key).collect();
        for key in &all {
            self.forget(key);
        }
    }

    fn insert(&mut self, key: (i64, u64), kept: Kept) {
        self.hash = self.hash.wrapping_add(hash(key, &kept));
        self.response_bytes += kept.response.len() as u64;
        let before = self.kept.insert(key, kept);
        assert!(before.is_none(), "a write of a session is executed once");
    }

    fn forget(&mut self, key: &(i64, u64)) {
        let Some(kept) = self.kept.remove(key) else { return };
        self.hash = self.hash.wrapping_sub(hash(*key, &kept));
        self.response_bytes -= kept.response.len() as u64;
    }
}

/// Whether a serial number has fallen out of the window of a session whose latest is `latest`.
fn is_behind(serial: u64, latest: u64) -> bool {
    latest.saturating_sub(serial) >= SESSION_WINDOW
}

const RESPONSE_DOMAIN: u64 = 9;
const SESSIONS_DOMAIN: u64 = 10;

fn hash((session, serial): (i64, u64), kept: &Kept) -> u64 {
    let hasher =
        Hasher::new(RESPONSE_DOMAIN).word(session as u64).word(serial).word(kept.revision as u64);
    hasher.bytes(&kept.response).finish()
}

fn put_item((session, serial): (i64, u64), kept: &Kept, out: &mut Vec<u8>) {
    put_signed(session, out);
    put_varint(serial, out);
    put_signed(kept.revision, out);
    put_bytes(&kept.response, out);
}

fn take_item(reader: &mut Reader<'_>) -> Result<((i64, u64), Kept), DecodeError> {
    let key = (reader.signed()?, reader.varint()?);
    Ok((key, Kept { revision: reader.signed()?, response: reader.bytes()? }))
}

/// The items that are still to be written.
struct SessionItems {
    kept: OrdMap<(i64, u64), Kept>,
    last: Option<(i64, u64)>,
}

impl Items for SessionItems {
    fn put_next(&mut self, out: &mut Vec<u8>) -> bool {
        use std::ops::Bound::{Excluded, Unbounded};
        let from = self.last.map_or(Unbounded, Excluded);
        let Some((&key, kept)) = self.kept.range((from, Unbounded)).next() else { return false };
        put_item(key, kept, out);
        self.last = Some(key);
        true
    }
}

/// What a response takes beside its bytes: in memory, and in a checkpoint at the most and at the
/// least.
const KEPT_BYTES: u64 = 128;
const ITEM_BYTES: u64 = 40;
const SHORT_ITEM_BYTES: u64 = 5;

impl Table for Sessions {
    fn hash(&self) -> u64 {
        Hasher::new(SESSIONS_DOMAIN).word(self.hash).finish()
    }

    fn size_bytes(&self) -> u64 {
        self.kept.len() as u64 * KEPT_BYTES + self.response_bytes
    }

    /// Each part has the whole table.
    fn part_bytes(&self, _since: Cursor) -> u64 {
        self.kept.len() as u64 * SHORT_ITEM_BYTES + self.response_bytes
    }

    fn checkpoint_bytes(&self) -> u64 {
        self.kept.len() as u64 * ITEM_BYTES + self.response_bytes
    }

    fn items(&self, _since: Cursor) -> Box<dyn Items> {
        Box::new(SessionItems { kept: self.kept.clone(), last: None })
    }

    fn item_count(&self) -> Option<u64> {
        Some(self.kept.len() as u64)
    }

    fn begin_part(&mut self, _header: &Header) {
        *self = Self::default();
    }

    fn restore(
        &mut self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let (key, kept) = take_item(item)?;
        if progress.is_known {
            return Ok(());
        }
        let last = self.kept.get_max().map(|(last, _)| *last);
        require(last.is_none_or(|last| last < key), "session responses are out of order")?;
        let is_readable = kept.response.is_empty() || response::decode(&kept.response).is_ok();
        require(key.1 > 0 && is_readable, "invalid session response")?;
        self.insert(key, kept);
        Ok(())
    }

    fn verify(
        &self,
        item: &mut Reader<'_>,
        _progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let (key, kept) = take_item(item)?;
        require(self.kept.get(&key) == Some(&kept), "a session response does not match the state")
    }

    fn check_invariants(&self) {
        let sum = self.kept.iter().map(|(key, kept)| hash(*key, kept)).fold(0, u64::wrapping_add);
        assert!(sum == self.hash, "the hash of the sessions is the sum of their responses' hashes");
        let bytes: usize = self.kept.values().map(|kept| kept.response.len()).sum();
        assert!(bytes as u64 == self.response_bytes, "the bytes of the responses are counted");
        let latest = |session| self.kept.range((session, 0)..=(session, u64::MAX)).next_back();
        let is_within = |&(session, serial): &(i64, u64)| {
            latest(session).is_some_and(|((_, latest), _)| !is_behind(serial, *latest))
        };
        assert!(self.kept.keys().all(is_within), "no session keeps more than its window");
    }
}

#[cfg(test)]
mod tests;
