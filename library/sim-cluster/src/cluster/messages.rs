//! Messages between members: sending and receiving.

use tenure_raft::{Message, NodeId};
use tenure_replica::PeerMessage;

use super::event::{Event, Input};
use super::member::machine_of;
use super::{Cluster, Workload};
use crate::network::{Delivery, Departure, LaneId, Relay};
use crate::observation::{Observation, Sending};

/// The number of extra times that a member crashes right after forwarding a request for a
/// membership change, once one such crash has happened.
const CHANGE_RETRIES: u64 = 4;

impl<W: Workload> Cluster<W> {
    // ---- Arrival --------------------------------------------------------------------------------

    pub(super) fn on_arrival(&mut self, from: NodeId, to: NodeId, message: PeerMessage) {
        let member = machine_of(to);
        let it = &mut self.members[member];
        if it.id != to {
            return;
        }
        let Some(process) = &mut it.process else { return };
        let now = it.clock.time_at(self.now_us);
        // A sender whose messages are ignored may have been removed, or may not be known as a
        // member yet.
        let is_heard = process.replica.listens_to(now, from, &message);
        let arrived =
            Observation::Arrived { member: process.view(now), from, message: &message, is_heard };
        emit!(self, arrived);
        let leads_in = match &message {
            PeerMessage::Raft(envelope) => match envelope.message {
                Message::AppendEntries { .. } | Message::Heartbeat { .. } => Some(envelope.term),
                _ => None,
            },
            _ => None,
        };
        process.replica.on_peer(now, from, message);
        if is_heard {
            let node = process.replica.node();
            if leads_in == Some(node.current_term()) && node.leader_id() == Some(from) {
                process.heard_leader = Some((from, now));
            }
            emit!(self, Observation::Handled { member: process.view(now) });
        }
        self.wake(member);
    }

    // ---- Departure ------------------------------------------------------------------------------

    /// Sends a message from the running `member` over the simulated network.
    pub fn send(&mut self, member: usize, to: NodeId, message: PeerMessage) {
        let from = self.members[member].id;
        let way = LaneId { from: member, to: machine_of(to), is_bulk: message.is_bulk() };
        let is_unknown_peer = way.to >= self.members.len();
        let is_there = !is_unknown_peer
            && self.members[way.to].process.is_some()
            && self.members[way.to].id == to;
        if is_there && !W::IS_SCRIPTED {
            self.connect(member, way.to);
        }
        self.may_hit_asker(member, &message);
        let sending = if is_unknown_peer || !is_there && self.network.is_noticed() {
            Sending::Fails
        } else if self.network.is_busy(way) {
            Sending::Waits
        } else {
            Sending::Leaves
        };
        let Some(view) = self.members[member].view(self.now_us) else { return };
        let sent = Observation::Sent { member: view, to, message: &message, sending };
        emit!(self, sent);
        match sending {
            // The member replies to an unknown peer whose message it has accepted. The reply is
            // dropped.
            Sending::Fails if is_unknown_peer => {}
            Sending::Fails => self.not_sent(member, message),
            Sending::Waits | Sending::Leaves => {
                if let Some(message) = self.network.push(self.now_us, way, (from, to), message) {
                    let returned = Observation::Returned { from, to, message: &message };
                    emit!(self, returned);
                    self.not_sent(member, message);
                } else if sending == Sending::Leaves {
                    self.depart(way);
                }
            }
        }
    }

    fn not_sent(&mut self, member: usize, message: PeerMessage) {
        let it = &mut self.members[member];
        if let Some(process) = &mut it.process {
            process.replica.on_not_sent(it.clock.time_at(self.now_us), message);
        }
    }

    /// Returns the member that relays from the machine `from` to the machine `to`, if one does.
    pub(super) fn relay(&self, from: usize, to: usize) -> Option<NodeId> {
        // A relay that waits for a CPU forwards late, but loses nothing.
        let is_running = |at: usize| {
            let it = &self.members[at];
            it.process.is_some()
                && (it.held.is_none() || self.now_us <= it.faults.throttled_until_us)
        };
        self.network.relay(self.now_us, (from, to), is_running).map(|at| self.members[at].id)
    }

