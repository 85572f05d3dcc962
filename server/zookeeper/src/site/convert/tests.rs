//! The translation of members, ports and limits, and the files that are refused.

use super::*;

fn convert(files: &[(&str, &str)], properties: &[(&str, &str)]) -> Result<Conversion, SiteError> {
    let directory = tempfile::tempdir().expect("a directory");
    let expand = |text: &str| text.replace("DIR", &directory.path().to_string_lossy());
    for (name, text) in files {
        std::fs::write(directory.path().join(name), expand(text)).expect("a file");
    }
    let properties = properties.iter().map(|(name, value)| ((*name).to_owned(), expand(value)));
    let target = Target {
        directory: "/etc/tenure".into(),
        data_dir: "/data".into(),
        id: None,
        host: None,
        peer_port: 2380,
        etcd_port: 2379,
        import_port: 2182,
    };
    ZooCfg::read(&directory.path().join("zoo.cfg"))?.convert(&properties.collect(), &target)
}

fn value<'a>(conversion: &'a Conversion, key: &str) -> Option<&'a str> {
    conversion.keys.iter().find(|(name, _)| *name == key).map(|(_, value)| &**value)
}

fn dropped(conversion: &Conversion) -> Vec<&str> {
    conversion.dropped.iter().map(|(name, _)| &**name).collect()
}

#[test]
fn the_dynamic_file_and_myid_give_the_members() {
    let zoo_cfg = "dataDir=DIR\ndynamicConfigFile=/moved/zoo.cfg.dynamic.1\nserver.9=old:1:2";
    let servers = "server.1=a:1:2;2181\nserver.2=a:3:4;10.0.0.1:2191\nserver.3=b:1:2:observer;2181";
    let files = [("zoo.cfg", zoo_cfg), ("zoo.cfg.dynamic.1", servers), ("myid", "2\n")];
    let conversion = convert(&files, &[]).expect("valid files");
    for (key, expected) in [
        ("name", "zk2"),
        ("initial-cluster", "zk1=http://a:2380,zk2=http://a:2390"),
        ("listen-peer-urls", "http://0.0.0.0:2390"),
        ("listen-zookeeper-urls", "tcp://10.0.0.1:2191"),
        ("listen-zookeeper-admin-urls", "http://0.0.0.0:8080"),
        ("zookeeper-max-session-timeout", "60000"),
        ("zookeeper-max-client-connections", "60"),
    ] {
        assert_eq!(value(&conversion, key), Some(expected));
    }
    assert_eq!(dropped(&conversion), ["server.3"]);
}

#[test]
fn only_the_first_voter_gets_a_password_for_root() {
    let zoo_cfg =
        "dataDir=DIR\nclientPort=1\nserver.1=a:1:2:observer\nserver.2=b:1:2\nserver.3=c:1:2";
    let of = |id| convert(&[("zoo.cfg", zoo_cfg), ("myid", id)], &[]).expect("valid files");
    assert_eq!(value(&of("2"), "root-password-file"), Some("/etc/tenure/root.password"));
    assert_ne!(of("2").files, of("2").files);
    for other in [of("1"), of("3")] {
        assert!(other.files.is_empty() && value(&other, "root-password-file").is_none());
        assert!(other.notes.concat().contains("server.2 writes"), "{:?}", other.notes);
    }
}

#[test]
fn a_setting_counts_only_where_zookeeper_reads_it() {
    let zoo_cfg =
        "clientPort : 2181 \njute.maxbuffer=4000000\nskipACL=true\nsuperUser=a\nsyncLimit 5";
    let properties = [
        ("zookeeper.superUser", "overridden"),
        ("zookeeper.superUser.2", "b"),
        ("zookeeper.tickTime", "1"),
        ("readonlymode.enabled", "True"),
    ];
    let conversion = convert(&[("zoo.cfg", zoo_cfg)], &properties).expect("valid files");
    for (key, expected) in [
        ("listen-zookeeper-urls", Some("tcp://0.0.0.0:2181")),
        ("zookeeper-max-request-bytes", None),
        ("zookeeper-skip-acl", None),
        ("zookeeper-super-user", Some("a,b")),
        ("zookeeper-min-session-timeout", Some("6000")),
        ("zookeeper-read-only-mode", Some("true")),
    ] {
        assert_eq!(value(&conversion, key), expected, "{key}");
    }
    assert_eq!(dropped(&conversion), ["-Dzookeeper.tickTime", "jute.maxbuffer"]);
    assert_eq!(conversion.unnecessary, ["syncLimit"]);
}

#[test]
fn a_file_that_cannot_be_carried_over_is_refused() {
    let jaas = [("java.security.auth.login.config", "DIR/jaas")];
    for (zoo_cfg, message) in [
        ("clientPort=2181 # comment", "clientPort is not a number"),
        ("dataDir=DIR\nserver.7=0.0.0.0:1:2\nserver.2=b:1:2", "pass --host"),
        ("tickTime=1", "there is no clientPort"),
        ("secureClientPort=1", "ssl.keyStore.location is not set"),
        ("dataDir=DIR\nserver.1=a:1:2\nserver.2=b:1:2", "there is no line server.7"),
        ("clientPort=1\nsasl.serverconfig=Other", "there is no section `Other`"),
        ("clientPort=1", "needs the option keyTab"),
    ] {
        let section = "Server { x.Krb5LoginModule required useTicketCache=true; };";
        let files = [("zoo.cfg", zoo_cfg), ("myid", "7"), ("jaas", section)];
        let error = convert(&files, &jaas).err().expect(zoo_cfg).to_string();
        assert!(error.contains(message), "{zoo_cfg}: {error}");
    }
}
