//! The checkpoint worker: writes the state to disk, reads chunks for followers, stores received
//! chunks, and installs received checkpoints.
//!
//! A checkpoint consists of one or more segments ([`part`]) and a manifest that lists them. The
//! manifest is renamed into place after the segments are durable, so a checkpoint is either
//! complete or absent. A new checkpoint shares segments with its predecessor, as
//! [`crate::checkpoint::segments`] decides. The manifest also lists the state machine's own files
//! ([`data_files`]). The worker keeps the newest two checkpoints, and any that are being sent to
//! followers ([`sending`], [`receiving`]).
//!
//! A placeholder file reserves space for the next checkpoint. It is removed when the disk fills up
//! while a checkpoint is written. A full disk does not stop the member: the checkpoint is retried
//! later.

mod copies;
mod data_files;
mod receiving;
mod reservation;
mod sending;

use std::collections::BTreeSet;
use std::io;

use tenure_disk::{
    Disk, DiskFile, ForkedDisk, clear_leftovers, is_full, remove_if_exists, replace_file,
};
use tenure_raft::{EntryId, Snapshot};

use self::receiving::Incoming;
use crate::checkpoint::fault::{CheckpointFault, fault, not_loaded};
use crate::checkpoint::files::{
    FileName, data_id_of, id_of, manifest_name, read_exact, segment_name, sort_key,
};
use crate::checkpoint::job::{CheckpointDone, CheckpointJob, CheckpointOutcome, CopyJob};
use crate::checkpoint::manifest::Manifest;
use crate::checkpoint::part::{self, PartError, SegmentReader};
use crate::checkpoint::read_check::ReadCheck;
use crate::checkpoint::segments::{Segment, kept_segments};
use crate::data_dir::{
    INCOMING_FILE, MANIFEST_SUFFIX, RESERVE_FILE, SEGMENT_SUFFIX, TEMPORARY_SEGMENT,
};
use crate::database;
use crate::machine::{FileId, View};
use crate::state::State;

const KEPT_CHECKPOINTS: usize = 2;
/// The maximum size of a manifest.
const MAX_MANIFEST_BYTES: u64 = 16 << 20;
/// The number of bytes after which a large file is synced while it is written. One large fsync at
/// the end would delay the fsyncs of the log.
const SYNC_BYTES: u64 = 4 << 20;

/// The worker that runs [`CheckpointJob`]s. It owns the directory with a member's checkpoints.
pub struct CheckpointWorker<D: Disk> {
    disk: D,
    max_dead_bytes: u64,
    incoming: Option<Incoming<D::File>>,
    /// The data files that have been created for the incoming checkpoint.
    received: Vec<FileId>,
    /// The manifests of the checkpoints that are kept, oldest first.
    checkpoints: Vec<Manifest>,
    /// The last entries of the checkpoints that a follower or a backup is reading.
    sent: Vec<EntryId>,
    /// The files of the checkpoint that is being written. No manifest lists them yet, but they must
    /// not be removed when space is freed.
    unlisted: Vec<FileName>,
    next_file_id: FileId,
    reads: ReadCheck,
    /// The file and byte offset at which the background verification of checksums (the scrub)
    /// continues.
    scrub_at: Option<(FileName, u64)>,
    /// The data files that were found damaged since the last checkpoint.
    damaged: BTreeSet<FileId>,
    /// The number of consecutive failed attempts to take a checkpoint.
    failed_attempts: u32,
    /// Whether a segment file was found damaged. If so, the next checkpoint writes the whole state,
    /// instead of building on the existing segments.
    is_suspect: bool,
    /// The disk space that is reserved for the next checkpoint, in bytes.
    reserved_bytes: u64,
    /// Whether the state machine has a database, which checkpoints do not contain.
    has_database: bool,
    /// The view of a database that the next job copies, with the feature level of its state.
    view: Option<(io::Result<View>, u8)>,
}

/// A file that is being written sequentially, with its length and checksum so far.
struct Output<F> {
    file: F,
    len_bytes: u64,
    crc: u32,
}

impl<F> Output<F> {
    fn new(file: F) -> Self {
        Output { file, len_bytes: 0, crc: 0 }
    }
}

