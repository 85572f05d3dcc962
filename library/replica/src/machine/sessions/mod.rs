//! Client sessions, which make it safe to retry a command whose outcome is unknown (thesis §6.3).
//!
//! A session begins with its first command, and needs no entry of its own. Its id contains an index
//! that was committed before that command was proposed, so the table can distinguish a new session
//! from an expired one.
//!
//! An idempotency key is a session with one command. Its client has chosen it, so an unknown key is
//! always new. A key is therefore never evicted before its time.
//!
//! A command's fingerprint is stored with its sequence number or key, so that another command is
//! not taken for a retry.

mod format;
mod keys;
mod saved;
mod table;

use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use sha1::{Digest, Sha1};
use tenure_codec::Codec;
use tenure_raft::Index;

pub use self::keys::KeyUsage;
pub use self::saved::SavedKeys;
pub(crate) use self::table::{Seen, SessionTable};
use super::session_limits::{SessionLimits, micros};

/// The memory that an idempotency key takes besides the bytes of its output, with the overhead of
/// the table and of the allocator. It decides results, so it can change only with a library level.
pub const KEY_BYTES: u64 = 150;

/// The choice of whether a state machine with the output type `O` has client sessions and
/// idempotency keys, and their limits: see
/// [`StateMachine::SESSIONS`](crate::StateMachine::SESSIONS).
///
/// ```
/// # use std::time::Duration;
/// # use tenure_replica::Sessions;
/// const SESSIONS: Sessions<u64> = Sessions::ENABLED.expire_keys_after(Duration::from_secs(3600));
/// ```
///
/// The limits decide results, so they are part of a [feature
/// level](crate::StateMachine::FEATURE_LEVEL): a release that changes one must raise the level. A
/// cluster that was created with version 0.1 has no limits and no keys until its level rises.
///
/// Besides its stored output, a key takes 150 bytes of memory and 72 bytes in a checkpoint. A day
/// of 100 keys a second therefore needs `max_keys(8_640_000)` and 1.3 GB on each member.
pub struct Sessions<O>(pub(crate) Option<OutputCodec<O>>, pub(crate) SessionLimits);

/// The functions that encode and decode the outputs which sessions store.
pub(crate) struct OutputCodec<O> {
    pub(crate) encode: fn(&O, &mut Vec<u8>) -> io::Result<()>,
    pub(crate) decode: fn(&Bytes) -> io::Result<O>,
}

impl<O> Sessions<O> {
    /// No sessions.
    pub const DISABLED: Self = Sessions(None, SessionLimits::DEFAULT);

    /// Whether the state machine has sessions.
    pub const fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// The time for which an idempotency key is remembered.
    pub const fn key_expiry(&self) -> Duration {
        Duration::from_micros(self.1.key_expiry_us)
    }

    /// Sets the cluster time after its last command at which a session expires; 24 hours by
    /// default. Beyond 65,536 sessions, the least recently used one expires earlier.
    #[must_use]
    pub const fn expire_after(mut self, duration: Duration) -> Self {
        self.1.session_expiry_us = micros(duration);
        self
    }

    /// Sets the cluster time for which an idempotency key is remembered; 10 minutes by default. A
    /// later retry is applied again.
    #[must_use]
    pub const fn expire_keys_after(mut self, duration: Duration) -> Self {
        self.1.key_expiry_us = micros(duration);
        self
    }

    /// Sets the maximum number of remembered idempotency keys; 1,048,576 by default. Commands with
    /// further keys fail with [`Failure::TooManyKeys`](crate::Failure::TooManyKeys). So do those of
    /// a user who has four times as many keys as can still be added.
    #[must_use]
    pub const fn max_keys(mut self, count: u64) -> Self {
        self.1.max_keys = count;
        self
    }

    /// Sets the maximum total size of the stored outputs, apart from the newest; 8 MiB by default.
    /// Beyond it, the oldest outputs are dropped. A retry of their commands is still not applied,
    /// but fails with [`Failure::OutputLost`](crate::Failure::OutputLost).
    #[must_use]
    pub const fn max_output_bytes(mut self, bytes: u64) -> Self {
        self.1.max_output_bytes = bytes;
        self
    }
}

impl<O: Codec> Sessions<O> {
    /// Sessions and idempotency keys, each of which stores the encoded output of its last command.
    pub const ENABLED: Self = Sessions(
        Some(OutputCodec { encode: O::encode, decode: O::decode_output }),
        SessionLimits::DEFAULT,
    );
}

impl<O> fmt::Debug for Sessions<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Sessions").field(&self.is_enabled().then_some(self.1)).finish()
    }
}

/// The id of a client session, valid on every member. The high 64 bits are the log index at which
/// the session was opened, and the low 64 bits are random. If the highest bit is set, the other
/// bits are the hash of an idempotency key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SessionId(pub u128);

const KEY_BIT: u128 = 1 << 127;

impl SessionId {
    /// Creates the id of a new session from a committed index and a random number.
    #[doc(hidden)]
    pub fn new(applied: Index, random: u64) -> SessionId {
        SessionId(u128::from(applied.0) << 64 | u128::from(random))
    }

    /// Returns the id that stands for the idempotency key with this hash. Its sequence number is a
    /// hash of the request, or 0 if the command's fingerprint is to be compared instead.
    pub fn of_key(hash: u128) -> SessionId {
        SessionId(hash | KEY_BIT)
    }

    /// Whether the id stands for an idempotency key.
    pub fn is_key(self) -> bool {
        self.0 & KEY_BIT != 0
    }

    fn opened_at(self) -> u64 {
        (self.0 >> 64) as u64
    }
}

/// The limits for one idempotency key, which its entry carries. The members of a cluster need not
/// agree on a setting, and no change of a setting shortens the retention of an existing key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyLimits {
    /// The cluster time for which the key is remembered, in seconds.
    pub retention_s: NonZeroU32,
    /// The [size](KeyUsage::bytes) of all keys at which the key is refused if it is new.
    pub max_bytes: u64,
}

/// The identity of a command that is applied at most once: see [`Conditions`](crate::Conditions).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Once {
    pub(crate) id: SessionId,
    pub(crate) sequence: u64,
    pub(crate) fingerprint: Option<NonZeroU64>,
    pub(crate) owner: Option<NonZeroU64>,
    pub(crate) key_limits: Option<KeyLimits>,
}

impl Once {
    pub(crate) fn new(id: SessionId, sequence: u64) -> Once {
        Once { id, sequence, fingerprint: None, owner: None, key_limits: None }
    }
}

/// Hashes an idempotency key or a request. The result is stored, so no release may change it.
pub fn stable_hash(bytes: &[u8]) -> u128 {
    let digest = Sha1::digest(bytes);
    u128::from_le_bytes(std::array::from_fn(|at| digest[at]))
}

#[cfg(test)]
mod tests;
