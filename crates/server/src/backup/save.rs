//! Snapshots that operators save: the state as a file of etcd's database, which `etcdutl` reads and etcd starts from.
//!
//! The file is written while it is sent, from a state that nothing changes, so it takes little memory, however slowly the client
//! reads.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message;
use ring::digest::{Context, SHA256};
use tenure_api::ApiError;
use tenure_api::pb::authpb::Permission;
use tenure_api::pb::etcdserverpb::SnapshotResponse;
use tenure_bolt::{Bucket, File, Pairs};
use tenure_store::{Event, EventKind, Revision, Snapshot};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

use crate::admission::blocking_pool::run_alone;
use crate::admission::fair_queue::FairQueue;
use crate::auth::permission;
use crate::convert::key_value;
use crate::version::STORAGE_VERSION;

/// How many snapshots may be sent at a time; each keeps an old state in memory. No client has more of them than it leaves to others.
const MAX_SNAPSHOTS: usize = 8;
/// The length of a piece of the file, as in etcd.
const PIECE_BYTES: usize = 32 << 10;
/// A snapshot is given up if its client takes none of it for this long.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Any snapshot may take this long…
const ANY_TIME: Duration = Duration::from_mins(5);
/// …and after that its client must have read this much for each further second.
const MIN_BYTES_PER_S: usize = 1 << 20;

/// The pieces of a file.
pub(crate) type SnapshotStream = ReceiverStream<Result<SnapshotResponse, Status>>;

/// The snapshots that are being sent.
#[derive(Clone)]
pub(crate) struct Snapshots {
    places: FairQueue,
}

impl Default for Snapshots {
    fn default() -> Self {
        Snapshots { places: FairQueue::shared_out(MAX_SNAPSHOTS, 0) }
    }
}

impl Snapshots {
    /// Begins to send a state.
    pub(crate) fn stream(&self, state: Snapshot, raft_term: u64) -> Result<SnapshotStream, ApiError> {
        let permit = self.places.take_if_free().ok_or(ApiError::TooManyRequests)?;
        let (pieces, stream) = mpsc::channel(5);
        let final_status = pieces.clone().try_reserve_owned().map_err(|_| ApiError::Stopped)?;
        let runtime = Handle::current();
        let started = run_alone("snapshot", move || {
            let (pace, mut read_bytes) = (Pace::begin(), 0);
            let send = |piece: SnapshotResponse| {
                let piece_bytes = piece.blob.len();
                // A time limit can only be made within the runtime.
                let sent = runtime.block_on(async { timeout(MAX_PAUSE, pieces.send(Ok(piece))).await });
                if sent.is_err() || pace.is_missed(read_bytes) {
                    tracing::warn!("a snapshot is given up that its client does not read in time");
                    return Err(());
                }
                read_bytes += piece_bytes;
                sent.map_or(Err(()), |sent| sent.map_err(|_| ()))
            };
            if write(&state, raft_term, send).is_err() {
                // If the client is still there, it must not take what it has for everything.
                final_status.send(Err(Status::deadline_exceeded("the snapshot was not read in time")));
            }
            drop(permit);
        });
        started.map_err(|_| ApiError::TooManyRequests)?;
        Ok(ReceiverStream::new(stream))
    }
}

/// How slowly a client may read. As long as a snapshot is being sent, it keeps an old state, and so everything that was overwritten
/// or deleted since then. A client that takes a little from time to time could keep that forever.
struct Pace(Instant);

impl Pace {
    fn begin() -> Pace {
        Pace(Instant::now())
    }

    /// Whether a client that has read this much so far is too slow.
    fn is_missed(&self, read_bytes: usize) -> bool {
        self.0.elapsed() > ANY_TIME + Duration::from_secs((read_bytes / MIN_BYTES_PER_S) as u64)
    }
}

/// Sends the file in pieces, and then its checksum.
pub(crate) fn write(
    state: &Snapshot,
    raft_term: u64,
    mut send: impl FnMut(SnapshotResponse) -> Result<(), ()>,
) -> Result<(), ()> {
    let file = File::new(buckets(state, raft_term));
    let mut remaining_bytes = file.len_bytes();
    let (mut digest, mut piece) = (Context::new(&SHA256), BytesMut::new());
    let mut send = |blob: Bytes, remaining_bytes| {
        let version = STORAGE_VERSION.to_owned();
        send(SnapshotResponse { header: None, remaining_bytes, blob, version })
    };
    file.write(|pages| {
        digest.update(pages);
        piece.extend_from_slice(pages);
        while piece.len() >= PIECE_BYTES {
            remaining_bytes -= PIECE_BYTES as u64;
            send(piece.split_to(PIECE_BYTES).freeze(), remaining_bytes)?;
        }
        Ok(())
    })?;
    if !piece.is_empty() {
        send(piece.freeze(), 0)?;
    }
    send(Bytes::copy_from_slice(digest.finish().as_ref()), 0)
}

/// `leasepb.Lease`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Lease {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
    #[prost(int64, tag = "2")]
    pub(crate) ttl_s: i64,
    /// 0 if the lease has all of its time left.
    #[prost(int64, tag = "3")]
    pub(crate) remaining_s: i64,
}

