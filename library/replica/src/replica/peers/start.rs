//! The checks after a start that decide whether this member may take part in Raft.
//!
//! A member that has lost its data cannot distinguish itself from a member of a new cluster. Only
//! its peers can. A new founder therefore takes no part in Raft until it has had a handshake with
//! every other founder, or the bootstrap timeout has expired. After the timeout it follows a
//! leader, but still does not help to begin an empty cluster without the others.

use std::collections::BTreeSet;

use tenure_raft::takeover::follows_predecessor;
use tenure_raft::{EntryId, Index, Message, Node, NodeId, Restored, Time};

use crate::Options;
use crate::identity::{History, InitialState, is_first};
use crate::message::PeerMessage;
use crate::replica::shared::Shared;

/// The handshakes since this member's start and, for an initial member of a new cluster, the wait
/// for handshakes with the other initial members.
#[derive(Clone, Debug)]
pub(super) struct StartState {
    /// The wait for handshakes with the other initial members of a new cluster, if it is in
    /// progress. Raft gets no input until it ends.
    bootstrap: Option<Bootstrap>,
    /// The members that this member has accepted in a handshake. Such a handshake shows that the
    /// peer has no evidence that this member has lost data.
    accepted: BTreeSet<NodeId>,
}

/// The wait of a new cluster's initial member (a founder) for handshakes with the other founders,
/// before it takes part in Raft.
#[derive(Clone, Debug)]
struct Bootstrap {
    silent: BTreeSet<NodeId>,
    earliest: Time,
    latest: Time,
}

impl Bootstrap {
    /// The time at which this member stops waiting and starts Raft: `earliest` once all other
    /// initial members have had a handshake with it, otherwise `latest`.
    fn deadline(&self) -> Time {
        if self.silent.is_empty() { self.earliest } else { self.latest }
    }
}

/// Whether a log with the last index `last`, after a checkpoint at `last_included`, holds only the
/// initial state: an empty state or a restored backup.
fn is_initial(last_included: EntryId, last: Index) -> bool {
    last == last_included.index && (last <= Index(1) || is_first(last_included))
}

/// Whether the recovered data is that of a member that has neither voted nor followed a leader.
pub(super) fn starts_as_new(restored: &Restored) -> bool {
    let Restored { hard_state, snapshot, entries, .. } = restored;
    let last = entries.last().map_or(snapshot.last_included, |entry| entry.id);
    is_initial(snapshot.last_included, last.index) && hard_state.current_term == last.term
}

/// Whether this member has no entries beyond the cluster's initial state.
fn is_empty(node: &Node) -> bool {
    is_initial(node.log().snapshot().last_included, node.log().last_index())
}

/// Whether this member has neither voted nor followed a leader.
pub(super) fn is_new(node: &Node) -> bool {
    is_empty(node) && node.current_term() == node.log().snapshot().last_included.term
}

impl StartState {
    pub(super) fn new(id: NodeId, restored: &Restored, options: &Options, now: Time) -> StartState {
        let founders = &restored.snapshot.configuration;
        let waits =
            starts_as_new(restored) && options.bootstrap_timeout_us > 0 && founders.is_voter(id);
        let bootstrap = waits.then(|| Bootstrap {
            silent: founders.members().filter(|&other| other != id).collect(),
            earliest: now.after(options.bootstrap_listen_us),
            latest: now.after(options.bootstrap_timeout_us),
        });
        StartState { bootstrap, accepted: BTreeSet::new() }
    }

    /// Records a handshake with `peer`, in which the peer had the chance to report that this member
    /// has lost data.
    pub(super) fn hear(&mut self, peer: NodeId, is_accepted_member: bool) {
        if let Some(bootstrap) = &mut self.bootstrap {
            bootstrap.silent.remove(&peer);
        }
        if is_accepted_member {
            self.accepted.insert(peer);
        }
    }

    /// The time at which this member stops waiting for the other initial members of a new cluster;
    /// `None` if it is not waiting.
    pub(super) fn bootstrap_deadline(&self) -> Option<Time> {
        self.bootstrap.as_ref().map(Bootstrap::deadline)
    }

    /// Ends the wait for the other initial members of a new cluster if it is due. The election
    /// timeout begins only then.
    pub(super) fn end_bootstrap_if_due(&mut self, shared: &mut Shared) {
        if self.bootstrap.take_if(|bootstrap| bootstrap.deadline() <= shared.now).is_some() {
            shared.node.restart_election_timer(shared.now);
        }
    }

