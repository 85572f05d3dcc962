//! Client sessions, which make it safe to repeat a command whose outcome is unknown (thesis §6.3).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use tenure_raft::ClusterTime;

use super::codec::Codec;
use super::context::{ClusterEvent, Context};
use super::files::SnapshotFiles;
use super::state_machine::StateMachine;
use crate::Options;

/// When there are more sessions, the least recently used one expires.
const MAX_SESSIONS: usize = 1 << 16;

/// A state machine with sessions around another one.
///
/// A session has one command in flight at a time, and numbers its commands in ascending order. The last number and its output are
/// part of the replicated state, so a command that is repeated, on any member, gets the first output instead of being applied
/// again. At most 65,536 sessions are kept.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExactlyOnce<M> {
    /// The state machine.
    pub inner: M,
    sessions: Arc<Sessions>,
}

/// Identifies a session: the index of the entry that opened it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SessionId(pub u64);

/// A command of [`ExactlyOnce`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionCommand<C> {
    /// Opens a session.
    Open,
    /// A command of a session, with its sequence number.
    Once(SessionId, u64, C),
    /// A command that is applied as often as it is proposed.
    Plain(C),
}

/// An output of [`ExactlyOnce`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionOutput<O> {
    /// The session is open.
    Opened(SessionId),
    /// The output of the command, from the one time that it was applied.
    Applied(O),
    /// The command was not applied now, because its session has expired or gone on to a later number.
    Expired,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Sessions {
    by_id: BTreeMap<u64, Session>,
    /// The ids by [`Session::used_at`].
    by_use: BTreeMap<u64, u64>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Session {
    used_at: u64,
    /// The last sequence number, and its encoded output.
    last: Option<(u64, Bytes)>,
}

impl<M: StateMachine> ExactlyOnce<M> {
    /// Adds sessions to a machine in memory. One with its own storage has to store them there, atomically with its commands.
    pub fn new(inner: M) -> ExactlyOnce<M> {
        assert!(
            inner.applied_index().is_none(),
            "a state machine with its own storage keeps its own sessions"
        );
        ExactlyOnce { inner, sessions: Arc::default() }
    }
}

impl Sessions {
    fn insert(&mut self, id: u64, session: Session) {
        self.by_use.insert(session.used_at, id);
        if let Some(before) = self.by_id.insert(id, session) {
            self.by_use.remove(&before.used_at);
        }
        if self.by_id.len() > MAX_SESSIONS
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.by_id.remove(&oldest);
        }
    }

    fn save(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&(self.by_id.len() as u64).to_le_bytes())?;
        for (&id, Session { used_at, last }) in &self.by_id {
            let (sequence, output) = last.clone().unwrap_or_default();
            for number in [id, *used_at, last.is_some().into(), sequence, output.len() as u64] {
                out.write_all(&number.to_le_bytes())?;
            }
            out.write_all(&output)?;
        }
        Ok(())
    }

    fn load(input: &mut dyn Read) -> io::Result<Arc<Sessions>> {
        fn number(input: &mut dyn Read) -> io::Result<u64> {
            let mut bytes = [0; 8];
            input.read_exact(&mut bytes).map(|()| u64::from_le_bytes(bytes))
        }
        let mut sessions = Sessions::default();
        for _ in 0..number(input)? {
            let (id, used_at, has_last, sequence) =
                (number(input)?, number(input)?, number(input)? != 0, number(input)?);
            let (length, mut output) = (number(input)?, Vec::new());
            input.take(length).read_to_end(&mut output)?;
            sessions.insert(id, Session { used_at, last: has_last.then(|| (sequence, output.into())) });
        }
        Ok(Arc::new(sessions))
    }
}

impl<C> SessionCommand<C> {
    fn inner(&self) -> Option<&C> {
        match self {
            SessionCommand::Open => None,
            SessionCommand::Once(_, _, command) | SessionCommand::Plain(command) => Some(command),
        }
    }
}

