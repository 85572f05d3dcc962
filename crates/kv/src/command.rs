//! The store's commands in the log, and the feature level that each needs.
//!
//! | level | introduced |
//! |---|---|
//! | 1 | keys |
//! | 2 | leases |
//! | 3 | sessions: writes that are executed once |
//! | 4 | users and roles |
//! | 5 | announced downgrades |
//! | 6 | alarms |
//! | 7 | a quota that is part of the state |

use std::io;

use bytes::Bytes;
use tenure_replica::Codec;
use tenure_store::{CallerCommand, ClusterCommand, Command, SessionCommand};

/// The level that this version implements.
pub(crate) const FEATURE_LEVEL: u8 = 7;

/// A command of the store, as the state machine's.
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

/// The level that introduced a command.
pub(crate) fn feature_level(command: &Command) -> u8 {
    match command {
        Command::Keys(_) => 1,
        Command::Leases(_) => 2,
        Command::Sessions(SessionCommand { command, .. }) => feature_level(command).max(3),
        Command::Users(_) => 4,
        Command::AsUser(CallerCommand { command, .. }) => feature_level(command).max(4),
        Command::Cluster(ClusterCommand::Downgrade(_)) => 5,
        Command::Cluster(ClusterCommand::Raise(_) | ClusterCommand::Disarm(_) | ClusterCommand::NoSpace) => 6,
        Command::Cluster(ClusterCommand::SetQuota(_)) => 7,
    }
}
