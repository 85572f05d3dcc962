//! Decides which peers may connect: members of this cluster, with the data directory that is pinned for them.
//!
//! A process that is not a member in *this* member's configuration may still be one: this member can be behind, and then it
//! catches up by accepting messages from the others (thesis §4.2.2). So the peer verifier rejects only members that were removed by
//! a configuration that is committed and applied here; they are told so, and stop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenure_net::Url;
use tenure_peer::{Handshake, HandshakeRefusal, HandshakeReply, Lane, Members, PROTOCOL_VERSION};
use tenure_raft::{EntryId, NodeId};
use tenure_replica::bootstrap::{EMPTY_STATE, Introduction, Recognition};
use tenure_replica::data_dir::history;
use tenure_replica::data_dir::peer_identities::{Incarnation, NotTheSame};
use tenure_replica::{Acknowledged, Identity, PeerMessage};
use tokio::sync::watch;

use crate::input::{Input, Stop};
use crate::transport::identities::{Identities, PinError};
use crate::transport::member_list::MemberList;

/// How long a removed member may continue to receive and send: so that it learns of its removal, and can send its last
/// messages.
pub(crate) const REMOVAL_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Checks handshakes, and keeps what is needed for that.
pub(crate) struct PeerVerifier {
    identity: Identity,
    /// What we send about this start.
    incarnation: Incarnation,
    /// See [`Introduction::initial_state`].
    initial_state: u64,
    /// Whether its id comes from its own flags, and not from the cluster.
    is_founder: bool,
    state_machine: String,
    /// The address of this member that peers are told, as long as the cluster's member list has none.
    own_peer_urls: Vec<String>,
    known: Mutex<Known>,
    pins: Identities,
    /// The removed members, for tasks that wait for a removal.
    removed: watch::Sender<BTreeSet<NodeId>>,
}

struct Known {
    member_list: MemberList,
    /// The latest start of each member that was let in. The pins learn it a moment later.
    boots: BTreeMap<NodeId, u64>,
    leader: Option<NodeId>,
}

impl PeerVerifier {
    /// A peer verifier for the peers of the member of `identity`, with what it sends about this start.
    pub(crate) fn new(
        identity: Identity,
        incarnation: Incarnation,
        initial_state: u64,
        state_machine: String,
        own_peer_urls: Vec<String>,
        member_list: MemberList,
        pins: Identities,
    ) -> PeerVerifier {
        let known = Mutex::new(Known { member_list, boots: BTreeMap::new(), leader: None });
        PeerVerifier {
            identity,
            incarnation,
            initial_state,
            is_founder: false,
            state_machine,
            own_peer_urls,
            known,
            pins,
            removed: watch::Sender::default(),
        }
    }

