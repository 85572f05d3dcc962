//! Reads a snapshot: a file of etcd's database, from etcd or from Tenure.
//!
//! It may be larger than the memory. Large values stay in the file until the member's first
//! checkpoint copies them.

use std::collections::BTreeMap;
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
use tenure_bolt::{BoltError, read, read_with_offsets};
use tenure_kv::Kv;
use tenure_store::checkpoint::{CheckpointError, Imported, import};
use tenure_store::znodes::Tree;
use tenure_store::{
    Alarm, AlarmKind, Event, EventKind, LARGE_VALUE_BYTES, Permission, Revision, StoredValue,
    Value, ValueFile, ValueRef, is_movable,
};

use crate::backup::save::{Lease, Role, User, ZNODES_BUCKET};

/// So many records keep all but large values in memory, as those of a small state do.
const SMALL_STATE_RECORDS: usize = 20_000;
/// Half of the largest revision that a checkpoint may have.
const MAX_BUMPED_REVISION: i64 = 1 << 61;
/// No cluster gets beyond this term.
const MAX_TERM: u64 = 1 << 61;

/// How to restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct RestoreOptions {
    /// Accept a file without a checksum: one that was copied from a data directory.
    pub skips_hash_check: bool,
    /// Whether the cluster continues at the snapshot's revision, with its history, instead of
    /// [beginning a timeline](tenure_store::Store::begin_timeline). Clients may then see a revision
    /// twice.
    pub keeps_revisions: bool,
    /// Whether leases can still be renewed. A client may then hold a lock that the snapshot lacks.
    pub keep_leases: bool,
    /// By how much the snapshot's revision is raised, before anything else.
    pub bump_revision: u64,
    /// Whether everything up to that revision counts as compacted, although the revisions are kept.
    pub marks_compacted: bool,
}

/// Why a snapshot cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The checksum at the end is not that of the file.
    #[error("the file is damaged: its checksum is wrong")]
    Checksum,
    /// There is no checksum.
    #[error(
        "snapshot missing hash but --skip-hash-check=false: was the file copied from a data directory?"
    )]
    NoChecksum,
    /// The disk has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is no database.
    #[error(transparent)]
    File(#[from] BoltError),
    /// A record cannot be read.
    #[error("a record in the bucket {bucket} is invalid")]
    Record {
        /// The bucket.
        bucket: &'static str,
    },
    /// The raised revision leaves no room for further ones.
    #[error(
        "--bump-revision is too large: the revision must stay at or below {MAX_BUMPED_REVISION}"
    )]
    Bump,
    /// The keys could not have come about so.
    #[error("the keys are inconsistent: {0}")]
    Keys(CheckpointError),
}

