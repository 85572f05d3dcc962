//! `--root-password-file`: a member enables authentication before it serves any client. Also the
//! recovery from a lost password.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::authpb::UserAddOptions;
use tenure_api::pb::etcdserverpb as pb;
use tenure_launcher::free_ports;
use tenure_server::Config;
use tokio::time::sleep;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::commands::tenure_at;
use crate::process::{Process, tenure};
use crate::users::{FLAGS, auth, get, put, refused, sign_in, with};
use crate::{eventually, http, tls};

fn with_password(config: &mut Config) {
    config.root_password = Some("secret".parse().expect("a password"));
}

/// Logs in as root, as soon as the member is available.
async fn root_token(port: u16) -> String {
    let log_in = async || match sign_in(port, "root", "secret").await {
        Err(status) if status.code() == tonic::Code::Unavailable => None,
        result => Some(result.expect("a token")),
    };
    eventually("root logs in", log_in).await
}

/// Reads without a token until the member demands one. No read may succeed.
async fn await_denial(port: u16) {
    eventually("a token is demanded", async || {
        let read = Client::new(port).kv.range(get("k", "", true)).await;
        let status = read.expect_err("no anonymous client is served");
        (ApiError::from_message(status.message()) == Some(ApiError::UserEmpty)).then_some(())
    })
    .await;
}

