//! The ZooKeeper port: sessions across failures, and invalid input. `tests/zookeeper` runs stock
//! clients and compares with ZooKeeper.

use std::io;
use std::process::Command;

use bytes::{Buf, Bytes};
use tenure_launcher::free_ports;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::{Cluster, DEFAULT_TIMEOUT};
use crate::eventually;

const CREATE: i32 = 1;
pub(crate) const EXISTS: i32 = 3;
pub(crate) const GET_DATA: i32 = 4;
pub(crate) const SET_DATA: i32 = 5;
const SET_ACL: i32 = 7;
const PING: i32 = 11;
const SET_WATCHES2: i32 = 105;
const ADD_WATCH: i32 = 106;
const WHO_AM_I: i32 = 107;
const MARSHALLING_ERROR: i32 = -5;
const BAD_ARGUMENTS: i32 = -8;
pub(crate) const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
pub(crate) const QUOTA_EXCEEDED: i32 = -125;

pub(crate) fn buffer(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as i32).to_be_bytes(), bytes].concat()
}

pub(crate) fn request(opcode: i32, fields: &[&[u8]]) -> Vec<u8> {
    buffer(&[&[0; 4], &opcode.to_be_bytes()[..], &fields.concat()].concat())
}

pub(crate) fn create(path: &str, data: &[u8], flags: i32) -> Vec<u8> {
    let acl = [&[0, 0, 0, 1, 0, 0, 0, 31][..], &buffer(b"world"), &buffer(b"anyone")].concat();
    request(CREATE, &[&buffer(path.as_bytes()), &buffer(data), &acl, &flags.to_be_bytes()])
}

pub(crate) fn read(opcode: i32, path: &str) -> Vec<u8> {
    request(opcode, &[&buffer(path.as_bytes()), &[0]])
}

pub(crate) struct Session {
    stream: TcpStream,
    /// The session id and the password, in wire format.
    credentials: Bytes,
    timeout_ms: i32,
}

impl Session {
    pub(crate) async fn open(port: u16, timeout_ms: i32, resumes: Option<&Session>) -> Session {
        let credentials =
            resumes.map_or_else(|| Bytes::from(vec![0; 12]), |it| it.credentials.clone());
        eventually("a handshake", async || {
            let stream = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
            let mut session = Session { stream, credentials: Bytes::new(), timeout_ms };
            session
                .send(&buffer(&[&[0; 12], &timeout_ms.to_be_bytes()[..], &credentials].concat()))
                .await;
            let mut response = session.frame().await.ok()?.slice(4..);
            Some(Session { timeout_ms: response.get_i32(), credentials: response, ..session })
        })
        .await
    }

    pub(crate) fn id(&self) -> i64 {
        self.credentials.clone().get_i64()
    }

    /// Returns the session id, as ZooKeeper prints it.
    pub(crate) fn hex_id(&self) -> String {
        format!("{:#x}", self.id())
    }

    /// Returns the client's end of the connection.
    pub(crate) fn address(&self) -> String {
        self.stream.local_addr().expect("it is connected").to_string()
    }

    /// Ends the connection with a TCP reset.
    pub(crate) fn reset(self) {
        self.stream.set_zero_linger().expect("it is connected");
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        // The test notices a closed connection when it reads.
        let _ = self.stream.write_all(bytes).await;
    }

    pub(crate) async fn frame(&mut self) -> io::Result<Bytes> {
        let mut frame = vec![0; self.stream.read_u32().await? as usize];
        self.stream.read_exact(&mut frame).await.map(|_| frame.into())
    }

    /// Reads the next response, and returns its error code and its body.
    pub(crate) async fn response(&mut self) -> (i32, Bytes) {
        let mut response = self.frame().await.expect("the connection is open").slice(12..);
        (response.get_i32(), response)
    }

    pub(crate) async fn call(&mut self, request: &[u8]) -> i32 {
        self.send(request).await;
        self.response().await.0
    }
}

/// Returns the response to a four-letter word.
pub(crate) async fn word(port: u16, word: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    let mut text = String::new();
    stream.write_all(word.as_bytes()).await.expect("it is open");
    stream.read_to_string(&mut text).await.expect("text");
    text
}

