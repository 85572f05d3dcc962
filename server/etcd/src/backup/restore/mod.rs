//! Reads a snapshot file in the format of etcd's database, written by etcd or by Tenure.
//!
//! The file may be larger than memory. Large values stay in the file until the member's first
//! checkpoint copies them.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use bytes::Bytes;
use prost::Message;
use tenure_api::pb::authpb::{self, permission::Type};
use tenure_api::pb::etcdserverpb::{AlarmMember, AlarmType};
use tenure_api::pb::mvccpb::KeyValue;
use tenure_api::znodes::ZNODES_BUCKET;
use tenure_bolt::{BoltError, read, read_with_offsets};
use tenure_kv::{Import, Kv};
use tenure_replica::SavedKeys;
use tenure_store::checkpoint::{CheckpointError, Imported};
use tenure_store::znodes::Tree;
use tenure_store::{
    Alarm, AlarmKind, Event, EventKind, Permission, QuotaCommand, Revision, StoredValue, Value,
    ValueFile, ValueRef,
};

use crate::backup::save::{KEYS_BUCKET, Lease, QUOTAS_BUCKET, Role, User};

/// Maximum revision after `--bump-revision`: half of the largest revision that a checkpoint may
/// have.
const MAX_BUMPED_REVISION: i64 = 1 << 61;
/// Maximum term in a snapshot. No real cluster reaches it, so a higher term is invalid.
const MAX_TERM: u64 = 1 << 61;

/// Options for restoring a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct RestoreOptions {
    /// Whether to skip the verification of the checksum. A file that was copied from a data
    /// directory has none.
    pub skip_hash_check: bool,
    /// Whether the cluster continues at the snapshot's revision, with its history. Clients may then
    /// see a revision twice. By default it [jumps to a higher
    /// revision](tenure_store::Store::jump_revision) than any that the lost cluster can have
    /// reached.
    pub keep_revisions: bool,
    /// Whether restored leases can be renewed. If so, a client may go on believing that it holds a
    /// lock that it acquired after the snapshot was taken.
    pub keep_leases: bool,
    /// The amount that is added to the snapshot's revision, before the other options are applied.
    pub bump_revision: u64,
    /// Whether the history is compacted up to the snapshot's revision plus `bump_revision`, even
    /// with `keep_revisions`.
    pub mark_compacted: bool,
}

/// An error from restoring a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The checksum at the end of the file does not match its contents.
    #[error("the file is damaged: its checksum is wrong")]
    Checksum,
    /// The file does not end with a checksum.
    #[error(
        "snapshot missing hash but --skip-hash-check=false: \
         was the file copied from a data directory?"
    )]
    NoChecksum,
    /// Reading the file has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is not a valid bbolt database.
    #[error(transparent)]
    File(#[from] BoltError),
    /// A record in one of the snapshot's bbolt buckets cannot be decoded, or is invalid.
    #[error("a record in the bucket {bucket} is invalid")]
    Record {
        /// The name of the bucket that contains the record.
        bucket: &'static str,
    },
    /// The bumped revision is too high to leave room for later revisions.
    #[error(
        "--bump-revision is too large: the revision must stay at or below {MAX_BUMPED_REVISION}"
    )]
    Bump,
    /// The key records are inconsistent: no sequence of writes could have produced them.
    #[error("the keys are inconsistent: {0}")]
    Keys(CheckpointError),
}

/// The state with which a restored cluster begins.
pub struct Restored {
    /// The state machine, whose applied index is the [import index](SavedKeys::import_index).
    pub machine: Kv,
    /// The idempotency keys of its writes.
    pub keys: SavedKeys,
    /// The Raft term of the old cluster.
    pub term: u64,
}

/// The large values that stay in a snapshot file, and are read on demand.
#[derive(Debug)]
struct LargeValues {
    file: File,
    /// The location of each key-value pair whose value stays in the snapshot file, as its revision,
    /// file offset and encoded length. Sorted by revision.
    pairs: Vec<(Revision, u64, usize)>,
}

impl ValueFile for LargeValues {
    fn id(&self) -> u64 {
        0
    }

    fn read(&self, value: ValueRef) -> io::Result<Bytes> {
        let at = self
            .pairs
            .binary_search_by_key(&value.revision, |pair| pair.0)
            .map_err(|_| io::ErrorKind::NotFound)?;
        let (_, offset, len) = self.pairs[at];
        let mut pair = vec![0; len];
        self.file.read_exact_at(&mut pair, offset)?;
        Ok(KeyValue::decode(Bytes::from(pair))?.value)
    }

    fn try_read(&self, _: ValueRef) -> Option<Bytes> {
        None
    }
}

