//! Commands on znodes and their sessions.

use tenure_format_samples::each_variant;
use tenure_store::znodes::{
    Acl, AclEntry, Batch, Code, Connect, Effect, Identity, ImportStep, Kind, Meta, Op, QuotaMode,
    Record, Scheme, Session, TreeCommand, Write, perms,
};
use tenure_store::{Command, Store};

use super::apply;

const IMPORTED_SESSION: i64 = 5;
const CONNECT: Connect =
    Connect { connection: 1, last_zxid: 0, timeout_ms: 4000, session: 0, password: [7; 16] };

fn identities() -> Vec<Identity> {
    let schemes = each_variant![
        Scheme::World => Scheme::World,
        Scheme::Digest => Scheme::Digest,
        Scheme::Ip => Scheme::Ip,
        Scheme::Sasl => Scheme::Sasl,
        Scheme::X509 => Scheme::X509,
        Scheme::Super => Scheme::Super,
    ];
    schemes.into_iter().map(|scheme| Identity { scheme, id: "id".into() }).collect()
}

fn acl() -> Acl {
    Acl::new([AclEntry::OPEN, AclEntry { perms: perms::READ, scheme: Scheme::Sasl, id: b"id" }])
}

fn records() -> Vec<Record> {
    let kinds = each_variant![
        Kind::Persistent => Kind::Persistent,
        Kind::Ephemeral(_) => Kind::Ephemeral(IMPORTED_SESSION),
        Kind::Container => Kind::Container,
        Kind::Ttl(_) => Kind::Ttl(60_000),
    ];
    let record = |(number, kind)| Record {
        path: format!("/{number}").into(),
        data: (number > 0).then(|| "data".into()),
        acl: if number > 0 { acl() } else { Acl::default() },
        meta: Meta {
            kind,
            czxid: 1,
            mzxid: 2,
            pzxid: 3,
            ctime: 4,
            mtime: 5,
            version: 6,
            aversion: 7,
            created_children: 8,
        },
    };
    kinds.into_iter().enumerate().map(record).collect()
}

fn import_steps() -> Vec<ImportStep> {
    each_variant![
        ImportStep::Begin { .. } => ImportStep::Begin { last_zxid: 9 },
        ImportStep::Sessions(_) => ImportStep::Sessions(vec![(IMPORTED_SESSION, 4000)]),
        ImportStep::Nodes(_) => ImportStep::Nodes(records()),
        ImportStep::ClaimableHandOver { .. } => ImportStep::ClaimableHandOver { timeout_ms: 5000 },
        ImportStep::End { .. } => ImportStep::End { timeout_ms: 6000 },
        ImportStep::Update { .. } => ImportStep::Update { last_zxid: 10, records: records() },
        ImportStep::Remove(_) => ImportStep::Remove(vec!["/0".into()]),
        ImportStep::HandOver { .. } => { ImportStep::HandOver { timeout_ms: 7000, last_zxid: 11, built_in: records() } },
        ImportStep::Finish => ImportStep::Finish,
        ImportStep::Rehearse { .. } => rehearse(),
    ]
}

fn rehearse() -> ImportStep {
    let port_offset = (-10_000).try_into().expect("it is not 0");
    let rehearsal = tenure_store::znodes::Rehearsal { port_offset, serves_tree: true };
    ImportStep::Rehearse { rehearsal, timeout_ms: 8000, built_in: Vec::new() }
}

fn ops() -> Vec<Op> {
    let data = || Some("data".into());
    each_variant![
        Op::Delete { .. } => Op::Delete { path: "/0".into(), version: 6 },
        Op::Create { .. } => Op::Create {
            path: "/new".into(),
            data: data(),
            acl: acl(),
            kind: Kind::Container,
            is_sequential: true,
        },
        Op::SetData { .. } => Op::SetData { path: "/2".into(), data: data(), version: 2 },
        Op::SetAcl { .. } => Op::SetAcl { path: "/3".into(), acl: acl(), version: 3 },
        Op::Check { .. } => Op::Check { path: "/4".into(), version: 4 },
        Op::Fail(_) => Op::Fail(Code::BadArguments),
    ]
}

