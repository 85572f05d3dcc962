//! The manifest: a small file that lists the files of a checkpoint with their checksums, and names
//! the last entry that the checkpoint includes.
//!
//! A manifest is a [`SmallFile`] with this body:
//!
//! ```text
//! size  field (integers are little endian)
//!    1  the library level of the last segment; only in version 8, which is for levels above 1
//!    8  index of the last included entry
//!    8  term of that entry
//!    8  cluster time of that entry, in microseconds
//!    4  number of segments, at least 1
//! 44 n  the segments, oldest first; the last was written for this checkpoint
//!          8  index, and
//!          8  term, of the checkpoint that the segment was written for (its name)
//!         16  cursor at the end of the segment
//!          8  length in bytes
//!          4  CRC32C of the segment
//!    4  number of data files
//! 36 n  the data files, ascending by id: id (8), cursor (16), length in bytes (8), CRC32C (4)
//!    …  the configuration in force at the last included entry
//! ```

use bytes::{Buf, BufMut, TryGetError};
use tenure_disk::{FrameError, SmallFile};
use tenure_raft::{ClusterTime, EntryId, Index, Snapshot, Term};

use crate::LibraryLevel;
use crate::checkpoint::files::{DataFile, ListedFile};
use crate::checkpoint::segments::{MAX_SEGMENTS, Segment};
use crate::log::record::{decode_configuration, encode_configuration};
use crate::machine::FileId;

const FORMAT: SmallFile = SmallFile { magic: b"TENUREMF", version: 8 };
const FORMAT_OF_FIRST_LEVEL: SmallFile = SmallFile { version: 7, ..FORMAT };

/// The contents of a manifest: a checkpoint's metadata and the list of its files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Manifest {
    pub(crate) snapshot: Snapshot,
    /// The library level, which determines the layout of the segments.
    pub(crate) library_level: LibraryLevel,
    /// The checkpoint's segment files, oldest first: a whole state, followed by any increments.
    /// Never empty.
    pub(crate) segments: Vec<Segment>,
    /// The state machine's files, ascending by id.
    pub(crate) files: Vec<DataFile>,
}

/// An error in decoding a manifest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum ManifestError {
    /// The file is corrupt, or has another format version.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The checksum is valid, but the body is malformed or inconsistent.
    #[error("the manifest is inconsistent")]
    Invalid,
}

impl Manifest {
    /// Returns the segments to send to a member whose own checkpoint ends at index `above`. The
    /// last segment is always included, because its header describes the state.
    ///
    /// A machine without incremental snapshots, whose cursor is 0, always gets all segments.
    pub(crate) fn segments_above(&self, above: Index) -> &[Segment] {
        if self.segments.last().is_some_and(|last| last.cursor == 0) {
            return &self.segments;
        }
        let held = self.segments.partition_point(|segment| segment.last_included.index <= above);
        &self.segments[held.min(self.segments.len() - 1)..]
    }

    /// Returns the data files to send to a member whose own checkpoint ends at index `above`.
    pub(crate) fn files_above(&self, above: Index) -> impl Iterator<Item = &DataFile> + Clone {
        let held = self.segments.len() - self.segments_above(above).len();
        let cursor = held.checked_sub(1).map(|last| self.segments[last].cursor);
        self.files
            .iter()
            .filter(|file| !file.is_withheld)
            .filter(move |file| cursor.is_none_or(|cursor| file.cursor > cursor))
    }

    /// Returns all files of the checkpoint in the order of `FileName`: data files, then segments.
    pub(crate) fn listed(&self) -> impl Iterator<Item = ListedFile> {
        self.files.iter().map(DataFile::listed).chain(self.segments.iter().map(Segment::listed))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let is_first_level = self.library_level == LibraryLevel::FIRST;
        let mut out = Vec::from_iter((!is_first_level).then_some(self.library_level.0));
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
        if is_first_level { FORMAT_OF_FIRST_LEVEL } else { FORMAT }.encode(&out)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Manifest, ManifestError> {
        let (library_level, mut body) = if let Ok(body) = FORMAT_OF_FIRST_LEVEL.decode(bytes) {
            (LibraryLevel::FIRST, body)
        } else {
            let (level, body) =
                FORMAT.decode(bytes)?.split_first().ok_or(ManifestError::Invalid)?;
            (LibraryLevel(*level), body)
        };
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
        Ok(Manifest {
            snapshot: Snapshot { last_included, time, configuration },
            library_level,
            segments,
            files,
        })
    }
}

/// Parses the start of a manifest's body: the last included entry, its time, and the segments.
fn parse(body: &mut &[u8]) -> Result<(EntryId, ClusterTime, Vec<Segment>), TryGetError> {
    let last_included = take_entry_id(body)?;
    let time = ClusterTime(body.try_get_u64_le()?);
    let mut segments = Vec::new();
    // The vector is not preallocated, so a wrong count cannot cause a large allocation.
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