impl<C: Codec> Codec for SessionCommand<C> {
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
        match self {
            SessionCommand::Open => out.push(0),
            SessionCommand::Once(session, sequence, _) => {
                out.push(1);
                out.put_u64_le(session.0);
                out.put_u64_le(*sequence);
            }
            SessionCommand::Plain(_) => out.push(2),
        }
        self.inner().map_or(Ok(()), |command| command.encode(out))
    }

    fn decode(bytes: &Bytes) -> io::Result<Self> {
        let mut rest = bytes.clone();
        Ok(match rest.try_get_u8()? {
            0 if rest.is_empty() => SessionCommand::Open,
            1 => SessionCommand::Once(
                SessionId(rest.try_get_u64_le()?),
                rest.try_get_u64_le()?,
                C::decode(&rest)?,
            ),
            2 => SessionCommand::Plain(C::decode(&rest)?),
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "not a command of a session")),
        })
    }
}

impl<M: StateMachine<Output: Codec>> ExactlyOnce<M> {
    fn apply_with<E>(
        &mut self,
        context: &mut Context<'_>,
        command: &SessionCommand<M::Command>,
        apply: impl FnOnce(&mut M, &mut Context<'_>, &M::Command) -> Result<M::Output, E>,
    ) -> Result<SessionOutput<M::Output>, E> {
        let used_at = context.index.0;
        let (id, sequence, command) = match command {
            SessionCommand::Open => {
                Arc::make_mut(&mut self.sessions).insert(used_at, Session { used_at, last: None });
                self.inner.advance(context, ClusterEvent::NoOp);
                return Ok(SessionOutput::Opened(SessionId(used_at)));
            }
            SessionCommand::Plain(command) => {
                return apply(&mut self.inner, context, command).map(SessionOutput::Applied);
            }
            SessionCommand::Once(session, sequence, command) => (session.0, *sequence, command),
        };
        let repeated = match self.sessions.by_id.get(&id).map(|session| &session.last) {
            Some(Some((last, output))) if *last == sequence => SessionOutput::Applied(
                M::Output::decode(output).expect("an output is decoded as it was encoded"),
            ),
            Some(last) if last.as_ref().is_none_or(|(last, _)| *last < sequence) => {
                // Every member keeps the output.
                context.is_awaited = true;
                let (output, mut bytes) = (apply(&mut self.inner, context, command)?, Vec::new());
                output.encode(&mut bytes).expect("an output can be encoded");
                Arc::make_mut(&mut self.sessions)
                    .insert(id, Session { used_at, last: Some((sequence, bytes.into())) });
                return Ok(SessionOutput::Applied(output));
            }
            Some(_) | None => SessionOutput::Expired,
        };
        self.inner.advance(context, ClusterEvent::NoOp);
        Ok(repeated)
    }
}

impl<M: StateMachine<Output: Codec>> StateMachine for ExactlyOnce<M> {
    type Command = SessionCommand<M::Command>;
    type Output = SessionOutput<M::Output>;

    const FEATURE_LEVEL: u8 = M::FEATURE_LEVEL;
    const STOPS_ON_DISAGREEMENT: bool = M::STOPS_ON_DISAGREEMENT;

    fn apply(&mut self, context: &mut Context<'_>, command: &Self::Command) -> Self::Output {
        let Ok(output) = self.apply_with(context, command, |inner, context, command| {
            Ok::<_, Infallible>(inner.apply(context, command))
        });
        output
    }

    fn try_apply(&mut self, context: &mut Context<'_>, command: &Self::Command) -> io::Result<Self::Output> {
        self.apply_with(context, command, M::try_apply)
    }

    fn save(&self, out: &mut dyn Write) -> io::Result<()> {
        self.sessions.save(out).and_then(|()| self.inner.save(out))
    }

    fn load(&mut self, input: &mut dyn Read) -> io::Result<()> {
        self.sessions = Sessions::load(input)?;
        self.inner.load(input)
    }

    fn save_changes(&self, since: u128, out: &mut dyn Write) -> io::Result<()> {
        self.sessions.save(out).and_then(|()| self.inner.save_changes(since, out))
    }

