//! The commands that run a user's command: none of its processes outlives them, or their lock.

use std::fs;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tempfile::TempDir;
use tenure_launcher::free_ports;

use super::tenure_at;
use crate::cluster::Cluster;
use crate::eventually;
use crate::process::{Process, tenure};
use crate::zookeeper::buffer;

/// A script that writes its process id to the file `$1`, and runs until the test has ended.
const WORKER: &str = "echo $$ > $1; while [ -e worker ]; do sleep 0.05; done";

/// A member, and a working directory for jobs, which has the script `worker`.
struct Setup {
    cluster: Cluster,
    directory: TempDir,
}

impl Setup {
    async fn new() -> Setup {
        Setup::with(Cluster::with_flags(1, &[]).await)
    }

    fn with(cluster: Cluster) -> Setup {
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::write(directory.path().join("worker"), WORKER).expect("a write");
        Setup { cluster, directory }
    }

    /// Starts `tenure WORDS -- sh -c SCRIPT`.
    fn start(&self, words: &str, script: &str) -> Process {
        self.start_with(words, &["--", "sh", "-c", script])
    }

    fn start_with(&self, words: &str, more: &[&str]) -> Process {
        let mut command = tenure();
        command.args(words.split(' ')).args(more);
        command.current_dir(&self.directory).env("TENURE", env!("CARGO_BIN_EXE_tenure"));
        command.env("TENURE_ENDPOINTS", self.cluster.endpoints());
        Process::start(command, &self.directory.path().join("log"))
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.directory.path().join(file)).unwrap_or_default()
    }

    /// Waits until a process has written its id to `file`.
    async fn pid(&self, file: &str) -> Pid {
        eventually(file, async || Pid::from_raw(self.read(file).strip_suffix('\n')?.parse().ok()?))
            .await
    }

    fn leases(&self) -> Vec<String> {
        let list = tenure_at(&self.cluster.endpoints(), &["lease", "list"], "");
        list.lines().skip(1).map(str::to_owned).collect()
    }
}

fn exists(process: Pid) -> bool {
    test_kill_process(process).is_ok()
}

async fn await_exit(process: Pid) {
    eventually("the worker exits", async || (!exists(process)).then_some(())).await;
}

#[tokio::test]
async fn an_interrupted_job_ends_before_its_lock_is_released() {
    // `timeout` moves its worker to another process group.
    const SCRIPT: &str = r#"
        (trap '"$TENURE" get --prefix job > at-exit; exit' TERM; sh worker one & wait) &
        timeout 600 sh worker two; true"#;
    let setup = Setup::new().await;
    let mut lock = setup.start("lock job --ttl=600", SCRIPT);
    let workers = [setup.pid("one").await, setup.pid("two").await];
    lock.signal(Signal::TERM);
    let status = lock.ended().await;
    assert_eq!(workers.map(exists), [false; 2]);
    assert!(setup.read("at-exit").starts_with("job/"), "the lock is held during the cleanup");
    assert_eq!((status.code(), setup.leases().len()), (Some(1), 0), "{}", lock.log());
}

#[tokio::test]
async fn a_lock_waits_for_background_processes_but_not_for_daemons() {
    let setup = Setup::new().await;
    let mut lock = setup.start("lock job --ttl=600", "sh worker one & setsid sh worker daemon &");
    let [worker, daemon] = [setup.pid("one").await, setup.pid("daemon").await];
    eventually("it waits", async || lock.log().contains("background processes").then_some(()))
        .await;
    assert_eq!(setup.leases().len(), 1);
    kill_process(worker, Signal::TERM).expect("it runs");
    assert!(lock.ended().await.success(), "{}", lock.log());
    assert!(exists(daemon) && setup.leases().is_empty());
}

#[tokio::test]
async fn a_job_fails_if_its_background_processes_are_interrupted() {
    let setup = Setup::new().await;
    let mut lock = setup.start("lock job --ttl=600", "sh worker one &");
    let worker = setup.pid("one").await;
    eventually("it waits", async || lock.log().contains("background processes").then_some(()))
        .await;
    lock.signal(Signal::INT);
    assert!(!lock.ended().await.success() && !exists(worker));
}