fn batch(session: i64, generation: i64, quota_mode: QuotaMode, write: Write) -> TreeCommand {
    TreeCommand::Batch(Batch {
        connection: 1,
        session,
        generation,
        time_ms: 1000,
        identities: identities(),
        quota_mode,
        writes: vec![write],
    })
}

pub(super) fn commands() -> Vec<TreeCommand> {
    let connect = Connect { last_zxid: 2, session: 3, ..CONNECT };
    let mut commands = each_variant![
        TreeCommand::Connect(_) => TreeCommand::Connect(connect),
        TreeCommand::Claim(..) => TreeCommand::Claim(connect, [8; 16]),
        TreeCommand::Batch(Batch { quota_mode: QuotaMode::Counted, .. }) => {
            batch(2, 3, QuotaMode::Counted, Write::Barrier)
        },
        TreeCommand::Batch(Batch { quota_mode: QuotaMode::Enforced, .. }) => {
            batch(2, 3, QuotaMode::Enforced, Write::Barrier)
        },
        TreeCommand::Renew(_) => TreeCommand::Renew(vec![1, 2]),
        TreeCommand::Expire { .. } => TreeCommand::Expire { due_us: 3 },
        TreeCommand::EndSession(_) => TreeCommand::EndSession(4),
        TreeCommand::HandBack => TreeCommand::HandBack,
        TreeCommand::Configure { .. } => {
            TreeCommand::Configure { mzxid: 5, data: "data".into(), time_ms: 6 }
        },
    ];
    let mut writes = each_variant![
        Write::One(_) => Write::One(ops().remove(0)),
        Write::Multi(_) => Write::Multi(ops()),
        Write::Barrier => Write::Barrier,
        Write::Close => Write::Close,
        Write::Import(_) => Write::Import(import_steps().remove(0)),
    ];
    let codes = (i16::MIN..=0).filter_map(|number| Code::from_number(number.into()));
    writes.push(Write::Multi(codes.map(Op::Fail).collect()));
    writes.extend(import_steps().into_iter().map(Write::Import));
    commands.extend(writes.into_iter().map(|write| batch(2, 3, QuotaMode::Counted, write)));
    commands
}

fn write(store: &mut Store, session: Session, write: Write) {
    let command = batch(session.id, session.generation, QuotaMode::Counted, write);
    apply(store, &Command::Znodes(command));
}

/// Imports each kind of znode and a claimable session. Returns the importer's own session.
pub(super) fn import(store: &mut Store) -> Session {
    let effects = apply(store, &Command::Znodes(TreeCommand::Connect(CONNECT)));
    let [Effect::Attached(session)] = effects[..] else { panic!("{effects:?}") };
    for step in import_steps().into_iter().take(4) {
        write(store, session, Write::Import(step));
    }
    assert!(store.tree().sessions().any(|session| session.is_claimable));
    session
}

/// Hands a session over with its password.
pub(super) fn hand_over(store: &mut Store) {
    import_with(store, ImportStep::HandOver { timeout_ms: 1, last_zxid: 9, built_in: Vec::new() });
}

pub(super) fn begin_rehearsal(store: &mut Store) {
    import_with(store, rehearse());
}

fn import_with(store: &mut Store, last: ImportStep) {
    let effects = apply(store, &Command::Znodes(TreeCommand::Connect(CONNECT)));
    let [Effect::Attached(session)] = effects[..] else { panic!("{effects:?}") };
    for step in import_steps().into_iter().take(2).chain([last]) {
        write(store, session, Write::Import(step));
    }
}

/// Deletes a znode, and creates one.
pub(super) fn change(store: &mut Store, session: Session) {
    write(store, session, Write::Multi(ops().into_iter().take(2).collect()));
    assert!(store.tree().get(b"/0").is_none() && store.tree().get(b"/1").is_some());
}
