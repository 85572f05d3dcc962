//! Checks a simulation run against a [reference](crate::reference), a fault-free instance of the
//! state machine, for each release under test.
//!
//! The log gives the order in which the operations took effect, so checking linearizability needs
//! no search. The history is linearizable if every response equals the reference's at the same
//! index, and the indexes respect real-time order (Herlihy and Wing, 1990).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_raft::{Configuration, Entry, EntryId, Index, Payload, RaftLog};
use tenure_replica::{Codec, ProposalId, command_bytes};
use tenure_sim_cluster::history::History;

use crate::reference::{Reference, Subject, Testable, View};
use crate::report::Violation;

/// Checks one simulation run. Holds a fault-free instance of the state machine for each release
/// under test, and the entries and responses that were observed so far.
pub(crate) struct Checker<'a, Old: Testable, New: Testable> {
    /// A fault-free instance of the old release's state machine, if the run tests an upgrade. It
    /// applies the committed log until the cluster's feature level rises.
    pub(crate) old: Option<Reference<'a, Old>>,
    pub(crate) new: Reference<'a, New>,
    /// The last committed configuration; `None` while the initial one is in force.
    configuration: Option<Configuration>,
    /// Each committed client command, by log index, in the release-independent form that
    /// [`key`](Self::key) returns.
    commands: BTreeMap<Index, Bytes>,
    /// The highest log index that a client has observed, as the entry of a completed proposal or as
    /// the state that a read saw.
    pub(crate) acknowledged: Index,
    /// The indexes of the entries whose outputs were returned to a client.
    returned: BTreeSet<Index>,
    /// The number of times that each command may appear in the log: its proposals, minus those that
    /// were certainly not executed. Commands are identified by `Self::key`.
    credit: BTreeMap<Bytes, i64>,
}

impl<'a, Old: Testable, New: Testable> Checker<'a, Old, New> {
    pub(crate) fn new(old: Option<&'a Subject<Old>>, new: &'a Subject<New>) -> Self {
        let old = old.map(Reference::new);
        let new = Reference::new(new);
        Checker {
            old,
            new,
            configuration: None,
            commands: BTreeMap::new(),
            acknowledged: Index(0),
            returned: BTreeSet::new(),
            credit: BTreeMap::new(),
        }
    }

    pub(crate) fn commit_index(&self) -> Index {
        self.new.last_index()
    }

