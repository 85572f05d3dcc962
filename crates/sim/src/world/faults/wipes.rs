//! The last phase of some runs: founders lose their disks, and are started again with their first settings.
//!
//! Only here are connections simulated: members shake hands, and pin each other's data directories. First some of the
//! members that have the data are down or cut off; then all are back.

use std::collections::BTreeMap;

use tenure_disk::Crash;
use tenure_raft::NodeId;
use tenure_replica::MemberInfo;
use tenure_replica::bootstrap::{EMPTY_STATE, Introduction, Recognition};
use tenure_testkit::CERTAIN_PPM;

use crate::observation::{Fault, Observation};
use crate::world::event::Event;
use crate::world::member::{BOOTSTRAP_TIMEOUT_US, number_of};
use crate::world::network::Cut;
use crate::world::{World, views};

/// How often a member dials its peers, as the server does while they are down.
const DIAL_US: u64 = 100_000;

/// The connections between members, once disks were wiped.
#[derive(Clone, Debug, Default)]
pub(crate) struct Connections {
    /// The machines of the members.
    machines: Vec<usize>,
    /// The directory that each machine knows another one with.
    pins: BTreeMap<(usize, usize), u64>,
    /// The starts of two machines, the lower one first, that have accepted each other.
    open: BTreeMap<(usize, usize), (u64, u64)>,
}

impl World {
    /// Wipes some founders, if the plan says so. Returns how long they are left alone then.
    pub(crate) fn wipe_disks(&mut self) -> Option<u64> {
        if !self.plan.faults.wipes_disks {
            return None;
        }
        let machines = self.committed_members();
        // A member whose disk is damaged holds no data, and never responds.
        if machines.len() < self.observers.history.configuration().members().count() {
            return None;
        }
        let random = &mut self.nemesis.random;
        let is_wiped =
            |&&member: &&usize| self.members[member].is_founder() && random.chance(CERTAIN_PPM / 2);
        let (wiped, holders): (Vec<usize>, Vec<usize>) = machines.iter().partition(is_wiped);
        // A member that has not published its directory yet is only pinned by those it has met.
        let configuration = self.observers.history.configuration().clone();
        let published = |member: usize| MemberInfo::of(&configuration, self.members[member].id).directory_id;
        let directories: Vec<u64> =
            machines.iter().map(|&member| published(member)).collect::<Option<_>>()?;
        let pins = holders.iter().flat_map(|&holder| {
            machines.iter().zip(&directories).map(move |(&member, &directory)| ((holder, member), directory))
        });
        let connections =
            Connections { machines: machines.clone(), pins: pins.collect(), open: BTreeMap::new() };
        if wiped.is_empty() {
            return None;
        }
        self.connections = Some(connections);
        self.operators.restartable.clear();
        let down: Vec<usize> =
            holders.iter().copied().filter(|_| self.nemesis.random.chance(400_000)).collect();
        let apart: Vec<usize> =
            machines.iter().copied().filter(|_| self.nemesis.random.chance(200_000)).collect();
        for &member in &wiped {
            let reaches =
                |holder: &usize| !down.contains(holder) && apart.contains(holder) == apart.contains(&member);
            let (id, fault) =
                (self.members[member].id, Fault::Wiped { reaches_holder: holders.iter().any(reaches) });
            self.show_fault(id, fault);
        }
        self.cut(&Cut::split(self.members.len(), &apart), 0);
        for member in
            (0..self.members.len()).filter(|member| !holders.contains(member) || down.contains(member))
        {
            self.crash(member, Crash::Power);
        }
        for member in wiped {
            self.members[member].wipe();
            let (start, in_us) =
                (self.members[member].start, self.nemesis.random.below(BOOTSTRAP_TIMEOUT_US / 2));
            self.add_in(in_us, Event::Boot { member, start });
        }
        self.add_in(0, Event::Dial);
        Some(2 * BOOTSTRAP_TIMEOUT_US + 4 * self.plan.replica.raft.election_timeout_us)
    }

    /// The network is healed, and the members that have the data run again. Returns how long the others have to stop.
    pub(crate) fn bring_holders_back(&mut self) -> u64 {
        let machines = self.connected_machines();
        self.network.mend_between(&machines);
        for member in machines {
            if !self.members[member].is_wiped {
                self.boot(member);
            }
        }
        10 * DIAL_US
    }

    /// Shows which members are left.
    pub(crate) fn show_survivors(&mut self) {
        let members = views(&self.members, self.now_us, &self.connected_machines());
        self.observers.observe(self.now_us, &Observation::AtRest { members: &members });
    }

    fn connected_machines(&self) -> Vec<usize> {
        self.connections.as_ref().map(|connections| connections.machines.clone()).unwrap_or_default()
    }

    /// Whether a message gets from one member to another.
    pub(crate) fn are_connected(&self, from: NodeId, to: NodeId) -> bool {
        let Some(connections) = &self.connections else { return true };
        let (one, other) = (number_of(from).min(number_of(to)), number_of(from).max(number_of(to)));
        connections.open.get(&(one, other)).is_some_and(|&starts| starts == self.starts(one, other))
    }

    fn starts(&self, one: usize, other: usize) -> (u64, u64) {
        (self.members[one].start, self.members[other].start)
    }

    /// Each running member dials the members that it knows, and is not connected with.
    pub(crate) fn dial(&mut self) {
        let machines = self.connected_machines();
        for (&one, &other) in machines.iter().flat_map(|one| machines.iter().map(move |other| (one, other))) {
            let (from, to) = (self.members[one].id, self.members[other].id);
            let dials = one != other && self.members[one].in_force().is_member(to);
            if dials && !self.network.is_cut(one, other) && !self.are_connected(from, to) {
                self.shake_hands(one.min(other), one.max(other));
            }
        }
        self.add_in(DIAL_US, Event::Dial);
    }

    fn introduction(&self, member: usize, to: usize) -> Option<Introduction> {
        Some(Introduction {
            directory_id: self.members[member].process.as_ref()?.replica.identity().directory_id,
            known_directory_id: self.connections.as_ref()?.pins.get(&(member, to)).copied(),
            initial_state: self.members[member].is_founder().then_some(EMPTY_STATE),
        })
    }

    fn shake_hands(&mut self, one: usize, other: usize) {
        let Some((first, second)) = self.introduction(one, other).zip(self.introduction(other, one)) else {
            return;
        };
        let recognitions = [first.recognition_by(&second), second.recognition_by(&first)];
        let starts = self.starts(one, other);
        if let Some(connections) =
            self.connections.as_mut().filter(|_| recognitions == [Some(Recognition::Accepted); 2])
        {
            connections
                .pins
                .extend([((one, other), second.directory_id), ((other, one), first.directory_id)]);
            connections.open.insert((one, other), starts);
        }
        for ((member, peer), recognition) in [(one, other), (other, one)].into_iter().zip(recognitions) {
            let Some(recognition) = recognition else { continue };
            let (now, peer) = (self.members[member].clock.shows(self.now_us), self.members[peer].id);
            let replica = &mut self.process(member).replica;
            replica.on_handshake(now, peer, recognition);
            if replica.halt().is_some() {
                self.crash(member, Crash::Process);
            } else {
                self.wake(member);
            }
        }
    }
}
