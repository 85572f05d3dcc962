//! The reference of one release: an additional instance of the state machine, which applies the
//! committed log without faults.

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::path::Path;

use bytes::Bytes;
use tenure_raft::{ClusterTime, Configuration, Entry, Index, NodeId, Payload};
use tenure_replica::{
    AnyOutput, Codec, SnapshotReader, SnapshotWriter, State, StateMachine, command_bytes,
};
use tenure_sim_cluster::Random;

use crate::directory::Directory;
use crate::report::{Violation, diff};

/// The number of entries between two checks that the state machine's state survives `save` and
/// `load`.
const ROUND_TRIP_ENTRIES: u64 = 16;

/// A state machine that the simulator can test: its commands and outputs implement `Debug`, and its
/// outputs `PartialEq`. The trait is implemented automatically.
pub trait Testable: StateMachine<Command: Debug, Output: PartialEq + Debug> {}

impl<M: StateMachine<Command: Debug, Output: PartialEq + Debug>> Testable for M {}

/// A comparable, type-erased value that is extracted from a state. Two states count as equal if
/// their views are equal.
pub(crate) trait View: Any + Debug {
    fn equals(&self, other: &dyn View) -> bool;
}

impl<V: PartialEq + Debug + 'static> View for V {
    fn equals(&self, other: &dyn View) -> bool {
        (other as &dyn Any).downcast_ref() == Some(self)
    }
}

/// The user's view of a state, and the state's timer, which a view easily omits.
#[derive(PartialEq)]
pub(crate) struct WithTimer<V>(pub(crate) V, pub(crate) Option<ClusterTime>);

impl<V: Debug> Debug for WithTimer<V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)?;
        self.1.map_or(Ok(()), |at| write!(f, "\nnext_timer: {}", at.0))
    }
}

type Function<M, T> = Box<dyn Fn(&M) -> T>;
type Generate<M> = dyn Fn(&mut Random, &M) -> <M as StateMachine>::Command;

/// The state machine under test: its constructor, its command generator, a function that extracts a
/// comparable value from its state, and its invariants.
pub(crate) struct Subject<M: StateMachine> {
    pub(crate) open: Box<dyn Fn(&Path) -> M>,
    pub(crate) generate: Box<Generate<M>>,
    pub(crate) view: Function<M, Box<dyn View>>,
    pub(crate) invariants: Vec<(&'static str, Function<M, bool>)>,
}

/// An instance of the state machine that applies the committed log without faults, and records the
/// expected output and state after each entry.
pub(crate) struct Reference<'a, M: StateMachine> {
    pub(crate) subject: &'a Subject<M>,
    state: State,
    _directory: Directory,
    /// The result of each applied entry, by log index. Element 0 has the initial state.
    steps: Vec<Step<M::Output>>,
}

/// The command and time of one committed entry, with the output and the state that a fault-free
/// state machine has after applying it.
struct Step<O> {
    command: Option<Bytes>,
    time: ClusterTime,
    output: Option<O>,
    view: Box<dyn View>,
}

