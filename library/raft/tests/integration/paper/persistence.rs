//! Tests of persistence: behaviours P1 and P2 (§5.1, figure 2, §7).

use tenure_raft::{
    AppendReply, ClusterTime, Configuration, HardState, Index, Message, Options, RoleKind, Round,
    Snapshot, SnapshotChunk, Term,
};
use tenure_raft_driver::Job;

use crate::cluster::single::{Single, append, id, to};
use crate::cluster::{ClientResponse, Cluster, Image, n};

/// Term, vote and log are on disk before any message that depends on them is sent. Only a leader's
/// AppendEntries are sent in parallel with its disk write.
///
/// Covers behaviour P1 (paper figure 2).
#[test]
fn p1_no_message_is_sent_before_its_state_is_durable() {
    // A voter's reply waits for the vote and the term.
    let mut voter = Single::new(3, &[1]);
    voter.receive_only(2, 5, Message::RequestVote { last: id(1, 1), leadership_transfer: false });
    assert_eq!(voter.sent, []);
    // A follower's acknowledgement waits for the entries.
    let mut follower = Single::new(3, &[1]);
    follower.receive(
        2,
        1,
        Message::Heartbeat { commit_index: Index(0), round: Round(0), time: ClusterTime(0) },
    );
    follower.sent.clear();
    follower.receive_only(2, 1, append(id(1, 1), &[1, 1], 3));
    assert_eq!(follower.sent.len(), 0, "not acknowledged");
    assert_eq!(follower.applied.len(), 1, "nor executed, but for what was durable before");
    follower.receive_only(2, 1, append(id(1, 1), &[1], 0));
    assert_eq!(follower.sent.len(), 0, "a doubled append does not vouch for the write either");
    follower.finish_writes();
    assert_eq!(follower.sent.len(), 2);
    assert_eq!(follower.applied.len(), 3);
    // A candidate's requests wait for its term and its own vote.
    let mut candidate = Single::new(3, &[1]);
    candidate.run_to_deadline();
    candidate.sent.clear();
    candidate.receive_only(2, 1, Message::PreVoteReply { proposed_term: Term(2), granted: true });
    assert_eq!((candidate.node.role(), candidate.sent.len()), (RoleKind::Candidate, 0));
    for voter in [2, 3] {
        candidate.receive_only(voter, 2, Message::RequestVoteReply { granted: true });
    }
    assert_eq!(
        candidate.node.role(),
        RoleKind::Candidate,
        "its own vote is not known to be durable yet"
    );
    candidate.finish_writes();
    assert_eq!(candidate.node.role(), RoleKind::Leader);
    // A leader's own entries count for a commit only once its own disk has them (thesis §10.2.1).
    let mut leader = Single::new(3, &[1]);
    let term = leader.lead().0;
    leader.sent.clear();
    let entry = leader.propose("put x 1");
    leader.receive_only(
        2,
        term,
        Message::AppendEntriesReply(AppendReply::Accepted { match_index: id(2, 1).index }),
    );
    assert!(
        to(&leader.sent, 2).iter().any(|message| matches!(message, Message::AppendEntries { .. }))
    );
    leader.receive_only(
        2,
        term,
        Message::AppendEntriesReply(AppendReply::Accepted { match_index: entry.index }),
    );
    assert!(leader.node.log().commit_index() < entry.index, "one of three disks");
    leader.finish_writes();
    assert_eq!(leader.node.log().commit_index(), entry.index);
}

/// The term, the vote and all acknowledged entries survive a crash of every server.
///
/// Covers behaviour P1.
#[test]
fn p1_term_vote_and_log_survive_a_crash() {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.await_leader();
    let operations = cluster.propose_all(leader, &["put x 1", "put x 2"]);
    for operation in operations {
        cluster.await_response(operation);
    }
    cluster.await_equal();
    let before: Vec<(HardState, u64)> = cluster
        .up()
        .map(|id| (cluster.node(id).status().hard_state, cluster.node(id).log().last_index().0))
        .collect();
    for id in cluster.others(&[]) {
        cluster.crash(id);
    }
    for id in cluster.others(&[]) {
        cluster.restart(id);
    }
    let after: Vec<(HardState, u64)> = cluster
        .up()
        .map(|id| (cluster.node(id).status().hard_state, cluster.node(id).log().last_index().0))
        .collect();
    assert_eq!(before, after);
    let leader = cluster.await_leader();
    let get = cluster.propose(leader, "get x");
    assert_eq!(cluster.await_response(get), ClientResponse::Done("2".to_owned()));
}

