//! What a server stores, and the thread that writes it.

use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender};
use std::{mem, process};

use tenure_raft::{Effect, Entry, EntryId, HardState, LogSlice, Restored, Snapshot, SnapshotChunk};

use super::{Input, State, encode, frame, read_frame};

const MAX_STATE_BYTES: usize = 64 << 20;
/// How many entries before a snapshot are kept, for followers that are only a little behind.
const KEPT_ENTRIES: u64 = 8;

/// What the server asks its disk to do.
pub(crate) enum Job {
    CarryOut(Effect),
    TakeSnapshot(Snapshot, State),
}

/// A file that begins with a snapshot and the log after it. Each write adds a record. The next snapshot begins a new
/// file, which atomically replaces the old one.
pub(crate) struct Disk {
    path: PathBuf,
    file: File,
    /// The part of a leader's snapshot that has arrived.
    arriving: Vec<u8>,
}

impl Disk {
    /// Reads what a server has stored. Without a file it begins with `new`.
    pub(crate) fn open(path: PathBuf, new: Restored) -> io::Result<(Disk, Restored, State)> {
        let (restored, state) = match read_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => (new, State::new()),
            found => found?,
        };
        // The file is rewritten, so it has no truncated record from a crash.
        let file = write_file(&path, &restored, &state)?;
        Ok((Disk { path, file, arriving: Vec::new() }, restored, state))
    }

    /// Does one job after another. After an error it is unknown what is on the disk: the server must stop.
    pub(crate) fn run(mut self, jobs: &Receiver<Job>, inputs: &SyncSender<Input>) {
        let mut next = None;
        while let Some(job) = next.take().or_else(|| jobs.recv().ok()) {
            let input = match job {
                Job::CarryOut(Effect::Persist(mut write)) => {
                    // One sync serves all waiting writes.
                    next = loop {
                        match jobs.try_recv() {
                            Ok(Job::CarryOut(Effect::Persist(later))) => write = write.merge(later),
                            other => break other.ok(),
                        }
                    };
                    self.persist(write)
                }
                Job::CarryOut(effect) => self.carry_out(effect),
                Job::TakeSnapshot(snapshot, state) => self.take_snapshot(snapshot, &state),
            };
            let input = input.unwrap_or_else(|error| {
                eprintln!("the disk has failed: {error}");
                process::exit(1)
            });
            let _ = inputs.send(input);
        }
    }

    fn persist(&mut self, write: tenure_raft::Write) -> io::Result<Input> {
        self.file.write_all(&frame(&(write.hard_state, write.entries)))?;
        self.file.sync_data()?;
        Ok(Box::new(move |server, now| {
            // Not earlier: these messages acknowledge what the write has made durable.
            write.then_send.into_iter().for_each(|envelope| server.send(now, envelope));
            server.node.on_persisted(now, write.token);
        }))
    }

    /// Reads the whole file to find something. A real log would know where each entry is.
    fn carry_out(&mut self, effect: Effect) -> io::Result<Input> {
        Ok(match effect {
            Effect::LoadEntries { to, first, max_bytes, .. } => {
                println!("reads entries from {first} on for {to}");
                let entries = read_file(&self.path)?.0.entries.into_iter();
                let mut bytes = 0;
                let fits = |entry: &Entry| {
                    let is_full = bytes >= max_bytes;
                    bytes += entry.size_bytes();
                    !is_full
                };
                let entries = entries.skip_while(|entry| entry.id.index < first).take_while(fits).collect();
                Box::new(move |server, now| server.node.on_entries_loaded(now, to, entries))
            }
            Effect::LoadSnapshotChunk { to, last_included, above, offset, max_bytes } => {
                let (Restored { snapshot, .. }, state) = read_file(&self.path)?;
                if snapshot.last_included != last_included {
                    return Ok(Box::new(move |server, now| {
                        server.node.on_snapshot_unavailable(now, to, last_included);
                    }));
                }
                let state = encode(&state);
                let rest = state.get(offset as usize..).unwrap_or_default();
                let data = &rest[..rest.len().min(max_bytes)];
                let done = data.len() == rest.len();
                let chunk = SnapshotChunk { above, offset, data: data.to_vec().into(), done };
                Box::new(move |server, now| server.node.on_snapshot_chunk_loaded(now, to, snapshot, chunk))
            }
            Effect::StoreSnapshotChunk { snapshot, chunk } => {
                let last_included = snapshot.last_included;
                self.arriving.truncate(chunk.offset as usize);
                self.arriving.extend_from_slice(&chunk.data);
                if self.arriving.len() > MAX_STATE_BYTES {
                    return Ok(damaged(last_included));
                }
                Box::new(move |server, now| server.node.on_snapshot_chunk_stored(now, last_included))
            }
            Effect::InstallSnapshot(snapshot) => {
                let last_included = snapshot.last_included;
                let Ok(state) = postcard::from_bytes(&mem::take(&mut self.arriving)) else {
                    return Ok(damaged(last_included));
                };
                let hard_state = read_file(&self.path)?.0.hard_state;
                let log_start = last_included;
                let restored = Restored { hard_state, snapshot: *snapshot, log_start, ..Restored::default() };
                self.file = write_file(&self.path, &restored, &state)?;
                Box::new(move |server, now| {
                    server.state = state;
                    server.node.on_snapshot_installed(now, last_included);
                })
            }
            other => unreachable!("nothing for a disk: {other}"),
        })
    }

    fn take_snapshot(&mut self, snapshot: Snapshot, state: &State) -> io::Result<Input> {
        let mut restored = read_file(&self.path)?.0;
        let is_old = |entry: &Entry| entry.id.index.0 + KEPT_ENTRIES <= snapshot.last_included.index.0;
        let old = restored.entries.partition_point(is_old);
        let log_start = restored.entries.drain(..old).last().map_or(restored.log_start, |entry| entry.id);
        (restored.log_start, restored.snapshot) = (log_start, snapshot.clone());
        self.file = write_file(&self.path, &restored, state)?;
        Ok(Box::new(move |server, now| {
            server.node.on_snapshot_taken(now, snapshot);
            server.node.compact_log(log_start.index);
        }))
    }
}

