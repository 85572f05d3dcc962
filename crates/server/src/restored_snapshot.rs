//! Restores a snapshot: a file of etcd's database, from etcd or from Tenure, becomes the beginning of a new cluster.

use std::collections::BTreeMap;
use std::pin::Pin;

use bytes::Bytes;
use prost::Message;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use tenure_api::pb::authpb::permission::Type;
use tenure_api::pb::mvccpb::KeyValue;
use tenure_bolt::{BoltError, read};
use tenure_store::checkpoint::{CheckpointError, import};
use tenure_store::{
    Command, Event, EventKind, LeaseCommand, Permission, Rejection, Revision, SessionCommand, Store,
    TxnRequest, UserCommand,
};

use crate::config::Config;
use crate::opening;
use crate::saved_snapshot::{Lease, Role, User};
use crate::serve::ServeError;

/// How to restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RestoreOptions {
    /// Accept a file without a checksum: one that was copied from a data directory.
    pub skips_hash_check: bool,
    /// By how much the revision is raised, so that clients see no revision again that they have seen.
    pub bump_revision: u64,
    /// Whether everything up to the new revision counts as compacted, so that watches begin again.
    pub marks_compacted: bool,
}

/// Why a snapshot cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The checksum at the end is not that of the file.
    #[error("the file is damaged: its checksum is wrong")]
    Checksum,
    /// There is no checksum.
    #[error("snapshot missing hash but --skip-hash-check=false: was the file copied from a data directory?")]
    NoChecksum,
    /// The file is no database.
    #[error(transparent)]
    File(#[from] BoltError),
    /// A record cannot be read.
    #[error("a record in the bucket {bucket} is invalid")]
    Record {
        /// The bucket.
        bucket: &'static str,
    },
    /// The keys could not have come about so.
    #[error("the keys do not fit together: {0}")]
    Keys(CheckpointError),
    /// A lease, a user or a role is invalid.
    #[error("a lease, a user or a role is invalid: {0}")]
    Rejected(Rejection),
}

/// Makes the data directory of a new member from a snapshot. The settings say which cluster the member belongs to; all its members
/// must be restored from the same file, with the same options.
pub fn restore(
    config: &Config,
    file: Vec<u8>,
    options: RestoreOptions,
) -> Pin<Box<dyn Future<Output = Result<(), ServeError>> + '_>> {
    // Boxed for the same reason as `serve`.
    Box::pin(async move {
        let store = store_of(file, options)?;
        opening::found_with(config, &store).await
    })
}

fn store_of(file: Vec<u8>, options: RestoreOptions) -> Result<Store, RestoreError> {
    let file = checked(Bytes::from(file), options)?;
    let mut compact_revision = -1;
    read(&file, "meta", |key, value| {
        if [&b"finishedCompactRev"[..], b"scheduledCompactRev"].contains(&&*key) {
            compact_revision =
                compact_revision.max(revision(&value).map_or(-1, |(revision, _)| revision.main));
        }
    })?;
    let mut records = Vec::new();
    let mut is_valid = true;
    read(&file, "key", |key, value| match record(&key, value) {
        Some(record) => records.push(record),
        None => is_valid = false,
    })?;
    if !is_valid {
        return Err(RestoreError::Record { bucket: "key" });
    }
    let last = records.last().map_or(1, |(revision, _)| revision.main);
    let now = last.max(compact_revision).saturating_add_unsigned(options.bump_revision);
    if options.marks_compacted {
        compact_revision = now;
    }
    let records = compacted(records, compact_revision);
    let mut store = import(now, compact_revision, records).map_err(RestoreError::Keys)?;
    for command in commands(&file)? {
        store.apply(store.applied_index() + 1, &command).result.map_err(RestoreError::Rejected)?;
    }
    Ok(store)
}

/// The database without the checksum that follows it.
fn checked(file: Bytes, options: RestoreOptions) -> Result<Bytes, RestoreError> {
    // Databases consist of pages, so their length alone tells whether something follows.
    const SECTOR_BYTES: usize = 512;
    if file.len() % SECTOR_BYTES != SHA256_OUTPUT_LEN {
        return if options.skips_hash_check { Ok(file) } else { Err(RestoreError::NoChecksum) };
    }
    let database = file.slice(..file.len() - SHA256_OUTPUT_LEN);
    let is_right = digest(&SHA256, &database).as_ref() == &file[database.len()..];
    if is_right || options.skips_hash_check { Ok(database) } else { Err(RestoreError::Checksum) }
}

