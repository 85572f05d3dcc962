//! A state machine whose type is erased.

use std::any::Any;
use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::{fmt, io};

use bytes::Bytes;
use tenure_raft::{ClusterTime, Term};

use super::machine_type::MachineType;
use super::transaction::{AnyTransaction, EntryContext, TypedTransaction};
use super::values::{AnyCommand, AnyOutput, Command, typed};
use crate::machine::context::ClusterEvent;
use crate::machine::files::SnapshotFiles;
use crate::machine::receipt::Receipt;
use crate::machine::snapshot::{SnapshotReader, SnapshotWriter, View};
use crate::machine::state_machine::{Batch, DatabaseMethods, Digest, StateMachine};
use crate::machine::wall_time::WallTime;

/// Any [`StateMachine`], from which it is created with `From`.
pub struct AnyMachine {
    machine: Box<dyn Machine>,
    machine_type: &'static MachineType,
}

impl<M: StateMachine> From<M> for AnyMachine {
    fn from(machine: M) -> AnyMachine {
        AnyMachine { machine: Box::new(Typed(machine)), machine_type: MachineType::of::<M>() }
    }
}

impl AnyMachine {
    /// The description of the machine's type.
    pub fn machine_type(&self) -> &'static MachineType {
        self.machine_type
    }

    /// Whether the machine can save the changes since an earlier snapshot, at least at times.
    pub(crate) fn has_incremental_snapshots(&self) -> bool {
        self.cursor() != 0 || self.can_save_changes(0)
    }

    /// Returns the machine as an `M`. Panics if it has another type.
    pub fn downcast_ref<M: StateMachine>(&self) -> &M {
        let machine: &dyn Any = &*self.machine;
        &machine.downcast_ref::<Typed<M>>().expect("the machine has this type").0
    }

    /// Converts the machine to an `M`. Panics if it has another type.
    pub fn downcast<M: StateMachine>(self) -> M {
        let machine: Box<dyn Any> = self.machine;
        machine.downcast::<Typed<M>>().expect("the machine has this type").0
    }
}

impl Deref for AnyMachine {
    type Target = dyn Machine;

    fn deref(&self) -> &dyn Machine {
        &*self.machine
    }
}

impl DerefMut for AnyMachine {
    fn deref_mut(&mut self) -> &mut dyn Machine {
        &mut *self.machine
    }
}

/// Only for simulators: panics unless the machine sets `StateMachine::CLONE`.
impl Clone for AnyMachine {
    fn clone(&self) -> AnyMachine {
        self.machine.duplicate()
    }
}

impl fmt::Debug for AnyMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AnyMachine").field(&self.machine_type.name()).finish()
    }
}

/// A [`Batch`] for any database.
type AnyBatch<'a> = Box<dyn FnOnce(&mut dyn AnyTransaction) -> io::Result<Receipt> + 'a>;

