//! How watch streams reach the thread that holds all watches of this member.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use tenure_store::UserRejection;
use tenure_store::watch::{StreamId, WatchRequest, WatchResponse};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::admission::memory_budget::{self, Reservation};
use crate::error::Error;

/// How many responses a stream may have ready, in addition to those that wait with its watches.
const OUTBOX_RESPONSES: usize = 16;
/// How many requests of a stream may be on their way to the dispatcher.
const MAX_COMMANDS_IN_FLIGHT: usize = 64;

/// A response on its way to a stream.
pub struct Outgoing {
    /// The response.
    pub response: WatchResponse,
    /// The client's share of the memory of a large revision.
    pub reserved: Option<Reservation>,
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
        why: Error,
    },
    /// There is space in the outbox again.
    Writable {
        stream: StreamId,
    },
    Close {
        stream: StreamId,
    },
}

/// Opens watch streams.
#[derive(Clone)]
pub struct Hub {
    commands: mpsc::UnboundedSender<WatchCommand>,
    next_stream: Arc<AtomicU64>,
}

impl Hub {
    /// The thread has the other end.
    pub(super) fn new() -> (Hub, mpsc::UnboundedReceiver<WatchCommand>) {
        let (commands, queue) = mpsc::unbounded_channel();
        (Hub { commands, next_stream: Arc::new(AtomicU64::new(1)) }, queue)
    }

    /// Opens a stream for the current client. It has no watches yet.
    pub fn open(&self) -> (Requests, Responses) {
        let responses = self.open_stream();
        let window = Arc::new(Semaphore::new(MAX_COMMANDS_IN_FLIGHT));
        (Requests { stream: responses.stream, hub: self.clone(), window, permit: None }, responses)
    }

    fn open_stream(&self) -> Responses {
        let stream = StreamId(self.next_stream.fetch_add(1, Ordering::Relaxed));
        let (outbox, queue) = mpsc::channel(OUTBOX_RESPONSES);
        let status = Arc::new(StreamStatus::default());
        let reserved = Reservation::for_current_client();
        self.send(WatchCommand::Open { stream, outbox, status: status.clone(), reserved });
        Responses { stream, queue, status, hub: self.clone() }
    }

    /// Watches for the member's own use, in a separate stream.
    pub fn watch(&self, requests: Vec<WatchRequest>) -> Responses {
        let responses = self.open_stream();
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

/// The sending end of a client's stream. Each request needs a call of [`Requests::ready`] before
/// it.
pub struct Requests {
    stream: StreamId,
    hub: Hub,
    window: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Requests {
    /// Waits until the stream may have another request. Not reading from the client meanwhile gives
    /// it backpressure.
    pub async fn ready(&mut self) -> Result<(), Error> {
        if self.permit.is_none() {
            let _unread =
                if self.window.available_permits() > 0 { None } else { memory_budget::unread()? };
            self.permit =
                Some(self.window.clone().acquire_owned().await.map_err(|_| Error::STOPPED)?);
        }
        Ok(())
    }

    /// Creates a watch.
    pub fn create(&mut self, request: WatchRequest) {
        self.send(|stream, permit| WatchCommand::Create { stream, request, permit });
    }

    /// Responds to a request for a watch that the client may not have.
    pub fn refuse(&mut self, why: UserRejection) {
        self.send(|stream, permit| WatchCommand::Refuse { stream, why, permit });
    }

    /// Cancels a watch.
    pub fn cancel(&mut self, watch_id: i64) {
        self.send(|stream, permit| WatchCommand::Cancel { stream, watch_id, permit });
    }

    /// Requests a progress notification.
    pub fn request_progress(&mut self) {
        self.send(|stream, permit| WatchCommand::Progress { stream, permit });
    }

    /// Ends the stream with an error.
    pub fn end(self, why: Error) {
        self.hub.send(WatchCommand::End { stream: self.stream, why });
    }

    fn send(&mut self, command: impl FnOnce(StreamId, OwnedSemaphorePermit) -> WatchCommand) {
        self.hub.send(command(self.stream, self.permit.take().expect("the stream was ready")));
    }
}

/// What the thread and a stream share in addition to the responses.
#[derive(Default)]
pub(super) struct StreamStatus {
    /// The thread has found the outbox full.
    pub(super) is_full: AtomicBool,
    /// Why the stream has ended, if not because the member stops.
    why: OnceLock<Error>,
}

impl StreamStatus {
    /// Sets why the stream ends.
    pub(super) fn set_error(&self, error: Error) {
        let _ = self.why.set(error);
    }
}

/// The receiving end of a stream. Its watches are removed when this is dropped.
pub struct Responses {
    stream: StreamId,
    queue: mpsc::Receiver<Outgoing>,
    status: Arc<StreamStatus>,
    hub: Hub,
}

impl Responses {
    /// The next response, or why there will be none.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Outgoing, Error>> {
        let response = ready!(self.queue.poll_recv(context));
        if self.status.is_full.swap(false, Ordering::SeqCst) {
            self.hub.send(WatchCommand::Writable { stream: self.stream });
        }
        Poll::Ready(response.ok_or_else(|| {
            let why = self.status.why.get().cloned();
            why.unwrap_or(Error::STOPPED)
        }))
    }

    /// Waits for the next response.
    pub async fn next(&mut self) -> Result<WatchResponse, Error> {
        poll_fn(|context| self.poll_next(context)).await.map(|outgoing| outgoing.response)
    }
}

impl Drop for Responses {
    fn drop(&mut self) {
        self.hub.send(WatchCommand::Close { stream: self.stream });
    }
}
