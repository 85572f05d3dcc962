//! The migration of live sessions: an import that follows changes,
//! and the passwords of its sessions.

use std::num::NonZeroI16;

use super::*;
use crate::znodes::{Migration, zookeeper_password};

const ZOOKEEPER_PASSWORD: [u8; 16] = [1; 16];
const SESSION: i64 = 5;

const HAND_OVER: ImportStep =
    ImportStep::HandOver { timeout_ms: 0, last_zxid: 0, built_in: Vec::new() };

fn import(client: &mut Client, step: ImportStep) -> Result<(), Code> {
    client.write(Write::Import(step))
}

fn record(path: &'static str, kind: Kind, mzxid: i64) -> Record {
    Record { path: path.into(), meta: Meta { kind, mzxid, ..Meta::default() }, ..Record::default() }
}

fn resume(
    store: &mut Store,
    password: [u8; 16],
    new_password: Option<[u8; 16]>,
) -> Result<Session, Refusal> {
    let connect =
        Connect { connection: 2, last_zxid: 0, timeout_ms: 4_000, session: SESSION, password };
    let command = match new_password {
        Some(new_password) => TreeCommand::Claim(connect, new_password),
        None => TreeCommand::Connect(connect),
    };
    match apply(store, command)[..] {
        [Effect::Attached(session)] => Ok(session),
        [Effect::Refused(refusal)] => Err(refusal),
        ref other => panic!("{other:?}"),
    }
}

fn imported(last_step: ImportStep) -> Client {
    let mut client = Client::new();
    assert_eq!(import(&mut client, ImportStep::Begin { last_zxid: 0 }), Ok(()));
    assert_eq!(resume(&mut client.store, ZOOKEEPER_PASSWORD, None), Err(Refusal::Busy));
    assert_eq!(import(&mut client, ImportStep::Sessions(vec![(SESSION, 4_000)])), Ok(()));
    assert!(!client.store.tree().is_populated());
    assert_eq!(import(&mut client, last_step), Ok(()));
    assert!(client.store.tree().is_populated());
    client
}

#[test]
fn a_session_of_feature_level_2_is_claimable_until_it_is_used() {
    let mut client = imported(ImportStep::ClaimableHandOver { timeout_ms: 0 });
    let store = &mut client.store;
    assert_eq!(resume(store, ZOOKEEPER_PASSWORD, None), Err(Refusal::Busy));
    // The first response is lost, so the client presents its old password twice.
    for new_password in [[2; 16], [3; 16]] {
        client.session = resume(store, ZOOKEEPER_PASSWORD, Some(new_password)).expect("a claim");
        assert_eq!(client.session.password, Some(new_password));
    }
    assert_eq!(client.write(Write::Multi(Vec::new())), Ok(()));
    let store = &mut client.store;
    assert_eq!(resume(store, ZOOKEEPER_PASSWORD, Some([4; 16])), Err(Refusal::Expired));
    let resumed = resume(store, [3; 16], Some([4; 16])).expect("the password matches");
    assert_eq!(resumed.password, Some([3; 16]));
}

#[test]
fn only_a_hand_over_makes_sessions_claimable() {
    let mut client = imported(ImportStep::End { timeout_ms: 0 });
    assert_eq!(resume(&mut client.store, [1; 16], Some([2; 16])), Err(Refusal::Expired));

    let mut tree = imported(ImportStep::ClaimableHandOver { timeout_ms: 0 }).store.tree().clone();
    tree.fence_sessions();
    assert!(tree.sessions().all(|session| !session.is_claimable));
}

#[test]
fn an_import_follows_changes_and_stays_a_tree() {
    const LATER: i64 = 7 << 32;
    let update = |last_zxid, records| ImportStep::Update { last_zxid, records };
    let remove = |path: &'static str| ImportStep::Remove(vec![path.into()]);
    let ahead = ["/a", "/a/b", "/c"].map(|path| record(path, Kind::Persistent, 1));
    let owned = || vec![record("/a", Kind::Ephemeral(SESSION), LATER)];
    let mut client = Client::new();
    for (step, expected) in [
        (ImportStep::Begin { last_zxid: 1 }, Ok(())),
        (update(1, ahead.into()), Ok(())),
        (update(1, owned()), Err(Code::BadArguments)),
        (update(LATER, owned()), Err(Code::NoChildrenForEphemerals)),
        (remove("/a"), Err(Code::NotEmpty)),
        (remove("/zookeeper/quota"), Err(Code::BadArguments)),
        (remove("/d"), Err(Code::NoNode)),
        (remove("/a/b"), Ok(())),
        (update(LATER, owned()), Ok(())),
        (ImportStep::ClaimableHandOver { timeout_ms: 4_000 }, Ok(())),
    ] {
        assert_eq!(import(&mut client, step.clone()), expected, "{step:?}");
    }
    let tree = client.store.tree();
    assert_eq!(tree.own_node_count(), 2);
    assert!(tree.zxid() > LATER);
    assert!(tree.ephemerals(SESSION).eq(["/a"]));
    assert!(!tree.session(SESSION).expect("an owner").is_claimable, "it was not listed");
}

