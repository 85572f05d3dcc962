//! The Lease service.

use std::collections::VecDeque;

use bytes::Bytes;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_kv::{KeptAlive, Owner, ReadPoint};
use tenure_replica::Failure;
use tenure_service::RequestContext;
use tenure_service::activity::{Class, Origin};
use tenure_store::{Access, LeaseCommand, Snapshot};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::auth::Credentials;
use crate::convert::to_status;
use crate::grpc::cancellation::refuse_stream;
use crate::grpc::once::{self, confirm};
use crate::handle::Handle;
use crate::methods::KEEP_ALIVE;
use crate::services::lists;

/// Maximum number of renewals in flight on one stream. The renewals of a client with many leases
/// can then share log entries.
const MAX_RENEWALS: usize = 4096;
/// Maximum number of responses that are queued for one keep-alive stream.
const MAX_RESPONSES: usize = 64;
const MICROS: u64 = 1_000_000;

/// The handlers of the Lease service.
#[derive(Clone)]
pub(crate) struct LeaseService {
    pub(crate) handle: Handle,
}

/// The methods of the gRPC service `Lease`.
impl LeaseService {
    pub(crate) async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        self.handle.admit(&request)?;
        let once = once::parse(&request)?;
        let pb::LeaseGrantRequest { ttl, id } = request.into_inner();
        let granted = self.handle.service.grant(id, ttl, once).await.map_err(to_status)?;
        let (id, ttl) = granted.response;
        let header = Some(self.handle.header(granted.revision));
        let response = pb::LeaseGrantResponse { header, id, ttl, error: String::new() };
        confirm(Ok(Response::new(response)), granted.execution)
    }

    pub(crate) async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        self.handle.admit(&request)?;
        let once = once::parse(&request)?;
        let revoke = LeaseCommand::Revoke { id: request.get_ref().id };
        let revoked = self.handle.execute_once(revoke, 0, once).await?;
        let response = pb::LeaseRevokeResponse { header: Some(revoked.header()) };
        confirm(Ok(Response::new(response)), revoked.execution)
    }

    pub(crate) async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<ReceiverStream<Result<pb::LeaseKeepAliveResponse, Status>>>, Status> {
        if let Err(status) = self.handle.admit(&request) {
            return Err(refuse_stream(request.into_inner(), status).await);
        }
        let (responses, stream) = mpsc::channel(MAX_RESPONSES);
        let renewing = KeepAliveStream {
            handle: self.handle.unrecorded(),
            credentials: self.handle.credentials(request.metadata().as_ref()),
            origin: self.handle.service.context().origin(),
            in_flight: VecDeque::new(),
        };
        self.handle.service.context().spawn(renewing.run(request.into_inner(), responses));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    pub(crate) async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        self.handle.admit(&request)?;
        let handle = self.handle.clone();
        let pb::LeaseTimeToLiveRequest { id, keys } = request.into_inner();
        self.handle.service.note(|record| record.owner = Some(Owner::Lease(id)));
        let access = if keys { Access::KeysOfLease(id) } else { Access::AnyUser };
        let is_long =
            |state: &Snapshot| keys && lists::are_long(state.leased_keys(id).map(Bytes::len));
        let forwarded = match handle.service.predecessor() {
            Some(predecessor) => {
                predecessor.remaining_s(id).await.map_err(|failure| to_status(failure.into()))?
            }
            None => None,
        };
        let list = move |ReadPoint { state, time, raft_term }| {
            let header = Some(handle.responder(raft_term).header(state.revision()));
            let unknown = pb::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() };
            let Some(lease) = state.lease(id) else { return unknown };
            let attached = if keys { state.leased_keys(id).cloned().collect() } else { Vec::new() };
            let left_s = (state.lease_expiry_us(lease).saturating_sub(time.0) / MICROS) as i64;
            pb::LeaseTimeToLiveResponse {
                ttl: forwarded.unwrap_or(left_s.min(lease.ttl_s)),
                granted_ttl: lease.ttl_s,
                keys: attached,
                ..unknown
            }
        };
        lists::respond(&self.handle, access, is_long, list).await
    }

    pub(crate) async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        self.handle.admit(&request)?;
        let handle = self.handle.clone();
        let list = move |ReadPoint { state, raft_term, .. }| {
            let header = Some(handle.responder(raft_term).header(state.revision()));
            let leases = state.leases().map(|lease| pb::LeaseStatus { id: lease.id }).collect();
            pb::LeaseLeasesResponse { header, leases }
        };
        let is_long = |state: &Snapshot| lists::are_long(state.leases().map(|_| 0));
        lists::respond(&self.handle, Access::KeysOfAllLeases, is_long, list).await
    }
}

/// The state of one keep-alive stream. Responses are sent in the order of their requests.
struct KeepAliveStream {
    handle: Handle,
    credentials: Credentials,
    origin: Origin,
    in_flight: VecDeque<(Renewal, oneshot::Receiver<Result<KeptAlive, Failure>>)>,
}

