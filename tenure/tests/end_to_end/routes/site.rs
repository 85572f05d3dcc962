//! A member with all its ports, the secrets that are planted in it, and a call of every route.

use std::collections::BTreeSet;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use tenure_api::pb::etcdserverpb::RangeRequest;
use tenure_launcher::free_ports;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::table;
use crate::cluster::Cluster;
use crate::gateway::post;
use crate::zookeeper::{self, GET_DATA, Session, buffer, create, request, word};
use crate::{eventually, grpc};

/// The planted text. However it is aligned, its base64 form contains `ENCODED_SECRET`.
pub(super) const SECRET: &str = "zzzzzzzzzzzz";
const ENCODED_SECRET: &str = "enp6enp6";
/// The name under which the secrets are planted, which the requests may know.
const VAULT: &str = "/vault";
const LEASE: i64 = 7;

const CREATE: i32 = 1;
const SET_ACL: i32 = 7;
const AUTH: i32 = 100;
const EPHEMERAL: i32 = 1;

pub(super) fn has_secret(response: &[u8]) -> bool {
    let text = String::from_utf8_lossy(response);
    text.contains(SECRET) || text.contains(ENCODED_SECRET)
}

fn base64(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

/// Sends an HTTP request, and returns the whole response. A watch or an observation is read up to
/// its first result.
pub(super) async fn http(port: u16, line: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("the member listens");
    let head = format!("{line} HTTP/1.1\r\nConnection: close\r\n{headers}");
    let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.expect("it reads");
    let is_endless = line.ends_with("/watch") || line.ends_with("/observe");
    let mut response = Vec::new();
    // A refusal may end with a reset.
    while stream.read_buf(&mut response).await.is_ok_and(|length| length > 0) {
        let text = String::from_utf8_lossy(&response);
        let has_result = ["\"kv\"", "\"canceled\""].iter().any(|field| text.contains(field));
        if is_endless && has_result && text.ends_with("\r\n") {
            break;
        }
    }
    String::from_utf8_lossy(&response).into_owned()
}

/// Returns a body that asks every method for all it has. The gateway ignores the unknown fields.
fn greedy_request(path: &str) -> Value {
    let range = json!({ "key": base64("/"), "range_end": base64("0"), "start_revision": "1" });
    if ["KV/DeleteRange", "Lease/LeaseRevoke"].contains(&path) {
        // The secrets have to outlast root's calls too.
        return json!({ "key": base64("/none"), "prev_kv": true });
    }
    json!({
        "key": if path == "KV/Put" { base64("/other") } else { base64("/") },
        "range_end": base64("0"),
        "create_request": range,
        "success": [{ "request_range": range }],
        "ID": LEASE.to_string(),
        "keys": true,
        "name": base64(VAULT),
        // No lock is awaited with a lease that does not exist.
        "lease": "99",
        "role": if path == "Auth/RoleGet" { "vault" } else { "none" },
        "depth": 9,
        "limit": 100,
    })
}

/// A member with a ZooKeeper port, an AdminServer, a metrics port and all four-letter words.
pub(super) struct Site {
    pub(super) cluster: Cluster,
    /// The ZooKeeper port, which the metrics port and the AdminServer follow.
    port: u16,
}

impl Site {
    pub(super) async fn start(flags: &[&str]) -> Site {
        let cluster = Cluster::new(1, &["--bcrypt-cost=4", "--zookeeper-4lw-whitelist=*"]);
        let mut site = Site { cluster, port: free_ports(3) };
        site.launch(flags).await;
        site
    }

    pub(super) async fn restart(&mut self, flags: &[&str]) {
        self.cluster.members[0].kill();
        self.launch(flags).await;
    }

    async fn launch(&mut self, flags: &[&str]) {
        let [_, metrics_port, admin_port, _] = self.http_ports();
        let mut command = zookeeper::command(&self.cluster, 0, self.port);
        command.arg(format!("--listen-metrics-urls=http://127.0.0.1:{metrics_port}"));
        command.arg(format!("--listen-zookeeper-admin-urls=http://127.0.0.1:{admin_port}"));
        command.args(flags);
        self.cluster.members[0].launch(command);
        eventually("the member is ready", async || {
            TcpStream::connect(("127.0.0.1", metrics_port)).await.ok()?;
            http(metrics_port, "GET /readyz", "", "").await.ends_with("ok\n").then_some(())
        })
        .await;
    }

    pub(super) fn client_port(&self) -> u16 {
        self.cluster.members[0].client_port
    }

    /// Returns the client port, the metrics port, the AdminServer's port and the peer port.
    pub(super) fn http_ports(&self) -> [u16; 4] {
        [self.client_port(), self.port + 1, self.port + 2, self.cluster.members[0].peer_port]
    }

    pub(super) async fn login(&self, name: &str, password: &str) -> String {
        let user = json!({ "name": name, "password": password });
        let (_, response) = post(self.client_port(), "/v3/auth/authenticate", &user).await;
        response["token"].as_str().expect("a token").to_owned()
    }

    /// Plants the secret in a key, a value, a quota, a permission, a user and a role.
    pub(super) async fn plant_keys(&self) {
        let key = base64(&format!("{VAULT}/{SECRET}/"));
        let quota = |kind, name| json!({ "quota": { "kind": kind, "name": name, "max_count": 9 } });
        for (path, body) in [
            ("lease/grant", json!({ "ID": LEASE, "TTL": 3600 })),
            ("kv/put", json!({ "key": key, "value": base64(SECRET), "lease": LEASE })),
            ("auth/user/add", json!({ "name": SECRET, "password": SECRET })),
            ("auth/role/add", json!({ "name": SECRET })),
            ("auth/role/add", json!({ "name": "vault" })),
            ("auth/role/grant", json!({ "name": "vault", "perm": { "key": key } })),
            ("tenure/quota/set", quota("PREFIX", key.clone())),
            ("tenure/quota/set", quota("USER", base64(SECRET))),
        ] {
            let (status, response) = post(self.client_port(), &format!("/v3/{path}"), &body).await;
            assert_eq!(status, 200, "{path}: {response}");
        }
    }

    /// Plants the secret in the paths and data of znodes, in a watch, a quota and an ACL. Returns
    /// the session that alone may read them.
    pub(super) async fn plant_znodes(&self) -> Session {
        let mut owner = Session::open(self.port, 40_000, None).await;
        let acl = [&[0, 0, 0, 1, 0, 0, 0, 31][..], &buffer(b"auth"), &buffer(b"")].concat();
        let close = |path: &str| request(SET_ACL, &[&buffer(path.as_bytes()), &acl, &[255; 4]]);
        let add = |path: &str, flags: i32| {
            let fields = [buffer(path.as_bytes()), buffer(SECRET.as_bytes()), acl.clone()].concat();
            request(CREATE, &[&fields, &flags.to_be_bytes()])
        };
        let lock = format!("{VAULT}/{SECRET}");
        let quota = format!("/zookeeper/quota/{SECRET}");
        for request in [
            request(
                AUTH,
                &[&[0; 4], &buffer(b"digest"), &buffer(format!("{SECRET}:a").as_bytes())],
            ),
            add(VAULT, 0),
            add(&lock, EPHEMERAL),
            request(GET_DATA, &[&buffer(lock.as_bytes()), &[1]]),
            add(&format!("/{SECRET}"), 0),
            create(&quota, b"", 0),
            create(&format!("{quota}/zookeeper_limits"), b"count=9", 0),
            create(&format!("{quota}/zookeeper_stats"), b"", 0),
            close("/zookeeper/quota"),
            close("/"),
        ] {
            assert_eq!(owner.call(&request).await, 0);
        }
        owner
    }

    /// Calls every route, and returns the sorted names of those that have revealed the secret. All
    /// opcodes together have the name `zookeeper`.
    pub(super) async fn revealing(&self, token: Option<&str>) -> Vec<String> {
        let mut responses = self.call_zookeeper().await;
        responses.extend(self.call_pages().await);
        responses.extend(self.call_etcd(token).await);
        let revealing = responses.into_iter().filter(|(_, text)| has_secret(text.as_bytes()));
        Vec::from_iter(revealing.map(|(name, _)| name).collect::<BTreeSet<_>>())
    }

    async fn call_etcd(&self, token: Option<&str>) -> Vec<(String, String)> {
        let headers = token.map(|it| format!("Authorization: {it}\r\n")).unwrap_or_default();
        let mut responses = Vec::new();
        let mut methods = tenure_server::etcd_routes();
        methods.retain(|(path, _)| *path != table::short_name(path));
        // This call would make the later ones anonymous.
        methods.sort_by_key(|(path, _)| path.ends_with("/AuthDisable"));
        // A watch or an observation needs a key to have a result.
        let key = json!({ "key": base64(&format!("{VAULT}/~")) }).to_string();
        http(self.client_port(), "POST /v3/kv/put", &headers, &key).await;
        for (path, json_paths) in methods {
            let name = table::short_name(path);
            let text = if let Some(json_path) = json_paths.first() {
                let (line, body) = (format!("POST /v3/{json_path}"), greedy_request(name));
                http(self.client_port(), &line, &headers, &body.to_string()).await
            } else {
                self.call_grpc(path, token).await
            };
            assert!(!text.contains("invalid JSON"), "{name}: {text}");
            responses.push((name.to_owned(), text));
        }
        responses
    }

    /// Calls a method that the JSON gateway lacks, and returns the start of its response.
    async fn call_grpc(&self, path: &str, token: Option<&str>) -> String {
        let mut sender = grpc::connect(self.client_port()).await.ready().await.expect("a stream");
        let mut call = ::http::Request::post(format!("http://localhost{path}"));
        call = call.header("content-type", "application/grpc");
        if let Some(token) = token {
            call = call.header("token", token);
        }
        let call = call.body(()).expect("a request");
        let (response, mut body) = sender.send_request(call, false).expect("it is sent");
        let range = RangeRequest { key: "/".into(), range_end: "0".into(), ..Default::default() };
        // A refusal may precede the message.
        let _ = body.send_data(grpc::framed(&range), true);
        let (head, mut body) = response.await.expect("a response").into_parts();
        format!("{head:?} {:?}", body.data().await)
    }

    /// Returns the paths of the commands that the AdminServer's index links to.
    pub(super) async fn admin_commands(&self) -> Vec<String> {
        let [_, _, admin_port, _] = self.http_ports();
        let index = http(admin_port, "GET /commands", "", "").await;
        index.split('"').filter(|it| it.starts_with("/commands/")).map(str::to_owned).collect()
    }

    /// Requests every listed path at every HTTP port.
    async fn call_pages(&self) -> Vec<(String, String)> {
        let mut responses = Vec::new();
        for path in table::listed().into_iter().filter(|name| name.starts_with('/')) {
            for port in self.http_ports() {
                responses.push((path.clone(), http(port, &format!("GET {path}"), "", "").await));
            }
        }
        responses
    }

    /// Sends every opcode in an anonymous session, and every four-letter word.
    async fn call_zookeeper(&self) -> Vec<(String, String)> {
        let mut responses = Vec::new();
        for opcode in table::opcodes() {
            let mut session = Session::open(self.port, 40_000, None).await;
            for path in ["/", VAULT] {
                session.send(&request(opcode, &[&buffer(path.as_bytes()), &[0; 32]])).await;
                responses.push(("zookeeper".to_owned(), format!("{:?}", session.frame().await)));
            }
        }
        for name in tenure_zookeeper::WORDS {
            responses.push((name.to_owned(), word(self.port, name).await));
        }
        responses
    }
}
