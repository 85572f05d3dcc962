//! The identity of a cluster's history, and the one comparison of two histories.
//!
//! A bootstrap, a restore and a forced new cluster each begin a *history*: one continuous log. The
//! cluster id does not identify it, because clusters with the same flags have the same id. A
//! rollback forks a history without changing it, which only a digest of the log shows.

use std::num::NonZeroU64;

use tenure_raft::NodeId;

/// The random id of a [`History`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HistoryId(pub NonZeroU64);

impl HistoryId {
    /// Converts the bits stored in a file or a message to an id. Returns `None` for 0.
    pub fn new(bits: u64) -> Option<HistoryId> {
        NonZeroU64::new(bits).map(HistoryId)
    }

    /// Converts an optional id to the bits stored in a file or a message: 0 for `None`.
    pub fn bits(id: Option<HistoryId>) -> u64 {
        id.map_or(0, |id| id.0.get())
    }

    /// Returns the id of a new history.
    pub fn from_random(random: u64) -> HistoryId {
        HistoryId(NonZeroU64::new(random).unwrap_or(NonZeroU64::MIN))
    }
}

/// The initial state of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub enum InitialState {
    /// The cluster began with the state of a new state machine.
    #[default]
    Empty,
    /// The cluster was restored from a backup. The value is the backup's id, or the
    /// [hash](crate::StateMachine::state_hash) of its state.
    Restored(u64),
    /// The cluster inherited its state from [another Raft implementation](crate::takeover).
    #[doc(hidden)]
    Inherited,
}

impl InitialState {
    /// Converts the value to a tag and a number, for encoding in files and messages.
    pub fn to_parts(self) -> (u8, u64) {
        match self {
            InitialState::Empty => (0, 0),
            InitialState::Restored(hash) => (1, hash),
            InitialState::Inherited => (2, 0),
        }
    }

    /// Converts the result of `to_parts` back. Returns `None` for an unknown kind.
    pub fn from_parts(kind: u8, number: u64) -> Option<InitialState> {
        [InitialState::Empty, InitialState::Restored(number), InitialState::Inherited]
            .get(usize::from(kind))
            .copied()
    }
}

/// The history to which a member's data belongs. It is stored in the member's record.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct History {
    /// The id, which the first leader commits. `None` until this member has learned it.
    pub id: Option<HistoryId>,
    /// The state from which the founders began. It distinguishes them until they have an id.
    pub initial_state: InitialState,
    /// The member from whose log the history was forced, if it was.
    pub forced_by: Option<NodeId>,
    /// The earlier histories that an operator has replaced with this one, oldest first.
    pub replaced: Vec<HistoryId>,
    /// The operator's number for the latest recovery that led to this history, or 0. It lets a
    /// program that recovers clusters carry out each request only once.
    pub recovery: u64,
}

/// The relation of one [`History`] to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Relation {
    /// The histories are the same.
    Same,
    /// This history has replaced the other one.
    Replaces,
    /// The other history has replaced this one.
    ReplacedBy,
    /// The histories differ, and neither has replaced the other.
    Unrelated,
    /// An id is not known yet, and the initial states are the same.
    Undecided,
    /// An id is not known yet, but the initial states differ.
    OtherInitialState,
}

impl History {
    /// The maximum length of [`replaced`](Self::replaced). An older history counts as unrelated.
    pub const MAX_REPLACED: usize = 64;

    /// Returns a history of which only the id is known.
    pub fn with_id(id: Option<HistoryId>) -> History {
        History { id, ..History::default() }
    }

    /// Returns the relation of this history to `other`.
    pub fn compare(&self, other: &History) -> Relation {
        match self.id.zip(other.id) {
            Some((ours, theirs)) if ours == theirs => Relation::Same,
            Some((_, theirs)) if self.replaced.contains(&theirs) => Relation::Replaces,
            Some((ours, _)) if other.replaced.contains(&ours) => Relation::ReplacedBy,
            Some(_) => Relation::Unrelated,
            None if self.initial_state == other.initial_state => Relation::Undecided,
            None => Relation::OtherInitialState,
        }
    }

    /// Records that this history replaces `earlier`, and all that `earlier` has replaced.
    pub fn replace(&mut self, earlier: &History) {
        for &id in earlier.replaced.iter().chain(&earlier.id) {
            self.replaced.retain(|&known| known != id);
            self.replaced.push(id);
        }
        self.replaced.drain(..self.replaced.len().saturating_sub(Self::MAX_REPLACED));
        self.recovery = self.recovery.max(earlier.recovery);
    }

    /// Returns the history `id` of a new cluster that `member` forces from this history.
    #[must_use]
    pub fn forced(&self, id: HistoryId, member: NodeId) -> History {
        let mut next = History { id: Some(id), forced_by: Some(member), ..self.clone() };
        next.replace(self);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forced(history: &History, id: u64) -> History {
        history.forced(HistoryId::from_random(id), NodeId::new(1).unwrap())
    }

    #[test]
    fn a_history_replaces_its_ancestors_and_no_other_branch() {
        let first = History::with_id(HistoryId::new(1));
        let grandchild = forced(&forced(&first, 2), 3);
        assert_eq!(grandchild.compare(&first), Relation::Replaces);
        assert_eq!(first.compare(&grandchild), Relation::ReplacedBy);
        assert_eq!(forced(&first, 4).compare(&grandchild), Relation::Unrelated);
    }

    #[test]
    fn only_the_oldest_ancestors_are_forgotten() {
        let first = History::with_id(HistoryId::new(1));
        let parent = (2..100).fold(first.clone(), |history, id| forced(&history, id));
        let last = forced(&parent, 100);
        assert_eq!(last.compare(&parent), Relation::Replaces);
        assert_eq!(last.compare(&first), Relation::Unrelated);
    }
}
