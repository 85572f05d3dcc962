//! The durable content of each member's disk: for each log, as of the last completed write, the
//! terms of its entries and the hard state. The content of the entries is in
//! [`Entries`](super::Entries).

use std::collections::{BTreeMap, VecDeque};

use tenure_raft::{EntryId, HardState, Index, NodeId, Term};
use tenure_replica::LogJob;

use crate::observation::RecoveredLog;

/// The durable part of one member's log.
#[derive(Clone, Default, Debug)]
pub struct DurableLog {
    hard_state: HardState,
    start: EntryId,
    terms: VecDeque<Term>,
}

/// A modification of a log that has begun and is not durable yet.
#[derive(Clone, Debug)]
pub enum Change {
    /// A write, which replaces any entries at or after its first index.
    Write {
        /// The new term and vote, if they have changed.
        hard_state: Option<HardState>,
        /// The ids of the written entries.
        ids: Vec<EntryId>,
    },
    /// A compaction, which removes a prefix of the log.
    Compact {
        /// The last entry that is removed.
        through: EntryId,
    },
    /// A removal of all entries, after a snapshot was installed.
    Reset {
        /// The entry after which the log continues.
        start: EntryId,
    },
}

impl Change {
    /// Whether the entry `id` is still on the disk after this change. An entry that a checkpoint
    /// covers counts as kept.
    pub fn keeps(&self, id: EntryId) -> bool {
        match self {
            Change::Write { ids, .. } => match ids.first() {
                Some(first) if id.index >= first.index => ids.contains(&id),
                Some(_) | None => true,
            },
            Change::Compact { .. } => true,
            Change::Reset { start } => id.index < start.index || id == *start,
        }
    }

    /// The hard state after this change, given the hard state `before` it.
    pub fn hard_state(&self, before: HardState) -> HardState {
        match self {
            Change::Write { hard_state, .. } => hard_state.unwrap_or(before),
            Change::Compact { .. } | Change::Reset { .. } => before,
        }
    }
}

/// The durable logs of all members, and their changes in flight.
#[derive(Clone, Default, Debug)]
pub struct Disks {
    /// For each member, its durable log and the changes that its unfinished log jobs will make
    /// (`None` for a job that changes nothing). A member has at most one such job, unless a
    /// compaction runs while another job waits for disk space.
    members: BTreeMap<NodeId, (DurableLog, Vec<Option<Change>>)>,
    /// An empty log, which is returned for members that have not been observed yet.
    nothing: DurableLog,
}

impl DurableLog {
    /// Creates the durable log from the content that a member has recovered.
    pub fn from_recovered(recovered: &RecoveredLog) -> DurableLog {
        DurableLog {
            hard_state: recovered.hard_state,
            start: recovered.start,
            terms: recovered.entries.iter().map(|entry| entry.id.term).collect(),
        }
    }

    /// The durable term and vote.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// The id of the entry just before the log's first entry.
    pub fn start(&self) -> EntryId {
        self.start
    }

    /// The id of the log's last entry, or of the entry before the log if the log is empty.
    pub fn last(&self) -> EntryId {
        let index = Index(self.start.index.0 + self.terms.len() as u64);
        EntryId { term: self.terms.back().copied().unwrap_or(self.start.term), index }
    }

