//! The value files of a checkpoint, and which of their values are still live (needed by the state).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tenure_replica::FileInfo;
use tenure_store::{Cursor, Revision, ValueFile, ValueFiles, ValueRef};

use super::file::File;

/// An open value file, with a record of which of its values the store still needs, and of whether
/// the file is damaged.
#[derive(Clone, Debug)]
pub(super) struct OpenFile {
    /// The revisions of the file's first and last value, without their sub-revisions.
    span: (i64, i64),
    pub(super) file: Arc<File>,
    pub(super) len_bytes: u64,
    /// The total size of the file's values before compression.
    pub(super) plain_bytes: u64,
    /// The uncompressed size of the file's values that the store still needed at the last garbage
    /// collection scan. The store may need fewer by now.
    pub(super) live_bytes: u64,
    /// A bitmap of the file's garbage: bit `n` is set if the store no longer needed the file's
    /// `n`th value at the last garbage collection scan. `None` before the first scan.
    dead: Option<Arc<[u64]>>,
    /// Whether the file is known to be damaged, so that a checkpoint should rewrite it.
    pub(super) is_damaged: bool,
    /// Whether an attempt to rewrite the file has failed to read some of its values. The rewrite is
    /// not retried until new damage is reported, or until the next garbage collection scan.
    pub(super) is_stuck: bool,
}

impl OpenFile {
    pub(super) fn new(file: File, len_bytes: u64) -> OpenFile {
        let span = file.table.span;
        let plain_bytes = file.table.plain_bytes;
        OpenFile {
            span,
            file: Arc::new(file),
            len_bytes,
            plain_bytes,
            live_bytes: plain_bytes,
            dead: None,
            is_damaged: false,
            is_stuck: false,
        }
    }

    /// Returns the file's values that the store still needed at the last garbage collection scan,
    /// or all values before the first scan.
    pub(super) fn live_values(&self) -> impl Iterator<Item = ValueRef> {
        let is_live = |position: usize| {
            self.dead.as_ref().is_none_or(|dead| dead[position / 64] >> (position % 64) & 1 == 0)
        };
        self.file
            .table
            .values()
            .enumerate()
            .filter(move |(position, _)| is_live(*position))
            .map(|(_, value)| value)
    }

    /// Whether the file has any value that the store still needed at the last garbage collection
    /// scan. `live_bytes` alone does not show this: an empty value has no bytes, but still needs
    /// its entry in the file.
    pub(super) fn is_live(&self) -> bool {
        self.live_bytes > 0 || self.live_values().next().is_some()
    }
}

/// A value file that could not be opened. The error may be transient, so checkpoints keep listing
/// the file for as long as any value that the store needs is missing.
#[derive(Clone, Copy, Debug)]
pub(super) struct LostFile {
    pub(super) info: FileInfo,
    kind: io::ErrorKind,
    errno: Option<i32>,
}

impl LostFile {
    pub(super) fn new(info: FileInfo, error: &io::Error) -> LostFile {
        LostFile { info, kind: error.kind(), errno: error.raw_os_error() }
    }
}

impl ValueFile for LostFile {
    fn id(&self) -> u64 {
        self.info.id.0
    }

    fn read(&self, _: ValueRef) -> io::Result<Bytes> {
        Err(self.errno.map_or(self.kind.into(), io::Error::from_raw_os_error))
    }

    fn try_read(&self, _: ValueRef) -> Option<Bytes> {
        None
    }
}

/// The value files of a checkpoint. Their revision ranges may overlap after a merge, a repair, or a
/// snapshot from another member.
#[derive(Clone, Debug, Default)]
pub(super) struct FileSet {
    /// The open files, newest first. If several files have a value, the copy in the newest file is
    /// used.
    pub(super) open: Vec<OpenFile>,
    pub(super) lost: Vec<LostFile>,
}

impl FileSet {
    /// Finds the value of `revision`. Returns the index of its file in `open`, and the value's
    /// position in that file.
    pub(super) fn find(&self, revision: Revision) -> Option<(usize, usize)> {
        let mut candidates = self
            .open
            .iter()
            .enumerate()
            .filter(|(_, it)| (it.span.0..=it.span.1).contains(&revision.main));
        candidates.find_map(|(at, it)| Some((at, it.file.table.find(revision)?.0)))
    }

    /// Marks the values in `needed` as live, and all other values as dead. Calls `on_missing` for
    /// each needed value that is in no open file.
    pub(super) fn mark<T>(
        &mut self,
        needed: impl Iterator<Item = (Revision, T)>,
        mut on_missing: impl FnMut(Revision, T),
    ) {
        let mut dead: Vec<_> =
            self.open.iter().map(|it| vec![u64::MAX; it.file.table.len().div_ceil(64)]).collect();
        for (revision, item) in needed {
            match self.find(revision) {
                Some((at, position)) => dead[at][position / 64] &= !(1 << (position % 64)),
                None => on_missing(revision, item),
            }
        }
        for (listed, dead) in self.open.iter_mut().zip(dead) {
            listed.dead = Some(dead.into());
            listed.live_bytes = listed.live_values().map(|value| u64::from(value.len)).sum();
        }
    }
}

impl ValueFiles for FileSet {
    fn locate(&self, revision: Revision) -> Option<Arc<dyn ValueFile>> {
        if let Some((at, _)) = self.find(revision) {
            return Some(self.open[at].file.clone());
        }
        // The value may be in a file that could not be opened. A file's cursor is its last
        // revision.
        let may_have_it =
            self.lost.iter().filter(|lost| lost.info.cursor >= Cursor::from(revision.main).into());
        Some(Arc::new(*may_have_it.min_by_key(|lost| lost.info.cursor)?))
    }

    fn sizes(&self) -> BTreeMap<u64, u64> {
        self.open.iter().map(|it| (it.file.id.0, it.len_bytes)).collect()
    }
}
