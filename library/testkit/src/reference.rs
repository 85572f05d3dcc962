//! The reference of one release: one more machine, which applies the committed log without faults.

use std::any::Any;
use std::fmt::Debug;
use std::io;

use bytes::Bytes;
use tenure_raft::{ClusterTime, Configuration, Entry, Index, NodeId, Payload};
use tenure_replica::{Codec, SnapshotReader, State, StateMachine, command_bytes};

use crate::random::Random;
use crate::report::{Violation, diff};

/// After every so many entries the reference is saved and loaded.
const ROUND_TRIP_ENTRIES: u64 = 16;

/// A state machine with `Debug` commands and outputs, and comparable outputs. Implemented
/// automatically.
pub trait Testable: StateMachine<Command: Debug, Output: PartialEq + Debug> {}

impl<M: StateMachine<Command: Debug, Output: PartialEq + Debug>> Testable for M {}

/// What is compared of a state.
pub(crate) trait View: Any + Debug {
    fn equals(&self, other: &dyn View) -> bool;
}

impl<V: PartialEq + Debug + 'static> View for V {
    fn equals(&self, other: &dyn View) -> bool {
        (other as &dyn Any).downcast_ref() == Some(self)
    }
}

type Function<M, T> = Box<dyn Fn(&M) -> T>;
type Generate<M> = dyn Fn(&mut Random, &M) -> <M as StateMachine>::Command;

/// What is tested.
pub(crate) struct Subject<M: StateMachine> {
    pub(crate) new: Box<dyn Fn() -> M>,
    pub(crate) generate: Box<Generate<M>>,
    pub(crate) view: Function<M, Box<dyn View>>,
    pub(crate) invariants: Vec<(&'static str, Function<M, bool>)>,
}

pub(crate) struct Reference<'a, M: StateMachine> {
    pub(crate) subject: &'a Subject<M>,
    state: State<M>,
    /// By index, from 0.
    steps: Vec<Step<M::Output>>,
}

/// A committed entry at the reference.
struct Step<O> {
    command: Option<Bytes>,
    time: ClusterTime,
    output: Option<O>,
    view: Box<dyn View>,
}

impl<'a, M: Testable> Reference<'a, M> {
    pub(crate) fn new(subject: &'a Subject<M>) -> Self {
        let state = State::new((subject.new)(), Index(0));
        let first = Step {
            command: None,
            time: ClusterTime(0),
            output: None,
            view: (subject.view)(state.machine()),
        };
        Reference { subject, state, steps: vec![first] }
    }

    pub(crate) fn last_index(&self) -> Index {
        Index(self.steps.len() as u64 - 1)
    }

    pub(crate) fn feature_level(&self) -> u8 {
        self.state.feature_level()
    }

    pub(crate) fn has_feature_level(&self) -> bool {
        self.state.has_feature_level()
    }

    /// A random command for the current state, encoded.
    pub(crate) fn generate(&self, random: &mut Random) -> io::Result<Bytes> {
        let mut bytes = Vec::new();
        (self.subject.generate)(random, self.state.machine())
            .encode(&mut bytes)
            .map(|()| bytes.into())
    }

    /// An entry in words.
    pub(crate) fn describe(&self, Index(index): Index) -> String {
        match self.steps[index as usize].command.as_ref().map(M::Command::decode) {
            Some(Ok(command)) => format!("entry {index} ({command:?})"),
            _ => format!("entry {index}"),
        }
    }

    /// Applies the next entry. `before` is the configuration in force.
    pub(crate) fn apply(&mut self, entry: Entry, before: &Configuration) -> Result<(), Violation> {
        let index = entry.id.index;
        let time = entry.time;
        let command =
            if let Payload::Command(bytes) = &entry.payload { command_bytes(bytes) } else { None };
        let output = self
            .state
            .replay(entry, before)
            .map_err(|error| Violation::Stopped(error.to_string()))?;
        let view = (self.subject.view)(self.state.machine());
        self.steps.push(Step { command, time, output: output.and_then(Result::ok), view });
        if let Some((name, _)) =
            self.subject.invariants.iter().find(|(_, holds)| !holds(self.state.machine()))
        {
            let diff = diff(("before", &self.view(index.previous())), ("after", &self.view(index)));
            return Err(Violation::Invariant { name, entry: self.describe(index), diff });
        }
        // Below its own level, the snapshots of a release are checked against the previous one.
        let is_due = index.0.is_multiple_of(ROUND_TRIP_ENTRIES) || index.0 < ROUND_TRIP_ENTRIES;
        if is_due && self.feature_level() == M::FEATURE_LEVEL {
            self.check_snapshot_of(self)
                .map_err(|diff| Violation::Snapshot { entry: self.describe(index), diff })?;
        }
        Ok(())
    }

