//! Executes committed entries: short ones in place, long ones by a worker on a copy of the state.
//!
//! Most entries touch a key or two. But one command may delete a million keys, and a member that executes it in place
//! sends and answers no heartbeats meanwhile. So a command that touches many keys goes to a worker, with all entries
//! that follow it in its batch and a fork of the state (which costs nothing). Reads go on from the state before it. The
//! result does not depend on where an entry is executed. (docs/adr/0015-apply-beside-the-core.md)

use tenure_raft::{ClusterTime, Configuration, Entry, EntryId, NodeId, Payload};
use tenure_store::{Applied, Command, Garbage, KeyCommand, OperationCounts, Snapshot, StateHash, Store};

use crate::FeatureLevel;
use crate::proposal::command::{self, CommandError, ProposalId};

/// A parsed entry, with what the state machine cannot know by itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Executable {
    pub(crate) id: EntryId,
    time: ClusterTime,
    pub(crate) size_bytes: usize,
    body: Body,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Body {
    Nothing,
    /// A configuration that removes these members.
    Configuration {
        removed: Vec<u64>,
    },
    /// A client's write, and whether a client of this member waits for it.
    Command {
        proposal: ProposalId,
        command: Command,
        is_awaited: bool,
    },
}

/// An entry that this version cannot execute. The leader could, or it would not be in the log. Skipping it would make
/// this member's state differ from the others'.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("entry {id} of the log was made by a newer version: {why}. Start this member with that version")]
pub struct NotUnderstood {
    /// The entry.
    pub id: EntryId,
    /// Why it cannot be executed.
    pub why: CommandError,
}

/// Whether a member that understands `level` will be able to execute the entry, as far as its header tells.
pub(crate) fn check_understood(entry: &Entry, level: FeatureLevel) -> Result<(), NotUnderstood> {
    let Payload::Command(bytes) = &entry.payload else { return Ok(()) };
    match command::decode_header(bytes, level) {
        Ok(_) => Ok(()),
        Err(why) => Err(NotUnderstood { id: entry.id, why }),
    }
}

/// Whether an entry changes users or roles.
pub(crate) fn changes_users(entry: &Entry, level: FeatureLevel) -> bool {
    let Payload::Command(bytes) = &entry.payload else { return false };
    command::decode(bytes, level)
        .is_ok_and(|(_, command)| matches!(command.without_caller(), Command::Users(_)))
}

/// The members that a configuration removes, which follows the one `before`. (A joint one removes only learners.)
pub(crate) fn removed_between(before: &Configuration, configuration: &Configuration) -> Vec<u64> {
    before.members().filter(|&id| !configuration.is_member(id)).map(NodeId::as_u64).collect()
}

/// The result of an entry.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    pub(crate) id: EntryId,
    pub(crate) size_bytes: usize,
    /// By how much the state has grown.
    pub(crate) added_bytes: usize,
    pub(crate) operations: OperationCounts,
    /// The hash of the state after it, if members compare their states there.
    pub(crate) state_hash: Option<StateHash>,
    /// The proposal that the entry came from.
    pub(crate) proposal: Option<ProposalId>,
    /// The answer, if a client of this member waits for it.
    pub(crate) applied: Option<Applied>,
    /// The members, or what is known of them, may have changed.
    pub(crate) changes_roster: bool,
    /// The state before a compaction, and the compact revision.
    pub(crate) compacted: Option<(Snapshot, i64)>,
}

impl Executable {
    /// Parses an entry, as a member that understands `level`. `removed_by` returns the members that its configuration
    /// removes, `is_awaited` whether a client of this member waits for a proposal.
    pub(crate) fn parse(
        entry: &Entry,
        removed: impl FnOnce() -> Vec<u64>,
        is_awaited: impl FnOnce(ProposalId) -> bool,
        level: FeatureLevel,
    ) -> Result<Executable, NotUnderstood> {
        let body = match &entry.payload {
            Payload::Empty => Body::Nothing,
            Payload::Configuration(_) => Body::Configuration { removed: removed() },
            Payload::Command(bytes) => {
                let (proposal, command) =
                    command::decode(bytes, level).map_err(|why| NotUnderstood { id: entry.id, why })?;
                Body::Command { proposal, command, is_awaited: is_awaited(proposal) }
            }
        };
        Ok(Executable { id: entry.id, time: entry.time, size_bytes: entry.size_bytes(), body })
    }

