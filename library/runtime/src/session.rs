//! Exactly-once proposals (thesis §6.3).

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;
use std::time::Duration;

use tenure_replica::{Conditions, EncodedWrite, Failure, StateMachine, stable_hash};
use tokio::time::Instant;

use crate::error::ProposeError;
use crate::member::Member;

/// The pause before a request is retried.
pub(crate) const BACKOFF: Duration = Duration::from_millis(20);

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

/// The error for a text that is not a [`SessionId`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not a session id, which has 40 hexadecimal digits")]
#[non_exhaustive]
pub struct ParseSessionIdError;

impl FromStr for SessionId {
    type Err = ParseSessionIdError;

    fn from_str(text: &str) -> Result<SessionId, ParseSessionIdError> {
        let parse = || {
            let (group, id) = text.split_at_checked(8)?;
            let group = u32::from_str_radix(group, 16).ok()?;
            let id = tenure_replica::SessionId(u128::from_str_radix(id, 16).ok()?);
            (!id.is_key()).then_some(SessionId { group, id })
        };
        let is_complete = text.len() == 40 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_complete {
            return Err(ParseSessionIdError);
        }
        parse().ok_or(ParseSessionIdError)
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

/// A name that a client has given to one request, such as the HTTP header `Idempotency-Key`: see
/// [`Member::propose_idempotent`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct IdempotencyKey {
    hash: u128,
    /// The hash of the request's content, or 0 if the key is bound to its command.
    request: u64,
    owner: Option<NonZeroU64>,
}

impl IdempotencyKey {
    /// Creates a key from any bytes. The key is bound to the first command that it is used with.
    ///
    /// Such a key returns its output to anybody who knows it. If clients do not trust each other,
    /// use [`for_user`](Self::for_user).
    pub fn new(key: impl AsRef<[u8]>) -> IdempotencyKey {
        IdempotencyKey { hash: stable_hash(key.as_ref()), request: 0, owner: None }
    }

    /// Binds the key to the content of its request, such as the path and the body, instead of the
    /// command. Use this if the commands for one request differ, for example in a timestamp.
    #[must_use]
    pub fn for_request(self, content: impl AsRef<[u8]>) -> IdempotencyKey {
        IdempotencyKey { request: stable_hash(content.as_ref()) as u64, ..self }
    }

    /// Makes this a key of the user with this name. It is distinct from the same key of other
    /// users, and counts for that user's [share of all keys](crate::Sessions::max_keys).
    #[must_use]
    pub fn for_user(self, name: impl AsRef<[u8]>) -> IdempotencyKey {
        let user = stable_hash(name.as_ref());
        let hash = stable_hash([user, self.hash].map(u128::to_le_bytes).as_flattened());
        IdempotencyKey { hash, owner: Some(NonZeroU64::MIN | user as u64), ..self }
    }
}

/// An error from [`Member::propose_once`] or [`Member::propose_idempotent`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SessionError {
    /// The session has expired, was closed, or has already executed a higher sequence number. An
    /// earlier attempt of this command may have been applied.
    #[error("the session has expired, or has already executed a later command")]
    Expired,
    /// The session was opened in another [Raft group](crate::Groups). Nothing was proposed.
    #[error("the session belongs to another Raft group")]
    OtherGroup,
    /// The command was applied exactly once, but its output is unavailable: it has made room for
    /// [newer outputs](crate::Sessions::max_output_bytes), or cannot be encoded or decoded.
    #[error("the command was applied, but its output is no longer available")]
    OutputLost,
    /// The call has failed for a reason that an immediate retry on this member would not fix. The
    /// variant describes all attempts of this call, but not those of earlier calls.
    #[error(transparent)]
    Failed(ProposeError),
}

impl SessionError {
    /// Whether the same call can succeed later, or on another member. It is always safe to repeat.
    pub fn is_retryable(&self) -> bool {
        matches!(self, SessionError::Failed(error) if error.failure().is_retryable())
    }
}

