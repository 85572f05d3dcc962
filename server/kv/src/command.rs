//! The store's commands in the log, and the feature level that each needs.
//!
//! | level | introduced |
//! |---|---|
//! | 1 | keys |
//! | 2 | leases, sessions, users, alarms |
//! | 3 | znodes |
//!
//! No release had a level below 3. They exist so that rolling upgrades are tested with real
//! commands.

use std::io;

use bytes::Bytes;
use tenure_replica::Codec;
use tenure_store::Command;

/// The level that this version implements.
pub(crate) const FEATURE_LEVEL: u8 = 3;

/// A store command, wrapped as a command of the state machine.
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
        match self.0 {
            Command::Keys(_) => 1,
            Command::Leases(_)
            | Command::Sessions(_)
            | Command::Users(_)
            | Command::AsUser(_)
            | Command::Cluster(_) => 2,
            Command::Znodes(_) => 3,
        }
    }
}
