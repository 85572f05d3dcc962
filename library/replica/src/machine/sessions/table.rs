//! The replicated table of sessions and idempotency keys.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use bytes::Bytes;
use tenure_raft::{ClusterTime, Index};

use super::keys::{Key, KeyUsage, Keys};
use super::{Once, SessionId, SessionLimits};
use crate::LibraryLevel;

/// The maximum number of sessions. Beyond it, the least recently used session expires.
const MAX_SESSIONS: usize = 1 << 16;
/// The maximum number of expired keys that one entry removes. Millions may have expired while the
/// cluster was idle, and no heartbeat is sent while an entry is applied.
const MAX_REMOVED_KEYS: usize = 256;

/// The last command of each session, and the command of each key, with their outputs.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct SessionTable {
    /// The limits in force; `None` until a feature level has set them.
    pub(super) limits: Option<SessionLimits>,
    pub(super) by_id: BTreeMap<SessionId, Session>,
    /// The ids of the sessions by the index of their last command, in the order of their expiry.
    by_use: BTreeMap<u64, SessionId>,
    /// The stored outputs of the sessions, by the index of their command.
    pub(super) outputs: BTreeMap<u64, Bytes>,
    pub(super) output_bytes: u64,
    /// A log index such that every expired session was opened below it. A session that is not in
    /// the table counts as expired if its id shows that it was opened below this index.
    pub(super) expired_below: u64,
    pub(super) keys: Keys,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Session {
    pub(super) used_at: u64,
    pub(super) time: ClusterTime,
    pub(super) sequence: u64,
    pub(super) fingerprint: Option<NonZeroU64>,
}

/// The result of looking up a command in the session table.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Seen<'a> {
    New,
    /// The command was already applied. The output is `None` if it is not stored.
    Applied(Option<&'a [u8]>),
    /// The session has expired, or has moved on to a later command. The command may have been
    /// applied before, and must not be applied now.
    Expired,
    /// The key or the sequence number was used for another request.
    OtherRequest,
    /// The key is new, and the table or the owner's share has no room for it.
    Full,
    /// The command has a key, but the cluster has no limits yet.
    KeysUnsupported,
}

/// Whether two fingerprints prove that their commands differ. A command has none if it was proposed
/// before [`LibraryLevel::SECOND`].
fn differ(first: Option<NonZeroU64>, second: Option<NonZeroU64>) -> bool {
    first.zip(second).is_some_and(|(first, second)| first != second)
}

impl SessionTable {
    pub(crate) fn new(limits: Option<SessionLimits>) -> SessionTable {
        SessionTable { limits, ..SessionTable::default() }
    }

