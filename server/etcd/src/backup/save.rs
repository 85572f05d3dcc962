//! Writes the snapshots that operators save: the state in the format of etcd's database, which
//! `etcdutl` can read and etcd can start from.
//!
//! The file is generated from an immutable view of the state while it is sent, so it takes little
//! memory, however slowly the client reads.

use std::io;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use prost::Message;
use tenure_api::pb::authpb::Permission;
use tenure_api::pb::etcdserverpb::SnapshotResponse;
use tenure_api::znodes::ZNODES_BUCKET;
use tenure_bolt::{Bucket, File};
use tenure_kv::UnreadableValue;
use tenure_replica::SavedKeys;
use tenure_service::admission::fair_queue::Permit;
use tenure_service::{Error, Service};
use tenure_store::{Revision, Snapshot};

use super::chunks::{self, CHUNK_BYTES, Chunks};
use super::key_bucket::{Failure, key_bucket, revision_key};
use crate::convert::{ReadValue, permission};
use crate::version::STORAGE_VERSION;

/// The name of the bucket that holds the quotas and write rates, keyed by consecutive numbers.
pub(crate) const QUOTAS_BUCKET: &str = "tenureQuotas";
/// The name of the bucket that holds the [idempotency keys](SavedKeys), keyed in the same way.
pub(crate) const KEYS_BUCKET: &str = "tenureIdempotencyKeys";

/// The response stream of the Snapshot call: the file in chunks.
pub(crate) type SnapshotStream = Chunks<SnapshotResponse>;

/// Starts a thread that sends `state` as a snapshot file, and returns the response stream.
pub(crate) fn stream(
    permit: Permit,
    service: &Service,
    state: Snapshot,
    keys: SavedKeys,
    raft_term: u64,
    read: ReadValue,
) -> Result<SnapshotStream, Error> {
    chunks::stream(permit, service, move |send| write(&state, keys, raft_term, read, send))
}

/// Passes the snapshot file to `send` in chunks, followed by its SHA-256 checksum.
pub(crate) fn write(
    state: &Snapshot,
    keys: SavedKeys,
    raft_term: u64,
    read: ReadValue,
    mut send: impl FnMut(SnapshotResponse) -> Result<(), Error>,
) -> Result<(), Error> {
    let failure = Failure::default();
    let mut buckets = buckets(state, raft_term);
    buckets.push(key_bucket(state.clone(), read, failure.clone()));
    if !keys.is_empty() {
        buckets.push(Bucket::new(KEYS_BUCKET, move || (0..).map(big_endian).zip(keys.records())));
    }
    let file = File::new(buckets);
    let mut remaining_bytes = file.len_bytes();
    let mut digest = Context::new(&SHA256);
    let mut send = |blob: Bytes, remaining_bytes| {
        let version = STORAGE_VERSION.to_owned();
        send(SnapshotResponse { header: None, remaining_bytes, blob, version })
    };
    file.write(|pages| {
        failure.get().cloned().map_or(Ok(()), Err)?;
        digest.update(&pages);
        for chunk in pages.chunks(CHUNK_BYTES) {
            remaining_bytes -= chunk.len() as u64;
            send(pages.slice_ref(chunk), remaining_bytes)?;
        }
        Ok::<_, Error>(())
    })?;
    send(Bytes::copy_from_slice(digest.finish().as_ref()), 0)
}

/// Writes a snapshot file, as the Snapshot call does, from the state of a member that is not
/// running.
///
/// # Errors
///
/// Fails if a value cannot be read from its file, or if writing to `out` fails.
pub fn write_snapshot(
    state: &Snapshot,
    keys: SavedKeys,
    raft_term: u64,
    out: &mut dyn io::Write,
) -> io::Result<()> {
    let send = |chunk: SnapshotResponse| {
        out.write_all(&chunk.blob).map_err(|error| Error::Internal(error.to_string()))
    };
    write(state, keys, raft_term, read_offline(), send).map_err(io::Error::other)
}

fn read_offline() -> ReadValue {
    Box::new(|stored| {
        stored.read().map_err(|error| Error::Internal(UnreadableValue(error).to_string()))
    })
}

/// Writes the bbolt database file of an etcd member, without znodes, quotas and a checksum. The
/// callback `own` receives the name and the key-value pairs of each bucket except `key`, and may
/// modify the pairs.
///
/// # Errors
///
/// Fails if a value cannot be read from its file, or if writing to `out` fails.
pub fn write_database(
    state: &Snapshot,
    mut own: impl FnMut(&str, &mut Vec<(Bytes, Bytes)>),
    out: &mut dyn io::Write,
) -> io::Result<()> {
    let failure = Failure::default();
    let mut buckets = buckets(state, 0);
    buckets.retain(|bucket| ![ZNODES_BUCKET, QUOTAS_BUCKET].contains(&bucket.name));
    for bucket in &mut buckets {
        let mut pairs = bucket.to_pairs();
        own(bucket.name, &mut pairs);
        *bucket = few(bucket.name, pairs);
    }
    buckets.push(key_bucket(state.clone(), read_offline(), failure.clone()));
    File::new(buckets).write(|pages| match failure.get() {
        Some(error) => Err(io::Error::other(error.to_string())),
        None => out.write_all(&pages),
    })
}

