//! Injects faults into the cluster when they are due. The nemesis chooses their kinds, times and
//! durations.

use tenure_disk::Crash;
use tenure_raft::NodeId;
use tenure_random::CERTAIN_PPM;

use crate::cluster::event::{Event, Input};
use crate::cluster::member::ArmedCrash;
use crate::cluster::{Cluster, Workload};
use crate::nemesis::FaultKind;
use crate::network::Cut;
use crate::observation::{DiskPart, Fault, Observation};

/// The maximum time, in microseconds, by which a crash is postponed so that it hits in the middle
/// of a disk job. After that it happens regardless.
const ARMED_US: u64 = 500_000;
/// The number of times that a flapping partition, which is cut and healed repeatedly, recurs. All
/// repetitions together last about as long as an ordinary partition.
const FLAPS: u32 = 8;

impl<W: Workload> Cluster<W> {
    /// Injects a fault of this kind, and schedules the next one.
    pub(crate) fn on_fault(&mut self, kind: FaultKind) {
        let Some(next_us) = self.nemesis.next_in_us(kind) else { return };
        self.add_in(next_us, Event::Fault(kind));
        let leader = self.leader();
        match kind {
            FaultKind::ProcessCrash => self.plan_crash(leader, Crash::Process),
            FaultKind::PowerLoss => self.plan_crash(leader, Crash::Power),
            FaultKind::TotalOutage => {
                let crash = self.nemesis.any_crash();
                (0..self.members.len()).for_each(|member| self.crash(member, crash));
            }
            FaultKind::Partition => self.partition(leader),
            FaultKind::Pause => {
                let member = self.nemesis.victim(leader);
                let lasts_us = self.nemesis.pause_us();
                self.pause(member, lasts_us);
            }
            FaultKind::DiskStall => {
                let member = self.nemesis.victim(leader);
                let (disk, lasts_us) = self.nemesis.disk_stall();
                self.stall(member, disk, lasts_us);
            }
            FaultKind::DiskError => self.inject_disk_error(leader),
            FaultKind::Transfer => self.transfer(leader),
            FaultKind::Slowdown => self.toggle_slowdown(leader),
            FaultKind::PriorityChange => self.change_priority(),
            FaultKind::ConnectionLoss => {
                let member = self.nemesis.victim(leader);
                self.break_connections(member);
            }
            FaultKind::MemberChange => {
                self.recycle();
                self.begin_change(leader);
            }
            FaultKind::DiskLoss => self.lose_disk(leader),
            FaultKind::Rot => {
                let member = self.nemesis.victim(leader);
                self.rot(member);
            }
            FaultKind::FullDisk => self.fill_disks(leader),
            FaultKind::UnknownPeer => self.speak_as_unknown_peer(leader),
            FaultKind::Replay => {
                let member = self.nemesis.victim(leader);
                self.replay(member);
            }
            FaultKind::ClockChange => {
                let member = self.nemesis.victim(leader);
                let (rate_ppm, jump_us) = self.nemesis.clock_change();
                self.change_clock(member, rate_ppm, jump_us);
            }
        }
    }

    /// Emits the observation of a fault that hits `member`.
    pub(crate) fn show_fault(&mut self, member: NodeId, fault: Fault<'_>) {
        emit!(self, Observation::Fault { member, fault });
    }

    // ---- Crashes --------------------------------------------------------------------------------

    /// Crashes a member now, or in the middle of an upcoming job.
    fn plan_crash(&mut self, leader: Option<usize>, crash: Crash) {
        let member = self.nemesis.victim(leader);
        self.members[member].faults.crashes_left = self.nemesis.crashes_in_a_row();
        if !self.nemesis.is_mid_job() {
            return self.crash(member, crash);
        }
        let it = &mut self.members[member];
        if it.process.is_some() {
            it.faults.armed_crash = Some(if self.nemesis.random.chance(CERTAIN_PPM / 2) {
                it.disks.arm_worker_crash(&mut self.nemesis.random);
                ArmedCrash::InChange(crash)
            } else {
                ArmedCrash::BeforeSync(crash)
            });
            let generation = it.generation;
            let soon_us = self.nemesis.random.below(ARMED_US);
            self.add_in(soon_us, Event::Crash { member, generation, crash });
        }
    }

