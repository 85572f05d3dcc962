//! Translates the replica's messages, and sends them to etcd members.

use bytes::Bytes;
use tenure_kv::{KvReplica, Replica};
use tenure_raft::takeover::{TERM_FENCE, follows_predecessor};
use tenure_raft::{AppendReply, Envelope, Index, Message, NodeId, Term, Time};
use tenure_replica::{
    ChangeMembers, ChangeRefusal, ChangeResponse, Forward, ForwardRefusal, ForwardRefused,
    MemberChange, MemberInfo, MembersChanged, PeerMessage, ProposalId, command_bytes,
};
use tenure_store::Command;

use super::{Bridge, Transport};
use crate::format::raftpb::{self, kind};
use crate::translate;

/// Returns the message that proposes `requests` to the leader of `term`.
///
/// etcd's own proposals have no term, so a later leader may append them. A proposal with a term is
/// ignored once that term is over. The replica therefore knows when a write was not executed, and
/// can propose it again.
pub(super) fn proposal(
    from: NodeId,
    leader: NodeId,
    term: Term,
    requests: Vec<Bytes>,
) -> raftpb::Message {
    let entries =
        requests.into_iter().map(|data| raftpb::Entry { data, ..Default::default() }).collect();
    let to = leader.as_u64();
    let from = from.as_u64();
    raftpb::Message { kind: kind::PROPOSE, to, from, term: term.0, entries, ..Default::default() }
}

impl Bridge {
    /// Handles an outgoing message of the replica. A message for an etcd member is translated or
    /// dropped. A message for a Tenure member is returned, and the caller sends it.
    pub fn on_send(
        &mut self,
        now: Time,
        replica: &mut Replica,
        to: NodeId,
        message: PeerMessage,
        transport: Transport<'_>,
    ) -> Option<PeerMessage> {
        // Below the fence only etcd members lead or campaign, so the term identifies the protocol.
        match message {
            PeerMessage::Raft(envelope) if is_for_etcd(&envelope) => {
                self.translate(envelope).map(transport);
            }
            PeerMessage::Forward(forward) if forward.term < TERM_FENCE => {
                forward_writes(now, replica, to, forward, transport);
            }
            PeerMessage::ChangeMembers(request) if request.term < TERM_FENCE => {
                change_members(now, replica, to, request, transport);
            }
            // The recipient may still be recorded as the leader from the time when it ran etcd:
            // this member does not forget a leader while its own log does not make it a voter.
            PeerMessage::Raft(_) => return Some(message),
            // Other messages for etcd's leader are dropped. In particular, etcd cannot detect a
            // repeated proposal, and would execute it twice.
            _ if follows_predecessor(replica.node()) && replica.node().leader_id() == Some(to) => {}
            message => return Some(message),
        }
        None
    }

    /// Converts a Raft message to etcd's format. Returns `None` if there is nothing to send.
    fn translate(
        &mut self,
        Envelope { from, to, term, message }: Envelope,
    ) -> Option<raftpb::Message> {
        let of = |kind| raftpb::Message {
            kind,
            to: to.as_u64(),
            from: from.as_u64(),
            term: term.0,
            ..Default::default()
        };
        Some(match message {
            Message::AppendEntriesReply(AppendReply::Accepted { match_index }) => {
                raftpb::Message { index: match_index.0, ..of(kind::APPEND_RESPONSE) }
            }
            Message::AppendEntriesReply(AppendReply::Rejected { prev, hint }) => raftpb::Message {
                index: prev.index.0,
                reject: true,
                reject_hint: hint.index.0,
                log_term: hint.term.0,
                ..of(kind::APPEND_RESPONSE)
            },
            Message::NewerTerm => of(kind::APPEND_RESPONSE),
            Message::HeartbeatReply { round, .. } => {
                let acknowledged = self.contexts.partition_point(|(other, _)| *other <= round);
                let (_, context) = self
                    .contexts
                    .drain(..acknowledged)
                    .next_back()
                    .filter(|(other, _)| *other == round)?;
                raftpb::Message { context, ..of(kind::HEARTBEAT_RESPONSE) }
            }
            Message::RequestVoteReply { granted } => {
                raftpb::Message { reject: !granted, ..of(kind::VOTE_RESPONSE) }
            }
            Message::PreVoteReply { proposed_term, granted: true } => {
                raftpb::Message { term: proposed_term.0, ..of(kind::PRE_VOTE_RESPONSE) }
            }
            Message::PreVoteReply { granted: false, .. } => {
                raftpb::Message { reject: true, ..of(kind::PRE_VOTE_RESPONSE) }
            }
            Message::ReadIndex { read } => {
                // The context includes the member id, because etcd's leader treats equal contexts
                // as one read even if they come from different members.
                let data = [from.as_u64(), read.0].map(u64::to_be_bytes).concat().into();
                raftpb::Message {
                    entries: vec![raftpb::Entry { data, ..Default::default() }],
                    ..of(kind::READ_INDEX)
                }
            }
            _ => return None,
        })
    }
}

