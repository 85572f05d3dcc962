//! The gRPC protocol layer, which must behave like grpc-go's: unknown methods, compression and
//! deadlines.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use h2::RecvStream;
use h2::client::SendRequest;
use http::{HeaderMap, Request, Response};
use prost::Message;
use tenure_api::pb::etcdserverpb::kv_client::KvClient;
use tenure_api::pb::etcdserverpb::{PutRequest, RangeRequest};
use tenure_runtime::simulation::LinkLimits;
use tenure_server::EarlyCommit;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;
use tonic::codec::CompressionEncoding;
use tonic::{Code, Status};

use crate::TIME_LIMIT;
use crate::client::stream_channel;
use crate::cluster::Cluster;
use crate::in_process;
use crate::in_process::dial;

/// An encoded `RangeRequest` for the key `k`.
const RANGE: [u8; 3] = [0x0a, 0x01, b'k'];
/// `RANGE`, compressed with gzip.
const RANGE_IN_GZIP: [u8; 23] = [
    0x1f, 0x8b, 0x08, 0x00, 0x00, 0x00, 0x00, 0x00, 0x02, 0x03, 0xe3, 0x62, 0xcc, 0x06, 0x00, 0x55,
    0xd5, 0xad, 0x31, 0x03, 0x00, 0x00, 0x00,
];

/// The complete response to a gRPC call, as received by the client.
struct ClientResponse {
    headers: HeaderMap,
    body: BytesMut,
    status: Status,
}

/// Opens a raw HTTP/2 connection, without a gRPC layer, retries or reconnection.
pub(crate) async fn connect(port: u16) -> SendRequest<Bytes> {
    let stream = dial(port).await.expect("the member listens");
    let (sender, connection) = h2::client::handshake(stream).await.expect("it speaks HTTP/2");
    // The task ends with the test's runtime.
    tokio::spawn(async move { drop(connection.await) });
    sender
}

/// Encodes a message in gRPC's length-prefixed framing, uncompressed.
pub(crate) fn framed(message: &impl Message) -> Bytes {
    let length = u32::try_from(message.encoded_len()).expect("it is short").to_be_bytes();
    [&[0], &length[..], &message.encode_to_vec()].concat().into()
}

/// Calls a method with one message, and awaits the whole response.
async fn call(port: u16, path: &str, headers: &[(&str, &str)], message: &[u8]) -> ClientResponse {
    let response = begin(port, path, headers, message).await;
    finish(response).await
}

/// Calls a method with one message, and returns the response as soon as its headers arrive.
async fn begin(
    port: u16,
    path: &str,
    headers: &[(&str, &str)],
    message: &[u8],
) -> Response<RecvStream> {
    let mut sender = connect(port).await.ready().await.expect("a stream");
    let mut request = Request::post(format!("http://localhost{path}"));
    request = request.header("content-type", "application/grpc").header("te", "trailers");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(()).expect("a request");
    let (response, mut body) = sender.send_request(request, false).expect("it can be sent");
    let is_compressed = headers.iter().any(|(name, _)| *name == "grpc-encoding");
    let mut data = BytesMut::new();
    data.put_u8(u8::from(is_compressed));
    data.put_u32(message.len() as u32);
    data.put_slice(message);
    // The member may reject the request before all of it is sent.
    let _ = body.send_data(data.freeze(), true);
    tokio::time::timeout(TIME_LIMIT, response).await.expect("in time").expect("a response")
}

/// Reads a response's body and trailers.
async fn finish(response: Response<RecvStream>) -> ClientResponse {
    let (head, mut incoming) = response.into_parts();
    let mut body = BytesMut::new();
    while let Some(data) = incoming.data().await {
        let data = data.expect("the rest of the response");
        incoming.flow_control().release_capacity(data.len()).expect("it was taken up");
        body.put(data);
    }
    let trailers = incoming.trailers().await.expect("the end of the response").unwrap_or_default();
    let status =
        Status::from_header_map(&head.headers).or_else(|| Status::from_header_map(&trailers));
    ClientResponse { headers: head.headers, body, status: status.expect("a status") }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn an_unknown_method_or_service_is_named_in_the_error() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    for (path, text) in [
        ("/etcdserverpb.KV/Nope", "unknown method Nope for service etcdserverpb.KV"),
        ("/grpc.health.v1.Health/Nope", "unknown method Nope for service grpc.health.v1.Health"),
        ("/etcdserverpb.Nope/Range", "unknown service etcdserverpb.Nope"),
        ("/nothing", "malformed method name: \"/nothing\""),
    ] {
        let status = call(cluster.members[0].client_port, path, &[], &[]).await.status;
        assert_eq!((status.code(), status.message()), (Code::Unimplemented, text));
    }
}

