//! Tests of the resource limits of a [`Processor`], which the simulator's few clients do not reach.

use std::sync::Arc;

use tenure_raft::Time;
use tenure_store::znodes::{Acl, AclEntry, Code, Connect, Kind, Op, TreeCommand, Write, perms};
use tenure_store::{Command, Store};

use super::*;

const WRITER: u64 = 1;
const WATCHER: u64 = 2;

struct Member {
    store: Store,
    processor: Processor<()>,
}

impl Member {
    fn new() -> Member {
        let store = Store::new();
        let mut member = Member { processor: Processor::new(store.tree().clone(), false), store };
        member.connect(WRITER);
        member.connect(WATCHER);
        member
    }

    fn connect(&mut self, connection: u64) {
        let connect =
            Connect { connection, last_zxid: 0, timeout_ms: 4_000, session: 0, password: [1; 16] };
        let command = self.processor.connect(Time(0), connect, Arc::new([]));
        self.apply(command);
    }

    fn apply(&mut self, command: TreeCommand) {
        assert!(
            self.store
                .apply(self.store.applied_index() + 1, &Command::Znodes(command))
                .result
                .is_ok()
        );
        self.processor.advance(&self.store.take_outcome(), self.store.tree().clone());
    }

    fn call(&mut self, id: u64, request: Request) {
        self.processor.push(id, (), request, 0);
        if let Some((command, _)) = self.processor.poll(id, Time(0), 0) {
            self.apply(command);
        }
        self.processor.take_output(id);
    }

    /// Takes all output of a connection, and returns the zxids of its events.
    fn events(&mut self, id: u64) -> Vec<i64> {
        let batches = std::iter::repeat_with(|| self.processor.take_output(id));
        let outputs = batches.take_while(|batch| !batch.is_empty()).flatten();
        outputs
            .filter_map(|it| if let Output::Event { zxid, .. } = it { Some(zxid) } else { None })
            .collect()
    }

    fn watch_all(&mut self, id: u64) {
        self.call(
            id,
            Request::Read(Read::AddWatch { path: "/".into(), kind: WatchKinds::RECURSIVE }),
        );
    }

    fn watch(&mut self, path: String) {
        self.call(
            WATCHER,
            Request::Read(Read::AddWatch { path: path.into(), kind: WatchKinds::PERSISTENT }),
        );
    }

    fn create(&mut self, path: &str, acl: Acl) {
        let create = Op::Create {
            path: path.to_owned().into(),
            data: None,
            acl,
            kind: Kind::Persistent,
            is_sequential: false,
        };
        self.call(WRITER, Request::Write(Write::One(create)));
    }
}

#[test]
fn the_watches_of_a_closed_connection_are_removed_in_steps_and_trigger_nothing() {
    let mut member = Member::new();
    (0..5_000).for_each(|number| member.watch(format!("/{number}")));
    member.processor.close(WATCHER);
    member.create("/999", Acl::default());
    assert!(member.processor.take_output(WATCHER).is_empty());
    assert!(!member.processor.release_watches(WATCHER));
    assert!((1..4_000).contains(&member.processor.watch_count()));
    member.processor.remove(WATCHER);
    assert_eq!(member.processor.watch_count(), 0);
}

fn set_data(path: &str) -> Op {
    Op::SetData { path: path.to_owned().into(), data: None, version: -1 }
}

#[test]
fn an_acl_denies_only_the_events_of_its_own_znodes() {
    let mut member = Member::new();
    member.create("/a", Acl::default());
    member.create("/b", Acl::new(vec![AclEntry { perms: perms::WRITE, ..AclEntry::OPEN }; 1_000]));
    member.watch_all(WATCHER);
    member.call(WRITER, Request::Write(Write::One(set_data("/b"))));
    member.call(
        WRITER,
        Request::Write(Write::Multi(["/b", "/a", "/b", "/b", "/a"].map(set_data).into())),
    );
    assert_eq!(member.events(WATCHER).len(), 2);
}

#[test]
fn long_acls_are_checked_in_steps_and_close_no_watcher() {
    let mut member = Member::new();
    let denying = AclEntry { perms: perms::WRITE, ..AclEntry::OPEN };
    let paths = ["/a", "/b"];
    for path in paths {
        member.create(path, Acl::new(vec![denying; 50_000]));
    }
    member.watch_all(WATCHER);
    let changes = paths.iter().cycle().take(20_000).chain(&["/"]).map(|path| set_data(path));
    member.call(WRITER, Request::Write(Write::Multi(changes.collect())));
    assert!(member.processor.take_slow_watchers().is_empty());
    assert!(member.events(WATCHER).is_empty());
    assert!(member.processor.usage(WATCHER).poll_at.is_some());
    assert_eq!(member.events(WATCHER).len(), 1);
    assert!(member.processor.usage(WATCHER).poll_at.is_none());
}

