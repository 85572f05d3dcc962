//! Takes requests from a connection's queue: serves its reads, and batches its writes.

use std::collections::VecDeque;
use std::sync::Arc;

use tenure_raft::Time;
use tenure_store::znodes::{Access, Identity, Node, Tree, Write};

use super::{Connection, MAX_BATCH_BYTES, Pending};
use crate::zookeeper::event_log::Backlog;
use crate::zookeeper::reads::{ReadContext, is_deferred};
use crate::zookeeper::request::{DeferredReads, Output, Read, Request, Response};
use crate::zookeeper::watches::Watches;

/// Backpressure limit: a connection's requests are not served while this many bytes of its
/// responses wait for `Processor::take_output`.
const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// Maximum [work](work_bytes) of the reads that are served while their entry is processed, about a
/// quarter of a millisecond. All connections wait for that work, and no client is charged for it.
const MAX_BARRIER_BYTES: usize = 32 << 10;
/// The work of a read of one znode, in bytes of an ACL.
const READ_BYTES: usize = 32;

/// The requests of one log entry.
#[derive(Default)]
pub(super) struct NextBatch {
    /// The writes. Each run of reads is represented by a `Write::Barrier`, which marks the point at
    /// which the reads are served.
    pub(super) writes: Vec<Write>,
    pub(super) requests: usize,
    /// The number of reads at the end that are served after the entry, and not at their barrier.
    pub(super) deferred_reads: usize,
    /// The total size of the requests.
    pub(super) bytes: usize,
}

impl<T> Connection<T> {
    /// Creates a connection without a session.
    pub(super) fn new(now: Time, identities: Arc<[Identity]>) -> Connection<T> {
        Connection {
            session: None,
            is_read_only: false,
            identities,
            queue: VecDeque::new(),
            queued_bytes: 0,
            max_batch_bytes: MAX_BATCH_BYTES,
            in_flight: None,
            synced_reads: 0,
            renewed_at: now,
            ping_due: None,
            interrupted_at: None,
            output: VecDeque::new(),
            output_bytes: 0,
            pinned: Default::default(),
            backlog: Backlog::default(),
            event_steps: 0,
            has_skipped_events: false,
            is_closed: false,
        }
    }

    /// Queues `output` behind the events below `position`.
    pub(super) fn send(&mut self, position: u64, output: Output<T>) {
        self.output_bytes += output.cost_bytes();
        self.pinned[0].bytes += output.pinned_bytes();
        self.output.push_back((position, output));
    }

    pub(super) fn pop(&mut self) -> Pending<T> {
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.requests = in_flight.requests.saturating_sub(1);
        }
        self.synced_reads = self.synced_reads.saturating_sub(1);
        let pending = self.queue.pop_front().expect("a response has a request");
        self.queued_bytes -= pending.bytes;
        pending
    }

    /// The time at which the connection must be polled again, even if nothing else happens.
    pub(super) fn poll_at(&self) -> Option<Time> {
        let at_once = self.has_skipped_events.then_some(Time(0));
        at_once.or(self.interrupted_at).or(self.ping_due)
    }

    /// Whether there is a request that the current poll may serve or propose.
    pub(super) fn can_serve(&self) -> bool {
        !self.queue.is_empty()
            && self.output_bytes < MAX_OUTPUT_BYTES
            && self.interrupted_at.is_none()
    }

    /// Serves the request at the front of the queue, which must be a read. Returns false if the
    /// read is unfinished, and stays in the queue.
    pub(super) fn serve_read(
        &mut self,
        id: u64,
        position: u64,
        tree: &Arc<Tree>,
        watches: &mut Watches,
        access: &mut Access<'_>,
    ) -> bool {
        let session = self.session.map_or(0, |session| session.id);
        let checked_bytes = access.checked_bytes();
        let mut reading =
            ReadContext { tree, watches, connection: id, session, access, missed: Vec::new() };
        let is_finished = match &mut self.queue[0].request {
            Request::Read(Read::SetWatches(watches)) => reading.restore_watches(watches),
            _ => true,
        };
        for (event, path) in reading.missed.drain(..) {
            self.send(position, Output::Event { zxid: -1, event, path });
        }
        if !is_finished {
            return false;
        }
        let Pending { tag, request: Request::Read(read), bytes, identities, .. } = self.pop()
        else {
            unreachable!("the oldest request is a read")
        };
        let result = match read {
            Read::Multi(reads) if is_deferred(&reads) => {
                let deferred = DeferredReads { reads, tree: tree.clone(), identities };
                Ok(Response::Deferred(Box::new(deferred)))
            }
            read => reading.serve(read),
        };
        // Count the request's size as output, because its tag may hold the body of the response.
        self.output_bytes += bytes + reading.access.checked_bytes() - checked_bytes;
        self.send(position, Output::Response { tag, zxid: tree.zxid(), result });
        true
    }

    /// Moves the writes of the oldest requests into a list for one log entry. The work of the reads
    /// among them is estimated from `tree`.
    pub(super) fn next_batch(&mut self, tree: &Tree, max_bytes: usize) -> NextBatch {
        let mut batch = NextBatch::default();
        let Some(identities) = self.queue.front().map(|first| first.identities.clone()) else {
            return batch;
        };
        let mut barrier_bytes = 0_usize;
        for pending in &mut self.queue {
            // A new quota ends the batch, so that one entry takes at most one pass over the tree.
            if batch.bytes >= max_bytes
                || batch.writes.last().is_some_and(Write::may_add_quota)
                || !Arc::ptr_eq(&pending.identities, &identities)
            {
                break;
            }
            match &mut pending.request {
                // A deferred read must not see the connection's later writes.
                Request::Write(_) if batch.deferred_reads > 0 => break,
                Request::Write(write) => {
                    batch.writes.push(std::mem::replace(write, Write::Barrier));
                }
                Request::Read(read) => {
                    barrier_bytes = barrier_bytes.saturating_add(work_bytes(read, tree));
                    batch.deferred_reads += usize::from(barrier_bytes > MAX_BARRIER_BYTES);
                    if !matches!(batch.writes.last(), Some(Write::Barrier)) {
                        batch.writes.push(Write::Barrier);
                    }
                }
            }
            batch.requests += 1;
            batch.bytes += pending.bytes;
        }
        batch
    }
}

/// Estimates the work of serving a read, as the size of an ACL that takes as long to check.
fn work_bytes(read: &Read, tree: &Tree) -> usize {
    match read {
        Read::Exists { path, .. }
        | Read::GetData { path, .. }
        | Read::GetChildren { path, .. }
        | Read::GetAcl { path }
        | Read::GetAllChildrenNumber { path } => {
            READ_BYTES + tree.get(path).map_or(0, Node::acl_bytes)
        }
        Read::AddWatch { .. } | Read::CheckWatches { .. } | Read::GetEphemerals { .. } => {
            READ_BYTES
        }
        Read::Multi(_) | Read::SetWatches(_) => usize::MAX,
        Read::Sync | Read::Ping | Read::Reply(_) => 0,
    }
}
