//! The peer handshake: each end of a new connection sends a [`Hello`], and has its replica validate
//! the hello of the other end.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tenure_net::Url;
use tenure_net::tls::{self, Stream};
use tenure_peer::{
    Frame, FrameDecoder, Handshake, HandshakeReply, Lane, VERSIONS, Versions, decode_frame,
    encode_handshake, encode_handshake_reply, encode_members,
};
use tenure_raft::NodeId;
use tenure_replica::identity::Hello;
use tokio::io::AsyncWriteExt;
use tokio::sync::oneshot;

use super::connection::{invalid, prepare, read_frame};
use super::member_list::TransportContext;
use crate::input::{HandshakeStep, Input};

/// The timeout of a handshake, for both inbound and outbound connections.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

fn refused(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

/// Sends a handshake step to the event loop, and waits for its result.
async fn ask<T>(
    transport: &TransportContext,
    step: impl FnOnce(oneshot::Sender<T>) -> HandshakeStep,
) -> io::Result<T> {
    let (reply, response) = oneshot::channel();
    // If the event loop has ended, the step is dropped with its reply sender, and the wait below
    // fails.
    let _ = transport.inputs.send(Input::Handshake(Box::new(step(reply)))).await;
    response.await.map_err(|_| io::Error::other("this member is stopping"))
}

/// Connects to a peer, and runs the handshake. On success, both sides have accepted the connection,
/// and this member has durably recorded the identity that the peer presented.
pub(crate) async fn connect(
    peer: NodeId,
    lane: Lane,
    url: &Url,
    transport: &TransportContext,
) -> io::Result<Stream> {
    let connect = async {
        let (stream, reply) = exchange(peer, lane, url, transport).await?;
        let found = reply.hello.as_ref().map(|hello| (hello.from, hello.to));
        let result = ask(transport, |done| HandshakeStep::Replied { peer, reply, done }).await?;
        if let Some((other, _)) = found.filter(|&(other, own)| other != peer && other != own) {
            // Another member has responded. It may be a wiped member that was replaced, and that
            // knows no address of this cluster. Send it a hello with what this member knows about
            // it, so that it can learn that it must stop.
            exchange(other, lane, url, transport).await?;
        }
        result.map(|()| stream).map_err(refused)
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, connect)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Opens a connection to `url`, sends the hello for the member `to`, and reads the reply.
async fn exchange(
    to: NodeId,
    lane: Lane,
    url: &Url,
    transport: &TransportContext,
) -> io::Result<(Stream, HandshakeReply)> {
    let stream = transport.host.connect(url).await?;
    prepare(&stream)?;
    let mut stream = tls::connect(url, stream, &transport.tls).await?;
    let hello = ask(transport, |done| HandshakeStep::Greet { to, done }).await?;
    let peer_urls = transport.member_list.borrow().own_urls.clone();
    let mut out = BytesMut::new();
    encode_handshake(&Handshake { versions: VERSIONS, hello, lane, peer_urls }, &mut out);
    stream.write_all(&out).await?;
    match decode_frame(read_frame(&mut stream, &mut FrameDecoder::new()).await?).map_err(invalid)? {
        Frame::HandshakeReply(reply) => Ok((stream, reply)),
        Frame::Handshake(_)
        | Frame::Message(_)
        | Frame::MembersRequest { .. }
        | Frame::Members(_) => Err(invalid("no response to the handshake")),
    }
}

/// The data that a connecting peer has reported in its handshake: its identity, its URLs, and
/// whether the connection is for urgent or bulk messages.
pub(crate) struct RemotePeer {
    pub(crate) from: NodeId,
    pub(crate) directory_id: u64,
    pub(crate) lane: Lane,
    pub(crate) urls: Arc<[Url]>,
}

fn check_versions(theirs: Versions) -> Result<(), String> {
    let why = || {
        format!(
            "no common peer protocol version ({theirs}, and {VERSIONS}): upgrade one minor release \
             at a time"
        )
    };
    VERSIONS.common(theirs).map(drop).ok_or_else(why)
}

/// Reads the handshake of an inbound connection, and responds to it. Returns `None` if the client
/// only requested the member list.
pub(crate) async fn respond(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
    transport: &TransportContext,
) -> io::Result<Option<RemotePeer>> {
    let mut out = BytesMut::new();
    let Handshake { versions, hello, lane, peer_urls } =
        match decode_frame(read_frame(stream, decoder).await?).map_err(invalid)? {
            Frame::Handshake(handshake) => handshake,
            Frame::MembersRequest { versions } => {
                check_versions(versions).map_err(invalid)?;
                encode_members(&transport.member_list.borrow().for_joiners, &mut out)
                    .map_err(invalid)?;
                return stream.write_all(&out).await.map(|()| None);
            }
            Frame::HandshakeReply(_) | Frame::Message(_) | Frame::Members(_) => {
                return Err(invalid("no handshake"));
            }
        };
    let Hello { from, directory_id, .. } = hello;
    let reply = match check_versions(versions) {
        Ok(()) => ask(transport, |done| HandshakeStep::Greeted { hello, done }).await?,
        Err(why) => HandshakeReply { versions: VERSIONS, hello: None, refusal: Some(why) },
    };
    encode_handshake_reply(&reply, &mut out);
    stream.write_all(&out).await?;
    if let Some(why) = reply.refusal {
        return Err(refused(why));
    }
    let urls = peer_urls.iter().filter_map(|url| url.parse().ok());
    // Anybody can report any URL. Ignore Unix sockets, which could point to another service on this
    // machine.
    let urls: Arc<[Url]> = urls.filter(|url: &Url| url.socket().is_none()).collect();
    if transport.is_member(from) {
        // Sending fails only if this member is stopping.
        let _ = transport.inputs.send(Input::Advertised { peer: from, urls: urls.clone() }).await;
    }
    Ok(Some(RemotePeer { from, directory_id, lane, urls }))
}
