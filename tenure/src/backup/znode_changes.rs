//! Finds the changes of znodes that a log entry has made, and their authors, for `backup log`.
//!
//! Znodes have no history, and a command does not show whether it succeeded, or what it expired. So
//! the command is applied a second time, to a fork of the previous state, to get its effects.

use std::rc::Rc;

use tenure_raft::Entry;
use tenure_store::znodes::{
    Batch, Change, Effect, EventType, Identity, ImportStep, Kind, Op, Scheme, TreeCommand, Write,
    WriteResult,
};
use tenure_store::{Command, Store};
use tenure_zookeeper::DigestAlgorithm;

/// One change of a znode. The changes of a transaction have the same zxid and author.
pub(super) struct ZnodeChange {
    pub(super) zxid: i64,
    pub(super) author: Rc<str>,
    pub(super) operation: &'static str,
    pub(super) path: Vec<u8>,
}

/// Returns the changes that `command`, the payload of `entry`, makes to the state `before`.
pub(super) fn find(mut before: Store, entry: &Entry, command: &Command) -> Vec<ZnodeChange> {
    let Command::Znodes(tree_command) = command.without_caller() else { return Vec::new() };
    before.set_time(entry.time.0);
    // A rejected command has no outcome.
    let _ = before.apply(entry.id.index.0, command);
    let effects = before.take_outcome().map(|outcome| outcome.effects).unwrap_or_default();
    if let TreeCommand::Batch(batch) = tree_command {
        return of_batch(batch, &effects);
    }
    let cause =
        if matches!(tree_command, TreeCommand::EndSession(_)) { "killed" } else { "expired" };
    let of_cluster = |effect: &Effect| {
        let Effect::Changed(change) = effect else { return None };
        let author = match change.node.kind() {
            Kind::Ephemeral(session) => format!("session {session:#x} ({cause})").into(),
            Kind::Container => "(empty container)".into(),
            Kind::Ttl(_) => "(TTL expired)".into(),
            Kind::Persistent => "(no session)".into(),
        };
        of_event(change, &author)
    };
    effects.iter().filter_map(of_cluster).collect()
}

fn of_batch(batch: &Batch, effects: &[Effect]) -> Vec<ZnodeChange> {
    let identities: String = batch.identities.iter().map(describe).collect();
    let session: Rc<str> = format!("session {:#x}{identities}", batch.session).into();
    let writes = batch.writes.iter().filter(|write| !matches!(write, Write::Barrier));
    let by_write = effects.split_inclusive(|effect| matches!(effect, Effect::Done { .. }));
    let mut changes = Vec::new();
    for (write, effects) in writes.zip(by_write) {
        let is_close = matches!(write, Write::Close);
        let author = if is_close { format!("{session} (closed)").into() } else { session.clone() };
        for effect in effects {
            if let Effect::Changed(change) = effect {
                changes.extend(of_event(change, &author));
            } else if let Effect::Done { zxid, result } = effect
                && matches!(result, WriteResult::One(Ok(_)) | WriteResult::Multi(Ok(_)))
            {
                changes.extend(without_events(write, *zxid, &author));
            }
        }
    }
    changes
}

fn of_event(change: &Change, author: &Rc<str>) -> Option<ZnodeChange> {
    let operation = match change.event {
        EventType::Created => "create",
        EventType::Deleted => "delete",
        EventType::DataChanged => "setData",
        EventType::ChildrenChanged => return None,
    };
    let path = change.node.path().to_vec();
    Some(ZnodeChange { zxid: change.zxid, author: author.clone(), operation, path })
}

/// Returns the changes of a successful write that trigger no watch, and so have no effect listed.
fn without_events(write: &Write, zxid: i64, author: &Rc<str>) -> Vec<ZnodeChange> {
    let change = |operation, path: &[u8]| ZnodeChange {
        zxid,
        author: author.clone(),
        operation,
        path: path.to_vec(),
    };
    if let Write::Import(ImportStep::Nodes(records) | ImportStep::Update { records, .. }) = write {
        return records.iter().map(|record| change("import", &record.path)).collect();
    }
    let of_acl = |op: &Op| {
        let Op::SetAcl { path, .. } = op else { return None };
        Some(change("setAcl", path))
    };
    write.ops().iter().filter_map(of_acl).collect()
}

/// Formats an identity after a space, without the password hash of the digest scheme.
fn describe(Identity { scheme, id }: &Identity) -> String {
    let name = if *scheme == Scheme::Digest { DigestAlgorithm::user_of(id) } else { id };
    format!(" {}:{}", scheme.name(), name.escape_ascii())
}
