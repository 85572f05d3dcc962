//! Clusters in which one CA issues the certificates of members and of applications.

use std::fs;

use tempfile::TempDir;
use tenure_launcher::free_ports;
use tenure_net::tls::{self, Tls, TlsProtocol, TlsSettings};
use tenure_net::{Url, socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::backups::run;
use crate::cluster::{Cluster, DEFAULT_TIMEOUT};
use crate::eventually;
use crate::process::{Process, tenure};
use crate::tls::{Authority, files};

const HOST: &str = "127.0.0.1";

/// The files of a CA, which has issued `member.pem` for `HOST`.
struct Pki {
    directory: TempDir,
    authority: Authority,
}

impl Pki {
    fn new() -> Pki {
        let directory = TempDir::new().expect("a directory");
        let authority = Authority::new(directory.path(), "ca");
        authority.issue_for(&[HOST], "member", "member", 1);
        Pki { directory, authority }
    }

    /// Starts a member with TLS on its peer port, and the certificate `NAME.pem`. The members from
    /// the fourth on join the cluster, and have the host `localhost`.
    fn launch(&self, cluster: &mut Cluster, position: usize, name: &str, flags: &[String]) {
        let url = |at: usize| {
            let host = if at < 3 { HOST } else { "localhost" };
            format!("https://{host}:{}", cluster.members[at].peer_port)
        };
        let all: Vec<_> = (0..cluster.members.len())
            .map(|at| format!("{}={}", cluster.members[at].name, url(at)))
            .collect();
        let mut command = if position < 3 {
            cluster.command(position)
        } else {
            cluster.joining_command(position)
        };
        command.arg(format!("--initial-cluster={}", all.join(",")));
        command.arg(format!("--initial-advertise-peer-urls={}", url(position)));
        command.arg(format!("--listen-peer-urls={}", url(position)));
        let own = [
            ("peer-cert-file", &*format!("{name}.pem")),
            ("peer-key-file", &format!("{name}.key")),
            ("peer-trusted-ca-file", "ca.pem"),
            ("cert-file", "member.pem"),
            ("key-file", "member.key"),
            ("trusted-ca-file", "ca.pem"),
        ];
        let client = format!("{HOST}:{}", cluster.members[position].client_port);
        command.arg(format!("--listen-client-urls=http://{client},https://{client}"));
        command.args(files(self.directory.path(), &own)).args(flags);
        cluster.members[position].launch(command);
    }

    /// Whether the peer port responds to a client that presents `NAME.pem`.
    async fn is_served(&self, port: u16, name: &str) -> bool {
        self.get(port, name, "/members").await.starts_with("HTTP/1.1 200")
    }

    /// Returns the response to a client that presents `NAME.pem`.
    async fn get(&self, port: u16, name: &str, path: &str) -> String {
        let file = |name: &str| Some(self.directory.path().join(name));
        let mut settings = TlsSettings::default();
        settings.cert_file = file(&format!("{name}.pem"));
        settings.key_file = file(&format!("{name}.key"));
        settings.trusted_ca_file = file("ca.pem");
        let own = Tls::for_urls(&settings, &TlsProtocol::default(), &[]).expect("the files load");
        let url: Url = format!("https://{HOST}:{port}").parse().expect("a URL");
        let socket = socket::connect(&url).await.expect("the member listens");
        let mut stream = tls::connect(&url, socket, &own).await.expect("a handshake");
        let request = format!("GET {path} HTTP/1.1\r\nConnection: close\r\n\r\n");
        let mut response = Vec::new();
        // A refusal may come as a reset, at either step.
        let _ = stream.write_all(request.as_bytes()).await;
        let _ = stream.read_to_end(&mut response).await;
        String::from_utf8_lossy(&response).into_owned()
    }
}

#[tokio::test]
async fn an_applications_certificate_is_not_a_peers() {
    let pki = Pki::new();
    // As kubeadm issues them: clients have no names, and peers their node, address and loopback.
    pki.authority.issue_for(&[], "nameless", "kube-apiserver-etcd-client", 2);
    pki.authority.issue_for(&["node2", "localhost", HOST, "::1"], "node", "node2", 3);
    // This one passes the check of the address from which it connects.
    pki.authority.issue_for(&["localhost"], "web", "web", 4);
    Authority::new(pki.directory.path(), "other");
    let separate = files(pki.directory.path(), &[("trusted-ca-file", "other.pem")]);
    let allowed = ["--peer-cert-allowed-cn=web,node2".to_owned()];
    let mut cluster = Cluster::new(1, &[]);
    let port = cluster.members[0].peer_port;
    for (flags, expected) in [
        (&[][..], [true, false, false]),
        (&allowed, [true, true, false]),
        (&separate, [true, true, true]),
    ] {
        pki.launch(&mut cluster, 0, "member", flags);
        cluster.healthy().await;
        for (name, expected) in ["node", "web", "nameless"].into_iter().zip(expected) {
            assert_eq!(pki.is_served(port, name).await, expected, "{name} with {flags:?}");
        }
        if flags.is_empty() {
            cluster.members[0].await_log("names no member's host").await;
        }
        cluster.members[0].kill();
    }
}

#[tokio::test]
async fn the_status_port_refuses_an_applications_certificate() {
    let pki = Pki::new();
    pki.authority.issue_for(&["localhost"], "web", "web", 2);
    pki.authority.issue_for(&["127.0.0.2"], "declared", "declared", 3);
    let [peer_port, status_port, client_port] = [(); 3].map(|()| free_ports(1));
    let member =
        |it| format!(r#"{{"name": "n{it}", "peer_url": "https://127.0.0.{it}:{peer_port}"}}"#);
    let directory = pki.directory.path();
    let declaration = format!(r#"{{"members": [{}, {}]}}"#, member(1), member(2));
    fs::write(directory.join("members.json"), declaration).expect("a file");
    let line = format!(
        "serve --name=n1 --declared-cluster=file:members.json \
         --declared-cluster-port={status_port} --listen-peer-urls=https://{HOST}:{peer_port} \
         --initial-advertise-peer-urls=https://{HOST}:{peer_port} \
         --listen-client-urls=https://{HOST}:{client_port} \
         --advertise-client-urls=https://{HOST}:{client_port} \
         --cert-file=member.pem --key-file=member.key --trusted-ca-file=ca.pem \
         --peer-cert-file=member.pem --peer-key-file=member.key --peer-trusted-ca-file=ca.pem"
    );
    let mut command = tenure();
    command.current_dir(directory).args(line.split(' '));
    let process = Process::start(command, &directory.join("n1.log"));
    eventually("it waits for n2", async || process.log().contains("n2").then_some(())).await;
    for (name, code) in [("member", 200), ("declared", 200), ("web", 403)] {
        let response = pki.get(status_port, name, "/status").await;
        assert!(response.starts_with(&format!("HTTP/1.1 {code}")), "{name}: {response}");
    }

    // The caller may be an unknown member with data, but its status is not believed.
    pki.get(status_port, "web", &format!("/status?https://127.0.0.3:{peer_port}")).await;
    let warning = "has called, and may have data";
    eventually(warning, async || process.log().contains(warning).then_some(())).await;
}

#[tokio::test]
async fn a_member_does_not_start_with_a_certificate_that_its_peers_would_refuse() {
    let pki = Pki::new();
    pki.authority.issue_for(&[], "nameless", "outgoing", 2);
    let outgoing =
        [("peer-client-cert-file", "nameless.pem"), ("peer-client-key-file", "nameless.key")];
    let mut flags = files(pki.directory.path(), &outgoing);
    let mut cluster = Cluster::new(1, &[]);
    pki.launch(&mut cluster, 0, "member", &flags);
    assert!(!cluster.members[0].ended().await.success());
    assert!(cluster.members[0].log().contains("the peers would refuse this certificate"));
    assert!(fs::read_dir(&cluster.members[0].data_dir).into_iter().flatten().next().is_none());

    flags.push("--peer-cert-allowed-cn=member,outgoing".to_owned());
    pki.launch(&mut cluster, 0, "member", &flags);
    cluster.healthy().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_catches_up_with_a_leader_that_was_added_while_it_was_away() {
    let pki = Pki::new();
    pki.authority.issue_for(&["localhost"], "added", "added", 2);
    let flags = [DEFAULT_TIMEOUT, "--strict-reconfig-check=false", "--peer-relay=false"];
    let mut cluster = Cluster::new(3, &flags);
    (0..3).for_each(|position| pki.launch(&mut cluster, position, "member", &[]));
    cluster.healthy().await;
    cluster.members[2].kill();
    cluster.leader().await;
    let added = cluster.push_member();
    let endpoints = [0, 1, added].map(|at| format!("{HOST}:{}", cluster.members[at].client_port));
    let url = format!("--peer-urls=https://localhost:{}", cluster.members[added].peer_port);
    let add = ["member", "add", "n4", &url, "--endpoints", &endpoints[0]];
    let report = eventually("the member is added", async || run(&add).await.ok()).await;
    let id = report.split_whitespace().nth(1).expect("the second word is the id");
    pki.launch(&mut cluster, added, "added", &[]);
    cluster.healthy().await;
    eventually("the new member leads", async || {
        run(&["move-leader", id, "--endpoints", &endpoints.join(",")]).await.ok()
    })
    .await;

    pki.launch(&mut cluster, 2, "member", &[]);
    cluster.healthy().await;
}
