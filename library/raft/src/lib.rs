//! Raft, without clock, socket, disk or thread.
//!
#![doc = include_str!("../README.md")]
//!
//! This crate does not know how messages are transported or (without the feature `serde`) encoded,
//! how data is stored, what a command means, what a snapshot contains, or what time it is.
//!
//! The crate follows "In Search of an Understandable Consensus Algorithm (Extended Version)" (cited
//! as *paper*) and Ongaro's dissertation (*thesis*), and uses their terms.
#![forbid(unsafe_code)]
#![warn(missing_docs)]
#![warn(missing_debug_implementations)]

// The basic types.
mod configuration;
mod effect;
mod entry;
mod message;
mod options;
pub mod quorum;
mod types;

// The state of a server, in independent parts.
mod cluster_clock;
mod log;
mod role;

// The node, with one module for each part of the protocol.
mod early_commit;
mod election;
mod inspect;
mod membership;
mod node;
mod persistence;
mod read;
mod replication;
mod snapshot;
mod stall;
#[doc(hidden)]
pub mod takeover;
mod transfer;

// Optional extras.
pub mod invariants;
mod proposals;

pub use configuration::{Configuration, InvalidConfiguration, Learner, Quorum, Quorums, Voters};
pub use effect::{Effect, Event, StepDownReason, VoteRefusal};
pub use entry::{Entry, LogSlice, Payload, SliceError};
pub use inspect::Status;
pub use log::RaftLog;
pub use membership::ChangeError;
pub use message::{AppendReply, Envelope, Message, ReadId, Round, SnapshotReply};
pub use node::{Node, ProposeError};
pub use options::{Options, OptionsError};
pub use persistence::restored::Restored;
pub use persistence::write::{Write, WriteToken};
pub use proposals::{Pending, ProposalOutcome};
pub use read::read_index::ReadError;
pub use role::RoleKind;
pub use snapshot::metadata::{Snapshot, SnapshotChunk};
pub use transfer::TransferError;
pub use types::{ClusterTime, EntryId, HardState, Index, NodeId, ParseNodeIdError, Term, Time};
