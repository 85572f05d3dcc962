//! The state machine's data files: the worker's implementation of [`SnapshotFiles`].
//!
//! A data file is created under its final name. If no manifest lists the file at the next start, it
//! is removed.

use std::cell::OnceCell;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::sync::Arc;

use tenure_disk::{Disk, DiskFile, SharedFile};

use super::{CheckpointWorker, Output};
use crate::checkpoint::fault::{CheckpointFault, fault};
use crate::checkpoint::files::{DataFile, FileName};
use crate::machine::{AnyMachine, FileId, FileInfo, SnapshotFiles};

const BUFFER_BYTES: usize = 256 << 10;

impl<D: Disk> CheckpointWorker<D> {
    /// Lets the state machine create and remove data files. Returns the data files of the new
    /// checkpoint.
    pub(super) fn save_files(
        &mut self,
        machine: &mut AnyMachine,
    ) -> Result<Vec<DataFile>, CheckpointFault> {
        let files = self.checkpoints.last().map(|newest| newest.files.clone()).unwrap_or_default();
        let mut directory = Directory { worker: self, files, fault: OnceCell::new() };
        let saved = machine.save_files(&mut directory);
        // A disk error takes precedence, because the state machine may have wrapped or ignored it.
        directory.fault.into_inner().map_or(Ok(()), Err)?;
        saved.map_err(|error| CheckpointFault::Save { why: error.to_string() })?;
        Ok(directory.files)
    }

    pub(super) fn open_files(
        &mut self,
        machine: &mut AnyMachine,
        files: &[DataFile],
    ) -> Result<(), CheckpointFault> {
        let directory = Directory { worker: self, files: files.to_vec(), fault: OnceCell::new() };
        let opened = machine.open_files(&directory);
        directory.fault.into_inner().map_or(Ok(()), Err)?;
        opened.map_err(|error| CheckpointFault::Load {
            path: self.disk.path_of(""),
            why: error.to_string(),
        })
    }

    /// Creates an empty data file with the next unused id.
    pub(super) fn create_data_file(
        &mut self,
    ) -> Result<(FileId, Output<D::File>), CheckpointFault> {
        let id = self.next_file_id;
        self.next_file_id.0 += 1;
        let name = id.to_string();
        Ok((
            id,
            Output::new(
                self.disk.create(&name).map_err(fault("create", self.disk.path_of(&name)))?,
            ),
        ))
    }

    /// Whether an older checkpoint that is not being sent lists a data file that the newest
    /// checkpoint has dropped.
    pub(super) fn holds_obsolete_files(&self) -> bool {
        let Some((newest, older)) = self.checkpoints.split_last() else { return false };
        let unused =
            older.iter().filter(|manifest| !self.sent.contains(&manifest.snapshot.last_included));
        let is_obsolete =
            |old: &DataFile| newest.files.binary_search_by_key(&old.id, |file| file.id).is_err();
        unused.flat_map(|manifest| &manifest.files).any(is_obsolete)
    }
}

struct Directory<'a, D: Disk> {
    worker: &'a mut CheckpointWorker<D>,
    files: Vec<DataFile>,
    /// The first disk error, which is reported even if the state machine ignores it.
    fault: OnceCell<CheckpointFault>,
}

impl<D: Disk> Directory<'_, D> {
    fn fail(&self, fault: CheckpointFault) -> io::Error {
        io::Error::other(self.fault.get_or_init(|| fault).to_string())
    }
}

impl<D: Disk> SnapshotFiles for Directory<'_, D> {
    fn list(&self) -> Vec<FileInfo> {
        let info = |&DataFile { id, cursor, len_bytes, .. }| FileInfo {
            id,
            cursor,
            len_bytes,
            is_damaged: self.worker.damaged.contains(&id),
        };
        self.files.iter().map(info).collect()
    }

    fn open(&self, id: FileId) -> io::Result<Arc<dyn SharedFile>> {
        self.worker.disk.share(&id.to_string()).map_err(|error| match error.kind() {
            // Stop the member, so that the operator can grant access. The file is intact, but the
            // state machine would treat it as lost.
            io::ErrorKind::PermissionDenied => self.fail(fault("open", self.path(id))(error)),
            _ => error,
        })
    }

    fn path(&self, id: FileId) -> PathBuf {
        self.worker.disk.path_of(&id.to_string())
    }

    fn create(
        &mut self,
        cursor: u128,
        write: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<FileId> {
        let (id, mut output) = self.worker.create_data_file().map_err(|fault| self.fail(fault))?;
        self.worker.unlisted.push(FileName::Data(id));
        let mut out = BufWriter::with_capacity(
            BUFFER_BYTES,
            Appender { directory: self, id, output: &mut output },
        );
        write(&mut out).and_then(|()| out.flush())?;
        drop(out);
        output.file.sync().map_err(|error| self.fail(fault("sync", self.path(id))(error)))?;
        self.files.push(DataFile {
            id,
            cursor,
            len_bytes: output.len_bytes,
            crc: output.crc,
            is_withheld: false,
        });
        Ok(id)
    }

    fn remove(&mut self, id: FileId) {
        self.files.retain(|file| file.id != id);
    }

    fn failed_attempts(&self) -> u32 {
        self.worker.failed_attempts
    }
}

struct Appender<'a, 'w, D: Disk> {
    directory: &'a mut Directory<'w, D>,
    id: FileId,
    output: &'a mut Output<D::File>,
}

impl<D: Disk> Write for Appender<'_, '_, D> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let appended = self.directory.worker.append(self.output, data);
        appended.map_err(|error| {
            self.directory.fail(fault("write", self.directory.path(self.id))(error))
        })?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
