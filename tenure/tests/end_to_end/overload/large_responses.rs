//! Large responses cost a member almost no memory, however many clients request them and however
//! slowly they read.

use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use http::Request;
use prost::Message;
use tenure_api::pb::etcdserverpb::request_op::Request as Operation;
use tenure_api::pb::etcdserverpb::{
    PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::cluster::{Cluster, Member};
use crate::grpc::framed;
use crate::process::peak_resident_bytes;

const KEYS: usize = 12_800;
const VALUE_BYTES: usize = 1_000;
/// The approximate size of a response with all keys, counting only their values.
const RESPONSE_BYTES: usize = KEYS * VALUE_BYTES;
/// The client's HTTP/2 flow-control window: the most that the member may send ahead of the reader.
const WINDOW_BYTES: u32 = 64 << 10;

async fn fill(member: &Member) {
    let mut kv = member.client().kv;
    for start in (0..KEYS).step_by(128) {
        let put = |number| {
            let key = format!("{number:06}").into();
            let put =
                PutRequest { key, value: vec![7; VALUE_BYTES].into(), ..PutRequest::default() };
            RequestOp { request: Some(Operation::RequestPut(put)) }
        };
        let success = (start..start + 128).map(put).collect();
        kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.expect("128 puts");
    }
}

/// Requests all keys on a new connection, and returns the unread body of the response.
async fn ask(port: u16) -> RecvStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    let mut client = h2::client::Builder::new();
    client.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
    let (sender, connection) =
        client.handshake::<_, Bytes>(stream).await.expect("it speaks HTTP/2");
    tokio::spawn(connection);
    let request = Request::post("http://localhost/etcdserverpb.KV/Range");
    let request = request.header("content-type", "application/grpc").header("te", "trailers");
    let mut sender = sender.ready().await.expect("a connection");
    let request = request.body(()).expect("a request");
    let (response, mut body) = sender.send_request(request, false).expect("a connection");
    let all = RangeRequest { key: "0".into(), range_end: "1".into(), ..RangeRequest::default() };
    body.send_data(framed(&all), true).expect("a connection");
    response.await.expect("a response").into_body()
}

/// Reads a response with all keys, and passes each chunk to `take`. Sleeps for `pause` after each
/// tenth of the expected size. Returns the response's length in bytes.
async fn read(mut response: RecvStream, pause: Duration, mut take: impl FnMut(&[u8])) -> usize {
    let mut bytes = 0;
    let mut next_pause = RESPONSE_BYTES / 10;
    while let Some(data) = response.data().await {
        let data = data.expect("the rest of the response");
        response.flow_control().release_capacity(data.len()).expect("it was received");
        take(&data);
        bytes += data.len();
        if bytes > next_pause {
            next_pause += RESPONSE_BYTES / 10;
            tokio::time::sleep(pause).await;
        }
    }
    let trailers = response.trailers().await.expect("an end").expect("a status");
    assert_eq!(trailers["grpc-status"], "0");
    bytes
}

#[tokio::test]
#[ignore = "overload"]
async fn a_large_response_takes_little_memory_of_the_member() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let member = &cluster.members[0];
    fill(member).await;
    let port = member.client_port;
    let process = member.process().id();
    let before = peak_resident_bytes(process);
    for pause in [Duration::ZERO, Duration::from_millis(50)] {
        let mut response = Vec::new();
        read(ask(port).await, pause, |data| response.extend_from_slice(data)).await;
        let response = RangeResponse::decode(&response[5..]).expect("a message");
        assert_eq!((response.kvs.len(), response.count, response.more), (KEYS, KEYS as i64, false));
        assert!(response.kvs.iter().all(|pair| pair.value.len() == VALUE_BYTES));
        assert!(response.kvs.is_sorted_by(|one, other| one.key < other.key));
    }
    let more = peak_resident_bytes(process) - before;
    // Most of the growth is a one-time overhead of the allocator.
    assert!(more < RESPONSE_BYTES as u64 * 2 / 3, "{} KiB for one at a time", more >> 10);

    let mut readers = JoinSet::new();
    for _ in 0..100 {
        readers.spawn(async move { read(ask(port).await, Duration::from_millis(5), |_| {}).await });
    }
    while let Some(bytes) = readers.join_next().await {
        assert!(bytes.expect("no panics") > RESPONSE_BYTES);
    }
    let more = peak_resident_bytes(process) - before;
    assert!(more < 5 * RESPONSE_BYTES as u64, "{} KiB for a hundred", more >> 10);
}