/// Reads a snapshot file.
///
/// # Errors
///
/// Fails if the file is unreadable or corrupt, if it lacks a required checksum, or if
/// `bump_revision` is too large.
pub fn read_snapshot(file: File, options: RestoreOptions) -> Result<Restored, RestoreError> {
    if !options.skip_hash_check {
        verify_checksum(&file)?;
    }
    let mut records = Vec::new();
    read(&file, ZNODES_BUCKET, |_, record| records.push(record))?;
    let tree = Tree::restored(records, !options.keep_revisions)
        .ok_or(RestoreError::Record { bucket: ZNODES_BUCKET })?;
    let mut quotas = Vec::new();
    read(&file, QUOTAS_BUCKET, |_, record| quotas.push(QuotaCommand::from_bytes(&record)))?;
    let quotas = quotas.into_iter().collect::<Option<_>>();
    let quotas = quotas.ok_or(RestoreError::Record { bucket: QUOTAS_BUCKET })?;
    let mut term = Some(0);
    read(&file, "meta", |key, value| {
        if key == "term" {
            term =
                value[..].try_into().ok().map(u64::from_be_bytes).filter(|&term| term <= MAX_TERM);
        }
    })?;
    let term = term.ok_or(RestoreError::Record { bucket: "meta" })?;
    let mut records = Vec::new();
    read(&file, KEYS_BUCKET, |_, record| records.push(record))?;
    let keys =
        SavedKeys::from_records(records).ok_or(RestoreError::Record { bucket: KEYS_BUCKET })?;
    let rest = Imported {
        tree,
        quotas,
        applied_index: keys.import_index().0,
        jump_revision: !options.keep_revisions,
        ..Imported::default()
    };
    Ok(Restored { machine: load(file, options, rest)?, keys, term })
}

/// Reads the state, including the alarms, from the database of an etcd member. `applied_index` is
/// the index of the last log entry that was applied to the database.
///
/// # Errors
///
/// Fails if the file is unreadable or corrupt.
pub fn read_database(file: File, applied_index: u64) -> Result<Kv, RestoreError> {
    let mut members = Vec::new();
    read(&file, "alarm", |key, _| members.push(AlarmMember::decode(key)))?;
    let mut alarms = Vec::new();
    for member in members {
        let AlarmMember { member_id, alarm } =
            member.map_err(|_| RestoreError::Record { bucket: "alarm" })?;
        alarms.extend(alarm_of(member_id, alarm));
    }
    // A migration loses no writes, so the leases need not be fenced.
    let options = RestoreOptions { keep_leases: true, ..RestoreOptions::default() };
    load(file, options, Imported { alarms, applied_index, ..Imported::default() })
}

/// Converts a member id and the number of an `AlarmType` to an alarm. Returns `None` for the type
/// `NONE` and for unknown types.
pub fn alarm_of(member: u64, alarm_type: i32) -> Option<Alarm> {
    let kind = match AlarmType::try_from(alarm_type).ok()? {
        AlarmType::None => return None,
        AlarmType::Nospace => AlarmKind::NoSpace,
        AlarmType::Corrupt => AlarmKind::Corrupt,
    };
    Some(Alarm { kind, member })
}

fn load(file: File, options: RestoreOptions, rest: Imported) -> Result<Kv, RestoreError> {
    let mut compact_revision = compact_revision(&file)?;
    let mut records = Vec::new();
    let mut pairs = Vec::new();
    let mut is_valid = true;
    read_with_offsets(&file, "key", |key, pair, offset| {
        match record(&key, pair.clone(), records.len()) {
            Some((revision, event)) => {
                pairs.extend(matches!(event.kv.value, Value::Stored(_)).then_some((
                    revision,
                    offset,
                    pair.len(),
                )));
                records.push((revision, event));
            }
            None => is_valid = false,
        }
    })?;
    if !is_valid {
        return Err(RestoreError::Record { bucket: "key" });
    }
    let last = records.last().map_or(1, |(revision, _)| revision.main);
    let now = last.max(compact_revision).saturating_add_unsigned(options.bump_revision);
    if options.bump_revision > 0 && now > MAX_BUMPED_REVISION {
        return Err(RestoreError::Bump);
    }
    if options.mark_compacted {
        compact_revision = now;
    }
    let rest = leases_and_users(&file, rest)?;
    let values = Arc::new(LargeValues { file, pairs });
    let import = Import { revision: now, compact_revision, records, values, rest };
    import.into_machine(options.keep_leases).map_err(RestoreError::Keys)
}

/// Returns the revision of the last compaction, even if that was not finished; -1 for none.
pub(super) fn compact_revision(file: &File) -> Result<i64, RestoreError> {
    let mut newest = -1;
    read(file, "meta", |key, value| {
        if [&b"finishedCompactRev"[..], b"scheduledCompactRev"].contains(&&*key) {
            newest = newest.max(revision(&value).map_or(-1, |(revision, _)| revision.main));
        }
    })?;
    Ok(newest)
}

