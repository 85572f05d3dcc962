//! Znodes in the commands that read backups and snapshots.

use tenure_launcher::free_ports;

use crate::backups::run;
use crate::cluster::Cluster;
use crate::continuous_backup::Backup;
use crate::eventually;
use crate::process::{Process, tenure};
use crate::zookeeper::{Session, buffer, create, request, start};

const CLOSE_SESSION: i32 = -11;
const DELETE: i32 = 2;
const SET_DATA: i32 = 5;
const MULTI: i32 = 14;
const CREATE_CONTAINER: i32 = 19;
const CREATE_TTL: i32 = 21;
const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;
/// The integer -1, which stands for any version, and for null data.
const MINUS_ONE: &[u8] = &[0xff; 4];
/// The size of a request's length, xid and opcode.
const HEADER_BYTES: usize = 12;

/// A member with a continuous backup and a ZooKeeper port.
struct Setup {
    cluster: Cluster,
    backup: Backup,
    port: u16,
}

impl Setup {
    async fn new() -> Setup {
        let backup = Backup::new();
        let mut cluster = backup.cluster(1);
        let port = free_ports(1);
        start(&mut cluster, port).await;
        backup.await_revision(1).await;
        Setup { cluster, backup, port }
    }

    /// Runs `tenure zk` as the user ann for each line, and returns the output.
    async fn zk(&self, lines: &[&str]) -> String {
        let mut output = String::new();
        for line in lines {
            let line = format!("zk {line} --server=127.0.0.1:{} --digest=ann:secret", self.port);
            output += &run(&line.split(' ').collect::<Vec<_>>()).await.expect(&line);
        }
        output
    }

    /// Puts `key`, and returns a restore target for the current state.
    async fn mark(&self, key: &str) -> String {
        let revision = self.cluster.members[0].client().put(key, "old").await.expect("a put");
        self.backup.await_revision(revision).await;
        revision.to_string()
    }

    async fn restore(&self, to: &str, flags: &str) -> Result<String, String> {
        let line = format!(
            "restore --to={to} --endpoints={} --zookeeper=127.0.0.1:{} {flags}",
            self.cluster.endpoints(),
            self.port
        );
        self.backup.run(&line.split(' ').collect::<Vec<_>>()).await
    }

    /// Waits until `backup log --prefix /app` has `text`, and returns its output.
    async fn log_with(&self, text: &str) -> String {
        eventually(text, async || {
            let log = self.backup.run(&["log", "--prefix=/app"]).await.expect("a log");
            log.contains(text).then_some(log)
        })
        .await
    }
}

fn delete(path: &str) -> Vec<u8> {
    request(DELETE, &[&buffer(path.as_bytes()), MINUS_ONE])
}

fn multi(requests: &[Vec<u8>]) -> Vec<u8> {
    let operations = requests.iter().flat_map(|request| {
        let (header, body) = request.split_at(HEADER_BYTES);
        [&header[8..], &[0], MINUS_ONE, body].concat()
    });
    request(MULTI, &[&operations.collect::<Vec<_>>(), MINUS_ONE, &[1], MINUS_ONE])
}

/// Returns the point just before the first line of `log` that has `text`.
fn point_before(log: &str, text: &str) -> String {
    let timeline = log.split([' ', ',']).nth(2).expect("a timeline");
    let line = log.lines().find(|line| line.contains(text)).expect(text);
    let index: u64 = line.split_whitespace().nth(2).expect("an index").parse().expect("a number");
    format!("{timeline}@{}", index - 1)
}

/// Returns the lines of a restore's output that name a path.
fn actions(output: &str) -> Vec<&str> {
    output.lines().filter(|line| line.contains(": /")).collect()
}

