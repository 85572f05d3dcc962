//! etcd's write-ahead log: segment files that consist of frames, with one running checksum across
//! all segments.
//!
//! ```text
//! frame  = length:u64 record padding
//! record = protobuf of type, CRC-32C of the data of all records so far, and data
//! ```
//!
//! The length is little endian. If its top bit is set, bits 56 to 58 hold the number of padding
//! bytes, which align the frame to 8 bytes.

use std::io::{self, Read};

use bytes::Bytes;
use prost::Message;

use super::raftpb::{ConfState, Entry, HardState};

const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const STATE: i64 = 3;
const CHECKSUM: i64 = 4;
const SNAPSHOT: i64 = 5;

const LENGTH_MASK: u64 = (1 << 56) - 1;
/// Maximum size of a record. It exceeds the largest request that a member accepts.
const MAX_RECORD_BYTES: u64 = 64 << 20;
/// The size of a sector, the unit that a disk writes completely or not at all.
const SECTOR_BYTES: u64 = 512;

#[derive(Clone, PartialEq, Message)]
struct RawRecord {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

/// The member and cluster that a WAL belongs to. etcd stores the cluster id nowhere else.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Metadata {
    /// The id of the member.
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    /// The id of the member's cluster.
    #[prost(uint64, tag = "2")]
    pub cluster_id: u64,
}

/// A WAL record which notes that a snapshot file was written.
#[derive(Clone, PartialEq, Message)]
pub struct SnapshotMark {
    /// The index of the snapshot's last entry.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The term of the snapshot's last entry.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The membership at the snapshot. etcd records it from 3.5 on.
    #[prost(message, optional, tag = "3")]
    pub conf_state: Option<ConfState>,
}

/// A record of etcd's WAL.
#[derive(Clone, PartialEq, Debug)]
pub enum Record {
    /// The member id and the cluster id, which etcd writes at the beginning of each segment.
    Metadata(Metadata),
    /// A log entry, which replaces any earlier entries from its index on.
    Entry(Entry),
    /// Raft's hard state, which supersedes any earlier one.
    State(HardState),
    /// A note that a snapshot file was written.
    Snapshot(SnapshotMark),
}

/// An error in reading a WAL segment.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// Reading the file has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The record at this byte offset is corrupt.
    #[error("the record at offset {0} is damaged")]
    Damaged(u64),
    /// A record is intact but has an unknown type, as if a newer etcd had written it.
    #[error("the record at offset {offset} has the unknown type {kind}")]
    UnknownType {
        /// The byte offset of the record in its segment.
        offset: u64,
        /// The type number of the record.
        kind: i64,
    },
}

/// The way a WAL segment ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The segment ends after a complete record.
    Clean,
    /// The segment ends in an incomplete record at this byte offset. In the last segment, a crash
    /// may have interrupted the write.
    Torn(u64),
    /// The segment has a gap of zeros at this byte offset, followed by more data. The cause is an
    /// interrupted long write, or a lost sector.
    Gap(u64),
}

/// A reader for the segments of one WAL, which must be read in order.
#[derive(Default, Debug)]
pub struct Reader {
    /// The running checksum, or `None` until the first segment has supplied the initial value.
    crc: Option<u32>,
}

impl Reader {
    /// Reads the next segment, passes each record to `take`, and returns how the segment ends.
    ///
    /// # Errors
    ///
    /// Fails if `input` cannot be read, or if a record is corrupt or has an unknown type.
    pub fn read_segment(
        &mut self,
        input: &mut dyn Read,
        take: &mut dyn FnMut(Record),
    ) -> Result<End, WalError> {
        let mut offset = 0;
        loop {
            let Ok(header) = <[u8; 8]>::try_from(read_up_to(input, 8)?) else {
                return Ok(End::Clean);
            };
            let header = u64::from_le_bytes(header);
            if header == 0 {
                return Ok(if has_data(input)? { End::Gap(offset) } else { End::Clean });
            }
            let len = header & LENGTH_MASK;
            let padding = if header >> 63 == 1 { header >> 56 & 7 } else { 0 };
            if len > MAX_RECORD_BYTES {
                return Err(WalError::Damaged(offset));
            }
            let frame = Bytes::from(read_up_to(input, len + padding)?);
            if (frame.len() as u64) < len + padding {
                return Ok(End::Torn(offset));
            }
            let Some(record) = self.verify(frame.slice(..len as usize)) else {
                if !has_empty_sector(offset + 8, &frame) {
                    return Err(WalError::Damaged(offset));
                }
                return Ok(if has_data(input)? { End::Gap(offset) } else { End::Torn(offset) });
            };
            let damaged = |_| WalError::Damaged(offset);
            match record.kind {
                METADATA => take(Record::Metadata(Message::decode(record.data).map_err(damaged)?)),
                ENTRY => take(Record::Entry(Message::decode(record.data).map_err(damaged)?)),
                STATE => take(Record::State(Message::decode(record.data).map_err(damaged)?)),
                SNAPSHOT => take(Record::Snapshot(Message::decode(record.data).map_err(damaged)?)),
                CHECKSUM => {}
                kind => return Err(WalError::UnknownType { offset, kind }),
            }
            offset += 8 + len + padding;
        }
    }

    /// Decodes a record and advances the running checksum. Returns `None` if the record is
    /// malformed or its checksum does not match.
    fn verify(&mut self, bytes: Bytes) -> Option<RawRecord> {
        let record = RawRecord::decode(bytes).ok()?;
        let before = self.crc.or((record.kind == CHECKSUM).then_some(record.crc))?;
        if crc32c::crc32c_append(before, &record.data) != record.crc {
            return None;
        }
        self.crc = Some(record.crc);
        Some(record)
    }
}