#[tokio::test]
async fn a_job_ends_when_its_caller_is_killed() {
    let setup = Setup::new().await;
    setup.cluster.members[0].client().put("key", "").await.expect("a put");
    for (words, file) in [("lock job --ttl=600", "locked"), ("watch key --rev=1", "watching")] {
        let caller = setup.start(words, &format!("sh worker {file}; true"));
        let worker = setup.pid(file).await;
        caller.kill();
        await_exit(worker).await;
    }
}

#[tokio::test]
async fn a_job_is_killed_when_its_key_is_deleted() {
    let setup = Setup::new().await;
    let mut lock = setup.start("lock job --ttl=3000", "trap '' TERM; sh worker one; true");
    let worker = setup.pid("one").await;
    tenure_at(&setup.cluster.endpoints(), &["del", "--prefix", "job/"], "");
    assert_eq!((lock.ended().await.code(), exists(worker)), (Some(1), false));
    assert!(lock.log().contains("its key was deleted") && setup.leases().is_empty());
}

#[tokio::test]
async fn a_holder_without_a_job_fails_when_its_key_is_deleted() {
    let setup = Setup::new().await;
    for (words, prefix) in [("lock job --ttl=3000", "job/"), ("elect chair me", "chair/")] {
        let mut holder = setup.start_with(words, &[]);
        eventually("it holds", async || holder.log().contains(prefix).then_some(())).await;
        tenure_at(&setup.cluster.endpoints(), &["del", "--prefix", prefix], "");
        assert_eq!(holder.ended().await.code(), Some(1), "{}", holder.log());
    }
}

#[tokio::test]
async fn a_deletion_is_noticed_even_if_it_is_compacted() {
    let mut setup = Setup::new().await;
    let mut lock = setup.start("lock job --ttl=3000", "sh worker one");
    let worker = setup.pid("one").await;
    lock.signal(Signal::STOP);
    setup.cluster.members[0].kill();
    setup.cluster.start().await;
    tenure_at(&setup.cluster.endpoints(), &["del", "--prefix", "job/"], "");
    let client = setup.cluster.members[0].client();
    client.compact(client.put("later", "").await.expect("a put")).await.expect("a compaction");
    lock.signal(Signal::CONT);
    assert_eq!((lock.ended().await.code(), exists(worker)), (Some(1), false));
}

#[tokio::test]
async fn a_job_ends_when_its_guard_is_killed() {
    let setup = Setup::new().await;
    let mut lock = setup.start("lock job --ttl=600", "sh worker one & echo $PPID > guard; wait");
    let worker = setup.pid("one").await;
    kill_process(setup.pid("guard").await, Signal::KILL).expect("it runs");
    assert!(!lock.ended().await.success() && lock.log().contains("the command was killed"));
    await_exit(worker).await;
}

#[tokio::test]
async fn the_command_of_a_watch_may_leave_a_process_behind() {
    let setup = Setup::new().await;
    for value in ["one", "two"] {
        setup.cluster.members[0].client().put("key", value).await.expect("a put");
    }
    let _watch = setup.start("watch key --rev=1", "eval sh worker $ETCD_WATCH_VALUE &");
    assert_eq!([setup.pid("one").await, setup.pid("two").await].map(exists), [true; 2]);
}

#[tokio::test]
async fn a_job_gets_the_standard_input_and_passes_on_its_exit_code() {
    let setup = Setup::new().await;
    let endpoints = setup.cluster.endpoints();
    assert_eq!(tenure_at(&endpoints, &["lock", "job", "cat"], "input"), "input");
    assert_eq!(setup.start("lock job", "exit 7").ended().await.code(), Some(7));
    let mut missing = tenure();
    missing.args(["lock", "job", "/no/program", "--endpoints", &endpoints]).stdout(Stdio::null());
    let error = String::from_utf8(missing.output().expect("it starts").stderr).expect("text");
    assert!(error.starts_with("Error: cannot run /no/program: No such file"), "{error}");
    assert!(setup.leases().is_empty());
}