#[tokio::test]
async fn the_log_names_the_session_of_each_change() {
    let setup = Setup::new().await;
    let mut session = Session::open(setup.port, 40_000, None).await;
    for request in [
        create("/app", b"", 0),
        create("/app", b"fails", 0),
        create("/other", b"", 0),
        create("/app/db", b"", 0),
        multi(&[create("/app/undone", b"", 0), delete("/app/missing")]),
        multi(&[delete("/app/db"), create("/app/lock-", b"", 3)]),
        request(CLOSE_SESSION, &[]),
    ] {
        session.call(&request).await;
    }
    setup.zk(&["set /app new", "set-acl /app auth::cdrwa"]).await;
    let log = setup.log_with("setAcl").await;
    let author = format!("session {:#x} ip:127.0.0.1", session.id());
    let expected = [
        format!("{author}  create   /app"),
        format!("{author}  create   /app/db"),
        format!("{author}  delete   /app/db"),
        format!("{author}  create   /app/lock-0000000001"),
        format!("{author} (closed)  delete   /app/lock-0000000001"),
        " digest:ann ip:127.0.0.1  setData  /app".to_owned(),
        " digest:ann ip:127.0.0.1  setAcl   /app".to_owned(),
    ];
    let lines: Vec<_> = log.lines().skip(1).collect();
    assert_eq!(lines.len(), expected.len(), "{log}");
    assert!(lines.iter().zip(&expected).all(|(line, end)| line.ends_with(end)), "{log}");
    let zxid = lines[5].split_whitespace().nth(4).expect("a zxid");
    assert!(setup.zk(&["stat /app"]).await.contains(&format!("mZxid = {zxid}\n")), "{log}");
    assert!(setup.backup.run(&["list"]).await.expect("a list").contains("..0x1000000"));
}

#[tokio::test]
#[ignore = "slow"]
async fn expiries_are_logged_and_restored_znodes_keep_their_kind() {
    let setup = Setup::new().await;
    let mut session = Session::open(setup.port, 4_000, None).await;
    let with_ttl = create("/app-ttl", b"", 5);
    let requests = [
        request(CREATE_CONTAINER, &[&create("/app-box", b"", 4)[HEADER_BYTES..]]),
        request(CREATE_TTL, &[&with_ttl[HEADER_BYTES..], &100_i64.to_be_bytes()]),
        create("/app-lock", b"", EPHEMERAL),
    ];
    for request in [multi(&requests), delete("/app-box")] {
        assert_eq!(session.call(&request).await, 0);
    }
    let expiry = "(TTL expired)  delete   /app-ttl";
    let to = point_before(&setup.log_with(expiry).await, "delete");
    setup.restore(&to, "--prefix=/app --apply").await.expect("a restore");
    setup.zk(&["create /app-box/child", "delete /app-box/child"]).await;
    setup.log_with(&format!("session {:#x} (expired)  delete   /app-lock", session.id())).await;
    let output = setup.restore(&to, "--prefix=/app-lock --apply").await.expect("a report");
    assert!(output.contains("ephemeral") && output.contains("No znode was restored"), "{output}");
    eventually("the container is deleted", async || {
        (setup.cluster.members[0].metric("tenure_zookeeper_znodes", "").await == 4).then_some(())
    })
    .await;
    let log = setup.log_with("(empty container)  delete   /app-box").await;
    assert_eq!(log.matches(expiry).count(), 2, "{log}");
}

#[tokio::test]
async fn data_and_acls_are_restored_and_ephemerals_are_left_alone() {
    let setup = Setup::new().await;
    setup.zk(&["create /app", "create /app/db old --acl=auth::cdrwa", "create /app/db/null"]).await;
    setup.zk(&["create /app/mode old", "create /other old"]).await;
    let mut session = Session::open(setup.port, 40_000, None).await;
    let set_null = request(SET_DATA, &[&buffer(b"/app/db/null"), MINUS_ONE, MINUS_ONE]);
    assert_eq!(session.call(&set_null).await, 0);
    let reads = ["get /app/db", "get-acl /app/db", "get /app/mode", "get-acl /app/mode"];
    let before = setup.zk(&reads).await;
    let to = setup.mark("key").await;
    setup.zk(&["delete /app/db/null", "delete /app/db", "set /other new"]).await;
    setup.zk(&["set /app/mode new", "set-acl /app/mode world:anyone:ra"]).await;
    setup.zk(&["create /app/new", "create /app/new/child", "create /app/used"]).await;
    assert_eq!(session.call(&create("/app/used/lock", b"", EPHEMERAL)).await, 0);
    let restore = async |flags: &str| {
        setup
            .restore(&to, &format!("--prefix=/app --digest=ann:secret {flags}"))
            .await
            .expect(flags)
    };

    let planned = [
        "create: /app/db",
        "create: /app/db/null",
        "overwrite the data and the ACL: /app/mode",
        "delete: /app/new/child",
        "delete: /app/new",
        "skip, since an ephemeral znode belongs to its session: /app/used/lock",
        "keep, since a child remains: /app/used",
    ];
    for _ in 0..2 {
        assert_eq!(actions(&restore("--prune").await), planned);
    }
    restore("--apply --only-missing").await;
    assert_eq!(actions(&restore("--prune").await), planned[2..]);
    restore("--apply").await;
    assert_eq!(setup.zk(&reads).await, before);
    assert_eq!(actions(&restore("--apply --prune").await), planned[3..]);
    assert_eq!(setup.zk(&["ls /app", "get /other"]).await, "db\nmode\nused\nnew\n");
}

