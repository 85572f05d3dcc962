//! Tests of failover and of the error messages, with endpoints that reject requests, hang or do not
//! speak HTTP/2.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tenure_api::pb::etcdserverpb::kv_client::KvClient;
use tenure_api::pb::etcdserverpb::{PutRequest, PutResponse, RangeRequest, RangeResponse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, http};
use tonic::server::{Grpc, UnaryService};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response};
use tower::service_fn;

use super::*;

/// The way in which a [`Member`] responds to every request.
#[derive(Clone, Copy)]
enum Behaviour {
    Respond,
    Refuse(ApiError),
    Hang,
}

/// A server that counts its requests. Its responses are empty messages, which are valid for every
/// method.
#[derive(Clone)]
struct Member {
    behaviour: Behaviour,
    requests: Arc<AtomicUsize>,
}

impl Member {
    /// Starts a server, and returns its address and its request counter.
    async fn start(behaviour: Behaviour) -> (String, Arc<AtomicUsize>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let requests = Arc::new(AtomicUsize::new(0));
        let member = Self { behaviour, requests: Arc::clone(&requests) };
        let service = service_fn(move |request: http::Request<Body>| {
            let mut grpc = Grpc::new(tonic_prost::ProstCodec::default());
            let member = member.clone();
            async move { Ok::<_, std::convert::Infallible>(grpc.unary(member, request).await) }
        });
        tokio::spawn(Server::builder().serve_with_incoming(service, TcpIncoming::from(listener)));
        (address, requests)
    }
}

impl UnaryService<()> for Member {
    type Response = ();
    type Future = BoxFuture<Response<()>, Status>;

    fn call(&mut self, _: Request<()>) -> Self::Future {
        self.requests.fetch_add(1, Ordering::Relaxed);
        match self.behaviour {
            Behaviour::Respond => Box::pin(std::future::ready(Ok(Response::new(())))),
            Behaviour::Refuse(error) => Box::pin(std::future::ready(Err(error.into()))),
            Behaviour::Hang => Box::pin(std::future::pending()),
        }
    }
}

fn options_for(endpoints: &[&str]) -> Options {
    Options {
        endpoints: endpoints.iter().map(ToString::to_string).collect(),
        ..Options::from_defaults()
    }
}

async fn put(options: &Options) -> Result<Response<PutResponse>, Failure> {
    let call = async |channel| KvClient::new(channel).put(PutRequest::default()).await;
    request(options, Kind::Write, call).await
}

async fn get(options: &Options) -> Result<Response<RangeResponse>, Failure> {
    let call = async |channel| KvClient::new(channel).range(RangeRequest::default()).await;
    request(options, Kind::Read, call).await
}

/// An endpoint that refuses connections: only root could listen on port 1.
const NOBODY: &str = "127.0.0.1:1";

#[tokio::test]
async fn first_reachable_endpoint_is_used() {
    let (member, requests) = Member::start(Behaviour::Respond).await;
    let (other, requests_of_other) = Member::start(Behaviour::Respond).await;
    let options = options_for(&[NOBODY, &member, &other]);
    put(&options).await.expect("a response");
    get(&options).await.expect("a response");
    assert_eq!(
        (requests.load(Ordering::Relaxed), requests_of_other.load(Ordering::Relaxed)),
        (2, 0)
    );
}

#[tokio::test]
async fn a_read_continues_to_the_next_endpoint_and_a_write_does_not() {
    let (leaderless, _) = Member::start(Behaviour::Refuse(ApiError::Timeout)).await;
    let (member, requests) = Member::start(Behaviour::Respond).await;
    let options = options_for(&[&leaderless, &member]);
    get(&options).await.expect("the second one answers");
    assert_eq!(requests.load(Ordering::Relaxed), 1);
    let failure = put(&options).await.expect_err("the first one refuses");
    assert!(
        failure.to_string().starts_with("Error: etcdserver: request timed out\nThe write may"),
        "{failure}"
    );
    assert_eq!(requests.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn request_without_a_response_times_out() {
    let (silent, _) = Member::start(Behaviour::Hang).await;
    let options = Options { command_timeout: Duration::from_millis(20), ..options_for(&[&silent]) };
    let failure = put(&options).await.expect_err("nobody answers").to_string();
    assert!(
        failure.starts_with("Error: context deadline exceeded (no response within 20ms)"),
        "{failure}"
    );
    assert!(failure.contains("may have been applied"), "{failure}");
}

#[tokio::test]
async fn a_repeated_call_passes_endpoints_that_hang_or_have_no_leader() {
    let (silent, _) = Member::start(Behaviour::Hang).await;
    let (leaderless, _) = Member::start(Behaviour::Refuse(ApiError::NoLeader)).await;
    let (member, _) = Member::start(Behaviour::Respond).await;
    let options = options_for(&[&silent, &leaderless, &member]);
    let options = Options { command_timeout: Duration::from_millis(200), ..options };
    let call = async |channel| KvClient::new(channel).range(RangeRequest::default()).await;
    let result =
        tokio::time::timeout(Duration::from_secs(30), retry_until_answered(&options, call)).await;
    result.expect("it does not hang").expect("a response");
}

/// A keep-alive that waited for a timeout in each round would lose a lease with a short TTL.
#[tokio::test]
async fn a_repeated_call_does_not_wait_for_the_timeout_of_a_frozen_endpoint() {
    let (silent, _) = Member::start(Behaviour::Hang).await;
    let (member, _) = Member::start(Behaviour::Respond).await;
    let options = options_for(&[&other_server(b"").await, &silent, &member]);
    let options = Options { command_timeout: Duration::from_hours(1), ..options };
    let call = async |channel| KvClient::new(channel).range(RangeRequest::default()).await;
    let result =
        tokio::time::timeout(Duration::from_secs(30), retry_until_answered(&options, call)).await;
    result.expect("it does not hang").expect("a response");
}

/// Starts a server that does not speak HTTP/2, and returns its address. The server sends
/// `response`, and then waits for the client to disconnect.
async fn other_server(response: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            let _ = connection.write_all(response).await;
            let _ = connection.read_to_end(&mut Vec::new()).await;
        }
    });
    address
}