/// The expected bytes are the output of Java's `Random`.
#[test]
fn passwords_are_those_of_zookeeper() {
    let password = |id| u128::from_be_bytes(zookeeper_password(id));
    assert_eq!(password(0x0100_0000_1234_0001), 0x81f5_7888_03c4_b75b_f142_00df_b837_28d5);
    assert_eq!(password(-5), 0xd471_44b5_e45e_45c4_9c3b_7fdc_d662_57ba);
}

#[test]
fn a_session_that_was_handed_over_resumes_only_with_its_password() {
    let mut client = imported(HAND_OVER);
    let store = &mut client.store;
    assert_eq!(resume(store, [1; 16], None), Err(Refusal::Expired));
    assert_eq!(resume(store, [1; 16], Some([2; 16])), Err(Refusal::Expired));
    let password = zookeeper_password(SESSION);
    assert_eq!(resume(store, password, None).map(|it| it.password), Ok(Some(password)));
}

#[test]
fn new_sessions_have_zookeepers_passwords_until_the_move_is_finished() {
    let mut client = imported(HAND_OVER);
    let has_derived_password = |store: &mut Store| {
        let connect = Connect {
            connection: 2,
            last_zxid: 0,
            timeout_ms: 4_000,
            session: 0,
            password: [9; 16],
        };
        let [Effect::Attached(it)] = apply(store, TreeCommand::Connect(connect))[..] else {
            panic!()
        };
        it.password == Some(zookeeper_password(it.id))
    };
    assert!(has_derived_password(&mut client.store));
    assert_eq!(import(&mut client, ImportStep::Begin { last_zxid: 0 }), Err(Code::NotEmpty));
    assert_eq!(import(&mut client, ImportStep::Finish), Ok(()));
    assert_eq!(client.store.tree().migration(), Migration::Finished);
    assert!(!has_derived_password(&mut client.store));
    assert_eq!(import(&mut Client::new(), ImportStep::Finish), Err(Code::BadArguments));
}

#[test]
fn a_tree_that_was_handed_back_never_changes_again() {
    let mut client = imported(HAND_OVER);
    let store = &mut client.store;
    apply(store, TreeCommand::HandBack);
    let frozen = (store.tree().zxid(), store.tree().session_count(), store.tree().node_count());
    assert_eq!(resume(store, zookeeper_password(SESSION), None), Err(Refusal::Busy));
    store.set_time(u64::MAX / 2);
    let expire = TreeCommand::Expire { due_us: u64::MAX };
    for command in [expire, TreeCommand::EndSession(SESSION), TreeCommand::HandBack] {
        assert!(apply(store, command).is_empty());
    }
    let tree = store.tree();
    assert_eq!((tree.zxid(), tree.session_count(), tree.node_count()), frozen);
    assert_eq!((tree.migration(), tree.next_expiry_us()), (Migration::HandedBack, None));
    let restored = Tree::restored(tree.backup(), false).expect("the backup is valid");
    assert_eq!(restored.migration(), Migration::HandedBack);
}

fn rehearse(built_in: Vec<Record>) -> ImportStep {
    let rehearsal = Rehearsal { port_offset: NonZeroI16::MIN, serves_tree: true };
    ImportStep::Rehearse { rehearsal, timeout_ms: 0, built_in }
}

fn locked_root() -> Record {
    let entry = AclEntry { perms: perms::ALL, scheme: Scheme::Digest, id: b"u:p" };
    Record { acl: Acl::new([AclEntry::OPEN, entry]), ..record("/", Kind::Persistent, 0) }
}

#[test]
fn a_rehearsal_serves_other_sessions_and_leaves_nothing_behind() {
    let mut client = Client::new();
    let importer = client.session;
    let records = vec![record("/lock", Kind::Ephemeral(SESSION), 0)];
    for step in [
        ImportStep::Begin { last_zxid: 0 },
        ImportStep::Update { last_zxid: 0, records },
        rehearse(vec![locked_root()]),
    ] {
        assert_eq!(import(&mut client, step), Ok(()));
    }
    assert!(client.store.tree().has_protected_nodes() && !client.store.tree().is_populated());
    assert_eq!(resume(&mut client.store, zookeeper_password(SESSION), None), Err(Refusal::Expired));
    assert_eq!(import(&mut client, HAND_OVER), Err(Code::BadArguments));
    assert_eq!(client.store.tree().backup().count(), Tree::default().node_count() + 1);

    client.session = connect(&mut client.store).expect("a session");
    assert_eq!(import(&mut client, ImportStep::Finish), Err(Code::BadArguments));
    client.session = importer;
    apply(&mut client.store, TreeCommand::EndSession(importer.id));
    let tree = client.store.tree();
    assert_eq!((tree.own_node_count(), tree.session_count()), (0, 0));
    assert_eq!((tree.migration(), tree.has_protected_nodes()), (Migration::NotBegun, false));
}

#[test]
fn a_rehearsal_does_not_reset_an_acl_that_the_operator_has_set() {
    let mut client = Client::new();
    let Record { path, acl, .. } = locked_root();
    assert_eq!(client.write(Write::One(Op::SetAcl { path, acl, version: -1 })), Ok(()));
    assert_eq!(import(&mut client, ImportStep::Begin { last_zxid: 0 }), Ok(()));
    assert_eq!(import(&mut client, rehearse(Vec::new())), Err(Code::InvalidAcl));
    apply(&mut client.store, TreeCommand::EndSession(client.session.id));
    assert!(client.store.tree().has_protected_nodes());
}
