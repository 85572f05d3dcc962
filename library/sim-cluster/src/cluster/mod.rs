//! The simulated cluster: members, network and faults, driven by one event queue.
//!
//! One thread, one seed, no clock: the current time is the time of the current event. Everything
//! that happens is emitted as [`Observation`]s; whether it was correct is not checked here.
//!
//! Each submodule handles one kind of event. For a member, these are its input (`hosting`), its
//! messages (`messages`), its workers (`workers`), and its starts and crashes (`lifecycle`). The
//! others come from faults and unknown peers (`faults`), and operators (`membership`).

/// Passes an observation to the workload's checkers, and then records it in the cluster's
/// `History`. This is a macro because most observations borrow a member of the cluster.
macro_rules! emit {
    ($cluster:ident, $observation:expr $(,)?) => {{
        let observation = $observation;
        $cluster.workload.observe($cluster.now_us, &$cluster.history, &observation);
        if !W::IS_SCRIPTED && !$cluster.workload.has_failed() {
            $cluster.history.record(&observation);
        }
    }};
}

mod event;
mod faults;
mod handshakes;
mod healing;
mod hosting;
mod lifecycle;
mod majority;
mod member;
mod membership;
mod messages;
mod process;
mod workers;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tenure_raft::{Entry, Index, Learner, Node, NodeId, RoleKind, Time};
use tenure_random::Random;
use tenure_replica::{Notice, PeerMessage, RecoveryError, RequestId};

use self::event::Event;
pub use self::member::{Member, machine_of, peer_urls};
pub use self::process::{Launch, Process, Workers};
use crate::clock::Clock;
use crate::history::History;
use crate::hosted::{AnyReply, Hosted};
use crate::nemesis::{FaultKind, Nemesis};
use crate::network::Network;
use crate::observation::Observation;
use crate::plan::ClusterPlan;
use crate::queue::Queue;

/// The application-specific part of a simulation: it starts replicas of its state machine, sends
/// them requests, and checks what happens. In all methods, `member` is the index of a simulated
/// machine.
#[allow(unused_variables, reason = "the names document the parameters")]
pub trait Workload: Sized {
    /// The state that the workload keeps in each member's process, such as pending client requests.
    /// It is lost in a crash.
    type FrontEnd;
    /// The events that the workload [schedules](Cluster::schedule).
    type Event;
    /// The workload-specific events that are reported to checkers, such as a client's request.
    type Activity<'a>;

    /// Whether a test script starts the members itself, possibly from disks with existing data. The
    /// cluster then restarts no member, runs no peer handshakes and records nothing in its
    /// `History`, since all three assume that it has seen every log from its beginning.
    const IS_SCRIPTED: bool = false;

    /// Creates a state machine, and [recovers](Launch::recover) a member with it.
    fn start(
        &mut self,
        launch: Launch,
        random: &mut Random,
    ) -> Result<Process<Self::FrontEnd>, RecoveryError>;

    /// Handles a scheduled event that is due.
    fn on_event(cluster: &mut Cluster<Self>, event: Self::Event);

    /// Handles the response to a request of the workload, which took effect at `index`.
    fn on_reply(
        cluster: &mut Cluster<Self>,
        member: usize,
        request: RequestId,
        reply: AnyReply,
        index: Index,
    );

