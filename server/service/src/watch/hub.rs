//! The channels between watch streams and the dispatcher thread, which owns all watches of this
//! member.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use tenure_store::watch::{StreamId, WatchRequest, WatchResponse};
use tenure_store::{Caller, UserRejection};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::admission::client_id::ClientId;
use crate::admission::memory_budget::Reservation;
use crate::context::RequestContext;
use crate::error::Error;
use crate::watch::census::{Census, WatchedKeys};

/// Capacity of the channel that carries responses from the dispatcher to one watch stream. Further
/// responses stay queued in the dispatcher.
const OUTBOX_RESPONSES: usize = 16;
/// Maximum number of requests that one watch stream may have in flight to the watch dispatcher.
const MAX_COMMANDS_IN_FLIGHT: usize = 64;

/// A watch response on its way from the dispatcher to a stream, with the memory that is charged for
/// it.
pub struct Outgoing {
    /// The response to send to the client.
    pub response: WatchResponse,
    /// The memory that is charged to the client if the events belong to a revision with very many
    /// changes, which all watches share. Keep the reservation until the response has been sent.
    pub reserved: Option<Reservation>,
}

/// A command from a watch stream to the dispatcher.
pub(super) enum WatchCommand {
    Open {
        stream: StreamId,
        outbox: mpsc::Sender<Outgoing>,
        status: Arc<StreamStatus>,
        /// The reservation that charges the memory of the stream's watches to the client; `None` if
        /// the member itself opened the stream.
        reserved: Option<Reservation>,
        client: ClientId,
        keys: Arc<WatchedKeys>,
    },
    /// A request that the dispatcher executes in the stream's turn, after the earlier ones.
    Request {
        stream: StreamId,
        request: StreamRequest,
        permit: Option<OwnedSemaphorePermit>,
    },
    /// Ends the stream with an error.
    End {
        stream: StreamId,
        why: Error,
    },
    /// Signals that the stream's channel of responses, which was full, has space again.
    Writable {
        stream: StreamId,
    },
    Close {
        stream: StreamId,
    },
}

/// A request on a watch stream.
pub(super) enum StreamRequest {
    Create {
        request: WatchRequest,
        /// The [number of changes](tenure_store::Users::changes) of the users that have authorized
        /// the watch.
        authorized_at: u64,
    },
    /// Responds that the client is not authorized for the watch that it has requested.
    Refuse(UserRejection),
    Cancel(i64),
    Progress,
    /// Reports each watch's progress, and ends the stream with an error once all responses are
    /// sent.
    Finish(Error),
}

/// A handle to the watch dispatcher, through which watch streams are opened.
#[derive(Clone)]
pub struct Hub {
    commands: mpsc::UnboundedSender<WatchCommand>,
    next_stream: Arc<AtomicU64>,
    census: Census,
}

impl Hub {
    /// Creates a hub, and the receiver from which the dispatcher reads its commands.
    pub(super) fn new() -> (Hub, mpsc::UnboundedReceiver<WatchCommand>) {
        let (commands, queue) = mpsc::unbounded_channel();
        (
            Hub { commands, next_stream: Arc::new(AtomicU64::new(1)), census: Census::default() },
            queue,
        )
    }

    /// Opens a watch stream for the client of `context`, and returns its two halves. The stream has
    /// no watches yet. It ends if the caller later loses the permission for one of them.
    pub fn open(&self, context: &RequestContext) -> (Requests, Responses) {
        let responses = self.open_stream(context);
        let window = Arc::new(Semaphore::new(MAX_COMMANDS_IN_FLIGHT));
        (
            Requests {
                stream: responses.stream,
                hub: self.clone(),
                context: context.clone(),
                window,
                permit: None,
            },
            responses,
        )
    }

    fn open_stream(&self, context: &RequestContext) -> Responses {
        let user = if let Some(Caller::User { name, .. }) = context.caller() {
            Some(&**name)
        } else {
            None
        };
        let stream = StreamId(self.next_stream.fetch_add(1, Ordering::Relaxed));
        let (outbox, queue) = mpsc::channel(OUTBOX_RESPONSES);
        let status = Arc::new(StreamStatus::default());
        let reserved = context.reservation();
        self.send(WatchCommand::Open {
            stream,
            outbox,
            status: status.clone(),
            reserved,
            client: context.client_id(),
            keys: self.census.open(stream, context.origin(), user),
        });
        Responses { stream, queue, status, hub: self.clone() }
    }

    /// Opens a stream with a fixed set of watches for the server's internal use, such as waiting
    /// for a lock.
    pub fn watch(&self, context: &RequestContext, requests: Vec<WatchRequest>) -> Responses {
        let responses = self.open_stream(context);
        for request in requests {
            let request = StreamRequest::Create { request, authorized_at: u64::MAX };
            self.send(WatchCommand::Request { stream: responses.stream, request, permit: None });
        }
        responses
    }

