//! The KV service. Each handler validates the request, passes it to the service, converts any
//! error, and adds the response header.

use prost::Message;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_kv::ReadPoint;
use tenure_service::activity::Class;
use tenure_service::admission::fair_queue::Permit;
use tenure_service::admission::memory_budget::Reservation;
use tenure_service::admission::response_stream::Kept;
use tenure_service::{Error, MAX_INLINE_READ};
use tenure_store::{
    Access, Cost, HasValues, RangeRequest, Rejection, RequestOp, Selection, Snapshot, SortTarget,
    TxnRequest, TxnResponse,
};
use tonic::{Request, Response, Status};

use crate::convert::{
    Chunks, EncodeError, IntoStore, ReadValue, Responder, TxnEncoder, check_range_stream,
    executed_status, rejected, to_status,
};
use crate::grpc::chunked_body::LargeResponse;
use crate::grpc::once::{self, confirm};
use crate::grpc::undecoded::UndecodedTxn;
use crate::handle::{Executed, Handle};
use crate::services::range_chunks::{ChunkStream, RangeChunks};
use crate::services::shared_ranges::{MAX_SHARED_BYTES, SharedRanges};

/// The handlers of the KV service.
#[derive(Clone)]
pub(crate) struct KvService {
    pub(crate) handle: Handle,
    pub(crate) ranges: SharedRanges,
}

/// Maximum number of keys that the comparisons of a read-only transaction may examine in total: a
/// few seconds of work.
const MAX_COMPARED_KEYS: usize = 1 << 26;
/// The memory of a decoded transaction that is not charged to its client on its own.
const INCLUDED_DECODED_BYTES: usize = 4 << 10;

impl KvService {
    /// Loads the on-disk values of a small response into memory.
    async fn load<T: HasValues + Send + 'static>(&self, response: T) -> Result<T, Status> {
        self.handle.service.load_values(response).await.map_err(to_status)
    }

    /// Loads the on-disk values of the response to an executed write. An unreadable value is
    /// reported as `DataLoss`, so that the client does not retry the write.
    async fn load_executed<T: HasValues + Send + 'static>(&self, response: T) -> Result<T, Status> {
        self.handle.service.load_values(response).await.map_err(executed_status)
    }

    /// Converts the store's rejection of a read to a gRPC status. If the cause is a value that
    /// cannot be read from disk, also reports that value for repair.
    fn rejected(&self, rejection: Rejection) -> Status {
        match rejection {
            Rejection::Unreadable(error) => {
                to_status(self.handle.service.values().on_unreadable(error))
            }
            rejection => rejected(rejection),
        }
    }

    fn not_encoded(&self, error: EncodeError) -> Status {
        match error {
            EncodeError::Unreadable(error) => self.rejected(error.into()),
            EncodeError::TooLong { .. } => encode_error(error),
        }
    }

    /// Returns a snapshot of the store for a serializable or linearizable read, after checking that
    /// the caller has the permission for `access`.
    async fn state(
        &self,
        is_serializable: bool,
        access: Access<'_>,
    ) -> Result<(Snapshot, Responder), Status> {
        let (state, responder) = if is_serializable {
            self.handle.state().await?
        } else {
            let ReadPoint { state, raft_term, .. } = self.handle.read().await?;
            (state, self.handle.responder(raft_term))
        };
        self.handle.permit(&state, access)?;
        Ok((state, responder))
    }
}

