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
pub mod bootstrap;
mod checkpoint;
pub mod data_dir;
mod disk_space;
mod feature_level;
mod force_new_cluster;
mod job;
mod lane;
mod log;
mod membership;
mod message;
mod options;
mod pending_reads;
mod proposal;
mod recovery;
mod renewals;
mod replica;
mod request;

pub use apply::{ApplyDone, ApplyJob, NotUnderstood};
pub use checkpoint::job::{CheckpointDone, CheckpointJob};
pub use checkpoint::worker::{CheckpointFault, CheckpointWorker};
pub use data_dir::bootstrap_record::BootstrapRecord;
pub use data_dir::identity::{Identity, IdentityError};
pub use feature_level::FeatureLevel;
pub use force_new_cluster::Survivor;
pub use job::Job;
pub use lane::{Lane, LaneBounds};
pub use log::job::{LogDone, LogJob};
pub use log::record;
pub use log::worker::{Begun, LogWorker};
pub use membership::changes::{ChangeAnswer, ChangeRefusal, MemberChange};
pub use membership::info::MemberInfo;
pub use message::{
    Acknowledged, ChangeMembers, Forward, ForwardMissing, ForwardProbe, ForwardRefusal, ForwardRefused,
    MembersChanged, PeerMessage,
};
pub use options::Options;
pub use proposal::command::{CommandError, ProposalId, command_bytes};
pub use recovery::{RecoveryError, Start, Started, begin_with, prepare_log, start};
pub use replica::{Halt, Lag, Loss, Replica, ReplicaStatus};
pub use request::{ChangeFailure, Changed, Failure, KeptAlive, ReadPoint, Reply, RequestId, Written};
