//! TLS between clients and members, and among the members.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
};
use tempfile::TempDir;
use tenure_client::{Client, Credentials};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::cluster::Cluster;
use crate::eventually;
use crate::process::tenure;

/// A test CA, and the directory to which it writes certificates, keys and CRLs.
pub(crate) struct Authority {
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates a CA, and writes its self-signed certificate to `NAME.pem`.
    pub(crate) fn new(directory: &Path, name: &str) -> Authority {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        parameters.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let certificate = parameters.self_signed(&key).expect("a certificate");
        fs::write(directory.join(format!("{name}.pem")), certificate.pem()).expect("a file");
        Authority { directory: directory.to_owned(), issuer: Issuer::new(parameters, key) }
    }

    /// Issues a certificate for localhost with `common_name`, and writes it to `FILE.pem` and its
    /// key to `FILE.key`.
    fn issue(&self, file: &str, common_name: &str, serial_number: u64) {
        self.issue_for(&["127.0.0.1", "localhost"], file, common_name, serial_number);
    }

    pub(crate) fn issue_for(
        &self,
        hosts: &[&str],
        file: &str,
        common_name: &str,
        serial_number: u64,
    ) {
        let mut parameters =
            CertificateParams::new(hosts.iter().map(|&host| host.into()).collect::<Vec<_>>())
                .expect("names");
        // The subject has an extra common name first, as Active Directory writes it. Only the last
        // one counts.
        parameters.distinguished_name = rcgen::DistinguishedName::new();
        parameters.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "Users");
        parameters.distinguished_name.push(DnType::CommonName, common_name);
        parameters.serial_number = Some(SerialNumber::from(serial_number));
        let key = KeyPair::generate().expect("a key");
        let certificate = parameters.signed_by(&key, &self.issuer).expect("a certificate");
        fs::write(self.directory.join(format!("{file}.key")), key.serialize_pem()).expect("a file");
        fs::write(self.directory.join(format!("{file}.pem")), certificate.pem()).expect("a file");
    }

    /// Writes a CRL with these serial numbers to `revoked.crl`.
    fn revoke(&self, serial_numbers: &[u64]) {
        let revoked = |&number: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(number),
            revocation_time: date_time_ymd(2026, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2026, 1, 1),
            next_update: date_time_ymd(2999, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: serial_numbers.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).expect("a list");
        fs::write(self.directory.join("revoked.crl"), list.der().as_ref()).expect("a file");
    }
}

/// Returns `--FLAG=DIRECTORY/FILE` for each pair of flag and file name.
pub(crate) fn files(directory: &Path, flags: &[(&str, &str)]) -> Vec<String> {
    flags
        .iter()
        .map(|(flag, file)| format!("--{flag}={}", directory.join(file).display()))
        .collect()
}

/// Returns the command for a member that uses TLS on both its client port and its peer port.
pub(crate) fn encrypted(cluster: &Cluster, position: usize, flags: &[String]) -> Command {
    let mut command = cluster.command(position);
    let member = &cluster.members[position];
    let url = |port| format!("https://127.0.0.1:{port}");
    let all =
        cluster.members.iter().map(|member| format!("{}={}", member.name, url(member.peer_port)));
    command.args(["--initial-cluster", &all.collect::<Vec<_>>().join(",")]);
    for flag in ["listen-client-urls", "advertise-client-urls"] {
        command.arg(format!("--{flag}={}", url(member.client_port)));
    }
    for flag in ["listen-peer-urls", "initial-advertise-peer-urls"] {
        command.arg(format!("--{flag}={}", url(member.peer_port)));
    }
    command.args(flags);
    command
}

/// Runs a client command over TLS. Returns its standard output, or its standard error if it fails.
pub(crate) async fn run(port: u16, words: &[&str], flags: &[String]) -> Result<String, String> {
    let mut command = tenure();
    command.args(words).args(flags).arg(format!("--endpoints=https://127.0.0.1:{port}"));
    let output = tokio::task::spawn_blocking(move || command.output()).await.expect("no panic");
    let Output { status, stdout, stderr } = output.expect("it starts");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if status.success() { Ok(text(stdout)) } else { Err(text(stderr)) }
}