    /// Transmits the messages in the send queue `way`. If one takes time to transmit, the remaining
    /// messages are scheduled for when it has finished.
    pub(super) fn depart(&mut self, way: LaneId) {
        let relay = self.relay(way.from, way.to);
        let detour = relay.map(machine_of).map(|machine| Relay {
            machine,
            ready_us: self.members[machine].faults.throttled_until_us,
        });
        while let Some(departure) = self.network.depart(self.now_us, way, detour) {
            let Departure { from, to, message, delivery, next_us } = departure;
            if self.plan.faults.replay_us.is_some() {
                self.archive.keep(from, to, &message);
            }
            match delivery {
                Delivery::Arrives { at_us, again_at_us } => {
                    let departed = Observation::Departed {
                        from,
                        to,
                        relay,
                        message: &message,
                        at_us,
                        again_at_us,
                    };
                    emit!(self, departed);
                    if let Some(again_at_us) = again_at_us {
                        self.queue.add(
                            again_at_us,
                            Event::Arrival { from, to, message: message.clone() },
                        );
                    }
                    self.deliver_parts(from, way.to, at_us, next_us - self.now_us);
                    self.queue.add(at_us, Event::Arrival { from, to, message });
                }
                Delivery::Lost => {
                    emit!(self, Observation::Lost { from, to, message: &message });
                }
            }
            if next_us > self.now_us {
                self.queue.add(next_us, Event::Wire(way));
                return;
            }
        }
    }

    /// Tells `member` once per heartbeat interval that a message is arriving, as the runtime does.
    /// The message takes `wire_us` to transmit, and is complete at `at_us`.
    fn deliver_parts(&mut self, from: NodeId, member: usize, at_us: u64, wire_us: u64) {
        let interval_us = self.plan.replica.raft.heartbeat_interval_us;
        let generation = self.members[member].generation;
        for part in 1..=wire_us / interval_us {
            let event = Event::To { member, generation, input: Input::Receiving(from) };
            self.queue.add(at_us - part * interval_us, event);
        }
    }

    /// Returns the messages queued for `peer` to their sender `member` as not sent, because the
    /// connection broke.
    pub(super) fn give_back(&mut self, member: usize, peer: usize) {
        for message in self.network.give_back(member, peer) {
            self.not_sent(member, message);
        }
    }

    /// Sometimes schedules a crash of a member that is sending a request to its leader, so that the
    /// response may arrive after the member has restarted.
    fn may_hit_asker(&mut self, member: usize, message: &PeerMessage) {
        let is_change = matches!(message, PeerMessage::ChangeMembers(_));
        let is_retry = is_change && self.members[member].faults.change_retries > 0;
        if !is_question(message) || !(self.nemesis.hits_asker() || is_retry) {
            return;
        }
        let it = &mut self.members[member];
        match (is_change, is_retry) {
            (true, true) => it.faults.change_retries -= 1,
            (true, false) => it.faults.change_retries = CHANGE_RETRIES,
            (false, _) => it.faults.crashes_left = 2,
        }
        let generation = it.generation;
        let crash = self.nemesis.any_crash();
        let in_us = self.network.delay_us();
        self.add_in(in_us, Event::Crash { member, generation, crash });
    }
}

/// Whether the message is a request that a member makes to its leader for a client or an operator:
/// forwarded writes, a query for lost forwarded writes, a membership change or a ReadIndex request.
fn is_question(message: &PeerMessage) -> bool {
    match message {
        PeerMessage::Forward(_) | PeerMessage::ForwardProbe(_) | PeerMessage::ChangeMembers(_) => {
            true
        }
        PeerMessage::Raft(envelope) => matches!(envelope.message, Message::ReadIndex { .. }),
        PeerMessage::ForwardRefused(_)
        | PeerMessage::ForwardMissing(_)
        | PeerMessage::MembersChanged(_)
        | PeerMessage::DiskSpace { .. }
        | PeerMessage::Repair(_)
        | PeerMessage::Takeover(_)
        | PeerMessage::ExtendTimers(_)
        | PeerMessage::Placement(_)
        | PeerMessage::ExtendTimersReply(_)
        | PeerMessage::LogMatch(_)
        | PeerMessage::StateHash { .. }
        | PeerMessage::Acknowledged(_) => false,
    }
}