/// If an entry is truncated while its disk write is in flight, the completion of that write does
/// not mark the index as durable, even if a later leader has restored the same entry.
///
/// Covers behaviour P1.
#[test]
fn p1_a_stale_write_does_not_make_a_rewritten_index_durable() {
    let mut follower = Single::new(5, &[1]);
    follower.receive(2, 2, append(id(1, 1), &[2], 0));
    follower.receive_only(2, 2, append(id(2, 2), &[2], 0));
    follower.receive_only(3, 3, append(id(2, 2), &[3], 0));
    // The leader of term 4 restores exactly the entry of the first write.
    follower.receive_only(4, 4, append(id(2, 2), &[2], 0));
    follower.sent.clear();
    follower.finish_write_and_lose_its_messages();
    follower.receive_only(4, 4, append(id(3, 2), &[], 0));
    assert_eq!(
        follower.node.log().persisted_index(),
        Index(2),
        "3@2 is on disk, but about to be overwritten"
    );
    assert_eq!(to(&follower.sent, 4), Vec::<&Message>::new());
    follower.finish_writes();
    assert_eq!(follower.node.log().persisted_index(), Index(3));
}

/// A crashed server that restarts catches up from the leader's log.
///
/// Covers behaviour P2 (paper §5.5).
#[test]
fn p2_a_crashed_server_catches_up_by_the_log() {
    let mut cluster = Cluster::new(3, 1);
    // Keep so little in memory that the missing entries must be read from the leader's disk.
    cluster.options.max_recent_bytes = 100;
    for id in cluster.others(&[]) {
        cluster.crash(id);
        cluster.restart(id);
    }
    let leader = cluster.await_leader();
    let late = cluster.others(&[leader])[0];
    cluster.crash(late);
    for round in 0..100 {
        cluster.propose(leader, &format!("put x{round} {round}"));
        cluster.run_for_ms(1);
    }
    cluster.run_for_ms(10_000);
    cluster.restart(late);
    let took_us = cluster
        .await_that(2_000, "it has caught up", |cluster| cluster.machine(late).get("x99") == "99");
    assert!(took_us < 200_000, "within two heartbeats: {took_us} µs");
    assert_eq!(cluster.machine(late), cluster.machine(leader));
    assert!(!cluster.seen.contains_key("snapshot installed"));
    assert!(cluster.seen["entries loaded"] > 0);
}

/// A restarted server whose missing entries have been compacted catches up from a snapshot, sent in
/// chunks.
///
/// Covers behaviour P2 (paper §7).
#[test]
fn p2_a_crashed_server_catches_up_by_a_snapshot() {
    let mut cluster = Cluster::new(3, 1);
    cluster.options.snapshot_chunk_bytes = 100;
    for id in cluster.others(&[]) {
        cluster.crash(id);
        cluster.restart(id);
    }
    let leader = cluster.await_leader();
    let late = cluster.others(&[leader])[0];
    cluster.crash(late);
    for round in 0..100 {
        cluster.propose(leader, &format!("put x{round} {round}"));
        cluster.run_for_ms(1);
    }
    cluster.run_for_ms(100);
    for id in cluster.up().collect::<Vec<_>>() {
        cluster.compact(id);
    }
    let after = cluster.propose(leader, "put after 1");
    cluster.await_response(after);
    cluster.restart(late);
    cluster.await_equal();
    assert_eq!(cluster.seen["snapshot installed"], 1);
    assert_eq!(cluster.machine(late), cluster.machine(leader));
    assert!(
        cluster.node(late).log().first_index() > Index(100),
        "the log begins behind the snapshot"
    );
    // The restarted server counts towards the quorum again: the leader needs no other follower.
    cluster.crash(cluster.others(&[leader, late])[0]);
    let put = cluster.propose(leader, "put last 1");
    assert_eq!(cluster.await_response(put), ClientResponse::Done("1".to_owned()));
    // The installed snapshot survives the next crash.
    cluster.crash(late);
    cluster.restart(late);
    assert_eq!(cluster.machine(late).get("x99"), "99");
}