#[tokio::test]
async fn a_restored_parent_continues_its_sequence() {
    let setup = Setup::new().await;
    setup.zk(&["create /app", "create /app/ids", "create /app/queue"]).await;
    let mut session = Session::open(setup.port, 40_000, None).await;
    // The counter of `/app/ids` is too high to be restored with one request.
    let churn = [create("/app/ids/a", b"", 0), delete("/app/ids/a")];
    let item = create("/app/queue/n", b"", SEQUENTIAL);
    for request in std::iter::repeat_n(multi(&vec![churn; 100].concat()), 15).chain([
        item.clone(),
        item.clone(),
        delete("/app/queue/n0000000000"),
    ]) {
        assert_eq!(session.call(&request).await, 0);
    }
    let to = setup.mark("key").await;
    setup.zk(&["delete /app/ids", "delete /app/queue/n0000000001", "delete /app/queue"]).await;

    // The second run has nothing to add.
    for _ in 0..2 {
        setup.restore(&to, "--prefix=/app --apply").await.expect("a restore");
    }
    assert_eq!(session.call(&item).await, 0);
    assert_eq!(session.call(&create("/app/ids/n", b"", SEQUENTIAL)).await, 0);
    let names = setup.zk(&["ls /app/queue", "ls /app/ids"]).await;
    assert_eq!(names, "n0000000001\nn0000000002\nn0000001500\n");
}

#[tokio::test]
async fn a_restore_fails_instead_of_leaving_a_sequence_counter_behind() {
    let setup = Setup::new().await;
    setup.zk(&["create /app", "create /app/n -s", "delete /app/n0000000000"]).await;
    setup.zk(&["set-acl /app world:anyone:r"]).await;
    let to = setup.mark("key").await;
    setup.zk(&["delete /app"]).await;
    let error = setup.restore(&to, "--prefix=/app --apply").await.expect_err("a read-only parent");
    assert!(error.contains("refused: the sequence counter of /app"), "{error}");
    assert_eq!(setup.zk(&["ls /"]).await, "zookeeper\n");
    let flags = "--prefix=/app --apply --skip-sequence-counters";
    setup.restore(&to, flags).await.expect("the loss is accepted");
}

