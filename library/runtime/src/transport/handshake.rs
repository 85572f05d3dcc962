//! The peer handshake: each end of a new connection sends a hello, and has its replica validate
//! the hello of the other end.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tenure_net::Url;
use tenure_net::socket::Socket;
use tenure_net::tls::{self, Stream};
use tenure_peer::{
    Frame, FrameDecoder, Handshake, HandshakeReply, Lane, Request, Versions, decode_frame,
    encode_handshake, encode_handshake_reply, encode_members, encode_request, encode_response,
};
use tenure_raft::NodeId;
use tenure_replica::identity::{Pin, Witness};
use tokio::io::AsyncWriteExt;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::connection::{invalid, read_frame};
use super::member_list::TransportContext;
use crate::connections::{Offer, PeerConnection, Role};
use crate::host::prepare;
use crate::input::{HandshakeStep, Input};

/// The timeout of a handshake, for both inbound and outbound connections.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

fn refused(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

/// Sends a handshake step to the event loop, and waits for its result.
pub(super) async fn ask<T>(
    transport: &TransportContext,
    step: impl FnOnce(oneshot::Sender<T>) -> HandshakeStep,
) -> io::Result<T> {
    let (reply, response) = oneshot::channel();
    // If the event loop has ended, the step is dropped with its reply sender, and the wait below
    // fails.
    let _ = transport.inputs.send(Input::Handshake(Box::new(step(reply)))).await;
    response.await.map_err(|_| io::Error::other("this member is stopping"))
}

/// A connection whose handshake has succeeded.
pub(super) struct Established {
    pub(super) stream: Stream,
    /// The decoder, with any bytes that have followed the handshake.
    pub(super) decoder: FrameDecoder,
    pub(super) connection: Arc<PeerConnection>,
}

/// Runs the handshake on a new socket to `url`. On success, both sides have accepted the
/// connection, and this member has durably recorded the identity that the peer presented.
pub(super) async fn initiate(
    socket: Socket,
    peer: NodeId,
    lane: Lane,
    role: Role,
    url: &Url,
    transport: &TransportContext,
) -> io::Result<Established> {
    let connect = async {
        let (stream, decoder, shown, reply) =
            exchange(socket, peer, lane, &role, url, transport).await?;
        let found = reply.hello.as_ref().map(|hello| (hello.from, hello.to));
        let step = |done| HandshakeStep::Replied { peer, shown, reply, lane, role, done };
        let result = ask(transport, step).await?;
        if let Some((other, _)) = found.filter(|&(other, own)| other != peer && other != own) {
            // Another member has responded. It may be a wiped member that was replaced, and that
            // knows no address of this cluster. Send it a hello with what this member knows about
            // it, so that it can learn that it must stop.
            let socket = transport.host.connect_lane(url, lane).await?;
            exchange(socket, other, lane, &Role::Request, url, transport).await?;
        }
        result.map(|connection| Established { stream, decoder, connection }).map_err(refused)
    };
    timeout(HANDSHAKE_TIMEOUT, connect).await?
}

/// Runs the handshake in a new tunnel, with the same guarantees as [`initiate`].
pub(super) async fn initiate_relayed(
    stream: Stream,
    peer: NodeId,
    lane: Lane,
    transport: &TransportContext,
) -> io::Result<Established> {
    let role = Role::Relayed;
    let (stream, decoder, shown, reply) = greet(stream, peer, lane, &role, transport).await?;
    let step = |done| HandshakeStep::Replied { peer, shown, reply, lane, role, done };
    let connection = ask(transport, step).await?.map_err(refused)?;
    Ok(Established { stream, decoder, connection })
}

/// Sends the hello for the member `to` on a new socket to `url`, and reads the reply. Also
/// returns the pin that the hello had.
async fn exchange(
    socket: Socket,
    to: NodeId,
    lane: Lane,
    role: &Role,
    url: &Url,
    transport: &TransportContext,
) -> io::Result<(Stream, FrameDecoder, Option<Pin>, HandshakeReply)> {
    prepare(&socket)?;
    greet(tls::connect(url, socket, &transport.tls).await?, to, lane, role, transport).await
}

async fn greet(
    mut stream: Stream,
    to: NodeId,
    lane: Lane,
    role: &Role,
    transport: &TransportContext,
) -> io::Result<(Stream, FrameDecoder, Option<Pin>, HandshakeReply)> {
    let hello = ask(transport, |done| HandshakeStep::Greet { to, done }).await?;
    let peer_urls = transport.member_list.borrow().own_urls.clone();
    let is_request = !matches!(role, Role::Sending(_) | Role::Relayed);
    let versions = transport.connections.versions;
    let handshake = Handshake { versions, hello, lane, peer_urls, is_request };
    let mut out = BytesMut::new();
    encode_handshake(&handshake, &mut out);
    stream.write_all(&out).await?;
    let mut decoder = FrameDecoder::new();
    let Frame::HandshakeReply(reply) = next_frame(&mut stream, &mut decoder).await? else {
        return Err(invalid("no response to the handshake"));
    };
    Ok((stream, decoder, handshake.hello.pin, reply))
}

async fn next_frame(stream: &mut Stream, decoder: &mut FrameDecoder) -> io::Result<Frame> {
    decode_frame(read_frame(stream, decoder).await?).map_err(invalid)
}

/// Sends a request to a peer on a new connection. Fails with `PermissionDenied` if it is refused.
pub(super) async fn send_request(
    peer: NodeId,
    lane: Lane,
    request: Request,
    url: &Url,
    transport: &TransportContext,
) -> io::Result<(Established, Witness)> {
    let role = if request == Request::Reverse { Role::Reversed } else { Role::Request };
    let socket = timeout(HANDSHAKE_TIMEOUT, transport.host.connect_lane(url, lane)).await??;
    let mut established = initiate(socket, peer, lane, role, url, transport).await?;
    let Established { stream, decoder, .. } = &mut established;
    let mut out = BytesMut::new();
    encode_request(request, &mut out);
    stream.write_all(&out).await?;
    let frame = timeout(HANDSHAKE_TIMEOUT, next_frame(stream, decoder)).await??;
    let Frame::Response(response) = frame else { return Err(invalid("expected a response")) };
    Ok((established, response.map_err(refused)?))
}

/// Reads the request that follows an inbound handshake, and responds to it. A reverse connection is
/// passed on to the sender task, which responds if it needs the connection.
pub(super) async fn serve_request(
    mut stream: Stream,
    decoder: &mut FrameDecoder,
    connection: Arc<PeerConnection>,
    transport: &TransportContext,
) -> io::Result<()> {
    let Frame::Request(request) = next_frame(&mut stream, decoder).await? else {
        return Err(invalid("expected a request"));
    };
    let step = |done| HandshakeStep::Requested { connection: connection.clone(), request, done };
    match ask(transport, step).await? {
        Ok(witness) if request == Request::Reverse => {
            let offer = Box::new(Offer { stream, connection, witness });
            // Sending fails only if this member is stopping.
            let _ = transport.inputs.send(Input::Offer(offer)).await;
            Ok(())
        }
        response => write_response(&mut stream, &response).await,
    }
}

/// Grants a peer's request for a reverse connection.
pub(super) async fn accept_offer(offer: Offer) -> io::Result<Established> {
    let Offer { mut stream, connection, witness } = offer;
    write_response(&mut stream, &Ok(witness)).await?;
    Ok(Established { stream, decoder: FrameDecoder::new(), connection })
}

async fn write_response(stream: &mut Stream, response: &Result<Witness, String>) -> io::Result<()> {
    let mut out = BytesMut::new();
    encode_response(response, &mut out);
    stream.write_all(&out).await?;
    stream.flush().await
}

fn check_versions(theirs: Versions, own: Versions) -> Result<(), String> {
    let why = || {
        format!(
            "no common peer protocol version ({theirs}, and {own}): upgrade one minor release \
             at a time"
        )
    };
    own.common(theirs).map(drop).ok_or_else(why)
}

/// Parses the URLs that a peer has reported. Anybody can report any URL, so this skips Unix
/// sockets, which could point to another service on this machine.
pub(crate) fn parse_reported_urls(urls: &[String]) -> Vec<Url> {
    let urls = urls.iter().filter_map(|url| url.parse().ok());
    urls.filter(|url: &Url| url.socket().is_none()).collect()
}

/// Reads the handshake of an inbound connection, and responds to it. Returns the connection with
/// the URLs that the peer has reported, or `None` if the client only requested the member list.
/// For a relayed connection, `tunnel` has the member that has opened it, and the lane.
pub(crate) async fn respond(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
    tunnel: Option<(NodeId, Lane)>,
    transport: &TransportContext,
) -> io::Result<Option<(Arc<PeerConnection>, Arc<[Url]>)>> {
    let mut out = BytesMut::new();
    let own_versions = transport.connections.versions;
    let Handshake { versions, hello, lane, peer_urls, is_request } =
        match next_frame(stream, decoder).await? {
            Frame::Handshake(handshake) => handshake,
            Frame::MembersRequest { versions, lost_member, .. } => {
                check_versions(versions, own_versions).map_err(invalid)?;
                // A member that is connected to its leader has not lost its data: the sender only
                // has its options.
                let is_connected =
                    |id| transport.connections.in_use().any(|it| it.hello.from == id);
                if let Some(id) = lost_member.filter(|&id| !is_connected(id))
                    && transport.leadership.borrow().is_leader
                {
                    // The sender repeats its request.
                    let _ = transport.lost_members.try_send(id);
                }
                let mut members = transport.member_list.borrow().for_joiners.clone();
                members.has_leader = transport.leadership.borrow().is_available();
                encode_members(&members, &mut out).map_err(invalid)?;
                return stream.write_all(&out).await.map(|()| None);
            }
            Frame::HandshakeReply(_)
            | Frame::Message(_)
            | Frame::Members(_)
            | Frame::Keepalive
            | Frame::Relay(_)
            | Frame::Request(_)
            | Frame::Response(_) => {
                return Err(invalid("no handshake"));
            }
        };
    let from = hello.from;
    let role = match tunnel {
        None if is_request => Role::Request,
        None => Role::Receiving,
        Some(expected) if expected == (from, lane) && !is_request => Role::Relayed,
        Some(_) => return Err(invalid("the handshake does not match its tunnel")),
    };
    let step = |done| HandshakeStep::Greeted { hello, versions, lane, role, done };
    let (reply, connection) = match check_versions(versions, own_versions) {
        Ok(()) => ask(transport, step).await?,
        Err(why) => {
            (HandshakeReply { versions: own_versions, hello: None, refusal: Some(why) }, None)
        }
    };
    encode_handshake_reply(&reply, &mut out);
    stream.write_all(&out).await?;
    let connection = connection.ok_or_else(|| refused(reply.refusal.unwrap_or_default()))?;
    let urls: Arc<[Url]> = parse_reported_urls(&peer_urls).into();
    if transport.is_member(from) {
        // Sending fails only if this member is stopping.
        let _ = transport.inputs.send(Input::Advertised { peer: from, urls: urls.clone() }).await;
    }
    Ok(Some((connection, urls)))
}
