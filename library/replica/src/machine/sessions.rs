//! Client sessions, which make it safe to retry a command whose outcome is unknown (thesis §6.3).
//!
//! A session begins with its first command, and needs no entry of its own. Its id contains an index
//! that was committed before that command was proposed, so the table can distinguish a new session
//! from an expired one.
//!
//! ```text
//! table = expired_below:8 count:8 (id:16 used_at:8 sequence:8 length:8 output)…
//!         numbers are little endian; a length of 2^64 - 1 means that there is no output
//! ```

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use bytes::Bytes;
use tenure_raft::Index;

use super::codec::Codec;

/// The maximum number of sessions. Beyond it, the least recently used session expires.
const MAX_SESSIONS: usize = 1 << 16;
const NO_OUTPUT: u64 = u64::MAX;

/// The choice of whether a state machine with the output type `O` has client sessions: see
/// [`StateMachine::SESSIONS`](crate::StateMachine::SESSIONS).
pub struct Sessions<O>(pub(crate) Option<OutputCodec<O>>);

/// The functions that encode and decode the outputs which sessions store.
pub(crate) struct OutputCodec<O> {
    pub(crate) encode: fn(&O, &mut Vec<u8>) -> io::Result<()>,
    pub(crate) decode: fn(&Bytes) -> io::Result<O>,
}

impl<O> Sessions<O> {
    /// No sessions.
    pub const DISABLED: Self = Sessions(None);

    /// Whether the state machine has sessions.
    pub const fn is_enabled(&self) -> bool {
        self.0.is_some()
    }
}

impl<O: Codec> Sessions<O> {
    /// Sessions, each of which stores the encoded output of its last command.
    pub const ENABLED: Self =
        Sessions(Some(OutputCodec { encode: O::encode, decode: O::decode_output }));
}

/// The id of a client session, valid on every member. The high 64 bits are the log index at which
/// the session was opened, and the low 64 bits are random.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SessionId(pub u128);

impl SessionId {
    /// Creates the id of a new session from a committed index and a random number.
    #[doc(hidden)]
    pub fn new(applied: Index, random: u64) -> SessionId {
        SessionId(u128::from(applied.0) << 64 | u128::from(random))
    }

    fn opened_at(self) -> u64 {
        (self.0 >> 64) as u64
    }
}

/// The session table: the sequence number and output of the last command of each session.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct SessionTable {
    by_id: BTreeMap<SessionId, Session>,
    /// The session ids by the index of their last command, for evicting the least recently used
    /// session.
    by_use: BTreeMap<u64, SessionId>,
    /// A log index such that every expired session was opened below it. A session that is not in
    /// the table counts as expired if its id shows that it was opened below this index.
    expired_below: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Session {
    used_at: u64,
    sequence: u64,
    output: Option<Bytes>,
}

/// The result of looking up a command in the session table.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Seen<'a> {
    New,
    /// The command was already applied. The stored output is `None` if it could not be encoded.
    Applied(Option<&'a Bytes>),
    /// The session has expired, or has moved on to a later command. The command may have been
    /// applied before, and must not be applied now.
    Expired,
}

impl SessionTable {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Looks up whether the command with this session id and sequence number was already applied.
    /// `index` is the index of the entry that carries it now.
    pub(crate) fn seen(&self, id: SessionId, sequence: u64, index: Index) -> Seen<'_> {
        match self.by_id.get(&id) {
            Some(last) if last.sequence == sequence => Seen::Applied(last.output.as_ref()),
            Some(last) if last.sequence < sequence => Seen::New,
            // An id with a future index is forged. If it were accepted, its expiry would make all
            // new sessions look expired too.
            None if (self.expired_below..index.0).contains(&id.opened_at()) => Seen::New,
            Some(_) | None => Seen::Expired,
        }
    }

    /// Records the command at `index` as the last command of its session. Evicts the least recently
    /// used session if the table is full.
    pub(crate) fn record(
        &mut self,
        id: SessionId,
        sequence: u64,
        index: Index,
        output: Option<Bytes>,
    ) {
        self.by_use.insert(index.0, id);
        if let Some(before) = self.by_id.insert(id, Session { used_at: index.0, sequence, output })
        {
            self.by_use.remove(&before.used_at);
        }
        if self.by_id.len() > MAX_SESSIONS
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.by_id.remove(&oldest);
            self.expired_below = self.expired_below.max(oldest.opened_at() + 1);
        }
    }

    pub(crate) fn save(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.expired_below.to_le_bytes())?;
        out.write_all(&(self.by_id.len() as u64).to_le_bytes())?;
        for (id, Session { used_at, sequence, output }) in &self.by_id {
            let length = output.as_ref().map_or(NO_OUTPUT, |output| output.len() as u64);
            for number in [id.0 as u64, id.opened_at(), *used_at, *sequence, length] {
                out.write_all(&number.to_le_bytes())?;
            }
            out.write_all(output.as_deref().unwrap_or_default())?;
        }
        Ok(())
    }

    pub(crate) fn load(input: &mut dyn Read) -> io::Result<SessionTable> {
        fn number(input: &mut dyn Read) -> io::Result<u64> {
            let mut bytes = [0; 8];
            input.read_exact(&mut bytes).map(|()| u64::from_le_bytes(bytes))
        }
        let mut sessions =
            SessionTable { expired_below: number(input)?, ..SessionTable::default() };
        for _ in 0..number(input)? {
            let random = number(input)?;
            let opened_at = number(input)?;
            let used_at = number(input)?;
            let sequence = number(input)?;
            let length = number(input)?;
            let mut output = Vec::new();
            let output = (length != NO_OUTPUT)
                .then(|| input.take(length).read_to_end(&mut output).map(|_| output.into()))
                .transpose()?;
            sessions.record(
                SessionId::new(Index(opened_at), random),
                sequence,
                Index(used_at),
                output,
            );
        }
        Ok(sessions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_session_expires_and_is_not_taken_for_a_new_one() {
        let mut sessions = SessionTable::default();
        let limit = MAX_SESSIONS as u64;
        let id = |opened_at| SessionId::new(Index(opened_at), 7);
        let output = Bytes::from_static(b"output");
        for (opened_at, index) in
            (1..=limit).map(|at| (at, at + 1)).chain([(1, limit + 2), (limit + 2, limit + 3)])
        {
            sessions.record(
                id(opened_at),
                5,
                Index(index),
                (opened_at != 3).then(|| output.clone()),
            );
        }
        let seen = |opened_at, sequence| sessions.seen(id(opened_at), sequence, Index(limit + 9));
        assert_eq!(
            [seen(1, 4), seen(1, 5), seen(1, 6)],
            [Seen::Expired, Seen::Applied(Some(&output)), Seen::New]
        );
        assert_eq!(
            [seen(2, 5), seen(2, 6), seen(3, 5)],
            [Seen::Expired, Seen::Expired, Seen::Applied(None)]
        );
        assert_eq!([seen(limit + 8, 0), seen(limit + 9, 0)], [Seen::New, Seen::Expired]);
        let mut bytes = Vec::new();
        sessions.save(&mut bytes).expect("it is saved");
        assert!(SessionTable::load(&mut &bytes[..]).expect("it is loaded") == sessions);
    }
}
