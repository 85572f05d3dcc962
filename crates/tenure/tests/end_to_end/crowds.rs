//! Too many clients and strangers, silent ones, and vanished ones; and a log that nobody reads.

use std::process::{Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use rustix::process::{Pid, Signal, kill_process};
use tenure_api::pb::etcdserverpb::PutRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::cluster::{Cluster, Member};
use crate::eventually;
use crate::grpc::connect;
use crate::http::get;
use crate::ports::free_ports;

/// What a client of HTTP/2 sends first.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Kinds and flags of frames.
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// A member with this limit of open files and sockets.
fn with_limit(limit: u32, command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("ulimit -n {limit} && exec \"$0\" \"$@\"")]);
    shell.arg(command.get_program()).args(command.get_args()).stdin(Stdio::null());
    for (variable, value) in command.get_envs().filter(|(_, value)| value.is_none()) {
        assert_eq!(value, None);
        shell.env_remove(variable);
    }
    shell
}

#[tokio::test]
async fn idle_connections_take_no_descriptor_that_the_member_needs() {
    let mut cluster = Cluster::of(1, &["--snapshot-count", "20"]);
    let command = with_limit(256, &cluster.command(0));
    cluster.members[0].launch(command);
    cluster.healthy().await;
    let client = cluster.members[0].client();
    client.put("before", "v").await.expect("a put");
    let idle = hold_all(&cluster.members[0]).await;
    let mut puts: JoinSet<Result<_, tonic::Status>> = JoinSet::new();
    for number in 0..200 {
        // If more were sent at a time, some would have to wait too long for the others.
        if puts.len() == 12 {
            puts.join_next().await.expect("it is there").expect("no panic").expect("a put");
        }
        let mut kv = client.kv.clone();
        let key = format!("k{number}").into();
        let put = PutRequest { key, value: vec![b'v'; 600_000].into(), ..PutRequest::default() };
        puts.spawn(async move { kv.put(put).await });
    }
    while let Some(put) = puts.join_next().await {
        put.expect("no panic").expect("a put");
    }
    assert_eq!(cluster.members[0].log().matches("others wait").count(), 1, "it says so once");
    // Waiting connections are accepted when others are closed.
    drop(idle);
    cluster.members[0].client().put("after", "v").await.expect("a put");
    assert!(cluster.members[0].terminate().await.success());
}

/// Connections with one request each, until there is no place for another.
async fn hold_all(member: &Member) -> Vec<TcpStream> {
    let begin = [PREFACE, &frame(SETTINGS, 0, 0, &[]), &get_frame(1)].concat();
    let mut idle = Vec::new();
    while !member.log().contains("others wait") {
        let connection = TcpStream::connect(("127.0.0.1", member.client_port)).await;
        let mut connection = connection.expect("it listens");
        // Before its request was seen it would have to go for the next one. The last connection has no answer: it waits.
        let _ = connection.write_all(&begin).await;
        let _ = timeout(Duration::from_secs(1), answer(&mut connection)).await;
        idle.push(connection);
    }
    idle
}

/// Reads frames until an answer begins.
async fn answer(connection: &mut TcpStream) -> std::io::Result<()> {
    let mut head = [0; 9];
    while head[3] != HEADERS {
        connection.read_exact(&mut head).await?;
        let [high, middle, low, ..] = head;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        connection.read_exact(&mut vec![0; length]).await?;
    }
    Ok(())
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_host_that_holds_all_connections_has_to_let_others_in() {
    let mut cluster = Cluster::of(1, &[]);
    let command = with_limit(256, &cluster.command(0));
    cluster.members[0].launch(command);
    cluster.healthy().await;
    let port = cluster.members[0].client_port;
    let first = cluster.members[0].client();
    first.put("k", "v").await.expect("a put");
    let _idle = hold_all(&cluster.members[0]).await;
    for _ in 0..20 {
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 2], 0).into()).expect("all of this network is this machine");
        let mut other = socket.connect(([127, 0, 0, 1], port).into()).await.expect("it listens");
        other.write_all(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n").await.expect("it is served");
        let mut answer = [0; 12];
        let answered = timeout(Duration::from_secs(10), other.read_exact(&mut answer)).await;
        answered.expect("soon").expect("an answer");
        assert_eq!(&answer, b"HTTP/1.1 200");
    }
    first.put("k", "v").await.expect("who was there first stays");
}

/// Connections that ask for nothing, opened again whenever one is closed, at the ports for clients and for probes.
#[tokio::test]
async fn silent_connections_make_room_for_clients_and_probes() {
    let probes = free_ports(1);
    let mut cluster = Cluster::of(1, &["--listen-metrics-urls", &format!("http://127.0.0.1:{probes}")]);
    let command = with_limit(256, &cluster.command(0));
    cluster.members[0].launch(command);
    cluster.healthy().await;
    let mut silent = JoinSet::new();
    for port in [cluster.members[0].client_port, probes] {
        for _ in 0..150 {
            let mut connection = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
            silent.spawn(async move {
                loop {
                    let _ = connection.write_all(PREFACE).await;
                    let _ = connection.read(&mut [0]).await;
                    // Slower than a client that has something to say.
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    connection = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
                }
            });
        }
    }
    for number in 0..10 {
        cluster.members[0].client().put("k", &number.to_string()).await.expect("a put");
        assert_eq!(get(probes, "/livez").await.0, 200);
    }
    assert!(!cluster.members[0].log().contains("others wait"));
}