impl<'a, M: Testable> Reference<'a, M> {
    pub(crate) fn new(subject: &'a Subject<M>) -> Self {
        let directory = Directory::new(M::HAS_DATABASE);
        let state = State::new((subject.open)(directory.path()), Index(0));
        let first = Step {
            command: None,
            time: ClusterTime(0),
            output: None,
            view: (subject.view)(state.machine()),
        };
        Reference { subject, state, _directory: directory, steps: vec![first] }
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

    /// Generates a random command for the current state, and encodes it.
    pub(crate) fn generate(&self, random: &mut Random) -> io::Result<Bytes> {
        let mut bytes = Vec::new();
        (self.subject.generate)(random, self.state.machine::<M>())
            .encode(&mut bytes)
            .map(|()| bytes.into())
    }

    /// The cluster time of the entry at `index`.
    pub(crate) fn time_at(&self, index: Index) -> ClusterTime {
        self.steps[index.0 as usize].time
    }

    /// Whether the entry at `index` has changed the state.
    pub(crate) fn has_changed_at(&self, index: Index) -> bool {
        !self.view(index).equals(self.view(index.previous()))
    }

    /// Describes an entry for a failure report, by its index and its command.
    pub(crate) fn describe(&self, Index(index): Index) -> String {
        match self.steps[index as usize].command.as_ref().map(M::Command::decode) {
            Some(Ok(command)) => format!("entry {index} ({command:?})"),
            _ => format!("entry {index}"),
        }
    }

    /// Applies the next entry, and checks the state machine's invariants. Periodically also checks
    /// that the state survives `save` and `load`. `before` is the membership in force before the
    /// entry.
    pub(crate) fn apply(&mut self, entry: Entry, before: &Configuration) -> Result<(), Violation> {
        let index = entry.id.index;
        let time = entry.time;
        let command =
            if let Payload::Command(bytes) = &entry.payload { command_bytes(bytes) } else { None };
        let is_due = index.0.is_multiple_of(ROUND_TRIP_ENTRIES) || index.0 < ROUND_TRIP_ENTRIES;
        let level_before = self.feature_level();
        let open_view =
            M::DATABASE.filter(|_| is_due).map(|it| (it.view)(self.state.machine::<M>()));
        let output = self
            .state
            .replay(entry, before)
            .map_err(|error| Violation::Stopped(error.to_string()))?;
        let view = (self.subject.view)(self.state.machine::<M>());
        let output = output.and_then(Result::ok).map(AnyOutput::downcast::<M>);
        self.steps.push(Step { command, time, output, view });
        if let Some(open_view) = open_view {
            self.check_isolation(open_view, level_before)?;
        }
        if let Some((name, _)) =
            self.subject.invariants.iter().find(|(_, holds)| !holds(self.state.machine::<M>()))
        {
            let diff = diff(("before", &self.view(index.previous())), ("after", &self.view(index)));
            return Err(Violation::Invariant { name, entry: self.describe(index), diff });
        }
        // While the cluster is below this release's level, the checker tests its snapshots against
        // the previous release instead.
        if is_due && self.feature_level() == M::FEATURE_LEVEL {
            self.check_snapshot_of(self)
                .map_err(|diff| Violation::Snapshot { entry: self.describe(index), diff })?;
        }
        Ok(())
    }

    /// Checks that a view which was opened before the last entry does not see that entry.
    fn check_isolation(
        &self,
        open_view: io::Result<tenure_replica::View>,
        feature_level: u8,
    ) -> Result<(), Violation> {
        let mut bytes = Vec::new();
        open_view
            .and_then(|save| save(&mut SnapshotWriter::new(&mut bytes, feature_level)))
            .map_err(|error| format!("the view fails: {error}"))
            .and_then(|()| self.check_load(&bytes, feature_level, self.last_index().previous()))
            .map_err(|diff| Violation::NotIsolated {
                entry: self.describe(self.last_index()),
                diff,
            })
    }

    fn view(&self, index: Index) -> &dyn View {
        &*self.steps[index.0 as usize].view
    }

    /// Checks that a snapshot saved by `writer`, which may be of another release, loads into a
    /// state that equals the current state of `self`. The error is a diff of the states, or the
    /// error of `save` or `load`.
    pub(crate) fn check_snapshot_of<W: Testable>(
        &self,
        writer: &Reference<'_, W>,
    ) -> Result<(), String> {
        let mut bytes = Vec::new();
        writer
            .state
            .save_machine(None, &mut bytes)
            .map_err(|error| format!("`save` fails: {error}"))?;
        self.check_load(&bytes, writer.feature_level(), self.last_index())
    }

    /// Checks that a snapshot loads into the state after the entry at `index`.
    fn check_load(&self, mut bytes: &[u8], feature_level: u8, index: Index) -> Result<(), String> {
        let directory = Directory::new(M::HAS_DATABASE);
        let mut copy = (self.subject.open)(directory.path());
        let loaded = copy.load(&mut SnapshotReader::new(&mut bytes, feature_level));
        loaded.map_err(|error| format!("`load` fails: {error}"))?;
        let expected = self.view(index);
        let loaded = (self.subject.view)(&copy);
        if expected.equals(&*loaded) {
            Ok(())
        } else {
            Err(diff(("from the log", &expected), ("from the snapshot", &loaded)))
        }
    }

    /// Checks that `machine`, a member's state after the entry at `index`, equals the state that
    /// this fault-free instance had at that index.
    pub(crate) fn check_state(
        &self,
        member: NodeId,
        index: Index,
        machine: &M,
    ) -> Result<(), Violation> {
        // The old release's reference ends where the level rises. An old member that gets further
        // stops, which is reported separately.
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

    /// Checks that a member's output for the entry at `index` equals the output of this fault-free
    /// instance.
    pub(crate) fn check_output(
        &self,
        member: NodeId,
        index: Index,
        output: AnyOutput,
    ) -> Result<(), Violation> {
        let expected = &self.steps[index.0 as usize].output;
        let found = Some(output.downcast::<M>());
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

    /// Whether the state machine has a timer that had already expired at the time of the last
    /// entry.
    pub(crate) fn is_timer_due(&self) -> bool {
        self.state
            .machine::<M>()
            .next_timer()
            .is_some_and(|at| self.steps.last().is_some_and(|last| at <= last.time))
    }

    /// Checks, in an upgrade test, whether this older release accepts the command that the `newer`
    /// release proposes when its timer fires. Returns the command if it would be rejected. The
    /// check is skipped unless both state machines have a timer set.
    pub(crate) fn refused_timer_of<N: Testable>(
        &self,
        newer: &Reference<'_, N>,
    ) -> Option<N::Command> {
        let machine = newer.state.machine::<N>();
        let command =
            machine.on_timer(self.state.machine::<M>().next_timer().and(machine.next_timer())?)?;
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
