//! The rounds in which a member measures its health, probes its peers and, as the leader, decides
//! whether to give way. Probes carry the data of `Health`, `Placement` and `Requests`.

use tenure_raft::{NodeId, RoleKind};

use super::Replica;
use super::placement::tolerates_own_disk;
use crate::health::report::ProbeId;
use crate::message::PeerMessage;
use crate::placement::types::{Impediment, LeaderPlacement, PlacementMessage};

/// The number of election timeouts after which a leader whose state machine does not return gives
/// way. By then, a follower whose machine is equally slow has reported that it cannot lead.
const BLOCKED_TIMEOUTS: u64 = 4;

impl Replica {
    pub(super) fn run_round(&mut self) {
        let node = &self.shared.node;
        let is_active = self.halt.is_none()
            && node.configuration().is_member(node.id())
            && !self.peers.is_bootstrapping()
            && !self.takeover.is_inheriting(node);
        let busy_timeouts = self.machine_busy_us() / self.shared.options.raft.election_timeout_us;
        let is_blocked = busy_timeouts > 0;
        let is_eligible = is_active
            && !is_blocked
            && self.shared.options.leader_placement == LeaderPlacement::On
            && self.has_caught_up()
            && !node.is_apply_paused()
            && !self.is_low_on_space();
        self.health.begin_round(&mut self.shared, is_eligible);
        if !is_active {
            return;
        }
        // The trial of a migration would take as long on any other leader.
        if self.shared.node.role() == RoleKind::Leader && !self.shared.holds_commands {
            let view = self.health.view(&self.shared, self.requests.write_times());
            if let Some(decision) = self.placement.decide(&self.shared, &view) {
                self.placement.give_way(&mut self.shared, decision);
            } else if busy_timeouts >= BLOCKED_TIMEOUTS
                && let Some(successor) = view.ready_successor()
            {
                self.give_way_for(Impediment::MachineBlocked(successor));
            }
            if is_blocked || self.placement.is_undecided(self.shared.now) {
                self.health.speed_up(self.shared.now);
            }
        }
        self.probe();
    }

    pub(super) fn probe(&mut self) {
        let shared = &mut self.shared;
        let is_leader = shared.node.role() == RoleKind::Leader;
        let test_bytes = self.placement.test_bytes(shared, &self.health);
        let probe = PlacementMessage::Probe {
            id: ProbeId { incarnation: shared.identity.incarnation, sent_at: shared.now },
            transfer: self.placement.announced(shared.now),
            longest_wait_us: self.requests.longest_wait_us(),
            applied_index: shared.node.log().last_applied(),
            test_bytes: if is_leader { test_bytes } else { 0 },
        };
        shared.broadcast(&PeerMessage::Placement(probe));
    }

    /// Handles a probe or its reply, which also show for how long the peer's commands have waited.
    pub(super) fn on_placement_message(&mut self, from: NodeId, message: PlacementMessage) {
        if self.shared.options.leader_placement == LeaderPlacement::Off {
            return;
        }
        let term = self.shared.node.current_term();
        match message {
            PlacementMessage::Probe {
                id,
                transfer,
                longest_wait_us,
                applied_index,
                test_bytes,
            } => {
                let is_from_leader = self.shared.is_leader(from, term);
                let wait_us = if is_from_leader { longest_wait_us } else { 0 };
                self.requests.on_remote_wait(&self.shared, wait_us);
                self.health.on_probe(&self.shared, applied_index);
                if is_from_leader && test_bytes > 0 {
                    self.health.test_bandwidth(&mut self.shared, from, test_bytes);
                }
                self.reply_to_probe(from, id);
                if let Some(notice) = transfer {
                    self.placement.on_notice(&self.shared, from, id, notice);
                }
            }
            PlacementMessage::BulkProbe { id, .. } => self.reply_to_probe(from, id),
            PlacementMessage::Reply { id, report, oldest_forward } => {
                if self.shared.node.role() == RoleKind::Leader {
                    let is_missing = oldest_forward
                        .is_some_and(|it| self.requests.lacks_forward(term, from, it));
                    let wait_us = self.health.on_forward_report(self.shared.now, from, is_missing);
                    self.requests.on_remote_wait(&self.shared, wait_us);
                }
                self.health.on_reply(&self.shared, from, id, report);
                self.judge_own_disk();
            }
        }
    }

    /// As the leader, keeps Raft from stepping down for followers that would serve clients worse.
    fn judge_own_disk(&mut self) {
        if !self.placement.is_disk_slow() {
            return;
        }
        let view = self.health.view(&self.shared, self.requests.write_times());
        if tolerates_own_disk(&view, &self.shared.options) {
            // This outlasts the repetition of a test, during which there is no result.
            let duration_us = 3 * self.shared.options.raft.election_timeout_us;
            self.shared.node.tolerate_stalled_write(self.shared.now, duration_us);
        }
    }

    fn reply_to_probe(&mut self, from: NodeId, id: ProbeId) {
        let term = self.shared.node.current_term();
        let mut report = self.health.report(&self.shared, self.requests.write_times());
        report.can_lead &= !self.placement.is_shutting_down();
        let oldest_forward = self.requests.oldest_attempt_in(term);
        let oldest_forward = oldest_forward.filter(|_| self.shared.is_leader(from, term));
        let reply = PlacementMessage::Reply { id, report, oldest_forward };
        self.shared.send(from, PeerMessage::Placement(reply));
    }

    /// Handles a reason why this member should not lead. Returns whether a transfer has begun.
    pub(super) fn give_way_for(&mut self, impediment: Impediment) -> bool {
        let view = self.health.view(&self.shared, self.requests.write_times());
        let is_hub = view.has_separated_followers();
        let has_begun = self.placement.on_impediment(&mut self.shared, impediment, is_hub);
        if has_begun {
            self.health.speed_up(self.shared.now);
        }
        has_begun
    }
}