    fn view(&self, index: Index) -> &dyn View {
        &*self.steps[index.0 as usize].view
    }

    /// Whether a snapshot of `writer` gives the state of this reference. The error is a diff, or
    /// that of `save` or `load`.
    pub(crate) fn check_snapshot_of<W: Testable>(
        &self,
        writer: &Reference<'_, W>,
    ) -> Result<(), String> {
        let mut bytes = Vec::new();
        let mut copy = (self.subject.new)();
        writer
            .state
            .save_machine(None, &mut bytes)
            .map_err(|error| format!("`save` fails: {error}"))?;
        let loaded = copy.load(&mut SnapshotReader::new(&mut &bytes[..], writer.feature_level()));
        loaded.map_err(|error| format!("`load` fails: {error}"))?;
        let expected = self.view(self.last_index());
        let loaded = (self.subject.view)(&copy);
        if expected.equals(&*loaded) {
            Ok(())
        } else {
            Err(diff(("from the log", &expected), ("from the snapshot", &loaded)))
        }
    }

    /// A member has this state after the entry at `index`.
    pub(crate) fn check_state(
        &self,
        member: NodeId,
        index: Index,
        machine: &M,
    ) -> Result<(), Violation> {
        // Past its last entry, a member of the old release stops, which is reported.
        if index > self.last_index() {
            return Ok(());
        }
        let expected = self.view(index);
        let found = (self.subject.view)(machine);
        if expected.equals(&*found) {
            Ok(())
        } else {
            Err(self.diverged(member, index, &expected, &found))
        }
    }

    /// A member has this output for the entry at `index`.
    pub(crate) fn check_output(
        &self,
        member: NodeId,
        index: Index,
        output: M::Output,
    ) -> Result<(), Violation> {
        let expected = &self.steps[index.0 as usize].output;
        let found = Some(output);
        if *expected == found {
            Ok(())
        } else {
            Err(self.diverged(member, index, expected, &found))
        }
    }

    fn diverged(
        &self,
        member: NodeId,
        index: Index,
        expected: &dyn Debug,
        found: &dyn Debug,
    ) -> Violation {
        let diff = diff(("reference", expected), (&format!("member {}", member.as_u64()), found));
        Violation::Diverged { entry: self.describe(index), diff }
    }

    /// Whether the timer had expired before the last entry, and is still there.
    pub(crate) fn is_timer_due(&self) -> bool {
        self.state
            .machine()
            .next_timer()
            .is_some_and(|at| self.steps.last().is_some_and(|last| at <= last.time))
    }

    /// The command for the timer of `newer`, if this release has a timer too and could not get that
    /// command.
    pub(crate) fn refused_timer_of<N: Testable>(
        &self,
        newer: &Reference<'_, N>,
    ) -> Option<N::Command> {
        let machine = newer.state.machine();
        let command =
            machine.on_timer(self.state.machine().next_timer().and(machine.next_timer())?)?;
        let mut bytes = Vec::new();
        command.encode(&mut bytes).ok()?;
        let level = N::command_level(&command);
        let declared_by = level.and(Some(N::FEATURE_LEVEL));
        let fits = N::Command::restrict(&bytes.into(), &M::Command::shape(), declared_by).is_ok();
        (!fits || level > Some(M::FEATURE_LEVEL)).then_some(command)
    }

    pub(crate) fn into_last_view(mut self) -> Box<dyn View> {
        self.steps.pop().expect("there is the initial state").view
    }
}
