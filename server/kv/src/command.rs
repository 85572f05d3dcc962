//! The encoding of store commands in the Raft log.

use std::io;

use bytes::Bytes;
use tenure_replica::Codec;
use tenure_store::Command;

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
