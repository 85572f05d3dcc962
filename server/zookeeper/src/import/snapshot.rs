//! Reads a ZooKeeper snapshot file.
//!
//! ```text
//! snapshot = "ZKSN" 2 db_id [session timeout] [key [ACL]] node… "/" seal
//!            (zxid version digest seal)? (last_zxid seal)?
//! node     = path data acl_key czxid mzxid ctime mtime version created_children aversion owner
//!            pzxid
//! seal     = adler32_of_all_before "/"
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_store::znodes::{Acl, Kind, Meta, Record};

use super::database::{Database, acl_of};
use crate::wire::jute::Reader;

/// The version of ZooKeeper's digest algorithm that this importer can verify.
pub(super) const DIGEST_VERSION: i32 = 2;
/// The key by which a snapshot's znodes refer to the open ACL, `world:anyone` with all permissions.
const OPEN_ACL: i64 = -1;

/// The size of the last section of a snapshot: a zxid, and the seal.
const LAST_ZXID_BYTES: usize = 8 + 8 + 5;

pub(super) const DAMAGED: &str = "the snapshot is truncated or damaged";

impl Database {
    /// Parses an uncompressed snapshot file. `zxid` is the zxid in the file's name.
    ///
    /// # Errors
    ///
    /// Fails if the file is not a snapshot of a supported version, or is truncated or damaged.
    pub fn from_snapshot(bytes: &Bytes, zxid: i64) -> Result<Database, String> {
        if !bytes.starts_with(b"ZKSN\0\0\0\x02") {
            return Err("not a ZooKeeper snapshot, or an unsupported version".to_owned());
        }
        let reader = &mut Reader(bytes.slice(8..));
        let mut database = Database { last_zxid: zxid, ..Database::default() };
        reader.long().ok_or(DAMAGED)?;
        for (id, timeout_ms) in
            reader.list(|reader| Some((reader.long()?, reader.int()?))).ok_or(DAMAGED)?
        {
            database.open_session(id, timeout_ms);
        }
        let acls =
            reader.list(|reader| Some((reader.long()?, acl_of(&reader.acl()?)))).ok_or(DAMAGED)?;
        let acls: BTreeMap<_, _> = acls.into_iter().chain([(OPEN_ACL, Acl::default())]).collect();
        let mut records = Vec::new();
        while let Some(path) = Some(reader.bytes().ok_or(DAMAGED)?).filter(|path| path != "/") {
            records.push(
                node(if path.is_empty() { "/".into() } else { path }, reader).ok_or(DAMAGED)?,
            );
        }
        check_seal(bytes, reader)?;
        for (key, mut record) in records {
            // The ACL table is written before the znodes, so it may lack a znode's ACL. The log
            // then supplies that ACL, and until then the znode permits nothing.
            let closed = || acl_of(&[(0, "world".into(), "anyone".into())]);
            record.acl = acls.get(&key).cloned().unwrap_or_else(closed);
            // The id of a session of server 255 can look like a TTL.
            let owner = record.meta.kind.owner();
            if database.timeouts_ms.contains_key(&owner) {
                record.meta.kind = Kind::Ephemeral(owner);
            }
            database.insert(record);
        }
        // Each of the last two sections has a setting of its own.
        if ![0, LAST_ZXID_BYTES].contains(&reader.0.len()) {
            let (Some(at), Some(version), Some(digest)) =
                (reader.long(), reader.int(), reader.long())
            else {
                return Err(DAMAGED.to_owned());
            };
            check_seal(bytes, reader)?;
            database.snapshot_end = at;
            // A zxid of 0 means that there is no digest. If the digest is for a later zxid than the
            // snapshot's, the log has a digest too.
            database.digest =
                (at != 0 && at == zxid && version == DIGEST_VERSION).then_some(digest);
        }
        if !reader.0.is_empty() {
            let last_zxid = reader.long().ok_or(DAMAGED)?;
            check_seal(bytes, reader)?;
            // The first zxid of an epoch belongs to no transaction.
            if last_zxid as u32 != 0 {
                database.snapshot_end = database.snapshot_end.max(last_zxid);
            }
        }
        Ok(database)
    }
}

/// Reads the fields of the znode at `path`. Returns the key of its ACL in the snapshot's ACL table,
/// and the znode's record without the ACL.
fn node(path: Bytes, reader: &mut Reader) -> Option<(i64, Record)> {
    let data = reader.nullable()?;
    let key = reader.long()?;
    let meta = Meta {
        czxid: reader.long()?,
        mzxid: reader.long()?,
        ctime: reader.long()?,
        mtime: reader.long()?,
        version: reader.int()?,
        created_children: reader.int()?,
        aversion: reader.int()?,
        kind: Kind::of_owner(reader.long()?),
        pzxid: reader.long()?,
    };
    Some((key, Record { path, data, acl: Acl::default(), meta }))
}

/// Reads the trailer that ends a section of a snapshot file (an Adler-32 checksum and the string
/// `/`), and verifies the checksum over all preceding bytes of the file.
fn check_seal(file: &[u8], reader: &mut Reader) -> Result<(), &'static str> {
    let checksum = adler2::adler32_slice(&file[..file.len() - reader.0.len()]);
    if reader.long() == Some(checksum.into()) && reader.bytes().is_some() {
        Ok(())
    } else {
        Err(DAMAGED)
    }
}