#[tokio::test]
async fn commands_that_retry_fail_if_no_endpoint_speaks_http2() {
    const TLS_ALERT: &[u8] = &[21, 3, 3, 0, 2, 2, 50];
    for (response, reason) in
        [(TLS_ALERT, "expects TLS"), (b"HTTP/1.1 400 Bad Request\r\n\r\n", "HTTP/2")]
    {
        let options = options_for(&[&other_server(response).await]);
        let call = async |channel| KvClient::new(channel).range(RangeRequest::default()).await;
        let failure =
            tokio::time::timeout(Duration::from_secs(30), retry_while_unavailable(&options, call))
                .await;
        let failure = failure.expect("it gives up").expect_err("nobody responds").to_string();
        assert!(failure.contains(reason), "{failure}");
        assert!(RetryingConnection::connect(&options).await.is_err());
    }
}

#[tokio::test]
async fn a_write_skips_a_frozen_endpoint() {
    let (member, requests) = Member::start(Behaviour::Respond).await;
    let timeout = Duration::from_secs(1);
    let options = options_for(&[&other_server(b"").await, &member]);
    put(&Options { dial_timeout: timeout, command_timeout: timeout, ..options })
        .await
        .expect("a response");
    assert_eq!(requests.load(Ordering::Relaxed), 1);
}

#[test]
fn errors_of_etcd_are_shown_as_etcdctl_shows_them() {
    let status = Status::from(ApiError::Compacted);
    let failure = refused("a:1", Kind::Write, &status);
    assert_eq!(
        failure.to_string(),
        "Error: etcdserver: mvcc: required revision has been compacted"
    );
    let status = Status::unimplemented("no such call");
    let failure = refused("a:1", Kind::Read, &status);
    assert_eq!(failure.to_string(), "Error: rpc error: code = Unimplemented desc = no such call");
}

#[test]
fn write_without_a_response_reports_an_unknown_outcome() {
    for status in
        [Status::from(ApiError::Timeout), Status::deadline_exceeded("no response within 5s")]
    {
        let write = refused("a:1", Kind::Write, &status).to_string();
        assert!(write.contains("may have been applied anyway"), "{write}");
        let read = refused("a:1", Kind::Read, &status).to_string();
        assert!(!read.contains("may have been applied"), "{read}");
        assert!(read.contains("tenure status --endpoints a:1"), "{read}");
    }
    let definite = refused("a:1", Kind::Write, &Status::from(ApiError::NoLeader)).to_string();
    assert_eq!(definite, "Error: etcdserver: no leader");
}

#[tokio::test]
async fn error_names_the_unreachable_endpoint() {
    let options = options_for(&[NOBODY, "https://127.0.0.1:1"]);
    let failure =
        request(&options, Kind::Read, async |_| Ok(())).await.expect_err("nobody listens");
    let text = failure.to_string();
    assert!(
        text.starts_with("Error: no endpoint answers\n  127.0.0.1:1: Connection refused"),
        "{text}"
    );
    assert!(text.contains("https://127.0.0.1:1: Connection refused"), "{text}");
    assert!(text.contains("tenure dev") && text.contains(&format!(":{DEV_PORT}")), "{text}");
}

#[tokio::test]
async fn an_endpoint_without_a_port_is_an_error() {
    for endpoint in
        ["127.0.0.1", "http://localhost/", "127.0.0.1:99999", "127.0.0.1:", "127.0.0.1:0"]
    {
        let failure = request(&options_for(&[endpoint]), Kind::Read, async |_| Ok(())).await;
        let text = failure.expect_err(endpoint).to_string();
        assert!(text.contains(&format!("{endpoint}: the port is missing")), "{text}");
    }
}
