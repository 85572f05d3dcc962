//! The identity under which a request takes its share of queues, slots and budgets.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::num::NonZero;
use std::sync::atomic::{AtomicU64, Ordering};

/// A hash of the name of a user whom a client has proved to be.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct UserId(pub(crate) NonZero<u64>);

impl UserId {
    pub(crate) fn of(name: &str) -> UserId {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(name);
        UserId(NonZero::<u64>::MIN | hash)
    }
}

/// An optional user id that tasks share.
#[derive(Default)]
pub(super) struct AtomicUser(AtomicU64);

impl AtomicUser {
    pub(super) fn get(&self) -> Option<UserId> {
        NonZero::new(self.0.load(Ordering::Relaxed)).map(UserId)
    }

    pub(super) fn set(&self, user: UserId) {
        self.0.store(user.0.get(), Ordering::Relaxed);
    }
}

/// The user, host and connection of a request, for fair queueing and memory accounting.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ClientId {
    /// The client's user, if the client has proved one.
    pub user: Option<UserId>,
    /// The client's host address; `None` for a Unix socket and for the member itself.
    pub host: Option<IpAddr>,
    /// The connection's number, which is unique within this process; 0 for the member itself.
    pub connection: u64,
}

/// The unit among which capacity is divided first: a user on any host, or else a host. A name that
/// a client merely claims does not count, so nobody can use up another user's share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Tenant {
    User(UserId),
    Host(Option<IpAddr>),
}

impl ClientId {
    pub(crate) fn tenant(self) -> Tenant {
        self.user.map_or(Tenant::Host(self.host), Tenant::User)
    }
}
