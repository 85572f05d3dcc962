//! The on-disk format: segment headers, and the records that follow them, one for each batch.
//!
//! Everything that is read is parsed here and verified before it is used; a length is compared with
//! the available data before memory is allocated for it. All numbers are little-endian. The meaning
//! of a sequence of valid records is defined in `replay`.

use std::num::NonZeroU64;

use bytes::{Buf, Bytes};

use crate::types::{HardState, Position, Record};

/// The version of the on-disk format that this release reads and writes.
pub const FORMAT_VERSION: u32 = 3;
/// The maximum encoded size of a batch, including all headers, in bytes.
pub const MAX_BATCH_BYTES: u64 = 64 << 20;

/// The size of a segment header. The header fills a whole block, so that no sector (of up to 4096
/// bytes) contains both the header and records.
pub(crate) const SEGMENT_HEADER_BYTES: usize = 4096;
pub(crate) const BATCH_HEADER_BYTES: usize = 96;
pub(crate) const ENTRY_HEADER_BYTES: usize = 24;
/// The alignment of records within a segment, so that a search for records need not try every byte
/// offset.
pub(crate) const ALIGNMENT_BYTES: usize = 8;

/// The largest entry index or epoch (the count of times the log was opened) that is accepted from
/// the disk, so that incrementing one cannot overflow.
const MAX_COUNT: u64 = u64::MAX >> 1;

const MAGIC: [u8; 8] = *b"TenurLog";
const HAS_HARD_STATE: u8 = 1;

const _: () = assert!(BATCH_HEADER_BYTES.is_multiple_of(ALIGNMENT_BYTES));
const _: () = assert!(SEGMENT_HEADER_BYTES.is_multiple_of(ALIGNMENT_BYTES));
const _: () = assert!(MAX_BATCH_BYTES <= u32::MAX as u64, "a batch's length is stored in 32 bits");

/// The initial value of every checksum in a log. It is derived from the log's random salt, so that
/// a client cannot forge a record inside a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seed(u32);

impl Seed {
    pub(crate) fn new(salt: u64) -> Self {
        Self(crc32c::crc32c(&salt.to_le_bytes()))
    }

    fn checksum(self, bytes: &[u8]) -> u32 {
        crc32c::crc32c_append(self.0, bytes)
    }
}

/// The first block of a segment, with the state of the log when the segment was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) salt: u64,
    pub(crate) sequence: u64,
    /// The length of the file, which never changes while the file is a live segment.
    pub(crate) len_bytes: u64,
    pub(crate) epoch: u64,
    /// The offset at which the records of the previous segment end. All those records were synced
    /// before this header was written.
    pub(crate) previous_end: u64,
    /// The checksum of the previous segment's last record (or of its header, if it has no records).
    pub(crate) chain: u32,
    /// The last entry of the log when this segment was started.
    pub(crate) last: Position,
    pub(crate) hard_state: Option<HardState>,
}

/// An error from parsing a segment header.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BadHeader {
    /// The header is corrupt, for the given reason.
    Damaged(&'static str),
    /// The header is intact, but has this unsupported format version.
    Version(u32),
}

impl SegmentHeader {
    /// Encodes the header. Returns the whole block and its checksum.
    pub(crate) fn encode(&self) -> (Vec<u8>, u32) {
        let mut block = Vec::with_capacity(SEGMENT_HEADER_BYTES);
        block.extend_from_slice(&MAGIC);
        block.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        block.extend_from_slice(&self.chain.to_le_bytes());
        for number in [self.salt, self.sequence, self.len_bytes, self.epoch, self.previous_end] {
            block.extend_from_slice(&number.to_le_bytes());
        }
        block.extend_from_slice(&self.last.index.to_le_bytes());
        block.extend_from_slice(&self.last.term.to_le_bytes());
        put_hard_state(&mut block, self.hard_state);
        block.extend_from_slice(&u64::from(hard_state_flag(self.hard_state)).to_le_bytes());
        block.resize(SEGMENT_HEADER_BYTES - 4, 0);
        let checksum = Seed::new(self.salt).checksum(&block);
        block.extend_from_slice(&checksum.to_le_bytes());
        (block, checksum)
    }

