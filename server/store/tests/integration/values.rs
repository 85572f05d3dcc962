//! Tests that the location of values, in memory or in files, affects nothing that members compare
//! or clients see.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use tenure_store::{
    ClusterCommand, Command, Compare, DeleteRangeRequest, HasValues, LARGE_VALUE_BYTES,
    LeaseCommand, MOVABLE_VALUE_BYTES, Operand, PutRequest, RangeRequest, Rejection, Relation,
    RequestOp, Response, Revision, SessionCommand, Snapshot, SortOrder, SortTarget, Store,
    StoredValue, TxnRequest, ValueFile, ValueFiles, ValueRef,
};

use crate::common::arbitrary::{range, usual_command};
use crate::common::{checkpoint, restore};

/// A fake value file that has all values. While `is_damaged` is set, each value that it returns has
/// an extra byte.
#[derive(Clone, Debug, Default)]
struct File {
    values: BTreeMap<Revision, Bytes>,
    is_damaged: Arc<AtomicBool>,
}

impl ValueFiles for File {
    fn locate(&self, _: Revision) -> Option<Arc<dyn ValueFile>> {
        Some(Arc::new(self.clone()))
    }

    fn sizes(&self) -> BTreeMap<u64, u64> {
        BTreeMap::new()
    }
}

impl ValueFile for File {
    fn id(&self) -> u64 {
        1
    }

    fn read(&self, value: ValueRef) -> io::Result<Bytes> {
        let extra = vec![0; self.is_damaged.load(Ordering::Relaxed).into()];
        Ok([&self.values[&value.revision][..], &extra].concat().into())
    }

    fn try_read(&self, _: ValueRef) -> Option<Bytes> {
        None
    }
}

impl File {
    fn save(&mut self, store: &mut Store) {
        self.values.extend(
            store.values().unsaved().map(|(reference, value)| (reference.revision, value.clone())),
        );
        store.values_mut().retain_unsaved(|_| false);
        store.values_mut().set_files(Arc::new(self.clone()));
    }
}

fn loaded<T: HasValues>(mut response: T) -> T {
    response.load_with(StoredValue::read).expect("the file is intact");
    response
}

fn settled(response: Response) -> Response {
    loaded(response.settled().expect("the file is intact"))
}

fn put(store: &mut Store, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Option<Rejection> {
    apply(
        store,
        &Command::put(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }),
    )
}

fn apply(store: &mut Store, command: &Command) -> Option<Rejection> {
    store.apply(store.applied_index() + 1, command).result.err()
}

proptest! {
    #[test]
    fn a_store_with_values_in_a_flaky_file_equals_one_without(
        steps in vec((usual_command(), any::<bool>(), any::<bool>()), 0..60),
        ranges in vec(range(), 0..10),
        threshold in 0..3_usize,
    ) {
        let mut plain = Store::new();
        let mut store = Store::new();
        let mut file = File::default();
        store.values_mut().set_threshold(threshold);
        for (index, (command, saves, is_awaited)) in (1..).zip(&steps) {
            if *saves {
                file.save(&mut store);
            }
            let before = store.state_hash();
            let expected = plain.apply_lazily(index, command);
            // `apply_lazily` panics if a command that is not heavy reads the file.
            let applied = if store.is_heavy(command, 256) {
                let needed = store.snapshot().needed_values(command);
                file.is_damaged.store(true, Ordering::Relaxed);
                let first = store.try_apply(index, command, *is_awaited);
                file.is_damaged.store(false, Ordering::Relaxed);
                if let Err(error) = &first {
                    prop_assert!(
                        needed.iter().any(|it| it.reference == error.value),
                        "{error:?} of {command:?}"
                    );
                }
                prop_assert!(first.is_ok() || store.state_hash() == before);
                first
                    .or_else(|_| store.try_apply(index, command, *is_awaited))
                    .expect("the file is intact")
            } else {
                store.apply_lazily(index, command)
            };
            prop_assert_eq!(
                (store.state_hash(), store.index_bytes()),
                (plain.state_hash(), plain.index_bytes())
            );
            if *is_awaited {
                prop_assert_eq!(applied.result.map(settled), expected.result.map(settled));
            }
            store.check_invariants();
        }
        file.save(&mut store);
        let mut store = restore(&checkpoint(&store)).expect("a checkpoint can be read");
        store.check_invariants();
        file.save(&mut store);
        let ours = store.snapshot();
        let theirs = plain.snapshot();
        for revision in 0..=store.revision() {
            prop_assert_eq!(ours.hash_kv(revision), theirs.hash_kv(revision));
        }
        for range in &ranges {
            prop_assert_eq!(ours.range(range).map(loaded), theirs.range(range));
        }
    }

    #[test]
    fn dropping_lost_values_keeps_other_keys_and_a_correct_history(
        commands in vec(usual_command(), 0..60),
        every in 1..6_usize,
    ) {
        let mut store = Store::new();
        for command in &commands {
            apply(&mut store, command);
        }
        let before = store.snapshot();
        let revisions = store.puts().map(|put| put.0).step_by(every).collect();
        let lost = before.lost_values(&revisions);
        prop_assert_eq!(lost.len(), revisions.len());
        let after = before.without_values(&lost);
        prop_assert!(after.records().all(|(revision, _)| !revisions.contains(&revision)));
        let all = |state: &Snapshot, revision| {
            let request = RangeRequest {
                key: "\0".into(),
                range_end: "\0".into(),
                revision,
                ..Default::default()
            };
            state.range(&request).expect("it has the revision").kvs
        };
        let mut expected = all(&before, 0);
        expected.retain(|pair| !lost.iter().any(|it| it.is_current && it.key == pair.key));
        prop_assert_eq!(all(&after, 0), expected);
        for revision in after.compact_revision().max(1)..=before.revision() {
            prop_assert_eq!(all(&after, revision), all(&before, revision));
        }
    }
}