impl<D: ForkedDisk> CheckpointWorker<D> {
    /// Returns a copy of the worker that uses `disk`, which must be a copy of the worker's disk
    /// with all its files.
    #[must_use]
    pub fn fork_onto(&self, disk: D) -> Self {
        CheckpointWorker {
            incoming: self.incoming.as_ref().map(|incoming| incoming.fork_onto(&disk)),
            received: self.received.clone(),
            disk,
            max_dead_bytes: self.max_dead_bytes,
            checkpoints: self.checkpoints.clone(),
            sent: self.sent.clone(),
            unlisted: self.unlisted.clone(),
            next_file_id: self.next_file_id,
            reads: self.reads.clone(),
            scrub_at: self.scrub_at,
            damaged: self.damaged.clone(),
            failed_attempts: self.failed_attempts,
            is_suspect: self.is_suspect,
            reserved_bytes: self.reserved_bytes,
            has_database: self.has_database,
            view: None,
        }
    }
}

impl<D: Disk> CheckpointWorker<D> {
    /// Opens the checkpoint directory, and removes the leftovers of interrupted jobs. If there is a
    /// checkpoint, loads the newest into `state`, and returns its metadata with the worker. For
    /// `max_dead_bytes` see [`Options::max_dead_checkpoint_bytes`].
    ///
    /// # Errors
    ///
    /// Fails if the disk fails, or the newest checkpoint is corrupt or cannot be loaded.
    ///
    /// [`Options::max_dead_checkpoint_bytes`]: crate::Options::max_dead_checkpoint_bytes
    pub fn open(
        disk: D,
        max_dead_bytes: u64,
        state: &mut State,
    ) -> Result<(Self, Option<Snapshot>), CheckpointFault> {
        let mut worker = CheckpointWorker {
            disk,
            max_dead_bytes,
            incoming: None,
            checkpoints: Vec::new(),
            sent: Vec::new(),
            received: Vec::new(),
            unlisted: Vec::new(),
            next_file_id: FileId(1),
            reads: ReadCheck::default(),
            scrub_at: None,
            damaged: BTreeSet::new(),
            failed_attempts: 0,
            is_suspect: false,
            reserved_bytes: 0,
            has_database: state.machine_type().has_database,
            view: None,
        };
        // After a process crash some file names may exist only in the page cache. They must be
        // durable before anything relies on them.
        worker.sync_directory()?;
        Self::clear_leftovers(&worker.disk)?;
        let names = worker.names()?;
        let newest =
            match names.iter().filter_map(|name| id_of(name, MANIFEST_SUFFIX)).max_by_key(sort_key)
            {
                Some(last_included) => {
                    let manifest = worker.read_manifest(last_included)?;
                    worker.open_files(&mut state.machine, &manifest.files)?;
                    worker.read_checkpoint(&manifest, state)?;
                    let snapshot = manifest.snapshot.clone();
                    worker.checkpoints.push(manifest);
                    Some(snapshot)
                }
                None => None,
            };
        let listed =
            worker.checkpoints.iter().flat_map(|manifest| &manifest.files).map(|file| file.id);
        let last_id = names.iter().filter_map(|name| data_id_of(name)).chain(listed).max();
        worker.next_file_id = FileId(last_id.map_or(1, |id| id.0 + 1));
        worker.remove_old(KEPT_CHECKPOINTS)?;
        Ok((worker, newest))
    }

    /// Whether the directory contains a checkpoint. No worker needs to be open on it.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be listed.
    pub fn has_checkpoint(disk: &D) -> Result<bool, CheckpointFault> {
        let names = disk.list().map_err(fault("list", disk.path_of("")))?;
        Ok(names.iter().any(|name| id_of(name, MANIFEST_SUFFIX).is_some()))
    }

    /// Removes the temporary files of interrupted jobs from a directory that no worker has open.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be listed, or a file cannot be removed.
    pub fn clear_leftovers(disk: &D) -> Result<(), CheckpointFault> {
        remove_if_exists(disk, INCOMING_FILE)
            .map_err(fault("remove", disk.path_of(INCOMING_FILE)))?;
        clear_leftovers(disk).map_err(fault("clear", disk.path_of("")))
    }

    /// Releases the space reserved for the next checkpoint, in a directory that no worker has open.
    /// Returns whether any space was reserved.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be listed, or the file cannot be removed.
    pub fn remove_reserve(disk: &D) -> Result<bool, CheckpointFault> {
        remove_if_exists(disk, RESERVE_FILE).map_err(fault("remove", disk.path_of(RESERVE_FILE)))
    }

