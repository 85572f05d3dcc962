//! Tests of TLS handshakes, and of loading and reloading certificate files.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::{ClientConnection, Connection, HandshakeKind, ServerConnection};
use tempfile::TempDir;

use super::*;

/// A CA that issues and revokes test certificates.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    fn new() -> Authority {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        parameters.distinguished_name.push(DnType::CommonName, "authority");
        let key = KeyPair::generate().expect("a key");
        let pem = parameters.self_signed(&key).expect("a certificate").pem();
        Authority { issuer: Issuer::new(parameters, key), pem }
    }

    /// Issues a certificate for `localhost`, and returns it with its key.
    fn issue(&self, serial_number: u64) -> (rcgen::Certificate, KeyPair) {
        let mut parameters = CertificateParams::new(["localhost".to_owned()]).expect("a name");
        parameters.serial_number = Some(SerialNumber::from(serial_number));
        let key = KeyPair::generate().expect("a key");
        (parameters.signed_by(&key, &self.issuer).expect("a certificate"), key)
    }

    /// Returns a CRL that revokes the certificate with this serial number.
    fn revoke(&self, serial_number: u64) -> rcgen::CertificateRevocationList {
        let revoked = RevokedCertParams {
            serial_number: SerialNumber::from(serial_number),
            revocation_time: date_time_ymd(2026, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2026, 1, 1),
            next_update: date_time_ymd(2999, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).expect("a list")
    }
}

#[test]
fn a_peer_must_name_a_member_if_its_ca_is_related_to_that_of_applications() {
    let directory = TempDir::new().expect("a directory");
    let root = Authority::new();
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let below = parameters.signed_by(&key, &root.issuer).expect("a certificate").pem();
    let namesake = Authority::new().pem;
    let presented = Certificate::parse(root.issue(1).0.der()).expect("it is valid");
    for (peers, applications, is_shared) in [
        (&root.pem, &root.pem, true),
        (&root.pem, &below, true),
        (&below, &root.pem, true),
        (&root.pem, &namesake, false),
    ] {
        let settings = TlsSettings {
            trusted_ca_file: Some(file(directory.path(), "peers.pem", peers)),
            application_ca_file: Some(file(directory.path(), "applications.pem", applications)),
            ..TlsSettings::default()
        };
        let admits = |settings: &TlsSettings, host: &str| {
            let tls = Tls::for_urls(settings, &TlsProtocol::default(), &[]).expect("it loads");
            tls.is_of_member(&presented, [host.to_owned()])
        };
        assert!(admits(&settings, "localhost"));
        assert_eq!(admits(&settings, "n1"), !is_shared);
        let named = TlsSettings { server_name: Some("localhost".into()), ..settings };
        assert!(admits(&named, "n1"));
    }
}

fn file(directory: &Path, name: &str, contents: impl AsRef<[u8]>) -> PathBuf {
    let file = directory.join(name);
    fs::write(&file, contents).expect("a file");
    file
}

/// Delivers all pending TLS records of `from` to `to`.
fn pass(from: &mut Connection, to: &mut Connection) {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).expect("memory");
    }
    let mut bytes = bytes.as_slice();
    while !bytes.is_empty() {
        to.read_tls(&mut bytes).expect("memory");
        to.process_new_packets().expect("both agree");
    }
}

