//! What a state machine is told about an entry, and what it can hand to its member.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use tenure_raft::{ClusterTime, Index, NodeId, Term};

/// The entry that is being applied.
pub struct Context<'a> {
    /// Its index in the log. The same on all members.
    pub index: Index,
    /// The term of the leader that appended it. The first entry of a term has no command.
    pub term: Term,
    /// When the leader appended it, in microseconds of the cluster's clock. The same on all
    /// members. That clock starts at 0, never goes back, and stands still while all members are
    /// down.
    pub time: ClusterTime,
    /// The cluster's [feature level](crate::StateMachine::FEATURE_LEVEL), from 1. The same on all
    /// members.
    pub feature_level: u8,
    /// Whether the output is used. It differs between members: it may save the work of making an
    /// output, and must not affect the state.
    pub is_awaited: bool,
    /// Whether this member may have applied the entry before its restart. It must not affect the
    /// state either.
    pub is_replay: bool,
    pub(crate) effects: &'a mut Effects,
}

impl Context<'_> {
    /// Passes an event to this member's subscribers, before the proposer gets its response. Every
    /// member does that for every entry that it applies, so an event reaches the subscribers of all
    /// members.
    pub fn notify(&mut self, event: impl Any + Send + Sync) {
        self.effects.notices.push(Notice::new(self.index, event));
    }

    /// Drops a value on a background thread, because that takes long.
    pub fn drop_in_background(&mut self, value: impl Send + 'static) {
        self.effects.garbage.push(Garbage::new(value));
    }
}

/// The meaning of an entry without a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClusterEvent<'a> {
    /// No change, except that time has passed.
    NoOp,
    /// These members are removed from the cluster.
    Removed(&'a [NodeId]),
    /// The state hash of the member with this id differs from the one that a quorum agrees on. That
    /// member stops.
    Diverged(NodeId),
    /// The members' hashes differ, and no quorum agrees on one.
    Disagreement,
}

/// What applying entries has left for the member.
#[derive(Clone, Default, Debug)]
pub(crate) struct Effects {
    pub(crate) notices: Vec<Notice>,
    pub(crate) garbage: Vec<Garbage>,
}

/// A value from [`Context::notify`].
#[derive(Clone, Debug)]
pub struct Notice {
    index: Index,
    value: Arc<dyn Any + Send + Sync>,
}

impl Notice {
    pub(crate) fn new(index: Index, value: impl Any + Send + Sync) -> Notice {
        Notice { index, value: Arc::new(value) }
    }

    /// The entry that has caused it.
    pub fn index(&self) -> Index {
        self.index
    }

    /// The value, if it has this type.
    pub fn get<T: Any>(&self) -> Option<&T> {
        self.value.downcast_ref()
    }
}

/// The [`Notice`] that the state was loaded from a snapshot, so that it has changed without the
/// notices of its entries.
#[derive(Debug)]
pub struct StateReplaced;

/// A value to be dropped later. A clone is empty.
pub struct Garbage {
    _value: Box<dyn Send>,
}

impl Garbage {
    /// Takes ownership of a value.
    pub fn new(value: impl Send + 'static) -> Garbage {
        Garbage { _value: Box::new(value) }
    }
}

impl Clone for Garbage {
    fn clone(&self) -> Garbage {
        Garbage::new(())
    }
}

impl fmt::Debug for Garbage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Garbage")
    }
}
