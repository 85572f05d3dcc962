//! The JSON gateway: the requests that Patroni and other programs make over HTTP.

use std::time::Duration;

use serde_json::{Value, json};
use tenure_launcher::free_ports;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::http::get;
use crate::process::peak_resident_bytes;

async fn begin(port: u16, method: &str, path: &str, headers: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("the member listens");
    let length = body.len();
    let head =
        format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}");
    let request = format!("{head}Content-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await.expect("it reads");
    stream
}

/// Sends an HTTP/1.1 request, and returns the whole response.
pub(crate) async fn exchange(
    port: u16,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> String {
    let mut stream = begin(port, method, path, headers, body).await;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("it answers");
    response
}

/// Sends an HTTP/1.1 request, and returns the status and the body of the response.
pub(crate) async fn send(
    port: u16,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> (u16, String) {
    let response = exchange(port, method, path, headers, body).await;
    let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    (
        status,
        if head.contains("transfer-encoding: chunked") {
            join_chunks(body)
        } else {
            body.to_owned()
        },
    )
}

fn join_chunks(mut chunks: &str) -> String {
    let mut body = String::new();
    loop {
        let (length, rest) = chunks.split_once("\r\n").expect("the body is complete");
        let length = usize::from_str_radix(length, 16).expect("a length");
        if length == 0 {
            return body;
        }
        body.push_str(&rest[..length]);
        chunks = &rest[length + 2..];
    }
}

pub(crate) async fn post(port: u16, path: &str, body: &Value) -> (u16, Value) {
    let (status, body) = send(port, "POST", path, "", &body.to_string()).await;
    (status, serde_json::from_str(&body).unwrap_or_else(|error| panic!("{path}: {error}: {body}")))
}

/// The JSON gateway returns the fields of the gRPC responses for lease, key-value and member list
/// requests. `aw==` and `dg==` are the base64 encodings of the key `k` and the value `v`.
#[tokio::test]
async fn responses_have_the_expected_json() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let port = cluster.members[0].client_port;
    let (status, granted) = post(port, "/v3/lease/grant", &json!({ "TTL": "60", "ID": 7 })).await;
    assert_eq!((status, &granted["ID"], &granted["TTL"]), (200, &json!("7"), &json!("60")));
    let put = json!({ "key": "aw==", "value": "dg==", "lease": "7" });
    let (status, put) = post(port, "/v3beta/kv/put", &put).await;
    assert_eq!((status, &put["header"]["revision"]), (200, &json!("2")));
    let (_, read) = post(port, "/v3/kv/range", &json!({ "key": "aw==", "unknown": [1] })).await;
    let pair = json!({
        "key": "aw==", "create_revision": "2", "mod_revision": "2", "version": "1",
        "value": "dg==", "lease": "7"
    });
    assert_eq!((&read["kvs"], &read["count"]), (&json!([pair]), &json!("1")));
    let txn = json!({
        "compare": [{ "target": "VERSION", "result": "EQUAL", "key": "aw==", "version": "0" }],
        "success": [{ "request_put": { "key": "aw==" } }],
        "failure": [{ "request_range": { "key": "aw==", "keys_only": true } }],
    });
    let (_, response) = post(port, "/v3/kv/txn", &txn).await;
    assert_eq!(response.get("succeeded"), None);
    assert_eq!(response["responses"][0]["response_range"]["kvs"][0]["version"], json!("1"));
    let (_, members) = post(port, "/v3/cluster/member/list", &json!({})).await;
    let url = format!("http://127.0.0.1:{port}");
    assert_eq!(members["members"][0]["clientURLs"], json!([url]));
    let (status, line) = send(port, "POST", "/v3/lease/keepalive", "", r#"{"ID":"7"}"#).await;
    assert_eq!(status, 200);
    assert!(line.contains(r#"{"result":{"header":{"#) && line.contains(r#""TTL":"60""#), "{line}");
}

#[tokio::test]
async fn a_retry_in_a_session_is_executed_once_with_or_without_the_prefix_of_metadata() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let port = cluster.members[0].client_port;
    post(port, "/v3/lease/grant", &json!({ "TTL": "60", "ID": 7 })).await;
    let put = json!({ "key": "aw==" }).to_string();
    for prefix in ["", "", "Grpc-Metadata-"] {
        let headers = format!("{prefix}Tenure-Session: 7\r\n{prefix}Tenure-Serial: 1\r\n");
        assert_eq!(send(port, "POST", "/v3/kv/put", &headers, &put).await.0, 200);
    }
    let (_, read) = post(port, "/v3/kv/range", &json!({ "key": "aw==" })).await;
    assert_eq!(read["kvs"][0]["version"], json!("1"));
}

#[tokio::test]
async fn large_values_round_trip_and_oversized_requests_are_refused() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let port = cluster.members[0].client_port;
    let value = "dmFs".repeat(400_000);
    let (status, _) = post(port, "/v3/kv/put", &json!({ "key": "aw==", "value": value })).await;
    assert_eq!(status, 200);
    let (_, read) = post(port, "/v3/kv/range", &json!({ "key": "aw==" })).await;
    assert!(read["kvs"][0]["value"] == value, "the value as it was written");
    let longer = "dmFs".repeat(1_300_000);
    let (status, refusal) =
        post(port, "/v3/kv/put", &json!({ "key": "aw==", "value": longer })).await;
    assert_eq!((status, &refusal["code"]), (429, &json!(8)), "{refusal}");
}

#[tokio::test]
async fn cors_and_host_whitelist_are_enforced() {
    let flags = ["--cors", "http://a.org:8080", "--host-whitelist", "localhost,a.org"];
    // The readiness check uses gRPC, so its success shows that the flags do not affect gRPC.
    let cluster = Cluster::with_flags(1, &flags).await;
    let port = cluster.members[0].client_port;
    let ask = async |method: &str, path: &str, host: &str, origin: &str| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("the member listens");
        let head =
            format!("{method} {path} HTTP/1.1\r\nConnection: close\r\nContent-Length: 2\r\n");
        let request = format!("{head}Host: {host}\r\nOrigin: {origin}\r\n\r\n{{}}");
        stream.write_all(request.as_bytes()).await.expect("it reads");
        let mut response = String::new();
        stream.read_to_string(&mut response).await.expect("it answers");
        let status: Option<u16> = response.split(' ').nth(1).and_then(|status| status.parse().ok());
        let allows = format!("access-control-allow-origin: {origin}\r\n");
        (status.expect("a status"), response.to_ascii_lowercase().contains(&allows))
    };
    for (method, path) in
        [("GET", "/health"), ("POST", "/v3/cluster/member/list"), ("OPTIONS", "/v3/kv/put")]
    {
        assert_eq!(
            ask(method, path, "localhost", "http://a.org:8080").await,
            (200, true),
            "{path}"
        );
        assert_eq!(ask(method, path, "a.org:2379", "http://b.org").await, (403, false), "{path}");
        assert_eq!(
            ask(method, path, "127.0.0.1", "http://a.org:8080").await,
            (421, false),
            "{path}"
        );
    }
    let grpc = "/etcdserverpb.KV/Range";
    assert_eq!(
        ask("POST", grpc, "b.org", "http://b.org").await.0,
        421,
        "a page can ask for that too"
    );
}

#[tokio::test]
async fn a_disabled_gateway_returns_not_found() {
    let cluster = Cluster::with_flags(1, &["--enable-grpc-gateway=false"]).await;
    let port = cluster.members[0].client_port;
    let request = json!({ "key": "aw==" }).to_string();
    let mut stream = begin(port, "POST", "/v3/kv/range", "", &request).await;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("it answers");
    assert!(response.starts_with("HTTP/1.1 404"), "{response}");
}

#[tokio::test]
async fn errors_have_etcds_codes_and_tokens_use_the_authorization_header() {
    let cluster = Cluster::with_flags(1, &["--bcrypt-cost", "4"]).await;
    let port = cluster.members[0].client_port;
    for (path, body, status, code, said) in [
        ("/v3/kv/put", "{}", 400, 3, "etcdserver: key is not provided"),
        ("/v3/kv/put", "", 400, 3, "etcdserver: key is not provided"),
        ("/v3/kv/put", r#"{"key":"!!"}"#, 400, 3, "invalid JSON"),
        ("/v3/kv/put", r#"{"key":"#, 400, 3, "invalid JSON"),
        ("/v3/kv/put", "nope", 400, 3, "invalid JSON"),
        ("/v3/lease/revoke", r#"{"ID":"9"}"#, 404, 5, "etcdserver: requested lease not found"),
        ("/v3/nope", "{}", 404, 5, "Not Found"),
    ] {
        let (found, response) = send(port, "POST", path, "", body).await;
        let response: Value = serde_json::from_str(&response).expect("JSON");
        assert_eq!((found, &response["code"]), (status, &json!(code)), "{path} {body}: {response}");
        assert!(
            response["message"].as_str().is_some_and(|it| it.contains(said)),
            "{path} {body}: {response}"
        );
    }
    assert_eq!(send(port, "GET", "/v3/kv/range", "", "").await.0, 501);
    assert_eq!(send(port, "OPTIONS", "/v3/kv/range", "", "").await.0, 200);

    for (path, body) in [
        ("/v3/auth/user/add", json!({ "name": "root", "password": "secret" })),
        ("/v3/auth/role/add", json!({ "name": "root" })),
        ("/v3/auth/user/grant", json!({ "user": "root", "role": "root" })),
        ("/v3/auth/enable", json!({})),
    ] {
        assert_eq!(post(port, path, &body).await.0, 200, "{path}");
    }
    assert_eq!(post(port, "/v3/kv/range", &json!({ "key": "aw==" })).await.0, 400);
    let root = json!({ "name": "root", "password": "secret" });
    let (_, signed_in) = post(port, "/v3/auth/authenticate", &root).await;
    let header = format!("Authorization: {}\r\n", signed_in["token"].as_str().expect("a token"));
    assert_eq!(send(port, "POST", "/v3/kv/range", &header, r#"{"key":"aw=="}"#).await.0, 200);
}

#[tokio::test]
async fn a_watch_streams_one_json_line_per_message_without_delay() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let port = cluster.members[0].client_port;
    let mut watch =
        begin(port, "POST", "/v3/watch", "", r#"{"create_request":{"key":"aw=="}}"#).await;
    let mut seen = String::new();
    let mut await_text = async |text: &str| {
        while !seen.contains(text) {
            let mut chunk = [0; 4096];
            let length =
                timeout(Duration::from_mins(1), watch.read(&mut chunk)).await.expect("in time");
            let length = length.expect("it is read");
            assert!(length > 0, "the watch has ended: {seen}");
            seen.push_str(std::str::from_utf8(&chunk[..length]).expect("text"));
        }
    };
    await_text(r#""created":true}}"#).await;
    for (value, encoded) in [("one", "b25l"), ("two", "dHdv")] {
        cluster.members[0].client().put("k", value).await.expect("a put");
        await_text(&format!("\"value\":\"{encoded}\"}}}}]}}}}")).await;
    }
}

#[tokio::test]
async fn scrapers_and_probes_can_have_a_port_of_their_own() {
    let port = free_ports(1);
    let url = format!("http://127.0.0.1:{port}");
    let _cluster = Cluster::with_flags(1, &["--listen-metrics-urls", &url]).await;
    for (path, status) in [
        ("/health", 200),
        ("/metrics", 200),
        ("/readyz?verbose", 200),
        ("/livez/serializable_read", 200),
        ("/version", 404),
        ("/v3/kv/range", 404),
    ] {
        assert_eq!(get(port, path).await.0, status, "{path}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_range_of_any_size_is_converted_in_bounded_memory() {
    const VALUES: usize = 60;
    let cluster = Cluster::with_flags(1, &["--snapshot-count=1000000"]).await;
    let member = &cluster.members[0];
    for number in 0..VALUES {
        member.client().put(&format!("k{number}"), &"v".repeat(999_999)).await.expect("a put");
    }
    let before_bytes = peak_resident_bytes(member.process().id());
    let (status, range) =
        post(member.client_port, "/v3/kv/range", &json!({ "key": "aw==", "range_end": "bA==" }))
            .await;
    assert_eq!((status, &range["count"]), (200, &json!(VALUES.to_string())));
    let pairs = range["kvs"].as_array().expect("pairs");
    let value = "dnZ2".repeat(333_333);
    assert_eq!(pairs.iter().filter(|pair| pair["value"] == value).count(), VALUES);
    assert!(peak_resident_bytes(member.process().id()) - before_bytes < 40 << 20);
}

/// The member must not reset a stream whose request is still open when the response is complete:
/// curl 7 reports that as an error.
#[tokio::test]
async fn a_request_of_http2_may_end_after_its_response() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let mut connection =
        crate::grpc::connect(cluster.members[0].client_port).await.ready().await.expect("a stream");
    // The member delays the reset only briefly, so a stalled test may see it. Hence the retries.
    crate::eventually("a stream is not reset", async || {
        let request =
            http::Request::post("http://localhost/v3/kv/put").body(()).expect("a request");
        let (response, mut body) = connection.send_request(request, false).expect("it is sent");
        body.send_data("{}".into(), false).expect("it is open");
        let response = response.await.expect("a response");
        assert_eq!(response.status(), 400);
        timeout(Duration::from_millis(100), std::future::poll_fn(|cx| body.poll_reset(cx)))
            .await
            .err()
    })
    .await;
}
