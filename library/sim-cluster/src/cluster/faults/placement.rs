//! The faults and operator actions to which leader placement reacts: slow machines, and changes of
//! election priorities.

use tenure_replica::MemberChange;

use crate::cluster::event::Event;
use crate::cluster::{Cluster, Workload};
use crate::observation::Fault;
use crate::plan::Slowdown;

/// The bandwidth of a thin link, in bytes per election timeout.
const THIN_LINK_BYTES: u64 = 20_000;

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
        for peer in 0..self.members.len() {
            self.limit_link(member, peer);
            self.limit_link(peer, member);
        }
        self.show_fault(self.members[member].id, Fault::Slowed(how));
    }

    /// Sets the limits of a link from the slowdowns at its two ends.
    fn limit_link(&mut self, from: usize, to: usize) {
        let ends = [from, to].map(|at| self.members[at].faults.slowdown);
        let thin_bytes_per_s =
            THIN_LINK_BYTES * 1_000_000 / self.plan.replica.raft.election_timeout_us;
        let max_bytes = |end| {
            if let Some(Slowdown::BlackHole { max_bytes }) = end { Some(max_bytes) } else { None }
        };
        let link = self.network.bottleneck(from, to);
        link.bytes_per_s = (ends[0] == Some(Slowdown::Uplinks)).then_some(thin_bytes_per_s);
        link.max_bytes = ends.into_iter().filter_map(max_bytes).min();
    }

    /// Pauses a process that is short of CPU time for most of the next period.
    pub(crate) fn throttle(&mut self, member: usize) {
        let faults = &mut self.members[member].faults;
        faults.is_throttled = faults.slowdown == Some(Slowdown::Cpu);
        if faults.is_throttled {
            let period_us = self.plan.replica.raft.election_timeout_us / 10;
            let wait_us = period_us * 9 / 10;
            if !self.members[member].is_paused() {
                self.members[member].faults.throttled_until_us = self.now_us + wait_us;
            }
            self.pause(member, wait_us);
            self.add_in(period_us, Event::Throttle { member });
        }
    }

    pub(crate) fn toggle_slowdown(&mut self, leader: Option<usize>) {
        let member = self.nemesis.victim(leader);
        let how =
            self.nemesis.random.pick(&[Slowdown::OF_LATENCY, Slowdown::OF_BANDWIDTH].concat());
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
