//! The constants and functions of a state machine that need no instance of it.

use std::any::TypeId;
use std::io;

use bytes::Bytes;
use tenure_codec::{Codec, Shape};

use super::values::{AnyCommand, AnyOutput};
use crate::machine::session_limits::SessionLimits;
use crate::machine::state_machine::StateMachine;

/// The description of a [`StateMachine`] type, for code that is not generic over that type.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a constant of the trait")]
pub struct MachineType {
    /// [`StateMachine::FEATURE_LEVEL`].
    pub feature_level: u8,
    /// Whether the machine implements [`Database`](crate::Database).
    pub has_database: bool,
    /// The limits of [`StateMachine::SESSIONS`]; `None` without sessions.
    pub(crate) session_limits: Option<SessionLimits>,
    /// Whether the machine sets `StateMachine::REPLAY`.
    pub(crate) keeps_outputs: bool,
    pub(crate) stops_on_disagreement: bool,
    /// `StateMachine::HAS_WALL_CLOCK`.
    #[doc(hidden)]
    pub has_wall_clock: bool,
    /// `StateMachine::HAS_SAFEGUARDS`.
    #[doc(hidden)]
    pub has_safeguards: bool,
    id: TypeId,
    name: fn() -> String,
    migration_checksums: fn() -> Vec<u64>,
    describe_command: fn(&[u8]) -> String,
    command_shape: fn() -> Shape,
    state_shape: fn() -> Shape,
    decode_command: fn(&Bytes) -> io::Result<AnyCommand>,
    restrict_command: fn(&Bytes, &Shape) -> io::Result<Bytes>,
    decode_output: fn(&Bytes) -> Option<AnyOutput>,
}

impl MachineType {
    /// Returns the description of `M`.
    pub fn of<M: StateMachine>() -> &'static MachineType {
        const {
            &MachineType {
                feature_level: M::FEATURE_LEVEL,
                has_database: M::HAS_DATABASE,
                session_limits: if M::SESSIONS.is_enabled() { Some(M::SESSIONS.1) } else { None },
                keeps_outputs: M::REPLAY.is_some(),
                stops_on_disagreement: M::STOPS_ON_DISAGREEMENT,
                has_wall_clock: M::HAS_WALL_CLOCK,
                has_safeguards: M::HAS_SAFEGUARDS,
                id: TypeId::of::<M>(),
                name: M::name,
                migration_checksums: M::migration_checksums,
                describe_command: M::Command::describe,
                command_shape: M::Command::shape,
                state_shape: M::state_shape,
                decode_command: decode_command::<M>,
                restrict_command: restrict_command::<M>,
                decode_output: decode_output::<M>,
            }
        }
    }

    /// Whether this describes the type `M`.
    pub fn is<M: StateMachine>(&self) -> bool {
        self.id == TypeId::of::<M>()
    }

    /// See [`StateMachine::name`].
    pub fn name(&self) -> String {
        (self.name)()
    }

    /// See [`opaque_paths`](crate::opaque_paths).
    pub fn opaque_paths(&self) -> Vec<String> {
        let mut paths = self.command_shape().opaque_paths("Command");
        paths.extend(self.state_shape().opaque_paths("Self"));
        paths
    }

    /// Returns an encoded command, without its header, as text for an operator.
    pub fn describe_command(&self, bytes: &[u8]) -> String {
        (self.describe_command)(bytes)
    }

    pub(crate) fn migration_checksums(&self) -> Vec<u64> {
        (self.migration_checksums)()
    }

    pub(crate) fn has_sessions(&self) -> bool {
        self.session_limits.is_some()
    }

    pub(crate) fn command_shape(&self) -> Shape {
        (self.command_shape)()
    }

    pub(crate) fn state_shape(&self) -> Shape {
        (self.state_shape)()
    }

    /// Decodes a command, without its header, as this release reads it.
    pub(crate) fn decode_command(&self, bytes: &Bytes) -> io::Result<AnyCommand> {
        (self.decode_command)(bytes)
    }

    /// Re-encodes a command, without its header, for an older release whose command type has the
    /// shape `older`. Fails if any information would be lost.
    pub(crate) fn restrict_command(&self, bytes: &Bytes, older: &Shape) -> io::Result<Bytes> {
        (self.restrict_command)(bytes, older)
    }

    /// Decodes an output that a session has stored.
    pub(crate) fn decode_output(&self, bytes: &Bytes) -> Option<AnyOutput> {
        (self.decode_output)(bytes)
    }
}

fn decode_command<M: StateMachine>(bytes: &Bytes) -> io::Result<AnyCommand> {
    Ok(AnyCommand::new::<M>(M::Command::decode_in_release(bytes, M::FEATURE_LEVEL)?))
}

fn restrict_command<M: StateMachine>(bytes: &Bytes, older: &Shape) -> io::Result<Bytes> {
    let declared_by = M::command_level(&M::Command::decode(bytes)?).and(Some(M::FEATURE_LEVEL));
    M::Command::restrict(bytes, older, declared_by)
}

fn decode_output<M: StateMachine>(bytes: &Bytes) -> Option<AnyOutput> {
    Some(AnyOutput::new::<M>((M::SESSIONS.0?.decode)(bytes).ok()?))
}
