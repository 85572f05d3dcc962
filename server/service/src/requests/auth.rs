//! Authentication requests: exchanging a password for a token, and resolving a token to its caller.

use std::time::Duration;

use bytes::Bytes;
use tenure_kv::ReadPoint;
use tenure_replica::Failure;
use tenure_store::{Caller, UserCommand, Users};
use tokio::time::timeout;

use super::local_login::is_local_token;
use crate::auth::authenticate::{Identified, Presented, authenticate};
use crate::auth::tokens::{Timestamp, Token, secret_of};
use crate::error::{AuthError, Error};
use crate::service::{Executed, Service, Shared};

/// The length of the secret that signs tokens.
const SECRET_BYTES: usize = 32;
/// Maximum time that a login waits for the first leader of a restored cluster to generate the
/// secret that signs tokens.
const SECRET_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether authentication is enabled without a secret to sign tokens, as is the case after a
/// restore from a backup.
pub(crate) fn needs_secret(users: &Users) -> bool {
    users.is_enabled() && users.secret().is_empty()
}

impl Service {
    fn random_secret(&self) -> Bytes {
        Bytes::copy_from_slice(&self.host().random_bytes::<SECRET_BYTES>())
    }

    /// Enables authentication with a newly generated secret for signing tokens. Returns the store's
    /// revision.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::execute`].
    pub async fn enable_auth(&self) -> Result<i64, Error> {
        Ok(self.execute(UserCommand::Enable { secret: self.random_secret() }, 0).await?.revision)
    }

    /// Generates and proposes the secret that signs the tokens of a restored cluster.
    pub(crate) async fn set_secret(&self) -> Result<(), Error> {
        self.execute(UserCommand::SetSecret { secret: self.random_secret() }, 0).await.map(drop)
    }

    /// Computes the bcrypt hash to store for a password. This takes tens of milliseconds of CPU
    /// time, so authorize the caller first.
    ///
    /// # Errors
    ///
    /// [`AuthError::PasswordTooLong`].
    pub async fn hash_password(&self, password: String) -> Result<Bytes, Error> {
        self.shared.passwords.hash(self.client_id(), password, self.host().random_bytes()).await
    }

    /// Checks a user's password, and returns a new token. A member that has lost its leader returns
    /// a token that only it accepts.
    ///
    /// # Errors
    ///
    /// [`Error::Auth`] if the login is rejected, and [`Error::Failed`] if the cluster is
    /// unavailable.
    pub async fn authenticate(
        &self,
        name: String,
        password: String,
    ) -> Result<Executed<String>, Error> {
        self.note(|record| record.origin.set_user(&name));
        let read = tokio::select! {
            biased;
            () = self.fitness().leader_lost() => Err(Failure::NoLeader.into()),
            read = self.read() => read,
        };
        let state = match read {
            Err(_) if self.fitness().outage().is_some() => {
                return self.log_in_locally(name, password).await;
            }
            read => read?.state,
        };
        if !state.users().is_enabled() {
            return Err(AuthError::NotEnabled.into());
        }
        let user = state.users().user(&name).map(|user| (user.password.clone(), user.credential));
        let revision = state.users().revision();
        // Do not keep an old state alive during the slow password check.
        drop(state);
        if let Some((None, _)) = user {
            return Err(AuthError::NoPassword.into());
        }
        let (hash, credential) = user.unwrap_or_default();
        if !self.shared.accept_tokens
            || !self.shared.passwords.matches(self.client_id(), password, hash.clone()).await?
        {
            return Err(AuthError::WrongPassword.into());
        }
        let forwarded = match self.predecessor() {
            Some(predecessor) if self.shared.jwt.is_none() => {
                predecessor.issue_token(&name).await?
            }
            _ => None,
        };
        if self.shared.jwt.is_none() && forwarded.is_none() {
            let mut users = self.users().clone();
            let _ = timeout(SECRET_TIMEOUT, users.wait_for(|users| !needs_secret(users))).await;
        }
        let now = self.read().await?;
        let users = now.state.users();
        // The password may have been changed during the check.
        if users
            .user(&name)
            .is_none_or(|user| user.credential != credential || user.password != hash)
        {
            return Err(AuthError::WrongPassword.into());
        }
        let token = if let Some(jwt) = &self.shared.jwt {
            jwt.sign(&name, revision).ok_or(AuthError::VerifyOnlyKey)?
        } else if let Some(token) = forwarded {
            token
        } else if users.secret().is_empty() {
            // The wait for the secret has timed out. Return an error that clients retry.
            return Err(Failure::LeaderChanged.into());
        } else {
            let secret = secret_of(users, &name);
            Token {
                changes: users.changes(),
                credential,
                issued: Timestamp::at(&now, self.host().unix_time()),
                name,
            }
            .sign(&secret)
        };
        Ok(Executed::new(token, now.state.revision()))
    }

    /// Returns the caller that `token` identifies, or `None` if authentication is disabled.
    ///
    /// # Errors
    ///
    /// [`Error::INVALID_TOKEN`], or the error of the linearizable read that is needed if this
    /// member's users may be stale.
    pub async fn caller_of_token(&self, token: &str) -> Result<Option<Caller>, Error> {
        if is_local_token(token) {
            return self.caller_of_local_token(token);
        }
        let mut identified = self.identify(token, None);
        if identified == Identified::NeedsFreshState {
            identified = self.identify(token, Some(&self.read().await?));
        }
        if let Identified::Caller(caller) = identified {
            Ok(caller)
        } else {
            Err(Error::INVALID_TOKEN)
        }
    }

    /// Checks a token against the users of `read`, or against this member's possibly stale users if
    /// `read` is `None`.
    fn identify(&self, text: &str, read: Option<&ReadPoint>) -> Identified {
        let Shared { jwt, tokens, accept_tokens, users, .. } = &*self.shared;
        // Do this before locking the users, because verifying a JWT's signature is slow.
        let foreign = match (jwt, self.predecessor()) {
            (Some(jwt), _) => Some(Presented::Jwt(jwt.check(text))),
            (None, _) if !accept_tokens && self.is_auth_enabled() => return Identified::Invalid,
            (None, predecessor) => {
                predecessor.map(|predecessor| Presented::Predecessor(predecessor.user_of(text)))
            }
        };
        let is_own = foreign.is_none();
        let decide = |users: &Users, read_at| {
            let token = foreign.unwrap_or_else(|| Presented::Own {
                text,
                recalled: tokens.recall(text, users.secret()),
            });
            authenticate(token, users, read_at, tokens.idle_time())
        };
        let Some(read) = read else { return decide(&users.borrow(), None) };
        let identified =
            decide(read.state.users(), Some(Timestamp::at(read, self.host().unix_time())));
        if is_own && let Identified::Caller(Some(caller)) = &identified {
            tokens.accept(text, read.state.users().secret(), caller);
        }
        identified
    }
}
