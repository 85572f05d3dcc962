//! Tests of the cases that the simulator and the comparison with ZooKeeper do not reach: long
//! timers, imports, quotas, and the size of checkpoints.

use bytes::Bytes;

use super::*;
use crate::checkpoint::{Reader, Writer};
use crate::{ClusterCommand, Command, Store};

mod hand_over;
mod quotas;

/// A test fixture: a store with one session.
struct Client {
    store: Store,
    session: Session,
}

fn apply(store: &mut Store, command: TreeCommand) -> Vec<Effect> {
    let command = Command::Znodes(command);
    let mut bytes = Vec::new();
    command.encode(&mut bytes);
    assert_eq!(Command::decode(&bytes.into()).as_ref(), Ok(&command));
    assert!(store.apply(store.applied_index() + 1, &command).result.is_ok());
    store.check_invariants();
    store.take_outcome().expect("it is a command on znodes").effects
}

fn connect(store: &mut Store) -> Result<Session, Refusal> {
    let connect = Connect {
        connection: 1,
        last_zxid: 0,
        timeout_ms: 3_600_000,
        session: 0,
        password: [7; 16],
    };
    match apply(store, TreeCommand::Connect(connect))[..] {
        [Effect::Attached(session)] => Ok(session),
        [Effect::Refused(refusal)] => Err(refusal),
        ref other => panic!("{other:?}"),
    }
}

impl Client {
    fn new() -> Client {
        let mut store = Store::new();
        Client { session: connect(&mut store).expect("a session"), store }
    }

    fn batch(&self, write: Write) -> TreeCommand {
        let Session { id: session, generation, .. } = self.session;
        let identities = Vec::new();
        let writes = vec![write];
        TreeCommand::Batch(Batch {
            connection: 1,
            session,
            generation,
            time_ms: 0,
            identities,
            quota_mode: QuotaMode::Enforced,
            writes,
        })
    }

    fn write(&mut self, write: Write) -> Result<(), Code> {
        let batch = self.batch(write);
        let result = |effect| match effect {
            Effect::Done { result: WriteResult::One(result), .. } => Some(result.map(drop)),
            Effect::Done { result: WriteResult::Multi(result), .. } => {
                Some(result.map(drop).map_err(|(_, code)| code))
            }
            _ => None,
        };
        apply(&mut self.store, batch).into_iter().find_map(result).expect("a result")
    }

    fn create(&mut self, path: &str, kind: Kind) -> Result<(), Code> {
        let path = Bytes::from(path.to_owned());
        let data = Some(Bytes::from(vec![0; 100]));
        self.write(Write::One(Op::Create {
            path,
            data,
            acl: Acl::default(),
            kind,
            is_sequential: false,
        }))
    }

    fn delete(&mut self, path: &str) {
        assert_eq!(
            self.write(Write::One(Op::Delete { path: path.to_owned().into(), version: -1 })),
            Ok(())
        );
    }

    /// Applies `Expire` at the given cluster time, and returns the concatenated one-letter names of
    /// the root's remaining children.
    fn at(&mut self, seconds: u64) -> String {
        self.store.set_time(seconds * 1_000_000);
        apply(&mut self.store, TreeCommand::Expire { due_us: u64::MAX });
        let tree = self.store.tree();
        let names = tree.children(tree.get(b"/").expect("the root")).filter(|name| name.len() == 1);
        String::from_utf8(names.collect::<Vec<_>>().concat()).expect("text")
    }
}

#[test]
fn nothing_expires_that_is_due_only_within_the_grace_period() {
    let mut client = Client::new();
    assert_eq!(client.create("/t", Kind::Ttl(10_000)), Ok(()));
    let before = client.store.tree().next_expiry_us();
    client.store.set_time(3_600_000_000);
    apply(&mut client.store, TreeCommand::Expire { due_us: 1 });
    assert_eq!(client.store.tree().next_expiry_us(), before);
    assert_eq!(client.at(3600), "");
}

