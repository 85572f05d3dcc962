//! A serializable read may be behind the cluster, but never behind its own member.

use tenure_api::pb::etcdserverpb::RangeRequest;

use crate::client::Client;
use crate::cluster::Cluster;

async fn revision(client: &Client) -> i64 {
    let get = RangeRequest { key: "k".into(), serializable: true, ..RangeRequest::default() };
    let found = client.kv.clone().range(get).await.expect("a read").into_inner();
    found.kvs.first().map_or(0, |pair| pair.mod_revision)
}

#[tokio::test]
async fn a_serializable_read_sees_all_that_its_member_has_answered() {
    let cluster = Cluster::of_three().await;
    for client in cluster.clients() {
        let write = async {
            for _ in 0..100 {
                let written = client.put("k", "v").await.expect("a put");
                assert_eq!(revision(&client).await, written);
            }
        };
        // With this reader the state is at hand most of the time.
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
