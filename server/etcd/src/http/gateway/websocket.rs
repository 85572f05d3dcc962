//! The JSON gateway over WebSocket (RFC 6455), for browsers and other clients that cannot stream a
//! request body.
//!
//! As in etcd, a WebSocket can be opened at any path of the gateway. The client's messages form the
//! body of a POST to that path, and each JSON object of the response is sent as one text message.
//! The token is in `Authorization`, in the subprotocols (`Bearer, TOKEN`) or in the cookie `token`.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Bytes, HttpBody};
use axum::http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version, header};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::{Sink, SinkExt, Stream, StreamExt};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use sha1::{Digest, Sha1};
use tenure_service::admission::memory_budget::Reservation;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tonic::body::Body;
use tonic::{Code, Status};

use super::input::MAX_EXPANSION;
use super::refused;

/// The GUID that the handshake appends to the client's key (RFC 6455 §1.3).
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const BUFFER_BYTES: usize = 4096;
/// The timeout for the closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

type Session = Pin<Box<dyn Future<Output = ()> + Send>>;
/// A function that serves the POST request that a WebSocket session is translated to.
pub(crate) type Post =
    Box<dyn FnOnce(Request<Body>) -> Pin<Box<dyn Future<Output = Response<Body>> + Send>> + Send>;

/// A slot for the WebSocket session that takes over an HTTP/1.1 connection after the upgrade.
#[derive(Clone, Default)]
pub(crate) struct Upgrade(Arc<Mutex<Option<Session>>>);

/// Whether a request is a WebSocket upgrade request.
pub(crate) fn is_requested<B>(request: &Request<B>) -> bool {
    let lists = |name, token: &str| {
        let values =
            request.headers().get_all(name).into_iter().filter_map(|value| value.to_str().ok());
        values
            .flat_map(|value| value.split(','))
            .any(|item| item.trim().eq_ignore_ascii_case(token))
    };
    request.version() == Version::HTTP_11
        && lists(header::UPGRADE, "websocket")
        && lists(header::CONNECTION, "upgrade")
}

/// Returns the value of the cookie `token`.
pub(crate) fn cookie(headers: &HeaderMap) -> Option<&str> {
    let values =
        headers.get_all(header::COOKIE).into_iter().filter_map(|value| value.to_str().ok());
    values
        .flat_map(|value| value.split(';'))
        .find_map(|cookie| cookie.trim().strip_prefix("token="))
}

impl Upgrade {
    /// Responds to the opening handshake, and prepares the session.
    pub(crate) fn accept(
        &self,
        mut request: Request<Incoming>,
        reserved: Arc<Reservation>,
        max_message_bytes: usize,
        post: Post,
    ) -> Response<Body> {
        let switched = hyper::upgrade::on(&mut request);
        let (mut parts, _) = request.into_parts();
        let headers = &parts.headers;
        let is_valid = parts.method == Method::GET
            && headers.get(header::SEC_WEBSOCKET_VERSION).is_some_and(|it| it == "13");
        let key = if is_valid { headers.get(header::SEC_WEBSOCKET_KEY) } else { None };
        let Some(key) = key else {
            return refused(
                StatusCode::BAD_REQUEST,
                Code::InvalidArgument,
                "invalid WebSocket handshake",
            );
        };
        let accept = BASE64_STANDARD
            .encode(Sha1::new().chain_update(key).chain_update(KEY_SUFFIX).finalize());
        let mut response = Response::builder()
            .status(StatusCode::SWITCHING_PROTOCOLS)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_ACCEPT, accept);
        let protocols =
            headers.get(header::SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok());
        let bearer = protocols.and_then(|protocols| protocols.strip_prefix("Bearer"));
        if bearer.is_some() {
            response = response.header(header::SEC_WEBSOCKET_PROTOCOL, "Bearer");
        }
        let credential = cookie(headers).or_else(|| Some(bearer?.strip_prefix(',')?.trim()));
        if let Some(value) = credential.and_then(|text| HeaderValue::from_str(text).ok()) {
            parts.headers.insert(header::AUTHORIZATION, value);
        }
        // As with HTTP/2, the connection outlives the body of the request.
        (parts.method, parts.version) = (Method::POST, Version::HTTP_2);
        let call = move |body| post(Request::from_parts(parts, body));
        let session =
            serve(switched, reserved, max_message_bytes.saturating_mul(MAX_EXPANSION), call);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::pin(session));
        response.body(Body::empty()).expect("the headers are valid")
    }

    /// Runs the WebSocket session, if one was accepted. Call this only after the HTTP connection
    /// has ended.
    pub(crate) async fn run(self) {
        let session = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(session) = session {
            session.await;
        }
    }
}

