//! Floods of connections that exceed a member's file descriptors, and a log output that is never
//! read.

use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tenure_api::pb::etcdserverpb::{PutRequest, ResponseHeader};
use tenure_launcher::free_ports;
use tenure_peer::Lane;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::cluster::{Cluster, Member};
use crate::connections::{HEADERS, PREFACE, SETTINGS, frame, get_frame, with_limit};
use crate::eventually;
use crate::grpc::connect;
use crate::http::get;
use crate::metrics::Scrape;
use crate::unknown_peers::{headers, introduce, keep_alive, node};

const OVER_LIMIT: &str = "tenure_client_connections_over_limit_total";

#[tokio::test]
#[ignore = "overload"]
async fn idle_connections_take_no_descriptor_that_the_member_needs() {
    let mut cluster = Cluster::new(1, &["--snapshot-count", "20"]);
    let command = with_limit(256, &cluster.command(0));
    cluster.members[0].launch(command);
    cluster.healthy().await;
    let client = cluster.members[0].client();
    client.put("before", "v").await.expect("a put");
    let idle = hold_all(&cluster.members[0]).await;
    let mut puts: JoinSet<Result<_, tonic::Status>> = JoinSet::new();
    for number in 0..200 {
        // With more puts in flight, some would wait too long behind the others.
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
    cluster.members[0].await_log("client connection limit reached").await;
    assert_eq!(
        cluster.members[0].log().matches("client connection limit reached").count(),
        1,
        "it says so once"
    );
    // Waiting connections are accepted when others are closed.
    drop(idle);
    cluster.members[0].client().put("after", "v").await.expect("a put");
    assert!(cluster.members[0].terminate().await.success());
}

/// Opens connections with one request each until the member's connection limit is reached. They
/// stay open until the result is dropped.
async fn hold_all(member: &Member) -> impl Sized + use<> {
    let begin = [PREFACE, &frame(SETTINGS, 0, 0, &[]), &get_frame(1)].concat();
    let mut idle = Vec::new();
    let scraper = connect(member.client_port).await;
    while Scrape::from_connection(&scraper).await.sum(OVER_LIMIT, "") == 0 {
        let connection = TcpStream::connect(("127.0.0.1", member.client_port)).await;
        let mut connection = connection.expect("it listens");
        // Wait for the response: until the member has seen the request, it would evict this
        // connection for the next one. The last connection is over the limit, and gets no response.
        let _ = connection.write_all(&begin).await;
        let _ = timeout(Duration::from_secs(1), respond(&mut connection)).await;
        idle.push(connection);
    }
    (idle, scraper)
}

/// Reads HTTP/2 frames up to and including the first HEADERS frame, which begins a response.
async fn respond(connection: &mut TcpStream) -> std::io::Result<()> {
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
#[ignore = "overload"]
async fn one_host_cannot_monopolize_connections() {
    let mut cluster = Cluster::new(1, &[]);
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
        other
            .write_all(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
            .await
            .expect("it is served");
        let mut response = [0; 12];
        let received = timeout(Duration::from_secs(10), other.read_exact(&mut response)).await;
        received.expect("soon").expect("a response");
        assert_eq!(&response, b"HTTP/1.1 200");
    }
    first.put("k", "v").await.expect("who was there first stays");
}

/// Puts and health probes must still succeed while their ports are flooded with connections that
/// send no request. Each such connection is reopened whenever the member closes it.
#[tokio::test]
#[ignore = "overload"]
async fn silent_connections_make_space_for_clients_and_probes() {
    let probes = free_ports(1);
    let mut cluster =
        Cluster::new(1, &["--listen-metrics-urls", &format!("http://127.0.0.1:{probes}")]);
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
                    // Reconnect more slowly than a real client sends its first request.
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
    assert_eq!(Scrape::from_port(probes).await.sum(OVER_LIMIT, ""), 0);
}

#[tokio::test]
#[ignore = "overload"]
async fn an_unread_log_delays_neither_requests_nor_the_exit() {
    let cluster = Cluster::new(1, &[]);
    let mut command = cluster.command(0);
    let mut child = command.stderr(Stdio::piped()).spawn().expect("the binary starts");
    let client = cluster.members[0].client();
    eventually("it serves", async || client.get("k").await.ok()).await;
    // Each connection can cause a log line; together they would overflow a pipe.
    for _ in 0..1500 {
        let mut noise = TcpStream::connect(("127.0.0.1", cluster.members[0].peer_port))
            .await
            .expect("it listens");
        let _ = noise.write_all(b"neither a peer nor HTTP\r\n\r\n").await;
        let _ = noise.read_to_end(&mut Vec::new()).await;
    }
    client.put("k", "v").await.expect("a put");
    kill_process(Pid::from_child(&child), Signal::TERM).expect("the process is there");
    let status =
        eventually("it ends", async || child.try_wait().expect("a child can be waited for")).await;
    assert!(status.success());
}

/// Keeps a connection open to a member's peer port, under a node id that is not in the cluster.
/// Reconnects whenever the connection is closed.
async fn besiege(port: u16, header: ResponseHeader, number: u64) {
    loop {
        if let Ok(mut stream) =
            introduce(port, &header, node(1_000_000 + number), Lane::Urgent).await
        {
            keep_alive(&mut stream).await;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
#[ignore = "overload"]
async fn reconnecting_unknown_peers_do_not_block_members() {
    /// The number of non-members that connect to each member's peer port. It exceeds the sum of
    /// that port's connection limits for members and for non-members.
    const UNKNOWN_PEERS: u64 = 300;
    let mut cluster = Cluster::start_three().await;
    let leader = cluster.leader().await;
    let restarted = (leader + 1) % 3;
    let headers = headers(&cluster).await;
    let mut siege = JoinSet::new();
    for (position, member) in
        cluster.members.iter().enumerate().filter(|(position, _)| *position != restarted)
    {
        for number in 0..UNKNOWN_PEERS {
            siege.spawn(besiege(member.peer_port, headers[position], number));
        }
    }
    let say = async |cluster: &Cluster| cluster.members[leader].client().put("k", "v").await;
    say(&cluster).await.expect("the siege has begun");
    cluster.members[restarted].kill();
    cluster.launch(restarted);
    let client = cluster.members[restarted].client();
    let value = eventually("the member is let in", async || {
        client.put("k", "through the crowd").await.ok()?;
        client.get("k").await.ok()?
    });
    assert_eq!(value.await, "through the crowd");
    cluster.assert_equal().await;
    siege.shutdown().await;
}
