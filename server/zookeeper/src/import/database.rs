//! ZooKeeper's tree, as its files describe it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use flate2::Crc;
use tenure_store::znodes::{
    Acl, AclEntry, Kind, MAX_TTL_MS, Meta, QUOTA_PATH, Record, is_valid_path, parent_path,
};

use super::acls;
use crate::wire::jute::RawAclEntry;

/// The owner field of a container, and the top byte of that of a TTL node.
const CONTAINER_OWNER: i64 = i64::MIN;
const TTL_OWNER: i64 = -1 << 56;

/// The state of a server.
#[derive(Default)]
pub struct Database {
    /// Its last transaction.
    pub last_zxid: i64,
    /// Whether its files have a digest of the final tree, which has matched. ZooKeeper writes one
    /// since 3.6.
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

pub(super) fn acl_of(entries: &[RawAclEntry]) -> Acl {
    let known: Vec<_> =
        entries.iter().map(|(perms, scheme, id)| (*perms, acls::known_id(scheme, id))).collect();
    Acl::new(known.iter().map(|(perms, (scheme, id))| AclEntry {
        perms: *perms,
        scheme: *scheme,
        id,
    }))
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
        let owner = |record: &Record| {
            if let Kind::Ephemeral(id) = record.meta.kind { Some(id) } else { None }
        };
        let owners: BTreeSet<_> = self.nodes.values().filter_map(owner).collect();
        owners
            .into_iter()
            .map(|id| (id, *self.timeouts_ms.get(&id).unwrap_or(&self.max_timeout_ms)))
            .collect()
    }

    /// There is no log to complete a fuzzy snapshot. ZooKeeper starts with it as it is.
    pub(super) fn end_with_snapshot(&mut self) {
        let zxids = self.nodes.values().flat_map(|record| [record.meta.mzxid, record.meta.pzxid]);
        self.last_zxid = zxids.fold(self.last_zxid.max(self.snapshot_end), i64::max);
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
            if !is_valid_path(path)
                || parent_path(path).is_none_or(|parent| !self.nodes.contains_key(parent))
            {
                return Err(format!(
                    "the znode {} has an invalid path, or no parent",
                    path.escape_ascii()
                ));
            }
        }
        self.verify_digest()?;
        self.warnings.extend(acls::warnings(self.nodes.values()));
        if self.nodes.keys().any(|path| parent_path(path) == Some(QUOTA_PATH)) {
            self.warnings.push("the quotas below /zookeeper/quota are not imported".to_owned());
        }
        Ok(())
    }

    /// ZooKeeper's digest covers the paths in the default charset of its JVM, which the files do
    /// not name.
    fn verify_digest(&mut self) -> Result<(), String> {
        let Some(expected) = self.digest else { return Ok(()) };
        let counted =
            || self.nodes.values().filter(|record| !record.path.starts_with(b"/zookeeper/"));
        let digest =
            |charset| counted().map(|record| checksum(record, charset)).fold(0, i64::wrapping_add);
        self.is_verified = [Charset::Utf8, Charset::Ascii, Charset::Latin1]
            .into_iter()
            .any(|it| digest(it) == expected);
        if self.is_verified {
            return Ok(());
        }
        let mismatch = format!(
            "the tree has the digest {}, but ZooKeeper recorded {expected}",
            digest(Charset::Utf8)
        );
        if counted().all(|record| record.path.is_ascii()) {
            return Err(format!("{mismatch}: try another server's files"));
        }
        self.warnings.push(format!(
            "{mismatch}. Some paths are not ASCII, so that is expected if its JVM had another charset than UTF-8, ASCII or \
             ISO-8859-1; otherwise try another server's files"
        ));
        Ok(())
    }
}

/// The usual default charsets. ASCII is that of a JVM before Java 18 under `LC_ALL=C`, as in many
/// containers.
#[derive(Clone, Copy)]
enum Charset {
    Utf8,
    Ascii,
    Latin1,
}

impl Charset {
    /// Java writes a question mark for a character that the charset lacks.
    fn encode(self, path: &[u8]) -> Cow<'_, [u8]> {
        let last = match self {
            Charset::Utf8 => return path.into(),
            Charset::Ascii => 0x7f,
            Charset::Latin1 => 0xff,
        };
        let byte = |character: char| {
            u8::try_from(character).ok().filter(|&byte| byte <= last).unwrap_or(b'?')
        };
        String::from_utf8_lossy(path).chars().map(byte).collect()
    }
}

/// What a znode adds to ZooKeeper's digest.
fn checksum(Record { path, data, meta, .. }: &Record, charset: Charset) -> i64 {
    let &Meta { kind, czxid, mzxid, pzxid, ctime, mtime, version, aversion, created_children } =
        meta;
    let mut crc = Crc::new();
    crc.update(&charset.encode(if path == "/" { b"" } else { path }));
    crc.update(data.as_deref().unwrap_or_default());
    crc.update([czxid, mzxid, pzxid, ctime, mtime].map(i64::to_be_bytes).as_flattened());
    crc.update([version, created_children, aversion].map(i32::to_be_bytes).as_flattened());
    crc.update(&owner_of(kind).to_be_bytes());
    crc.sum().into()
}
