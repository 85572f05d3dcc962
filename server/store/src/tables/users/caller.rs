//! In whose name a request is made.
//!
//! ```text
//! command  = caller command                     the command without its version
//! caller   = 0                                  the member itself
//!          | 1 name credential                  a token that a member has signed
//!          | 2 name auth_revision               a claim (JWT) that somebody else has signed
//!          | 3 name                             a client certificate
//!          | 4 name auth_revision               the header of an entry of etcd's log
//! ```

use bytes::Bytes;

use super::rejection::UserRejection;
use crate::Command;
use crate::wire::{DecodeError, Reader, put_bytes, put_varint};

/// The identity behind a request, as verified by the member that received it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// The member itself, when it compacts the history from time to time, say. It may do
    /// everything.
    Member,
    /// A user.
    User {
        /// The name.
        name: String,
        /// What the client has shown.
        proof: Proof,
    },
    /// The header of an entry of etcd's log, during a migration. The command must have the effect
    /// that it has in etcd, and must leave the same state as an [import](crate::checkpoint::import)
    /// of etcd's database after it.
    Etcd {
        /// The user; empty if the request has named none.
        name: String,
        /// The auth revision at which the user was authenticated.
        auth_revision: u64,
    },
}

/// How a client has authenticated as its user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof {
    /// A token that was given out for the user's password. It is valid while the user has the same
    /// [`credential`](super::User::credential).
    Credential(u64),
    /// A token that somebody else has signed, at an auth revision. Any change of users and roles
    /// makes it invalid for requests on keys.
    AuthRevision(u64),
    /// A certificate. If no user has its name, the caller has no roles.
    Certificate,
}

/// A command that is executed only if its caller is authorized.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerCommand {
    /// In whose name.
    pub caller: Caller,
    /// The command.
    pub command: Box<Command>,
}

impl CallerCommand {
    /// The checks that need no state.
    pub(crate) fn check(&self) -> Result<(), UserRejection> {
        match &self.caller {
            Caller::User { name, proof } if name.is_empty() && *proof != Proof::Certificate => {
                Err(UserRejection::NoUser)
            }
            Caller::User { .. } | Caller::Member | Caller::Etcd { .. } => Ok(()),
        }
    }
}

const MEMBER: u8 = 0;
const CREDENTIAL: u8 = 1;
const AUTH_REVISION: u8 = 2;
const CERTIFICATE: u8 = 3;
const ETCD: u8 = 4;

impl Caller {
    /// Its bytes, for a request that is not a command.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = Vec::new();
        self.encode(&mut out);
        out.into()
    }

    /// Reads what [`Caller::to_bytes`] wrote.
    pub fn from_bytes(bytes: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::sharing(bytes);
        let caller = Self::decode(&mut reader)?;
        reader.finish()?;
        Ok(caller)
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let (kind, name, number) = match self {
            Caller::Member => return out.push(MEMBER),
            Caller::User { name, proof: Proof::Credential(credential) } => {
                (CREDENTIAL, name, Some(*credential))
            }
            Caller::User { name, proof: Proof::AuthRevision(revision) } => {
                (AUTH_REVISION, name, Some(*revision))
            }
            Caller::User { name, proof: Proof::Certificate } => (CERTIFICATE, name, None),
            Caller::Etcd { name, auth_revision } => (ETCD, name, Some(*auth_revision)),
        };
        out.push(kind);
        put_bytes(name.as_bytes(), out);
        if let Some(number) = number {
            put_varint(number, out);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let kind = reader.byte("caller")?;
        if kind == MEMBER {
            return Ok(Caller::Member);
        }
        let name = reader.text()?;
        let proof = match kind {
            CREDENTIAL => Proof::Credential(reader.varint()?),
            AUTH_REVISION => Proof::AuthRevision(reader.varint()?),
            CERTIFICATE => Proof::Certificate,
            ETCD => return Ok(Caller::Etcd { name, auth_revision: reader.varint()? }),
            other => return Err(DecodeError::UnknownTag("caller", other)),
        };
        Ok(Caller::User { name, proof })
    }
}