/// Verifies the checksum that follows the database.
fn verify_checksum(file: &File) -> Result<(), RestoreError> {
    // A database consists of whole pages, so the file's length shows whether a checksum follows.
    const SECTOR_BYTES: u64 = 512;
    let len = file.metadata()?.len();
    if len % SECTOR_BYTES != SHA256_OUTPUT_LEN as u64 {
        return Err(RestoreError::NoChecksum);
    }
    let end = len - SHA256_OUTPUT_LEN as u64;
    let mut digest = Context::new(&SHA256);
    let mut buffer = vec![0; 1 << 20];
    for offset in (0..end).step_by(buffer.len()) {
        let len = (end - offset).min(buffer.len() as u64) as usize;
        file.read_exact_at(&mut buffer[..len], offset)?;
        digest.update(&buffer[..len]);
    }
    let mut checksum = [0; SHA256_OUTPUT_LEN];
    file.read_exact_at(&mut checksum, end)?;
    if digest.finish().as_ref() == checksum { Ok(()) } else { Err(RestoreError::Checksum) }
}

/// Decodes a key of etcd's `key` bucket. Returns the revision, and whether the record is a
/// tombstone.
pub(super) fn revision(key: &[u8]) -> Option<(Revision, bool)> {
    let (main, rest) = key.split_first_chunk()?;
    let (sub, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
    let revision = Revision {
        main: i64::try_from(u64::from_be_bytes(*main)).ok()?,
        sub: u32::try_from(u64::from_be_bytes(*sub)).ok()?,
    };
    Some((revision, mark == b"t"))
}

fn record(key: &[u8], value: Bytes, position: usize) -> Option<(Revision, Event)> {
    let (revision, is_deletion) = revision(key)?;
    let KeyValue { key, create_revision, version, value, lease, .. } =
        KeyValue::decode(value).ok()?;
    let kind = if is_deletion { EventKind::Delete } else { EventKind::Put };
    let mod_revision = revision.main;
    // `etcdutl snapshot restore --bump-revision` leaves an empty record, which HashKV covers from
    // then on. As in etcd, it is kept as a put of the empty key, which no request can reach.
    let (create_revision, version) =
        if key.is_empty() { (mod_revision, 1) } else { (create_revision, version) };
    // The key and the value are copied: as slices they would keep their whole page in memory.
    let key = Bytes::copy_from_slice(&key);
    let value = if Import::leaves_in_source(position, value.len(), lease != 0) {
        Value::Stored(StoredValue { reference: ValueRef::new(revision, &value), file: None })
    } else {
        value.to_vec().into()
    };
    let kv = tenure_store::KeyValue { key, create_revision, mod_revision, version, value, lease };
    Some((revision, Event { kind, kv }))
}

/// Reads the leases, roles, users and authentication settings into `imported`.
fn leases_and_users(file: &File, mut imported: Imported) -> Result<Imported, RestoreError> {
    for Lease { id, ttl_s, is_fenced, .. } in all(file, "lease")? {
        let lease = tenure_store::Lease::restored(id, ttl_s);
        imported.leases.push(if is_fenced { lease.fenced() } else { lease });
    }
    for Role { name, permissions } in all(file, "authRoles")? {
        let permissions = permissions.into_iter().map(permission).collect();
        if imported.roles.insert(escaped(&name), permissions).is_some() {
            return Err(RestoreError::Record { bucket: "authRoles" });
        }
    }
    for User { name, password, roles, options } in all(file, "authUsers")? {
        let has_password = !options.is_some_and(|options| options.no_password);
        let password = has_password.then_some(password);
        let roles = roles.iter().map(|role| escaped(role)).collect();
        if imported.users.insert(escaped(&name), (password, roles)).is_some() {
            return Err(RestoreError::Record { bucket: "authUsers" });
        }
    }
    let mut revision = Some(0);
    read(file, "auth", |key, value| match &key[..] {
        b"authEnabled" => imported.is_auth_enabled = value.first() == Some(&1),
        b"authRevision" => revision = value[..].try_into().ok().map(u64::from_be_bytes),
        _ => {}
    })?;
    imported.auth_revision = revision.ok_or(RestoreError::Record { bucket: "auth" })?;
    Ok(imported)
}

/// Converts a user or role name to a string. Before 3.7, etcd accepts any bytes as a name; each
/// byte that is not valid UTF-8 is mapped to a character in Unicode's last private use plane.
fn escaped(name: &[u8]) -> String {
    let escape = |&byte: &u8| char::from_u32(0x10_0000 + u32::from(byte)).expect("a character");
    name.utf8_chunks()
        .flat_map(|chunk| chunk.valid().chars().chain(chunk.invalid().iter().map(escape)))
        .collect()
}

/// Converts one of etcd's permissions to the store's form. As in etcd, a permission of an unknown
/// type allows nothing.
pub fn permission(
    authpb::Permission { perm_type, key, range_end }: authpb::Permission,
) -> Permission {
    let is = |kind| [kind, Type::Readwrite].map(i32::from).contains(&perm_type);
    Permission { reads: is(Type::Read), writes: is(Type::Write), key, range_end }
}

/// Decodes every value in a bucket as a protobuf message.
fn all<M: Message + Default>(file: &File, bucket: &'static str) -> Result<Vec<M>, RestoreError> {
    let mut messages = Vec::new();
    read(file, bucket, |_, value| messages.push(M::decode(value)))?;
    messages.into_iter().collect::<Result<_, _>>().map_err(|_| RestoreError::Record { bucket })
}

#[cfg(test)]
mod tests;
