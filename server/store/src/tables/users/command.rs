//! The commands that change users and roles, and their encoding.
//!
//! ```text
//! command     = kind:u8 body
//!   1 enable: secret    2 disable    3 add a user: name password    4 delete a user: name
//!   5 change a password: name password    6 grant a role: user role    7 revoke a role: user role
//!   8 add a role: name    9 delete a role: name
//!   10 grant a permission: role permission    11 revoke a permission: role key range_end
//!   12 set the secret: secret
//! password    = 0, or 1 and a string            in command 5, only the string
//! permission  = kind:u8 key range_end           0 nothing (a type that etcd does not define),
//!                                               1 read, 2 write, 3 both
//! ```

use bytes::Bytes;

use super::rejection::UserRejection;
use crate::wire::{DecodeError, Reader, put_bytes};

/// A command that changes users, roles or the authentication settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UserCommand {
    /// Enables authentication: every later request needs a user.
    Enable {
        /// The random secret with which tokens are signed.
        secret: Bytes,
    },
    /// Sets the secret with which auth tokens are signed, if authentication is enabled without one,
    /// as after a restore. Otherwise the command does nothing.
    SetSecret {
        /// The random secret with which tokens are signed.
        secret: Bytes,
    },
    /// Disables authentication.
    Disable,
    /// Adds a user without roles.
    AddUser {
        /// The user's name; must not be empty.
        name: String,
        /// The bcrypt hash of the password; `None` if the user cannot log in with a password.
        password: Option<Bytes>,
    },
    /// Deletes a user.
    DeleteUser {
        /// The user's name.
        name: String,
    },
    /// Changes a user's password.
    ChangePassword {
        /// The user's name.
        name: String,
        /// The bcrypt hash of the new password.
        password: Bytes,
    },
    /// Grants a role to a user.
    GrantRole {
        /// The user's name.
        user: String,
        /// The role's name.
        role: String,
    },
    /// Revokes a role from a user.
    RevokeRole {
        /// The user's name.
        user: String,
        /// The role's name.
        role: String,
    },
    /// Adds a role without permissions.
    AddRole {
        /// The role's name; must not be empty.
        name: String,
    },
    /// Deletes a role, and revokes it from all users.
    DeleteRole {
        /// The role's name.
        name: String,
    },
    /// Grants a role a permission on a range of keys.
    GrantPermission {
        /// The role's name.
        role: String,
        /// The permission to grant. As in etcd, it replaces the role's first permission with the
        /// same `key` if the range end is equal too; otherwise it is added.
        permission: Permission,
    },
    /// Revokes a permission from a role.
    RevokePermission {
        /// The role's name.
        role: String,
        /// The first key of the permission's range.
        key: Bytes,
        /// The end of the permission's range.
        range_end: Bytes,
    },
}

/// A permission to read or write a range of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permission {
    /// Whether the keys may be read.
    pub reads: bool,
    /// Whether the keys may be written.
    pub writes: bool,
    /// The key, or the first key of the range.
    pub key: Bytes,
    /// The end of the range; see [`RangeRequest::range_end`](crate::RangeRequest::range_end).
    pub range_end: Bytes,
}

impl Permission {
    /// Whether the permission has a non-empty key and a non-empty range. As in etcd, a permission
    /// on all keys starts at a zero byte, not at the empty key.
    fn is_valid(&self) -> bool {
        let Permission { key, range_end, .. } = self;
        let is_range = range_end.is_empty() || range_end == "\0" || key < range_end;
        !key.is_empty() && is_range
    }
}

