//! Does the checkpoint jobs: writes the state to disk, reads chunks for followers, stores chunks that arrive, and
//! installs received checkpoints.
//!
//! A checkpoint is one or more segments ([`part`]) and a manifest that
//! names them. The manifest is renamed into place after the segments are durable, so a checkpoint is complete or does
//! not exist. A new one shares segments with the one before it, as [`crate::checkpoint::segments`] decides. A follower receives the
//! segments that it lacks as one sequence of bytes. It stores them as one segment after its own or, if it was sent all
//! segments, in place of its own. The newest two checkpoints are kept, and
//! those that are being sent to followers.
//!
//! Space for the next checkpoint is reserved by a file. That file is removed when a checkpoint is written and there is
//! no other space. A full disk is no reason to stop: the checkpoint is taken later.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use tenure_disk::{
    Disk, DiskFile, ForkedDisk, clear_leftovers, is_full, lacks_space, remove_if_there, replace_file, reserve,
};
use tenure_raft::{EntryId, Index, NodeId, Snapshot, SnapshotChunk};

use crate::checkpoint::fault::{CheckpointFault, fault, not_loaded};
use crate::checkpoint::files::{age, id_of, manifest_name, read_exact, segment_name};
use crate::checkpoint::job::{CheckpointDone, CheckpointJob, CheckpointOutcome};
use crate::checkpoint::manifest::Manifest;
use crate::checkpoint::part::{self, PartError, SegmentReader};
use crate::checkpoint::segment_check::SegmentCheck;
use crate::checkpoint::segments::{MAX_SEGMENTS, Segment, kept_segments, segment_at};
use crate::data_dir::names::{
    INCOMING_FILE, MANIFEST_SUFFIX, RESERVE_FILE, SEGMENT_SUFFIX, TEMPORARY_SEGMENT,
};
use crate::machine::StateMachine;
use crate::state::State;

const KEPT_CHECKPOINTS: usize = 2;
/// The maximum size of a manifest.
const MAX_MANIFEST_BYTES: u64 = 1 << 20;
/// A long file is synced after every so many bytes. The log's syncs wait behind whatever the disk is given at once.
const SYNC_BYTES: u64 = 4 << 20;

/// The checkpoints of a member, in a directory of their own.
pub struct CheckpointWorker<D: Disk> {
    disk: D,
    max_dead_bytes: u64,
    incoming: Option<D::File>,
    /// Oldest first.
    checkpoints: Vec<Manifest>,
    /// Those that are being sent to followers.
    sent: Vec<EntryId>,
    /// The segment that has its final name, while the manifest that lists it is being written.
    unlisted: Option<String>,
    sending: SegmentCheck,
    /// A part of the newest checkpoint cannot be read any more: the next one shares nothing with it.
    is_suspect: bool,
    /// How much space the disk reserves.
    reserved_bytes: u64,
}

/// A chunk of a checkpoint, or why there is none.
enum Loaded {
    Chunk {
        snapshot: Snapshot,
        data: Bytes,
        done: bool,
    },
    /// There is a newer checkpoint, or the request must wait.
    NotNow,
    Unreadable(String),
}

impl<D: ForkedDisk> CheckpointWorker<D> {
    /// A copy of the worker, on a copy of its disk.
    #[must_use]
    pub fn fork_onto(&self, disk: D) -> Self {
        CheckpointWorker {
            incoming: self.incoming.as_ref().map(|file| disk.counterpart(file)),
            disk,
            max_dead_bytes: self.max_dead_bytes,
            checkpoints: self.checkpoints.clone(),
            sent: self.sent.clone(),
            unlisted: self.unlisted.clone(),
            sending: self.sending.clone(),
            is_suspect: self.is_suspect,
            reserved_bytes: self.reserved_bytes,
        }
    }
}

