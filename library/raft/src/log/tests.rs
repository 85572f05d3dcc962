//! Tests of the log against a reference model: a plain list of entries with linear search.

use bytes::Bytes;
use proptest::prelude::*;

use super::{RaftLog, Splice};
use crate::{
    ClusterTime, Configuration, Entry, EntryId, Index, LogSlice, NodeId, Payload, Restored,
    Snapshot, Term,
};

/// The reference model: a log as a plain list. The first entry has index 1, and nothing is ever
/// compacted.
#[derive(Clone, Debug)]
struct ListLog {
    entries: Vec<Entry>,
    first_configuration: Configuration,
}

impl ListLog {
    fn id_at(&self, index: u64) -> EntryId {
        match index.checked_sub(1) {
            Some(position) => self.entries[position as usize].id,
            None => EntryId::ZERO,
        }
    }

    fn last_index(&self) -> u64 {
        self.entries.len() as u64
    }

    fn contains(&self, id: EntryId) -> bool {
        id.index.0 <= self.last_index() && self.id_at(id.index.0) == id
    }

    /// The newest configuration at or before `index`.
    fn configuration_at(&self, index: u64) -> &Configuration {
        let upto = self.entries[..index as usize].iter().rev();
        let mut configurations = upto.filter_map(|entry| match &entry.payload {
            Payload::Configuration(configuration) => Some(&**configuration),
            Payload::Empty | Payload::Command(_) => None,
        });
        configurations.next().unwrap_or(&self.first_configuration)
    }

    /// Returns the last entry, from index `start` on, whose index and term are both at most those
    /// of `id`.
    fn last_not_after(&self, start: u64, id: EntryId) -> Option<EntryId> {
        let mut candidates = (start..=self.last_index()).rev().map(|index| self.id_at(index));
        candidates.find(|candidate| candidate.index <= id.index && candidate.term <= id.term)
    }

    /// Implements steps 2 to 4 of AppendEntries in the paper's figure 2 literally. Returns whether
    /// the slice was accepted.
    fn splice(&mut self, slice: &LogSlice) -> bool {
        if !self.contains(slice.prev()) {
            return false;
        }
        for entry in slice.entries() {
            if entry.id.index.0 <= self.last_index() && self.id_at(entry.id.index.0) != entry.id {
                self.entries.truncate(entry.id.index.0 as usize - 1);
            }
            if entry.id.index.0 > self.last_index() {
                self.entries.push(entry.clone());
            }
        }
        true
    }
}

/// The real log and its reference model, which receive the same operations.
struct Pair {
    log: RaftLog,
    list: ListLog,
}

impl Pair {
    fn new() -> Pair {
        let configuration = Configuration::from_voters([server(1), server(2)]);
        let snapshot = Restored::bootstrap(configuration.clone()).snapshot;
        let log = RaftLog::restore(snapshot, EntryId::ZERO, &[], Vec::new());
        Pair { log, list: ListLog { entries: Vec::new(), first_configuration: configuration } }
    }

    /// Asserts that the log and the model return the same result for every query.
    fn compare(&self) {
        let log = &self.log;
        let list = &self.list;
        assert_eq!(log.last(), list.id_at(list.last_index()));
        assert_eq!(log.start(), list.id_at(log.start().index.0), "what is compacted was there");
        for index in 0..list.last_index() + 2 {
            let known = index >= log.start().index.0 && index <= list.last_index();
            let expected = known.then(|| list.id_at(index).term);
            assert_eq!(log.term_at(Index(index)), expected, "the term at {index}");
        }
        for index in log.snapshot().last_included.index.0..=list.last_index() {
            assert_eq!(
                log.configuration_at(Index(index)),
                list.configuration_at(index),
                "at {index}"
            );
        }
        assert_eq!(log.configuration(), list.configuration_at(list.last_index()));
        for index in 0..list.last_index() + 2 {
            for term in 0..8 {
                let id = EntryId::new(Index(index), Term(term));
                let expected = list.last_not_after(log.start().index.0, id);
                assert_eq!(log.last_not_after(id), expected, "not after {id}");
            }
        }
        self.compare_recent();
    }