#[test]
fn the_acls_of_unsent_events_count_as_their_memory() {
    let mut member = Member::new();
    member.watch_all(WATCHER);
    let acl = Acl::new(vec![AclEntry { id: &[b'a'; 1 << 20], ..AclEntry::OPEN }]);
    for number in 0..65 {
        assert_eq!(member.processor.usage(WATCHER).is_closed, number == 64);
        member.create(&format!("/{number}"), acl.clone());
    }
}

#[test]
fn watchers_whose_events_take_too_long_to_match_are_closed() {
    let mut member = Member::new();
    let paths: Vec<_> = (0..64).map(|number| format!("/{number}")).collect();
    for path in &paths {
        member.create(path, Acl::default());
    }
    member.watch_all(WATCHER);
    for id in 3..103 {
        member.connect(id);
        for path in &paths {
            let watch = Read::AddWatch { path: path.clone().into(), kind: WatchKinds::PERSISTENT };
            member.call(id, Request::Read(watch));
        }
    }
    let changes = paths.iter().cycle().take(22_000).map(|path| set_data(path)).collect();
    member.call(WRITER, Request::Write(Write::Multi(changes)));
    assert!(!member.processor.take_slow_watchers().is_empty());
    assert_eq!(member.events(WATCHER).len(), 22_000);
}

#[test]
fn a_burst_reaches_all_watchers() {
    let mut member = Member::new();
    member.create("/a", Acl::default());
    member.call(WATCHER, Request::Read(Read::GetData { path: "/a".into(), watch: true }));
    for id in 3..63 {
        member.connect(id);
        member.watch_all(id);
    }
    member.call(WRITER, Request::Write(Write::Multi(vec![set_data("/a"); 5_000])));
    assert!((3..63).all(|id| member.events(id).len() == 5_000));
    assert_eq!(member.events(WATCHER).len(), 1);
}

#[test]
fn the_events_of_pipelined_writes_alternate_with_their_responses() {
    let mut member = Member::new();
    member.watch_all(WRITER);
    for _ in 0..100 {
        member.processor.push(WRITER, (), Request::Write(Write::One(set_data("/"))), 0);
    }
    let (command, _) = member.processor.poll(WRITER, Time(0), 0).expect("a batch");
    member.apply(command);
    let output = member.processor.take_output(WRITER);
    assert!(
        output.iter().map(|it| matches!(it, Output::Event { .. })).eq([true, false].repeat(100))
    );
}

#[test]
fn only_a_watcher_that_falls_behind_the_limit_is_closed() {
    const STALLED: u64 = 3;
    let mut member = Member::new();
    let path = format!("/{}", "p".repeat(100 << 10));
    member.create(&path, Acl::default());
    member.connect(STALLED);
    member.watch_all(STALLED);
    member.watch_all(WATCHER);
    for (count, closed) in [(60, &[][..]), (10, &[STALLED])] {
        for _ in 0..count {
            member.call(WRITER, Request::Write(Write::Multi(vec![set_data(&path); 10])));
            assert_eq!(member.events(WATCHER).len(), 10);
        }
        assert_eq!(member.processor.take_slow_watchers(), closed);
    }
    assert!(member.processor.usage(STALLED).is_closed && member.events(STALLED).is_empty());
}

#[test]
fn an_unsent_child_list_counts_replaced_znodes_as_pinned() {
    let mut member = Member::new();
    let set = |bytes| {
        Request::Write(Write::One(Op::SetData {
            path: "/".into(),
            data: Some(vec![0; bytes].into()),
            version: -1,
        }))
    };
    member.call(WRITER, set(100_000));
    member.processor.take_output(WATCHER);
    member.call(
        WATCHER,
        Request::Read(Read::GetChildren { path: "/zookeeper".into(), watch: false }),
    );
    assert_eq!(member.processor.pinned_bytes(WATCHER), 0);
    member.call(WRITER, set(0));
    assert!(member.processor.pinned_bytes(WATCHER) > 100_000);
    member.processor.take_output(WATCHER);
    assert_eq!(member.processor.pinned_bytes(WATCHER), 0);
}

