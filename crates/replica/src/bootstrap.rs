//! Keeps members that have lost their data directories from founding a second cluster.
//!
//! To itself, such a member looks like one of a new cluster. Only the others know better: they have pinned its former
//! directory ([`peers`](crate::data_dir::peer_identities)). So a new member takes no part in Raft until every other
//! founder has accepted it, or has been silent for some seconds, and any member stops when a peer knows it with another
//! directory.

use std::collections::BTreeSet;

use tenure_raft::{Index, NodeId, Restored, Time};

use crate::Options;

/// What one side of a handshake between two members says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Introduction {
    /// The id of its data directory.
    pub directory_id: u64,
    /// The directory that it knows the other side with, if any.
    pub known_directory_id: Option<u64>,
    /// The hash of the state that its cluster was restored with, or [`EMPTY_STATE`]. None if it is not known.
    pub initial_state: Option<u64>,
}

/// The initial state of a founder that was not restored from a backup.
pub const EMPTY_STATE: u64 = 0;

/// What a handshake has shown of a peer's view of this member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recognition {
    /// Nothing speaks against this member.
    Accepted,
    /// The peer knows this member with another data directory.
    Disowned,
    /// The same, but the peer may be the one that is out of date: this member knows it with another directory too, or
    /// was restored from a backup in its absence.
    Disputed,
    /// The peer's cluster has replaced this member, but has another history: either may be the one with the data.
    OtherHistory,
    /// The two were founded with different states.
    OtherInitialState,
    /// The two run state machines with different names.
    OtherStateMachine,
}

impl Introduction {
    /// How `peer` sees the member of this introduction. None if it has nothing against this member, and is not the member
    /// that it claims to be: then its word does not count.
    pub fn recognition_by(&self, peer: &Introduction) -> Option<Recognition> {
        let is_disowned = peer.known_directory_id.is_some_and(|known| known != self.directory_id);
        let is_impostor = self.known_directory_id.is_some_and(|known| known != peer.directory_id);
        let began_apart = self.initial_state.zip(peer.initial_state).is_some_and(|(own, its)| own != its);
        let was_restored = began_apart && self.initial_state != Some(EMPTY_STATE);
        match (is_disowned, is_impostor) {
            (true, _) if is_impostor || was_restored => Some(Recognition::Disputed),
            (true, _) => Some(Recognition::Disowned),
            (false, true) => None,
            (false, false) if began_apart => Some(Recognition::OtherInitialState),
            (false, false) => Some(Recognition::Accepted),
        }
    }
}

/// The index of a new member's initial state, if it has neither voted nor received anything: 0, or 1 if it was restored.
pub(crate) fn new_member_index(restored: &Restored) -> Option<Index> {
    let Restored { hard_state, snapshot, entries, .. } = restored;
    let last = snapshot.last_included;
    let is_new = entries.is_empty() && hard_state.voted_for.is_none() && last.index <= Index(1);
    (is_new && hard_state.current_term == last.term).then_some(last.index)
}

/// A new founder's wait for the other founders.
#[derive(Clone, Debug)]
pub(crate) struct Bootstrap {
    silent: BTreeSet<NodeId>,
    earliest: Time,
    latest: Time,
    /// What Raft is started with afterwards, and its seed.
    pub(crate) restored: Restored,
    pub(crate) seed: u64,
}

impl Bootstrap {
    /// None if the member does not have to wait.
    pub(crate) fn begin(
        id: NodeId,
        restored: &Restored,
        seed: u64,
        options: &Options,
        now: Time,
    ) -> Option<Self> {
        let founders = &restored.snapshot.configuration;
        let waits = options.bootstrap_timeout_us > 0 && founders.is_voter(id);
        (waits && new_member_index(restored).is_some()).then(|| Bootstrap {
            silent: founders.members().filter(|&other| other != id).collect(),
            earliest: now.after(options.bootstrap_listen_us),
            latest: now.after(options.bootstrap_timeout_us),
            restored: restored.clone(),
            seed,
        })
    }

    /// A peer has answered.
    pub(crate) fn hear(&mut self, peer: NodeId) {
        self.silent.remove(&peer);
    }

    /// When the wait is over, unless more peers answer.
    pub(crate) fn deadline(&self) -> Time {
        if self.silent.is_empty() { self.earliest } else { self.latest }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn says(directory_id: u64, known: u64, initial_state: u64) -> Introduction {
        let known_directory_id = Some(known).filter(|&known| known != 0);
        Introduction { directory_id, known_directory_id, initial_state: Some(initial_state) }
    }

    fn both(one: Introduction, other: Introduction) -> [Option<Recognition>; 2] {
        [one.recognition_by(&other), other.recognition_by(&one)]
    }

    #[test]
    fn the_side_that_has_lost_its_directory_is_the_one_that_is_told() {
        use Recognition::{Accepted, Disowned, Disputed, OtherInitialState};
        assert_eq!(both(says(1, 0, 0), says(2, 1, 0)), [Some(Accepted); 2]);
        assert_eq!(both(says(9, 0, 0), says(2, 1, 0)), [Some(Disowned), None]);
        assert_eq!(both(says(9, 0, 0), says(2, 1, 77)), [Some(Disowned), None], "also in a restored cluster");
        assert_eq!(both(says(9, 0, 77), says(2, 1, 0)), [Some(Disputed), None], "a restore is deliberate");
        assert_eq!(both(says(9, 8, 0), says(2, 1, 0)), [Some(Disputed); 2]);
        assert_eq!(both(says(1, 0, 66), says(2, 0, 77)), [Some(OtherInitialState); 2]);
        let joined = Introduction { initial_state: None, ..says(1, 0, 0) };
        assert_eq!(both(joined, says(2, 0, 77)), [Some(Accepted); 2]);
    }
}
