//! Replays a file of ZooKeeper's transaction log.
//!
//! ```text
//! log    = "ZKLG" 2 db_id (adler32 length record "B")… zeros
//! record = session xid zxid time type body (version digest)?
//! ```

use bytes::Bytes;
use tenure_store::znodes::{Kind, Meta, Record, parent_path};

use super::database::{Database, acl_of};
use super::snapshot::DIGEST_VERSION;
use crate::wire::jute::Reader;
use crate::wire::opcode;

const HEADER_BYTES: usize = 16;
/// The position of the zxid in a record.
const ZXID_OFFSET: usize = 12;

/// A function that sees a database before the transaction with this zxid, and can end a replay.
pub(super) type Observer<'a> = &'a mut dyn FnMut(&Database, i64) -> Result<(), String>;

/// The header of a transaction, which applies to all its operations.
#[derive(Clone, Copy)]
struct Header {
    session: i64,
    zxid: i64,
    time_ms: i64,
}

/// Returns the zxid of the last transaction in a log file, or 0 if it has none.
pub(super) fn last_zxid_in(bytes: Bytes) -> Result<i64, String> {
    let mut last_zxid = 0;
    for_each_record(bytes, &mut last_zxid, zxid_of)?;
    Ok(last_zxid)
}

/// Whether all bytes are zeros, with which ZooKeeper pads its files to 64 MiB. Clients wait while
/// these are checked, so whole blocks are compared.
fn is_padding(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|block| block == &ZEROS[..block.len()])
}

fn zxid_of(record: &[u8]) -> Result<i64, String> {
    let zxid = record.get(ZXID_OFFSET..).and_then(<[u8]>::first_chunk);
    zxid.map(|bytes| i64::from_be_bytes(*bytes)).ok_or_else(|| "a record is malformed".into())
}

/// Calls `visit` with each record of a log file, and stores the zxid that it returns in
/// `last_zxid`. Returns whether the file is complete.
fn for_each_record(
    mut bytes: Bytes,
    last_zxid: &mut i64,
    mut visit: impl FnMut(&[u8]) -> Result<i64, String>,
) -> Result<bool, String> {
    // A crash may also leave a file without a header.
    if bytes.len() < HEADER_BYTES || is_padding(&bytes) {
        return Ok(true);
    }
    if !bytes.starts_with(b"ZKLG\0\0\0\x02") {
        return Err("not a ZooKeeper transaction log, or an unsupported version".to_owned());
    }
    let mut reader = Reader(bytes.split_off(HEADER_BYTES));
    loop {
        let rest = reader.0.clone();
        let checksum = reader.long();
        let record = reader.bytes().filter(|record| !record.is_empty());
        match (record, reader.boolean()) {
            (Some(record), Some(true))
                if checksum == Some(adler2::adler32_slice(&record).into()) =>
            {
                *last_zxid = visit(&record)?;
            }
            _ if is_padding(&rest) => return Ok(!rest.is_empty()),
            (None, _) if rest.len() < 12 => return Ok(false),
            // A crash has torn the last record, which nobody has acknowledged.
            (_, Some(false)) if is_padding(&reader.0) => return Ok(true),
            (_, None) if is_padding(&reader.0) => return Ok(false),
            _ => return Err(format!("the record after zxid {last_zxid:#x} is damaged")),
        }
    }
}

impl Database {
    /// Applies the transactions in a log file that come after `last_zxid`, and returns whether the
    /// file is complete.
    ///
    /// The result is `false` if the file lacks the padding of zeros, as after a partial copy, or
    /// with large records.
    ///
    /// # Errors
    ///
    /// Fails if the file is not a transaction log, if a record is damaged or of an unknown type, or
    /// if transactions are missing.
    pub fn replay(&mut self, bytes: Bytes) -> Result<bool, String> {
        self.replay_with(bytes, &mut |_, _| Ok(()))
    }

    /// Replays a file like [`Self::replay`], and calls `before` with the zxid of each record.
    pub(super) fn replay_with(
        &mut self,
        bytes: Bytes,
        before: Observer<'_>,
    ) -> Result<bool, String> {
        let mut last_zxid = self.last_zxid;
        for_each_record(bytes, &mut last_zxid, |record| {
            before(self, zxid_of(record)?)?;
            // The record is copied, so that a znode does not keep the whole file in memory.
            self.apply_record(Reader(Bytes::copy_from_slice(record)))?;
            Ok(self.last_zxid)
        })
    }

    fn apply_record(&mut self, mut reader: Reader) -> Result<(), String> {
        let last = self.last_zxid;
        let malformed = || format!("the record after zxid {last:#x} is malformed");
        let (Some(session), Some(_xid), Some(zxid), Some(time_ms), Some(kind)) =
            (reader.long(), reader.int(), reader.long(), reader.long(), reader.int())
        else {
            return Err(malformed());
        };
        if zxid < last {
            return Ok(());
        }
        // The counter in the low 32 bits of a zxid restarts at 1 in each epoch.
        if zxid != last && zxid - 1 != last && zxid as u32 > 1 {
            return Err(format!(
                "the transactions between zxid {last:#x} and {zxid:#x} are missing"
            ));
        }
        self.witness.1 |= session == self.witness.0;
        // The snapshot already contains its own last transaction, but may lack the digest that
        // follows the body. So that transaction is parsed into a scratch database.
        let target = if zxid == last { &mut Database::default() } else { &mut *self };
        target
            .apply(Header { session, zxid, time_ms }, kind, &mut reader)
            .ok_or_else(malformed)??;
        self.last_zxid = zxid;
        match (reader.int(), reader.long()) {
            (Some(DIGEST_VERSION), Some(digest)) => self.digest = Some(digest),
            _ if kind == opcode::ERROR => {}
            _ => self.digest = None,
        }
        Ok(())
    }

