//! Member identity: decides which process may act as which member.
//!
//! Raft assumes that a member never forgets a vote or an entry that it has acknowledged. Operators
//! break that assumption when they empty a data directory, put back an older copy, or restore a
//! backup beside a cluster that still runs. The member cannot detect that by itself, but its peers
//! record its directory id, its starts and the entries that it has acknowledged.
//!
//! Each member has one [`MemberRecord`] on its disk. Both ends of a new connection send a [`Hello`]
//! that is derived from their record, and pass the peer's hello to [`judge`]. A member that detects
//! an [`IdentityFault`] of its own stores the fault in its record, and never starts again.

mod claim;
mod history;
mod log_digest;
mod record;
mod verdict;

use tenure_raft::{EntryId, Index, NodeId, Term};

pub use self::claim::{GrantedClaim, Witness};
pub use self::history::{History, HistoryId, InitialState, Relation};
pub use self::log_digest::{Containment, LogDigest, LogMark, LogSample, next_log_hash};
pub use self::record::{BootstrapFlags, IdentityError, MemberRecord};
pub use self::verdict::{IdentityFault, Mismatch, OwnData, Verdict, judge, owner_named_by};

/// The ids of a member and of its data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The id of the member's cluster.
    pub cluster_id: u64,
    /// The id of the member.
    pub member_id: NodeId,
    /// The random id that was drawn when the data directory was created.
    pub directory_id: u64,
    /// The incarnation number, which counts the starts from this directory. It keeps messages of
    /// one start from being mistaken for messages of another.
    pub incarnation: u64,
}

/// The identity of one start of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Incarnation {
    /// The number of this start among all starts from the data directory, counted from 1.
    pub number: u64,
    /// A random id for the start. Two copies of a data directory use the same incarnation numbers,
    /// but different ids.
    pub id: u64,
}

const INDEX_JUMP: u64 = 1 << 32;
const TERM_JUMP: u64 = 1 << 16;

/// Returns the entry id with which a restored cluster begins, if its backup ends at `last`. The
/// index advances by at least `INDEX_JUMP`, to a multiple of that constant plus one, and the term
/// likewise with `TERM_JUMP`.
pub(crate) fn first_after(last: EntryId) -> EntryId {
    let jump = |number: u64, jump: u64| (number / jump + 2) * jump + 1;
    EntryId::new(Index(jump(last.index.0, INDEX_JUMP)), Term(jump(last.term.0, TERM_JUMP)))
}

/// Whether `id` has the form that [`first_after`] returns, so that a restored cluster may have
/// begun with a checkpoint at this entry.
pub(crate) fn is_first(id: EntryId) -> bool {
    id.index.0 % INDEX_JUMP == 1 && id.term.0 % TERM_JUMP == 1
}

/// A member's record of a peer, used to detect that the peer's data directory was wiped or rolled
/// back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pin {
    /// The id of the peer's data directory.
    pub directory_id: u64,
    /// The peer's latest process start (incarnation) that this member has sent to. `None` if
    /// the peer is known only from the log.
    pub incarnation: Option<Incarnation>,
    /// The latest term in which the peer is known to have acknowledged entries, and the last index
    /// that it acknowledged in that term.
    pub acknowledged: EntryId,
    /// The last entry that was known to be committed in a term in which the peer acknowledged it.
    /// No later leader truncates that entry, so the peer has it unless it was rolled back.
    pub committed: EntryId,
}

/// The handshake message that each end of a new connection sends. It describes the sender, and the
/// sender's record of the receiver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    /// The sender's cluster id.
    pub cluster_id: u64,
    /// The sender's member id.
    pub from: NodeId,
    /// The id of the sender's data directory.
    pub directory_id: u64,
    /// The number and the random id of the sender's current start.
    pub incarnation: Incarnation,
    /// The [name](crate::StateMachine::name) of the sender's state machine.
    pub state_machine: String,
    /// The history to which the sender's data belongs.
    pub history: History,
    /// Whether the sender is a read replica, which can never be part of a quorum.
    pub is_read_replica: bool,
    /// The member that the sender expects at the other end. `pin` and `is_removed` refer to it.
    pub to: NodeId,
    /// The data directory id, latest process start and acknowledged log index that the sender has
    /// recorded for the receiver (`to`), if any. The receiver uses them to detect that its own data
    /// was wiped or rolled back.
    pub pin: Option<Pin>,
    /// Whether the sender has applied the removal of the member `to`.
    pub is_removed: bool,
}