/// The methods of [`StateMachine`] and [`Database`](crate::Database), under the same names.
#[doc(hidden)]
pub trait Machine: Any + Send {
    /// Returns the output only if the entry is awaited.
    fn apply(&mut self, context: &mut EntryContext<'_>, command: &dyn Command)
    -> Option<AnyOutput>;
    /// Returns the output only if the entry is awaited.
    fn try_apply(
        &mut self,
        context: &mut EntryContext<'_>,
        command: &dyn Command,
    ) -> io::Result<Option<AnyOutput>>;
    fn on_upgrade(&mut self, context: &mut EntryContext<'_>) -> io::Result<()>;
    fn advance(&mut self, context: &mut EntryContext<'_>, event: ClusterEvent<'_>);
    fn is_slow(&self, command: &dyn Command) -> bool;
    fn fork(&self) -> Option<AnyMachine>;
    fn duplicate(&self) -> AnyMachine;
    fn adopt_files(&mut self, saved: &AnyMachine);
    fn on_timer(&self, now: ClusterTime) -> Option<AnyCommand>;
    fn leader_command(&self, quota_bytes: Option<u64>) -> Option<AnyCommand>;
    fn promise(
        &self,
        command: &dyn Command,
        now: ClusterTime,
        feature_level: u8,
        at_stake: &BTreeSet<i64>,
    ) -> Option<Bytes>;
    fn replay(&self, command: &dyn Command, kept: &Bytes) -> Option<AnyOutput>;
    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()>;
    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()>;
    fn next_timer(&self) -> Option<ClusterTime>;
    fn next_wall_timer(&self) -> Option<WallTime>;
    fn on_wall_timer(&self, now: WallTime) -> Option<AnyCommand>;
    fn timer_failure(&self) -> Option<&str>;
    fn state_hash(&self) -> Option<u64>;
    fn snapshot_hash(&self) -> Option<u64>;
    fn cursor(&self) -> u128;
    fn save_changes(&self, since: u128, out: &mut SnapshotWriter<'_>) -> io::Result<()>;
    fn load_changes(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()>;
    fn can_save_changes(&self, since: u128) -> bool;
    fn changes_bytes(&self, since: u128) -> u64;
    fn forget_changes(&mut self, through: u128);
    fn save_files(&mut self, files: &mut dyn SnapshotFiles) -> io::Result<()>;
    fn open_files(&mut self, files: &dyn SnapshotFiles) -> io::Result<()>;
    fn unsaved_bytes(&self) -> u64;
    fn new_files_bytes(&self) -> u64;
    fn needs_snapshot(&self) -> bool;
    fn repair_request(&self, attempt: u64) -> Option<Bytes>;
    fn serve_repair(&self, request: &Bytes) -> Option<Bytes>;
    fn repair(&mut self, response: &Bytes) -> bool;
    fn size_bytes(&self) -> u64;
    fn snapshot_bytes(&self) -> u64;
    fn on_forced(&mut self, term: Term);
    fn digest(&self) -> Digest;
    fn may_change_members(&self, credentials: Option<&[u8]>) -> bool;

    // These methods panic unless the machine has a database.
    fn write(&mut self, batch: AnyBatch<'_>) -> io::Result<()>;
    fn sync(&mut self) -> io::Result<()>;
    fn receipts(&self) -> io::Result<Vec<Vec<u8>>>;
    fn is_empty(&self) -> io::Result<bool>;
    fn view(&self) -> io::Result<View>;
}

struct Typed<M>(M);

fn database<M: StateMachine>() -> DatabaseMethods<M> {
    M::DATABASE.expect("the machine has a database")
}

impl<M: StateMachine> Machine for Typed<M> {
    fn apply(
        &mut self,
        context: &mut EntryContext<'_>,
        command: &dyn Command,
    ) -> Option<AnyOutput> {
        let mut typed_context = context.begin::<M>();
        let output = self.0.apply(&mut typed_context, typed::<M>(command));
        context.finish::<M>(typed_context, output)
    }

    fn try_apply(
        &mut self,
        context: &mut EntryContext<'_>,
        command: &dyn Command,
    ) -> io::Result<Option<AnyOutput>> {
        let mut typed_context = context.begin::<M>();
        let output = self.0.try_apply(&mut typed_context, typed::<M>(command))?;
        Ok(context.finish::<M>(typed_context, output))
    }

    fn on_upgrade(&mut self, context: &mut EntryContext<'_>) -> io::Result<()> {
        let mut typed_context = context.begin::<M>();
        self.0.on_upgrade(&mut typed_context)?;
        context.effects.collect(&mut typed_context);
        Ok(())
    }

    fn advance(&mut self, context: &mut EntryContext<'_>, event: ClusterEvent<'_>) {
        let mut typed_context = context.begin::<M>();
        self.0.advance(&mut typed_context, event);
        context.effects.collect(&mut typed_context);
    }

    fn is_slow(&self, command: &dyn Command) -> bool {
        self.0.is_slow(typed::<M>(command))
    }

    fn fork(&self) -> Option<AnyMachine> {
        Some(self.0.fork()?.into())
    }

    fn duplicate(&self) -> AnyMachine {
        let methods = M::CLONE.expect("the machine of a cloned replica sets `CLONE`");
        (methods.machine)(&self.0).into()
    }

    fn adopt_files(&mut self, saved: &AnyMachine) {
        self.0.adopt_files(saved.downcast_ref());
    }

    fn on_timer(&self, now: ClusterTime) -> Option<AnyCommand> {
        Some(AnyCommand::new::<M>(self.0.on_timer(now)?))
    }

    fn leader_command(&self, quota_bytes: Option<u64>) -> Option<AnyCommand> {
        Some(AnyCommand::new::<M>(self.0.leader_command(quota_bytes)?))
    }

    fn promise(
        &self,
        command: &dyn Command,
        now: ClusterTime,
        feature_level: u8,
        at_stake: &BTreeSet<i64>,
    ) -> Option<Bytes> {
        self.0.promise(typed::<M>(command), now, feature_level, at_stake)
    }

    fn replay(&self, command: &dyn Command, kept: &Bytes) -> Option<AnyOutput> {
        Some(AnyOutput::new::<M>(M::REPLAY?(&self.0, typed::<M>(command), kept)))
    }

    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        self.0.save(out)
    }

    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        self.0.load(input)
    }

    fn next_timer(&self) -> Option<ClusterTime> {
        self.0.next_timer()
    }

    fn state_hash(&self) -> Option<u64> {
        self.0.state_hash()
    }

    fn snapshot_hash(&self) -> Option<u64> {
        self.0.snapshot_hash()
    }

    fn next_wall_timer(&self) -> Option<WallTime> {
        self.0.next_wall_timer()
    }

    fn on_wall_timer(&self, now: WallTime) -> Option<AnyCommand> {
        Some(AnyCommand::new::<M>(self.0.on_wall_timer(now)?))
    }

    fn timer_failure(&self) -> Option<&str> {
        self.0.timer_failure()
    }

    fn cursor(&self) -> u128 {
        self.0.cursor()
    }

    fn save_changes(&self, since: u128, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        self.0.save_changes(since, out)
    }

    fn load_changes(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        self.0.load_changes(input)
    }

    fn can_save_changes(&self, since: u128) -> bool {
        self.0.can_save_changes(since)
    }

    fn changes_bytes(&self, since: u128) -> u64 {
        self.0.changes_bytes(since)
    }

    fn forget_changes(&mut self, through: u128) {
        self.0.forget_changes(through);
    }

    fn save_files(&mut self, files: &mut dyn SnapshotFiles) -> io::Result<()> {
        self.0.save_files(files)
    }

    fn open_files(&mut self, files: &dyn SnapshotFiles) -> io::Result<()> {
        self.0.open_files(files)
    }

    fn unsaved_bytes(&self) -> u64 {
        self.0.unsaved_bytes()
    }

    fn new_files_bytes(&self) -> u64 {
        self.0.new_files_bytes()
    }

    fn needs_snapshot(&self) -> bool {
        self.0.needs_snapshot()
    }

    fn repair_request(&self, attempt: u64) -> Option<Bytes> {
        self.0.repair_request(attempt)
    }

    fn serve_repair(&self, request: &Bytes) -> Option<Bytes> {
        self.0.serve_repair(request)
    }

    fn repair(&mut self, response: &Bytes) -> bool {
        self.0.repair(response)
    }

    fn size_bytes(&self) -> u64 {
        self.0.size_bytes()
    }

    fn snapshot_bytes(&self) -> u64 {
        self.0.snapshot_bytes()
    }

    fn on_forced(&mut self, term: Term) {
        self.0.on_forced(term);
    }

    fn digest(&self) -> Digest {
        self.0.digest()
    }

    fn may_change_members(&self, credentials: Option<&[u8]>) -> bool {
        self.0.may_change_members(credentials)
    }

    fn write(&mut self, batch: AnyBatch<'_>) -> io::Result<()> {
        let batch = Batch::new(|transaction| batch(&mut TypedTransaction(transaction)));
        (database::<M>().write)(&mut self.0, batch)
    }

    fn sync(&mut self) -> io::Result<()> {
        (database::<M>().sync)(&mut self.0)
    }

    fn receipts(&self) -> io::Result<Vec<Vec<u8>>> {
        (database::<M>().receipts)(&self.0)
    }

    fn is_empty(&self) -> io::Result<bool> {
        (database::<M>().is_empty)(&self.0)
    }

    fn view(&self) -> io::Result<View> {
        (database::<M>().view)(&self.0)
    }
}