/// Whether a Raft message belongs to etcd's protocol: all its terms are below `TERM_FENCE`, the
/// boundary between the terms that etcd leads and those that Tenure leads.
fn is_for_etcd(envelope: &Envelope) -> bool {
    let term = match envelope.message {
        Message::PreVote { proposed_term, .. } | Message::PreVoteReply { proposed_term, .. } => {
            proposed_term
        }
        _ => envelope.term,
    };
    term.max(envelope.term) < TERM_FENCE
}

/// Proposes forwarded writes to etcd's leader, and refuses those that have no equivalent in etcd.
fn forward_writes(
    now: Time,
    replica: &mut Replica,
    leader: NodeId,
    mut forward: Forward,
    transport: Transport<'_>,
) {
    let mut requests = Vec::new();
    let mut attempts = Vec::new();
    forward.commands.retain(|bytes| {
        let id = ProposalId::from_payload(bytes).expect("the replica has encoded it");
        let command = command_bytes(bytes).and_then(|bytes| Command::decode(&bytes).ok());
        let request =
            command.and_then(|command| translate::proposal(id, command, replica.store().users()));
        attempts.extend(request.is_none().then_some(id.attempt));
        request.map(|request| requests.push(request)).is_some()
    });
    let Forward { term, incarnation, .. } = forward;
    if !attempts.is_empty() {
        let refused =
            ForwardRefused { term, incarnation, attempts, why: ForwardRefusal::Unsupported };
        replica.on_peer(now, leader, PeerMessage::ForwardRefused(refused));
    }
    if !requests.is_empty() && !transport(proposal(replica.node().id(), leader, term, requests)) {
        replica.on_not_sent(now, PeerMessage::Forward(forward));
    }
}

/// Handles a membership change while the leader is an etcd member.
///
/// Only the publication of this member's name and client URLs is proposed. Other changes are
/// refused: etcd validates them before it proposes them, using information that only the member
/// that received the request has.
fn change_members(
    now: Time,
    replica: &mut Replica,
    leader: NodeId,
    request: ChangeMembers,
    transport: Transport<'_>,
) {
    let ChangeMembers { term, incarnation, number, change, .. } = request;
    let response = if let MemberChange::Publish { id, info } = change {
        let known = MemberInfo::from_configuration(replica.node().configuration(), id);
        if (&known.name, &known.client_urls) != (&info.name, &info.client_urls) {
            transport(proposal(id, leader, term, vec![translate::publication(id, info)]));
            return;
        }
        ChangeResponse::Done(Index(0))
    } else {
        let why = "the leader is an etcd".to_owned();
        ChangeResponse::Refused(ChangeRefusal::Unsafe { why })
    };
    replica.on_peer(
        now,
        leader,
        PeerMessage::MembersChanged(MembersChanged { term, incarnation, number, response }),
    );
}