/// A record of the `lease` bucket: etcd's `leasepb.Lease`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Lease {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
    #[prost(int64, tag = "2")]
    pub(crate) ttl_s: i64,
    /// The remaining TTL in seconds, or 0 if the lease has its full TTL left.
    #[prost(int64, tag = "3")]
    pub(crate) remaining_s: i64,
    /// Whether the lease can no longer be renewed. etcd lacks this field, and ignores it.
    #[prost(bool, tag = "1000")]
    pub(crate) is_fenced: bool,
}

/// A record of the `authUsers` bucket: etcd's `authpb.User`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct User {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) password: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(crate) roles: Vec<Bytes>,
    #[prost(message, optional, tag = "4")]
    pub(crate) options: Option<tenure_api::pb::authpb::UserAddOptions>,
}

/// A record of the `authRoles` bucket: etcd's `authpb.Role`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Role {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    #[prost(message, repeated, tag = "2")]
    pub(crate) permissions: Vec<Permission>,
}

/// Creates a small bucket from pairs in any order.
fn few(name: &'static str, mut pairs: Vec<(Bytes, Bytes)>) -> Bucket {
    pairs.sort_unstable();
    Bucket::new(name, move || pairs.clone())
}

fn big_endian(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// Builds all buckets that etcd expects, except `key`. The membership buckets are empty, because a
/// restored cluster has new members.
fn buckets(state: &Snapshot, raft_term: u64) -> Vec<Bucket> {
    let mut meta: Vec<(Bytes, Bytes)> = vec![
        ("consistent_index".into(), big_endian(state.applied_index())),
        ("term".into(), big_endian(raft_term)),
        ("confState".into(), "{\"auto_leave\":false}".into()),
        ("storageVersion".into(), STORAGE_VERSION.into()),
    ];
    if state.compact_revision() > 0 {
        let compacted = revision_key(Revision { main: state.compact_revision(), sub: 0 });
        let compacted = Bytes::copy_from_slice(&compacted);
        meta.extend(
            ["scheduledCompactRev", "finishedCompactRev"]
                .map(|key| (key.into(), compacted.clone())),
        );
    }
    let lease = |lease: &tenure_store::Lease| {
        let remaining_s =
            lease.end_us.saturating_sub(state.time_us()).div_ceil(1_000_000).max(1) as i64;
        let remaining_s = if remaining_s < lease.ttl_s { remaining_s } else { 0 };
        let record =
            Lease { id: lease.id, ttl_s: lease.ttl_s, remaining_s, is_fenced: lease.is_fenced() };
        (big_endian(lease.id as u64), record.encode_to_vec().into())
    };
    let leases = state.leases().map(lease).collect();
    let users = state.users();
    let auth = vec![
        ("authEnabled".into(), Bytes::copy_from_slice(&[u8::from(users.is_enabled())])),
        ("authRevision".into(), big_endian(users.revision())),
    ];
    let user = |(name, user): (&String, &tenure_store::User)| {
        let name = Bytes::from(name.clone());
        let password = user.password.clone().unwrap_or_default();
        let options =
            Some(tenure_api::pb::authpb::UserAddOptions { no_password: user.password.is_none() });
        let roles = user.roles.iter().map(|role| role.clone().into()).collect();
        let value = User { name: name.clone(), password, roles, options };
        (name, value.encode_to_vec().into())
    };
    let role = |(name, permissions): (&String, &[tenure_store::Permission])| {
        let name = Bytes::from(name.clone());
        let permissions = permissions.iter().map(permission).collect();
        (name.clone(), Role { name, permissions }.encode_to_vec().into())
    };
    let roles = users.roles().map(role).collect();
    let users = users.users().map(user).collect();
    let tree = state.tree().clone();
    let znodes = move || (0..).map(big_endian).zip(tree.backup());
    // etcd ignores a bucket that it does not know.
    let znodes = state.tree().is_used().then(|| Bucket::new(ZNODES_BUCKET, znodes));
    let quotas = state.quotas().to_commands().into_iter().map(|command| command.to_bytes());
    let quotas: Vec<_> = (0..).map(big_endian).zip(quotas).collect();
    let quotas = (!quotas.is_empty()).then(|| few(QUOTAS_BUCKET, quotas));
    let buckets = [
        few("meta", meta),
        few("lease", leases),
        few("auth", auth),
        few("authUsers", users),
        few("authRoles", roles),
        few("cluster", vec![("clusterVersion".into(), STORAGE_VERSION.into())]),
        few("alarm", Vec::new()),
        few("members", Vec::new()),
        few("members_removed", Vec::new()),
    ];
    buckets.into_iter().chain(quotas).chain(znodes).collect()
}
