//! Tests of the replicated state machine: behaviours M1 to M9 (§2).

use tenure_raft::{ClusterTime, Event, Message, ProposeError, Round, Term};

use crate::cluster::single::{Single, append, id};
use crate::cluster::{ClientResponse, Cluster, Machine, World, n};

/// Replicas run the same commands in the same order from the same initial state, so the initial
/// state and the log determine the state.
///
/// Covers behaviour M1 (paper §2).
#[test]
fn m1_initial_state_and_log_determine_the_state() {
    let mut cluster = Cluster::new(3, 1);
    cluster.world = World { delay_us: (100, 9_000), ..World::default() };
    let leader = cluster.await_leader();
    for round in 0..30 {
        cluster.propose(leader, &format!("append x {round}"));
        cluster.propose(leader, &format!("put y {round}"));
        cluster.run_for_ms(3);
    }
    let late = cluster.others(&[leader])[0];
    cluster.crash(late);
    cluster.restart(late);
    cluster.await_equal();
    let mut replayed = Machine::default();
    for entry in &cluster.disk(leader).entries {
        replayed.apply(entry);
    }
    assert!(
        replayed.get("x").starts_with("01234567891011"),
        "the commands were executed in their order"
    );
    for id in cluster.others(&[]) {
        assert_eq!(*cluster.machine(id), replayed, "{id}");
    }
}

/// Runs the crate's example, a replicated counter that survives the crash of its leader.
///
/// Covers behaviours M1 and M2.
#[test]
fn m1_the_example_counts_the_same_on_every_server() {
    super::counter::main();
}

/// Any replica can take over for one that failed.
///
/// Covers behaviour M2 (paper §2).
#[test]
fn m2_any_replica_can_take_over() {
    for successor in 1..=3 {
        let mut cluster = Cluster::new(3, successor);
        let first = cluster.await_leader();
        let put = cluster.propose(first, "put x 1");
        cluster.await_response(put);
        if first != n(successor) {
            cluster.transfer(first, n(successor));
            cluster.await_that(1_000, "the successor leads", |cluster| {
                cluster.leader() == Some(n(successor))
            });
        }
        // Also without a transfer: one of the remaining servers takes over.
        cluster.crash(n(successor));
        cluster.await_that(5_000, "another leads", |cluster| cluster.leader().is_some());
        let third = cluster.await_leader();
        assert_ne!(third, n(successor));
        let get = cluster.propose(third, "get x");
        assert_eq!(cluster.await_response(get), ClientResponse::Done("1".to_owned()));
    }
}

/// `propose` returns immediately with the index that the entry will have if it commits. The state
/// machine receives the committed entries in order, and only then does the client get its response.
/// A follower's rejection names the leader.
///
/// Covers behaviour M3 (Raft lab of MIT 6.824).
#[test]
fn m3_a_proposal_returns_at_once_and_completes_when_committed() {
    let mut server = Single::new(3, &[]);
    let not_yet = server.input(|node, now| node.propose(now, "put x 1".into()));
    assert_eq!(not_yet, Err(ProposeError::NotLeader { leader_id: None }));
    let term = server.lead().0;
    let first = server.propose("put x 1");
    let second = server.propose("put x 2");
    assert_eq!((first, second), (id(2, term), id(3, term)), "after the no-op entry of the term");
    server.finish_writes();
    assert_eq!(server.applied, [], "nothing is executed before a quorum has it");
    let accepted = Message::AppendEntriesReply(tenure_raft::AppendReply::Accepted {
        match_index: second.index,
    });
    server.receive(2, term, accepted);
    let applied: Vec<_> = server.applied.iter().map(|entry| entry.id).collect();
    assert_eq!(applied, [id(1, term), first, second], "each committed entry, in order");

    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.await_leader();
    let put = cluster.propose(leader, "put x 1");
    assert_eq!(cluster.operations[put].completion, None, "the entry may yet be lost");
    assert_eq!(cluster.await_response(put), ClientResponse::Done("1".to_owned()));
    let refused = cluster.try_propose(cluster.others(&[leader])[0], "put x 2");
    assert_eq!(refused, Err(ProposeError::NotLeader { leader_id: Some(leader) }));
}

/// A server that loses leadership notifies its waiting clients, and never responds to a client with
/// the result of another client's entry.
///
/// Covers behaviour M4 (paper §8).
#[test]
fn m4_no_client_gets_the_result_of_another_entry() {
    let mut cluster = Cluster::new(3, 1);
    let old = cluster.await_leader();
    cluster.isolate(old);
    let lost = cluster.propose(old, "put x old");
    let place = cluster.node(old).log().last();
    cluster.await_that(5_000, "the client is told", |cluster| {
        cluster.operations[lost].leadership_lost
    });
    assert_eq!(cluster.operations[lost].completion, None, "which proves nothing about the entry");
    let new = cluster.await_leader_among(&cluster.others(&[old]));
    let put = cluster.propose(new, "put x new");
    assert_eq!(cluster.await_response(put), ClientResponse::Done("new".to_owned()));
    cluster.network.heal();
    assert_eq!(
        cluster.await_response(lost),
        ClientResponse::NotDone,
        "another entry is committed at its index"
    );
    assert_ne!(cluster.checkers.committed[&place.index], place);
    assert_eq!(cluster.machine(old).get("x"), "new");
}

