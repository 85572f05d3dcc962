//! A process that is not a member, knows the cluster, and sends messages that would do harm if
//! members accepted them.
//!
//! While there is a leader, or was one recently, these messages must have no effect. A member that
//! has had no leader for a long time may have to accept them (thesis §4.2.2), and cannot
//! distinguish an impostor from a member that it does not know yet. To such a member the unknown
//! peer sends only a candidate's messages, never a leader's.

use bytes::Bytes;
use tenure_raft::{
    ClusterTime, Entry, EntryId, Envelope, Index, LogSlice, Message, Node, NodeId, Payload,
    RoleKind, Round, Snapshot, SnapshotChunk, Term, Time,
};
use tenure_random::Random;
use tenure_replica::{
    ChangeMembers, ChangeResponse, Forward, ForwardRefusal, ForwardRefused, MemberChange,
    MembersChanged, PeerMessage, RequestId,
};

use crate::cluster::{Cluster, Workload};
use crate::hosted::Hosted;
use crate::observation::Observation;

/// The member id that the sender of forged messages claims. It would belong to the 64th machine,
/// and no run has that many.
const UNKNOWN_PEER: u64 = 64;
/// The exclusive upper bound of the request numbers in forged replies to forwarded writes and
/// membership requests. It exceeds the number of such requests that are ever pending.
const NUMBERS: u64 = 64;

impl<W: Workload> Cluster<W> {
    /// Sends a forged message from a non-member to the leader or a random member.
    pub(crate) fn speak_as_unknown_peer(&mut self, leader: Option<usize>) {
        let member = self.nemesis.victim(leader);
        let it = &mut self.members[member];
        if it.held.is_some() {
            return;
        }
        let Some(process) = &mut it.process else { return };
        let from = NodeId::new(UNKNOWN_PEER).expect("it is not zero");
        let now = it.clock.time_at(self.now_us);
        let lie = lie::<W>(&process.replica, from, &mut self.nemesis.random);
        let to = it.id;
        let node = process.replica.node();
        let timeout_us = self.plan.replica.raft.election_timeout_us;
        let hears = |(leader, at): (NodeId, Time)| {
            node.leader_id() == Some(leader) && now.since_us(at) < timeout_us
        };
        let is_led = node.role() == RoleKind::Leader || process.heard_leader.is_some_and(hears);
        let is_heard = !is_led && process.replica.listens_to(now, from, &lie);
        let spoke = Observation::UnknownPeerSpoke {
            member: process.view(now),
            from,
            message: &lie,
            is_heard,
        };
        emit!(self, spoke);
        if is_heard {
            if is_harmless(process.replica.node(), &lie) {
                self.on_arrival(from, to, lie);
            }
            return;
        }
        process.replica.on_peer(now, from, lie);
        emit!(self, Observation::UnknownPeerIgnored { member: process.view(now) });
        self.wake(member);
    }
}

/// Whether a forged message may be delivered to a member without a leader. It must be a Raft
/// message that does not claim leadership, in a term that the member accepts.
fn is_harmless(node: &Node, lie: &PeerMessage) -> bool {
    let PeerMessage::Raft(envelope) = lie else { return false };
    let is_believed = node.believed_term(envelope.from, envelope.term) == Some(envelope.term);
    is_believed && !envelope.message.is_from_leader()
}

fn lie<W: Workload>(replica: &Hosted, from: NodeId, random: &mut Random) -> PeerMessage {
    let node = replica.node();
    let to = node.id();
    let term = node.current_term();
    let last = node.log().last();
    let incarnation = replica.identity().incarnation;
    match random.below(6) {
        0 => forward::<W>(from, term),
        1 => {
            let why = random.pick(&[
                ForwardRefusal::NotLeader,
                ForwardRefusal::Overloaded,
                ForwardRefusal::Unsupported,
            ]);
            PeerMessage::ForwardRefused(ForwardRefused {
                term,
                incarnation,
                attempts: (1..NUMBERS).collect(),
                why,
            })
        }
        2 => {
            let change = MemberChange::Remove { id: to };
            PeerMessage::ChangeMembers(ChangeMembers {
                caller: W::credentials(),
                term,
                incarnation: 1,
                number: RequestId(1),
                change,
                force: true,
            })
        }
        3 => {
            let number = RequestId(random.below(NUMBERS));
            let response = ChangeResponse::Done(last.index);
            PeerMessage::MembersChanged(MembersChanged { term, incarnation, number, response })
        }
        _ => {
            let ahead = random.pick(&[0, 1, 2, 1 << 20, 1 << 32, 1 << 33, 1 << 62]);
            let term = Term(term.0.saturating_add(ahead).min(Term::LIMIT.0));
            let message = consensus::<W>(replica, from, term, random);
            PeerMessage::Raft(Envelope { from, to, term, message })
        }
    }
}

fn consensus<W: Workload>(
    replica: &Hosted,
    from: NodeId,
    term: Term,
    random: &mut Random,
) -> Message {
    let node = replica.node();
    let last = node.log().last();
    let far = EntryId::new(Index(last.index.0 + (1 << 20)), term);
    match random.below(10) {
        0 => Message::PreVote { proposed_term: term.next(), last: far },
        1 => Message::PreVoteReply { proposed_term: term.next(), granted: true },
        2 => Message::RequestVote { last: far, leadership_transfer: false },
        3 => Message::RequestVote { last: far, leadership_transfer: true },
        4 => Message::TimeoutNow,
        5 => Message::Heartbeat { commit_index: last.index, round: Round(1), time: ClusterTime(0) },
        6 => Message::HeartbeatReply { round: Round(u64::MAX), durable_index: None },
        7 => Message::CommitNotice { commit_index: last.index },
        8 => {
            let id = EntryId::new(last.index.next(), term.max(last.term));
            let entry = Entry {
                id,
                time: ClusterTime(0),
                payload: Payload::Command(command::<W>(from, 1)),
            };
            let slice = LogSlice::parse(last, vec![entry]).expect("it follows");
            Message::AppendEntries { slice, leader_commit: id.index }
        }
        _ => {
            let snapshot = Snapshot {
                last_included: far,
                time: ClusterTime(0),
                configuration: node.configuration().clone(),
            };
            let chunk = SnapshotChunk {
                data: Bytes::from_static(b"lie"),
                done: true,
                ..SnapshotChunk::default()
            };
            Message::InstallSnapshot { snapshot: Box::new(snapshot), chunk }
        }
    }
}

fn forward<W: Workload>(from: NodeId, term: Term) -> PeerMessage {
    let commands = vec![command::<W>(from, 1), command::<W>(from, 2)];
    PeerMessage::Forward(Forward { term, incarnation: 1, oldest_attempt: 1, commands })
}

/// Builds a forged command, encoded as in the log.
fn command<W: Workload>(from: NodeId, attempt: u64) -> Bytes {
    let mut bytes = vec![1, 1, 0, 0];
    for number in [from.as_u64(), 1, attempt] {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    W::forge_command(attempt, &mut bytes);
    bytes.into()
}
