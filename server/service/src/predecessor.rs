//! What the service needs of etcd's leader during a migration, besides its log: leases are timed
//! there, and tokens are made by entries.

use std::pin::Pin;

use tenure_replica::Failure;

/// The result of a call; none if the member has switched to its own protocol, which is final.
pub type Forwarded<'a, T> = Pin<Box<dyn Future<Output = Result<Option<T>, Failure>> + Send + 'a>>;

/// The cluster that this member follows until the switch.
pub trait Predecessor: Send + Sync {
    /// Whether the member still follows it.
    fn is_followed(&self) -> bool;

    /// Renews a lease. Returns its TTL in seconds, or 0 if it does not exist.
    fn renew(&self, lease: i64) -> Forwarded<'_, i64>;

    /// The time that a lease has left in seconds, or -1 if it does not exist.
    fn remaining_s(&self, lease: i64) -> Forwarded<'_, i64>;

    /// Has a token made that all members accept. The caller has checked the password.
    fn issue_token<'a>(&'a self, user: &'a str) -> Forwarded<'a, String>;

    /// The user of such a token, as of the last entry that this member has applied.
    fn user_of(&self, token: &str) -> Option<String>;
}