    /// Parses and verifies a header block. Returns the header and its checksum. The first record of
    /// the segment must contain that checksum.
    pub(crate) fn parse(block: &[u8; SEGMENT_HEADER_BYTES]) -> Result<(Self, u32), BadHeader> {
        let mut rest = &block[..];
        if rest.copy_to_bytes(MAGIC.len()) != MAGIC[..] {
            return Err(BadHeader::Damaged("invalid segment magic number"));
        }
        let version = rest.get_u32_le();
        let chain = rest.get_u32_le();
        let salt = rest.get_u64_le();
        let checksum = u32_at(block, SEGMENT_HEADER_BYTES - 4);
        if Seed::new(salt).checksum(&block[..SEGMENT_HEADER_BYTES - 4]) != checksum {
            return Err(BadHeader::Damaged("segment header checksum mismatch"));
        }
        // The checksum comes first, so that a damaged version is not taken for a newer format.
        if version != FORMAT_VERSION {
            return Err(BadHeader::Version(version));
        }
        let sequence = rest.get_u64_le();
        let len_bytes = rest.get_u64_le();
        let epoch = rest.get_u64_le();
        let previous_end = rest.get_u64_le();
        let last = Position { index: rest.get_u64_le(), term: rest.get_u64_le() };
        if last.index > MAX_COUNT || epoch > MAX_COUNT {
            return Err(BadHeader::Damaged("a field of the segment header is out of range"));
        }
        let current_term = rest.get_u64_le();
        let voted_for = rest.get_u64_le();
        let has_hard_state = rest.get_u64_le() == u64::from(HAS_HARD_STATE);
        let hard_state = parse_hard_state(has_hard_state, current_term, voted_for);
        Ok((
            Self { salt, sequence, len_bytes, epoch, previous_end, chain, last, hard_state },
            checksum,
        ))
    }
}

/// The type of a record, which determines its effect on the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum BatchKind {
    /// A record written each time the log is opened; its `position` is the log's last entry. It
    /// increments the epoch, a counter in every record that tells new records from stale ones.
    Open = 1,
    /// Appends the record's entries after the entry `position` in its header, replacing any
    /// existing entries after that one.
    Append = 2,
    /// Discards the log's entries up to and including the entry `position` in the record's header.
    Compact = 3,
    /// Removes all entries. The log continues after the index and term in the header's `position`.
    Reset = 4,
    /// Marks the segment as full, and shows that a next segment exists. Does not change the log.
    Full = 5,
}

impl BatchKind {
    fn parse(byte: u8) -> Option<Self> {
        let all = [Self::Open, Self::Append, Self::Compact, Self::Reset, Self::Full];
        all.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// The header of a record, which is one batch as written to a segment. The header has its own
/// checksum, so that even if the body is torn, recovery can trust its `synced_offset`: how much of
/// the segment had been synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchHeader {
    pub(crate) kind: BatchKind,
    /// The checksum of the previous record, or of the segment header for the first record of a
    /// segment.
    pub(crate) chain: u32,
    /// The sequence number of the segment that contains this record.
    pub(crate) segment: u64,
    /// The byte offset of this record in its segment.
    pub(crate) offset: u64,
    pub(crate) epoch: u64,
    /// Everything before this offset in the segment was known to be synced when this record was
    /// written.
    pub(crate) synced_offset: u64,
    /// The hard state after this record.
    pub(crate) hard_state: Option<HardState>,
    pub(crate) position: Position,
    /// The highest index that was known to be committed when this record was written.
    pub(crate) commit_index: u64,
    pub(crate) entry_count: u32,
    /// The length of the whole record in bytes, including the header and padding.
    pub(crate) length: u32,
    pub(crate) body_checksum: u32,
}

impl BatchHeader {
    fn encode_into(&self, bytes: &mut Vec<u8>, seed: Seed) {
        let start = bytes.len();
        bytes.extend_from_slice(&self.body_checksum.to_le_bytes());
        bytes.extend_from_slice(&self.chain.to_le_bytes());
        bytes.extend_from_slice(&self.length.to_le_bytes());
        bytes.extend_from_slice(&[self.kind as u8, hard_state_flag(self.hard_state), 0, 0]);
        for number in [self.segment, self.offset, self.epoch, self.synced_offset] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        put_hard_state(bytes, self.hard_state);
        bytes.extend_from_slice(&self.position.index.to_le_bytes());
        bytes.extend_from_slice(&self.position.term.to_le_bytes());
        bytes.extend_from_slice(&self.commit_index.to_le_bytes());
        bytes.extend_from_slice(&self.entry_count.to_le_bytes());
        let checksum = seed.checksum(&bytes[start..]);
        bytes.extend_from_slice(&checksum.to_le_bytes());
    }