    /// Checks one observable event of the run. `history` holds the facts from earlier events only.
    fn observe<'a>(
        &mut self,
        at_us: u64,
        history: &History,
        observation: &Observation<'a, Self::Activity<'a>>,
    );

    /// Whether a check has failed. The members then do no more work.
    fn has_failed(&self) -> bool {
        false
    }

    /// The machine to which `event` is addressed, if any. The event waits while that machine's
    /// process is paused.
    fn receiver(event: &Self::Event) -> Option<usize> {
        None
    }

    /// Called once for each committed entry, in order.
    fn on_committed(cluster: &mut Cluster<Self>, entry: &Entry) {}

    /// Handles a notification from a member's state machine.
    fn on_notice(front_end: &mut Self::FrontEnd, notice: Notice) {}

    /// Called when a member has crashed. `front_end` is the workload's state in the crashed
    /// process.
    fn on_crash(cluster: &mut Cluster<Self>, member: usize, front_end: Self::FrontEnd) {}

    /// Called before the cluster dispatches a member's pending jobs, such as messages and disk
    /// writes.
    fn before_jobs(cluster: &mut Cluster<Self>, member: usize) {}

    /// Called when a member's replica has no more jobs to dispatch. Returns `true` if this call has
    /// given the replica new input, so that it must be polled again.
    fn on_idle(cluster: &mut Cluster<Self>, member: usize) -> bool {
        false
    }

    /// Called after the cluster has dispatched all of a member's pending jobs, such as messages and
    /// disk writes.
    fn after_jobs(cluster: &mut Cluster<Self>, member: usize) {}

    /// The time, on the member's clock, at which the workload next needs the member to be woken.
    /// `front_end` is the workload's state in that member's process.
    fn next_deadline(front_end: &Self::FrontEnd) -> Time {
        Time::NEVER
    }

    /// Passes a member's message to the network. A workload may intercept it instead.
    fn route(cluster: &mut Cluster<Self>, member: usize, to: NodeId, message: PeerMessage) {
        cluster.send(member, to, message);
    }

    /// The size in bytes of the snapshot that `replica` is installing, which determines how long
    /// the installation takes.
    fn installed_bytes(replica: &Hosted) -> u64 {
        0
    }

    /// The credentials with which operators request membership changes.
    fn credentials() -> Option<Bytes> {
        None
    }

    /// Appends to `out` an encoded state machine command, for use in a non-member's forged message.
    /// `attempt` is 1 or 2, the command's position in that message.
    fn forge_command(attempt: u64, out: &mut Vec<u8>) {}

    /// Whether operators may request a transfer of leadership during another one.
    fn allows_overlapping_transfers(&self) -> bool {
        true
    }
}

/// The complete state of a simulation: the machines, network, faults, event queue and workload. A
/// clone continues independently.
pub struct Cluster<W: Workload> {
    /// The state machine's clients and checkers.
    pub workload: W,
    /// The machines, with or without a running member.
    pub members: Vec<Member<W>>,
    /// The network between the machines.
    pub network: Network,
    /// The facts that checkers need about the run so far, such as the committed log and each
    /// member's durable log.
    pub history: History,
    /// The current simulated time, in microseconds. Only [`step`](Self::step) may change it.
    pub now_us: u64,
    plan: ClusterPlan,
    events: u64,
    queue: Queue<Event<W::Event>>,
    archive: faults::replays::Archive,
    nemesis: Nemesis,
    operators: Operators,
    /// The randomness for events inside members: the durations of disk jobs, batching delays, and
    /// the seed of each start.
    random: Random,
    chunks_stored: u64,
    checkpoint_bytes: u64,
    /// For each ordered pair of machines, the two processes (identified by their `start` counters)
    /// that last completed a handshake. A restart of either machine requires a new handshake.
    connections: BTreeMap<(usize, usize), (u64, u64)>,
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
    /// The members of each configuration that an operator has successfully proposed to a leader.
    /// Each id is paired with the number of configurations committed at that time, and its machine
    /// is not wiped until that number grows.
    proposed: BTreeSet<(NodeId, usize)>,
}

impl<W: Workload<FrontEnd: Clone, Event: Clone> + Clone> Clone for Cluster<W> {
    fn clone(&self) -> Self {
        Cluster {
            workload: self.workload.clone(),
            members: self.members.clone(),
            network: self.network.clone(),
            history: self.history.clone(),
            plan: self.plan.clone(),
            queue: self.queue.clone(),
            archive: self.archive.clone(),
            nemesis: self.nemesis.clone(),
            operators: self.operators.clone(),
            random: self.random.clone(),
            connections: self.connections.clone(),
            ..*self
        }
    }
}

