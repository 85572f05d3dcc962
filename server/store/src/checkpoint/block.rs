//! The blocks of a checkpoint. A block has a kind, a payload of bounded length, and a checksum that
//! also covers the block's position in its part.

use super::error::CheckpointError;

/// The maximum size of a checkpoint block's payload, in bytes. With its header, a block is at most
/// 64 KiB.
pub const MAX_PAYLOAD_BYTES: usize = 64 * 1024 - HEAD_BYTES;

/// The size of a block's header: its kind, the payload's length and the checksum.
pub(super) const HEAD_BYTES: usize = 1 + 4 + 4;

/// The kind of a checkpoint block. Each part of a checkpoint (the full state, or a later increment)
/// is one header block, any number of body blocks, and one footer block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Header,
    Body,
    Footer,
}

impl Kind {
    fn to_byte(self) -> u8 {
        match self {
            Self::Header => 1,
            Self::Body => 2,
            Self::Footer => 3,
        }
    }

    fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Header),
            2 => Some(Self::Body),
            3 => Some(Self::Footer),
            _ => None,
        }
    }
}

/// The header of a block, read but not yet verified.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    pub(super) kind: Kind,
    pub(super) length: usize,
    crc: u32,
}

impl Head {
    /// Parses the header of block number `number`.
    pub(super) fn parse(bytes: [u8; HEAD_BYTES], number: u64) -> Result<Self, CheckpointError> {
        let [kind, l0, l1, l2, l3, c0, c1, c2, c3] = bytes;
        let kind = Kind::from_byte(kind)
            .ok_or(CheckpointError::Damaged { block: number, why: "unknown kind" })?;
        let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        if length > MAX_PAYLOAD_BYTES {
            return Err(CheckpointError::Damaged { block: number, why: "too long" });
        }
        Ok(Self { kind, length, crc: u32::from_le_bytes([c0, c1, c2, c3]) })
    }

    /// Checks the block's checksum, which also proves that `payload` was written at the block index
    /// `number` within a part of the checkpoint.
    pub(super) fn check(&self, number: u64, payload: &[u8]) -> Result<(), CheckpointError> {
        if self.crc == checksum(self.kind, number, payload) {
            Ok(())
        } else {
            Err(CheckpointError::Damaged { block: number, why: "wrong checksum" })
        }
    }
}

/// Encodes a block: its header, then `payload`. `number` is the block's index within the current
/// part of the checkpoint, and goes into the checksum.
pub(super) fn encode(kind: Kind, number: u64, payload: &[u8]) -> Vec<u8> {
    assert!(payload.len() <= MAX_PAYLOAD_BYTES, "a block's payload is bounded");
    let mut bytes = Vec::with_capacity(HEAD_BYTES + payload.len());
    bytes.push(kind.to_byte());
    bytes.extend_from_slice(&(payload.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&checksum(kind, number, payload).to_le_bytes());
    bytes.extend_from_slice(payload);
    bytes
}

/// Returns the CRC-32C of a block. It covers the block's number too, so that a block in the wrong
/// position is detected.
fn checksum(kind: Kind, number: u64, payload: &[u8]) -> u32 {
    let crc = crc32c::crc32c(&number.to_le_bytes());
    let crc = crc32c::crc32c_append(crc, &[kind.to_byte()]);
    let crc = crc32c::crc32c_append(crc, &(payload.len() as u32).to_le_bytes());
    crc32c::crc32c_append(crc, payload)
}
