//! The Maintenance service: status, hashes, moving the leader.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::etcdserverpb::maintenance_server::Maintenance;
use tenure_raft::{NodeId, TransferError};
use tenure_runtime::TransferFailure;
use tenure_store::Access;
use tonic::{Request, Response, Status};

use crate::backup::save::{self, SnapshotStream};
use crate::convert::{rejected, to_status};
use crate::handle::Handle;
use crate::services::alarms;
use crate::services::downgrade::downgrade;
use crate::version::{API_VERSION, storage_version};

/// etcd's text for a member without a leader.
const NO_LEADER: &str = "etcdserver: no leader";

/// The Maintenance service.
#[derive(Clone)]
pub(crate) struct MaintenanceService {
    pub(crate) handle: Handle,
    /// After this time a transfer has failed: the leader has cancelled it.
    pub(crate) transfer_timeout: Duration,
    /// How much the state may take, for clients; 0 without a limit.
    pub(crate) quota_bytes: i64,
}

#[tonic::async_trait]
impl Maintenance for MaintenanceService {
    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        self.handle.admit_at_learner(&request)?;
        let status = self.handle.status().await?;
        let raft_term = status.replica.raft.hard_state.current_term.0;
        // A size of zero never occurs with etcd: its etcdctl divides by it.
        let size_bytes = status.replica.state_bytes.max(1) as i64;
        let mut errors = if status.replica.raft.leader_id.is_none() {
            vec![NO_LEADER.to_owned()]
        } else {
            Vec::new()
        };
        errors.extend(
            alarms::active(&status, self.handle.service.no_space()).iter().map(alarms::text),
        );
        // Other users must not see the names of all keys.
        if status.has_lost_values
            && self.handle.service.knows_users()
            && self.handle.of(&request).service.permit_here(Access::Root).await.is_ok()
        {
            errors.extend(
                self.handle
                    .service
                    .lost_values()
                    .iter()
                    .map(|it| format!("lost the value of {it}")),
            );
        }
        Ok(Response::new(pb::StatusResponse {
            header: Some(self.handle.responder(raft_term).header(status.revision)),
            version: API_VERSION.to_owned(),
            db_size: size_bytes,
            db_size_in_use: size_bytes,
            leader: status.replica.raft.leader_id.map_or(0, NodeId::as_u64),
            raft_index: status.replica.raft.commit_index.0,
            raft_term,
            raft_applied_index: status.replica.raft.last_applied.0,
            errors,
            // As in the member list. (Whether requests are served depends on the configuration in
            // force.)
            is_learner: !status
                .replica
                .configuration
                .is_voter(self.handle.service.identity().member_id),
            storage_version: storage_version(status.downgrade),
            db_size_quota: self.quota_bytes,
            downgrade_info: Some(pb::DowngradeInfo {
                enabled: status.downgrade.is_some(),
                target_version: status
                    .downgrade
                    .map_or_else(String::new, |it| storage_version(Some(it))),
            }),
        }))
    }

    async fn hash_kv(
        &self,
        request: Request<pb::HashKvRequest>,
    ) -> Result<Response<pb::HashKvResponse>, Status> {
        self.handle.admit(&request)?;
        let revision = request.get_ref().revision;
        // A queued request holds no state.
        let pool = self.handle.service.pool();
        let permit = pool.hash_permit().await.map_err(to_status)?;
        let (state, responder) = self.handle.of(&request).state_for_root().await?;
        let store_revision = state.revision();
        if let Some(hash) = self.handle.service.compaction_hash(revision).await {
            return Ok(Response::new(responder.hash_kv(store_revision, hash)));
        }
        let hash = pool.run(move || {
            let _permit = permit;
            let state = state;
            state.hash_kv(revision)
        });
        let hash = hash.await.map_err(|_| ApiError::Stopped)?.map_err(rejected)?;
        Ok(Response::new(responder.hash_kv(store_revision, hash)))
    }

    /// etcd hashes its file, for tests only; here the state is hashed, which is equal on all
    /// members at equal applied indexes.
    async fn hash(
        &self,
        request: Request<pb::HashRequest>,
    ) -> Result<Response<pb::HashResponse>, Status> {
        self.handle.admit(&request)?;
        let (state, responder) = self.handle.of(&request).state_for_root().await?;
        let header = Some(responder.header(state.revision()));
        Ok(Response::new(pb::HashResponse { header, hash: state.state_hash().0 as u32 }))
    }

    /// There is nothing to defragment.
    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        self.handle.admit(&request)?;
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        self.handle.admit(&request)?;
        let mut leadership = self.handle.service.leadership().clone();
        if !leadership.borrow().is_leader {
            return Err(ApiError::NotLeader.into());
        }
        self.handle.of(&request).permit(&self.handle.read().await?.state, Access::Root)?;
        let target =
            NodeId::new(request.get_ref().target_id).ok_or(ApiError::BadLeaderTransferee)?;
        self.handle.service.member().transfer_leadership(Some(target)).await.map_err(
            |failure| match failure {
                TransferFailure::Refused(TransferError::NotLeader { .. }) => {
                    ApiError::NotLeader.into()
                }
                TransferFailure::Refused(TransferError::NotAVoter { .. }) => {
                    ApiError::BadLeaderTransferee.into()
                }
                TransferFailure::Failed(failure) => to_status(failure.into()),
            },
        )?;
        let moved = leadership.wait_for(|leadership| leadership.leader_id == Some(target));
        match tokio::time::timeout(self.transfer_timeout, moved).await {
            Ok(Ok(_)) => Ok(Response::new(pb::MoveLeaderResponse { header: None })),
            Ok(Err(_)) => Err(ApiError::Stopped.into()),
            Err(_) => Err(ApiError::TimeoutLeaderTransfer.into()),
        }
    }

    async fn alarm(
        &self,
        request: Request<pb::AlarmRequest>,
    ) -> Result<Response<pb::AlarmResponse>, Status> {
        self.handle.admit(&request)?;
        Ok(Response::new(alarms::alarm(&self.handle.of(&request), request.get_ref()).await?))
    }

    type SnapshotStream = SnapshotStream;

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<SnapshotStream>, Status> {
        self.handle.admit_at_learner(&request)?;
        let (state, responder) = self.handle.of(&request).state_for_root().await?;
        let state = self.handle.service.without_lost_history(state).await.map_err(to_status)?;
        let state = state.map_err(|lost| {
            Status::failed_precondition(format!(
                "tenure: lost the value of {} ({} in all): put or delete these keys to take a snapshot without their values",
                lost[0],
                lost.len()
            ))
        })?;
        let values = self.handle.service.values().clone();
        let read = Box::new(move |value: &_| values.read(value));
        Ok(Response::new(
            save::stream(self.handle.service.pool(), state, responder.raft_term, read)
                .map_err(to_status)?,
        ))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        self.handle.admit(&request)?;
        Ok(Response::new(downgrade(&self.handle.of(&request), request.get_ref()).await?))
    }
}
