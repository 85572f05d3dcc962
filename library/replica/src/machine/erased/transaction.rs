//! The context of an entry, and a database's transaction, for a machine whose type is erased.

use std::io;

use super::values::{AnyOutput, Command, typed};
use crate::machine::context::{Context, Effects};
use crate::machine::state_machine::{StateMachine, Transaction};

/// The entry that is being applied, and the receiver of its side effects.
pub struct EntryContext<'a> {
    /// The fields of the machine's own context. It gets no events.
    pub(crate) entry: Context,
    pub(crate) effects: &'a mut Effects,
}

impl EntryContext<'_> {
    /// Returns the context for one call of the machine `M`.
    pub(super) fn begin<M: StateMachine>(&self) -> Context<M::Event> {
        self.entry.with_event_type()
    }

    /// Keeps the side effects of an applied command, and returns its output if that is awaited.
    pub(super) fn finish<M: StateMachine>(
        &mut self,
        mut context: Context<M::Event>,
        output: M::Output,
    ) -> Option<AnyOutput> {
        self.effects.collect(&mut context);
        self.entry.kept_output = context.kept_output;
        if self.entry.is_awaited { Some(AnyOutput::new::<M>(output)) } else { None }
    }
}

/// The methods of a [`Transaction`], under the same names.
pub trait AnyTransaction {
    /// Returns the output only if the entry is awaited.
    fn apply(
        &mut self,
        context: &mut EntryContext<'_>,
        command: &dyn Command,
    ) -> io::Result<Option<AnyOutput>>;
    fn on_upgrade(&mut self, context: &mut EntryContext<'_>) -> io::Result<()>;
    fn state_hash(&self) -> io::Result<Option<u64>>;
    fn is_full(&self) -> bool;
}

pub(super) struct TypedTransaction<'a, M>(pub(super) &'a mut dyn Transaction<M>);

impl<M: StateMachine> AnyTransaction for TypedTransaction<'_, M> {
    fn apply(
        &mut self,
        context: &mut EntryContext<'_>,
        command: &dyn Command,
    ) -> io::Result<Option<AnyOutput>> {
        let mut typed_context = context.begin::<M>();
        let output = self.0.apply(&mut typed_context, typed::<M>(command))?;
        Ok(context.finish::<M>(typed_context, output))
    }

    fn on_upgrade(&mut self, context: &mut EntryContext<'_>) -> io::Result<()> {
        let mut typed_context = context.begin::<M>();
        self.0.on_upgrade(&mut typed_context)?;
        context.effects.collect(&mut typed_context);
        Ok(())
    }

    fn state_hash(&self) -> io::Result<Option<u64>> {
        self.0.state_hash()
    }

    fn is_full(&self) -> bool {
        self.0.is_full()
    }
}