/// Returns the command for a member of a cluster whose ZooKeeper ports begin at `port`.
pub(crate) fn command(cluster: &Cluster, position: usize, port: u16) -> Command {
    let mut command = cluster.command(position);
    command.arg(format!("--listen-zookeeper-urls=tcp://127.0.0.1:{}", port + position as u16));
    command
}

pub(crate) async fn start(cluster: &mut Cluster, port: u16) {
    for position in 0..cluster.members.len() {
        let command = command(cluster, position, port);
        cluster.members[position].launch(command);
    }
    cluster.healthy().await;
}

#[tokio::test]
async fn a_session_moves_to_a_learner_and_writes_there() {
    let mut cluster = Cluster::new(1, &[]);
    let port = free_ports(2);
    start(&mut cluster, port).await;
    let mut first = Session::open(port, 40_000, None).await;
    assert_eq!(first.call(&create("/old", b"", 1)).await, 0);
    let (learner, _) = crate::members::add(&mut cluster, 0, &["--learner"]).await;
    let mut command = cluster.joining_command(learner);
    command.arg(format!("--listen-zookeeper-urls=tcp://127.0.0.1:{}", port + 1));
    cluster.members[learner].launch(command);
    let mut moved = Session::open(port + 1, 40_000, Some(&first)).await;
    assert_eq!(moved.credentials, first.credentials);
    for request in [read(EXISTS, "/old"), create("/new", b"", 1), request(PING, &[])] {
        assert_eq!(moved.call(&request).await, 0);
    }
    let mut other = Session::open(port + 1, 40_000, None).await;
    assert_eq!(other.call(&read(EXISTS, "/new")).await, 0);
}

#[tokio::test]
async fn writes_in_flight_complete_once_and_in_order_when_the_leader_is_killed() {
    let mut cluster = Cluster::new(3, &[DEFAULT_TIMEOUT]);
    let port = free_ports(3);
    start(&mut cluster, port).await;
    let leader = cluster.leader().await;
    let mut session = Session::open(port + (leader as u16 + 1) % 3, 40_000, None).await;
    assert_eq!(session.call(&create("/q", b"", 0)).await, 0);
    for round in 0..20 {
        session.send(&create("/q/", b"", 2).repeat(50)).await;
        if round == 10 {
            cluster.members[leader].kill();
        }
    }
    for number in 0..1_000 {
        assert_eq!(
            session.response().await,
            (0, buffer(format!("/q/{number:010}").as_bytes()).into())
        );
    }
    let mut reports = String::new();
    for survivor in [1, 2] {
        reports += &word(port + (leader as u16 + survivor) % 3, "mntr").await;
    }
    for text in [
        "leading - broadcast",
        "following - broadcast",
        "zk_quorum_size\t3\n",
        "zk_leader_uptime\t",
        "zk_cnt_updatelatency\t1001\n",
        "zk_cnt_fsynctime\t",
    ] {
        assert!(reports.contains(text), "no {text:?} in {reports}");
    }
    assert!(!reports.contains("zk_looking_count\t1\n"), "both have seen a second election");
}

#[tokio::test]
async fn the_operator_is_told_that_exports_have_no_znodes() {
    let mut cluster = Cluster::new(1, &[]);
    let port = free_ports(1);
    start(&mut cluster, port).await;
    assert_eq!(Session::open(port, 40_000, None).await.call(&create("/a", b"", 0)).await, 0);
    cluster.members[0].kill();
    let directory = cluster.members[0].data_dir.to_str().expect("text");
    let export = ["migrate", "export", directory, "--output", &format!("{directory}/etcd")];
    let error = crate::backups::run(&export).await.expect_err("a znode would be lost");
    assert!(error.contains("--skip-znodes") && !error.contains("--skip-quotas"), "{error}");
    assert!(!cluster.members[0].data_dir.join("etcd").exists());
    let export = [&export[..], &["--skip-znodes"]].concat();
    let report = crate::backups::run(&export).await.expect("an export");
    assert!(report.contains("the znodes are left out"), "{report}");
}

