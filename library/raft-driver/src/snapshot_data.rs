//! The content of a snapshot.

use std::collections::BTreeMap;

use bytes::Bytes;

/// The content of a snapshot, as a sequence of chunks. Chunks may share their memory, so a test can
/// send a snapshot of gigabytes.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct SnapshotData {
    /// The chunks, by their offsets. They are contiguous, and none is empty.
    chunks: BTreeMap<u64, Bytes>,
}

impl SnapshotData {
    /// The total size of the chunks.
    pub fn size_bytes(&self) -> u64 {
        self.chunks.last_key_value().map_or(0, |(offset, chunk)| offset + chunk.len() as u64)
    }

    /// Appends a chunk.
    pub fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.chunks.insert(self.size_bytes(), chunk);
        }
    }

    /// Returns a copy of the whole content.
    pub fn to_vec(&self) -> Vec<u8> {
        self.chunks.values().flatten().copied().collect()
    }

    /// Returns up to `max_bytes` from `offset` on. A read stops at the end of a chunk, so that it
    /// copies nothing.
    pub(crate) fn read(&self, offset: u64, max_bytes: usize) -> Bytes {
        let Some((start, chunk)) = self.chunks.range(..=offset).next_back() else {
            return Bytes::new();
        };
        let skipped = (offset - start).min(chunk.len() as u64) as usize;
        let rest = chunk.slice(skipped..);
        rest.slice(..rest.len().min(max_bytes))
    }
}

impl From<Bytes> for SnapshotData {
    fn from(bytes: Bytes) -> SnapshotData {
        let mut data = SnapshotData::default();
        data.push(bytes);
        data
    }
}
