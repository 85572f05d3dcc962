//! The names of checkpoint files, and how the files are read.

use std::io;

use tenure_disk::{DiskFile, read_exact_at};
use tenure_raft::{EntryId, Index, Term};

use crate::data_dir::{DATA_SUFFIX, MANIFEST_SUFFIX, SEGMENT_SUFFIX};
use crate::machine::FileId;

/// A file that a manifest lists.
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

/// An entry of a manifest: a file, and what it must contain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Listed {
    pub(crate) name: FileName,
    pub(crate) len_bytes: u64,
    pub(crate) crc: u32,
}

/// A file of the state machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DataFile {
    pub(crate) id: FileId,
    /// See [`SnapshotFiles::create`](crate::SnapshotFiles::create).
    pub(crate) cursor: u128,
    pub(crate) len_bytes: u64,
    pub(crate) crc: u32,
    /// It is damaged beyond repair, and not sent to followers. This is not stored: after a restart
    /// it is found out again.
    pub(crate) is_withheld: bool,
}

impl DataFile {
    pub(crate) fn listed(&self) -> Listed {
        Listed { name: FileName::Data(self.id), len_bytes: self.len_bytes, crc: self.crc }
    }
}

/// The id in the name of a data file; none for other names.
pub(crate) fn data_id_of(name: &str) -> Option<FileId> {
    let id = FileId(u64::from_str_radix(name.strip_suffix(DATA_SUFFIX)?, 16).ok()?);
    (id.to_string() == name).then_some(id)
}

/// `index-term`, in hexadecimal digits that sort like the numbers.
pub(crate) fn name_of(id: EntryId) -> String {
    format!("{:016x}-{:016x}", id.index.0, id.term.0)
}

pub(crate) fn segment_name(id: EntryId) -> String {
    name_of(id) + SEGMENT_SUFFIX
}

pub(crate) fn manifest_name(id: EntryId) -> String {
    name_of(id) + MANIFEST_SUFFIX
}

/// The entry that a file name of this kind contains; none for other names.
pub(crate) fn id_of(name: &str, suffix: &str) -> Option<EntryId> {
    let name = name.strip_suffix(suffix)?;
    let (index, term) = name.split_once('-')?;
    let id = EntryId::new(
        Index(u64::from_str_radix(index, 16).ok()?),
        Term(u64::from_str_radix(term, 16).ok()?),
    );
    (name_of(id) == name).then_some(id)
}

pub(crate) fn age(id: &EntryId) -> (Index, Term) {
    (id.index, id.term)
}

pub(crate) fn read_exact<F: DiskFile>(file: &F, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    read_exact_at(file, offset, &mut bytes)?;
    Ok(bytes)
}