#[tokio::test]
async fn a_session_survives_a_restart_of_all_members_and_then_expires_with_its_znode() {
    let flags = ["--snapshot-count=8", "--zookeeper-min-session-timeout=100", DEFAULT_TIMEOUT];
    let mut cluster = Cluster::new(3, &flags);
    let port = free_ports(3);
    start(&mut cluster, port).await;
    let mut first = Session::open(port, 99_000, None).await;
    assert_eq!(first.timeout_ms, 40_000);
    for number in 0..30 {
        assert_eq!(first.call(&create(&format!("/e{number}"), b"", 1)).await, 0);
    }
    cluster.members.iter_mut().for_each(crate::cluster::Member::kill);
    start(&mut cluster, port).await;
    let mut other = Session::open(port + 1, 40_000, None).await;
    assert_eq!(other.call(&read(EXISTS, "/e0")).await, 0);
    assert_eq!(Session::open(port + 2, 100, Some(&first)).await.timeout_ms, 100);
    eventually("the znode goes", async || {
        (other.call(&read(EXISTS, "/e0")).await == NO_NODE).then_some(())
    })
    .await;
    assert_eq!(Session::open(port, 4_000, Some(&first)).await.timeout_ms, 0, "it has expired");
}

#[tokio::test]
async fn bad_frames_get_an_error_or_a_closed_connection_and_the_session_continues() {
    let mut cluster = Cluster::new(1, &[]);
    let port = free_ports(1);
    start(&mut cluster, port).await;
    let mut session = Session::open(port, 40_000, None).await;
    let largest = vec![7; 1_048_526];
    assert_eq!(session.call(&create("/a", &largest, 0)).await, 0);
    let whole = create("/b", b"data", 0);
    for length in 12..whole.len() {
        assert_eq!(session.call(&buffer(&whole[4..length])).await, MARSHALLING_ERROR, "{length}");
    }
    for (closes, error) in [
        (create("/bb", &largest, 0), None),
        ((-1_i32).to_be_bytes().to_vec(), None),
        (buffer(b"short"), None),
        (request(999, &[]), Some(-6)),
        (request(100, &[&[0; 4], &buffer(b"unknown"), &buffer(b"")]), Some(-115)),
    ] {
        session.send(&closes).await;
        if let Some(error) = error {
            assert_eq!(session.response().await.0, error);
        }
        assert!(session.frame().await.is_err());
        session = Session::open(port, 40_000, Some(&session)).await;
        assert_eq!(session.call(&request(PING, &[])).await, 0);
    }
    for (name, expected) in [
        ("ruok", "imok"),
        ("isro", "rw"),
        ("srvr", "Mode: standalone"),
        ("mntr", "zk_znode_count\t5\n"),
        ("mntr", "zk_auth_failed_count\t1\n"),
    ] {
        let text = word(port, name).await;
        assert!(text.contains(expected), "{text}");
    }
}

#[tokio::test]
async fn a_restored_recursive_watch_fires_or_ends_its_connection() {
    const MAX_DEPTH: usize = 32;
    let mut cluster = Cluster::new(1, &[]);
    let port = free_ports(1);
    start(&mut cluster, port).await;
    // A zxid and four empty lists precede the list of recursive watches.
    let restore = |depth| {
        request(SET_WATCHES2, &[&[0; 24], &[0, 0, 0, 1], &buffer("/a".repeat(depth).as_bytes())])
    };
    let mut watcher = Session::open(port, 40_000, None).await;
    assert_eq!(watcher.call(&restore(MAX_DEPTH)).await, 0);
    let mut writer = Session::open(port, 40_000, None).await;
    for depth in 1..=MAX_DEPTH {
        assert_eq!(writer.call(&create(&"/a".repeat(depth), b"", 0)).await, 0);
    }
    assert!(watcher.response().await.1.ends_with("/a".repeat(MAX_DEPTH).as_bytes()));

    assert_eq!(watcher.call(&restore(MAX_DEPTH + 1)).await, BAD_ARGUMENTS);
    assert!(watcher.frame().await.is_err());
    cluster.members[0].await_log("the path of a recursive watch is too deep").await;
}