#[tokio::test]
async fn a_restore_fails_instead_of_ignoring_znodes() {
    let setup = Setup::new().await;
    setup.zk(&["create /app", "create /app/a --acl=auth::cdrwa", "create /app/a/secret"]).await;
    setup.zk(&["create /app/b"]).await;
    let to = setup.mark("/app/key").await;
    setup.zk(&["delete /app/a/secret", "delete /app/a", "delete /app/b", "delete /app"]).await;
    let client = setup.cluster.members[0].client();
    client.put("/app/key", "new").await.expect("a put");

    let error = setup.backup.run(&["restore", "--to", &to, "--prefix=/app", "--apply"]).await;
    assert!(error.expect_err("no address").contains("add --zookeeper"));
    for flags in ["--prefix=/typo", "--prefix=/typo --prune", "--prefix=/app/b --only=keys"] {
        assert!(setup.restore(&to, flags).await.expect_err(flags).contains("had the prefix"));
    }
    let output = setup.restore(&to, "--prefix=/app --only=keys").await.expect("a dry run");
    assert_eq!(actions(&output), ["overwrite: /app/key"]);
    // The parent does not have this prefix, but is needed.
    let error = setup.restore(&to, "--prefix=/app/ --apply").await.expect_err("no permission");
    assert!(error.contains("refused: /app/a/secret: NoAuth"), "{error}");
    assert_eq!(setup.zk(&["ls /"]).await, "zookeeper\n");
    let flags = "--prefix=/app/ --apply --only=znodes --skip-refused-znodes";
    let output = setup.restore(&to, flags).await.expect("the loss is accepted");
    assert!(output.contains("skip, since the cluster refuses it: /app/a/secret"), "{output}");
    assert_eq!(client.get("/app/key").await.expect("a read").as_deref(), Some("new"));
    assert_eq!(setup.zk(&["ls /app"]).await, "a\nb\n");
    let output = setup.restore(&to, "--prefix= --apply --digest=ann:secret").await.expect("all");
    assert_eq!(actions(&output), ["overwrite: /app/key", "create: /app/a/secret"]);
    assert_eq!(client.get("/app/key").await.expect("a read").as_deref(), Some("old"));

    setup.zk(&["create /later"]).await;
    setup.restore(&to, "--prefix=/later --apply --prune --only=znodes").await.expect("a prune");
    assert_eq!(setup.zk(&["ls /"]).await, "app\nzookeeper\n");
}

#[tokio::test]
async fn a_restore_that_a_present_acl_forbids_changes_nothing() {
    let setup = Setup::new().await;
    setup.zk(&["create /app", "create /app/acl", "create /app/dir"]).await;
    setup.zk(&["create /app/dir/lost", "create /app/a", "create /app/open"]).await;
    setup.zk(&["create /app/open/lost", "set-acl /app/open auth::cdrwa"]).await;
    let to = setup.mark("key").await;
    setup.zk(&["delete /app/a", "delete /app/dir/lost", "create /app/dir/new"]).await;
    setup.zk(&["set-acl /app/acl world:anyone:r", "set-acl /app/dir world:anyone:r"]).await;
    // The restored ACL of this znode permits what the present one forbids.
    setup.zk(&["delete /app/open/lost", "set-acl /app/open world:anyone:ra"]).await;

    for flags in ["--prefix=/app --prune", "--prefix=/app --prune --apply"] {
        let flags = format!("{flags} --digest=ann:secret");
        let error = setup.restore(&to, &flags).await.expect_err(&flags);
        let refused = error.lines().filter_map(|line| line.strip_prefix("refused: "));
        let paths: Vec<_> = refused.filter_map(|rest| rest.split(": NoAuth").next()).collect();
        assert_eq!(paths, ["/app/acl", "/app/dir", "/app/dir/lost", "/app/dir/new"], "{error}");
        assert!(error.contains("Nothing was changed"), "{error}");
        assert_eq!(setup.zk(&["ls /app", "ls /app/open"]).await, "acl\ndir\nopen\n");
    }
}

#[tokio::test]
async fn a_restore_that_exceeds_a_limit_changes_nothing() {
    let mut setup = Setup::new().await;
    setup.zk(&["create /app", "create /app/a", "create /app/b"]).await;
    let mut session = Session::open(setup.port, 40_000, None).await;
    assert_eq!(session.call(&create("/app/c", &vec![0; 140_000], 0)).await, 0);
    let to = setup.mark("key").await;
    setup.zk(&["delete /app/a", "delete /app/b", "delete /app/c"]).await;
    let limits = "create /zookeeper/quota/app/zookeeper_limits countHardLimit=3";
    let stats = "create /zookeeper/quota/app/zookeeper_stats";
    setup.zk(&["create /zookeeper/quota/app", limits, stats]).await;
    let error = setup.restore(&to, "--prefix=/app --apply").await.expect_err("a quota");
    assert!(error.contains("refused: /app/c: 4 znodes in /app exceed"), "{error}");
    assert_eq!(setup.zk(&["ls /app"]).await, "");

    setup.cluster.members[0].terminate().await;
    let mut command = crate::zookeeper::command(&setup.cluster, 0, setup.port);
    command.arg("--zookeeper-max-request-bytes=140052");
    setup.cluster.members[0].launch(command);
    setup.cluster.healthy().await;
    let flags = "--prefix=/app --apply --skip-refused-znodes";
    let error = setup.restore(&to, flags).await.expect_err("a size");
    assert!(error.contains("/app/c needs a request of 140053 bytes"), "{error}");
    assert_eq!(setup.zk(&["ls /app"]).await, "");
}