    /// Runs a job to completion.
    ///
    /// # Errors
    ///
    /// Every error is fatal: the member must stop. A lack of disk space is normally no error, and
    /// is reported in the outcome instead.
    pub fn run(&mut self, mut job: CheckpointJob) -> Result<CheckpointOutcome, CheckpointFault> {
        let done = self.work(&mut job)?;
        let state = match job {
            CheckpointJob::Take { state, .. }
            | CheckpointJob::Install { state, .. }
            | CheckpointJob::Copy(CopyJob::OpenView(state))
            | CheckpointJob::ServeRepair { state, .. } => Some(state),
            CheckpointJob::Scrub
            | CheckpointJob::Copy(CopyJob::Write | CopyJob::Remove(_))
            | CheckpointJob::Load { .. }
            | CheckpointJob::Store { .. }
            | CheckpointJob::Reserve { .. } => None,
        };
        let is_needed =
            matches!(done, CheckpointDone::Taken { .. } | CheckpointDone::Installed { .. });
        let state = state.filter(|state| !state.is_fork || is_needed);
        Ok(CheckpointOutcome { done, state })
    }

    fn work(&mut self, job: &mut CheckpointJob) -> Result<CheckpointDone, CheckpointFault> {
        match job {
            CheckpointJob::Take { snapshot, state, sent, damaged, withholds_damaged } => {
                self.sent = std::mem::take(sent);
                self.damaged.extend(damaged.iter());
                let last_included = snapshot.last_included;
                let taken = self.take(snapshot.clone(), state, *withholds_damaged);
                self.failed_attempts =
                    if taken.is_ok() { 0 } else { self.failed_attempts.saturating_add(1) };
                match taken {
                    Err(fault) if fault.lacks_space() => {
                        self.abandon()?;
                        Ok(CheckpointDone::NotTaken { last_included, why: fault.to_string() })
                    }
                    done => done,
                }
            }
            &mut CheckpointJob::Load { to, last_included, .. }
                if self.has_database && !self.has_copy(last_included) =>
            {
                let unreadable = Some("its copy of the database was removed".to_owned());
                Ok(CheckpointDone::Unavailable { to, last_included, unreadable })
            }
            &mut CheckpointJob::Load { to, last_included, above, offset, max_bytes } => {
                Ok(self.load(to, last_included, above, offset, max_bytes))
            }
            CheckpointJob::Store { snapshot, chunk } => {
                let last_included = snapshot.last_included;
                match self.store(chunk.offset, &chunk.data) {
                    Err(fault) if fault.lacks_space() => {
                        self.discard_incoming(last_included, &fault)
                    }
                    kept => kept.map(|()| CheckpointDone::Stored { last_included }),
                }
            }
            CheckpointJob::Install { snapshot, state } => match self.install(snapshot, state) {
                Err(fault) if fault.lacks_space() => {
                    self.abandon()?;
                    self.discard_incoming(snapshot.last_included, &fault)
                }
                done => done,
            },
            CheckpointJob::Reserve { bytes } => self.reserve(*bytes),
            CheckpointJob::Copy(job) => self.run_copy_job(job).map(CheckpointDone::Copy),
            CheckpointJob::Scrub => Ok(self.scrub()),
            CheckpointJob::ServeRepair { to, request, state } => Ok(CheckpointDone::RepairServed {
                to: *to,
                response: state.machine.serve_repair(request),
            }),
        }
    }

