//! Messages from servers that are not members, or from members of another version.

use bytes::Bytes;
use tenure_kv::Written;
use tenure_raft::{
    ClusterTime, Entry, EntryId, Envelope, Index, LogSlice, Message, NodeId, Payload, Round,
    Snapshot, SnapshotChunk, Term,
};
use tenure_replica::{
    ChangeMembers, Failure, Forward, ForwardRefusal, ForwardRefused, MemberChange, Options,
    PeerMessage, Reply, RequestId,
};
use tenure_store::{Command, PutRequest};

use crate::harness::{Cluster, id};

const UNKNOWN_PEER: u64 = 9;

/// Encodes `command` as the payload of a log entry, with a forged proposal id made of `member`,
/// `incarnation` (which identifies one start of that member) and `attempt`.
fn command_of(member: u64, incarnation: u64, attempt: u64, command: &Command) -> Bytes {
    let mut bytes = vec![1, 1, 0, 0];
    for number in [member, incarnation, attempt] {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    command.encode(&mut bytes);
    bytes.into()
}

fn put(key: &'static str) -> Command {
    Command::put(PutRequest {
        key: key.into(),
        value: "of an unknown peer".into(),
        ..PutRequest::default()
    })
}

fn raft(to: u64, term: Term, message: Message) -> PeerMessage {
    PeerMessage::Raft(Envelope { from: id(UNKNOWN_PEER), to: id(to), term, message })
}

/// Returns messages from a non-member that would do harm if member `to` accepted them.
fn lies(cluster: &Cluster, to: u64) -> Vec<PeerMessage> {
    let node = cluster.replica(to).node();
    let term = node.current_term();
    let log = node.log();
    let last = log.last();
    let commit_index = log.commit_index();
    let next = Term(term.0 + 1);
    let payload = Payload::Command(command_of(UNKNOWN_PEER, 1, 1, &put("lie")));
    let entry = Entry { id: EntryId::new(last.index.next(), next), time: ClusterTime(0), payload };
    let slice = LogSlice::parse(last, vec![entry]).unwrap();
    let far = EntryId::new(Index(1 << 40), next);
    let snapshot = Snapshot {
        last_included: far,
        time: ClusterTime(0),
        configuration: node.configuration().clone(),
    };
    let lie =
        SnapshotChunk { data: Bytes::from_static(b"lie"), done: true, ..SnapshotChunk::default() };
    let vote = |leadership_transfer| Message::RequestVote { last: far, leadership_transfer };
    let consensus = [
        vote(false),
        vote(true),
        Message::PreVote { proposed_term: Term(term.0 + 2), last: far },
        Message::AppendEntries { slice, leader_commit: last.index.next() },
        Message::Heartbeat { commit_index: last.index, round: Round(1), time: ClusterTime(0) },
        Message::HeartbeatReply { round: Round(u64::MAX), durable_index: None },
        Message::CommitNotice { commit_index },
        Message::InstallSnapshot { snapshot: Box::new(snapshot), chunk: lie },
        Message::TimeoutNow,
    ];
    let mut lies: Vec<PeerMessage> = [term, next]
        .iter()
        .flat_map(|&term| consensus.iter().map(move |it| raft(to, term, it.clone())))
        .collect();
    let commands = vec![command_of(UNKNOWN_PEER, 1, 1, &put("lie"))];
    lies.push(PeerMessage::Forward(Forward { term, incarnation: 1, oldest_attempt: 1, commands }));
    let change = MemberChange::Remove { id: id(to % 3 + 1) };
    lies.push(PeerMessage::ChangeMembers(ChangeMembers {
        caller: None,
        term,
        incarnation: 1,
        number: RequestId(1),
        change,
        force: true,
    }));
    for why in [ForwardRefusal::NotLeader, ForwardRefusal::Overloaded, ForwardRefusal::Unsupported]
    {
        let incarnation = cluster.replica(to).identity().incarnation;
        lies.push(PeerMessage::ForwardRefused(ForwardRefused {
            term,
            incarnation,
            attempts: vec![1, 2, 3, 4],
            why,
        }));
    }
    lies
}

#[test]
fn an_unknown_peer_changes_nothing_where_there_is_a_leader() {
    let mut cluster = Cluster::new(Options::default());
    let leader = cluster.await_leader();
    let request = cluster.put(leader, "key", "value");
    cluster.await_reply(leader, request);
    cluster.run_until("all know all", |cluster| {
        let commits = cluster.replicas().map(|replica| replica.node().log().commit_index());
        commits.collect::<std::collections::BTreeSet<_>>().len() == 1
    });
    // Keep a write pending, to check that a non-member's refusals of its forward are ignored.
    cluster.set_network(|_, _, message| usize::from(!matches!(message, PeerMessage::Forward(_))));
    let follower = leader % 3 + 1;
    let waiting = cluster.put(follower, "key", "new value");
    cluster.tick();
    let status = |cluster: &Cluster| -> Vec<_> {
        cluster.replicas().map(tenure_kv::Replica::status).collect()
    };
    let before = status(&cluster);
    for to in 1..=3 {
        for lie in lies(&cluster, to) {
            cluster.deliver(UNKNOWN_PEER, to, lie.clone());
            assert_eq!(status(&cluster), before, "n{to} was told {lie:?}");
        }
    }
    cluster.set_network(|_, _, _| 1);
    let reply = cluster.await_reply(follower, waiting);
    assert!(matches!(reply, Reply::Write(Ok(Written { result: Ok(_), .. }))), "{reply:?}");
    assert_eq!(cluster.get_versioned(leader, "key"), Some(("new value".to_owned(), 2)));
    assert_eq!(cluster.get(leader, "lie"), None);
    assert_eq!(cluster.leader(), Some(leader));
}

/// A member that has had no leader for several election timeouts accepts Raft messages from unknown
/// peers, but no other messages. It may be so far behind that it knows none of the current members,
/// and must still be able to catch up (thesis §4.2.2).
#[test]
fn a_leaderless_member_accepts_only_raft_messages_from_unknown_peers() {
    let mut cluster = Cluster::new(Options::default());
    let leader = cluster.await_leader();
    let alone = leader % 3 + 1;
    cluster.cut_off(alone);
    let timeout_us = Options::default().raft.election_timeout_us;
    let hears = |cluster: &Cluster, lie: &PeerMessage| {
        cluster.replica(alone).listens_to(cluster.now(), id(UNKNOWN_PEER), lie)
    };
    for (us, is_heard) in [(3 * timeout_us, false), (2 * timeout_us, true)] {
        for _ in 0..us / 1_000 {
            cluster.tick();
        }
        for lie in lies(&cluster, alone) {
            let is_consensus = matches!(lie, PeerMessage::Raft(_));
            assert_eq!(hears(&cluster, &lie), is_heard && is_consensus, "{lie:?}");
        }
    }
    // Once there is a leader, non-members are ignored again.
    cluster.heal();
    cluster.await_leader();
    let heartbeat = raft(
        alone,
        Term(9),
        Message::Heartbeat { commit_index: Index(0), round: Round(0), time: ClusterTime(0) },
    );
    assert!(!hears(&cluster, &heartbeat));
}

/// Intercepts the `Forward` messages that are sent during one tick, and delivers them with each
/// command replaced by the result of `with`. The arguments of `with` are the fields of the
/// command's `ProposalId`.
fn replace_forwards(cluster: &mut Cluster, with: impl Fn(NodeId, u64, u64) -> Bytes) {
    let captured = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
    let kept = captured.clone();
    cluster.set_network(move |from, to, message| match message {
        PeerMessage::Forward(forward) => {
            kept.borrow_mut().push((from, to, forward.clone()));
            0
        }
        PeerMessage::Raft(_)
        | PeerMessage::ForwardRefused(_)
        | PeerMessage::ForwardProbe(_)
        | PeerMessage::ForwardMissing(_)
        | PeerMessage::ChangeMembers(_)
        | PeerMessage::MembersChanged(_)
        | PeerMessage::DiskSpace { .. }
        | PeerMessage::Repair(_)
        | PeerMessage::Takeover(_)
        | PeerMessage::ExtendTimers(_)
        | PeerMessage::Placement(_)
        | PeerMessage::ExtendTimersReply(_)
        | PeerMessage::LogMatch(_)
        | PeerMessage::StateHash { .. }
        | PeerMessage::Acknowledged(_) => 1,
    });
    cluster.tick();
    for (from, to, mut forward) in captured.take() {
        for command in &mut forward.commands {
            let attempt = u64::from_le_bytes(command[20..28].try_into().unwrap());
            *command = with(id(from), forward.incarnation, attempt);
        }
        cluster.deliver(from, to, PeerMessage::Forward(forward));
    }
    cluster.set_network(|_, _, _| 1);
}

#[test]
fn a_forward_that_the_leader_cannot_execute_is_certainly_not_done() {
    let mut cluster = Cluster::new(Options::default());
    let leader = cluster.await_leader();
    let follower = leader % 3 + 1;
    // An unknown command type, a newer encoding version, and an invalid command (an empty key).
    let unknown = |member: NodeId, incarnation, attempt| {
        let mut bytes = command_of(member.as_u64(), incarnation, attempt, &put("key")).to_vec();
        bytes[28] = 0xff;
        Bytes::from(bytes)
    };
    let newer = |member: NodeId, incarnation, attempt| {
        let mut bytes = command_of(member.as_u64(), incarnation, attempt, &put("key")).to_vec();
        bytes[0] = 2;
        Bytes::from(bytes)
    };
    let wrong = |member: NodeId, incarnation, attempt| {
        command_of(member.as_u64(), incarnation, attempt, &put(""))
    };
    let last = |cluster: &Cluster| cluster.replica(leader).node().log().last();
    for command in [&unknown as &dyn Fn(NodeId, u64, u64) -> Bytes, &newer, &wrong] {
        let request = cluster.put(follower, "key", "value");
        let before = last(&cluster);
        replace_forwards(&mut cluster, command);
        let Reply::Write(Err(failure)) = cluster.await_reply(follower, request) else {
            panic!("it cannot be done")
        };
        assert_eq!((failure, failure.is_certainly_not_executed()), (Failure::Unsupported, true));
        assert_eq!(last(&cluster), before, "nothing of it is in the log");
    }
    let request = cluster.put(follower, "key", "value");
    assert!(matches!(cluster.await_reply(follower, request), Reply::Write(Ok(_))));
}

/// A leadership transfer without a target, as at a shutdown, chooses a live member over a dead
/// member with a longer log.
#[test]
fn leadership_is_not_handed_to_a_member_that_has_just_died() {
    let mut cluster = Cluster::new(Options::default());
    let leader = cluster.await_leader();
    let dead = leader % 3 + 1;
    let behind = (leader + 1) % 3 + 1;
    // The member that will die has the whole log, the other one almost all of it.
    cluster.set_network(move |from, to, message| {
        let is_append = matches!(
            message,
            PeerMessage::Raft(Envelope { message: Message::AppendEntries { .. }, .. })
        );
        usize::from(!(is_append && to == behind && from == leader))
    });
    let request = cluster.put(leader, "key", "value");
    cluster.await_reply(leader, request);
    cluster.set_network(move |from, to, message| {
        let is_append = matches!(
            message,
            PeerMessage::Raft(Envelope { message: Message::AppendEntries { .. }, .. })
        );
        let is_lost = [from, to].contains(&dead) || is_append && to == behind;
        usize::from(!is_lost)
    });
    let heartbeat_us = Options::default().raft.heartbeat_interval_us;
    for _ in 0..3 * heartbeat_us / 1_000 {
        cluster.tick();
    }
    let matches: Vec<_> = cluster.replica(leader).node().match_indexes().collect();
    let of = |number| matches.iter().find(|&&(member, _)| member == id(number)).unwrap().1;
    assert!(of(dead) > of(behind), "{matches:?}");
    let now = cluster.now();
    cluster.replica_mut(leader).transfer_leadership(now, None).unwrap();
    cluster.set_network(move |from, to, _| usize::from(![from, to].contains(&dead)));
    cluster.run_until("the living one leads", |cluster| cluster.leader() == Some(behind));
    assert!(cluster.now().since_us(now) < Options::default().raft.election_timeout_us / 2);
}