    /// Parses the record header at the start of `bytes`, which were read at `offset` of `segment`
    /// and must be at least `BATCH_HEADER_BYTES` long.
    ///
    /// Returns the header and its checksum, or `None` unless the bytes are a valid header that was
    /// written for this segment and offset.
    pub(crate) fn parse(
        bytes: &[u8],
        seed: Seed,
        segment: u64,
        offset: u64,
    ) -> Option<(Self, u32)> {
        // Check the segment and offset first: that is cheap, and rejects nearly everything that is
        // not a record written here, such as the old content of a recycled file.
        if u64_at(bytes, 16) != segment || u64_at(bytes, 24) != offset {
            return None;
        }
        let checksum = u32_at(bytes, BATCH_HEADER_BYTES - 4);
        if seed.checksum(&bytes[..BATCH_HEADER_BYTES - 4]) != checksum {
            return None;
        }
        let length = u32_at(bytes, 8);
        let well_formed = length as usize >= BATCH_HEADER_BYTES
            && (length as usize).is_multiple_of(ALIGNMENT_BYTES)
            && u64::from(length) <= MAX_BATCH_BYTES
            && u64_at(bytes, 64) <= MAX_COUNT;
        if !well_formed {
            return None;
        }
        let header = Self {
            body_checksum: u32_at(bytes, 0),
            chain: u32_at(bytes, 4),
            length,
            kind: BatchKind::parse(bytes[12])?,
            segment,
            offset,
            epoch: u64_at(bytes, 32),
            synced_offset: u64_at(bytes, 40),
            hard_state: parse_hard_state(
                bytes[13] == HAS_HARD_STATE,
                u64_at(bytes, 48),
                u64_at(bytes, 56),
            ),
            position: Position { index: u64_at(bytes, 64), term: u64_at(bytes, 72) },
            commit_index: u64_at(bytes, 80),
            entry_count: u32_at(bytes, 88),
        };
        Some((header, checksum))
    }

    /// Whether `bytes` look like a partly written record header: its segment, offset and epoch (the
    /// count of times the log was opened) have the given values. The checksum is not verified.
    pub(crate) fn is_trace(bytes: &[u8], segment: u64, offset: u64, epoch: u64) -> bool {
        u64_at(bytes, 16) == segment && u64_at(bytes, 24) == offset && u64_at(bytes, 32) == epoch
    }

    /// The offset just after this record, where the next record begins.
    pub(crate) fn end(&self) -> u64 {
        self.offset + u64::from(self.length)
    }