/// Returns the member and cluster that a segment belongs to, or `None` if the beginning of the
/// segment is damaged.
pub(crate) fn owner_of(segment: impl Read) -> Option<Metadata> {
    let mut owner = None;
    let _ = Reader::default().read_segment(&mut segment.take(SECTOR_BYTES), &mut |record| {
        if let Record::Metadata(metadata) = record {
            owner = Some(metadata);
        }
    });
    owner
}

/// Reads `len` bytes, or fewer at the end of the input. The buffer grows with the data, so a
/// corrupt `len` cannot cause a large allocation.
fn read_up_to(input: &mut dyn Read, len: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(len.min(64 << 10) as usize);
    input.take(len).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Whether the rest of the input contains a nonzero byte.
fn has_data(input: &mut dyn Read) -> io::Result<bool> {
    let mut buffer = vec![0; 64 << 10];
    let zeros = vec![0; 64 << 10];
    while let count @ 1.. = input.read(&mut buffer)? {
        if buffer[..count] != zeros[..count] {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether `bytes`, which start at `offset` in the file, are all zeros within some sector. Such a
/// sector was preallocated and never written.
fn has_empty_sector(offset: u64, bytes: &[u8]) -> bool {
    let first_len = (SECTOR_BYTES - offset % SECTOR_BYTES) as usize;
    let (first, rest) = bytes.split_at(first_len.min(bytes.len()));
    [first]
        .into_iter()
        .chain(rest.chunks(SECTOR_BYTES as usize))
        .any(|part| part.iter().all(|&byte| byte == 0))
}

/// Encodes records as the first segment of a WAL.
pub fn encode_segment(records: &[Record]) -> Vec<u8> {
    let records = records.iter().map(|record| match record {
        Record::Metadata(metadata) => (METADATA, metadata.encode_to_vec()),
        Record::Entry(entry) => (ENTRY, entry.encode_to_vec()),
        Record::State(state) => (STATE, state.encode_to_vec()),
        Record::Snapshot(mark) => (SNAPSHOT, mark.encode_to_vec()),
    });
    let mut out = Vec::new();
    let mut crc = 0;
    for (kind, data) in [(CHECKSUM, Vec::new())].into_iter().chain(records) {
        crc = crc32c::crc32c_append(crc, &data);
        let record = RawRecord { kind, crc, data: data.into() }.encode_to_vec();
        let len = record.len() as u64;
        let padding = record.len().next_multiple_of(8) - record.len();
        out.extend(
            if padding == 0 { len } else { len | (0x80 | padding as u64) << 56 }.to_le_bytes(),
        );
        out.extend(record.into_iter().chain(std::iter::repeat_n(0, padding)));
    }
    out
}

/// Returns the file name of the segment with this sequence number and first index.
pub(crate) fn segment_name(sequence: u64, index: u64) -> String {
    format!("{sequence:016x}-{index:016x}.wal")
}

/// Parses the sequence number from a segment's file name. Returns `None` for any other name.
pub(crate) fn sequence_of(name: &str) -> Option<u64> {
    let (sequence, index) = name.strip_suffix(".wal")?.split_once('-')?;
    u64::from_str_radix(index, 16).and(u64::from_str_radix(sequence, 16)).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn entries() -> Vec<Record> {
        let entry = |index| Entry { kind: 0, term: 2, index, data: vec![7; 701].into() };
        (1..=4).map(|index| Record::Entry(entry(index))).collect()
    }

    fn read(mut bytes: &[u8]) -> (Vec<Record>, Result<End, WalError>) {
        let mut records = Vec::new();
        let end = Reader::default().read_segment(&mut bytes, &mut |record| records.push(record));
        (records, end)
    }

    #[test]
    fn a_torn_write_is_distinguished_from_damage() {
        let segment = [encode_segment(&entries()), vec![0; 2_000]].concat();
        assert!(matches!(read(&segment), (records, Ok(End::Clean)) if records == entries()));
        let with = |range: std::ops::Range<usize>, byte| {
            let mut segment = segment.clone();
            segment[range].fill(byte);
            let (records, end) = read(&segment);
            (records.len(), end.ok())
        };
        assert!(matches!(with(2_560..4_000, 0), (3, Some(End::Torn(_)))));
        assert!(matches!(with(1_024..1_536, 0), (1, Some(End::Gap(_)))));
        assert_eq!(with(2_560..2_561, 8), (3, None));
    }

    #[test]
    fn a_segment_must_continue_the_checksum() {
        let segment = encode_segment(&entries());
        let mut reader = Reader::default();
        assert!(reader.read_segment(&mut &segment[..], &mut drop).is_ok());
        assert!(matches!(
            reader.read_segment(&mut &segment[..], &mut drop),
            Err(WalError::Damaged(0))
        ));
    }

    proptest! {
        #[test]
        fn a_changed_byte_never_yields_another_entry(at in 0..2_900_usize, flip in 1..=u8::MAX) {
            let mut segment = encode_segment(&entries());
            segment[at] ^= flip;
            let (records, _) = read(&segment);
            // The checksum does not cover the type of a record, so an entry may turn into another
            // kind of record.
            let is_written = |record: &Record| {
                !matches!(record, Record::Entry(_)) || entries().contains(record)
            };
            prop_assert!(records.iter().all(is_written));
        }
    }
}