/// The methods of the gRPC service `KV`.
impl KvService {
    pub(crate) async fn range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        self.handle.admit(&request)?;
        let request = request.into_inner();
        let is_serializable = request.serializable;
        let request = request.into_store();
        self.handle.service.note(|record| record.set_range(&request.key, &request.range_end));
        tenure_store::check_range(&request).map_err(rejected)?;
        let (state, responder) = self.state(is_serializable, access(&request)).await?;
        self.handle.service.metrics().local_ranges.inc();
        if let Some(selection) = select_at_once(&state, &request)? {
            drop(state);
            return Ok(Response::new(responder.range(self.load(selection.into_response()).await?)));
        }
        // Boxed, so that the futures of the many small ranges need no space for this path.
        Box::pin(self.large_range(request, is_serializable, state, responder)).await
    }

    pub(crate) async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<ChunkStream>, Status> {
        self.handle.admit(&request)?;
        let request = request.into_inner();
        let is_serializable = request.serializable;
        let request = request.into_store();
        self.handle.service.note(|record| record.set_range(&request.key, &request.range_end));
        check_range_stream(&request)?;
        let max_chunk_bytes = self.handle.service.max_request_bytes();
        let pool = self.handle.service.pool();
        let (state, responder) = self.state(is_serializable, access(&request)).await?;
        self.handle.service.metrics().local_ranges.inc();
        // An invalid request fails at once, as an error of the call.
        let values = self.handle.service.values().clone();
        let read_value: ReadValue = Box::new(move |value| values.read(value));
        if let Some(selection) = select_at_once(&state, &request)? {
            let pairs = self.load(selection.pairs.collect::<Vec<_>>()).await?.into();
            let chunks = RangeChunks::new(
                Selection { pairs, ..selection },
                responder,
                read_value,
                max_chunk_bytes,
            );
            return Ok(Response::new(chunks.send(&self.handle.service, true)));
        }
        let cost = Cost::of_range(&request, &state);
        let Admitted { read, state, responder } = self
            .admit_large_read(cost, is_serializable, access(&request), state, responder)
            .await?;
        let selection = pool.run_read(read, move |_| {
            let state = state;
            state.select(&request)
        });
        let selection =
            selection.await.map_err(|_| ApiError::Stopped)?.map_err(|why| self.rejected(why))?;
        let chunks = RangeChunks::new(selection, responder, read_value, max_chunk_bytes);
        Ok(Response::new(chunks.send(&self.handle.service, false)))
    }

    pub(crate) async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        self.handle.admit(&request)?;
        let once = once::parse(&request)?;
        let request = request.into_inner();
        let size_bytes = request.encoded_len();
        let Executed { response, responder, execution, .. } =
            self.handle.execute_once(request.into_store(), size_bytes, once).await?;
        let response = self.load_executed(response).await;
        confirm(response.map(|it| Response::new(responder.put(it))), execution)
    }

    pub(crate) async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        self.handle.admit(&request)?;
        let once = once::parse(&request)?;
        let request = request.into_inner();
        let size_bytes = request.encoded_len();
        let Executed { response, responder, execution, .. } =
            self.handle.execute_once(request.into_store(), size_bytes, once).await?;
        if response.size_bytes() <= MAX_INLINE_READ.bytes {
            let response = self.load_executed(response).await;
            return confirm(
                response.map(|it| Response::new(responder.delete_range(it))),
                execution,
            );
        }
        let chunks = move || Chunks::delete_range(responder, response);
        confirm(Box::pin(self.respond_in_chunks(chunks)).await, execution)
    }

    pub(crate) async fn txn(
        &self,
        request: Request<UndecodedTxn>,
    ) -> Result<Response<pb::TxnResponse>, Status> {
        self.handle.admit(&request)?;
        let once = once::parse(&request)?;
        let request = request.into_inner();
        let (request, size_bytes) = if request.has_few_operations() {
            decode_txn(request)?
        } else {
            Box::pin(self.decode_large_txn(request)).await?
        };
        let _decoded = self.reserve_decoded(&request)?;
        if request.is_read_only() && once.is_none() {
            return self.read_txn(request).await;
        }
        let Executed { response, responder, execution, .. } =
            self.handle.execute_once(request, size_bytes, once).await?;
        if response.size_bytes() <= MAX_INLINE_READ.bytes {
            let response = self.load_executed(response).await;
            return confirm(response.map(|it| Response::new(responder.txn(it))), execution);
        }
        confirm(Box::pin(self.respond_to_executed_txn(responder, response)).await, execution)
    }

    pub(crate) async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        self.handle.admit(&request)?;
        let Executed { revision, responder, .. } =
            self.handle.execute(request.into_inner().into_store(), 0).await?;
        Ok(Response::new(responder.compaction(revision)))
    }
}

impl KvService {
    /// Decodes a transaction with thousands of operations on the blocking pool, where it is also
    /// validated, so that only a valid one ever occupies the runtime.
    async fn decode_large_txn(&self, request: UndecodedTxn) -> Result<(TxnRequest, usize), Status> {
        let pool = self.handle.service.pool();
        let limits = *self.handle.service.limits();
        let permit = pool.long_read_permit(self.handle.service.client_id()).await;
        let decoded = pool.run_read(permit, move |_| {
            let (request, size_bytes) = decode_txn(request)?;
            tenure_store::check_txn(&request, &limits).map_err(rejected)?;
            Ok((request, size_bytes))
        });
        decoded.await.map_err(|_| ApiError::Stopped)?
    }

    /// Charges the client for a decoded transaction, which may be twenty times as large as its
    /// message, unless the fixed charge for a request covers it.
    fn reserve_decoded(&self, txn: &TxnRequest) -> Result<Option<Reservation>, Status> {
        let bytes = decoded_bytes(txn);
        let context = self.handle.service.context();
        let reserved = (bytes > INCLUDED_DECODED_BYTES).then(|| context.reservation()).flatten();
        reserved.iter().try_for_each(|reserved| reserved.take(bytes)).map_err(to_status)?;
        Ok(reserved)
    }

