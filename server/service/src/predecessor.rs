//! The calls that the service makes to etcd during a migration. While the member follows etcd's
//! log, etcd's leader tracks the expiry of leases, and tokens are issued through entries in that
//! log.

use std::pin::Pin;

use tenure_replica::Failure;

/// The future result of a call to etcd. It is `Ok(None)` if the member has switched to Tenure's
/// protocol, which is irreversible.
pub type Forwarded<'a, T> = Pin<Box<dyn Future<Output = Result<Option<T>, Failure>> + Send + 'a>>;

/// The etcd cluster that this member follows during a migration, until it switches to Tenure's
/// protocol.
pub trait Predecessor: Send + Sync {
    /// Whether the member still follows etcd.
    fn is_followed(&self) -> bool;

    /// Renews a lease at etcd's leader. Returns its TTL in seconds, or 0 if it does not exist.
    fn renew(&self, lease: i64) -> Forwarded<'_, i64>;

    /// Returns the remaining TTL of a lease in seconds, or -1 if it does not exist.
    fn remaining_s(&self, lease: i64) -> Forwarded<'_, i64>;

    /// Issues a token for `user` that all members accept. The caller must have checked the
    /// password.
    fn issue_token<'a>(&'a self, user: &'a str) -> Forwarded<'a, String>;

    /// Returns the user of a token that was issued through etcd's log, as of the last entry that
    /// this member has applied.
    fn user_of(&self, token: &str) -> Option<String>;
}
