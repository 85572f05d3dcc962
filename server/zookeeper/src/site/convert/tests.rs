//! The translation of members, ports, limits and stores, and the sites that are refused.
//! `tests/zookeeper/sites` compares generated sites with ZooKeeper itself.

use std::io::{Read, Write};
use std::net::TcpListener;

use super::*;

/// Self-signed certificates. The last one has an RSA key of 1,024 bits.
const ONE: &str = "\
-----BEGIN CERTIFICATE-----
MIIBGTCBvwIUC4r0Qqj6DTidftbsX8pucmYRDtowCgYIKoZIzj0EAwIwDjEMMAoG
A1UEAwwDb25lMCAXDTI3MDEwOTE4MDk1MloYDzIxMjYxMjE2MTgwOTUyWjAOMQww
CgYDVQQDDANvbmUwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQ7CRxT3Q/Conft
0RtS+FH8JGKsQl3ixPEWvFYu1QVpl6G+5IK4g79984UDgPjjVw0wC7CfTxvEdz6C
KImpXkVaMAoGCCqGSM49BAMCA0kAMEYCIQCaZFrVUPXuiV2EdcrXd9fxfh7LU5t2
7dlENunnenmWMQIhAMdUlw1z96P4quioa6/FfHeQkRv5iTelr7L81w8kK/MI
-----END CERTIFICATE-----
";
const TWO: &str = "\
-----BEGIN CERTIFICATE-----
MIIBFzCBvwIUcrEXw5KoXx1S5JkKBfJeVoCKikkwCgYIKoZIzj0EAwIwDjEMMAoG
A1UEAwwDdHdvMCAXDTI3MDEwOTE4MDk1MloYDzIxMjYxMjE2MTgwOTUyWjAOMQww
CgYDVQQDDAN0d28wWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQhVMJqDkuUtrV1
7BUDyO3ve0qWKq3ImPNJBFvOdvXJt7Hbae+pGW5jQRjrIf1G4Fb4q8Uvm0igsVZ7
J6bHvEUrMAoGCCqGSM49BAMCA0cAMEQCIFnh4Xqy4yMUL6SfLuLun9Ir4RpDmAY7
URhuXpR0oLG+AiBe1eEk8/zOMGkxR4X/Ch86qhMvsxrK81ZyraAZ3dlf7w==
-----END CERTIFICATE-----
";
const WEAK: &str = "\
-----BEGIN CERTIFICATE-----
MIIBojCCAQsCFDt59sOk3/OfmKHdQH46Tm/xkHR6MA0GCSqGSIb3DQEBCwUAMA8x
DTALBgNVBAMMBHdlYWswIBcNMjcwMTA5MTgwOTUyWhgPMjEyNjEyMTYxODA5NTJa
MA8xDTALBgNVBAMMBHdlYWswgZ8wDQYJKoZIhvcNAQEBBQADgY0AMIGJAoGBALMG
JeURQtc1Oe8/MWrV4zgF1LF2W1XjQjpbav/e7BTgo9T2Vevq47ntyRQJPWlQtTmY
9L8EcrUeIayN6ske/7T/ROekUJKHyP+Ry2gYTq8R2UeL8whj7KnJmesbRJBXF//0
/31uKIwYF43A3RItNOehTnvJSjtGgb8sRg+KnU2fAgMBAAEwDQYJKoZIhvcNAQEL
BQADgYEAhSEM37URlrCs82MLor5GgcrvzV1wh0reiSgw4qvJcBuueRPGSEnziWhp
Lzy9PegdwnyE/yLaCXlS/3O5QbS1whTXTeLX0Q1jIY0bbS5MzOc1gyroZMSsP7hm
SkM4xWvoemB4oXpG4sACTmFVrMJMs9iRphfGUMwA8giGliuUfRk=
-----END CERTIFICATE-----
";
/// The conversion leaves the check of a key to the member.
const KEY: &str = "-----BEGIN PRIVATE KEY-----\nYWJj\n-----END PRIVATE KEY-----\n";

const PAIR: &str = "dataDir=DIR\nclientPort=1\nserver.1=a:1:2\nserver.2=b:1:2\n";
const SECURE: &str = "secureClientPort=1\nssl.keyStore.location=DIR/keys\n";
const TRUST: &str = "ssl.trustStore.location=DIR/one\n";
const QUORUM: &str = "sslQuorum=true\nssl.quorum.keyStore.location=DIR/keys\n\
                      ssl.quorum.trustStore.location=DIR/one\n";

