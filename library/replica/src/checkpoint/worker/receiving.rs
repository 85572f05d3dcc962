//! Stores a checkpoint that another member sends ([`stream`](crate::checkpoint::stream)), and
//! installs it.
//!
//! Each received data file becomes a data file of this member. All received segments are stored in
//! one file. That file follows this member's own segments if it is incremental, and replaces them
//! if it begins with a whole state.

use tenure_disk::{Disk, DiskFile, ForkedDisk, remove_if_exists};
use tenure_raft::{EntryId, Index, Snapshot};

use super::{CheckpointWorker, KEPT_CHECKPOINTS, Output};
use crate::checkpoint::fault::{CheckpointFault, fault, not_loaded};
use crate::checkpoint::files::{DataFile, segment_name};
use crate::checkpoint::job::CheckpointDone;
use crate::checkpoint::manifest::Manifest;
use crate::checkpoint::part::{Header, PartError, SegmentReader};
use crate::checkpoint::segments::{MAX_SEGMENTS, Segment};
use crate::checkpoint::stream::{HEADER_BYTES, decode_header};
use crate::data_dir::INCOMING_FILE;
use crate::database;
use crate::state::State;

/// The state of a checkpoint that is being received.
pub(super) struct Incoming<F> {
    /// The data files that are complete and durable.
    files: Vec<DataFile>,
    next: Next<F>,
}

/// The file or file header of an incoming checkpoint that the next received bytes belong to.
enum Next<F> {
    /// The bytes received so far of what may be a data file's header. If they turn out to be no
    /// such header, they are the start of the checkpoint's segments.
    Header(Vec<u8>),
    Data(DataFile, Output<F>),
    Segments(Output<F>),
}

impl<F> Incoming<F> {
    pub(super) fn fork_onto(&self, disk: &impl ForkedDisk<File = F>) -> Self {
        let fork = |output: &Output<F>| Output { file: disk.counterpart(&output.file), ..*output };
        let next = match &self.next {
            Next::Header(bytes) => Next::Header(bytes.clone()),
            Next::Data(file, output) => Next::Data(*file, fork(output)),
            Next::Segments(output) => Next::Segments(fork(output)),
        };
        Incoming { files: self.files.clone(), next }
    }
}

impl<D: Disk> CheckpointWorker<D> {
    /// Stores the next received chunk. Offset 0 begins a new checkpoint. After a corrupt data file
    /// all further chunks are ignored, and the installation reports the damage.
    pub(crate) fn store(&mut self, offset: u64, mut data: &[u8]) -> Result<(), CheckpointFault> {
        if offset == 0 {
            self.forget_incoming()?;
            self.incoming = Some(Incoming { files: Vec::new(), next: Next::Header(Vec::new()) });
        }
        // Nothing is being received if a restart has lost the first chunks, or they were corrupt.
        let Some(Incoming { mut files, mut next }) = self.incoming.take() else { return Ok(()) };
        loop {
            next = match next {
                Next::Data(file, mut output) if output.len_bytes == file.len_bytes => {
                    if output.crc != file.crc {
                        return Ok(());
                    }
                    output
                        .file
                        .sync()
                        .map_err(fault("sync", self.disk.path_of(&file.id.to_string())))?;
                    files.push(file);
                    Next::Header(Vec::new())
                }
                Next::Header(bytes) if bytes.len() == HEADER_BYTES => self.begin_file(&bytes)?,
                next if data.is_empty() => {
                    self.incoming = Some(Incoming { files, next });
                    return Ok(());
                }
                Next::Header(mut bytes) => {
                    bytes.extend_from_slice(take(&mut data, (HEADER_BYTES - bytes.len()) as u64));
                    Next::Header(bytes)
                }
                Next::Data(file, mut output) => {
                    let bytes = take(&mut data, file.len_bytes - output.len_bytes);
                    self.append(&mut output, bytes)
                        .map_err(fault("write", self.disk.path_of(&file.id.to_string())))?;
                    Next::Data(file, output)
                }
                Next::Segments(mut output) => {
                    self.append(&mut output, take(&mut data, u64::MAX))
                        .map_err(fault("write", self.disk.path_of(INCOMING_FILE)))?;
                    Next::Segments(output)
                }
            };
        }
    }

    fn begin_file(&mut self, first_bytes: &[u8]) -> Result<Next<D::File>, CheckpointFault> {
        if let Some(file) = decode_header(first_bytes) {
            let (id, output) = self.create_data_file()?;
            self.received.push(id);
            return Ok(Next::Data(DataFile { id, ..file }, output));
        }
        let path = self.disk.path_of(INCOMING_FILE);
        let mut output =
            Output::new(self.disk.create(INCOMING_FILE).map_err(fault("create", path.clone()))?);
        self.append(&mut output, first_bytes).map_err(fault("write", path))?;
        Ok(Next::Segments(output))
    }

    /// Discards the incoming checkpoint, and removes its files.
    fn forget_incoming(&mut self) -> Result<(), CheckpointFault> {
        self.incoming = None;
        remove_if_exists(&self.disk, INCOMING_FILE)
            .map_err(fault("remove", self.disk.path_of(INCOMING_FILE)))?;
        if std::mem::take(&mut self.received).is_empty() {
            Ok(())
        } else {
            self.remove_old(KEPT_CHECKPOINTS)
        }
    }

