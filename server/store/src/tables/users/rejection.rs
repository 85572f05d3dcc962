//! The errors of authentication, authorization and user management.

use thiserror::Error;

/// An authentication, authorization or user management error. The rejected request changes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum UserRejection {
    /// Authentication is enabled and the request names no user; or a user's name is empty.
    #[error("the user name is empty")]
    NoUser,
    /// The token's user no longer exists, or the password has changed since the token was issued.
    #[error("the token is invalid")]
    InvalidToken,
    /// Users or roles have changed since the token was signed.
    #[error("the token's auth revision is outdated")]
    OldRevision,
    /// The user lacks a permission that the request needs.
    #[error("permission denied")]
    PermissionDenied,
    /// Authentication cannot be enabled without the user `root`.
    #[error("the root user does not exist")]
    NoRootUser,
    /// Authentication cannot be enabled while the user `root` lacks the role `root`.
    #[error("the root user does not have the root role")]
    NoRootRole,
    /// A user with this name already exists.
    #[error("the user already exists")]
    UserExists,
    /// No user has this name.
    #[error("the user does not exist")]
    UserNotFound,
    /// The name of a role is empty.
    #[error("the role name is empty")]
    NoRole,
    /// A role with this name already exists.
    #[error("the role already exists")]
    RoleExists,
    /// No role has this name.
    #[error("the role does not exist")]
    RoleNotFound,
    /// The user does not have the role.
    #[error("the user does not have the role")]
    RoleNotGranted,
    /// The role does not have the permission.
    #[error("the role does not have the permission")]
    PermissionNotGranted,
    /// A permission's key range is invalid; or, while authentication is enabled, the command would
    /// delete the user or the role `root`, or revoke that role from that user.
    #[error("this change of users or roles is not allowed")]
    InvalidManagement,
}
