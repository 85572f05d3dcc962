//! A member that has lost its leader sends its clients away. `tests/clients/test_cut_off.py` shows
//! what stock clients make of that.

use std::num::NonZeroU64;
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use h2::{Reason, RecvStream};
use http::{Request, Response};
use tenure_api::pb::etcdserverpb::{PutRequest, RangeRequest};
use tenure_runtime::simulation::LinkLimits;
use tenure_server::{Config, Draining};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::cluster::{Cluster, Member};
use crate::eventually;
use crate::grpc::{connect, framed};
use crate::in_process::{dial, machine};

const PUT: &str = "/etcdserverpb.KV/Put";
const NO_LEADER: &str = "etcdserver: no leader";
const SERVING: u8 = 1;
const NOT_SERVING: u8 = 2;

async fn call(
    connection: &SendRequest<Bytes>,
    path: &str,
    headers: &[(&str, &str)],
    message: Bytes,
) -> Result<Response<RecvStream>, h2::Error> {
    let mut request =
        Request::post(format!("http://localhost{path}")).header("content-type", "application/grpc");
    for &(name, value) in headers {
        request = request.header(name, value);
    }
    let mut connection = connection.clone().ready().await?;
    let (response, mut sender) =
        connection.send_request(request.body(()).expect("a request"), false)?;
    sender.send_data(message, true)?;
    response.await
}

async fn await_health(port: u16, expected: u8) {
    eventually("the health status", async || {
        let response =
            call(&connect(port).await, "/grpc.health.v1.Health/Check", &[], framed(&())).await;
        let message = response.ok()?.into_body().data().await?.ok()?;
        (message.last() == Some(&expected)).then_some(())
    })
    .await;
}