    fn take(
        &mut self,
        snapshot: Snapshot,
        state: &mut State,
        withholds_damaged: bool,
    ) -> Result<CheckpointDone, CheckpointFault> {
        let first_id = self.next_file_id;
        database::sync(&mut state.machine)?;
        let mut files =
            if self.has_database { Vec::new() } else { self.save_files(&mut state.machine)? };
        for file in &mut files {
            file.is_withheld =
                withholds_damaged && (file.is_withheld || self.damaged.contains(&file.id));
        }
        let path = self.disk.path_of(TEMPORARY_SEGMENT);
        remove_if_exists(&self.disk, TEMPORARY_SEGMENT).map_err(fault("remove", path.clone()))?;
        let mut file = Output::new(
            self.disk.create(TEMPORARY_SEGMENT).map_err(fault("create", path.clone()))?,
        );
        let newest = self.checkpoints.last().map_or(&[][..], |newest| &newest.segments);
        // The new segment has only the changes since the kept ones, so none of those may be
        // damaged.
        let kept =
            if self.is_suspect { 0 } else { kept_segments(newest, state, self.max_dead_bytes) };
        let mut segments = newest[..kept].to_vec();
        let base = segments.last().map(|last| (last.last_included.index, last.cursor));
        let saved = part::save(state, base, &mut |block| self.append(&mut file, block));
        saved.map_err(|error| match error {
            PartError::Disk(error) => fault("write", path.clone())(error),
            PartError::Machine(error) => CheckpointFault::Save { why: error.to_string() },
            PartError::Damaged(_) => unreachable!("nothing is read"),
        })?;
        // The segment must be durable before a manifest refers to it.
        let Output { mut file, len_bytes, crc } = file;
        file.sync().map_err(fault("sync", path))?;
        segments.push(Segment {
            last_included: snapshot.last_included,
            cursor: state.machine.cursor(),
            len_bytes,
            crc,
        });
        let new_bytes: u64 =
            files.iter().filter(|file| file.id >= first_id).map(|file| file.len_bytes).sum();
        let base_cursor = segments[0].cursor;
        let count = segments.len();
        self.publish(
            TEMPORARY_SEGMENT,
            Manifest {
                snapshot: snapshot.clone(),
                library_level: state.cluster.format_level(),
                segments,
                files: files.clone(),
            },
        )?;
        self.is_suspect = false;
        self.damaged.clear();
        state.database.release_receipts();
        self.open_files(&mut state.machine, &files)?;
        Ok(CheckpointDone::Taken {
            snapshot,
            base_cursor,
            segments: count,
            written_bytes: len_bytes + new_bytes,
            holds_obsolete_files: self.holds_obsolete_files(),
            position: state.position(),
            is_complete: !files.iter().any(|file| file.is_withheld)
                && state.machine.repair_request(0).is_none(),
        })
    }

    fn append(&mut self, output: &mut Output<D::File>, data: &[u8]) -> io::Result<()> {
        self.write(&mut output.file, output.len_bytes, data)?;
        output.crc = crc32c::crc32c_append(output.crc, data);
        output.len_bytes += data.len() as u64;
        if output.len_bytes % SYNC_BYTES < data.len() as u64 { output.file.sync() } else { Ok(()) }
    }

    /// Writes to a file of a new checkpoint. If the disk is full, frees space and retries.
    fn write(&mut self, file: &mut D::File, offset: u64, data: &[u8]) -> io::Result<()> {
        loop {
            match file.write_at(offset, data) {
                Err(error) if is_full(&error) && self.free_space()? => {}
                result => return result,
            }
        }
    }

    /// Releases the reserved space or, if there is none, removes all checkpoints but the newest.
    /// Returns whether anything was freed.
    fn free_space(&mut self) -> io::Result<bool> {
        if self.release_reserve()? {
            return Ok(true);
        }
        let has_old = self.checkpoints.len() > 1;
        if has_old && let Err(CheckpointFault::Io { source, .. }) = self.remove_old(1) {
            return Err(source);
        }
        Ok(has_old)
    }

    /// Gives a durable segment (the last one in the manifest) its final name, makes the manifest
    /// durable, and removes old files that are no longer needed.
    fn publish(&mut self, temporary: &str, manifest: Manifest) -> Result<(), CheckpointFault> {
        let segment = segment_name(manifest.snapshot.last_included);
        self.disk
            .rename(temporary, &segment)
            .map_err(fault("rename", self.disk.path_of(temporary)))?;
        self.unlisted.push(FileName::Segment(manifest.snapshot.last_included));
        let listed = self.list_in(manifest);
        self.unlisted.clear();
        listed?;
        self.remove_unlisted()
    }

    /// Removes the checkpoints and files that are no longer needed.
    fn remove_unlisted(&mut self) -> Result<(), CheckpointFault> {
        match self.remove_old(KEPT_CHECKPOINTS) {
            // The next checkpoint removes the old files.
            Err(fault) if fault.lacks_space() => Ok(()),
            removed => removed,
        }
    }

    /// Writes the manifest durably, which is the commit point of the checkpoint.
    fn list_in(&mut self, manifest: Manifest) -> Result<(), CheckpointFault> {
        self.sync_directory()?;
        let name = manifest_name(manifest.snapshot.last_included);
        let bytes = manifest.encode();
        while let Err(error) = replace_file(&self.disk, &name, &bytes) {
            let io = fault("write", self.disk.path_of(&name));
            if !is_full(&error) || !self.free_space().map_err(&io)? {
                return Err(io(error));
            }
        }
        self.checkpoints.push(manifest);
        Ok(())
    }

    /// Removes the files of a failed checkpoint, so that they do not use up scarce disk space.
    fn abandon(&mut self) -> Result<(), CheckpointFault> {
        self.unlisted.clear();
        clear_leftovers(&self.disk).map_err(fault("clear", self.disk.path_of("")))?;
        self.remove_old(KEPT_CHECKPOINTS)
    }

