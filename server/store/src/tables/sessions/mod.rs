//! Exactly-once writes: sessions, and the responses that are kept for retries.
//!
//! A client whose response was lost does not know whether its write was executed. If it sends a
//! session (a lease) and a serial number with the write, it can retry the write at any member until
//! it gets a response. The write is executed once, and each retry gets the response of the first
//! execution (Raft thesis §6.3).
//!
//! The table of sessions is part of the state, so all members agree on what was done, across
//! leaders, restarts and snapshots. A session ends with its lease, and its responses are then
//! dropped.
//!
//! Idempotency keys serve the same purpose without a lease. Their table belongs to the replica, so
//! the store only encodes the response of a [`Command::Keyed`], and decodes it for a retry.
//!
//! ```text
//! command = session serial command                         before feature level 3
//!         | session 0 serial window fingerprint command    the command without its version
//! ```

mod apply;
mod items;
pub(crate) mod response;
mod table;

use std::num::NonZeroU64;

pub(crate) use self::table::Sessions;
use crate::hash::Hasher;
use crate::wire::{DecodeError, Reader, put_signed, put_varint};
use crate::{ClusterCommand, Command, KeyCommand, LeaseCommand, Rejection};

/// The maximum number of responses that a session keeps, which is also the number of writes that it
/// may have in flight.
pub const MAX_SESSION_WINDOW: u64 = 1024;
/// The number of most recent serial numbers that a session without a [`RetryCheck`] accepts.
pub const SESSION_WINDOW: u64 = 32;
/// The feature level of idempotency keys, and of a [`RetryCheck`].
pub const RETRY_CHECK_LEVEL: u8 = 3;

const FINGERPRINT_DOMAIN: u64 = 0x6f6e_6365;

/// A write that is executed once, however often it is retried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionCommand {
    /// The id of the lease that serves as the session.
    pub session: i64,
    /// The serial number of the write within its session; must not be 0.
    pub serial: u64,
    /// `None` in a cluster below [`RETRY_CHECK_LEVEL`].
    pub check: Option<RetryCheck>,
    /// The write to execute.
    pub command: Box<Command>,
}

/// The facts by which a session recognizes the retries of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryCheck {
    /// The [fingerprint](Command::fingerprint) of the client's request.
    pub fingerprint: NonZeroU64,
    /// The number of responses that the session keeps, from 1 to [`MAX_SESSION_WINDOW`].
    pub window: u64,
}

impl SessionCommand {
    /// Creates a command without a [`RetryCheck`].
    pub fn new(session: i64, serial: u64, command: Command) -> SessionCommand {
        SessionCommand { session, serial, check: None, command: Box::new(command) }
    }

    /// Checks the serial number and the window, and that the wrapped command is of a kind that can
    /// be executed exactly once.
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        let has_window = self.check.is_none_or(|it| (1..=MAX_SESSION_WINDOW).contains(&it.window));
        let is_valid = self.serial > 0 && has_window && self.command.is_repeatable();
        if is_valid { Ok(()) } else { Err(Rejection::InvalidSerial) }
    }

    /// Appends the bytes that precede the wrapped command.
    pub(super) fn encode_head(&self, out: &mut Vec<u8>) {
        put_signed(self.session, out);
        out.extend(self.check.map(|_| 0));
        put_varint(self.serial, out);
        if let Some(RetryCheck { fingerprint, window }) = self.check {
            put_varint(window, out);
            out.extend(fingerprint.get().to_le_bytes());
        }
    }

    /// Decodes a command. `wrapped` decodes the command that follows the head.
    pub(super) fn decode(
        reader: &mut Reader<'_>,
        wrapped: fn(&mut Reader<'_>) -> Result<Command, DecodeError>,
    ) -> Result<SessionCommand, DecodeError> {
        let session = reader.signed()?;
        let mut serial = reader.varint()?;
        let mut check = None;
        if serial == 0 {
            serial = reader.varint()?;
            let window = reader.varint()?;
            let fingerprint = NonZeroU64::new(u64::from_le_bytes(reader.array("fingerprint")?));
            let fingerprint = fingerprint.ok_or(DecodeError::UnknownTag("fingerprint", 0))?;
            check = Some(RetryCheck { fingerprint, window });
        }
        Ok(SessionCommand { session, serial, check, command: Box::new(wrapped(reader)?) })
    }
}

impl Command {
    /// Returns a hash of the command, by which a retry is told from another request.
    ///
    /// The hash is stored, and is that of the command's encoding. A field that a later release adds
    /// leaves it unchanged at its default, because such a command keeps its older encoding.
    pub fn fingerprint(&self) -> NonZeroU64 {
        let mut bytes = Vec::with_capacity(256);
        self.encode_unversioned(&mut bytes);
        NonZeroU64::MIN | Hasher::new(FINGERPRINT_DOMAIN).bytes(&bytes).finish()
    }

    /// Returns the write inside an exactly-once command, or `None` for any other command.
    pub fn repeated(&self) -> Option<&Command> {
        match self.without_caller() {
            Command::Sessions(SessionCommand { command, .. }) | Command::Keyed(command) => {
                Some(command)
            }
            _ => None,
        }
    }

    /// Whether the command is of a kind that can be executed exactly once.
    pub(super) fn is_repeatable(&self) -> bool {
        match self {
            Command::Keys(command) => !matches!(command, KeyCommand::Compact { .. }),
            Command::Leases(command) => {
                matches!(command, LeaseCommand::Grant { .. } | LeaseCommand::Revoke { .. })
            }
            Command::Cluster(command) => *command == ClusterCommand::NoSpace,
            Command::Sessions(_)
            | Command::Keyed(_)
            | Command::Users(_)
            | Command::AsUser(_)
            | Command::Quotas(_)
            | Command::Znodes(_) => false,
        }
    }
}

#[cfg(test)]
mod tests;