/// Nobody counts headers before they are complete.
#[tokio::test]
async fn headers_without_end_are_refused_soon() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let port = cluster.members[0].client_port;
    let mut connection = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    let headers = [b"GET /version HTTP/1.1\r\nX: ", &vec![b'x'; 64 << 10][..]].concat();
    let _ = connection.write_all(&headers).await;
    let mut answer = [0; 12];
    let answered = timeout(Duration::from_secs(10), connection.read_exact(&mut answer)).await;
    answered.expect("soon").expect("an answer");
    assert_eq!(&answer, b"HTTP/1.1 431");
}

#[tokio::test]
async fn a_limit_that_cannot_work_is_refused_with_a_sentence() {
    let mut cluster = Cluster::of(1, &[]);
    let command = with_limit(100, &cluster.command(0));
    cluster.members[0].launch(command);
    assert_eq!(cluster.members[0].ended().await.code(), Some(1));
    let log = cluster.members[0].log();
    assert!(
        log.contains("this process may open 100 files and sockets, and a member needs 192 at least"),
        "{log}"
    );
}

#[tokio::test]
async fn whoever_only_looks_whether_a_member_listens_is_no_line_of_its_log() {
    let mut cluster = Cluster::of_three().await;
    let port = cluster.members[0].peer_port;
    for _ in 0..10 {
        drop(TcpStream::connect(("127.0.0.1", port)).await.expect("it listens"));
    }
    // The log gets a line about this connection, and still has none about the earlier ones.
    let mut noise = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    noise.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("it reads");
    let _ = noise.read_to_end(&mut Vec::new()).await;
    let line = "rejected connection on peer endpoint";
    let log =
        eventually("a line", async || Some(cluster.members[0].log()).filter(|log| log.contains(line))).await;
    assert_eq!(log.matches(line).count(), 1, "{log}");
    cluster.healthy().await;
}

/// A client cancels hundreds of requests while the member is paused.
#[tokio::test]
async fn requests_that_are_called_off_during_a_pause_take_no_others_with_them() {
    let mut cluster = Cluster::with_flags(1, &[]).await;
    let sender = connect(cluster.members[0].client_port).await;
    let send = async |message: Bytes| {
        let request = Request::post("http://localhost/etcdserverpb.KV/Range")
            .header("content-type", "application/grpc")
            .body(())
            .expect("a request");
        let mut sender = sender.clone().ready().await.expect("the connection is there");
        let (response, mut body) = sender.send_request(request, false).expect("the connection is there");
        body.send_data(message, true).expect("the connection is there");
        (response, body)
    };
    let range = Bytes::from_static(&[0, 0, 0, 0, 3, 0x0a, 0x01, b'k']);
    cluster.members[0].process().signal(Signal::STOP);
    for _ in 0..500 {
        let (_, mut body) = send(range.clone()).await;
        // The request is sent before it is cancelled.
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

/// A frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A whole request: GET, http, /
fn get_frame(stream: u32) -> Vec<u8> {
    frame(HEADERS, END_STREAM | END_HEADERS, stream, &[0x82, 0x86, 0x84])
}

/// The next frame's kind, flags and stream.
async fn read_frame(connection: &mut TcpStream) -> (u8, u8, u32) {
    let mut head = [0; 9];
    connection.read_exact(&mut head).await.expect("the connection lives");
    let [l0, l1, l2, kind, flags, stream @ ..] = head;
    let mut payload = vec![0; u32::from_be_bytes([0, l0, l1, l2]) as usize];
    connection.read_exact(&mut payload).await.expect("the connection lives");
    (kind, flags, u32::from_be_bytes(stream))
}

/// The rest of refused uploads arrives when their streams are already forgotten.
#[tokio::test]
async fn what_comes_too_late_for_its_request_takes_no_others_with_it() {
    const DATA: u8 = 0;
    const GOAWAY: u8 = 7;
    let cluster = Cluster::with_flags(1, &["--max-concurrent-streams", "2000"]).await;
    let port = cluster.members[0].client_port;
    let mut connection = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    // The library's own limit, and some more.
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

#[tokio::test]
async fn a_log_that_nobody_reads_holds_up_neither_requests_nor_the_end() {
    let cluster = Cluster::of(1, &[]);
    let mut command = cluster.command(0);
    let mut child = command.stderr(Stdio::piped()).spawn().expect("the binary starts");
    let client = cluster.members[0].client();
    eventually("it serves", async || client.get("k").await.ok()).await;
    // Each causes a line, all together more than fits into a pipe.
    for _ in 0..1500 {
        let mut noise =
            TcpStream::connect(("127.0.0.1", cluster.members[0].peer_port)).await.expect("it listens");
        let _ = noise.write_all(b"GET / HTTP/1.1\r\n\r\n").await;
        let _ = noise.read_to_end(&mut Vec::new()).await;
    }
    client.put("k", "v").await.expect("a put");
    kill_process(Pid::from_child(&child), Signal::TERM).expect("the process is there");
    let status = eventually("it ends", async || child.try_wait().expect("a child can be waited for")).await;
    assert!(status.success());
}
