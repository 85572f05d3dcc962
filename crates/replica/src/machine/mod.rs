//! The interface between a replica and the state machine that it replicates (paper §2).

mod codec;
mod context;
mod exactly_once;
mod files;
mod state_machine;

pub use self::codec::Codec;
#[cfg(feature = "serde")]
pub use self::codec::{load_with_serde, save_with_serde};
pub(crate) use self::context::Effects;
pub use self::context::{ClusterEvent, Context, Garbage, Notice};
pub use self::exactly_once::{ExactlyOnce, SessionCommand, SessionId, SessionOutput};
pub use self::files::{FileId, FileInfo, SnapshotFiles};
pub use self::state_machine::{Digest, StateMachine};
