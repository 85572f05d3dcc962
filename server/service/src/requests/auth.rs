//! Authentication: passwords become tokens, and tokens become callers.

use std::time::Duration;

use bytes::Bytes;
use tenure_kv::ReadPoint;
use tenure_replica::Failure;
use tenure_store::{Caller, UserCommand, Users};
use tokio::time::timeout;

use crate::auth::authenticate::{Identified, Presented, authenticate};
use crate::auth::tokens::{Issued, Token, secret_of};
use crate::error::{AuthError, Error};
use crate::service::{Executed, Service, Shared};

/// The length of the secret that signs tokens.
const SECRET_BYTES: usize = 32;
/// How long a login waits for the first leader of a restored cluster to generate that secret.
const SECRET_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the users were restored from a backup, and the cluster has not generated a secret since.
pub(crate) fn needs_secret(users: &Users) -> bool {
    users.is_enabled() && users.secret().is_empty()
}

impl Service {
    fn random_secret(&self) -> Bytes {
        Bytes::copy_from_slice(&self.host().random_bytes::<SECRET_BYTES>())
    }

    /// Enables authentication, with a new secret.
    pub async fn enable_auth(&self) -> Result<i64, Error> {
        Ok(self.execute(UserCommand::Enable { secret: self.random_secret() }, 0).await?.revision)
    }

    /// Gives a restored cluster the secret that signs its tokens.
    pub(crate) async fn set_secret(&self) -> Result<(), Error> {
        self.execute(UserCommand::SetSecret { secret: self.random_secret() }, 0).await.map(drop)
    }

    /// The hash to be stored for a password. It takes tens of milliseconds of CPU time: authorize
    /// the caller first.
    pub async fn hash_password(&self, password: String) -> Result<Bytes, Error> {
        self.shared.passwords.hash(password, self.host().random_bytes()).await
    }

    /// Checks a password, and returns a token.
    pub async fn authenticate(
        &self,
        name: String,
        password: String,
    ) -> Result<Executed<String>, Error> {
        let state = self.read().await?.state;
        if !state.users().is_enabled() {
            return Err(AuthError::NotEnabled.into());
        }
        let user = state.users().user(&name).map(|user| (user.password.clone(), user.credential));
        let revision = state.users().revision();
        // No old state is kept in memory while the password is checked.
        drop(state);
        if let Some((None, _)) = user {
            return Err(AuthError::NoPassword.into());
        }
        let (hash, credential) = user.unwrap_or_default();
        if !self.shared.uses_tokens
            || !self.shared.passwords.matches(password, hash.clone()).await?
        {
            return Err(AuthError::WrongPassword.into());
        }
        let forwarded = match self.predecessor().filter(|_| self.shared.jwt.is_none()) {
            Some(predecessor) => predecessor.issue_token(&name).await?,
            None => None,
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
            // The wait has timed out. Clients retry this error.
            return Err(Failure::LeaderChanged.into());
        } else {
            let secret = secret_of(users, &name);
            Token {
                changes: users.changes(),
                credential,
                issued: Issued::at(&now, self.host().unix_time()),
                name,
            }
            .sign(&secret)
        };
        Ok(Executed { response: token, revision: now.state.revision() })
    }

    /// The caller that a token identifies now; none if authentication is disabled.
    pub async fn caller_of_token(&self, token: &str) -> Result<Option<Caller>, Error> {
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

    /// Decides it by the users of a linearizable read, or else by this member's.
    fn identify(&self, text: &str, read: Option<&ReadPoint>) -> Identified {
        let Shared { jwt, tokens, uses_tokens, users, .. } = &*self.shared;
        // Before the users are locked: a signature takes time.
        let foreign = match (jwt, self.predecessor()) {
            (Some(jwt), _) => Some(Presented::Jwt(jwt.check(text))),
            (None, _) if !uses_tokens && self.is_auth_enabled() => return Identified::Invalid,
            (None, predecessor) => {
                predecessor.map(|predecessor| Presented::Predecessors(predecessor.user_of(text)))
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
            decide(read.state.users(), Some(Issued::at(read, self.host().unix_time())));
        if is_own && let Identified::Caller(Some(caller)) = &identified {
            tokens.accept(text, read.state.users().secret(), caller);
        }
        identified
    }
}