/// When appends are lost, the leader keeps the uncommitted entries and resends them until they
/// commit, even if no new entries follow.
///
/// Covers behaviour M5 (paper §5.3).
#[test]
fn m5_what_a_follower_missed_is_sent_again() {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.await_leader();
    cluster.await_equal();
    cluster.network.catch(|envelope| matches!(envelope.message, Message::AppendEntries { .. }));
    let operations = cluster.propose_all(leader, &["put x 1", "put x 2", "put y 3"]);
    cluster.run_for_ms(50);
    assert!(!cluster.network.caught.is_empty(), "the appends were lost");
    let log = cluster.node(leader).log();
    assert_eq!(log.last_index().0, log.commit_index().0 + 3, "uncommitted entries are kept");
    cluster.network.stop_catching();
    for operation in operations {
        assert!(
            matches!(cluster.await_response(operation), ClientResponse::Done(_)),
            "sent again until it arrived"
        );
    }
    cluster.await_equal();
    assert_eq!(cluster.machine(n(1)).get("x"), "2");
}

/// A follower may be behind and may have entries that never commit. But once a server has executed
/// a command at an index, no server ever executes another one there.
///
/// Covers behaviour M6 (paper §5.4.3).
#[test]
fn m6_entries_that_never_commit_are_never_executed() {
    let mut cluster = Cluster::new(5, 3);
    let old = cluster.await_leader();
    let follower = cluster.others(&[old])[0];
    let rest = cluster.others(&[old, follower]);
    cluster.partition(&[&[old, follower], &rest]);
    cluster.propose_all(old, &["put x lost", "put y lost"]);
    cluster.run_for_ms(50);
    let doomed = cluster.node(follower).log().last();
    assert_eq!(doomed, cluster.node(old).log().last(), "the follower holds them");
    let new = cluster.await_leader_among(&rest);
    cluster.propose_all(new, &["put x kept", "put z kept"]);
    cluster.run_for_ms(50);
    cluster.network.heal();
    cluster.await_equal();
    assert!(cluster.seen["truncated"] >= 2, "both gave up what was never committed");
    for id in cluster.others(&[]) {
        let values: Vec<String> = ["x", "y", "z"].map(|key| cluster.machine(id).get(key)).into();
        assert_eq!(values, ["kept", "", "kept"], "{id}");
    }
}

/// Followers are passive, and only the leader sends requests. A client may contact any server: a
/// follower returns the leader's id.
///
/// Covers behaviour M7 (paper §5.1).
#[test]
fn m7_followers_are_passive_and_know_the_leader() {
    let mut cluster = Cluster::new(5, 1);
    let leader = cluster.await_leader();
    cluster.run_for_ms(1_000);
    let since = cluster.now;
    for round in 0..20 {
        cluster.propose(leader, &format!("put x {round}"));
        cluster.run_for_ms(500);
    }
    let asks =
        cluster.network.sent.iter().filter(|sent| sent.at > since).map(|sent| &sent.envelope);
    for envelope in asks.filter(|envelope| envelope.message.is_request()) {
        assert_eq!(envelope.from, leader, "{envelope}");
    }
    for follower in cluster.others(&[leader]) {
        let refused = cluster.try_propose(follower, "put x 1");
        assert_eq!(refused, Err(ProposeError::NotLeader { leader_id: Some(leader) }));
    }
}

/// A read can go through the log like a write. Its result is the state at its entry's index.
///
/// Covers behaviour M8.
#[test]
fn m8_a_get_through_the_log_sees_all_earlier_writes() {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.await_leader();
    let operations =
        cluster.propose_all(leader, &["put x 1", "get x", "put x 2", "get x", "put x 3"]);
    let responses: Vec<ClientResponse> =
        operations.into_iter().map(|operation| cluster.await_response(operation)).collect();
    let expected = ["1", "1", "2", "2", "3"].map(|value| ClientResponse::Done(value.to_owned()));
    assert_eq!(responses, expected);
}

/// A follower applies entries only up to the commit index that the leader sends. Two concurrent
/// writes to one key are applied in the same order everywhere.
///
/// Covers behaviour M9 (paper §5.3).
#[test]
fn m9_a_follower_executes_only_what_the_leader_says_is_committed() {
    let mut follower = Single::new(3, &[]);
    follower.receive(2, 1, append(id(0, 0), &[1, 1, 1], 0));
    assert_eq!(follower.applied, [], "held, but not known to be committed");
    follower.receive(2, 1, append(id(3, 1), &[1], 2));
    assert_eq!(follower.applied.len(), 2);
    follower.receive(
        2,
        1,
        Message::Heartbeat { commit_index: id(3, 1).index, round: Round(0), time: ClusterTime(0) },
    );
    assert_eq!(follower.applied.len(), 3);
    assert!(follower.events.contains(&Event::CommitAdvanced { commit: id(3, 1) }));

    let mut cluster = Cluster::new(3, 2);
    let leader = cluster.await_leader();
    cluster.propose_all(leader, &["append x a", "append x b"]);
    cluster.await_equal();
    for id in cluster.others(&[]) {
        assert_eq!(cluster.machine(id).get("x"), "ab");
    }
    assert_eq!(cluster.highest_term(), Term(1));
}
