//! The member list for the code that connects to peers: their addresses, their directories, and the removed
//! members.

use std::collections::{BTreeMap, BTreeSet};

use tenure_peer::{MemberAddress, Members};
use tenure_raft::NodeId;
use tenure_replica::{MemberInfo, Replica, StateMachine};

/// The members of the newest configuration in the log and of the last one applied: entries must reach the
/// members of both.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct MemberList {
    pub(crate) members: BTreeMap<NodeId, MemberInfo>,
    /// The members of the last configuration that was applied: they are certain to be members.
    pub(crate) certain: BTreeSet<NodeId>,
    /// The members that were removed by a configuration that is applied here.
    pub(crate) removed: BTreeSet<NodeId>,
    /// See [`Replica::history_id`].
    pub(crate) history_id: Option<u64>,
}

impl MemberList {
    /// The members in the log. A server that joins uses its `contacts` until its log contains a configuration.
    pub(crate) fn of<M: StateMachine>(
        replica: &Replica<M>,
        contacts: &BTreeMap<NodeId, MemberInfo>,
    ) -> MemberList {
        let mut members = BTreeMap::new();
        for configuration in [replica.applied_configuration(), replica.node().configuration()] {
            members.extend(configuration.members().map(|id| (id, MemberInfo::of(configuration, id))));
        }
        if members.is_empty() {
            members.clone_from(contacts);
        }
        let certain = replica.applied_configuration().members().collect();
        let removed = replica.removed_members().iter().copied().collect();
        MemberList { members, certain, removed, history_id: replica.history_id() }
    }

    /// The response to a server that is about to join. The server writes down which member it is, so a member whose addition
    /// may still be lost with its leader is left out. Before its first committed entry a member lists nobody: a wiped member could
    /// otherwise join a founder that has never run, and the two would be a second cluster.
    pub(crate) fn respond(&self, cluster_id: u64, initial_state: u64) -> Members {
        let address = |(&id, member): (&NodeId, &MemberInfo)| MemberAddress {
            id,
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
        };
        let is_listed = |id| self.history_id.is_some() && self.certain.contains(id);
        Members {
            cluster_id,
            initial_state,
            members: self.members.iter().filter(|(id, _)| is_listed(*id)).map(address).collect(),
        }
    }
}