#[tokio::test]
async fn members_with_different_flags_for_quotas_and_acls_have_the_same_tree() {
    let mut cluster = Cluster::new(2, &[]);
    let port = free_ports(2);
    for (position, flag) in ["--zookeeper-enforce-quota", "--zookeeper-skip-acl"].iter().enumerate()
    {
        let mut command = command(&cluster, position, port);
        command.arg(flag);
        cluster.members[position].launch(command);
    }
    let mut strict = Session::open(port, 40_000, None).await;
    let mut lax = Session::open(port + 1, 40_000, None).await;
    let acl =
        [&[0, 0, 0, 1, 0, 0, 0, 31][..], &buffer(b"digest"), &buffer(b"former:user")].concat();
    for request in [
        create("/a", b"", 0),
        create("/zookeeper/quota/a", b"", 0),
        create("/zookeeper/quota/a/zookeeper_limits", b"countHardLimit=2", 0),
        create("/zookeeper/quota/a/zookeeper_stats", b"", 0),
        create("/a/locked", b"", 0),
        request(SET_ACL, &[&buffer(b"/a/locked"), &acl, &[255; 4]]),
    ] {
        assert_eq!(strict.call(&request).await, 0);
    }
    for (request, error) in [
        (create("/a/more", b"data", 0), QUOTA_EXCEEDED),
        (create("/a/locked/child", b"", 0), NO_AUTH),
        (read(GET_DATA, "/a/locked"), NO_AUTH),
    ] {
        assert_eq!([strict.call(&request).await, lax.call(&request).await], [error, 0]);
    }
    for port in [port, port + 1] {
        let mut session = Session::open(port, 40_000, None).await;
        session.send(&read(GET_DATA, "/zookeeper/quota/a/zookeeper_stats")).await;
        assert!(session.response().await.1.starts_with(&buffer(b"count=4,bytes=4")));
    }
    cluster.members[0].await_log("3 znodes in /a exceed the hard limit of 2").await;
    cluster.members[1].await_log("ACLs are not checked").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_client_that_reads_nothing_is_closed_or_waits_and_others_are_served() {
    let mut cluster = Cluster::new(1, &["--memory-budget-bytes=268435456"]);
    let port = free_ports(1);
    start(&mut cluster, port).await;
    let mut writer = Session::open(port, 40_000, None).await;
    let mut reader = Session::open(port, 40_000, None).await;
    assert_eq!(writer.call(&create("/large", &vec![7; 1_000_000], 0)).await, 0);
    reader.send(&read(GET_DATA, "/large").repeat(2_000)).await;
    let mut asker = Session::open(port, 40_000, None).await;
    for user in 0..30 {
        let credentials = format!("{user}{}:password", "u".repeat(900));
        assert_eq!(
            asker
                .call(&request(
                    100,
                    &[&[0; 4], &buffer(b"digest"), &buffer(credentials.as_bytes())]
                ))
                .await,
            0
        );
    }
    asker.send(&request(WHO_AM_I, &[]).repeat(5_000)).await;
    for _ in 0..5_000 {
        assert_eq!(asker.response().await.0, 0);
    }
    let mut watcher = Session::open(port, 40_000, None).await;
    let path = format!("/{}", "p".repeat(4_000));
    assert_eq!(watcher.call(&request(ADD_WATCH, &[&buffer(b"/"), &[0, 0, 0, 1]])).await, 0);
    assert_eq!(writer.call(&create(&path, b"", 0)).await, 0);
    let member = &cluster.members[0];
    eventually("the watcher is closed", async || {
        writer
            .send(
                &request(SET_DATA, &[&buffer(path.as_bytes()), &buffer(b""), &[255; 4]])
                    .repeat(200),
            )
            .await;
        for _ in 0..200 {
            assert_eq!(writer.response().await.0, 0);
        }
        (member.metric("tenure_zookeeper_watches", "").await == 0).then_some(())
    })
    .await;
    assert_eq!(member.metric("tenure_zookeeper_slow_watchers_total", "").await, 1);
    assert!(crate::process::peak_resident_bytes(member.process().id()) < 500 << 20);
}

#[tokio::test]
async fn a_member_that_reaches_no_quorum_closes_even_idle_connections() {
    let mut cluster = Cluster::new(3, &[DEFAULT_TIMEOUT]);
    let port = free_ports(3);
    start(&mut cluster, port).await;
    let mut session = Session::open(port, 40_000, None).await;
    cluster.members[1..].iter_mut().for_each(crate::cluster::Member::kill);
    let end = tokio::time::timeout(crate::TIME_LIMIT, session.frame()).await;
    assert!(end.expect("the connection ends").is_err());
}
