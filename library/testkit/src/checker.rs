//! Checks a run against the [references](crate::reference) of its releases.
//!
//! The log says in which order the operations took effect, so linearizability needs no search: it
//! holds if every response is the reference's at its index, and indexes follow the order in real
//! time (Herlihy and Wing, 1990).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_raft::{Configuration, Entry, EntryId, Index, Payload, RaftLog};
use tenure_replica::{Codec, ProposalId, command_bytes};

use crate::reference::{Reference, Subject, Testable, View};
use crate::report::Violation;

/// The references, and what has been observed.
pub(crate) struct Checker<'a, Old: Testable, New: Testable> {
    /// Only in a run with an upgrade. It follows the log until the feature level rises.
    pub(crate) old: Option<Reference<'a, Old>>,
    pub(crate) new: Reference<'a, New>,
    /// The members as of the last committed entry.
    pub(crate) configuration: Configuration,
    /// Every entry that a member has written.
    entries: BTreeMap<EntryId, Entry>,
    /// The [key](Self::key) of each committed command of a client.
    commands: BTreeMap<Index, Bytes>,
    /// The latest index that a response has shown.
    pub(crate) acknowledged: Index,
    /// The entries whose outputs were returned.
    returned: BTreeSet<Index>,
    /// How often each command may still be committed.
    credit: BTreeMap<Bytes, i64>,
}

impl<'a, Old: Testable, New: Testable> Checker<'a, Old, New> {
    pub(crate) fn new(
        old: Option<&'a Subject<Old>>,
        new: &'a Subject<New>,
        configuration: Configuration,
    ) -> Self {
        let (entries, commands, returned, credit) = Default::default();
        let old = old.map(Reference::new);
        let new = Reference::new(new);
        Checker {
            old,
            new,
            configuration,
            entries,
            commands,
            acknowledged: Index(0),
            returned,
            credit,
        }
    }

    pub(crate) fn commit_index(&self) -> Index {
        self.new.last_index()
    }

    /// The reference of the old release, while the cluster has its level.
    pub(crate) fn current_old(&self) -> Option<&Reference<'a, Old>> {
        self.old.as_ref().filter(|_| self.new.feature_level() <= Old::FEATURE_LEVEL)
    }

    /// Identifies a command, whichever release has encoded it.
    fn key(&self, command: &Bytes) -> Bytes {
        let mut bytes = Vec::new();
        if self.old.is_none()
            || New::Command::decode(command).and_then(|it| it.encode(&mut bytes)).is_err()
        {
            return command.clone();
        }
        // A hash map has another order each time that it is decoded.
        bytes.sort_unstable();
        bytes.into()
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
            self.new.apply(entry.clone(), &self.configuration)?;
            if self.current_old().is_some() {
                self.follow_with_old(entry.clone())?;
            }
            match entry.payload {
                // Those that a leader proposes by itself, for timers, have the attempt 0.
                Payload::Command(bytes)
                    if ProposalId::of(&bytes).is_some_and(|id| id.attempt > 0) =>
                {
                    let key = command_bytes(&bytes).map(|command| self.key(&command));
                    self.commands.extend(key.map(|key| (index, key)));
                }
                Payload::Configuration(configuration) => self.configuration = *configuration,
                Payload::Empty | Payload::Command(_) => {}
            }
        }
        Ok(())
    }

    /// Until the level rises, a member may get the state from either release.
    fn follow_with_old(&mut self, entry: Entry) -> Result<(), Violation> {
        let old = self.old.as_mut().expect("it is current");
        let new = &self.new;
        let index = entry.id.index;
        let broken = |rule: &str, detail: String| {
            Violation::Upgrade(format!("after {}, {rule}\n{detail}", new.describe(index)))
        };
        old.apply(entry, &self.configuration).map_err(|violation| match violation {
            Violation::Stopped(why) => broken(
                "the old release stops: the command needs a higher `StateMachine::command_level`",
                why,
            ),
            violation => violation,
        })?;
        if let Some(command) = old.refused_timer_of(new) {
            let rule = "timers do not fire while the new release leads: until the level rises, `on_timer` must return an old command";
            return Err(broken(rule, format!("{command:?}")));
        }
        // Before that, no member takes a snapshot that depends on the schema.
        if !new.has_feature_level() {
            return Ok(());
        }
        let rule = "the old release does not get its own state from a snapshot of the new one. Until the feature level rises, `apply` must \
                    behave as before, and `save` must write the old format";
        old.check_snapshot_of(new).map_err(|detail| broken(rule, detail))?;
        let rule = "the new release does not get its own state from a snapshot of the old one, so its members differ. `apply` must leave \
                    new fields alone until `context.feature_level` has risen, and `Default` must give them what `#[serde(default)]` does";
        new.check_snapshot_of(old).map_err(|detail| broken(rule, detail))
    }

    /// A command is proposed (1), or was certainly not executed (-1).
    pub(crate) fn count(&mut self, command: &Bytes, times: i64) {
        *self.credit.entry(self.key(command)).or_default() += times;
    }

    /// A proposal that began when `floor` was acknowledged has returned the output of the entry at
    /// `index`.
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