    /// Asserts that the entries in memory are a suffix of the log, and that their size is counted
    /// correctly.
    fn compare_recent(&self) {
        let log = &self.log;
        let list = &self.list;
        let kept: Vec<Entry> = log.recent.iter().cloned().collect();
        assert!(list.entries.ends_with(&kept), "the newest entries");
        assert_eq!(log.recent_bytes(), kept.iter().map(Entry::size_bytes).sum::<usize>());
        let first_kept = list.last_index() - kept.len() as u64 + 1;
        for first in log.first_index().0..=list.last_index() + 1 {
            let expected =
                (first >= first_kept).then(|| list.entries[first as usize - 1..].to_vec());
            assert_eq!(log.recent_slice(Index(first), usize::MAX), expected, "from {first}");
        }
        let droppable = log.last_applied.min(log.persisted_index);
        assert!(
            first_kept <= droppable.next().0,
            "what is not applied and durable stays in memory"
        );
    }
}

fn server(id: u64) -> NodeId {
    NodeId::new(id).expect("not zero")
}

#[derive(Clone, Debug)]
enum Action {
    /// Merges a leader's entries into the log, after the entry that is `back` entries from its end.
    /// `steps` has one number per new entry: how much its term exceeds the previous entry's.
    Splice {
        back: u64,
        steps: Vec<u64>,
        wrong_prev_term: bool,
    },
    /// Merges entries that the log already contains, as from a stale or duplicated AppendEntries.
    Repeat {
        first: u64,
        count: u64,
    },
    HandToDisk,
    Persist,
    Commit {
        ahead: u64,
    },
    Apply {
        max_bytes: usize,
    },
    Snapshot {
        back: u64,
    },
    Compact {
        back: u64,
    },
    Shrink {
        max_bytes: usize,
    },
    Restart {
        unread: u64,
    },
}

/// Derives a timestamp from an entry id, so that timestamps never decrease along any log.
fn time_of(id: EntryId) -> ClusterTime {
    ClusterTime(id.term.0 * 1_000_000 + id.index.0)
}

/// Returns the metadata of a snapshot at an applied index.
fn snapshot_at(log: &RaftLog, index: Index) -> Snapshot {
    let last_included = log.id_at(index);
    let time = if last_included == EntryId::ZERO { ClusterTime(0) } else { time_of(last_included) };
    Snapshot { last_included, time, configuration: log.configuration_at(index).clone() }
}

fn action() -> impl Strategy<Value = Action> {
    let steps = || proptest::collection::vec(0_u64..2, 0..5);
    prop_oneof![
        8 => (0_u64..4, steps(), proptest::bool::weighted(0.1)).prop_map(
            |(back, steps, wrong_prev_term)| Action::Splice { back, steps, wrong_prev_term }
        ),
        2 => (0_u64..8, 0_u64..4).prop_map(|(first, count)| Action::Repeat { first, count }),
        2 => Just(Action::HandToDisk),
        4 => Just(Action::Persist),
        4 => (0_u64..3).prop_map(|ahead| Action::Commit { ahead }),
        3 => (0_usize..200).prop_map(|max_bytes| Action::Apply { max_bytes }),
        2 => (0_u64..3).prop_map(|back| Action::Snapshot { back }),
        2 => (0_u64..3).prop_map(|back| Action::Compact { back }),
        2 => (0_usize..300).prop_map(|max_bytes| Action::Shrink { max_bytes }),
        1 => (0_u64..8).prop_map(|unread| Action::Restart { unread }),
    ]
}

fn payload(code: u8) -> Payload {
    match code % 4 {
        0 => Payload::Empty,
        1 => Payload::Configuration(Box::new(Configuration::from_voters(
            (1..=u64::from(code / 4 % 4) + 1).map(server),
        ))),
        _ => Payload::Command(Bytes::from(vec![code; usize::from(code % 16)])),
    }
}