#[tokio::test]
async fn mutual_tls_requires_trusted_certificates_and_maps_common_names_to_users() {
    let directory = TempDir::new().expect("a directory");
    let directory = directory.path();
    let clients = Authority::new(directory, "clients");
    let peers = Authority::new(directory, "peers");
    let others = Authority::new(directory, "others");
    clients.issue("server", "server", 1);
    clients.issue("root", "root", 2);
    clients.issue("ann", "ann", 3);
    others.issue("untrusted", "root", 4);
    peers.issue("member", "member", 5);
    let mut flags = files(
        directory,
        &[
            ("cert-file", "server.pem"),
            ("key-file", "server.key"),
            ("trusted-ca-file", "clients.pem"),
            ("peer-cert-file", "member.pem"),
            ("peer-key-file", "member.key"),
            ("peer-trusted-ca-file", "peers.pem"),
        ],
    );
    flags.extend(
        ["--client-cert-auth", "--peer-client-cert-auth", "--peer-cert-allowed-cn=member"]
            .map(Into::into),
    );
    let mut cluster = Cluster::new(3, &[]);
    for position in 0..3 {
        let command = encrypted(&cluster, position, &flags);
        cluster.members[position].launch(command);
    }
    let ports: Vec<u16> = cluster.members.iter().map(|member| member.client_port).collect();
    let of = |name: &str| {
        let certificate = format!("{name}.pem");
        let key = format!("{name}.key");
        files(directory, &[("cacert", "clients.pem"), ("cert", &certificate), ("key", &key)])
    };
    for &port in &ports {
        eventually("it serves", async || run(port, &["get", "health"], &of("ann")).await.ok())
            .await;
    }
    assert_eq!(run(ports[0], &["put", "a", "1"], &of("ann")).await.as_deref(), Ok("OK\n"));
    let read = |file: &str| fs::read(directory.join(file)).expect("a file");
    let credentials = Credentials {
        authorities: read("clients.pem"),
        certificate: read("ann.pem"),
        key: read("ann.key"),
        ..Credentials::default()
    };
    let client = Client::with_credentials([format!("127.0.0.1:{}", ports[1])], credentials)
        .expect("a client");
    assert_eq!(client.get("a").await.expect("a response").expect("a pair").value, "1");
    // The handshake fails without a client certificate, with one from another CA, and if the client
    // trusts another CA.
    let trusting = files(directory, &[("cacert", "clients.pem")]);
    let deceived =
        files(directory, &[("cacert", "others.pem"), ("cert", "ann.pem"), ("key", "ann.key")]);
    // The server's alert races with the client's first write, so each is tried several times.
    for (flags, reason) in [
        (trusting, "CertificateRequired"),
        (of("untrusted"), "tls: bad certificate"),
        (deceived, "unknown authority"),
        (files(directory, &[("cert", "ann.pem")]), "a key file must be set together"),
        (files(directory, &[("key", "ann.key")]), "a key file must be set together"),
    ] {
        for _ in 0..10 {
            let error = run(ports[1], &["get", "a"], &flags).await.expect_err("refused");
            assert!(error.contains("no endpoint answers") && error.contains(reason), "{error}");
        }
    }
    // Log throttling must not let one reason for a rejection hide another.
    cluster.members[1].await_log("is signed by an unknown authority").await;
    assert!(cluster.members[1].log().contains("peer sent no certificates"));
    // Without a token, the common name is the user. That also holds for a call that a member has
    // accepted before it applied `auth enable`, such as one that waits for a lock.
    client.put("lock/holder", "").await.expect("a put");
    let root = of("root");
    let port = ports[2];
    let waiter = tokio::spawn(async move { run(port, &["lock", "lock", "true"], &root).await });
    eventually("the call waits for the lock", async || {
        let keys = run(port, &["get", "lock/", "--prefix"], &of("root")).await.ok()?;
        (keys.matches("lock/").count() == 2).then_some(())
    })
    .await;
    for words in
        ["user add root --no-password", "role add root", "user grant-role root root", "auth enable"]
    {
        let words: Vec<&str> = words.split(' ').collect();
        run(ports[0], &words, &of("root")).await.expect("it is done");
    }
    assert_eq!(run(ports[2], &["get", "a"], &of("root")).await.as_deref(), Ok("a\n1\n"));
    run(ports[0], &["del", "lock/holder"], &of("root")).await.expect("a deletion");
    waiter.await.expect("no panic").expect("root gets the lock");
    let error = run(ports[2], &["get", "a"], &of("ann")).await.expect_err("she is no user");
    assert!(error.contains("etcdserver: permission denied"), "{error}");
    // Health checks may have a certificate without a common name.
    clients.issue("probe", "", 6);
    for words in [&["endpoint", "health"][..], &["lease", "grant", "60"]] {
        run(ports[2], words, &of("probe")).await.expect("any caller may");
    }
    assert!(run(ports[2], &["get", "a"], &of("probe")).await.is_err());
}

