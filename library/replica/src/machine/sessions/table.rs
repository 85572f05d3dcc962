//! The replicated table of sessions and idempotency keys.
//!
//! ```text
//! table = expired_below:8 count:8 (id:16 used_at:8 sequence:8 [time:8] length:8 output)…
//!         numbers are little endian; a length of 2^64 - 1 means that there is no output;
//!         the time is present if the cluster has limits
//! ```

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use bytes::Bytes;
use tenure_raft::{ClusterTime, Index};

use super::{SessionId, SessionLimits};

/// The maximum number of sessions. Beyond it, the least recently used session expires.
const MAX_SESSIONS: usize = 1 << 16;
const NO_OUTPUT: u64 = u64::MAX;

/// The sequence number and output of the last command of each session and key.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct SessionTable {
    /// The limits in force; `None` until a feature level has set them.
    limits: Option<SessionLimits>,
    by_id: BTreeMap<SessionId, Session>,
    /// The ids of the sessions by the index of their last command, in the order of their expiry.
    sessions: BTreeMap<u64, SessionId>,
    /// The same for the keys.
    keys: BTreeMap<u64, SessionId>,
    /// The stored outputs by the index of their command.
    outputs: BTreeMap<u64, Bytes>,
    output_bytes: u64,
    /// A log index such that every expired session was opened below it. A session that is not in
    /// the table counts as expired if its id shows that it was opened below this index.
    expired_below: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Session {
    used_at: u64,
    time: ClusterTime,
    sequence: u64,
}

/// The result of looking up a command in the session table.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Seen<'a> {
    New,
    /// The command was already applied. The output is `None` if it is not stored.
    Applied(Option<&'a Bytes>),
    /// The session has expired, or has moved on to a later command. The command may have been
    /// applied before, and must not be applied now.
    Expired,
    /// The key was used for a request with another fingerprint.
    OtherRequest,
    /// The key is new, and the table has no room for it.
    Full,
    /// The command has a key, but the cluster has no limits yet.
    KeysUnsupported,
}

impl SessionTable {
    pub(crate) fn new(limits: Option<SessionLimits>) -> SessionTable {
        SessionTable { limits, ..SessionTable::default() }
    }