/// Returns a snapshot of ZooKeeper with the znode `/app`, and without sessions.
fn zookeeper_snapshot() -> Vec<u8> {
    const HEADER_BYTES: usize = 24;
    const OPEN_ACL: [u8; 8] = [0xff; 8];
    const STAT_BYTES: usize = 60;
    const ADLER_MODULUS: u64 = 65521;
    let mut file = b"ZKSN\0\0\0\x02".to_vec();
    file.resize(HEADER_BYTES, 0);
    for path in ["", "/app", "/zookeeper", "/zookeeper/quota"] {
        file.extend(
            [&buffer(path.as_bytes())[..], &buffer(b""), &OPEN_ACL, &[0; STAT_BYTES]].concat(),
        );
    }
    file.extend(buffer(b"/"));
    let (low, high) = file.iter().fold((1, 0), |(low, high), &byte| {
        let low = (low + u64::from(byte)) % ADLER_MODULUS;
        (low, (high + low) % ADLER_MODULUS)
    });
    [file, (high << 16 | low).to_be_bytes().into(), buffer(b"/")].concat()
}

#[tokio::test]
async fn an_interrupted_copy_command_has_ended_when_the_migration_fails() {
    let mut cluster = Cluster::new(1, &[]);
    let port = free_ports(2);
    let import = format!("127.0.0.1:{}", port + 1);
    let mut serve = crate::zookeeper::command(&cluster, 0, port);
    serve.arg(format!("--listen-zookeeper-import-url=tcp://{import}"));
    cluster.members[0].launch(serve);
    cluster.healthy().await;
    let setup = Setup::with(cluster);
    let config = format!("dataDir=.\nclientPortAddress=127.0.0.1\nclientPort={port}\n");
    let empty_log = [&b"ZKLG\0\0\0\x02"[..], &[0; 8]].concat();
    let files =
        [("zoo.cfg", config.into()), ("snapshot.0", zookeeper_snapshot()), ("log.1", empty_log)];
    for (name, bytes) in files {
        fs::write(setup.directory.path().join(name), bytes).expect("a write");
    }
    let words =
        format!("zk migrate . --config=zoo.cfg --server={import} --assume-current --copy-command");
    let mut migration = setup.start_with(&words, &["sh worker one; true"]);
    let worker = setup.pid("one").await;
    migration.signal(Signal::TERM);
    assert!(!migration.ended().await.success() && !exists(worker));
    assert!(migration.log().ends_with("been changed: interrupted\n"), "{}", migration.log());
}

#[tokio::test]
#[ignore = "slow"]
async fn a_job_is_killed_when_its_lease_is_revoked() {
    let setup = Setup::new().await;
    let mut lock = setup.start("lock job", "trap '' TERM; sh worker one; true");
    let worker = setup.pid("one").await;
    tenure_at(&setup.cluster.endpoints(), &["lease", "revoke", &setup.leases()[0]], "");
    assert_eq!(lock.ended().await.code(), Some(1));
    assert_eq!((exists(worker), lock.log().as_str()), (false, "Error: session expired\n"));
}

#[tokio::test]
#[ignore = "slow"]
async fn the_job_of_a_stopped_holder_ends_before_the_next_one_begins() {
    let setup = Setup::new().await;
    let mut first = setup.start("lock job --ttl=20", "trap '' TERM; sh worker one; true");
    setup.pid("one").await;
    first.signal(Signal::STOP);
    let mut next = setup.start("lock job", "! kill -0 $(cat one)");
    assert!(next.ended().await.success(), "two jobs run at once");
    first.signal(Signal::CONT);
    assert!(!first.ended().await.success(), "{}", first.log());
    assert!(first.log().ends_with("Error: session expired\n"), "{}", first.log());
}
