//! The controls with which a test manipulates simulated machines: crashes, partitions, stalled
//! disks, and copies of directories such as an operator would make.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tenure_disk::{Crash, MemoryDisk};
use tokio::time::Instant;

use super::process::Process;
use super::world::{
    CpuThrottle, Filter, LimitedLink, LinkFault, LinkLimits, MachineState, World, sorted,
};

/// A simulated network of machines. Clones refer to the same network.
#[derive(Clone)]
pub struct SimulatedWorld(Arc<World>);

impl std::fmt::Debug for SimulatedWorld {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimulatedWorld").finish_non_exhaustive()
    }
}

/// A simulated machine with an IP address and a disk. A machine runs one process at a time.
#[derive(Clone)]
pub struct Machine {
    world: Arc<World>,
    address: IpAddr,
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Machine").finish_non_exhaustive()
    }
}

/// A point-in-time copy of a directory tree, made by [`Machine::copy_directory`].
pub struct DirectoryCopy(BTreeMap<PathBuf, MemoryDisk>);

impl std::fmt::Debug for DirectoryCopy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DirectoryCopy").finish_non_exhaustive()
    }
}

impl SimulatedWorld {
    /// Creates a simulation from a seed. Its time starts now, and follows tokio's clock.
    pub fn new(seed: u64) -> SimulatedWorld {
        SimulatedWorld(Arc::new(World::new(seed)))
    }

    /// Returns the machine with the given address, and creates it if necessary. A new machine is
    /// powered on, and has an empty disk. URLs must refer to machines by IP address.
    pub fn machine(&self, address: impl Into<IpAddr>) -> Machine {
        let address = address.into();
        self.0.change(|state| _ = state.machine(address));
        Machine { world: self.0.clone(), address }
    }

    /// Partitions two machines from each other, so that no packets pass between them. Their
    /// connections break if the partition lasts for 3 s. Members still communicate through a third
    /// that reaches both, unless [`peer_relay`](crate::Options::peer_relay()) is off.
    pub fn cut(&self, first: &Machine, second: &Machine) {
        self.0.change(|state| state.cuts.insert(sorted([first.address, second.address])));
    }

    /// Keeps `from` from opening connections to `to`, or allows it again if `filter` is `None`.
    /// Open connections and the opposite direction are not affected, and [`Self::heal`] keeps the
    /// rule.
    pub fn set_firewall(&self, from: &Machine, to: &Machine, filter: Option<Filter>) {
        let ends = [from.address, to.address];
        self.0.change(|state| match filter {
            Some(filter) => state.firewall.insert(ends, filter),
            None => state.firewall.remove(&ends),
        });
    }

    /// Breaks the link from `from` to `to`, or repairs it if `fault` is `None`. [`Self::heal`]
    /// keeps the fault.
    pub fn set_link_fault(&self, from: &Machine, to: &Machine, fault: Option<LinkFault>) {
        let ends = [from.address, to.address];
        self.0.change(|state| match fault {
            Some(fault) => state.link_faults.insert(ends, fault),
            None => state.link_faults.remove(&ends),
        });
    }

    /// Sets the limits of the link from `from` to `to`. The opposite direction has its own, and
    /// [`Self::heal`] keeps both.
    pub fn set_link_limits(&self, from: &Machine, to: &Machine, limits: LinkLimits) {
        let link = LimitedLink { limits, idle_at: Instant::now() };
        self.0.change(|state| state.links.insert([from.address, to.address], link));
    }

    /// The limits of the link from `from` to `to`.
    pub fn link_limits(&self, from: &Machine, to: &Machine) -> LinkLimits {
        self.0.lock().limits([from.address, to.address])
    }

    /// Sets a fixed delay for the packets from `from` to `to`, in addition to that of
    /// [`Machine::set_link_delay`]. [`Self::heal`] keeps it.
    pub fn set_link_delay(&self, from: &Machine, to: &Machine, delay: Duration) {
        self.0.change(|state| state.link_delays.insert([from.address, to.address], delay));
    }

    /// Sets the percentage of the packets from `from` to `to` that are lost. TCP retransmits them
    /// with exponential backoff, and breaks the connection if one takes 3 s. A loss of 100 % cuts
    /// the link in both directions. [`Self::heal`] keeps the loss.
    pub fn set_packet_loss(&self, from: &Machine, to: &Machine, percent: u8) {
        self.0.change(|state| state.packet_loss.insert([from.address, to.address], percent));
    }