/// `authpb.User`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct User {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) password: Bytes,
    #[prost(string, repeated, tag = "3")]
    pub(crate) roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    pub(crate) options: Option<tenure_api::pb::authpb::UserAddOptions>,
}

/// `authpb.Role`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Role {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    #[prost(message, repeated, tag = "2")]
    pub(crate) permissions: Vec<Permission>,
}

/// A revision as etcd's keys have it: the main revision, `_`, the position of the change within it.
fn revision_key(revision: Revision) -> Vec<u8> {
    [&revision.main.to_be_bytes()[..], b"_", &u64::from(revision.sub).to_be_bytes()].concat()
}

/// The key and the value of a change. A deleted key is marked with a `t`, for tombstone.
fn change((revision, event): (Revision, Event)) -> (Bytes, Bytes) {
    let mut key = revision_key(revision);
    let pair = match event.kind {
        EventKind::Put => key_value(event.kv),
        EventKind::Delete => {
            key.push(b't');
            tenure_api::pb::mvccpb::KeyValue { key: event.kv.key, ..Default::default() }
        }
    };
    (key.into(), pair.encode_to_vec().into())
}

/// A few pairs, in the order of their keys.
fn few(mut pairs: Vec<(Bytes, Bytes)>) -> Box<dyn Fn() -> Pairs + Send> {
    pairs.sort_unstable();
    Box::new(move || Box::new(pairs.clone().into_iter()))
}

fn big_endian(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// All buckets that etcd expects. Those of the members are empty: a restored cluster has new ones.
fn buckets(state: &Snapshot, raft_term: u64) -> Vec<Bucket> {
    let mut meta: Vec<(Bytes, Bytes)> = vec![
        ("consistent_index".into(), big_endian(state.applied_index())),
        ("term".into(), big_endian(raft_term)),
        ("confState".into(), "{\"auto_leave\":false}".into()),
        ("storageVersion".into(), STORAGE_VERSION.into()),
    ];
    if state.compact_revision() > 0 {
        let compacted = Bytes::from(revision_key(Revision { main: state.compact_revision(), sub: 0 }));
        meta.extend(["scheduledCompactRev", "finishedCompactRev"].map(|key| (key.into(), compacted.clone())));
    }
    let lease = |lease: &tenure_store::Lease| {
        let remaining_s = lease.end_us.saturating_sub(state.time_us()).div_ceil(1_000_000).max(1) as i64;
        let remaining_s = if remaining_s < lease.ttl_s { remaining_s } else { 0 };
        let value = Lease { id: lease.id, ttl_s: lease.ttl_s, remaining_s }.encode_to_vec();
        (big_endian(lease.id as u64), value.into())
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
        let options = Some(tenure_api::pb::authpb::UserAddOptions { no_password: user.password.is_none() });
        let value = User { name: name.clone(), password, roles: user.roles.clone(), options };
        (name, value.encode_to_vec().into())
    };
    let role = |(name, permissions): (&String, &[tenure_store::Permission])| {
        let name = Bytes::from(name.clone());
        let permissions = permissions.iter().map(permission).collect();
        (name.clone(), Role { name, permissions }.encode_to_vec().into())
    };
    let (users, roles) = (users.users().map(user).collect(), users.roles().map(role).collect());
    let state = state.clone();
    vec![
        Bucket { name: "key", pairs: Box::new(move || Box::new(state.records().map(change))) },
        Bucket { name: "meta", pairs: few(meta) },
        Bucket { name: "lease", pairs: few(leases) },
        Bucket { name: "auth", pairs: few(auth) },
        Bucket { name: "authUsers", pairs: few(users) },
        Bucket { name: "authRoles", pairs: few(roles) },
        Bucket { name: "cluster", pairs: few(vec![("clusterVersion".into(), STORAGE_VERSION.into())]) },
        Bucket { name: "alarm", pairs: few(Vec::new()) },
        Bucket { name: "members", pairs: few(Vec::new()) },
        Bucket { name: "members_removed", pairs: few(Vec::new()) },
    ]
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tenure_store::{Command, PutRequest, Store};

    use super::*;
    use crate::admission::memory_budget::MemoryBudget;
    use crate::admission::memory_budget::tests::client;

    #[tokio::test]
    async fn who_reads_no_snapshot_leaves_some_to_others() {
        let mut store = Store::new();
        let put = PutRequest { key: "k".into(), value: vec![7; 1_000_000].into(), ..PutRequest::default() };
        assert!(store.apply(1, &Command::put(put)).result.is_ok());
        let (snapshots, all) = (Snapshots::default(), Arc::new(MemoryBudget::default()));
        let begin = |host: u8| client(&all, host).serve(|| snapshots.stream(store.snapshot(), 1));
        let held: Vec<_> = std::iter::from_fn(|| begin(1).ok()).collect();
        assert!(held.len() > 1);
        assert!(begin(2).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_snapshot_may_take_longer() {
        let pace = Pace::begin();
        tokio::time::advance(ANY_TIME).await;
        assert!(!pace.is_missed(0));
        tokio::time::advance(Duration::from_secs(10)).await;
        assert!(pace.is_missed(9 * MIN_BYTES_PER_S) && !pace.is_missed(10 * MIN_BYTES_PER_S));
    }
}
