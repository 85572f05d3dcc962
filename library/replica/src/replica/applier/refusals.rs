//! The entries that this member refuses, and the other members' reports of them: see
//! [`skip`](crate::skip).

use std::collections::{BTreeMap, BTreeSet};

use tenure_raft::{Entry, NodeId};

use crate::incident::Incident;
use crate::membership::cluster_state::ClusterState;
use crate::message::{PeerMessage, Repair};
use crate::replica::shared::Shared;
use crate::skip::{self, EntryName};
use crate::state::State;

/// The status of each entry that this member refuses.
#[derive(Clone, Debug)]
pub(in crate::replica) struct Refusals(BTreeMap<EntryName, Status>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Status {
    /// These other members are known to refuse the entry.
    Open(BTreeSet<NodeId>),
    Skipped,
}

impl Refusals {
    pub(in crate::replica) fn new(refused: &[EntryName], state: &State) -> Refusals {
        let status = |name: &EntryName| {
            // The database gets past a refused entry only by skipping it.
            let is_skipped = state.has_stored(name.index);
            (*name, if is_skipped { Status::Skipped } else { Status::Open(BTreeSet::new()) })
        };
        Refusals(refused.iter().filter(|it| it.index > state.applied_index).map(status).collect())
    }

    /// Marks a committed entry if it is to be skipped. Returns whether it must wait instead.
    pub(super) fn review(&self, entry: &mut Entry) -> bool {
        match self.0.iter().find(|(name, _)| name.names(entry)) {
            Some((_, Status::Skipped)) => {
                skip::mark(entry);
                false
            }
            Some((_, Status::Open(_))) => true,
            None => false,
        }
    }

    /// Reports to all members that this one has reached an entry that it refuses, and decides to
    /// skip the entry if they all refuse it.
    pub(super) fn on_reached(&mut self, shared: &mut Shared, name: EntryName) {
        shared.broadcast(&PeerMessage::Repair(Repair::Refusal { entry: name, is_skipped: false }));
        let Some(Status::Open(reported)) = self.0.get(&name) else { return };
        // A change of the membership that is not committed may still be undone.
        let log = shared.node.log();
        let configurations = [log.configuration_at(log.commit_index()), log.configuration()];
        let mut awaited: BTreeSet<NodeId> =
            configurations.iter().flat_map(|it| it.members()).collect();
        awaited.retain(|id| *id != shared.node.id() && !reported.contains(id));
        if awaited.is_empty() {
            self.decide(shared, name);
        } else {
            let members = awaited.into_iter().collect();
            shared.incident = Some(Incident::AwaitsRefusals { index: name.index, members });
        }
    }

    /// Handles a peer's report that it refuses an entry, or that the entry is skipped.
    pub(in crate::replica) fn on_report(
        &mut self,
        shared: &mut Shared,
        cluster: &ClusterState,
        from: NodeId,
        name: EntryName,
        is_skipped: bool,
    ) {
        match self.0.get_mut(&name) {
            Some(Status::Open(_)) if is_skipped => self.decide(shared, name),
            _ if is_skipped => {}
            Some(Status::Open(reported)) => drop(reported.insert(from)),
            None if !cluster.skipped().contains(&name.index) => {}
            Some(Status::Skipped) | None => {
                let report = Repair::Refusal { entry: name, is_skipped: true };
                shared.send(from, PeerMessage::Repair(report));
            }
        }
    }

    fn decide(&mut self, shared: &mut Shared, name: EntryName) {
        self.0.insert(name, Status::Skipped);
        shared.incident = Some(Incident::Skipped(name.index));
    }
}
