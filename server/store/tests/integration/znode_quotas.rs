//! Quotas on znodes, compared with a model that counts each subtree again after every write.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use tenure_store::checkpoint::{Reader, Writer};
use tenure_store::znodes::{
    Acl, Batch, Code, Connect, Effect, Kind, Op, QuotaMode, Tree, TreeCommand, Write, WriteResult,
};
use tenure_store::{Command, Store};

const PATHS: [&str; 7] = ["/a", "/a/b", "/ab", "/a/c", "/a/b/c", "/a/b/d", "/ab/c"];
/// The paths that may have a quota, outer ones first.
const SUBJECTS: [&str; 3] = ["/a", "/a/b", "/ab"];
const NONE: usize = usize::MAX;
/// Texts of limits, each with its hard limits on znodes and on bytes.
const LIMITS: [(&str, [usize; 2]); 6] = [
    ("count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=2", [2, NONE]),
    ("count=1,bytes=1=;byteHardLimit=4;countHardLimit=-1", [NONE, 4]),
    ("count=9,bytes=-1=;byteHardLimit=6;countHardLimit=3", [3, 6]),
    ("countHardLimit=0", [0, NONE]),
    ("count=1,bytes=1", [NONE, NONE]),
    ("countHardLimit=few;=;byteHardLimit", [NONE, NONE]),
];

fn quota_znode(subject: &str, name: &str) -> String {
    format!("/zookeeper/quota{subject}/zookeeper_{name}")
}

fn create(path: &str, data: &str, kind: Kind) -> Op {
    let data = Some(data.to_owned().into());
    Op::Create {
        path: path.to_owned().into(),
        data,
        acl: Acl::default(),
        kind,
        is_sequential: false,
    }
}

fn set(path: &str, data: &str) -> Op {
    Op::SetData { path: path.to_owned().into(), data: Some(data.to_owned().into()), version: -1 }
}

fn delete(path: &str) -> Op {
    Op::Delete { path: path.to_owned().into(), version: -1 }
}

fn apply(store: &mut Store, command: TreeCommand) -> Vec<Effect> {
    let mut bytes = Vec::new();
    Command::Znodes(command).encode(&mut bytes);
    let command = Command::decode(&bytes.into()).expect("its own encoding");
    assert!(store.apply(store.applied_index() + 1, &command).result.is_ok());
    store.take_outcome().expect("it is a command on znodes").effects
}

/// Executes a write in the store's only session, which begins first if necessary. An error comes
/// with the index of the failed operation.
fn execute(store: &mut Store, quota_mode: QuotaMode, write: Write) -> Result<(), (usize, Code)> {
    if store.tree().session_count() == 0 {
        let connect = Connect {
            connection: 1,
            last_zxid: 0,
            timeout_ms: 4_000,
            session: 0,
            password: [1; 16],
        };
        apply(store, TreeCommand::Connect(connect));
    }
    let session = *store.tree().sessions().next().expect("a session");
    let batch = Batch {
        connection: 1,
        session: session.id,
        generation: session.generation,
        time_ms: 0,
        identities: Vec::new(),
        quota_mode,
        writes: vec![write],
    };
    let result = |effect| match effect {
        Effect::Done { result: WriteResult::One(it), .. } => {
            Some(it.map(drop).map_err(|code| (0, code)))
        }
        Effect::Done { result: WriteResult::Multi(it), .. } => Some(it.map(drop)),
        _ => None,
    };
    apply(store, TreeCommand::Batch(batch)).into_iter().find_map(result).expect("a result")
}

/// Returns a store in which each of the `SUBJECTS` exists, and has these limits.
fn store_with(limits: &str) -> Store {
    let mut store = Store::new();
    for subject in SUBJECTS {
        let ops = vec![
            create(subject, "", Kind::Persistent),
            create(&format!("/zookeeper/quota{subject}"), "", Kind::Persistent),
            create(&quota_znode(subject, "limits"), limits, Kind::Persistent),
            create(&quota_znode(subject, "stats"), "", Kind::Persistent),
        ];
        assert_eq!(execute(&mut store, QuotaMode::Counted, Write::Multi(ops)), Ok(()));
    }
    store
}

fn read(tree: &Tree, path: &str) -> Option<String> {
    let node = tree.for_reading(tree.get(path.as_bytes())?);
    Some(String::from_utf8_lossy(node.data()?).into_owned())
}

/// A number of znodes and a number of bytes for each path that has a quota.
type Amounts = BTreeMap<&'static str, [usize; 2]>;

fn hard_limits(tree: &Tree) -> Amounts {
    let limits = |subject| {
        read(tree, &quota_znode(subject, "stats"))?;
        let text = read(tree, &quota_znode(subject, "limits"))?;
        Some((subject, LIMITS.iter().find(|it| it.0 == text)?.1))
    };
    SUBJECTS.into_iter().filter_map(limits).collect()
}

