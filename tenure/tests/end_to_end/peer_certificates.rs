//! Clusters in which one CA issues the certificates of members and of applications.

use std::fs;

use tempfile::TempDir;
use tenure_net::tls::{self, Tls, TlsProtocol, TlsSettings};
use tenure_net::{Url, socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::backups::run;
use crate::cluster::{Cluster, DEFAULT_TIMEOUT};
use crate::eventually;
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
            ("trusted-ca-file", "ca.pem"),
        ];
        command.args(files(self.directory.path(), &own)).args(flags);
        cluster.members[position].launch(command);
    }

    /// Whether the peer port responds to a client that presents `NAME.pem`.
    async fn is_served(&self, port: u16, name: &str) -> bool {
        let file = |name: &str| Some(self.directory.path().join(name));
        let mut settings = TlsSettings::default();
        settings.cert_file = file(&format!("{name}.pem"));
        settings.key_file = file(&format!("{name}.key"));
        settings.trusted_ca_file = file("ca.pem");
        let own = Tls::for_urls(&settings, &TlsProtocol::default(), &[]).expect("the files load");
        let url: Url = format!("https://{HOST}:{port}").parse().expect("a URL");
        let socket = socket::connect(&url).await.expect("the member listens");
        let mut stream = tls::connect(&url, socket, &own).await.expect("a handshake");
        let mut response = Vec::new();
        // A refusal may come as a reset, at either step.
        let _ = stream.write_all(b"GET /members HTTP/1.1\r\nConnection: close\r\n\r\n").await;
        let _ = stream.read_to_end(&mut response).await;
        response.starts_with(b"HTTP/1.1 200")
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
