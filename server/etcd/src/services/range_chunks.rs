//! The response to `RangeStream`: the pairs of one range at one revision, split into chunks as etcd
//! splits them.
//!
//! Each chunk is built while the previous chunk is being sent.

use std::pin::Pin;
use std::task::{Context, Poll};

use tenure_api::pb::etcdserverpb as pb;
use tenure_service::admission::response_stream::{self, ResponseStream, Source};
use tenure_service::admission::stall_timeout::MAX_STALL;
use tenure_service::{Error, Service};
use tenure_store::{HasValues, KeyValue, RangeResponse, Selection};
use tonic::Status;
use tonic::codegen::tokio_stream::Stream;

use crate::convert::{ReadValue, Responder, to_status};

/// The number of keys in the first chunk. As in etcd, the number then adapts, so that a chunk is
/// about as large as the request size limit.
const FIRST_CHUNK_KEYS: usize = 10;
/// The upper bound on the target size of a chunk, however high the request size limit is.
const MAX_CHUNK_BYTES: usize = 2 << 20;

/// The unsent remainder of a range, from which the chunks are built.
pub(crate) struct RangeChunks {
    left: Selection,
    responder: Responder,
    read: ReadValue,
    chunk_keys: usize,
    max_chunk_bytes: usize,
    /// The mean size of a key-value pair in the previous chunk, in bytes.
    pair_bytes: usize,
    /// The size of the pairs in the previous chunk, and of the list from which they are taken.
    chunk_bytes: usize,
    list_bytes: usize,
    /// Whether the range is small, and all its values are in memory.
    is_loaded: bool,
    is_over: bool,
}

impl RangeChunks {
    /// Prepares to send `selection` in chunks of about `max_chunk_bytes`.
    pub(crate) fn new(
        selection: Selection,
        responder: Responder,
        read: ReadValue,
        max_chunk_bytes: usize,
    ) -> RangeChunks {
        RangeChunks {
            list_bytes: selection.pairs.list_bytes(),
            left: selection,
            responder,
            read,
            chunk_keys: FIRST_CHUNK_KEYS,
            max_chunk_bytes: max_chunk_bytes.min(MAX_CHUNK_BYTES),
            pair_bytes: 0,
            chunk_bytes: 0,
            is_loaded: false,
            is_over: false,
        }
    }

    /// Builds the next chunk, or returns `None` at the end. Only the last chunk has the header, the
    /// count and `more`.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<pb::RangeStreamResponse>, Error> {
        if self.is_over {
            return Ok(None);
        }
        // Limit the bytes too: after many small pairs `chunk_keys` is high, and thousands of large
        // values could be loaded at once.
        let mut kvs = Vec::new();
        let mut bytes = 0;
        while kvs.len() < self.chunk_keys
            && bytes <= 2 * MAX_CHUNK_BYTES
            && let Some(pair) = self.left.pairs.next()
        {
            bytes += pair.key.len() + pair.value.len();
            kvs.push(pair);
        }
        kvs.load_with(&self.read)?;
        self.adapt(&kvs);
        self.is_over = self.left.pairs.len() == 0;
        let more = self.is_over && self.left.more;
        let count = if self.is_over { self.left.count } else { 0 };
        let revision = self.left.revision;
        let mut response = self.responder.range(RangeResponse { revision, kvs, more, count });
        if !self.is_over {
            response.header = None;
        }
        Ok(Some(pb::RangeStreamResponse { range_response: Some(response) }))
    }

    fn adapt(&mut self, kvs: &[KeyValue]) {
        let bytes: usize = kvs.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
        self.chunk_bytes = bytes + size_of_val(kvs);
        self.pair_bytes = bytes / kvs.len().max(1);
        if bytes < self.max_chunk_bytes / 2 {
            self.chunk_keys = self.chunk_keys.saturating_mul(2);
        } else if bytes > self.max_chunk_bytes {
            self.chunk_keys = (self.chunk_keys / 2).max(1);
        }
    }

    /// Starts a task that builds the chunks, and returns them as a stream. They are built on the
    /// blocking pool, unless the range is small and `is_loaded`.
    pub(crate) fn send(self, service: &Service, is_loaded: bool) -> ChunkStream {
        let source = RangeChunks { is_loaded, ..self };
        ChunkStream {
            chunks: response_stream::send(source, service.pool(), service.context(), MAX_STALL),
        }
    }
}

