//! The conditions under which a command may be proposed, which other components determine.

use bytes::Bytes;

use super::shared::Shared;
use crate::membership::cluster_state::ClusterState;
use crate::proposal::command::{self, Conditions};
use crate::{FeatureLevel, LibraryLevel};

const NO_SESSIONS: &str = "sessions are new";

/// The facts that decide whether and how a state machine command may be proposed now, such as the
/// feature level and the disk space. The replica computes them for each call that may propose one.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct ProposalRules {
    /// The highest feature level of a command that may be proposed.
    pub(super) allowed_level: FeatureLevel,
    /// Whether the cluster's feature level is known well enough to [re-encode commands for
    /// it](Self::fit_to_level).
    pub(super) knows_level: bool,
    /// Whether this release has a schema of its commands or its state.
    pub(super) has_schema: bool,
    /// Whether commands that need space are rejected, because no quorum has space.
    pub(super) lacks_space: bool,
    /// Whether commands must wait because of a migration from etcd: the members have not yet agreed
    /// on one imported state, or this member's state is unusable.
    pub(super) is_settling: bool,
}

impl ProposalRules {
    /// Re-encodes a command for the cluster's feature level, so that every member can execute it.
    /// The error explains why the command needs a higher level.
    pub(super) fn fit_to_level(
        self,
        shared: &Shared,
        cluster: &ClusterState,
        mut command: Bytes,
    ) -> Result<Bytes, String> {
        let (_, conditions) = command::decode_header(&command, self.allowed_level)
            .map_err(|error| error.to_string())?;
        let ClusterState { level, schema, .. } = cluster;
        if command::command_bytes(&command).is_none() {
            // The write closes a session.
            return if schema.has_sessions { Ok(command) } else { Err(NO_SESSIONS.to_owned()) };
        }
        if cluster.library_level < LibraryLevel::SECOND
            && (conditions.session.is_some() || conditions.wall_time.is_some())
        {
            if conditions.key_limits.is_some() {
                return Err("idempotency keys are new".to_owned());
            }
            let known =
                Conditions { fingerprint: None, owner: None, wall_time: None, ..conditions };
            command = command::with_conditions(&command, known);
        }
        if *level == 0 || *level >= shared.machine_type.feature_level {
            return Ok(command);
        }
        if conditions.session.is_some() && !schema.has_sessions {
            return Err(NO_SESSIONS.to_owned());
        }
        let older = schema.command.with_changed_formats_opaque(&shared.command_shape);
        command::restrict(shared.machine_type, command, &older).map_err(|error| error.to_string())
    }
}
