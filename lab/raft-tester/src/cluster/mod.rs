//! The simulated cluster: the nodes' clocks, disks and network, on one time line.

mod actions;
mod durability;
mod exchange;
mod narration;
mod network;
mod optional;
mod recovery;
mod steady;
mod storage;

use std::sync::Arc;

use crate::checkers::{Checkers, Clients, Transition};
use crate::plan::Plan;
use crate::program::Program;
use crate::protocol::{Capabilities, Configuration, NodeId, Role, TESTER};
use crate::rule::{Finding, Rule, Violation};
use crate::script::{Action, Change, Step};
use crate::stage::Stage;
use crate::trace::{Event, EventKind, Health, NodeState, StateChange, Trace};
use network::Network;
use storage::Storage;

/// Plays `plan` until it ends or violates a rule. A deterministic program always gives the same
/// trace for the same plan.
pub fn play(program: &mut dyn Program, plan: &Plan) -> Trace {
    Cluster::run(program, plan, follow_script)
}

/// Executes the plan's steps, and waits for the end of its script.
pub(crate) fn follow_script(cluster: &mut Cluster<'_>) -> Result<(), Violation> {
    let plan = cluster.plan;
    let timeout_ms = cluster.capabilities.timeout_ms();
    let scaled = |ms: u64| ms * timeout_ms / plan.election_timeout_ms.unwrap_or(timeout_ms);
    let mut steps: Vec<&Step> = plan.steps.iter().filter(|it| it.at_ms <= plan.length_ms).collect();
    steps.sort_by_key(|step| step.at_ms);
    let mut waited_ms = 0;
    for step in steps {
        cluster.run_until(scaled(step.at_ms) + waited_ms, |_| false)?;
        cluster.apply(match step.action {
            Action::Hold(link, nth, ms) => Action::Hold(link, nth, scaled(ms)),
            ref action => action.clone(),
        })?;
        waited_ms = cluster.now_ms - scaled(step.at_ms);
    }
    cluster.run_until(scaled(plan.length_ms) + waited_ms, |_| false).map(drop)
}

/// The environment of one node.
#[derive(Default)]
struct Machine {
    health: Health,
    storage: Storage,
    /// The state with which the node would restart, if it is known.
    recoverable: Option<NodeState>,
    /// The highest term that is known to be on the disk.
    durable_term: u64,
    starts: u64,
    /// The time by which the node's clock is ahead of the cluster's.
    clock_offset_ms: u64,
    /// The time at which the next tick was requested, and its time, both on the cluster's clock.
    timer_ms: Option<(u64, u64)>,
    /// The source and the body of each message that has arrived during a pause.
    held: Vec<(String, String)>,
    pending_crash: Option<CrashPoint>,
    /// The number of output lines since the latest `init`.
    lines: usize,
    /// Whether the node has reported a state since the latest `init`.
    has_reported: bool,
}

/// The place of a crash within the output of a step.
#[derive(Clone, Copy)]
enum CrashPoint {
    BeforeLastChange,
    AfterLines(usize),
}

pub(crate) struct Cluster<'a> {
    program: &'a mut dyn Program,
    plan: &'a Plan,
    machines: Vec<Machine>,
    pub(crate) checkers: Checkers,
    pub(crate) clients: Clients,
    first_configuration: Arc<Configuration>,
    /// The highest commit index whose durability has been checked.
    durable_index: u64,
    /// The memory that the nodes' output and their states have used, in bytes.
    output_bytes: usize,
    stderr_bytes: usize,
    /// Whether a step `elect` has not made its node the leader.
    has_failed_election: bool,
    pub(crate) now_ms: u64,
    pub(crate) capabilities: Capabilities,
    pub(crate) states: Vec<Arc<NodeState>>,
    pub(crate) network: Network,
    pub(crate) trace: Trace,
}