    fn read_checkpoint(
        &self,
        manifest: &Manifest,
        state: &mut State,
    ) -> Result<(), CheckpointFault> {
        for segment in &manifest.segments {
            let name = segment_name(segment.last_included);
            let path = self.disk.path_of(&name);
            let io = fault("read", path.clone());
            let damaged = |why: String| CheckpointFault::Damaged { path: path.clone(), why };
            let file = self.disk.open(&name).map_err(&io)?;
            let found_bytes = file.len_bytes().map_err(&io)?;
            if found_bytes != segment.len_bytes {
                return Err(damaged(format!(
                    "{found_bytes} bytes instead of {}",
                    segment.len_bytes
                )));
            }
            let mut reader = SegmentReader::new(&file, found_bytes);
            reader
                .load(state, manifest.snapshot.last_included.index)
                .map_err(|error| not_loaded(error, &path))?;
            if reader.crc != segment.crc || state.applied_index != segment.last_included.index {
                return Err(damaged("the segment does not match the manifest".into()));
            }
        }
        Ok(())
    }

    fn read_manifest(&self, last_included: EntryId) -> Result<Manifest, CheckpointFault> {
        let name = manifest_name(last_included);
        let path = self.disk.path_of(&name);
        let io = fault("read", path.clone());
        let file = self.disk.open(&name).map_err(&io)?;
        let len = file.len_bytes().map_err(&io)?.min(MAX_MANIFEST_BYTES);
        let bytes = read_exact(&file, 0, len as usize).map_err(&io)?;
        match Manifest::decode(&bytes) {
            Ok(manifest) if manifest.snapshot.last_included == last_included => Ok(manifest),
            Ok(_) => {
                Err(CheckpointFault::Damaged { path, why: "manifest of another checkpoint".into() })
            }
            Err(error) => Err(CheckpointFault::Damaged { path, why: error.to_string() }),
        }
    }

    /// Removes all but the newest `kept_checkpoints` checkpoints: first their manifests, then the
    /// files that no manifest lists. Checkpoints that are being sent are kept too, unless
    /// `kept_checkpoints` is lower than usual in order to free space.
    fn remove_old(&mut self, kept_checkpoints: usize) -> Result<(), CheckpointFault> {
        let sent = if kept_checkpoints < KEPT_CHECKPOINTS { &[][..] } else { &self.sent[..] };
        let mut newer = self.checkpoints.len();
        self.checkpoints.retain(|manifest| {
            newer -= 1;
            newer < kept_checkpoints || sent.contains(&manifest.snapshot.last_included)
        });
        let listed = self.checkpoints.iter().flat_map(Manifest::listed).map(|file| file.name);
        let received = self.received.iter().copied().map(FileName::Data);
        let kept: BTreeSet<FileName> =
            listed.chain(received).chain(self.unlisted.iter().copied()).collect();
        self.reads.retain(|name| kept.contains(&name));
        let is_gone =
            |id| self.checkpoints.iter().all(|manifest| manifest.snapshot.last_included != id);
        if self.remove_all(|name| id_of(name, MANIFEST_SUFFIX).is_some_and(is_gone))? {
            self.sync_directory()?;
        }
        let parse = |name: &str| {
            id_of(name, SEGMENT_SUFFIX)
                .map(FileName::Segment)
                .or(data_id_of(name).map(FileName::Data))
        };
        self.remove_all(|name| parse(name).is_some_and(|name| !kept.contains(&name))).map(drop)
    }

    /// Removes the files whose names match `is_obsolete`. Returns whether there were any.
    fn remove_all(&self, is_obsolete: impl Fn(&str) -> bool) -> Result<bool, CheckpointFault> {
        let mut obsolete = self.names()?;
        obsolete.retain(|name| is_obsolete(name));
        for name in &obsolete {
            self.disk.remove(name).map_err(fault("remove", self.disk.path_of(name)))?;
        }
        Ok(!obsolete.is_empty())
    }

    fn names(&self) -> Result<Vec<String>, CheckpointFault> {
        self.disk.list().map_err(fault("list", self.disk.path_of("")))
    }

    fn sync_directory(&self) -> Result<(), CheckpointFault> {
        self.disk.sync_directory().map_err(fault("sync the directory", self.disk.path_of("")))
    }
}

#[cfg(test)]
mod tests;