#[test]
fn unused_containers_and_ttl_nodes_are_deleted() {
    let mut client = Client::new();
    for (path, kind) in [
        ("/c", Kind::Container),
        ("/n", Kind::Container),
        ("/p", Kind::Ttl(10_000)),
        ("/t", Kind::Ttl(10_000)),
    ] {
        assert_eq!(client.create(path, kind), Ok(()));
    }
    assert_eq!(
        [client.create("/c/x", Kind::Persistent), client.create("/p/x", Kind::Persistent)],
        [Ok(()); 2]
    );
    assert_eq!(client.at(9), "cnpt");
    assert_eq!(
        client.write(Write::One(Op::SetData { path: "/t".into(), data: None, version: -1 })),
        Ok(())
    );
    assert_eq!([client.at(18), client.at(19), client.at(100)], ["cnpt", "cnp", "cnp"]);
    client.delete("/c/x");
    client.delete("/p/x");
    assert_eq!(
        [client.at(100), client.at(129), client.at(130), client.at(299), client.at(300)],
        ["cn", "cn", "n", "n", ""]
    );
}

#[test]
fn a_new_term_restarts_all_timeouts_without_touching_a_session() {
    let mut client = Client::new();
    assert_eq!(client.create("/e", Kind::Ephemeral(0)), Ok(()));
    let before = client.store.tree().clone();
    client.store.set_time(3_000_000_000);
    client.store.set_term(2);
    let after = client.store.tree();
    assert!(after.sessions.ptr_eq(&before.sessions) && after.by_end.ptr_eq(&before.by_end));

    let mut reader = Reader::new();
    reader
        .push(&Writer::new(client.store.snapshot()).flatten().collect::<Vec<u8>>())
        .expect("its own part");
    client.store = reader.finish().expect("it is complete");
    assert_eq!(client.at(3_601), "e");
    assert_eq!(client.store.tree().next_expiry_us(), Some(6_601_000_000));
    assert_eq!([client.at(6_600), client.at(6_601)], ["e", ""]);
}

#[test]
fn an_unfinished_import_blocks_new_sessions_and_is_undone_on_close() {
    let owned = Record {
        path: "/e".into(),
        meta: Meta { kind: Kind::Ephemeral(5), czxid: 9 << 32, ..Meta::default() },
        ..Record::default()
    };
    for is_complete in [false, true] {
        let mut client = Client::new();
        let nodes = || Write::Import(ImportStep::Nodes(vec![owned.clone()]));
        assert_eq!(client.write(nodes()), Err(Code::BadArguments));
        assert_eq!(
            [
                client.write(Write::Import(ImportStep::Begin { last_zxid: 9 << 32 })),
                client.write(nodes())
            ],
            [Ok(()); 2]
        );
        assert_eq!(connect(&mut client.store), Err(Refusal::Busy));
        if is_complete {
            assert_eq!(client.write(Write::Import(ImportStep::End { timeout_ms: 4_000 })), Ok(()));
        }
        assert_eq!(client.write(Write::Close), Ok(()));
        assert_eq!([client.at(4), client.at(5)], [if is_complete { "e" } else { "" }, ""]);
        assert!(connect(&mut client.store).expect("a session").generation > 9 << 32);
    }
}

#[test]
fn imported_and_restored_sessions_keep_their_own_timeouts() {
    let mut client = Client::new();
    let owned = |(path, id): (&'static str, i64)| Record {
        path: path.into(),
        meta: Meta { kind: Kind::Ephemeral(id), ..Meta::default() },
        ..Record::default()
    };
    for step in [
        ImportStep::Begin { last_zxid: 0 },
        ImportStep::Sessions(vec![(5, 4_000), (6, 40_000)]),
        ImportStep::Nodes([("/a", 5), ("/b", 6), ("/c", 7)].map(owned).into()),
    ] {
        assert_eq!(client.write(Write::Import(step)), Ok(()));
    }
    assert_eq!(client.at(100), "abc", "no timeout runs during the import");
    assert_eq!(client.write(Write::Import(ImportStep::End { timeout_ms: 20_000 })), Ok(()));
    let restored = Tree::restored(client.store.tree().backup(), false).expect("its own records");
    assert_eq!(
        [5, 6, 7].map(|id| restored.sessions[&id].end_us),
        [5_000_000, 41_000_000, 21_000_000]
    );
    assert_eq!(
        [104, 105, 120, 121, 140, 141].map(|at| client.at(at)),
        ["abc", "bc", "bc", "b", "b", ""]
    );
}

