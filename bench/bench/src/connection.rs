//! A minimal gRPC client on one HTTP/2 connection, which many load clients share.
//!
//! It supports unary and bidirectional streaming calls. Each message has a five-byte prefix, and a
//! call's status is in the trailers of its response.
//!
//! Source: the gRPC document "gRPC over HTTP2".

use std::{fmt, mem};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::uri::Authority;
use http::{HeaderMap, Request, Uri};
use prost::Message;
use tenure_net::{Url, socket};
use tokio::io::{AsyncRead, AsyncWrite, BufWriter};
use tokio::task::AbortHandle;

/// The size of a gRPC message's prefix: a one-byte compression flag, and a four-byte length.
const PREFIX_BYTES: usize = 5;
/// The HTTP/2 flow-control window. It is large enough that no response ever waits for it.
const WINDOW_BYTES: u32 = 1 << 30;
/// The size of the write buffer. Requests that are ready at the same time are written with one
/// system call, as in grpc-go. Without the buffer, h2 makes a system call for each message of 256
/// bytes or more.
const WRITE_BYTES: usize = 32 << 10;

/// A gRPC method that the load generator calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rpc {
    Put,
    Range,
    Txn,
    Watch,
    LeaseGrant,
    LeaseKeepAlive,
    Lock,
    Unlock,
    Status,
}

impl Rpc {
    /// All methods in the order of their definition, so that `rpc as usize` is an index into this
    /// array.
    const ALL: [Rpc; 9] = [
        Rpc::Put,
        Rpc::Range,
        Rpc::Txn,
        Rpc::Watch,
        Rpc::LeaseGrant,
        Rpc::LeaseKeepAlive,
        Rpc::Lock,
        Rpc::Unlock,
        Rpc::Status,
    ];

    fn path(self) -> &'static str {
        match self {
            Rpc::Put => "/etcdserverpb.KV/Put",
            Rpc::Range => "/etcdserverpb.KV/Range",
            Rpc::Txn => "/etcdserverpb.KV/Txn",
            Rpc::Watch => "/etcdserverpb.Watch/Watch",
            Rpc::LeaseGrant => "/etcdserverpb.Lease/LeaseGrant",
            Rpc::LeaseKeepAlive => "/etcdserverpb.Lease/LeaseKeepAlive",
            Rpc::Lock => "/v3lockpb.Lock/Lock",
            Rpc::Unlock => "/v3lockpb.Lock/Unlock",
            Rpc::Status => "/etcdserverpb.Maintenance/Status",
        }
    }
}

/// The reason why a call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallError {
    /// The server returned an error status, or reset the call's stream.
    Refused(String),
    /// The connection cannot be used any more.
    Broken(String),
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::Refused(text) => f.write_str(text),
            CallError::Broken(text) => write!(f, "the connection broke: {text}"),
        }
    }
}

impl std::error::Error for CallError {}

impl From<h2::Error> for CallError {
    fn from(error: h2::Error) -> CallError {
        // A single stream may be reset; if the whole connection is closed, there is an I/O error or
        // a GOAWAY frame.
        let text = error.to_string();
        if error.is_reset() { CallError::Refused(text) } else { CallError::Broken(text) }
    }
}

