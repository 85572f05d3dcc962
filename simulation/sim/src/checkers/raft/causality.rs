//! Checks that a reply is used only as evidence of what its sender knew. The checker tracks
//! knowledge with matrix clocks, outside the protocol, and knows nothing of rounds, offsets or
//! votes.
//!
//! - A member serves a linearizable read only when it knows that a quorum has received a message
//!   that it sent after the read began.
//! - A reply has no effect if it was created before its sender had learned of the receiver's
//!   current term (or current incarnation, for forwarded requests). It does not count as a vote, as
//!   activity for CheckQuorum, as a match index, as a snapshot offset or as the outcome of a write.
//!
//! Clients notice a violation only under a rare schedule. This checker detects it at once.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use tenure_raft::{Configuration, Envelope, Event, Message, NodeId, Quorum, Term};
use tenure_replica::{ForwardMissing, PeerMessage};
use tenure_sim_cluster::TraceHash;
use tenure_sim_cluster::quorum::is_quorum;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::machine_of;
use crate::observation::{Activity, MemberView, Observation, ShownMessage, hash_message};
use crate::rule::Rule;
use crate::workload::{OperationId, Response};

/// A logical time: the number of observations so far. It orders the events of each machine.
type Step = u32;

/// One machine's matrix clock: its knowledge of every machine's vector clock. The element for
/// (listener, speaker) is the speaker's latest logical time that is known to have reached the
/// listener through messages.
#[derive(Clone, Debug)]
struct Matrix {
    size: usize,
    steps: Box<[Step]>,
}

impl Matrix {
    fn heard(&self, listener: usize, speaker: usize) -> Step {
        self.steps[listener * self.size + speaker]
    }

    /// Merges `stamp`, the clock of a message from the machine `sender`, into this clock of the
    /// machine `own`.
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

/// Uses matrix clocks to check that a linearizable read is served only after a quorum has heard
/// from the serving member since the read began, and that replies to a member's earlier term or
/// earlier process have no effect.
#[derive(Clone, Default, Debug)]
pub(crate) struct Causality {
    step: Step,
    clocks: Vec<Matrix>,
    /// The sender's matrix clock at the time of sending, by the message's hash. If equal messages
    /// are sent several times, the latest clock is kept, since no protocol can distinguish them.
    stamps: BTreeMap<u64, Arc<Matrix>>,
    /// The logical time at which each member sent its first message in each term.
    terms: BTreeMap<(NodeId, Term), Step>,
    starts: BTreeMap<NodeId, Step>,
    reads: BTreeMap<OperationId, Step>,
    /// Every configuration that any member has used. A quorum of any of them may confirm a read.
    configurations: Vec<Configuration>,
}

impl Checker for Causality {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        self.step += 1;
        if self.clocks.is_empty() {
            let size = moment.plan.cluster.machines();
            self.clocks = vec![Matrix { size, steps: vec![0; size * size].into() }; size];
        }
        match observation {
            Observation::Sent { member, to, message, .. } => self.on_sent(member, *to, message),
            Observation::Arrived { member, from, message, is_heard: true } => {
                return self.on_arrived(judge, member, *from, message);
            }
            Observation::Started { member, .. } => {
                self.starts.insert(member.id(), self.step);
                self.note(member.node().configuration());
            }
            Observation::Raft { event: Event::ConfigurationChanged { configuration }, .. } => {
                self.note(configuration);
            }
            Observation::Workload(Activity::Accepted { operation, action, .. })
                if !action.is_write() =>
            {
                self.reads.insert(*operation, self.step);
            }
            Observation::Workload(Activity::Responded { member, operation, response, .. }) => {
                if let (Some(began), Response::Read { .. }) =
                    (self.reads.remove(operation), response)
                {
                    return self.check_read(judge, *member, began);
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
        judge: &Judge,
        member: &MemberView<'_>,
        from: NodeId,
        message: &PeerMessage,
    ) -> CheckResult {
        let to = member.id();
        // Messages from unknown peers have no clock.
        let Some(stamp) = self.stamps.get(&identity(from, to, message)) else { return Ok(()) };
        let own = machine_of(to);
        let sender = machine_of(from);
        if sender >= stamp.size {
            return Ok(());
        }
        self.clocks[own].merge(own, sender, stamp);
        // If the member has sent nothing in its term yet, no sender can have learned of that term
        // from it.
        let term_began =
            self.terms.get(&(to, member.node().current_term())).copied().unwrap_or(Step::MAX);
        let started = self.starts.get(&to).copied().unwrap_or_default();
        let heard = stamp.heard(sender, own);
        let has_effect = match message {
            PeerMessage::Raft(envelope)
                if is_reply(envelope) && envelope.term == member.node().current_term() =>
            {
                let is_read = matches!(
                    envelope.message,
                    Message::ReadIndexReply { .. }
                        | Message::ProvisionalReadIndex { .. }
                        | Message::TermCheckReply { .. }
                );
                if heard >= term_began && (!is_read || heard >= started) {
                    return Ok(());
                }
                changes_node(member, envelope)
            }
            PeerMessage::ForwardRefused(_)
            | PeerMessage::ForwardMissing(_)
            | PeerMessage::MembersChanged(_)
                if heard < started =>
            {
                causes_jobs(member, from, message)
            }
            _ => return Ok(()),
        };
        judge.require(Rule::StaleReplyIgnored, !has_effect, || {
            format!(
                "{} has an effect, though {from} had not heard of this term or start of {to}",
                ShownMessage { from, to, message }
            )
        })
    }

    fn check_read(&self, judge: &Judge, member: NodeId, began: Step) -> CheckResult {
        let own = machine_of(member);
        let has_heard = |id: NodeId| {
            id == member
                || machine_of(id) < self.clocks.len()
                    && self.clocks[own].heard(machine_of(id), own) > began
        };
        let is_confirmed =
            self.configurations.iter().rev().any(|it| is_quorum(it, Quorum::Commit, has_heard));
        judge.require(Rule::ReadFollowsQuorum, is_confirmed, || {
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
    let is_notice = matches!(envelope.message, Message::DurableNotice { .. });
    !is_notice && !envelope.message.is_request() && !envelope.message.is_from_leader()
}

/// Whether `envelope` would change the member's Raft node. It is tried on a copy of the node, whose
/// clock is advanced first so that expired timers do not count as a change.
fn changes_node(member: &MemberView<'_>, envelope: &Envelope) -> bool {
    let mut without = member.node().clone();
    without.step(member.clock, Envelope { message: Message::NewerTerm, ..envelope.clone() });
    let mut with = without.clone();
    with.step(member.clock, envelope.clone());
    with != without
}

/// Whether `message` would affect the member's replica. The message and a no-op message are each
/// delivered to a copy of the replica, and the numbers of jobs (sends, disk writes, responses) that
/// the copies emit are compared.
fn causes_jobs(member: &MemberView<'_>, from: NodeId, message: &PeerMessage) -> bool {
    let jobs_after = |message| {
        let mut copy = member.replica.clone();
        copy.on_peer(member.clock, from, message);
        std::iter::from_fn(|| copy.poll_job()).count()
    };
    let nothing = ForwardMissing { term: Term(0), incarnation: 0, attempts: Vec::new() };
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