/// A revision as etcd's keys have it, and whether it is that of a deletion.
fn revision(key: &[u8]) -> Option<(Revision, bool)> {
    let (main, rest) = key.split_first_chunk()?;
    let (sub, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
    let revision = Revision {
        main: i64::try_from(u64::from_be_bytes(*main)).ok()?,
        sub: u32::try_from(u64::from_be_bytes(*sub)).ok()?,
    };
    Some((revision, mark == b"t"))
}

fn record(key: &[u8], value: Bytes) -> Option<(Revision, Event)> {
    let (revision, is_deletion) = revision(key)?;
    let KeyValue { key, create_revision, version, value, lease, .. } = KeyValue::decode(value).ok()?;
    let kind = if is_deletion { EventKind::Delete } else { EventKind::Put };
    let mod_revision = revision.main;
    let kv = tenure_store::KeyValue { key, create_revision, mod_revision, version, value, lease };
    Some((revision, Event { kind, kv }))
}

/// What a compaction leaves. etcd may not have finished the last one when the snapshot was made.
fn compacted(records: Vec<(Revision, Event)>, compact_revision: i64) -> Vec<(Revision, Event)> {
    let mut newest = BTreeMap::new();
    for (revision, event) in records.iter().take_while(|(revision, _)| revision.main <= compact_revision) {
        newest.insert(event.kv.key.clone(), *revision);
    }
    let is_left = |(revision, event): &(Revision, Event)| {
        let is_newest = || newest.get(&event.kv.key) == Some(revision);
        let is_seen = event.kind == EventKind::Put || revision.main == compact_revision;
        revision.main > compact_revision || is_newest() && is_seen
    };
    records.into_iter().filter(is_left).collect()
}

/// The commands that make the leases, roles and users.
fn commands(file: &Bytes) -> Result<Vec<Command>, RestoreError> {
    let mut commands = Vec::new();
    for Lease { id, ttl_s } in all(file, "lease")? {
        commands.push(Command::Leases(LeaseCommand::Grant { id, ttl_s }));
        // The file does not contain which writes the lease made as a session: from now on all of them are too old.
        let command = Box::new(Command::txn(TxnRequest::default()));
        commands.push(Command::Sessions(SessionCommand { session: id, serial: u64::MAX, command }));
    }
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    for Role { name, permissions } in all(file, "authRoles")? {
        let role = text(&name);
        commands.push(Command::Users(UserCommand::AddRole { name: role.clone() }));
        commands.extend(permissions.into_iter().map(|permission| {
            let kind = permission.perm_type();
            let permission = Permission {
                reads: kind != Type::Write,
                writes: kind != Type::Read,
                key: permission.key,
                range_end: permission.range_end,
            };
            Command::Users(UserCommand::GrantPermission { role: role.clone(), permission })
        }));
    }
    for User { name, password, roles, .. } in all(file, "authUsers")? {
        let user = text(&name);
        let password = Some(password).filter(|password| !password.is_empty());
        commands.push(Command::Users(UserCommand::AddUser { name: user.clone(), password }));
        let grant = |role| Command::Users(UserCommand::GrantRole { user: user.clone(), role });
        commands.extend(roles.into_iter().map(grant));
    }
    read(file, "auth", |key, value| {
        if key == "authEnabled" && value.first() == Some(&1) {
            // The leader draws a secret: not even the owner of the file may know it.
            commands.push(Command::Users(UserCommand::Enable { secret: Bytes::new() }));
        }
    })?;
    Ok(commands)
}

/// The messages in a bucket.
fn all<M: Message + Default>(file: &Bytes, bucket: &'static str) -> Result<Vec<M>, RestoreError> {
    let mut messages = Vec::new();
    read(file, bucket, |_, value| messages.push(M::decode(value)))?;
    messages.into_iter().collect::<Result<_, _>>().map_err(|_| RestoreError::Record { bucket })
}