#[tokio::test]
async fn certificates_and_revocations_are_read_again_when_their_files_change() {
    let directory = TempDir::new().expect("a directory");
    let directory = directory.path();
    let old = Authority::new(directory, "old");
    let new = Authority::new(directory, "new");
    old.issue("server", "server", 1);
    old.issue("first", "first", 2);
    old.issue("second", "second", 3);
    old.revoke(&[]);
    fs::copy(directory.join("old.pem"), directory.join("trusted.pem")).expect("a copy");
    let flags = files(
        directory,
        &[
            ("cert-file", "server.pem"),
            ("key-file", "server.key"),
            ("trusted-ca-file", "trusted.pem"),
            ("client-crl-file", "revoked.crl"),
        ],
    );
    let mut cluster = Cluster::new(1, &[]);
    let command = encrypted(&cluster, 0, &[flags, vec!["--peer-auto-tls".into()]].concat());
    cluster.members[0].launch(command);
    let port = cluster.members[0].client_port;
    let of = |authority: &str, name: &str| {
        let [authority, certificate, key] =
            [format!("{authority}.pem"), format!("{name}.pem"), format!("{name}.key")];
        files(directory, &[("cacert", &authority), ("cert", &certificate), ("key", &key)])
    };
    let get = async |authority, name| run(port, &["get", "health"], &of(authority, name)).await;
    eventually("it serves", async || get("old", "first").await.ok()).await;
    old.revoke(&[2]);
    get("old", "first").await.expect_err("it is revoked");
    get("old", "second").await.expect("it is not");
    // A new certificate without its matching key: the previous pair stays in use.
    let key = fs::read(directory.join("server.key")).expect("a key");
    new.issue("server", "server", 1);
    let new_key = fs::read(directory.join("server.key")).expect("a key");
    fs::write(directory.join("server.key"), key).expect("a file");
    get("old", "second").await.expect("the former certificate");
    cluster.members[0].await_log("cannot reload TLS certificates").await;
    fs::write(directory.join("server.key"), new_key).expect("a file");
    get("old", "second").await.expect_err("the server has another CA now");
    // The server still trusts only the old CA for client certificates.
    let mixed =
        files(directory, &[("cacert", "new.pem"), ("cert", "second.pem"), ("key", "second.key")]);
    run(port, &["get", "health"], &mixed).await.expect("the new certificate");
    new.issue("third", "third", 9);
    get("new", "third").await.expect_err("it is not trusted yet");
    fs::copy(directory.join("new.pem"), directory.join("trusted.pem")).expect("a copy");
    get("new", "third").await.expect("it is trusted now");
}

#[tokio::test]
async fn auto_tls_works_and_plaintext_gets_no_response() {
    let mut cluster = Cluster::new(3, &[]);
    let suites =
        "--cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_AES_128_GCM_SHA256,typo";
    let flags = ["--auto-tls", "--peer-auto-tls", suites].map(str::to_owned);
    for position in 0..3 {
        let command = encrypted(&cluster, position, &flags);
        cluster.members[position].launch(command);
    }
    cluster.members[2]
        .await_log("ignoring unknown or unsupported cipher suites suites=\"typo\"")
        .await;
    let port = cluster.members[2].client_port;
    let any = ["--insecure-skip-tls-verify".to_owned()];
    eventually("it serves", async || run(port, &["get", "health"], &any).await.ok()).await;
    assert_eq!(run(port, &["put", "a", "1"], &any).await.as_deref(), Ok("OK\n"));
    let error = run(port, &["get", "a"], &[]).await.expect_err("nobody vouches for it");
    assert!(error.contains("--cacert"), "{error}");
    // The generated certificate is kept across restarts, at the same path as in etcd.
    let kept = cluster.members[2].data_dir.join("fixtures/client/cert.pem");
    let trusting = ["--cacert".to_owned(), kept.display().to_string()];
    let before = fs::read(&kept).expect("a file");
    cluster.members[2].kill();
    let command = encrypted(&cluster, 2, &flags);
    cluster.members[2].launch(command);
    eventually("it serves", async || run(port, &["get", "a"], &trusting).await.ok()).await;
    assert_eq!(fs::read(&kept).expect("a file"), before);
    let mut plain = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    tokio::io::AsyncWriteExt::write_all(&mut plain, b"GET /health HTTP/1.1\r\n\r\n")
        .await
        .expect("it reads");
    let mut response = Vec::new();
    // The connection may end with a reset, which is fine too.
    let _ = plain.read_to_end(&mut response).await;
    assert!(!response.starts_with(b"HTTP"), "{response:?}");
}