#[test]
fn an_entry_has_at_most_one_write_that_adds_a_quota() {
    let mut member = Member::new();
    for path in ["/a", "/zookeeper/quota/a/zookeeper_stats", "/zookeeper/quota/b/zookeeper_stats"] {
        let create = Op::Create {
            path: path.into(),
            data: None,
            acl: Acl::default(),
            kind: Kind::Persistent,
            is_sequential: false,
        };
        member.processor.push(WRITER, (), Request::Write(Write::One(create)), 0);
    }
    for responses in [2, 1] {
        let (command, _) = member.processor.poll(WRITER, Time(0), 0).expect("a batch");
        member.processor.take_output(WRITER);
        member.apply(command);
        assert_eq!(member.processor.take_output(WRITER).len(), responses);
    }
}

#[test]
fn lone_pings_are_proposed_together_but_delay_no_other_request() {
    let mut member = Member::new();
    member.connect(3);
    let mut send = |id, read, at_ms: u64| {
        member.processor.push(id, (), Request::Read(read), 0);
        member.processor.poll(id, Time(at_ms * 1000), 0).is_some()
    };
    assert!(!send(1, Read::Ping, 1340) && !send(2, Read::Ping, 1400));
    assert!(!send(3, Read::Ping, 1340) && send(3, Read::Sync, 1341));
    let due = member.processor.usage(1).poll_at.expect("its ping waits");
    assert!(due < Time(1_500_000));
    assert!([1, 2].into_iter().all(|id| member.processor.poll(id, due.after(1), 0).is_some()));
    assert!((1..=3).all(|id| member.processor.usage(id).poll_at.is_none()));
}

#[test]
fn many_watches_are_restored_in_steps_before_the_next_response() {
    let mut member = Member::new();
    member.processor.take_output(WATCHER);
    let exist = (0..10_000).map(|number| format!("/{number}").into()).collect();
    let watches = SetWatches { exist, data: vec!["/gone".into()], ..SetWatches::default() };
    member.processor.push(WATCHER, (), Request::Read(Read::SetWatches(watches.into())), 0);
    member.processor.push(WATCHER, (), Request::Read(Read::Ping), 0);
    for (watches, outputs, is_due) in [(4_095, 1, true), (8_191, 0, true), (10_000, 2, false)] {
        assert!(member.processor.poll(WATCHER, Time(0), 0).is_none());
        assert_eq!(member.processor.watch_count(), watches);
        assert_eq!(member.processor.take_output(WATCHER).len(), outputs);
        assert_eq!(member.processor.usage(WATCHER).poll_at.is_some(), is_due);
    }
}

#[test]
fn costly_reads_are_served_after_their_entry_and_before_later_writes() {
    let get = |path: &'static str| Read::GetData { path: path.into(), watch: false };
    for costly in [get("/guarded"), Read::Multi(vec![get("/")])] {
        let mut member = Member::new();
        member.create("/guarded", Acl::new(vec![AclEntry::OPEN; 10_000]));
        let write = || Request::Write(Write::One(set_data("/")));
        for request in [write(), Request::Read(costly), Request::Read(Read::Sync), write()] {
            member.processor.push(WRITER, (), request, 0);
        }
        let (first, _) = member.processor.poll(WRITER, Time(0), 0).expect("a batch");
        member.apply(first);
        assert_eq!(member.processor.take_output(WRITER).len(), 1);
        // The reads need no further entry, even if the first has taken very long.
        let (second, _) = member.processor.poll(WRITER, Time(3_900_000), 1).expect("a batch");
        assert_eq!(member.processor.take_output(WRITER).len(), 2);
        member.apply(second);
        assert_eq!(member.processor.take_output(WRITER).len(), 1);
    }
}

#[test]
fn a_long_multi_read_is_served_later_from_the_tree_and_with_the_acls_of_its_time() {
    let mut member = Member::new();
    member.create("/open", Acl::default());
    member.create("/closed", Acl::new(vec![AclEntry { perms: perms::WRITE, ..AclEntry::OPEN }]));
    let [deferred, watching] = [false, true].map(|watch| {
        let paths = ["/open", "/closed", "/later"].into_iter().cycle().take(3000);
        let reads = paths.map(|path| Read::GetData { path: path.into(), watch }).collect();
        member.processor.push(WATCHER, (), Request::Read(Read::Multi(reads)), 0);
        assert!(member.processor.poll(WATCHER, Time(0), 0).is_none());
        let Some(Output::Response { result, .. }) = member.processor.take_output(WATCHER).pop()
        else {
            panic!("the read has a response")
        };
        result
    });
    member.create("/later", Acl::default());
    let Ok(Response::Deferred(deferred)) = deferred else { panic!("it sets no watch") };
    for result in [serve_deferred(*deferred), watching] {
        let Ok(Response::Results(results)) = result else { panic!("each read has a result") };
        let errors: Vec<_> = results.into_iter().map(Result::err).collect();
        assert_eq!(errors, [None, Some(Code::NoAuth), Some(Code::NoNode)].repeat(1000));
    }
}
