//! Exactly-once proposals, for a state machine inside [`ExactlyOnce`].

use std::time::Duration;

use tenure_replica::{Codec, ExactlyOnce, Failure, SessionCommand, SessionId, SessionOutput, StateMachine};

use crate::member::Member;

/// The pause before a proposal is repeated.
const BACKOFF: Duration = Duration::from_millis(20);

/// Why a command of a session has no output.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SessionError {
    /// The session has expired, or has gone on to a later sequence number. An earlier attempt may have been applied.
    #[error("the session has expired, or has gone on to a later command")]
    Expired,
    /// Repeating it on this member would not help now. It may be repeated with the same numbers, also on another member.
    #[error(transparent)]
    Failed(#[from] Failure),
}

impl<M: StateMachine<Command: Clone, Output: Codec>> Member<ExactlyOnce<M>> {
    /// Opens a session, which can be used on every member. It retries like [`Member::propose_once`].
    pub async fn open_session(&self) -> Result<SessionId, Failure> {
        match self.retry(SessionCommand::Open).await? {
            SessionOutput::Opened(session) => Ok(session),
            SessionOutput::Applied(_) | SessionOutput::Expired => unreachable!("opening a session opens it"),
        }
    }

    /// Applies a command exactly once, however often it is called with the same `session` and `sequence`. Sequence numbers ascend,
    /// and a session has one command in flight at a time.
    ///
    /// It retries through elections and timeouts for as long as there is no quorum; use `tokio::time::timeout` to bound that.
    pub async fn propose_once(
        &self,
        session: SessionId,
        sequence: u64,
        command: M::Command,
    ) -> Result<M::Output, SessionError> {
        match self.retry(SessionCommand::Once(session, sequence, command)).await? {
            SessionOutput::Applied(output) => Ok(output),
            SessionOutput::Expired | SessionOutput::Opened(_) => Err(SessionError::Expired),
        }
    }

    async fn retry(&self, command: SessionCommand<M::Command>) -> Result<SessionOutput<M::Output>, Failure> {
        use Failure::{LeaderChanged, NoLeader, TimedOut, TimedOutLeaderFailed, TooManyRequests};
        loop {
            match self.propose_guarded(command.clone(), None).await {
                Err(NoLeader | LeaderChanged | TooManyRequests | TimedOut | TimedOutLeaderFailed) => {
                    tokio::time::sleep(BACKOFF).await;
                }
                outcome => return outcome,
            }
        }
    }
}