    /// Executes a read-only transaction, which does not go through the log.
    async fn read_txn(&self, request: TxnRequest) -> Result<Response<pb::TxnResponse>, Status> {
        self.handle.service.note(|record| {
            record.class = Class::Read;
            record.describe_txn(&request);
        });
        tenure_store::check_txn(&request, self.handle.service.limits()).map_err(rejected)?;
        let is_serializable = request.is_serializable();
        let (state, responder) = self.state(is_serializable, Access::Txn(&request)).await?;
        self.handle
            .service
            .metrics()
            .local_ranges
            .inc_by(request.success.len().max(request.failure.len()) as u64);
        let response = if state.reads_from_disk(&request, MAX_INLINE_READ.keys) {
            None
        } else {
            state.read_txn_lazily(&request, MAX_INLINE_READ.keys).map_err(rejected)?
        };
        if let Some(response) =
            response.filter(|response| response.size_bytes() <= MAX_INLINE_READ.bytes)
        {
            return Ok(Response::new(responder.txn(self.load(response).await?)));
        }
        Box::pin(self.large_read_txn(request, state, responder)).await
    }

    /// Serves a range that is too large to run inline: selects and encodes it on the blocking pool,
    /// and sends it in chunks. Identical concurrent requests share one encoded response.
    async fn large_range(
        &self,
        request: RangeRequest,
        is_serializable: bool,
        state: Snapshot,
        responder: Responder,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        let pool = self.handle.service.pool();
        let cost = Cost::of_range(&request, &state);
        let Admitted { read, state, responder } = self
            .admit_large_read(cost, is_serializable, access(&request), state, responder)
            .await?;
        let is_readable = request.revision <= 0
            || (state.compact_revision()..=state.revision()).contains(&request.revision);
        let shared = is_readable.then(|| self.ranges.find(&request, state.revision())).flatten();
        let this = self.clone();
        let revision = state.revision();
        if let Some(Some(body)) = shared.as_ref().and_then(|shared| shared.get()) {
            pool.discard(state);
            let chunks = Chunks::encoded_range(responder, revision, body.clone());
            return Ok(LargeResponse::new(&self.handle.service, chunks, shared).respond());
        }
        let prepared = pool.run_read(read, move |_| {
            let encode = || {
                let read = |value: &_| this.handle.service.values().read(value);
                Chunks::encode_range(state.select(&request).ok()?, MAX_SHARED_BYTES, &read)
            };
            if let Some(body) = shared.as_ref().and_then(|it| it.get_or_init(encode).clone()) {
                return Ok((Chunks::encoded_range(responder, revision, body), shared));
            }
            let selection = state.select(&request).map_err(|why| this.rejected(why))?;
            let chunks =
                Chunks::range(responder, selection).map_err(|why| this.not_encoded(why))?;
            Ok::<_, Status>((chunks, None))
        });
        let (chunks, shared) = prepared.await.map_err(|_| ApiError::Stopped)??;
        Ok(LargeResponse::new(&self.handle.service, chunks, shared).respond())
    }

    /// Serves a read-only transaction on the blocking pool, because its comparisons or results are
    /// large, or it reads from disk.
    async fn large_read_txn(
        &self,
        request: TxnRequest,
        state: Snapshot,
        responder: Responder,
    ) -> Result<Response<pb::TxnResponse>, Status> {
        let is_serializable = request.is_serializable();
        let cost = Cost::of_read_txn(&request, &state);
        let Admitted { read, state, responder } = self
            .admit_large_read(cost, is_serializable, Access::Txn(&request), state, responder)
            .await?;
        let this = self.clone();
        let begin = move || {
            let response = state
                .read_txn_lazily(&request, MAX_COMPARED_KEYS)
                .map_err(|why| this.rejected(why))?;
            Ok(TxnEncoder::new(responder, response.ok_or_else(|| rejected(Rejection::TooManyOps))?))
        };
        self.respond_in_turns(read, begin, KvService::not_encoded, to_status).await
    }

    /// Sends the large response to a transaction that was executed.
    async fn respond_to_executed_txn(
        &self,
        responder: Responder,
        response: TxnResponse,
    ) -> Result<Response<pb::TxnResponse>, Status> {
        let read = self.handle.service.pool().read_permit(self.handle.service.client_id()).await;
        let begin = move || Ok(TxnEncoder::new(responder, response));
        self.respond_in_turns(read, begin, KvService::executed_but_not_encoded, executed_status)
            .await
    }