fn damaged(last_included: EntryId) -> Input {
    Box::new(move |server, now| server.node.on_snapshot_damaged(now, last_included))
}

fn write_file(path: &Path, restored: &Restored, state: &State) -> io::Result<File> {
    let Restored { hard_state, snapshot, log_start, entries, .. } = restored;
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(&frame(&(hard_state, snapshot, log_start, entries, state)))?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(path.parent().expect("it lies in a directory"))?.sync_all()?;
    Ok(file)
}

fn read_file(path: &Path) -> io::Result<(Restored, State)> {
    let mut file = BufReader::new(File::open(path)?);
    let (hard_state, snapshot, log_start, entries, state) = read_frame(&mut file, u64::MAX)?;
    let mut restored = Restored { hard_state, snapshot, log_start, entries, ..Restored::default() };
    loop {
        let (hard_state, entries): (Option<HardState>, Vec<Entry>) = match read_frame(&mut file, u64::MAX) {
            Ok(write) => write,
            // The end, or a write that a crash has truncated: it was never reported as durable. A real implementation
            // should also detect data that the disk has changed, which this one does not: the server could vote twice.
            Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData) => break,
            Err(error) => return Err(error),
        };
        restored.hard_state = hard_state.unwrap_or(restored.hard_state);
        if let Some(first) = entries.first() {
            restored.entries.retain(|entry| entry.id.index < first.id.index);
        }
        restored.entries.extend(entries);
    }
    // A node panics if its log contradicts itself.
    let log = LogSlice::parse(restored.log_start, restored.entries.clone()).map_err(io::Error::other)?;
    if log.last().term > restored.hard_state.current_term {
        return Err(io::Error::other("the log is of a later term than the server"));
    }
    Ok((restored, state))
}
