//! The small file that lists the files of a checkpoint with their checksums, and the last entry
//! that it includes.
//!
//! It is a [`SmallFile`]. Its body:
//!
//! ```text
//! size  what (integers little endian)
//!    8  index of the last entry included
//!    8  its term
//!    8  its time, by the cluster's clock, in microseconds
//!    4  number of segments, from 1
//! 44 n  the segments in the order of their parts, the one that was written for this checkpoint last
//!          8  index, and
//!          8  term, of the checkpoint that it was written for: its name
//!         16  the cursor that it ends with
//!          8  its length in bytes
//!          4  CRC32C of it
//!    4  number of data files
//! 36 n  the data files, ascending by id: its id (8), cursor (16), length in bytes (8) and CRC32C (4)
//!    …  the configuration in force there
//! ```

use bytes::{Buf, BufMut, TryGetError};
use tenure_disk::{FrameError, SmallFile};
use tenure_raft::{ClusterTime, EntryId, Index, Snapshot, Term};

use crate::checkpoint::files::{DataFile, Listed};
use crate::checkpoint::segments::{MAX_SEGMENTS, Segment};
use crate::log::record::{decode_configuration, encode_configuration};
use crate::machine::FileId;

const FORMAT: SmallFile = SmallFile { magic: b"TENUREMF", version: 7 };

/// What a manifest says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Manifest {
    pub(crate) snapshot: Snapshot,
    /// Never empty.
    pub(crate) segments: Vec<Segment>,
    /// The state machine's files, ascending by id.
    pub(crate) files: Vec<DataFile>,
}

/// Why the bytes are not a manifest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum ManifestError {
    /// They are damaged, or were written by another version.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// They contradict each other.
    #[error("the manifest is inconsistent")]
    Invalid,
}

impl Manifest {
    /// The segments that a member lacks if it has a checkpoint up to `above`. The last one is
    /// always included, because it describes the state.
    pub(crate) fn segments_above(&self, above: Index) -> &[Segment] {
        let held = self.segments.partition_point(|segment| segment.last_included.index <= above);
        &self.segments[held.min(self.segments.len() - 1)..]
    }

    /// The data files that such a member lacks.
    pub(crate) fn files_above(&self, above: Index) -> impl Iterator<Item = &DataFile> + Clone {
        let held = self.segments.len() - self.segments_above(above).len();
        let cursor = held.checked_sub(1).map(|last| self.segments[last].cursor);
        self.files
            .iter()
            .filter(|file| !file.is_withheld)
            .filter(move |file| cursor.is_none_or(|cursor| file.cursor > cursor))
    }

    /// The data files and the segments, ascending by name.
    pub(crate) fn listed(&self) -> impl Iterator<Item = Listed> {
        self.files.iter().map(DataFile::listed).chain(self.segments.iter().map(Segment::listed))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_entry_id(self.snapshot.last_included, &mut out);
        out.put_u64_le(self.snapshot.time.0);
        out.put_u32_le(self.segments.len() as u32);
        for segment in &self.segments {
            put_entry_id(segment.last_included, &mut out);
            out.put_u128_le(segment.cursor);
            out.put_u64_le(segment.len_bytes);
            out.put_u32_le(segment.crc);
        }
        out.put_u32_le(self.files.len() as u32);
        for file in &self.files {
            out.put_u64_le(file.id.0);
            out.put_u128_le(file.cursor);
            out.put_u64_le(file.len_bytes);
            out.put_u32_le(file.crc);
        }
        out.extend_from_slice(&encode_configuration(&self.snapshot.configuration));
        FORMAT.encode(&out)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Manifest, ManifestError> {
        let mut body = FORMAT.decode(bytes)?;
        let (last_included, time, segments) =
            parse(&mut body).map_err(|_| ManifestError::Invalid)?;
        let files = parse_files(&mut body).map_err(|_| ManifestError::Invalid)?;
        let configuration = decode_configuration(body).map_err(|_| ManifestError::Invalid)?;
        let names_itself = segments.last().is_some_and(|last| last.last_included == last_included);
        let is_possible =
            names_itself && time <= ClusterTime::LIMIT && segments.len() <= MAX_SEGMENTS;
        if !is_possible
            || !segments.is_sorted_by(follows)
            || !files.is_sorted_by(|one, next| one.id < next.id)
        {
            return Err(ManifestError::Invalid);
        }
        Ok(Manifest { snapshot: Snapshot { last_included, time, configuration }, segments, files })
    }
}

/// The entry and its time, and the segments.
fn parse(body: &mut &[u8]) -> Result<(EntryId, ClusterTime, Vec<Segment>), TryGetError> {
    let last_included = take_entry_id(body)?;
    let time = ClusterTime(body.try_get_u64_le()?);
    let mut segments = Vec::new();
    // Memory is allocated only for segments that exist, whatever the count says.
    for _ in 0..body.try_get_u32_le()? {
        segments.push(Segment {
            last_included: take_entry_id(body)?,
            cursor: body.try_get_u128_le()?,
            len_bytes: body.try_get_u64_le()?,
            crc: body.try_get_u32_le()?,
        });
    }
    Ok((last_included, time, segments))
}

fn parse_files(body: &mut &[u8]) -> Result<Vec<DataFile>, TryGetError> {
    let mut files = Vec::new();
    for _ in 0..body.try_get_u32_le()? {
        files.push(DataFile {
            id: FileId(body.try_get_u64_le()?),
            cursor: body.try_get_u128_le()?,
            len_bytes: body.try_get_u64_le()?,
            crc: body.try_get_u32_le()?,
            is_withheld: false,
        });
    }
    Ok(files)
}

fn follows(segment: &Segment, next: &Segment) -> bool {
    segment.last_included.index < next.last_included.index && segment.cursor <= next.cursor
}

fn put_entry_id(id: EntryId, out: &mut Vec<u8>) {
    out.put_u64_le(id.index.0);
    out.put_u64_le(id.term.0);
}

fn take_entry_id(input: &mut &[u8]) -> Result<EntryId, TryGetError> {
    Ok(EntryId::new(Index(input.try_get_u64_le()?), Term(input.try_get_u64_le()?)))
}

#[cfg(test)]
mod tests;