    /// Applies the body of a transaction. Returns `None` if the body is malformed, and an error if
    /// its type is unknown.
    fn apply(
        &mut self,
        header: Header,
        kind: i32,
        reader: &mut Reader,
    ) -> Option<Result<(), String>> {
        match kind {
            opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
                self.create(header, kind, reader)?;
            }
            opcode::DELETE | opcode::DELETE_CONTAINER => self.delete(header, &reader.bytes()?),
            opcode::SET_DATA | opcode::RECONFIG => {
                let path = reader.bytes()?;
                let data = reader.nullable()?;
                let version = reader.int()?;
                if let Some(record) = self.nodes.get_mut(&path) {
                    record.meta =
                        Meta { mzxid: header.zxid, mtime: header.time_ms, version, ..record.meta };
                    record.data = data;
                }
            }
            opcode::SET_ACL => {
                let path = reader.bytes()?;
                let acl = acl_of(&reader.acl()?);
                let aversion = reader.int()?;
                if let Some(record) = self.nodes.get_mut(&path) {
                    (record.acl, record.meta.aversion) = (acl, aversion);
                }
            }
            opcode::MULTI => {
                let ops = reader.list(|reader| Some((reader.int()?, reader.bytes()?)))?;
                // A failed multi has no effect, although the log has its operations before the
                // failure.
                if ops.iter().all(|(kind, _)| *kind != opcode::ERROR) {
                    for (kind, body) in ops {
                        if let Err(why) = (kind != opcode::MULTI)
                            .then(|| self.apply(header, kind, &mut Reader(body)))??
                        {
                            return Some(Err(why));
                        }
                    }
                }
            }
            opcode::CREATE_SESSION => self.open_session(header.session, reader.int()?),
            opcode::CLOSE_SESSION => self.close_session(header, reader)?,
            opcode::CHECK => drop((reader.bytes()?, reader.int()?)),
            opcode::ERROR => drop(reader.int()?),
            _ => {
                return Some(Err(format!(
                    "the transaction {:#x} has the unknown type {kind}",
                    header.zxid
                )));
            }
        }
        Some(Ok(()))
    }

    /// Applies a create transaction. If the snapshot, which was written while the tree changed,
    /// already has the znode, the znode is overwritten: all its later changes are in the log too.
    fn create(&mut self, header: Header, opcode: i32, reader: &mut Reader) -> Option<()> {
        let path = reader.bytes()?;
        let data = reader.nullable()?;
        let acl = acl_of(&reader.acl()?);
        let is_ephemeral =
            [opcode::CREATE, opcode::CREATE2].contains(&opcode) && reader.boolean()?;
        let created_children = reader.int()?;
        let Header { session, zxid, time_ms } = header;
        let kind = match opcode {
            opcode::CREATE_CONTAINER => Kind::Container,
            opcode::CREATE_TTL => Kind::Ttl(reader.long()?),
            _ if is_ephemeral => Kind::Ephemeral(session),
            _ => Kind::Persistent,
        };
        if let Some(parent) = self
            .nodes
            .get_mut(parent_path(&path)?)
            .filter(|it| created_children > it.meta.created_children)
        {
            parent.meta =
                Meta { created_children, pzxid: zxid.max(parent.meta.pzxid), ..parent.meta };
        }
        let meta = Meta {
            kind,
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time_ms,
            mtime: time_ms,
            ..Meta::default()
        };
        self.insert(Record { path, data, acl, meta });
        Some(())
    }

    fn delete(&mut self, header: Header, path: &Bytes) {
        if let Some(Kind::Ephemeral(session)) =
            self.nodes.remove(path).map(|record| record.meta.kind)
        {
            self.ephemerals.remove(&(session, path.clone()));
        }
        if let Some(parent) = parent_path(path).and_then(|parent| self.nodes.get_mut(parent)) {
            parent.meta.pzxid = parent.meta.pzxid.max(header.zxid);
        }
    }

    fn close_session(&mut self, header: Header, reader: &mut Reader) -> Option<()> {
        self.timeouts_ms.remove(&header.session);
        // The list of znodes is optional. A digest without a list has 12 bytes and begins with its
        // version, 2. A list that begins with 2 has two paths, and is longer.
        let has_list = !reader.0.is_empty()
            && (reader.0.len() != 12 || !reader.0.starts_with(&DIGEST_VERSION.to_be_bytes()));
        let mut paths = if has_list { reader.list(Reader::bytes)? } else { Vec::new() };
        let owned = self
            .ephemerals
            .range((header.session, Bytes::new())..)
            .take_while(|(owner, _)| *owner == header.session);
        let is_still = |path: &&Bytes| {
            self.nodes.get(*path).is_some_and(|it| it.meta.kind == Kind::Ephemeral(header.session))
        };
        paths.extend(owned.map(|(_, path)| path).filter(is_still).cloned());
        for path in paths {
            self.delete(header, &path);
        }
        Some(())
    }
}
