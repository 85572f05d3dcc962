//! The table of the sessions: the recent writes of each session, with their responses.
//!
//! A client whose response was lost does not know whether its write was executed. If it sends a
//! session (a lease) and a serial number with the write, it can retry the write at any member until
//! it gets a response. The write is executed once, and each retry gets the response of the first
//! execution (Raft thesis §6.3).
//!
//! The table keeps the responses to the last [`SESSION_WINDOW`] serial numbers of each session. It
//! is part of the state, so all members agree on what was done, across leaders, restarts and
//! snapshots. A session ends with its lease, and its responses are then dropped.
//!
//! ```text
//! command = session serial command              the command without its version
//! item    = session serial revision response    the response is empty if it was too long to keep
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
/// The maximum number of responses that are kept for retries, over all sessions. It applies only
/// while the state exceeds its quota.
///
/// Responses count toward the quota, but deletes are executed beyond it, and add responses. (A
/// limit that always held would let one client with many sessions lock out all other clients.)
const MAX_RESPONSES: usize = 1 << 20;
/// The limit on the total size of the responses kept for retries, in bytes. Once it is reached,
/// only short responses are kept. All rejections are short, and so are still kept; otherwise the
/// retry of a rejected write would appear to have succeeded.
const MAX_RESPONSES_BYTES: u64 = 64 << 20;
/// The maximum size of a response that is still kept for retries once all kept responses together
/// have reached [`MAX_RESPONSES_BYTES`].
const SHORT_RESPONSE_BYTES: usize = 64;

/// A write that is executed once, however often it is retried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionCommand {
    /// The id of the lease that serves as the session.
    pub session: i64,
    /// The serial number of the write within its session; must not be 0.
    pub serial: u64,
    /// The write to execute.
    pub command: Box<Command>,
}

impl SessionCommand {
    /// Checks that the serial number is not 0, and that the wrapped command is of a kind that can
    /// be executed exactly once.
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
            | Command::Quotas(_)
            | Command::Znodes(_) => false,
        };
        if self.serial > 0 && is_write { Ok(()) } else { Err(Rejection::InvalidSerial) }
    }
}

/// The result of an exactly-once write, which is kept so that a retry gets the same result.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Kept {
    /// The store's revision after the write.
    revision: i64,
    /// The encoded [`response`]; empty if it was too long to be kept.
    response: Bytes,
}

/// The table with the results of each session's latest writes, which are kept so that a retried
/// write is not executed twice.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sessions {
    /// The results that are kept for retries, by session and serial number.
    kept: OrdMap<(i64, u64), Kept>,
    /// The total size of the encoded responses, in bytes.
    response_bytes: u64,
    /// The sum of the hashes of the write results that are kept for retries.
    hash: u64,
}

/// The result of a write: its response or its rejection.
type Outcome = Result<Response, Rejection>;

impl Sessions {
    /// Looks up the write with this session and serial number. For a retry, returns the revision
    /// and the result of the first execution; for a new write that may be executed, returns `None`.
    /// Fails if the response was too long to keep, if the serial number is too old, or if no more
    /// responses can be kept.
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
        // A write that evicts its session's oldest response does not add to the number of
        // responses, so it is allowed at the limit.
        let oldest = self.kept.range((session, 0)..=(session, u64::MAX)).next();
        let replaces = oldest.is_some_and(|((_, oldest), _)| is_behind(*oldest, serial));
        if is_over_quota && self.kept.len() >= MAX_RESPONSES && !replaces {
            return Err(Rejection::TooManyResponses);
        }
        Ok(None)
    }

    /// Keeps the result of a write for retries, and evicts the session's results whose serial
    /// numbers are lower by `SESSION_WINDOW` or more.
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

    /// Drops all responses of a session that has ended.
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

/// Whether `serial` is too old to be retried: it is `SESSION_WINDOW` or more below `latest`, the
/// session's latest serial number.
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

/// An encoder that writes the responses kept for retries to a checkpoint, in the order of session
/// and serial number.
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

/// The approximate memory of a response that is kept for retries, besides its encoded bytes.
const KEPT_BYTES: u64 = 128;
/// The maximum checkpoint overhead of one response that is kept for retries, in bytes.
const ITEM_BYTES: u64 = 40;
/// The minimum checkpoint overhead of one response that is kept for retries, in bytes.
const SHORT_ITEM_BYTES: u64 = 5;

impl Table for Sessions {
    fn hash(&self) -> u64 {
        Hasher::new(SESSIONS_DOMAIN).word(self.hash).finish()
    }

    fn size_bytes(&self) -> u64 {
        self.kept.len() as u64 * KEPT_BYTES + self.response_bytes
    }

    /// Estimates the size of the whole table, since even an incremental checkpoint contains all of
    /// it.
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
