//! The state of a ZooKeeper server, as reconstructed from its files.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use flate2::Crc;
use tenure_store::znodes::{
    Acl, AclEntry, Kind, Meta, Quota, Record, Usage, is_valid_path, parent_path,
};

use super::acls;
use crate::wire::jute::RawAclEntry;

/// The znodes and sessions of a ZooKeeper server, as read from its snapshot and transaction log.
#[derive(Default)]
pub struct Database {
    /// The zxid of the server's last transaction.
    pub last_zxid: i64,
    /// Whether the files contain a digest of the final tree, and that digest matches. ZooKeeper
    /// writes digests since 3.6.
    pub is_verified: bool,
    /// Warnings for the operator about the content of the tree.
    pub warnings: Vec<String>,
    /// The signs that znodes may be missing. Each is an error, unless the tree is proved right.
    pub(super) doubts: Vec<String>,
    /// Whether a digest has matched before, which shows that the JVM's charset is a known one.
    pub(super) has_matched: bool,
    /// The session by whose transaction the files are recognized as those of a running ensemble,
    /// and whether the log has had one.
    pub(super) witness: (i64, bool),
    /// The zxid at which the server's last epoch begins. Clients may have seen it even if the epoch
    /// has no transaction.
    pub(super) seen_zxid: i64,
    pub(super) nodes: BTreeMap<Bytes, Record>,
    /// The session id and path of each ephemeral znode. The set may also contain znodes that no
    /// longer exist.
    pub(super) ephemerals: BTreeSet<(i64, Bytes)>,
    /// The timeouts of the open sessions, by session id.
    pub(super) timeouts_ms: BTreeMap<i64, u32>,
    /// The longest timeout of any session. It is used for owners of ephemeral znodes whose own
    /// timeout is not in the files.
    pub(super) max_timeout_ms: u32,
    /// The tree digest that ZooKeeper recorded after the last transaction that changed anything.
    pub(super) digest: Option<i64>,
    /// The highest zxid whose changes the snapshot may contain. ZooKeeper's snapshots are fuzzy:
    /// the tree keeps changing while they are written.
    pub(super) snapshot_end: i64,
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
    /// Creates a state without reading files. `sessions` are ids with timeouts in milliseconds.
    pub fn new(
        last_zxid: i64,
        records: impl IntoIterator<Item = Record>,
        sessions: impl IntoIterator<Item = (i64, i32)>,
    ) -> Database {
        let mut database = Database { last_zxid, ..Database::default() };
        records.into_iter().for_each(|record| database.insert(record));
        sessions.into_iter().for_each(|(id, timeout_ms)| database.open_session(id, timeout_ms));
        database
    }

    /// Returns the znode at `path`.
    pub fn get(&self, path: &[u8]) -> Option<&Record> {
        self.nodes.get(path)
    }

    /// Returns the number of znodes.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the highest zxid that a client may have seen.
    pub(super) fn highest_zxid(&self) -> i64 {
        self.last_zxid.max(self.seen_zxid)
    }

    /// Returns the shortest timeout of the open sessions, in milliseconds.
    pub fn min_timeout_ms(&self) -> Option<u32> {
        self.timeouts_ms.values().copied().min()
    }

