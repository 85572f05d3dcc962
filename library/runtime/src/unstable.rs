//! Interfaces that only Tenure's own crates need. Like all items that are hidden from the
//! documentation, they may change in any release.

pub use tenure_replica::identity::History;
pub use tenure_replica::{
    AnyMachine, ClusterEvent, MachineType, MemberChange, MemberRecord, Notice, Replica,
};

pub use crate::backup::CheckpointReader;
pub use crate::backup::manifest::Manifest;
pub use crate::bootstrap::founders::begins_empty_cluster;
pub use crate::bootstrap::inherit;
pub use crate::bootstrap::open::{check_format, force, restore_member};
pub use crate::bootstrap::rivals::{check_peers_stopped, listen_for_members};
pub use crate::event_loop::backups::CheckpointChunk;
pub use crate::host::{ThreadWork, first_panic};
pub use crate::observer::{Dropper, Observer};
pub use crate::predecessor::{HttpHandler, Predecessor, PredecessorError};
pub use crate::start::RecoveredMember;
