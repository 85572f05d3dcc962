//! A replica of a state machine, without I/O.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod apply;
mod checkpoint;
pub mod data_dir;
mod database;
mod disk_space;
#[doc(hidden)]
pub mod extension_quorum;
mod failure_detector;
mod feature_level;
mod first_term;
mod force_new_cluster;
#[cfg(test)]
mod format_samples;
mod health;
pub mod identity;
mod incident;
mod job;
mod lane;
mod library_level;
mod log;
mod machine;
mod membership;
mod message;
mod options;
mod pending_reads;
mod placement;
mod proposal;
mod recovery;
mod replica;
mod request;
mod restore;
mod settlement;
pub mod skip;
mod state;
#[doc(hidden)]
pub mod takeover;
#[cfg(test)]
mod test_machine;

pub use apply::{ApplyDone, ApplyError, ApplyJob, NotUnderstood};
pub use checkpoint::fault::CheckpointFault;
pub use checkpoint::job::{CheckpointDone, CheckpointJob, CheckpointOutcome, CopyDone, CopyJob};
pub use checkpoint::worker::CheckpointWorker;
pub use database::DatabaseError;
pub use feature_level::{FeatureLevel, Incompatible, opaque_paths};
pub use force_new_cluster::ForcedCluster;
pub use health::report::{LatencyReport, ProbeId};
pub use identity::next_log_hash;
pub use identity::{Identity, IdentityError, MemberRecord};
pub use incident::Incident;
pub use job::Job;
pub use lane::{LaneBounds, LaneQueue};
pub use library_level::LibraryLevel;
pub use log::job::{LogDone, LogJob};
pub use log::record;
pub use log::worker::{LogWorker, StartedJob};
pub use machine::{
    AnyCommand, AnyMachine, AnyOutput, Batch, ClusterEvent, Codec, Context, Database, FileId,
    FileInfo, Garbage, InvalidCommand, KeyUsage, MachineType, Notice, Receipt, SessionId, Sessions,
    Shape, SnapshotFiles, SnapshotReader, SnapshotWriter, StateMachine, StateReplaced, Transaction,
    View, WallTime,
};
#[doc(hidden)]
pub use machine::{
    CloneMethods, DatabaseMethods, KEY_BYTES, KeyLimits, ReplayMethod, SavedKeys, stable_hash,
};
#[cfg(feature = "serde")]
pub use machine::{hash_state, load_state, load_with_serde, save_state, save_with_serde};
pub use membership::changes::{ChangeRefusal, ChangeResponse, MemberChange};
pub use membership::info::MemberInfo;
pub use message::{
    Acknowledged, BackupProgress, ChangeMembers, ExtendTimers, ExtendTimersReply, Forward,
    ForwardMissing, ForwardProbe, ForwardRefusal, ForwardRefused, LogMatch, MembersChanged,
    PeerMessage, Repair,
};
pub use options::{EarlyCommit, OptionNames, Options};
pub use placement::types::{
    AutomaticTransfer, Impediment, LeaderPlacement, PlacementMessage, TransferNotice,
    TransferReason,
};
pub use proposal::command::{CommandError, Conditions, ProposalId, command_bytes};
pub use proposal::encoded::EncodedWrite;
pub use recovery::{RecoveredStorage, RecoveryError, Start, Started, prepare_log, recover, start};
pub use replica::{Halt, Lag, Replica, ReplicaStatus, invariants};
pub use request::{ChangeApplied, ChangeFailure, Failure, Reply, RequestId};
pub use restore::{FirstCheckpoint, Replay, Restore};
pub use state::{Position, State};
pub use tenure_disk::SharedFile;
