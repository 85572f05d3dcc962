//! The identities of clients in runs with users: a client is either `root`, or a user with a token
//! or a certificate.
//!
//! A client gets its token from the member that receives its request, which may not have applied
//! the latest changes of the users. The client keeps the token until a request is refused.

use tenure_store::{Caller, Proof, ROOT, Users};

/// A client authenticates as `root` if its number is a multiple of this value.
const ROOT_EVERY: usize = 3;

/// The name of the user with this number. A run with `n` users has the numbers below `n`.
pub(crate) fn user_name(number: usize) -> String {
    format!("user-{number}")
}

/// Returns the caller `root`, authenticated by a certificate.
pub(crate) fn root() -> Caller {
    Caller::User { name: ROOT.to_owned(), proof: Proof::Certificate }
}

/// A client's credentials: its user name, and its proof of identity.
#[derive(Clone, Debug)]
pub(crate) struct ClientCredentials {
    name: String,
    shows: ProofKind,
    /// The token or certificate that the client last obtained; `None` if it has to obtain a new
    /// one.
    proof: Option<Proof>,
}

/// The kind of proof with which a client authenticates.
#[derive(Clone, Copy, Debug)]
enum ProofKind {
    /// A token that a member has issued for the user's password.
    Credential,
    /// A token that was signed outside the cluster, and names the auth revision at which it was
    /// issued.
    AuthRevision,
    Certificate,
}

impl ClientCredentials {
    /// Returns the credentials of the client numbered `client`, in a run with `users` users.
    pub(crate) fn for_client(client: usize, users: usize) -> ClientCredentials {
        if client.is_multiple_of(ROOT_EVERY) {
            return ClientCredentials::root();
        }
        let shows = [ProofKind::Credential, ProofKind::AuthRevision, ProofKind::Certificate]
            [client / ROOT_EVERY % 3];
        ClientCredentials { name: user_name(client % users), shows, proof: None }
    }

    /// Returns the credentials of `root`.
    pub(crate) fn root() -> ClientCredentials {
        ClientCredentials { name: ROOT.to_owned(), shows: ProofKind::Certificate, proof: None }
    }

    /// Returns the identity under which the client's request runs at a member that knows `users`.
    /// If the client has no token or certificate, it first obtains one. As in the server, the
    /// result is `None` while authentication is disabled, or if none can be obtained because the
    /// user does not exist.
    pub(crate) fn caller(&mut self, users: &Users) -> Option<Caller> {
        if !users.is_enabled() {
            return None;
        }
        if self.proof.is_none() {
            let user = users.user(&self.name)?;
            self.proof = Some(match self.shows {
                ProofKind::Credential => Proof::Credential(user.credential),
                ProofKind::AuthRevision => Proof::AuthRevision(users.revision()),
                ProofKind::Certificate => Proof::Certificate,
            });
        }
        self.proof.map(|proof| Caller::User { name: self.name.clone(), proof })
    }

    /// Discards the client's token or certificate after a refused request, so that the next request
    /// obtains a new one.
    pub(crate) fn forget(&mut self) {
        self.proof = None;
    }
}
