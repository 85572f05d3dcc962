//! Encodes member lists and membership changes.

use tenure_raft::Learner;
use tenure_replica::{ChangeMembers, ChangeRefusal, ChangeResponse, MemberChange, MembersChanged};

use crate::{MemberAddress, Members, pb};

pub(crate) fn members(members: &Members) -> pb::Members {
    let address = |member: &MemberAddress| pb::MemberAddress {
        id: member.id.as_u64(),
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
    };
    pb::Members {
        cluster_id: members.cluster_id,
        history: Some(super::handshake::history(&members.history)),
        has_leader: members.has_leader,
        members: members.members.iter().map(address).collect(),
    }
}

pub(crate) fn change_members(asked: &ChangeMembers) -> pb::ChangeMembers {
    use pb::change_members::Change;
    let change = match &asked.change {
        MemberChange::Add { id, peer_urls, learner } => {
            let votes = match *learner {
                Learner::Waits | Learner::Stays => 0,
                Learner::Joins { votes } => votes,
            };
            Change::Add(pb::AddMember {
                id: id.as_u64(),
                peer_urls: peer_urls.clone(),
                votes,
                is_read_replica: *learner == Learner::Stays,
            })
        }
        MemberChange::Remove { id } => Change::Remove(pb::RemoveMember { id: id.as_u64() }),
        MemberChange::Update { id, peer_urls } => {
            Change::Update(pb::UpdateMember { id: id.as_u64(), peer_urls: peer_urls.clone() })
        }
        MemberChange::Promote { id, votes, replaces } => Change::Promote(pb::PromoteMember {
            id: id.as_u64(),
            votes: *votes,
            replaces: replaces.map(tenure_raft::NodeId::as_u64),
        }),
        MemberChange::SetPriority { id, priority } => {
            Change::SetPriority(pb::SetPriority { id: id.as_u64(), priority: *priority })
        }
        MemberChange::Publish { id, info } => {
            Change::Publish(pb::PublishMember { id: id.as_u64(), info: info.encode() })
        }
    };
    let incarnation = asked.incarnation;
    let number = asked.number.0;
    let force = asked.force;
    let caller = asked.caller.clone().unwrap_or_default();
    pb::ChangeMembers {
        term: asked.term.0,
        incarnation,
        number,
        force,
        caller,
        change: Some(change),
    }
}

pub(crate) fn members_changed(changed: &MembersChanged) -> pb::MembersChanged {
    use pb::members_changed::Response;
    let response = match &changed.response {
        ChangeResponse::Done(index) => Response::Done(index.0),
        ChangeResponse::Refused(why) => Response::Refused(refusal(why)),
    };
    pb::MembersChanged {
        term: changed.term.0,
        incarnation: changed.incarnation,
        number: changed.number.0,
        response: Some(response),
    }
}

fn refusal(why: &ChangeRefusal) -> pb::ChangeRefused {
    use pb::change_refused::Reason;
    let only = |reason: Reason| pb::ChangeRefused {
        reason: reason.into(),
        ..pb::ChangeRefused::default()
    };
    match why {
        ChangeRefusal::MemberNotFound => only(Reason::MemberNotFound),
        ChangeRefusal::PeerUrlExists => only(Reason::PeerUrlExists),
        ChangeRefusal::NotALearner => only(Reason::NotALearner),
        ChangeRefusal::NotCaughtUp => only(Reason::NotCaughtUp),
        ChangeRefusal::TooManyLearners => only(Reason::TooManyLearners),
        ChangeRefusal::TooManyReadReplicas => only(Reason::TooManyReadReplicas),
        ChangeRefusal::ReadReplica => only(Reason::ReadReplica),
        ChangeRefusal::NoVoters => only(Reason::NoVoters),
        ChangeRefusal::PermissionDenied => only(Reason::PermissionDenied),
        &ChangeRefusal::WouldLoseQuorum { needed, of, reachable } => {
            pb::ChangeRefused { needed, of, reachable, ..only(Reason::WouldLoseQuorum) }
        }
        // `Unsafe`, and any reason that has no code of its own.
        other => pb::ChangeRefused { why: other.to_string(), ..only(Reason::Unsafe) },
    }
}
