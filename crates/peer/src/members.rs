//! Members, and changes of them, as encoded in frames.

use tenure_raft::Learner;
use tenure_replica::{
    ChangeAnswer, ChangeMembers, ChangeRefusal, MemberChange, MemberInfo, MembersChanged, RequestId,
};

use crate::decode::{index, node_id, term};
use crate::{DecodeError, MemberAddress, Members, pb};

pub(crate) fn members(members: &Members) -> pb::Members {
    let address = |member: &MemberAddress| pb::MemberAddress {
        id: member.id.as_u64(),
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
    };
    pb::Members {
        cluster_id: members.cluster_id,
        initial_state: members.initial_state,
        members: members.members.iter().map(address).collect(),
    }
}

pub(crate) fn parse_members(members: pb::Members) -> Result<Members, DecodeError> {
    let pb::Members { cluster_id, members, initial_state } = members;
    let address = |member: pb::MemberAddress| {
        Ok(MemberAddress { id: node_id(member.id)?, name: member.name, peer_urls: member.peer_urls })
    };
    let members = members.into_iter().map(address).collect::<Result<_, DecodeError>>()?;
    Ok(Members { cluster_id, members, initial_state })
}

pub(crate) fn change_members(asked: &ChangeMembers) -> pb::ChangeMembers {
    use pb::change_members::Change;
    let change = match &asked.change {
        MemberChange::Add { id, peer_urls, learner } => {
            let votes = match *learner {
                Learner::Waits => 0,
                Learner::Joins { votes } => votes,
            };
            Change::Add(pb::AddMember { id: id.as_u64(), peer_urls: peer_urls.clone(), votes })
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
        MemberChange::Publish { id, info } => {
            Change::Publish(pb::PublishMember { id: id.as_u64(), info: info.encode() })
        }
    };
    let (boot, number, force) = (asked.boot, asked.number.0, asked.force);
    let caller = asked.caller.clone().unwrap_or_default();
    pb::ChangeMembers { term: asked.term.0, boot, number, force, caller, change: Some(change) }
}

pub(crate) fn parse_change_members(asked: pb::ChangeMembers) -> Result<ChangeMembers, DecodeError> {
    use pb::change_members::Change;
    let change = match asked.change.ok_or(DecodeError::Missing("a change of the members"))? {
        Change::Add(add) => {
            let learner = if add.votes == 0 { Learner::Waits } else { Learner::Joins { votes: add.votes } };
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
            MemberChange::Promote { id: node_id(id)?, votes, replaces: replaces.map(node_id).transpose()? }
        }
        Change::Publish(publish) => {
            let info = MemberInfo::decode(&publish.info).ok_or(DecodeError::Missing("what a member says"))?;
            MemberChange::Publish { id: node_id(publish.id)?, info }
        }
    };
    Ok(ChangeMembers {
        caller: Some(asked.caller.clone()).filter(|caller| !caller.is_empty()),
        term: term(asked.term)?,
        boot: asked.boot,
        number: RequestId(asked.number),
        change,
        force: asked.force,
    })
}

pub(crate) fn members_changed(changed: &MembersChanged) -> pb::MembersChanged {
    use pb::members_changed::Answer;
    let answer = match &changed.answer {
        ChangeAnswer::Done(index) => Answer::Done(index.0),
        ChangeAnswer::Refused(why) => Answer::Refused(refusal(why)),
    };
    pb::MembersChanged {
        term: changed.term.0,
        boot: changed.boot,
        number: changed.number.0,
        answer: Some(answer),
    }
}

fn refusal(why: &ChangeRefusal) -> pb::ChangeRefused {
    use pb::change_refused::Reason;
    let only = |reason: Reason| pb::ChangeRefused { reason: reason.into(), ..pb::ChangeRefused::default() };
    match why {
        ChangeRefusal::MemberNotFound => only(Reason::MemberNotFound),
        ChangeRefusal::PeerUrlExists => only(Reason::PeerUrlExists),
        ChangeRefusal::NotALearner => only(Reason::NotALearner),
        ChangeRefusal::NotCaughtUp => only(Reason::NotCaughtUp),
        ChangeRefusal::TooManyLearners => only(Reason::TooManyLearners),
        ChangeRefusal::NoVoters => only(Reason::NoVoters),
        ChangeRefusal::PermissionDenied => only(Reason::PermissionDenied),
        &ChangeRefusal::WouldLoseQuorum { needed, of, reachable } => {
            pb::ChangeRefused { needed, of, reachable, ..only(Reason::WouldLoseQuorum) }
        }
        ChangeRefusal::Unsafe { why } => pb::ChangeRefused { why: why.clone(), ..only(Reason::Unsafe) },
    }
}

pub(crate) fn parse_members_changed(changed: pb::MembersChanged) -> Result<MembersChanged, DecodeError> {
    use pb::members_changed::Answer;
    let answer = match changed.answer.ok_or(DecodeError::Missing("the answer to a change"))? {
        Answer::Done(at) => ChangeAnswer::Done(index(at)?),
        Answer::Refused(refused) => ChangeAnswer::Refused(parse_refusal(refused)?),
    };
    Ok(MembersChanged {
        term: term(changed.term)?,
        boot: changed.boot,
        number: RequestId(changed.number),
        answer,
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
        Reason::NoVoters => ChangeRefusal::NoVoters,
        Reason::PermissionDenied => ChangeRefusal::PermissionDenied,
        Reason::WouldLoseQuorum => ChangeRefusal::WouldLoseQuorum { needed, of, reachable },
        Reason::Unsafe => ChangeRefusal::Unsafe { why },
    })
}
