//! How watch streams reach the thread that holds all watches of this member.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use tenure_api::ApiError;
use tenure_store::UserRejection;
use tenure_store::watch::{StreamId, WatchRequest, WatchResponse};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::Status;

use crate::admission::memory_budget::Reservation;

/// How many responses a stream may have ready, in addition to those that wait with its watches.
const OUTBOX_RESPONSES: usize = 16;

/// A response on its way to a stream.
pub(super) struct Outgoing {
    pub(super) response: WatchResponse,
    /// The client's share of the memory of a large revision.
    pub(super) reserved: Option<Reservation>,
}

/// What clients' streams ask of the hub.
pub(super) enum WatchCommand {
    Open {
        stream: StreamId,
        outbox: mpsc::Sender<Outgoing>,
        status: Arc<StreamStatus>,
        /// For the watches of a client.
        reserved: Option<Reservation>,
    },
    Create {
        stream: StreamId,
        request: WatchRequest,
        permit: OwnedSemaphorePermit,
    },
    /// The client may not have the watch that it has asked for.
    Refuse {
        stream: StreamId,
        why: UserRejection,
        permit: OwnedSemaphorePermit,
    },
    Cancel {
        stream: StreamId,
        watch_id: i64,
        permit: OwnedSemaphorePermit,
    },
    Progress {
        stream: StreamId,
        permit: OwnedSemaphorePermit,
    },
    /// The stream ends with an error.
    End {
        stream: StreamId,
        why: ApiError,
    },
    /// There is room in the outbox again.
    Writable {
        stream: StreamId,
    },
    Close {
        stream: StreamId,
    },
}

/// Opens watch streams.
#[derive(Clone)]
pub(crate) struct Hub {
    commands: mpsc::UnboundedSender<WatchCommand>,
    next_stream: Arc<AtomicU64>,
}

impl Hub {
    /// The thread has the other end.
    pub(super) fn new() -> (Hub, mpsc::UnboundedReceiver<WatchCommand>) {
        let (commands, queue) = mpsc::unbounded_channel();
        (Hub { commands, next_stream: Arc::new(AtomicU64::new(1)) }, queue)
    }

    /// Opens a stream, which has no watches yet.
    pub(super) fn open(&self) -> Responses {
        let stream = StreamId(self.next_stream.fetch_add(1, Ordering::Relaxed));
        let (outbox, queue) = mpsc::channel(OUTBOX_RESPONSES);
        let status = Arc::new(StreamStatus::default());
        let reserved = Reservation::for_current_client();
        self.send(WatchCommand::Open { stream, outbox, status: status.clone(), reserved });
        Responses { stream, queue, status, hub: self.clone() }
    }

    /// Watches for the member's own use, in a separate stream.
    pub(crate) fn watch(&self, requests: Vec<WatchRequest>) -> Responses {
        let responses = self.open();
        let permits = Arc::new(Semaphore::new(requests.len()));
        for request in requests {
            let permit = permits.clone().try_acquire_owned().expect("there is one for each");
            self.send(WatchCommand::Create { stream: responses.stream, request, permit });
        }
        responses
    }

    /// Permits limit the requests of clients. If the thread has ended, all streams have ended too.
    pub(super) fn send(&self, command: WatchCommand) {
        let _ = self.commands.send(command);
    }
}

/// What the thread and a stream share in addition to the responses.
#[derive(Default)]
pub(super) struct StreamStatus {
    /// The thread has found the outbox full.
    pub(super) is_full: AtomicBool,
    /// Why the stream has ended, if not because the member stops.
    why: OnceLock<Status>,
}

impl StreamStatus {
    /// The stream ends when this is dropped.
    pub(super) fn set_error(&self, status: Status) {
        let _ = self.why.set(status);
    }
}

/// The receiving end of a stream. Its watches are removed when this is dropped.
pub(crate) struct Responses {
    pub(super) stream: StreamId,
    queue: mpsc::Receiver<Outgoing>,
    status: Arc<StreamStatus>,
    hub: Hub,
}

impl Responses {
    /// The next response, or why there will be none.
    pub(super) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Outgoing, Status>> {
        let response = ready!(self.queue.poll_recv(context));
        if self.status.is_full.swap(false, Ordering::SeqCst) {
            self.hub.send(WatchCommand::Writable { stream: self.stream });
        }
        Poll::Ready(response.ok_or_else(|| {
            let why = self.status.why.get().cloned();
            why.unwrap_or_else(|| ApiError::Stopped.into())
        }))
    }

    /// Waits for the next response.
    pub(crate) async fn next(&mut self) -> Result<WatchResponse, Status> {
        poll_fn(|context| self.poll_next(context)).await.map(|outgoing| outgoing.response)
    }
}

impl Drop for Responses {
    fn drop(&mut self) {
        self.hub.send(WatchCommand::Close { stream: self.stream });
    }
}