/// A gRPC call must be rejected if it uses HTTP/1.1 or another content type. Any web page can make
/// a browser send such requests, authenticated with its user's client certificate.
#[tokio::test(flavor = "local", start_paused = true)]
async fn grpc_requires_its_content_type_and_http2() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    let port = cluster.members[0].client_port;
    let mut sender = connect(port).await.ready().await.expect("a stream");
    let request = Request::post("http://localhost/etcdserverpb.KV/Range")
        .header("content-type", "text/plain");
    let (response, _) =
        sender.send_request(request.body(()).expect("a request"), true).expect("it is sent");
    assert_eq!(response.await.expect("a response").status(), 404);

    let mut stream = dial(port).await.expect("the member listens");
    let request = "POST /etcdserverpb.KV/Range HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
                   Content-Type: application/grpc\r\nContent-Length: 0\r\n\r\n";
    stream.write_all(request.as_bytes()).await.expect("it reads");
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.expect("it answers");
    assert!(reply.starts_with("HTTP/1.1 404 "), "{reply}");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_compressed_request_gets_a_compressed_response() {
    const RANGE_PATH: &str = "/etcdserverpb.KV/Range";
    let cluster = Cluster::in_process(1, |_| ()).await;
    let port = cluster.members[0].client_port;
    let gzip = CompressionEncoding::Gzip;
    let mut kv = KvClient::new(stream_channel(port)).send_compressed(gzip).accept_compressed(gzip);
    let value = Bytes::from(vec![b'v'; 100_000]);
    let put = PutRequest { key: "k".into(), value: value.clone(), ..PutRequest::default() };
    kv.put(put).await.expect("a put");
    let get = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    assert_eq!(kv.range(get).await.expect("a range").into_inner().kvs[0].value, value);

    let compressed = call(port, RANGE_PATH, &[("grpc-encoding", "gzip")], &RANGE_IN_GZIP).await;
    assert_eq!(compressed.headers.get("grpc-encoding").expect("it says so"), "gzip");
    assert_eq!((compressed.body[0], compressed.status.code()), (1, Code::Ok));
    assert!(compressed.body.len() < 10_000);
    let plain = call(port, RANGE_PATH, &[("grpc-accept-encoding", "gzip")], &RANGE).await;
    assert!(!plain.headers.contains_key("grpc-encoding"), "{:?}", plain.headers);
    assert_eq!((plain.body[0], plain.status.code()), (0, Code::Ok));
    let unknown = call(port, RANGE_PATH, &[("grpc-encoding", "snappy")], &RANGE).await.status;
    let text = "grpc: Decompressor is not installed for grpc-encoding \"snappy\"";
    assert_eq!((unknown.code(), unknown.message()), (Code::Unimplemented, text));

    // A message that is small on the wire, but too large once decompressed.
    let too_long =
        PutRequest { key: "k".into(), value: vec![0; 3 << 20].into(), ..PutRequest::default() };
    let status = kv.put(too_long).await.expect_err("too long");
    let text = "grpc: received message after decompression larger than max 2097152";
    assert_eq!((status.code(), status.message()), (Code::ResourceExhausted, text));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_request_ends_at_the_clients_deadline() {
    let mut cluster = Cluster::new_in_process(3, |_| ());
    // Without a quorum the member cannot serve linearizable reads, so the request waits.
    cluster.launch(0);
    let port = cluster.members[0].client_port;
    crate::eventually("it listens", async || dial(port).await.ok()).await;
    let started = Instant::now();
    let response = call(port, "/etcdserverpb.KV/Range", &[("grpc-timeout", "100m")], &RANGE).await;
    let text = "context deadline exceeded";
    assert_eq!((response.status.code(), response.status.message()), (Code::DeadlineExceeded, text));
    let without = call(port, "/etcdserverpb.KV/Range", &[], &RANGE).await;
    assert_eq!(without.status.code(), Code::Unavailable);
    assert!(started.elapsed().as_millis() >= 100);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_slowly_read_response_ends_at_its_deadline() {
    const VALUE_BYTES: usize = 1 << 20;
    let cluster = Cluster::in_process(1, |_| ()).await;
    let port = cluster.members[0].client_port;
    cluster.members[0].client().put("k", &"v".repeat(VALUE_BYTES)).await.expect("a put");
    let whole = call(port, "/etcdserverpb.KV/Range", &[("grpc-timeout", "30S")], &RANGE).await;
    assert_eq!(whole.status.code(), Code::Ok);
    assert!(whole.body.len() > VALUE_BYTES);
    // The second response is not read until its deadline has passed, so only one flow-control
    // window of it is sent.
    let response = begin(port, "/etcdserverpb.KV/Range", &[("grpc-timeout", "300m")], &RANGE).await;
    tokio::time::sleep(Duration::from_millis(400)).await;
    let mut body = response.into_body();
    let mut bytes = 0;
    let error = loop {
        match body.data().await.expect("no trailers in the middle of a message") {
            Ok(data) => {
                bytes += data.len();
                let _ = body.flow_control().release_capacity(data.len());
            }
            Err(error) => break error,
        }
    };
    assert_eq!(
        error.reason(),
        Some(h2::Reason::CANCEL),
        "which clients report as DEADLINE_EXCEEDED"
    );
    assert!(bytes < VALUE_BYTES, "the rest is not made any more");
}

/// `HashKV` at the compaction revision returns the hash of the keys' history from before the
/// compaction, but only until the member restarts. The expected hashes are those that etcd 3.7.3
/// returns after the same commands.
#[tokio::test(flavor = "local", start_paused = true)]
async fn the_hash_of_a_compaction_is_remembered_until_the_member_stops() {
    let mut cluster = Cluster::in_process(1, |_| ()).await;
    let client = cluster.members[0].client();
    for value in ["v1", "v2", "v3", "v4", "v5", "v6"] {
        client.put("k", value).await.expect("a put");
    }
    client.compact(4).await.expect("a compaction");
    let remembered = (1_828_632_844, -1);
    assert_eq!(client.hash_kv(4).await.expect("a hash"), remembered);
    assert_eq!(client.hash_kv(0).await.expect("a hash"), (3_404_881_082, 4));
    assert!(cluster.members[0].terminate().await.success());
    cluster.start().await;
    let (hash, compact_revision) = cluster.members[0].client().hash_kv(4).await.expect("a hash");
    assert_eq!(compact_revision, 4, "it is gone");
    assert_ne!(hash, remembered.0);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn the_leader_hashes_a_write_that_a_follower_has_committed_before_it() {
    let cluster = Cluster::in_process(3, |it| it.early_commit = EarlyCommit::Always).await;
    let position = cluster.leader().await;
    let [leader, first, second] = [0, 1, 2].map(|step| &cluster.members[(position + step) % 3]);
    let (network, to) = in_process::machine(leader.client_port);
    for follower in [first, second] {
        // An acknowledgement now takes longer than the client's next request.
        let limits = LinkLimits { bytes_per_s: 3000.try_into().ok(), ..LinkLimits::default() };
        network.set_link_limits(&in_process::machine(follower.client_port).1, &to, limits);
    }
    for revision in 2..7 {
        first.client().put("k", "v").await.expect("a put");
        leader.client().hash_kv(revision).await.expect("the leader has the revision");
    }
}

/// Calls the method at `path` with an empty message and no metadata, and returns the status.
pub(crate) async fn refusal(port: u16, path: &str) -> Status {
    call(port, path, &[], &[]).await.status
}
