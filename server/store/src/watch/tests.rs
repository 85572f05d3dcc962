//! The guarantees for each watch, checked against a plain list of all changes.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::{Command, DeleteRangeRequest, KeyCommand, PutRequest, RequestOp, Store, TxnRequest};

/// A step of a randomized test run.
#[derive(Clone, Debug)]
enum Step {
    /// Puts and deletes keys in one revision.
    Write(Vec<(u8, bool)>),
    /// Compacts all but this many revisions.
    Compact {
        kept: i64,
    },
    /// Passes the store's changes to the watches.
    Apply,
    Create {
        stream: u64,
        request: WatchRequest,
    },
    /// Cancels one of the stream's watches.
    Cancel {
        stream: u64,
        which: usize,
    },
    RequestProgress {
        stream: u64,
    },
    NotifyProgress,
    NotifyEagerly {
        stream: u64,
    },
    /// Reads up to `count` responses from the stream.
    Read {
        stream: u64,
        count: usize,
    },
}

fn key(number: u8) -> Bytes {
    Bytes::from(vec![b'a' + number])
}

fn request() -> impl Strategy<Value = WatchRequest> {
    let range = (0..5_u8, 0..7_u8).prop_map(|(first, last)| {
        let end = match last {
            0 => Bytes::new(),
            6 => Bytes::from_static(&[0]),
            last => key(last),
        };
        (key(first), end)
    });
    let flags = proptest::array::uniform5(any::<bool>());
    let start = prop_oneof![2 => Just(0), 4 => 1..40_i64, 1 => Just(-1)];
    (range, start, flags, prop_oneof![4 => Just(0), 1 => 0..4_i64]).prop_map(
        |(
            (key, range_end),
            start_revision,
            [progress_notify, one, two, prev_kv, fragment],
            watch_id,
        )| {
            let no_put = one && two;
            let no_delete = one && !two;
            WatchRequest {
                key,
                range_end,
                start_revision,
                watch_id,
                progress_notify,
                filter: WatchFilter { no_put, no_delete },
                prev_kv,
                fragment,
            }
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    let stream = 0..2_u64;
    prop_oneof![
        8 => proptest::collection::vec((0..5_u8, any::<bool>()), 1..4).prop_map(Step::Write),
        1 => (0..6_i64).prop_map(|kept| Step::Compact { kept }),
        6 => Just(Step::Apply),
        3 => (stream.clone(), request())
            .prop_map(|(stream, request)| Step::Create { stream, request }),
        1 => (stream.clone(), 0..4_usize)
            .prop_map(|(stream, which)| Step::Cancel { stream, which }),
        1 => stream.clone().prop_map(|stream| Step::RequestProgress { stream }),
        1 => Just(Step::NotifyProgress),
        2 => stream.clone().prop_map(|stream| Step::NotifyEagerly { stream }),
        6 => (stream, 1..4_usize).prop_map(|(stream, count)| Step::Read { stream, count }),
    ]
}

/// A client's view of a watch.
#[derive(Clone, Debug)]
struct Client {
    request: WatchRequest,
    /// The last revision that was reported to the client.
    told: i64,
    in_fragment: bool,
}

struct Run {
    store: Store,
    index: u64,
    watches: Watches,
    /// All changes so far, each as an event with the previous key-value pair, and with its
    /// revision.
    changes: Vec<(WatchEvent, i64)>,
    /// The create requests that have no response yet, by stream.
    created: [Vec<WatchRequest>; 2],
    clients: [BTreeMap<i64, Client>; 2],
    /// The largest compact revision that has been passed to `Watches` so far.
    compacted: i64,
}

const STREAMS: [StreamId; 2] = [StreamId(0), StreamId(1)];

impl Run {
    fn new(revision_changes: usize) -> Run {
        let bounds = WatchBounds {
            queue_bytes: 400,
            all_queues_bytes: 600,
            queue_responses: 3,
            response_bytes: 200,
            fragment_bytes: 150,
            pass_records: 4,
            pass_watches: 2,
            round_pairs: 5,
            few_watches: 1,
            segment_revisions: [16, 8, 4, 2],
            pass_interval: 2,
            own_queue_bytes: 100,
            revision_changes,
            revision_pairs: 6,
        };
        let store = Store::new();
        let mut watches = Watches::new(bounds, store.changes());
        for stream in STREAMS {
            watches.open(stream);
        }
        Run {
            store,
            index: 0,
            watches,
            changes: Vec::new(),
            created: Default::default(),
            clients: Default::default(),
            compacted: -1,
        }
    }

    fn apply(&mut self, command: KeyCommand) {
        self.index += 1;
        let _ = self.store.apply(self.index, &Command::Keys(command));
    }

    fn write(&mut self, writes: &[(u8, bool)]) {
        let before = self.store.snapshot();
        let mut written = std::collections::BTreeSet::new();
        let mut ops = Vec::new();
        for &(number, deletes) in writes.iter().filter(|(number, _)| written.insert(*number)) {
            ops.push(if deletes {
                RequestOp::DeleteRange(DeleteRangeRequest {
                    key: key(number),
                    ..Default::default()
                })
            } else {
                let value = Bytes::from(format!("value {}", self.index));
                RequestOp::Put(PutRequest { key: key(number), value, ..PutRequest::default() })
            });
        }
        let revision = self.store.revision();
        self.apply(KeyCommand::Txn(TxnRequest { success: ops, ..TxnRequest::default() }));
        let old = |key: &Bytes| {
            let request = crate::RangeRequest { key: key.clone(), ..Default::default() };
            before.range(&request).expect("the present can be read").kvs.pop()
        };
        for event in self.store.snapshot().changes(revision + 1).expect("it is not compacted") {
            let prev_kv = old(&event.kv.key);
            let is_delete = event.kind == crate::EventKind::Delete;
            let revision = event.kv.mod_revision;
            self.changes.push((WatchEvent { kv: event.kv, is_delete, prev_kv }, revision));
        }
    }

    fn act(&mut self, step: Step) {
        match step {
            Step::Write(writes) => self.write(&writes),
            Step::Compact { kept } => {
                let revision = self.store.revision() - kept;
                self.apply(KeyCommand::Compact { revision, physical: false });
            }
            Step::Apply => {
                self.compacted = self.store.compact_revision();
                self.watches.on_applied(self.store.changes());
            }
            Step::Create { stream, request } => {
                self.created[stream as usize].push(request.clone());
                self.watches.create(StreamId(stream), &request);
            }
            Step::Cancel { stream, which } => {
                if let Some(&id) = self.clients[stream as usize].keys().nth(which) {
                    self.watches.cancel(StreamId(stream), id);
                }
            }
            Step::RequestProgress { stream } => self.watches.request_progress(StreamId(stream)),
            Step::NotifyProgress => self.watches.notify_progress(),
            Step::NotifyEagerly { stream } => {
                self.watches.notify_progress_eagerly(StreamId(stream));
            }
            Step::Read { stream, count } => {
                for _ in 0..count {
                    match self.watches.next_response(StreamId(stream)) {
                        Some(response) => self.on_response(stream as usize, response),
                        None if self.watches.has_more(StreamId(stream)) => {}
                        None => return,
                    }
                }
            }
        }
    }

    fn on_response(&mut self, stream: usize, response: WatchResponse) {
        let WatchResponse { revision, watch_id, body } = response;
        match body {
            WatchBody::Created => {
                let request = self.created[stream].remove(0);
                let revision = revision.expect("a response has a revision");
                let told =
                    if request.start_revision == 0 { revision } else { request.start_revision - 1 };
                let client = Client { request, told, in_fragment: false };
                assert!(self.clients[stream].insert(watch_id, client).is_none(), "an id is free");
            }
            WatchBody::Refused(why) => {
                let request = self.created[stream].remove(0);
                let expected = if request.start_revision < 0 {
                    WatchRefusal::NegativeStart
                } else if request.range_end.len() == 1
                    && request.range_end[0] > 0
                    && request.key >= request.range_end
                {
                    WatchRefusal::EmptyRange
                } else {
                    WatchRefusal::DuplicateId
                };
                assert_eq!((why, watch_id), (expected, ALL_WATCHES));
            }
            WatchBody::Canceled => {
                self.clients[stream].remove(&watch_id).expect("it was there");
            }
            WatchBody::Compacted { compact_revision } => {
                let client = self.clients[stream].remove(&watch_id).expect("it was there");
                assert!(
                    client.told + 1 < compact_revision && compact_revision <= self.compacted,
                    "{client:?}"
                );
                assert_eq!(revision, None);
            }
            WatchBody::Events { events, is_fragment } => {
                let client = self.clients[stream].get_mut(&watch_id).expect("created comes first");
                let until = revision.expect("events have a revision");
                check_events(
                    client,
                    &events.iter().collect::<Vec<_>>(),
                    until,
                    is_fragment,
                    &self.changes,
                    self.compacted,
                );
            }
            WatchBody::Progress => {
                let until = revision.expect("progress has a revision");
                let all = &mut self.clients[stream];
                let told =
                    all.iter_mut().filter(|(id, _)| watch_id == ALL_WATCHES || **id == watch_id);
                for (_, client) in told {
                    assert!(
                        client.request.start_revision <= until + 1,
                        "not before its start: {client:?}"
                    );
                    check_events(client, &[], until, false, &self.changes, self.compacted);
                }
            }
        }
    }

    /// Reads until there are no more responses.
    fn drain(&mut self) {
        self.act(Step::Apply);
        for stream in 0..2 {
            self.act(Step::Read { stream, count: usize::MAX });
        }
        assert_eq!((self.watches.cursors(), &self.created), (0, &Default::default()));
        for client in self.clients.iter_mut().flat_map(|clients| clients.values_mut()) {
            // No more responses will come, so no event may be outstanding.
            check_events(client, &[], self.store.revision(), false, &self.changes, self.compacted);
        }
    }
}

fn concerns(request: &WatchRequest, event: &WatchEvent) -> bool {
    let range = intervals::KeyRange::parse(request.key.clone(), request.range_end.clone())
        .expect("it was taken");
    let is_wanted =
        if event.is_delete { !request.filter.no_delete } else { !request.filter.no_put };
    is_wanted && range.contains(&event.kv.key)
}

/// Checks that the received events are exactly the expected events up to the response's revision.
/// This covers etcd's watch guarantees: ordered, unique, reliable, atomic and bookmarkable.
fn check_events(
    client: &mut Client,
    events: &[WatchEvent],
    until: i64,
    is_fragment: bool,
    changes: &[(WatchEvent, i64)],
    compacted: i64,
) {
    let expected: Vec<&(WatchEvent, i64)> = changes
        .iter()
        .filter(|(event, revision)| {
            *revision > client.told && *revision <= until && concerns(&client.request, event)
        })
        .collect();
    if !is_fragment && !client.in_fragment {
        assert_eq!(
            events.len(),
            expected.len(),
            "up to {until}: {client:?}, {events:?}, {expected:?}"
        );
    }
    // Fragments are checked one by one: events missing in one fragment are in the next.
    let came = events.iter().map(|event| event.kv.mod_revision);
    assert!(came.clone().is_sorted(), "in order");
    for (event, (expected, _)) in events.iter().zip(&expected) {
        if client.in_fragment {
            break;
        }
        assert_eq!((&event.kv, event.is_delete), (&expected.kv, expected.is_delete));
        match (&event.prev_kv, &expected.prev_kv) {
            (None, Some(before)) if client.request.prev_kv => {
                assert!(before.mod_revision < compacted, "it was not forgotten: {before:?}");
            }
            (None, _) => {}
            (found, before) => assert_eq!((found, client.request.prev_kv), (before, true)),
        }
    }
    client.in_fragment = is_fragment;
    if !is_fragment {
        client.told = client.told.max(until);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_watch_gets_each_event_once_and_in_order(
        steps in proptest::collection::vec(step(), 1..120),
        revision_changes in 1..5_usize,
    ) {
        let mut run = Run::new(revision_changes);
        for step in steps {
            run.act(step);
        }
        run.drain();
    }
}

/// Returns a store with this many puts of one key.
fn store_of(puts: u64) -> Store {
    let mut store = Store::new();
    for index in 1..=puts {
        let put = PutRequest {
            key: key(0),
            value: Bytes::from(index.to_string()),
            ..PutRequest::default()
        };
        let _ = store.apply(index, &Command::Keys(KeyCommand::Put(put)));
    }
    store
}

fn watch(start_revision: i64) -> WatchRequest {
    WatchRequest { key: key(0), start_revision, ..WatchRequest::default() }
}

#[test]
fn slow_watcher_keeps_a_cursor_instead_of_queued_events() {
    let mut store = Store::new();
    let mut watches = Watches::new(WatchBounds::default(), store.changes());
    watches.open(STREAMS[0]);
    watches.create(STREAMS[0], &watch(0));
    for index in 1..=1_000_u64 {
        let put = PutRequest {
            key: key(0),
            value: Bytes::from(vec![0; 100_000]),
            ..PutRequest::default()
        };
        let _ = store.apply(index, &Command::Keys(KeyCommand::Put(put)));
        watches.on_applied(store.changes());
    }
    assert_eq!(watches.cursors(), 1);
    assert!(watches.queued_bytes() <= WatchBounds::default().queue_bytes + 200_000);
    let mut events = 0;
    while let Some(response) = watches.next_response(STREAMS[0]) {
        if let WatchBody::Events { events: some, .. } = response.body {
            events += some.iter().count();
        }
    }
    assert_eq!((events, watches.cursors()), (1_000, 0));
}

#[test]
fn slow_readers_share_a_queue_limit_and_miss_no_events() {
    const MAX_BYTES: usize = 3 << 20;
    let mut store = Store::new();
    let bounds = WatchBounds { all_queues_bytes: MAX_BYTES, ..WatchBounds::default() };
    let mut watches = Watches::new(bounds, store.changes());
    let streams: Vec<StreamId> = (0..50).map(StreamId).collect();
    for &stream in &streams {
        watches.open(stream);
        watches.create(stream, &watch(0));
    }
    for index in 1..=20_u64 {
        let put = PutRequest {
            key: key(0),
            value: Bytes::from(vec![0; 100_000]),
            ..PutRequest::default()
        };
        let _ = store.apply(index, &Command::Keys(KeyCommand::Put(put)));
        watches.on_applied(store.changes());
        // Each stream has space for one event in any case. The events of one revision share their
        // memory.
        assert!(watches.queued_bytes() <= MAX_BYTES + streams.len() * 100_100);
    }
    for &stream in &streams {
        let mut events = 0;
        while let Some(response) = watches.next_response(stream) {
            if let WatchBody::Events { events: some, .. } = response.body {
                events += some.iter().count();
            }
        }
        assert_eq!(events, 20);
    }
    assert_eq!(watches.queued_bytes(), 0);
}

#[test]
fn the_memory_of_watches_is_accounted_for() {
    let store = Store::new();
    let mut watches = Watches::new(WatchBounds::default(), store.changes());
    watches.open(STREAMS[0]);
    watches.create(STREAMS[0], &watch(0));
    let of_one = watches.watch_bytes(STREAMS[0]);
    let long = WatchRequest { key: vec![7; 1000].into(), ..WatchRequest::default() };
    watches.create(STREAMS[0], &long);
    assert_eq!(watches.watch_bytes(STREAMS[0]), 2 * of_one + 1000 - key(0).len());
    watches.cancel(STREAMS[0], 1);
    assert_eq!(watches.watch_bytes(STREAMS[0]), of_one);
}

#[test]
fn a_lagging_stream_gets_one_response_per_watch_and_revision_in_order() {
    let mut store = Store::new();
    let mut watches = Watches::new(WatchBounds::default(), store.changes());
    watches.open(STREAMS[0]);
    for _ in 0..3 {
        watches.create(STREAMS[0], &watch(0));
        watches.next_response(STREAMS[0]).unwrap();
    }
    let mut put = |watches: &mut Watches, index: u64| {
        let _ = store.apply(
            index,
            &Command::Keys(KeyCommand::Put(PutRequest { key: key(0), ..PutRequest::default() })),
        );
        watches.on_applied(store.changes());
    };
    let read = |watches: &mut Watches| {
        let WatchResponse { watch_id, body, .. } = watches.next_response(STREAMS[0]).unwrap();
        let WatchBody::Events { events, .. } = body else { panic!("{body:?}") };
        (watch_id, events.iter().map(|event| event.kv.mod_revision).collect::<Vec<_>>())
    };
    put(&mut watches, 1);
    put(&mut watches, 2);
    assert_eq!(read(&mut watches), (0, vec![2, 3]));
    // Watches 1 and 2 must get the first batch before watch 0 gets the next.
    put(&mut watches, 3);
    put(&mut watches, 4);
    assert_eq!([1, 2].map(|_| read(&mut watches)), [(1, vec![2, 3]), (2, vec![2, 3])]);
    assert_eq!([0, 1, 2].map(|_| read(&mut watches)), [0, 1, 2].map(|id| (id, vec![4, 5])));
    assert_eq!(watches.next_response(STREAMS[0]), None);
}

#[test]
fn a_watch_that_catches_up_does_not_wait_for_ever_behind_a_busy_one() {
    let mut store = store_of(3);
    let mut watches = Watches::new(WatchBounds::default(), store.changes());
    watches.open(STREAMS[0]);
    watches.create(STREAMS[0], &WatchRequest { key: key(1), ..WatchRequest::default() });
    watches.create(STREAMS[0], &watch(1));
    let mut is_told = false;
    // The client reads one response for each change.
    for index in 4..400 {
        let put = PutRequest { key: key(1), ..PutRequest::default() };
        let _ = store.apply(index, &Command::Keys(KeyCommand::Put(put)));
        watches.on_applied(store.changes());
        let response = watches.next_response(STREAMS[0]).unwrap();
        is_told |= response.watch_id == 1 && response.body != WatchBody::Created;
    }
    assert!(is_told);
}

#[test]
fn progress_does_not_pile_up_for_a_client_that_reads_nothing() {
    let mut watches = Watches::new(WatchBounds::default(), store_of(3).changes());
    watches.open(STREAMS[0]);
    watches.create(STREAMS[0], &WatchRequest { progress_notify: true, ..watch(0) });
    watches.next_response(STREAMS[0]).unwrap();
    for _ in 0..100 {
        watches.notify_progress();
    }
    assert_eq!(watches.waiting_responses(STREAMS[0]), 1);
}

#[test]
fn a_watch_from_the_compacted_revision_sees_its_delete() {
    let mut store = store_of(1);
    let delete = DeleteRangeRequest { key: key(0), ..DeleteRangeRequest::default() };
    let _ = store.apply(2, &Command::Keys(KeyCommand::DeleteRange(delete)));
    let _ = store.apply(3, &Command::Keys(KeyCommand::Compact { revision: 3, physical: true }));
    let mut watches = Watches::new(WatchBounds::default(), store.changes());
    watches.open(STREAMS[0]);
    watches.create(STREAMS[0], &watch(3));
    assert_eq!(watches.next_response(STREAMS[0]).unwrap().body, WatchBody::Created);
    let WatchBody::Events { events, .. } = watches.next_response(STREAMS[0]).unwrap().body else {
        panic!()
    };
    let events: Vec<WatchEvent> = events.iter().collect();
    assert!(events[0].is_delete && events[0].kv.mod_revision == 3, "{events:?}");
    watches.create(STREAMS[0], &watch(2));
    assert_eq!(watches.next_response(STREAMS[0]).unwrap().body, WatchBody::Created);
    let gone = WatchResponse {
        revision: None,
        watch_id: 1,
        body: WatchBody::Compacted { compact_revision: 3 },
    };
    assert_eq!(watches.next_response(STREAMS[0]), Some(gone));
    assert_eq!(watches.len(), 1);
}

#[test]
fn snapshot_install_keeps_watch_order() {
    let mut watches = Watches::new(WatchBounds::default(), store_of(5).changes());
    watches.open(STREAMS[0]);
    watches.create(STREAMS[0], &watch(0));
    watches.next_response(STREAMS[0]).unwrap();
    // The history in between is available: no event is missing.
    watches.on_applied(store_of(9).changes());
    let WatchBody::Events { events, .. } = watches.next_response(STREAMS[0]).unwrap().body else {
        panic!()
    };
    let revisions: Vec<i64> = events.iter().map(|event| event.kv.mod_revision).collect();
    assert_eq!(revisions, [7, 8, 9, 10]);
    // Here it is not available: the watch ends with a response that says so.
    let mut compacted = store_of(20);
    let _ =
        compacted.apply(21, &Command::Keys(KeyCommand::Compact { revision: 15, physical: false }));
    watches.on_applied(compacted.changes());
    let gone = WatchBody::Compacted { compact_revision: 15 };
    assert_eq!(watches.next_response(STREAMS[0]).unwrap().body, gone);
    assert!(watches.is_empty());
}

#[test]
fn progress_waits_for_all_watches_and_for_a_future_start() {
    let mut watches = Watches::new(WatchBounds::default(), store_of(3).changes());
    watches.open(STREAMS[0]);
    // Without watches there is no response.
    watches.request_progress(STREAMS[0]);
    assert_eq!(watches.next_response(STREAMS[0]), None);
    watches.create(STREAMS[0], &watch(6));
    watches.request_progress(STREAMS[0]);
    assert_eq!(watches.next_response(STREAMS[0]).unwrap().body, WatchBody::Created);
    assert_eq!(watches.next_response(STREAMS[0]), None, "it has not begun");
    watches.on_applied(store_of(5).changes());
    let WatchBody::Events { events, .. } = watches.next_response(STREAMS[0]).unwrap().body else {
        panic!()
    };
    assert_eq!(events.iter().map(|event| event.kv.mod_revision).collect::<Vec<_>>(), [6]);
    let progress =
        WatchResponse { revision: Some(6), watch_id: ALL_WATCHES, body: WatchBody::Progress };
    assert_eq!(watches.next_response(STREAMS[0]), Some(progress));
    watches.close(STREAMS[0]);
    assert_eq!((watches.len(), watches.streams(), watches.next_ready()), (0, 0, Some(STREAMS[0])));
    assert_eq!(watches.next_response(STREAMS[0]), None);
}

#[test]
fn stalled_streams_leave_space_for_one_that_is_read() {
    let mut store = Store::new();
    let bounds = WatchBounds { all_queues_bytes: 100_000, ..WatchBounds::default() };
    let mut watches = Watches::new(bounds, store.changes());
    for (stream, number) in STREAMS.into_iter().zip([0, 1]) {
        watches.open(stream);
        watches.create(stream, &WatchRequest { key: key(number), ..WatchRequest::default() });
    }
    for (index, key, bytes) in [(1, key(0), 200_000), (2, key(1), 10)] {
        let put = PutRequest { key, value: vec![0; bytes].into(), ..PutRequest::default() };
        let _ = store.apply(index, &Command::put(put));
        watches.on_applied(store.changes());
    }
    assert_eq!(watches.cursors(), 0, "a compaction would end it");
}
