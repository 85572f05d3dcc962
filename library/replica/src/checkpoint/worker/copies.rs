//! Writes, loads and removes the copies of a state machine's database.
//!
//! A copy is the only data file of its checkpoint, and is sent like any other. The manifest on disk
//! lists only a received copy, which a restart may have to load. It still does so after the copy is
//! removed.

use std::io;

use tenure_disk::Disk;
use tenure_raft::EntryId;

use super::{CheckpointWorker, Output};
use crate::checkpoint::fault::{CheckpointFault, fault, not_loaded};
use crate::checkpoint::files::{DataFile, FileName};
use crate::checkpoint::job::{CopyDone, CopyJob};
use crate::checkpoint::part::{self, PartError, SegmentReader};
use crate::database::failed;
use crate::state::State;

/// The free space that a copy leaves, as a multiple of the space reserved for a checkpoint.
const MARGIN_FACTOR: u64 = 4;

impl<D: Disk> CheckpointWorker<D> {
    pub(super) fn run_copy_job(&mut self, job: &CopyJob) -> Result<CopyDone, CheckpointFault> {
        match job {
            CopyJob::OpenView(state) => {
                self.view = Some((state.machine.view(), state.feature_level()));
                Ok(CopyDone::ViewOpened)
            }
            CopyJob::Write => {
                // If a failed view stopped the member, one follower could stop all leaders in turn.
                let done = match self.write_copy() {
                    Err(CheckpointFault::Save { why }) => CopyDone::NotWritten { why },
                    Err(fault) if fault.lacks_space() => {
                        CopyDone::NotWritten { why: fault.to_string() }
                    }
                    done => done?,
                };
                self.unlisted.clear();
                self.remove_unlisted().map(|()| done)
            }
            CopyJob::Remove(checkpoint) => {
                self.remove_copy(*checkpoint).map(|()| CopyDone::Removed)
            }
        }
    }

    fn write_copy(&mut self) -> Result<CopyDone, CheckpointFault> {
        let not_saved = |error: io::Error| CheckpointFault::Save { why: error.to_string() };
        let (view, feature_level) = self.view.take().expect("the previous job has opened a view");
        let view = view.map_err(not_saved)?;
        let (id, mut output) = self.create_data_file()?;
        self.unlisted.push(FileName::Data(id));
        let saved = part::save_copy(view, feature_level, &mut |block| {
            // The database may share the volume, and a failed commit would stop the member.
            let needed_bytes = block.len() as u64 + MARGIN_FACTOR * self.reserved_bytes;
            if self.disk.free_bytes().is_some_and(|free_bytes| free_bytes < needed_bytes) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.append(&mut output, block)
        });
        saved.map_err(|error| match error {
            PartError::Disk(error) => fault("write", self.disk.path_of(&id.to_string()))(error),
            PartError::Machine(error) => not_saved(error),
            PartError::Damaged(_) => unreachable!("nothing is read"),
        })?;
        let Output { len_bytes, crc, .. } = output;
        let newest = self.checkpoints.last_mut().expect("a copy is requested for a checkpoint");
        newest.files = vec![DataFile { id, cursor: 0, len_bytes, crc, is_withheld: false }];
        Ok(CopyDone::Written { last_included: newest.snapshot.last_included, len_bytes })
    }

    /// Replaces the database with the copy in the newest checkpoint, whose metadata `state` has.
    /// No error may be retried, since the database may be half loaded.
    pub(crate) fn load_copy(&self, state: &mut State) -> Result<(), CheckpointFault> {
        let Some(copy) = self.checkpoints.last().and_then(|newest| newest.files.first()) else {
            let why = "it has no copy of the database".to_owned();
            return Err(CheckpointFault::Damaged { path: self.disk.path_of(""), why });
        };
        let name = copy.id.to_string();
        let file = self.disk.open(&name).map_err(PartError::Disk);
        match file.and_then(|file| SegmentReader::new(&file, copy.len_bytes).load_copy(state)) {
            Ok(()) => Ok(state.database.on_loaded(&mut state.machine)?),
            Err(PartError::Disk(error) | PartError::Machine(error)) => {
                Err(failed("load")(error).into())
            }
            Err(error) => Err(not_loaded(error, &self.disk.path_of(&name))),
        }
    }

    /// Removes the copy of the newest checkpoint, which the database contains durably.
    pub(crate) fn remove_loaded_copy(&mut self) -> Result<(), CheckpointFault> {
        if let Some(newest) = self.checkpoints.last_mut() {
            newest.files.clear();
        }
        self.remove_unlisted()
    }

    pub(super) fn has_copy(&self, checkpoint: EntryId) -> bool {
        let mut manifests = self.checkpoints.iter();
        manifests.any(|it| it.snapshot.last_included == checkpoint && !it.files.is_empty())
    }

    fn remove_copy(&mut self, checkpoint: EntryId) -> Result<(), CheckpointFault> {
        for manifest in &mut self.checkpoints {
            if manifest.snapshot.last_included == checkpoint {
                manifest.files.clear();
            }
        }
        self.remove_unlisted()
    }
}