impl<W: Workload> Cluster<W> {
    /// Creates a cluster whose members are all down. `workload` gets its own random stream.
    pub fn new(plan: ClusterPlan, workload: impl FnOnce(Random) -> W) -> Self {
        // The captions of the laboratory's scenes narrate their runs to the millisecond, so these
        // four streams must not change. Derive any further stream from a name.
        let mut random = Random::new(plan.seed ^ 0x5eed);
        let mut nemesis = Nemesis::new(&plan, random.split());
        let members: Vec<Member<W>> = (0..plan.machines())
            .map(|number| {
                let rate_ppm = nemesis.clock_rate_ppm();
                let offset_us = if W::IS_SCRIPTED { 0 } else { nemesis.random.below(1 << 40) };
                Member::new(number, &plan, Clock::new(offset_us, rate_ppm))
            })
            .collect();
        let restartable = if W::IS_SCRIPTED { Vec::new() } else { (0..plan.members).collect() };
        Cluster {
            network: Network::new(plan.network.clone(), plan.machines(), random.split()),
            workload: workload(random.split()),
            history: History::new(members[0].in_force().clone()),
            members,
            now_us: 0,
            events: 0,
            queue: Queue::default(),
            archive: faults::replays::Archive::new(plan.seed),
            nemesis,
            operators: Operators { restartable, ..Operators::default() },
            random: random.split(),
            chunks_stored: 0,
            checkpoint_bytes: 0,
            connections: BTreeMap::new(),
            plan,
        }
    }

    /// Starts the members of the initial configuration.
    pub fn start_founders(&mut self) {
        for member in 0..self.plan.members {
            self.start_member(member);
        }
    }

    /// Schedules the plan's faults, which recur until the cluster is healed.
    pub fn begin_faults(&mut self) {
        for kind in FaultKind::ALL {
            if let Some(in_us) = self.nemesis.next_in_us(kind) {
                self.add_in(in_us, Event::Fault(kind));
            }
        }
    }

    /// Reseeds the faults, the network and the members, and returns a new random stream for the
    /// workload. Events that are already scheduled are kept.
    pub fn reseed(&mut self, seed: u64) -> Random {
        self.nemesis.random = Random::stream(seed, "nemesis");
        self.network.reseed(Random::stream(seed, "network"));
        self.random = Random::stream(seed, "members");
        for process in self.members.iter_mut().filter_map(|member| member.process.as_mut()) {
            process.replica.reseed(self.random.next_u64());
        }
        Random::stream(seed, "workload")
    }

    // ---- Time -----------------------------------------------------------------------------------

    /// Schedules an event of the workload, `in_us` microseconds from now.
    pub fn schedule(&mut self, in_us: u64, event: W::Event) {
        self.add_in(in_us, Event::Workload(event));
    }

    fn add_in(&mut self, in_us: u64, event: Event<W::Event>) {
        self.queue.add(self.now_us.saturating_add(in_us), event);
    }

