//! Authentication: passwords become tokens, and tokens become callers.

use bytes::Bytes;
use tenure_replica::Failure;
use tenure_store::{Caller, Proof, UserCommand};

use crate::auth::jwt::Jwt;
use crate::auth::tokens::{Issued, Token, is_signed, secret_of};
use crate::error::{AuthError, Error};
use crate::predecessor::Predecessor;
use crate::service::{Executed, Service};

/// The length of the secret that signs tokens.
const SECRET_BYTES: usize = 32;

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

    /// The hash to be stored for a password. It takes tens of milliseconds of CPU time: authorize the caller first.
    pub async fn hash_password(&self, password: String) -> Result<Bytes, Error> {
        self.shared.passwords.hash(password, self.host().random_bytes()).await
    }

    /// Checks a password, and returns a token.
    pub async fn authenticate(&self, name: String, password: String) -> Result<Executed<String>, Error> {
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
        if !self.shared.uses_tokens || !self.shared.passwords.matches(password, hash.clone()).await? {
            return Err(AuthError::WrongPassword.into());
        }
        let forwarded = match self.predecessor().filter(|_| self.shared.jwt.is_none()) {
            Some(predecessor) => predecessor.issue_token(&name).await?,
            None => None,
        };
        let now = self.read().await?;
        let users = now.state.users();
        // The password may have been changed during the check.
        if users.user(&name).is_none_or(|user| user.credential != credential || user.password != hash) {
            return Err(AuthError::WrongPassword.into());
        }
        let token = if let Some(jwt) = &self.shared.jwt {
            jwt.sign(&name, revision).ok_or(AuthError::VerifyOnlyKey)?
        } else if let Some(token) = forwarded {
            token
        } else if users.secret().is_empty() {
            // A backup was restored, and the leader will generate one at once.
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
        match &self.shared.jwt {
            Some(jwt) => by_jwt(self, jwt, token).await,
            None if !self.shared.uses_tokens && self.is_auth_enabled() => Err(Error::INVALID_TOKEN),
            None => match self.predecessor() {
                Some(predecessor) => by_predecessors_token(self, predecessor, token).await,
                None => by_own_token(self, token).await,
            },
        }
    }
}

/// The caller of a token that was signed with a key of the members.
async fn by_jwt(service: &Service, jwt: &Jwt, text: &str) -> Result<Option<Caller>, Error> {
    let claims = jwt.check(text);
    let (is_enabled, revision) = {
        let users = service.shared.users.borrow();
        (users.is_enabled(), users.revision())
    };
    if !is_enabled {
        // This member may not know yet that users were enabled.
        let is_behind = claims.as_ref().is_some_and(|claims| claims.revision >= revision);
        if !is_behind || !service.read().await?.state.users().is_enabled() {
            return Ok(None);
        }
    }
    let Some(claims) = claims else {
        // This member may not know yet that users were disabled.
        let is_enabled = service.read().await?.state.users().is_enabled();
        return if is_enabled { Err(Error::INVALID_TOKEN) } else { Ok(None) };
    };
    Ok(Some(Caller::User { name: claims.name, proof: Proof::AuthRevision(claims.revision) }))
}

/// The caller of a token that an entry of etcd's log has made.
async fn by_predecessors_token(
    service: &Service,
    predecessor: &dyn Predecessor,
    text: &str,
) -> Result<Option<Caller>, Error> {
    // This member may not have applied the entry that makes the token, or one that ends it.
    let state = service.read().await?.state;
    if !state.users().is_enabled() {
        return Ok(None);
    }
    let name = predecessor.user_of(text).ok_or(Error::INVALID_TOKEN)?;
    let credential = state.users().user(&name).ok_or(Error::INVALID_TOKEN)?.credential;
    Ok(Some(Caller::User { name, proof: Proof::Credential(credential) }))
}

/// The caller of a token that was signed with the secret in the state.
async fn by_own_token(service: &Service, text: &str) -> Result<Option<Caller>, Error> {
    let token = Token::parse(text);
    let (is_enabled, changes, secret) = {
        let users = service.shared.users.borrow();
        (users.is_enabled(), users.changes(), users.secret().clone())
    };
    // This member may not know yet that users were enabled.
    let is_behind = token.as_ref().is_some_and(|token| token.changes > changes);
    if !is_enabled && !is_behind {
        return Ok(None);
    }
    if let Some(caller) = service.shared.tokens.recall(text, &secret) {
        return Ok(Some(caller));
    }
    let token = token.ok_or(Error::INVALID_TOKEN)?;
    let now = service.read().await?;
    let users = now.state.users();
    if !users.is_enabled() {
        return Ok(None);
    }
    let is_expired =
        token.issued.age(Issued::at(&now, service.host().unix_time())) > service.shared.tokens.idle_time();
    let secret = secret_of(users, &token.name);
    let caller = token.caller();
    if !is_signed(text, &secret) || is_expired || users.permit(Some(&caller), false).is_err() {
        return Err(Error::INVALID_TOKEN);
    }
    service.shared.tokens.accept(text, users.secret(), &caller);
    Ok(Some(caller))
}
