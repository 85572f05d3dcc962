//! Tests of an application's own transport, and of several Raft groups in one process.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tenure_runtime::{
    Context, Groups, Host, Member, Options, SnapshotReader, SnapshotWriter, StartError,
    StateMachine, Transport, Url,
};
use tokio::io::DuplexStream;
use tokio::sync::{Mutex, RwLock, mpsc};

use crate::cluster::{Cluster, Counter, eventually, propose, propose_until_compacted, read};

/// A transport over in-memory channels, which finds each peer by its host name.
struct Channels {
    peers: Arc<BTreeMap<String, mpsc::Sender<DuplexStream>>>,
    dialed: Mutex<mpsc::Receiver<DuplexStream>>,
}

impl Transport for Channels {
    type Connection = DuplexStream;

    async fn dial(&self, url: &Url) -> io::Result<DuplexStream> {
        let (near, far) = tokio::io::duplex(1 << 16);
        self.peers[url.host()].send(far).await.map(|()| near).map_err(io::Error::other)
    }

    async fn accept(&self) -> io::Result<DuplexStream> {
        self.dialed.lock().await.recv().await.ok_or(io::ErrorKind::NotConnected.into())
    }
}

#[tokio::test]
async fn members_use_the_transport_of_the_application_alone_and_in_groups() {
    for names in [&[None][..], &[Some("one"), Some("two")]] {
        let directory = tempfile::tempdir().unwrap();
        let mut members = Vec::new();
        let (senders, receivers): (BTreeMap<_, _>, Vec<_>) = (0..3)
            .map(|number| (format!("m{number}.invalid"), mpsc::channel(8)))
            .map(|(host, (sender, receiver))| ((host, sender), receiver))
            .unzip();
        let peers = Arc::new(senders);
        for (number, dialed) in receivers.into_iter().enumerate() {
            let host = Host::default()
                .with_transport(Channels { peers: peers.clone(), dialed: dialed.into() });
            let groups = Groups::new(host.clone()).unwrap();
            for name in names {
                let cluster = "0=http://m0.invalid:1,1=http://m1.invalid:1,2=http://m2.invalid:1";
                let mut options = Options::new(
                    &number.to_string(),
                    directory.path().join(format!("{number}{name:?}")),
                    cluster,
                );
                options.host = host.clone();
                let options =
                    name.iter().fold(options, |options, name| options.in_group(&groups, name));
                members.push(Member::start(options, Counter::default()).await.unwrap());
            }
        }
        assert_eq!(propose(&members[0], 7).await, 7);
        for (number, member) in members.iter().enumerate() {
            assert_eq!(
                read(member, |counter| counter.0).await,
                if number % names.len() == 0 { 7 } else { 0 }
            );
            assert_eq!(member.members().len(), 3);
        }
    }
}

fn in_group(cluster: &Cluster, number: usize, groups: &Groups, name: &str) -> Options {
    let mut options = cluster.options(number).in_group(groups, name);
    options.data_dir.push(name);
    options
}

