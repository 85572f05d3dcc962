//! A client's write as it is stored in the log: which member waits for it, what is needed to execute it, and what it
//! does.
//!
//! By the proposal's id, the member that took the request recognises it when it is applied, whichever leader proposed
//! it: the leader need not send an answer.
//!
//! ```text
//! offset  size  what (integers little endian)
//!      0     1  version of this header: 1
//!      1     1  the feature level that a member needs to execute the command
//!      2     2  length of the fields
//!      4     8  the proposal's id: the member that took the request,
//!     12     8  its boot,
//!     20     8  and the attempt, counted by that member
//!     28     n  fields, each: its kind (1), the length of its value (1), its value; kinds ascend
//!   28+n     …  the store's command
//! ```
//!
//! The length and the meaning of the first 28 bytes are the same in every version, so that a member can refuse a
//! proposal by its id even if it cannot read the rest.
//!
//! A field holds information about the client that not every command needs. This version knows no fields. An unknown
//! kind is not skipped, because it may be a condition for executing the command.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tenure_raft::NodeId;
use tenure_store::Command;

use crate::FeatureLevel;

const HEADER_VERSION: u8 = 1;
const ID_OFFSET: usize = 4;
/// The length of the header before the fields.
const FIXED_BYTES: usize = 28;

/// Identifies one attempt of a member to have a command executed. Never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ProposalId {
    /// The member that took the request.
    pub member: NodeId,
    /// The start of the member that the attempt belongs to.
    pub boot: u64,
    /// The number of the attempt in that start.
    pub attempt: u64,
}

/// Why a command cannot be executed by this version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CommandError {
    /// Its header has a later version.
    #[error("its header is of version {0}, this member reads version {HEADER_VERSION}")]
    HeaderVersion(u8),
    /// It needs a feature that this member lacks.
    #[error("it needs feature level {needed}, this member has {}", has.0)]
    Level {
        /// The level that the header names.
        needed: u8,
        /// The level that this member understands.
        has: FeatureLevel,
    },
    /// It has a field that this member does not know.
    #[error("it has a field of the unknown kind {0}")]
    Field(u8),
    /// The bytes are not a command.
    #[error("it cannot be decoded")]
    Malformed,
}

/// Writes the command with its id.
pub(crate) fn encode(id: ProposalId, command: &Command) -> Bytes {
    let mut out = Vec::with_capacity(256);
    out.put_u8(HEADER_VERSION);
    out.put_u8(FeatureLevel::of(command).0);
    out.put_u16_le(0);
    put_id(&mut out, id);
    command.encode(&mut out);
    out.into()
}

/// The same command, as another attempt. Copies it only if the bytes are shared.
pub(crate) fn with_id(command: Bytes, id: ProposalId) -> Bytes {
    let mut bytes = command.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    put_id(&mut bytes[ID_OFFSET..FIXED_BYTES], id);
    bytes.freeze()
}

fn put_id(mut out: impl BufMut, id: ProposalId) {
    out.put_u64_le(id.member.as_u64());
    out.put_u64_le(id.boot);
    out.put_u64_le(id.attempt);
}

/// Reads a command and its id, as a member that understands `level`.
pub(crate) fn decode(bytes: &Bytes, level: FeatureLevel) -> Result<(ProposalId, Command), CommandError> {
    let id = decode_header(bytes, level)?;
    let command = command_bytes(bytes).ok_or(CommandError::Malformed)?;
    Ok((id, Command::decode(&command).map_err(|_| CommandError::Malformed)?))
}

/// Reads the header before the command. Fails if a member that understands `level` cannot execute the command (a
/// malformed command is not noticed here).
pub(crate) fn decode_header(bytes: &Bytes, level: FeatureLevel) -> Result<ProposalId, CommandError> {
    let id = decode_id(bytes).ok_or(CommandError::Malformed)?;
    let (version, needed) = (bytes[0], bytes[1]);
    if version != HEADER_VERSION {
        return Err(CommandError::HeaderVersion(version));
    }
    if needed > level.0 {
        return Err(CommandError::Level { needed, has: level });
    }
    let fields = bytes.get(FIXED_BYTES..command_offset(bytes)).ok_or(CommandError::Malformed)?;
    match fields.first() {
        Some(&kind) => Err(CommandError::Field(kind)),
        None => Ok(id),
    }
}

/// Reads only the proposal's id.
pub(crate) fn decode_id(bytes: &Bytes) -> Option<ProposalId> {
    let mut input = bytes.get(ID_OFFSET..FIXED_BYTES)?;
    let member = NodeId::new(input.get_u64_le())?;
    Some(ProposalId { member, boot: input.get_u64_le(), attempt: input.get_u64_le() })
}

/// The store's command after the header, for comparing commands without executing them.
pub fn command_bytes(bytes: &Bytes) -> Option<Bytes> {
    let offset = (bytes.len() >= FIXED_BYTES).then(|| command_offset(bytes))?;
    (offset <= bytes.len()).then(|| bytes.slice(offset..))
}

fn command_offset(bytes: &Bytes) -> usize {
    FIXED_BYTES + usize::from(u16::from_le_bytes([bytes[2], bytes[3]]))
}

#[cfg(test)]
mod tests;