#[test]
fn an_import_observes_the_limit_of_sessions() {
    let mut client = Client::new();
    let meta = Meta { kind: Kind::Ephemeral(-1), ..Meta::default() };
    // These sessions and the importer's own fill the limit, which leaves no room for the owner of
    // the znode.
    for step in [
        ImportStep::Begin { last_zxid: 0 },
        ImportStep::Nodes(vec![Record { path: "/e".into(), meta, ..Record::default() }]),
        ImportStep::Sessions((1..MAX_SESSIONS as i64).map(|id| (id, 0)).collect()),
    ] {
        assert_eq!(client.write(Write::Import(step)), Ok(()));
    }
    assert_eq!(
        client.write(Write::Import(ImportStep::End { timeout_ms: 0 })),
        Err(Code::QuotaExceeded)
    );
    assert_eq!(client.write(Write::Close), Ok(()));
    assert_eq!(client.store.tree().session_count(), 0);
}

#[test]
fn a_restored_tree_has_higher_zxids_and_no_resumable_sessions() {
    let mut client = Client::new();
    assert_eq!(client.create("/e", Kind::Ephemeral(0)), Ok(()));
    let before = client.store.tree();
    let tree = Tree::restored(before.backup(), false).expect("its own records");
    assert_eq!(tree.get(b"/e").map(Node::stat), before.get(b"/e").map(Node::stat));
    assert!(tree.zxid() > before.zxid() + (1 << 32));
    assert_eq!(tree.session(client.session.id).expect("it owns a znode").password, None);
    assert!(Tree::restored(before.backup().chain([Bytes::from("x")]), false).is_none());
    assert_eq!(Tree::default().backup().count(), 0);
}

#[test]
fn a_restored_tree_has_the_acl_of_the_configuration_but_not_its_members() {
    let mut client = Client::new();
    let data = Some(Bytes::from("server.1=old"));
    let acl = Acl::default();
    let config = Record {
        path: CONFIG_PATH.into(),
        data,
        acl,
        meta: Meta { aversion: 3, ..Meta::default() },
    };
    for step in [
        ImportStep::Begin { last_zxid: 0 },
        ImportStep::Nodes(vec![config]),
        ImportStep::End { timeout_ms: 0 },
    ] {
        assert_eq!(client.write(Write::Import(step)), Ok(()));
    }
    let imported = client.store.tree();
    for tree in [imported, &Tree::restored(imported.backup(), false).expect("its own records")] {
        let node = tree.get(CONFIG_PATH).expect("it is built in");
        assert_eq!(
            (node.encoded_acl(), node.stat().aversion, node.data()),
            (&[][..], 3, Some(&[][..]))
        );
    }
}

#[test]
fn beyond_the_quota_znodes_can_only_be_deleted() {
    let mut client = Client::new();
    let quota = Command::Cluster(ClusterCommand::SetQuota(Some(client.store.size_bytes() + 1_000)));
    assert!(client.store.apply(2, &quota).result.is_ok());
    let results: Vec<_> =
        (0..9).map(|number| client.create(&format!("/{number}"), Kind::Persistent)).collect();
    assert_eq!((results[0], results[8]), (Ok(()), Err(Code::QuotaExceeded)));
    client.delete("/0");
    client.delete("/1");
    assert_eq!(client.create("/8", Kind::Persistent), Ok(()));
}

