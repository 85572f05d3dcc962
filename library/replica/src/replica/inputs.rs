//! The inputs that come from the replica's surroundings: the time, the peers, and the results of
//! the workers. Each input is routed to the components that it concerns.

use tenure_raft::{NodeId, Time};

use super::{Install, Replica};
use crate::Options;
use crate::failure_detector::FailureDetector;
use crate::log::job::LogDone;
use crate::machine::StateMachine;
use crate::message::PeerMessage;
use crate::request::{Failure, Reply};

impl<M: StateMachine> Replica<M> {
    // ---- Time -----------------------------------------------------------------------------------

    /// Advances the clock, and handles expired timeouts.
    pub fn on_time(&mut self, now: Time) {
        self.shared.observe(now);
        self.end_bootstrap_if_due();
        self.follow_leader();
        if let Some(leader) =
            self.failure_detector.as_mut().and_then(|detector| detector.suspect(self.shared.now))
        {
            self.suspicions += 1;
            self.on_unreachable(now, leader);
        }
        if self.start.bootstrap.is_none() && self.shared.node.next_deadline() <= self.shared.now {
            self.shared.node.on_time(self.shared.now);
        }
        for (request, failure) in
            self.writes.expire(self.shared.now, self.shared.node.leader_id().is_some())
        {
            self.shared.reply(request, Reply::Write(Err(failure)));
        }
        for request in self.reads.expire(self.shared.now, self.shared.options.read_retry_us) {
            // This read precedes a membership change, which has the same deadline and fails below.
            if self.membership.is_pending(request) {
                continue;
            }
            let failure = if self.shared.node.leader_id().is_none() {
                Failure::NoLeader
            } else {
                Failure::TimedOut
            };
            self.shared.reply(request, Reply::Read(Err(failure)));
        }
        self.membership.expire(&mut self.shared);
        if self.extensions.next_deadline() <= self.shared.now {
            self.fail_extension();
        }
        self.space.expire(self.shared.now);
    }

    /// The time by which [`Replica::on_time`] must be called.
    pub fn next_deadline(&self) -> Time {
        let Options { read_retry_us, forward_repeat_us, max_forwarded_bytes, .. } =
            self.shared.options;
        let (offer, probe) = match self.leader_for_writes() {
            None => (Time::NEVER, Time::NEVER),
            Some(leader_id) if leader_id == self.shared.node.id() => {
                (self.writes.next_offer(usize::MAX), Time::NEVER)
            }
            Some(_) => (
                self.writes.next_offer(max_forwarded_bytes),
                self.writes.next_probe(forward_repeat_us),
            ),
        };
        let deadlines = [
            self.next_raft_deadline(),
            self.writes.next_deadline(),
            offer,
            probe,
            self.reads.next_deadline(read_retry_us),
            self.next_read_request(),
            self.membership.next_deadline(&self.shared.node, &self.shared.options),
            self.space.next_deadline(&self.shared.options),
            self.next_acknowledged_report(),
            self.next_log_check(),
            self.next_timer_deadline(),
            self.extensions.next_deadline(),
            self.next_apply_deadline(),
            self.upkeep.next_deadline(),
            self.repairs.next_deadline(),
            self.takeover.next_deadline(),
            self.failure_detector.as_ref().map_or(Time::NEVER, FailureDetector::deadline),
        ];
        deadlines.into_iter().min().unwrap_or(Time::NEVER)
    }

    // ---- Peers ----------------------------------------------------------------------------------

