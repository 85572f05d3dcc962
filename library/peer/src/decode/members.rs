//! Decodes member lists and membership changes.

use tenure_raft::Learner;
use tenure_replica::{
    ChangeMembers, ChangeRefusal, ChangeResponse, MemberChange, MemberInfo, MembersChanged,
    RequestId,
};

use crate::decode::handshake::parse_history;
use crate::decode::{index, node_id, term};
use crate::{DecodeError, MemberAddress, Members, pb};

pub(crate) fn parse_members(members: pb::Members) -> Result<Members, DecodeError> {
    let pb::Members { cluster_id, members, history, has_leader } = members;
    let address = |member: pb::MemberAddress| {
        Ok(MemberAddress {
            id: node_id(member.id)?,
            name: member.name,
            peer_urls: member.peer_urls,
        })
    };
    let members = members.into_iter().map(address).collect::<Result<_, DecodeError>>()?;
    Ok(Members { cluster_id, members, history: parse_history(history)?, has_leader })
}

pub(crate) fn parse_change_members(asked: pb::ChangeMembers) -> Result<ChangeMembers, DecodeError> {
    use pb::change_members::Change;
    let change = match asked.change.ok_or(DecodeError::Missing("the membership change"))? {
        Change::Add(add) => {
            let learner = match add.votes {
                _ if add.is_read_replica => Learner::Stays,
                0 => Learner::Waits,
                votes => Learner::Joins { votes },
            };
            MemberChange::Add { id: node_id(add.id)?, peer_urls: add.peer_urls, learner }
        }
        Change::Remove(remove) => MemberChange::Remove { id: node_id(remove.id)? },
        Change::Update(update) => {
            MemberChange::Update { id: node_id(update.id)?, peer_urls: update.peer_urls }
        }
        Change::Promote(promote) => {
            let pb::PromoteMember { id, votes, replaces } = promote;
            // A voter without a vote would not be a member at all.
            if votes == Some(0) {
                return Err(DecodeError::OutOfRange("a number of votes"));
            }
            MemberChange::Promote {
                id: node_id(id)?,
                votes,
                replaces: replaces.map(node_id).transpose()?,
            }
        }
        Change::SetPriority(pb::SetPriority { id, priority }) => {
            MemberChange::SetPriority { id: node_id(id)?, priority }
        }
        Change::Publish(publish) => {
            let info =
                MemberInfo::decode(&publish.info).ok_or(DecodeError::Missing("the member info"))?;
            MemberChange::Publish { id: node_id(publish.id)?, info }
        }
    };
    Ok(ChangeMembers {
        caller: Some(asked.caller.clone()).filter(|caller| !caller.is_empty()),
        term: term(asked.term)?,
        incarnation: asked.incarnation,
        number: RequestId(asked.number),
        change,
        force: asked.force,
    })
}

pub(crate) fn parse_members_changed(
    changed: pb::MembersChanged,
) -> Result<MembersChanged, DecodeError> {
    use pb::members_changed::Response;
    let response = match changed.response.ok_or(DecodeError::Missing("the response to a change"))? {
        Response::Done(at) => ChangeResponse::Done(index(at)?),
        Response::Refused(refused) => ChangeResponse::Refused(parse_refusal(refused)?),
    };
    Ok(MembersChanged {
        term: term(changed.term)?,
        incarnation: changed.incarnation,
        number: RequestId(changed.number),
        response,
    })
}

fn parse_refusal(refused: pb::ChangeRefused) -> Result<ChangeRefusal, DecodeError> {
    use pb::change_refused::Reason;
    let reason = refused.reason();
    let pb::ChangeRefused { reason: _, needed, of, reachable, why } = refused;
    Ok(match reason {
        Reason::Unspecified => return Err(DecodeError::Missing("the reason of a refusal")),
        Reason::MemberNotFound => ChangeRefusal::MemberNotFound,
        Reason::PeerUrlExists => ChangeRefusal::PeerUrlExists,
        Reason::NotALearner => ChangeRefusal::NotALearner,
        Reason::NotCaughtUp => ChangeRefusal::NotCaughtUp,
        Reason::TooManyLearners => ChangeRefusal::TooManyLearners,
        Reason::TooManyReadReplicas => ChangeRefusal::TooManyReadReplicas,
        Reason::ReadReplica => ChangeRefusal::ReadReplica,
        Reason::NoVoters => ChangeRefusal::NoVoters,
        Reason::PermissionDenied => ChangeRefusal::PermissionDenied,
        Reason::WouldLoseQuorum => ChangeRefusal::WouldLoseQuorum { needed, of, reachable },
        Reason::Unsafe => ChangeRefusal::Unsafe { why },
    })
}