fn usage(tree: &Tree, quotas: &Amounts) -> Amounts {
    let mut usage: Amounts = quotas.keys().map(|&subject| (subject, [0, 0])).collect();
    for path in PATHS {
        let covers = |subject| format!("{path}/").starts_with(&format!("{subject}/"));
        let innermost = usage.iter_mut().rfind(|(subject, _)| covers(**subject));
        if let Some(((_, [count, bytes]), data)) = innermost.zip(read(tree, path)) {
            *count += 1;
            *bytes += data.len();
        }
    }
    usage
}

fn assert_stats(tree: &Tree) {
    let usage = usage(tree, &hard_limits(tree));
    assert_eq!(tree.quotas().count(), usage.len());
    for (subject, [count, bytes]) in usage {
        let expected = format!("count={count},bytes={bytes}");
        assert_eq!(read(tree, &quota_znode(subject, "stats")), Some(expected), "{subject}");
    }
}

/// Executes a write, and checks that it fails exactly if it would grow a usage beyond a hard limit.
fn check_write(store: &mut Store, mode: QuotaMode, write: Write) {
    let limits = hard_limits(store.tree());
    let before = usage(store.tree(), &limits);
    let mut unlimited = store.fork();
    let unlimited_result = execute(&mut unlimited, QuotaMode::Counted, write.clone());
    let is_over = usage(unlimited.tree(), &limits).iter().any(|(subject, after)| {
        (0..2).any(|kind| after[kind] > before[subject][kind].max(limits[subject][kind]))
    });
    let result = execute(store, mode, write);
    if is_over && mode == QuotaMode::Enforced {
        assert!(matches!(result, Err((_, Code::QuotaExceeded))), "{result:?}");
        assert_eq!(usage(store.tree(), &limits), before);
    } else {
        assert_eq!((result, store.state_hash()), (unlimited_result, unlimited.state_hash()));
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(QuotaMode, Write),
    Expire,
    Checkpoint,
}

fn op() -> impl Strategy<Value = Op> {
    let of_data =
        (select(&PATHS[..]), 0..6_usize).prop_map(|(path, len)| (path.to_owned(), "x".repeat(len)));
    let of_quota = (select(&SUBJECTS[..]), select(&["limits", "stats"][..]), select(&LIMITS[..]))
        .prop_map(|(subject, name, limits)| (quota_znode(subject, name), limits.0.to_owned()));
    let kinds = &[Kind::Persistent, Kind::Ephemeral(0), Kind::Container, Kind::Ttl(1)][..];
    (prop_oneof![3 => of_data, 1 => of_quota], select(kinds), 0..4).prop_map(
        |((path, data), kind, action)| match action {
            0 => delete(&path),
            1 => set(&path, &data),
            _ => create(&path, &data, kind),
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    let write = prop_oneof![
        20 => op().prop_map(Write::One),
        20 => vec(op(), 1..4).prop_map(Write::Multi),
        1 => Just(Write::Close),
    ];
    let mode = prop_oneof![3 => Just(QuotaMode::Enforced), 1 => Just(QuotaMode::Counted)];
    prop_oneof![
        40 => (mode, write).prop_map(|(mode, write)| Step::Write(mode, write)),
        1 => Just(Step::Expire),
        2 => Just(Step::Checkpoint),
    ]
}

proptest! {
    #[test]
    fn quotas_agree_with_the_model(limits in select(&LIMITS[..]), steps in vec(step(), 1..60)) {
        let mut store = store_with(limits.0);
        let mut parts: Vec<u8> = Writer::new(store.snapshot()).flatten().collect();
        let mut saved = store.cursor();
        for (hour, step) in (1..).zip(steps) {
            match step {
                Step::Write(mode, write) => check_write(&mut store, mode, write),
                Step::Expire => {
                    store.set_time(hour * 3_600_000_000);
                    apply(&mut store, TreeCommand::Expire { due_us: u64::MAX });
                }
                Step::Checkpoint => {
                    parts.extend(Writer::part(store.snapshot(), saved).flatten());
                    saved = store.cursor();
                    let mut reader = Reader::new();
                    reader.push(&parts).expect("its own parts");
                    store = reader.finish().expect("they are complete");
                }
            }
            assert_stats(store.tree());
        }
        store.check_invariants();
        assert_stats(&Tree::restored(store.tree().backup(), false).expect("its own records"));
    }
}

#[test]
fn a_multi_is_judged_by_its_net_effect() {
    let mut store = store_with("countHardLimit=2");
    let mut multi = |ops| execute(&mut store, QuotaMode::Enforced, Write::Multi(ops));
    let new = |path| create(path, "", Kind::Persistent);
    assert_eq!(multi(vec![new("/a/1"), new("/a/2"), new("/a/3")]), Err((1, Code::QuotaExceeded)));
    assert_eq!(multi(vec![new("/a/1"), new("/ab/1")]), Ok(()));
    assert_eq!(multi(vec![new("/a/2"), delete("/a/1")]), Ok(()));
    assert_eq!(multi(vec![delete("/ab/1"), new("/a/3")]), Err((1, Code::QuotaExceeded)));
}
