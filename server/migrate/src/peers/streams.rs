//! The streams of Raft messages, in both directions: each message after its length, in 8 bytes, big
//! endian.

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
use super::{Event, Shared, lock};
use crate::bridge::Presence;
use crate::format::members::hex;
use crate::format::raftpb::{self, kind};
use crate::format::{NEWEST_MINOR, OLDEST_FOLLOWED_MINOR, minor_version};

/// More than an append with the largest request that a member accepts.
pub(super) const MAX_MESSAGE_BYTES: usize = 48 << 20;
/// etcd closes a stream that is silent for this long, and fills an idle one three times as often.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// How many messages may wait for a stream.
const MAX_QUEUED: usize = 4_096;
/// The pause between two requests for a stream, as in etcd.
const RETRY: Duration = Duration::from_millis(100);
/// How many different reasons are logged while a member cannot be reached.
const MAX_LOGGED_ERRORS: usize = 8;

/// A message with its length.
pub(super) fn frame(message: &raftpb::Message) -> Bytes {
    let mut out = (message.encoded_len() as u64).to_be_bytes().to_vec();
    message.encode(&mut out).expect("a vector grows");
    out.into()
}

/// Takes the first message from the bytes of a stream; none if it is not complete.
pub fn next_message(buffer: &mut BytesMut) -> io::Result<Option<raftpb::Message>> {
    let Some(len) = buffer.first_chunk().map(|len| u64::from_be_bytes(*len)) else {
        return Ok(None);
    };
    if len > MAX_MESSAGE_BYTES as u64 {
        return Err(io::Error::other(format!("message too large: {len} bytes")));
    }
    let Some(bytes) = buffer.get(8..8 + len as usize) else { return Ok(None) };
    // A copy: its entries stay in memory for a while, and must not keep the buffer there.
    let message =
        raftpb::Message::decode(Bytes::copy_from_slice(bytes)).map_err(io::Error::other)?;
    buffer.advance(8 + len as usize);
    Ok(Some(message))
}

/// A body that begins with messages.
pub(super) struct Reader {
    body: BodyDataStream,
    pub(super) buffer: BytesMut,
}

impl Reader {
    pub(super) fn new(body: Body) -> Reader {
        Reader { body: body.into_data_stream(), buffer: BytesMut::new() }
    }

    /// Adds to the buffer. Returns false at the end.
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

/// The body of a stream that an etcd has requested. It ends at the switch. etcd also requests one
/// for appends alone, and takes a member for inactive without it: that one has no `peer`, and stays
/// idle.
///
/// etcd's own stream of appends to the replaced member breaks some time after this one has started.
/// etcd then takes this member for inactive, and refuses to add members, until a stream is opened
/// again. So the idle one ends, at intervals that grow.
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

/// Receives the messages of a member while it is an etcd, and reports what runs at its URLs. It
/// ends when it is aborted.
pub(super) async fn dial(shared: Arc<Shared>, peer: NodeId, urls: Vec<Url>) {
    let mut logged = Vec::new();
    for url in urls.iter().cycle() {
        let presence = match open(&shared, peer, url).await {
            Ok(Some(reader)) => {
                // Scripts wait for this line of etcd.
                tracing::info!(
                    peer = hex(peer),
                    "established TCP streaming connection with remote peer"
                );
                let (error, ()) =
                    tokio::join!(receive(&shared, peer, reader), learn_version(&shared, url));
                tracing::info!(peer = hex(peer), %error, "lost TCP streaming connection with remote peer");
                logged.clear();
                Presence::Down
            }
            Ok(None) => Presence::Tenure,
            Err(error) => {
                let text = tenure_tls::in_words(error).to_string();
                if !logged.contains(&text) && logged.len() < MAX_LOGGED_ERRORS {
                    tracing::info!(peer = hex(peer), %url, error = text, "cannot follow a peer; retrying");
                    logged.push(text);
                }
                Presence::Down
            }
        };
        let _ = shared.events.send(Event::Presence(peer, presence)).await;
        sleep(RETRY).await;
    }
    // It has no URL that can be used.
    let _ = shared.events.send(Event::Presence(peer, Presence::Down)).await;
}

/// Requests the stream of a member; none if it is a Tenure member.
async fn open(shared: &Shared, peer: NodeId, url: &Url) -> io::Result<Option<Reader>> {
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
            "cluster ID mismatch: it belongs to cluster {other}, and this member to {cluster_id}; check the data directories"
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
        return Ok(Some(Reader::new(Body::new(response.into_body()))));
    }
    let response = timeout(shared.client.timeout, client::whole(response)).await??;
    if is_tenure {
        return Ok(None);
    }
    if response.status() == StatusCode::GONE {
        let _ = shared.events.send(Event::Removed).await;
    }
    let why = String::from_utf8_lossy(response.body());
    Err(io::Error::other(format!("{}: {:.200}", response.status(), why.trim())))
}

async fn receive(shared: &Shared, peer: NodeId, mut reader: Reader) -> io::Error {
    let _ = shared.events.send(Event::Presence(peer, Presence::Etcd)).await;
    loop {
        match reader.message().await {
            // It only keeps the stream alive.
            Ok(message) if message.from == 0 => {}
            Ok(message) => drop(shared.events.send(Event::Message(message)).await),
            Err(error) => return error,
        }
    }
}

/// The cluster's version is the lowest of its members', so this member repeats that of an etcd.
async fn learn_version(shared: &Shared, url: &Url) {
    let request = client::request(Method::GET, "/version", Body::empty());
    if let Ok(response) = shared.client.call(url, request, shared.client.timeout).await
        && response.status() == StatusCode::OK
    {
        *lock(&shared.version) = Some(response.into_body());
    }
}
