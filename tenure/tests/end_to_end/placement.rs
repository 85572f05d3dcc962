//! Leader placement: priorities, slow leaders, and requests during a transfer.

use std::cell::Cell;
use std::time::Duration;

use rustix::process::Signal;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, MemberUpdateRequest, MoveLeaderRequest, PutRequest,
    RangeRequest,
};
use tenure_api::priority::SET_PRIORITY;
use tenure_launcher::free_ports;
use tokio::time::sleep;
use tonic::{Code, Request, Status};

use crate::client::stream_channel;
use crate::cluster::{Cluster, DEFAULT_TIMEOUT, Member};
use crate::commands::tenure_at;
use crate::eventually;
use crate::process::tenure;
use crate::zookeeper::{self, Session};

const TRANSFERS: &str = "tenure_automatic_transfers_total";

async fn id_of(member: &Member) -> u64 {
    member.client().status().await.expect("a status").header.expect("a header").member_id
}

async fn set_priority(member: &Member, priority: &str) -> Result<(), Status> {
    let mut request =
        Request::new(MemberUpdateRequest { id: id_of(member).await, peer_urls: Vec::new() });
    request.metadata_mut().insert(SET_PRIORITY, priority.parse().expect("ASCII"));
    ClusterClient::new(stream_channel(member.client_port)).member_update(request).await.map(drop)
}

async fn move_leader(cluster: &Cluster, to: usize) {
    let request = MoveLeaderRequest { target_id: id_of(&cluster.members[to]).await };
    let port = cluster.members[cluster.leader().await].client_port;
    MaintenanceClient::new(stream_channel(port)).move_leader(request).await.expect("a transfer");
}

/// Returns the leader after enough simulated time for any transfer.
async fn settled_leader(cluster: &Cluster) -> usize {
    sleep(Duration::from_secs(20)).await;
    cluster.leader().await
}