#[tokio::test]
async fn an_invalid_certificate_is_reported_at_startup() {
    let directory = TempDir::new().expect("a directory");
    let directory = directory.path();
    let authority = Authority::new(directory, "authority");
    authority.issue("one", "one", 1);
    authority.issue("other", "other", 2);
    fs::write(directory.join("text.pem"), "hello").expect("a file");
    for (flags, said) in [
        (vec![], "needs a certificate and a key: --cert-file and --key-file, or --auto-tls"),
        (
            vec![("cert-file", "one.pem")],
            "one.pem: a certificate file and a key file must be set together",
        ),
        (vec![("cert-file", "none.pem"), ("key-file", "one.key")], "none.pem: No such file"),
        (
            vec![("cert-file", "text.pem"), ("key-file", "one.key")],
            "text.pem: there is no PEM certificate in it",
        ),
        (
            vec![("cert-file", "one.pem"), ("key-file", "text.pem")],
            "text.pem: there is no PEM private key in it",
        ),
        (vec![("cert-file", "one.pem"), ("key-file", "other.key")], "other.key: "),
        (
            vec![
                ("cert-file", "one.pem"),
                ("key-file", "one.key"),
                ("trusted-ca-file", "none.pem"),
            ],
            "none.pem: No such file",
        ),
    ] {
        let mut command = tenure();
        command.args(["serve", "--listen-client-urls=https://127.0.0.1:1"]);
        command
            .arg("--advertise-client-urls=https://127.0.0.1:1")
            .arg("--data-dir")
            .arg(directory.join("data"));
        let Output { status, stderr, .. } =
            command.args(files(directory, &flags)).output().expect("it starts");
        let stderr = String::from_utf8_lossy(&stderr);
        assert!(!status.success() && stderr.contains(said), "{flags:?}: {stderr}");
    }
}

#[tokio::test]
async fn one_port_serves_with_and_without_tls_and_may_be_shared_with_another_process() {
    let mut cluster = Cluster::new(1, &["--auto-tls", "--socket-reuse-port"]);
    let port = cluster.members[0].client_port;
    let other = tokio::net::TcpSocket::new_v4().expect("a socket");
    other
        .set_reuseport(true)
        .and_then(|()| other.bind(([127, 0, 0, 1], port).into()))
        .expect("a free port");
    let mut command = cluster.command(0);
    command.arg(format!("--listen-client-urls=http://127.0.0.1:{port},https://127.0.0.1:{port}"));
    cluster.members[0].launch(command);
    cluster.healthy().await;
    cluster.members[0].client().put("k", "v").await.expect("a put in plain text");
    let any = ["--insecure-skip-tls-verify".to_owned()];
    assert_eq!(run(port, &["get", "k"], &any).await.as_deref(), Ok("k\nv\n"));
}

/// Starts two members with peer TLS, and waits until the first logs `line` or, if that is `None`,
/// until it serves requests.
///
/// Both get `flags`, and a flag for each pair of flag name and file in `peer_files`. The file
/// `roots` replaces the system's root CAs. All files are in `directory`.
async fn pair(
    directory: &Path,
    peer_files: &[(&str, &str)],
    flags: &[&str],
    roots: &str,
    line: Option<&str>,
) {
    let mut flags: Vec<String> = flags.iter().map(|&flag| flag.to_owned()).collect();
    flags.extend(files(
        directory,
        &[("peer-cert-file", "member.pem"), ("peer-key-file", "member.key")],
    ));
    flags.extend(files(directory, peer_files).into_iter().chain(["--auto-tls".to_owned()]));
    let mut cluster = Cluster::new(2, &[]);
    for position in 0..2 {
        let mut command = encrypted(&cluster, position, &flags);
        command.env("SSL_CERT_FILE", directory.join(roots)).env_remove("SSL_CERT_DIR");
        cluster.members[position].launch(command);
    }
    let member = &cluster.members[0];
    let any = ["--insecure-skip-tls-verify".to_owned()];
    match line {
        Some(line) => member.await_log(line).await,
        None => drop(
            eventually("it serves", async || {
                run(member.client_port, &["get", "k"], &any).await.ok()
            })
            .await,
        ),
    }
}