/// An HTTP/2 connection to one endpoint.
pub(crate) struct Connection {
    /// The prebuilt URI and headers of each method's requests, indexed by `Rpc`.
    heads: [Request<()>; Rpc::ALL.len()],
    requests: SendRequest<Bytes>,
    driver: AbortHandle,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Connection {
    /// Connects to `host:port` or `http://host:port`.
    pub(crate) async fn open(endpoint: &str) -> Result<Connection, String> {
        let authority =
            endpoint.strip_prefix("http://").unwrap_or(endpoint).trim_end_matches('/').to_owned();
        if authority.contains("://") {
            return Err(format!("{endpoint}: only http:// is supported"));
        }
        let failed = |error: &dyn fmt::Display| format!("cannot connect to {endpoint}: {error}");
        let url: Url = format!("http://{authority}").parse().map_err(|error| failed(&error))?;
        let stream = socket::connect(&url).await.map_err(|error| failed(&error))?;
        Connection::handshake(stream, "http", &authority).await
    }

    /// Starts HTTP/2 on a `stream` that is connected to `authority` (`host:port`).
    pub(crate) async fn handshake(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        scheme: &str,
        authority: &str,
    ) -> Result<Connection, String> {
        let failed = |error: &dyn fmt::Display| format!("cannot connect to {authority}: {error}");
        let heads = heads(scheme, authority).map_err(|error| failed(&error))?;
        let (requests, connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .enable_push(false)
            .handshake(BufWriter::with_capacity(WRITE_BYTES, stream))
            .await
            .map_err(|error| failed(&error))?;
        // The result can be ignored: each call gets its own error if the connection breaks.
        let driver = tokio::spawn(async move { drop(connection.await) }).abort_handle();
        Ok(Connection { heads, requests, driver })
    }

    /// Sends the headers of a call. Returns the future of the response, and the stream for the
    /// request messages.
    async fn begin(&self, rpc: Rpc) -> Result<(ResponseFuture, SendStream<Bytes>), CallError> {
        let mut requests = self.requests.clone().ready().await?;
        Ok(requests.send_request(self.heads[rpc as usize].clone(), false)?)
    }

    /// Starts a bidirectional streaming call.
    pub(crate) async fn open_stream(&self, rpc: Rpc) -> Result<ResponseStream, CallError> {
        let (response, requests) = self.begin(rpc).await?;
        Ok(ResponseStream {
            requests: Requests(requests),
            source: Source::Awaited(response),
            buffer: Bytes::new(),
        })
    }

    /// Makes a unary call with a frame made by [`frame`], and returns the encoded response message.
    pub(crate) async fn call(&self, rpc: Rpc, frame: Bytes) -> Result<Bytes, CallError> {
        let mut message = Bytes::new();
        self.exchange(rpc, frame, |chunk| message = join(mem::take(&mut message), chunk)).await?;
        message.advance(PREFIX_BYTES.min(message.len()));
        Ok(message)
    }

    /// Makes a unary call with a frame made by [`frame`], but keeps only the first chunk and the
    /// size of the response. This makes large responses cheap.
    pub(crate) async fn skim(&self, rpc: Rpc, frame: Bytes) -> Result<Skimmed, CallError> {
        let mut skimmed = Skimmed { start: Bytes::new(), bytes: 0 };
        self.exchange(rpc, frame, |chunk| {
            skimmed.bytes += chunk.len();
            if skimmed.start.is_empty() {
                skimmed.start = chunk;
            }
        })
        .await?;
        let prefix = PREFIX_BYTES.min(skimmed.start.len());
        skimmed.start.advance(prefix);
        skimmed.bytes -= prefix;
        Ok(skimmed)
    }

    async fn exchange(
        &self,
        rpc: Rpc,
        frame: Bytes,
        mut on_chunk: impl FnMut(Bytes),
    ) -> Result<(), CallError> {
        let (response, mut body) = self.begin(rpc).await?;
        body.send_data(frame, true)?;
        let (head, mut body) = response.await?.into_parts();
        while let Some(chunk) = body.data().await {
            let chunk = chunk?;
            body.flow_control().release_capacity(chunk.len())?;
            on_chunk(chunk);
        }
        // An error response may have no trailers, and carry its status in the headers.
        match body.trailers().await? {
            Some(trailers) => check_status(&trailers),
            None => check_status(&head.headers),
        }
    }
}

/// The summary of a response whose body was discarded: its first chunk, and its size in bytes.
#[derive(Clone, Debug)]
pub(crate) struct Skimmed {
    /// The first chunk of the response message. It is the whole message, unless the message is
    /// large.
    pub(crate) start: Bytes,
    pub(crate) bytes: usize,
}

/// The sending half of a streaming call.
pub(crate) struct Requests(SendStream<Bytes>);

impl Requests {
    /// Sends a frame made by [`frame`].
    pub(crate) fn send(&mut self, frame: Bytes) -> Result<(), CallError> {
        Ok(self.0.send_data(frame, false)?)
    }
}

/// A bidirectional streaming call: its responses, and the sender of its requests. Dropping it ends
/// the call.
pub(crate) struct ResponseStream {
    pub(crate) requests: Requests,
    source: Source,
    /// The bytes that have been received but not yet returned as a message.
    buffer: Bytes,
}

enum Source {
    /// The response headers have not been received yet. Some servers send them only with the first
    /// message.
    Awaited(ResponseFuture),
    Body(RecvStream),
}

impl ResponseStream {
    /// Returns the next response message, or `None` if the server has ended the stream without an
    /// error.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        loop {
            if let Some(message) = split_message(&mut self.buffer) {
                return Ok(Some(message));
            }
            let body = match &mut self.source {
                Source::Body(body) => body,
                Source::Awaited(response) => {
                    let (head, body) = response.await?.into_parts();
                    if body.is_end_stream() {
                        check_status(&head.headers)?;
                    }
                    self.source = Source::Body(body);
                    continue;
                }
            };
            let Some(chunk) = body.data().await else {
                return match body.trailers().await? {
                    Some(trailers) => check_status(&trailers).map(|()| None),
                    None => Ok(None),
                };
            };
            let chunk = chunk?;
            body.flow_control().release_capacity(chunk.len())?;
            self.buffer = join(mem::take(&mut self.buffer), chunk);
        }
    }
}