#[test]
fn a_part_has_only_the_changed_znodes_unless_the_deletions_are_forgotten() {
    let mut client = Client::new();
    (0..200).for_each(|number| {
        client.create(&format!("/n{number}"), Kind::Persistent).expect("it is new");
    });
    let first = Writer::new(client.store.snapshot()).flatten().collect::<Vec<u8>>();
    let since = client.store.cursor();
    client.delete("/n7");
    assert_eq!(client.create("/new", Kind::Ephemeral(0)), Ok(()));
    for is_forgotten in [false, true] {
        if is_forgotten {
            client.store.forget_deletions(client.store.cursor());
        }
        let part: Vec<u8> = Writer::part(client.store.snapshot(), since).flatten().collect();
        assert_eq!(part.len() > first.len() / 20, is_forgotten);
        let mut reader = Reader::new();
        reader.push(&[&first[..], &part].concat()).expect("its own parts");
        let restored = reader.finish().expect("they are complete");
        restored.check_invariants();
        assert_eq!(restored.state_hash(), client.store.state_hash());
    }
}

#[test]
fn an_import_cannot_relax_the_root_acl_or_exhaust_the_zxids() {
    let mut client = Client::new();
    let acl = Acl::new([AclEntry { perms: perms::ADMIN, ..AclEntry::OPEN }]);
    assert_eq!(client.write(Write::One(Op::SetAcl { path: "/".into(), acl, version: -1 })), Ok(()));
    assert_eq!(
        client.write(Write::Import(ImportStep::Begin { last_zxid: (1 << 62) - 1 })),
        Err(Code::BadArguments)
    );
    let root = Record { path: "/".into(), ..Record::default() };
    for write in [
        Write::Import(ImportStep::Begin { last_zxid: 0 }),
        Write::Import(ImportStep::Nodes(vec![root])),
        Write::Close,
    ] {
        assert_eq!(client.write(write), Ok(()));
        assert!(!client.store.tree().get(b"/").expect("the root").permits(&[], perms::CREATE));
    }
}

#[test]
fn a_write_copies_only_what_it_changes() {
    let mut client = Client::new();
    assert_eq!(client.create("/a", Kind::Persistent), Ok(()));
    let node = |client: &Client| client.store.tree().get(b"/a").expect("it exists").clone();
    let first = node(&client);
    assert_eq!(
        client.write(Write::One(Op::SetAcl {
            path: "/a".into(),
            acl: Acl::default(),
            version: -1
        })),
        Ok(())
    );
    let second = node(&client);
    assert_eq!(
        client.write(Write::One(Op::SetData { path: "/a".into(), data: None, version: -1 })),
        Ok(())
    );
    assert_eq!(first.data().map(<[u8]>::as_ptr), second.data().map(<[u8]>::as_ptr));
    assert_eq!(second.path().as_ptr(), node(&client).path().as_ptr());
}

#[test]
fn no_index_keeps_a_deleted_znode_alive() {
    let mut client = Client::new();
    let paths: Vec<_> = (100..200).map(|number| format!("/{number}")).collect();
    for path in &paths {
        client.create(path, Kind::Ttl(10_000)).expect("it is new");
    }
    for path in &paths {
        let node = client.store.tree().get(path.as_bytes()).expect("it exists").clone();
        client.delete(path);
        assert!(node.is_unique(), "{path}");
    }
}

#[test]
fn a_long_acl_check_is_cached_until_the_znode_is_replaced() {
    let mut client = Client::new();
    let create = |perms| {
        let acl = Acl::new(vec![AclEntry { perms, ..AclEntry::OPEN }; 1_000]);
        Op::Create {
            path: "/a".into(),
            data: None,
            acl,
            kind: Kind::Persistent,
            is_sequential: false,
        }
    };
    let check = Op::Check { path: "/a".into(), version: -1 };
    let checks = [vec![create(perms::READ)], vec![check.clone(); 20_000]].concat();
    assert_eq!(client.write(Write::Multi(checks)), Ok(()));

    let mut access = Access::default();
    let node = client.store.tree().get(b"/a").expect("it exists").clone();
    assert!(access.permits(&node, perms::READ) && !access.permits(&node, perms::WRITE));
    assert_eq!(access.checked_bytes(), node.acl_bytes());

    let replace = vec![
        check.clone(),
        Op::Delete { path: "/a".into(), version: -1 },
        create(perms::WRITE),
        check,
    ];
    assert_eq!(client.write(Write::Multi(replace)), Err(Code::NoAuth));
}

