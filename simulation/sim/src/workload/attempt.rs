//! The attempts of exactly-once writes: the name that they carry, and what becomes of each.

use tenure_kv::{Once, Proposal, Written};
use tenure_replica::{Conditions, Failure, KeyLimits};
use tenure_store::{Caller, Command, Execution, RETRY_CHECK_LEVEL, Rejection};

/// The name that a client gives to a write, and repeats in each retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteName {
    /// A serial number in a session.
    Serial {
        /// The id of the session's lease.
        session: i64,
        /// The number of the write within the session.
        serial: u64,
        /// The number of responses that the session keeps. `None` for a write in the form of
        /// feature level 2, which has no fingerprint.
        window: Option<u64>,
    },
    /// An idempotency key.
    Key {
        /// The number from which the key is made.
        number: u32,
        /// The retention and the space with which the key is proposed.
        limits: KeyLimits,
    },
}

impl WriteName {
    fn to_once(self) -> Once {
        match self {
            WriteName::Serial { session, serial, window } => {
                Once::Serial { session, serial, window: window.unwrap_or_default() }
            }
            WriteName::Key { number, .. } => Once::key(&number.to_le_bytes()),
        }
    }

    /// Whether a write with this name has a fingerprint.
    pub(crate) fn has_fingerprint(self) -> bool {
        !matches!(self, WriteName::Serial { window: None, .. })
    }

    /// Wraps a write as the server does.
    pub(crate) fn wrap(self, command: Command) -> Command {
        let level = if self.has_fingerprint() { RETRY_CHECK_LEVEL } else { RETRY_CHECK_LEVEL - 1 };
        let fingerprint = command.fingerprint();
        self.to_once().wrap(command, fingerprint, level)
    }

    /// Returns the conditions with which the server proposes a [wrapped](Self::wrap) write.
    pub(crate) fn conditions(
        self,
        caller: Option<&Caller>,
        write: &Proposal,
    ) -> Option<Conditions> {
        let WriteName::Key { limits, .. } = self else { return None };
        self.to_once().conditions(caller, write.0.repeated()?.fingerprint(), limits)
    }
}

/// The result of applying the entry of an exactly-once write, as far as it concerns retries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// The entry has executed the write.
    First,
    /// The entry has repeated the result of an earlier one.
    Replay,
    /// The entry has a result that is marked neither as the first nor as a replay.
    Unmarked,
    /// The entry has executed the write, and the quota of a prefix has undone it. Its key stays
    /// unused.
    OverQuota,
    /// The write was refused, because its name belongs to another request.
    Reused,
    /// The write was refused, because its result is not known any more.
    TooOld,
    /// The write was refused, because there is no room for its key.
    Full,
    /// The write was refused by authentication or authorization.
    Denied,
    /// The write was refused for lack of disk space or quota.
    NoSpace,
}

impl Fate {
    /// Classifies the result of a proposal. Returns `None` if the result does not come from an
    /// entry.
    pub(crate) fn from_result(result: &Result<Written, Failure>) -> Option<Fate> {
        Some(match result {
            Ok(Written { execution: Some(Execution::First), .. }) => Fate::First,
            Ok(Written { execution: Some(Execution::Replay), .. }) => Fate::Replay,
            Ok(Written { result: Err(Rejection::User(_)), .. }) => Fate::Denied,
            Ok(Written { result: Err(Rejection::NoSpace), .. }) => Fate::NoSpace,
            Ok(Written { result: Err(Rejection::SerialReused), .. }) | Err(Failure::KeyReused) => {
                Fate::Reused
            }
            Ok(Written { result: Err(Rejection::SerialTooOld), .. }) | Err(Failure::OutputLost) => {
                Fate::TooOld
            }
            Ok(Written { result: Err(Rejection::Quota(_)), .. }) => Fate::OverQuota,
            Ok(_) => Fate::Unmarked,
            Err(Failure::TooManyKeys) => Fate::Full,
            Err(_) => return None,
        })
    }

    /// Whether the entry has executed its write.
    pub(crate) fn is_executed(self) -> bool {
        matches!(self, Fate::First | Fate::Unmarked | Fate::OverQuota)
    }
}

/// A committed attempt of an exactly-once write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Attempt {
    /// The write's key or serial number.
    pub name: WriteName,
    /// The fate of the entry in a state that applies the log without faults.
    pub fate: Fate,
    /// The size of the response that is stored if the key is new, in bytes; 0 in a session.
    pub kept_bytes: u64,
}