    fn load_changes(&mut self, input: &mut dyn Read) -> io::Result<()> {
        self.sessions = Sessions::load(input)?;
        self.inner.load_changes(input)
    }

    fn name() -> String {
        format!("ExactlyOnce<{}>", M::name())
    }

    fn feature_level(command: &Self::Command) -> u8 {
        command.inner().map_or(1, M::feature_level)
    }

    fn is_valid(command: &Self::Command) -> bool {
        command.inner().is_none_or(M::is_valid)
    }

    fn fork(&self) -> Option<Self> {
        Some(ExactlyOnce { inner: self.inner.fork()?, sessions: self.sessions.clone() })
    }

    fn is_slow(&self, command: &Self::Command) -> bool {
        command.inner().is_some_and(|command| self.inner.is_slow(command))
    }

    fn on_timer(&self, now: ClusterTime) -> Option<Self::Command> {
        self.inner.on_timer(now).map(SessionCommand::Plain)
    }

    fn leader_command(&self, options: &Options) -> Option<Self::Command> {
        self.inner.leader_command(options).map(SessionCommand::Plain)
    }

    fn needs_space(command: &Self::Command) -> bool {
        command.inner().is_some_and(M::needs_space)
    }

    fn state_hash(&self) -> Option<u64> {
        self.inner.state_hash()
    }

    fn next_timer(&self) -> Option<ClusterTime> {
        self.inner.next_timer()
    }

    fn advance(&mut self, context: &mut Context<'_>, event: ClusterEvent<'_>) {
        self.inner.advance(context, event);
    }

    fn may_change_members(&self, credentials: Option<&[u8]>) -> bool {
        self.inner.may_change_members(credentials)
    }

    fn size_bytes(&self) -> u64 {
        self.inner.size_bytes()
    }

    fn snapshot_bytes(&self) -> u64 {
        self.inner.snapshot_bytes()
    }

    fn cursor(&self) -> u128 {
        self.inner.cursor()
    }

    fn can_save_changes(&self, since: u128) -> bool {
        self.inner.can_save_changes(since)
    }

    fn changes_bytes(&self, since: u128) -> u64 {
        self.inner.changes_bytes(since)
    }

    fn forget_changes(&mut self, through: u128) {
        self.inner.forget_changes(through);
    }

    fn save_files(&mut self, files: &mut dyn SnapshotFiles) -> io::Result<()> {
        self.inner.save_files(files)
    }

    fn open_files(&mut self, files: &dyn SnapshotFiles) -> io::Result<()> {
        self.inner.open_files(files)
    }

    fn adopt_files(&mut self, saved: &Self) {
        self.inner.adopt_files(&saved.inner);
    }

    fn new_files_bytes(&self) -> u64 {
        self.inner.new_files_bytes()
    }

    fn unsaved_bytes(&self) -> u64 {
        self.inner.unsaved_bytes()
    }

    fn needs_snapshot(&self) -> bool {
        self.inner.needs_snapshot()
    }

    fn repair_request(&self, attempt: u64) -> Option<Bytes> {
        self.inner.repair_request(attempt)
    }

    fn serve_repair(&self, request: &Bytes) -> Option<Bytes> {
        self.inner.serve_repair(request)
    }

    fn repair(&mut self, response: &Bytes) -> bool {
        self.inner.repair(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_session_expires() {
        let mut sessions = Sessions::default();
        let limit = MAX_SESSIONS as u64;
        for (id, used_at) in (1..=limit).map(|id| (id, id)).chain([(1, limit + 1), (limit + 2, limit + 2)]) {
            sessions.insert(id, Session { used_at, last: Some((0, Bytes::from_static(b"output"))) });
        }
        assert_eq!([1, 2, 3].map(|id| sessions.by_id.contains_key(&id)), [true, false, true]);
        let mut bytes = Vec::new();
        sessions.save(&mut bytes).expect("it is saved");
        assert!(*Sessions::load(&mut &bytes[..]).expect("it is loaded") == sessions);
    }
}