impl Cluster<'_> {
    /// Starts the nodes, lets `script` inject faults, and then checks the recovery. The plan's own
    /// steps and length are left to `script`.
    pub(crate) fn run(
        program: &mut dyn Program,
        plan: &Plan,
        script: impl FnOnce(&mut Cluster<'_>) -> Result<(), Violation>,
    ) -> Trace {
        let machine = |number: usize| Machine {
            storage: Storage::new(plan.disks.get(number).cloned().unwrap_or_default()),
            ..Machine::default()
        };
        let mut cluster = Cluster {
            program,
            plan,
            machines: (0..plan.nodes).map(machine).collect(),
            checkers: Checkers::default(),
            clients: Clients::default(),
            first_configuration: Arc::new(Configuration::of_first(
                plan.voters.unwrap_or(plan.nodes),
            )),
            durable_index: 0,
            output_bytes: 0,
            stderr_bytes: 0,
            has_failed_election: false,
            now_ms: 0,
            capabilities: Capabilities::default(),
            states: (0..plan.nodes).map(|_| Arc::default()).collect(),
            network: Network::new(plan.seed),
            trace: Trace::default(),
        };
        cluster.nodes().for_each(|node| cluster.record_state(node));
        let result = (cluster.nodes().try_for_each(|node| cluster.start(node)))
            .and_then(|()| script(&mut cluster))
            .and_then(|()| cluster.recover());
        let is_cut_short = result.as_ref().is_err_and(|it| plan.ignored.contains(&it.rule));
        Trace {
            exemptions: cluster.exemptions(),
            length_ms: cluster.now_ms,
            messages: cluster.network.messages,
            is_inconclusive: cluster.clients.is_inconclusive || is_cut_short,
            requests: cluster.clients.into_requests(),
            violation: result.err().filter(|_| !is_cut_short),
            ..cluster.trace
        }
    }

    fn exemptions(&self) -> Vec<&'static str> {
        let states = || self.trace.states.iter().map(|change| &change.state);
        let lacks_matches = states().all(|state| state.configuration.voters.len() != 1)
            && states().all(|state| state.match_index.is_empty());
        let lacks_machines = states().all(|state| state.state_machine.is_none());
        let unsupported = &self.checkers.membership.unsupported;
        let sets_voters = |step: &Step| matches!(step.action, Action::SetVoters(..));
        let skips_steps = !self.capabilities.set_voters && self.trace.steps.iter().any(sets_voters);
        let exemptions = [
            ("declares ordered_links", self.capabilities.ordered_links),
            ("declares steady_clock", self.capabilities.steady_clock),
            ("did not follow a step “elect”", self.has_failed_election),
            ("did not get a step “set_voters”, which it does not declare", skips_steps),
            ("has no learners", unsupported.contains(&Change::AddLearner)),
            ("has no transfers", unsupported.contains(&Change::Transfer)),
            ("reports no state", !self.has_states()),
            ("reports no voted_for", states().all(|state| state.voted_for.is_none())),
            ("reports no match_index", lacks_matches && self.plan.stage >= Stage::Replication),
            ("reports no state_machine", lacks_machines && self.plan.stage >= Stage::Snapshots),
        ];
        exemptions.into_iter().filter_map(|(text, applies)| applies.then_some(text)).collect()
    }

    /// Handles the events before `deadline_ms`, or until `is_done` holds. Returns whether it holds.
    ///
    /// Always stops before the first event of a millisecond. So an action that reacts to the
    /// cluster's state can be replayed from its time alone.
    pub(crate) fn run_until(
        &mut self,
        deadline_ms: u64,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<bool, Violation> {
        while !is_done(self) {
            let ticks = self.nodes().filter_map(|node| self.next_tick_ms(node));
            let next_ms = ticks.chain(self.network.next_arrival_ms()).min().unwrap_or(u64::MAX);
            self.now_ms = self.now_ms.max(next_ms.min(deadline_ms));
            if self.now_ms >= deadline_ms {
                return Ok(false);
            }
            self.handle_due_events()?;
            self.now_ms += 1;
        }
        Ok(true)
    }

    fn handle_due_events(&mut self) -> Result<(), Violation> {
        for node in self.nodes() {
            if self.next_tick_ms(node).is_some_and(|at_ms| at_ms <= self.now_ms) {
                self.deliver(node, TESTER, r#"{"type":"tick"}"#)?;
            }
        }
        while self.network.next_arrival_ms().is_some_and(|at_ms| at_ms <= self.now_ms) {
            if let Some(message) = self.network.receive() {
                let (from, to) = message.link;
                let source = message.client.clone().unwrap_or_else(|| from.to_string());
                self.deliver(to, &source, &message.body)?;
                if self.health(to) == Health::Up {
                    let finding = self.checkers.timers.check_reply(&message, &self.states[to.0]);
                    self.report(Vec::from_iter(finding))?;
                }
            }
        }
        Ok(())
    }

    fn next_tick_ms(&self, node: NodeId) -> Option<u64> {
        let (_, at_ms) = self.machines[node.0].timer_ms?;
        (self.health(node) == Health::Up).then_some(at_ms)
    }

    fn deliver(&mut self, node: NodeId, source: &str, body: &str) -> Result<(), Violation> {
        match self.health(node) {
            Health::Up => self.exchange(node, source, body)?,
            Health::Paused => self.machines[node.0].held.push((source.to_owned(), body.to_owned())),
            Health::Down => {}
        }
        Ok(())
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.plan.nodes).map(NodeId)
    }

    pub(crate) fn health(&self, node: NodeId) -> Health {
        self.machines[node.0].health
    }

    pub(crate) fn running(&self) -> Vec<NodeId> {
        self.nodes().filter(|node| self.health(*node) == Health::Up).collect()
    }

    /// Returns the leader's configuration, or else that of the node that has committed most.
    pub(crate) fn configuration(&self) -> &Configuration {
        let furthest = || self.nodes().max_by_key(|node| self.states[node.0].commit_index);
        let reported = self.leader().or_else(furthest).map(|it| &self.states[it.0].configuration);
        reported.filter(|it| !it.voters.is_empty()).unwrap_or(&self.first_configuration)
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.configuration().members().into_iter()
    }

    /// Whether the program reports its state, which is optional.
    pub(crate) fn has_states(&self) -> bool {
        self.machines.iter().any(|machine| machine.has_reported)
    }

    /// Returns the running leader with the highest term. Without states, returns a guess.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        if !self.has_states() {
            return self.clients.last_server;
        }
        let leaders =
            self.running().into_iter().filter(|id| self.states[id.0].role == Role::Leader);
        leaders.max_by_key(|node| self.states[node.0].term)
    }

    fn transition<'a>(
        &'a self,
        node: NodeId,
        before: &'a NodeState,
        is_restart: bool,
    ) -> Transition<'a> {
        let Cluster { now_ms, states, capabilities, .. } = self;
        Transition {
            at_ms: *now_ms,
            node,
            before,
            after: &states[node.0],
            has_fixed_members: self.plan.stage != Stage::Membership,
            is_restart,
            states,
            capabilities,
        }
    }

    fn violation(&self, rule: Rule, cause: String) -> Violation {
        Violation { at_ms: self.now_ms, rule, cause }
    }

    /// Fails with the most fundamental of the `findings` that are not ignored.
    fn report(&self, findings: Vec<Finding>) -> Result<(), Violation> {
        let finding = findings.into_iter().filter(|it| !self.plan.ignored.contains(&it.0)).min();
        finding.map_or(Ok(()), |(rule, cause)| Err(self.violation(rule, cause)))
    }

    fn record_event(&mut self, node: Option<NodeId>, kind: EventKind, text: String) {
        self.trace.events.push(Event { at_ms: self.now_ms, node, kind, text });
    }

    fn record_state(&mut self, node: NodeId) {
        let Machine { health, timer_ms, .. } = self.machines[node.0];
        let state = Arc::clone(&self.states[node.0]);
        self.trace.states.push(StateChange { at_ms: self.now_ms, node, health, timer_ms, state });
    }
}