/// A snapshot must not replace the state while an entry is being applied to it.
///
/// Covers behaviour P2.
#[test]
fn p2_a_snapshot_waits_for_the_entries_being_applied() {
    let mut follower = Single::new(3, &[1, 1]);
    follower.applies_slowly = true;
    follower.receive(2, 1, append(id(2, 1), &[], 2));
    assert_eq!(follower.applied.len(), 2, "they are being applied");
    let configuration = follower.node.configuration().clone();
    let snapshot =
        Box::new(Snapshot { last_included: id(9, 1), time: ClusterTime(0), configuration });
    let chunk = SnapshotChunk { data: "x".into(), done: true, ..SnapshotChunk::default() };
    let message = Message::InstallSnapshot { snapshot: snapshot.clone(), chunk };
    follower.receive(2, 1, message);
    follower.finish(Job::StoreChunk);
    assert_eq!(follower.installing, []);
    follower.finish(Job::Apply);
    assert_eq!(follower.installing.first(), Some(&*snapshot));
    follower.finish(Job::Install);
    assert_eq!(follower.node.log().last_applied(), Index(9));
}

/// A follower with a stalled disk stops accepting snapshot chunks once its queue reaches
/// `max_inflight_messages` or `max_inflight_bytes`, even if the leader keeps sending in new terms.
///
/// Covers behaviour P2.
#[test]
fn p2_at_most_one_window_of_snapshot_chunks_waits_for_the_disk() {
    const CHUNK_BYTES: usize = 1_000;
    for (max_inflight_messages, max_inflight_bytes, most) in [(4, 1 << 20, 4), (256, 2_500, 3)] {
        let options = Options { max_inflight_messages, max_inflight_bytes, ..Options::default() };
        let image = Image::new(Configuration::from_voters((1..=3).map(n))).with_terms(&[1]);
        let mut follower = Single::with_image(&image, options);
        let configuration = follower.node.configuration().clone();
        let snapshot =
            Box::new(Snapshot { last_included: id(9, 1), time: ClusterTime(0), configuration });
        let send_next = |follower: &mut Single, term: u64| {
            let offset = (follower.storing.len() * CHUNK_BYTES) as u64;
            let data = vec![7; CHUNK_BYTES].into();
            let chunk = SnapshotChunk { offset, data, ..SnapshotChunk::default() };
            follower.receive(
                2,
                term,
                Message::InstallSnapshot { snapshot: snapshot.clone(), chunk },
            );
        };
        for term in 2..10 {
            send_next(&mut follower, term);
        }
        assert_eq!(follower.storing.len(), most);
        // Once a chunk is stored, the follower accepts the next one.
        follower.finish(Job::StoreChunk);
        send_next(&mut follower, 9);
        assert_eq!(follower.storing.len(), most + 1);
    }
}

/// If a server enters a later term, replies that still wait for its disk are not sent: their term
/// is over, and their entries may be about to be replaced.
///
/// Covers behaviour P1.
#[test]
fn p1_pending_replies_of_an_old_term_are_dropped() {
    let mut follower = Single::new(3, &[1]);
    follower.receive(2, 1, append(id(1, 1), &[], 0));
    follower.receive_only(2, 1, append(id(1, 1), &[1], 0));
    follower.receive_only(2, 1, append(id(1, 1), &[1], 0));
    follower.run_to_deadline();
    follower.receive_only(3, 1, Message::PreVoteReply { proposed_term: Term(2), granted: true });
    follower.receive_only(3, 2, append(id(1, 1), &[2], 0));
    follower.sent.clear();
    follower.finish_write_and_lose_its_messages();
    follower.finish_writes();
    assert_eq!(
        to(&follower.sent, 2).len(),
        1,
        "only the question for its vote: {:?}",
        follower.sent
    );
}

/// A vote that was lost in a crash before it was durable has never been sent, so the server may
/// vote again in that term.
///
/// Covers behaviour P1.
#[test]
fn p1_an_unpersisted_vote_is_not_granted() {
    let request = Message::RequestVote { last: id(1, 1), leadership_transfer: false };
    let mut voter = Single::new(3, &[1]);
    voter.receive_only(2, 5, request.clone());
    assert_eq!(voter.sent, [], "so nobody can have counted it");
    let image = Image::new(voter.node.configuration().clone()).with_terms(&[1]);
    let mut restarted = Single::with_image(&image, Options::default());
    let reply = restarted.receive(3, 5, request);
    assert_eq!(to(&reply, 3), [&Message::RequestVoteReply { granted: true }]);
    assert_eq!(restarted.node.status().hard_state.voted_for, Some(n(3)));
}
