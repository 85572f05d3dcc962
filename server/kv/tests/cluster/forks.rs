//! A term with two leaders, because a member was rolled back and has voted twice.

use tenure_raft::{Envelope, Message};
use tenure_replica::identity::IdentityFault;
use tenure_replica::{Halt, Options, PeerMessage};

use crate::harness::{Cluster, id};

/// Lets `candidate` win an election, and keeps its entries from reaching the other members.
fn elect(cluster: &mut Cluster, candidate: u64) {
    cluster.set_network(move |from, _, message| match message {
        PeerMessage::Raft(Envelope { message: Message::AppendEntries { .. }, .. }) => 0,
        PeerMessage::Raft(Envelope { message: Message::PreVote { .. }, .. }) => {
            usize::from(from == candidate)
        }
        _ => 1,
    });
    assert_eq!(cluster.await_leader(), candidate);
}

#[test]
fn uncommitted_entries_of_the_other_leader_are_never_applied() {
    let mut cluster = Cluster::new(Options::default());
    cluster.await_leader();
    cluster.run_for(3_000_000);
    cluster.stop_all();
    let copy = cluster.disks(1).fork();

    cluster.restart(1);
    cluster.restart(3);
    elect(&mut cluster, 3);
    cluster.put(3, "key", "never committed");
    cluster.tick();
    let forked = cluster.replica(3).node().log().last();
    cluster.stop_all();

    cluster.start_member(1, copy).unwrap();
    cluster.restart(2);
    elect(&mut cluster, 2);
    cluster.set_network(|_, _, _| 1);
    let put = cluster.put(2, "key", "committed");
    cluster.await_reply(2, put);
    assert_eq!(cluster.replica(2).node().log().last(), forked);

    cluster.stop(1);
    cluster.restart(3);
    cluster.run_until("a halt", |cluster| cluster.replica(3).halt().is_some());
    assert!(cluster.replica(3).node().log().commit_index() < forked.index);
    assert_eq!(cluster.replica(3).halt(), Some(Halt::Identity(IdentityFault::OtherLog(id(2)))));
}
