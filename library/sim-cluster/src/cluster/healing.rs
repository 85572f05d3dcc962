//! Heals a cluster after the phase of faults: first a minimal set of machines that form a quorum,
//! then all machines.

use tenure_disk::Crash;
use tenure_random::CERTAIN_PPM;

use super::{Cluster, Workload};
use crate::network::Cut;
use crate::observation::{DiskPart, Observation};
use crate::plan::{FaultPlan, Slowdown};

/// The case of the random `match` in `degrade_others` that cuts some of the links between the
/// machines whose faults have ended and the other machines.
const SOME_LINKS: u64 = 5;

impl<W: Workload> Cluster<W> {
    /// Begins one more membership change, in half of the runs that have such changes, so that the
    /// faults end in the middle of a change. Returns the delay until they should end, in
    /// microseconds, or `None` if no change was begun.
    pub fn begin_last_change(&mut self) -> Option<u64> {
        if self.plan.faults.member_change_us.is_none()
            || !self.nemesis.random.chance(CERTAIN_PPM / 2)
        {
            return None;
        }
        self.begin_change(self.leader());
        // The leader has received the request by then.
        let in_us = self.nemesis.random.exponential(2 * self.plan.network.round_trip_us());
        Some(self.plan.max_batching_us + 1 + in_us)
    }

    /// Stops injecting faults, and restarts and connects a minimal set of machines that form a
    /// quorum. Returns those machines.
    pub fn heal_majority(&mut self) -> Vec<usize> {
        let machines = self.healed_majority();
        self.end_faults();
        let healed = Observation::MachinesHealed { machines: &machines, are_all: false };
        emit!(self, healed);
        self.network.heal_between(&machines);
        self.operators.restartable.clone_from(&machines);
        for &member in &machines {
            self.heal_member(member);
        }
        self.degrade_others(&machines);
        self.leave_only_relays(&machines);
        machines
    }

    /// Stops injecting faults, and restarts and connects all machines. Returns the machines that
    /// are to run, which excludes spare machines that are in no configuration.
    pub fn heal_all(&mut self) -> Vec<usize> {
        self.end_faults();
        let all: Vec<usize> = (0..self.members.len()).collect();
        let healed = Observation::MachinesHealed { machines: &all, are_all: true };
        emit!(self, healed);
        self.network.heal_between(&all);
        for member in all {
            let id = self.members[member].id;
            let is_named = self.members.iter().any(|other| other.in_force().is_member(id));
            if is_named && !self.operators.restartable.contains(&member) {
                self.operators.restartable.push(member);
            }
        }
        let machines = self.operators.restartable.clone();
        for &member in &machines {
            self.heal_member(member);
        }
        self.leave_only_relays(&machines);
        machines
    }

    /// Makes all later apply jobs short. Slow executions are not faults, so they continue in a
    /// healed cluster until this is called.
    pub fn end_slow_executions(&mut self) {
        self.plan.mean_apply_us = 0;
    }

    /// If machines relay, leaves the `healed` ones connected through only one of them, so that the
    /// checks of liveness apply to a partial partition. The exceptions are the runs in which that
    /// machine might be removed from the cluster.
    fn leave_only_relays(&mut self, healed: &[usize]) {
        let FaultPlan { member_change_us, disk_loss_us, rot_us, .. } = self.plan.faults;
        let may_remove = member_change_us.or(disk_loss_us).or(rot_us).is_some();
        if self.plan.network.relay_after_us.is_none() || may_remove || healed.len() < 3 {
            return;
        }
        let cut = Cut::star(healed, self.nemesis.random.pick(healed));
        // The cut is backdated, because no message may be lost after the faults have ended.
        self.network.cut(0, &cut);
        emit!(self, Observation::Cut { name: &cut.name, links: &cut.links, repeats: 0 });
    }

    fn end_faults(&mut self) {
        self.nemesis.is_over = true;
        self.network.calm_down();
        // As in plain Raft, a leader that replicates slowly may stay, and clients then time out.
        for member in 0..self.members.len() {
            if self.members[member]
                .faults
                .slowdown
                .is_some_and(|it| Slowdown::OF_BANDWIDTH.contains(&it))
            {
                self.slow_down(member, None);
            }
        }
        self.plan.disks.stall_ppm = 0;
        self.plan.disks.misread_ppm = 0;
    }

    fn heal_member(&mut self, member: usize) {
        self.slow_down(member, None);
        self.members[member].disks.checkpoints.set_bad_sectors_ppm(0);
        if self.members[member].disks.has_power_failed() {
            self.crash(member, Crash::Power);
        }
        if self.members[member].is_stalled(self.now_us) {
            // A machine with a stalled disk is restarted.
            self.members[member].end_stalls();
            self.crash(member, Crash::Power);
        }
        let it = &mut self.members[member];
        for disk in it.disks.all() {
            disk.clear_faults();
        }
        it.disks.unlimit_capacity();
        it.disks.disarm();
        it.faults.armed_crash = None;
        self.resume(member);
        self.start_member(member);
    }

    /// Leaves the machines outside `healed` in a random bad state: down, partly or completely cut
    /// off, able only to send or only to receive, with stalled disks, or as they are.
    fn degrade_others(&mut self, healed: &[usize]) {
        let members = self.members.len();
        let others: Vec<usize> = (0..members).filter(|member| !healed.contains(member)).collect();
        if others.is_empty() || healed.is_empty() {
            return;
        }
        // The hardest case is an unhealed leader that still reaches some of the healed machines.
        let is_left_out = self.leader().is_some_and(|leader| others.contains(&leader));
        let how = if is_left_out && self.nemesis.random.chance(CERTAIN_PPM / 2) {
            SOME_LINKS
        } else {
            self.nemesis.random.below(7)
        };
        match how {
            0 => {
                for member in others {
                    let crash = self.nemesis.any_crash();
                    self.crash(member, crash);
                }
            }
            1 => self.cut(&Cut::split(members, &others), 0),
            2 => self.cut(&Cut::muted(members, &others), 0),
            3 => self.cut(&Cut::deafened(members, &others), 0),
            4 => others.iter().for_each(|&member| self.stall(member, DiskPart::Log, u64::MAX)),
            SOME_LINKS => {
                let cut = self.nemesis.some_links(healed, &others);
                self.cut(&cut, 0);
            }
            // The machines stay as they are: some down, some paused, some cut off.
            _ => {}
        }
    }
}
