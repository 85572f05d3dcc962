//! One step of a node: sends an input, reads the output within limits, and carries it out.

use std::sync::Arc;

use serde_json::json;

use super::{Cluster, CrashPoint, narration};
use crate::checkers::Activity;
use crate::program::ProgramError;
use crate::protocol::{
    ADMINISTRATOR, NodeId, Output, ReportedState, Role, VERSION, kind_of, quote,
};
use crate::random::Random;
use crate::rule::{Rule, Violation};
use crate::stage::Stage;
use crate::trace::{Entry, EventKind, Exchange, Health, Message, NodeState};

/// The maximum number of output lines for one input.
const MAX_LINES: usize = 1_000;
/// The maximum number of messages between nodes in a run. A typical run has under a thousand.
const MAX_MESSAGES: usize = 50_000;
/// The maximum number of entries in a reported log. A run has a few hundred requests at most.
const MAX_ENTRIES: usize = 5_000;
/// The maximum memory for the inputs, outputs and states of a run.
const MAX_OUTPUT_BYTES: usize = 256 << 20;
/// The memory that is assumed for the records of a line, besides its text.
const LINE_OVERHEAD_BYTES: usize = 200;
/// The maximum amount of stderr that is kept for a run, besides that of a failing step.
const MAX_STDERR_BYTES: usize = 16 << 20;

/// The parsed output of a step.
struct StepOutput {
    /// The lines before `idle`.
    effects: Vec<Output>,
    /// The time of the next tick, on the node's clock.
    wake_ms: Option<u64>,
    state: Option<NodeState>,
}