impl UserCommand {
    /// Validates the command, without looking at the state.
    pub(crate) fn check(&self) -> Result<(), UserRejection> {
        match self {
            Self::AddUser { name, .. } if name.is_empty() => Err(UserRejection::NoUser),
            Self::AddRole { name } if name.is_empty() => Err(UserRejection::NoRole),
            Self::GrantPermission { permission, .. } if !permission.is_valid() => {
                Err(UserRejection::InvalidManagement)
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |kind: u8, strings: &[&[u8]]| {
            out.push(kind);
            for string in strings {
                put_bytes(string, out);
            }
        };
        match self {
            Self::Enable { secret } => put(ENABLE, &[secret]),
            Self::SetSecret { secret } => put(SET_SECRET, &[secret]),
            Self::Disable => put(DISABLE, &[]),
            Self::AddUser { name, password } => {
                put(ADD_USER, &[name.as_bytes()]);
                put_password(password.as_ref(), out);
            }
            Self::DeleteUser { name } => put(DELETE_USER, &[name.as_bytes()]),
            Self::ChangePassword { name, password } => {
                put(CHANGE_PASSWORD, &[name.as_bytes(), password]);
            }
            Self::GrantRole { user, role } => put(GRANT_ROLE, &[user.as_bytes(), role.as_bytes()]),
            Self::RevokeRole { user, role } => {
                put(REVOKE_ROLE, &[user.as_bytes(), role.as_bytes()]);
            }
            Self::AddRole { name } => put(ADD_ROLE, &[name.as_bytes()]),
            Self::DeleteRole { name } => put(DELETE_ROLE, &[name.as_bytes()]),
            Self::GrantPermission { role, permission } => {
                put(GRANT_PERMISSION, &[role.as_bytes()]);
                put_permission(permission, out);
            }
            Self::RevokePermission { role, key, range_end } => {
                put(REVOKE_PERMISSION, &[role.as_bytes(), key, range_end]);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.byte("auth command")? {
            ENABLE => Self::Enable { secret: reader.bytes()? },
            SET_SECRET => Self::SetSecret { secret: reader.bytes()? },
            DISABLE => Self::Disable,
            ADD_USER => Self::AddUser { name: reader.text()?, password: take_password(reader)? },
            DELETE_USER => Self::DeleteUser { name: reader.text()? },
            CHANGE_PASSWORD => {
                Self::ChangePassword { name: reader.text()?, password: reader.bytes()? }
            }
            GRANT_ROLE => Self::GrantRole { user: reader.text()?, role: reader.text()? },
            REVOKE_ROLE => Self::RevokeRole { user: reader.text()?, role: reader.text()? },
            ADD_ROLE => Self::AddRole { name: reader.text()? },
            DELETE_ROLE => Self::DeleteRole { name: reader.text()? },
            GRANT_PERMISSION => {
                Self::GrantPermission { role: reader.text()?, permission: take_permission(reader)? }
            }
            REVOKE_PERMISSION => Self::RevokePermission {
                role: reader.text()?,
                key: reader.bytes()?,
                range_end: reader.bytes()?,
            },
            other => return Err(DecodeError::UnknownTag("auth command", other)),
        })
    }
}

const ENABLE: u8 = 1;
const DISABLE: u8 = 2;
const ADD_USER: u8 = 3;
const DELETE_USER: u8 = 4;
const CHANGE_PASSWORD: u8 = 5;
const GRANT_ROLE: u8 = 6;
const REVOKE_ROLE: u8 = 7;
const ADD_ROLE: u8 = 8;
const DELETE_ROLE: u8 = 9;
const GRANT_PERMISSION: u8 = 10;
const REVOKE_PERMISSION: u8 = 11;
const SET_SECRET: u8 = 12;

pub(super) fn put_password(password: Option<&Bytes>, out: &mut Vec<u8>) {
    out.push(u8::from(password.is_some()));
    if let Some(password) = password {
        put_bytes(password, out);
    }
}

pub(super) fn take_password(reader: &mut Reader<'_>) -> Result<Option<Bytes>, DecodeError> {
    match reader.byte("password")? {
        0 => Ok(None),
        1 => reader.bytes().map(Some),
        other => Err(DecodeError::UnknownTag("password", other)),
    }
}

pub(super) fn put_permission(permission: &Permission, out: &mut Vec<u8>) {
    let Permission { reads, writes, key, range_end } = permission;
    out.push(u8::from(*reads) | u8::from(*writes) << 1);
    put_bytes(key, out);
    put_bytes(range_end, out);
}

pub(super) fn take_permission(reader: &mut Reader<'_>) -> Result<Permission, DecodeError> {
    let kind = reader.byte("permission")?;
    if kind > 3 {
        return Err(DecodeError::UnknownTag("permission", kind));
    }
    let reads = kind & 1 != 0;
    let writes = kind & 2 != 0;
    Ok(Permission { reads, writes, key: reader.bytes()?, range_end: reader.bytes()? })
}
