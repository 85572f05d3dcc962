//! Why a request on users is refused, or one of a user.

use thiserror::Error;

/// An authentication, authorization or user management error. Nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum UserRejection {
    /// Users are enabled, and the request names none; or the name of a user is empty.
    #[error("the user name is empty")]
    NoUser,
    /// The user does not exist any more, or has another password since.
    #[error("the token is invalid")]
    InvalidToken,
    /// Users or roles have changed since the token was signed.
    #[error("the token's auth revision is outdated")]
    OldRevision,
    /// The user lacks a right.
    #[error("permission denied")]
    PermissionDenied,
    /// Users cannot be enabled without the user `root`.
    #[error("the root user does not exist")]
    NoRootUser,
    /// Users cannot be enabled while the user `root` lacks the role `root`.
    #[error("the root user does not have the root role")]
    NoRootRole,
    /// There is a user of this name.
    #[error("the user already exists")]
    UserExists,
    /// There is no user of this name.
    #[error("the user does not exist")]
    UserNotFound,
    /// The name of a role is empty.
    #[error("the role name is empty")]
    NoRole,
    /// There is a role of this name.
    #[error("the role already exists")]
    RoleExists,
    /// There is no role of this name.
    #[error("the role does not exist")]
    RoleNotFound,
    /// The user does not have the role.
    #[error("the user does not have the role")]
    RoleNotGranted,
    /// The role does not have the permission.
    #[error("the role does not have the permission")]
    PermissionNotGranted,
    /// The keys of a permission are no range, or `root` would lose what it needs while users are
    /// enabled.
    #[error("this change of users or roles is not allowed")]
    InvalidManagement,
}
