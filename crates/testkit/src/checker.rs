//! Checks a run against a reference: one more machine, which applies the committed log without faults.
//!
//! The log says in which order the operations took effect, so linearizability needs no search: it holds if every response is the
//! reference's at its index, and indexes follow the order in real time (Herlihy and Wing, 1990).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use tenure_raft::{Configuration, Entry, EntryId, Index, NodeId, Payload, RaftLog};
use tenure_replica::{ProposalId, SnapshotReader, State, StateMachine, command_bytes};

use crate::random::Random;

/// After every so many entries the reference is saved and loaded.
const ROUND_TRIP_ENTRIES: u64 = 16;

/// Makes a command for a state.
type Generate<M> = dyn Fn(&mut Random, &M) -> <M as StateMachine>::Command;

/// What is tested.
pub(crate) struct Subject<M: StateMachine, V> {
    pub(crate) new: Box<dyn Fn() -> M>,
    pub(crate) generate: Box<Generate<M>>,
    pub(crate) view: Box<dyn Fn(&M) -> V>,
}

/// A rule that a run has broken.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Violation {
    /// Two machines have different states or outputs after the same entries.
    #[error(
        "replicas disagree after entry {index}, so `apply` is not deterministic (the order of a hash table? a clock? randomness?) or \
         a snapshot has lost something\n  member {member}: {found}\n  reference: {expected}"
    )]
    Diverged {
        /// The member.
        member: u64,
        /// The last entry.
        index: u64,
        /// What the member has.
        found: String,
        /// What the reference has.
        expected: String,
    },
    /// `load` does not restore what `save` was called on.
    #[error(
        "`save` and `load` do not restore the state after entry {index}\n  saved:  {saved}\n  loaded: {loaded}"
    )]
    Snapshot {
        /// The last entry.
        index: u64,
        /// The state before.
        saved: String,
        /// The state afterwards, or the error.
        loaded: String,
    },
    /// The same seed has ended differently a second later.
    #[error(
        "a second later the same seed gives another state: is a clock read?\n  first:  {first}\n  second: {second}"
    )]
    NotRepeatable {
        /// The last state of the first run.
        first: String,
        /// That of the second.
        second: String,
    },
    /// A response contradicts the log or the order in real time.
    #[error("the history is not linearizable: {0}")]
    NotLinearizable(String),
    /// A member has panicked or had to stop, or a command cannot be encoded.
    #[error("{0}")]
    Stopped(String),
    /// The cluster did not recover after the faults.
    #[error("the cluster makes no progress without faults")]
    Stuck,
}

/// The reference, and what has been observed.
pub(crate) struct Checker<'a, M: StateMachine, V> {
    subject: &'a Subject<M, V>,
    reference: State<M>,
    /// The members as of the last committed entry.
    pub(crate) configuration: Configuration,
    /// Every entry that a member has written.
    entries: BTreeMap<EntryId, Entry>,
    /// By index, from 0.
    steps: Vec<Step<M::Output, V>>,
    /// The latest index that a response has shown.
    pub(crate) acknowledged: Index,
    /// The entries whose outputs were returned.
    returned: BTreeSet<Index>,
    /// How often each encoded command may still be committed.
    credit: BTreeMap<Vec<u8>, i64>,
}

/// A committed entry at the reference.
struct Step<O, V> {
    command: Option<Vec<u8>>,
    output: Option<O>,
    view: V,
}

impl<'a, M: StateMachine<Output: PartialEq + Debug>, V: PartialEq + Debug> Checker<'a, M, V> {
    pub(crate) fn new(subject: &'a Subject<M, V>, configuration: Configuration) -> Self {
        let reference = State::new((subject.new)(), Index(0));
        let steps = vec![Step { command: None, output: None, view: (subject.view)(reference.machine()) }];
        let (entries, returned, credit) = Default::default();
        Checker {
            subject,
            reference,
            configuration,
            entries,
            steps,
            acknowledged: Index(0),
            returned,
            credit,
        }
    }

    pub(crate) fn machine(&self) -> &M {
        self.reference.machine()
    }

    pub(crate) fn commit_index(&self) -> Index {
        Index(self.steps.len() as u64 - 1)
    }

    pub(crate) fn on_written(&mut self, entries: &[Entry]) {
        self.entries.extend(entries.iter().map(|entry| (entry.id, entry.clone())));
    }

