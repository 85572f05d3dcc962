//! The operations that run during the faults of the map.

use std::rc::Rc;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use tenure_backup::Settings;
use tenure_random::Random;
use tenure_server::BackupConfig;
use tenure_workload::{Client, Environment, TIMEOUT, put};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::bucket::SAVED_KEY;
use crate::cluster::Cluster;
use crate::operator;
use crate::plan::Plan;
use crate::server::{Server, Signal};

/// The bandwidth of the links while they carry a snapshot or a bulk load.
const KBIT_PER_S: u64 = 2000;
const VALUE_BYTES: usize = 100_000;
/// The number of values in a snapshot, which then takes 12 s.
const SNAPSHOT_VALUES: usize = 30;
const BULK_WRITERS: usize = 4;
const VALUES_PER_WRITER: usize = 6;
/// The number of transactions, each of [`KEYS_PER_TXN`] keys, that a large compaction removes.
const COMPACTED_TXNS: usize = 40;
const KEYS_PER_TXN: usize = 128;
const DOWNTIME: Duration = Duration::from_secs(1);
/// The time between the restarts of an upgrade.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(7);

/// Something that an operator or an application does to a cluster. It begins with the fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    /// A follower is restarted.
    Restart,
    /// All members are restarted in turn with the next release, the leader last.
    Upgrade,
    /// A follower returns, and needs a snapshot.
    Snapshot,
    /// A fourth member joins.
    Add,
    /// A follower is removed, and joins again with an empty directory.
    Replace,
    /// Several clients put large values at the leader, as fast as its links allow.
    Bulk,
    /// Thousands of keys are deleted, and the next compaction removes them.
    Compaction,
    /// The members have a continuous backup.
    Backup,
}

impl Operation {
    pub(super) const ALL: [Operation; 8] = [
        Self::Restart,
        Self::Upgrade,
        Self::Snapshot,
        Self::Add,
        Self::Replace,
        Self::Bulk,
        Self::Compaction,
        Self::Backup,
    ];

    pub(super) fn adjust(self, plan: &mut Plan) {
        if self == Self::Snapshot {
            (plan.snapshot_count, plan.catch_up_entries) = (30, 5);
        }
    }

    /// Sets the flags of a server that has not started yet.
    pub(super) fn configure(self, cluster: &Cluster, server: &Server) {
        if self == Self::Backup {
            let archive = cluster.bucket.clone().used_by(server.index).archive(&[SAVED_KEY]);
            let settings = Settings::default();
            server.backup.replace(Some(BackupConfig { archive, settings, max_log_bytes: 1 << 30 }));
        }
    }

    /// The limit on the bandwidth of all links, in kbit/s, from the operation's start.
    pub(super) fn kbit_per_s(self) -> Option<u64> {
        matches!(self, Self::Snapshot | Self::Bulk).then_some(KBIT_PER_S)
    }

    /// Does what must happen before the fault. `subject` is the follower that is operated on.
    pub(super) async fn prepare(self, cluster: &Cluster, subject: &Server) {
        let write = async |request: TxnRequest| {
            cluster
                .retry(async |it: Client| it.with_timeout(it.kv().txn(request.clone())).await.ok())
                .await;
        };
        if self == Self::Snapshot {
            subject.terminate().await;
            for number in 0..SNAPSHOT_VALUES {
                write(puts(number, 1, VALUE_BYTES)).await;
            }
        } else if self == Self::Compaction {
            for number in 0..COMPACTED_TXNS {
                write(puts(number, KEYS_PER_TXN, 1)).await;
            }
        }
    }

    /// Runs the operation. `ranked` has the leader first, and the subject last.
    pub(super) async fn run(self, cluster: Rc<Cluster>, ranked: Vec<Rc<Server>>) {
        tracing::info!("operator: begins {self:?}");
        let subject = ranked.last().expect("a cluster has members");
        match self {
            Self::Restart => subject.interrupt(Signal::Terminate, DOWNTIME),
            Self::Upgrade => {
                for server in ranked.iter().rev() {
                    server.is_upgraded.set(true);
                    server.interrupt(Signal::Terminate, DOWNTIME);
                    sleep(UPGRADE_INTERVAL).await;
                }
            }
            Self::Snapshot => subject.start(),
            Self::Add => operator::add(&cluster, &cluster.spare).await,
            Self::Replace => {
                operator::remove(&cluster, subject).await;
                operator::add(&cluster, subject).await;
            }
            Self::Bulk => load_in_bulk(&cluster, &ranked[0]).await,
            Self::Compaction => {
                let all = DeleteRangeRequest {
                    key: "data/".into(),
                    range_end: "data0".into(),
                    ..DeleteRangeRequest::default()
                };
                let delete = async |it: Client| {
                    it.with_timeout(it.kv().delete_range(all.clone())).await.ok()
                };
                cluster.retry(delete).await;
            }
            Self::Backup => {}
        }
    }
}

/// Returns a transaction of puts, with values that a snapshot cannot compress.
fn puts(number: usize, keys: usize, bytes: usize) -> TxnRequest {
    let mut random = Random::stream(number as u64, "values");
    let op = |key| {
        let key = format!("data/{number}/{key}");
        let request = PutRequest {
            value: (0..bytes).map(|_| random.next_u64() as u8).collect(),
            ..put(&key, "")
        };
        RequestOp { request: Some(Request::RequestPut(request)) }
    };
    TxnRequest { success: (0..keys).map(op).collect(), ..TxnRequest::default() }
}

async fn load_in_bulk(cluster: &Cluster, leader: &Server) {
    let Some(client) = cluster.dialer.root(leader.index, TIMEOUT).await else { return };
    let mut writers = JoinSet::new();
    for _ in 0..BULK_WRITERS {
        let client = client.waiting_for(4 * TIMEOUT);
        writers.spawn_local(async move {
            for _ in 0..VALUES_PER_WRITER {
                // Only the results of the other clients are judged.
                let _ = client.put_padding(VALUE_BYTES).await;
            }
        });
    }
    writers.join_all().await;
}
