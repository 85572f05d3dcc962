//! One member of a Tenure cluster: Raft, the log and the store combined, without I/O and without waiting.
//!
//! A [`Replica`] decides what to do and returns it as [`Job`]s: send this, write that, take a checkpoint,
//! answer this request. The caller does them, on threads or in simulated time, and reports back. The server
//! and the simulator run the same code.
//!
//! It tracks what neither Raft nor the store know: which client waits for which entry, what is known of a
//! write whose leader was lost, when a read may be served, when a checkpoint is due, which part of the log it
//! replaces, and which member a data directory belongs to.
//!
//! What this crate does not know: sockets, threads, clocks, protobuf, gRPC, etcd's errors.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod apply;
mod beginning;
pub mod bootstrap;
mod change_requests;
mod checkpoint_files;
mod checkpoint_worker;
mod checkpointing;
mod client_reads;
mod client_writes;
mod command;
pub mod data_directory;
mod feature_level;
pub mod first_configuration;
mod forwards;
pub mod identity;
mod job;
mod lane;
mod log_queue;
mod log_weight;
mod log_worker;
mod manifest;
mod member_changes;
mod member_info;
mod message;
mod options;
pub mod peers;
pub mod record;
mod recovery;
mod renewals;
mod replica;
mod room;
mod segments;
mod sending;
mod survivor;

pub use apply::{ApplyDone, ApplyJob, NotUnderstood};
pub use beginning::Beginning;
pub use checkpoint_worker::{CheckpointFault, CheckpointWorker};
pub use command::{CommandError, ProposalId, command_bytes};
pub use feature_level::FeatureLevel;
pub use identity::{Identity, IdentityError};
pub use job::{
    ChangeFailure, Changed, CheckpointDone, CheckpointJob, Failure, Job, KeptAlive, LogDone, LogJob,
    ReadPoint, Reply, RequestId, Written,
};
pub use lane::{Lane, LaneBounds};
pub use log_worker::{Begun, LogWorker};
pub use member_changes::{ChangeAnswer, ChangeRefusal, MemberChange};
pub use member_info::MemberInfo;
pub use message::{
    Acknowledged, ChangeMembers, Forward, ForwardLacked, ForwardQuestion, ForwardRefusal, ForwardRefused,
    MembersChanged, PeerMessage,
};
pub use options::Options;
pub use recovery::{RecoveryError, Start, Started, begin_with, prepare_log, start};
pub use replica::{Halt, Lag, Loss, Replica, ReplicaStatus};
pub use survivor::Survivor;
