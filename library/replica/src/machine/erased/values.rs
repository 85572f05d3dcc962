//! Commands and outputs whose types are erased.

use std::any::Any;
use std::borrow::Borrow;
use std::marker::PhantomData;
use std::{fmt, io};

use bytes::Bytes;
use tenure_codec::Codec;

use crate::machine::state_machine::StateMachine;

/// The methods that [`StateMachine`] and [`Codec`] have for a command, under the same names.
pub trait Command {
    /// The command itself, a [`StateMachine::Command`].
    fn as_any(&self) -> &dyn Any;
    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()>;
    fn level(&self) -> Option<u8>;
    fn is_valid(&self) -> bool;
    fn timers_at_stake(&self) -> Vec<i64>;
    fn needs_space(&self) -> bool;
    fn without_space(&self) -> Option<AnyCommand>;
}

/// An owned or borrowed command `C` of the machine `M`.
struct TypedCommand<M, C>(C, PhantomData<fn() -> M>);

impl<M: StateMachine, C: Borrow<M::Command>> Command for TypedCommand<M, C> {
    fn as_any(&self) -> &dyn Any {
        self.0.borrow()
    }

    fn encode(&self, out: &mut Vec<u8>) -> io::Result<()> {
        self.0.borrow().encode(out)
    }

    fn level(&self) -> Option<u8> {
        M::command_level(self.0.borrow())
    }

    fn is_valid(&self) -> bool {
        M::is_valid(self.0.borrow())
    }

    fn timers_at_stake(&self) -> Vec<i64> {
        M::timers_at_stake(self.0.borrow())
    }

    fn needs_space(&self) -> bool {
        M::needs_space(self.0.borrow())
    }

    fn without_space(&self) -> Option<AnyCommand> {
        M::without_space(self.0.borrow()).map(AnyCommand::new::<M>)
    }
}

/// Erases the type of a command without an allocation.
pub(crate) fn borrow_command<M: StateMachine>(command: &M::Command) -> impl Command {
    TypedCommand::<M, _>(command, PhantomData)
}

/// Returns the command of the machine `M`.
pub(super) fn typed<M: StateMachine>(command: &dyn Command) -> &M::Command {
    command.as_any().downcast_ref().expect("the command is of this machine")
}

/// A command of any state machine.
pub struct AnyCommand(Box<dyn Command + Send>);

impl AnyCommand {
    /// Erases the type of a command of the machine `M`.
    pub fn new<M: StateMachine>(command: M::Command) -> AnyCommand {
        AnyCommand(Box::new(TypedCommand::<M, _>(command, PhantomData)))
    }

    pub(crate) fn erased(&self) -> &dyn Command {
        &*self.0
    }
}

impl fmt::Debug for AnyCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AnyCommand")
    }
}

trait Output: Any + Send {
    fn encode(&self) -> Option<Bytes>;
    fn duplicate(&self) -> AnyOutput;
}

struct TypedOutput<M: StateMachine>(M::Output);

impl<M: StateMachine> Output for TypedOutput<M> {
    fn encode(&self) -> Option<Bytes> {
        let mut bytes = Vec::new();
        (M::SESSIONS.0?.encode)(&self.0, &mut bytes).ok()?;
        Some(bytes.into())
    }

    fn duplicate(&self) -> AnyOutput {
        let methods = M::CLONE.expect("the machine of a cloned replica sets `CLONE`");
        AnyOutput::new::<M>((methods.output)(&self.0))
    }
}

/// The output of a command of any state machine.
pub struct AnyOutput(Box<dyn Output>);

impl AnyOutput {
    pub(super) fn new<M: StateMachine>(output: M::Output) -> AnyOutput {
        AnyOutput(Box::new(TypedOutput::<M>(output)))
    }

    /// Returns the output of the machine `M`. Panics if the output is of another machine.
    pub fn downcast<M: StateMachine>(self) -> M::Output {
        let output: Box<dyn Any> = self.0;
        output.downcast::<TypedOutput<M>>().expect("the output is of this machine").0
    }

    /// Like [`Self::downcast`], for a reference.
    pub fn downcast_ref<M: StateMachine>(&self) -> &M::Output {
        let output: &dyn Any = &*self.0;
        &output.downcast_ref::<TypedOutput<M>>().expect("the output is of this machine").0
    }

    /// Encodes the output for a session. Returns `None` if that fails.
    pub(crate) fn encode(&self) -> Option<Bytes> {
        self.0.encode()
    }
}

/// Only for simulators: panics unless the machine sets `StateMachine::CLONE`.
impl Clone for AnyOutput {
    fn clone(&self) -> AnyOutput {
        self.0.duplicate()
    }
}

impl fmt::Debug for AnyOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AnyOutput")
    }
}