async fn serve<F>(
    upgraded: OnUpgrade,
    reserved: Arc<Reservation>,
    max_bytes: usize,
    respond: impl FnOnce(Body) -> F,
) where
    F: Future<Output = Response<Body>>,
{
    let Ok(upgraded) = upgraded.await else { return };
    let (reader, writer) = tokio::io::split(TokioIo::new(upgraded));
    let pending_bytes = Arc::new(AtomicUsize::new(0));
    let reader = Charged {
        reader,
        reserved: Reservation::new(reserved.client().clone()),
        pending_bytes: pending_bytes.clone(),
        peak_bytes: 0,
    };
    let config = WebSocketConfig::default()
        .read_buffer_size(BUFFER_BYTES)
        .write_buffer_size(0)
        .max_write_buffer_size(4 * max_bytes)
        .max_frame_size(Some(max_bytes))
        .max_message_size(Some(max_bytes));
    let socket = WebSocketStream::from_raw_socket(
        tokio::io::join(reader, writer),
        Role::Server,
        Some(config),
    );
    let (mut sink, mut stream) = socket.await.split();
    let (requests, mut queue) = mpsc::channel(1);
    let body =
        axum::body::Body::from_stream(futures_util::stream::poll_fn(move |cx| queue.poll_recv(cx)));
    let mut response =
        Box::pin(async { send(respond(Body::new(body)).await.into_body(), &mut sink).await });
    tokio::select! {
        () = receive(&mut stream, requests, &pending_bytes) => {}
        _ = &mut response => {}
    }
    drop(response);
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, sink.close()).await;
}

/// Forwards the client's messages to `requests` until the client closes the connection.
async fn receive(
    mut stream: impl Stream<Item = Result<Message, Error>> + Unpin,
    requests: mpsc::Sender<Result<Bytes, Status>>,
    pending_bytes: &AtomicUsize,
) {
    while let Some(Ok(message)) = stream.next().await {
        if message.is_text() || message.is_binary() {
            pending_bytes.store(0, Ordering::Relaxed);
            // A unary call ignores all messages after the first.
            let _ = requests.send(Ok(message.into_data())).await;
        } else {
            // A control frame may arrive between the fragments of a message, so subtract only its
            // own size. The header of a client's control frame has 6 bytes.
            let pending = pending_bytes.load(Ordering::Relaxed);
            pending_bytes.store(pending.saturating_sub(6 + message.len()), Ordering::Relaxed);
        }
    }
}

/// Sends each JSON object of a response as one WebSocket message. A large object is sent in
/// fragments.
async fn send(
    mut body: Body,
    sink: &mut (impl Sink<Message, Error = Error> + Unpin),
) -> Result<(), Error> {
    let mut kind = Data::Text;
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let mut text = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
        let ends_line = text.ends_with(b"\n");
        text.truncate(text.len() - usize::from(ends_line));
        let is_final = ends_line || body.is_end_stream();
        sink.send(Message::Frame(Frame::message(text, OpCode::Data(kind), is_final))).await?;
        kind = if is_final { Data::Text } else { Data::Continue };
    }
    if kind == Data::Continue {
        sink.send(Message::Frame(Frame::message(Bytes::new(), OpCode::Data(kind), true))).await?;
    }
    Ok(())
}

/// A reader that charges the WebSocket library's read buffer to the client's memory budget. That
/// buffer grows to the size of the largest message.
struct Charged<R> {
    reader: R,
    reserved: Reservation,
    /// The number of bytes read since the last complete message.
    pending_bytes: Arc<AtomicUsize>,
    peak_bytes: usize,
}

impl<R: AsyncRead + Unpin> AsyncRead for Charged<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(cx, buffer))?;
        let read = buffer.filled().len() - before;
        let peak_bytes =
            self.peak_bytes.max(self.pending_bytes.fetch_add(read, Ordering::Relaxed) + read);
        self.peak_bytes = peak_bytes;
        Poll::Ready(self.reserved.set(peak_bytes).map_err(io::Error::other))
    }
}
