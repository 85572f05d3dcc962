//! Misbehaving connections, and the limit on file descriptors.

use std::process::{Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::eventually;
use crate::grpc::connect;

/// The HTTP/2 connection preface, which a client sends first.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The type of an HTTP/2 HEADERS frame.
pub(crate) const HEADERS: u8 = 1;
/// The type of an HTTP/2 SETTINGS frame.
pub(crate) const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// Wraps `command` in a shell that first sets the limit on open file descriptors to `limit`.
pub(crate) fn with_limit(limit: u32, command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("ulimit -n {limit} && exec \"$0\" \"$@\"")]);
    shell.arg(command.get_program()).args(command.get_args()).stdin(Stdio::null());
    for (variable, value) in command.get_envs().filter(|(_, value)| value.is_none()) {
        assert_eq!(value, None);
        shell.env_remove(variable);
    }
    shell
}

/// An HTTP request whose headers are still incomplete after 64 KiB must be rejected with status
/// 431. No memory budget accounts for incomplete headers, so their size must be limited.
#[tokio::test]
async fn endless_headers_are_refused_early() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let port = cluster.members[0].client_port;
    let mut connection = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    let headers = [b"GET /version HTTP/1.1\r\nX: ", &vec![b'x'; 64 << 10][..]].concat();
    let _ = connection.write_all(&headers).await;
    let mut response = [0; 12];
    let received = timeout(Duration::from_secs(10), connection.read_exact(&mut response)).await;
    received.expect("soon").expect("a response");
    assert_eq!(&response, b"HTTP/1.1 431");
}

#[tokio::test]
async fn too_low_descriptor_limit_is_reported_at_startup() {
    let mut cluster = Cluster::new(1, &[]);
    let command = with_limit(100, &cluster.command(0));
    cluster.members[0].launch(command);
    assert_eq!(cluster.members[0].ended().await.code(), Some(1));
    let log = cluster.members[0].log();
    assert!(
        log.contains(
            "this process may open 100 files and sockets, and a member needs at least 192"
        ),
        "{log}"
    );
}

#[tokio::test]
async fn port_probes_are_not_logged_and_repeated_rejections_only_once() {
    let mut cluster = Cluster::start_three().await;
    let port = cluster.members[0].peer_port;
    for _ in 0..10 {
        drop(TcpStream::connect(("127.0.0.1", port)).await.expect("it listens"));
    }
    // These ten connections cause a single log line. The port probes above cause none.
    for _ in 0..10 {
        let mut noise = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
        noise.write_all(b"no handshake").await.expect("it reads");
        let _ = noise.read_to_end(&mut Vec::new()).await;
    }
    let line = "rejected connection on peer endpoint";
    let log = eventually("a line", async || {
        Some(cluster.members[0].log()).filter(|log| log.contains(line))
    })
    .await;
    assert_eq!(log.matches(line).count(), 1, "{log}");
    cluster.healthy().await;
}

/// A client cancels hundreds of requests while the member is paused. When the member resumes, it
/// must keep the connection open, and respond to the next request on it.
#[tokio::test]
async fn requests_cancelled_during_a_pause_do_not_affect_others() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let sender = connect(cluster.members[0].client_port).await;
    let send = async |message: Bytes| {
        let request = Request::post("http://localhost/etcdserverpb.KV/Range")
            .header("content-type", "application/grpc")
            .body(())
            .expect("a request");
        let mut sender = sender.clone().ready().await.expect("the connection is there");
        let (response, mut body) =
            sender.send_request(request, false).expect("the connection is there");
        body.send_data(message, true).expect("the connection is there");
        (response, body)
    };
    let range = Bytes::from_static(&[0, 0, 0, 0, 3, 0x0a, 0x01, b'k']);
    cluster.members[0].process().signal(Signal::STOP);
    for _ in 0..500 {
        let (_, mut body) = send(range.clone()).await;
        // Let the connection task send the request before it is cancelled.
        for _ in 0..3 {
            tokio::task::yield_now().await;
        }
        body.send_reset(h2::Reason::CANCEL);
    }
    let (response, _body) = send(range).await;
    cluster.members[0].process().signal(Signal::CONT);
    let response = response.await.expect("the connection lives");
    assert_eq!(response.status(), 200);
}

/// Encodes an HTTP/2 frame.
pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Encodes a HEADERS frame with a complete request for `GET /`.
pub(crate) fn get_frame(stream: u32) -> Vec<u8> {
    frame(HEADERS, END_STREAM | END_HEADERS, stream, &[0x82, 0x86, 0x84])
}

/// Reads the next HTTP/2 frame, and returns its type, flags and stream id.
async fn read_frame(connection: &mut TcpStream) -> (u8, u8, u32) {
    let mut head = [0; 9];
    connection.read_exact(&mut head).await.expect("the connection lives");
    let [l0, l1, l2, kind, flags, stream @ ..] = head;
    let mut payload = vec![0; u32::from_be_bytes([0, l0, l1, l2]) as usize];
    connection.read_exact(&mut payload).await.expect("the connection lives");
    (kind, flags, u32::from_be_bytes(stream))
}

/// When the server rejects a request early, the rest of its body may arrive after the server has
/// forgotten the HTTP/2 stream. Such late frames must not close the connection.
#[tokio::test]
async fn late_frames_of_one_request_do_not_affect_others() {
    const DATA: u8 = 0;
    const GOAWAY: u8 = 7;
    let cluster = Cluster::with_flags(1, &["--max-concurrent-streams", "2000"]).await;
    let port = cluster.members[0].client_port;
    let mut connection = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    // Somewhat more streams than h2's default limit on such frames.
    let streams = || (0..1100).map(|number| 2 * number + 1);
    let mut begin = [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat();
    begin.extend(streams().flat_map(get_frame));
    connection.write_all(&begin).await.expect("it reads");
    let mut open = streams().count();
    while open > 0 {
        let (_, flags, stream) = read_frame(&mut connection).await;
        open -= usize::from(stream > 0 && flags & END_STREAM != 0);
    }
    let mut late: Vec<u8> = streams().flat_map(|stream| frame(DATA, 0, stream, b"x")).collect();
    let last = 2 * 1100 + 1;
    late.extend(get_frame(last));
    connection.write_all(&late).await.expect("it reads");
    loop {
        let (kind, _, stream) = read_frame(&mut connection).await;
        assert_ne!(kind, GOAWAY);
        if (kind, stream) == (HEADERS, last) {
            break;
        }
    }
}
