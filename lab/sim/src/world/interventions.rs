//! Carries out external interventions in the simulation.

use tenure_disk::Crash;
use tenure_raft::{RoleKind, Time};

use super::World;
use super::event::Event;
use super::network::Cut;
use super::process::LeaseWaiter;
use crate::intervention::Intervention;
use crate::observation::{DiskPart, Fault};
use crate::plan::Disturbance;

impl World {
    /// Schedules an intervention for the simulated time `at_us`, or for now if that time has
    /// passed.
    pub(crate) fn intervene(&mut self, at_us: u64, intervention: Intervention) {
        let machines = self.members.len();
        let is_there = |machine: &usize| *machine < machines;
        assert!(
            intervention.machines().iter().all(is_there),
            "an intervention names existing machines"
        );
        self.queue.add(at_us.max(self.now_us), Event::Intervention(Box::new(intervention)));
    }

    pub(super) fn carry_out(&mut self, intervention: Intervention) {
        match intervention {
            Intervention::Crash { machine, crash } => self.take_down(machine, crash),
            Intervention::Start { machine } => self.bring_up(machine),
            Intervention::Pause { machine } => self.pause(machine, u64::MAX),
            Intervention::Resume { machine } => self.resume(machine),
            Intervention::Cut { links } => self.cut_links(links),
            Intervention::Disturb { links, how } => self.disturb(&links, Some(how)),
            Intervention::Heal { links } => self.heal_links(links),
            Intervention::StallDisk { machine, lasts_us } => {
                self.stall(machine, DiskPart::Log, lasts_us);
            }
            Intervention::FillDisk { machine, lasts_us } => self.fill(machine, lasts_us),
            Intervention::RotDisk { machine } => self.rot(machine),
            Intervention::Drift { machine, rate_ppm } => self.change_clock(machine, rate_ppm, 0),
            Intervention::Checkpoint { machine } => self.take_checkpoint(machine),
            Intervention::EndTimer { machine } => self.end_timer(machine),
            Intervention::Request { machine, action } => {
                let client = self.clients.add_errand(machine, action);
                self.act(client);
            }
            Intervention::Send { machine, client, action } => {
                let client = self.clients.send(machine, client, action);
                self.act(client);
            }
            Intervention::SendAgain { machine, client } => {
                if let Some(client) = self.clients.send_again(machine, client) {
                    self.act(client);
                }
            }
            Intervention::Lease { machine, action } => {
                self.ask_about_lease(machine, action, LeaseWaiter::Errand);
            }
            Intervention::ZooKeeper { machine, client, action } => {
                self.direct_zookeeper_client(machine, client.into(), action);
            }
            Intervention::Transfer { machine, target } => {
                let target = self.members[target].id;
                self.hand_over(machine, Some(target));
            }
            Intervention::Change { machine, change } => self.ask(machine, &change, false),
        }
    }

    fn take_down(&mut self, machine: usize, crash: Crash) {
        self.operators.restartable.retain(|&other| other != machine);
        self.crash(machine, crash);
    }

    fn bring_up(&mut self, machine: usize) {
        if !self.operators.restartable.contains(&machine) {
            self.operators.restartable.push(machine);
        }
        self.boot(machine);
    }

    fn cut_links(&mut self, mut links: Vec<(usize, usize)>) {
        links.retain(|&(from, to)| from != to && !self.network.is_cut(from, to));
        if !links.is_empty() {
            self.cut(&Cut::from_links(links), 0);
        }
    }

    fn disturb(&mut self, links: &[(usize, usize)], how: Option<Disturbance>) {
        for &(from, to) in links {
            if self.network.disturb(from, to, how) {
                self.show_fault(
                    self.members[from].id,
                    Fault::Link { to: self.members[to].id, how },
                );
            }
        }
    }

    fn heal_links(&mut self, mut links: Vec<(usize, usize)>) {
        self.disturb(&links, None);
        loop {
            links.retain(|&(from, to)| self.network.is_cut(from, to));
            if links.is_empty() {
                return;
            }
            self.heal_cut(&Cut::from_links(links.clone()));
        }
    }

    fn take_checkpoint(&mut self, machine: usize) {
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
    fn end_timer(&mut self, machine: usize) {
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
