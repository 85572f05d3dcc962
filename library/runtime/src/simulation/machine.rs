//! What a test does to the simulated machines: crashes, partitions, slow disks, and an operator's
//! copies of directories.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tenure_disk::{Crash, MemoryDisk};

use super::process::Process;
use super::world::{MachineState, World, sorted};

/// A network of machines. Clones refer to the same one.
#[derive(Clone)]
pub struct Simulation(Arc<World>);

/// A machine with an IP address and a disk. It runs one process at a time.
#[derive(Clone)]
pub struct Machine {
    world: Arc<World>,
    address: IpAddr,
}

/// A directory with everything below it, as it was at some time.
pub struct DirectoryCopy(BTreeMap<PathBuf, MemoryDisk>);

impl Simulation {
    /// A simulation whose time begins now, by tokio's clock.
    pub fn new(seed: u64) -> Simulation {
        Simulation(Arc::new(World::new(seed)))
    }

    /// The machine with this address. A new one is turned on, and has an empty disk. URLs name
    /// machines by their addresses.
    pub fn machine(&self, address: impl Into<IpAddr>) -> Machine {
        let address = address.into();
        self.0.change(|state| _ = state.machine(address));
        Machine { world: self.0.clone(), address }
    }

    /// Drops all packets between two machines. Their connections break if that lasts for 3 s.
    pub fn cut(&self, first: &Machine, second: &Machine) {
        self.0.change(|state| state.cuts.insert(sorted([first.address, second.address])));
    }

    /// Heals all network partitions.
    pub fn heal(&self) {
        self.0.change(|state| state.cuts.clear());
    }

    /// The time since the simulation began.
    pub fn elapsed(&self) -> Duration {
        self.0.started.elapsed()
    }

    /// A hash of the time, endpoints and length of every packet so far. Equal hashes show that two
    /// runs were identical.
    pub fn trace_hash(&self) -> u64 {
        self.0.lock().trace_hash()
    }
}

impl Machine {
    /// Its address.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Kills its process. After [`Crash::Power`] any part of what was not synced is lost, and the
    /// machine is silent until it runs the next process.
    pub fn crash(&self, crash: Crash) {
        self.world.change(|state| {
            let mut random = state.random.fork();
            let machine = state.machine(self.address);
            machine.process += 1;
            machine.is_off |= crash == Crash::Power;
            machine.ports.clear();
            // The tasks of the process keep the originals.
            for disk in machine.directories.values_mut() {
                *disk = disk.fork();
                disk.crash(crash, random.u64(..));
            }
        });
    }

    /// Breaks all of its connections.
    pub fn reset_connections(&self) {
        self.change(|machine| machine.resets += 1);
    }

    /// Delays each of its packets by a random time up to this one.
    pub fn set_max_delay(&self, max_delay: Duration) {
        self.change(|machine| machine.max_delay = max_delay);
    }

    /// Makes its disk stop responding, or respond again.
    pub fn set_disk_stalled(&self, is_stalled: bool) {
        self.change(|machine| machine.is_disk_stalled = is_stalled);
    }

    /// Sets how far its wall clock is ahead of the simulation's.
    pub fn set_clock_ahead(&self, offset: Duration) {
        self.change(|machine| machine.clock_offset_us = offset.as_micros() as i64);
    }

    /// Sets how far its wall clock is behind the simulation's.
    pub fn set_clock_behind(&self, offset: Duration) {
        self.change(|machine| machine.clock_offset_us = -(offset.as_micros() as i64));
    }

    /// Its directories, to look at them, to limit their capacity or to make operations fail. A
    /// crash replaces them.
    pub fn directories(&self) -> BTreeMap<PathBuf, MemoryDisk> {
        self.world.lock().machine(self.address).directories.clone()
    }

    /// An atomic copy of a directory, like a snapshot of a volume.
    pub fn copy_directory(&self, path: impl AsRef<Path>) -> DirectoryCopy {
        let below = |(found, disk): (PathBuf, MemoryDisk)| {
            Some((found.strip_prefix(&path).ok()?.to_owned(), disk.fork()))
        };
        DirectoryCopy(self.directories().into_iter().filter_map(below).collect())
    }

    /// Removes a directory with everything below it.
    pub fn remove_directory(&self, path: impl AsRef<Path>) {
        self.change(|machine| machine.directories.retain(|found, _| !found.starts_with(&path)));
    }

    /// Replaces a directory with a copy, which may be from another machine.
    pub fn replace_directory(&self, path: impl AsRef<Path>, copy: &DirectoryCopy) {
        self.remove_directory(&path);
        let directories =
            copy.0.iter().map(|(below, disk)| (path.as_ref().join(below), disk.fork()));
        self.change(|machine| machine.directories.extend(directories));
    }

    pub(crate) fn spawn(&self) -> Process {
        self.crash(Crash::Process);
        let number = self.change(|machine| {
            machine.is_off = false;
            machine.process
        });
        Process::new(self.world.clone(), self.address, number)
    }

    fn change<T>(&self, change: impl FnOnce(&mut MachineState) -> T) -> T {
        self.world.change(|state| change(state.machine(self.address)))
    }
}
