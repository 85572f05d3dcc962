//! etcd's snapshot files, `TERM-INDEX.snap`, which contain a checksum and a Raft snapshot.

use bytes::Bytes;
use prost::Message;

use super::raftpb::Snapshot;

#[derive(Clone, PartialEq, Message)]
struct File {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

/// Returns the file name of the snapshot whose last entry has this term and index.
pub(crate) fn file_name(term: u64, index: u64) -> String {
    format!("{term:016x}-{index:016x}.snap")
}

/// Returns the file name under which etcd stores a database that it received with a snapshot.
pub(crate) fn received_database_name(index: u64) -> String {
    format!("{index:016x}.snap.db")
}

/// Encodes a snapshot as the content of a snapshot file.
pub fn encode(snapshot: &Snapshot) -> Vec<u8> {
    let data = snapshot.encode_to_vec();
    File { crc: crc32c::crc32c(&data), data: data.into() }.encode_to_vec()
}

/// Decodes the content of a snapshot file. Returns `None` if the file is damaged.
pub fn decode(bytes: Bytes) -> Option<Snapshot> {
    let File { crc, data } = File::decode(bytes).ok()?;
    (!data.is_empty() && crc32c::crc32c(&data) == crc).then(|| Snapshot::decode(data).ok())?
}