/// The files and options of a server. `DIR` stands for the directory with the files.
struct Site {
    directory: tempfile::TempDir,
    properties: BTreeMap<String, String>,
    target: Target,
}

impl Site {
    fn new(zoo_cfg: &str) -> Site {
        let target = Target {
            directory: "/etc/tenure".into(),
            data_dir: "/data".into(),
            id: None,
            version: None,
            host: None,
            peer_port: 2380,
            etcd_host: "127.0.0.1".to_owned(),
            etcd_port: 2379,
            import_port: 2182,
            accepted_losses: Vec::new(),
        };
        let directory = tempfile::tempdir().expect("a directory");
        let site = Site { directory, properties: BTreeMap::new(), target };
        let site = site.file("one", ONE).file("two", TWO).file("keys", [KEY, ONE].concat());
        site.file("myid", "1").text("zoo.cfg", zoo_cfg).version("3.10.0")
    }

    fn expand(&self, text: &str) -> String {
        text.replace("DIR", &self.directory.path().to_string_lossy())
    }

    fn file(self, name: &str, content: impl AsRef<[u8]>) -> Site {
        std::fs::write(self.directory.path().join(name), content).expect("a file");
        self
    }

    fn text(self, name: &str, text: &str) -> Site {
        let text = self.expand(text);
        self.file(name, text)
    }

    fn property(mut self, name: &str, value: &str) -> Site {
        self.properties.insert(name.to_owned(), self.expand(value));
        self
    }

    fn jaas(self, content: impl AsRef<[u8]>) -> Site {
        self.file("jaas", content).property("java.security.auth.login.config", "DIR/jaas")
    }

    fn version(mut self, version: &str) -> Site {
        self.target.version = Some(version.parse().expect("a version"));
        self
    }

    fn convert(&self) -> Result<Conversion, String> {
        let file = ZooCfg::read(&self.directory.path().join("zoo.cfg")).expect("a valid file");
        file.convert(&self.properties, &self.target).map_err(|error| error.to_string())
    }

    /// Asserts the values of keys, or the contents of their files. An empty one is missing.
    #[track_caller]
    fn gives(&self, expected: &[(&str, &str)]) -> Conversion {
        let conversion = self.convert().unwrap_or_else(|why| panic!("{why}"));
        for (key, expected) in expected {
            let files = conversion.files.iter().map(|it| (it.key, &it.content));
            let mut all = conversion.keys.iter().map(|(key, value)| (*key, value)).chain(files);
            let found = all.find(|(name, _)| name == key).map_or("", |(_, value)| value);
            assert_eq!(found, *expected, "{key}");
        }
        conversion
    }

