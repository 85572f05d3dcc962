//! A gRPC channel that balances, reconnects and retries as etcd's Go client does.
//!
//! How a member steers clients away depends on these details, in which tonic differs: it neither
//! waits for the HTTP/2 handshake nor retries. Source: clientv3 3.7.3, and grpc-go's `round_robin`.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{Builder, Connection, ResponseFuture, SendRequest};
use h2::{Reason, RecvStream, SendStream};
use prost::Message;
use tenure_net::socket::Socket;
use tenure_runtime::Host;
use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Code, Status};

use crate::server::{CLIENT_PORT, url};

/// The pause before the next attempt of a call.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(25);
const MAX_ATTEMPTS: usize = 100;
/// The messages after which the Go client knows that a write was not sent.
const NOT_SENT: [&str; 2] = ["there is no connection available", "there is no address available"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const WINDOW_BYTES: u32 = 1 << 20;
/// The size of the prefix of a gRPC message: a flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

/// The errors after which a call is repeated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    /// Only those which say that the call was not sent.
    Write,
    /// All with the code `Unavailable`.
    Read,
}

/// The connections of one client, one to each of its endpoints.
pub(super) struct Channel {
    /// The connections that have completed the handshake, and have not received a GOAWAY.
    ready: RefCell<Vec<Option<SendRequest<Bytes>>>>,
    became_ready: Notify,
    /// The round-robin counter.
    turn: Cell<usize>,
}

/// One gRPC call. Dropping it cancels the call.
pub(super) struct Stream {
    requests: SendStream<Bytes>,
    head: ResponseFuture,
    body: Option<RecvStream>,
    received: BytesMut,
    /// Whether the server has rejected the stream without looking at it.
    is_unprocessed: bool,
}

impl Channel {
    /// Connects to the servers with the indexes in `endpoints`, and waits for all handshakes, so
    /// that the first calls go to the endpoints in their order.
    pub(super) async fn connect(host: &Host, endpoints: &[usize]) -> Rc<Channel> {
        let channel = Rc::new(Channel {
            ready: vec![None; endpoints.len()].into(),
            became_ready: Notify::new(),
            turn: 0.into(),
        });
        for (slot, &member) in endpoints.iter().enumerate() {
            spawn_local(channel.clone().stay_connected(host.clone(), slot, member));
        }
        while channel.ready.borrow().iter().any(Option::is_none) {
            channel.became_ready.notified().await;
        }
        channel
    }

