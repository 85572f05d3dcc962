//! Log messages that tell the operator whether the state that a member inherited from etcd has been
//! confirmed, rejected or replaced.

use std::time::{Duration, Instant};

use tenure_kv::Replica;
use tenure_raft::takeover::follows_predecessor;
use tenure_replica::takeover::{self, Rejection, Settlement, StateReport};

use crate::format::members::hex;

/// The delay before the first warning, and between further warnings, that this member is still
/// waiting for its state from etcd to be confirmed or replaced.
const WARN_INTERVAL: Duration = Duration::from_secs(5);

/// Logs whether the state that this member inherited from etcd has been confirmed, rejected or
/// replaced, and warns periodically while the member waits for the outcome.
pub(super) struct SettlementLog {
    settlement: Settlement,
    /// The time at which the member began to wait for its state from etcd to be confirmed or
    /// replaced, or last warned about that wait. `None` while the member is not waiting.
    waits_since: Option<Instant>,
}

impl SettlementLog {
    pub(super) fn new(replica: &Replica) -> SettlementLog {
        SettlementLog { settlement: takeover::settlement(replica), waits_since: None }
    }

    pub(super) fn update(&mut self, replica: &Replica) {
        let settlement = takeover::settlement(replica);
        if std::mem::replace(&mut self.settlement, settlement) != settlement {
            log_change(settlement);
        }
        let node = replica.node();
        let has_own_leader = !follows_predecessor(node) && node.leader_id().is_some();
        if !has_own_leader && !matches!(settlement, Settlement::Rejected(_)) {
            self.waits_since = None;
        } else if self.waits_since.get_or_insert_with(Instant::now).elapsed() >= WARN_INTERVAL {
            self.waits_since = None;
            log_wait(replica);
        }
    }
}

fn log_change(settlement: Settlement) {
    match settlement {
        Settlement::Pending => {}
        Settlement::Settled => {
            tracing::info!("this member's state matches the state chosen by the cluster");
        }
        Settlement::Rejected(Rejection::UnknownEntry(index)) => {
            tracing::warn!(
                index = index.0,
                "only etcd can execute an entry of its log; requesting a snapshot"
            );
        }
        Settlement::Rejected(Rejection::DiffersFromPredecessor) => tracing::warn!(
            "this member's keys, or the order of a role's permissions, \
             differ from those of etcd's leader; requesting a snapshot"
        ),
        Settlement::Rejected(Rejection::DataDiffers) => tracing::error!(
            "this member's keys differ from those of a quorum; requesting a snapshot. etcd's files \
             are kept until `tenure migrate cleanup`"
        ),
        Settlement::Rejected(Rejection::RestDiffers) => tracing::warn!(
            "this member's leases, users, roles or alarms differ from those that the cluster has \
             chosen; requesting a snapshot"
        ),
        Settlement::Replaced => {
            tracing::info!("replaced this member's state by the leader's snapshot; restarting");
        }
        Settlement::Disputed => tracing::error!(
            "this member's keys differ from the leader's, and no quorum confirms either; raising \
             the CORRUPT alarm. Find out which keys are right, stop all members, restart the right \
             one with --force-new-cluster, and run `alarm disarm`"
        ),
    }
}

fn log_wait(replica: &Replica) {
    match takeover::settlement(replica) {
        Settlement::Pending => {
            let describe = |(&id, StateReport { origin, digest }): (&_, &StateReport)| {
                format!(
                    "{}: keys {:016x} from the database of {}",
                    hex(id),
                    digest.data_hash,
                    hex(*origin)
                )
            };
            let reports: Vec<String> =
                takeover::state_reports(replica).iter().map(describe).collect();
            tracing::warn!(
                reports = (!reports.is_empty()).then(|| reports.join(", ")),
                "waiting for a quorum of members with the same keys. Start the remaining members; \
                 if they are lost, restart the one with the right keys with --force-new-cluster"
            );
        }
        Settlement::Rejected(_) => tracing::warn!(
            "waiting for a snapshot from a member with the right state. Start the stopped members \
             (etcd ones as etcd); if they are lost, --force-new-cluster continues with this \
             member's state, without the entries that only etcd can execute"
        ),
        Settlement::Replaced | Settlement::Disputed | Settlement::Settled => {}
    }
}
