//! The log, the metrics and the four-letter words identify clients.

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::{ANN, ROOT, Site};
use crate::gateway::send;
use crate::metrics::reaches;
use crate::zookeeper::{
    GET_DATA, QUOTA_EXCEEDED, SET_DATA, Session, buffer, create, read, request, word,
};

#[tokio::test]
async fn requests_are_logged_with_their_client_and_without_secrets() {
    let flags = ["--warning-unary-request-duration=1ns", "--log-level=debug", "--audit-log-reads"];
    let mut site = Site::start(1, &flags).await;
    let port = site.cluster.members[0].client_port;
    for (line, parts) in [
        (format!("get /app/ --prefix {ANN}"), ["WARN", "request stats", "/app0"]),
        (format!("get /app/again {ANN}"), ["WARN", "response_bytes", "/app/again"]),
        (format!("put /app/a\nb secret {ANN}"), ["Put", "ann", "/app/a%0Ab"]),
        ("get a --user ann:secret".to_owned(), ["WARN", "failed to authenticate", "ann"]),
        (format!("put /db/a secret {ANN}"), ["denied", "ann", "/db/a"]),
        (format!("watch /db/b {ANN}"), ["denied", "ann", "/db/b"]),
        (format!("snapshot save file --allow-stale {ANN}"), ["denied", "ann", "Snapshot"]),
        (format!("user grant-role ann root {ROOT}"), ["INFO", "granted", "user ann, role root"]),
        (format!("snapshot save file {ROOT}"), ["INFO", "sent a snapshot", "root"]),
        (format!("auth disable {ROOT}"), ["INFO", "disabled authentication", "root"]),
    ] {
        let _ = site.try_run(&line);
        site.await_line(&[&parts[..], &["address=127.0.0.1:"]].concat()).await;
    }
    assert_eq!(send(port, "POST", "/v3/kv/deleterange", "", r#"{"key":"d2Vi"}"#).await.0, 200);
    site.await_line(&["\"web\"", "\"http\"", "\"OK\""]).await;
    reaches(port, "grpc_server_handled_total", r#""OK",grpc_method="DeleteRange""#, 1).await;
    let (_, error) = send(port, "POST", "/v3/kv/put", "", r#"{"lease":"secret"}"#).await;
    assert!(error.contains(r#""error":"#) && error.contains(r#""message":"#), "{error}");
    let mut session = site.session(40_000).await;
    assert_eq!(session.call(&create("/znode", b"secret", 0)).await, 0);
    site.await_line(&["request stats", "/znode", "digest:zoe", &session.address()]).await;
    assert!(!crate::http::get(port, "/metrics").await.1.contains("/app"));

    site.cluster.members[0].terminate().await;
    let audit = std::fs::read_to_string(site.directory.path().join("audit-0.log")).expect("a file");
    assert!(audit.contains("/app/again") && audit.contains("/db/b"));
    for secret in ["secret", "ann's", "root's", "zoe's"] {
        assert!(
            !audit.contains(secret) && !site.cluster.members[0].log().contains(secret),
            "{secret}"
        );
    }
}

#[tokio::test]
async fn zookeepers_own_tools_find_and_limit_a_client() {
    let site =
        Site::start(1, &["--zookeeper-4lw-whitelist=*", "--zookeeper-max-client-connections=8"])
            .await;
    let port = site.zookeeper_port;
    let mut session = site.session(40_000).await;
    let id = session.hex_id();
    assert_eq!(session.call(&create("/solr", &[0; 1000], 1)).await, 0);
    assert_eq!(session.call(&request(GET_DATA, &[&buffer(b"/solr"), &[1]])).await, 0);
    assert_ne!(session.call(&read(GET_DATA, "/missing")).await, 0);
    for (name, expected) in [
        ("dump", format!("\tip: /{} sessionId: {id}\n", session.address())),
        ("wchc", format!("{id}\n\t/solr\n")),
        ("wchp", format!("/solr\n\t{id}\n")),
        ("mntr", "zk_sum_solr_write_per_namespace\t1052\n".into()),
        ("srvr", "Received: 4\n".into()),
        ("srst", "Server stats reset.\n".into()),
        ("srvr", "Received: 0\n".into()),
    ] {
        let text = word(port, name).await;
        assert!(text.contains(&expected), "{name}: {text}");
    }
    let member = &site.cluster.members[0];
    assert_eq!(member.metric("tenure_zookeeper_update_duration_seconds_count", "").await, 1);
    assert_eq!(member.metric("tenure_zookeeper_errors_total", "NoNode").await, 1);

    let silent = Session::open(port, 4000, None).await;
    site.await_line(&["session has expired", &silent.hex_id(), &silent.address()]).await;
    assert!(word(port, "mntr").await.contains("zk_stale_sessions_expired\t1\n"));
    let returned = Session::open(port, 4000, Some(&silent)).await;
    site.await_line(&["SessionExpired", &silent.hex_id(), &returned.address()]).await;

    drop((session, silent, returned));
    let mut sessions = Vec::new();
    for _ in 0..8 {
        sessions.push(Session::open(port, 40_000, None).await);
    }
    let mut refused = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    assert!(refused.read_u8().await.is_err());
    site.await_line(&["too many connections", "127.0.0.1"]).await;
}

#[tokio::test]
async fn a_full_cluster_names_its_largest_prefix_and_lets_a_znode_be_emptied() {
    let site = Site::start(1, &["--quota-backend-bytes=300000"]).await;
    let mut session = site.session(40_000).await;
    assert_eq!(session.call(&create("/znode", b"data", 0)).await, 0);
    while site.try_run(&format!("put /app/a {} {ANN}", "x".repeat(90_000))).is_ok() {}
    site.await_line(&["raised the NOSPACE alarm", "/app/ 90006 live"]).await;
    let set = |data| request(SET_DATA, &[&buffer(b"/znode"), &buffer(data), &[255; 4]]);
    assert_eq!(session.call(&set(b"more data")).await, QUOTA_EXCEEDED);
    assert_eq!(session.call(&set(b"")).await, 0);
}
