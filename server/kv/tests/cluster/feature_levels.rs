//! Clusters with members of two versions. A member that does not support the cluster's feature
//! level stops, or refuses to start, instead of skipping commands.

use tenure_kv::{Kv, KvReplica};
use tenure_replica::{FeatureLevel, Halt, Incompatible, Options, Reply, StateMachine};
use tenure_store::Command;
use tenure_store::znodes::{Batch, QuotaMode, TreeCommand};

use crate::harness::{Cluster, Disks};

/// Options that make a member behave like an older release, which does not support the newest
/// commands.
fn older() -> Options {
    Options { feature_level: FeatureLevel(3), ..Options::default() }
}

/// A command that older releases do not support, because it needs feature level 4.
fn newest() -> Command {
    Command::Znodes(TreeCommand::Batch(Batch {
        connection: 1,
        session: 1,
        generation: 1,
        time_ms: 0,
        identities: Vec::new(),
        quota_mode: QuotaMode::Counted,
        writes: Vec::new(),
    }))
}

#[test]
fn a_member_that_does_not_understand_its_own_log_does_not_start() {
    let mut cluster = Cluster::new(Options::default());
    let leader = cluster.await_leader();
    let request = cluster.write(leader, &newest());
    cluster.await_reply(leader, request);
    let disks = cluster.disks(leader).fork();
    cluster.set_options(older());
    let refused =
        cluster.start_member(leader, disks).expect_err("its log is of a newer version").to_string();
    let needed = FeatureLevel(Kv::FEATURE_LEVEL);
    let has = older().feature_level;
    let why = format!(
        "the cluster uses feature level {needed}, this member understands {has}: \
         start it with a newer version"
    );
    assert!(refused.ends_with(&why), "{refused}");
}

#[test]
fn a_member_that_is_older_than_the_cluster_stops() {
    let mut cluster = Cluster::new(Options::default());
    let follower = 3;
    cluster.set_options(older());
    cluster.start_member(follower, Disks::default()).expect("its log is empty");
    cluster.cut_off(follower);
    let leader = cluster.await_leader();
    cluster.heal();
    cluster.run_until("it is told the level", |cluster| cluster.replica(follower).halt().is_some());
    let halt = cluster.replica(follower).halt();
    assert_eq!(
        halt,
        Some(Halt::Incompatible(Incompatible::TooOld {
            cluster: FeatureLevel(Kv::FEATURE_LEVEL),
            own: older().feature_level
        })),
        "it understands everything else"
    );
    let applied = cluster.replica(follower).store().applied_index();
    let request = cluster.write(leader, &newest());
    let reply = cluster.await_reply(leader, request);
    assert!(matches!(reply, Reply::Write(Ok(_))), "{reply:?}");
    assert_eq!(cluster.replica(follower).store().applied_index(), applied, "it goes no further");
}
