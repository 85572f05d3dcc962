//! Property tests of the small public types, against simple reference models.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tenure_raft::{
    ClusterTime, Entry, EntryId, Index, LogSlice, Options, OptionsError, Payload, Pending,
    ProposalOutcome, SliceError, Term,
};

fn id(index: u64, term: u64) -> EntryId {
    EntryId::new(Index(index), Term(term))
}

fn entries(ids: &[(u64, u64)]) -> Vec<Entry> {
    ids.iter()
        .map(|&(index, term)| Entry {
            id: id(index, term),
            time: ClusterTime(0),
            payload: Payload::Empty,
        })
        .collect()
}

proptest! {
    /// `LogSlice::parse` accepts exactly the lists of consecutive entries whose terms never
    /// decrease.
    #[test]
    fn log_slice_accepts_only_contiguous_entries(
        prev in (0_u64..4, 0_u64..4),
        ids in proptest::collection::vec((0_u64..8, 0_u64..6), 0..5),
    ) {
        let all: Vec<(u64, u64)> = std::iter::once(prev).chain(ids.iter().copied()).collect();
        let is_piece =
            all.windows(2).all(|pair| pair[1].0 == pair[0].0 + 1 && pair[1].1 >= pair[0].1);
        let parsed = LogSlice::parse(id(prev.0, prev.1), entries(&ids));
        prop_assert_eq!(parsed.is_ok(), is_piece);
        if let Ok(slice) = parsed {
            let &(index, term) = all.last().expect("prev at least");
            prop_assert_eq!(slice.last(), id(index, term));
            prop_assert_eq!(slice.into_entries(), entries(&ids));
        }
    }

    /// `LogSlice::parse` accepts generated valid slices, and rejects them once one index or term is
    /// made wrong. The slices are built to be valid, because purely random lists of entries rarely
    /// are.
    #[test]
    fn log_slice_accepts_all_contiguous_entries(
        prev in (0_u64..4, 0_u64..4),
        steps in proptest::collection::vec(0_u64..3, 0..8),
        damage in proptest::option::of((0_usize..8, any::<bool>())),
    ) {
        let mut before = prev;
        let mut ids: Vec<(u64, u64)> = Vec::new();
        for step in steps {
            before = (before.0 + 1, before.1 + step);
            ids.push(before);
        }
        let damaged = damage.filter(|&(position, _)| position < ids.len());
        if let Some((position, hole)) = damaged {
            if hole {
                ids[position].0 += 1;
            } else if position > 0 && ids[position - 1].1 > 0 {
                ids[position].1 = ids[position - 1].1 - 1;
            } else {
                ids[position].0 += 7;
            }
        }
        let parsed = LogSlice::parse(id(prev.0, prev.1), entries(&ids));
        prop_assert_eq!(parsed.is_ok(), damaged.is_none(), "{:?}", ids);
    }

    /// Each proposal gets exactly one outcome: committed if its own entry is applied, not committed
    /// if another entry is applied at its index, and unknown if a snapshot covers its index.
    ///
    /// Covers behaviours M3 and M4.
    #[test]
    fn each_proposal_gets_exactly_one_outcome(
        proposed in proptest::collection::btree_map((1_u64..12, 1_u64..4), Just(()), 0..12),
        history in proptest::collection::vec(1_u64..4, 12),
        snapshot_at in proptest::option::of(0_usize..12),
    ) {
        let mut pending = Pending::default();
        for &(index, term) in proposed.keys() {
            pending.insert(id(index, term), (index, term));
        }
        let mut outcomes: BTreeMap<(u64, u64), ProposalOutcome> = BTreeMap::new();
        let mut applied = 0;
        for (position, &term) in history.iter().enumerate() {
            let index = position as u64 + 1;
            if snapshot_at == Some(position) {
                // The snapshot covers this entry and the next two.
                for key in pending.on_snapshot_installed(Index(index + 2)) {
                    prop_assert!(outcomes.insert(key, ProposalOutcome::Unknown).is_none());
                }
                applied = index + 2;
            }
            if index > applied {
                for (outcome, key) in pending.on_applied(id(index, term)) {
                    prop_assert!(outcomes.insert(key, outcome).is_none(), "{:?} ends twice", key);
                }
                applied = index;
            }
            prop_assert_eq!(pending.len(), proposed.keys().filter(|key| key.0 > applied).count());
        }
        for &(index, term) in proposed.keys() {
            let covered =
                snapshot_at.is_some_and(|at| (at as u64 + 1..=at as u64 + 3).contains(&index));
            let expected = match (covered, history[index as usize - 1] == term) {
                (true, _) => ProposalOutcome::Unknown,
                (false, true) => ProposalOutcome::Committed,
                (false, false) => ProposalOutcome::NotCommitted,
            };
            prop_assert_eq!(outcomes.get(&(index, term)), Some(&expected), "{}@{}", index, term);
        }
    }
}

/// If the caller skips an index when it reports applied entries, a proposal at that index gets the
/// outcome `Unknown`, not `NotCommitted`.
#[test]
fn proposal_at_a_skipped_index_has_an_unknown_outcome() {
    let mut pending = Pending::default();
    pending.insert(id(3, 1), "a");
    pending.insert(id(5, 2), "b");
    assert_eq!(
        pending.on_applied(id(5, 2)),
        [(ProposalOutcome::Unknown, "a"), (ProposalOutcome::Committed, "b")]
    );
    assert!(pending.is_empty());
}

/// Indexes do not wrap around: a slice in which index 0 follows `u64::MAX` is rejected.
#[test]
fn a_slice_at_the_last_index_has_no_successor() {
    let prev = id(u64::MAX, 1);
    let found = id(0, 1);
    let slice = LogSlice::parse(
        prev,
        vec![Entry { id: found, time: ClusterTime(0), payload: Payload::Empty }],
    );
    assert_eq!(slice, Err(SliceError::Gap { before: prev, found }));
}

/// `Options::check` rejects a value of zero for each limit that would then block progress.
#[test]
fn invalid_options_are_rejected() {
    assert_eq!(Options::default().check(), Ok(()));
    let zero: [fn(&mut Options); 8] = [
        |options| options.max_append_bytes = 0,
        |options| options.max_inflight_messages = 0,
        |options| options.max_inflight_bytes = 0,
        |options| options.max_uncommitted_bytes = 0,
        |options| options.max_command_bytes = 0,
        |options| options.max_apply_bytes = 0,
        |options| options.snapshot_chunk_bytes = 0,
        |options| options.max_waiting_reads = 0,
    ];
    for set in zero {
        let mut options = Options::default();
        set(&mut options);
        assert_eq!(options.check(), Err(OptionsError::ZeroBound));
    }
}
