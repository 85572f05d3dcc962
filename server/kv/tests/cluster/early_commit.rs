//! Early commit, in runs in which the leader never learns that its last entry is committed.

use tenure_raft::{Envelope, Learner, Message};
use tenure_replica::{ChangeFailure, ChangeRefusal, EarlyCommit, Options, PeerMessage};
use tenure_store::{Caller, Command, Proof, UserCommand};

use crate::harness::{Cluster, Reply};
use crate::members::add;

/// Returns a cluster that commits early, with its leader and a follower.
fn cluster() -> (Cluster, u64, u64) {
    let options = Options { early_commit: EarlyCommit::Always, ..Options::default() };
    let mut cluster = Cluster::new(options);
    let leader = cluster.await_leader();
    let request = cluster.put(leader, "k", "v");
    cluster.await_reply(leader, request);
    (cluster, leader, leader % 3 + 1)
}

fn drop_acknowledgements(cluster: &mut Cluster) {
    cluster.set_network(|_, _, message| match message {
        PeerMessage::Raft(Envelope { message: Message::AppendEntriesReply { .. }, .. }) => 0,
        _ => 1,
    });
}

#[test]
fn early_commit_pauses_while_a_voter_lacks_disk_space() {
    for is_short in [false, true] {
        let (mut cluster, leader, follower) = cluster();
        cluster.deliver(follower % 3 + 1, leader, PeerMessage::DiskSpace { is_short });
        drop_acknowledgements(&mut cluster);
        let request = cluster.put(follower, "k", "v");
        cluster.run_for(50_000);
        assert_eq!(cluster.replies(follower).contains_key(&request), !is_short);
    }
}

#[test]
fn a_membership_change_is_authorized_by_the_users_that_a_follower_has_committed() {
    let (mut cluster, _, follower) = cluster();
    drop_acknowledgements(&mut cluster);
    for command in [
        UserCommand::AddUser { name: "root".into(), password: None },
        UserCommand::GrantRole { user: "root".into(), role: "root".into() },
        UserCommand::Enable { secret: "secret".into() },
    ] {
        let request = cluster.write(follower, &Command::Users(command));
        cluster.await_reply(follower, request);
    }
    let now = cluster.now();
    let caller = Caller::User { name: "ann".into(), proof: Proof::Certificate }.to_bytes();
    let change = add(4, Learner::Waits);
    let request = cluster.replica_mut(follower).change_members(now, change, false, Some(caller));
    cluster.run_for(50_000);
    cluster.set_network(|_, _, _| 1);
    let Reply::Change(outcome) = cluster.await_reply(follower, request) else {
        panic!("no change")
    };
    assert_eq!(outcome.err(), Some(ChangeFailure::Refused(ChangeRefusal::PermissionDenied)));
}
