//! Tests of client interaction: behaviours L1, L3 and L4 (§8, thesis §3.10, §6).

use tenure_raft::{Message, NodeId, ProposeError, ReadError, RoleKind, Round, StepDownReason};

use crate::cluster::single::Single;
use crate::cluster::{ClientResponse, Cluster, Operation, Rng, World, linear, n};

/// Every operation appears to take effect once, at one instant between its call and its response.
/// Clients write and read on all servers while leaders change.
///
/// Covers behaviour L1 (paper §8).
#[test]
fn l1_what_clients_see_is_linearizable() {
    let mut informative_runs = 0;
    for seed in 0..40 {
        let mut dice = Rng::new(seed);
        let mut cluster = Cluster::new(3, seed);
        cluster.world =
            World { delay_us: (500, 40_000), disk_us: (500, 20_000), ..World::default() };
        for round in 0..40 {
            let id = n(dice.between(1, 3));
            if dice.percent(50) {
                let _ = cluster.try_propose(id, &format!("put x {round}"));
            } else {
                let _ = cluster.read(id, "x");
            }
            if dice.percent(10) {
                let victim = cluster.leader().unwrap_or(id);
                cluster.isolate(victim);
            }
            if dice.percent(20) {
                cluster.network.heal();
            }
            cluster.run_for_ms(dice.between(1, 400));
        }
        let mut puts = 0;
        let mut gets = 0;
        for operation in &cluster.operations {
            if matches!(operation.completion, Some((_, ClientResponse::Done(_)))) {
                if operation.command.starts_with("put") { puts += 1 } else { gets += 1 }
            }
        }
        informative_runs += u32::from(puts > 0 && gets > 0);
        assert_eq!(linear::check(&cluster.operations), Ok(()), "seed {seed}");
    }
    assert!(informative_runs >= 20, "only {informative_runs} runs completed a put and a get");
}

/// Returns the operations of a client that puts 1 and then 2 into `x`, and then reads `x`.
fn two_writes_and_a_read() -> [Operation; 3] {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.await_leader();
    for value in ["put x 1", "put x 2"] {
        let put = cluster.propose(leader, value);
        cluster.await_response(put);
    }
    let read = cluster.read(leader, "x").expect("it leads");
    assert_eq!(cluster.await_response(read), ClientResponse::Done("2".to_owned()));
    assert_eq!(linear::check(&cluster.operations), Ok(()));
    cluster.operations.try_into().expect("three operations")
}

/// Returns `operation` with another response, which arrives at the same time.
fn with_response(operation: Operation, response: ClientResponse) -> Operation {
    let (at, _) = operation.completion.expect("answered");
    Operation { completion: Some((at, response)), ..operation }
}

/// The linearizability check of these tests detects a stale read.
///
/// Covers behaviour L1.
#[test]
fn l1_a_stale_read_is_noticed() {
    let [first, second, read] = two_writes_and_a_read();
    let read = with_response(read, ClientResponse::Done("1".to_owned()));
    linear::check(&[first, second, read]).expect_err("1 was overwritten before the read began");
}

/// The linearizability check detects the loss of an acknowledged write. A write of unknown outcome
/// may be lost.
///
/// Covers behaviour L1.
#[test]
fn l1_a_lost_write_is_noticed() {
    let [write, _, read] = two_writes_and_a_read();
    let read = with_response(read, ClientResponse::Done(String::new()));
    linear::check(&[write.clone(), read.clone()]).expect_err("x was written before the read began");
    let write = with_response(write, ClientResponse::Unknown);
    assert_eq!(linear::check(&[write, read]), Ok(()));
}

/// The linearizability check detects a read of a write that was reported as not executed. A write
/// of unknown outcome may be read.
///
/// Covers behaviour L1.
#[test]
fn l1_a_read_of_a_failed_write_is_noticed() {
    let [_, write, read] = two_writes_and_a_read();
    let failed = with_response(write.clone(), ClientResponse::NotDone);
    linear::check(&[failed, read.clone()]).expect_err("2 was never written");
    let unknown = with_response(write, ClientResponse::Unknown);
    assert_eq!(linear::check(&[unknown, read]), Ok(()));
}

