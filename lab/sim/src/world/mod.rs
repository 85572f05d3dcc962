//! The simulated world: members, network, clients and faults, driven by one event queue.
//!
//! One thread, one seed, no clock: the current time is the time of the current event. Everything
//! that happens is emitted as [`Observation`]s; whether it was correct is not checked here. A copy
//! of a world continues independently.
//!
//! Each submodule handles one kind of event. For a member, these are its input (`hosting`), its
//! messages (`messages`), its workers (`workers`), and its starts and crashes (`lifecycle`). The
//! others come from clients (`clients`), faults and unknown peers (`faults`), and operators
//! (`membership`).

pub(crate) mod clients;
mod clock;
mod disks;
mod event;
pub(crate) mod faults;
mod handshakes;
mod healing;
mod hosting;
mod interventions;
mod lifecycle;
mod majority;
mod member;
pub(crate) mod membership;
mod messages;
mod network;
mod process;
pub(crate) mod quiescence;
mod workers;

use std::collections::{BTreeMap, BTreeSet};

use tenure_raft::{Node, NodeId, RoleKind};
use tenure_store::Store;
use tenure_testkit::{Queue, Random};

use self::clients::zookeeper::ZooKeeper;
use self::clock::Clock;
use self::event::{Event, Packet};
use self::faults::nemesis::{FaultKind, Nemesis};
use self::member::{Member, number_of};
use self::network::Network;
use crate::observation::MemberView;
use crate::observers::Observers;
use crate::plan::Plan;
use crate::workload::{AuthAdmins, ClientResponse, Clients, LeaseClients, Watchers};

/// The number of the machine on which `member` runs or once ran. Machines are numbered from 0.
pub fn machine_of(member: NodeId) -> usize {
    number_of(member)
}

/// The complete state of a simulation: the machines, network, clients, faults, event queue and
/// observers.
#[derive(Clone)]
pub(crate) struct World {
    plan: Plan,
    now_us: u64,
    events: u64,
    queue: Queue<Event>,
    network: Network,
    archive: faults::replays::Archive,
    members: Vec<Member>,
    clients: Clients,
    watchers: Watchers,
    lease_clients: LeaseClients,
    zookeeper: ZooKeeper,
    auth_admins: AuthAdmins,
    nemesis: Nemesis,
    operators: Operators,
    /// The randomness for events inside members: the durations of disk jobs, batching delays, and
    /// the seed of each start.
    random: Random,
    /// The number of snapshot chunks that members have stored. It counts as progress, since a
    /// member's log does not grow while it receives a snapshot.
    chunks_stored: u64,
    /// The total number of bytes that members have written when taking checkpoints, not counting
    /// received snapshots.
    checkpoint_bytes: u64,
    /// In runs with a quota, a real store that has applied all committed entries. It determines
    /// which entries the quota rejects, since the checkers' model does not track sizes.
    quota_store: Option<Store>,
    /// For each ordered pair of machines, the two processes (identified by their `start` counters)
    /// that last completed a handshake. A restart of either machine requires a new handshake.
    connections: BTreeMap<(usize, usize), (u64, u64)>,
    observers: Observers,
}

/// The bookkeeping of the simulated operators, who restart machines and change the membership.
#[derive(Clone, Default, Debug)]
struct Operators {
    /// The machines that are restarted when they crash.
    restartable: Vec<usize>,
    /// The number of requested membership changes whose outcome is unknown.
    open_changes: u64,
    /// The number of membership changes that were reported as done.
    changes_made: u64,
    /// The members whose addition an operator has requested.
    asked_to_come: BTreeSet<NodeId>,
    /// The members of each configuration that a leader's Raft core has accepted as a proposal, each
    /// paired with the number of configurations committed by then. Such a member's machine is not
    /// wiped until another configuration is committed.
    proposed: BTreeSet<(NodeId, usize)>,
}

