//! The source of faults: decides when each kind of fault happens next, which member it hits and how
//! long it lasts.
//!
//! The nemesis only decides; the cluster carries the faults out.

use tenure_disk::{Crash, Fault as DiskFault, FaultKind as DiskFaultKind, Operation};
use tenure_random::{CERTAIN_PPM, Random};

use crate::network::Cut;
use crate::observation::DiskPart;
use crate::plan::{ClusterPlan, FaultPlan};

/// The mean downtime of a process that is restarted at once, in microseconds.
const BLINK_US: u64 = 2_000;

/// A kind of fault that is injected at random times, at the rate given in the plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FaultKind {
    ProcessCrash,
    PowerLoss,
    TotalOutage,
    Partition,
    Pause,
    DiskStall,
    DiskError,
    Transfer,
    ConnectionLoss,
    ClockChange,
    MemberChange,
    DiskLoss,
    Rot,
    FullDisk,
    UnknownPeer,
    Replay,
    Slowdown,
    PriorityChange,
}

impl FaultKind {
    pub(crate) const ALL: [FaultKind; 18] = [
        FaultKind::ProcessCrash,
        FaultKind::PowerLoss,
        FaultKind::TotalOutage,
        FaultKind::Partition,
        FaultKind::Pause,
        FaultKind::DiskStall,
        FaultKind::DiskError,
        FaultKind::Transfer,
        FaultKind::ConnectionLoss,
        FaultKind::ClockChange,
        FaultKind::MemberChange,
        FaultKind::DiskLoss,
        FaultKind::Rot,
        FaultKind::FullDisk,
        FaultKind::UnknownPeer,
        FaultKind::Replay,
        FaultKind::Slowdown,
        FaultKind::PriorityChange,
    ];

    fn interval_us(self, plan: &FaultPlan) -> Option<u64> {
        match self {
            FaultKind::ProcessCrash => plan.process_crash_us,
            FaultKind::PowerLoss => plan.power_loss_us,
            FaultKind::TotalOutage => plan.total_outage_us,
            FaultKind::Partition => plan.partition_us,
            FaultKind::Pause => plan.pause_us,
            FaultKind::DiskStall => plan.disk_stall_us,
            FaultKind::DiskError => plan.disk_error_us,
            FaultKind::Transfer => plan.transfer_us,
            FaultKind::ConnectionLoss => plan.connection_loss_us,
            FaultKind::ClockChange => plan.clock_change_us,
            FaultKind::MemberChange => plan.member_change_us,
            FaultKind::DiskLoss => plan.disk_loss_us,
            FaultKind::Rot => plan.rot_us,
            FaultKind::FullDisk => plan.full_disk_us,
            FaultKind::UnknownPeer => plan.unknown_peer_us,
            FaultKind::Replay => plan.replay_us,
            FaultKind::Slowdown => plan.slowdown_us,
            FaultKind::PriorityChange => plan.priority_change_us,
        }
    }
}

/// The fault scheduler, which draws the time, target and duration of each fault.
#[derive(Clone, Debug)]
pub(crate) struct Nemesis {
    plan: FaultPlan,
    /// The number of machines.
    members: usize,
    max_clock_drift_ppm: u64,
    pub(crate) random: Random,
    /// Whether the phase of faults is over, so that no more faults are scheduled.
    pub(crate) is_over: bool,
}

impl Nemesis {
    pub(crate) fn new(plan: &ClusterPlan, random: Random) -> Nemesis {
        Nemesis {
            plan: plan.faults.clone(),
            members: plan.machines(),
            max_clock_drift_ppm: plan.max_clock_drift_ppm,
            random,
            is_over: false,
        }
    }

    /// Draws the delay until the next fault of this kind, in microseconds; `None` if the plan has
    /// no such faults, or the phase of faults is over.
    pub(crate) fn next_in_us(&mut self, kind: FaultKind) -> Option<u64> {
        if self.is_over {
            return None;
        }
        kind.interval_us(&self.plan).map(|interval_us| self.random.exponential(interval_us))
    }

    /// Picks the machine that a fault hits: the leader with the probability `at_leader_ppm`,
    /// otherwise any machine.
    pub(crate) fn victim(&mut self, leader: Option<usize>) -> usize {
        let anyone = self.random.below(self.members as u64) as usize;
        if self.random.chance(self.plan.at_leader_ppm) { leader.unwrap_or(anyone) } else { anyone }
    }

    /// Draws the number of further crashes that follow a crash, each soon after the member has
    /// restarted.
    pub(crate) fn crashes_in_a_row(&mut self) -> u64 {
        if self.random.chance(CERTAIN_PPM / 8) { self.random.between(1, 5) } else { 0 }
    }

    /// Draws whether a crash is delayed until the middle of a disk job.
    pub(crate) fn is_mid_job(&mut self) -> bool {
        self.random.chance(self.plan.mid_job_ppm)
    }

    /// Draws the delay until a fault hits a member at a critical moment, such as just after its
    /// election; `None` if no fault hits it. `network_us` and `disk_us` are typical latencies.
    pub(crate) fn targeted_fault_in_us(&mut self, network_us: u64, disk_us: u64) -> Option<u64> {
        if self.is_over || !self.random.chance(self.plan.targeted_ppm) {
            return None;
        }
        // The fault should hit while the first entry is being sent, synced or acknowledged.
        let mean_us = self.random.pick(&[network_us, disk_us, 2 * network_us + disk_us]);
        Some(self.random.exponential(mean_us))
    }