    /// Handles a message from the peer `from`.
    pub fn on_peer(&mut self, now: Time, from: NodeId, message: PeerMessage) {
        self.shared.observe(now);
        if !self.listens_to(now, from, &message) {
            return;
        }
        if let Some(detector) = &mut self.failure_detector {
            detector.on_message(self.shared.now, from);
        }
        match message {
            PeerMessage::Raft(envelope) => {
                if envelope.from == from {
                    self.takeover.on_raft_message(&envelope.message);
                    self.shared.node.step(self.shared.now, envelope);
                }
            }
            PeerMessage::Forward(forward) => self.on_forward(from, forward),
            PeerMessage::ForwardRefused(refused) => self.on_forward_refused(&refused),
            PeerMessage::ForwardProbe(probe) => self.on_forward_probe(from, probe),
            PeerMessage::ForwardMissing(lacked) => self.on_forward_missing(from, &lacked),
            PeerMessage::ChangeMembers(asked) => {
                self.membership.on_change_members(&mut self.shared, from, asked);
            }
            PeerMessage::MembersChanged(changed) => {
                self.membership.on_members_changed(&mut self.shared, changed);
            }
            PeerMessage::DiskSpace { is_short } => {
                self.space.on_report(self.shared.now, from, is_short, &self.shared.options);
            }
            PeerMessage::Acknowledged(acknowledged) => self.on_acknowledged(from, acknowledged),
            PeerMessage::LogHash(report) => self.on_log_hash(from, report),
            PeerMessage::StateHash { index, hash } => self.on_state_hash(from, index, hash),
            PeerMessage::StateQuery(query) => {
                self.takeover.on_state_query(&mut self.shared, &self.slot, from, query);
            }
            PeerMessage::StateReport(report) => {
                self.takeover.on_state_report(&mut self.shared, self.slot.cluster(), from, report);
            }
            PeerMessage::Repair(repair) => self.on_repair(from, repair),
            PeerMessage::ExtendTimers(message) => self.on_extend_timers(from, message),
            PeerMessage::ExtendTimersReply(reply) => self.on_extension_reply(from, reply),
        }
    }

    /// Reports that the connection to a peer has broken.
    pub fn on_unreachable(&mut self, now: Time, peer: NodeId) {
        self.shared.observe(now);
        self.update_pins();
        self.shared.node.on_unreachable(self.shared.now, peer);
        if self.shared.node.leader_id() == Some(peer) {
            self.writes.on_unreachable();
            self.log_check.on_leader_unreachable();
        }
    }

    /// Reports that a message was not sent, and never will be.
    pub fn on_not_sent(&mut self, now: Time, message: PeerMessage) {
        self.shared.observe(now);
        match message {
            PeerMessage::Forward(forward) => self.on_forward_not_sent(&forward),
            PeerMessage::Raft(envelope) => self.shared.node.on_not_sent(self.shared.now, &envelope),
            PeerMessage::LogHash(_) => self.log_check.on_leader_unreachable(),
            // These messages need no action: requests are retried, and reports are repeated.
            PeerMessage::ForwardRefused(_)
            | PeerMessage::ForwardProbe(_)
            | PeerMessage::ForwardMissing(_)
            | PeerMessage::ChangeMembers(_)
            | PeerMessage::MembersChanged(_)
            | PeerMessage::DiskSpace { .. }
            | PeerMessage::Acknowledged(_)
            | PeerMessage::Repair(_)
            | PeerMessage::StateQuery(_)
            | PeerMessage::StateReport(_)
            | PeerMessage::ExtendTimers(_)
            | PeerMessage::ExtendTimersReply(_)
            | PeerMessage::StateHash { .. } => {}
        }
    }

    // ---- Workers --------------------------------------------------------------------------------

    /// Handles the result of a job of the log worker.
    pub fn on_log_done(&mut self, now: Time, done: LogDone) {
        self.shared.observe(now);
        match done {
            LogDone::Written(token) => {
                for envelope in self.log.complete(token) {
                    self.send_raft(envelope);
                }
                self.shared.node.on_persisted(self.shared.now, token);
            }
            LogDone::Read { to, entries } => {
                self.shared.node.on_entries_loaded(self.shared.now, to, entries);
            }
            LogDone::Compacted => {}
            LogDone::GaveUpSpares => self.space.on_gave_up(),
            LogDone::Space { is_lacking } => self.space.on_log_space(is_lacking),
            LogDone::Reset { start } => {
                let Some(Install::ResetsLog { snapshot, state }) = self.install.take() else {
                    panic!("the log is reset for a snapshot only");
                };
                assert_eq!(snapshot.last_included, start, "the log is reset to the snapshot");
                self.finish_install(&snapshot, *state);
            }
        }
    }
}