    /// The fault-free instance of the old release's state machine; `None` if the run tests no
    /// upgrade, or the cluster's feature level has risen above the old release's.
    pub(crate) fn current_old(&self) -> Option<&Reference<'a, Old>> {
        if self.new.feature_level() <= Old::FEATURE_LEVEL { self.old.as_ref() } else { None }
    }

    /// Returns a key that identifies an encoded command, regardless of which release encoded it.
    fn key(&self, command: &Bytes) -> Bytes {
        let mut bytes = Vec::new();
        if self.old.is_none()
            || New::Command::decode(command).and_then(|it| it.encode(&mut bytes)).is_err()
        {
            return command.clone();
        }
        // Sort the bytes, because a hash map has a different order each time that it is decoded.
        bytes.sort_unstable();
        bytes.into()
    }

    /// Applies the newly committed entries of a member's `log` to the fault-free instances of the
    /// state machine, with which the members are compared.
    pub(crate) fn follow(&mut self, log: &RaftLog, history: &History) -> Result<(), Violation> {
        while self.commit_index() < log.commit_index() {
            let index = self.commit_index().next();
            let term = log.term_at(index).expect("the first member that commits an entry has it");
            let entry = history.entry(EntryId::new(index, term)).expect("the entry was written");
            let before =
                self.configuration.as_ref().unwrap_or(&history.configurations[0].1).clone();
            self.new.apply(entry.clone(), &before)?;
            if self.current_old().is_some() {
                self.follow_with_old(entry.clone(), &before)?;
            }
            match entry.payload {
                // Only clients' commands are recorded. A timer's command, which the leader proposes
                // itself, has the attempt 0.
                Payload::Command(bytes)
                    if ProposalId::from_payload(&bytes).is_some_and(|id| id.attempt > 0) =>
                {
                    let key = command_bytes(&bytes).map(|command| self.key(&command));
                    self.commands.extend(key.map(|key| (index, key)));
                }
                Payload::Configuration(configuration) => self.configuration = Some(*configuration),
                Payload::Empty | Payload::Command(_) => {}
            }
        }
        Ok(())
    }

    /// Applies an entry to the fault-free instance of the old release, and checks that the old and
    /// new releases are compatible. Until the feature level rises, a member of either release may
    /// get its state from a snapshot of the other.
    fn follow_with_old(&mut self, entry: Entry, before: &Configuration) -> Result<(), Violation> {
        let old = self.old.as_mut().expect("it is current");
        let new = &self.new;
        let index = entry.id.index;
        let broken = |rule: &str, detail: String| {
            Violation::Upgrade(format!("after {}, {rule}\n{detail}", new.describe(index)))
        };
        old.apply(entry, before).map_err(|violation| match violation {
            Violation::Stopped(why) => broken(
                "the old release stops: the command needs a higher `StateMachine::command_level`",
                why,
            ),
            violation => violation,
        })?;
        if let Some(command) = old.refused_timer_of(new) {
            let rule = "timers do not fire while the new release leads: until the level rises, \
                        `on_timer` must return an old command";
            return Err(broken(rule, format!("{command:?}")));
        }
        // Until the first leader has set the level, no member takes a snapshot that depends on the
        // schema.
        if !new.has_feature_level() {
            return Ok(());
        }
        let rule = "the old release does not get its own state from a snapshot of the new one. \
                    Until the feature level rises, `apply` must behave as before, and `save` must \
                    write the old format";
        old.check_snapshot_of(new).map_err(|detail| broken(rule, detail))?;
        let rule = "the new release does not get its own state from a snapshot of the old one, so \
                    its members differ. `apply` must leave new fields alone until \
                    `context.feature_level` has risen, and `Default` must give them what \
                    `#[serde(default)]` does";
        new.check_snapshot_of(old).map_err(|detail| broken(rule, detail))
    }

    /// Adjusts the number of times that a command may be committed. `times` is 1 when the command
    /// is proposed, and -1 when a proposal was certainly not executed.
    pub(crate) fn count(&mut self, command: &Bytes, times: i64) {
        *self.credit.entry(self.key(command)).or_default() += times;
    }

    /// Checks a proposal that has returned the output of the entry at `index`. `floor` is the
    /// highest index that was acknowledged when the proposal began. The entry must be later than
    /// `floor`, contain `command`, and not have been returned before.
    pub(crate) fn on_output(
        &mut self,
        floor: Index,
        index: Index,
        command: &Bytes,
    ) -> Result<(), Violation> {
        if index <= floor
            || self.commands.get(&index) != Some(&self.key(command))
            || !self.returned.insert(index)
        {
            let entry = self.new.describe(index);
            return Err(Violation::NotLinearizable(format!(
                "a proposal after entry {floor} got the output of {entry}"
            )));
        }
        self.acknowledged = self.acknowledged.max(index);
        Ok(())
    }

    /// Checks a read that has seen the state at `index`, which must be at least `floor`, the
    /// highest index that was acknowledged when the read began.
    pub(crate) fn on_read(&mut self, floor: Index, index: Index) -> Result<(), Violation> {
        self.acknowledged = self.acknowledged.max(index);
        if index < floor {
            Err(Violation::NotLinearizable(format!("a read after entry {floor} saw entry {index}")))
        } else {
            Ok(())
        }
    }

    /// Checks that no command was committed more often than it was proposed, and returns the final
    /// state in comparable form.
    pub(crate) fn finish(mut self) -> Result<Box<dyn View>, Violation> {
        for (&index, command) in &self.commands {
            let credit = self.credit.entry(command.clone()).or_default();
            *credit -= 1;
            if *credit < 0 {
                let entry = self.new.describe(index);
                return Err(Violation::NotLinearizable(format!(
                    "{entry} has a command that was refused, or applied before"
                )));
            }
        }
        Ok(self.new.into_last_view())
    }
}
