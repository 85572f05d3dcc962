//! Clusters with members of two versions. A member that does not support the cluster's feature
//! level stops, or refuses to start, instead of skipping commands.

use tenure_kv::{Kv, KvReplica};
use tenure_replica::{FeatureLevel, Halt, Incompatible, Options, Reply, StateMachine};

use crate::harness::{Cluster, Disks};

const OWN_LEVEL: FeatureLevel = FeatureLevel(Kv::FEATURE_LEVEL);
const NEXT_LEVEL: FeatureLevel = FeatureLevel(Kv::FEATURE_LEVEL + 1);

fn next_release() -> Options {
    Options { imitates_next_release: true, ..Options::default() }
}

#[test]
fn a_member_that_does_not_understand_its_own_log_does_not_start() {
    let mut cluster = Cluster::new(next_release());
    let leader = cluster.await_leader();
    let request = cluster.put(leader, "key", "value");
    cluster.await_reply(leader, request);
    let disks = cluster.disks(leader).fork();
    cluster.set_options(Options::default());
    let refused =
        cluster.start_member(leader, disks).expect_err("its log is of a newer version").to_string();
    let why = format!(
        "the cluster uses feature level {NEXT_LEVEL}, this member understands {OWN_LEVEL}: \
         start it with a newer version"
    );
    assert!(refused.ends_with(&why), "{refused}");
}

#[test]
fn a_member_that_is_older_than_the_cluster_stops() {
    let mut cluster = Cluster::new(next_release());
    let follower = 3;
    cluster.set_options(Options::default());
    cluster.start_member(follower, Disks::default()).expect("its log is empty");
    cluster.cut_off(follower);
    let leader = cluster.await_leader();
    cluster.heal();
    cluster.run_until("it is told the level", |cluster| cluster.replica(follower).halt().is_some());
    let halt = cluster.replica(follower).halt();
    assert_eq!(
        halt,
        Some(Halt::Incompatible(Incompatible::TooOld { cluster: NEXT_LEVEL, own: OWN_LEVEL })),
        "it understands everything else"
    );
    let applied = cluster.replica(follower).store().applied_index();
    let request = cluster.put(leader, "key", "value");
    let reply = cluster.await_reply(leader, request);
    assert!(matches!(reply, Reply::Write(Ok(_))), "{reply:?}");
    assert_eq!(cluster.replica(follower).store().applied_index(), applied, "it goes no further");
}
