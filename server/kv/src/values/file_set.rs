//! The files of a checkpoint, and which of their values are still needed.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tenure_replica::FileInfo;
use tenure_store::{Cursor, Revision, ValueFile, ValueFiles, ValueRef};

use super::file::File;

/// An open file, and what is known of its values.
#[derive(Clone, Debug)]
pub(super) struct Listed {
    /// The main revisions of its first and its last value.
    span: (i64, i64),
    pub(super) file: Arc<File>,
    pub(super) len_bytes: u64,
    /// The size of its values before compression.
    pub(super) plain_bytes: u64,
    /// The part that was needed at the last scan. Fewer may be needed by now.
    pub(super) live_bytes: u64,
    /// One bit for each value that was not; none before the first scan.
    dead: Option<Arc<[u64]>>,
    /// A read has failed, so it is to be replaced.
    pub(super) is_damaged: bool,
    /// It could not be replaced, and waits for repairs.
    pub(super) is_stuck: bool,
}

impl Listed {
    pub(super) fn new(file: File, len_bytes: u64) -> Listed {
        let span = file.table.span;
        let plain_bytes = file.table.plain_bytes;
        Listed {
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

    /// The values that may be needed.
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

    /// Whether anything is needed. An empty value has no bytes, but needs its entry.
    pub(super) fn is_live(&self) -> bool {
        self.live_bytes > 0 || self.live_values().next().is_some()
    }
}

/// A file that cannot be opened. It stays listed while values are missing: the error may pass.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lost {
    pub(super) info: FileInfo,
    kind: io::ErrorKind,
    errno: Option<i32>,
}

impl Lost {
    pub(super) fn new(info: FileInfo, error: &io::Error) -> Lost {
        Lost { info, kind: error.kind(), errno: error.raw_os_error() }
    }
}

impl ValueFile for Lost {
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

/// The files of a checkpoint. Their revisions may overlap, after a merge, a repair or a snapshot
/// from another member.
#[derive(Clone, Debug, Default)]
pub(super) struct FileSet {
    /// The newest first: its copy of a value counts.
    pub(super) open: Vec<Listed>,
    pub(super) lost: Vec<Lost>,
}

impl FileSet {
    /// The position of the file with a revision's value, and of the value in it.
    pub(super) fn find(&self, revision: Revision) -> Option<(usize, usize)> {
        let mut candidates = self
            .open
            .iter()
            .enumerate()
            .filter(|(_, it)| (it.span.0..=it.span.1).contains(&revision.main));
        candidates.find_map(|(at, it)| Some((at, it.file.table.find(revision)?.0)))
    }

    /// From now on only these values are needed. `on_missing` gets those that are in no file.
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
        // The cursor of a file is its last revision.
        let may_have_it =
            self.lost.iter().filter(|lost| lost.info.cursor >= Cursor::from(revision.main).into());
        Some(Arc::new(*may_have_it.min_by_key(|lost| lost.info.cursor)?))
    }

    fn sizes(&self) -> BTreeMap<u64, u64> {
        self.open.iter().map(|it| (it.file.id.0, it.len_bytes)).collect()
    }
}