    /// Runs the postponed reads of a transaction on the blocking pool, and sends its response. It
    /// queues again after each turn, and is charged for what it keeps meanwhile.
    async fn respond_in_turns(
        &self,
        read: Permit,
        begin: impl FnOnce() -> Result<TxnEncoder, Status> + Send + 'static,
        not_encoded: fn(&KvService, EncodeError) -> Status,
        out_of_memory: fn(Error) -> Status,
    ) -> Result<Response<pb::TxnResponse>, Status> {
        let service = &self.handle.service;
        let pool = service.pool();
        let mut kept = Kept::new(pool, service.context());
        let advance = |mut encoder: TxnEncoder, is_turn_over: &dyn Fn() -> bool| {
            Ok::<_, Status>((encoder.advance(is_turn_over), encoder))
        };
        let mut turn = pool.run_read(read, move |is_turn_over| advance(begin()?, is_turn_over));
        loop {
            let (chunks, encoder) = turn.await.map_err(|_| ApiError::Stopped)??;
            if let Some(chunks) = chunks.map_err(|why| not_encoded(self, why))? {
                return Ok(LargeResponse::new(service, chunks, None).respond());
            }
            kept.measure(pool, encoder.held_bytes(), usize::MAX).map_err(out_of_memory)?;
            let read = pool.long_read_permit(service.client_id()).await;
            turn = pool.run_read(read, move |is_turn_over| advance(encoder, is_turn_over));
        }
    }

    /// Acquires the permit to run a large read.
    ///
    /// If the request has to wait, it releases `state` and takes a new one afterwards, so that
    /// queued requests do not keep old states in memory.
    async fn admit_large_read(
        &self,
        cost: Cost,
        is_serializable: bool,
        access: Access<'_>,
        state: Snapshot,
        responder: Responder,
    ) -> Result<Admitted, Status> {
        let pool = self.handle.service.pool();
        if let Some(read) = pool.try_read_permit(self.handle.service.client_id(), cost.bytes()) {
            return Ok(Admitted { read, state, responder });
        }
        pool.discard(state);
        let read = pool.read_permit_for(self.handle.service.client_id(), cost.bytes()).await;
        let (state, responder) = self.state(is_serializable, access).await?;
        Ok(Admitted { read, state, responder })
    }

    /// Sends the large response to an executed write in chunks.
    async fn respond_in_chunks<T: Default>(
        &self,
        chunks: impl FnOnce() -> Result<Chunks, EncodeError> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let pool = self.handle.service.pool();
        let read = pool.read_permit(self.handle.service.client_id()).await;
        let chunks = pool.run_read(read, |_| chunks()).await.map_err(|_| ApiError::Stopped)?;
        let chunks = chunks.map_err(|why| self.executed_but_not_encoded(why))?;
        Ok(LargeResponse::new(&self.handle.service, chunks, None).respond())
    }

    fn executed_but_not_encoded(&self, error: EncodeError) -> Status {
        match error {
            EncodeError::Unreadable(error) => {
                executed_status(self.handle.service.values().on_unreadable(error))
            }
            EncodeError::TooLong { .. } => encode_error(error),
        }
    }
}

/// Decodes a transaction, and also returns its size as etcd counts it.
fn decode_txn(UndecodedTxn(bytes): UndecodedTxn) -> Result<(TxnRequest, usize), Status> {
    let request =
        pb::TxnRequest::decode(bytes).map_err(|error| Status::internal(error.to_string()))?;
    let size_bytes = request.encoded_len();
    Ok((request.into_store(), size_bytes))
}

/// Returns the memory of a transaction's operations, without their keys and values.
fn decoded_bytes(txn: &TxnRequest) -> usize {
    let bytes_of = |operation: &RequestOp| {
        let nested_bytes =
            if let RequestOp::Txn(nested) = operation { decoded_bytes(nested) } else { 0 };
        size_of::<RequestOp>() + nested_bytes
    };
    let operations = txn.success.iter().chain(&txn.failure);
    size_of_val(&txn.compare[..]) + operations.map(bytes_of).sum::<usize>()
}

/// Reads a range's key-value pairs on the current task, if the range is small. Returns `None` if it
/// is large, or is sorted by value, which may need disk reads.
fn select_at_once(state: &Snapshot, request: &RangeRequest) -> Result<Option<Selection>, Status> {
    if request.sort_target == SortTarget::Value {
        Ok(None)
    } else {
        state.select_within(request, MAX_INLINE_READ).map_err(rejected)
    }
}

/// Returns the permission that a Range request needs: read access to its key range.
fn access(request: &RangeRequest) -> Access<'_> {
    Access::Range { key: &request.key, range_end: &request.range_end }
}

/// The resources that a large read has acquired: a permit to run, and the state to read from.
struct Admitted {
    read: Permit,
    state: Snapshot,
    responder: Responder,
}

/// Converts an encoding error to a status. An oversized response gets gRPC's own error, as in etcd,
/// which has the same size limit.
pub(crate) fn encode_error(error: EncodeError) -> Status {
    match error {
        EncodeError::Unreadable(error) => rejected(error.into()),
        EncodeError::TooLong { .. } => Status::resource_exhausted(format!("grpc: {error}")),
    }
}
