//! The file format that wraps a state machine's snapshots. A segment consists of one or more parts.
//! A part contains either a whole state or the changes since an earlier state.
//!
//! ```text
//! part   = header-block body-block… empty-block
//! block  = length:4 checksum:4 payload
//! header = applied_index:8 cursor:16 is_whole:1 since:16 stamp cluster-state ([1] | keys_since:8)
//! stamp  = index:8 [hash:8]
//! body   = [sessions] machine-data
//! ```
//!
//! Numbers are little endian. A block's checksum is the CRC32C of the lengths and payloads of the
//! part so far. At library level 1, the body has sessions if the header ends with the byte 1. From
//! level 2 it always has them, without the idempotency keys up to the index `keys_since`.
//!
//! Only a machine with a database has the hash, and it has no machine data. A copy of its database
//! is a file with one part, whose header is the byte 1.
//!
//! No byte reaches the state machine before its checksum is verified.

use std::io::{self, Read, Write};

use bytes::{Buf, BufMut};
use tenure_disk::{DiskFile, read_exact_at};
use tenure_raft::Index;

use crate::LibraryLevel;
use crate::checkpoint::segments::Segment;
use crate::machine::receipt::Stamp;
use crate::machine::sessions::SessionTable;
use crate::machine::{MachineType, SnapshotReader, SnapshotWriter, View};
use crate::membership::cluster_state::ClusterState;
use crate::state::State;

const HEAD_BYTES: usize = 8;
const MAX_PAYLOAD_BYTES: usize = 256 << 10;

/// The header of a part, which is one saved snapshot within a segment file: a whole state, or the
/// changes since an earlier state.
#[derive(Clone)]
pub(crate) struct Header {
    pub(crate) applied_index: Index,
    pub(crate) cursor: u128,
    /// The version of the state (`StateMachine::cursor`, such as a revision) after which the saved
    /// changes begin; `None` if a whole state was saved.
    pub(crate) since: Option<u128>,
    /// The index up to which the idempotency keys are in earlier parts; 0 if this part has all.
    pub(crate) keys_since: Index,
    /// The content of the machine's database, if it has one.
    pub(crate) stamp: Stamp,
    pub(crate) cluster: ClusterState,
    has_sessions: bool,
}

impl Header {
    /// Whether the part needs no earlier part.
    fn is_whole(&self) -> bool {
        self.since.is_none() && self.keys_since == Index(0)
    }

    /// Whether the part can be loaded after a checkpoint whose last segment is `last`.
    pub(crate) fn follows(&self, last: Option<&Segment>) -> bool {
        let follows = |(since, last): (u128, &Segment)| {
            last.cursor >= since && last.last_included.index >= self.keys_since
        };
        self.is_whole() || self.since.zip(last).is_some_and(follows)
    }
}

