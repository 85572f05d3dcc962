//! Replicates a state machine of your own.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod backup;
mod bootstrap;
mod error;
mod event_loop;
mod host;
mod initial_cluster;
mod input;
mod leader;
mod member;
pub mod metrics;
mod observer;
mod options;
mod predecessor;
mod session;
pub mod simulation;
mod start;
mod subscription;
pub mod testing;
mod transport;
mod view;

pub use backup::{BackupError, BackupInfo, restore};
pub use bootstrap::inherit;
pub use bootstrap::open::restore_state;
pub use error::{OptionsError, ProposeError, StartError, StopError};
pub use host::{Groups, Host, ThreadWork, Transport};
pub use leader::Leader;
pub use member::Member;
pub use observer::{Dropper, Observer};
pub use options::Options;
pub use predecessor::{HttpHandler, Predecessor, PredecessorError};
pub use session::SessionError;
pub use start::Recovered;
pub use subscription::{Subscription, Update};
pub use tenure_net::Url;
pub use tenure_net::socket::Connection;
pub use tenure_net::tls::{TlsProtocol, TlsSettings};
pub use tenure_raft::{ClusterTime, Index, NodeId, TransferError};
pub use tenure_replica::identity::IdentityFault;
pub use tenure_replica::{
    Capabilities, ChangeFailure, ChangeRefusal, ClusterEvent, Codec, Context, Failure, FeatureLevel, FileId,
    FileInfo, MemberChange, Notice, Replica, ReplicaStatus, SessionId, SharedFile, SnapshotFiles,
    SnapshotReader, SnapshotWriter, StateMachine, capability,
};
#[cfg(feature = "serde")]
pub use tenure_replica::{load_with_serde, save_with_serde, serde_snapshots};
pub use view::{Change, Changes, ClusterMember, Leadership};