/// A read need not enter the log, but the leader must exchange heartbeats with a majority before it
/// responds. A deposed leader's state is stale, and its reads fail.
///
/// Covers behaviour L3 (paper §8).
#[test]
fn l3_a_leader_that_was_replaced_serves_no_read() {
    let mut cluster = Cluster::new(5, 1);
    let old = cluster.await_leader();
    let put = cluster.propose(old, "put x old");
    cluster.await_response(put);
    cluster.await_equal();
    // Partition the old leader and one follower from the majority. The reads begin before either of
    // them times out.
    let companion = cluster.others(&[old])[0];
    let majority = cluster.others(&[old, companion]);
    cluster.partition(&[&[old, companion], &majority]);
    let read = cluster.read(old, "x").expect("it believes that it leads");
    let forwarded = cluster.read(companion, "x").expect("it believes so as well");
    let new = cluster.await_leader_among(&majority);
    let put = cluster.propose(new, "put x new");
    cluster.await_response(put);
    assert_eq!(
        cluster.machine(old).get("x"),
        "old",
        "read from its state at once it would be stale"
    );
    cluster.run_for_ms(5_000);
    for read in [read, forwarded] {
        assert_eq!(
            cluster.operations[read].response(),
            ClientResponse::NotDone,
            "it says that it cannot tell"
        );
    }
    assert_eq!(cluster.read(old, "x"), Err(ReadError::NoLeader));
    let read = cluster.read(new, "x").expect("it leads");
    assert_eq!(cluster.await_response(read), ClientResponse::Done("new".to_owned()));
}

/// Only heartbeats sent after a read arrived can confirm it. Replies to earlier heartbeats do not.
///
/// Covers behaviour L3 (thesis §6.4).
#[test]
fn l3_replies_to_earlier_heartbeats_confirm_nothing() {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.await_leader();
    cluster.await_equal();
    let earlier = cluster.read(leader, "x").expect("it leads");
    cluster.await_response(earlier);
    cluster.run_for_ms(500);
    // Hold back the replies to the current heartbeats.
    cluster.network.catch(|envelope| matches!(envelope.message, Message::HeartbeatReply { .. }));
    cluster.run_for_ms(300);
    let stale = std::mem::take(&mut cluster.network.caught);
    assert!(stale.len() >= 4);
    let read = cluster.read(leader, "x").expect("it leads");
    for envelope in stale {
        cluster.deliver(envelope);
    }
    assert_eq!(cluster.operations[read].completion, None, "they were sent before the read came");
    cluster.network.stop_catching();
    let fresh = std::mem::take(&mut cluster.network.caught);
    let took_us = cluster.now;
    cluster.run_for_ms(3);
    for envelope in fresh {
        cluster.deliver(envelope);
    }
    assert_eq!(cluster.await_response(read), ClientResponse::Done(String::new()));
    assert!(cluster.now.since_us(took_us) < 150_000);
}

/// A reply to a heartbeat round that has not begun confirms no read.
///
/// Covers behaviour L3.
#[test]
fn l3_reply_to_a_future_round_confirms_no_read() {
    let mut leader = Single::new(3, &[1]);
    let term = leader.lead().0;
    let accepted =
        tenure_raft::AppendReply::Accepted { match_index: leader.node.log().last_index() };
    leader.receive(2, term, Message::AppendEntriesReply(accepted));
    leader.receive(2, term, Message::HeartbeatReply { round: Round(99), durable_index: None });
    leader.input(tenure_raft::Node::read_index).expect("it leads");
    assert_eq!(leader.reads_ready, []);
    leader.receive(2, term, Message::HeartbeatReply { round: Round(2), durable_index: None });
    assert_eq!(leader.reads_ready, [], "nor while another one is in flight");
    leader.receive(2, term, Message::HeartbeatReply { round: Round(1), durable_index: None });
    assert_eq!(leader.reads_ready.len(), 1);
}

/// A new leader serves no read until it has committed the no-op entry of its term. Before that it
/// does not know which of its entries are committed.
///
/// Covers behaviour L3 (paper §8).
#[test]
fn l3_no_read_before_the_no_op_entry_of_the_term() {
    let mut cluster = Cluster::new(3, 1);
    let old = cluster.await_leader();
    // The write is committed and acknowledged, but the commit index reaches no follower.
    cluster.await_equal();
    cluster.network.catch(|envelope| {
        matches!(envelope.message, Message::CommitNotice { .. } | Message::Heartbeat { .. })
    });
    let put = cluster.propose(old, "put x 1");
    assert_eq!(cluster.await_response(put), ClientResponse::Done("1".to_owned()));
    let last = cluster.node(old).log().last();
    cluster.crash(old);
    // The new leader wins, and its appends are lost for a while: it cannot commit its no-op entry.
    cluster.network.catch(|envelope| matches!(envelope.message, Message::AppendEntries { .. }));
    cluster.await_that(5_000, "another leads", |cluster| cluster.leader().is_some());
    let new = cluster.leader().expect("awaited");
    assert!(
        cluster.node(new).log().commit_index() < last.index,
        "it does not know that {last} is committed"
    );
    let read = cluster.read(new, "x").expect("it leads");
    cluster.run_for_ms(500);
    assert_eq!(cluster.operations[read].completion, None, "nothing would be wrong: x is 1");
    cluster.network.stop_catching();
    assert_eq!(cluster.await_response(read), ClientResponse::Done("1".to_owned()));
}

