//! The names of checkpoint files, and how the files are read.

use std::io;

use tenure_disk::{DiskFile, read_exact_at};
use tenure_raft::{EntryId, Index, Term};

use crate::data_dir::names::{MANIFEST_SUFFIX, SEGMENT_SUFFIX};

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
    let id =
        EntryId::new(Index(u64::from_str_radix(index, 16).ok()?), Term(u64::from_str_radix(term, 16).ok()?));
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
