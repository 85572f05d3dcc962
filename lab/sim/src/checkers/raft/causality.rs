//! A reply can only be evidence of what its sender knew. This checker tracks that with matrix
//! clocks, outside the protocol, and knows nothing of rounds, offsets or votes.
//!
//! - A linearizable read is served only when its member knows that a quorum has learned of it since
//!   the read began.
//! - A reply that was made before its sender had learned of the receiver's term (or start, for what
//!   is forwarded) has no effect at all: it is no vote, no sign of life for CheckQuorum, no match
//!   index, no snapshot offset and no outcome of a write.
//!
//! Clients notice a violation only if it also meets a rare schedule. This checker sees it at once.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use tenure_raft::{Configuration, Envelope, Event, Message, NodeId, Quorum, Term};
use tenure_replica::{ForwardMissing, PeerMessage};

use crate::checkers::checker::{Checker, Moment, Verdict, require};
use crate::machine_of;
use crate::observation::{MemberView, Observation, ShownMessage, hash_message};
use crate::quorum::is_quorum;
use crate::trace::TraceHash;
use crate::workload::{OperationId, Response};

const READ: &str = "read-follows-quorum";
const STALE: &str = "stale-reply-ignored";

/// Counts the observations of the run, which orders the events of each machine.
type Step = u32;

/// What a machine knows: for each machine, the latest step of each machine that it has learned of.
#[derive(Clone, Debug)]
struct Matrix {
    size: usize,
    steps: Box<[Step]>,
}

impl Matrix {
    fn heard(&self, listener: usize, speaker: usize) -> Step {
        self.steps[listener * self.size + speaker]
    }

    /// Machine `own` receives the knowledge of `sender`.
    fn merge(&mut self, own: usize, sender: usize, stamp: &Matrix) {
        self.steps
            .iter_mut()
            .zip(&stamp.steps)
            .for_each(|(known, told)| *known = (*known).max(*told));
        for speaker in 0..self.size {
            let known = &mut self.steps[own * self.size + speaker];
            *known = (*known).max(stamp.heard(sender, speaker));
        }
    }
}

/// The clocks of the machines and of the messages.
#[derive(Clone, Default, Debug)]
pub(crate) struct Causality {
    step: Step,
    clocks: Vec<Matrix>,
    /// The clock of each message, by its hash. Of equal messages the latest counts: no protocol can
    /// tell them apart.
    stamps: BTreeMap<u64, Arc<Matrix>>,
    /// When each member was first seen in each term; and when it last started.
    terms: BTreeMap<(NodeId, Term), Step>,
    starts: BTreeMap<NodeId, Step>,
    reads: BTreeMap<OperationId, Step>,
    /// The quorum of a read may be one of any configuration that a member has used.
    configurations: Vec<Configuration>,
}

