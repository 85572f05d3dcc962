//! No route reveals protected data, and none is open to web pages. The routes are those in the
//! table of `docs/operate/security.md`.

mod site;
mod table;

use serde_json::json;
use tenure_launcher::free_ports;

use self::site::{SECRET, Site, has_secret, http};
use crate::backups::run;
use crate::cluster::Cluster;
use crate::gateway::post;
use crate::zookeeper::{self, Session, create, word};

const ROOT_PASSWORD: &str = "root's";
const PROTECTED: &str = "znodes are protected";
/// The routes that show znodes, in the order of [`Site::revealing`].
const ZNODE_ROUTES: [&str; 15] = [
    "/commands/dump",
    "/commands/monitor",
    "/commands/watches",
    "/commands/watches_by_path",
    "/metrics",
    "Admin/Holders",
    "Admin/ListQuotas",
    "Admin/Load",
    "Admin/Usage",
    "Maintenance/Snapshot",
    "dump",
    "mntr",
    "wchc",
    "wchp",
    "zookeeper",
];
const NONE: [&str; 0] = [];

#[tokio::test]
async fn the_table_lists_every_route() {
    let (listed, mut served) = (table::listed(), table::served());
    served.extend(Site::start(&[]).await.admin_commands().await);
    assert_eq!(served.difference(&listed).collect::<Vec<_>>(), NONE, "not in the table");
    assert_eq!(listed.difference(&served).collect::<Vec<_>>(), NONE, "not served");
}

#[tokio::test]
async fn with_authentication_only_root_finds_a_secret() {
    let site = Site::start(&[]).await;
    site.plant_keys().await;
    crate::users::enable(site.client_port()).await;
    let _owner = site.plant_znodes().await;
    assert_eq!(site.revealing(None).await, NONE);
    assert_eq!(site.revealing(Some(&site.login("ann", "ann's").await)).await, NONE);
    // The same calls do find the secrets where they are permitted.
    assert_eq!(
        site.revealing(Some(&site.login("root", ROOT_PASSWORD).await)).await,
        [
            "Admin/Holders",
            "Admin/ListQuotas",
            "Admin/Load",
            "Admin/Usage",
            "Auth/RoleGet",
            "Auth/RoleList",
            "Auth/UserList",
            "Election/Leader",
            "Election/Observe",
            "KV/Range",
            "KV/RangeStream",
            "KV/Txn",
            "Lease/LeaseTimeToLive",
            "Maintenance/Snapshot",
            "Watch/Watch",
        ]
    );
}

#[tokio::test]
async fn without_authentication_no_route_reveals_a_protected_znode() {
    let site = Site::start(&[]).await;
    let _owner = site.plant_znodes().await;
    assert_eq!(site.revealing(None).await, NONE);
}

#[tokio::test]
async fn the_flags_that_expose_znodes_do_so_on_every_route_that_has_them() {
    let site = Site::start(&["--zookeeper-expose-znodes", "--zookeeper-skip-acl"]).await;
    let _owner = site.plant_znodes().await;
    assert_eq!(site.revealing(None).await, ZNODE_ROUTES);
}

#[tokio::test]
async fn only_the_operator_can_become_root_once_a_znode_is_protected() {
    let mut site = Site::start(&[]).await;
    let port = site.client_port();
    let root = json!({ "name": "root", "password": "mine", "user": "root", "role": "root" });
    for path in ["auth/user/add", "auth/role/add", "auth/user/grant"] {
        assert_eq!(post(port, &format!("/v3/{path}"), &root).await.0, 200, "{path}");
    }
    let owner = site.plant_znodes().await;
    let member = json!({ "ID": "1", "peerURLs": ["http://127.0.0.1:1"], "isLearner": true });
    for (path, body) in [
        ("auth/enable", &root),
        ("auth/user/grant", &root),
        ("auth/user/changepw", &root),
        ("cluster/member/add", &member),
        ("cluster/member/update", &member),
        ("tenure/znodes/export", &json!({ "expire_sessions": true })),
        ("tenure/session/end", &json!({ "session": owner.id().to_string() })),
    ] {
        let (status, response) = post(port, &format!("/v3/{path}"), body).await;
        assert!(status == 403 && response.to_string().contains(PROTECTED), "{path}: {response}");
    }

    let directory = tempfile::tempdir().expect("a directory");
    let file = |name| directory.path().join(name).display().to_string();
    std::fs::write(file("password"), ROOT_PASSWORD).expect("a file");
    site.restart(&["--root-password-file", &file("password")]).await;
    let user = format!("--user=root:{ROOT_PASSWORD}");
    let endpoint = format!("--endpoints=127.0.0.1:{port}");
    run(&["snapshot", "save", &file("saved.db"), &user, &endpoint]).await.expect("a snapshot");
    assert!(has_secret(&std::fs::read(file("saved.db")).expect("a file")));
}