    pub(super) fn discard_incoming(
        &mut self,
        last_included: EntryId,
        why: &CheckpointFault,
    ) -> Result<CheckpointDone, CheckpointFault> {
        self.forget_incoming()?;
        Ok(CheckpointDone::NotKept { last_included, why: why.to_string() })
    }

    /// Loads a received, non-incremental checkpoint into `state` without installing it. The next
    /// checkpoint that is taken inherits its data files. `end` is the checkpoint's last index.
    pub(crate) fn load_incoming(
        &mut self,
        state: &mut State,
        end: Index,
    ) -> Result<(), CheckpointFault> {
        let path = self.disk.path_of(INCOMING_FILE);
        let Some(Incoming { files, next: Next::Segments(Output { file, len_bytes, .. }) }) =
            self.incoming.take()
        else {
            return Err(CheckpointFault::Damaged { path, why: "it is incomplete".into() });
        };
        self.open_files(&mut state.machine, &files)?;
        SegmentReader::new(&file, len_bytes)
            .load(state, end)
            .map_err(|error| not_loaded(error, &path))?;
        self.checkpoints.push(Manifest {
            library_level: state.cluster.format_level(),
            snapshot: Snapshot::default(),
            segments: Vec::new(),
            files,
        });
        if self.has_database {
            self.load_copy(state)?;
            self.remove_loaded_copy()?;
        }
        self.forget_incoming()
    }

    pub(super) fn install(
        &mut self,
        snapshot: &Snapshot,
        state: &mut State,
    ) -> Result<CheckpointDone, CheckpointFault> {
        let last_included = snapshot.last_included;
        let path = self.disk.path_of(INCOMING_FILE);
        let Some(Incoming {
            files: received,
            next: Next::Segments(Output { mut file, len_bytes, crc }),
        }) = self.incoming.take()
        else {
            return Ok(CheckpointDone::Damaged { last_included });
        };
        let (first, Header { cursor, stamp, cluster, .. }) =
            match SegmentReader::new(&file, len_bytes).verify(state.machine_type()) {
                Ok((first, last)) if last.applied_index == last_included.index => (first, last),
                Ok(_) | Err(PartError::Damaged(_)) => {
                    return Ok(CheckpointDone::Damaged { last_included });
                }
                Err(error) => return Err(not_loaded(error, &path)),
            };
        // An incremental checkpoint is appended to the segments of this member's newest checkpoint.
        let own = if first.since.is_some() { self.checkpoints.last() } else { None };
        let (mut segments, mut files) =
            own.map(|newest| (newest.segments.clone(), newest.files.clone())).unwrap_or_default();
        let follows = first.follows(segments.last().filter(|_| !self.is_suspect));
        if segments.len() == MAX_SEGMENTS || !follows {
            return Ok(CheckpointDone::CannotFollow { last_included });
        }
        files.extend(received);
        files.sort_unstable_by_key(|file| file.id);
        // A fork is loaded before the checkpoint is published, so that a checkpoint that fails to
        // load replaces nothing. A machine without forks is loaded afterwards: it cannot be rolled
        // back if the disk is full, and its database must not be ahead of the checkpoints after
        // a crash.
        if state.is_fork {
            self.open_files(&mut state.machine, &files)?;
            SegmentReader::new(&file, len_bytes)
                .load(state, last_included.index)
                .map_err(|error| not_loaded(error, &path))?;
        }
        file.sync().map_err(fault("sync", path))?;
        if self.has_database && state.database.stamp != stamp {
            state.database.allow_replacement(&mut state.machine, stamp)?;
        }
        database::sync(&mut state.machine)?;
        segments.push(Segment { last_included, cursor, len_bytes, crc });
        self.publish(
            INCOMING_FILE,
            Manifest {
                snapshot: snapshot.clone(),
                library_level: cluster.format_level(),
                segments,
                files: files.clone(),
            },
        )?;
        self.received.clear();
        self.is_suspect = false;
        if !state.is_fork {
            self.open_files(&mut state.machine, &files)?;
            let path = self.disk.path_of(&segment_name(last_included));
            let loaded = SegmentReader::new(&file, len_bytes).load(state, last_included.index);
            // An I/O error must be fatal here, not retried: the machine may be half loaded.
            loaded.map_err(|error| match not_loaded(error, &path) {
                CheckpointFault::Io { source, .. } => {
                    CheckpointFault::Load { path, why: source.to_string() }
                }
                fault => fault,
            })?;
        }
        if self.has_database {
            if state.database.awaits_replacement() {
                self.load_copy(state)?;
            }
            self.remove_loaded_copy()?;
        }
        Ok(CheckpointDone::Installed { last_included })
    }
}

/// Removes and returns at most `max_bytes` from the front of `data`.
fn take<'a>(data: &mut &'a [u8], max_bytes: u64) -> &'a [u8] {
    let taken;
    (taken, *data) = data.split_at(max_bytes.min(data.len() as u64) as usize);
    taken
}
