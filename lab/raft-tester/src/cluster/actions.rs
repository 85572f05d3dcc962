//! Executes faults, repairs and client requests.

use super::{Cluster, CrashPoint};
use crate::protocol::{ADMINISTRATOR, NodeId};
use crate::random::Random;
use crate::rule::Violation;
use crate::script::{Action, Link, LinkFault, Links, Step};
use crate::stage::Stage;
use crate::trace::{EventKind, Health};

/// The number of timeouts after which [`Action::Elect`] gives up.
const ELECTION_ATTEMPTS: usize = 40;

impl Cluster<'_> {
    /// Executes `action` now. An action that does not fit the node's health, or that the program
    /// has ruled out in its `init_ok`, has no effect.
    pub(crate) fn apply(&mut self, action: Action) -> Result<(), Violation> {
        // An election is recorded as its timeouts.
        if !matches!(action, Action::Elect(_)) {
            self.trace.steps.push(Step { at_ms: self.now_ms, action: action.clone() });
        }
        let text = action.describe();
        match action {
            Action::Timeout(_) if self.capabilities.steady_clock => {}
            Action::Hold(..) | Action::Break(LinkFault::Double, _)
                if self.capabilities.ordered_links => {}
            Action::Crash(node) if self.health(node) != Health::Down => {
                self.crash(node, text);
            }
            Action::Interrupt(node, lines) => {
                let point = lines.map_or(CrashPoint::BeforeLastChange, CrashPoint::AfterLines);
                self.machines[node.0].pending_crash = Some(point);
            }
            Action::Start(node) if self.health(node) == Health::Down => self.start(node)?,
            Action::Pause(node) if self.health(node) == Health::Up => {
                self.set_health(node, Health::Paused);
                self.record_event(Some(node), EventKind::Fault, text);
            }
            Action::Resume(node) if self.health(node) == Health::Paused => self.resume(node)?,
            Action::Crash(_) | Action::Start(_) | Action::Pause(_) | Action::Resume(_) => {}
            Action::Timeout(node) => self.advance_clock(node),
            Action::Elect(node) => self.elect(node)?,
            Action::Break(fault, links) => self.break_links(fault, &links, text),
            Action::Heal(links) => self.heal_links(&links, text),
            Action::Drop(link, nth) => {
                let kind = self.network.drop_message(link, nth, self.now_ms);
                self.record_message_fault(kind, link, "dropped");
            }
            Action::Hold(link, nth, ms) => {
                let kind = self.network.hold_message(link, nth, ms);
                self.record_message_fault(kind, link, &format!("delayed by {ms} ms"));
            }
            Action::Request(node, operation, key) => {
                let request = self.clients.request(self.now_ms, node, operation, key);
                self.send_request(node, "sends", request)?;
            }
            Action::Retry(node, key) => {
                if let Some(request) = self.clients.retry(key) {
                    self.send_request(node, "resends", request)?;
                }
            }
            Action::Admin(node, change, target) => {
                let body = self.checkers.membership.request(change, target);
                self.record_event(Some(node), EventKind::Repair, text);
                self.deliver(node, ADMINISTRATOR, &body)?;
            }
            Action::SetVoters(..) if !self.capabilities.set_voters => {}
            Action::SetVoters(node, voters) => {
                let nodes = self.nodes();
                let body = self.checkers.membership.request_voters(&voters, nodes);
                self.record_event(Some(node), EventKind::Repair, text);
                self.deliver(node, ADMINISTRATOR, &body)?;
            }
        }
        Ok(())
    }

    fn send_request(
        &mut self,
        node: NodeId,
        verb: &str,
        (client, body, text): (String, String, String),
    ) -> Result<(), Violation> {
        self.record_event(
            Some(node),
            EventKind::Client,
            format!("{client} {verb} “{text}” to {node}"),
        );
        self.deliver(node, &client, &body)
    }

    pub(super) fn crash(&mut self, node: NodeId, mut description: String) {
        let machine = &mut self.machines[node.0];
        machine.held.clear();
        machine.timer_ms = None;
        machine.pending_crash = None;
        machine.recoverable = None;
        if machine.storage.crash(Random::keyed(&[self.plan.seed, self.now_ms])) > 0 {
            description += ", and loses writes that it has not synced";
        }
        // Otherwise the next leader could respond in its place, and no request would be repeated.
        if self.plan.stage == Stage::Sessions {
            self.clients.disconnect(node);
        }
        self.set_health(node, Health::Down);
        self.record_event(Some(node), EventKind::Fault, description);
    }

    pub(super) fn set_health(&mut self, node: NodeId, health: Health) {
        self.machines[node.0].health = health;
        self.record_state(node);
    }

    fn resume(&mut self, node: NodeId) -> Result<(), Violation> {
        self.set_health(node, Health::Up);
        self.record_event(Some(node), EventKind::Repair, format!("{node} resumes"));
        self.checkers.timers.on_resume(self.now_ms, node);
        let held = std::mem::take(&mut self.machines[node.0].held);
        held.iter().try_for_each(|(source, body)| self.deliver(node, source, body))
    }

    fn elect(&mut self, node: NodeId) -> Result<(), Violation> {
        let leads = |it: &Self| it.leader() == Some(node);
        if leads(self) {
            return Ok(());
        }
        for _ in 0..ELECTION_ATTEMPTS {
            self.apply(Action::Timeout(node))?;
            // This is enough for the round trips of a pre-vote and a vote.
            if self.run_until(self.now_ms + self.capabilities.timeout_ms() / 4, leads)? {
                return Ok(());
            }
        }
        // With PreVote or leases, a correct program keeps a rival that has won first (thesis §9.6).
        self.has_failed_election = true;
        Ok(())
    }

    fn advance_clock(&mut self, node: NodeId) {
        self.checkers.timers.on_clock_jump(node);
        let jump_ms = self.capabilities.timeout_ms();
        let machine = &mut self.machines[node.0];
        machine.clock_offset_ms += jump_ms;
        if let Some((_, tick_ms)) = &mut machine.timer_ms {
            *tick_ms = tick_ms.saturating_sub(jump_ms).max(self.now_ms);
        }
        let text = format!("{node}'s timer expires early: its clock jumps by {jump_ms} ms");
        self.record_event(Some(node), EventKind::Fault, text);
    }

    fn break_links(&mut self, fault: LinkFault, links: &Links, text: String) {
        for from in self.nodes() {
            for link in self.nodes().map(|to| (from, to)).filter(|link| links.contains(*link)) {
                if self.network.faults.insert((link, fault)) && fault == LinkFault::Cut {
                    self.trace.links.push((self.now_ms, link, true));
                }
            }
        }
        self.record_event(None, EventKind::Fault, text);
    }

    fn heal_links(&mut self, links: &Links, text: String) {
        let healed: Vec<_> =
            self.network.faults.extract_if(.., |it| links.contains(it.0)).collect();
        for (link, _) in healed.iter().filter(|(_, fault)| *fault == LinkFault::Cut) {
            self.trace.links.push((self.now_ms, *link, false));
        }
        if !healed.is_empty() {
            self.record_event(None, EventKind::Repair, text);
        }
    }

    fn record_message_fault(&mut self, kind: Option<String>, (from, to): Link, effect: &str) {
        if let Some(kind) = kind {
            let text = format!("one {kind} from {from} to {to} is {effect}");
            self.record_event(None, EventKind::Fault, text);
        }
    }
}