    /// The term of the entry at `index`; `None` if it was compacted or is beyond the end.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.start.index {
            return Some(self.start.term);
        }
        let place = index.0.checked_sub(self.start.index.0 + 1)?;
        self.terms.get(place as usize).copied()
    }

    /// Whether the entry is on the disk, in the log or in the checkpoint that replaced it.
    pub fn holds(&self, id: EntryId) -> bool {
        id.index < self.start.index || self.term_at(id.index) == Some(id.term)
    }

    fn apply(&mut self, change: &Change) {
        match change {
            Change::Write { hard_state, ids } => {
                self.hard_state = hard_state.unwrap_or(self.hard_state);
                let Some(first) = ids.first() else { return };
                self.terms.truncate(first.index.0.saturating_sub(self.start.index.0 + 1) as usize);
                self.terms.extend(ids.iter().map(|id| id.term));
            }
            // A snapshot may have been installed since the compaction was requested.
            Change::Compact { through } if through.index <= self.start.index => {}
            Change::Compact { through } => {
                let dropped = through.index.0.saturating_sub(self.start.index.0) as usize;
                self.terms.drain(..dropped.min(self.terms.len()));
                self.start = *through;
            }
            Change::Reset { start } => {
                self.terms.clear();
                self.start = *start;
            }
        }
    }

    /// Discards the whole log if it does not contain `checkpoint`, the last entry of a checkpoint
    /// received from another member.
    fn give_way_to(&mut self, checkpoint: EntryId) {
        if checkpoint.index > self.start.index
            && self.term_at(checkpoint.index) != Some(checkpoint.term)
        {
            self.apply(&Change::Reset { start: checkpoint });
        }
    }

    /// Whether `recovered` has the same hard state and entries as this log. Compacted entries are
    /// not compared, since a compaction need not survive a crash.
    pub fn is_in(&self, recovered: &RecoveredLog) -> bool {
        let above = self.start.index.max(recovered.start.index);
        let mut found =
            recovered.entries.iter().map(|entry| entry.id).filter(|id| id.index > above);
        self.hard_state == recovered.hard_state
            && self.last() == recovered.last()
            && found.all(|id| self.term_at(id.index) == Some(id.term))
    }
}

impl Disks {
    /// The durable log of `member`.
    pub fn log_of(&self, member: NodeId) -> &DurableLog {
        self.members.get(&member).map_or(&self.nothing, |(log, _)| log)
    }

    /// Records that a log job of `member` has begun.
    pub fn begin(&mut self, member: NodeId, job: &LogJob) {
        let (_, in_flight) = self.members.entry(member).or_default();
        let is_compaction = matches!(job, LogJob::Compact { .. });
        let is_next = in_flight.is_empty() || is_compaction && in_flight.len() == 1;
        assert!(is_next, "a worker does one job at a time");
        in_flight.push(match job {
            LogJob::Write { hard_state, entries, .. } => {
                let ids = entries.iter().map(|entry| entry.id).collect();
                Some(Change::Write { hard_state: *hard_state, ids })
            }
            LogJob::Compact { through } => Some(Change::Compact { through: *through }),
            LogJob::Reset { start } => Some(Change::Reset { start: *start }),
            LogJob::Read { .. } | LogJob::StoreCommitIndex(_) | LogJob::GiveUpSpares => None,
        });
    }

    /// Applies the member's most recently begun log job, which is now durable.
    pub fn finish(&mut self, member: NodeId) {
        let (log, in_flight) = self.members.entry(member).or_default();
        if let Some(Some(change)) = in_flight.pop() {
            log.apply(&change);
        }
    }

    /// The change that the member's most recently begun log job will make, if there is one in
    /// flight.
    pub fn in_flight(&self, member: NodeId) -> Option<&Change> {
        self.members.get(&member).and_then(|(_, in_flight)| in_flight.last()?.as_ref())
    }

    /// The two logs that a member may recover after a crash: without the write in flight, and with
    /// it. A write is recovered completely or not at all. `checkpoint` is the last entry of the
    /// checkpoint from which the member starts.
    pub fn after_crash(&self, member: NodeId, checkpoint: EntryId) -> [DurableLog; 2] {
        let mut without = self.log_of(member).clone();
        let mut with = self.log_of(member).clone();
        let in_flight = self.members.get(&member).map_or(&[][..], |(_, in_flight)| in_flight);
        for change in in_flight.iter().flatten() {
            with.apply(change);
        }
        without.give_way_to(checkpoint);
        with.give_way_to(checkpoint);
        [without, with]
    }

    /// Replaces a member's durable log with the log that it has recovered at a start.
    pub fn recover(&mut self, member: NodeId, recovered: &RecoveredLog) {
        self.members.insert(member, (DurableLog::from_recovered(recovered), Vec::new()));
    }
}