    pub(crate) fn census(&self) -> &Census {
        &self.census
    }

    /// Returns the open streams of the user `name`.
    pub(crate) fn streams_of(&self, name: &str) -> Vec<StreamId> {
        self.census.streams_of(name)
    }

    /// Ends the given streams, unless they have ended already.
    pub(crate) fn end_streams(&self, streams: &[StreamId]) {
        for &stream in streams {
            self.send(WatchCommand::End { stream, why: Error::Revoked });
        }
    }

    /// Sends a command to the dispatcher.
    ///
    /// The channel can be unbounded because each stream may have only a limited number of
    /// unfinished requests. A failure is ignored: if the dispatcher has ended, all streams have
    /// ended too.
    pub(super) fn send(&self, command: WatchCommand) {
        let _ = self.commands.send(command);
    }
}

/// The request half of a watch stream. [`Requests::ready`] must be awaited before each request, or
/// the request panics.
pub struct Requests {
    stream: StreamId,
    hub: Hub,
    context: RequestContext,
    window: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Requests {
    /// Waits until the stream may send another request to the dispatcher. The caller applies
    /// backpressure by not reading from the client in the meantime.
    ///
    /// # Errors
    ///
    /// [`Error::Overloaded`] if the client's memory budget cannot cover its unread requests during
    /// the wait.
    pub async fn ready(&mut self) -> Result<(), Error> {
        if self.permit.is_none() {
            let _unread = if self.window.available_permits() > 0 {
                None
            } else {
                self.context.reserve_unread()?
            };
            self.permit =
                Some(self.window.clone().acquire_owned().await.map_err(|_| Error::STOPPED)?);
        }
        Ok(())
    }

    /// Creates a watch. `authorized_at` is the [number of changes](tenure_store::Users::changes) of
    /// the users that have authorized it. If they have changed since, it is authorized again.
    pub fn create(&mut self, request: WatchRequest, authorized_at: u64) {
        self.send(StreamRequest::Create { request, authorized_at });
    }

    /// Rejects a request to create a watch for which the client is not authorized. The rejection
    /// keeps its place among the stream's responses.
    pub fn refuse(&mut self, why: UserRejection) {
        self.send(StreamRequest::Refuse(why));
    }

    /// Cancels a watch.
    pub fn cancel(&mut self, watch_id: i64) {
        self.send(StreamRequest::Cancel(watch_id));
    }

    /// Requests a progress notification.
    pub fn request_progress(&mut self) {
        self.send(StreamRequest::Progress);
    }

    /// Ends the stream with an error.
    pub fn end(self, why: Error) {
        self.hub.send(WatchCommand::End { stream: self.stream, why });
    }

    /// Ends the stream with an error, after a progress notification for each watch. A client
    /// resumes from its last response, which for an idle watch is often older than a compaction.
    pub fn finish(self, why: Error) {
        let request = StreamRequest::Finish(why);
        self.hub.send(WatchCommand::Request { stream: self.stream, request, permit: None });
    }

    fn send(&mut self, request: StreamRequest) {
        let permit = Some(self.permit.take().expect("the stream was ready"));
        self.hub.send(WatchCommand::Request { stream: self.stream, request, permit });
    }
}

/// The state that the dispatcher and one watch stream share, besides the channel of responses.
#[derive(Default)]
pub(super) struct StreamStatus {
    /// Whether the dispatcher has found the stream's channel of responses full, and waits for a
    /// `Writable` command.
    pub(super) is_full: AtomicBool,
    /// The error that ended the stream. It is unset if the stream ends because the member stops.
    why: OnceLock<Error>,
}

impl StreamStatus {
    /// Records the error that ends the stream, unless one is recorded already.
    pub(super) fn set_error(&self, error: Error) {
        let _ = self.why.set(error);
    }
}

/// The response half of a watch stream. Dropping it removes the stream's watches.
pub struct Responses {
    stream: StreamId,
    queue: mpsc::Receiver<Outgoing>,
    status: Arc<StreamStatus>,
    hub: Hub,
}

impl Responses {
    /// Polls for the next response. An error means that the stream has ended, and gives the reason.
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

    /// Waits for the next response. An error means that the stream has ended, and gives the reason.
    pub async fn next(&mut self) -> Result<WatchResponse, Error> {
        poll_fn(|context| self.poll_next(context)).await.map(|outgoing| outgoing.response)
    }
}

impl Drop for Responses {
    fn drop(&mut self) {
        self.hub.census.close(self.stream);
        self.hub.send(WatchCommand::Close { stream: self.stream });
    }
}