impl<D: Disk> CheckpointWorker<D> {
    /// Opens the directory and loads the newest checkpoint into `state`, if there is one. What an interrupted job left
    /// behind is removed. For `max_dead_bytes` see [`Options::max_dead_checkpoint_bytes`].
    ///
    /// [`Options::max_dead_checkpoint_bytes`]: crate::Options::max_dead_checkpoint_bytes
    pub fn open<M: StateMachine>(
        disk: D,
        max_dead_bytes: u64,
        state: &mut State<M>,
    ) -> Result<(Self, Option<Snapshot>), CheckpointFault> {
        let mut worker = CheckpointWorker {
            disk,
            max_dead_bytes,
            incoming: None,
            checkpoints: Vec::new(),
            sent: Vec::new(),
            unlisted: None,
            sending: SegmentCheck::default(),
            is_suspect: false,
            reserved_bytes: 0,
        };
        // After a process crash some file names may exist only in the page cache. They must be durable before anything
        // relies on them.
        worker.sync_directory()?;
        Self::clear_leftovers(&worker.disk)?;
        let newest =
            match worker.names()?.iter().filter_map(|name| id_of(name, MANIFEST_SUFFIX)).max_by_key(age) {
                Some(last_included) => {
                    let manifest = worker.read_manifest(last_included)?;
                    worker.read_checkpoint(&manifest, state)?;
                    let snapshot = manifest.snapshot.clone();
                    worker.checkpoints.push(manifest);
                    Some(snapshot)
                }
                None => None,
            };
        worker.remove_old(KEPT_CHECKPOINTS)?;
        Ok((worker, newest))
    }

    /// Whether a directory that is not open has a checkpoint.
    pub fn has_checkpoint(disk: &D) -> Result<bool, CheckpointFault> {
        let names = disk.list().map_err(fault("list", disk.path_of("")))?;
        Ok(names.iter().any(|name| id_of(name, MANIFEST_SUFFIX).is_some()))
    }

    /// Removes what an interrupted job left behind, in a directory that is not open.
    pub fn clear_leftovers(disk: &D) -> Result<(), CheckpointFault> {
        remove_if_there(disk, INCOMING_FILE).map_err(fault("remove", disk.path_of(INCOMING_FILE)))?;
        clear_leftovers(disk).map_err(fault("clear", disk.path_of("")))
    }

    /// Gives up the space reserved for the next checkpoint, in a directory that is not open. Returns whether there was
    /// any.
    pub fn remove_reserve(disk: &D) -> Result<bool, CheckpointFault> {
        remove_if_there(disk, RESERVE_FILE).map_err(fault("remove", disk.path_of(RESERVE_FILE)))
    }

    /// Does a complete job. An error is final: the member must stop.
    pub fn run<M: StateMachine>(
        &mut self,
        mut job: CheckpointJob<M>,
    ) -> Result<CheckpointOutcome<M>, CheckpointFault> {
        let done = self.work(&mut job)?;
        let state = match job {
            CheckpointJob::Take { state, .. } | CheckpointJob::Install { state, .. } => Some(state),
            CheckpointJob::Load { .. } | CheckpointJob::Store { .. } | CheckpointJob::Reserve { .. } => None,
        };
        let state = state.filter(|state| !state.is_fork || matches!(done, CheckpointDone::Installed { .. }));
        Ok(CheckpointOutcome { done, state })
    }

