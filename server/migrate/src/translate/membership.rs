//! The entries of etcd's log that change the membership. etcd appends a change first and validates
//! it when it is applied, so an invalid change is a no-op.

use prost::Message;
use serde_json::Value;
use tenure_raft::NodeId;
use tenure_replica::MemberInfo;

use crate::format::members::{Member, Members};
use crate::format::raftpb::{ConfChange, change};

/// A change to one member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberEvent {
    /// The member is added.
    Add(Member),
    /// The learner is promoted to a voter.
    Promote,
    /// The member is removed.
    Remove,
    /// The member's peer URLs are replaced by these.
    Update(Vec<String>),
    /// The member publishes its name and its client URLs.
    Publish(String, Vec<String>),
}

impl MemberEvent {
    /// Decodes the data of a configuration change into the member's id and the event. Returns
    /// `None` if the data is malformed or of an unknown kind.
    pub(super) fn decode(data: &[u8]) -> Option<(u64, MemberEvent)> {
        let ConfChange { kind, node_id, context, .. } = ConfChange::decode(data).ok()?;
        let record = || serde_json::from_slice::<Value>(&context).ok();
        let event = match kind {
            change::REMOVE => MemberEvent::Remove,
            change::UPDATE => MemberEvent::Update(Member::from_json(&record()?).info.peer_urls),
            change::ADD | change::ADD_LEARNER if record()?["isPromote"] == true => {
                MemberEvent::Promote
            }
            change::ADD | change::ADD_LEARNER => {
                // The name is left out, because etcd's snapshots have it only once it is published.
                let info = MemberInfo {
                    peer_urls: Member::from_json(&record()?).info.peer_urls,
                    ..MemberInfo::default()
                };
                MemberEvent::Add(Member { info, is_learner: kind == change::ADD_LEARNER })
            }
            _ => return None,
        };
        Some((node_id, event))
    }

    /// Applies the change to the member `id`, as etcd does. An invalid change has no effect.
    pub fn apply(self, members: &mut Members, id: NodeId, max_learners: usize) {
        let others =
            || members.by_id.iter().filter(|&(&other, _)| other != id).map(|(_, member)| member);
        let is_taken = |urls: &[String]| {
            others().flat_map(|other| &other.info.peer_urls).any(|url| urls.contains(url))
        };
        let voters = others().filter(|it| !it.is_learner).count();
        let learners = others().filter(|it| it.is_learner).count();
        match self {
            MemberEvent::Add(new) if is_taken(&new.info.peer_urls) => {}
            MemberEvent::Add(new)
                if new.is_learner && (learners >= max_learners || voters == 0) => {}
            MemberEvent::Add(new) => drop(members.by_id.entry(id).or_insert(new)),
            MemberEvent::Remove if voters == 0 => {}
            MemberEvent::Remove => members.removed.extend(members.by_id.remove(&id).map(|_| id)),
            MemberEvent::Update(urls) if is_taken(&urls) => {}
            event => match (event, members.by_id.get_mut(&id)) {
                (MemberEvent::Promote, Some(member)) => member.is_learner = false,
                (MemberEvent::Update(urls), Some(member)) => member.info.peer_urls = urls,
                (MemberEvent::Publish(name, urls), Some(member)) => {
                    (member.info.name, member.info.client_urls) = (name, urls);
                }
                _ => {}
            },
        }
    }
}