/// Returns a cluster of which only the first member runs, and that member's client port.
async fn draining(configure: fn(&mut Config)) -> (Cluster, u16) {
    let mut cluster = Cluster::in_process(3, configure).await;
    let port = cluster.members[0].client_port;
    cluster.members[1..].iter_mut().for_each(Member::kill);
    await_health(port, NOT_SERVING).await;
    (cluster, port)
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn by_default_a_call_waits_unless_its_client_retries_a_refusal() {
    let (mut cluster, port) = draining(|_| ()).await;
    let put = framed(&PutRequest { key: "k".into(), ..PutRequest::default() });
    let put_as = async |headers: &[(&str, &str)]| {
        let response =
            call(&connect(port).await, PUT, headers, put.clone()).await.expect("no reset");
        Status::from_header_map(response.headers()).map(|status| status.message().to_owned())
    };
    let go = put_as(&[("user-agent", "grpc-go/1"), ("client-api-version", "3.7")]).await;
    assert_eq!(go.as_deref(), Some("there is no connection available"));
    assert_eq!(put_as(&[("user-agent", "tenure/1")]).await.as_deref(), Some(NO_LEADER));
    let restart = async {
        sleep(Duration::from_secs(2)).await;
        cluster.start().await;
    };
    let (unknown, java, ()) =
        tokio::join!(put_as(&[]), put_as(&[("user-agent", "grpc-java-netty/1")]), restart);
    assert_eq!((unknown, java), (None, None));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn with_the_flag_every_write_is_refused_in_the_form_that_its_client_retries() {
    let (mut cluster, port) = draining(|config| config.drain_without_leader = Draining::All).await;
    let go = [("user-agent", "grpc-go/1"), ("client-api-version", "3.7"), ("hasleader", "true")];
    let cases: [(&[_], _); 4] = [
        (&[], Ok(NO_LEADER)),
        (&go[..2], Ok("there is no connection available")),
        (&go, Ok(NO_LEADER)),
        (&[("user-agent", "grpc-java-netty/1")], Err(Some(Reason::REFUSED_STREAM))),
    ];
    let put = framed(&PutRequest { key: "k".into(), ..PutRequest::default() });
    for (headers, expected) in cases {
        let began = Instant::now();
        let connection = connect(port).await;
        let response = call(&connection, PUT, headers, put.clone()).await;
        let status = response.map(|it| Status::from_header_map(it.headers()).expect("a status"));
        assert_eq!(status.as_ref().map(Status::message).map_err(h2::Error::reason), expected);
        assert!(began.elapsed() < Duration::from_millis(100));
        let next = call(&connection, PUT, headers, put.clone()).await;
        assert!(next.expect_err("the connection is closing").is_go_away());
    }
    cluster.start().await;
    await_health(port, SERVING).await;
    assert_eq!(cluster.members[0].client().get("k").await.expect("a read"), None);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn calls_that_need_no_leader_are_served_and_keep_their_connection() {
    let (_cluster, port) = draining(|_| ()).await;
    let connection = connect(port).await;
    let range = RangeRequest { key: "k".into(), serializable: true, ..RangeRequest::default() };
    for (path, message) in [
        ("/etcdserverpb.KV/Range", framed(&range)),
        ("/etcdserverpb.Maintenance/Status", framed(&())),
        ("/etcdserverpb.Cluster/MemberList", framed(&())),
        ("/etcdserverpb.Maintenance/Snapshot", framed(&())),
    ] {
        let response = call(&connection, path, &[], message).await.expect(path);
        assert!(response.into_body().data().await.is_some_and(|it| it.is_ok()), "{path}");
        sleep(Duration::from_secs(1)).await;
    }
}

/// Returns the time until the member completes the HTTP/2 handshake of a client that waits for it.
async fn handshake_time(port: u16) -> Duration {
    let began = Instant::now();
    let mut stream = dial(port).await.expect("the member listens");
    let preface_and_settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    stream.write_all(preface_and_settings).await.expect("it is open");
    stream.read_u8().await.expect("the member's settings");
    began.elapsed()
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn the_handshake_is_delayed_but_not_refused() {
    let (_cluster, port) = draining(|_| ()).await;
    assert!((250..1000).contains(&handshake_time(port).await.as_millis()));
}

/// Restarts a follower that then needs ten seconds to catch up, and returns its client port.
async fn catching_up() -> (Cluster, u16) {
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let port = cluster.members[follower].client_port;
    cluster.members[follower].kill();
    for _ in 0..20 {
        cluster.members[leader].client().put("k", &"x".repeat(10_000)).await.expect("a put");
    }
    let (simulation, to) = machine(port);
    let (_, from) = machine(cluster.members[leader].client_port);
    let limits = LinkLimits { bytes_per_s: NonZeroU64::new(20_000), max_packet_bytes: None };
    simulation.set_link_limits(&from, &to, limits);
    cluster.launch(follower);
    sleep(Duration::from_millis(50)).await;
    (cluster, port)
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_restarted_member_attracts_no_client_until_it_has_caught_up() {
    let (_cluster, port) = catching_up().await;
    assert!(handshake_time(port).await > Duration::from_secs(8));
    assert!(handshake_time(port).await < Duration::from_millis(100));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_restarted_member_soon_refuses_a_client_that_does_not_wait_for_the_handshake() {
    let (_cluster, port) = catching_up().await;
    let began = Instant::now();
    let put = framed(&PutRequest { key: "k".into(), ..PutRequest::default() });
    let response = call(&connect(port).await, PUT, &[("user-agent", "tenure/1")], put).await;
    let status = Status::from_header_map(response.expect("no reset").headers());
    assert_eq!(status.expect("a status").message(), NO_LEADER);
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_restarted_member_without_peers_sends_the_go_client_away() {
    let (mut cluster, port) = draining(|_| ()).await;
    cluster.members[0].kill();
    cluster.launch(0);
    sleep(Duration::from_secs(5)).await;
    let go = [("user-agent", "grpc-go/1"), ("client-api-version", "3.7"), ("hasleader", "true")];
    let put = framed(&PutRequest { key: "k".into(), ..PutRequest::default() });
    let put_as = async |headers: &[(&str, &str)]| {
        let response =
            call(&connect(port).await, PUT, headers, put.clone()).await.expect("no reset");
        Status::from_header_map(response.headers()).map(|status| status.message().to_owned())
    };
    let began = Instant::now();
    assert_eq!(put_as(&go).await.as_deref(), Some("there is no connection available"));
    assert!(began.elapsed() < Duration::from_secs(1));
    let restart = async {
        sleep(Duration::from_secs(2)).await;
        cluster.launch(1);
    };
    assert_eq!(tokio::join!(put_as(&[]), restart).0, None, "another client waits, and is served");
}
