//! Tests that the cost of a call follows the size of its result, and not that of the state. Each
//! counts the accesses to MVCC records at two sizes.

use crate::tables::keys::record::READS;
use crate::{Command, DeleteRangeRequest, KeyCommand, PutRequest, RangeRequest, Store};

/// Fails if sixteen times the size causes twice the reads.
#[track_caller]
fn assert_flat(reads_at: impl Fn(usize) -> usize) {
    let [small, large] = [400, 6400].map(reads_at);
    assert!(large < 2 * small, "{small} reads have grown to {large}");
}

fn count_reads(action: impl FnOnce()) -> usize {
    let before = READS.get();
    action();
    READS.get() - before
}

fn apply(store: &mut Store, command: KeyCommand) {
    assert!(store.apply(store.applied_index() + 1, &Command::Keys(command)).result.is_ok());
}

/// Puts `count` keys, each in a revision of its own.
fn fill(store: &mut Store, prefix: &str, count: usize) {
    for number in 0..count {
        let key = format!("{prefix}/{number:05}").into();
        apply(store, KeyCommand::Put(PutRequest { key, ..PutRequest::default() }));
    }
}

fn delete(store: &mut Store, prefix: &str) {
    let request = DeleteRangeRequest {
        key: format!("{prefix}/").into(),
        range_end: format!("{prefix}0").into(),
        ..DeleteRangeRequest::default()
    };
    apply(store, KeyCommand::DeleteRange(request));
}

/// Returns the reads for the first page of all keys at `revision`, of which there must be `count`.
fn first_page(store: &Store, revision: i64, count: usize) -> usize {
    let request = RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        revision,
        limit: 10,
        ..RangeRequest::default()
    };
    count_reads(|| {
        let page = store.snapshot().range(&request).expect("the revision is there");
        assert_eq!((page.kvs.len(), page.count), (10, count as i64));
    })
}

#[test]
fn an_old_page_does_not_visit_the_keys_after_it() {
    assert_flat(|size| {
        let mut store = Store::new();
        fill(&mut store, "b", size);
        fill(&mut store, "c", 5);
        let revision = store.revision();
        fill(&mut store, "b", size);
        delete(&mut store, "c");
        fill(&mut store, "c", 2);
        fill(&mut store, "d", 7);
        first_page(&store, revision, size + 5)
    });
}

#[test]
fn an_old_page_does_not_visit_older_tombstones() {
    assert_flat(|size| {
        let mut store = Store::new();
        fill(&mut store, "a", size);
        delete(&mut store, "a");
        fill(&mut store, "b", 21);
        first_page(&store, store.revision() - 1, 20)
    });
}