impl World {
    pub(crate) fn new(plan: Plan) -> World {
        let mut random = Random::new(plan.seed ^ 0x5eed);
        let mut nemesis = Nemesis::new(&plan, random.split());
        let members: Vec<Member> = (0..plan.machines())
            .map(|number| {
                let rate_ppm = nemesis.clock_rate_ppm();
                Member::new(number, &plan, Clock::new(nemesis.random.below(1 << 40), rate_ppm))
            })
            .collect();
        let observers = Observers::new(&plan, members[0].in_force().clone());
        // Drawn separately: without them the rest of the run is unchanged.
        let mut waiting = Random::new(plan.seed ^ 0x7a17);
        World {
            now_us: 0,
            events: 0,
            queue: Queue::default(),
            network: Network::new(plan.network.clone(), plan.machines(), random.split()),
            archive: faults::replays::Archive::new(plan.seed),
            members,
            clients: Clients::new(&plan, random.split()),
            watchers: Watchers::new(plan.watchers, plan.clients.keys, waiting.split()),
            lease_clients: LeaseClients::new(plan.lease_clients, waiting.split()),
            zookeeper: ZooKeeper::new(&plan),
            auth_admins: AuthAdmins::new(plan.users, plan.clients.keys, waiting.split()),
            nemesis,
            operators: Operators {
                restartable: (0..plan.members).collect(),
                ..Operators::default()
            },
            random: random.split(),
            chunks_stored: 0,
            checkpoint_bytes: 0,
            connections: BTreeMap::new(),
            quota_store: plan.replica.quota_bytes.map(|_| Store::new()),
            observers,
            plan,
        }
    }

    /// Starts the members, and schedules the first events of clients and faults.
    pub(crate) fn begin(&mut self) {
        for member in 0..self.plan.members {
            self.boot(member);
        }
        for client in 0..self.clients.each.len() {
            let in_us = self.clients.first_act_us();
            self.add_in(in_us, Event::Act { client });
        }
        self.begin_leases();
        self.begin_zookeeper();
        self.await_auth_admin();
        for kind in FaultKind::ALL {
            if let Some(in_us) = self.nemesis.next_in_us(kind) {
                self.add_in(in_us, Event::Fault(kind));
            }
        }
    }

    /// Reseeds the faults, the network, the key-value clients and the members. Events that are
    /// already scheduled are kept.
    pub(crate) fn reseed(&mut self, seed: u64) {
        let mut random = Random::new(seed);
        self.nemesis.random = random.split();
        self.network.reseed(random.split());
        self.clients.reseed(random.split());
        self.random = random.split();
        for process in self.members.iter_mut().filter_map(|member| member.process.as_mut()) {
            process.replica.reseed(random.next_u64());
        }
    }

    // ---- Time -----------------------------------------------------------------------------------

    fn add_in(&mut self, in_us: u64, event: Event) {
        self.queue.add(self.now_us.saturating_add(in_us), event);
    }

    /// Plays the next event if it is due by `until_us`, and otherwise advances the time to
    /// `until_us`. Returns whether an event was played.
    pub(crate) fn step(&mut self, until_us: u64) -> bool {
        if self.queue.next_at_us().is_none_or(|at_us| at_us > until_us) {
            self.now_us = self.now_us.max(until_us);
            return false;
        }
        let Some((at_us, event)) = self.queue.pop() else { return false };
        self.now_us = at_us;
        self.events += 1;
        self.happen(event);
        true
    }

    fn happen(&mut self, event: Event) {
        if let Some(held) = self.waiting_space(&event) {
            held.push(event);
            return;
        }
        if self.is_for_nobody(&event) {
            return;
        }
        match event {
            Event::To { member, start, input } => self.on_input(member, start, input),
            Event::Arrival { from, to, message } => self.on_arrival(from, to, message),
            Event::Wire(way) => self.depart(way),
            Event::Request { client, request } => self.on_request(client, request),
            Event::ClientResponse { client, operation, response } => {
                self.on_response(client, operation, response);
            }
            Event::Timeout { client, operation } => {
                self.on_response(client, operation, ClientResponse::Unknown);
            }
            Event::Act { client } => self.act(client),
            Event::LeaseClient { lease_client } => self.on_lease_client(lease_client),
            Event::ZooKeeperClient { client } => self.on_zookeeper_client(client),
            Event::Packet { connection, packet } => self.on_packet(connection, *packet),
            Event::AuthAdmin => self.on_auth_admin(),
            Event::Fault(kind) => self.on_fault(kind),
            Event::TargetedFault { member, .. } => self.hit(member),
            Event::Crash { member, crash, .. } => self.crash(member, crash),
            Event::Boot { member, .. } => self.boot(member),
            Event::Resume { member, .. } => self.resume(member),
            Event::Emptied { member, fillings } => self.free_disk_space(member, fillings),
            Event::Mend(cut) => self.heal_cut(&cut),
            Event::Flap { cut, every_us, left } => self.flap(&cut, every_us, left),
            Event::Intervention(intervention) => self.carry_out(*intervention),
        }
    }

