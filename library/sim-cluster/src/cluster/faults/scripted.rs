//! Faults and operator actions that a script requests explicitly, as opposed to random ones.

use tenure_disk::Crash;
use tenure_raft::{RoleKind, Time};
use tenure_replica::PeerMessage;

use crate::cluster::event::Event;
use crate::cluster::member::machine_of;
use crate::cluster::{Cluster, Workload};
use crate::network::Cut;
use crate::observation::Fault;
use crate::plan::Disturbance;

impl<W: Workload> Cluster<W> {
    /// Crashes a machine, which stays down until [`bring_up`](Self::bring_up).
    pub fn take_down(&mut self, machine: usize, crash: Crash) {
        self.operators.restartable.retain(|&other| other != machine);
        self.crash(machine, crash);
    }

    /// Starts a machine, and from now on restarts it after each crash.
    pub fn bring_up(&mut self, machine: usize) {
        if !self.operators.restartable.contains(&machine) {
            self.operators.restartable.push(machine);
        }
        self.start_member(machine);
    }

    /// Cuts links, each given as the sending and the receiving machine.
    pub fn cut_links(&mut self, mut links: Vec<(usize, usize)>) {
        links.retain(|&(from, to)| from != to && !self.network.is_cut(from, to));
        if !links.is_empty() {
            self.cut(&Cut::from_links(links), 0);
        }
    }

    /// Makes links lose, delay, duplicate or reorder messages, as `how` says. `None` ends that
    /// fault.
    pub fn disturb(&mut self, links: &[(usize, usize)], how: Option<Disturbance>) {
        for &(from, to) in links {
            if self.network.disturb(from, to, how) {
                self.show_fault(
                    self.members[from].id,
                    Fault::Link { to: self.members[to].id, how },
                );
            }
        }
    }

    /// Restores links that were cut, or were made to lose, delay, duplicate or reorder messages.
    pub fn heal_links(&mut self, mut links: Vec<(usize, usize)>) {
        self.disturb(&links, None);
        loop {
            links.retain(|&(from, to)| self.network.is_cut(from, to));
            if links.is_empty() {
                return;
            }
            self.heal_cut(&Cut::from_links(links.clone()));
        }
    }

    /// Delays one message in flight by `delay_us` microseconds, or drops it if that is `None`.
    ///
    /// `link` has the sending and the receiving machine. The message is the one at `position` among
    /// those for which `is_counted` holds, oldest first. A duplicate precedes its original.
    pub fn intercept(
        &mut self,
        link: (usize, usize),
        is_counted: fn(&PeerMessage) -> bool,
        position: usize,
        delay_us: Option<u64>,
    ) {
        let is_match = |event: &Event<W::Event>| {
            matches!(event, Event::Arrival { from, to, message }
                if (machine_of(*from), machine_of(*to)) == link && is_counted(message))
        };
        self.queue.intercept(is_match, position, delay_us);
    }

    /// Makes a member take a checkpoint, unless it is down or paused.
    pub fn take_checkpoint(&mut self, machine: usize) {
        let it = &mut self.members[machine];
        if it.held.is_some() {
            return;
        }
        let Some(process) = &mut it.process else { return };
        process.replica.request_checkpoint();
        self.wake(machine);
    }

    /// Advances a member's clock to its election deadline. Does nothing for a leader, which has no
    /// such deadline.
    pub fn end_timer(&mut self, machine: usize) {
        let it = &self.members[machine];
        if it.held.is_some() {
            return;
        }
        let Some(process) = &it.process else { return };
        let node = process.replica.node();
        let deadline = node.next_deadline();
        if node.role() != RoleKind::Leader && deadline != Time::NEVER {
            let jump_us = deadline.since_us(it.clock.time_at(self.now_us));
            self.change_clock(machine, it.clock.rate_ppm(), jump_us);
        }
    }
}