    /// Whether the table equals a [new](Self::new) one.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty() && self.expired_below == 0
    }

    /// Looks up whether the command with this session id and sequence number was already applied.
    /// `index` is the index of the entry that carries it now.
    pub(crate) fn seen(&self, id: SessionId, sequence: u64, index: Index) -> Seen<'_> {
        match self.by_id.get(&id) {
            Some(last) if last.sequence == sequence => {
                Seen::Applied(self.outputs.get(&last.used_at))
            }
            Some(_) if id.is_key() => Seen::OtherRequest,
            Some(last) if last.sequence < sequence => Seen::New,
            None if id.is_key() => match self.limits {
                None => Seen::KeysUnsupported,
                Some(limits) if self.keys.len() as u64 >= limits.max_keys => Seen::Full,
                Some(_) => Seen::New,
            },
            // An id with a future index is forged. If it were accepted, its expiry would make all
            // new sessions look expired too.
            None if (self.expired_below..index.0).contains(&id.opened_at()) => Seen::New,
            Some(_) | None => Seen::Expired,
        }
    }

    /// Records the command at `index` as the last command of its session. Evicts the least recently
    /// used session, and the oldest outputs, if the table is full.
    pub(crate) fn record(
        &mut self,
        (id, sequence): (SessionId, u64),
        (index, time): (Index, ClusterTime),
        output: Option<Bytes>,
    ) {
        // Without limits, checkpoints have no times.
        let time = if self.limits.is_some() { time } else { ClusterTime(0) };
        self.insert(id, Session { used_at: index.0, time, sequence }, output);
        if self.sessions.len() > MAX_SESSIONS
            && let Some(&oldest) = self.sessions.values().next()
        {
            self.evict(oldest);
        }
        let max_bytes = self.limits.map_or(u64::MAX, |limits| limits.max_output_bytes);
        while self.output_bytes > max_bytes
            && self.outputs.len() > 1
            && let Some((_, oldest)) = self.outputs.pop_first()
        {
            self.output_bytes -= oldest.len() as u64;
        }
    }

    /// Drops the output of a session, and refuses its further commands. The session stays in the
    /// table: its removal would also expire all older sessions that have had no command yet.
    pub(crate) fn close(&mut self, id: SessionId, index: Index, time: ClusterTime) {
        if !id.is_key() && self.seen(id, u64::MAX, index) == Seen::New {
            self.record((id, u64::MAX), (index, time), None);
        }
    }

    /// Puts limits in force at the time `now`, from which older sessions begin to age.
    pub(crate) fn set_limits(&mut self, limits: SessionLimits, now: ClusterTime) {
        if self.limits.replace(limits).is_none() {
            self.by_id.values_mut().for_each(|session| session.time = now);
        }
    }

    /// Returns a session or a key whose time is over, if there is one.
    pub(crate) fn first_expired(&self, now: ClusterTime) -> Option<SessionId> {
        let limits = self.limits?;
        let first = |by_use: &BTreeMap<u64, SessionId>, expiry_us| {
            let oldest = *by_use.values().next()?;
            (now.0.saturating_sub(self.by_id[&oldest].time.0) >= expiry_us).then_some(oldest)
        };
        first(&self.sessions, limits.session_expiry_us).or(first(&self.keys, limits.key_expiry_us))
    }

    pub(crate) fn evict(&mut self, id: SessionId) {
        self.remove(id);
        if !id.is_key() {
            self.expire_below(Index(id.opened_at() + 1));
        }
    }

    /// Makes the unknown sessions that were opened below `index` count as expired.
    pub(crate) fn expire_below(&mut self, index: Index) {
        self.expired_below = self.expired_below.max(index.0);
    }

    fn by_use(&mut self, id: SessionId) -> &mut BTreeMap<u64, SessionId> {
        if id.is_key() { &mut self.keys } else { &mut self.sessions }
    }

    fn insert(&mut self, id: SessionId, session: Session, output: Option<Bytes>) {
        self.remove(id);
        self.by_id.insert(id, session);
        self.by_use(id).insert(session.used_at, id);
        if let Some(output) = output {
            self.output_bytes += output.len() as u64;
            self.outputs.insert(session.used_at, output);
        }
    }

    fn remove(&mut self, id: SessionId) {
        let Some(Session { used_at, .. }) = self.by_id.remove(&id) else { return };
        self.by_use(id).remove(&used_at);
        self.output_bytes -= self.outputs.remove(&used_at).map_or(0, |it| it.len() as u64);
    }

    pub(crate) fn save(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.expired_below.to_le_bytes())?;
        out.write_all(&(self.by_id.len() as u64).to_le_bytes())?;
        for (id, &Session { used_at, time, sequence }) in &self.by_id {
            let output = self.outputs.get(&used_at);
            let length = output.map_or(NO_OUTPUT, |output| output.len() as u64);
            let head = [id.0 as u64, id.opened_at(), used_at, sequence];
            for number in head.into_iter().chain(self.limits.map(|_| time.0)).chain([length]) {
                out.write_all(&number.to_le_bytes())?;
            }
            out.write_all(output.map_or(&[], |output| output))?;
        }
        Ok(())
    }

    /// Adds the content of a saved table with the same limits to this new one.
    pub(crate) fn load(mut self, input: &mut dyn Read) -> io::Result<SessionTable> {
        fn number(input: &mut dyn Read) -> io::Result<u64> {
            let mut bytes = [0; 8];
            input.read_exact(&mut bytes).map(|()| u64::from_le_bytes(bytes))
        }
        self.expired_below = number(input)?;
        for _ in 0..number(input)? {
            let random = number(input)?;
            let id = SessionId::new(Index(number(input)?), random);
            let used_at = number(input)?;
            let sequence = number(input)?;
            let time = ClusterTime(if self.limits.is_some() { number(input)? } else { 0 });
            let length = number(input)?;
            let mut output = Vec::new();
            let output = (length != NO_OUTPUT)
                .then(|| input.take(length).read_to_end(&mut output).map(|_| output.into()))
                .transpose()?;
            self.insert(id, Session { used_at, time, sequence }, output);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(opened_at: u64) -> SessionId {
        SessionId::new(Index(opened_at), 7)
    }

    fn assert_survives_a_checkpoint(table: &SessionTable) {
        let mut bytes = Vec::new();
        table.save(&mut bytes).expect("it is saved");
        assert!(SessionTable::new(table.limits).load(&mut &bytes[..]).expect("it loads") == *table);
    }

    #[test]
    fn the_least_recently_used_session_expires_and_is_not_taken_for_a_new_one() {
        let mut table = SessionTable::default();
        let limit = MAX_SESSIONS as u64;
        let output = Bytes::from_static(b"output");
        let uses =
            (1..=limit).map(|at| (at, at + 1)).chain([(1, limit + 2), (limit + 2, limit + 3)]);
        for (opened_at, index) in uses {
            let output = (opened_at != 3).then(|| output.clone());
            table.record((id(opened_at), 5), (Index(index), ClusterTime(index)), output);
        }
        let seen = |opened_at, sequence| table.seen(id(opened_at), sequence, Index(limit + 9));
        assert_eq!(
            [seen(1, 4), seen(1, 5), seen(1, 6)],
            [Seen::Expired, Seen::Applied(Some(&output)), Seen::New]
        );
        assert_eq!(
            [seen(2, 5), seen(2, 6), seen(3, 5)],
            [Seen::Expired, Seen::Expired, Seen::Applied(None)]
        );
        assert_eq!([seen(limit + 8, 0), seen(limit + 9, 0)], [Seen::New, Seen::Expired]);
        assert_survives_a_checkpoint(&table);
    }

    #[test]
    fn sessions_from_before_the_limits_age_from_then_on() {
        let mut table = SessionTable::default();
        table.record((id(1), 1), (Index(2), ClusterTime(5)), None);
        assert_eq!(table.first_expired(ClusterTime(u64::MAX)), None);
        assert_eq!(table.seen(SessionId::of_key(1), 0, Index(3)), Seen::KeysUnsupported);
        table.set_limits(
            SessionLimits { session_expiry_us: 10, ..SessionLimits::DEFAULT },
            ClusterTime(100),
        );
        table.record((SessionId::of_key(1), 0), (Index(3), ClusterTime(101)), Some("key".into()));
        assert_survives_a_checkpoint(&table);
        assert_eq!(
            [109, 110].map(|now| table.first_expired(ClusterTime(now))),
            [None, Some(id(1))]
        );
    }
}
