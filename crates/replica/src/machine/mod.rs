//! The interface between a replica and the state machine that it replicates (paper §2).

pub mod capability;
mod codec;
mod context;
mod files;
pub(crate) mod schema;
pub(crate) mod sessions;
mod snapshot;
mod state_machine;

pub use self::codec::Codec;
#[cfg(feature = "serde")]
pub use self::codec::{load_with_serde, save_state, save_with_serde};
pub(crate) use self::context::Effects;
pub use self::context::{ClusterEvent, Context, Garbage, Notice, StateReplaced};
pub use self::files::{FileId, FileInfo, SnapshotFiles};
pub use self::schema::Shape;
pub use self::sessions::SessionId;
pub use self::snapshot::{SnapshotReader, SnapshotWriter};
pub use self::state_machine::{Capabilities, Digest, StateMachine};
