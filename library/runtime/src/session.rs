//! Exactly-once proposals (thesis §6.3).

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::time::Duration;

use tenure_replica::{Conditions, Failure, StateMachine};

use crate::error::ProposeError;
use crate::member::Member;

/// The pause before a request is retried.
const BACKOFF: Duration = Duration::from_millis(20);

/// The id of a client session, which is valid on every member of its Raft group.
///
/// As text and with serde, an id is 40 hexadecimal digits, because JavaScript would round a number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SessionId {
    /// The checksum of the group's name, which a restore keeps, unlike the cluster's id.
    group: u32,
    id: tenure_replica::SessionId,
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}{:032x}", self.group, self.id.0)
    }
}

impl FromStr for SessionId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<SessionId, ParseIntError> {
        let (group, id) = text.split_at_checked(8).unwrap_or_default();
        let group = u32::from_str_radix(group, 16)?;
        Ok(SessionId { group, id: tenure_replica::SessionId(u128::from_str_radix(id, 16)?) })
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for SessionId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for SessionId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<SessionId, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// An error from [`Member::propose_once`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SessionError {
    /// The session has expired, or has already executed a higher sequence number. An earlier
    /// attempt of this command may have been applied.
    #[error("the session has expired, or has already executed a later command")]
    Expired,
    /// The session was opened in another [Raft group](crate::Groups). Nothing was proposed.
    #[error("the session belongs to another Raft group")]
    OtherGroup,
    /// The command was applied exactly once, but its output is unavailable: it could not be
    /// encoded, or this release cannot decode what another one has stored.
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
        let id = tenure_replica::SessionId::new(applied, self.host().random());
        Ok(SessionId { group: self.group_checksum(), id })
    }

    fn group_checksum(&self) -> u32 {
        crc32c::crc32c(self.host().group().unwrap_or_default().as_bytes())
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
        if session.group != self.group_checksum() {
            return Err(SessionError::OtherGroup);
        }
        let conditions = Conditions { session: Some((session.id, sequence)), term: None };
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
