//! The state accumulated from all observations so far: the content of each member's disk, every
//! entry that was ever created, the leaders' logs, and the committed log.
//!
//! Checkers look things up here instead of each keeping its own copy, and so do the simulated
//! operators. The history records the members' actions without checking them. That is the task of
//! the checkers, which see each observation before it is added to the history.

mod committed;
mod disks;
mod entries;
mod leaders;

use tenure_raft::{
    Configuration, Entry, EntryId, Event, Index, LogSlice, Message, NodeId, Payload, Term,
};
use tenure_replica::{LogJob, PeerMessage};

use crate::observation::Observation;

pub use committed::Committed;
pub use disks::{Change, Disks, DurableLog};
pub use entries::{Entries, Known};
pub use leaders::{Leaders, inherited_by};

/// The facts accumulated from all observations of a run so far.
#[derive(Clone, Debug)]
pub struct History {
    /// The durable content of each member's disk.
    pub disks: Disks,
    /// Every entry that was ever created.
    pub entries: Entries,
    /// The log of each leader at its election.
    pub leaders: Leaders,
    /// The committed log of the cluster.
    pub committed: Committed,
    /// The initial configuration and all committed configurations, in order, each with the index of
    /// its entry.
    pub configurations: Vec<(Index, Configuration)>,
}

impl History {
    /// Creates the empty history of a cluster whose initial configuration is `first`.
    pub fn new(first: Configuration) -> History {
        History {
            disks: Disks::default(),
            entries: Entries::default(),
            leaders: Leaders::default(),
            committed: Committed::default(),
            configurations: vec![(Index(0), first)],
        }
    }

    /// The newest configuration that is committed.
    pub fn configuration(&self) -> &Configuration {
        &self.configurations.last().expect("there is a first one").1
    }

    /// Whether `id` is a member of any committed configuration, past or present.
    pub fn was_member(&self, id: NodeId) -> bool {
        self.configurations.iter().any(|(_, configuration)| configuration.is_member(id))
    }

    /// Whether the disk of a member has all committed entries.
    pub fn holds_committed(&self, member: NodeId) -> bool {
        self.committed.last().is_none_or(|last| self.disks.log_of(member).holds(last))
    }

    /// The term of the entry at `index` in the log of the leader of `term`; `None` if it is not
    /// known.
    pub fn in_leaders_log(&self, term: Term, index: Index) -> Option<Term> {
        self.leaders.term_at(&self.entries, term, index)
    }

    /// The payload of the entry `id`, if that entry was ever observed.
    pub fn payload_of(&self, id: EntryId) -> Option<&Payload> {
        self.entries.known(id).map(|known| &known.payload)
    }

    /// The entry `id`, if it was ever observed.
    pub fn entry(&self, id: EntryId) -> Option<Entry> {
        let known = self.entries.known(id)?;
        Some(Entry { id, time: known.time, payload: known.payload.clone() })
    }

    /// Adds an observation to the history.
    pub(crate) fn record<A>(&mut self, observation: &Observation<'_, A>) {
        match observation {
            Observation::Sent { message: PeerMessage::Raft(envelope), .. } => {
                if let Message::AppendEntries { slice, .. } = &envelope.message {
                    self.take_slice(slice);
                }
            }
            Observation::LogJobBegun { member, job, .. } => {
                if let LogJob::Write { entries, .. } = job
                    && let Some(first) = entries.first()
                {
                    let prev = first.id.index.previous();
                    let term = self.disks.log_of(*member).term_at(prev).unwrap_or_default();
                    self.entries.learn(EntryId::new(prev, term), entries);
                }
                self.disks.begin(*member, job);
            }
            Observation::LogJobDone { member } => self.disks.finish(*member),
            Observation::Started { member, recovered, .. } => {
                self.entries.learn(recovered.start, &recovered.entries);
                self.disks.recover(member.id(), recovered);
            }
            Observation::Raft { member, event: Event::BecameLeader { term, .. } } => {
                self.leaders.on_elected(member.node(), *term);
            }
            Observation::Raft { member, event: Event::CommitAdvanced { commit } } => {
                self.committed.on_commit(member.node().current_term(), *commit);
            }
            _ => {}
        }
    }

    fn take_slice(&mut self, slice: &LogSlice) {
        self.entries.learn(slice.prev(), slice.entries());
    }

    /// Appends an entry to the committed log.
    pub(crate) fn commit(&mut self, entry: Entry) {
        self.committed.push(entry.id);
        if let Payload::Configuration(configuration) = entry.payload {
            self.configurations.push((entry.id.index, *configuration));
        }
    }
}