/// The large values in a snapshot file.
#[derive(Debug)]
struct LargeValues {
    file: File,
    /// The offset and the length of each one's pair, ascending by revision.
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

/// The state in a snapshot file, and the term of the member that saved it.
pub fn read_snapshot(file: File, options: RestoreOptions) -> Result<(Kv, u64), RestoreError> {
    if !options.skips_hash_check {
        verify_checksum(&file)?;
    }
    let mut records = Vec::new();
    read(&file, ZNODES_BUCKET, |_, record| records.push(record))?;
    let tree = Tree::restored(records, !options.keeps_revisions)
        .ok_or(RestoreError::Record { bucket: ZNODES_BUCKET })?;
    let mut term = Some(0);
    read(&file, "meta", |key, value| {
        if key == "term" {
            term =
                value[..].try_into().ok().map(u64::from_be_bytes).filter(|&term| term <= MAX_TERM);
        }
    })?;
    let term = term.ok_or(RestoreError::Record { bucket: "meta" })?;
    let begins_timeline = !options.keeps_revisions;
    // The history would be compacted in a moment.
    let options =
        RestoreOptions { marks_compacted: options.marks_compacted || begins_timeline, ..options };
    Ok((load(file, options, Imported { tree, begins_timeline, ..Imported::default() })?, term))
}

/// The state in the database of an etcd member, with its alarms. The last entry in it has the index
/// `applied_index`.
pub fn read_database(file: File, applied_index: u64) -> Result<Kv, RestoreError> {
    let mut members = Vec::new();
    read(&file, "alarm", |key, _| members.push(AlarmMember::decode(key)))?;
    let mut alarms = Vec::new();
    for member in members {
        let AlarmMember { member_id, alarm } =
            member.map_err(|_| RestoreError::Record { bucket: "alarm" })?;
        alarms.extend(alarm_of(member_id, alarm));
    }
    // No write is lost in a migration.
    let options = RestoreOptions { keep_leases: true, ..RestoreOptions::default() };
    load(file, options, Imported { alarms, applied_index, ..Imported::default() })
}

/// The alarm that a member's id and an `AlarmType` stand for.
pub fn alarm_of(member: u64, alarm_type: i32) -> Option<Alarm> {
    let kind = match AlarmType::try_from(alarm_type).ok()? {
        AlarmType::None => return None,
        AlarmType::Nospace => AlarmKind::NoSpace,
        AlarmType::Corrupt => AlarmKind::Corrupt,
    };
    Some(Alarm { kind, member })
}

fn load(file: File, options: RestoreOptions, rest: Imported) -> Result<Kv, RestoreError> {
    let mut compact_revision = -1;
    read(&file, "meta", |key, value| {
        if [&b"finishedCompactRev"[..], b"scheduledCompactRev"].contains(&&*key) {
            compact_revision =
                compact_revision.max(revision(&value).map_or(-1, |(revision, _)| revision.main));
        }
    })?;
    let mut records = Vec::new();
    let mut pairs = Vec::new();
    let mut is_valid = true;
    read_with_offsets(&file, "key", |key, pair, offset| {
        match record(&key, pair.clone(), records.len() < SMALL_STATE_RECORDS) {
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
    if options.marks_compacted {
        compact_revision = now;
    }
    let records = compacted(records, compact_revision);
    let mut store = import(now, compact_revision, records, leases_and_users(&file, rest)?)
        .map_err(RestoreError::Keys)?;
    if !options.keep_leases {
        store.fence_leases();
    }
    Ok(Kv::restored(store, Arc::new(LargeValues { file, pairs })))
}

/// Verifies the checksum that follows the database.
fn verify_checksum(file: &File) -> Result<(), RestoreError> {
    // Databases consist of pages, so their length alone tells whether something follows.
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

fn record(key: &[u8], value: Bytes, is_small_state: bool) -> Option<(Revision, Event)> {
    let (revision, is_deletion) = revision(key)?;
    let KeyValue { key, create_revision, version, value, lease, .. } =
        KeyValue::decode(value).ok()?;
    let kind = if is_deletion { EventKind::Delete } else { EventKind::Put };
    let mod_revision = revision.main;
    // `etcdutl snapshot restore --bump-revision` leaves an empty record, which HashKV covers from
    // then on. As in etcd, it is kept as a put of the empty key, which no request can reach.
    let (create_revision, version) =
        if key.is_empty() { (mod_revision, 1) } else { (create_revision, version) };
    // Copies: as slices they would keep their whole page in memory.
    let key = Bytes::copy_from_slice(&key);
    let value = if value.len() < LARGE_VALUE_BYTES
        && (is_small_state || !is_movable(value.len(), lease != 0))
    {
        value.to_vec().into()
    } else {
        Value::Stored(StoredValue { reference: ValueRef::of(revision, &value), file: None })
    };
    let kv = tenure_store::KeyValue { key, create_revision, mod_revision, version, value, lease };
    Some((revision, Event { kind, kv }))
}

/// What a compaction leaves. etcd may not have finished the last one when the snapshot was made.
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

/// The leases, roles and users.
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
        let password =
            Some(password).filter(|_| !options.is_some_and(|options| options.no_password));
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

/// Before 3.7, etcd takes any bytes for a name. Each one that is not UTF-8 becomes a character of
/// Unicode's last private use plane.
fn escaped(name: &[u8]) -> String {
    let escape = |&byte: &u8| char::from_u32(0x10_0000 + u32::from(byte)).expect("a character");
    name.utf8_chunks()
        .flat_map(|chunk| chunk.valid().chars().chain(chunk.invalid().iter().map(escape)))
        .collect()
}

/// As in etcd, an unknown type allows nothing.
pub fn permission(
    authpb::Permission { perm_type, key, range_end }: authpb::Permission,
) -> Permission {
    let is = |kind| [kind, Type::Readwrite].map(i32::from).contains(&perm_type);
    Permission { reads: is(Type::Read), writes: is(Type::Write), key, range_end }
}

/// The messages in a bucket.
fn all<M: Message + Default>(file: &File, bucket: &'static str) -> Result<Vec<M>, RestoreError> {
    let mut messages = Vec::new();
    read(file, bucket, |_, value| messages.push(M::decode(value)))?;
    messages.into_iter().collect::<Result<_, _>>().map_err(|_| RestoreError::Record { bucket })
}

#[cfg(test)]
mod tests;
