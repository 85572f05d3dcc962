//! Clusters that are copied while they serve.

use rustix::process::Signal;
use tempfile::TempDir;
use tenure_api::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, WatchCreateRequest,
};

use crate::client::Client;
use crate::cluster::{Cluster, DEFAULT_TIMEOUT};
use crate::eventually;
use crate::process::{Process, tenure};
use crate::watches::{Watcher, prefix};

fn start(directory: &TempDir, words: &[&str]) -> Process {
    let mut command = tenure();
    command.args(words);
    Process::start(command, &directory.path().join("output"))
}

async fn await_value(client: &Client, key: &str, value: Option<&str>) {
    eventually(&format!("{key} is {value:?}"), async || {
        client.get(key).await.is_ok_and(|found| found.as_deref() == value).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_mirror_goes_on_when_members_on_both_sides_are_killed() {
    let mut from = Cluster::with_default_timeout().await;
    let mut to = Cluster::with_flags(1, &[]).await;
    let (source, destination) = (from.members[2].client(), to.members[0].client());
    source.put("a/1", "early").await.expect("a put");
    source.put("b/1", "other").await.expect("a put");
    let directory = TempDir::new().expect("a directory");
    let (here, there) = (from.endpoints(), to.endpoints());
    let flags = ["--prefix", "a/", "--dest-prefix", "c/"];
    let mirror = start(&directory, &[&["make-mirror", "--endpoints", &here, &there][..], &flags].concat());
    await_value(&destination, "c/1", Some("early")).await;
    source.put("a/2", "later").await.expect("a put");
    await_value(&destination, "c/2", Some("later")).await;

    from.members[0].kill();
    eventually("a put", async || source.put("a/3", "v").await.ok()).await;
    await_value(&destination, "c/3", Some("v")).await;
    to.members[0].kill();
    source.put("a/1", "while it is away").await.expect("a put");
    to.launch(0);
    await_value(&destination, "c/1", Some("while it is away")).await;
    assert_eq!(destination.range("a", "c").await.expect("a range"), [], "only the prefix is copied");
    assert_eq!(mirror.log(), "");
}

#[tokio::test]
async fn a_mirror_of_a_quiet_prefix_goes_on_after_a_compaction_and_a_restart() {
    let mut from = Cluster::with_flags(1, &["--watch-progress-notify-interval", "100ms"]).await;
    let to = Cluster::with_flags(1, &[]).await;
    let (source, destination) = (from.members[0].client(), to.members[0].client());
    source.put("a/1", "v").await.expect("a put");
    let directory = TempDir::new().expect("a directory");
    let (here, there) = (from.endpoints(), to.endpoints());
    let mirror = start(&directory, &["make-mirror", "--endpoints", &here, &there, "--prefix", "a/"]);
    await_value(&destination, "a/1", Some("v")).await;
    source.put("a/2", "v").await.expect("a put");
    await_value(&destination, "a/2", Some("v")).await;

    source.put("b", "v").await.expect("a put");
    let last = source.put("b", "v").await.expect("a put");
    source.compact(last).await.expect("a compaction");
    // The mirror's watch is notified together with this one.
    let mut watcher = Watcher::open(from.members[0].client_port).await.expect("a stream");
    watcher.create(WatchCreateRequest { progress_notify: true, ..prefix("a", 0) });
    for _ in 0..3 {
        assert_eq!(watcher.expect().await.events, []);
    }
    from.members[0].kill();
    from.launch(0);
    eventually("a put", async || source.put("a/3", "v").await.ok()).await;
    await_value(&destination, "a/3", Some("v")).await;
    assert_eq!(mirror.log(), "");
}

#[tokio::test]
async fn a_new_cluster_has_the_keys_in_their_order_and_the_leases_of_the_old_one() {
    let from = Cluster::with_flags(1, &[DEFAULT_TIMEOUT]).await;
    let to = Cluster::with_flags(1, &[DEFAULT_TIMEOUT]).await;
    let (old, new) = (from.members[0].client(), to.members[0].client());
    for ttl in [1000, 2] {
        // The second one ends by itself, unless it is renewed.
        let request = LeaseGrantRequest { id: ttl, ttl };
        old.lease.clone().lease_grant(request).await.expect("a lease");
        let (key, value) = (format!("leased{ttl}").into(), "v".into());
        let put = PutRequest { key, value, lease: ttl, ..PutRequest::default() };
        old.kv.clone().put(put).await.expect("a put");
    }
    for key in ["c", "b", "a", "c"] {
        old.put(key, "v").await.expect("a put");
    }
    let directory = TempDir::new().expect("a directory");
    let (here, there) = (from.endpoints(), to.endpoints());
    let mut import = start(&directory, &["import", "--endpoints", &here, &there, "--follow"]);
    eventually("it follows", async || import.log().contains("Following the changes").then_some(())).await;
    let mut pairs = new.range("a", "d").await.expect("a range");
    pairs.sort_by_key(|pair| pair.create_revision);
    assert_eq!(pairs.iter().map(|pair| &pair.key[..]).collect::<Vec<_>>(), [b"c", b"b", b"a"]);
    pairs.sort_by_key(|pair| pair.mod_revision);
    assert_eq!(pairs.iter().map(|pair| &pair.key[..]).collect::<Vec<_>>(), [b"b", b"a", b"c"]);

    await_value(&new, "leased2", None).await;
    old.put("later", "v").await.expect("a put");
    await_value(&new, "later", Some("v")).await;
    let lease = LeaseTimeToLiveRequest { id: 1000, keys: true };
    let lease = new.lease.clone().lease_time_to_live(lease).await.expect("a response").into_inner();
    assert!(lease.granted_ttl == 1000 && lease.keys == ["leased1000"], "{lease:?}");

    old.lease.clone().lease_revoke(LeaseRevokeRequest { id: 1000 }).await.expect("it ends");
    old.put("last", "v").await.expect("a put");
    import.signal(Signal::INT);
    assert!(import.ended().await.success(), "{}", import.log());
    let [had, has] = [old.range("\0", "\0").await, new.range("\0", "\0").await].map(|range| {
        range.expect("a range").into_iter().map(|pair| (pair.key, pair.value)).collect::<Vec<_>>()
    });
    assert_eq!(has, had);
    let mut again = start(&directory, &["import", "--endpoints", &here, &there]);
    assert_eq!(again.ended().await.code(), Some(3), "{}", again.log());
    assert!(again.log().contains("has 5 keys already"), "{}", again.log());
}
