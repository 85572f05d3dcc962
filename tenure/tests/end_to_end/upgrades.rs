//! Rolling upgrades with members of two releases.
//!
//! The next release is this same binary: in test builds, `TENURE_TEST_NEXT_RELEASE` adds an
//! artificial peer protocol version and feature level. `tests/upgrade` upgrades under load, and
//! opens the files of earlier releases.

use tenure_peer::VERSIONS;

use crate::cluster::{Cluster, Member};
use crate::eventually;

async fn upgrade(cluster: &mut Cluster, position: usize) {
    assert!(cluster.members[position].terminate().await.success());
    let mut command = cluster.command(position);
    command.env("TENURE_TEST_NEXT_RELEASE", "1");
    cluster.members[position].launch(command);
    cluster.healthy().await;
}

async fn feature_level(member: &Member) -> u64 {
    member.client().put("key", "value").await.expect("a put");
    member.metric("tenure_feature_level", "").await
}

#[tokio::test]
async fn a_rollback_is_possible_until_all_members_are_upgraded() {
    let mut cluster = Cluster::start_three().await;
    let next_protocol = format!("protocol={}", VERSIONS.newest + 1);
    upgrade(&mut cluster, 0).await;
    assert!(!cluster.members[0].log().contains(&next_protocol), "no peer supports it");
    upgrade(&mut cluster, 1).await;
    cluster.members[0].await_log(&next_protocol).await;
    assert!(cluster.members[1].terminate().await.success());
    cluster.start().await;
    for position in 1..3 {
        assert_eq!(feature_level(&cluster.members[0]).await, 3);
        upgrade(&mut cluster, position).await;
    }
    eventually("the level is raised", async || {
        (feature_level(&cluster.members[0]).await == 4).then_some(())
    })
    .await;
    cluster.assert_equal().await;

    assert!(cluster.members[0].terminate().await.success());
    cluster.launch(0);
    assert!(!cluster.members[0].ended().await.success());
    cluster.members[0].await_log("start it with a newer version").await;
}
