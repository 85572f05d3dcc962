//! Peer connections from a process that is not a member, and knows only the ids in the header of
//! any client response.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tenure_api::pb::etcdserverpb::ResponseHeader;
use tenure_peer::{
    Frame, FrameDecoder, Handshake, HandshakeReply, Lane, VERSIONS, decode_frame, encode_frame,
    encode_handshake, encode_keepalive,
};
use tenure_raft::{ClusterTime, EntryId, Envelope, Index, LogSlice, Message, NodeId, Round, Term};
use tenure_replica::identity::{Hello, History, Incarnation};
use tenure_replica::{Forward, PeerMessage};
use tenure_store::{Command, PutRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::Cluster;

pub(crate) fn node(id: u64) -> NodeId {
    NodeId::new(id).expect("not zero")
}

/// Returns the peer handshake that a new process with the node id `from` would send to a member.
/// The member and its cluster are identified by `header`, taken from one of its responses.
pub(crate) fn handshake(header: &ResponseHeader, from: NodeId, lane: Lane) -> Handshake {
    let hello = Hello {
        cluster_id: header.cluster_id,
        from,
        directory_id: 1,
        incarnation: Incarnation { number: 1, id: 1 },
        state_machine: "tenure-kv".into(),
        history: History::default(),
        to: node(header.member_id),
        pin: None,
        is_read_replica: false,
        is_removed: false,
    };
    // Nothing listens at this peer URL: no member should connect to it.
    let peer_urls = vec!["http://127.0.0.1:1".to_owned()];
    Handshake { versions: VERSIONS, hello, lane, peer_urls, is_request: false }
}

/// Connects to a member's peer port under the node id `from`, which is not in the cluster. Returns
/// the connection once the handshake is accepted.
pub(crate) async fn introduce(
    port: u16,
    header: &ResponseHeader,
    from: NodeId,
    lane: Lane,
) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let mut bytes = BytesMut::new();
    encode_handshake(&handshake(header, from, lane), &mut bytes);
    stream.write_all(&bytes).await?;
    let mut decoder = FrameDecoder::new();
    loop {
        if let Some(frame) = decoder.next_frame().expect("a frame") {
            let reply = decode_frame(frame).expect("a reply");
            assert!(
                matches!(reply, Frame::HandshakeReply(HandshakeReply { refusal: None, .. })),
                "{reply:?}"
            );
            return Ok(stream);
        }
        if stream.read_buf(decoder.buffer()).await? == 0 {
            return Err(std::io::ErrorKind::ConnectionReset.into());
        }
    }
}

/// Responds to the member's keepalives until it closes the connection.
pub(crate) async fn keep_alive(stream: &mut TcpStream) {
    let mut keepalive = BytesMut::new();
    encode_keepalive(&mut keepalive);
    while stream.read(&mut [0; 64]).await.is_ok_and(|count| count > 0) {
        // If the write fails, so does the next read.
        let _ = stream.write_all(&keepalive).await;
    }
}

pub(crate) async fn headers(cluster: &Cluster) -> Vec<ResponseHeader> {
    let mut headers = Vec::new();
    for client in cluster.clients() {
        headers.push(client.status().await.expect("a status").header.expect("a header"));
    }
    headers
}

fn put(member: NodeId, attempt: u64, key: &'static str) -> Bytes {
    let mut bytes = Vec::new();
    for number in [member.as_u64(), 1, attempt] {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    let put =
        PutRequest { key: key.into(), value: "by an unknown peer".into(), ..PutRequest::default() };
    Command::put(put).encode(&mut bytes);
    bytes.into()
}

#[tokio::test]
async fn an_unknown_peer_cannot_change_the_term_or_write() {
    let cluster = Cluster::start_three().await;
    cluster.leader().await;
    let headers = headers(&cluster).await;
    let unknown_peer = node(0x5715_11a7);
    let far = EntryId::new(Index(1 << 40), Term(1 << 40));
    let votes = [1_u64 << 62, headers[0].raft_term + 1];
    let mut connections = Vec::new();
    for (header, member) in headers.iter().zip(&cluster.members) {
        let consensus = votes.iter().flat_map(|&term| {
            let slice =
                LogSlice::parse(EntryId::new(Index(0), Term(0)), Vec::new()).expect("a slice");
            [
                Message::RequestVote { last: far, leadership_transfer: true },
                Message::RequestVote { last: far, leadership_transfer: false },
                Message::AppendEntries { slice, leader_commit: Index(0) },
                Message::Heartbeat {
                    commit_index: Index(0),
                    round: Round(0),
                    time: ClusterTime(0),
                },
                Message::TimeoutNow,
            ]
            .map(|message| {
                let from = unknown_peer;
                let to = node(header.member_id);
                let term = Term(term);
                PeerMessage::Raft(Envelope { from, to, term, message })
            })
        });
        let term = Term(header.raft_term);
        let incarnation = 1;
        let commands = vec![put(unknown_peer, 1, "hello"), put(unknown_peer, 2, "")];
        let forward =
            PeerMessage::Forward(Forward { term, incarnation, oldest_attempt: 1, commands });
        let mut bytes = BytesMut::new();
        for message in consensus.chain([forward]) {
            encode_frame(&message, &mut bytes).expect("it is short");
        }
        let mut stream =
            introduce(member.peer_port, header, unknown_peer, Lane::Bulk).await.expect("let in");
        stream.write_all(&bytes).await.expect("nobody minds");
        connections.push(stream);
    }
    // A second handshake makes the member close the connection, which proves that it has read the
    // earlier messages.
    for (stream, header) in connections.iter_mut().zip(&headers) {
        let mut bytes = BytesMut::new();
        encode_handshake(&handshake(header, unknown_peer, Lane::Bulk), &mut bytes);
        stream.write_all(&bytes).await.expect("nobody minds");
        timeout(Duration::from_secs(30), keep_alive(stream)).await.expect("it is closed");
    }
    for client in cluster.clients() {
        client.put("k", "v").await.expect("a put");
        let term = client.status().await.expect("a status").raft_term;
        assert_eq!(term, headers[0].raft_term, "there was an election");
        assert_eq!(client.get("hello").await.expect("a read"), None);
    }
    cluster.assert_equal().await;
}
