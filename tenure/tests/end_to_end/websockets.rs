//! The JSON gateway over WebSocket.

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::cluster::Cluster;
use crate::gateway::post;
use crate::{TIME_LIMIT, eventually};

type Socket = WebSocketStream<TcpStream>;

/// Opens a WebSocket, or returns the status line and headers of the rejection. The handshake key
/// and its hash are the example of RFC 6455 §1.3.
async fn open(port: u16, path: &str, headers: &str) -> Result<Socket, String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("the member listens");
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: keep-alive, Upgrade\r\n\
         Upgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
    );
    stream.write_all(request.as_bytes()).await.expect("it reads");
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.expect("a response").into());
    }
    if !head.starts_with("HTTP/1.1 101") || !head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo=") {
        return Err(head);
    }
    Ok(WebSocketStream::from_raw_socket(stream, Role::Client, None).await)
}

async fn next(socket: &mut Socket) -> Value {
    let message = timeout(TIME_LIMIT, socket.next())
        .await
        .expect("in time")
        .expect("it is open")
        .expect("a message");
    serde_json::from_str(message.to_text().expect("text")).expect("a whole object")
}

async fn ask(socket: &mut Socket, request: &Value) -> Value {
    socket.send(Message::text(request.to_string())).await.expect("it is open");
    next(socket).await
}

#[tokio::test]
async fn a_watch_takes_requests_and_gives_one_message_for_each_response() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let member = &cluster.members[0];
    let mut socket = open(member.client_port, "/v3/watch", "").await.expect("a socket");
    let created =
        ask(&mut socket, &json!({ "create_request": { "key": "aw==", "watch_id": 7 } })).await;
    assert_eq!(created["result"]["created"], true);
    for length in [3, 900_000] {
        member.client().put("k", &"v".repeat(length)).await.expect("a put");
        assert!(
            next(&mut socket).await["result"]["events"][0]["kv"]["value"]
                == "dnZ2".repeat(length / 3)
        );
    }
    let canceled = ask(&mut socket, &json!({ "cancel_request": { "watch_id": 7 } })).await;
    assert_eq!(canceled["result"]["canceled"], true);
    let streams = async || member.metric("etcd_debugging_mvcc_watch_stream_total", "").await;
    assert_eq!(streams().await, 1);
    drop(socket);
    eventually("the stream ends with its socket", async || (streams().await == 0).then_some(()))
        .await;
}

#[tokio::test]
async fn the_token_is_a_subprotocol_or_a_cookie_and_foreign_pages_cannot_use_the_cookie() {
    let cluster = Cluster::with_flags(1, &["--bcrypt-cost", "4", "--cors=*"]).await;
    let port = cluster.members[0].client_port;
    let root = json!({ "name": "root", "password": "secret", "user": "root", "role": "root" });
    for path in ["user/add", "role/add", "user/grant", "enable"] {
        assert_eq!(post(port, &format!("/v3/auth/{path}"), &root).await.0, 200, "{path}");
    }
    let (_, response) = post(port, "/v3/auth/authenticate", &root).await;
    let token = response["token"].as_str().expect("a token");
    let range = async |headers: String| {
        let mut socket = open(port, "/v3/kv/range", &headers).await?;
        Ok::<_, String>(ask(&mut socket, &json!({ "key": "aw==" })).await["header"].is_object())
    };
    assert_eq!(range(String::new()).await, Ok(false));
    let foreign = "Origin: http://a.org\r\n";
    assert_eq!(
        range(format!("{foreign}Sec-WebSocket-Protocol: Bearer, {token}\r\n")).await,
        Ok(true)
    );
    assert_eq!(
        range(format!("Origin: http://localhost\r\nCookie: a=b; token={token}\r\n")).await,
        Ok(true)
    );
    let refusal =
        range(format!("{foreign}Cookie: token={token}\r\n")).await.expect_err("a foreign page");
    assert!(refusal.starts_with("HTTP/1.1 403"), "{refusal}");
}

#[tokio::test]
async fn by_default_no_page_opens_a_socket_but_a_library_that_names_the_member_does() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let port = cluster.members[0].client_port;
    let refusal = open(port, "/v3/watch", "Origin: http://a.org\r\n").await.expect_err("a page");
    assert!(refusal.starts_with("HTTP/1.1 403"), "{refusal}");
    open(port, "/v3/watch", "Origin: http://localhost\r\n").await.expect("the member's origin");
}
