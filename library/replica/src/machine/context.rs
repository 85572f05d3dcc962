//! The context in which a state machine applies an entry, and the notifications that it can emit.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use tenure_raft::{ClusterTime, Index, NodeId, Term};

use super::wall_time::WallTime;
use crate::LibraryLevel;

/// Information about the entry that is being applied, and the means to emit events of the type `E`.
///
/// A unit test can create one:
///
/// ```
/// # use tenure_replica::Context;
/// let mut context = Context::default();
/// context.time.0 = 5_000_000;
/// context.notify("expired");
/// assert_eq!(context.take_events(), ["expired"]);
/// ```
#[derive(Debug)]
pub struct Context<E = ()> {
    /// The log index of the entry. The same on all members.
    pub index: Index,
    /// The term of the leader that appended the entry. The first entry of a term has no command.
    pub term: Term,
    /// The cluster time at which the leader appended the entry, in microseconds. The same on all
    /// members. Cluster time starts at 0, never decreases, and stands still while the cluster has
    /// no leader.
    pub time: ClusterTime,
    /// The leader's wall-clock time when it appended the entry, or the latest such time of an
    /// earlier entry if that is later. The same on all members. It is 0 at library level 1.
    pub wall_time: WallTime,
    /// A seed for random numbers, which differs between entries and between clusters. The same on
    /// all members. It is no secret to anybody who has seen another entry's seed.
    pub seed: u64,
    /// The cluster's [feature level](crate::StateMachine::FEATURE_LEVEL), from 1. The same on all
    /// members.
    pub feature_level: u8,
    /// The cluster's library level: 1 while a member may still run version 0.2 of this library, and
    /// then 2. The same on all members.
    pub library_level: u8,
    /// Whether the command's output will be used. If not, the machine may skip the work of
    /// producing it. The flag differs between members, so it must not affect the state.
    pub is_awaited: bool,
    /// Whether this member may have applied the entry before its restart. The flag differs between
    /// members, so it must not affect the state.
    pub is_replay: bool,
    /// Whether the entry is the first of its term. The same on all members. It is false until the
    /// cluster has a feature level, and for the first entry after a restore.
    #[doc(hidden)]
    pub begins_term: bool,
    pub(crate) events: Vec<E>,
    pub(crate) garbage: Vec<Garbage>,
    pub(crate) kept_output: Option<Bytes>,
}

/// The context of an awaited entry with index 1, in term 1, at time 0, feature level 1 and the
/// latest library level.
impl<E> Default for Context<E> {
    fn default() -> Self {
        Context {
            index: Index(1),
            term: Term(1),
            time: ClusterTime(0),
            wall_time: WallTime(0),
            seed: 0,
            feature_level: 1,
            library_level: LibraryLevel::LATEST.0,
            is_awaited: true,
            is_replay: false,
            begins_term: false,
            events: Vec::new(),
            garbage: Vec::new(),
            kept_output: None,
        }
    }
}

impl<E> Context<E> {
    /// Passes an event to this member's subscribers, before the proposer gets its response. Every
    /// member applies the entry and makes this call, so the event reaches the subscribers of all
    /// members.
    pub fn notify(&mut self, event: E) {
        self.events.push(event);
    }

    /// Removes and returns the events that were passed to [`notify`](Self::notify) for this entry.
    /// No subscriber gets them.
    pub fn take_events(&mut self) -> Vec<E> {
        std::mem::take(&mut self.events)
    }

    /// Drops a value on a background thread. Use it for values that are slow to free.
    pub fn drop_in_background(&mut self, value: impl Send + 'static) {
        self.garbage.push(Garbage::new(value));
    }

    /// Stores `output` with the command's idempotency key, for `StateMachine::REPLAY`. Without this
    /// call, the key of such a machine stays unused. All members must store the same bytes.
    #[doc(hidden)]
    pub fn keep_output(&mut self, output: Bytes) {
        self.kept_output = Some(output);
    }

    /// Returns a context of the same entry, without its events, for events of the type `F`.
    pub fn with_event_type<F>(&self) -> Context<F> {
        Context {
            index: self.index,
            term: self.term,
            time: self.time,
            wall_time: self.wall_time,
            seed: self.seed,
            feature_level: self.feature_level,
            library_level: self.library_level,
            is_awaited: self.is_awaited,
            is_replay: self.is_replay,
            begins_term: self.begins_term,
            ..Context::default()
        }
    }
}

/// The event that a log entry represents if it has no command for the state machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClusterEvent<'a> {
    /// No change, except that time has passed.
    NoOp,
    /// The entry removes the listed members from the cluster.
    Removed(&'a [NodeId]),
    /// The state hash of the member with this id differs from the hash that a quorum agrees on.
    /// That member stops.
    Diverged(NodeId),
    /// The members' state hashes differ, and no quorum agrees on a hash.
    Disagreement,
}

/// The side effects of applying entries: notices to deliver, and values to drop in the background.
#[derive(Clone, Default, Debug)]
pub(crate) struct Effects {
    pub(crate) notices: Vec<Notice>,
    pub(crate) garbage: Vec<Garbage>,
}

impl Effects {
    /// Moves the side effects out of `context`.
    pub(crate) fn collect<E: Any + Send + Sync>(&mut self, context: &mut Context<E>) {
        let index = context.index;
        self.notices.extend(context.events.drain(..).map(|event| Notice::new(index, event)));
        self.garbage.append(&mut context.garbage);
    }
}

/// An event that the state machine has emitted with [`Context::notify`], with the index of its
/// entry.
#[derive(Clone, Debug)]
pub struct Notice {
    index: Index,
    value: Arc<dyn Any + Send + Sync>,
}

impl Notice {
    pub(crate) fn new(index: Index, value: impl Any + Send + Sync) -> Notice {
        Notice { index, value: Arc::new(value) }
    }

    /// The index of the entry that caused the notice.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Returns the event if it has the type `T`.
    pub fn get<T: Any>(&self) -> Option<&T> {
        self.value.downcast_ref()
    }
}

/// The event of a [`Notice`] which reports that the state was loaded from a snapshot. The state has
/// then changed without notices for the individual entries.
#[derive(Debug)]
pub struct StateReplaced;

/// A value to be dropped later on a background thread. A clone does not contain the value.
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
