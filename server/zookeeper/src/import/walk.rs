//! Compares a tree that was read from files with the one that a running ZooKeeper serves.
//!
//! Every znode is read through the client port. Equal numbers of children, from the root down,
//! prove that ZooKeeper has no other znode. The tree changes meanwhile, so a znode that differs is
//! compared again once the log has been replayed up to the zxid of its response.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_store::znodes::{AclEntry, Code, Kind, Record, Stat, parent_path};

use super::database::{Database, acl_of};
use crate::client::{Client, ClientError, Inspection};

/// The number of znodes that are requested at a time.
const BATCH_NODES: usize = 200;

/// One response of ZooKeeper.
enum Fact {
    Missing,
    Data(Option<Bytes>, Stat),
    Acl(Vec<(i32, Bytes, Bytes)>),
}

/// A fact about a znode that held at `zxid`.
pub(super) struct Observation {
    pub(super) zxid: i64,
    pub(super) path: Bytes,
    fact: Fact,
}

/// The end of a walk.
pub(super) enum Walk {
    /// The observations that differ from the tree, in the order of their zxids.
    Complete(Vec<Observation>),
    /// The walk could not read all znodes, for this reason.
    Incomplete(String),
}

/// Whether ZooKeeper changes the znode without a transaction, as it does with its quotas' counters.
fn is_internal(path: &[u8]) -> bool {
    path == b"/zookeeper" || path.starts_with(b"/zookeeper/")
}

/// Reads every znode of `database` from a running ZooKeeper.
pub(super) async fn walk(database: &Database, client: &mut Client) -> Walk {
    let mut children: BTreeMap<&[u8], i32> = BTreeMap::new();
    for parent in database.nodes.keys().filter(|it| *it != "/").filter_map(|it| parent_path(it)) {
        *children.entry(parent).or_default() += 1;
    }
    let paths: Vec<&Bytes> = database.nodes.keys().filter(|path| !is_internal(path)).collect();
    let mut differing = Vec::new();
    for batch in paths.chunks(BATCH_NODES) {
        let inspections = match client.inspect(batch).await {
            Ok(inspections) => inspections,
            Err(error) => return Walk::Incomplete(error.to_string()),
        };
        for (&path, Inspection { data, acl }) in batch.iter().zip(inspections) {
            let data = (data.0, data.1.map(|(data, stat)| Fact::Data(data, stat)));
            for (zxid, result) in [data, (acl.0, acl.1.map(Fact::Acl))] {
                let fact = match result {
                    Ok(fact) => fact,
                    Err(ClientError::Refused(code)) if code == Code::NoNode as i32 => Fact::Missing,
                    Err(error) => {
                        return Walk::Incomplete(format!("{}: {error}", path.escape_ascii()));
                    }
                };
                let count = || children.get(&path[..]).copied().unwrap_or(0);
                if !fact.holds(database.nodes.get(path), count) {
                    differing.push(Observation { zxid, path: path.clone(), fact });
                }
            }
        }
    }
    Walk::Complete(differing)
}

impl Observation {
    /// Checks the observation against a tree at its zxid.
    pub(super) fn check(&self, database: &Database) -> Result<(), String> {
        let Observation { zxid, path, fact } = self;
        let prefix = [path.strip_suffix(b"/").unwrap_or(path), b"/"].concat();
        let count = || {
            let below = database.nodes.range(Bytes::from(prefix.clone())..).map(|(path, _)| path);
            let names = below.map_while(|path| path.strip_prefix(&prefix[..]));
            names.filter(|name| !name.is_empty() && !name.contains(&b'/')).count() as i32
        };
        if fact.holds(database.nodes.get(path), count) {
            return Ok(());
        }
        Err(format!(
            "at zxid {zxid:#x}, the znode {} or its children differ from those that ZooKeeper \
             serves: the files are incomplete, or of another ensemble",
            path.escape_ascii()
        ))
    }
}

impl Fact {
    fn holds(&self, record: Option<&Record>, count_children: impl FnOnce() -> i32) -> bool {
        match (self, record) {
            (Fact::Missing, None) => true,
            (Fact::Data(data, stat), Some(record)) => {
                stat.num_children == count_children() && has_state(record, data.as_ref(), stat)
            }
            (Fact::Acl(entries), Some(record)) => {
                let served = acl_of(entries);
                // ZooKeeper hides the hashes of passwords from a client without the right ADMIN.
                let is_same = |(served, own): (AclEntry, AclEntry)| {
                    let user = served.id.strip_suffix(b":x").filter(|it| own.id.starts_with(it));
                    (served.perms, served.scheme) == (own.perms, own.scheme)
                        && (served.id == own.id || user.is_some())
                };
                served.entries().count() == record.acl.entries().count()
                    && served.entries().zip(record.acl.entries()).all(is_same)
            }
            (Fact::Missing, Some(_)) | (Fact::Data(..) | Fact::Acl(_), None) => false,
        }
    }
}

/// Whether a znode has this data and Stat. `pzxid` is left out: before 3.6, the servers of one
/// ensemble could disagree on it.
fn has_state(record: &Record, data: Option<&Bytes>, stat: &Stat) -> bool {
    let meta = &record.meta;
    let owner = if let Kind::Ephemeral(session) = meta.kind { session } else { 0 };
    let cversion = meta.created_children.wrapping_mul(2).wrapping_sub(stat.num_children);
    record.data.as_deref().unwrap_or_default() == data.map_or(&[][..], |data| data)
        && (meta.czxid, meta.mzxid, meta.ctime, meta.mtime)
            == (stat.czxid, stat.mzxid, stat.ctime, stat.mtime)
        && (meta.version, meta.aversion, cversion) == (stat.version, stat.aversion, stat.cversion)
        && owner == stat.ephemeral_owner
}