    fn work<M: StateMachine>(
        &mut self,
        job: &mut CheckpointJob<M>,
    ) -> Result<CheckpointDone, CheckpointFault> {
        match job {
            CheckpointJob::Take { snapshot, state, sent } => {
                self.sent = std::mem::take(sent);
                let last_included = snapshot.last_included;
                match self.take(snapshot.clone(), state) {
                    Err(fault) if fault.lacks_space() => {
                        self.abandon()?;
                        Ok(CheckpointDone::NotTaken { last_included, why: fault.to_string() })
                    }
                    done => done,
                }
            }
            &mut CheckpointJob::Load { to, last_included, above, offset, max_bytes } => {
                Ok(match self.load(to, last_included, above, offset, max_bytes) {
                    Loaded::Chunk { snapshot, data, done } => {
                        let chunk = SnapshotChunk { above, offset, data, done };
                        CheckpointDone::Loaded { to, snapshot, chunk }
                    }
                    Loaded::NotNow => CheckpointDone::Unavailable { to, last_included, unreadable: None },
                    Loaded::Unreadable(why) => {
                        self.is_suspect = true;
                        CheckpointDone::Unavailable { to, last_included, unreadable: Some(why) }
                    }
                })
            }
            CheckpointJob::Store { snapshot, chunk } => {
                let last_included = snapshot.last_included;
                match self.keep(chunk.offset, &chunk.data) {
                    Err(fault) if fault.lacks_space() => self.discard_incoming(last_included, &fault),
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
        }
    }

    fn take<M: StateMachine>(
        &mut self,
        snapshot: Snapshot,
        state: &State<M>,
    ) -> Result<CheckpointDone, CheckpointFault> {
        let path = self.disk.path_of(TEMPORARY_SEGMENT);
        remove_if_there(&self.disk, TEMPORARY_SEGMENT).map_err(fault("remove", path.clone()))?;
        let mut file = self.disk.create(TEMPORARY_SEGMENT).map_err(fault("create", path.clone()))?;
        let newest = self.checkpoints.last().map_or(&[][..], |newest| &newest.segments);
        let kept =
            if self.is_suspect { 0 } else { kept_segments(newest, &state.machine, self.max_dead_bytes) };
        let mut segments = newest[..kept].to_vec();
        let (mut offset, mut checksum) = (0, 0);
        let saved = part::save(state, segments.last().map(|last| last.cursor), &mut |block| {
            self.write(&mut file, offset, block)?;
            checksum = crc32c::crc32c_append(checksum, block);
            offset += block.len() as u64;
            if offset % SYNC_BYTES < block.len() as u64 { file.sync() } else { Ok(()) }
        });
        saved.map_err(|error| match error {
            PartError::Disk(error) => fault("write", path.clone())(error),
            PartError::Machine(error) => CheckpointFault::Save { why: error.to_string() },
            PartError::Damaged(_) => unreachable!("nothing is read"),
        })?;
        file.sync().map_err(fault("sync", path))?;
        let last_included = snapshot.last_included;
        segments.push(Segment {
            last_included,
            cursor: state.machine.cursor(),
            len_bytes: offset,
            crc: checksum,
        });
        let done = CheckpointDone::Taken {
            snapshot: snapshot.clone(),
            base_cursor: segments[0].cursor,
            segments: segments.len(),
            written_bytes: offset,
        };
        self.publish(TEMPORARY_SEGMENT, Manifest { snapshot, segments })?;
        self.is_suspect = false;
        Ok(done)
    }

    /// Writes to a file of a new checkpoint. If the disk is full, gives up what is not essential.
    fn write(&mut self, file: &mut D::File, offset: u64, data: &[u8]) -> io::Result<()> {
        loop {
            match file.write_at(offset, data) {
                Err(error) if is_full(&error) && self.free_space()? => {}
                result => return result,
            }
        }
    }

    /// Gives up the reserved space, or else all checkpoints but the newest. Returns whether there was anything to give
    /// up.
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

    /// Gives a durable segment (the last one in the manifest) its final name, makes the manifest durable, and removes
    /// old files that are no longer needed.
    fn publish(&mut self, temporary: &str, manifest: Manifest) -> Result<(), CheckpointFault> {
        let segment = segment_name(manifest.snapshot.last_included);
        self.disk.rename(temporary, &segment).map_err(fault("rename", self.disk.path_of(temporary)))?;
        // When space is freed for the manifest, this segment must not be removed as an old one.
        self.unlisted = Some(segment);
        let listed = self.list_in(manifest);
        self.unlisted = None;
        listed?;
        match self.remove_old(KEPT_CHECKPOINTS) {
            // The old file stays until the next checkpoint.
            Err(fault) if fault.lacks_space() => Ok(()),
            removed => removed,
        }
    }

    /// Makes the manifest durable; from then on the checkpoint exists.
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

    /// Removes the files of a checkpoint that failed: they would take the space that is missing.
    fn abandon(&mut self) -> Result<(), CheckpointFault> {
        clear_leftovers(&self.disk).map_err(fault("clear", self.disk.path_of("")))?;
        self.remove_old(KEPT_CHECKPOINTS)
    }

    fn discard_incoming(
        &mut self,
        last_included: EntryId,
        why: &CheckpointFault,
    ) -> Result<CheckpointDone, CheckpointFault> {
        self.incoming = None;
        let path = self.disk.path_of(INCOMING_FILE);
        remove_if_there(&self.disk, INCOMING_FILE).map_err(fault("remove", path))?;
        Ok(CheckpointDone::NotKept { last_included, why: why.to_string() })
    }

    /// Reserves this much space on the disk. If that fails, the previous reservation stays.
    fn reserve(&mut self, bytes: u64) -> Result<CheckpointDone, CheckpointFault> {
        let mut result = self.try_reserve(bytes);
        let is_refused = matches!(&result, Err(error) if is_full(error));
        if is_refused && self.checkpoints.len() > 1 {
            // The older checkpoint is kept for a follower that is being sent it. That follower can be sent the newer
            // one.
            match self.remove_old(1) {
                Err(fault) if !fault.lacks_space() => return Err(fault),
                Ok(()) | Err(_) => result = self.try_reserve(bytes),
            }
        }
        let result = match result {
            Err(error) if is_full(&error) => {
                let kept_bytes = self.reserved_bytes;
                // Some file systems have allocated a part of it.
                self.release_reserve().and_then(|_| self.try_reserve(kept_bytes))
            }
            result => result,
        };
        match result {
            // For example, too many files are open: the previous reservation still exists.
            Err(error) if !lacks_space(&error) => {
                Err(fault("keep space in", self.disk.path_of(RESERVE_FILE))(error))
            }
            Ok(()) | Err(_) => Ok(CheckpointDone::Reserved { bytes: self.reserved_bytes }),
        }
    }

    fn try_reserve(&mut self, bytes: u64) -> io::Result<()> {
        if bytes < self.reserved_bytes {
            self.release_reserve()?;
        }
        if bytes > 0 {
            // A directory that cannot be read now is read again later. Only a failed write stops a member.
            let Ok(names) = self.disk.list() else { return Ok(()) };
            let mut file = if names.iter().any(|name| name == RESERVE_FILE) {
                let Ok(file) = self.disk.open(RESERVE_FILE) else { return Ok(()) };
                file
            } else {
                self.disk.create(RESERVE_FILE)?
            };
            reserve(&mut file, bytes)?;
            self.reserved_bytes = bytes;
        }
        Ok(())
    }

    /// Returns whether there was any reserved space.
    fn release_reserve(&mut self) -> io::Result<bool> {
        let was_there = remove_if_there(&self.disk, RESERVE_FILE)?;
        self.reserved_bytes = 0;
        Ok(was_there)
    }

    /// A chunk ends at the end of its segment, if not before. A read error affects only the follower that needs the
    /// chunk: the next checkpoint is written completely, from memory.
    fn load(
        &mut self,
        to: NodeId,
        last_included: EntryId,
        above: Index,
        offset: u64,
        max_bytes: usize,
    ) -> Loaded {
        let is_asked_for = |manifest: &&Manifest| manifest.snapshot.last_included == last_included;
        let Some(manifest) = self.checkpoints.iter().find(is_asked_for) else { return Loaded::NotNow };
        let snapshot = manifest.snapshot.clone();
        let sent = manifest.segments_above(above);
        let sent_bytes: u64 = sent.iter().map(|segment| segment.len_bytes).sum();
        let Some((segment, within)) = segment_at(sent, offset) else {
            return Loaded::Chunk { snapshot, data: Bytes::new(), done: true };
        };
        let len = (segment.len_bytes - within).min(max_bytes as u64);
        let name = segment_name(segment.last_included);
        let path = self.disk.path_of(&name);
        let corrupt = || Loaded::Unreadable(format!("{} is not what was written", path.display()));
        if self.sending.is_corrupt(segment) {
            return corrupt();
        }
        let read = self.disk.open(&name).and_then(|file| read_exact(&file, within, len as usize));
        match read {
            Ok(data) if self.sending.on_read(to, segment, within, &data) => {
                let done = offset + len == sent_bytes;
                Loaded::Chunk { snapshot, data: data.into(), done }
            }
            Ok(_) => corrupt(),
            Err(error) if lacks_space(&error) => Loaded::NotNow,
            Err(error) => Loaded::Unreadable(format!("cannot read {}: {error}", path.display())),
        }
    }

    fn keep(&mut self, offset: u64, data: &[u8]) -> Result<(), CheckpointFault> {
        let path = self.disk.path_of(INCOMING_FILE);
        if offset == 0 {
            self.incoming = None;
            remove_if_there(&self.disk, INCOMING_FILE).map_err(fault("remove", path.clone()))?;
            self.incoming = Some(self.disk.create(INCOMING_FILE).map_err(fault("create", path.clone()))?);
        }
        // The first chunks may have been lost by a restart; the checksum will show it.
        let Some(mut file) = self.incoming.take() else { return Ok(()) };
        let written = self.write(&mut file, offset, data);
        self.incoming = Some(file);
        written.map_err(fault("write", path))
    }

    fn install<M: StateMachine>(
        &mut self,
        snapshot: &Snapshot,
        state: &mut State<M>,
    ) -> Result<CheckpointDone, CheckpointFault> {
        let last_included = snapshot.last_included;
        let path = self.disk.path_of(INCOMING_FILE);
        let Some(mut file) = self.incoming.take() else {
            return Ok(CheckpointDone::Damaged { last_included });
        };
        let len_bytes = file.len_bytes().map_err(fault("read", path.clone()))?;
        let mut reader = SegmentReader::new(&file, len_bytes);
        let (since, cursor, crc) = match reader.verify() {
            Ok((since, last)) if last.applied_index == last_included.index => {
                (since, last.cursor, reader.crc)
            }
            Ok(_) | Err(PartError::Damaged(_)) => return Ok(CheckpointDone::Damaged { last_included }),
            Err(error) => return Err(not_loaded(error, &path)),
        };
        // A checkpoint that builds on our own is stored after it.
        let own = self.checkpoints.last().filter(|_| since.is_some());
        let mut segments = own.map(|newest| newest.segments.clone()).unwrap_or_default();
        let follows = |since| segments.last().is_some_and(|last| last.cursor >= since) && !self.is_suspect;
        if segments.len() == MAX_SEGMENTS || !since.is_none_or(follows) {
            return Ok(CheckpointDone::CannotFollow { last_included });
        }
        // A fork is loaded first, so that a snapshot that fails to load replaces nothing. The machine itself is loaded last: it
        // cannot be set back if the disk is full, and its own storage must not be ahead of the checkpoints after a crash.
        if state.is_fork {
            SegmentReader::new(&file, len_bytes).load(state).map_err(|error| not_loaded(error, &path))?;
        }
        file.sync().map_err(fault("sync", path))?;
        segments.push(Segment { last_included, cursor, len_bytes, crc });
        self.publish(INCOMING_FILE, Manifest { snapshot: snapshot.clone(), segments })?;
        self.is_suspect = false;
        if !state.is_fork {
            let path = self.disk.path_of(&segment_name(last_included));
            let loaded = SegmentReader::new(&file, len_bytes).load(state);
            // Never a reason to try again later: the machine may be half loaded.
            loaded.map_err(|error| match not_loaded(error, &path) {
                CheckpointFault::Io { source, .. } => CheckpointFault::Load { path, why: source.to_string() },
                fault => fault,
            })?;
        }
        Ok(CheckpointDone::Installed { last_included })
    }

    fn read_checkpoint<M: StateMachine>(
        &self,
        manifest: &Manifest,
        state: &mut State<M>,
    ) -> Result<(), CheckpointFault> {
        for segment in &manifest.segments {
            let name = segment_name(segment.last_included);
            let path = self.disk.path_of(&name);
            let io = fault("read", path.clone());
            let damaged = |why: String| CheckpointFault::Damaged { path: path.clone(), why };
            let file = self.disk.open(&name).map_err(&io)?;
            let found_bytes = file.len_bytes().map_err(&io)?;
            if found_bytes != segment.len_bytes {
                return Err(damaged(format!("{found_bytes} bytes instead of {}", segment.len_bytes)));
            }
            let mut reader = SegmentReader::new(&file, found_bytes);
            reader.load(state).map_err(|error| not_loaded(error, &path))?;
            if reader.crc != segment.crc || state.applied_index != segment.last_included.index {
                return Err(damaged("it is not the segment that its manifest names".into()));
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
            Ok(_) => Err(CheckpointFault::Damaged { path, why: "it names another checkpoint".into() }),
            Err(error) => Err(CheckpointFault::Damaged { path, why: error.to_string() }),
        }
    }

    /// Removes all but the newest checkpoints and (unless fewer than usual are to be kept) those that are being sent:
    /// first manifests, then segments that no manifest lists.
    fn remove_old(&mut self, kept_checkpoints: usize) -> Result<(), CheckpointFault> {
        let sent = if kept_checkpoints < KEPT_CHECKPOINTS { &[][..] } else { &self.sent[..] };
        let mut newer = self.checkpoints.len();
        self.checkpoints.retain(|manifest| {
            newer -= 1;
            newer < kept_checkpoints || sent.contains(&manifest.snapshot.last_included)
        });
        let listed = self.checkpoints.iter().flat_map(Manifest::file_names);
        let kept: BTreeSet<String> = listed.chain(self.unlisted.clone()).collect();
        self.sending.retain(|segment| kept.contains(&segment_name(segment)));
        if self.remove_others(MANIFEST_SUFFIX, &kept)? {
            self.sync_directory()?;
        }
        self.remove_others(SEGMENT_SUFFIX, &kept)?;
        Ok(())
    }

    /// Removes the files of a kind that are not `kept`. Returns whether there were any.
    fn remove_others(&self, suffix: &str, kept: &BTreeSet<String>) -> Result<bool, CheckpointFault> {
        let mut others = self.names()?;
        others.retain(|name| id_of(name, suffix).is_some() && !kept.contains(name));
        for name in &others {
            self.disk.remove(name).map_err(fault("remove", self.disk.path_of(name)))?;
        }
        Ok(!others.is_empty())
    }

    fn names(&self) -> Result<Vec<String>, CheckpointFault> {
        self.disk.list().map_err(fault("list", self.disk.path_of("")))
    }

    fn sync_directory(&self) -> Result<(), CheckpointFault> {
        self.disk.sync_directory().map_err(fault("sync the directory", self.disk.path_of("")))
    }
}

impl Manifest {
    /// The names of the manifest and its segments.
    fn file_names(&self) -> impl Iterator<Item = String> {
        let segments = self.segments.iter().map(|segment| segment_name(segment.last_included));
        segments.chain([manifest_name(self.snapshot.last_included)])
    }
}

#[cfg(test)]
mod tests;
