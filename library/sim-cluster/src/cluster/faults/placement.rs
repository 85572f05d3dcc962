//! The faults and operator actions to which leader placement reacts: slow machines, and changes of
//! election priorities.

use tenure_replica::MemberChange;

use crate::cluster::event::Event;
use crate::cluster::{Cluster, Workload};
use crate::observation::Fault;
use crate::plan::Slowdown;

impl<W: Workload> Cluster<W> {
    /// Makes a machine slow, also across restarts, or with `None` ends that fault.
    pub fn slow_down(&mut self, member: usize, how: Option<Slowdown>) {
        let faults = &mut self.members[member].faults;
        if std::mem::replace(&mut faults.slowdown, how) == how {
            return;
        }
        let timeout_us = self.plan.replica.raft.election_timeout_us;
        faults.extra_sync_us = if how == Some(Slowdown::Disk) { timeout_us / 5 } else { 0 };
        if how == Some(Slowdown::Cpu) && !faults.is_throttled {
            faults.is_throttled = true;
            let phase_us = self.nemesis.random.below(timeout_us / 10);
            self.add_in(phase_us, Event::Throttle { member });
        }
        let delay_us = if how == Some(Slowdown::Links) { timeout_us / 20 } else { 0 };
        self.network.set_machine_delay(member, delay_us);
        self.show_fault(self.members[member].id, Fault::Slowed(how));
    }

    /// Pauses a process that is short of CPU time for most of the next period.
    pub(crate) fn throttle(&mut self, member: usize) {
        let faults = &mut self.members[member].faults;
        faults.is_throttled = faults.slowdown == Some(Slowdown::Cpu);
        if faults.is_throttled {
            let period_us = self.plan.replica.raft.election_timeout_us / 10;
            self.pause(member, period_us * 9 / 10);
            self.add_in(period_us, Event::Throttle { member });
        }
    }

    pub(crate) fn toggle_slowdown(&mut self, leader: Option<usize>) {
        let member = self.nemesis.victim(leader);
        let how = self.nemesis.random.pick(&Slowdown::ALL);
        self.slow_down(member, self.members[member].faults.slowdown.is_none().then_some(how));
    }

    /// Asks a random member to change the priority of a random machine, which may not be a member.
    pub(crate) fn change_priority(&mut self) {
        let asked = self.nemesis.victim(None);
        let id = self.members[self.nemesis.victim(None)].id;
        let priority = self.nemesis.random.below(4) as u32;
        if !self.members[asked].is_paused() {
            self.ask(asked, &MemberChange::SetPriority { id, priority }, false);
        }
    }
}
