//! Which process may act as which member.
//!
//! Raft assumes that a member never forgets a vote or an entry that it has acknowledged. Operators
//! break that assumption: they empty a data directory, put back an older copy, or restore a backup
//! beside a cluster that still runs. The member cannot notice that by itself, but its peers
//! remember what they have seen of it.
//!
//! Each member has one [`MemberRecord`] on its disk. Both ends of a new connection send a [`Hello`]
//! that is made from it, and pass the other's to [`judge`]. A member that learns of an
//! [`IdentityFault`] of its own stores it in its record, and never starts again.

mod record;
mod verdict;

use std::num::NonZeroU64;

use tenure_raft::{EntryId, Index, NodeId, Term};

pub use self::record::{BootstrapFlags, IdentityError, MemberRecord};
pub use self::verdict::{IdentityFault, Mismatch, OwnData, Verdict, judge, owner_named_by};

/// The ids of a member and of its data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The cluster it belongs to.
    pub cluster_id: u64,
    /// The member it belongs to.
    pub member_id: NodeId,
    /// Drawn at random when the directory was made.
    pub directory_id: u64,
    /// Counts the starts from this directory, so that messages of one start are never taken for
    /// those of another.
    pub boot: u64,
}

/// One start of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Incarnation {
    /// Its number, from 1.
    pub boot: u64,
    /// Drawn at random. Two copies of a directory use the same numbers, but never the same ids.
    pub id: u64,
}

/// The initial state of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum InitialState {
    /// The state of a new state machine.
    #[default]
    Empty,
    /// A backup, with its id or the [hash](crate::StateMachine::state_hash) of its state.
    Restored(u64),
    /// The state of [another Raft implementation](crate::inherit).
    Inherited,
}

impl InitialState {
    /// A kind and a number, for files and messages.
    pub fn to_parts(self) -> (u8, u64) {
        match self {
            InitialState::Empty => (0, 0),
            InitialState::Restored(hash) => (1, hash),
            InitialState::Inherited => (2, 0),
        }
    }

    /// The inverse of `to_parts`. None for an unknown kind.
    pub fn from_parts(kind: u8, number: u64) -> Option<InitialState> {
        [InitialState::Empty, InitialState::Restored(number), InitialState::Inherited]
            .get(usize::from(kind))
            .copied()
    }
}

const INDEX_JUMP: u64 = 1 << 32;
const TERM_JUMP: u64 = 1 << 16;

/// The entry that stands for a backup up to `last` in the new cluster: at least one jump later, and
/// the first after a multiple of it.
pub(crate) fn first_after(last: EntryId) -> EntryId {
    let jump = |number: u64, jump: u64| (number / jump + 2) * jump + 1;
    EntryId::new(Index(jump(last.index.0, INDEX_JUMP)), Term(jump(last.term.0, TERM_JUMP)))
}

/// Whether a cluster may have begun with a checkpoint up to this entry.
pub(crate) fn is_first(id: EntryId) -> bool {
    id.index.0 % INDEX_JUMP == 1 && id.term.0 % TERM_JUMP == 1
}

/// Tells apart clusters that have the same cluster id, and whose entries have the same indexes and
/// terms.
///
/// The first leader commits a random *root*. A forced new cluster keeps it, counts a *generation*,
/// and draws a random *branch*.
///
/// ```text
/// branch:16 generation:8 root:40      bits
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HistoryId(pub NonZeroU64);

impl HistoryId {
    const ROOT_BITS: u32 = 40;
    const ROOT: u64 = (1 << Self::ROOT_BITS) - 1;

    /// The id in a file or a message, where 0 is none.
    pub fn new(bits: u64) -> Option<HistoryId> {
        NonZeroU64::new(bits).map(HistoryId)
    }

    /// The inverse of `new`.
    pub fn bits(id: Option<HistoryId>) -> u64 {
        id.map_or(0, |id| id.0.get())
    }

    /// The id of a new history.
    pub(crate) fn first(random: u64) -> HistoryId {
        HistoryId(NonZeroU64::new(random & Self::ROOT).unwrap_or(NonZeroU64::MIN))
    }

    /// The id with which a survivor continues this history alone.
    pub(crate) fn forced(self, random: u64) -> HistoryId {
        let high = random << 8 | u64::from(self.generation().saturating_add(1));
        HistoryId::new(high << Self::ROOT_BITS | self.root()).expect("the generation is not zero")
    }

    fn root(self) -> u64 {
        self.0.get() & Self::ROOT
    }

    pub(crate) fn generation(self) -> u8 {
        (self.0.get() >> Self::ROOT_BITS) as u8
    }
}

/// What a member has recorded about a peer, to detect a wiped or rolled-back data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pin {
    /// The id of its data directory.
    pub directory_id: u64,
    /// The latest start that this member has connected to. None if it knows the peer only from the
    /// log.
    pub incarnation: Option<Incarnation>,
    /// The latest term in which it is known to have acknowledged entries, and the last of them.
    pub acknowledged: EntryId,
}

/// What each end of a new connection says about itself, and about the other end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    /// The sender's cluster.
    pub cluster_id: u64,
    /// The sender.
    pub from: NodeId,
    /// The id of its data directory.
    pub directory_id: u64,
    /// Its current start.
    pub incarnation: Incarnation,
    /// Its [`StateMachine::name`](crate::StateMachine::name).
    pub state_machine: String,
    /// The initial state of its cluster.
    pub initial_state: InitialState,
    /// The history of its log, once it knows it.
    pub history_id: Option<HistoryId>,
    /// The member that the remaining fields are about.
    pub to: NodeId,
    /// What the sender has seen of that member.
    pub pin: Option<Pin>,
    /// Whether the sender has applied its removal.
    pub is_removed: bool,
}
