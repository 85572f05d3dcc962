//! The identity of a request's caller, and its encoding.
//!
//! ```text
//! command  = caller command                     the command without its version
//! caller   = 0                                  the member itself
//!          | 1 name credential                  a token signed with the cluster's secret
//!          | 2 name auth_revision               a JWT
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
    /// The member itself, for example in an automatic compaction. It has all permissions.
    Member,
    /// An authenticated user.
    User {
        /// The user's name.
        name: String,
        /// The way in which the client authenticated.
        proof: Proof,
    },
    /// The caller named in the header of an entry of etcd's log, during a migration. The command
    /// must have the effect that it has in etcd, and must leave the same state as a later
    /// [import](crate::checkpoint::import) of etcd's database.
    Etcd {
        /// The user's name; empty if the request names no user.
        name: String,
        /// The auth revision at which the user was authenticated.
        auth_revision: u64,
    },
}

/// The way in which a client has authenticated as a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof {
    /// A token that a member issued for the user's password. It is valid while the user has this
    /// [`credential`](super::User::credential), a number that changes with the password.
    Credential(u64),
    /// A JWT that was signed at this auth revision. Any change of users or roles makes it invalid
    /// for requests on keys.
    AuthRevision(u64),
    /// A client certificate. If no user has the certificate's name, the caller has no roles.
    Certificate,
}

/// A command that is executed only if its caller is authorized.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerCommand {
    /// The caller in whose name the command is executed.
    pub caller: Caller,
    /// The command to execute.
    pub command: Box<Command>,
}

impl CallerCommand {
    /// Checks that a caller with a token has a non-empty user name.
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
    /// Encodes the caller by itself, for a request that is not a command.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = Vec::new();
        self.encode(&mut out);
        out.into()
    }

    /// Decodes a caller that [`Caller::to_bytes`] encoded.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are malformed, truncated or followed by other bytes.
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
