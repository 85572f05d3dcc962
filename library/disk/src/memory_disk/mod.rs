//! An in-memory disk that loses unsynced data, tears unfinished writes, and fails on command.
//!
//! The model is the worst behaviour that POSIX allows:
//!
//! - Written data can be read back at once.
//! - Until the file is synced, a power failure leaves each 512-byte sector with any of the contents
//!   that it has had since the last sync, independently of other sectors. Writes are therefore
//!   torn, reordered and dropped. A file that has grown may revert to its old length.
//! - Each creation, rename and removal since the last sync of the directory is kept or lost,
//!   independently of other names. If a change is lost, so are all later changes of the same name.
//! - A failed sync makes nothing durable. A second sync then reports success, but the affected
//!   sectors become durable only if they are written again, as on Linux (Rebello et al., "Can
//!   Applications Recover from fsync Failures?", ATC 2020).
//!
//! All random choices come from a seed, or from a function that the caller supplies, so that a test
//! can enumerate all outcomes. Operations take no time: the caller must simulate stalls.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenure_random::Random;

use crate::disk::{Disk, ForkedDisk, SharedFile, errno};

mod file;
mod inode;
mod shared;

pub use file::MemoryFile;
use inode::Inode;
pub use inode::SECTOR_BYTES;
use shared::Frozen;

/// The kind of a simulated crash: of the process alone, or of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// A crash of the process. All written data can still be read, but unsynced data stays
    /// unsynced.
    Process,
    /// A power failure: any subset of the unsynced data may survive.
    Power,
}

/// A kind of disk operation, for injecting faults and counting calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// [`DiskFile::read_at`](crate::DiskFile::read_at), and every other operation that changes
    /// nothing, such as listing or opening files.
    Read,
    /// [`DiskFile::write_at`](crate::DiskFile::write_at).
    Write,
    /// [`DiskFile::allocate`](crate::DiskFile::allocate) and
    /// [`DiskFile::reserve`](crate::DiskFile::reserve).
    Allocate,
    /// [`DiskFile::sync`](crate::DiskFile::sync).
    Sync,
    /// [`Disk::create`].
    Create,
    /// [`Disk::rename`].
    Rename,
    /// [`Disk::remove`].
    Remove,
    /// [`Disk::sync_directory`].
    SyncDirectory,
}

/// The error that an injected fault returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// An I/O error (`EIO`). A part of a failed write may still have reached the disk.
    InputOutput,
    /// The disk is full (`ENOSPC`). The operation has no effect.
    NoSpace,
    /// The process has too many open files (`EMFILE`). The operation has no effect.
    TooManyFiles,
}

/// An I/O error to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The operation that will fail.
    pub operation: Operation,
    /// The number of calls of `operation` that succeed before one fails.
    pub after: u64,
    /// The error that the failing call returns.
    pub kind: FaultKind,
}

/// A simulated directory. Clones are handles to the same directory; [`MemoryDisk::fork`] makes an
/// independent copy.
#[derive(Clone, Debug, Default)]
pub struct MemoryDisk {
    state: SharedState,
}

#[derive(Clone, Debug, Default)]
struct SharedState(Arc<Mutex<State>>);

impl SharedState {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone, Debug, Default)]
struct State {
    /// The number of crashes so far. A handle that was opened before a crash is unusable after it.
    generation: u64,
    next_inode: u64,
    inodes: BTreeMap<u64, Inode>,
    /// The number of open handles, by inode number.
    open_files: BTreeMap<u64, usize>,
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    unsynced_names: Vec<NameChange>,
    faults: Vec<Fault>,
    capacity_bytes: Option<u64>,
    bad_sectors_ppm: u32,
    counts: BTreeMap<Operation, u64>,
    read_bytes: u64,
    changes_until_power_fails: Option<u64>,
    power_failed: bool,
}

#[derive(Clone, Debug)]
enum NameChange {
    Create { name: String, inode: u64 },
    Rename { from: String, to: String },
    Remove { name: String },
}

/// Whether the power stays on during an operation, or fails in the middle of it.
#[derive(PartialEq, Eq)]
enum Power {
    On,
    Failing,
}

impl MemoryDisk {
    /// Creates an empty directory.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an independent copy of the disk, to test several scenarios from one state. The copy
    /// has no open files yet: see [`ForkedDisk::counterpart`].
    #[must_use]
    pub fn fork(&self) -> Self {
        let state = State { open_files: BTreeMap::new(), ..self.state.lock().clone() };
        Self { state: SharedState(Arc::new(Mutex::new(state))) }
    }