/// Performs a handshake in memory, and returns whether the server saw a full or a resumed
/// handshake.
fn connect(client: &Arc<ClientConfig>, server: Option<&Arc<ServerConfig>>) -> HandshakeKind {
    let name = ServerName::try_from("localhost").expect("a name");
    let mut client =
        Connection::Client(ClientConnection::new(client.clone(), name).expect("a client"));
    let mut server = Connection::Server(
        ServerConnection::new(server.expect("a certificate").clone()).expect("a server"),
    );
    while client.wants_write() || server.wants_write() {
        pass(&mut client, &mut server);
        pass(&mut server, &mut client);
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    server.handshake_kind().expect("it is over")
}

#[test]
fn a_required_certificate_is_presented_on_every_connection() {
    let directory = TempDir::new().expect("a directory");
    let authority = Authority::new();
    let (certificate, key) = authority.issue(1);
    let without_authority = TlsSettings {
        cert_file: Some(file(directory.path(), "own.pem", certificate.pem())),
        key_file: Some(file(directory.path(), "own.key", key.serialize_pem())),
        ..TlsSettings::default()
    };
    let trusted_ca_file = Some(file(directory.path(), "authority.pem", &authority.pem));
    let with_authority = TlsSettings { trusted_ca_file, ..without_authority.clone() };
    for tls12 in [true, false] {
        let protocol = TlsProtocol { tls12, tls13: !tls12, ..TlsProtocol::default() };
        for (settings, second) in
            [(&without_authority, HandshakeKind::Resumed), (&with_authority, HandshakeKind::Full)]
        {
            let Contents { server, .. } =
                Contents::read(settings, &protocol, None).expect("valid files");
            let Contents { client, .. } =
                Contents::read(&with_authority, &protocol, None).expect("valid files");
            // Unlike a member, this client resumes earlier sessions where it can.
            let mut eager = ClientConfig::clone(&client);
            eager.resumption = Resumption::in_memory_sessions(8);
            let eager = Arc::new(eager);
            assert_eq!(connect(&eager, server.as_ref()), HandshakeKind::Full);
            assert_eq!(connect(&eager, server.as_ref()), second, "{protocol:?}");
            assert_eq!(
                [connect(&client, server.as_ref()), connect(&client, server.as_ref())],
                [HandshakeKind::Full; 2]
            );
        }
    }
}

#[test]
fn each_direction_has_its_own_authorities() {
    let directory = TempDir::new().expect("a directory");
    let [servers, clients] = [Authority::new(), Authority::new()];
    let [(server, server_key), (client, client_key)] = [servers.issue(1), clients.issue(2)];
    let path = |name, contents: &str| Some(file(directory.path(), name, contents));
    let separate = TlsSettings {
        cert_file: path("server.pem", &server.pem()),
        key_file: path("server.key", &server_key.serialize_pem()),
        client_cert_file: path("client.pem", &client.pem()),
        client_key_file: path("client.key", &client_key.serialize_pem()),
        trusted_ca_file: path("servers.pem", &servers.pem),
        client_ca_file: path("clients.pem", &clients.pem),
        ..TlsSettings::default()
    };
    let ignoring =
        TlsSettings { client_ca_file: None, client_cert_ignored: true, ..separate.clone() };
    for settings in [separate, ignoring] {
        let Contents { client, server, .. } =
            Contents::read(&settings, &TlsProtocol::default(), None).expect("valid files");
        assert_eq!(connect(&client, server.as_ref()), HandshakeKind::Full);
    }
}

#[test]
fn every_crl_in_a_file_is_applied() {
    let directory = TempDir::new().expect("a directory");
    let authorities = [Authority::new(), Authority::new()];
    let lists = [authorities[0].revoke(1), authorities[1].revoke(2)];
    let both = lists.iter().map(|list| list.pem().expect("text")).collect::<String>();
    let pem = lists[0].pem().expect("text");
    let pem = pem.as_bytes();
    let der = lists[1].der().as_ref();
    let mixed = [[pem, der].concat(), [der, pem].concat(), [lists[0].der(), der].concat()];
    let mixed = mixed.iter().map(|contents| (&contents[..], &[1, 2][..]));
    for (contents, revoked) in mixed.chain([(both.as_bytes(), &[1, 2][..]), (der, &[2])]) {
        let crl_file = Some(file(directory.path(), "revoked.crl", contents));
        let rules =
            Rules::read(&TlsSettings { crl_file, ..TlsSettings::default() }).expect("a valid file");
        for serial_number in 1..=3 {
            let (certificate, _) = authorities[0].issue(serial_number);
            let is_accepted =
                tenure_tls::Policy::check(&rules, &[certificate.der().clone()]).is_ok();
            assert_eq!(
                is_accepted,
                !revoked.contains(&serial_number),
                "{serial_number} of {revoked:?}"
            );
        }
    }
    let crl_file = Some(file(directory.path(), "revoked.crl", "hello"));
    assert!(Rules::read(&TlsSettings { crl_file, ..TlsSettings::default() }).is_err());
}

/// Checks that a failed reload of the TLS files is retried even if they have not changed again. The
/// cause may have been temporary, such as a lack of file descriptors.
#[test]
fn failed_reload_is_retried() {
    let directory = TempDir::new().expect("a directory");
    let authority = Authority::new();
    let (certificate, key) = authority.issue(1);
    let settings = TlsSettings {
        cert_file: Some(file(directory.path(), "own.pem", certificate.pem())),
        key_file: Some(file(directory.path(), "own.key", key.serialize_pem())),
        ..TlsSettings::default()
    };
    let mut tls = Tls::new(&settings, &TlsProtocol::default(), Vec::new()).expect("valid files");
    let before = tls.contents();
    file(directory.path(), "own.pem", certificate.pem() + "\n");
    tls.protocol.cipher_suites = vec!["a cause that is in no file".to_owned()];
    assert!(Arc::ptr_eq(&before, &tls.contents()));
    tls.protocol = TlsProtocol::default();
    assert!(!Arc::ptr_eq(&before, &tls.contents()));
}

#[test]
fn a_ca_certificate_as_a_leaf_is_accepted_only_on_request() {
    use rustls::server::danger::ClientCertVerifier;

    let directory = TempDir::new().expect("a directory");
    let mut parameters = CertificateParams::new(["localhost".to_owned()]).expect("a name");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let leaf = parameters.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate");
    let trusted = file(directory.path(), "ca.pem", leaf.pem());
    let verifier = || Verifier::from_file(&trusted).expect("a CA");
    let accepts = |verifier: Verifier| {
        verifier.verify_client_cert(leaf.der(), &[], rustls::pki_types::UnixTime::now()).is_ok()
    };
    assert!(!accepts(verifier()));
    assert!(!accepts(verifier().strict(TlsProtocol::default().strict_certificates)));
    assert!(accepts(verifier().strict(TlsProtocol::lenient().strict_certificates)));
}

/// Checks that a client without its own certificate rejects a server certificate from a trusted CA
/// if it is revoked or does not match the expected name. `server_name` overrides the URL's host as
/// that name.
#[tokio::test]
async fn a_client_without_a_certificate_verifies_the_name_and_the_crl() {
    let directory = TempDir::new().expect("a directory");
    let authority = Authority::new();
    let (certificate, key) = authority.issue(1);
    let tls =
        |settings| Tls::new(&settings, &TlsProtocol::default(), Vec::new()).expect("valid files");
    let server = tls(TlsSettings {
        cert_file: Some(file(directory.path(), "own.pem", certificate.pem())),
        key_file: Some(file(directory.path(), "own.key", key.serialize_pem())),
        ..TlsSettings::default()
    });
    for (host, server_name, revoked, is_accepted) in [
        ("localhost", None, 2, true),
        ("localhost", None, 1, false),
        ("localhost", Some("a.test"), 2, false),
        ("a.test", Some("localhost"), 2, true),
    ] {
        let client = tls(TlsSettings {
            trusted_ca_file: Some(file(directory.path(), "ca.pem", &authority.pem)),
            crl_file: Some(file(directory.path(), "revoked.crl", authority.revoke(revoked).der())),
            server_name: server_name.map(str::to_owned),
            ..TlsSettings::default()
        });
        let (near, far) = tokio::net::UnixStream::pair().expect("sockets");
        let (connected, _) = tokio::join!(
            client.connect(host, Socket::Right(Either::Left(near))),
            server.accept(Socket::Right(Either::Left(far)))
        );
        assert_eq!(connected.is_ok(), is_accepted, "{host} as {server_name:?}");
    }
}

#[test]
fn revocation_applies_while_another_file_is_invalid() {
    let directory = TempDir::new().expect("a directory");
    let authority = Authority::new();
    let (certificate, key) = authority.issue(1);
    let settings = TlsSettings {
        cert_file: Some(file(directory.path(), "own.pem", certificate.pem())),
        key_file: Some(file(directory.path(), "own.key", key.serialize_pem())),
        crl_file: Some(file(directory.path(), "revoked.crl", authority.revoke(2).der())),
        ..TlsSettings::default()
    };
    let protocol = TlsProtocol { tls12: true, tls13: true, ..TlsProtocol::default() };
    let tls = Tls::new(&settings, &protocol, Vec::new()).expect("valid files");
    let is_accepted =
        || tenure_tls::Policy::check(&*tls.contents().rules, &[certificate.der().clone()]).is_ok();
    let names = ["own.key", "revoked.crl"];
    let rename = |from: &str, to: &str| {
        let path = |name, suffix| directory.path().join(format!("{name}{suffix}"));
        names
            .iter()
            .try_for_each(|name| fs::rename(path(name, from), path(name, to)))
            .expect("they move");
    };
    rename("", ".old");
    file(directory.path(), "own.key", "half of a rotation");
    assert!(is_accepted());
    file(directory.path(), "revoked.crl", authority.revoke(1).der());
    assert!(!is_accepted());
    rename(".old", "");
    assert!(is_accepted(), "the rotation is rolled back");
}

#[test]
fn file_change_is_detected_despite_same_size_and_mtime() {
    let directory = TempDir::new().expect("a directory");
    let settings = TlsSettings {
        crl_file: Some(directory.path().join("revoked.crl")),
        ..TlsSettings::default()
    };
    let write = |contents| {
        let crl = file(directory.path(), "revoked.crl", contents);
        fs::File::open(crl)
            .and_then(|file| file.set_modified(std::time::UNIX_EPOCH))
            .expect("a time");
        stamps(&settings)
    };
    // The clock of a file system may be as coarse as a second.
    let before = write("old");
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(5);
    while write("new") == before {
        assert!(std::time::Instant::now() < deadline, "the change is not noticed");
    }
}

#[test]
fn an_error_names_the_setting_for_the_cipher_suites() {
    const FLAGS: TlsOptionNames =
        TlsOptionNames { cipher_suites: "--suites", ..TlsOptionNames::DEFAULT };
    let message = |protocol: &TlsProtocol| protocol.provider().expect_err("no suite").to_string();
    let mut protocol =
        TlsProtocol { cipher_suites: vec!["unknown".to_owned()], ..TlsProtocol::default() };
    assert!(message(&protocol).starts_with("TlsProtocol::cipher_suites: none of them"));
    protocol.option_names = &FLAGS;
    assert!(message(&protocol).starts_with("--suites: none of them"));
}
