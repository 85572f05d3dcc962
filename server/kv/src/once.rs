//! Turns a client's write into one that is executed exactly once.

use std::num::NonZeroU64;

use tenure_replica::{Conditions, KeyLimits, SessionId, stable_hash};
use tenure_store::{Caller, Command, RETRY_CHECK_LEVEL, RetryCheck, SessionCommand};

/// The name that a client has given to a write, and repeats in each retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Once {
    /// A serial number in a session.
    Serial {
        /// The id of the session's lease.
        session: i64,
        /// The number of the write within the session, from 1.
        serial: u64,
        /// The number of responses that the session is to keep.
        window: u64,
    },
    /// The hash of an idempotency key: see [`Once::key`].
    Key([u8; 16]),
}

impl Once {
    /// Returns the name for an idempotency key.
    pub fn key(key: &[u8]) -> Once {
        Once::Key(stable_hash(key).to_le_bytes())
    }

    /// Wraps `command`, for a cluster at `feature_level`. `fingerprint` is that of the client's
    /// request, to which a member may have added something, such as the id of a new lease.
    pub fn wrap(self, command: Command, fingerprint: NonZeroU64, feature_level: u8) -> Command {
        let command = Box::new(command);
        let Once::Serial { session, serial, window } = self else { return Command::Keyed(command) };
        let check =
            (feature_level >= RETRY_CHECK_LEVEL).then_some(RetryCheck { fingerprint, window });
        Command::Sessions(SessionCommand { session, serial, check, command })
    }

    /// Returns the conditions with which the wrapped command must be proposed, if it needs any.
    pub fn conditions(
        self,
        caller: Option<&Caller>,
        fingerprint: NonZeroU64,
        limits: KeyLimits,
    ) -> Option<Conditions> {
        let Once::Key(hash) = self else { return None };
        let owner = match caller {
            Some(Caller::User { name, .. }) => {
                Some(NonZeroU64::MIN | stable_hash(name.as_bytes()) as u64)
            }
            Some(Caller::Member | Caller::Etcd { .. }) | None => None,
        };
        Some(Conditions {
            session: Some((SessionId::of_key(u128::from_le_bytes(hash)), 0)),
            fingerprint: Some(fingerprint),
            owner,
            key_limits: Some(limits),
            ..Conditions::default()
        })
    }
}