    /// Schedules, with the probability `targeted_ppm`, a fault for a member at a critical moment:
    /// it has just been elected or changed the configuration, or is sending or receiving a
    /// snapshot.
    pub(crate) fn schedule_targeted_fault(&mut self, member: usize) {
        let network_us = self.network.delay_us();
        let disk_us = self.plan.disks.mean_sync_us;
        if let Some(in_us) = self.nemesis.targeted_fault_in_us(network_us, disk_us) {
            let generation = self.members[member].generation;
            self.add_in(in_us, Event::TargetedFault { member, generation });
        }
    }

    /// Injects a random fault into `member`: a crash, a power loss, an isolation, a transfer of
    /// leadership or a pause.
    pub(crate) fn hit(&mut self, member: usize) {
        match self.nemesis.random.below(5) {
            0 => self.crash(member, Crash::Process),
            1 => self.crash(member, Crash::Power),
            2 if self.members.len() > 1 => {
                let (cut, lasts_us) = self.nemesis.isolation(member);
                self.cut(&cut, 0);
                self.add_in(lasts_us, Event::Mend(cut));
            }
            3 => self.transfer(Some(member)),
            _ => {
                let lasts_us = self.nemesis.pause_us();
                self.pause(member, lasts_us);
            }
        }
    }

    // ---- The network ----------------------------------------------------------------------------

    fn partition(&mut self, leader: Option<usize>) {
        let Some((cut, lasts_us)) = self.nemesis.partition(leader) else { return };
        if self.nemesis.flaps() {
            self.flap(&cut, lasts_us / u64::from(FLAPS) + 1, FLAPS);
        } else {
            self.cut(&cut, 0);
            self.add_in(lasts_us, Event::Mend(cut));
        }
    }

    /// Cuts the links of `cut`. `repeats`, the number of times that the cut will recur, is only
    /// reported to the observers.
    pub(crate) fn cut(&mut self, cut: &Cut, repeats: u32) {
        self.network.cut(self.now_us, cut);
        let Cut { name, links } = cut;
        emit!(self, Observation::Cut { name, links, repeats });
        // A member that is cut off in one direction may notice it by its broken connection.
        for &(from, to) in links {
            if self.network.is_noticed() {
                let delay_us = self.network.delay_us();
                self.add_unreachable(delay_us, to, from);
            }
        }
    }

    pub(crate) fn flap(&mut self, cut: &Cut, every_us: u64, left: u32) {
        if self.nemesis.is_over {
            return;
        }
        self.cut(cut, left);
        self.add_in(every_us / 2, Event::Mend(cut.clone()));
        if left > 0 {
            self.add_in(every_us, Event::Flap { cut: cut.clone(), every_us, left: left - 1 });
        }
    }

    pub(crate) fn heal_cut(&mut self, cut: &Cut) {
        self.network.heal(cut);
        emit!(self, Observation::Healed { name: &cut.name, links: &cut.links });
    }

    /// Reports all connections of `member` as broken, at both ends, although all peers are alive.
    fn break_connections(&mut self, member: usize) {
        for other in 0..self.members.len() {
            if other != member {
                let delay_us = self.network.delay_us();
                self.add_unreachable(delay_us, other, member);
                self.add_unreachable(delay_us, member, other);
            }
        }
    }

    /// Schedules a notification to `member`, after `in_us` microseconds, that its connection to
    /// `peer` broke.
    pub(crate) fn add_unreachable(&mut self, in_us: u64, member: usize, peer: usize) {
        let generation = self.members[member].generation;
        let peer = self.members[peer].id;
        self.add_in(in_us, Event::To { member, generation, input: Input::Unreachable(peer) });
    }