#[test]
fn a_session_needs_the_values_of_the_response_that_it_keeps() {
    let mut store = Store::new();
    let mut file = File::default();
    store.values_mut().set_threshold(LARGE_VALUE_BYTES);
    for key in ["a", "b", "c"] {
        assert_eq!(put(&mut store, key, vec![7; 2_000]), None);
    }
    file.save(&mut store);
    let key = Bytes::from("a");
    let range_end = Bytes::from("z");
    let read = RequestOp::Range(RangeRequest { key: "c".into(), ..RangeRequest::default() });
    for (command, revisions) in [
        (
            Command::put(PutRequest { key: key.clone(), prev_kv: true, ..PutRequest::default() }),
            &[2][..],
        ),
        // A longer response is not kept.
        (Command::delete_range(DeleteRangeRequest { key, range_end, prev_kv: true }), &[2, 3]),
        (Command::txn(TxnRequest { failure: vec![read], ..TxnRequest::default() }), &[4]),
    ] {
        assert!(!command.may_read_files() && store.snapshot().needed_values(&command).is_empty());
        let once = Command::Sessions(SessionCommand {
            session: 1,
            serial: 1,
            check: None,
            command: Box::new(command),
        });
        let needed = store.snapshot().needed_values(&once);
        assert!(once.may_read_files());
        assert_eq!(
            needed.iter().map(|it| it.reference.revision.main).collect::<Vec<_>>(),
            revisions
        );
    }
}

#[test]
fn a_dry_run_finds_a_value_that_a_transaction_reads_after_its_own_delete() {
    let mut store = Store::new();
    let mut file = File::default();
    store.values_mut().set_threshold(LARGE_VALUE_BYTES);
    assert_eq!((put(&mut store, "a", vec![7]), put(&mut store, "b", vec![7; 2_000])), (None, None));
    assert!(
        store.apply(3, &Command::Leases(LeaseCommand::Grant { id: 1, ttl_s: 60 })).result.is_ok()
    );
    file.save(&mut store);
    let delete = DeleteRangeRequest { key: "a".into(), ..DeleteRangeRequest::default() };
    let first = RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        limit: 1,
        ..RangeRequest::default()
    };
    let success = vec![RequestOp::DeleteRange(delete), RequestOp::Range(first)];
    let command = Box::new(Command::txn(TxnRequest { success, ..TxnRequest::default() }));
    let pop = Command::Sessions(SessionCommand { session: 1, serial: 1, check: None, command });
    assert!(
        store.snapshot().needed_values(&pop).is_empty()
            && store.snapshot().unreadable_value(&pop).is_none()
    );
    file.is_damaged.store(true, Ordering::Relaxed);
    assert_eq!(
        store.snapshot().unreadable_value(&pop).map(|it| it.reference.revision.main),
        Some(3)
    );
}

#[test]
fn more_values_are_sorted_than_are_loaded_at_once() {
    let mut store = Store::new();
    let mut file = File::default();
    store.values_mut().set_threshold(0);
    let digits: Bytes = (0..12 << 20).map(|at: usize| (at * 7 % 10) as u8).collect();
    for key in 0..10_u8 {
        assert_eq!(put(&mut store, vec![b'0' + key], digits.slice(usize::from(key)..)), None);
    }
    file.save(&mut store);
    let sort_target = SortTarget::Value;
    let sort_order = SortOrder::Descend;
    let request = RangeRequest {
        key: "0".into(),
        range_end: "a".into(),
        sort_target,
        sort_order,
        ..RangeRequest::default()
    };
    let keys: Vec<u8> = store
        .snapshot()
        .range(&request)
        .expect("it is read")
        .kvs
        .iter()
        .map(|kv| kv.key[0])
        .collect();
    assert_eq!(keys, b"7418529630");
}

