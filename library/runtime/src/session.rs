//! Exactly-once proposals (thesis §6.3).

use std::time::Duration;

use tenure_replica::{Conditions, Failure, SessionId, StateMachine};

use crate::error::ProposeError;
use crate::member::Member;

/// The pause before a request is retried.
const BACKOFF: Duration = Duration::from_millis(20);

/// An error from [`Member::propose_once`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SessionError {
    /// The session has expired, or has already executed a higher sequence number. An earlier
    /// attempt of this command may have been applied.
    #[error("the session has expired, or has already executed a later command")]
    Expired,
    /// The command was applied exactly once, but its output is unavailable: another release stored
    /// the output, and this release cannot decode it.
    #[error("the command was applied, but its stored output cannot be decoded")]
    OutputLost,
    /// This attempt was not applied because of its content: see [`ProposeError::Rejected`].
    #[error("rejected: {failure}: {reason}")]
    Rejected {
        /// The kind of rejection: [`Failure::Unsupported`] or [`Failure::Undecodable`].
        failure: Failure,
        /// A description of the problem, with the path of the offending field or variant.
        reason: String,
    },
    /// The attempt failed for a reason that an immediate retry on this member would not fix. The
    /// command may be retried on any member, with the same session and sequence number.
    #[error(transparent)]
    Failed(Failure),
}

impl<M: StateMachine<Command: Clone>> Member<M> {
    /// Opens a session, which can be used on every member. Opening a session costs one linearizable
    /// read, which is retried like [`Member::propose_once`]. The cluster keeps the 65,536 most
    /// recently used sessions.
    ///
    /// # Errors
    ///
    /// Returns [`Failure::Stopped`] or [`Failure::Interrupted`] if the member stops.
    pub async fn open_session(&self) -> Result<SessionId, Failure> {
        let applied =
            retry(|| self.read_replica(|replica| replica.node().log().last_applied())).await?;
        Ok(SessionId::new(applied, self.host().random()))
    }

    /// Applies a command exactly once, no matter how often or on which members this method is
    /// called with the same `session` and `sequence`. Sequence numbers must increase, and a session
    /// may have only one command in flight: concurrent requests need separate sessions.
    ///
    /// The method retries through elections and timeouts for as long as there is no quorum; use
    /// `tokio::time::timeout` to set a deadline. It compiles only for a state machine that [has
    /// sessions](StateMachine::SESSIONS).
    ///
    /// ```
    /// # use tenure_runtime::{Member, StateMachine};
    /// # async fn add<M: StateMachine<Command = u64, Output = u64>>(
    /// #     a: Member<M>,
    /// #     b: Member<M>,
    /// # ) -> Result<(), Box<dyn std::error::Error>> {
    /// let session = a.open_session().await?;
    /// let sum = a.propose_once(session, 1, 5).await?;
    /// assert_eq!(b.propose_once(session, 1, 5).await?, sum);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`SessionError`].
    pub async fn propose_once(
        &self,
        session: SessionId,
        sequence: u64,
        command: M::Command,
    ) -> Result<M::Output, SessionError> {
        const {
            assert!(M::SESSIONS.is_enabled(), "StateMachine::SESSIONS must be `Sessions::ENABLED`");
        }
        let conditions = Conditions { session: Some((session, sequence)), term: None };
        loop {
            let failure = match self.propose_if(command.clone(), conditions).await {
                Ok(output) => return Ok(output),
                Err(ProposeError::Rejected { failure, reason }) => {
                    return Err(SessionError::Rejected { failure, reason });
                }
                Err(error) => error.failure(),
            };
            match failure {
                Failure::SessionExpired => return Err(SessionError::Expired),
                Failure::OutputLost => return Err(SessionError::OutputLost),
                failure if is_transient(failure) => tokio::time::sleep(BACKOFF).await,
                failure => return Err(SessionError::Failed(failure)),
            }
        }
    }
}

/// Retries an idempotent request for as long as it fails for a transient reason, such as the lack
/// of a leader or a quorum.
pub(crate) async fn retry<T, F>(mut request: impl FnMut() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    loop {
        match request().await {
            Err(failure) if is_transient(failure) => {}
            outcome => return outcome,
        }
        tokio::time::sleep(BACKOFF).await;
    }
}

fn is_transient(failure: Failure) -> bool {
    use Failure::{
        LeaderChanged, NoLeader, NotCaughtUp, TimedOut, TimedOutLeaderFailed, TooManyRequests,
    };
    matches!(
        failure,
        NoLeader | LeaderChanged | NotCaughtUp | TooManyRequests | TimedOut | TimedOutLeaderFailed
    )
}