    /// Simulates a crash, with random choices derived from `seed`. Open files cannot be used
    /// afterwards.
    pub fn crash(&self, crash: Crash, seed: u64) {
        let mut random = Random::new(seed);
        self.crash_choosing(crash, &mut |bound| random.remainder(bound));
    }

    /// Simulates a crash in which `choose` makes the random choices: it receives a bound and
    /// returns a number below that bound.
    ///
    /// A power failure calls `choose` in this order:
    ///
    /// 1. For each unsynced directory change that does not depend on a lost change: 1 keeps the
    ///    change.
    /// 2. For each file: if its length has changed, 1 keeps the new length. Then, for each of its
    ///    unsynced sectors, the number selects a version of the sector, from the oldest (0) to the
    ///    newest.
    pub fn crash_choosing(&self, crash: Crash, choose: &mut dyn FnMut(u64) -> u64) {
        let mut state = self.state.lock();
        state.generation += 1;
        state.power_failed = false;
        state.changes_until_power_fails = None;
        if crash == Crash::Power {
            state.lose_unsynced(choose);
        }
    }

    /// Schedules a fault, which makes one future operation fail.
    pub fn inject(&self, fault: Fault) {
        self.state.lock().faults.push(fault);
    }

    /// Removes all faults that have not happened yet.
    pub fn clear_faults(&self) {
        self.state.lock().faults.clear();
    }

    /// Makes the power fail in the middle of a future change (any operation but a read), after
    /// `changes` more changes have succeeded. From then on every operation fails, until
    /// [`crash`](Self::crash) restarts the disk.
    pub fn fail_power_after(&self, changes: u64) {
        self.state.lock().changes_until_power_fails = Some(changes);
    }

    /// Whether the power has failed (see [`fail_power_after`](Self::fail_power_after)).
    pub fn has_power_failed(&self) -> bool {
        self.state.lock().power_failed
    }

    /// Sets the fraction of bad sectors, in parts per million, for files that are
    /// [shared](Disk::share) from now on. Every read of a bad sector either fails or returns a
    /// flipped bit.
    pub fn set_bad_sectors_ppm(&self, ppm: u32) {
        self.state.lock().bad_sectors_ppm = ppm;
    }

    /// Limits the total size of all files. `None` removes the limit.
    pub fn set_capacity_bytes(&self, capacity_bytes: Option<u64>) {
        self.state.lock().capacity_bytes = capacity_bytes;
    }

    /// The limit on the total size of all files, in bytes, if one is set.
    pub fn capacity_bytes(&self) -> Option<u64> {
        self.state.lock().capacity_bytes
    }

    /// The total size of all files, including reserved space, in bytes.
    pub fn used_bytes(&self) -> u64 {
        self.state.lock().used_bytes() as u64
    }

    /// The number of calls of `operation` so far, including failed calls.
    pub fn count(&self, operation: Operation) -> u64 {
        self.state.lock().counts.get(&operation).copied().unwrap_or(0)
    }

    /// The total number of bytes read with [`DiskFile::read_at`](crate::DiskFile::read_at).
    pub fn read_bytes(&self) -> u64 {
        self.state.lock().read_bytes
    }

    /// The number of changes (any operation but a read) so far, including failed changes.
    pub fn change_count(&self) -> u64 {
        self.state
            .lock()
            .counts
            .iter()
            .filter(|(operation, _)| **operation != Operation::Read)
            .map(|(_, n)| n)
            .sum()
    }

    /// The number of unsynced sectors, whose content a power failure may revert.
    pub fn unsynced_sector_count(&self) -> usize {
        self.state.lock().inodes.values().map(Inode::unsynced_sector_count).sum()
    }

    /// The file names whose directory entries are not durable yet: after a power failure, they
    /// could be missing or refer to another file.
    pub fn unsynced_names(&self) -> Vec<String> {
        let state = self.state.lock();
        let unsynced = state
            .names
            .iter()
            .filter(|(name, inode)| state.durable_names.get(*name) != Some(inode));
        unsynced.map(|(name, _)| name.clone()).collect()
    }

    /// The names of all files.
    pub fn names(&self) -> Vec<String> {
        self.state.lock().names.keys().cloned().collect()
    }

