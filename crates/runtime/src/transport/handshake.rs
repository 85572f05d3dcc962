//! The handshake: the first messages of both ends of a new connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tenure_net::tls::{self, Stream, Tls};
use tenure_net::{Url, socket};
use tenure_peer::{
    Frame, FrameDecoder, Handshake, HandshakeReply, Lane, PROTOCOL_VERSION, decode_frame, encode_handshake,
    encode_handshake_reply, encode_members,
};
use tenure_raft::NodeId;
use tenure_replica::bootstrap::Recognition;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;

use super::connection::{invalid, prepare, read_frame};
use crate::input::{Input, Stop};
use crate::transport::identities::PinError;
use crate::transport::verifier::PeerVerifier;

/// The timeout of the handshake, in both directions.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to a peer and sends our handshake; the returned connection is one that the peer has
/// accepted.
pub(crate) async fn introduce(
    peer: NodeId,
    lane: Lane,
    url: &Url,
    verifier: &PeerVerifier,
    inputs: &mpsc::Sender<Input>,
    tls: &Tls,
) -> io::Result<Stream> {
    let connect = async {
        let stream = socket::connect(url).await?;
        prepare(&stream)?;
        let mut stream = tls::connect(url, stream, tls).await?;
        let mut out = BytesMut::new();
        encode_handshake(&verifier.handshake(peer, lane), &mut out);
        stream.write_all(&out).await?;
        let mut decoder = FrameDecoder::new();
        let frame = read_frame(&mut stream, &mut decoder).await?;
        match decode_frame(frame).map_err(invalid)? {
            Frame::HandshakeReply(HandshakeReply::Accepted { directory_id, incarnation }) => {
                match verifier.meet(peer, directory_id, incarnation).await {
                    Ok(()) => {
                        // A member that is stopping does not need this any more.
                        let _ =
                            inputs.send(Input::Handshake { peer, recognition: Recognition::Accepted }).await;
                        Ok(stream)
                    }
                    Err(error) => Err(not_let_in(error, inputs).await),
                }
            }
            Frame::HandshakeReply(HandshakeReply::Refused { reason, detail }) => {
                if let Some(input) = verifier.on_refused(peer, reason, &detail) {
                    // The response of a member that is about to stop is not read.
                    let _ = inputs.send(input).await;
                }
                Err(io::Error::new(io::ErrorKind::PermissionDenied, detail))
            }
            Frame::Handshake(_) | Frame::Message(_) | Frame::MembersRequest { .. } | Frame::Members(_) => {
                Err(invalid("no response to the handshake"))
            }
        }
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, connect).await {
        Ok(result) => result,
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// The peer that has connected, and the address that it reports.
pub(crate) struct RemotePeer {
    pub(crate) from: NodeId,
    pub(crate) lane: Lane,
    pub(crate) urls: Arc<[Url]>,
}

/// Reads the other side's handshake, and answers. `None` if it only asked for the member list.
pub(crate) async fn shake_hands(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
    verifier: &PeerVerifier,
    inputs: &mpsc::Sender<Input>,
) -> io::Result<Option<RemotePeer>> {
    let handshake = match decode_frame(read_frame(stream, decoder).await?).map_err(invalid)? {
        Frame::Handshake(handshake) => handshake,
        Frame::MembersRequest { protocol_version: PROTOCOL_VERSION } => {
            let mut out = BytesMut::new();
            encode_members(&verifier.members(), &mut out).map_err(invalid)?;
            stream.write_all(&out).await?;
            return Ok(None);
        }
        Frame::MembersRequest { protocol_version } => {
            return Err(invalid(format!("peer protocol version {protocol_version}")));
        }
        Frame::HandshakeReply(_) | Frame::Message(_) | Frame::Members(_) => {
            return Err(invalid("no handshake"));
        }
    };
    let (reply, recognition) = match verifier.respond(&handshake).await {
        Ok(response) => response,
        Err(error) => return Err(not_let_in(error, inputs).await),
    };
    let mut out = BytesMut::new();
    encode_handshake_reply(&reply, &mut out);
    // Before this member may stop: the peer may have to stop, too.
    let written = stream.write_all(&out).await;
    if let Some(recognition) = recognition {
        let _ = inputs.send(Input::Handshake { peer: handshake.from, recognition }).await;
    }
    written?;
    match reply {
        HandshakeReply::Accepted { .. } => {
            let urls = handshake.peer_urls.iter().filter_map(|url| url.parse().ok());
            // Anybody can say so: that must not lead to another service of this machine.
            let urls: Arc<[Url]> = urls.filter(|url: &Url| url.socket().is_none()).collect();
            let Handshake { from, lane, .. } = handshake;
            if verifier.is_member(from) {
                // A member that is stopping does not need this any more.
                let _ = inputs.send(Input::Advertised { peer: from, urls: urls.clone() }).await;
            }
            Ok(Some(RemotePeer { from, lane, urls }))
        }
        HandshakeReply::Refused { detail, .. } => {
            Err(io::Error::new(io::ErrorKind::PermissionDenied, detail))
        }
    }
}

/// Closes the connection; if our own disk has failed, stops the member.
async fn not_let_in(error: PinError, inputs: &mpsc::Sender<Input>) -> io::Error {
    if let PinError::Disk(_) = error {
        // A member that is already stopping needs no other reason.
        let _ = inputs.send(Input::Fatal(Stop::Failed(error.to_string()))).await;
    }
    io::Error::new(io::ErrorKind::PermissionDenied, error)
}