/// Returns a request that fails at once without a leader, as those of Kubernetes' watches do.
fn requiring_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().expect("ASCII"));
    request
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn the_highest_priority_leads_unless_it_is_down_or_another_member_is_chosen() {
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let first = cluster.leader().await;
    let favourite = (first + 1) % 3;
    let refused = set_priority(&cluster.members[favourite], "-1").await.expect_err("negative");
    assert_eq!(refused.code(), Code::InvalidArgument);
    set_priority(&cluster.members[favourite], "1").await.expect("a change");
    assert_eq!(settled_leader(&cluster).await, favourite);
    assert_eq!(cluster.members[first].metric(TRANSFERS, "priority").await, 1);

    cluster.members[favourite].kill();
    assert_ne!(cluster.leader().await, favourite);
    cluster.start().await;
    assert_eq!(settled_leader(&cluster).await, favourite);

    move_leader(&cluster, first).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(settled_leader(&cluster).await, first);
    set_priority(&cluster.members[favourite], "2").await.expect("a change");
    assert_eq!(settled_leader(&cluster).await, favourite);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn leadership_stays_if_placement_is_switched_off() {
    let cluster = Cluster::in_process(3, |config| config.leader_placement = false).await;
    let leader = cluster.leader().await;
    set_priority(&cluster.members[(leader + 1) % 3], "1").await.expect("a change");
    assert_eq!(settled_leader(&cluster).await, leader);
}

#[tokio::test]
async fn only_root_sets_a_priority_and_the_member_list_shows_it() {
    let cluster = Cluster::with_flags(1, &["--bcrypt-cost=4"]).await;
    let at = cluster.endpoints();
    let id = format!("{:x}", id_of(&cluster.members[0]).await);
    let run = |line: &str| tenure_at(&at, &line.split(' ').collect::<Vec<_>>(), "");
    let plain = run("member list");
    for line in ["user add root:r", "user add ann:a", "auth enable"] {
        run(line);
    }
    let words = ["member", "set-priority", &id, "7", "--user=ann:a", "--endpoints", &at];
    let refused = tenure().args(words).output().expect("it starts");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("permission denied"), "{refused:?}");

    run(&format!("member set-priority {id} 7 --user=root:r"));
    assert_eq!(run("member list --user=root:r"), plain.replace('\n', ", 7\n"));
    for (format, text) in [
        ("table", "PRIORITY"),
        ("json", r#""electionPriority":7"#),
        ("fields", r#""ElectionPriority" : 7"#),
    ] {
        assert!(run(&format!("member list --user=root:r -w {format}")).contains(text), "{format}");
    }
    assert_eq!(cluster.members[0].metric("tenure_election_priority", "").await, 7);
}

#[tokio::test]
async fn no_request_fails_during_transfers() {
    let mut cluster = Cluster::new(3, &[]);
    let port = free_ports(3);
    zookeeper::start(&mut cluster, port).await;
    let client = cluster.members[0].client();
    let grant = LeaseGrantRequest { id: 7, ttl: 600 };
    client.lease.clone().lease_grant(grant).await.expect("a lease");
    let mut session = Session::open(port, 40_000, None).await;
    let is_over = Cell::new(false);

    // The clients' member is in turn the old leader, the new leader, and neither.
    let transfers = async {
        for number in 0..12 {
            move_leader(&cluster, number % 3).await;
            client.put_once("k", "v").await.expect("a put");
        }
        is_over.set(true);
    };
    let writes = async {
        while !is_over.get() {
            let put = PutRequest { key: "k".into(), ..PutRequest::default() };
            client.kv.clone().put(requiring_leader(put)).await.expect("a put");
        }
    };
    let reads = async |serializable| {
        while !is_over.get() {
            let get = RangeRequest { key: "k".into(), serializable, ..RangeRequest::default() };
            client.kv.clone().range(requiring_leader(get)).await.expect("a read");
        }
    };
    let renewals = async {
        while !is_over.get() {
            let began = std::time::Instant::now();
            let request =
                requiring_leader(futures_util::stream::iter([LeaseKeepAliveRequest { id: 7 }]));
            let mut stream =
                client.lease.clone().lease_keep_alive(request).await.expect("a stream");
            let response = stream.get_mut().message().await.expect("a renewal");
            // A member deducts a delay of half a second or more from the TTL.
            let lowest = 600 - (2 * began.elapsed()).as_secs() as i64;
            let ttl = response.expect("a response").ttl;
            assert!((lowest..=600).contains(&ttl), "{ttl}");
        }
    };
    let znodes = async {
        for number in (0..u32::MAX).take_while(|_| !is_over.get()) {
            assert_eq!(session.call(&zookeeper::create(&format!("/{number}"), b"", 1)).await, 0);
        }
    };
    let statuses = async {
        while !is_over.get() {
            let status = client.status().await.expect("a status");
            assert!(status.leader != 0 && status.errors.is_empty(), "{status:?}");
        }
    };
    tokio::join!(transfers, writes, reads(false), reads(true), renewals, znodes, statuses);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_leader_that_is_rarely_scheduled_transfers_its_leadership() {
    let cluster = Cluster::with_flags(3, &[DEFAULT_TIMEOUT]).await;
    let slow = eventually("a transfer", async || {
        // A busy machine can cause an ordinary election meanwhile.
        let leader = cluster.leader().await;
        let member = &cluster.members[leader];
        for _ in 0..20 {
            member.process().signal(Signal::STOP);
            sleep(Duration::from_millis(90)).await;
            member.process().signal(Signal::CONT);
            sleep(Duration::from_millis(10)).await;
        }
        for (position, member) in cluster.members.iter().enumerate() {
            if member.metric(TRANSFERS, "scheduling_delay").await > 0 {
                return Some(position);
            }
        }
        None
    })
    .await;
    cluster.members[slow].await_log("scheduling_delay").await;
}
