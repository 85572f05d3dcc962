//! The member's [persistent metadata](MemberRecord) in memory, and the jobs that save its changes.

use std::collections::BTreeSet;

use tenure_raft::{EntryId, Node, NodeId};

use crate::MemberRecord;
use crate::identity::{Hello, History, IdentityFault, Pin};
use crate::job::Job;
use crate::replica::shared::Shared;

/// The number of peers in the `MemberRecord` at which it forgets those that are no longer members.
const MAX_PINS: usize = 256;

/// The member's persistent metadata (`MemberRecord`) in memory, and the progress of saving its
/// changes.
#[derive(Clone, Debug)]
pub(super) struct RecordKeeper {
    record: MemberRecord,
    /// `Some` if the member's persistent metadata has changes that no job is saving yet. The set
    /// has the peers for which a new process start was recorded. Nothing may be sent to them until
    /// the metadata is saved.
    unsaved: Option<BTreeSet<NodeId>>,
    /// `Some` while a job is saving the member's persistent metadata. The set has the peers that
    /// must not be sent anything until that job is done.
    saving: Option<BTreeSet<NodeId>>,
}

impl RecordKeeper {
    pub(super) fn new(record: MemberRecord) -> RecordKeeper {
        RecordKeeper { record, unsaved: None, saving: None }
    }

    /// The member's persistent metadata, including changes that are not saved yet.
    pub(super) fn record(&self) -> &MemberRecord {
        &self.record
    }

    fn touch(&mut self) -> &mut BTreeSet<NodeId> {
        self.unsaved.get_or_insert_default()
    }

    /// Records the data directory id and the incarnation (process start) from a peer's handshake,
    /// unless that incarnation or a later one is already recorded.
    pub(super) fn pin(&mut self, node: &Node, peer: &Hello) {
        let known =
            self.record.pins.get(&peer.from).filter(|pin| pin.directory_id == peer.directory_id);
        if known
            .and_then(|pin| pin.incarnation)
            .is_some_and(|seen| seen.number >= peer.incarnation.number)
        {
            return;
        }
        let acknowledged = known.map_or(EntryId::ZERO, |pin| pin.acknowledged);
        let committed = known.map_or(EntryId::ZERO, |pin| pin.committed);
        let pins = &mut self.record.pins;
        if pins.len() >= MAX_PINS {
            pins.retain(|&id, _| node.knows(id));
        }
        pins.insert(
            peer.from,
            Pin {
                directory_id: peer.directory_id,
                incarnation: Some(peer.incarnation),
                acknowledged,
                committed,
            },
        );
        self.touch().insert(peer.from);
    }

    /// Whether messages may be sent to `peer`. They must wait while the data directory id and
    /// incarnation (process start) from the peer's handshake are still to be saved to disk.
    pub(super) fn is_pinned(&self, peer: NodeId) -> bool {
        ![&self.unsaved, &self.saving].into_iter().flatten().any(|waiting| waiting.contains(&peer))
    }

    /// Replaces the data directory id, incarnation and acknowledged log index that are recorded for
    /// `peer`. Messages to the peer need not wait until this change is saved.
    pub(super) fn update_pin(&mut self, peer: NodeId, pin: Pin) {
        if self.record.pins.insert(peer, pin) != Some(pin) {
            self.touch();
        }
    }

    pub(super) fn set_history(&mut self, history: History) {
        if self.record.history != history {
            self.record.history = history;
            self.touch();
        }
    }

    pub(super) fn set_fault(&mut self, fault: IdentityFault) {
        self.record.fault = Some(fault);
        self.touch();
    }

    /// Queues a job that saves the member's persistent metadata, if it has changed and no such job
    /// is in flight.
    pub(super) fn save_when_idle(&mut self, shared: &mut Shared) {
        if self.saving.is_none() && self.unsaved.is_some() {
            self.saving = self.unsaved.take();
            shared.push(Job::SaveRecord(Box::new(self.record.clone())));
        }
    }

    /// Queues a job that saves the member's persistent metadata if it has changed, even if another
    /// such job is in flight.
    pub(super) fn save_now(&mut self, shared: &mut Shared) {
        if self.unsaved.take().is_some() {
            shared.push(Job::SaveRecord(Box::new(self.record.clone())));
        }
    }

    pub(super) fn on_saved(&mut self) {
        self.saving = None;
    }
}
