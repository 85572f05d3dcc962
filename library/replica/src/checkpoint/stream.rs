//! The transfer format of a checkpoint: one byte stream with the files that the follower lacks.
//!
//! ```text
//! stream = (header data-file)… segment…                              numbers are little endian
//! header = "TENUREDF" cursor:16 length:8 file_crc:4 header_crc:4      no segment begins like this
//! ```

use bytes::{Buf, BufMut};
use tenure_raft::Index;

use crate::checkpoint::files::{DataFile, ListedFile};
use crate::checkpoint::manifest::Manifest;
use crate::machine::FileId;

const MAGIC: &[u8; 8] = b"TENUREDF";
pub(crate) const HEADER_BYTES: usize = 40;

/// A section of the byte stream in which a checkpoint is sent to a follower: the header of a data
/// file, or the contents of a file.
#[derive(Clone, Copy)]
pub(crate) enum Section {
    Header(DataFile),
    File(ListedFile),
}

impl Section {
    pub(crate) fn len_bytes(&self) -> u64 {
        match self {
            Section::Header(_) => HEADER_BYTES as u64,
            Section::File(file) => file.len_bytes,
        }
    }
}

/// A byte range within one file or file header of a checkpoint that is sent to a follower.
pub(crate) struct Piece {
    pub(crate) section: Section,
    pub(crate) within: u64,
    pub(crate) len: u64,
}

/// Returns the byte ranges of files and headers that make up one chunk of a checkpoint's transfer,
/// and whether the chunk is the last. The chunk has at most `max_bytes`, from `offset` in the
/// transfer. The receiving follower's own checkpoint ends at the index `above`.
pub(crate) fn pieces_at(
    manifest: &Manifest,
    above: Index,
    mut offset: u64,
    mut max_bytes: u64,
) -> (Vec<Piece>, bool) {
    let files = manifest
        .files_above(above)
        .flat_map(|file| [Section::Header(*file), Section::File(file.listed())]);
    let segments =
        manifest.segments_above(above).iter().map(|segment| Section::File(segment.listed()));
    let mut pieces = Vec::new();
    for section in files.chain(segments) {
        let within = offset.min(section.len_bytes());
        let len = (section.len_bytes() - within).min(max_bytes);
        (offset, max_bytes) = (offset - within, max_bytes - len);
        pieces.extend((len > 0).then_some(Piece { section, within, len }));
        if within + len < section.len_bytes() {
            return (pieces, false);
        }
    }
    (pieces, true)
}

pub(crate) fn encode_header(file: &DataFile) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    out.put_u128_le(file.cursor);
    out.put_u64_le(file.len_bytes);
    out.put_u32_le(file.crc);
    out.put_u32_le(crc32c::crc32c(&out));
    out
}

/// Decodes [`HEADER_BYTES`] bytes as the header of a data file, whose id is left at 0. Returns
/// `None` if the bytes are not a valid header.
pub(crate) fn decode_header(bytes: &[u8]) -> Option<DataFile> {
    let mut rest = bytes.strip_prefix(MAGIC)?;
    let file = DataFile {
        id: FileId(0),
        cursor: rest.get_u128_le(),
        len_bytes: rest.get_u64_le(),
        crc: rest.get_u32_le(),
        is_withheld: false,
    };
    (encode_header(&file) == bytes).then_some(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_with_any_flipped_bit_is_rejected() {
        let file = DataFile { id: FileId(0), cursor: 1, len_bytes: 2, crc: 3, is_withheld: false };
        let header = encode_header(&file);
        assert_eq!(decode_header(&header), Some(file));
        for bit in 0..8 * HEADER_BYTES {
            let mut flipped = header.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode_header(&flipped), None, "bit {bit}");
        }
    }
}