    /// Whether it touches more than `keys` keys.
    pub(crate) fn is_heavy(&self, store: &Store, keys: usize) -> bool {
        match &self.body {
            Body::Nothing | Body::Configuration { .. } => false,
            Body::Command { command, .. } => store.is_heavy(command, keys),
        }
    }

    /// Executes it: a function of the state and the entry alone (behaviour M1).
    pub(crate) fn execute(&self, store: &mut Store, compare_entries: u64) -> Outcome {
        let (index, before_bytes) = (self.id.index.0, store.size_bytes());
        let mut outcome = self.change(store);
        outcome.added_bytes = store.size_bytes().saturating_sub(before_bytes) as usize;
        outcome.operations = store.take_operations();
        // More often at the beginning: members may have begun with different states.
        let is_compared =
            index.is_multiple_of(compare_entries) || index < compare_entries && index.is_power_of_two();
        outcome.state_hash = is_compared.then(|| store.state_hash());
        outcome
    }

    fn change(&self, store: &mut Store) -> Outcome {
        let index = self.id.index.0;
        store.set_time(self.time.0);
        let outcome = Outcome {
            id: self.id,
            size_bytes: self.size_bytes,
            added_bytes: 0,
            operations: OperationCounts::default(),
            state_hash: None,
            proposal: None,
            applied: None,
            changes_roster: false,
            compacted: None,
        };
        match &self.body {
            Body::Nothing => {
                store.apply_nothing(index);
                outcome
            }
            Body::Configuration { removed } => {
                store.apply_removal(index, removed);
                Outcome { changes_roster: true, ..outcome }
            }
            Body::Command { proposal, command, is_awaited } => {
                let compaction = match command.without_caller() {
                    Command::Keys(KeyCommand::Compact { revision, .. }) => {
                        Some((store.snapshot(), *revision))
                    }
                    _ => None,
                };
                let (applied, is_done) = if *is_awaited {
                    let applied = store.apply_lazily(index, command);
                    let is_done = applied.result.is_ok();
                    (Some(applied), is_done)
                } else {
                    // The member that took the request makes the answer, which may be many times as large as the state.
                    (None, store.apply_unheard(index, command).result.is_ok())
                };
                let compacted = compaction.filter(|_| is_done);
                let changes_roster = matches!(command.without_caller(), Command::Cluster(_));
                Outcome { proposal: Some(*proposal), applied, changes_roster, compacted, ..outcome }
            }
        }
    }
}

/// Entries to be executed by a worker.
#[derive(Clone, Debug)]
pub struct ApplyJob {
    pub(crate) store: Box<Store>,
    pub(crate) entries: Vec<Executable>,
    pub(crate) compare_entries: u64,
}

/// Their results.
#[derive(Clone, Debug)]
pub struct ApplyDone {
    pub(crate) store: Box<Store>,
    pub(crate) outcomes: Vec<Outcome>,
    /// To be freed in the background.
    pub(crate) garbage: Vec<Garbage>,
}

impl ApplyJob {
    /// Executes the entries, one after the other.
    #[must_use]
    pub fn run(self) -> ApplyDone {
        let ApplyJob { mut store, entries, compare_entries } = self;
        let mut outcomes = Vec::with_capacity(entries.len());
        let mut garbage = Vec::new();
        for entry in entries {
            outcomes.push(entry.execute(&mut store, compare_entries));
            garbage.extend(store.take_garbage());
        }
        ApplyDone { store, outcomes, garbage }
    }
}