/// A request on a keep-alive stream.
#[derive(Clone, Copy)]
struct Renewal {
    id: i64,
    began: Instant,
}

type Responses = mpsc::Sender<Result<pb::LeaseKeepAliveResponse, Status>>;

impl KeepAliveStream {
    /// Serves the stream until it has responded to the client's last request, an error occurs, or
    /// the client disconnects.
    async fn run(mut self, requests: Streaming<pb::LeaseKeepAliveRequest>, responses: Responses) {
        let mut stopping = self.handle.service.stopping().clone();
        let end = tokio::select! {
            end = self.renew(requests, &responses) => end,
            _ = stopping.wait_for(|stops| *stops) => Err(ApiError::Stopped.into()),
            () = responses.closed() => return,
        };
        if let Err(status) = end {
            let _ = responses.send(Err(status)).await;
        }
    }

    async fn renew(
        &mut self,
        mut requests: Streaming<pb::LeaseKeepAliveRequest>,
        responses: &Responses,
    ) -> Result<(), Status> {
        let mut asks_for_more = true;
        while asks_for_more || !self.in_flight.is_empty() {
            let has_capacity = self.in_flight.len() < MAX_RENEWALS;
            let _unread = if has_capacity {
                None
            } else {
                self.handle.service.context().reserve_unread().map_err(to_status)?
            };
            tokio::select! {
                request = requests.message(), if asks_for_more && has_capacity => {
                    match request? {
                        Some(pb::LeaseKeepAliveRequest { id }) => {
                            let request = Renewal { id, began: Instant::now() };
                            self.permit(id).await?;
                            let renewal =
                                self.handle.service.keep_alive(id, !self.in_flight.is_empty());
                            self.in_flight.push_back((request, renewal.await.map_err(to_status)?));
                        }
                        None => asks_for_more = false,
                    }
                }
                Some((renewal, outcome)) = next(&mut self.in_flight) => {
                    let kept = outcome.map_err(|failure| to_status(failure.into()))?;
                    send(self.handle.service.context(), responses, self.on_renewed(renewal, kept)).await?;
                }
            }
        }
        Ok(())
    }

    /// Records a renewal, and returns its response. A failed renewal ends the stream, and so
    /// appears in the record of the stream.
    fn on_renewed(
        &self,
        Renewal { id, began }: Renewal,
        kept: KeptAlive,
    ) -> pb::LeaseKeepAliveResponse {
        let recorder = self.handle.service.recorder();
        let mut recording = recorder.begin(self.origin.clone(), KEEP_ALIVE, Class::Upkeep, began);
        recording.owner = Some(Owner::Lease(id));
        recording.revision = kept.revision;
        recording.received = Some(began);
        recording.admitted = Some(began);
        if kept.ttl_s > 0 {
            recording.succeed();
            recorder.set_holder(Owner::Lease(id), self.origin.clone(), kept.time_us);
        } else {
            recording.result = "NotFound";
        }
        let header = Some(self.handle.responder_now().header(kept.revision));
        pb::LeaseKeepAliveResponse { header, id, ttl: kept.ttl_s }
    }

    /// Checks that the caller may renew `lease`. As in etcd, each renewal is authorized on its own:
    /// the token may have expired since the stream was opened.
    async fn permit(&self, lease: i64) -> Result<(), Status> {
        if !self.handle.service.is_auth_enabled() {
            return Ok(());
        }
        let service = self.credentials.apply_to(&self.handle.service).await.map_err(to_status)?;
        service.permit_here(Access::Renewal(lease)).await.map_err(to_status)
    }
}

/// Queues a keep-alive response, and waits if the queue is full. Meanwhile the client's requests
/// pile up unread, so one HTTP/2 stream window is charged to the client's memory budget.
async fn send(
    context: &RequestContext,
    responses: &Responses,
    response: pb::LeaseKeepAliveResponse,
) -> Result<(), Status> {
    if let Err(TrySendError::Full(response)) = responses.try_send(Ok(response)) {
        let _unread = context.reserve_unread().map_err(to_status)?;
        // If the client is gone, the stream ends.
        let _ = responses.send(response).await;
    }
    Ok(())
}

/// Waits for the outcome of the oldest renewal in flight, and removes that renewal from the queue.
async fn next(
    in_flight: &mut VecDeque<(Renewal, oneshot::Receiver<Result<KeptAlive, Failure>>)>,
) -> Option<(Renewal, Result<KeptAlive, Failure>)> {
    let (renewal, response) = in_flight.front_mut()?;
    // A member that stops drops the sender. Whether the lease was renewed is then unknown.
    let outcome = (*renewal, response.await.unwrap_or(Err(Failure::TimedOut)));
    in_flight.pop_front();
    Some(outcome)
}
