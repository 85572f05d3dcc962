//! The names and descriptions of checkpoint files, and a helper for reading them.

use std::io;

use tenure_disk::{DiskFile, read_exact_at};
use tenure_raft::{EntryId, Index, Term};

use crate::data_dir::{DATA_SUFFIX, MANIFEST_SUFFIX, SEGMENT_SUFFIX};
use crate::machine::FileId;

/// The name of one of a checkpoint's files: a data file that the state machine has created, or a
/// segment with a snapshot of the state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum FileName {
    Data(FileId),
    Segment(EntryId),
}

impl FileName {
    pub(crate) fn text(self) -> String {
        match self {
            FileName::Data(id) => id.to_string(),
            FileName::Segment(id) => segment_name(id),
        }
    }
}

/// A file that a manifest lists, with its expected length and checksum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ListedFile {
    pub(crate) name: FileName,
    pub(crate) len_bytes: u64,
    pub(crate) crc: u32,
}

/// The manifest's description of a data file, which the state machine has written for a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DataFile {
    pub(crate) id: FileId,
    /// The version of the state (such as a revision) beyond which the file has no data: see
    /// [`SnapshotFiles::create`](crate::SnapshotFiles::create).
    pub(crate) cursor: u128,
    pub(crate) len_bytes: u64,
    pub(crate) crc: u32,
    /// Whether the file is damaged beyond repair, and therefore not sent to followers. The flag is
    /// not stored: after a restart the damage is detected again.
    pub(crate) is_withheld: bool,
}

impl DataFile {
    pub(crate) fn listed(&self) -> ListedFile {
        ListedFile { name: FileName::Data(self.id), len_bytes: self.len_bytes, crc: self.crc }
    }
}

/// Parses the id from the name of a data file. Returns `None` for any other name.
pub(crate) fn data_id_of(name: &str) -> Option<FileId> {
    let id = FileId(u64::from_str_radix(name.strip_suffix(DATA_SUFFIX)?, 16).ok()?);
    (id.to_string() == name).then_some(id)
}

/// Formats an entry id as `index-term` in fixed-width hexadecimal, so that names sort numerically.
pub(crate) fn name_of(id: EntryId) -> String {
    format!("{:016x}-{:016x}", id.index.0, id.term.0)
}

pub(crate) fn segment_name(id: EntryId) -> String {
    name_of(id) + SEGMENT_SUFFIX
}

pub(crate) fn manifest_name(id: EntryId) -> String {
    name_of(id) + MANIFEST_SUFFIX
}

/// Parses the entry id from a file name that ends with `suffix`. Returns `None` for any other name.
pub(crate) fn id_of(name: &str, suffix: &str) -> Option<EntryId> {
    let name = name.strip_suffix(suffix)?;
    let (index, term) = name.split_once('-')?;
    let id = EntryId::new(
        Index(u64::from_str_radix(index, 16).ok()?),
        Term(u64::from_str_radix(term, 16).ok()?),
    );
    (name_of(id) == name).then_some(id)
}

/// Returns the key that sorts checkpoints from oldest to newest by their last entry.
pub(crate) fn sort_key(id: &EntryId) -> (Index, Term) {
    (id.index, id.term)
}

pub(crate) fn read_exact<F: DiskFile>(file: &F, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    read_exact_at(file, offset, &mut bytes)?;
    Ok(bytes)
}
