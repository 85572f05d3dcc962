//! etcd's streams of Raft messages, in both directions. Each message is preceded by its length, as
//! a big-endian 64-bit integer.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use bytes::{Buf, Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use hyper::{Method, StatusCode};
use prost::Message;
use tenure_net::Url;
use tenure_raft::NodeId;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::client::{self, CLUSTER_ID, SERVER_VERSION, TENURE, text};
use super::{Event, Shared, lock, pipeline};
use crate::bridge::Presence;
use crate::format::members::hex;
use crate::format::raftpb::{self, kind};
use crate::format::{NEWEST_MINOR, OLDEST_FOLLOWED_MINOR, minor_version};
use crate::translate::TxnChecks;

/// Maximum size of a message. It exceeds an append with the largest request that a member accepts.
pub(super) const MAX_MESSAGE_BYTES: usize = 48 << 20;
/// The idle time after which a stream is closed, as in etcd. etcd sends three keepalives on an idle
/// stream in this time.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of messages that are queued for one outgoing stream.
const MAX_QUEUED: usize = 4_096;
/// The delay between two attempts to open a peer's stream of Raft messages, as in etcd.
const RETRY: Duration = Duration::from_millis(100);
/// Maximum number of distinct errors that are logged while a peer is unreachable.
const MAX_LOGGED_ERRORS: usize = 8;

/// Encodes a message with its length prefix.
pub(super) fn frame(message: &raftpb::Message) -> Bytes {
    let mut out = (message.encoded_len() as u64).to_be_bytes().to_vec();
    message.encode(&mut out).expect("a vector grows");
    out.into()
}

/// Removes and decodes the first message in the buffered bytes of a stream. Returns `Ok(None)` if
/// the message is incomplete.
///
/// # Errors
///
/// Fails if the message is larger than 48 MiB or is malformed.
pub fn next_message(buffer: &mut BytesMut) -> io::Result<Option<raftpb::Message>> {
    let Some(len) = buffer.first_chunk().map(|len| u64::from_be_bytes(*len)) else {
        return Ok(None);
    };
    if len > MAX_MESSAGE_BYTES as u64 {
        return Err(io::Error::other(format!("message too large: {len} bytes")));
    }
    let Some(bytes) = buffer.get(8..8 + len as usize) else { return Ok(None) };
    // The bytes are copied, because the entries stay in memory for a while and must not keep the
    // whole buffer alive.
    let message =
        raftpb::Message::decode(Bytes::copy_from_slice(bytes)).map_err(io::Error::other)?;
    buffer.advance(8 + len as usize);
    Ok(Some(message))
}

/// A buffered reader for an HTTP body that begins with length-prefixed messages.
pub(super) struct Reader {
    body: BodyDataStream,
    pub(super) buffer: BytesMut,
}

impl Reader {
    pub(super) fn new(body: Body) -> Reader {
        Reader { body: body.into_data_stream(), buffer: BytesMut::new() }
    }

    /// Appends the next chunk of the body to the buffer. Returns `false` at the end of the body.
    pub(super) async fn fill(&mut self) -> io::Result<bool> {
        let Some(bytes) = timeout(SILENCE_TIMEOUT, self.body.next()).await? else {
            return Ok(false);
        };
        self.buffer.extend_from_slice(&bytes.map_err(io::Error::other)?);
        Ok(true)
    }