async fn restart(cluster: &mut Cluster, position: usize, configure: fn(&mut Config)) -> u16 {
    cluster.members[position].terminate().await;
    cluster.members[position].configure(configure);
    cluster.launch(position);
    cluster.members[position].client_port
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn founders_serve_nobody_until_they_have_enabled_authentication() {
    let mut cluster = Cluster::new_in_process(3, with_password);
    let ports = [0, 1, 2].map(|position| cluster.members[position].client_port);
    cluster.launch(0);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(http::get(ports[0], "/livez").await.0, 200);
    assert_eq!(http::get(ports[0], "/readyz").await.0, 503);
    cluster.members[0].client().status().await.expect_err("no anonymous client is served");
    cluster.launch(1);
    cluster.launch(2);
    let (token, ..) = tokio::join!(
        root_token(ports[0]),
        await_denial(ports[0]),
        await_denial(ports[1]),
        await_denial(ports[2]),
    );
    // The slower members' steps must not invalidate the first token.
    sleep(Duration::from_secs(2)).await;
    for port in ports {
        Client::new(port).kv.put(with(&token, put("k"))).await.expect("root may write");
        assert_eq!(http::get(port, "/readyz").await.0, 200);
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn the_password_replaces_another_only_while_authentication_is_disabled() {
    let mut cluster = Cluster::in_process(1, |_| ()).await;
    let port = cluster.members[0].client_port;
    for (password, no_password) in [("old", false), ("", true)] {
        let root = pb::AuthUserAddRequest {
            name: "root".into(),
            password: password.into(),
            options: Some(UserAddOptions { no_password }),
            ..pb::AuthUserAddRequest::default()
        };
        auth(port).user_add(root).await.expect("a user");
        restart(&mut cluster, 0, with_password).await;
        tokio::join!(root_token(port), await_denial(port));

        restart(&mut cluster, 0, |config| config.root_password = "new".parse().ok()).await;
        sleep(Duration::from_secs(5)).await;
        assert_eq!(refused(sign_in(port, "root", "new").await), ApiError::AuthFailed);

        restart(&mut cluster, 0, |_| ()).await;
        let disable = with(&root_token(port).await, pb::AuthDisableRequest {});
        auth(port).auth_disable(disable).await.expect("the flag is gone");
        let delete = pb::AuthUserDeleteRequest { name: "root".into() };
        auth(port).user_delete(delete).await.expect("anybody may");
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn one_member_with_the_password_keeps_authentication_enabled() {
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let port = restart(&mut cluster, 0, with_password).await;
    let token = root_token(port).await;
    let disable = || with(&token, pb::AuthDisableRequest {});
    let refusal = auth(port).auth_disable(disable()).await.expect_err("it has the flag");
    assert!(refusal.message().contains("--root-password-file"), "{refusal}");

    let other = cluster.members[1].client_port;
    auth(other).auth_disable(disable()).await.expect("it lacks the flag");
    for _ in 0..50 {
        await_denial(port).await;
    }
    sleep(Duration::from_secs(1)).await;
    await_denial(other).await;
}

#[tokio::test]
async fn the_file_has_one_line_whose_end_is_dropped() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let flag = format!("--root-password-file={}", file.path().display());
    let mut cluster = Cluster::new(1, &[FLAGS[0], FLAGS[1], &flag]);
    for (text, token) in
        [("\n", "simple"), ("a\nb", "simple"), (&"x".repeat(73), "simple"), ("secret", "")]
    {
        std::fs::write(&file, text).expect("a write");
        let output = cluster.command(0).arg(format!("--auth-token={token}")).output();
        let output = output.expect("it starts");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("-root-password-file"), "{error}");
    }
    std::fs::write(&file, "secret\r\n").expect("a write");
    cluster.launch(0);
    cluster.members[0].await_log("ready to serve client requests").await;
    root_token(cluster.members[0].client_port).await;
}

#[tokio::test]
async fn a_byte_order_mark_is_no_part_of_a_password() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let path = file.path().to_str().expect("text");
    let flag = format!("--root-password-file={path}");
    let mut cluster = Cluster::new(1, &[FLAGS[0], FLAGS[1], &flag]);
    std::fs::write(&file, "\u{feff}secret\r\n").expect("a write");
    cluster.launch(0);
    cluster.members[0].await_log("ready to serve client requests").await;
    let port = cluster.members[0].client_port;
    root_token(port).await;

    std::fs::write(&file, utf16("secret\r\n")).expect("a write");
    let add = ["user", "add", "ann", "--interactive=false", "--user=root", "--password-file", path];
    tenure_at(&cluster.endpoints(), &add, "\u{feff}pä\r\n");
    sign_in(port, "ann", "pä").await.expect("a token");
}

#[tokio::test]
async fn a_converted_server_with_a_protected_znode_saves_a_snapshot_and_adds_a_member() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    let [zookeeper, peer, etcd, import] = [(); 4].map(|()| free_ports(1));
    let zoo_cfg =
        format!("clientPortAddress=127.0.0.1\nclientPort={zookeeper}\nadmin.enableServer=false");
    std::fs::write(directory.join("zoo.cfg"), zoo_cfg).expect("a file");
    let command = |line: &str| {
        let mut command = tenure();
        command.current_dir(directory).args(line.split(' '));
        command
    };
    let run = |line: &str| {
        let output = command(line).output().expect("it starts");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        if output.status.success() { Ok(text) } else { Err(text) }
    };
    let ports = format!("--peer-port={peer} --etcd-port={etcd} --import-port={import}");
    let options = format!("--output=. --data-dir=data --zookeeper-version=3.10.0 {ports}");
    let report = run(&format!("zk convert-config zoo.cfg {options}"));
    assert!(report.expect("a conversion").contains("--user root --password-file"));
    let metadata = std::fs::metadata(directory.join("root.password")).expect("a password");
    assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    let config = std::fs::read_to_string(directory.join("tenure.yaml")).expect("a file");
    let config = config.replace("\nlisten-zookeeper-import-url", "\n#");
    std::fs::write(directory.join("tenure.yaml"), config).expect("a file");

    let _member =
        Process::start(command("serve --config-file=tenure.yaml"), &directory.join("log"));
    let create = format!("zk create /secret --acl=ip:10.0.0.1:r --server=127.0.0.1:{zookeeper}");
    eventually("a protected znode", async || run(&create).ok()).await;
    let endpoints = format!("--endpoints=127.0.0.1:{etcd}");
    let root = format!("{endpoints} --user=root --password-file=root.password");
    eventually("a snapshot", async || run(&format!("snapshot save a.db {root}")).ok()).await;
    run(&format!("snapshot save b.db {endpoints}")).expect_err("no login");
    let url = format!("--peer-urls=http://127.0.0.1:{}", free_ports(1));
    run(&format!("member add zk2 --learner {url} {root}")).expect("a new member");
}

/// Encodes `text` as the `>` of Windows PowerShell does.
pub(crate) fn utf16(text: &str) -> Vec<u8> {
    "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect()
}

/// Runs the commands of "A lost root password" in docs/operate/security.md.
#[tokio::test]
async fn a_lost_password_is_replaced_as_documented() {
    let mut cluster = Cluster::with_flags(3, &[FLAGS[0], FLAGS[1]]).await;
    let port = cluster.members[0].client_port;
    let other = cluster.members[1].client_port;
    for words in [&["put", "k", "v"][..], &["user", "add", "root:lost"], &["auth", "enable"]] {
        tenure_at(&cluster.endpoints(), words, "");
    }
    let page = include_str!("../../../docs/operate/security.md");
    let page = page.replace(":2379", &format!(":{port}")).replace("\\\n", "");
    let (_, section) = page.split_once("### A lost root password").expect("the section");
    let mut steps = section.split("```sh\n").skip(1).filter_map(|block| block.lines().next());
    let mut next_step = || steps.next().expect("a code block");
    let directory = tempfile::tempdir().expect("a directory");
    let binaries = Path::new(env!("CARGO_BIN_EXE_tenure")).parent().expect("a directory");
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap_or_default());
    let shell = |script: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).current_dir(&directory).env_clear().env("PATH", &path);
        let output = shell.output().expect("it starts");
        assert!(output.status.success(), "{script}: {output:?}");
    };

    shell(next_step());
    cluster.members[0].terminate().await;
    let mut command = cluster.command(0);
    command.args(next_step().split_whitespace()).current_dir(&directory);
    cluster.members[0].launch(command);
    let flags = [("cacert", "root.pem"), ("cert", "root.pem"), ("key", "root.key")];
    let flags = tls::files(directory.path(), &flags);
    eventually("it serves", async || tls::run(port, &["get", "k"], &flags).await.ok()).await;
    shell(&format!("echo secret | {} --interactive=false", next_step()));
    cluster.members[0].terminate().await;
    cluster.launch(0);

    for port in [port, other] {
        let token = root_token(port).await;
        let read = Client::new(port).kv.range(with(&token, get("k", "", false))).await;
        assert_eq!(read.expect("root may read").into_inner().kvs[0].value, "v");
        assert_eq!(refused(sign_in(port, "root", "lost").await), ApiError::AuthFailed);
    }
}
