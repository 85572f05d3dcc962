//! The encoding of store commands in the Raft log, and the feature level that each command needs.
//!
//! | level | introduced |
//! |---|---|
//! | 1 | keys |
//! | 2 | leases, sessions, users, alarms |
//! | 3 | znodes |
//! | 4 | quotas on znodes |
//!
//! No release had a level below 3. The lower levels exist so that rolling upgrades can be tested
//! with real commands.

use std::io;

use bytes::Bytes;
use tenure_replica::Codec;
use tenure_store::Command;
use tenure_store::znodes::{QuotaMode, TreeCommand};

/// The highest feature level (version of the commands and state) that this release supports.
pub(crate) const FEATURE_LEVEL: u8 = 5;
/// The feature level that has introduced quotas on znodes.
pub(crate) const QUOTA_LEVEL: u8 = 4;
/// The feature level that has introduced read replicas. A leader of an earlier release would turn
/// one into an ordinary learner.
pub const READ_REPLICA_LEVEL: u8 = 5;
/// The feature level from which followers may commit early.
pub const EARLY_COMMIT_LEVEL: u8 = 5;

/// A store [`Command`] as a command of the replicated state machine. The wrapper implements
/// [`Codec`], which encodes the command for the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Proposal(pub Command);

impl Codec for Proposal {
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
        self.0.encode(out);
        Ok(())
    }

    fn decode(bytes: &Bytes) -> io::Result<Proposal> {
        Command::decode(bytes).map(Proposal).map_err(io::Error::other)
    }
}

impl Proposal {
    pub(crate) fn feature_level(&self) -> u8 {
        match &self.0 {
            Command::Keys(_) => 1,
            Command::Leases(_)
            | Command::Sessions(_)
            | Command::Users(_)
            | Command::AsUser(_)
            | Command::Cluster(_) => 2,
            Command::Znodes(TreeCommand::Batch(batch))
                if batch.quota_mode != QuotaMode::Unsupported =>
            {
                QUOTA_LEVEL
            }
            Command::Znodes(_) => 3,
        }
    }
}