    /// Removes the limits of all links.
    pub fn clear_link_limits(&self) {
        self.0.change(|state| state.links.clear());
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
    /// The machine's IP address.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Kills the machine's process. With [`Crash::Power`], any part of the unsynced data may be
    /// lost, and the machine is unreachable until its next process starts.
    pub fn crash(&self, crash: Crash) {
        self.world.change(|state| {
            let mut random = state.random.split();
            let machine = state.machine(self.address);
            machine.process += 1;
            machine.is_off |= crash == Crash::Power;
            machine.ports.clear();
            // Replace each disk with a copy: the killed process's tasks still hold the originals,
            // and may write to them.
            for disk in machine.directories.values_mut() {
                *disk = disk.fork();
                disk.crash(crash, random.next_u64());
            }
        });
    }

    /// Resets all of the machine's connections.
    pub fn reset_connections(&self) {
        self.change(|machine| machine.resets += 1);
    }

    /// Sets the maximum random delay that is added to each packet to or from this machine.
    pub fn set_max_delay(&self, max_delay: Duration) {
        self.change(|machine| machine.max_delay = max_delay);
    }

    /// Sets a fixed delay that is added to each packet to or from this machine.
    pub fn set_link_delay(&self, delay: Duration) {
        self.change(|machine| machine.link_delay = delay);
    }

    /// Sets a fixed delay that is added to each job of the machine's disk.
    pub fn set_disk_delay(&self, delay: Duration) {
        self.change(|machine| machine.disk_delay = delay);
    }

    /// Sets the time that each sync of a running member's log, checkpoints or record takes. Unlike
    /// [`Self::set_disk_delay`], it delays no reads, and it also applies to the syncs in progress,
    /// so `Duration::MAX` stalls them until the next call.
    pub fn set_sync_delay(&self, delay: Duration) {
        self.change(|machine| machine.sync_delay = delay);
    }

    /// Sets the time that a member's worker takes for each job of
    /// [slow commands](crate::StateMachine::is_slow). `Duration::MAX` stalls the worker until the
    /// next call.
    pub fn set_apply_delay(&self, delay: Duration) {
        self.change(|machine| machine.apply_delay = delay);
    }

    /// Pauses the machine's process for `pause` at the start of each `period`, beginning now. A
    /// `pause` of zero ends the throttling, and one of a whole period is a standstill.
    ///
    /// In a pause, a member's event loop and workers do not run, and its sockets send nothing. TCP
    /// does not time out. Other tasks can still read sockets, and their timers fire.
    pub fn set_cpu_throttle(&self, pause: Duration, period: Duration) {
        let throttle = CpuThrottle { since: Instant::now(), pause, period };
        self.change(|machine| machine.cpu_throttle = (!pause.is_zero()).then_some(throttle));
    }

    /// Stalls the machine's disk, or lets it resume.
    pub fn set_disk_stalled(&self, is_stalled: bool) {
        self.change(|machine| machine.is_disk_stalled = is_stalled);
    }

    /// Sets the machine's wall clock ahead of the simulation's clock by `offset`.
    pub fn set_clock_ahead(&self, offset: Duration) {
        self.change(|machine| machine.clock_offset_us = offset.as_micros() as i64);
    }

    /// Sets the machine's wall clock behind the simulation's clock by `offset`.
    pub fn set_clock_behind(&self, offset: Duration) {
        self.change(|machine| machine.clock_offset_us = -(offset.as_micros() as i64));
    }

    /// Returns handles to the machine's directories, with which a test can inspect them, limit
    /// their capacity or inject errors. A crash replaces the directories, so the handles are then
    /// stale.
    pub fn directories(&self) -> BTreeMap<PathBuf, MemoryDisk> {
        self.world.lock().machine(self.address).directories.clone()
    }

    /// Returns an atomic copy of a directory tree, like a volume snapshot.
    pub fn copy_directory(&self, path: impl AsRef<Path>) -> DirectoryCopy {
        let below = |(found, disk): (PathBuf, MemoryDisk)| {
            Some((found.strip_prefix(&path).ok()?.to_owned(), disk.fork()))
        };
        DirectoryCopy(self.directories().into_iter().filter_map(below).collect())
    }

    /// Removes a directory and everything below it.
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