    /// Says whether the member is one of the first members of its cluster.
    pub(crate) fn with_founder(self, is_founder: bool) -> PeerVerifier {
        PeerVerifier { is_founder, ..self }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the current members.
    pub(crate) fn update(&self, mut member_list: MemberList) {
        self.removed.send_if_modified(|removed| {
            let is_news = *removed != member_list.removed;
            removed.clone_from(&member_list.removed);
            is_news
        });
        self.pins.forget(&member_list.removed);
        let mut known = self.known();
        // After a restart the file knows it before the log is applied again.
        member_list.history_id = member_list.history_id.or(known.member_list.history_id);
        if let Some(history_id) = member_list.history_id {
            self.pins.keep_history(history_id);
        }
        known.member_list = member_list;
    }

    /// Records up to which index others have acknowledged the log. Does not block.
    pub(crate) fn note(&self, acknowledged: Vec<(NodeId, EntryId)>) {
        self.pins.note(acknowledged);
    }

    /// Adds to a leader's report of acknowledgements which starts may have made them.
    pub(crate) fn add_boots(&self, message: &mut PeerMessage) {
        if let PeerMessage::Acknowledged(report) = message {
            report.boots.clone_from(&self.known().boots);
        }
    }

    /// Drops from such a report the starts that this member has not met. When they connect, they say what they began with,
    /// which is rightly less than what they have acknowledged since.
    pub(crate) fn drop_unmet(&self, message: &mut PeerMessage) {
        if let PeerMessage::Acknowledged(Acknowledged { members, boots, .. }) = message {
            let is_met = |id| boots.get(&id).is_none_or(|&boot| self.pins.has_met(id, boot));
            members.retain(|&(id, _)| id == self.identity.member_id || is_met(id));
        }
    }

    /// Requests an immediate check that the data directory is still ours.
    pub(crate) fn look(&self) {
        self.pins.look();
    }

    /// Whether an id is a member, as far as this member knows.
    pub(crate) fn is_member(&self, id: NodeId) -> bool {
        self.known().member_list.members.contains_key(&id)
    }

    /// Records the leader that this member follows.
    pub(crate) fn set_leader(&self, leader: Option<NodeId>) {
        self.known().leader = leader;
    }

    /// Whether this member follows a peer, which it may not know as a member yet.
    pub(crate) fn is_leader(&self, id: NodeId) -> bool {
        self.known().leader == Some(id)
    }

    /// The host names in the members' peer URLs.
    pub(crate) fn member_hosts(&self) -> BTreeSet<String> {
        let known = self.known();
        let urls = known.member_list.members.values().flat_map(|member| &member.peer_urls);
        urls.filter_map(|url| Some(url.parse::<Url>().ok()?.host().to_owned())).collect()
    }

    /// Whether a member was removed.
    pub(crate) fn is_removed(&self, member: NodeId) -> bool {
        self.known().member_list.removed.contains(&member)
    }

    /// Resolves when a member has been removed.
    pub(crate) async fn removed(&self, member: NodeId) {
        // The sender is part of this peer verifier.
        let _ = self.removed.subscribe().wait_for(|removed| removed.contains(&member)).await;
    }

    /// The response to a server that is about to join.
    pub(crate) fn members(&self) -> Members {
        self.known().member_list.respond(self.identity.cluster_id, self.initial_state)
    }

    /// Our first message to a peer.
    pub(crate) fn handshake(&self, to: NodeId, lane: Lane) -> Handshake {
        Handshake {
            protocol_version: PROTOCOL_VERSION,
            cluster_id: self.identity.cluster_id,
            from: self.identity.member_id,
            to,
            directory_id: self.identity.directory_id,
            lane,
            peer_urls: self.peer_urls(),
            incarnation: self.incarnation,
            known_directory_id: self.directory_of(to),
            initial_state: Some(self.initial_state),
            state_machine: self.state_machine.clone(),
            history_id: self.known().member_list.history_id,
        }
    }

    /// The data directory that a peer is known with: the pinned one, or the one that it has published.
    fn directory_of(&self, peer: NodeId) -> Option<u64> {
        self.pins.directory_of(peer).or_else(|| self.known().member_list.members.get(&peer)?.directory_id)
    }

    /// The address of this member: the cluster's member list is newer than any flag.
    fn peer_urls(&self) -> Vec<String> {
        let known = self.known();
        let own = known.member_list.members.get(&self.identity.member_id);
        own.filter(|own| !own.peer_urls.is_empty())
            .map_or_else(|| self.own_peer_urls.clone(), |own| own.peer_urls.clone())
    }

    /// Our response to this handshake, and what it shows of the peer's view of this member. An error means that our own disk
    /// failed.
    pub(crate) async fn respond(
        &self,
        handshake: &Handshake,
    ) -> Result<(HandshakeReply, Option<Recognition>), PinError> {
        if let Some((reason, detail)) = self.why_foreign(handshake) {
            return Ok((HandshakeReply::Refused { reason, detail }, None));
        }
        if handshake.state_machine != self.state_machine {
            let detail = format!(
                "member {:x} runs the state machine {:?}, not {:?}",
                self.identity.member_id.as_u64(),
                self.state_machine,
                handshake.state_machine
            );
            return Ok((HandshakeReply::Refused { reason: HandshakeRefusal::StateMachine, detail }, None));
        }
        let &Handshake { from, directory_id, known_directory_id, initial_state, incarnation, .. } = handshake;
        // The directory that the peer expects of another member says nothing about this one.
        let known_directory_id = known_directory_id.filter(|_| handshake.to == self.identity.member_id);
        let peer = Introduction { directory_id, known_directory_id, initial_state };
        let own = Introduction {
            directory_id: self.identity.directory_id,
            known_directory_id: self.directory_of(from),
            initial_state: Some(self.initial_state),
        };
        let other_directory = || {
            let pinned = own.known_directory_id.unwrap_or_default();
            NotTheSame::Directory { member: from.as_u64(), pinned, found: directory_id }.to_string()
        };
        let histories = self.known().member_list.history_id.zip(handshake.history_id);
        let has_other_history = histories.is_some_and(|(own, its)| own != its);
        let is_left_behind = histories.is_some_and(|(own, its)| history::supersedes(own, its));
        // A member of another history, or one that has lost its data, has no say about who was removed.
        let is_recognized = match own.recognition_by(&peer) {
            None | Some(Recognition::Accepted) => true,
            // A wiped founder of a restored cluster has also forgotten the initial state.
            Some(Recognition::OtherInitialState) => {
                initial_state == Some(EMPTY_STATE) && (handshake.history_id.is_none() || is_left_behind)
            }
            Some(_) => false,
        };
        if is_recognized && (is_left_behind || self.is_removed(from) && !has_other_history) {
            let detail = format!("member {:x} was removed from the cluster", from.as_u64());
            return Ok((HandshakeReply::Refused { reason: HandshakeRefusal::Removed, detail }, None));
        }
        // Only now: a wiped founder that was replaced dials the ids of its first flags.
        if handshake.to != self.identity.member_id {
            let detail = format!(
                "this is member {:x}, not {:x}",
                self.identity.member_id.as_u64(),
                handshake.to.as_u64()
            );
            let recognition = self.replacement_shown_by(handshake);
            return Ok((HandshakeReply::Refused { reason: HandshakeRefusal::Member, detail }, recognition));
        }
        let (reason, detail) = match peer.recognition_by(&own) {
            // Neither can tell which of the two clusters is the wanted one, so neither stops.
            Some(Recognition::Accepted) if has_other_history => {
                let detail = "the two members have different histories: a second cluster was bootstrapped while a member with the \
                    data was away. Choose one with --force-new-cluster".to_owned();
                return Ok((HandshakeReply::Refused { reason: HandshakeRefusal::Cluster, detail }, None));
            }
            Some(Recognition::Disowned) => (HandshakeRefusal::Directory, other_directory()),
            Some(Recognition::Disputed) => (HandshakeRefusal::DirectoryDisputed, other_directory()),
            Some(Recognition::OtherInitialState) => (
                HandshakeRefusal::InitialState,
                "the two members were not restored from the same snapshot".to_owned(),
            ),
            None | Some(Recognition::OtherStateMachine | Recognition::OtherHistory) => {
                (HandshakeRefusal::Member, "this member has another data directory than it had".to_owned())
            }
            Some(Recognition::Accepted) => match self.meet(from, directory_id, incarnation).await {
                Ok(()) => {
                    let reply = HandshakeReply::Accepted {
                        directory_id: own.directory_id,
                        incarnation: self.incarnation,
                    };
                    return Ok((reply, Some(Recognition::Accepted)));
                }
                Err(PinError::Changed(changed @ NotTheSame::Directory { .. })) => {
                    (HandshakeRefusal::Directory, changed.to_string())
                }
                Err(PinError::Changed(changed)) => (HandshakeRefusal::RolledBack, changed.to_string()),
                Err(error @ (PinError::Disk(_) | PinError::DiskFull(_))) => return Err(error),
            },
        };
        Ok((HandshakeReply::Refused { reason, detail }, own.recognition_by(&peer)))
    }

    /// Whether a handshake for another member shows that this founder was replaced, and then started with its first flags: a
    /// cluster with a history that this member is no part of expects that member at this address.
    fn replacement_shown_by(&self, handshake: &Handshake) -> Option<Recognition> {
        let has_lost_its_data =
            self.directory_of(handshake.from).is_some_and(|known| known != handshake.directory_id);
        let known = &self.known().member_list;
        let is_replaced = self.is_founder
            && !has_lost_its_data
            && (self.initial_state == EMPTY_STATE || handshake.initial_state == Some(self.initial_state))
            && handshake.history_id.is_some_and(|its| known.history_id != Some(its))
            && !known.members.contains_key(&handshake.to)
            && !known.removed.contains(&handshake.to);
        // With a history of its own, this member may be the one that has the data.
        is_replaced.then(|| known.history_id.map_or(Recognition::Disowned, |_| Recognition::OtherHistory))
    }

    /// Why a handshake is not one between two members of this cluster.
    fn why_foreign(&self, handshake: &Handshake) -> Option<(HandshakeRefusal, String)> {
        let cluster_id = self.identity.cluster_id;
        if handshake.protocol_version != PROTOCOL_VERSION {
            let theirs = handshake.protocol_version;
            let detail = format!("peer protocol version {theirs}, this member speaks {PROTOCOL_VERSION}");
            return Some((HandshakeRefusal::ProtocolVersion, detail));
        }
        if handshake.cluster_id != cluster_id {
            let theirs = handshake.cluster_id;
            let detail = format!(
                "cluster ID mismatch: {theirs:x} instead of {cluster_id:x}. A member that was added must first be started with an \
                 empty data directory, and as joining an existing cluster"
            );
            return Some((HandshakeRefusal::Cluster, detail));
        }
        None
    }

    /// Checks the data directory of a peer: it must be the pinned one; the first one is pinned. That waits for the disk,
    /// but only once for each peer.
    pub(crate) async fn meet(
        &self,
        peer: NodeId,
        directory_id: u64,
        incarnation: Incarnation,
    ) -> Result<(), PinError> {
        self.pins.check(peer, directory_id, incarnation)?;
        let published = match self.known().member_list.members.get(&peer) {
            // An unknown peer must not be able to fill the file; it will be pinned when it is known to be a member.
            None => return Ok(()),
            Some(member) => member.directory_id,
        };
        if let Some(pinned) = published.filter(|&pinned| pinned != directory_id) {
            // The others have connected to it, and it has published its directory in the log.
            let (member, found) = (peer.as_u64(), directory_id);
            return Err(NotTheSame::Directory { member, pinned, found }.into());
        }
        self.pins.pin(peer, directory_id, incarnation).await?;
        let mut known = self.known();
        let boot = known.boots.entry(peer).or_default();
        *boot = incarnation.boot.max(*boot);
        Ok(())
    }

    /// A peer rejected us. Returns what the event loop has to know of that. A rejection by an unknown peer means nothing.
    pub(crate) fn on_refused(&self, peer: NodeId, reason: HandshakeRefusal, detail: &str) -> Option<Input> {
        if !self.is_member(peer) {
            return None;
        }
        let recognition = match reason {
            // One peer that knows is enough: it has applied the removal, so it is committed; or an operator has said that this
            // member is lost.
            HandshakeRefusal::Removed => return Some(Input::Fatal(Stop::Removed)),
            // The same applies here: that peer has evidence of the lost data.
            HandshakeRefusal::RolledBack => {
                return Some(Input::Fatal(Stop::Failed(format!(
                    "another member turned this one away: {detail}"
                ))));
            }
            HandshakeRefusal::Directory => Recognition::Disowned,
            HandshakeRefusal::DirectoryDisputed => Recognition::Disputed,
            HandshakeRefusal::InitialState => Recognition::OtherInitialState,
            HandshakeRefusal::StateMachine => {
                return Some(Input::OtherStateMachine { peer, detail: detail.to_owned() });
            }
            HandshakeRefusal::ProtocolVersion | HandshakeRefusal::Cluster | HandshakeRefusal::Member => {
                return None;
            }
        };
        Some(Input::Handshake { peer, recognition })
    }
}

#[cfg(test)]
mod tests;