    /// Simulates bit rot: flips bit number `bit`, counted from the start of the file `name`. Call
    /// this right after a crash, when there is no unsynced data.
    ///
    /// # Panics
    ///
    /// If the file does not exist, or is too short to have that bit.
    pub fn rot(&self, name: &str, bit: u64) {
        let mut state = self.state.lock();
        let inode = state.names[name];
        state.inode(inode).content[(bit / 8) as usize] ^= 1 << (bit % 8);
    }

    /// Simulates the loss of a file and its directory entry. Call this right after a crash.
    pub fn lose(&self, name: &str) {
        let mut state = self.state.lock();
        state.names.remove(name);
        state.durable_names.remove(name);
        state.drop_unreachable();
    }

    /// The current content of a file, including unsynced writes; `None` if the file does not exist.
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state.lock();
        state.names.get(name).map(|inode| state.inodes[inode].content.clone())
    }

    /// Durably corrupts the byte at `offset` by flipping the bits set in `xor`.
    pub fn flip(&self, name: &str, offset: usize, xor: u8) {
        let mut state = self.state.lock();
        let inode = state.names[name];
        let inode = state.inodes.get_mut(&inode).expect("every name has an inode");
        inode.content[offset] ^= xor;
    }

    /// Creates a file whose name and content are already durable, as if it had always existed.
    pub fn place(&self, name: &str, content: &[u8]) {
        let mut state = self.state.lock();
        let inode = state.add_inode();
        let file = state.inodes.get_mut(&inode).expect("just added");
        file.content = content.to_vec();
        file.durable_len = content.len();
        state.names.insert(name.to_owned(), inode);
        state.durable_names.insert(name.to_owned(), inode);
    }

    fn file(&self, inode: u64) -> MemoryFile {
        MemoryFile::new(&self.state, inode)
    }
}

impl State {
    fn add_inode(&mut self) -> u64 {
        let inode = self.next_inode;
        self.next_inode += 1;
        self.inodes.insert(inode, Inode::default());
        inode
    }

    /// Counts an operation, and fails it if the power is off or an injected fault is due. Otherwise
    /// returns whether the power fails during the operation.
    fn enter(&mut self, operation: Operation) -> Result<Power, Failure> {
        if self.power_failed {
            return Err(Failure::PowerIsOff);
        }
        *self.counts.entry(operation).or_default() += 1;
        self.take_fault(operation)?;
        if operation == Operation::Read {
            return Ok(Power::On);
        }
        match &mut self.changes_until_power_fails {
            None => Ok(Power::On),
            Some(0) => {
                self.power_failed = true;
                Ok(Power::Failing)
            }
            Some(left) => {
                *left -= 1;
                Ok(Power::On)
            }
        }
    }

    fn take_fault(&mut self, operation: Operation) -> Result<(), Failure> {
        let mut due = None;
        for (place, fault) in self.faults.iter_mut().enumerate() {
            if fault.operation != operation {
                continue;
            }
            if fault.after > 0 {
                fault.after -= 1;
            } else if due.is_none() {
                due = Some(place);
            }
        }
        due.map_or(Ok(()), |place| Err(Failure::Fault(self.faults.remove(place).kind)))
    }

    fn change_names(&mut self, operation: Operation, change: NameChange) -> io::Result<()> {
        let power = self.enter(operation)?;
        change.apply(&mut self.names);
        self.unsynced_names.push(change);
        power.into_result()
    }

    fn lose_unsynced(&mut self, choose: &mut dyn FnMut(u64) -> u64) {
        let mut lost: Vec<String> = Vec::new();
        for change in std::mem::take(&mut self.unsynced_names) {
            let depends_on_lost = change.names().any(|name| lost.iter().any(|lost| lost == name));
            if !depends_on_lost && choose(2) == 1 {
                change.apply(&mut self.durable_names);
            } else {
                lost.extend(change.names().map(str::to_owned));
            }
        }
        self.names = self.durable_names.clone();
        let names = &self.names;
        self.inodes.retain(|inode, _| names.values().any(|named| named == inode));
        for inode in self.inodes.values_mut() {
            inode.lose_unsynced(choose);
        }
    }

