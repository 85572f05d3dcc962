//! Readiness: a member notifies systemd when it is ready, and not before, and responds to health
//! probes.

use std::os::unix::net::UnixDatagram;

use crate::cluster::Cluster;
use crate::eventually;
use crate::http::get;
use crate::process::tenure;

/// Waits for the next notification that a member sends to `socket`, apart from those of a slow
/// start.
#[cfg(target_os = "linux")]
async fn next(socket: &UnixDatagram) -> String {
    let is_progress = |told: &String| told.starts_with("EXTEND") || told.starts_with("STATUS");
    eventually("a notification", async || take(socket).filter(|told| !is_progress(told))).await
}

/// Returns the next systemd notification on `socket`, if one has already arrived.
fn take(socket: &UnixDatagram) -> Option<String> {
    let mut buffer = [0; 1024];
    let count = socket.recv(&mut buffer).ok()?;
    Some(String::from_utf8_lossy(&buffer[..count]).into_owned())
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn systemd_is_told_of_the_start_and_of_the_stop() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::SocketAddr;
    use std::process;

    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("notify");
    let abstract_name = format!("tenure-test-{}", process::id());
    let address = SocketAddr::from_abstract_name(&abstract_name).expect("a name");
    for (name, socket) in [
        (path.display().to_string(), UnixDatagram::bind(&path)),
        (format!("@{abstract_name}"), UnixDatagram::bind_addr(&address)),
    ] {
        let socket = socket.expect("a socket");
        socket.set_nonblocking(true).expect("a socket's flag");
        let mut cluster = Cluster::new(1, &[]);
        let mut command = cluster.command(0);
        command.env("NOTIFY_SOCKET", &name);
        cluster.members[0].launch(command);
        assert!(next(&socket).await.starts_with("READY=1"), "{name}");
        cluster.members[0].await_log("ready to serve client requests").await;
        cluster.members[0].client().get("k").await.expect("it serves");
        assert!(cluster.members[0].terminate().await.success());
        assert!(next(&socket).await.starts_with("STOPPING=1"), "{name}");
        assert_eq!(take(&socket), None);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_start_timeout_is_extended_while_a_start_waits_for_a_file() {
    let mut cluster = Cluster::new(1, &[]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    // A read of this pipe blocks the member's runtime, like one of a slow disk.
    let pipe = directory.path().join("pipe");
    let made = std::process::Command::new("mkfifo").arg(&pipe).status();
    assert!(made.expect("there is mkfifo").success());
    let path = directory.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket.set_nonblocking(true).expect("a socket's flag");
    let mut command = cluster.command(0);
    command.env("NOTIFY_SOCKET", &path).arg("--cert-file").arg(&pipe).arg("--key-file").arg(&pipe);
    command
        .arg(format!("--listen-metrics-urls=https://127.0.0.1:{}", tenure_launcher::free_ports(1)));
    cluster.members[0].launch(command);
    let told = eventually("a notification", async || take(&socket)).await;
    assert!(told.starts_with("EXTEND_TIMEOUT_USEC="), "{told}");
}

#[tokio::test]
async fn a_learner_reports_ready_when_it_has_caught_up_and_fails_readyz_until_it_is_promoted() {
    let mut cluster = Cluster::start_three().await;
    cluster.members[0].client().put("k", "v").await.expect("a put");
    let position = cluster.push_member();
    let name = cluster.members[position].name.clone();
    let urls = format!("--peer-urls={}", cluster.members[position].peer_url());
    let ask = |words: &[&str]| {
        let mut command = tenure();
        command.args(words).args(["--endpoints", &cluster.endpoints()]);
        let output = command.output().expect("it starts");
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let said = ask(&["member", "add", &name, "--learner", &urls]).expect("a new member");
    let id = said.split_whitespace().nth(1).expect("the second word is the id").to_owned();

    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket.set_nonblocking(true).expect("a socket's flag");
    let mut command = cluster.joining_command(position);
    command.env("NOTIFY_SOCKET", &path);
    cluster.members[position].launch(command);

    eventually("it is ready", async || take(&socket).filter(|told| told.starts_with("READY=1")))
        .await;
    let port = cluster.members[position].client_port;
    let (status, body) = eventually("it has caught up", async || {
        let (status, body) = get(port, "/readyz").await;
        (!body.contains("_read failed")).then_some((status, body))
    })
    .await;
    assert_eq!(status, 503);
    assert!(
        body.contains(
            "[+]linearizable_read ok\n[-]non_learner failed: not supported for learner\n\n"
        ),
        "{body}"
    );
    assert_eq!(get(port, "/livez").await, (200, "ok\n".to_owned()));
    cluster.members[position].await_log("ready to serve client requests").await;

    let promote = async || {
        let mut command = tenure();
        command.args(["member", "promote", &id, "--endpoints", &cluster.endpoints()]);
        command.output().expect("it starts").status.success().then_some(())
    };
    eventually("it is promoted", promote).await;
    eventually("it serves", async || (get(port, "/readyz").await.0 == 200).then_some(())).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn probes_get_the_same_responses_as_from_etcd() {
    let mut cluster = Cluster::with_default_timeout().await;
    let leader = cluster.leader().await;
    let port = cluster.members[leader].client_port;
    let all = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n\
        [+]non_learner ok\nok\n";
    let some = "[+]data_corruption ok\n[+]serializable_read ok\n[+]non_learner ok\nok\n";
    for (path, body) in [
        ("/livez", "ok\n"),
        ("/livez?verbose", "[+]serializable_read ok\nok\n"),
        ("/livez/serializable_read", "ok\n"),
        ("/readyz", "ok\n"),
        ("/readyz?verbose=0", all),
        ("/readyz?verbose&exclude=linearizable_read&exclude=read_index", some),
        ("/readyz/data_corruption", "ok\n"),
        ("/readyz/serializable_read?verbose", "[+]serializable_read ok\nok\n"),
        (
            "/readyz/linearizable_read?exclude=linearizable_read&verbose",
            "[+]linearizable_read ok\nok\n",
        ),
        ("/readyz/non_learner", "ok\n"),
    ] {
        assert_eq!(get(port, path).await, (200, body.to_owned()), "{path}");
    }
    for path in ["/readyz/read_index", "/livez/non_learner", "/readyz/"] {
        assert_eq!(get(port, path).await.0, 404, "{path}");
    }
    for (_, member) in
        cluster.members.iter_mut().enumerate().filter(|(position, _)| *position != leader)
    {
        member.kill();
    }
    let (status, body) = get(port, "/readyz").await;
    assert_eq!(status, 503, "{body}");
    assert!(
        body.contains("[+]serializable_read ok\n[-]linearizable_read failed: etcdserver: "),
        "{body}"
    );
    assert!(body.ends_with("[+]non_learner ok\n\n"), "{body}");
    assert_eq!(get(port, "/livez").await, (200, "ok\n".to_owned()), "alone, it lives");
}
