//! Raft, without clock, socket, disk or thread.
//!
//! A [`Node`] is one server of a cluster, as a value. Its inputs are method calls; time is an argument of
//! each, randomness a seed of the constructor. Its outputs are [`Effect`]s, drained with
//! [`Node::poll_effect`] after every input: write this and then send that, send this, apply these. The caller executes
//! them, at any speed, and reports back.
//!
//! The caller's duties are described in `README.md`, on one page.
//!
//! What this crate does not know: how messages travel and (without the feature `serde`) how they are encoded, what a
//! disk is, what a command means, what a snapshot contains, what time it is.
//!
//! It follows "In Search of an Understandable Consensus Algorithm (Extended Version)" (cited as *paper*)
//! and Ongaro's dissertation (*thesis*), and uses their terms.
//!
//! # Driving a node
//!
//! ```
//! use tenure_raft::{Configuration, Effect, Node, NodeId, Options, Restored, Time};
//!
//! let id = NodeId::new(1).unwrap();
//! let restored = Restored::bootstrap(Configuration::of_voters([id]));
//! let mut node = Node::new(id, Options::default(), 7, restored, Time(0));
//!
//! // A cluster of one elects itself when its election timeout has passed and its vote is on disk.
//! let mut now = node.next_deadline();
//! node.on_time(now);
//! let mut applied = Vec::new();
//! for round in 0..10 {
//!     if round == 5 {
//!         node.propose(now, "hello".into()).unwrap();
//!     }
//!     while let Some(effect) = node.poll_effect() {
//!         match effect {
//!             Effect::Persist(write) => node.on_persisted(now, write.token),
//!             Effect::Apply(entries) => {
//!                 node.on_applied(now, entries.last().unwrap().id.index);
//!                 applied.extend(entries);
//!             }
//!             _ => {}
//!         }
//!     }
//!     now = now.after(1_000);
//! }
//! assert_eq!(applied.len(), 2, "the no-op entry of the term, and the command");
//! ```
//!
//! `examples/three_nodes.rs` is a whole cluster in under a hundred lines: a replicated counter of three servers
//! in one process, which loses its leader and elects it again. To replicate a state machine without writing a log and a
//! transport, use the crate `tenure-runtime`.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

// The basic types.
mod configuration;
mod effect;
mod entry;
mod fence;
mod message;
mod options;
pub mod quorum;
mod types;

// The state of a server, in independent parts.
mod cluster_clock;
mod log;
mod random;
mod role;

// The server, with one module for each chapter's rules.
mod election;
mod inspect;
mod membership;
mod node;
mod persistence;
mod read;
mod replication;
mod snapshot;
mod transfer;

// Optional extras.
#[cfg(feature = "serde")]
mod codec;
pub mod invariants;
mod proposals;

pub use configuration::{Configuration, InvalidConfiguration, Learner, Quorum, Quorums, Voters};
pub use effect::{Effect, Event, StepDownReason, VoteRefusal};
pub use entry::{Entry, LogSlice, Payload, SliceError};
pub use inspect::Status;
pub use log::RaftLog;
pub use membership::ChangeError;
pub use message::{AppendReply, Envelope, Message, ReadId, Round, SnapshotReply};
pub use node::{Node, ProposeError, Restored};
pub use options::{Options, OptionsError};
pub use persistence::write::{Write, WriteToken};
pub use proposals::{Fate, Pending};
pub use read::read_index::ReadError;
pub use role::RoleKind;
pub use snapshot::metadata::{Snapshot, SnapshotChunk};
pub use transfer::TransferError;
pub use types::{ClusterTime, EntryId, HardState, Index, NodeId, Term, Time};

/// The code in the README is compiled and run with the other examples of the docs.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