impl Source for RangeChunks {
    type Chunk = pb::RangeStreamResponse;

    fn next_chunk(&mut self) -> Result<Option<pb::RangeStreamResponse>, Error> {
        self.next_chunk()
    }

    fn is_ready(&self) -> bool {
        self.is_loaded
    }

    fn held_bytes(&self) -> usize {
        self.list_bytes + self.chunk_bytes
    }

    /// Estimates the size of the unsent key-value pairs from their mean size in the previous chunk.
    fn left_bytes(&self) -> usize {
        self.left.pairs.len().saturating_mul(self.pair_bytes)
    }
}

/// The response stream of a `RangeStream` call.
pub(crate) struct ChunkStream {
    chunks: ResponseStream<pb::RangeStreamResponse>,
}

impl Stream for ChunkStream {
    type Item = Result<pb::RangeStreamResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.chunks.poll_recv(context).map_err(to_status)
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::{Command, PutRequest, RangeRequest, Snapshot, Store};

    use super::*;

    const RESPONDER: Responder = Responder { cluster_id: 1, member_id: 2, raft_term: 3 };

    /// Returns a state with `keys` keys, each with a value of 100 bytes.
    fn state(keys: u64) -> Snapshot {
        let mut store = Store::new();
        for number in 1..=keys {
            let key = format!("{number:08}").into();
            let put = PutRequest { key, value: vec![7; 100].into(), ..PutRequest::default() };
            assert!(store.apply(number, &Command::put(put)).result.is_ok());
        }
        store.snapshot()
    }

    fn all() -> RangeRequest {
        RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..RangeRequest::default() }
    }

    fn chunks_of(state: &Snapshot, request: &RangeRequest) -> RangeChunks {
        let read = Box::new(|_: &_| unreachable!("all values are in memory"));
        RangeChunks::new(
            state.select(request).expect("the revision is there"),
            RESPONDER,
            read,
            10_000,
        )
    }

    fn chunks(state: &Snapshot, request: &RangeRequest) -> Vec<pb::RangeResponse> {
        let mut chunks = chunks_of(state, request);
        std::iter::from_fn(|| chunks.next_chunk().expect("nothing is read"))
            .filter_map(|chunk| chunk.range_response)
            .collect()
    }

    #[test]
    fn the_chunks_put_together_are_the_range() {
        let state = state(1_000);
        for limit in [0, 1, 9, 10, 11, 500, 999, 1_000, 1_001] {
            let request = RangeRequest { limit, ..all() };
            let whole = RESPONDER.range(state.range(&request).expect("a range"));
            let given = chunks(&state, &request);
            let last = given.last().expect("a chunk at least");
            assert_eq!((last.more, last.count), (whole.more, whole.count), "limit {limit}");
            assert_eq!(last.header, whole.header);
            assert!(
                given[..given.len() - 1].iter().all(|chunk| chunk.header.is_none() && !chunk.more)
            );
            let kvs: Vec<_> = given.into_iter().flat_map(|chunk| chunk.kvs).collect();
            assert_eq!(kvs, whole.kvs, "limit {limit}");
        }
    }

    #[test]
    fn chunks_begin_small_and_stay_about_as_large_as_a_request() {
        let given = chunks(&state(1_000), &all());
        assert_eq!(given[0].kvs.len(), FIRST_CHUNK_KEYS);
        assert!(given.iter().all(|chunk| chunk.kvs.len() <= 160), "twice what fits at the most");
        assert!(given.len() < 20);
    }

    #[test]
    fn count_only_and_empty_ranges_are_one_chunk() {
        let given = chunks(&state(30), &RangeRequest { count_only: true, ..all() });
        assert_eq!((given.len(), given[0].count, given[0].kvs.len()), (1, 30, 0));
        let given =
            chunks(&state(30), &RangeRequest { key: "x".into(), ..RangeRequest::default() });
        assert_eq!((given.len(), given[0].count, given[0].more), (1, 0, false));
        assert!(given[0].header.is_some());
    }
}