    /// The queue in which `event` has to wait, if the event is addressed to a paused process.
    fn waiting_space(&mut self, event: &Event) -> Option<&mut Vec<Event>> {
        let member = match event {
            Event::To { member, .. } => *member,
            Event::Request { request, .. } => request.member,
            Event::Arrival { to, .. } => number_of(*to),
            Event::Packet { packet, .. } => {
                let Packet::ToMember { member, .. } = **packet else { return None };
                member
            }
            Event::ClientResponse { .. }
            | Event::Wire(_)
            | Event::Timeout { .. }
            | Event::Act { .. }
            | Event::LeaseClient { .. }
            | Event::ZooKeeperClient { .. }
            | Event::AuthAdmin
            | Event::Fault(_)
            | Event::TargetedFault { .. }
            | Event::Crash { .. }
            | Event::Boot { .. }
            | Event::Resume { .. }
            | Event::Emptied { .. }
            | Event::Mend(_)
            | Event::Flap { .. }
            | Event::Intervention(_) => return None,
        };
        self.members[member].held.as_mut()
    }

    /// Whether the event is obsolete: its member has crashed or restarted since it was scheduled,
    /// or it is a fault and the phase of faults is over.
    fn is_for_nobody(&self, event: &Event) -> bool {
        match *event {
            Event::TargetedFault { member, start } | Event::Crash { member, start, .. } => {
                self.nemesis.is_over || self.members[member].start != start
            }
            Event::Boot { member, start } | Event::Resume { member, start } => {
                self.members[member].start != start
            }
            // `on_input` and `on_arrival` themselves check whether an input or a message is
            // obsolete.
            Event::To { .. }
            | Event::Arrival { .. }
            | Event::Wire(_)
            | Event::Request { .. }
            | Event::Packet { .. }
            | Event::ClientResponse { .. }
            | Event::Timeout { .. }
            | Event::Act { .. }
            | Event::LeaseClient { .. }
            | Event::ZooKeeperClient { .. }
            | Event::AuthAdmin
            | Event::Fault(_)
            | Event::Emptied { .. }
            | Event::Mend(_)
            | Event::Flap { .. }
            | Event::Intervention(_) => false,
        }
    }

    // ---- Accessors ------------------------------------------------------------------------------

    /// The current simulated time, in microseconds.
    pub(crate) fn now_us(&self) -> u64 {
        self.now_us
    }

    /// The parameters of the run. Their rates of disk stalls and corrupt reads are set to zero when
    /// the faults end.
    pub(crate) fn plan(&self) -> &Plan {
        &self.plan
    }

    /// The observers of the run.
    pub(crate) fn observers(&self) -> &Observers {
        &self.observers
    }

    /// Mutable access to the observers, for setting a listener.
    pub(crate) fn observers_mut(&mut self) -> &mut Observers {
        &mut self.observers
    }

    /// The key-value clients.
    pub(crate) fn clients(&self) -> &Clients {
        &self.clients
    }

    /// The number of events played so far.
    pub(crate) fn events(&self) -> u64 {
        self.events
    }

    /// The total number of bytes that members have written when taking checkpoints, not counting
    /// received snapshots.
    pub(crate) fn checkpoint_bytes(&self) -> u64 {
        self.checkpoint_bytes
    }

    /// The running members.
    pub(crate) fn members(&self) -> Vec<MemberView<'_>> {
        self.members.iter().filter_map(|member| member.view(self.now_us)).collect()
    }

    /// The machine of the running leader with the highest term, if there is a running leader.
    fn leader(&self) -> Option<usize> {
        let leads = |node: &&Node| node.role() == RoleKind::Leader;
        let leaders = self.members.iter().enumerate().filter_map(|(number, member)| {
            let node = Some(member.process.as_ref()?.replica.node()).filter(leads)?;
            Some((node.current_term(), number))
        });
        leaders.max().map(|(_, number)| number)
    }
}

/// Returns read-only views of the members on `machines`, leaving out those that are down.
fn views<'a>(members: &'a [Member], now_us: u64, machines: &[usize]) -> Vec<MemberView<'a>> {
    machines.iter().filter_map(|&machine| members[machine].view(now_us)).collect()
}