/// An error in writing or reading one saved snapshot (a part) of a checkpoint's segment file.
#[derive(Debug)]
pub(crate) enum PartError {
    Disk(io::Error),
    /// The saved data is corrupt or truncated.
    Damaged(&'static str),
    /// The state machine failed to save or load its snapshot.
    Machine(io::Error),
}

/// Encodes `state` as a header and a snapshot in checksummed blocks, and passes each block to
/// `sink`. With `base`, an index and the `StateMachine::cursor` at that index, only the later
/// changes are saved where that is possible.
pub(crate) fn save(
    state: &State,
    base: Option<(Index, u128)>,
    sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> Result<(), PartError> {
    let (keys_since, since) = base.unzip();
    let keys_since = keys_since.unwrap_or(Index(0));
    let since = since.filter(|_| state.machine.has_incremental_snapshots());
    let level = state.cluster.library_level;
    let mut writer = BlockWriter { sink, block: vec![0; HEAD_BYTES], crc: 0, error: None };
    writer.block.put_u64_le(state.applied_index.0);
    writer.block.put_u128_le(state.machine.cursor());
    writer.block.put_u8(since.is_none().into());
    writer.block.put_u128_le(since.unwrap_or(0));
    writer.block.put_u64_le(state.database.stamp.index.0);
    if state.machine_type().has_database {
        writer.block.put_u64_le(state.database.stamp.hash);
    }
    state.cluster.encode(&mut writer.block);
    let has_sessions = level >= LibraryLevel::SECOND || !state.sessions.is_empty();
    if level >= LibraryLevel::SECOND {
        writer.block.put_u64_le(keys_since.0);
    } else {
        writer.block.extend(has_sessions.then_some(1));
    }
    writer.end_block();
    let saved =
        if has_sessions { state.sessions.save(level, keys_since, &mut writer) } else { Ok(()) };
    let saved = saved.and_then(|()| {
        if state.machine_type().has_database {
            Ok(())
        } else {
            state.save_machine(since, &mut writer)
        }
    });
    writer.finish(saved)
}

/// Encodes a view of a database in checksummed blocks, and passes each block to `sink`.
pub(crate) fn save_copy(
    view: View,
    feature_level: u8,
    sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> Result<(), PartError> {
    let mut writer = BlockWriter { sink, block: vec![0; HEAD_BYTES], crc: 0, error: None };
    writer.block.put_u8(1);
    writer.end_block();
    let saved = view(&mut SnapshotWriter::new(&mut writer, feature_level));
    writer.finish(saved)
}

struct BlockWriter<'a> {
    sink: &'a mut dyn FnMut(&[u8]) -> io::Result<()>,
    block: Vec<u8>,
    crc: u32,
    error: Option<io::Error>,
}

impl BlockWriter<'_> {
    /// Ends the part. `saved` is the state machine's result.
    fn finish(mut self, saved: io::Result<()>) -> Result<(), PartError> {
        if self.block.len() > HEAD_BYTES {
            self.end_block();
        }
        self.end_block();
        // A disk error takes precedence, because the state machine may have wrapped or ignored it.
        self.error.map_or(Ok(()), |error| Err(PartError::Disk(error)))?;
        saved.map_err(PartError::Machine)
    }

    fn end_block(&mut self) {
        let (head, payload) = self.block.split_at_mut(HEAD_BYTES);
        self.crc = checksum(self.crc, payload);
        head[..4].copy_from_slice(&(payload.len() as u32).to_le_bytes());
        head[4..].copy_from_slice(&self.crc.to_le_bytes());
        if self.error.is_none() {
            self.error = (self.sink)(&self.block).err();
        }
        self.block.truncate(HEAD_BYTES);
    }
}

impl Write for BlockWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.block.len() == HEAD_BYTES + MAX_PAYLOAD_BYTES {
            self.end_block();
        }
        if self.error.is_some() {
            return Err(io::Error::other("the checkpoint cannot be written"));
        }
        let taken = bytes.len().min(HEAD_BYTES + MAX_PAYLOAD_BYTES - self.block.len());
        self.block.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn checksum(before: u32, payload: &[u8]) -> u32 {
    crc32c::crc32c_append(
        crc32c::crc32c_append(before, &(payload.len() as u32).to_le_bytes()),
        payload,
    )
}

/// A reader of a checkpoint's segment file, which contains one or more saved snapshots (parts). Its
/// [`Read`] implementation yields the body of the current part.
pub(crate) struct SegmentReader<'a, F> {
    file: &'a F,
    offset: u64,
    len_bytes: u64,
    payload: Vec<u8>,
    /// The number of bytes of `payload` that have been consumed.
    taken: usize,
    part_crc: u32,
    /// The checksum of the file up to `offset`.
    pub(crate) crc: u32,
    error: Option<PartError>,
}

impl<'a, F: DiskFile> SegmentReader<'a, F> {
    pub(crate) fn new(file: &'a F, len_bytes: u64) -> Self {
        SegmentReader {
            file,
            offset: 0,
            len_bytes,
            payload: Vec::new(),
            taken: 0,
            part_crc: 0,
            crc: 0,
            error: None,
        }
    }