impl Pair {
    fn splice(&mut self, back: u64, steps: &[u64], wrong_prev_term: bool) {
        // Every leader's log matches ours up to the commit index. The node checks this before it
        // splices.
        let prev_index = self.list.last_index().saturating_sub(back).max(self.log.commit_index.0);
        let mut prev = self.list.id_at(prev_index);
        if wrong_prev_term {
            prev.term = prev.term.next();
        }
        let mut before = prev;
        let mut entries = Vec::new();
        for &step in steps {
            before = EntryId::new(before.index.next(), Term((before.term.0 + step).min(6)));
            if before.term < prev.term {
                return;
            }
            // The id determines the entry (Log Matching), so derive the payload from it.
            let code = (before.index.0 * 31 + before.term.0 * 7) as u8;
            entries.push(Entry { id: before, time: time_of(before), payload: payload(code) });
        }
        let slice = LogSlice::parse(prev, entries).expect("contiguous");
        let last_before = self.log.last_index();
        let fits = self.list.splice(&slice);
        match self.log.splice(slice) {
            Splice::Missing => assert!(!fits, "the log contains {prev}"),
            Splice::Done { truncated, .. } => {
                assert!(fits, "the log lacks {prev}");
                if let Some(first) = truncated {
                    assert!(first <= last_before && first > self.log.commit_index);
                    assert!(self.log.persisted_index < first, "what is gone is not durable");
                }
            }
        }
    }

    fn repeat(&mut self, first: u64, count: u64) {
        let start = self.log.start().index.0;
        let last = self.list.last_index();
        let prev = (start + first).min(last);
        let end = (prev + count).min(last);
        let entries = self.list.entries[prev as usize..end as usize].to_vec();
        let slice = LogSlice::parse(self.list.id_at(prev), entries).expect("of one log");
        assert_eq!(
            self.log.splice(slice),
            Splice::Done { truncated: None, reconfigured: false },
            "an old message takes nothing away"
        );
    }

    fn apply(&mut self, max_bytes: usize) {
        let entries = self.log.take_unapplied(max_bytes);
        let first = self.log.last_applied.0 as usize;
        assert_eq!(entries, self.list.entries[first..first + entries.len()], "in order, each once");
        let bytes: usize = entries.iter().map(Entry::size_bytes).sum();
        assert!(entries.len() <= 1 || bytes <= max_bytes);
        let end = self.log.commit_index.min(self.log.persisted_index);
        assert!(
            entries.is_empty() == (self.log.last_applied >= end),
            "one at least, if there is any"
        );
        self.log.applied(self.log.applying_index);
        let applied = self.log.last_applied;
        assert_eq!(self.log.applied_snapshot(), snapshot_at(&self.log, applied));
    }

    /// Simulates a restart: rebuilds the log from the snapshot and the durable or committed
    /// entries. Up to `unread` of the entries that the snapshot covers are not loaded.
    fn restart(&mut self, unread: u64) {
        let keep = self.log.persisted_index.max(self.log.commit_index).0 as usize;
        self.list.entries.truncate(keep);
        let start = self.log.start();
        let mut entries = self.list.entries[start.index.0 as usize..].to_vec();
        let covered = self.log.snapshot().last_included.index.0 - start.index.0;
        let mut unread: Vec<EntryId> =
            entries.drain(..unread.min(covered) as usize).map(|entry| entry.id).collect();
        unread.dedup_by_key(|id| id.term);
        self.log = RaftLog::restore(self.log.snapshot().clone(), start, &unread, entries);
    }

