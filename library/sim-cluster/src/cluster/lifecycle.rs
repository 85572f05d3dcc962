//! The end and the start of a member's process: crashes, failed disks, recovery.

use tenure_disk::Crash;
use tenure_raft::RoleKind;

use super::event::Event;
use super::member::{ArmedCrash, Member};
use super::{Cluster, Workload};
use crate::observation::{Fault, MemberError, Observation};

impl<W: Workload> Cluster<W> {
    /// Stops a member whose disk has returned an error. If the error comes from a crash that was
    /// injected in the middle of a disk job, it is reported as a crash, not as a disk failure.
    pub(super) fn on_disk_failed(&mut self, member: usize, error: &MemberError) {
        let it = &self.members[member];
        if it.disks.has_power_failed() && !W::IS_SCRIPTED {
            let Some(ArmedCrash::InChange(crash) | ArmedCrash::BeforeSync(crash)) =
                it.faults.armed_crash
            else {
                panic!("a disk fails like this only when that was planned");
            };
            return self.crash(member, crash);
        }
        let has_reserve = it.disks.is_full();
        let stopped =
            Observation::Stopped { member: it.id, error, is_starting: false, has_reserve };
        emit!(self, stopped);
        if W::IS_SCRIPTED {
            self.stop(member);
        } else {
            self.crash(member, Crash::Process);
        }
    }

    /// Drops the process of `member`, if it runs, without touching its disks or telling its peers.
    pub fn stop(&mut self, member: usize) {
        let it = &mut self.members[member];
        it.process = None;
        it.held = None;
        it.generation += 1;
        self.network.forget(member);
    }

    /// Starts or restarts `member` from its disks, without faults. Fails if recovery fails.
    pub fn try_start(&mut self, member: usize) -> Result<(), MemberError> {
        self.stop(member);
        self.members[member].start(
            &self.plan,
            &mut self.workload,
            self.now_us,
            &mut self.random,
        )?;
        self.wake_later(member);
        Ok(())
    }

    /// Ends a member's process, and schedules its restart if the machine is restartable. A power
    /// loss may also lose unsynced data.
    pub fn crash(&mut self, member: usize, crash: Crash) {
        let it = &mut self.members[member];
        let Some(process) = it.process.take() else { return };
        let is_in_job = it.faults.armed_crash.is_some()
            && (process.workers.log_running.is_some() || it.disks.has_power_failed());
        it.last_in_force = process.in_force.clone();
        it.has_led = process.replica.node().role() == RoleKind::Leader;
        it.generation += 1;
        it.faults.armed_crash = None;
        it.held = None;
        it.disks.crash(crash, &mut self.random);
        let generation = it.generation;
        self.network.forget(member);
        emit!(self, Observation::Crashed { member: it.id, crash, is_in_job });
        W::on_crash(self, member, process.front_end);
        for peer in 0..self.members.len() {
            if peer != member && crash == Crash::Process && self.network.is_noticed() {
                let delay_us = self.network.delay_us();
                self.add_unreachable(delay_us, peer, member);
            }
        }
        if self.operators.restartable.contains(&member) {
            let troubles = &self.members[member].faults;
            let is_again = troubles.crashes_left > 0 || troubles.change_retries > 0;
            let down_us = if is_again { self.network.delay_us() } else { self.nemesis.down_us() };
            self.add_in(down_us, Event::Start { member, generation });
        }
    }

    /// Starts a member that is down.
    pub(super) fn start_member(&mut self, member: usize) {
        if self.members[member].process.is_some() || self.members[member].is_lost {
            return;
        }
        let is_interrupted = self.nemesis.interrupts_recovery();
        let crash = self.nemesis.any_crash();
        let it = &mut self.members[member];
        it.generation += 1;
        if is_interrupted {
            it.disks.arm_recovery_crash(&mut self.nemesis.random);
        }
        let bad_sectors_ppm = self.plan.faults.bad_sectors_ppm;
        let is_damaged = it.id.as_u64() == 1 && bad_sectors_ppm > 0 && !self.nemesis.is_over;
        it.disks.checkpoints.set_bad_sectors_ppm(if is_damaged { bad_sectors_ppm } else { 0 });
        if is_damaged {
            it.disks.damage_values(true, &mut self.nemesis.random);
        }
        let generation = it.generation;
        // There is no reserve at the first start, and a start that was interrupted may have used it
        // up.
        let had_space = std::mem::replace(&mut it.has_kept_space, false);
        match it.start(&self.plan, &mut self.workload, self.now_us, &mut self.random) {
            Ok(is_torn) => {
                if is_damaged {
                    it.disks.damage_values(false, &mut self.nemesis.random);
                }
                self.on_started(member, is_torn);
            }
            Err(error) => {
                let id = it.id;
                let why = if it.disks.has_power_failed() {
                    Observation::RecoveryInterrupted { member: id }
                } else {
                    let has_reserve = it.disks.is_full() && had_space;
                    Observation::Stopped {
                        member: id,
                        error: &error,
                        is_starting: true,
                        has_reserve,
                    }
                };
                emit!(self, why);
                it.disks.crash(crash, &mut self.random);
                let down_us = self.nemesis.down_us();
                self.add_in(down_us, Event::Start { member, generation });
            }
        }
    }