    // ---- Processes and clocks -------------------------------------------------------------------

    /// Pauses the process of `member` for `lasts_us` microseconds.
    pub fn pause(&mut self, member: usize, lasts_us: u64) {
        let it = &mut self.members[member];
        if it.process.is_none() || it.held.is_some() {
            return;
        }
        it.held = Some(Vec::new());
        let id = it.id;
        let generation = it.generation;
        self.show_fault(id, Fault::Paused { lasts_us });
        self.add_in(lasts_us, Event::Resume { member, generation });
    }

    /// Resumes the process of `member`, if it is paused.
    pub fn resume(&mut self, member: usize) {
        let it = &mut self.members[member];
        let Some(held) = it.held.take() else { return };
        let id = it.id;
        self.show_fault(id, Fault::Resumed);
        for event in held {
            self.add_in(0, event);
        }
        self.reset_timer(member);
    }

    /// Sets the rate of a machine's clock in millionths, and moves the clock forward by `jump_us`.
    pub fn change_clock(&mut self, member: usize, rate_ppm: u64, jump_us: u64) {
        let it = &mut self.members[member];
        it.clock.change(self.now_us, rate_ppm, jump_us);
        let id = it.id;
        self.show_fault(id, Fault::ClockChanged { rate_ppm, jump_us });
        self.reset_timer(member);
    }

    // ---- Disks ----------------------------------------------------------------------------------

    /// Stalls one of a member's disks for `lasts_us` microseconds. Jobs that begin during the stall
    /// do not finish before it ends.
    pub fn stall(&mut self, member: usize, disk: DiskPart, lasts_us: u64) {
        let until_us = self.now_us.saturating_add(lasts_us);
        let it = &mut self.members[member];
        match disk {
            DiskPart::Log => it.faults.log_stalled_until_us = until_us,
            DiskPart::Checkpoints => it.faults.checkpoints_stalled_until_us = until_us,
        }
        let id = it.id;
        self.show_fault(id, Fault::DiskStalled { disk, lasts_us });
    }

    fn inject_disk_error(&mut self, leader: Option<usize>) {
        let member = self.nemesis.victim(leader);
        let (disk, fault) = self.nemesis.disk_error();
        let it = &self.members[member];
        match disk {
            DiskPart::Log => it.disks.log.inject(fault),
            DiskPart::Checkpoints => it.disks.checkpoints.inject(fault),
        }
        let id = it.id;
        self.show_fault(id, Fault::DiskFails { disk, fault });
    }

    fn fill_disks(&mut self, leader: Option<usize>) {
        let (lasts_us, are_all) = self.nemesis.full_disk();
        let victim = self.nemesis.victim(leader);
        let members = if are_all { 0..self.members.len() } else { victim..victim + 1 };
        for member in members {
            self.fill(member, lasts_us);
        }
    }

    /// Takes away all free space of a member's disks for `lasts_us` microseconds, as other programs
    /// might.
    pub fn fill(&mut self, member: usize, lasts_us: u64) {
        let it = &mut self.members[member];
        if it.process.is_none() && it.generation == 0 || it.is_lost {
            return;
        }
        it.disks.fill();
        it.faults.fillings += 1;
        let id = it.id;
        let fillings = it.faults.fillings;
        self.show_fault(id, Fault::DiskFilled { lasts_us });
        self.add_in(lasts_us, Event::Emptied { member, fillings });
    }

    pub(crate) fn free_disk_space(&mut self, member: usize, fillings: u64) {
        let it = &mut self.members[member];
        if it.faults.fillings == fillings {
            it.disks.unlimit_capacity();
            let id = it.id;
            self.show_fault(id, Fault::DiskHasSpace);
        }
    }
}
