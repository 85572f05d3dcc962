//! The open connections with their users, and the choice of the connections to close.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tenure_net::ReasonThrottle;
use tenure_usage::escape;
use tokio::time::Instant;

use super::{Client, MemoryBudget};
use crate::activity::Address;
use crate::admission::client_id::{ClientId, UserId};

/// After connections were told to close because the memory budget is exhausted, the longest wait
/// for them to release their memory before more connections may be closed.
const FREED_AFTER: Duration = Duration::from_secs(1);
/// Maximum number of names that are remembered for one connection.
const MAX_NAMES: usize = 16;

/// The registry of the open connections.
#[derive(Default)]
pub(super) struct Connected {
    pub(super) last_number: u64,
    clients: BTreeMap<u64, Entry>,
    /// The number of connections of each user.
    users: BTreeMap<UserId, usize>,
    /// The clients that were last told to close their connections because the budget was exhausted.
    leaving: Vec<Weak<Client>>,
    last_told: Option<Instant>,
    told: ReasonThrottle,
}

struct Entry {
    client: Arc<Client>,
    /// The users who have sent requests on the connection. Several mean that it is a proxy's.
    users: Vec<Box<str>>,
    /// The identities that a ZooKeeper client has proved or claimed.
    identities: Vec<Box<str>>,
}

impl Entry {
    /// Whether the connection serves the user `name`, and no other.
    fn belongs_to(&self, name: &str) -> bool {
        matches!(&self.users[..], [only] if **only == *name)
            || self.identities.iter().any(|identity| **identity == *name)
    }
}

fn remember(names: &mut Vec<Box<str>>, name: &str) {
    // Digest names, which anybody can claim, must not crowd out the proved ones.
    let max_names = if name.starts_with("digest:") { MAX_NAMES / 2 } else { MAX_NAMES };
    if names.len() < max_names && !names.iter().any(|known| **known == *name) {
        names.push(name.into());
    }
}

impl Connected {
    pub(super) fn len(&self) -> usize {
        self.clients.len()
    }

    pub(super) fn insert(&mut self, client: Arc<Client>) {
        let newest = self.clients.last_key_value().map(|(_, entry)| entry.client.id.host);
        if newest.is_some_and(|host| host != client.id.host) {
            client.all.runtime_time.set_shared();
        }
        let entry = Entry { client, users: Vec::new(), identities: Vec::new() };
        self.clients.insert(entry.client.id.connection, entry);
    }

    pub(super) fn remove(&mut self, client: &Client) {
        self.clients.remove(&client.id.connection);
        self.uncount(client.user.get());
    }

    fn uncount(&mut self, user: Option<UserId>) {
        if let Some(user) = user
            && let Some(count) = self.users.get_mut(&user)
        {
            *count -= 1;
            if *count == 0 {
                self.users.remove(&user);
            }
        }
    }
}

impl Client {
    /// Records that the user `name` sends a request on this connection, and returns the user's id.
    /// Closes the connection if that user has too many.
    pub(crate) fn on_user(&self, name: &str) -> UserId {
        let user = UserId::of(name);
        if self.user.get() == Some(user) {
            return user;
        }
        self.all.runtime_time.set_shared();
        let mut connected = self.all.lock();
        let before = self.user.get();
        self.user.set(user);
        let Some(entry) = connected.clients.get_mut(&self.id.connection) else { return user };
        remember(&mut entry.users, name);
        connected.uncount(before);
        let count = connected.users.entry(user).or_default();
        *count += 1;
        if before.is_none() && *count > self.all.max_user_connections.load(Ordering::Relaxed) {
            self.disconnected.notify_one();
            if let Some(times) = connected.told.record(name.to_owned()) {
                let user = escape(name.as_bytes());
                tracing::warn!(
                    %user,
                    times,
                    "one user has nearly all client connections; closed a new one \
                     (raise `ulimit -n`)"
                );
            }
        }
        user
    }

    /// Records an identity of a ZooKeeper client, by which an operator can close the connection.
    pub fn add_identity(&self, identity: &str) {
        if let Some(entry) = self.all.lock().clients.get_mut(&self.id.connection) {
            remember(&mut entry.identities, identity);
        }
    }
}

