//! Logins at a member without a quorum, so that an operator can compare and save the survivors.
//!
//! The member checks the password against its own users, which may be stale. So the token is a
//! random number that no other member knows. It is valid only until this member has a leader, and
//! only for requests that read the member's own state.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use tenure_replica::Failure;
use tenure_store::{Caller, Proof};

use crate::error::Error;
use crate::service::{Executed, Service};

/// The start of a local token. The other kinds of token have no colon.
const PREFIX: &str = "local:";
const RANDOM_BYTES: usize = 24;

pub(super) fn is_local_token(token: &str) -> bool {
    token.starts_with(PREFIX)
}

impl Service {
    /// Returns the value to which local tokens are tied, so that they end with the outage.
    fn outage_id(&self) -> Option<Bytes> {
        Some(Bytes::copy_from_slice(&self.fitness().outage()?.to_le_bytes()))
    }

    /// Returns a local token if the password matches this member's state.
    ///
    /// Otherwise fails with `NoLeader`: the password may be newer than that state, and the client
    /// should ask another member.
    pub(super) async fn log_in_locally(
        &self,
        name: String,
        password: String,
    ) -> Result<Executed<String>, Error> {
        let outage = self.outage_id().ok_or(Failure::NoLeader)?;
        let users = self.users().borrow().clone();
        let user = users.user(&name);
        let hash = user.and_then(|user| user.password.clone());
        let is_valid = users.is_enabled()
            && self.shared.accept_tokens
            && self.shared.passwords.matches(self.client_id(), password, hash).await?;
        let user = user.filter(|_| is_valid).ok_or(Failure::NoLeader)?;
        let random = URL_SAFE_NO_PAD.encode(self.host().random_bytes::<RANDOM_BYTES>());
        let token = format!("{PREFIX}{random}");
        let caller = Caller::User { proof: Proof::Credential(user.credential), name };
        self.shared.local_tokens.accept(&token, &outage, &caller);
        Ok(Executed::new(token, self.status().await?.revision))
    }

    /// Returns the caller of a local token. Where it is invalid, clients log in again.
    pub(super) fn caller_of_local_token(&self, token: &str) -> Result<Option<Caller>, Error> {
        match self.outage_id().and_then(|outage| self.shared.local_tokens.recall(token, &outage)) {
            None => Err(Error::INVALID_TOKEN),
            Some(_) if !self.context().accepts_local_login => Err(Failure::NoLeader.into()),
            caller => Ok(caller),
        }
    }
}