#[test]
fn an_address_matches_only_the_networks_of_its_family() {
    for (network, matching) in [
        ("10.1.0.0/15", &["10.1.2.3"][..]),
        ("10.1.2.3", &["10.1.2.3"]),
        ("0.0.0.0/0", &["10.1.2.3", "10.2.0.0"]),
        ("::/0", &["a01:203::"]),
        ("a01::/16", &["a01:203::"]),
        ("::ffff:10.1.2.3", &[]),
    ] {
        let entry = AclEntry { perms: perms::READ, scheme: Scheme::Ip, id: network.as_bytes() };
        let mut client = Client::new();
        let create = Op::Create {
            path: "/a".into(),
            data: None,
            acl: Acl::new([entry]),
            kind: Kind::Persistent,
            is_sequential: false,
        };
        assert_eq!(client.write(Write::One(create)), Ok(()));
        let node = client.store.tree().get(b"/a").expect("it exists");
        for address in ["10.1.2.3", "10.2.0.0", "a01:203::"] {
            let identity = [Identity { scheme: Scheme::Ip, id: address.into() }];
            let permits = node.permits(&identity, perms::READ);
            assert_eq!(permits, matching.contains(&address), "{network}, {address}");
        }
    }
}

/// Checks that closing a session with many ephemeral znodes, which are removed in bulk, gives the
/// same watch events and the same tree as deleting each of them.
#[test]
fn a_session_with_most_of_the_znodes_ends_as_if_each_were_deleted() {
    let mut client = Client::new();
    for (path, kind) in
        [("/a", Kind::Persistent), ("/b", Kind::Container), ("/c", Kind::Ttl(1_000))]
    {
        assert_eq!(client.create(path, kind), Ok(()));
    }
    let mut other =
        Client { session: connect(&mut client.store).expect("a session"), store: client.store };
    assert_eq!(other.create("/a/other", Kind::Ephemeral(0)), Ok(()));
    client.store = other.store;
    let paths: Vec<_> = (0..300)
        .map(|number| format!("/{}/{number:03}", if number < 150 { 'a' } else { 'b' }))
        .collect();
    for path in &paths {
        assert_eq!(client.create(path, Kind::Ephemeral(0)), Ok(()));
    }
    // The invariants compare this quota's usage with the remaining znodes.
    for name in ["", "/zookeeper_limits", "/zookeeper_stats"] {
        assert_eq!(client.create(&format!("/zookeeper/quota/a{name}"), Kind::Persistent), Ok(()));
    }
    let before = client.store.snapshot();
    let ops =
        paths.iter().map(|path| Op::Delete { path: path.clone().into(), version: -1 }).collect();
    let changes = |mut store: Store, write| {
        let changes =
            apply(&mut store, client.batch(write)).into_iter().filter_map(|effect| match effect {
                Effect::Changed(change) => {
                    Some((change.zxid, change.event, change.node.path().to_vec()))
                }
                _ => None,
            });
        let tree = store.tree();
        let stats = ["/", "/a", "/b", "/c", "/a/other"]
            .map(|path| tree.get(path.as_bytes()).map(Node::stat));
        (changes.collect::<Vec<_>>(), stats, tree.node_count(), tree.next_expiry_us(), store)
    };
    let closed = changes(client.store.fork(), Write::Close);
    let deleted = changes(client.store.fork(), Write::Multi(ops));
    assert_eq!(
        (closed.0, closed.1, closed.2, closed.3),
        (deleted.0, deleted.1, deleted.2, deleted.3)
    );
    let mut reader = Reader::onto(client.store.fork());
    let part = Writer::part(closed.4.snapshot(), client.store.cursor());
    reader.push(&part.flatten().collect::<Vec<_>>()).expect("it follows");
    assert_eq!(reader.finish().expect("it is complete").state_hash(), closed.4.state_hash());
    assert_eq!(before.tree().ephemeral_count(), 301, "a snapshot is not affected");
}