    /// Returns the number of open sessions.
    pub fn session_count(&self) -> usize {
        self.timeouts_ms.len()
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

    /// Returns the id and timeout of each session that owns ephemeral znodes.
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

    /// Accepts a fuzzy snapshot (one written while the tree was changing) as the final state, when
    /// there is no log to complete it. ZooKeeper also starts from such a snapshot as it is.
    pub(super) fn end_with_snapshot(&mut self) {
        let zxids = self.nodes.values().flat_map(|record| [record.meta.mzxid, record.meta.pzxid]);
        self.last_zxid = zxids.fold(self.last_zxid.max(self.snapshot_end), i64::max);
    }

    /// Checks that the znodes form a tree that matches ZooKeeper's digest, and adds warnings about
    /// ACLs and quotas.
    ///
    /// # Errors
    ///
    /// Fails if the log ends before the snapshot does, if a znode has an invalid path or no parent,
    /// or if the digest differs although the charset of the paths cannot be the cause.
    pub fn verify(&mut self) -> Result<(), String> {
        if self.last_zxid < self.snapshot_end {
            return Err(format!(
                "the log ends at zxid {:#x}, before the snapshot at {:#x}",
                self.last_zxid, self.snapshot_end
            ));
        }
        // Siblings are mostly adjacent, which saves a lookup for each.
        let mut last_parent = None;
        for path in self.nodes.keys() {
            let exists =
                |parent: &&[u8]| last_parent == Some(*parent) || self.nodes.contains_key(*parent);
            last_parent = parent_path(path).filter(exists);
            if !is_valid_path(path) || last_parent.is_none() {
                return Err(format!(
                    "the znode {} has an invalid path, or no parent",
                    path.escape_ascii()
                ));
            }
        }
        self.verify_digest()?;
        self.warnings = acls::warnings(self.nodes.values()).into_iter().collect();
        self.warn_of_quotas();
        Ok(())
    }

    /// Lists the exceeded limits. ZooKeeper checks none by default, so a tree may be far above them
    /// without anybody having noticed.
    fn warn_of_quotas(&mut self) {
        let quotas =
            Quota::of_znodes(self.nodes.values().map(|it| (&it.path[..], it.data.as_deref())));
        if !quotas.is_empty() {
            self.warnings.push(format!(
                "the tree has quotas ({}), which apply only with --zookeeper-enforce-quota",
                quotas.len()
            ));
        }
        let excesses = quotas.iter().flat_map(|it| it.excesses(Usage::default(), it.usage));
        self.warnings.extend(excesses.map(|excess| excess.to_string()));
    }

    /// Compares the tree with ZooKeeper's digest. The digest covers the paths in the default
    /// charset of the JVM, which the files do not record, so the common charsets are tried.
    fn verify_digest(&mut self) -> Result<(), String> {
        self.is_verified = false;
        let Some(expected) = self.digest else { return Ok(()) };
        let counted =
            || self.nodes.values().filter(|record| !record.path.starts_with(b"/zookeeper/"));
        let digest =
            |charset| counted().map(|record| checksum(record, charset)).fold(0, i64::wrapping_add);
        self.is_verified = [Charset::Utf8, Charset::Ascii, Charset::Latin1]
            .into_iter()
            .any(|it| digest(it) == expected);
        if self.is_verified {
            self.has_matched = true;
            return Ok(());
        }
        if self.has_matched || counted().all(|record| record.path.is_ascii()) {
            return Err(format!(
                "the tree has the digest {}, but ZooKeeper recorded {expected}: try another \
                 server's files",
                digest(Charset::Utf8)
            ));
        }
        // The JVM may have had yet another charset. The tree then needs another proof.
        Ok(())
    }

    /// Fails unless the tree is proved right, or there is no sign of a loss and the operator
    /// accepts that. `remedy` says what else the operator can do.
    pub(super) fn require_proof(
        &mut self,
        is_proved: bool,
        skips_verification: bool,
        remedy: &str,
    ) -> Result<(), String> {
        let doubts = std::mem::take(&mut self.doubts);
        match doubts.first() {
            _ if is_proved => Ok(()),
            Some(doubt) => Err(format!("{doubt}, and nothing proves the tree complete. {remedy}")),
            None if skips_verification => Ok(()),
            None => Err(format!(
                "the tree cannot be verified: no digest of ZooKeeper confirms it. {remedy}, or \
                 accept an unverified tree with --skip-verification"
            )),
        }
    }
}

/// The common default charsets of a JVM. ASCII is the default before Java 18 under `LC_ALL=C`, as
/// in many containers.
#[derive(Clone, Copy)]
enum Charset {
    Utf8,
    Ascii,
    Latin1,
}

impl Charset {
    /// Encodes a path in this charset. As in Java, a character that the charset lacks becomes a
    /// question mark.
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

/// Returns a znode's checksum. ZooKeeper's tree digest is the sum of these checksums.
fn checksum(Record { path, data, meta, .. }: &Record, charset: Charset) -> i64 {
    let &Meta { kind, czxid, mzxid, pzxid, ctime, mtime, version, aversion, created_children } =
        meta;
    let mut crc = Crc::new();
    crc.update(&charset.encode(if path == "/" { b"" } else { path }));
    crc.update(data.as_deref().unwrap_or_default());
    crc.update([czxid, mzxid, pzxid, ctime, mtime].map(i64::to_be_bytes).as_flattened());
    crc.update([version, created_children, aversion].map(i32::to_be_bytes).as_flattened());
    crc.update(&kind.owner().to_be_bytes());
    crc.sum().into()
}
