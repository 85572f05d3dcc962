//! The commands that set quotas and write rates, and their encoding.
//!
//! ```text
//! command = 1 prefix limits      set the quota of a prefix
//!         | 2 user limits        set the write rate of a user
//! limits  = count bytes          each is the maximum plus one, or 0 for no limit
//! ```

use bytes::Bytes;

use crate::wire::{DecodeError, Reader, put_bytes, put_varint};

/// The maximum number of prefixes with a quota, and of users with a write rate.
pub const MAX_QUOTAS: usize = 10_000;
/// The maximum length of such a prefix or user name, in bytes.
const MAX_NAME_BYTES: usize = 256;

/// The limits of a quota or of a write rate. The default has no limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QuotaLimits {
    /// The maximum number of keys, or of writes per second.
    pub count: Option<u64>,
    /// The maximum bytes of keys and values, or of writes per second.
    pub bytes: Option<u64>,
}

/// A command that replaces the limits of a prefix or a user. Empty limits remove the entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuotaCommand {
    /// Limits the current keys that begin with this prefix. Their history does not count.
    SetQuota(Bytes, QuotaLimits),
    /// Limits the writes of this user at each member. The store only keeps these limits.
    SetRate(String, QuotaLimits),
}

/// The reason why a write, or a change of a quota, is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuotaRejection {
    /// The write would take the number of a prefix's keys above its limit.
    #[error("the quota of the prefix allows no more keys")]
    KeysExceeded,
    /// The write would take the size of a prefix's keys and values above its limit.
    #[error("the quota of the prefix allows no more bytes")]
    BytesExceeded,
    /// The prefix contains, or lies within, another prefix that has a quota.
    #[error("the prefix overlaps another prefix that has a quota")]
    Overlap,
    /// There is no quota or write rate to remove.
    #[error("there is no such quota or write rate")]
    NotFound,
    /// There are [`MAX_QUOTAS`] already.
    #[error("there are too many quotas or write rates")]
    TooMany,
    /// The prefix or user name is empty or too long.
    #[error("the prefix or user name must have 1 to {MAX_NAME_BYTES} bytes")]
    InvalidName,
    /// A write rate is zero.
    #[error("a write rate must be positive")]
    ZeroRate,
}

const SET_QUOTA: u8 = 1;
const SET_RATE: u8 = 2;

impl QuotaCommand {
    pub(crate) fn check(&self) -> Result<(), QuotaRejection> {
        let (kind, name, limits) = self.parts();
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) {
            return Err(QuotaRejection::InvalidName);
        }
        if kind == SET_RATE && [limits.count, limits.bytes].contains(&Some(0)) {
            return Err(QuotaRejection::ZeroRate);
        }
        Ok(())
    }

    fn parts(&self) -> (u8, &[u8], QuotaLimits) {
        match self {
            QuotaCommand::SetQuota(prefix, limits) => (SET_QUOTA, prefix, *limits),
            QuotaCommand::SetRate(user, limits) => (SET_RATE, user.as_bytes(), *limits),
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let (kind, name, limits) = self.parts();
        out.push(kind);
        put_bytes(name, out);
        for limit in [limits.count, limits.bytes] {
            put_varint(limit.map_or(0, |max| max.saturating_add(1)), out);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<QuotaCommand, DecodeError> {
        match reader.byte("quota command")? {
            SET_QUOTA => {
                let prefix = Bytes::copy_from_slice(reader.slice()?);
                Ok(QuotaCommand::SetQuota(prefix, take_limits(reader)?))
            }
            SET_RATE => Ok(QuotaCommand::SetRate(reader.text()?, take_limits(reader)?)),
            other => Err(DecodeError::UnknownTag("quota command", other)),
        }
    }

    /// Encodes the command as a record of a snapshot file.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = Vec::new();
        self.encode(&mut out);
        out.into()
    }

    /// Decodes the result of [`Self::to_bytes`]; `None` if `bytes` is malformed.
    pub fn from_bytes(bytes: &[u8]) -> Option<QuotaCommand> {
        let mut reader = Reader::copying(bytes);
        let command = QuotaCommand::decode(&mut reader).ok()?;
        (reader.finish().is_ok() && command.check().is_ok()).then_some(command)
    }
}

fn take_limits(reader: &mut Reader<'_>) -> Result<QuotaLimits, DecodeError> {
    let count = reader.varint()?.checked_sub(1);
    let bytes = reader.varint()?.checked_sub(1);
    Ok(QuotaLimits { count, bytes })
}