    /// Makes a unary call, with retries. `limit` is the time for all attempts together.
    pub(super) async fn call<R: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        retry: Retry,
        limit: Duration,
    ) -> Result<R, Status> {
        let deadline = Instant::now() + limit;
        let attempts = async {
            for _ in 1..MAX_ATTEMPTS {
                match self.attempt(method, request, deadline).await {
                    Err(status) if retry.covers(&status) => sleep(RETRY_DELAY).await,
                    result => return result,
                }
            }
            self.attempt(method, request, deadline).await
        };
        let too_late = |_| Err(Status::deadline_exceeded("no response in time"));
        timeout_at(deadline, attempts).await.unwrap_or_else(too_late)
    }

    async fn attempt<R: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        deadline: Instant,
    ) -> Result<R, Status> {
        let mut may_repeat = true;
        loop {
            let mut stream = self.open(method, Some(deadline), false).await;
            stream.send(request, true);
            let result = stream.receive().await;
            // gRPC itself repeats an unprocessed call, but only once.
            if !(stream.is_unprocessed && std::mem::take(&mut may_repeat)) {
                // Dropping the stream before its trailers would reset it.
                if result.is_ok() {
                    let _ = stream.fill().await;
                }
                return result;
            }
        }
    }

    /// Opens a stream on the next ready connection, and waits if there is none.
    pub(super) async fn open(
        &self,
        method: &str,
        deadline: Option<Instant>,
        requires_leader: bool,
    ) -> Stream {
        loop {
            let mut connection = self.pick().await;
            let mut request = http::Request::post(format!("http://member/{method}"))
                .header("content-type", "application/grpc")
                .header("te", "trailers")
                .header("user-agent", "grpc-go/1.79.3")
                .header("client-api-version", "3.7");
            if let Some(deadline) = deadline {
                let remaining_ms = (deadline - Instant::now()).as_millis();
                request = request.header("grpc-timeout", format!("{remaining_ms}m"));
            }
            if requires_leader {
                request = request.header("hasleader", "true");
            }
            match connection.send_request(request.body(()).expect("valid headers"), false) {
                Ok((head, requests)) => {
                    let received = BytesMut::new();
                    return Stream { requests, head, body: None, received, is_unprocessed: false };
                }
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn pick(&self) -> SendRequest<Bytes> {
        loop {
            let mut ready: Vec<_> = self.ready.borrow().iter().flatten().cloned().collect();
            if !ready.is_empty() {
                let turn = self.turn.replace(self.turn.get() + 1);
                return ready.swap_remove(turn % ready.len());
            }
            self.became_ready.notified().await;
        }
    }

    async fn stay_connected(self: Rc<Self>, host: Host, slot: usize, member: usize) {
        let mut backoff = FIRST_BACKOFF;
        loop {
            let Ok(Some((mut sender, mut connection))) =
                timeout(CONNECT_TIMEOUT, handshake(&host, member)).await
            else {
                sleep(backoff).await;
                backoff = backoff * 8 / 5;
                continue;
            };
            backoff = FIRST_BACKOFF;
            self.ready.borrow_mut()[slot] = Some(sender.clone());
            self.became_ready.notify_waiters();
            let has_goaway = poll_fn(|context| {
                if Pin::new(&mut connection).poll(context).is_ready() {
                    return Poll::Ready(false);
                }
                match sender.poll_ready(context) {
                    Poll::Ready(Err(_)) => Poll::Ready(true),
                    _ => Poll::Pending,
                }
            });
            if has_goaway.await {
                tracing::info!("client: GOAWAY from n{}", member + 1);
                // The streams that are open continue.
                spawn_local(connection);
            }
            self.ready.borrow_mut()[slot] = None;
        }
    }
}

/// Connects to a member, and waits for its SETTINGS frame.
async fn handshake(host: &Host, member: usize) -> Option<(SendRequest<Bytes>, Connection<Socket>)> {
    let socket = host.connect(&url(member, CLIENT_PORT)).await.ok()?;
    let (sender, mut connection) = Builder::new()
        // The server's SETTINGS raise this limit, which is how their arrival shows.
        .initial_max_send_streams(0)
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        // h2 forgets cancelled streams by the real clock, which would make runs differ.
        .reset_stream_duration(Duration::from_hours(24))
        .max_concurrent_reset_streams(usize::MAX)
        .handshake(socket)
        .await
        .ok()?;
    let settings = poll_fn(|context| match Pin::new(&mut connection).poll(context) {
        Poll::Ready(_) => Poll::Ready(None),
        Poll::Pending if connection.max_concurrent_send_streams() > 0 => Poll::Ready(Some(())),
        Poll::Pending => Poll::Pending,
    });
    settings.await?;
    Some((sender, connection))
}

impl Retry {
    fn covers(self, status: &Status) -> bool {
        status.code() == Code::Unavailable
            && (self == Self::Read || NOT_SENT.contains(&status.message()))
    }
}

impl Stream {
    /// Sends a message. A failure shows in the next [`Self::receive`].
    pub(super) fn send(&mut self, message: &impl Message, is_last: bool) {
        let mut frame = BytesMut::with_capacity(PREFIX_BYTES + message.encoded_len());
        frame.put_u8(0);
        frame.put_u32(message.encoded_len() as u32);
        message.encode(&mut frame).expect("the buffer grows");
        let _ = self.requests.send_data(frame.freeze(), is_last);
    }

    /// Waits for the next message, or for the status with which the call ends. Cancel safe.
    pub(super) async fn receive<R: Message + Default>(&mut self) -> Result<R, Status> {
        loop {
            if let Some(mut length) = self.received.get(1..PREFIX_BYTES) {
                let end = PREFIX_BYTES + length.get_u32() as usize;
                if self.received.len() >= end {
                    let frame = self.received.split_to(end).freeze();
                    return Ok(R::decode(frame.slice(PREFIX_BYTES..)).expect("a valid response"));
                }
            }
            self.fill().await?;
        }
    }

    async fn fill(&mut self) -> Result<(), Status> {
        let broken = |error: h2::Error| Status::unavailable(error.to_string());
        let Some(body) = &mut self.body else {
            let response = (&mut self.head).await.map_err(|error| {
                self.is_unprocessed =
                    error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM);
                broken(error)
            })?;
            let status = Status::from_header_map(response.headers());
            self.body = Some(response.into_body());
            return status.map_or(Ok(()), Err);
        };
        let Some(data) = body.data().await.transpose().map_err(broken)? else {
            let trailers = body.trailers().await.map_err(broken)?;
            let status = trailers.as_ref().and_then(Status::from_header_map);
            return Err(status.unwrap_or_else(|| Status::internal("no trailers")));
        };
        let _ = body.flow_control().release_capacity(data.len());
        self.received.extend(data);
        Ok(())
    }
}