    /// Verifies the body of this record and returns its entries, or `None` if the body is corrupt.
    pub(crate) fn parse_body(&self, mut body: Bytes, seed: Seed) -> Option<Vec<Record>> {
        if seed.checksum(&body) != self.body_checksum {
            return None;
        }
        let count = self.entry_count as usize;
        if count > body.len() / ENTRY_HEADER_BYTES {
            return None;
        }
        let mut entries = Vec::with_capacity(count);
        for place in 1..=u64::from(self.entry_count) {
            if body.len() < ENTRY_HEADER_BYTES {
                return None;
            }
            let term = body.get_u64_le();
            let time = body.get_u64_le();
            let length = body.get_u32_le() as usize;
            let kind = body.get_u8();
            body.advance(3);
            if length > body.len() {
                return None;
            }
            let index = self.position.index.checked_add(place)?;
            entries.push(Record { index, term, time, kind, data: body.split_to(length) });
        }
        (body.len() < ALIGNMENT_BYTES).then_some(entries)
    }
}

/// The encoded length of a record with these entries, including headers and padding.
pub(crate) fn batch_length(entries: &[Record]) -> u64 {
    let entries: u64 =
        entries.iter().map(|entry| ENTRY_HEADER_BYTES as u64 + entry.data.len() as u64).sum();
    (BATCH_HEADER_BYTES as u64 + entries).next_multiple_of(ALIGNMENT_BYTES as u64)
}

/// A reusable buffer for encoding records, so that an append does not allocate.
#[derive(Debug, Default)]
pub(crate) struct BatchBuffer {
    bytes: Vec<u8>,
    header: Vec<u8>,
}

/// The capacity to which the encoding buffer shrinks after a larger batch.
const KEPT_BUFFER_BYTES: usize = 4 << 20;

impl BatchBuffer {
    /// Encodes a record of `entries` with `header`, whose entry count, length and body checksum are
    /// filled in here. Returns the bytes of the record and the checksum of its header.
    pub(crate) fn encode(
        &mut self,
        header: BatchHeader,
        entries: &[Record],
        seed: Seed,
    ) -> (&[u8], u32) {
        let length = batch_length(entries);
        assert!(length <= MAX_BATCH_BYTES, "a batch is no longer than its length field can say");
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BUFFER_BYTES.max(length as usize));
        self.bytes.resize(BATCH_HEADER_BYTES, 0);
        for entry in entries {
            self.bytes.extend_from_slice(&entry.term.to_le_bytes());
            self.bytes.extend_from_slice(&entry.time.to_le_bytes());
            self.bytes.extend_from_slice(&(entry.data.len() as u32).to_le_bytes());
            self.bytes.extend_from_slice(&[entry.kind, 0, 0, 0]);
            self.bytes.extend_from_slice(&entry.data);
        }
        self.bytes.resize(length as usize, 0);
        let header = BatchHeader {
            entry_count: entries.len() as u32,
            length: length as u32,
            body_checksum: seed.checksum(&self.bytes[BATCH_HEADER_BYTES..]),
            ..header
        };
        self.header.clear();
        header.encode_into(&mut self.header, seed);
        self.bytes[..BATCH_HEADER_BYTES].copy_from_slice(&self.header);
        (&self.bytes, u32_at(&self.header, BATCH_HEADER_BYTES - 4))
    }
}

fn hard_state_flag(hard_state: Option<HardState>) -> u8 {
    if hard_state.is_some() { HAS_HARD_STATE } else { 0 }
}

fn put_hard_state(bytes: &mut Vec<u8>, hard_state: Option<HardState>) {
    let current_term = hard_state.map_or(0, |state| state.current_term);
    let voted_for = hard_state.and_then(|state| state.voted_for).map_or(0, NonZeroU64::get);
    bytes.extend_from_slice(&current_term.to_le_bytes());
    bytes.extend_from_slice(&voted_for.to_le_bytes());
}

fn parse_hard_state(present: bool, current_term: u64, voted_for: u64) -> Option<HardState> {
    present.then(|| HardState { current_term, voted_for: NonZeroU64::new(voted_for) })
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    (&bytes[at..at + 4]).get_u32_le()
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    (&bytes[at..at + 8]).get_u64_le()
}

#[cfg(test)]
mod tests {
    use tenure_format_samples::{assert_unchanged, each_variant};

    use super::*;

    #[test]
    fn the_bytes_of_a_segment_change_only_with_its_version() {
        let hard_state = Some(HardState { current_term: 1, voted_for: NonZeroU64::new(2) });
        let position = Position { index: 3, term: 4 };
        let segment = SegmentHeader {
            salt: 5,
            sequence: 6,
            len_bytes: 7,
            epoch: 8,
            previous_end: 9,
            chain: 10,
            last: position,
            hard_state,
        };
        let mut parts = vec![segment.encode().0];
        let entry = Record { index: 4, term: 4, time: 11, kind: 1, data: "command".into() };
        for kind in each_variant![
            BatchKind::Open => BatchKind::Open,
            BatchKind::Append => BatchKind::Append,
            BatchKind::Compact => BatchKind::Compact,
            BatchKind::Reset => BatchKind::Reset,
            BatchKind::Full => BatchKind::Full,
        ] {
            let is_append = kind == BatchKind::Append;
            let header = BatchHeader {
                kind,
                chain: 12,
                segment: 13,
                offset: 14,
                epoch: 15,
                synced_offset: 16,
                hard_state: if is_append { hard_state } else { None },
                position,
                commit_index: 17,
                entry_count: 0,
                length: 0,
                body_checksum: 0,
            };
            let entries = if is_append { std::slice::from_ref(&entry) } else { &[] };
            parts.push(BatchBuffer::default().encode(header, entries, Seed::new(5)).0.to_vec());
        }
        assert_unchanged("log", FORMAT_VERSION, parts);
    }
}