impl<M: StateMachine> Member<M> {
    /// Opens a session, which can be used on every member. Opening a session costs one linearizable
    /// read, which is retried like [`Member::propose_once`]. A session lasts until it is
    /// [closed](Self::close_session), or [expires](crate::Sessions::expire_after).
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
    /// may have only one command in flight: concurrent requests need separate sessions. Another
    /// command with the same sequence number is rejected with [`Failure::KeyReused`].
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
        if session.group != self.group_checksum() {
            return Err(SessionError::OtherGroup);
        }
        self.propose_in((session.id, sequence), None, command).await
    }

    /// Applies a command once for its `key`, no matter how often, how concurrently or on which
    /// members this method is called with that key. Every call returns the output of the first.
    /// Another command with the same key is rejected with [`Failure::KeyReused`]. Commands count as
    /// the same by their [canonical form](crate::Codec::encode_canonical).
    ///
    /// The cluster remembers a key [for a limited time](crate::Sessions::expire_keys_after), so the
    /// client must stop its retries before that. The method retries like [`Self::propose_once`],
    /// for half of that time.
    ///
    /// ```
    /// # use tenure_runtime::{IdempotencyKey, Member, StateMachine};
    /// # async fn add<M: StateMachine<Command = u64, Output = u64>>(
    /// #     a: Member<M>,
    /// #     b: Member<M>,
    /// # ) -> Result<(), Box<dyn std::error::Error>> {
    /// let key = IdempotencyKey::new("order-17");
    /// let sum = a.propose_idempotent(key, 5).await?;
    /// assert_eq!(b.propose_idempotent(key, 5).await?, sum);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`SessionError`].
    pub async fn propose_idempotent(
        &self,
        key: IdempotencyKey,
        command: M::Command,
    ) -> Result<M::Output, SessionError> {
        self.propose_in(
            (tenure_replica::SessionId::of_key(key.hash), key.request),
            key.owner,
            command,
        )
        .await
    }

    /// Closes a session, which frees its stored output. Its commands then fail with
    /// [`SessionError::Expired`]. Closing a session again succeeds. The method retries like
    /// [`Self::propose_once`].
    ///
    /// # Errors
    ///
    /// Fails if the member stops, or the cluster's level has no [sessions](crate::Sessions).
    pub async fn close_session(&self, session: SessionId) -> Result<(), SessionError> {
        if session.group != self.group_checksum() {
            return Err(SessionError::OtherGroup);
        }
        // The proposal needs the cluster's level, which a member learns only after its start.
        let level = || async {
            let level = self.read_replica(tenure_replica::Replica::feature_level).await?;
            if level > 0 { Ok(()) } else { Err(Failure::NotCaughtUp) }
        };
        retry(level).await.map_err(|it| SessionError::Failed(ProposeError::NotExecuted(it)))?;
        match self
            .propose_with_retries(EncodedWrite::close_session(session.id), Duration::MAX)
            .await
        {
            Ok(_) | Err(SessionError::Expired) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn propose_in(
        &self,
        session: (tenure_replica::SessionId, u64),
        owner: Option<NonZeroU64>,
        command: M::Command,
    ) -> Result<M::Output, SessionError> {
        const {
            assert!(M::SESSIONS.is_enabled(), "StateMachine::SESSIONS must be `Sessions::ENABLED`");
        }
        let write = Self::encode(
            command,
            Conditions { session: Some(session), owner, ..Conditions::default() },
        );
        // A retry after the key's expiry would be applied again.
        let limit = if session.0.is_key() { M::SESSIONS.key_expiry() / 2 } else { Duration::MAX };
        self.propose_with_retries(write, limit).await
    }

    /// Proposes a write until it has a result. If an attempt may have been applied, begins no
    /// further one after `limit`.
    async fn propose_with_retries(
        &self,
        write: EncodedWrite,
        limit: Duration,
    ) -> Result<M::Output, SessionError> {
        let began = Instant::now();
        let mut may_be_applied = false;
        loop {
            let error = match self.propose_encoded(write.clone()).await {
                Ok(output) => return Ok(output),
                Err(error) => error,
            };
            may_be_applied |= matches!(error, ProposeError::Unknown(_));
            match error.failure() {
                Failure::SessionExpired => return Err(SessionError::Expired),
                Failure::OutputLost => return Err(SessionError::OutputLost),
                failure
                    if is_transient(failure) && !(may_be_applied && began.elapsed() >= limit) =>
                {
                    tokio::time::sleep(BACKOFF).await;
                }
                // A key that another request has taken has kept out the earlier attempts too. An
                // invalid command has the same result in all attempts.
                failure
                    if may_be_applied
                        && !matches!(failure, Failure::KeyReused | Failure::Invalid) =>
                {
                    return Err(SessionError::Failed(ProposeError::Unknown(failure)));
                }
                _ => return Err(SessionError::Failed(error)),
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

#[cfg(test)]
mod tests {
    use tenure_format_samples::{UNVERSIONED, assert_unchanged};

    use super::*;

    /// With another hash, a retry after an upgrade would count as a new command.
    #[test]
    fn the_stored_form_of_a_key_does_not_change() {
        let key = IdempotencyKey::new("key").for_request("body");
        let parts = [&key.hash.to_le_bytes()[..], &key.request.to_le_bytes()];
        assert_unchanged("idempotency-key", UNVERSIONED, parts);
        let IdempotencyKey { hash, request: _, owner } = key.for_user("user");
        let parts = [&hash.to_le_bytes()[..], &owner.map_or(0, NonZeroU64::get).to_le_bytes()];
        assert_unchanged("idempotency-key-of-user", UNVERSIONED, parts);
    }
}