#[tokio::test]
async fn peer_tls_verifies_server_names_and_client_addresses() {
    let directory = TempDir::new().expect("a directory");
    let directory = directory.path();
    let peers = Authority::new(directory, "peers");
    // Of the second CA, only the certificate file is needed.
    Authority::new(directory, "others");
    peers.issue("member", "member", 1);
    peers.issue_for(&["192.0.2.1"], "far", "member", 2);
    pair(directory, &[], &[], "peers.pem", None).await;
    pair(directory, &[], &[], "others.pem", Some("unknown authority")).await;
    let far = [
        ("peer-trusted-ca-file", "peers.pem"),
        ("peer-client-cert-file", "far.pem"),
        ("peer-client-key-file", "far.key"),
    ];
    pair(directory, &far, &[], "others.pem", Some("has no name or IP address for 127.0.0.1")).await;
    pair(directory, &far, &["--peer-skip-client-san-verification"], "others.pem", None).await;
}

#[tokio::test]
async fn a_member_whose_certificate_the_others_refuse_cannot_force_a_new_cluster() {
    let directory = TempDir::new().expect("a directory");
    let directory = directory.path();
    Authority::new(directory, "peers").issue("member", "member", 1);
    Authority::new(directory, "others").issue("refused", "member", 2);
    let flags = |name: &str, ca: &str| {
        let certificate = format!("{name}.pem");
        let key = format!("{name}.key");
        let peers = [
            ("peer-cert-file", &*certificate),
            ("peer-key-file", &key),
            ("peer-trusted-ca-file", ca),
        ];
        [files(directory, &peers), vec!["--auto-tls".to_owned()]].concat()
    };
    let mut cluster = Cluster::new(3, &[]);
    for position in 0..3 {
        let command = encrypted(&cluster, position, &flags("member", "peers.pem"));
        cluster.members[position].launch(command);
    }
    cluster.members[0].await_log("ready to serve client requests").await;
    cluster.members[0].kill();
    // First the peers reject this member's certificate; then this member rejects theirs.
    for (name, ca) in [("refused", "peers.pem"), ("member", "others.pem")] {
        let mut command = encrypted(&cluster, 0, &flags(name, ca));
        command.arg("--force-new-cluster");
        cluster.members[0].launch(command);
        assert_eq!(cluster.members[0].ended().await.code(), Some(2));
    }
    assert_eq!(cluster.members[0].log().matches("must be stopped first").count(), 2);
}

#[tokio::test]
async fn the_zookeeper_port_has_its_own_demand_for_certificates() {
    let directory = TempDir::new().expect("a directory");
    let directory = directory.path();
    let authority = Authority::new(directory, "ca");
    authority.issue("server", "server", 1);
    authority.issue("admin", "admin", 2);
    Authority::new(directory, "other").issue("foreign", "admin", 3);
    let mut cluster = Cluster::new(1, &["--client-cert-auth", "--zookeeper-client-auth=want"]);
    let address = format!("127.0.0.1:{}", tenure_launcher::free_ports(1));
    let etcd_url = format!("https://127.0.0.1:{}", cluster.members[0].client_port);
    let mut command = cluster.command(0);
    command.args(files(
        directory,
        &[("cert-file", "server.pem"), ("key-file", "server.key"), ("trusted-ca-file", "ca.pem")],
    ));
    command.arg(format!("--listen-client-urls={etcd_url}"));
    command.arg(format!("--listen-zookeeper-urls=tcp://{address},tls://{address}"));
    command.arg("--zookeeper-x509-super-user=CN=admin,CN=Users");
    cluster.members[0].launch(command);
    let run = |line: String| {
        let output =
            tenure().current_dir(directory).args(line.split(' ')).output().expect("it starts");
        output
            .status
            .success()
            .then_some(())
            .ok_or(String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let zk = |line: &str| run(format!("zk --server tls://{address} --ca-file ca.pem {line}"));
    let get_as = |name| zk(&format!("--cert-file {name}.pem --key-file {name}.key get /a"));
    eventually("plain text is served", async || run(format!("zk --server {address} ls /")).ok())
        .await;
    assert_eq!(zk("create /a --acl digest:former:user:r"), Ok(()));
    assert_eq!(get_as("admin"), Ok(()));
    assert!(get_as("server").is_err_and(|error| error.contains("NoAuth")));
    assert!(get_as("foreign").is_err_and(|error| error.contains("cannot connect")));

    let get_key = format!("get k --endpoints {etcd_url} --cacert ca.pem");
    assert_eq!(run(format!("{get_key} --cert admin.pem --key admin.key")), Ok(()));
    assert!(run(format!("{get_key} --command-timeout 1s")).is_err(), "etcd's port needs one");
}