/// Removes the first message from `buffer`, and returns it without its prefix. Returns `None` if
/// the message is incomplete.
fn split_message(buffer: &mut Bytes) -> Option<Bytes> {
    let (_, length) = buffer.first_chunk::<PREFIX_BYTES>()?.split_first()?;
    let length = u32::from_be_bytes(length.try_into().ok()?) as usize;
    if buffer.len() - PREFIX_BYTES < length {
        return None;
    }
    buffer.advance(PREFIX_BYTES);
    Some(buffer.split_to(length))
}

/// Builds the URI and headers of each method's requests to `authority` (`host:port`), indexed by
/// `Rpc`.
fn heads(scheme: &str, authority: &str) -> Result<[Request<()>; Rpc::ALL.len()], http::Error> {
    let authority = Authority::try_from(authority)?;
    let head = |rpc: Rpc| {
        let uri =
            Uri::builder().scheme(scheme).authority(authority.clone()).path_and_query(rpc.path());
        let request = Request::post(uri.build().expect("the parts are complete"));
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        request.body(()).expect("the headers are valid")
    };
    Ok(Rpc::ALL.map(head))
}

/// Encodes a message as a gRPC frame: the five-byte prefix, followed by the message.
pub(crate) fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(length as u32);
    message.encode(&mut frame).expect("the buffer has space for the message");
    frame.freeze()
}

/// Appends `tail` to `head`. Copies nothing if `head` is empty, which is the common case, since
/// most responses arrive in one chunk.
fn join(head: Bytes, tail: Bytes) -> Bytes {
    if head.is_empty() {
        return tail;
    }
    let mut joined = BytesMut::from(head);
    joined.extend_from_slice(&tail);
    joined.freeze()
}

/// Decodes the percent-encoding of a `grpc-message` header. An invalid escape is kept unchanged.
fn percent_decoded(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        let spelled = (byte == b'%').then(|| after.get(..2)).flatten();
        let spelled = spelled.and_then(|digits| std::str::from_utf8(digits).ok());
        let value = spelled.filter(|digits| !digits.starts_with('+'));
        if let Some(Ok(value)) = value.map(|digits| u8::from_str_radix(digits, 16)) {
            bytes.push(value);
            rest = &after[2..];
        } else {
            bytes.push(byte);
            rest = after;
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn check_status(headers: &HeaderMap) -> Result<(), CallError> {
    let text =
        |name: &str| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
    match text("grpc-status").as_deref() {
        Some("0") => Ok(()),
        None => {
            Err(CallError::Refused("a response without grpc-status: not a gRPC server?".to_owned()))
        }
        Some(code) => {
            let message = percent_decoded(&text("grpc-message").unwrap_or_default());
            Err(CallError::Refused(format!("{message} (gRPC status {code})")))
        }
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn request_heads_are_indexed_by_rpc() {
        let heads = heads("http", "localhost:2379").expect("a valid authority");
        for rpc in Rpc::ALL {
            assert_eq!(heads[rpc as usize].uri().path(), rpc.path());
        }
    }

    #[test]
    fn grpc_messages_are_split_at_frame_boundaries() {
        let mut buffer = Bytes::from_static(b"\0\0\0\0\x02ab\0\0\0\0\0\0\0\0\0\x03x");
        assert_eq!(split_message(&mut buffer).as_deref(), Some(&b"ab"[..]));
        assert_eq!(split_message(&mut buffer).as_deref(), Some(&b""[..]));
        assert_eq!(split_message(&mut buffer), None);
        buffer = join(buffer, Bytes::from_static(b"yz\0"));
        assert_eq!(split_message(&mut buffer).as_deref(), Some(&b"xyz"[..]));
        assert_eq!(split_message(&mut buffer), None);
    }

    #[test]
    fn grpc_messages_are_percent_decoded() {
        for (text, expected) in [
            ("etcdserver:%20server%20stopped", "etcdserver: server stopped"),
            ("%C3%A9", "é"),
            ("100%", "100%"),
            ("%2", "%2"),
            ("%+1%zz", "%+1%zz"),
            ("%25", "%"),
        ] {
            assert_eq!(percent_decoded(text), expected);
        }
        let mut headers = HeaderMap::new();
        headers.insert("grpc-status", HeaderValue::from_static("14"));
        headers.insert("grpc-message", HeaderValue::from_static("etcdserver:%20no%20leader"));
        let refused = CallError::Refused("etcdserver: no leader (gRPC status 14)".to_owned());
        assert_eq!(check_status(&headers), Err(refused));
    }
}