#[test]
fn a_transaction_compares_a_limited_number_of_bytes() {
    let mut store = Store::new();
    assert_eq!(put(&mut store, "k", vec![7; 8 << 20]), None);
    let compare = Compare {
        key: "k".into(),
        range_end: "".into(),
        relation: Relation::Greater,
        operand: Operand::Value("".into()),
    };
    let txn = |count| {
        Command::txn(TxnRequest { compare: vec![compare.clone(); count], ..TxnRequest::default() })
    };
    assert_eq!(
        [63, 64].map(|count| apply(&mut store, &txn(count))),
        [None, Some(Rejection::TooManyOps)]
    );
}

#[test]
fn the_smallest_memory_budget_limits_the_index_and_not_the_large_values() {
    let mut store = Store::new();
    for (member, bytes) in [(1, 1 << 30), (2, 20_000)] {
        apply(&mut store, &Command::Cluster(ClusterCommand::SetMemoryBudget { member, bytes }));
    }
    let accepted = (0..1_000)
        .take_while(|number| put(&mut store, format!("{number:040}"), vec![7; 10_000]).is_none());
    assert_eq!(accepted.count(), 42, "320 bytes each, and the last one crosses the limit");
    let mut store = restore(&checkpoint(&store)).expect("a checkpoint can be read");
    let grant = Command::Leases(LeaseCommand::Grant { id: 1, ttl_s: 9 });
    assert_eq!(
        [put(&mut store, "k", ""), apply(&mut store, &grant)],
        [Some(Rejection::NoSpace); 2]
    );
    let delete =
        DeleteRangeRequest { key: format!("{:040}", 0).into(), ..DeleteRangeRequest::default() };
    assert_eq!(apply(&mut store, &Command::delete_range(delete)), None);
    store.apply_removal(store.applied_index() + 1, &[2]);
    assert_eq!(put(&mut store, "k", ""), None);
}

#[test]
fn deleting_and_compacting_frees_the_memory_budget() {
    for key_bytes in [4, 1_000] {
        let mut store = Store::new();
        apply(
            &mut store,
            &Command::Cluster(ClusterCommand::SetMemoryBudget { member: 1, bytes: 300_000 }),
        );
        assert!(
            (0..1_000).any(|number| put(&mut store, format!("{number:0key_bytes$}"), "").is_some())
        );
        let all = DeleteRangeRequest { key: "0".into(), range_end: "a".into(), prev_kv: false };
        assert_eq!(apply(&mut store, &Command::delete_range(all)), None);
        assert!(store.index_bytes() < 300_000, "{}", store.index_bytes());
        let compact =
            tenure_store::KeyCommand::Compact { revision: store.revision(), physical: false };
        assert_eq!(apply(&mut store, &Command::Keys(compact)), None);
        assert_eq!(put(&mut store, "k", ""), None);
    }
}

#[test]
fn short_values_leave_memory_once_the_state_is_large_unless_they_have_a_lease() {
    let mut store = Store::new();
    let mut plain = Store::new();
    store.values_mut().set_threshold(MOVABLE_VALUE_BYTES);
    store.values_mut().set_small_state(4_000);
    let mut run = |command: &Command| {
        let before = store.values().unsaved_bytes();
        assert_eq!((apply(&mut store, command), apply(&mut plain, command)), (None, None));
        store.check_invariants();
        assert_eq!(
            (store.state_hash(), store.index_bytes()),
            (plain.state_hash(), plain.index_bytes())
        );
        (store.values().unsaved_bytes() > before, store.index_bytes(), store.revision())
    };
    let put = |bytes: usize, lease| {
        Command::put(PutRequest {
            key: "k".into(),
            value: vec![7; bytes].into(),
            lease,
            ..PutRequest::default()
        })
    };
    run(&Command::Leases(LeaseCommand::Grant { id: 1, ttl_s: 60 }));
    let moved: Vec<bool> = (0..12).map(|_| run(&put(300, 0)).0).collect();
    assert!(!moved[0] && moved[11] && moved.is_sorted(), "{moved:?}");
    let (is_moved, before_bytes, _) = run(&put(MOVABLE_VALUE_BYTES - 1, 0));
    assert!(!is_moved);
    let (is_moved, index_bytes, _) = run(&put(300, 1));
    assert!(
        !is_moved && index_bytes > before_bytes + 300,
        "a value with a lease stays, and is charged"
    );
    assert!(run(&put(LARGE_VALUE_BYTES, 1)).0);
    let (_, _, revision) = run(&put(0, 0));
    run(&Command::compact(revision));
    assert!(!run(&put(300, 0)).0, "the state is small again");
}