    fn ensure_space(&self, more_bytes: usize) -> Result<(), Failure> {
        match self.capacity_bytes {
            // After a crash the files may exceed the capacity, because unsynced removals are
            // undone. Writes that need no more space still succeed.
            Some(capacity)
                if more_bytes > 0 && (self.used_bytes() + more_bytes) as u64 > capacity =>
            {
                Err(Failure::Fault(FaultKind::NoSpace))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn used_bytes(&self) -> usize {
        self.names.values().map(|inode| self.inodes[inode].used_bytes()).sum()
    }
}

impl NameChange {
    fn names(&self) -> impl Iterator<Item = &str> {
        let (first, second) = match self {
            Self::Create { name, .. } | Self::Remove { name } => (name, None),
            Self::Rename { from, to } => (from, Some(to)),
        };
        std::iter::once(first).chain(second).map(String::as_str)
    }

    fn creates(&self, created: u64) -> bool {
        matches!(self, Self::Create { inode, .. } if *inode == created)
    }

    fn apply(&self, names: &mut BTreeMap<String, u64>) {
        match self {
            Self::Create { name, inode } => {
                names.insert(name.clone(), *inode);
            }
            Self::Rename { from, to } => {
                let inode = names.remove(from).expect("changes of one name are kept in order");
                names.insert(to.clone(), inode);
            }
            Self::Remove { name } => {
                names.remove(name);
            }
        }
    }
}

impl Disk for MemoryDisk {
    type File = MemoryFile;

    fn list(&self) -> io::Result<Vec<String>> {
        let mut state = self.state.lock();
        state.enter(Operation::Read)?;
        Ok(state.names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<MemoryFile> {
        let inode = {
            let mut state = self.state.lock();
            state.enter(Operation::Read)?;
            *state.names.get(name).ok_or(io::ErrorKind::NotFound)?
        };
        Ok(self.file(inode))
    }

    fn share(&self, name: &str) -> io::Result<Arc<dyn SharedFile>> {
        let mut state = self.state.lock();
        state.enter(Operation::Read)?;
        let inode = *state.names.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(Frozen::new(
            state.inodes[&inode].content.clone(),
            inode,
            state.bad_sectors_ppm,
        )))
    }

    fn create(&self, name: &str) -> io::Result<MemoryFile> {
        let inode = {
            let mut state = self.state.lock();
            if state.names.contains_key(name) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            let inode = state.add_inode();
            state.change_names(
                Operation::Create,
                NameChange::Create { name: name.to_owned(), inode },
            )?;
            inode
        };
        Ok(self.file(inode))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        if !state.names.contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let change = NameChange::Rename { from: from.to_owned(), to: to.to_owned() };
        state.change_names(Operation::Rename, change)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        if !state.names.contains_key(name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.change_names(Operation::Remove, NameChange::Remove { name: name.to_owned() })
    }

    fn free_bytes(&self) -> Option<u64> {
        Some(self.capacity_bytes()?.saturating_sub(self.used_bytes()))
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        state.enter(Operation::SyncDirectory)?.into_result()?;
        state.unsynced_names.clear();
        state.durable_names = state.names.clone();
        state.drop_unreachable();
        Ok(())
    }
}

impl ForkedDisk for MemoryDisk {
    fn counterpart(&self, file: &MemoryFile) -> MemoryFile {
        file.on(&self.state)
    }
}

impl State {
    /// Frees the inodes of deleted files, unless they are still open or a crash could bring back
    /// their directory entry.
    fn drop_unreachable(&mut self) {
        let State { inodes, names, durable_names, unsynced_names, open_files, .. } = self;
        inodes.retain(|inode, _| {
            open_files.contains_key(inode)
                || names.values().any(|named| named == inode)
                || durable_names.values().any(|named| named == inode)
                || unsynced_names.iter().any(|change| change.creates(*inode))
        });
    }

    fn inode(&mut self, inode: u64) -> &mut Inode {
        self.inodes.get_mut(&inode).expect("an inode lives as long as somebody has it open")
    }
}

/// The cause of a failed operation on the simulated disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    Fault(FaultKind),
    PowerIsOff,
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Fault(FaultKind::InputOutput) => Self::from_raw_os_error(errno::EIO),
            Failure::Fault(FaultKind::NoSpace) => Self::from_raw_os_error(errno::ENOSPC),
            Failure::Fault(FaultKind::TooManyFiles) => Self::from_raw_os_error(errno::EMFILE),
            Failure::PowerIsOff => Self::other("the power is off"),
        }
    }
}

impl Power {
    fn into_result(self) -> io::Result<()> {
        match self {
            Self::On => Ok(()),
            Self::Failing => Err(Failure::PowerIsOff.into()),
        }
    }
}
