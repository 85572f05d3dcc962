//! A serializable read may lag behind the cluster, but never behind its own member. A range
//! response that is shared between requests is never stale either.

use tenure_api::pb::etcdserverpb::RangeRequest;

use crate::client::Client;
use crate::cluster::Cluster;

async fn revision(client: &Client) -> i64 {
    let get = RangeRequest { key: "k".into(), serializable: true, ..RangeRequest::default() };
    let found = client.kv.clone().range(get).await.expect("a read").into_inner();
    found.kvs.first().map_or(0, |pair| pair.mod_revision)
}

#[tokio::test]
#[ignore = "slow"]
async fn serializable_reads_are_monotonic_and_see_the_members_acknowledged_writes() {
    let cluster = Cluster::start_three().await;
    for client in cluster.clients() {
        let write = async {
            for _ in 0..100 {
                let written = client.put("k", "v").await.expect("a put");
                assert_eq!(revision(&client).await, written);
            }
        };
        // This reader keeps the member's snapshot for serializable reads published most of the
        // time.
        let read = async {
            let mut seen = 0;
            loop {
                let before = std::mem::replace(&mut seen, revision(&client).await);
                assert!(before <= seen, "revision {seen} after {before}");
            }
        };
        tokio::select! {
            () = write => {}
            () = read => {}
        }
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn shared_large_range_responses_are_correct_for_each_request() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    let client = cluster.members[0].client();
    for number in 0..300 {
        client
            .put(&format!("k{number}"), &"v".repeat(if number == 7 { 50_000 } else { 1_000 }))
            .await
            .expect("a put");
    }
    let list = async |revision| {
        let all = RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            revision,
            ..RangeRequest::default()
        };
        client.kv.clone().range(all).await.map(tonic::Response::into_inner)
    };
    let alone = list(0).await.expect("a list");
    let revision = alone.header.expect("a header").revision;
    for _ in 0..2 {
        assert!(list(0).await.expect("a list") == alone);
    }
    let latest = client.put("k0", "new").await.expect("a put");
    let old = list(revision).await.expect("a list");
    let new = list(0).await.expect("a list");
    assert!(old.kvs == alone.kvs && old.count == 300 && new.kvs[0].value == "new");
    assert_eq!(old.header.expect("a header").revision, latest);
    client.compact(latest).await.expect("a compaction");
    assert!(list(revision).await.is_err_and(|status| status.message().contains("compacted")));
}
