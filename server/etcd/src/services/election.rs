//! The Election service.

use bytes::Bytes;
use tenure_api::ApiError;
use tenure_api::pb::v3electionpb as pb;
use tenure_kv::{ReadPoint, lock};
use tenure_service::HeldLock;
use tenure_store::watch::{WatchBody, WatchRequest};
use tenure_store::{KeyValue, PutRequest, RequestOp, Snapshot};
use tokio::sync::mpsc;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::convert::key_value;
use crate::convert::{lock_status, to_status};
use crate::handle::Handle;

/// Maximum number of responses that are queued for one Observe stream.
const MAX_RESPONSES: usize = 16;

/// The handlers of the Election service.
#[derive(Clone)]
pub(crate) struct ElectionService {
    pub(crate) handle: Handle,
}

/// The methods of the gRPC service `Election`.
impl ElectionService {
    pub(crate) async fn campaign(
        &self,
        request: Request<pb::CampaignRequest>,
    ) -> Result<Response<pb::CampaignResponse>, Status> {
        self.handle.admit(&request)?;
        let pb::CampaignRequest { name, lease, value } = request.into_inner();
        let HeldLock { claim, revision } =
            self.handle.service.lock(name.clone(), lease, value).await.map_err(lock_status)?;
        let header = Some(self.handle.responder_now().header(revision));
        let leader =
            pb::LeaderKey { name, key: claim.key, rev: claim.fencing_token, lease: claim.lease };
        Ok(Response::new(pb::CampaignResponse { header, leader: Some(leader) }))
    }

    pub(crate) async fn proclaim(
        &self,
        request: Request<pb::ProclaimRequest>,
    ) -> Result<Response<pb::ProclaimResponse>, Status> {
        self.handle.admit(&request)?;
        let pb::ProclaimRequest { leader, value } = request.into_inner();
        let pb::LeaderKey { key, rev, .. } = leader.ok_or_else(no_leader_field)?;
        let put =
            PutRequest { key: key.clone(), value, ignore_lease: true, ..PutRequest::default() };
        let proclaimed = self
            .handle
            .service
            .execute_for_lock(lock::if_held(key, rev, RequestOp::Put(put)))
            .await
            .map_err(lock_status)?;
        if !proclaimed.response.succeeded {
            return Err(Status::unknown("election: not leader"));
        }
        Ok(Response::new(pb::ProclaimResponse {
            header: Some(self.handle.header(proclaimed.revision)),
        }))
    }

    pub(crate) async fn leader(
        &self,
        request: Request<pb::LeaderRequest>,
    ) -> Result<Response<pb::LeaderResponse>, Status> {
        self.handle.admit(&request)?;
        self.handle.service.note(|record| record.key = request.get_ref().name.clone());
        let ReadPoint { state, raft_term, .. } = self.handle.read().await?;
        let leader = holder(&self.handle, &state, &request.get_ref().name).await?;
        let leader = leader.ok_or_else(|| Status::unknown("election: no leader"))?;
        let header = Some(self.handle.responder(raft_term).header(state.revision()));
        let leader = self.handle.service.load_values(leader).await.map_err(to_status)?;
        Ok(Response::new(pb::LeaderResponse { header, kv: Some(key_value(leader)) }))
    }