#[tokio::test]
async fn a_counter_is_restored_although_a_child_is_refused() {
    let backup = Backup::new();
    let mut cluster = backup.cluster(1);
    let port = free_ports(1);
    let mut command = crate::zookeeper::command(&cluster, 0, port);
    command.arg("--zookeeper-enforce-quota");
    cluster.members[0].launch(command);
    cluster.healthy().await;
    backup.await_revision(1).await;
    let setup = Setup { cluster, backup, port };
    setup.zk(&["create /app", "create /app/n -s", "create /app/n -s long"]).await;
    let to = setup.mark("key").await;
    setup.zk(&["delete /app/n0000000000", "delete /app/n0000000001", "delete /app"]).await;
    let limits = "create /zookeeper/quota/app/zookeeper_limits byteHardLimit=3";
    let stats = "create /zookeeper/quota/app/zookeeper_stats";
    setup.zk(&["create /zookeeper/quota/app", limits, stats]).await;
    setup.restore(&to, "--prefix=/app --apply --skip-refused-znodes").await.expect("a restore");
    setup.zk(&["create /app/n -s"]).await;
    assert_eq!(setup.zk(&["ls /app"]).await, "n0000000000\nn0000000002\n");
}

#[tokio::test]
async fn commands_for_keys_mention_the_znodes() {
    let mut setup = Setup::new().await;
    let endpoints = format!("--endpoints={}", setup.cluster.endpoints());
    let file = setup.backup.path("saved.db");
    let notes = || {
        [&["hash"][..], &["snapshot", "save", &file], &["snapshot", "status", &file]].map(|words| {
            let output = tenure().args(words).arg(&endpoints).output().expect("it starts");
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stderr).expect("text")
        })
    };
    setup.zk(&["ls /"]).await;
    assert_eq!(notes(), ["", "", ""]);
    setup.zk(&["create /a", "create /b"]).await;
    let [hash, _, status] = notes();
    assert!(hash.contains("only the keys") && status.contains(" 2 znodes"), "{hash}{status}");

    let mut mirror = tenure();
    mirror.args(["make-mirror", &endpoints, "--prefix=/a", &setup.cluster.endpoints()]);
    let mirror = Process::start(mirror, setup.backup.path("mirror.log").as_ref());
    eventually("a warning", async || mirror.log().contains("not mirrored").then_some(())).await;
    mirror.kill();

    setup.cluster.members[0].client().put("key", "v").await.expect("a put");
    let copy = Cluster::with_flags(1, &[]).await;
    let copied = async || copy.members[0].client().get("key").await.expect("a read");
    let mirror_all = |flags: &[&str]| {
        let mut mirror = tenure();
        mirror.args(["make-mirror", &endpoints, &copy.endpoints()]).args(flags);
        Process::start(mirror, setup.backup.path("mirror.log").as_ref())
    };
    let mut refused = mirror_all(&[]);
    assert!(!refused.ended().await.success() && refused.log().contains("--skip-znodes"));
    assert_eq!(copied().await, None);
    let mirror = mirror_all(&["--skip-znodes"]);
    eventually("a copy", copied).await;
    mirror.kill();

    setup.cluster.members[0].terminate().await;
    let data_dir = setup.cluster.members[0].data_dir.to_str().expect("text");
    let output = run(&["salvage", data_dir, "--output", &setup.backup.path("salvaged.db")]).await;
    assert!(output.expect("a snapshot").contains("1 keys and 2 znodes"));
}