    /// Verifies the checksums of all saved snapshots (parts) in the file. Returns the headers of
    /// the first part and of the last.
    pub(crate) fn verify(
        &mut self,
        machine_type: &MachineType,
    ) -> Result<(Header, Header), PartError> {
        let first = self.begin_part(machine_type)?;
        let mut last = first.clone();
        self.end_part()?;
        while self.offset < self.len_bytes {
            last = self.begin_part(machine_type)?;
            self.end_part()?;
        }
        Ok((first, last))
    }

    /// Loads all saved snapshots (parts) in the file into `state`, in order. A file from another
    /// member may have increments that the state already contains, which are skipped. `end` is the
    /// last index of the checkpoint that the file belongs to.
    pub(crate) fn load(&mut self, state: &mut State, end: Index) -> Result<(), PartError> {
        while self.offset < self.len_bytes {
            let header = self.begin_part(state.machine_type())?;
            let is_new = header.is_whole() || header.applied_index > state.applied_index;
            let Header { applied_index, since, keys_since, stamp, cluster, has_sessions, .. } =
                header;
            if keys_since > state.applied_index {
                return Err(PartError::Damaged("an earlier part is missing"));
            }
            // Such a part is only kept for its idempotency keys.
            let is_replaced = applied_index < end && !state.machine.has_incremental_snapshots();
            let is_needed = is_new && !is_replaced && !state.machine_type().has_database;
            let limits = cluster.schema.session_limits;
            let sessions = if has_sessions && is_new {
                let earlier = (keys_since > Index(0)).then_some(&*state.sessions);
                SessionTable::load(limits, cluster.library_level, earlier, self)
            } else {
                Ok(SessionTable::new(limits))
            };
            if is_new {
                // Set before the machine loads, because the feature level may explain a failure.
                state.cluster = cluster;
                state.database.checkpointed = stamp;
            }
            let mut input = SnapshotReader::new(self, state.feature_level());
            let loaded = sessions.and_then(|sessions| match since {
                _ if !is_needed => Ok(sessions),
                Some(_) => state.machine.load_changes(&mut input).map(|()| sessions),
                None => state.machine.load(&mut input).map(|()| sessions),
            });
            let unread_bytes = self.end_part()?;
            let sessions = loaded.map_err(PartError::Machine)?;
            if is_needed {
                check_all_read(unread_bytes)?;
            }
            if is_new {
                (state.applied_index, state.sessions) = (applied_index, sessions.into());
            }
        }
        Ok(())
    }

    /// Loads the file that [`save_copy`] has written into the database of `state`.
    pub(crate) fn load_copy(&mut self, state: &mut State) -> Result<(), PartError> {
        self.next_block()?;
        self.taken = self.payload.len();
        let mut input = SnapshotReader::new(self, state.feature_level());
        let loaded = state.machine.load(&mut input);
        let unread_bytes = self.end_part()?;
        loaded.map_err(PartError::Machine)?;
        check_all_read(unread_bytes)
    }

    fn begin_part(&mut self, machine_type: &MachineType) -> Result<Header, PartError> {
        self.part_crc = 0;
        self.next_block()?;
        self.taken = self.payload.len();
        let mut input = &self.payload[..];
        let mut parse = || {
            let applied_index = Index(input.try_get_u64_le().ok()?);
            let cursor = input.try_get_u128_le().ok()?;
            let is_whole = input.try_get_u8().ok()? != 0;
            let since = input.try_get_u128_le().ok()?;
            let index = Index(input.try_get_u64_le().ok()?);
            let hash = if machine_type.has_database { input.try_get_u64_le().ok()? } else { 0 };
            let cluster = ClusterState::decode(&mut input)?;
            let keys_since = if cluster.library_level >= LibraryLevel::SECOND {
                u64::from_le_bytes(input.try_into().ok()?)
            } else {
                matches!(input, [] | [1]).then_some(0)?
            };
            Some(Header {
                has_sessions: !input.is_empty(),
                keys_since: Index(keys_since),
                applied_index,
                cursor,
                since: (!is_whole).then_some(since),
                stamp: Stamp { index, hash },
                cluster,
            })
        };
        parse().ok_or(PartError::Damaged("a part has no header"))
    }

