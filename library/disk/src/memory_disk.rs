//! A disk in memory that loses what was not synced, tears unfinished writes, and fails on command.
//!
//! The model is the worst behaviour that POSIX allows. Written data can be read back at once. Until
//! the file is synced, a power failure leaves in each 512-byte sector any of the contents that it
//! has had since the last sync, independently of other sectors: so writes are torn, reordered and
//! dropped. A file that has grown may have its old length again. Creations, renames and removals
//! after the last sync of the directory are each kept or lost, independently of other names; later
//! changes of the same name are lost with a lost one. After a failed sync everything is as
//! uncertain as before. A second sync then reports success without making anything durable until
//! the sector is written again, as Linux does (Rebello et al., "Can Applications Recover from fsync
//! Failures?", ATC 2020).
//!
//! All random choices come from a seed, or from a function of the caller, so that a test can try
//! all outcomes. Stalls must be simulated by the caller: there is no time here.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::disk::{Disk, ForkedDisk, SharedFile, errno};

mod file;
mod inode;
mod random;
mod shared;

pub use file::MemoryFile;
use inode::Inode;
pub use inode::SECTOR_BYTES;
use random::SplitMix64;
use shared::Frozen;

/// What crashes: the process alone, or the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// Everything that was written can still be read, but is no more durable than before.
    Process,
    /// A power failure: any subset of the unsynced data may survive.
    Power,
}

/// The operations that can be made to fail, and that are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// [`DiskFile::read_at`](crate::DiskFile::read_at).
    Read,
    /// [`DiskFile::write_at`](crate::DiskFile::write_at).
    Write,
    /// [`DiskFile::allocate`](crate::DiskFile::allocate).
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

/// How an operation fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// EIO. A part of a failed write may still have reached the disk.
    InputOutput,
    /// ENOSPC, without any effect.
    NoSpace,
    /// EMFILE, without any effect.
    TooManyFiles,
}

/// An I/O error to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The operation that will fail.
    pub operation: Operation,
    /// How many of these operations will succeed before one fails.
    pub after: u64,
    /// How it fails.
    pub kind: FaultKind,
}

/// A simulated directory. Clones are handles on the same one; [`MemoryDisk::fork`] makes a copy.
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
    /// Grows with each crash: files that were opened before it cannot be used afterwards.
    generation: u64,
    next_inode: u64,
    inodes: BTreeMap<u64, Inode>,
    /// The number of handles for each file.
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

/// Whether an operation is the one during which the power fails.
#[derive(PartialEq, Eq)]
enum Power {
    On,
    Failing,
}

impl MemoryDisk {
    /// An empty directory.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// An independent copy of the disk, to test several scenarios from one state. It has no open
    /// files yet: see [`ForkedDisk::counterpart`].
    #[must_use]
    pub fn fork(&self) -> Self {
        let state = State { open_files: BTreeMap::new(), ..self.state.lock().clone() };
        Self { state: SharedState(Arc::new(Mutex::new(state))) }
    }

    /// Crashes; random choices come from `seed`. Open files cannot be used afterwards.
    pub fn crash(&self, crash: Crash, seed: u64) {
        let mut random = SplitMix64(seed);
        self.crash_choosing(crash, &mut |bound| random.below(bound));
    }

    /// Crashes; `choose` makes the random choices: it receives a bound and returns a number below
    /// it. First, for each unsynced directory change that does not depend on a lost one: whether it
    /// is kept (1). Then, for each file: whether it keeps its new length (1), and which of its
    /// contents each unsynced sector has, from the oldest to the newest.
    pub fn crash_choosing(&self, crash: Crash, choose: &mut dyn FnMut(u64) -> u64) {
        let mut state = self.state.lock();
        state.generation += 1;
        state.power_failed = false;
        state.changes_until_power_fails = None;
        if crash == Crash::Power {
            state.lose_unsynced(choose);
        }
    }

    /// Makes one operation fail.
    pub fn inject(&self, fault: Fault) {
        self.state.lock().faults.push(fault);
    }

    /// Removes all faults that have not happened yet.
    pub fn clear_faults(&self) {
        self.state.lock().faults.clear();
    }

    /// Makes the power fail in the middle of a future change (anything but a read), after `changes`
    /// more have succeeded. From then on every operation fails, until [`crash`](Self::crash)
    /// restarts the disk.
    pub fn fail_power_after(&self, changes: u64) {
        self.state.lock().changes_until_power_fails = Some(changes);
    }

    /// Whether the power has failed (see [`fail_power_after`](Self::fail_power_after)).
    pub fn has_power_failed(&self) -> bool {
        self.state.lock().power_failed
    }

    /// Sets the fraction of bad sectors, in parts per million, for files that are
    /// [shared](Disk::share) from now on: each read of such a sector fails, or has a flipped bit.
    pub fn set_bad_sectors_ppm(&self, ppm: u32) {
        self.state.lock().bad_sectors_ppm = ppm;
    }

    /// Limits the total size of all files.
    pub fn set_capacity_bytes(&self, capacity_bytes: Option<u64>) {
        self.state.lock().capacity_bytes = capacity_bytes;
    }

    /// The limit, if there is one.
    pub fn capacity_bytes(&self) -> Option<u64> {
        self.state.lock().capacity_bytes
    }

    /// The total size of all files.
    pub fn used_bytes(&self) -> u64 {
        self.state.lock().used_bytes() as u64
    }

    /// How often an operation was called, failures included.
    pub fn count(&self, operation: Operation) -> u64 {
        self.state.lock().counts.get(&operation).copied().unwrap_or(0)
    }

    /// How many bytes were read.
    pub fn read_bytes(&self) -> u64 {
        self.state.lock().read_bytes
    }

    /// How many changes (anything but a read) there were, failures included.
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

    /// The names that would be missing, or would refer to another file, if the power failed now and
    /// all unsynced changes were lost.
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

    /// Simulates bit rot: flips a bit of synced data, counted from the start of the file. Call it
    /// right after a crash, when there is no unsynced data.
    ///
    /// # Panics
    ///
    /// If there is no such bit.
    pub fn rot(&self, name: &str, bit: u64) {
        let mut state = self.state.lock();
        let inode = state.names[name];
        state.inode(inode).content[(bit / 8) as usize] ^= 1 << (bit % 8);
    }

    /// Simulates the loss of a file and its directory entry. Call it right after a crash.
    pub fn lose(&self, name: &str) {
        let mut state = self.state.lock();
        state.names.remove(name);
        state.durable_names.remove(name);
        state.drop_unreachable();
    }

    /// The content of a file as it would be read now.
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

    /// Creates a file as if it had always existed, durably.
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

    /// Counts an operation, and makes it fail if a fault is due.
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
            let hangs_on_lost = change.names().any(|name| lost.iter().any(|lost| lost == name));
            if !hangs_on_lost && choose(2) == 1 {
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
            // After a crash the files may exceed the capacity, because removed ones are there
            // again. Writes that need no more space still succeed.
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
    /// Removes files that have no name, neither now nor after any crash, and are not open.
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

/// Why an operation of the simulated disk fails.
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
