//! The limits of sessions and idempotency keys, which are part of a feature level's schema.

use std::time::Duration;

use bytes::{Buf, BufMut};

/// The replicated limits of the session table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SessionLimits {
    pub(super) session_expiry_us: u64,
    pub(crate) key_expiry_us: u64,
    pub(super) max_keys: u64,
    pub(super) max_output_bytes: u64,
}

impl SessionLimits {
    pub(super) const DEFAULT: SessionLimits = SessionLimits {
        session_expiry_us: micros(Duration::from_hours(24)),
        key_expiry_us: micros(Duration::from_mins(10)),
        max_keys: 1 << 20,
        max_output_bytes: 8 << 20,
    };

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.session_expiry_us);
        out.put_u64_le(self.key_expiry_us);
        out.put_u64_le(self.max_keys);
        out.put_u64_le(self.max_output_bytes);
    }

    pub(crate) fn decode(input: &mut &[u8]) -> Option<SessionLimits> {
        Some(SessionLimits {
            session_expiry_us: input.try_get_u64_le().ok()?,
            key_expiry_us: input.try_get_u64_le().ok()?,
            max_keys: input.try_get_u64_le().ok()?,
            max_output_bytes: input.try_get_u64_le().ok()?,
        })
    }
}

pub(super) const fn micros(duration: Duration) -> u64 {
    if duration.as_micros() > u64::MAX as u128 { u64::MAX } else { duration.as_micros() as u64 }
}