#[tokio::test]
async fn group_restarts_independently_and_only_on_its_own_directory() {
    let cluster = Cluster::new(3);
    let mut members = Vec::new();
    let processes = [(); 3].map(|()| Groups::new(Host::default()).unwrap());
    let start = async |number: usize, name| {
        Member::start(in_group(&cluster, number, &processes[number], name), Counter::default())
            .await
    };
    for name in ["one", "two"] {
        for number in 0..3 {
            members.push(start(number, name).await.unwrap());
        }
    }
    propose(&members[0], 1).await;
    assert!(matches!(start(0, "one").await, Err(StartError::Listen { .. })));
    members[0].shutdown().await.unwrap();
    assert_eq!([propose(&members[1], 1).await, propose(&members[3], 5).await], [2, 5]);

    let mut exchanged = in_group(&cluster, 0, &processes[0], "three");
    exchanged.data_dir.set_file_name("one");
    let error = Member::start(exchanged, Counter::default()).await.unwrap_err();
    assert!(error.to_string().contains("in group one"), "{error}");
    assert_eq!(read(&start(0, "one").await.unwrap(), |counter| counter.0).await, 2);
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn groups_share_a_tls_listener() {
    let cluster = Cluster::new(3);
    let list = [0, 1, 2].map(|n| format!("m{n}={}", cluster.url(n).replace("unix:", "unixs:")));
    let mut tls = tenure_runtime::TlsSettings::default();
    tls.auto_tls = true;
    let mut members = Vec::new();
    for name in ["m0", "m1", "m2"] {
        let groups = Groups::new(Host::default()).unwrap();
        for group in ["one", "two"] {
            let directory = cluster.directory.path().join(name).join(group);
            let options = Options::new(name, directory, &list.join(",")).in_group(&groups, group);
            members.push(Member::start(options.tls(tls.clone()), Counter(0)).await.unwrap());
        }
    }
    for (member, sum) in members.iter().zip([1, 1, 2, 2, 3, 3]) {
        let session = member.open_session().await.unwrap();
        assert_eq!(member.propose_once(session, 1, 1).await, Ok(sum));
    }
}

/// A state machine whose snapshots, and whose command `true`, wait while `gate` is locked.
#[derive(Clone, Default)]
struct Gated {
    gate: Arc<RwLock<()>>,
    arrivals: Arc<AtomicUsize>,
}

impl Gated {
    fn pass(&self) {
        self.arrivals.fetch_add(1, Relaxed);
        while self.gate.try_read().is_err() {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
}

impl StateMachine for Gated {
    type Command = bool;
    type Output = ();
    type Event = ();

    fn apply(&mut self, _: &mut Context, waits: &bool) {
        if *waits {
            self.pass();
        }
    }

    fn save(&self, _: &mut SnapshotWriter<'_>) -> io::Result<()> {
        self.pass();
        Ok(())
    }

    fn load(&mut self, _: &mut SnapshotReader<'_>) -> io::Result<()> {
        Ok(())
    }

    fn is_slow(&self, _: &bool) -> bool {
        true
    }
}

#[tokio::test]
async fn long_snapshots_and_commands_hold_up_no_other_group() {
    let cluster = Cluster::with_snapshots(1);
    let groups = Groups::new(Host::default()).unwrap();
    let stuck = Gated::default();
    let _locked = stuck.gate.write().await;
    for number in 0..8 {
        let options = in_group(&cluster, 0, &groups, &number.to_string());
        let member = Member::start(options, stuck.clone()).await.unwrap();
        tokio::spawn(async move {
            loop {
                let _ = member.propose(number % 2 == 0).await;
            }
        });
    }
    eventually(async || (stuck.arrivals.load(Relaxed) == 8).then_some(())).await;
    let free = Member::start(in_group(&cluster, 0, &groups, "free"), Gated::default()).await;
    propose_until_compacted(&free.unwrap(), true).await;
}

#[cfg(target_os = "linux")]
fn allocated_bytes(path: &std::path::Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let below =
        path.read_dir().into_iter().flatten().flatten().map(|entry| allocated_bytes(&entry.path()));
    path.metadata().map_or(0, |file| file.blocks() * 512) + below.sum::<u64>()
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_groups_take_one_port_sixteen_threads_and_250_mebibytes() {
    // Rerun this test in a child process, so that the threads of other tests are not counted.
    if std::env::var_os("IS_ALONE").is_none() {
        let mut command = tokio::process::Command::new(std::env::current_exe().unwrap());
        let output = command
            .args(["fifty_groups_take", "--test-threads=1"])
            .env("IS_ALONE", "1")
            .output()
            .await
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        return assert!(text.contains("ok. 1 passed"), "{text}");
    }
    let cluster = Cluster::new(1);
    let groups = Groups::new(Host::default()).unwrap();
    let mut members = Vec::new();
    for number in 0..50 {
        members.push(
            Member::start(in_group(&cluster, 0, &groups, &number.to_string()), Counter::default())
                .await
                .unwrap(),
        );
    }
    for (member, amount) in members.iter().zip(1..) {
        assert_eq!(propose(member, amount).await, amount);
    }
    // The threads that have started on demand end when they are idle.
    let threads = || std::fs::read_dir("/proc/self/task").unwrap().count();
    eventually(async || (threads() <= 16).then_some(())).await;
    let bytes = allocated_bytes(cluster.directory.path());
    assert!(bytes <= 250 << 20, "{} MiB", bytes >> 20);
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().count();
    assert!(descriptors <= 6 * 50, "{descriptors} descriptors");
}