    /// Skips the rest of the saved snapshot (part) that is being read, and returns the number of
    /// bytes skipped.
    fn end_part(&mut self) -> Result<usize, PartError> {
        self.error.take().map_or(Ok(()), Err)?;
        let mut unread_bytes = 0;
        while !self.payload.is_empty() {
            unread_bytes += self.payload.len() - self.taken;
            self.next_block()?;
        }
        Ok(unread_bytes)
    }

    fn next_block(&mut self) -> Result<(), PartError> {
        self.read_file(HEAD_BYTES)?;
        let mut head = &self.payload[..];
        let length = head.get_u32_le() as usize;
        let crc = head.get_u32_le();
        if length > MAX_PAYLOAD_BYTES {
            return Err(PartError::Damaged("a block is too long"));
        }
        self.read_file(length)?;
        (self.part_crc, self.taken) = (checksum(self.part_crc, &self.payload), 0);
        if self.part_crc == crc {
            Ok(())
        } else {
            Err(PartError::Damaged("a block has a wrong checksum"))
        }
    }

    fn read_file(&mut self, length: usize) -> Result<(), PartError> {
        if self.offset + length as u64 > self.len_bytes {
            return Err(PartError::Damaged("it is truncated"));
        }
        self.payload.resize(length, 0);
        read_exact_at(self.file, self.offset, &mut self.payload).map_err(PartError::Disk)?;
        self.offset += length as u64;
        self.crc = crc32c::crc32c_append(self.crc, &self.payload);
        Ok(())
    }
}

fn check_all_read(unread_bytes: usize) -> Result<(), PartError> {
    if unread_bytes == 0 {
        return Ok(());
    }
    Err(PartError::Machine(io::Error::other(format!("it has left {unread_bytes} bytes unread"))))
}

impl<F: DiskFile> Read for SegmentReader<'_, F> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.error.is_none() && self.taken == self.payload.len() && !self.payload.is_empty() {
            self.error = self.next_block().err();
        }
        if self.error.is_some() {
            return Err(io::Error::other("the checkpoint cannot be read"));
        }
        let count = (&self.payload[self.taken..]).read(out)?;
        self.taken += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use tenure_disk::{Disk, MemoryDisk};

    use super::*;
    use crate::test_machine::Text;

    fn part(text: &str, index: u64, since: Option<u128>) -> Vec<u8> {
        let mut bytes = Vec::new();
        save(
            &State::new(Text(text.into()), Index(index)),
            since.map(|it| (Index(0), it)),
            &mut |block| bytes.write_all(block),
        )
        .expect("it is saved");
        bytes
    }

    fn load(bytes: &[u8]) -> Result<(String, u64), PartError> {
        let disk = MemoryDisk::new();
        disk.place("segment", bytes);
        let mut state = State::new(Text("old".into()), Index(0));
        SegmentReader::new(&disk.open("segment").expect("it is there"), bytes.len() as u64)
            .load(&mut state, Index(0))?;
        Ok((state.machine.downcast::<Text>().0, state.applied_index.0))
    }

    #[test]
    fn parts_may_overlap_and_span_blocks() {
        let parts = [
            part("abc", 3, None),
            part("ab", 2, Some(1)),
            part("abcde", 5, Some(2)),
            part("abcd", 4, Some(3)),
        ];
        assert_eq!(load(&parts.concat()).expect("it is intact"), ("abcde".into(), 5));
        for length in [MAX_PAYLOAD_BYTES - 8, 3 * MAX_PAYLOAD_BYTES] {
            let text = "x".repeat(length);
            assert_eq!(load(&part(&text, 1, None)).expect("it is intact"), (text, 1));
        }
    }

    #[test]
    fn corruption_is_reported_as_a_file_error_not_a_state_machine_error() {
        let bytes = part("abc", 3, None);
        for offset in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[offset] ^= 1;
            assert!(matches!(load(&flipped), Err(PartError::Damaged(_))), "byte {offset}");
            assert!(
                offset == 0 || matches!(load(&bytes[..offset]), Err(PartError::Damaged(_))),
                "{offset} bytes"
            );
        }
        assert!(matches!(load(&[0; 64]), Err(PartError::Damaged(_))));
    }
}