    pub(super) async fn message(&mut self) -> io::Result<raftpb::Message> {
        loop {
            if let Some(message) = next_message(&mut self.buffer)? {
                return Ok(message);
            }
            if !self.fill().await? {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

/// Returns the response body for a stream of Raft messages that the etcd member `peer` has
/// requested. The body ends when this member switches to Tenure's protocol.
///
/// etcd also requests a second stream only for appends, and considers a member inactive without it.
/// For that stream `peer` is `None`, and the body carries only keepalives.
///
/// The second stream is closed at growing intervals, so that etcd reopens it. This is needed
/// because etcd may notice late that its stream to this member's former etcd process has broken.
/// etcd then considers this member inactive, and refuses to add members, until a stream is opened
/// again.
pub(super) fn body(shared: Arc<Shared>, peer: Option<NodeId>) -> Body {
    let max_age = if peer.is_some() { Duration::MAX } else { shared.started.elapsed() * 3 / 2 };
    let (sender, queue) = mpsc::channel(MAX_QUEUED);
    let (idle, kept) = if let Some(peer) = peer {
        let mut streams = lock(&shared.streams);
        streams.retain(|_, stream| !stream.is_closed());
        streams.insert(peer, sender);
        (frame(&raftpb::Message { kind: kind::HEARTBEAT, ..Default::default() }), None)
    } else {
        (Bytes::from_static(&[0]), Some(sender))
    };
    Body::from_stream(stream::unfold(
        (queue, shared, idle, kept),
        move |(mut queue, shared, idle, kept)| async move {
            let bytes = timeout(SILENCE_TIMEOUT / 4, queue.recv())
                .await
                .unwrap_or_else(|_| Some(idle.clone()))?;
            let goes_on = shared.is_following() && shared.started.elapsed() < max_age;
            goes_on.then_some((Ok::<_, Infallible>(bytes), (queue, shared, idle, kept)))
        },
    ))
}

/// Repeatedly connects to a peer, reports which kind of server runs at its URLs, and receives its
/// messages while it runs etcd. Unless `urls` is empty, the task runs until it is aborted.
pub(super) async fn dial(shared: Arc<Shared>, peer: NodeId, urls: Vec<Url>) {
    let mut logged = Vec::new();
    for url in urls.iter().cycle() {
        let presence = match open(&shared, peer, url).await {
            Ok(Some((reader, checks))) => {
                // This is etcd's log message, which operators' scripts wait for.
                tracing::info!(
                    peer = hex(peer),
                    "established TCP streaming connection with remote peer"
                );
                let exchange = async {
                    tokio::select! {
                        biased;
                        () = pipeline::run(&shared, peer, url) => io::ErrorKind::BrokenPipe.into(),
                        error = receive(&shared, peer, reader, checks) => error,
                    }
                };
                let (error, ()) = tokio::join!(exchange, learn_version(&shared, url));
                tracing::info!(
                    peer = hex(peer),
                    %error,
                    "lost TCP streaming connection with remote peer"
                );
                logged.clear();
                Presence::Down
            }
            Ok(None) => Presence::Tenure,
            Err(error) => {
                let text = tenure_tls::explain_error(error).to_string();
                if !logged.contains(&text) && logged.len() < MAX_LOGGED_ERRORS {
                    tracing::info!(
                        peer = hex(peer),
                        %url,
                        error = text,
                        "cannot follow a peer; retrying"
                    );
                    logged.push(text);
                }
                // An etcd member that cannot be dialed posts its messages instead.
                if shared.stream_to(peer).is_some() { Presence::Etcd } else { Presence::Down }
            }
        };
        let _ = shared.events.send(Event::Presence(peer, presence)).await;
        sleep(RETRY).await;
    }
    // The loop ends only if the peer has no usable URL.
    let _ = shared.events.send(Event::Presence(peer, Presence::Down)).await;
}

/// Requests the message stream of a peer, and returns it with the checks of the peer's release.
/// Returns `Ok(None)` if the peer runs Tenure.
async fn open(shared: &Shared, peer: NodeId, url: &Url) -> io::Result<Option<(Reader, TxnChecks)>> {
    let own = hex(shared.member_id);
    let mut request =
        client::request(Method::GET, &format!("/raft/stream/message/{own}"), Body::empty());
    let cluster_id = format!("{:x}", shared.cluster_id);
    for (name, value) in
        [(CLUSTER_ID, &cluster_id), ("x-server-from", &own), ("x-raft-to", &hex(peer))]
    {
        request.headers_mut().insert(name, value.parse().expect("hexadecimal digits"));
    }
    let response = timeout(2 * shared.client.timeout, shared.client.send(url, request)).await??;
    let headers = response.headers();
    if let Some(other) = text(headers, CLUSTER_ID).filter(|&other| other != cluster_id) {
        return Err(io::Error::other(format!(
            "cluster ID mismatch: it belongs to cluster {other}, and this member to {cluster_id}; \
             check the data directories"
        )));
    }
    let is_tenure = headers.contains_key(TENURE);
    let version = text(headers, SERVER_VERSION).unwrap_or_default();
    if response.status() == StatusCode::OK && !is_tenure {
        if !minor_version(version)
            .is_some_and(|minor| (OLDEST_FOLLOWED_MINOR..=NEWEST_MINOR).contains(&minor))
        {
            return Err(io::Error::other(format!(
                "the peer runs etcd {version}, which this version cannot follow"
            )));
        }
        let checks = TxnChecks::of_version(version);
        return Ok(Some((Reader::new(Body::new(response.into_body())), checks)));
    }
    let response = timeout(shared.client.timeout, client::read_body(response)).await??;
    if is_tenure {
        return Ok(None);
    }
    if response.status() == StatusCode::GONE {
        let _ = shared.events.send(Event::Removed).await;
    }
    let why = String::from_utf8_lossy(response.body());
    Err(io::Error::other(format!("{}: {:.200}", response.status(), why.trim())))
}

/// Passes the messages of a stream to the event loop until the stream fails, and returns the error.
async fn receive(
    shared: &Shared,
    peer: NodeId,
    mut reader: Reader,
    checks: TxnChecks,
) -> io::Error {
    let _ = shared.events.send(Event::Presence(peer, Presence::Etcd)).await;
    loop {
        match reader.message().await {
            // A message without a sender is a keepalive.
            Ok(message) if message.from == 0 => {}
            Ok(message) => drop(shared.events.send(Event::Message(message, checks)).await),
            Err(error) => return error,
        }
    }
}

/// Fetches and stores an etcd member's response to `/version`. This member reports the same
/// version, because the cluster version is the lowest that any member reports.
async fn learn_version(shared: &Shared, url: &Url) {
    let request = client::request(Method::GET, "/version", Body::empty());
    if let Ok(response) = shared.client.call(url, request, shared.client.timeout).await
        && response.status() == StatusCode::OK
    {
        *lock(&shared.version) = Some(response.into_body());
    }
}
