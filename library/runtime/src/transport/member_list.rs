//! The state that the transport's tasks share: their view of the membership, and their channel to
//! the event loop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tenure_net::tls::Tls;
use tenure_net::{ReasonThrottle, Url};
use tenure_peer::{Lane, MemberAddress, Members};
use tenure_raft::NodeId;
use tenure_replica::{MemberInfo, Replica};
use tokio::sync::{Mutex, mpsc, watch};

use super::mesh::Mesh;
use crate::connections::{Connections, PeerConnection, Role};
use crate::host::Host;
use crate::input::Input;
use crate::view::Leadership;

/// The time for which a removed member may still send and receive, so that it learns of its removal
/// and can send its last messages.
pub(crate) const REMOVAL_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The transport's view of the membership. It combines the newest configuration in the log with the
/// last applied configuration, because entries must reach the members of both.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MemberList {
    pub(crate) own_id: NodeId,
    pub(crate) members: BTreeMap<NodeId, MemberInfo>,
    /// The members whose removal this member has applied.
    pub(crate) removed: BTreeSet<NodeId>,
    /// This member's peer URLs according to the cluster's member list, which is more current than
    /// the options.
    pub(crate) own_urls: Vec<String>,
    /// The member list that is returned to a joining server.
    pub(crate) for_joiners: Members,
}

impl MemberList {
    /// Builds the list from the replica's configurations. Until its log contains a configuration, a
    /// joining member uses the list that it received when it joined.
    pub(crate) fn from_replica(replica: &Replica) -> MemberList {
        let record = replica.record();
        let applied = replica.applied_configuration();
        let mut members = BTreeMap::new();
        for configuration in [applied, replica.node().configuration()] {
            members.extend(
                configuration
                    .members()
                    .map(|id| (id, MemberInfo::from_configuration(configuration, id))),
            );
        }
        if members.is_empty() {
            members.clone_from(&record.contacts);
        }
        let own_id = record.identity.member_id;
        let own = members.get(&own_id).or(record.contacts.get(&own_id));
        // A joining server stores its member id permanently, so list only members that are certain.
        // Omit a member whose addition is not applied, since the entry may be lost with its leader.
        // Also omit a member whose removal is in the log: after a restart, the applied
        // configuration is that of a checkpoint. Without a history id, list no members at all: a
        // wiped member could otherwise join a founder that has never run, and the two would form a
        // second cluster.
        let is_certain = |id| applied.is_member(id) && replica.node().configuration().is_member(id);
        let listed =
            members.iter().filter(|(id, _)| record.history.id.is_some() && is_certain(**id));
        let address = |(&id, member): (&NodeId, &MemberInfo)| MemberAddress {
            id,
            name: member.directory_id.map(|_| member.name.clone()).unwrap_or_default(),
            peer_urls: member.peer_urls.clone(),
        };
        MemberList {
            own_id,
            removed: replica.removed_members().iter().copied().collect(),
            own_urls: own.map(|own| own.peer_urls.clone()).unwrap_or_default(),
            for_joiners: Members {
                cluster_id: record.identity.cluster_id,
                history: record.history.clone(),
                members: listed.map(address).collect(),
                // Set for each response.
                has_leader: false,
            },
            members,
        }
    }
}

/// The state that all tasks of a member's transport share.
pub(crate) struct TransportContext {
    pub(crate) host: Host,
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) member_list: watch::Receiver<MemberList>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// The TLS configuration for outbound connections to encrypted peer URLs, and for tunnels.
    pub(crate) tls: Arc<Tls>,
    pub(crate) listen_urls: Vec<Url>,
    pub(crate) connections: Connections,
    pub(crate) urgent_mesh: Mesh,
    pub(crate) bulk_mesh: Mesh,
    /// Whether a member has ever dialed this process, which shows that it is at its listed address.
    pub(crate) was_dialed: AtomicBool,
    /// The lock is held for a whole attempt to claim the member's id.
    pub(crate) standing: Mutex<Standing>,
    /// The URLs that the operator has given for members that have moved. No others are dialed.
    pub(crate) moved: BTreeMap<NodeId, Vec<Url>>,
    /// The queue of members that have asked for their replacement; closed if that is not allowed.
    pub(crate) lost_members: mpsc::Sender<NodeId>,
}

/// The progress of this process in showing that it is the member, and not a copy.
#[derive(Default)]
pub(crate) struct Standing {
    pub(super) is_confirmed: bool,
    pub(super) failures: ReasonThrottle,
}

impl TransportContext {
    pub(super) fn mesh(&self, lane: Lane) -> &Mesh {
        match lane {
            Lane::Urgent => &self.urgent_mesh,
            Lane::Bulk => &self.bulk_mesh,
        }
    }

    /// This member's peer URLs according to the member list.
    pub(super) fn listed_urls(&self) -> Vec<Url> {
        self.member_list.borrow().own_urls.iter().filter_map(|url| url.parse().ok()).collect()
    }

    /// Whether `id` is a member of the cluster, as far as this member knows.
    pub(crate) fn is_member(&self, id: NodeId) -> bool {
        self.member_list.borrow().members.contains_key(&id)
    }

    /// Sets `was_dialed` if a member has dialed `connection`.
    pub(super) fn record_if_dialed(&self, connection: &PeerConnection) {
        if connection.role == Role::Receiving && self.is_member(connection.hello.from) {
            self.was_dialed.store(true, Relaxed);
        }
    }

    /// Whether `id` is this member's current leader. The leader may be missing from the member list
    /// if this member is behind.
    pub(crate) fn is_leader(&self, id: NodeId) -> bool {
        self.leadership.borrow().leader_id == Some(id)
    }

    /// The host names in the members' peer URLs.
    pub(crate) fn member_hosts(&self) -> BTreeSet<String> {
        let list = self.member_list.borrow();
        let urls = list.members.values().flat_map(|member| &member.peer_urls);
        let listed = urls.filter_map(|url| url.parse::<Url>().ok());
        let moved = self.moved.values().flatten().cloned();
        listed.chain(moved).map(|url| url.host().to_owned()).collect()
    }

    /// Resolves `REMOVAL_GRACE_PERIOD` after the log shows that a connected peer is no longer
    /// valid: the peer was removed, or the id of its data directory in the member list differs from
    /// `directory_id`, the id from its handshake. The peer learns the reason in its next handshake.
    pub(crate) async fn outdated(&self, peer: NodeId, directory_id: u64) {
        let is_outdated = |list: &MemberList| {
            let published = list.members.get(&peer).and_then(|member| member.directory_id);
            list.removed.contains(&peer)
                || published.is_some_and(|published| published != directory_id)
        };
        // An error means that the event loop has ended.
        let _ = self.member_list.clone().wait_for(is_outdated).await;
        tokio::time::sleep(REMOVAL_GRACE_PERIOD).await;
    }
}