impl Checker for Causality {
    const RULES: &'static [&'static str] = &[READ, STALE];

    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> Verdict {
        self.step += 1;
        if self.clocks.is_empty() {
            let size = moment.plan.machines();
            self.clocks = vec![Matrix { size, steps: vec![0; size * size].into() }; size];
        }
        match observation {
            Observation::Sent { member, to, message, .. } => self.on_sent(member, *to, message),
            Observation::Arrived { member, from, message, is_heard: true } => {
                return self.on_arrived(member, *from, message);
            }
            Observation::Started { member, .. } => {
                self.starts.insert(member.id(), self.step);
                self.note(member.node().configuration());
            }
            Observation::Raft { event: Event::ConfigurationChanged { configuration }, .. } => {
                self.note(configuration);
            }
            Observation::Accepted { operation, action, .. } if !action.is_write() => {
                self.reads.insert(*operation, self.step);
            }
            Observation::Answered { member, operation, response, .. } => {
                if let (Some(began), Response::Read { .. }) =
                    (self.reads.remove(operation), response)
                {
                    return self.check_read(*member, began);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Causality {
    fn note(&mut self, configuration: &Configuration) {
        if !configuration.is_empty() && !self.configurations.contains(configuration) {
            self.configurations.push(configuration.clone());
        }
    }

    fn on_sent(&mut self, member: &MemberView<'_>, to: NodeId, message: &PeerMessage) {
        self.terms.entry((member.id(), member.node().current_term())).or_insert(self.step);
        let own = machine_of(member.id());
        let clock = &mut self.clocks[own];
        clock.steps[own * clock.size + own] = self.step;
        self.stamps.insert(identity(member.id(), to, message), Arc::new(clock.clone()));
    }

    fn on_arrived(
        &mut self,
        member: &MemberView<'_>,
        from: NodeId,
        message: &PeerMessage,
    ) -> Verdict {
        let to = member.id();
        // What unknown peers send has no clock.
        let Some(stamp) = self.stamps.get(&identity(from, to, message)) else { return Ok(()) };
        let own = machine_of(to);
        let sender = machine_of(from);
        if sender >= stamp.size {
            return Ok(());
        }
        self.clocks[own].merge(own, sender, stamp);
        // A member that has sent nothing in its term cannot have reached any other.
        let term_began =
            self.terms.get(&(to, member.node().current_term())).copied().unwrap_or(Step::MAX);
        let started = self.starts.get(&to).copied().unwrap_or_default();
        let heard = stamp.heard(sender, own);
        let has_effect = match message {
            PeerMessage::Raft(envelope)
                if is_reply(envelope) && envelope.term == member.node().current_term() =>
            {
                let is_read = matches!(envelope.message, Message::ReadIndexReply { .. });
                (heard < term_began || is_read && heard < started) && changes_node(member, envelope)
            }
            PeerMessage::ForwardRefused(_)
            | PeerMessage::ForwardMissing(_)
            | PeerMessage::MembersChanged(_) => {
                heard < started && causes_jobs(member, from, message)
            }
            _ => false,
        };
        require(STALE, !has_effect, || {
            format!(
                "{} has an effect, though {from} had not heard of this term or start of {to}",
                ShownMessage { from, to, message }
            )
        })
    }

    fn check_read(&self, member: NodeId, began: Step) -> Verdict {
        let own = machine_of(member);
        let has_heard = |id: NodeId| {
            id == member
                || machine_of(id) < self.clocks.len()
                    && self.clocks[own].heard(machine_of(id), own) > began
        };
        let is_confirmed =
            self.configurations.iter().rev().any(|it| is_quorum(it, Quorum::Commit, has_heard));
        require(READ, is_confirmed, || {
            format!("{member} answers a read, and knows of no quorum that has heard of it since")
        })
    }
}

fn identity(from: NodeId, to: NodeId, message: &PeerMessage) -> u64 {
    let mut hash = TraceHash::default();
    (from, to).hash(&mut hash);
    hash_message(message, &mut hash);
    if let PeerMessage::Raft(Envelope { message: Message::Heartbeat { time, .. }, .. }) = message {
        time.hash(&mut hash);
    }
    hash.finish()
}

fn is_reply(envelope: &Envelope) -> bool {
    !envelope.message.is_request() && !envelope.message.is_from_leader()
}

/// Tries the message on a copy, after one that shows it nothing but the time.
fn changes_node(member: &MemberView<'_>, envelope: &Envelope) -> bool {
    let mut without = member.node().clone();
    without.step(member.clock, Envelope { message: Message::NewerTerm, ..envelope.clone() });
    let mut with = without.clone();
    with.step(member.clock, envelope.clone());
    with != without
}

/// Compares the work that a copy has after the message, and after one that shows it nothing but the
/// time.
fn causes_jobs(member: &MemberView<'_>, from: NodeId, message: &PeerMessage) -> bool {
    let jobs_after = |message| {
        let mut copy = member.replica.clone();
        copy.on_peer(member.clock, from, message);
        std::iter::from_fn(|| copy.poll_job()).count()
    };
    let nothing = ForwardMissing { term: Term(0), boot: 0, attempts: Vec::new() };
    jobs_after(message.clone()) != jobs_after(PeerMessage::ForwardMissing(nothing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matrix_clock_propagates_knowledge_transitively() {
        let mut clocks = vec![Matrix { size: 3, steps: vec![0; 9].into() }; 3];
        for (step, (from, to)) in (1..).zip([(0, 1), (1, 2), (2, 1), (1, 0)]) {
            clocks[from].steps[from * 3 + from] = step;
            let stamp = clocks[from].clone();
            clocks[to].merge(to, from, &stamp);
        }
        assert_eq!([1, 2].map(|listener| clocks[0].heard(listener, 0)), [1, 1]);
        assert_eq!(clocks[2].heard(0, 2), 0, "2 has not been told that 0 has heard of it");
    }
}