    /// The founders with which this member must have a handshake before it helps to elect the first
    /// leader of an empty cluster. Any of them may have the data that this member has lost.
    pub(super) fn awaited_founders<'a>(
        &'a self,
        node: &'a Node,
        options: &Options,
        history: &History,
    ) -> impl Iterator<Item = NodeId> + use<'a> {
        // A restore or an import is always deliberate, so a majority may begin from it.
        let waits = options.bootstrap_timeout_us > 0
            && !options.bootstrap_with_majority
            && history.id.is_none()
            && history.initial_state == InitialState::Empty
            && is_new(node);
        self.unmet_members(node).filter(move |_| waits)
    }

    fn unmet_members<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = NodeId> {
        node.configuration().members().filter(|id| *id != node.id() && !self.accepted.contains(id))
    }

    /// Whether a message belongs to an election in which this member must not take part, because
    /// its log is empty and its data may have been wiped. Its vote could elect a candidate that
    /// lacks entries which this member had acknowledged (paper §5.4.1 relies on every voter's log).
    pub(super) fn is_unsafe_election(
        &self,
        node: &Node,
        options: &Options,
        history: &History,
        message: &PeerMessage,
    ) -> bool {
        // A predecessor adds voters with empty logs, and may need their votes before it can send
        // them entries.
        let is_guarded = options.bootstrap_timeout_us > 0 && !follows_predecessor(node);
        let PeerMessage::Raft(envelope) = message else { return false };
        if !is_guarded || !is_empty(node) {
            return false;
        }
        match envelope.message {
            Message::PreVote { last, .. } | Message::RequestVote { last, .. }
                if last.index > node.log().last_index() =>
            {
                // A founder knows that it was not wiped once it has had a handshake with all other
                // founders. A joining server begins as a learner, so its vote is not needed before
                // it has entries.
                let is_known_new =
                    !node.configuration().is_empty() && self.unmet_members(node).next().is_none();
                // A member that has already voted took part in the first election, whose winner may
                // have failed after its first entry.
                !is_known_new && node.voted_for().is_none()
            }
            // A cluster with a history has entries, so an empty candidate could only begin a second
            // one. A founder that has not responded may belong to such a cluster.
            Message::PreVote { .. }
            | Message::RequestVote { .. }
            | Message::PreVoteReply { .. }
            | Message::RequestVoteReply { .. } => {
                history.id.is_some()
                    || self.awaited_founders(node, options, history).next().is_some()
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_raft::takeover::inherit_log;
    use tenure_raft::{ClusterTime, Configuration, Entry, HardState, Payload, Term};

    use super::*;
    use crate::Identity;
    use crate::test_machine::Text;

    const WAIT_US: u64 = 5_000_000;

    fn founder() -> NodeId {
        NodeId::new(1).unwrap()
    }

    fn founders() -> Restored {
        Restored::bootstrap(Configuration::from_voters([founder(), NodeId::new(2).unwrap()]))
    }

    /// Starts a founder that waits in vain for the other, and calls `meanwhile` with its node.
    /// Returns the node after the wait.
    fn wait(restored: Restored, meanwhile: impl FnOnce(&mut Node)) -> Node {
        let id = founder();
        let options = Options { bootstrap_timeout_us: WAIT_US, ..Options::default() };
        let mut start = StartState::new(id, &restored, &options, Time(0));
        let mut node = Node::new(id, options.raft.clone(), 1, restored, Time(0));
        meanwhile(&mut node);

        let deadline = start.bootstrap_deadline().expect("a founder waits");
        let identity = Identity { cluster_id: 1, member_id: id, directory_id: 1, incarnation: 1 };
        let mut shared = Shared::new(
            identity,
            options,
            crate::MachineType::of::<Text>(),
            std::sync::Arc::default(),
            node,
            deadline,
        );
        start.end_bootstrap_if_due(&mut shared);
        assert_eq!(start.bootstrap_deadline(), None);
        shared.node
    }

    #[test]
    fn the_election_timeout_begins_after_the_wait_for_the_other_founders() {
        let timeout_us = Options::default().raft.election_timeout_us;
        assert!(wait(founders(), |_| {}).next_deadline() >= Time(WAIT_US + timeout_us));
    }

    #[test]
    fn the_log_is_still_inherited_after_the_wait_for_the_other_founders() {
        assert!(follows_predecessor(&wait(founders(), inherit_log)));
    }

    /// A member whose disk is full may take a checkpoint of the cluster's first entry. After a
    /// restart it looks like a restored founder, and compacts its log while it waits.
    #[test]
    fn a_compaction_during_the_wait_is_not_undone() {
        let first = EntryId::new(Index(1), Term(1));
        let mut restored = founders();
        restored.hard_state = HardState { current_term: Term(1), voted_for: None };
        restored.snapshot.last_included = first;
        restored.entries = vec![Entry { id: first, time: ClusterTime(0), payload: Payload::Empty }];
        let node = wait(restored, |node| node.compact_log(Index(1)));
        assert_eq!(node.log().first_index(), Index(2));
    }
}