impl Cluster<'_> {
    /// Starts a node from its disk.
    pub(super) fn start(&mut self, node: NodeId) -> Result<(), Violation> {
        let machine = &mut self.machines[node.0];
        machine.starts += 1;
        machine.lines = 0;
        machine.has_reported = false;
        if machine.starts > 1 {
            self.record_event(Some(node), EventKind::Repair, format!("{node} restarts"));
        }
        self.set_health(node, Health::Up);
        self.exchange(node, ADMINISTRATOR, &self.init(node))
    }

    /// Starts the spare instance from the durable part of a node's disk, and returns its state. The
    /// rest of its output has no effect.
    pub(super) fn start_spare(&mut self, node: NodeId) -> Result<Option<NodeState>, Violation> {
        let mut record =
            Exchange { first_line: 1, ..self.new_exchange(node, ADMINISTRATOR, &self.init(node)) };
        // The limit is on what the trace keeps.
        let output_bytes = self.output_bytes;
        let result = self.read_output(NodeId::SPARE, &mut record);
        self.output_bytes = output_bytes;
        record.stderr = self.program.take_stderr(NodeId::SPARE);
        result.map(|output| output.state).map_err(|error| {
            self.program.abort(NodeId::SPARE);
            self.machines[node.0].lines = record.output.len();
            self.trace.exchanges.push(record);
            self.program_violation(node, "an init that tests its disk", error)
        })
    }

    fn init(&self, node: NodeId) -> String {
        let node_ids: Vec<NodeId> = self.nodes().collect();
        let machine = &self.machines[node.0];
        // A seed of 31 bits fits the integers of every language.
        let seed = Random::keyed(&[self.plan.seed, node.0 as u64, machine.starts]).below(1 << 31);
        format!(
            "{{\"type\":\"init\",\"msg_id\":1,\"node_id\":\"{node}\",\"node_ids\":{},\"voters\":{},\
             \"lockstep\":{VERSION},\"seed\":{seed},\"snapshot_entries\":{},\"stored\":{}}}",
            json!(node_ids),
            json!(self.first_configuration.voters),
            json!(self.plan.snapshot_entries),
            serde_json::to_string(&machine.storage.durable).expect("a disk is JSON")
        )
    }

    fn new_exchange(&self, node: NodeId, source: &str, body: &str) -> Exchange {
        let machine = &self.machines[node.0];
        let now = self.now_ms + machine.clock_offset_ms;
        Exchange {
            at_ms: self.now_ms,
            node,
            input: format!(r#"{{"src":"{source}","dest":"{node}","now":{now},"body":{body}}}"#),
            first_line: machine.lines + 1,
            output: Vec::new(),
            crashed_after: None,
            stderr: String::new(),
        }
    }

    /// Gives a message to a running node, and carries out its output in order.
    pub(super) fn exchange(
        &mut self,
        node: NodeId,
        source: &str,
        body: &str,
    ) -> Result<(), Violation> {
        let mut record = self.new_exchange(node, source, body);
        let result = self.read_output(node, &mut record);
        self.machines[node.0].lines += record.output.len();
        let stderr = self.program.take_stderr(node);
        if result.is_err() {
            self.program.abort(node);
        }
        self.stderr_bytes = self.stderr_bytes.saturating_add(stderr.len());
        if self.stderr_bytes <= MAX_STDERR_BYTES || result.is_err() {
            record.stderr = stderr;
        }
        let crashed_after = result.as_ref().ok().and_then(|it| self.crash_point(node, &it.effects));
        record.crashed_after = crashed_after;
        self.trace.exchanges.push(record);
        let input = || format!("{} from {source}", kind_of(body));
        let mut output = result.map_err(|error| self.program_violation(node, &input(), error))?;

        let &NodeState { term, role, .. } = output.state.as_ref().unwrap_or(&self.states[node.0]);
        if role == Role::Leader {
            self.checkers.timers.on_leader(term, node);
        }
        if let Some(lines) = crashed_after {
            let description = narration::crash_during(node, &input(), &output.effects, lines);
            output.effects.truncate(lines);
            self.carry_out(node, term, None, output.effects)?;
            self.crash(node, description);
            return self.start(node);
        }
        self.complete_step(node, source.parse().ok(), output)
    }

    /// Checks and carries out the output of a step. `sender` is the node that sent its input.
    fn complete_step(
        &mut self,
        node: NodeId,
        sender: Option<NodeId>,
        output: StepOutput,
    ) -> Result<(), Violation> {
        let receiver = |effect: &Output| match effect {
            Output::Message { to, client: None, .. } => Some(*to),
            _ => None,
        };
        let receivers: Vec<NodeId> = output.effects.iter().filter_map(receiver).collect();
        let activity = Activity {
            sender,
            sends_request: receivers.iter().any(|to| Some(*to) != sender),
            has_timer: output.wake_ms.is_some(),
        };
        let before = Arc::clone(&self.states[node.0]);
        // The state comes first, so that a commit is narrated before the response that it causes.
        let checked = self.on_idle(node, output.wake_ms, output.state, &activity);
        let NodeState { term, role, .. } = *self.states[node.0];
        let is_settled = role == Role::Follower && self.is_term_settled(node);
        let caller = if is_settled { sender } else { None };
        checked.and(self.carry_out(node, term, caller, output.effects))?;
        self.check_disks(node, &before, !receivers.is_empty())
    }

    /// Reads the output of `instance`, which is the record's node or the spare instance.
    fn read_output(
        &mut self,
        instance: NodeId,
        record: &mut Exchange,
    ) -> Result<StepOutput, ProgramError> {
        let node = record.node;
        let mut awaits_init_ok = record.first_line == 1;
        if awaits_init_ok {
            self.program.start(instance)?;
        }
        self.output_bytes += record.input.len();
        self.program.send(instance, &record.input)?;
        let mut effects = Vec::new();
        loop {
            record.output.push(self.program.receive(instance)?);
            let line = &record.output[effects.len()];
            self.output_bytes += line.len() + LINE_OVERHEAD_BYTES;
            self.check_limits(effects.len(), line)?;
            let invalid = |reason: String| {
                ProgramError::Protocol(format!("wrote an invalid line ({reason}): {}", quote(line)))
            };
            let output = Output::parse(line, node, self.plan.nodes).map_err(invalid)?;
            match output {
                Output::InitOk(ref capabilities) if awaits_init_ok => {
                    awaits_init_ok = false;
                    if capabilities.timeout_ms() > self.capabilities.timeout_ms() {
                        self.capabilities = capabilities.clone();
                    }
                }
                Output::InitOk(_) => return Err(invalid("no init awaits a response".to_owned())),
                Output::Idle(_) if awaits_init_ok => {
                    return Err(invalid("init_ok must come before idle".to_owned()));
                }
                Output::Idle(idle) => {
                    let empty = NodeState::default();
                    let has_reported = instance == node && self.machines[node.0].has_reported;
                    let base = if has_reported { &self.states[node.0] } else { &empty };
                    let state = idle.state.map(|report| self.state_after(base, report));
                    let state = state.transpose().map_err(invalid)?;
                    if state.as_ref().is_some_and(|state| state.log.len() > MAX_ENTRIES) {
                        let text = format!("reported a log of more than {MAX_ENTRIES} entries");
                        return Err(ProgramError::Flood(text));
                    }
                    // The cast saturates, which keeps all arithmetic on times in range.
                    let wake_ms = idle.wake.map(|wake| u64::from(wake.ceil() as u32));
                    return Ok(StepOutput { effects, wake_ms, state });
                }
                Output::Response(ref response) if response.client == ADMINISTRATOR => {
                    self.checkers.membership.validate(response).map_err(invalid)?;
                }
                Output::Response(ref response) => {
                    self.clients.validate(response).map_err(invalid)?;
                }
                Output::Message { .. } | Output::Store(_) => {}
            }
            effects.push(output);
        }
    }

    fn state_after(
        &self,
        base: &NodeState,
        mut report: ReportedState,
    ) -> Result<NodeState, String> {
        if self.plan.stage != Stage::Membership {
            return base.updated(report, Arc::clone(&self.first_configuration));
        }
        let configuration =
            report.configuration.take().ok_or("in this stage, a state needs a configuration")?;
        if let Some(node) = configuration.members().iter().find(|it| it.0 >= self.plan.nodes) {
            return Err(format!("this cluster has no node {node}"));
        }
        base.updated(report, Arc::new(configuration))
    }

    fn check_limits(&self, earlier_lines: usize, line: &str) -> Result<(), ProgramError> {
        let text = if earlier_lines >= MAX_LINES {
            format!("wrote more than {MAX_LINES} lines for one input, the last: {}", quote(line))
        } else if self.output_bytes > MAX_OUTPUT_BYTES {
            format!("exceeded the {} MiB of output that a run may have", MAX_OUTPUT_BYTES >> 20)
        } else if self.network.messages.len() > MAX_MESSAGES {
            format!(
                "exceeded the {MAX_MESSAGES} messages that a run may have, as happens if every \
                 response causes another request"
            )
        } else {
            return Ok(());
        };
        Err(ProgramError::Flood(text))
    }

    fn program_violation(&self, node: NodeId, input: &str, error: ProgramError) -> Violation {
        let (rule, text) = match error {
            ProgramError::Exit(text) => (Rule::Exit, text),
            ProgramError::Hang(text) => (Rule::Hang, text),
            ProgramError::Flood(text) => (Rule::Flood, text),
            ProgramError::Protocol(text) => (Rule::Protocol, text),
        };
        // A node that stops is at the line that it has not written.
        let has_stopped = matches!(rule, Rule::Exit | Rule::Hang);
        let line = (self.machines[node.0].lines + usize::from(has_stopped)).max(1);
        let cause = format!("{node}, handling {input} at line {line} of its output, {text}");
        self.violation(rule, cause)
    }

    /// Returns the number of `effects` after which the node crashes, if it crashes in this step.
    fn crash_point(&self, node: NodeId, effects: &[Output]) -> Option<usize> {
        let machine = &self.machines[node.0];
        let point = machine.pending_crash?;
        let mut storage = machine.storage.clone();
        let mut last_change = None;
        for (position, effect) in effects.iter().enumerate() {
            if let Output::Store(store) = effect
                && storage.write(store.clone())
            {
                last_change = Some(position);
            }
        }
        last_change.map(|position| match point {
            CrashPoint::BeforeLastChange => position,
            CrashPoint::AfterLines(lines) => lines.min(effects.len()),
        })
    }

    /// Carries out `effects`. The messages to `caller` are replies that were created in `term`.
    fn carry_out(
        &mut self,
        node: NodeId,
        term: u64,
        caller: Option<NodeId>,
        effects: Vec<Output>,
    ) -> Result<(), Violation> {
        let now_ms = self.now_ms;
        let mut findings = Vec::new();
        for effect in effects {
            match effect {
                Output::Message { to, client, body } => {
                    let message = Message {
                        sent_ms: now_ms,
                        arrives_ms: now_ms,
                        lost_ms: None,
                        link: (node, to),
                        is_reply_in_term: caller == Some(to) && client.is_none(),
                        term,
                        client,
                        body: body.get().into(),
                    };
                    self.network.send(message, &self.capabilities);
                }
                Output::Response(response) => {
                    let text = if response.client == ADMINISTRATOR {
                        self.checkers.membership.on_response(node, &response)
                    } else {
                        self.clients.on_response(now_ms, node, &response, &mut findings)
                    };
                    if let Some(text) = text {
                        self.record_event(Some(node), EventKind::Client, text);
                    }
                }
                Output::Store(store) => {
                    let machine = &mut self.machines[node.0];
                    if machine.storage.write(store) {
                        machine.recoverable = None;
                    }
                }
                Output::InitOk(_) | Output::Idle(_) => {}
            }
        }
        self.report(findings)
    }

    fn on_idle(
        &mut self,
        node: NodeId,
        wake_ms: Option<u64>,
        state: Option<NodeState>,
        activity: &Activity,
    ) -> Result<(), Violation> {
        let at_ms = self.now_ms;
        let machine = &mut self.machines[node.0];
        // Time must advance, even if a node keeps asking for a time that has passed.
        let tick_ms = wake_ms.map(|ms| ms.saturating_sub(machine.clock_offset_ms).max(at_ms + 1));
        let has_new_timer = tick_ms != machine.timer_ms.map(|(_, tick_ms)| tick_ms);
        if has_new_timer {
            machine.timer_ms = tick_ms.map(|tick_ms| (at_ms, tick_ms));
        }
        let is_restart = !machine.has_reported;
        let before = Arc::clone(&self.states[node.0]);
        if let Some(state) = state.filter(|state| is_restart || *state != *before) {
            machine.has_reported = true;
            self.output_bytes += state.log.len() * size_of::<Entry>();
            self.states[node.0] = Arc::new(state);
            self.record_state(node);
            for (kind, text) in narration::transition(&self.transition(node, &before, is_restart)) {
                self.record_event(Some(node), kind, text);
            }
        } else if has_new_timer {
            self.record_state(node);
        }
        if !self.machines[node.0].has_reported {
            return Ok(());
        }
        // The transition borrows the whole cluster.
        let mut checkers = std::mem::take(&mut self.checkers);
        let findings = checkers.check(&self.transition(node, &before, is_restart), activity);
        self.checkers = checkers;
        self.report(findings)
    }
}