    /// Draws whether another crash interrupts the next recovery.
    pub(crate) fn interrupts_recovery(&mut self) -> bool {
        !self.is_over && self.random.chance(self.plan.recovery_crash_ppm)
    }

    /// Picks a process crash or a power loss at random.
    pub(crate) fn any_crash(&mut self) -> Crash {
        self.random.pick(&[Crash::Process, Crash::Power])
    }

    /// Draws the downtime of a crashed member, in microseconds. Some members restart before their
    /// peers have noticed the crash.
    pub(crate) fn down_us(&mut self) -> u64 {
        let mean_us =
            if self.random.chance(CERTAIN_PPM / 8) { BLINK_US } else { self.plan.mean_down_us };
        self.random.exponential(mean_us)
    }

    /// Draws whether a member that has sent a request to a peer crashes before the response
    /// arrives.
    pub(crate) fn hits_asker(&mut self) -> bool {
        !self.is_over && self.random.chance(self.plan.targeted_ppm / 16)
    }

    /// Draws the disk that stalls, and the duration of the stall in microseconds.
    pub(crate) fn disk_stall(&mut self) -> (DiskPart, u64) {
        let disk = self.random.pick(&[DiskPart::Log, DiskPart::Checkpoints]);
        (disk, self.random.exponential(self.plan.mean_disk_stall_us))
    }

    /// Draws the time for which a disk stays full, in microseconds, and whether all members are
    /// affected. Members often have identical machines, whose disks fill up together.
    pub(crate) fn full_disk(&mut self) -> (u64, bool) {
        let lasts_us = self.random.exponential(self.plan.mean_full_disk_us);
        (lasts_us, self.random.chance(CERTAIN_PPM / 3))
    }

    pub(crate) fn pause_us(&mut self) -> u64 {
        self.random.exponential(self.plan.mean_pause_us)
    }

    /// Draws a network partition and its duration in microseconds; `None` if there is only one
    /// machine.
    pub(crate) fn partition(&mut self, leader: Option<usize>) -> Option<(Cut, u64)> {
        if self.members < 2 {
            return None;
        }
        let members = self.members;
        let victim = self.victim(leader);
        let cut = match self.random.below(5) {
            0 if members > 2 => {
                let mut others: Vec<usize> =
                    (0..members).filter(|&member| member != victim).collect();
                let side =
                    others.split_off(1 + self.random.below(others.len() as u64 - 1) as usize);
                Cut::bridge(members, victim, &side)
            }
            1 => Cut::split(members, &self.side()),
            _ => return Some(self.isolation(victim)),
        };
        Some((cut, self.random.exponential(self.plan.mean_partition_us)))
    }

    /// Draws a cut of a random subset of the links between two groups of machines, in one direction
    /// or both.
    pub(crate) fn some_links(&mut self, one: &[usize], other: &[usize]) -> Cut {
        let mut links = Vec::new();
        let both_ways = self.random.chance(CERTAIN_PPM / 2);
        for (&from, &to) in one.iter().flat_map(|from| other.iter().map(move |to| (from, to))) {
            let forth = self.random.chance(CERTAIN_PPM / 2);
            let back = if both_ways { forth } else { self.random.chance(CERTAIN_PPM / 2) };
            if forth {
                links.push((from, to));
            }
            if back {
                links.push((to, from));
            }
        }
        Cut { name: format!("{} links", links.len()), links }
    }

    /// Draws whether a partition flaps: it is cut and healed several times in a row.
    pub(crate) fn flaps(&mut self) -> bool {
        self.random.chance(CERTAIN_PPM / 5)
    }

    /// Draws a cut of the outgoing links of `victim`, its incoming links or both, and the cut's
    /// duration in microseconds.
    pub(crate) fn isolation(&mut self, victim: usize) -> (Cut, u64) {
        let members = self.members;
        let cut = match self.random.below(3) {
            0 => Cut::muted(members, &[victim]),
            1 => Cut::deafened(members, &[victim]),
            _ => Cut::split(members, &[victim]),
        };
        (cut, self.random.exponential(self.plan.mean_partition_us))
    }

    /// Draws one side of a partition: at least one machine, but not all.
    fn side(&mut self) -> Vec<usize> {
        let side = self.random.between(1, (1 << self.members) - 2);
        (0..self.members).filter(|member| side >> member & 1 == 1).collect()
    }

    /// Draws an I/O error to inject, and the disk that returns it.
    pub(crate) fn disk_error(&mut self) -> (DiskPart, DiskFault) {
        let operation = self.random.pick(&[
            Operation::Write,
            Operation::Write,
            Operation::Sync,
            Operation::Sync,
            Operation::Allocate,
            Operation::Create,
            Operation::Rename,
            Operation::Remove,
            Operation::SyncDirectory,
            Operation::Read,
        ]);
        let kind = self.random.pick(&[DiskFaultKind::InputOutput, DiskFaultKind::NoSpace]);
        let after = self.random.below(8);
        let disk = if self.random.chance(600_000) { DiskPart::Log } else { DiskPart::Checkpoints };
        (disk, DiskFault { operation, after, kind })
    }

    /// Draws a clock's new rate in millionths, and the size of its forward jump in microseconds.
    pub(crate) fn clock_change(&mut self) -> (u64, u64) {
        let jump_us =
            if self.random.chance(300_000) { self.random.exponential(500_000) } else { 0 };
        (self.clock_rate_ppm(), jump_us)
    }

    pub(crate) fn clock_rate_ppm(&mut self) -> u64 {
        1_000_000 - self.max_clock_drift_ppm + self.random.below(2 * self.max_clock_drift_ppm + 1)
    }
}