/// Concurrent reads share one round of heartbeats, and a follower serves reads from its own state
/// once it has applied the read index (thesis §6.4).
///
/// Covers behaviour L3.
#[test]
fn l3_reads_share_rounds_and_followers_serve_them() {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.await_leader();
    let put = cluster.propose(leader, "put x 1");
    cluster.await_response(put);
    cluster.run_for_ms(50);
    let mark = cluster.network.mark();
    let reads: Vec<_> = (0..100).map(|_| cluster.read(leader, "x").expect("it leads")).collect();
    for read in reads {
        assert_eq!(cluster.await_response(read), ClientResponse::Done("1".to_owned()));
    }
    let requests = cluster.network.requests_since(mark);
    assert!(requests <= 6, "{requests} heartbeats for 100 reads");
    for follower in cluster.others(&[leader]) {
        let put = cluster.propose(leader, &format!("put x {follower}"));
        cluster.await_response(put);
        let read = cluster.read(follower, "x").expect("it follows");
        assert_eq!(
            cluster.await_response(read),
            ClientResponse::Done(follower.to_string()),
            "not what it had before"
        );
    }
}

/// Leadership can be transferred to a given server, quickly and without losing anything.
///
/// Covers behaviour L4 (thesis §3.10).
#[test]
fn l4_leadership_is_transferred_to_the_target() {
    let mut cluster = Cluster::new(3, 1);
    let mut leader = cluster.await_leader();
    for target in [n(1), n(2), n(3), n(2), n(1)] {
        if target == leader {
            continue;
        }
        // The target lacks these entries when the transfer starts, so it must be brought up to date
        // first.
        let operations = cluster.propose_all(leader, &["append x 1", "append x 2"]);
        cluster.transfer(leader, target);
        let refused = cluster.try_propose(leader, "append x lost");
        assert_eq!(refused, Err(ProposeError::TransferInProgress { target }));
        let took_us = cluster
            .await_that(1_000, "the target leads", |cluster| cluster.leader() == Some(target));
        assert!(took_us < 20_000, "in a few messages, not after a timeout: {took_us} µs");
        for operation in operations {
            assert!(matches!(cluster.await_response(operation), ClientResponse::Done(_)));
        }
        leader = cluster.await_leader();
        cluster.await_equal();
    }
    assert_eq!(cluster.machine(leader).get("x").len() % 2, 0);
    assert!(!cluster.machine(leader).get("x").contains("lost"));
}

/// A transfer to a server that cannot take over is aborted, and the leader continues.
///
/// Covers behaviour L4 (thesis §3.10).
#[test]
fn l4_a_failed_transfer_is_aborted() {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.await_leader();
    let target: NodeId = cluster.others(&[leader])[0];
    cluster.crash(target);
    cluster.transfer(leader, target);
    cluster.run_for_ms(cluster.options.election_timeout_us / 1_000 + 1);
    assert_eq!(cluster.node(leader).role(), RoleKind::Leader);
    assert_eq!(cluster.seen["transfer aborted"], 1);
    let put = cluster.propose(leader, "put x 1");
    assert_eq!(cluster.await_response(put), ClientResponse::Done("1".to_owned()));
}

/// A target that catches up just before the deadline still gets the time for an election.
#[test]
fn l4_a_transfer_is_not_aborted_right_after_timeout_now() {
    let mut leader = Single::new(3, &[1]);
    let term = leader.lead().0;
    let match_index = leader.propose("put x 1").index;
    leader.finish_writes();
    leader.input(|node, now| node.transfer_leadership_within(now, n(2), 1)).expect("it leads");
    let accepted = tenure_raft::AppendReply::Accepted { match_index };
    let sent = leader.receive(2, term, Message::AppendEntriesReply(accepted));
    assert!(sent.iter().any(|it| it.message == Message::TimeoutNow), "{sent:?}");
    leader.run_to_deadline();
    assert!(!leader.events.contains(&tenure_raft::Event::TransferAborted { target: n(2) }));
}

/// A leader whose own disk has stalled steps down, even though its followers respond.
#[test]
fn l4_a_leader_whose_disk_stalls_steps_down() {
    let mut leader = Single::new(3, &[1]);
    let term = leader.lead();
    leader.finish_writes();
    let match_index = leader.propose("put x 1").index;
    let asked = leader.now;
    while leader.node.role() == RoleKind::Leader && leader.now.since_us(asked) < 10_000_000 {
        for other in [2, 3] {
            let stored = tenure_raft::AppendReply::Accepted { match_index };
            leader.receive_only(other, term.0, Message::AppendEntriesReply(stored));
        }
        leader.run_to_deadline();
    }
    let stalled = tenure_raft::Event::SteppedDown { term, reason: StepDownReason::DiskStalled };
    assert!(leader.events.contains(&stalled), "{:?}", leader.events);
    assert_eq!(leader.now.since_us(asked), tenure_raft::Options::default().disk_stall_timeout_us);
}
