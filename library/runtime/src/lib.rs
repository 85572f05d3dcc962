//! Replicates a state machine of your own.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]
#![warn(missing_debug_implementations)]

mod backup;
mod bootstrap;
mod connections;
mod error;
mod event_loop;
mod failed_entry;
mod feed;
mod host;
mod import;
mod initial_cluster;
mod input;
mod leader;
mod member;
pub mod metrics;
mod observer;
mod options;
mod predecessor;
mod replacement;
mod session;
mod shared;
pub mod simulation;
mod stale_read;
mod start;
mod stream;
mod subscription;
pub mod testing;
mod transport;
#[doc(hidden)]
pub mod unstable;
mod view;

pub use backup::{BackupError, BackupInfo, restore};
pub use bytes::Bytes;
pub use error::{OptionsError, ProposeError, StartError, StopError, TransferFailure};
pub use feed::{Feed, FeedError, FeedPosition, ParseFeedPositionError};
pub use host::{Groups, Host, Transport};
pub use import::{adopt, import};
pub use leader::Leader;
pub use member::Member;
pub use options::Options;
pub use session::{IdempotencyKey, ParseSessionIdError, SessionError, SessionId};
pub use subscription::{Subscription, Update};
pub use tenure_net::socket::Connection;
pub use tenure_net::tls::{TlsOptionNames, TlsProtocol, TlsSettings};
pub use tenure_net::{Url, UrlError};
/// The Raft core, re-exported because its types appear in [`ReplicaStatus`].
pub use tenure_raft as raft;
pub use tenure_raft::{ClusterTime, Index, NodeId, ParseNodeIdError, Term, TransferError};
pub use tenure_replica::identity::IdentityFault;
pub use tenure_replica::{
    Batch, ChangeFailure, ChangeRefusal, Codec, Context, Database, EarlyCommit, Failure,
    FeatureLevel, InvalidCommand, Lag, OptionNames, Receipt, ReplicaStatus, Sessions,
    SnapshotReader, SnapshotWriter, StateMachine, Transaction, View, WallTime, opaque_paths,
};
#[cfg(feature = "serde")]
pub use tenure_replica::{load_with_serde, save_with_serde, serde_snapshots};
pub use view::{Change, Changes, ClusterMember, Leadership};

/// The error types that a [`StartError`] can contain. Their messages tell the operator what to do.
pub mod causes {
    pub use tenure_disk::DiskError;
    pub use tenure_net::tls::TlsError;
    pub use tenure_replica::identity::Mismatch;
    pub use tenure_replica::{
        ApplyError, CheckpointFault, CommandError, DatabaseError, IdentityError, Incompatible,
        NotUnderstood, RecoveryError,
    };
    pub use tenure_wal::WalError;
}

#[cfg(any(doc, doctest))]
#[doc = include_str!("../PRODUCTION.md")]
pub mod production {}

#[cfg(any(doc, doctest))]
#[doc = include_str!("../DATABASES.md")]
pub mod databases {}
