//! The interface between a replica and the state machine that it replicates (paper §2).

mod context;
mod erased;
mod files;
pub(crate) mod receipt;
pub(crate) mod schema;
mod session_limits;
pub(crate) mod sessions;
mod snapshot;
mod state_machine;
mod wall_time;
#[cfg(feature = "serde")]
mod with_serde;

pub use tenure_codec::{Codec, Shape};
#[cfg(feature = "serde")]
pub use tenure_codec::{load_with_serde, save_with_serde};

pub(crate) use self::context::Effects;
pub use self::context::{ClusterEvent, Context, Garbage, Notice, StateReplaced};
pub use self::erased::{AnyCommand, AnyMachine, AnyOutput, MachineType};
pub(crate) use self::erased::{AnyTransaction, Command, EntryContext, borrow_command};
pub use self::files::{FileId, FileInfo, SnapshotFiles};
pub use self::receipt::Receipt;
pub use self::sessions::{
    KEY_BYTES, KeyLimits, KeyUsage, SavedKeys, SessionId, Sessions, stable_hash,
};
pub use self::snapshot::{SnapshotReader, SnapshotWriter, View};
pub use self::state_machine::{
    Batch, CloneMethods, Database, DatabaseMethods, Digest, InvalidCommand, ReplayMethod,
    StateMachine, Transaction,
};
pub use self::wall_time::WallTime;
#[cfg(feature = "serde")]
pub use self::with_serde::{hash_state, load_state, save_state};