    fn on_started(&mut self, member: usize, is_torn: bool) {
        let it = &mut self.members[member];
        it.has_kept_space = it.disks.has_reserve();
        it.disks.disarm();
        self.show_started(member, is_torn);
        self.crash_again(member);
        // With damaged value files, a removal could leave the cluster without an intact copy of a
        // value.
        let may_change = self.plan.faults.bad_sectors_ppm == 0 && !self.nemesis.is_over;
        if self.members[member].faults.change_retries > 0 && may_change {
            self.ask_for_change(Some(member));
        }
        self.drain(member);
    }

    fn show_started(&mut self, member: usize, is_torn: bool) {
        let it = &mut self.members[member];
        let Some(view) = it.view(self.now_us) else { return };
        let Some(process) = &it.process else { return };
        let recovered = process.workers.recovered();
        let unsynced_names: Vec<String> =
            it.disks.all().into_iter().flat_map(tenure_disk::MemoryDisk::unsynced_names).collect();
        let started = Observation::Started {
            member: view,
            recovered: &recovered,
            unsynced_names: &unsynced_names,
            is_torn,
        };
        emit!(self, started);
        it.last_incarnation = process.replica.identity().incarnation;
    }

    /// Schedules another crash soon after a start, if the member is in a crash loop. Messages meant
    /// for an earlier process may then reach a later one.
    fn crash_again(&mut self, member: usize) {
        let it = &mut self.members[member];
        if it.faults.crashes_left > 0 {
            it.faults.crashes_left -= 1;
            let generation = it.generation;
            let lives_us =
                self.network.delay_us() + self.network.delay_us() + self.plan.disks.mean_sync_us;
            let crash = self.nemesis.any_crash();
            let in_us =
                self.nemesis.random.pick(&[1, 4, 16]) * self.nemesis.random.exponential(lives_us);
            self.add_in(in_us, Event::Crash { member, generation, crash });
        }
    }

    /// Crashes a member, corrupts its disk and restarts it, provided that the cluster can tolerate
    /// the loss of the member.
    ///
    /// A member that detects the corruption reports it and never starts again. A member that does
    /// start must have all its data.
    pub fn rot(&mut self, member: usize) {
        if !self.can_be_lost(member) {
            return;
        }
        let running = self.members[member].process.as_ref();
        let vouched_bytes = running.map_or(0, |process| process.workers.log.wal().vouched_bytes());
        self.crash(member, Crash::Power);
        let Member { id, disks, .. } = &self.members[member];
        let id = *id;
        for disk in disks.all() {
            disk.clear_faults();
        }
        disks.disarm();
        let Some(what) = disks.rot(vouched_bytes, &mut self.nemesis.random) else { return };
        let rotted = Observation::Fault { member: id, fault: Fault::DiskRotted { what: &what } };
        emit!(self, rotted);
        let it = &mut self.members[member];
        it.generation += 1;
        let error = match it.start(&self.plan, &mut self.workload, self.now_us, &mut self.random) {
            Ok(_) if it.has_forgotten_its_starts() => {
                // The member has lost all its data, or it would have detected the loss itself. Its
                // peers would detect it.
                it.process = None;
                None
            }
            Ok(is_torn) => {
                self.show_started(member, is_torn);
                return self.drain(member);
            }
            Err(error) => Some(error),
        };
        it.is_lost = true;
        let found = Observation::DamageFound { member: id, error: error.as_ref() };
        emit!(self, found);
        self.operators.restartable.retain(|&other| other != member);
    }
}
