//! ZooKeeper's tree, as its files describe it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use flate2::Crc;
use tenure_store::znodes::{
    Acl, AclEntry, Kind, MAX_TTL_MS, Meta, QUOTA_PATH, Record, Scheme, is_valid_path, parent_path,
};

use crate::wire::jute::RawAclEntry;

/// The owner field of a container, and the top byte of that of a TTL node.
const CONTAINER_OWNER: i64 = i64::MIN;
const TTL_OWNER: i64 = -1 << 56;

/// The state of a server.
#[derive(Default)]
pub struct Database {
    /// Its last transaction.
    pub last_zxid: i64,
    /// Whether its files have a digest of the final tree, which has matched. ZooKeeper writes one since 3.6.
    pub is_verified: bool,
    /// What the operator should know.
    pub warnings: Vec<String>,
    /// The beginning of its last epoch.
    pub(super) seen_zxid: i64,
    pub(super) nodes: BTreeMap<Bytes, Record>,
    /// By session and path. It may name znodes that are gone.
    pub(super) ephemerals: BTreeSet<(i64, Bytes)>,
    /// The timeouts of the open sessions.
    pub(super) timeouts_ms: BTreeMap<i64, u32>,
    /// The longest of any session, for owners whose own is not in the files.
    pub(super) max_timeout_ms: u32,
    /// The digest after the last transaction that changed anything.
    pub(super) digest: Option<i64>,
    /// The snapshot contains changes up to this zxid.
    pub(super) snapshot_end: i64,
}

pub(super) fn kind_of(owner: i64) -> Kind {
    match owner {
        0 => Kind::Persistent,
        CONTAINER_OWNER => Kind::Container,
        _ if owner & !MAX_TTL_MS == TTL_OWNER => Kind::Ttl(owner & MAX_TTL_MS),
        session => Kind::Ephemeral(session),
    }
}

fn owner_of(kind: Kind) -> i64 {
    match kind {
        Kind::Persistent => 0,
        Kind::Ephemeral(session) => session,
        Kind::Container => CONTAINER_OWNER,
        Kind::Ttl(ttl_ms) => TTL_OWNER | ttl_ms,
    }
}

pub(super) fn acl_of(entries: &[RawAclEntry]) -> Result<Acl, String> {
    let mut known = Vec::new();
    for (perms, scheme, id) in entries {
        let unknown =
            || format!("an ACL has the scheme \"{}\", which Tenure does not have", scheme.escape_ascii());
        known.push(AclEntry { perms: *perms, scheme: Scheme::named(scheme).ok_or_else(unknown)?, id });
    }
    Ok(Acl::new(known))
}

impl Database {
    /// How many znodes it has.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn insert(&mut self, record: Record) {
        if let Kind::Ephemeral(session) = record.meta.kind {
            self.ephemerals.insert((session, record.path.clone()));
        }
        self.nodes.insert(record.path.clone(), record);
    }

    pub(super) fn open_session(&mut self, id: i64, timeout_ms: i32) {
        let timeout_ms = timeout_ms.max(0) as u32;
        self.timeouts_ms.insert(id, timeout_ms);
        self.max_timeout_ms = self.max_timeout_ms.max(timeout_ms);
    }

    /// The sessions that own znodes, with their timeouts.
    pub(super) fn owners(&self) -> Vec<(i64, u32)> {
        let owner =
            |record: &Record| if let Kind::Ephemeral(id) = record.meta.kind { Some(id) } else { None };
        let owners: BTreeSet<_> = self.nodes.values().filter_map(owner).collect();
        owners
            .into_iter()
            .map(|id| (id, *self.timeouts_ms.get(&id).unwrap_or(&self.max_timeout_ms)))
            .collect()
    }

    /// Checks that the result is a tree, and the one that ZooKeeper had.
    pub fn verify(&mut self) -> Result<(), String> {
        if self.last_zxid < self.snapshot_end {
            return Err(format!(
                "the log ends at zxid {:#x}, before the snapshot at {:#x}",
                self.last_zxid, self.snapshot_end
            ));
        }
        for path in self.nodes.keys() {
            if !is_valid_path(path) || parent_path(path).is_none_or(|parent| !self.nodes.contains_key(parent))
            {
                return Err(format!("the znode {} has an invalid path, or no parent", path.escape_ascii()));
            }
        }
        let counted = self.nodes.values().filter(|record| !record.path.starts_with(b"/zookeeper/"));
        let digest = counted.map(checksum).fold(0, i64::wrapping_add);
        if let Some(expected) = self.digest.filter(|&expected| expected != digest) {
            return Err(format!(
                "the tree has the digest {digest}, but ZooKeeper recorded {expected}: try another server's files"
            ));
        }
        self.is_verified = self.digest.is_some();
        if self.nodes.keys().any(|path| parent_path(path) == Some(QUOTA_PATH)) {
            self.warnings.push("the quotas below /zookeeper/quota are not imported".to_owned());
        }
        Ok(())
    }
}

/// What a znode adds to ZooKeeper's digest.
fn checksum(Record { path, data, meta, .. }: &Record) -> i64 {
    let &Meta { kind, czxid, mzxid, pzxid, ctime, mtime, version, aversion, created_children } = meta;
    let mut crc = Crc::new();
    crc.update(if path == "/" { b"" } else { path });
    crc.update(data.as_deref().unwrap_or_default());
    crc.update([czxid, mzxid, pzxid, ctime, mtime].map(i64::to_be_bytes).as_flattened());
    crc.update([version, created_children, aversion].map(i32::to_be_bytes).as_flattened());
    crc.update(&owner_of(kind).to_be_bytes());
    crc.sum().into()
}
