//! In whose name clients make their requests, in runs with users: as `root`, or as a user that
//! shows a token.
//!
//! A client takes its token from the member that it asks, which may not know the latest changes of
//! the users. It keeps the token until it is refused something.

use tenure_store::{Caller, Proof, ROOT, Users};

/// One client in this many is `root`.
const ROOT_EVERY: usize = 3;

/// The name of a user; a run has the first few.
pub(crate) fn user_name(number: usize) -> String {
    format!("user-{number}")
}

/// `root`, with a certificate.
pub(crate) fn root() -> Caller {
    Caller::User { name: ROOT.to_owned(), proof: Proof::Certificate }
}

/// The user that a client is.
#[derive(Clone, Debug)]
pub(crate) struct Badge {
    name: String,
    shows: Shows,
    /// What it last got.
    proof: Option<Proof>,
}

/// The kind of a client's token.
#[derive(Clone, Copy, Debug)]
enum Shows {
    /// One that a member has signed.
    Credential,
    /// One that was signed externally.
    AuthRevision,
    Certificate,
}

impl Badge {
    /// The badge of a client, in a run with this many users.
    pub(crate) fn of(client: usize, users: usize) -> Badge {
        if client.is_multiple_of(ROOT_EVERY) {
            return Badge::root();
        }
        let shows =
            [Shows::Credential, Shows::AuthRevision, Shows::Certificate][client / ROOT_EVERY % 3];
        Badge { name: user_name(client % users), shows, proof: None }
    }

    /// The badge of `root`.
    pub(crate) fn root() -> Badge {
        Badge { name: ROOT.to_owned(), shows: Shows::Certificate, proof: None }
    }

    /// The caller of a request at a member that knows these users. As in the server, there is none
    /// while authentication is disabled, or if the user does not exist.
    pub(crate) fn caller(&mut self, users: &Users) -> Option<Caller> {
        if !users.is_enabled() {
            return None;
        }
        if self.proof.is_none() {
            let user = users.user(&self.name)?;
            self.proof = Some(match self.shows {
                Shows::Credential => Proof::Credential(user.credential),
                Shows::AuthRevision => Proof::AuthRevision(users.revision()),
                Shows::Certificate => Proof::Certificate,
            });
        }
        self.proof.map(|proof| Caller::User { name: self.name.clone(), proof })
    }

    /// The client was refused something: it takes another token.
    pub(crate) fn forget(&mut self) {
        self.proof = None;
    }
}
