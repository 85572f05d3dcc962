//! Long-lived gRPC streams: how many fit on one connection, and when they end.

use bytes::Bytes;
use h2::RecvStream;
use h2::client::SendRequest;
use http::Request;
use tenure_api::pb::etcdserverpb::{LeaseKeepAliveRequest, PutRequest, WatchRequest};
use tenure_api::pb::v3electionpb::LeaderRequest;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::TIME_LIMIT;
use crate::cluster::Cluster;
use crate::grpc::{connect, framed};

const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// Calls a method with the metadata `hasleader` and one message, and returns the request stream and
/// the response body. With `stays_open`, the request stream is not closed after the message.
async fn open(
    connection: &SendRequest<Bytes>,
    path: &str,
    message: Bytes,
    stays_open: bool,
) -> (h2::SendStream<Bytes>, RecvStream) {
    let request =
        Request::post(format!("http://localhost{path}")).header("content-type", "application/grpc");
    let request = request.header("hasleader", "true").body(()).expect("a request");
    let mut connection = connection.clone().ready().await.expect("the connection is open");
    let (response, mut sender) = connection.send_request(request, false).expect("a stream");
    sender.send_data(message, !stays_open).expect("it is open");
    let response = timeout(TIME_LIMIT, response).await.expect("in time").expect("a response");
    assert!(!response.headers().contains_key("grpc-status"), "{path}: {response:?}");
    (sender, response.into_body())
}

async fn status(mut body: RecvStream) -> Status {
    while timeout(TIME_LIMIT, body.data())
        .await
        .expect("it ends")
        .transpose()
        .expect("no reset")
        .is_some()
    {}
    Status::from_header_map(&body.trailers().await.expect("no reset").expect("trailers"))
        .expect("a status")
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn thousands_of_watch_streams_leave_space_for_a_put_on_their_connection() {
    let cluster = Cluster::in_process(1, |config| config.memory_budget_bytes = None).await;
    let connection = connect(cluster.members[0].client_port).await;
    let mut streams = Vec::new();
    for _ in 0..3_000 {
        streams.push(open(&connection, WATCH, framed(&WatchRequest::default()), true).await);
    }
    let put = framed(&PutRequest { key: "k".into(), ..PutRequest::default() });
    let (_, response) = open(&connection, "/etcdserverpb.KV/Put", put, false).await;
    assert_eq!(status(response).await.code(), Code::Ok);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn every_kind_of_stream_that_requires_a_leader_ends_when_the_quorum_is_lost() {
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let connection = connect(cluster.members[0].client_port).await;
    let observe = framed(&LeaderRequest { name: "e".into() });
    let streams = [
        open(&connection, WATCH, framed(&WatchRequest::default()), true).await,
        open(
            &connection,
            "/etcdserverpb.Lease/LeaseKeepAlive",
            framed(&LeaseKeepAliveRequest { id: 1 }),
            true,
        )
        .await,
        open(&connection, "/v3electionpb.Election/Observe", observe, false).await,
        open(&connection, "/grpc.health.v1.Health/Watch", framed(&()), false).await,
    ];
    // After this read the keep-alive has had its response, so its stream is idle like the others.
    cluster.members[0].client().get("k").await.expect("a read");
    cluster.members[1..].iter_mut().for_each(crate::cluster::Member::kill);
    for (_sender, response) in streams {
        let status = status(response).await;
        assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
    }
}
