//! Tests of the resource limits of a [`Processor`], which the simulator's few clients do not reach.

use std::sync::Arc;

use tenure_raft::Time;
use tenure_store::znodes::{Acl, AclEntry, Connect, Kind, Op, TreeCommand, Write, perms};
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

    fn watch(&mut self, path: String) {
        self.call(
            WATCHER,
            Request::Read(Read::AddWatch { path: path.into(), kind: WatchKinds::PERSISTENT }),
        );
    }

    fn create(&mut self, path: &'static str, acl: Acl) {
        let create = Op::Create {
            path: path.into(),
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

#[test]
fn events_that_an_acl_denies_count_towards_the_limit() {
    let mut member = Member::new();
    member.watch("/a".to_owned());
    let before = member.processor.usage(WATCHER).watch_bytes;
    member.create("/a", Acl::new(vec![AclEntry { perms: perms::WRITE, ..AclEntry::OPEN }; 1_000]));
    assert!(member.processor.usage(WATCHER).watch_bytes > before + 800);
    assert!(member.processor.take_output(WATCHER).is_empty());
    assert_eq!(member.processor.usage(WATCHER).watch_bytes, before);
}

#[test]
fn many_watchers_share_one_limit_on_events() {
    let mut member = Member::new();
    member.create("/a", Acl::default());
    for id in 3..1_000 {
        member.connect(id);
        member.call(
            id,
            Request::Read(Read::AddWatch { path: "/a".into(), kind: WatchKinds::PERSISTENT }),
        );
    }
    let set = Op::SetData { path: "/a".into(), data: None, version: -1 };
    member.call(WRITER, Request::Write(Write::Multi(vec![set; 1_000])));
    let events: usize = (3..1_000).map(|id| member.processor.take_output(id).len()).sum();
    assert!(events < 450_000, "{events}");
    assert!(!member.processor.usage(WRITER).is_closed);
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
