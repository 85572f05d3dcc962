//! Builds the store of a new cluster from the data of an old one: a replayed backup, or a database
//! in etcd's format.
//!
//! Only the clients' data is carried over. The old cluster's time, token secret and exactly-once
//! sessions are not. The data may be larger than memory, so large values stay in their source until
//! the first checkpoint copies them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tenure_store::checkpoint::{CheckpointError, Imported, import};
use tenure_store::znodes::Tree;
use tenure_store::{
    Event, EventKind, LARGE_VALUE_BYTES, Lease, Revision, Snapshot, StoredValue, User, Value,
    ValueFile, ValueRef, is_movable,
};

use crate::machine::Kv;

/// The number of records after which an import starts to save memory. Up to this number, only large
/// values are left in the source. Beyond it, so are the medium-sized values of keys without a
/// lease.
const SMALL_STATE_RECORDS: usize = 20_000;

/// The data from which a new store is built.
#[derive(Debug)]
pub struct Import {
    /// The revision of the new store.
    pub revision: i64,
    /// The revision up to which the history is dropped; -1 for none.
    pub compact_revision: i64,
    /// The changes of keys, in ascending order.
    pub records: Vec<(Revision, Event)>,
    /// The source of the values that `records` only refers to.
    pub values: Arc<dyn ValueFile>,
    /// The leases, users and znodes.
    pub rest: Imported,
}

impl Import {
    /// Extracts the data of `state`. Unless `keep_revisions` is set, the new store will make a
    /// [revision jump](tenure_store::Store::jump_revision).
    ///
    /// # Errors
    ///
    /// Fails if the znodes cannot be restored, as when the zxid has no room to grow.
    pub fn from_state(state: &Snapshot, keep_revisions: bool) -> Result<Import, CheckpointError> {
        let mut records = Vec::new();
        let mut values = Vec::new();
        for (revision, mut event) in state.records() {
            if let Some(reference) = reference_of(records.len(), revision, &event) {
                let stored = Value::Stored(StoredValue { reference, file: None });
                values.push((revision, std::mem::replace(&mut event.kv.value, stored)));
            }
            records.push((revision, event));
        }
        Ok(Import {
            revision: state.revision(),
            // A compaction at revision 0 removes nothing, and a snapshot file does not record it.
            compact_revision: Some(state.compact_revision()).filter(|&it| it > 0).unwrap_or(-1),
            records,
            values: Arc::new(OldValues(values)),
            rest: other_tables(state, !keep_revisions)?,
        })
    }

    /// Whether the record at `position` should only refer to its value, which has `len` bytes.
    pub fn leaves_in_source(position: usize, len: usize, has_lease: bool) -> bool {
        len >= LARGE_VALUE_BYTES || position >= SMALL_STATE_RECORDS && is_movable(len, has_lease)
    }

    /// Builds the store. Its leases can be renewed only with `keep_leases`.
    ///
    /// # Errors
    ///
    /// Fails if no sequence of writes could have produced the records.
    pub fn into_machine(self, keep_leases: bool) -> Result<Kv, CheckpointError> {
        let Import { revision, compact_revision, records, values, rest } = self;
        // The revision jump compacts the history anyway, so the history is not imported.
        let compact_revision = if rest.jump_revision { revision } else { compact_revision };
        let records = compacted(records, compact_revision);
        let mut store = import(revision, compact_revision, records, rest)?;
        if !keep_leases {
            store.fence_leases();
        }
        Ok(Kv::restored(store, values))
    }
}

/// Returns the reference that replaces the value of a record, unless the value is copied.
fn reference_of(position: usize, revision: Revision, Event { kv, .. }: &Event) -> Option<ValueRef> {
    match &kv.value {
        Value::Stored(stored) => Some(stored.reference),
        Value::Loaded(bytes) => Import::leaves_in_source(position, bytes.len(), kv.lease != 0)
            .then(|| ValueRef::new(revision, bytes)),
    }
}

fn other_tables(state: &Snapshot, jump_revision: bool) -> Result<Imported, CheckpointError> {
    let lease = |old: &Lease| {
        let lease = Lease::restored(old.id, old.ttl_s);
        if old.is_fenced() { lease.fenced() } else { lease }
    };
    let user = |user: &User| (user.password.clone(), user.roles.clone());
    let users = state.users();
    Ok(Imported {
        leases: state.leases().map(lease).collect(),
        roles: users.roles().map(|(name, role)| (name.clone(), role.to_vec())).collect(),
        users: users.users().map(|(name, it)| (name.clone(), user(it))).collect(),
        is_auth_enabled: users.is_enabled(),
        auth_revision: users.revision(),
        alarms: Vec::new(),
        quotas: state.quotas().to_commands(),
        tree: Tree::restored(state.tree().backup(), jump_revision)
            .ok_or(CheckpointError::Invalid { why: "the znodes cannot be restored" })?,
        applied_index: 1,
        jump_revision,
    })
}

/// Removes the records that a compaction at `compact_revision` deletes. etcd may not have finished
/// its last compaction when the snapshot was taken.
fn compacted(mut records: Vec<(Revision, Event)>, compact_revision: i64) -> Vec<(Revision, Event)> {
    let mut newest = BTreeMap::new();
    for (revision, event) in
        records.iter().take_while(|(revision, _)| revision.main <= compact_revision)
    {
        newest.insert(event.kv.key.clone(), *revision);
    }
    let is_left = |(revision, event): &(Revision, Event)| {
        let is_newest = || newest.get(&event.kv.key) == Some(revision);
        let is_seen = event.kind == EventKind::Put || revision.main == compact_revision;
        revision.main > compact_revision || is_newest() && is_seen
    };
    records.retain(is_left);
    records
}

/// The values of an old state, in memory or in its files, sorted by revision.
#[derive(Debug)]
struct OldValues(Vec<(Revision, Value)>);

impl ValueFile for OldValues {
    fn id(&self) -> u64 {
        0
    }

    fn read(&self, value: ValueRef) -> io::Result<Bytes> {
        let found = self.0.binary_search_by_key(&value.revision, |&(revision, _)| revision);
        let (_, value) = &self.0[found.map_err(|_| io::ErrorKind::NotFound)?];
        value.read().map_err(|error| error.kind.into())
    }

    fn try_read(&self, _: ValueRef) -> Option<Bytes> {
        None
    }
}