#[tokio::test]
async fn open_znodes_are_protected_only_if_their_port_needs_a_login() {
    let directory = tempfile::tempdir().expect("a directory");
    let jaas_file = directory.path().join("jaas.conf");
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    std::fs::write(&jaas_file, format!("Server {{ {module} required user_ann=\"ann's\"; }};"))
        .expect("a file");
    let mut cluster = Cluster::new(1, &[]);
    let port = free_ports(1);
    zookeeper::start(&mut cluster, port).await;
    let mut session = Session::open(port, 40_000, None).await;
    assert_eq!(session.call(&create(&format!("/{SECRET}"), b"", 0)).await, 0);
    let client_port = cluster.members[0].client_port;
    let snapshot = async || http(client_port, "POST /v3/maintenance/snapshot", "", "{}").await;
    assert!(has_secret(snapshot().await.as_bytes()));
    assert!(word(port, "mntr").await.contains(SECRET));

    cluster.members[0].kill();
    let mut command = zookeeper::command(&cluster, 0, port);
    command.arg("--zookeeper-require-auth=sasl").arg("--zookeeper-jaas-file").arg(&jaas_file);
    cluster.members[0].launch(command);
    cluster.healthy().await;
    assert!(snapshot().await.contains(PROTECTED));
}

#[tokio::test]
async fn no_http_port_serves_a_web_page_by_default() {
    let site = Site::start(&[]).await;
    let client = site.cluster.members[0].client();
    client.put("k", "v").await.expect("a put");
    let [client_port, metrics_port, admin_port, peer_port] = site.http_ports();
    let key = json!({ "key": "aw==" }).to_string();
    for (port, line) in [
        (client_port, "POST /v3/kv/range"),
        (client_port, "POST /v3/kv/deleterange"),
        (client_port, "OPTIONS /v3/kv/put"),
        (client_port, "GET /metrics"),
        (metrics_port, "GET /metrics"),
        (admin_port, "GET /commands/stats"),
    ] {
        for page in [
            "Origin: http://a.org\r\n".to_owned(),
            "Origin: null\r\n".to_owned(),
            // A page whose name has been rebound to the member's address.
            format!("Host: a.org:{port}\r\nOrigin: http://a.org:{port}\r\n"),
        ] {
            let response = http(port, line, &page, &key).await;
            assert!(response.starts_with("HTTP/1.1 403"), "{line} {page}: {response}");
        }
        let response = http(port, line, "", "").await;
        assert!(!response.starts_with("HTTP/1.1 403"), "{line}: {response}");
        assert!(!response.contains("access-control-allow-origin"), "{line}: {response}");
    }
    // etcd would take 403 for its removal from the cluster.
    let response = http(peer_port, "GET /members", "Origin: http://a.org\r\n", "").await;
    assert!(response.starts_with("HTTP/1.1 400"), "{response}");
    assert!(client.get("k").await.expect("a read").is_some());
}

/// The other members may require a login at their ZooKeeper ports.
#[tokio::test]
async fn a_member_without_a_zookeeper_port_protects_all_znodes() {
    let mut cluster = Cluster::new(1, &[]);
    let port = free_ports(1);
    let command = zookeeper::command(&cluster, 0, port);
    cluster.members[0].launch(command);
    cluster.healthy().await;
    let server = format!("--server=127.0.0.1:{port}");
    run(&["zk", &server, "create", "/open", SECRET]).await.expect("a znode");
    let file = cluster.members[0].data_dir.with_extension("db");
    let endpoints = cluster.endpoints();
    let save = ["snapshot", "save", file.to_str().expect("text"), "--endpoints", &endpoints];
    run(&save).await.expect("this member's ZooKeeper port admits everybody");

    cluster.members[0].kill();
    cluster.start().await;
    let error = run(&save).await.expect_err("the znodes may be protected");
    assert!(error.contains(PROTECTED), "{error}");
}
