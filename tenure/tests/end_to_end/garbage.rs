//! Invalid bytes on the client and peer ports: the connection is closed, and the member keeps
//! serving.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tenure_api::pb::etcdserverpb::ResponseHeader;
use tenure_peer::{
    Frame, FrameDecoder, Handshake, HandshakeReply, Lane, decode_frame, encode_handshake,
};
use tenure_replica::identity::Hello;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::TIME_LIMIT;
use crate::cluster::Cluster;
use crate::process::peak_resident_bytes;
use crate::unknown_peers::{handshake, node};

/// The HTTP/2 connection preface.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The number of bytes after which `send` stops reading a response.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Returns `count` pseudo-random bytes, the same in every run.
fn noise(count: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..count).map(|_| next()).collect()
}

/// Sends `bytes` on a new connection, and returns everything that the member sends until it closes
/// the connection.
async fn send(port: u16, bytes: &[u8]) -> Vec<u8> {
    let exchange = async {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        // The member may close the connection before everything is sent.
        let _ = stream.write_all(bytes).await;
        let mut response = Vec::new();
        let mut chunk = [0; 4096];
        while response.len() < MAX_RESPONSE_BYTES {
            match stream.read(&mut chunk).await {
                Ok(0) => break,
                Ok(count) => response.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => break,
                Err(error) => return Err(error),
            }
        }
        Ok(response)
    };
    let response =
        tokio::time::timeout(TIME_LIMIT, exchange).await.expect("the connection is closed");
    response.unwrap_or_else(|error: io::Error| panic!("port {port}: {error}"))
}

/// Asserts that every member still accepts writes, that there was no election, and that the
/// members' states are equal.
async fn assert_unharmed(cluster: &Cluster, term_before: u64) {
    for client in cluster.clients() {
        client.put("k", "v").await.expect("a put");
        assert_eq!(
            client.status().await.expect("a status").raft_term,
            term_before,
            "there was an election"
        );
    }
    cluster.assert_equal().await;
}

async fn term(cluster: &Cluster) -> u64 {
    let leader = cluster.leader().await;
    cluster.members[leader].client().status().await.expect("a status").raft_term
}

