//! Tests of terms: behaviours T1 to T3 (§5.1, §5.2).

use tenure_raft::{
    AppendReply, ClusterTime, Configuration, Event, Index, Message, ReadId, RoleKind, Round,
    Snapshot, SnapshotChunk, SnapshotReply, Term,
};

use crate::cluster::single::{Single, append, id};
use crate::cluster::{Cluster, n};

/// Returns a sample message of every kind.
fn one_of_each() -> Vec<Message> {
    let snapshot = Snapshot {
        last_included: id(1, 1),
        time: ClusterTime(0),
        configuration: Configuration::from_voters([n(1), n(2)]),
    };
    let read = ReadId(1);
    let round = Round(1);
    vec![
        Message::PreVote { proposed_term: Term(9), last: id(9, 1) },
        Message::PreVoteReply { proposed_term: Term(9), granted: true },
        Message::RequestVote { last: id(9, 1), leadership_transfer: false },
        Message::RequestVoteReply { granted: true },
        append(id(0, 0), &[1, 1], 2),
        Message::AppendEntriesReply(AppendReply::Accepted { match_index: Index(1) }),
        Message::AppendEntriesReply(AppendReply::Rejected { prev: id(1, 1), hint: id(0, 0) }),
        Message::Heartbeat { commit_index: Index(1), round, time: ClusterTime(0) },
        Message::HeartbeatReply { round, durable_index: None },
        Message::CommitNotice { commit_index: Index(1) },
        Message::InstallSnapshot {
            snapshot: Box::new(snapshot),
            chunk: SnapshotChunk { data: "x".into(), done: true, ..SnapshotChunk::default() },
        },
        Message::InstallSnapshotReply {
            last_included: id(1, 1),
            reply: SnapshotReply::Received { next_offset: 0, above: Index(0) },
        },
        Message::NewerTerm,
        Message::TimeoutNow,
        Message::ReadIndex { read },
        Message::ReadIndexReply { read, index: Some(Index(1)) },
        Message::DurableNotice { index: Index(1) },
        Message::ProvisionalReadIndex { read, index: Index(1) },
        Message::TermCheck { read },
        Message::TermCheckReply { read },
    ]
}

/// Each term has at most one leader. The term is a logical clock that is persisted and never
/// decreases, even after a crash.
///
/// Covers behaviour T1 (paper §5.1).
#[test]
fn t1_terms_number_the_leaders_and_only_grow() {
    let mut cluster = Cluster::new(3, 1);
    let mut latest = Term(0);
    for _ in 0..8 {
        let leader = cluster.await_leader();
        let term = cluster.node(leader).current_term();
        assert!(term > latest, "each leader has a term of its own");
        latest = term;
        assert_eq!(cluster.checkers.leader_of(term), Some(leader));
        cluster.crash(leader);
        cluster.run_for_ms(2_500);
        cluster.restart(leader);
        assert!(cluster.node(leader).current_term() >= term, "the term survives a crash");
    }
}

/// Every message carries its sender's term. A message of a lower term has no effect. A request of a
/// lower term, except TimeoutNow, gets a reply with the current term.
///
/// Covers behaviour T2 (paper §5.1).
#[test]
fn t2_a_message_of_an_old_term_has_no_effect() {
    for message in one_of_each() {
        let mut server = Single::new(3, &[1]);
        server.receive(
            2,
            6,
            Message::Heartbeat { commit_index: Index(0), round: Round(0), time: ClusterTime(0) },
        );
        let before = server.node.clone();
        let sent = server.receive(3, 5, message.clone());
        assert_eq!(server.node, before, "{message} of an old term changed something");
        let expects_response = message.is_request() && message != Message::TimeoutNow;
        assert_eq!(sent.len(), usize::from(expects_response), "{message}");
        assert!(sent.iter().all(|reply| reply.term == Term(6)), "it is answered with our term");
    }
}

/// A message of a higher term makes a leader step down and adopt that term.
///
/// Covers behaviour T2 (paper §5.1).
#[test]
fn t2_a_higher_term_makes_a_server_step_down() {
    for message in one_of_each() {
        let mut leader = Single::new(3, &[1]);
        let term = leader.lead();
        assert_eq!(leader.node.role(), RoleKind::Leader);
        leader.receive(2, term.0 + 1, message.clone());
        // The exception, thesis §4.2.3 and §9.6: vote requests are refused while a leader is alive.
        let disturbs = matches!(message, Message::PreVote { .. } | Message::RequestVote { .. });
        if disturbs {
            assert_eq!(
                (leader.node.role(), leader.node.current_term()),
                (RoleKind::Leader, term),
                "{message}"
            );
        } else {
            let asked_to_campaign = message == Message::TimeoutNow;
            let expected = if asked_to_campaign { RoleKind::Candidate } else { RoleKind::Follower };
            assert_eq!(leader.node.role(), expected, "{message}");
            assert!(leader.node.current_term() > term, "{message}");
            assert!(leader.events.iter().any(|event| matches!(event, Event::SteppedDown { .. })));
        }
    }
}

/// Only the leader of a term sends AppendEntries in that term, so receiving one proves that the
/// election is decided. A candidate of the same term becomes a follower.
///
/// Covers behaviour T3 (paper §5.2).
#[test]
fn t3_append_entries_prove_that_the_term_is_won() {
    let mut candidate = Single::new(3, &[1]);
    candidate.run_to_deadline();
    let grant = Message::PreVoteReply { proposed_term: Term(2), granted: true };
    candidate.receive(2, 1, grant);
    assert_eq!(candidate.node.role(), RoleKind::Candidate);
    assert_eq!(candidate.node.current_term(), Term(2));
    candidate.receive(3, 2, append(id(1, 1), &[2], 0));
    assert_eq!(candidate.node.role(), RoleKind::Follower);
    assert_eq!(candidate.node.leader_id(), Some(n(3)));
    assert_eq!(candidate.node.log().last(), id(2, 2), "and takes its entries");

    // A leader ignores messages from another leader of the same term.
    let mut leader = Single::new(3, &[1]);
    let term = leader.lead();
    let last = leader.node.log().last();
    assert_eq!(leader.receive(2, term.0, append(id(1, 1), &[term.0, term.0], 3)), []);
    assert_eq!((leader.node.role(), leader.node.log().last()), (RoleKind::Leader, last));
}