    #[track_caller]
    fn is_refused(&self, message: &str) {
        let error = self.convert().err().expect(message);
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn the_dynamic_file_and_myid_give_the_members() {
    let zoo_cfg = "dataDir=DIR\ndynamicConfigFile=/moved/zoo.cfg.dynamic.1\nserver.9=old:1:2";
    let servers = "server.1=a:1:2;2181\nserver.2=a:3:4;10.0.0.1:2191\nserver.3=b:1:2:observer;2181";
    let site = Site::new(zoo_cfg).file("zoo.cfg.dynamic.1", servers).file("myid", "2\n");
    let conversion = site.gives(&[
        ("name", "zk2"),
        ("initial-cluster", "zk1=http://a:2380,zk2=http://a:2390"),
        ("listen-zookeeper-urls", "tcp://10.0.0.1:2191"),
        ("listen-zookeeper-admin-urls", "http://0.0.0.0:8080"),
        ("zookeeper-max-session-timeout", "60000"),
        ("zookeeper-max-client-connections", "60"),
    ]);
    assert!(conversion.notes.concat().contains("member add zk3 --read-replica"));
}

#[test]
fn the_peer_port_is_bound_where_zookeepers_is() {
    let single = "dataDir=DIR\nclientPort=1\nserver.1=192.0.2.1:1:2\n";
    for (zoo_cfg, listened, advertised) in [
        (PAIR.to_owned(), "a", "a"),
        (format!("{PAIR}quorumListenOnAllIPs=true"), "0.0.0.0", "a"),
        (format!("{single}sslQuorum=true"), "127.0.0.1", "127.0.0.1"),
        (format!("{single}standaloneEnabled=false"), "192.0.2.1", "192.0.2.1"),
    ] {
        Site::new(&zoo_cfg).gives(&[
            ("listen-peer-urls", &format!("http://{listened}:2380")),
            ("initial-advertise-peer-urls", &format!("http://{advertised}:2380")),
        ]);
    }
    let mut site = Site::new(&PAIR.replace("=a:", "=0.0.0.0:"));
    site.is_refused("pass --host");
    site.target.host = Some("c".to_owned());
    site.target.etcd_host = "c".to_owned();
    site.gives(&[
        ("listen-peer-urls", "http://0.0.0.0:2380"),
        ("initial-advertise-peer-urls", "http://c:2380"),
        ("advertise-client-urls", "http://c:2379"),
    ]);
}

#[test]
fn only_the_first_voter_gets_a_password_for_root() {
    let zoo_cfg =
        "dataDir=DIR\nclientPort=1\nserver.1=a:1:2:observer\nserver.2=b:1:2\nserver.3=c:1:2";
    let of = |id| Site::new(zoo_cfg).file("myid", id).gives(&[]);
    assert_eq!(of("2").files[0].key, "root-password-file");
    assert_ne!(of("2").files[0].content, of("2").files[0].content);
    for other in [of("1"), of("3")] {
        assert!(other.files.is_empty());
        assert!(other.notes.concat().contains("server.2 writes"), "{:?}", other.notes);
    }
}

#[test]
fn a_setting_counts_only_where_zookeeper_reads_it() {
    let zoo_cfg = "clientPort : 2181 \njute.maxbuffer=4000000\nskipACL=true\nsuperUser=a\n\
                   syncLimit 5\nclient.portUnification=true";
    let site = Site::new(zoo_cfg)
        .property("zookeeper.superUser", "overridden")
        .property("zookeeper.superUser.2", "b")
        .property("zookeeper.tickTime", "1")
        .property("readonlymode.enabled", "True");
    let conversion = site.gives(&[
        ("listen-zookeeper-urls", "tcp://0.0.0.0:2181"),
        ("zookeeper-max-request-bytes", ""),
        ("zookeeper-skip-acl", ""),
        ("zookeeper-super-user", "a,b"),
        ("zookeeper-min-session-timeout", "6000"),
        ("zookeeper-read-only-mode", "true"),
    ]);
    assert!(conversion.notes[0].ends_with("-Dzookeeper.tickTime, jute.maxbuffer"));
    assert_eq!(conversion.unnecessary, ["syncLimit"]);
    site.version("3.6.4").gives(&[("zookeeper-super-user", "a")]);
}

#[test]
fn each_loss_needs_a_flag_with_its_name() {
    let quorum_sasl = "quorum.auth.enableSasl=true\nquorum.auth.learnerRequireSasl=true\n\
                       quorum.auth.serverRequireSasl=true";
    let quorum_tls13 = format!("{QUORUM}ssl.quorum.enabledProtocols=TLSv1.3");
    for (lines, name) in [
        (quorum_sasl, "quorum.auth.serverRequireSasl"),
        (&quorum_tls13, "ssl.quorum.enabledProtocols"),
        ("ssl.crl=True", "ssl.crl"),
        ("ssl.clientHostnameVerification=true", "ssl.clientHostnameVerification"),
        ("DigestAuthenticationProvider.enabled=false", "DigestAuthenticationProvider.enabled"),
        ("authProvider.1=example.Provider", "authProvider.1"),
        ("superUser=a,b", "superUser"),
        ("allowedNetworks=10.0.0.0/8", "allowedNetworks"),
    ] {
        let mut site = Site::new(&format!("{PAIR}{SECURE}{TRUST}{lines}"));
        site.target.accepted_losses = vec!["*".to_owned(), "all".to_owned(), "ssl.".to_owned()];
        site.is_refused(&format!("\n  {name}: "));
        site.target.accepted_losses = vec![name.to_owned()];
        assert_eq!(site.gives(&[]).dropped[0].0, name);
    }
    let off = "ssl.crl=true\nquorum.auth.serverRequireSasl=false\nmaxCnxns=0";
    assert!(Site::new(&format!("{PAIR}{off}")).gives(&[]).dropped.is_empty());
}

#[test]
fn the_defaults_are_those_of_the_release() {
    for (version, words, admin, required) in [
        ("3.4.6", "*", "", ""),
        ("3.4.14", WORDS_OF_3_4, "", ""),
        ("3.6.4", "srvr", "http://0.0.0.0:8080", ""),
        ("3.7.0", "srvr", "http://0.0.0.0:8080", "digest"),
    ] {
        let zoo_cfg = "clientPort=1\nenforce.auth.enabled=true\nenforce.auth.schemes=digest";
        Site::new(zoo_cfg).version(version).gives(&[
            ("zookeeper-4lw-whitelist", words),
            ("listen-zookeeper-admin-urls", admin),
            ("zookeeper-require-auth", required),
        ]);
    }
}

#[test]
fn the_running_server_tells_its_version() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let server = std::thread::spawn(move || {
        for response in ["Zookeeper version: 3.4.14-4c25, built on\n", "not serving\n"] {
            let (mut stream, _) = listener.accept().expect("a connection");
            stream.read_exact(&mut [0; 4]).expect("a word");
            stream.write_all(response.as_bytes()).expect("a connection");
        }
    });
    let mut site = Site::new(&format!("clientPort={port}"));
    site.target.version = None;
    site.gives(&[("zookeeper-4lw-whitelist", WORDS_OF_3_4)]);
    site.is_refused("pass --zookeeper-version");
    server.join().expect("it has responded");
}

#[test]
fn a_value_that_a_member_refuses_becomes_the_nearest() {
    let site = Site::new("clientPort=1\nclientPortAddress=\ntickTime=40")
        .property("jute.maxbuffer", "50000000")
        .property("zookeeper.DigestAuthenticationProvider.superDigest", "super:secret");
    let conversion = site.gives(&[
        ("listen-zookeeper-urls", "tcp://127.0.0.1:1"),
        ("zookeeper-min-session-timeout", "100"),
        ("zookeeper-max-session-timeout", "800"),
        ("zookeeper-max-request-bytes", "16777216"),
        ("zookeeper-super-digest", ""),
    ]);
    let notes = conversion.notes.concat();
    assert!(["minSessionTimeout", "maxbuffer", "superDigest"].iter().all(|it| notes.contains(it)));
    assert!(!notes.contains("secret"));
    site.property("jute.maxbuffer", "0x200000")
        .gives(&[("zookeeper-max-request-bytes", "2097152")]);
}

#[test]
fn each_direction_has_its_own_stores() {
    let separate = "ssl.server.trustStore.location=DIR/two\n\
                    ssl.quorum.server.trustStore.location=DIR/two\n\
                    ssl.quorum.client.keyStore.location=DIR/second";
    let site = Site::new(&[PAIR, SECURE, TRUST, QUORUM, separate].concat());
    let site = site.file("second", [KEY, TWO].concat());
    let keys = [
        "client-transport-security.trusted-ca-file",
        "peer-transport-security.trusted-ca-file",
        "peer-client-trusted-ca-file",
        "peer-transport-security.client-cert-file",
    ];
    site.gives(&keys.into_iter().zip([TWO, ONE, TWO, TWO]).collect::<Vec<_>>());
    site.version("3.9.3").gives(&keys.into_iter().zip([ONE, ONE, "", ""]).collect::<Vec<_>>());
    Site::new(&format!("{SECURE}ssl.clientAuth=want")).gives(&[("zookeeper-client-auth", "none")]);
    Site::new(&format!("{PAIR}{QUORUM}ssl.quorum.clientAuth=none"))
        .gives(&[("peer-client-auth", "none")]);
}

#[test]
fn the_hosts_of_peers_are_verified_as_in_the_release() {
    for (version, lines, rules) in [
        ("3.8.4", "", "zookeeper-reverse-dns"),
        ("3.8.4", "fips-mode=true", "zookeeper"),
        ("3.9.3", "", "none"),
        ("3.9.6", "", "zookeeper"),
        ("3.10.0", "fips-mode=false", "zookeeper"),
        (
            "3.10.0",
            "fips-mode=false\nssl.quorum.allowReverseDnsLookup=true",
            "zookeeper-reverse-dns",
        ),
        ("3.10.0", "ssl.quorum.hostnameVerification=false", "none"),
    ] {
        let site = Site::new(&[PAIR, QUORUM, lines].concat()).version(version);
        site.gives(&[("peer-host-verification", rules)]);
    }
}

#[test]
fn versions_and_suites_of_tls_are_carried_over() {
    let site = |lines| Site::new(&[SECURE, TRUST, lines].concat());
    let gcm = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    site("ssl.enabledProtocols=TLSv1.3").gives(&[("tls-min-version", "TLS1.3")]);
    let only_newer = "ssl.protocol=TLSv1.3\nssl.ciphersuites=TLS_AES_128_GCM_SHA256";
    site(only_newer).version("3.8.4").gives(&[("tls-min-version", "TLS1.3")]);
    let both = site("ssl.enabledProtocols=TLSv1.2,TLSv1.3").version("3.8.4");
    both.gives(&[("tls-max-version", "TLS1.2")]);
    site("").version("3.9.3").gives(&[("tls-min-version", "TLS1.3")]);
    site("ssl.protocol=TLSv1.3").gives(&[("tls-min-version", "")]);
    let suites = format!("ssl.ciphersuites={gcm},TLS_RSA_WITH_AES_128_CBC_SHA");
    site(&suites).gives(&[("cipher-suites", gcm), ("tls-max-version", "TLS1.2")]);
    site("ssl.ciphersuites=TLS_RSA_WITH_AES_128_CBC_SHA").is_refused("ssl.ciphersuites allows");
    site("").version("3.8.4").gives(&[("tls-max-version", "TLS1.2")]);
    let newer = "TLS_AES_256_GCM_SHA384";
    site(&format!("ssl.ciphersuites={newer}")).gives(&[("tls13-cipher-suites", newer)]);
}

#[test]
fn a_jvm_without_ipv6_gives_a_member_that_listens_only_at_ipv4() {
    let site = Site::new("clientPort=2181").property("java.net.preferIPv4Stack", "true");
    site.gives(&[("listen-zookeeper-urls", "tcp://[::ffff:0.0.0.0]:2181")]);
}

#[test]
fn a_trust_store_is_read_as_zookeeper_reads_it_or_refused() {
    use tenure_net::tls::{pem_blocks, to_pem};
    let site = |text: &[u8]| {
        Site::new(&[SECURE, TRUST].concat()).file("one", [text, ONE.as_bytes()].concat())
    };
    let key = "client-transport-security.trusted-ca-file";
    let with_settings = [&pem_blocks(TWO)[0].contents[..], &[0x30, 0]].concat();
    site(to_pem("TRUSTED CERTIFICATE", &with_settings).as_bytes())
        .gives(&[(key, &[TWO, ONE].concat())]);
    site(format!("# {}\n", TWO.replace('\n', "\n# ")).as_bytes()).gives(&[(key, ONE)]);
    site(b"# Z\xfcrich\n").gives(&[(key, ONE)]);
    site(format!("#{TWO}").as_bytes()).is_refused("ZooKeeper finds 2 certificates");
    site(WEAK.as_bytes()).is_refused("\"CN=weak\" cannot be used");
    site(ONE.as_bytes()).version("3.8.4").gives(&[(key, ONE)]);
    let weak_peer = Site::new(&[PAIR, QUORUM].concat()).file("keys", [KEY, WEAK].concat());
    weak_peer.is_refused("ssl.quorum.keyStore.location: the other members would refuse");
}

#[test]
fn a_jaas_file_is_read_as_java_reads_it_or_refused() {
    let site = || Site::new("clientPort=1\nfips-mode=false");
    let key = "zookeeper-jaas-section";
    let in_fips_mode = Site::new("clientPort=1").jaas("Server { x required user_a=b; };");
    in_fips_mode.gives(&[(key, "")]);
    in_fips_mode.version("3.9.5").gives(&[(key, "Server")]);
    site().jaas(b"// Z\xfcrich\nServer { x required user_a=b; };").gives(&[(key, "Server")]);
    site().jaas(b"Server { x required user_a=\"\xfc\"; };").is_refused("not UTF-8");
    site().jaas("Server { x required username=a password=b; };").gives(&[(key, "")]);
    let with_variable = site().jaas("Server { x required user_a=\"${secret}\"; };");
    with_variable.is_refused("pass -Dsecret=VALUE");
    let file = ("zookeeper-jaas-properties-file", "secret=\\u0020a\\u00fc\n");
    with_variable.property("secret", " aü").gives(&[file]);
}

#[test]
fn a_file_that_cannot_be_carried_over_is_refused() {
    for (zoo_cfg, message) in [
        ("clientPort=2181 # comment", "clientPort is not a number"),
        ("tickTime=1", "there is no clientPort"),
        ("secureClientPort=1", "ssl.keyStore.location is not set"),
        (SECURE, "ssl.trustStore.location is not set"),
        (PAIR, "there is no line server.7"),
        ("clientPort=1\nsasl.serverconfig=Other", "there is no section `Other`"),
        ("clientPort=1", "needs the option keyTab"),
    ] {
        let section = "Server { x.Krb5LoginModule required useTicketCache=true; };";
        Site::new(zoo_cfg).file("myid", "7").jaas(section).is_refused(message);
    }
}