impl MemoryBudget {
    /// Closes the connections from `address`, except that of the client `own`, and counts them.
    pub(crate) fn disconnect(&self, address: Address, own: ClientId) -> u64 {
        self.close_if(own, |Entry { client, .. }| {
            [client.address, client.address.host()].contains(&address)
        })
    }

    /// Closes the connections of the user `name` like [`Self::disconnect`]. A connection that other
    /// users share stays open.
    pub(crate) fn disconnect_user(&self, name: &str, own: ClientId) -> u64 {
        self.close_if(own, |entry| entry.belongs_to(name))
    }

    fn close_if(&self, own: ClientId, is_selected: impl Fn(&Entry) -> bool) -> u64 {
        let mut closed = 0;
        for (&number, entry) in &self.lock().clients {
            if number != own.connection && is_selected(entry) {
                entry.client.disconnected.notify_one();
                closed += 1;
            }
        }
        closed
    }

    /// Evicts connections of the user who takes the most memory, until they add up to
    /// `wanted_bytes`. Does nothing while recently evicted connections are still closing.
    ///
    /// All clients without a user count as one, so that many addresses do not outweigh a login.
    /// Within a user, the largest connections of the largest host go first.
    pub(super) fn evict(&self, now: Instant, wanted_bytes: usize) {
        let mut connected = self.lock();
        let is_recent = connected.last_told.is_some_and(|told| now - told < FREED_AFTER);
        if is_recent && connected.leaving.iter().any(|client| client.strong_count() > 0) {
            return;
        }
        connected.last_told = Some(now);
        let sized = |entry| (entry_bytes(entry), entry);
        let mut entries: Vec<(usize, &Entry)> = connected.clients.values().map(sized).collect();
        let Some(user) = largest(&entries, |client| client.user.get()) else { return };
        entries.retain(|(_, entry)| entry.client.user.get() == user);
        let Some(host) = largest(&entries, |client| client.id.host) else { return };
        // A user's other hosts are its own too. Without a user, they are other tenants.
        let is_other = |entry: &Entry| entry.client.id.host != host;
        entries.retain(|&(bytes, entry)| !is_other(entry) || user.is_some() && bytes > 0);
        // Among connections of equal size, evict the newest: the older ones did not cause the
        // overload.
        entries.sort_unstable_by_key(|&(bytes, entry)| {
            (is_other(entry), Reverse((bytes, entry.client.id.connection)))
        });
        let name = entries.first().and_then(|(_, entry)| entry.users.last().cloned());
        let mut bytes = 0;
        let mut leaving = Vec::new();
        for (reserved, Entry { client, .. }) in entries {
            if bytes >= wanted_bytes {
                break;
            }
            bytes += reserved;
            client.evicted.notify_one();
            leaving.push(Arc::downgrade(client));
        }
        let connections = leaving.len();
        connected.leaving = leaving;
        let host = host.map_or_else(|| "this machine".to_owned(), |host| host.to_string());
        let user = name.map(|name| escape(name.as_bytes()).into_owned());
        if let Some(times) = connected.told.record(user.as_ref().unwrap_or(&host).clone()) {
            tracing::warn!(
                %host,
                user,
                connections,
                bytes,
                times,
                "client memory limit reached; closed the largest connections"
            );
        }
    }
}

/// Returns the memory of a connection that counts against the budget.
fn entry_bytes(entry: &Entry) -> usize {
    entry.client.beyond_free(0, entry.client.reserved())
}

/// Groups connections by `key`, and returns the key of the group with the most bytes.
fn largest<K: Ord>(entries: &[(usize, &Entry)], key: impl Fn(&Client) -> K) -> Option<K> {
    let mut groups = BTreeMap::<K, usize>::new();
    for (bytes, entry) in entries {
        *groups.entry(key(&entry.client)).or_default() += bytes;
    }
    groups.into_iter().max_by_key(|&(_, bytes)| bytes).map(|(key, _)| key)
}