    /// Applies what a member knows to be committed.
    pub(crate) fn follow(&mut self, log: &RaftLog) -> Result<(), Violation> {
        while self.commit_index() < log.commit_index() {
            let index = self.commit_index().next();
            let term = log.term_at(index).expect("the first member that commits an entry has it");
            let entry = self.entries[&EntryId::new(index, term)].clone();
            let payload = entry.payload.clone();
            let output = match self.reference.replay(entry, &self.configuration) {
                Ok(output) => output.and_then(Result::ok),
                Err(error) => return Err(Violation::Stopped(error.to_string())),
            };
            let mut command = None;
            match payload {
                // Those that a leader proposes by itself, for timers, have the attempt 0.
                Payload::Command(bytes) if ProposalId::of(&bytes).is_some_and(|id| id.attempt > 0) => {
                    command = command_bytes(&bytes).map(Vec::from);
                }
                Payload::Configuration(configuration) => {
                    self.configuration = Configuration::clone(&configuration);
                }
                Payload::Empty | Payload::Command(_) => {}
            }
            self.steps.push(Step { command, output, view: (self.subject.view)(self.machine()) });
            if index.0.is_multiple_of(ROUND_TRIP_ENTRIES) || index.0 < ROUND_TRIP_ENTRIES {
                self.check_round_trip(index)?;
            }
        }
        Ok(())
    }

    fn check_round_trip(&self, Index(index): Index) -> Result<(), Violation> {
        let (mut bytes, mut copy) = (Vec::new(), (self.subject.new)());
        let saved = &self.steps[index as usize].view;
        let loaded = self.reference.save_machine(None, &mut bytes).and_then(|()| {
            copy.load(&mut SnapshotReader::new(&mut &bytes[..], self.reference.feature_level()))
        });
        let loaded = match loaded.map(|()| (self.subject.view)(&copy)) {
            Ok(loaded) if loaded == *saved => return Ok(()),
            Ok(loaded) => format!("{loaded:?}"),
            Err(error) => format!("error: {error}"),
        };
        Err(Violation::Snapshot { index, saved: format!("{saved:?}"), loaded })
    }

    /// A member has this state after the entry at `index`.
    pub(crate) fn check_state(&self, member: NodeId, index: Index, machine: &M) -> Result<(), Violation> {
        agree(member, index, &(self.subject.view)(machine), &self.steps[index.0 as usize].view)
    }

    /// A command is proposed (1), or was certainly not executed (-1).
    pub(crate) fn count(&mut self, command: Vec<u8>, times: i64) {
        *self.credit.entry(command).or_default() += times;
    }

    /// A proposal that began when `floor` was acknowledged has returned the output of the entry at `index`.
    pub(crate) fn on_output(
        &mut self,
        member: NodeId,
        floor: Index,
        index: Index,
        command: &[u8],
        output: M::Output,
    ) -> Result<(), Violation> {
        let step = &self.steps[index.0 as usize];
        if index <= floor || step.command.as_deref() != Some(command) || !self.returned.insert(index) {
            return Err(Violation::NotLinearizable(format!(
                "a proposal after entry {floor} got the output of entry {index}"
            )));
        }
        self.acknowledged = self.acknowledged.max(index);
        agree(member, index, &Some(output), &step.output)
    }

    /// A read that began when `floor` was acknowledged has seen the state at `index`.
    pub(crate) fn on_read(&mut self, floor: Index, index: Index) -> Result<(), Violation> {
        self.acknowledged = self.acknowledged.max(index);
        if index < floor {
            Err(Violation::NotLinearizable(format!("a read after entry {floor} saw entry {index}")))
        } else {
            Ok(())
        }
    }

    /// Checks the end of a run, and returns the last state.
    pub(crate) fn finish(mut self) -> Result<V, Violation> {
        for (index, step) in self.steps.iter().enumerate() {
            if let Some(credit) = step.command.as_ref().and_then(|command| self.credit.get_mut(command)) {
                *credit -= 1;
                if *credit < 0 {
                    return Err(Violation::NotLinearizable(format!(
                        "entry {index} has a command that was refused, or applied before"
                    )));
                }
            }
        }
        Ok(self.steps.pop().expect("there is the initial state").view)
    }
}

fn agree<T: PartialEq + Debug>(
    member: NodeId,
    index: Index,
    found: &T,
    expected: &T,
) -> Result<(), Violation> {
    if found == expected {
        return Ok(());
    }
    Err(Violation::Diverged {
        member: member.as_u64(),
        index: index.0,
        found: format!("{found:?}"),
        expected: format!("{expected:?}"),
    })
}
