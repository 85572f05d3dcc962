//! The durable content of each member's disk: for each log, as of the last completed write, the
//! terms of its entries and the hard state. The content of the entries is in
//! [`Entries`](super::Entries).

use std::collections::{BTreeMap, VecDeque};

use tenure_raft::{EntryId, HardState, Index, NodeId, Term};
use tenure_replica::LogJob;

use crate::observation::Recovered;

/// The durable part of one member's log.
#[derive(Clone, Default, Debug)]
pub(crate) struct DurableLog {
    hard_state: HardState,
    start: EntryId,
    terms: VecDeque<Term>,
}

/// A change of the log that is in flight.
#[derive(Clone, Debug)]
pub(crate) enum Change {
    Write { hard_state: Option<HardState>, ids: Vec<EntryId> },
    Compact { through: EntryId },
    Reset { start: EntryId },
}

impl Change {
    /// Whether an entry of the log is still there when this change is done.
    pub(crate) fn keeps(&self, id: EntryId) -> bool {
        match self {
            Change::Write { ids, .. } => match ids.first() {
                Some(first) if id.index >= first.index => ids.contains(&id),
                Some(_) | None => true,
            },
            Change::Compact { .. } => true,
            Change::Reset { start } => id.index < start.index || id == *start,
        }
    }

    /// The hard state when this is done.
    pub(crate) fn hard_state(&self, before: HardState) -> HardState {
        match self {
            Change::Write { hard_state, .. } => hard_state.unwrap_or(before),
            Change::Compact { .. } | Change::Reset { .. } => before,
        }
    }
}

/// The disks of all members.
#[derive(Clone, Default, Debug)]
pub(crate) struct Disks {
    /// Each log, and the changes in flight: one job (which may change nothing), or one that waits
    /// for space and a compaction that has overtaken it.
    members: BTreeMap<NodeId, (DurableLog, Vec<Option<Change>>)>,
    /// The disk of a member that has not been seen yet.
    nothing: DurableLog,
}

impl DurableLog {
    /// What was found on a disk.
    pub(crate) fn found(recovered: &Recovered) -> DurableLog {
        DurableLog {
            hard_state: recovered.hard_state,
            start: recovered.start,
            terms: recovered.entries.iter().map(|entry| entry.id.term).collect(),
        }
    }

    pub(crate) fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// The entry before the log.
    pub(crate) fn start(&self) -> EntryId {
        self.start
    }

    /// The last entry of the log.
    pub(crate) fn last(&self) -> EntryId {
        let index = Index(self.start.index.0 + self.terms.len() as u64);
        EntryId { term: self.terms.back().copied().unwrap_or(self.start.term), index }
    }

    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.start.index {
            return Some(self.start.term);
        }
        let place = index.0.checked_sub(self.start.index.0 + 1)?;
        self.terms.get(place as usize).copied()
    }

    /// Whether the entry is on the disk, in the log or in the checkpoint that replaced it.
    pub(crate) fn holds(&self, id: EntryId) -> bool {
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
            // A snapshot may have been installed since it was requested.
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

    /// A checkpoint of another member, whose last entry is not in this log, replaces all of it.
    fn give_way_to(&mut self, checkpoint: EntryId) {
        if checkpoint.index > self.start.index
            && self.term_at(checkpoint.index) != Some(checkpoint.term)
        {
            self.apply(&Change::Reset { start: checkpoint });
        }
    }

    /// Whether the same entries were found, except for compacted ones: a compaction need not
    /// survive.
    pub(crate) fn is_in(&self, recovered: &Recovered) -> bool {
        let above = self.start.index.max(recovered.start.index);
        let mut found =
            recovered.entries.iter().map(|entry| entry.id).filter(|id| id.index > above);
        self.hard_state == recovered.hard_state
            && self.last() == recovered.last()
            && found.all(|id| self.term_at(id.index) == Some(id.term))
    }
}

impl Disks {
    /// What is on a member's disk.
    pub(crate) fn of(&self, member: NodeId) -> &DurableLog {
        self.members.get(&member).map_or(&self.nothing, |(log, _)| log)
    }

    /// A job of the log begins.
    pub(crate) fn begin(&mut self, member: NodeId, job: &LogJob) {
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
            LogJob::Read { .. } | LogJob::GiveUpSpares => None,
        });
    }

    /// The job is reported as done.
    pub(crate) fn finish(&mut self, member: NodeId) {
        let (log, in_flight) = self.members.entry(member).or_default();
        if let Some(Some(change)) = in_flight.pop() {
            log.apply(&change);
        }
    }

    /// The log as it will be when the last job is done.
    pub(crate) fn in_flight(&self, member: NodeId) -> Option<&Change> {
        self.members.get(&member).and_then(|(_, in_flight)| in_flight.last()?.as_ref())
    }

    /// What a member may find on its disk after a crash, next to a checkpoint that ends at
    /// `checkpoint`: its log without the write in flight, or with it. A write is recovered
    /// completely or not at all.
    pub(crate) fn after_crash(&self, member: NodeId, checkpoint: EntryId) -> [DurableLog; 2] {
        let mut without = self.of(member).clone();
        let mut with = self.of(member).clone();
        let in_flight = self.members.get(&member).map_or(&[][..], |(_, in_flight)| in_flight);
        for change in in_flight.iter().flatten() {
            with.apply(change);
        }
        without.give_way_to(checkpoint);
        with.give_way_to(checkpoint);
        [without, with]
    }

    /// A member has restarted with this log.
    pub(crate) fn recover(&mut self, member: NodeId, recovered: &Recovered) {
        self.members.insert(member, (DurableLog::found(recovered), Vec::new()));
    }
}
