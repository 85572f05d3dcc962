//! Reports on this member's clients, and stops them. Each request needs the role `root`.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use tenure_kv::Owner;
use tenure_store::znodes::{Kind, TreeCommand};
use tenure_store::{Access, Rejection, Snapshot};
use tokio::time::timeout;

use crate::activity::{Address, Load, LoadRow, Origin, Protocol, escape_key};
use crate::error::Error;
use crate::service::{CountWatches, Executed, Service};

/// The maximum number of keys, and of znodes, that are listed with their holders.
const MAX_HELD: usize = 100;
/// The length to which such a key is cut, in bytes.
const MAX_HELD_KEY_BYTES: usize = 4096;
/// Maximum time that a report of the load waits for the state.
const STATE_TIMEOUT: Duration = Duration::from_millis(500);

/// The result of disconnecting a user from one member.
#[derive(Debug)]
pub struct Disconnected {
    /// The number of closed connections.
    pub connections: u64,
    /// The number of ended watch streams, including those of the closed connections.
    pub streams: u64,
}

/// A key that is attached to a lease, or an ephemeral znode.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HeldKey {
    /// The revision or zxid of its creation, which orders the waiters of a lock.
    pub created: i64,
    /// The key or path.
    pub key: Bytes,
    /// The lease or session.
    pub owner: Owner,
    /// The client that has last used `owner` through this member, and a number that is highest at
    /// the member that was used last.
    pub holder: Option<(Origin, u64)>,
}

impl Service {
    /// Registers the watches of a front end that keeps them itself. Only one can be registered.
    pub fn count_watches_with(&self, count: CountWatches) {
        let _ = self.shared.other_watches.set(count);
    }

    /// Returns the load of this member's clients, and the time over which requests were counted.
    /// The rows of ZooKeeper's clients have no paths and no users, unless the caller [may see all
    /// znodes](Self::permit_znodes).
    ///
    /// # Errors
    ///
    /// Fails if the caller is not root.
    pub async fn load(&self) -> Result<Executed<(Vec<LoadRow>, Duration)>, Error> {
        self.permit_root()?;
        // The state only tells the leases' keys, so the report does not wait for a long entry.
        let state = timeout(STATE_TIMEOUT, self.state()).await.ok().transpose()?.map(|it| it.0);
        let shows_znodes = self.is_auth_enabled() && self.permit_root().is_ok()
            || state.as_ref().is_some_and(|state| self.permit_znodes(state).is_ok());
        let service = self.clone();
        let report = self.pool().run_promptly(move || {
            let mut table = service.watches().census().count();
            if let Some(count) = service.shared.other_watches.get() {
                count(&mut table);
            }
            let mut holders = service.recorder().holders().to_vec();
            let (mut rows, window) = service.recorder().recent_load();
            if let Some(state) = &state {
                holders.retain(|(owner, holder)| holder.is_current(*owner, state));
            }
            holders.sort_unstable_by_key(|(owner, _)| *owner);
            for (owner, holder) in holders {
                let key = state.as_ref().and_then(|state| match owner {
                    Owner::Lease(id) => state.leased_keys(id).next(),
                    Owner::Session(id) => state.tree().ephemerals(id).next(),
                });
                table.add(
                    &holder.origin,
                    key.map_or(&[], |key| key),
                    &Load { leases: 1, ..Load::default() },
                );
            }
            rows.extend(table.rows().cloned());
            if !shows_znodes {
                rows.iter_mut().for_each(hide_znodes);
            }
            rows.sort_by(|a, b| (&a.origin, &a.prefix).cmp(&(&b.origin, &b.prefix)));
            Executed::new((rows, window), state.map_or(0, |it| it.revision()))
        });
        Ok(report.await?)
    }

    /// Returns the client of a lease or session, if it has used this member.
    pub fn holder(&self, owner: Owner) -> Option<(Origin, u64)> {
        self.recorder().holders().get(owner).map(|it| (it.origin.clone(), it.stamp))
    }

