//! Tests that the cost of a call follows the size of its result, and not that of the state. Each
//! counts the accesses to MVCC records at two sizes.

use crate::tables::keys::record::READS;
use crate::watch::{StreamId, WatchBody, WatchBounds, WatchRequest, Watches};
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

#[test]
fn an_old_page_does_not_visit_other_generations() {
    assert_flat(|size| {
        let mut store = Store::new();
        let mut revisions = Vec::new();
        for _ in 0..size / 8 {
            fill(&mut store, "b", 10);
            revisions.push(store.revision());
            delete(&mut store, "b");
        }
        first_page(&store, revisions[size / 16], 10)
    });
}

#[test]
fn an_old_page_does_not_visit_the_keys_that_were_replaced_together() {
    assert_flat(|size| {
        let mut store = Store::new();
        fill(&mut store, "b", size);
        let revision = store.revision();
        delete(&mut store, "b");
        fill(&mut store, "b", size / 2);
        fill(&mut store, "a", size);
        first_page(&store, revision, size)
    });
}

#[test]
fn an_old_page_skips_most_later_versions() {
    let mut store = Store::new();
    for _ in 0..128 {
        fill(&mut store, "b", 10);
    }
    assert!(first_page(&store, 11, 10) < 10 * 128 * 2);
}

#[test]
fn a_compaction_does_not_visit_the_history_that_stays() {
    assert_flat(|size| {
        let mut store = Store::new();
        for _ in 0..size / 10 {
            fill(&mut store, "a", 10);
        }
        let index = store.applied_index() + 1;
        count_reads(|| assert!(store.apply(index, &Command::compact(30)).result.is_ok()))
    });
}

/// Watches a prefix from the first revision, on a new stream. Returns the number of events.
fn resume(watches: &mut Watches, prefix: &str) -> usize {
    let stream = StreamId(watches.streams() as u64);
    let request = WatchRequest {
        key: format!("{prefix}/").into(),
        range_end: format!("{prefix}0").into(),
        start_revision: 1,
        ..WatchRequest::default()
    };
    watches.open(stream);
    watches.create(stream, &request);
    let mut count = 0;
    while watches.has_more(stream) {
        if let Some(WatchBody::Events { events, .. }) =
            watches.next_response(stream).map(|it| it.body)
        {
            count += events.iter().count();
        }
    }
    count
}

#[test]
fn only_the_first_resumed_watch_visits_the_changes_of_other_keys() {
    assert_flat(|size| {
        let mut store = Store::new();
        for _ in 0..8 {
            fill(&mut store, "a", size / 16);
            fill(&mut store, "m", 1);
            fill(&mut store, "z", size / 16);
        }
        let mut watches = Watches::new(WatchBounds::default(), store.changes());
        assert_eq!(resume(&mut watches, "b"), 0);
        count_reads(|| assert_eq!(resume(&mut watches, "m"), 8))
    });
}