    /// Whether the table equals a [new](Self::new) one.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty() && self.keys.oldest().is_none() && self.expired_below == 0
    }

    pub(crate) fn key_usage(&self) -> KeyUsage {
        self.keys.usage()
    }

    /// Looks up whether a command was already applied. `index` and `now` are those of the entry
    /// that carries it now.
    pub(crate) fn seen(&self, once: &Once, (index, now): (Index, ClusterTime)) -> Seen<'_> {
        if once.id.is_key() {
            return self.seen_key(once, now);
        }
        match self.by_id.get(&once.id) {
            Some(last) if last.sequence == once.sequence => {
                if differ(last.fingerprint, once.fingerprint) {
                    return Seen::OtherRequest;
                }
                Seen::Applied(self.outputs.get(&last.used_at).map(|output| &output[..]))
            }
            Some(last) if last.sequence < once.sequence => Seen::New,
            // An id with a future index is forged. If it were accepted, its expiry would make all
            // new sessions look expired too.
            None if (self.expired_below..index.0).contains(&once.id.opened_at()) => Seen::New,
            Some(_) | None => Seen::Expired,
        }
    }

    fn seen_key(&self, once: &Once, now: ClusterTime) -> Seen<'_> {
        let is_same =
            |key: &Key| key.sequence == once.sequence && !differ(key.fingerprint, once.fingerprint);
        // Authentication may be switched on or off between two attempts of one request.
        let is_own = |key: &Key| {
            key.owner == once.owner || key.owner.and(once.owner).is_none() && is_same(key)
        };
        let mut keys = self.keys.with_id(once.id);
        if let Some(key) = keys.find(|key| is_own(key) && !self.is_expired(key, now)) {
            let output = key.output.as_deref();
            return if is_same(key) { Seen::Applied(output) } else { Seen::OtherRequest };
        }
        let has_room = match (once.key_limits, self.limits) {
            (Some(limits), _) => self.keys.has_room(once.owner, limits.max_bytes, KeyUsage::bytes),
            (None, Some(limits)) => self.keys.has_room(once.owner, limits.max_keys, |it| it.count),
            (None, None) => return Seen::KeysUnsupported,
        };
        if has_room { Seen::New } else { Seen::Full }
    }

    /// Records the command at `index` as that of its key, or as the last command of its session.
    /// Evicts the least recently used session, and the oldest outputs, if the table is full.
    pub(crate) fn record(
        &mut self,
        once: &Once,
        (index, time): (Index, ClusterTime),
        output: Option<Bytes>,
    ) {
        let Once { id, sequence, fingerprint, owner, key_limits } = *once;
        if id.is_key() {
            let retention_s = key_limits.map(|limits| limits.retention_s);
            let output = output.as_deref().map(Into::into);
            let key = Key { id, index, time, sequence, fingerprint, owner, retention_s, output };
            self.keys.push(key);
        } else {
            // Without limits, checkpoints have no times.
            let time = if self.limits.is_some() { time } else { ClusterTime(0) };
            self.insert(id, Session { used_at: index.0, time, sequence, fingerprint }, output);
        }
        if self.by_use.len() > MAX_SESSIONS
            && let Some(&oldest) = self.by_use.values().next()
        {
            self.evict(oldest);
        }
        self.limit_outputs(index);
    }

    /// Drops the oldest outputs while all are too large together, but not that of `newest`.
    fn limit_outputs(&mut self, newest: Index) {
        let Some(SessionLimits { max_output_bytes, .. }) = self.limits else { return };
        while self.output_bytes + self.keys.usage().output_bytes > max_output_bytes {
            let of_session = self.outputs.keys().next().map_or(newest, |&index| Index(index));
            let of_key = self.keys.oldest_output().unwrap_or(newest);
            if of_key < of_session {
                self.keys.drop_oldest_output();
            } else if of_session < newest
                && let Some((_, oldest)) = self.outputs.pop_first()
            {
                self.output_bytes -= oldest.len() as u64;
            } else {
                break;
            }
        }
    }

    /// Drops the output of a session, and refuses its further commands. The session stays in the
    /// table: its removal would also expire all older sessions that have had no command yet.
    pub(crate) fn close(&mut self, id: SessionId, index: Index, time: ClusterTime) {
        let last = Once::new(id, u64::MAX);
        if !id.is_key() && self.seen(&last, (index, time)) == Seen::New {
            self.record(&last, (index, time), None);
        }
    }

    /// Puts limits in force at the time `now`, from which older sessions begin to age.
    pub(crate) fn set_limits(&mut self, limits: SessionLimits, now: ClusterTime) {
        if self.limits.replace(limits).is_none() {
            self.by_id.values_mut().for_each(|session| session.time = now);
        }
    }

    /// Whether [`Self::expire`] would remove anything.
    pub(crate) fn has_expired(&self, now: ClusterTime) -> bool {
        self.has_expired_key(now) || self.first_expired_session(now).is_some()
    }

    /// Removes sessions and keys whose time is over. An expired key that remains is not seen.
    pub(crate) fn expire(&mut self, now: ClusterTime, level: LibraryLevel) {
        while let Some(expired) = self.first_expired_session(now) {
            self.evict(expired);
        }
        let limit = if level < LibraryLevel::SECOND { usize::MAX } else { MAX_REMOVED_KEYS };
        for _ in 0..limit {
            if !self.has_expired_key(now) {
                break;
            }
            self.keys.remove_oldest();
        }
    }

    fn first_expired_session(&self, now: ClusterTime) -> Option<SessionId> {
        let expiry_us = self.limits?.session_expiry_us;
        let oldest = *self.by_use.values().next()?;
        (now.0.saturating_sub(self.by_id[&oldest].time.0) >= expiry_us).then_some(oldest)
    }

    fn has_expired_key(&self, now: ClusterTime) -> bool {
        self.keys.usage().count > 0 && self.keys.oldest().is_some_and(|it| self.is_expired(it, now))
    }

    fn is_expired(&self, key: &Key, now: ClusterTime) -> bool {
        key.is_expired(now, self.limits.map_or(u64::MAX, |limits| limits.key_expiry_us))
    }

    fn evict(&mut self, id: SessionId) {
        self.remove(id);
        self.expire_below(Index(id.opened_at() + 1));
    }

    /// Makes the unknown sessions that were opened below `index` count as expired.
    pub(crate) fn expire_below(&mut self, index: Index) {
        self.expired_below = self.expired_below.max(index.0);
    }

    pub(super) fn insert(&mut self, id: SessionId, session: Session, output: Option<Bytes>) {
        self.remove(id);
        self.by_id.insert(id, session);
        self.by_use.insert(session.used_at, id);
        if let Some(output) = output {
            self.output_bytes += output.len() as u64;
            self.outputs.insert(session.used_at, output);
        }
    }

    fn remove(&mut self, id: SessionId) {
        let Some(Session { used_at, .. }) = self.by_id.remove(&id) else { return };
        self.by_use.remove(&used_at);
        self.output_bytes -= self.outputs.remove(&used_at).map_or(0, |it| it.len() as u64);
    }
}