    /// Lists the oldest leased keys and ephemeral znodes at or below `name`, and counts all of
    /// them.
    ///
    /// # Errors
    ///
    /// Fails if the caller is not root, or the linearizable read fails. Also
    /// fails if there are such znodes, and the caller [may not see them](Self::permit_znodes).
    pub async fn held_keys(&self, name: Bytes) -> Result<Executed<(Vec<HeldKey>, u64)>, Error> {
        self.note(|record| record.key = name.clone());
        let permit = self.pool().hash_permit(self.client_id()).await;
        let state = self.read().await?.state;
        self.permit(&state, Access::Root)?;
        let may_see_znodes = self.permit_znodes(&state);
        let revision = state.revision();
        let scan = self.pool().run(move || {
            let _permit = permit;
            find_held(&state, &name)
        });
        let (mut held, count) = scan.await?;
        // A list without the znodes would report a held lock as free.
        if held.iter().any(|key| matches!(key.owner, Owner::Session(_))) {
            may_see_znodes?;
        }
        for key in &mut held {
            key.holder = self.holder(key.owner);
        }
        Ok(Executed::new((held, count), revision))
    }

    /// Closes the connections from `address` to this member, and returns their number.
    ///
    /// # Errors
    ///
    /// Fails if the caller is not root.
    pub fn disconnect(&self, address: Address) -> Result<u64, Error> {
        self.permit_root()?;
        let closed = self.memory().disconnect(address, self.client_id());
        self.note(|record| record.detail = format!("address {address}, connections {closed}"));
        Ok(closed)
    }

    /// Closes the connections of the user `name` to this member, and ends that user's watch streams
    /// on connections that other users share.
    ///
    /// # Errors
    ///
    /// Fails if the caller is not root.
    pub fn disconnect_user(&self, name: &str) -> Result<Disconnected, Error> {
        self.permit_root()?;
        // Both are selected before either ends: a client that loses one gives up the other.
        let open_streams = self.watches().streams_of(name);
        let connections = self.memory().disconnect_user(name, self.client_id());
        self.watches().end_streams(&open_streams);
        let streams = open_streams.len() as u64;
        self.note(|record| {
            let name = escape_key(name.as_bytes());
            record.detail = format!("user {name}, connections {connections}, streams {streams}");
        });
        Ok(Disconnected { connections, streams })
    }

    /// Checks that the caller is root, without waiting for the entry that is being applied.
    fn permit_root(&self) -> Result<(), Error> {
        let permitted = self.users().borrow().permit(self.caller(), true);
        Ok(permitted.map_err(Rejection::User)?)
    }

    /// Ends a ZooKeeper session, and returns whether it existed.
    ///
    /// # Errors
    ///
    /// The same as for [`Self::permit_znodes`] and [`Self::execute`].
    pub async fn end_session(&self, id: i64) -> Result<Executed<bool>, Error> {
        let state = self.read().await?.state;
        self.permit_znodes(&state)?;
        let exists = state.tree().session(id).is_some();
        drop(state);
        let Executed { revision, .. } = self.execute(TreeCommand::EndSession(id), 0).await?;
        self.note(|record| record.is_applied = exists);
        Ok(Executed::new(exists, revision))
    }
}

fn hide_znodes(row: &mut LoadRow) {
    if row.origin.protocol == Protocol::ZooKeeper {
        row.origin.user = None;
        row.prefix = Box::default();
        row.is_coarse = true;
    }
}

fn find_held(state: &Snapshot, name: &[u8]) -> (Vec<HeldKey>, u64) {
    let is_directory = name.last().is_none_or(|&byte| byte == b'/');
    let mut count = 0;
    let mut add = |oldest: &mut BTreeSet<HeldKey>, created, key: &[u8], owner| {
        if is_directory || key.get(name.len()).is_none_or(|&byte| byte == b'/') {
            count += 1;
            let key = Bytes::copy_from_slice(&key[..key.len().min(MAX_HELD_KEY_BYTES)]);
            oldest.insert(HeldKey { created, key, owner, holder: None });
            if oldest.len() > MAX_HELD {
                oldest.pop_last();
            }
        }
    };
    let mut keys = BTreeSet::new();
    for (created, key, lease) in state.leased_with_prefix(name) {
        add(&mut keys, created, key, Owner::Lease(lease));
    }
    let mut znodes = BTreeSet::new();
    for node in state.tree().with_prefix(name) {
        if let Kind::Ephemeral(session) = node.kind() {
            add(&mut znodes, node.stat().czxid, node.path(), Owner::Session(session));
        }
    }
    (keys.into_iter().chain(znodes).collect(), count)
}