    /// Plays the next event if it is due by `until_us`, and otherwise advances the time to
    /// `until_us`. Returns whether an event was played.
    pub fn step(&mut self, until_us: u64) -> bool {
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

    fn happen(&mut self, event: Event<W::Event>) {
        if let Some(held) = Self::receiver(&event).and_then(|at| self.members[at].held.as_mut()) {
            held.push(event);
            return;
        }
        if self.is_for_nobody(&event) {
            return;
        }
        match event {
            Event::To { member, generation, input } => self.on_input(member, generation, input),
            Event::Arrival { from, to, message } => self.on_arrival(from, to, message),
            Event::Wire(way) => self.depart(way),
            Event::Fault(kind) => self.on_fault(kind),
            Event::TargetedFault { member, .. } => self.hit(member),
            Event::Crash { member, crash, .. } => self.crash(member, crash),
            Event::Start { member, .. } => self.start_member(member),
            Event::Resume { member, .. } => self.resume(member),
            Event::Throttle { member } => self.throttle(member),
            Event::Emptied { member, fillings } => self.free_disk_space(member, fillings),
            Event::Mend(cut) => self.heal_cut(&cut),
            Event::Flap { cut, every_us, left } => self.flap(&cut, every_us, left),
            Event::Workload(event) => W::on_event(self, event),
        }
    }

    /// The machine to whose process `event` is addressed, if any.
    fn receiver(event: &Event<W::Event>) -> Option<usize> {
        match event {
            Event::To { member, .. } => Some(*member),
            Event::Arrival { to, .. } => Some(machine_of(*to)),
            Event::Workload(event) => W::receiver(event),
            Event::Wire(_)
            | Event::Fault(_)
            | Event::TargetedFault { .. }
            | Event::Crash { .. }
            | Event::Start { .. }
            | Event::Resume { .. }
            | Event::Emptied { .. }
            | Event::Throttle { .. }
            | Event::Mend(_)
            | Event::Flap { .. } => None,
        }
    }

    /// Whether the event is obsolete: its member has crashed or restarted since it was scheduled,
    /// or it is a fault and the phase of faults is over.
    fn is_for_nobody(&self, event: &Event<W::Event>) -> bool {
        match *event {
            Event::TargetedFault { member, generation }
            | Event::Crash { member, generation, .. } => {
                self.nemesis.is_over || self.members[member].generation != generation
            }
            Event::Start { member, generation } | Event::Resume { member, generation } => {
                self.members[member].generation != generation
            }
            // `on_input` and `on_arrival` themselves check whether an input or a message is
            // obsolete.
            Event::To { .. }
            | Event::Arrival { .. }
            | Event::Wire(_)
            | Event::Fault(_)
            | Event::Emptied { .. }
            | Event::Throttle { .. }
            | Event::Mend(_)
            | Event::Flap { .. }
            | Event::Workload(_) => false,
        }
    }

    // ---- Accessors ------------------------------------------------------------------------------

    /// The number of events played so far.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// The number of snapshot chunks that members have stored.
    pub fn chunks_stored(&self) -> u64 {
        self.chunks_stored
    }

    /// The total number of bytes that members have written when taking checkpoints, not counting
    /// received snapshots.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.checkpoint_bytes
    }

    /// The number of membership changes that were reported to operators as done.
    pub fn changes_made(&self) -> u64 {
        self.operators.changes_made
    }

    /// The machine of the running leader with the highest term, if there is a running leader.
    pub fn leader(&self) -> Option<usize> {
        let leads = |node: &&Node| node.role() == RoleKind::Leader;
        let leaders = self.members.iter().enumerate().filter_map(|(number, member)| {
            let node = Some(member.process.as_ref()?.replica.node()).filter(leads)?;
            Some((node.current_term(), number))
        });
        leaders.max().map(|(_, number)| number)
    }

    /// The machines of the members in the committed configuration, except for those that are
    /// permanently lost.
    pub fn committed_members(&self) -> Vec<usize> {
        let configuration = self.history.configuration();
        let is_member = |member: &usize| {
            let it = &self.members[*member];
            !it.is_lost && configuration.is_member(it.id)
        };
        (0..self.members.len()).filter(is_member).collect()
    }

    /// Whether the committed configuration is not joint, and all its members that are not lost use
    /// it. Unless a member is lost, it must also have no learner that awaits automatic promotion.
    pub fn is_settled(&self) -> bool {
        let configuration = self.history.configuration();
        let is_lost =
            |id: NodeId| self.members.iter().any(|member| member.is_lost && member.id == id);
        // If a member is lost, there may be too few to promote a learner.
        let awaits_nobody = configuration.members().any(is_lost)
            || configuration
                .learners
                .values()
                .all(|learner| !matches!(learner, Learner::Joins { .. }));
        !configuration.is_joint()
            && awaits_nobody
            && self
                .committed_members()
                .iter()
                .all(|&member| self.members[member].in_force() == configuration)
    }
}
