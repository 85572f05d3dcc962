//! Writes the znodes and sessions as a snapshot file on which ZooKeeper starts.
//!
//! `tenure-zookeeper` reads such files, and describes their layout. This one has no digest, which
//! would depend on the charset of ZooKeeper's JVM.

use std::collections::BTreeMap;

use adler2::Adler32;
use bytes::BufMut;
use tenure_api::pb::tenurepb::ExportZnodesResponse;
use tenure_service::Error;
use tenure_store::znodes::{CONFIG_PATH, Kind, Meta, Node, Tree};

use super::chunks::{CHUNK_BYTES, Sink};

/// The magic number, the version 2, and the database id that ZooKeeper always writes.
const HEADER: &[u8] = b"ZKSN\0\0\0\x02\xff\xff\xff\xff\xff\xff\xff\xff";
/// The key by which znodes refer to the open ACL.
const OPEN_ACL: i64 = -1;
/// The string that follows the last znode, and the checksum.
const END: &[u8] = b"/";

struct Output<'a> {
    bytes: Vec<u8>,
    checksum: Adler32,
    send: Sink<'a, ExportZnodesResponse>,
}

impl Output<'_> {
    /// Sends the buffered bytes, but not a chunk of less than `min_bytes`.
    fn flush(&mut self, min_bytes: usize) -> Result<(), Error> {
        if self.bytes.len() >= min_bytes {
            self.checksum.write_slice(&self.bytes);
            for chunk in std::mem::take(&mut self.bytes).chunks(2 * CHUNK_BYTES) {
                let blob = chunk.to_vec().into();
                (self.send)(ExportZnodesResponse { blob, ..ExportZnodesResponse::default() })?;
            }
        }
        Ok(())
    }
}

/// Passes the file to `send` in chunks.
pub(crate) fn write(tree: &Tree, send: Sink<'_, ExportZnodesResponse>) -> Result<(), Error> {
    let mut out = Output { bytes: HEADER.to_vec(), checksum: Adler32::new(), send };
    out.bytes.put_i32(tree.session_count() as i32);
    for session in tree.sessions() {
        out.bytes.put_i64(session.id);
        out.bytes.put_u32(session.timeout_ms);
    }
    let mut keys = BTreeMap::new();
    for acl in tree.with_prefix(b"").filter_map(|node| encoded_acl(&node)) {
        let next_key = keys.len() as i64 + 1;
        keys.entry(acl).or_insert(next_key);
    }
    out.bytes.put_i32(keys.len() as i32);
    for (acl, &key) in &keys {
        out.bytes.put_i64(key);
        out.bytes.put_slice(acl);
        out.flush(CHUNK_BYTES)?;
    }
    let mut ttl_znodes = 0;
    for node in tree.with_prefix(b"") {
        let key = encoded_acl(&node).map_or(OPEN_ACL, |acl| keys[&acl]);
        put_node(&tree.for_reading(&node), key, &mut out.bytes);
        ttl_znodes += u64::from(matches!(node.kind(), Kind::Ttl(_)));
        out.flush(CHUNK_BYTES)?;
    }
    put_bytes(END, &mut out.bytes);
    out.flush(0)?;
    let mut seal = u64::from(out.checksum.checksum()).to_be_bytes().to_vec();
    put_bytes(END, &mut seal);
    (out.send)(ExportZnodesResponse {
        blob: seal.into(),
        zxid: tree.zxid(),
        znodes: tree.node_count() as u64,
        sessions: tree.session_count() as u64,
        ttl_znodes,
    })
}

/// Returns `None` for the open ACL.
fn encoded_acl(node: &Node) -> Option<Vec<u8>> {
    (node.acl_bytes() > 0).then(|| {
        let mut out = (node.acl().count() as i32).to_be_bytes().to_vec();
        for entry in node.acl() {
            out.put_i32(entry.perms);
            put_bytes(entry.scheme.name().as_bytes(), &mut out);
            put_bytes(entry.id, &mut out);
        }
        out
    })
}

fn put_node(node: &Node, acl_key: i64, out: &mut Vec<u8>) {
    put_bytes(if node.path() == b"/" { b"" } else { node.path() }, out);
    let mut meta = node.meta();
    match node.data() {
        // This znode lists the members of this cluster. A leader of ZooKeeper would serve that
        // list to its clients.
        _ if node.path() == CONFIG_PATH => {
            put_bytes(b"", out);
            meta = Meta { mzxid: 0, mtime: 0, ..meta };
        }
        Some(data) => put_bytes(data, out),
        None => out.put_i32(-1),
    }
    for long in [acl_key, meta.czxid, meta.mzxid, meta.ctime, meta.mtime] {
        out.put_i64(long);
    }
    for int in [meta.version, meta.created_children, meta.aversion] {
        out.put_i32(int);
    }
    out.put_i64(meta.kind.owner());
    out.put_i64(meta.pzxid);
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_i32(bytes.len() as i32);
    out.put_slice(bytes);
}
