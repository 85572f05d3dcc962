//! Raft groups that share their connections, on simulated machines.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tenure_net::socket::{Socket, SocketListener};
use tenure_runtime::simulation::{Crash, Filter, LinkFault};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Groups, Host, Member, Options, SessionError, Transport, Url};
use tokio::io::AsyncReadExt;
use tokio::time::{sleep, timeout};

use crate::cluster::{Counter, propose, read};
use crate::one_way::block;

const SECOND: Duration = Duration::from_secs(1);

/// The simulated network, with a count of the attempts to connect.
struct Counting {
    host: Host,
    listener: SocketListener,
    dials: Arc<AtomicUsize>,
}

impl Transport for Counting {
    type Connection = Socket;

    async fn dial(&self, url: &Url) -> io::Result<Socket> {
        self.dials.fetch_add(1, Relaxed);
        self.host.connect(url).await
    }

    async fn accept(&self) -> io::Result<Socket> {
        Ok(self.listener.accept().await?.0)
    }
}

/// One of three processes, with a member of each group.
pub(crate) struct Process {
    pub(crate) members: Vec<Member<Counter>>,
    dials: Arc<AtomicUsize>,
}

impl Process {
    pub(crate) async fn start(cluster: &Cluster, number: u8, count: usize) -> Process {
        let host = Host::simulated(&cluster.machine(number));
        let url = cluster.url(number).parse().unwrap();
        let listener = host.bind(&url, None, false).await.unwrap().socket;
        let dials = Arc::<AtomicUsize>::default();
        let transport = Counting { host: host.clone(), listener, dials: dials.clone() };
        let groups = Groups::new(host.with_transport(transport)).unwrap();
        let list = [0, 1, 2].map(|n| format!("m{n}={}", cluster.url(n))).join(",");
        let mut members = Vec::new();
        for group in 0..count {
            let options = Options::new(&format!("m{number}"), format!("/{group}"), &list)
                .snapshot_entries(16)
                .catch_up_entries(4)
                .in_group(&groups, &format!("shard-{group}"));
            members.push(Member::start(options, Counter::default()).await.unwrap());
        }
        Process { members, dials }
    }

    pub(crate) async fn start_all(cluster: &Cluster, count: usize) -> [Process; 3] {
        let start = |number| Process::start(cluster, number, count);
        let processes = [start(0).await, start(1).await, start(2).await];
        sleep(5 * SECOND).await;
        processes
    }

    /// Increments each group's counter, which must then have the value `expected`.
    async fn increment(&self, expected: u64) {
        for member in &self.members {
            read(member, |_| ()).await;
            assert_eq!(propose(member, 1).await, expected);
        }
    }

    pub(crate) fn led_groups(&self) -> Vec<bool> {
        self.members.iter().map(|member| member.leadership().borrow().is_leader).collect()
    }

    fn take_dials(&self) -> usize {
        self.dials.swap(0, Relaxed)
    }
}

#[tokio::test(start_paused = true)]
async fn groups_dial_a_dead_process_together_and_give_its_leaders_back() {
    let cluster = Cluster::new(1, 3);
    let [first, _second, third] = Process::start_all(&cluster, 8).await;
    assert_eq!(third.take_dials(), 4, "one connection for each peer and lane");
    let led = first.led_groups();
    assert!(led.contains(&true) && led.contains(&false), "{led:?}");

    cluster.machine(0).crash(Crash::Process);
    sleep(SECOND).await;
    assert!((2..=22).contains(&third.take_dials()));
    third.increment(1).await;

    let first = Process::start(&cluster, 0, 8).await;
    first.increment(2).await;
    sleep(10 * SECOND).await;
    assert_eq!(first.led_groups(), led);
}

#[tokio::test(start_paused = true)]
async fn a_priority_comes_before_the_spreading_of_leaders() {
    let processes = Process::start_all(&Cluster::new(2, 3), 1).await;
    let last = processes.iter().map(|it| &it.members[0]).min_by_key(|it| it.id()).unwrap();
    last.set_election_priority(last.id(), 1).await.unwrap();
    sleep(5 * SECOND).await;
    assert!(last.leadership().borrow().is_leader);
}

#[tokio::test(start_paused = true)]
async fn shared_connections_carry_reverse_connections_and_relays() {
    let cluster = Cluster::new(3, 3);
    block(&cluster, 1, 0, Filter::Drop);
    let processes = Process::start_all(&cluster, 2).await;
    let mut sum = 0;
    for ends in [[0, 2], [2, 1], [1, 0]] {
        let [from, to] = ends.map(|number| cluster.machine(number));
        cluster.simulation().set_link_fault(&from, &to, Some(LinkFault::Stalled));
        sleep(8 * SECOND).await;
        for process in &processes {
            sum += 1;
            process.increment(sum).await;
        }
        cluster.simulation().set_link_fault(&from, &to, None);
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_clients_evict_each_other_and_no_member() {
    let cluster = Cluster::new(4, 3);
    let [_first, second, _third] = Process::start_all(&cluster, 1).await;
    second.take_dials();
    let host = Host::simulated(&cluster.machine(9));
    let mut sockets = Vec::new();
    for _ in 0..150 {
        sockets.push(host.connect(&cluster.url(0).parse().unwrap()).await.unwrap());
    }
    timeout(SECOND, sockets[0].read_u8()).await.unwrap().unwrap_err();
    sleep(SECOND).await;
    assert_eq!(second.take_dials(), 0);
}

#[tokio::test(start_paused = true)]
async fn every_log_line_names_its_group() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).finish();
    // With a single subscriber, tracing lets the thread of another test disable a call site.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _default = tracing::subscriber::set_default(subscriber);
    let cluster = Cluster::new(5, 3);
    block(&cluster, 1, 0, Filter::Reject);
    for process in Process::start_all(&cluster, 1).await {
        process.members[0].shutdown().await.unwrap();
    }
    let log = std::fs::read_to_string(file.path()).unwrap();
    for text in ["became leader", "cannot connect", "reverse connection", "before shutdown"] {
        assert!(log.contains(text), "{text}: {log}");
    }
    assert_eq!(log.lines().find(|line| !line.contains("shard-0")), None);
}

#[tokio::test(start_paused = true)]
async fn a_session_is_valid_only_in_its_own_group() {
    let [first, second, _] = &Process::start_all(&Cluster::new(1, 3), 2).await;
    let session = first.members[0].open_session().await.unwrap();
    assert_eq!(second.members[1].propose_once(session, 1, 5).await, Err(SessionError::OtherGroup));
    assert_eq!(second.members[0].propose_once(session, 1, 5).await, Ok(5));
}