#[tokio::test]
async fn garbage_at_the_client_port_does_no_harm() {
    let cluster = Cluster::start_three().await;
    let term = term(&cluster).await;
    let port = cluster.members[0].client_port;
    let http = |head: &str| head.replace('\n', "\r\n").into_bytes();
    for bytes in [
        noise(64 << 10),
        vec![0; 64 << 10],
        http("GARBAGE\n\n"),
        http("GET /health HTTP/9.9\n\n"),
        http("GET / HTTP/1.1\nContent-Length: nonsense\n\n"),
        [PREFACE, &noise(4096)].concat(),
        // An HTTP/2 frame header that claims 16 MiB.
        [PREFACE, &[0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1]].concat(),
    ] {
        send(port, &bytes).await;
    }
    // Invalid gRPC: a message that claims 4 GiB, and one with an unknown compression.
    let grpc = "POST /etcdserverpb.KV/Put HTTP/1.1\nConnection: close\n\
        Content-Type: application/grpc\nContent-Length: 5\n\n";
    for message in [[0, 0xff, 0xff, 0xff, 0xff], [9, 0, 0, 0, 0]] {
        send(port, &[&http(grpc)[..], &message].concat()).await;
    }
    let response = send(port, &http("GET /nothing HTTP/1.1\nConnection: close\n\n")).await;
    assert!(response.starts_with(b"HTTP/1.1 404"), "{}", String::from_utf8_lossy(&response));
    assert_unharmed(&cluster, term).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn garbage_at_the_peer_port_does_no_harm() {
    let cluster = Cluster::start_three().await;
    let term = term(&cluster).await;
    let leader = cluster.leader().await;
    let port = cluster.members[leader].peer_port;
    for bytes in [
        noise(64 << 10),
        // Almost valid HTTP. The peer port also serves HTTP, for etcd's tools.
        b"get / HTTP/1.1\r\n\r\n".to_vec(),
        // An empty frame, and an invalid one.
        vec![0; 4],
        [&[0, 0, 0, 200][..], &noise(200)].concat(),
        // A truncated frame, as on a broken connection.
        [&[0, 0, 0, 200][..], &noise(10)].concat(),
    ] {
        assert_eq!(send(port, &bytes).await, b"", "nothing is said to an unknown peer");
    }
    assert_unharmed(&cluster, term).await;
}

#[tokio::test]
async fn a_frame_that_claims_four_gibibytes_is_refused_before_it_is_read() {
    let cluster = Cluster::start_three().await;
    let term = term(&cluster).await;
    let before = peak_resident_bytes(cluster.members[0].process().id());
    for _ in 0..20 {
        assert_eq!(send(cluster.members[0].peer_port, &[0xff; 4]).await, b"");
    }
    let after = peak_resident_bytes(cluster.members[0].process().id());
    assert!(after < before + (64 << 20), "memory grew from {before} to {after} bytes");
    // The log contains the claimed length.
    cluster.members[0].await_log("4294967295").await;
    assert_unharmed(&cluster, term).await;
}

#[tokio::test]
async fn unknown_peers_at_the_peer_port_are_told_why_they_are_refused() {
    let cluster = Cluster::start_three().await;
    let term = term(&cluster).await;
    let member_id =
        |status: tenure_api::pb::etcdserverpb::StatusResponse| status.header.expect("a header");
    let mut headers = Vec::new();
    for client in cluster.clients() {
        headers.push(member_id(client.status().await.expect("a status")));
    }
    let good = handshake(&headers[0], node(headers[1].member_id), Lane::Urgent);
    let speaking = |oldest, newest| Handshake {
        versions: tenure_peer::Versions { oldest, newest },
        ..good.clone()
    };
    let with = |hello| Handshake { hello, ..good.clone() };
    for (handshake, expected) in [
        (speaking(98, 99), "no common peer protocol version (98 to 99"),
        // A later release with an overlapping range passes the version check, and fails the next
        // one.
        (speaking(tenure_peer::VERSIONS.newest, 99), "another data directory"),
        (with(Hello { cluster_id: 1, ..good.hello.clone() }), "cluster ID mismatch"),
        (with(Hello { to: node(1), ..good.hello.clone() }), "this is member"),
        // A process that claims to be a member, but has a directory id other than the pinned one.
        (good.clone(), "another data directory"),
    ] {
        let mut bytes = BytesMut::new();
        encode_handshake(&handshake, &mut bytes);
        let response = send(cluster.members[0].peer_port, &bytes).await;
        let mut decoder = FrameDecoder::new();
        decoder.push(&response);
        let frame = decoder.next_frame().expect("a frame").expect("a whole one");
        let Ok(Frame::HandshakeReply(HandshakeReply { refusal: Some(why), .. })) =
            decode_frame(frame)
        else {
            panic!("{handshake:?}: no refusal");
        };
        assert!(why.contains(expected), "{why}");
    }
    assert_unharmed(&cluster, term).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_silent_connection_is_closed() {
    let cluster = Cluster::start_three().await;
    let started = std::time::Instant::now();
    assert_eq!(send(cluster.members[0].peer_port, b"").await, b"");
    assert!(started.elapsed() > Duration::from_secs(1), "members need time to say who they are");
}

#[tokio::test]
async fn silent_unknown_peers_do_not_block_members() {
    /// The number of connections to the peer port that send nothing. It is more than twice a
    /// member's limit on concurrent handshakes.
    const UNKNOWN_PEERS: usize = 600;
    let cluster = Cluster::start_three().await;
    let term = term(&cluster).await;
    let port = cluster.members[0].peer_port;
    let mut unknown_peers = Vec::new();
    for _ in 0..UNKNOWN_PEERS {
        unknown_peers.push(TcpStream::connect(("127.0.0.1", port)).await.expect("a connection"));
    }
    let handshake = handshake(
        &ResponseHeader { member_id: 2, ..ResponseHeader::default() },
        node(1),
        Lane::Urgent,
    );
    let mut bytes = BytesMut::new();
    encode_handshake(&handshake, &mut bytes);
    let started = std::time::Instant::now();
    assert!(!send(port, &bytes).await.is_empty(), "whoever says who he is gets a response");
    let took = started.elapsed();
    assert!(
        took < Duration::from_secs(3),
        "{took:?}: only when the unknown peers were closed for their silence"
    );
    assert_unharmed(&cluster, term).await;
}