    pub(crate) async fn observe(
        &self,
        request: Request<pb::LeaderRequest>,
    ) -> Result<Response<ReceiverStream<Result<pb::LeaderResponse, Status>>>, Status> {
        self.handle.admit(&request)?;
        let name = request.into_inner().name;
        self.handle.service.note(|record| record.key = name.clone());
        let (responses, stream) = mpsc::channel(MAX_RESPONSES);
        let first = self.handle.read().await?.state;
        let observer = Observer { handle: self.handle.unrecorded(), name, responses };
        self.handle.service.context().spawn(observer.run(first));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    /// Deletes the leader key if it still has the given creation revision. As in etcd, the call
    /// succeeds without effect if the key is already gone.
    pub(crate) async fn resign(
        &self,
        request: Request<pb::ResignRequest>,
    ) -> Result<Response<pb::ResignResponse>, Status> {
        self.handle.admit(&request)?;
        let pb::LeaderKey { key, rev, .. } =
            request.into_inner().leader.ok_or_else(no_leader_field)?;
        let resigned = self
            .handle
            .service
            .execute_for_lock(lock::release(key, rev))
            .await
            .map_err(lock_status)?;
        Ok(Response::new(pb::ResignResponse {
            header: Some(self.handle.header(resigned.revision)),
        }))
    }
}

/// Returns the key-value pair of the current leader of the election `name`, if there is a leader.
async fn holder(
    handle: &Handle,
    state: &Snapshot,
    name: &[u8],
) -> Result<Option<KeyValue>, Status> {
    handle.service.first(state, lock::holder(name)).await.map_err(lock_status)
}

fn no_leader_field() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

/// The task that serves one Observe stream.
struct Observer {
    handle: Handle,
    name: Bytes,
    responses: mpsc::Sender<Result<pb::LeaderResponse, Status>>,
}

impl Observer {
    async fn run(self, first: Snapshot) {
        let end = tokio::select! {
            end = self.observe(first) => end,
            () = self.responses.closed() => return,
        };
        if let Err(status) = end {
            let _ = self.responses.send(Err(status)).await;
        }
    }

    /// Reports each leader in turn, and the values that it proclaims, until the member stops.
    async fn observe(&self, mut state: Snapshot) -> Result<(), Status> {
        loop {
            let after = state.revision();
            let leader = holder(&self.handle, &state, &self.name).await?;
            drop(state);
            match leader {
                Some(leader) => {
                    let key = leader.key.clone();
                    self.tell(after, leader).await?;
                    self.follow(key, after).await?;
                }
                None => self.await_claim(after).await?,
            }
            // A local read suffices: this member has applied everything that was reported so far.
            (state, _) = self.handle.state().await?;
        }
    }

    /// Sends the client each value that the election's leader proclaims in `key` after revision
    /// `after`. Returns when the key is deleted, or a compaction cancels the watch on it.
    async fn follow(&self, key: Bytes, after: i64) -> Result<(), Status> {
        let request = WatchRequest { key, start_revision: after + 1, ..WatchRequest::default() };
        let service = &self.handle.service;
        let mut responses = service.watches().watch(service.context(), vec![request]);
        loop {
            match responses.next().await.map_err(to_status)?.body {
                WatchBody::Events { events, .. } => {
                    for event in events.iter() {
                        if event.is_delete {
                            return Ok(());
                        }
                        self.tell(event.kv.mod_revision, event.kv).await?;
                    }
                }
                WatchBody::Compacted { .. } => return Ok(()),
                _ => {}
            }
        }
    }

    /// Waits until any key of the election changes after revision `after`, or a compaction cancels
    /// the watch on those keys.
    async fn await_claim(&self, after: i64) -> Result<(), Status> {
        let (key, range_end) = lock::interval(&self.name);
        let request =
            WatchRequest { key, range_end, start_revision: after + 1, ..WatchRequest::default() };
        let service = &self.handle.service;
        let mut responses = service.watches().watch(service.context(), vec![request]);
        while !matches!(
            responses.next().await.map_err(to_status)?.body,
            WatchBody::Events { .. } | WatchBody::Compacted { .. }
        ) {}
        Ok(())
    }

    async fn tell(&self, revision: i64, leader: KeyValue) -> Result<(), Status> {
        let header = Some(self.handle.responder_now().header(revision));
        let leader = self.handle.service.load_values(leader).await.map_err(to_status)?;
        let response = pb::LeaderResponse { header, kv: Some(key_value(leader)) };
        self.responses.send(Ok(response)).await.map_err(|_| ApiError::Canceled.into())
    }
}