    fn act(&mut self, action: Action) {
        let log = &mut self.log;
        match action {
            Action::Splice { back, steps, wrong_prev_term } => {
                self.splice(back, &steps, wrong_prev_term);
            }
            Action::Repeat { first, count } => self.repeat(first, count),
            Action::HandToDisk => {
                let handed = log.take_unwritten();
                assert!(handed.last().is_none_or(|entry| entry.id.index == log.last_index));
                assert!(!log.has_unwritten());
            }
            Action::Persist => {
                log.take_unwritten();
                log.persisted_index = log.last_index;
            }
            Action::Commit { ahead } => {
                let index = Index((log.commit_index.0 + ahead).min(log.last_index.0));
                log.commit_to(index);
            }
            Action::Apply { max_bytes } => self.apply(max_bytes),
            Action::Snapshot { back } => {
                let index = Index(log.last_applied.0.saturating_sub(back));
                if index > log.snapshot().last_included.index {
                    let snapshot = snapshot_at(log, index);
                    log.record_snapshot(snapshot);
                }
            }
            Action::Compact { back } => {
                log.compact(Index(log.snapshot().last_included.index.0.saturating_sub(back)));
            }
            Action::Shrink { max_bytes } => log.shrink(log.last_index(), max_bytes),
            Action::Restart { unread } => self.restart(unread),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// The log matches the model after any sequence of splices, truncations, compactions and
    /// restarts.
    #[test]
    fn log_matches_the_reference_model(actions in proptest::collection::vec(action(), 1..40)) {
        let mut pair = Pair::new();
        for action in actions {
            pair.act(action);
            pair.compare();
        }
    }
}

/// Compares `last_not_after` with the model for every log of up to five entries and three terms,
/// every point of compaction, and every entry id.
#[test]
fn last_not_after_is_right_for_every_small_log() {
    for code in 0..4_u64.pow(5) {
        let terms: Vec<u64> = (0..5).map(|digit| code / 4_u64.pow(digit) % 4).collect();
        let terms: Vec<u64> = terms.into_iter().take_while(|&term| term > 0).collect();
        if terms.windows(2).any(|pair| pair[0] > pair[1]) {
            continue;
        }
        for compacted in 0..=terms.len() {
            let mut pair = Pair::new();
            for (position, &term) in terms.iter().enumerate() {
                let id = EntryId::new(Index(position as u64 + 1), Term(term));
                let entry = Entry { id, time: time_of(id), payload: Payload::Empty };
                pair.log.append(entry.clone());
                pair.list.entries.push(entry);
            }
            pair.act(Action::Persist);
            let applied = Index(compacted as u64);
            pair.log.commit_to(applied);
            pair.apply(usize::MAX);
            let snapshot = snapshot_at(&pair.log, applied);
            pair.log.record_snapshot(snapshot);
            pair.log.compact(applied);
            pair.compare();
        }
    }
}

/// `reset_to` discards all entries, and adopts the snapshot's last entry and configuration.
#[test]
fn snapshot_replaces_the_whole_log() {
    let mut pair = Pair::new();
    pair.splice(0, &[1, 0, 1], false);
    let configuration = Configuration::from_voters([server(7)]);
    let last_included = EntryId::new(Index(9), Term(4));
    pair.log.reset_to(Snapshot {
        last_included,
        time: ClusterTime(0),
        configuration: configuration.clone(),
    });
    assert_eq!((pair.log.start(), pair.log.last()), (last_included, last_included));
    assert_eq!(*pair.log.configuration(), configuration);
    assert_eq!((pair.log.recent_bytes(), pair.log.first_index()), (0, Index(10)));
    assert!(!pair.log.has_unwritten());
}

/// A slice whose timestamps are earlier than the log's is rejected: no leader can have sent it.
#[test]
fn entry_with_an_earlier_timestamp_is_rejected() {
    let mut pair = Pair::new();
    pair.splice(0, &[1, 0], false);
    let id = EntryId::new(Index(3), Term(1));
    let at = |time| Entry { id, time, payload: Payload::Empty };
    let prev = pair.list.id_at(2);
    let slice = |time| LogSlice::parse(prev, vec![at(time)]).expect("contiguous");
    let last = time_of(prev);
    assert_eq!(pair.log.last_time(), last);
    assert_eq!(pair.log.splice(slice(ClusterTime(last.0 - 1))), Splice::Missing);
    assert_eq!(pair.log.last(), prev);
    assert_eq!(pair.log.splice(slice(last)), Splice::Done { truncated: None, reconfigured: false });
    assert_eq!(pair.log.last_time(), last);
}

/// A conflict with a committed entry means that there is a bug, so `splice` panics instead of
/// truncating.
#[test]
#[should_panic(expected = "a committed entry is never deleted")]
fn truncating_committed_entries_panics() {
    let mut pair = Pair::new();
    pair.splice(0, &[1, 0], false);
    pair.log.commit_to(Index(2));
    let id = EntryId::new(Index(2), Term(2));
    let entry = Entry { id, time: time_of(id), payload: Payload::Empty };
    let prev = pair.list.id_at(1);
    pair.log.splice(LogSlice::parse(prev, vec![entry]).expect("contiguous"));
}
