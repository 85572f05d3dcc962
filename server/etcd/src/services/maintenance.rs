//! The Maintenance service: status, hashes, leadership transfer, alarms, snapshots and downgrades.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::znodes::HAS_ZNODES;
use tenure_raft::{Index, NodeId, TransferError};
use tenure_runtime::TransferFailure;
use tenure_service::activity::Class;
use tenure_store::Access;
use tonic::{Request, Response, Status};

use crate::backup::save::{self, SnapshotStream};
use crate::convert::{rejected, to_status};
use crate::handle::Handle;
use crate::services::alarms;
use crate::services::downgrade::downgrade;
use crate::version::{API_VERSION, storage_version};

/// etcd's text in the `errors` of a Status response, if the member has no leader.
const NO_LEADER: &str = "etcdserver: no leader";

/// The handlers of the Maintenance service.
#[derive(Clone)]
pub(crate) struct MaintenanceService {
    pub(crate) handle: Handle,
    /// The timeout for `MoveLeader`. By then the leader has aborted an unfinished transfer.
    pub(crate) transfer_timeout: Duration,
    /// The storage quota that Status reports, in bytes; -1 if there is no limit.
    pub(crate) quota_bytes: i64,
}

/// The methods of the gRPC service `Maintenance`.
impl MaintenanceService {
    pub(crate) async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        self.handle.admit(&request)?;
        let status = self.handle.status().await?;
        // A transfer is no outage, and ends within an election timeout.
        let mut changes = self.handle.service.leadership().clone();
        let leadership =
            *changes.wait_for(|it| !it.awaits_successor).await.map_err(|_| ApiError::Stopped)?;
        let raft_term = leadership.term.0;
        // etcd never reports a size of zero, and etcdctl divides by the size.
        let size_bytes = status.replica.state_bytes.max(1) as i64;
        let mut errors =
            if leadership.is_available() { Vec::new() } else { vec![NO_LEADER.to_owned()] };
        errors.extend(
            alarms::active(&status, self.handle.service.no_space()).iter().map(alarms::text),
        );
        // Only root may see the names of arbitrary keys.
        if status.has_lost_values
            && self.handle.service.knows_users()
            && self.handle.service.permit_here(Access::Root).await.is_ok()
        {
            errors.extend(
                self.handle
                    .service
                    .lost_values()
                    .iter()
                    .map(|it| format!("lost the value of {it}")),
            );
        }
        let mut response = Response::new(pb::StatusResponse {
            header: Some(self.handle.responder(raft_term).header(status.revision)),
            version: API_VERSION.to_owned(),
            db_size: size_bytes,
            db_size_in_use: size_bytes,
            leader: leadership.leader_id.map_or(0, NodeId::as_u64),
            raft_index: status.replica.raft.commit_index.0,
            raft_term,
            raft_applied_index: status.replica.raft.last_applied.0,
            errors,
            // Taken from the same configuration as the member list.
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
        });
        if let Some(value) = request.metadata().get(HAS_ZNODES)
            && self.handle.state().await?.0.tree().own_node_count() > 0
        {
            response.metadata_mut().insert(HAS_ZNODES, value.clone());
        }
        Ok(response)
    }

    pub(crate) async fn hash_kv(
        &self,
        request: Request<pb::HashKvRequest>,
    ) -> Result<Response<pb::HashKvResponse>, Status> {
        self.handle.admit(&request)?;
        let revision = request.get_ref().revision;
        // Take the permit first, so that a queued request keeps no old state in memory.
        let pool = self.handle.service.pool();
        let permit = pool.hash_permit(self.handle.service.client_id()).await;
        let (state, responder) = self.handle.state_for_root().await?;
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

    /// Returns a hash of the state, which is equal on all members at the same applied index. etcd
    /// hashes its database file instead, and offers the call only for tests.
    pub(crate) async fn hash(
        &self,
        request: Request<pb::HashRequest>,
    ) -> Result<Response<pb::HashResponse>, Status> {
        self.handle.admit(&request)?;
        let (state, responder) = self.handle.state_for_root().await?;
        let header = Some(responder.header(state.revision()));
        Ok(Response::new(pb::HashResponse { header, hash: state.state_hash().0 as u32 }))
    }

    /// Succeeds without effect: Tenure has no database file to defragment.
    #[expect(clippy::unused_async, reason = "all handlers have the same signature")]
    pub(crate) async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        self.handle.admit(&request)?;
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    pub(crate) async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        self.handle.admit(&request)?;
        self.handle
            .service
            .note(|record| record.detail = format!("member {:x}", request.get_ref().target_id));
        let mut leadership = self.handle.service.leadership().clone();
        if !leadership.borrow().is_leader {
            return Err(ApiError::NotLeader.into());
        }
        self.handle.permit(&self.handle.read().await?.state, Access::Root)?;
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
                other => Status::failed_precondition(other.to_string()),
            },
        )?;
        let moved = leadership.wait_for(|leadership| leadership.leader_id == Some(target));
        match tokio::time::timeout(self.transfer_timeout, moved).await {
            Ok(Ok(_)) => Ok(Response::new(pb::MoveLeaderResponse { header: None })),
            Ok(Err(_)) => Err(ApiError::Stopped.into()),
            Err(_) => Err(ApiError::TimeoutLeaderTransfer.into()),
        }
    }

    pub(crate) async fn alarm(
        &self,
        request: Request<pb::AlarmRequest>,
    ) -> Result<Response<pb::AlarmResponse>, Status> {
        let action = request.get_ref().action();
        if action != pb::alarm_request::AlarmAction::Get {
            self.handle.service.note(|record| {
                record.class = Class::Admin("changed an alarm");
                record.detail =
                    format!("{} {}", action.as_str_name(), request.get_ref().alarm().as_str_name());
            });
        }
        self.handle.admit(&request)?;
        Ok(Response::new(alarms::alarm(&self.handle, request.get_ref()).await?))
    }

    pub(crate) async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<SnapshotStream>, Status> {
        self.handle.admit(&request)?;
        // Take the permit first, so that a queued request keeps no old state in memory.
        let permit =
            self.handle.service.pool().backup_permit(self.handle.service.client_id()).await;
        let (state, responder) = self.handle.state_for_root().await?;
        self.handle.service.permit_znodes(&state).map_err(to_status)?;
        let state = self.handle.service.without_lost_history(state).await.map_err(to_status)?;
        let state = state.map_err(|lost| {
            Status::failed_precondition(format!(
                "tenure: lost the value of {} ({} in all): \
                 put or delete these keys to take a snapshot without their values",
                lost[0],
                lost.len()
            ))
        })?;
        // A key must not be saved without its write, so those of later entries are left out.
        let last = Index(state.applied_index());
        let keys = self.handle.service.member().inspect(move |replica| replica.saved_keys(last));
        let keys = keys.await.map_err(|failure| to_status(failure.into()))?;
        let keys = keys.expect("workers get a fork of the store");
        let values = self.handle.service.values().clone();
        let read = Box::new(move |value: &_| values.read(value));
        Ok(Response::new(
            save::stream(permit, &self.handle.service, state, keys, responder.raft_term, read)
                .map_err(to_status)?,
        ))
    }

    pub(crate) async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        self.handle
            .service
            .note(|record| record.detail = request.get_ref().action().as_str_name().into());
        self.handle.admit(&request)?;
        Ok(Response::new(downgrade(&self.handle, request.get_ref()).await?))
    }
}
