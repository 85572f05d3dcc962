//! The replica's handling of low disk space: reserving space in advance, freeing space, and
//! rejecting writes.

use tenure_raft::quorum::quorum_value;
use tenure_raft::{NodeId, Quorum};

use super::Replica;
use crate::checkpoint::job::CheckpointJob;
use crate::job::Job;
use crate::log::job::LogJob;
use crate::machine::StateMachine;
use crate::message::PeerMessage;

impl<M: StateMachine> Replica<M> {
    /// Reserves space for the next checkpoint, and reports a lack of space to the peers.
    pub(super) fn maintain_disk_space(&mut self) {
        let needed_bytes = self.needed_bytes();
        if let Some(bytes) =
            self.space.next_reservation(self.shared.now, needed_bytes, &self.shared.options)
        {
            self.shared.push(Job::Checkpoint(CheckpointJob::Reserve { bytes }));
        }
        let is_news = self.space.reassess(needed_bytes);
        if is_news && self.space.is_short() {
            if self.holds_log_for_archive() {
                self.space.tolerate(self.shared.now, &self.shared.options);
            }
            // Free the entries that are usually kept for followers.
            self.compact_log(self.shared.node.log().snapshot().last_included.index.0);
        }
        let is_news = self.space.end_tolerance(self.shared.now) || is_news;
        let is_news =
            self.space.assess_quota(self.slot.size_bytes(), &self.shared.options) || is_news;
        if let Some(is_short) =
            self.space.next_report(self.shared.now, is_news, &self.shared.options)
        {
            self.shared.broadcast(&PeerMessage::DiskSpace { is_short });
        }
    }

    /// Whether the entries that are kept only for the continuous backup are larger than
    /// `reserve_bytes`. Discarding them then ends a shortage, so clients' writes need not be
    /// rejected.
    fn holds_log_for_archive(&self) -> bool {
        let log = self.shared.node.log();
        let start = self
            .log_size
            .start_of(log.snapshot().last_included.index.0, self.shared.options.reserve_bytes);
        self.shared.options.max_unarchived_bytes > 0
            && log.start().index.max(self.archived.index).0 < start
    }

    /// The maximum disk space that the next checkpoint needs, in bytes, including the margin for
    /// writes that are still accepted during a shortage.
    fn needed_bytes(&self) -> u64 {
        self.slot.snapshot_bytes() + self.shared.options.reserve_bytes
    }

    /// Handles the checkpoint worker's report that it has reserved `bytes`. If that is too little,
    /// the log's spare files are deleted.
    pub(super) fn on_reserved(&mut self, bytes: u64) {
        let needed_bytes = self.needed_bytes();
        let is_too_little =
            self.space.on_reserved(self.shared.now, bytes, needed_bytes, &self.shared.options);
        if is_too_little && self.space.begin_giving_up() {
            self.shared.push(Job::Log(LogJob::GiveUpSpares));
        }
        if bytes >= needed_bytes {
            self.checkpoint.on_space();
        }
    }

    /// Whether commands that need space are rejected, because the members that have space do not
    /// form a quorum.
    ///
    /// A single member with a full disk is tolerated like a member that is down, and keeps running
    /// as long as it can.
    pub(super) fn refuses_puts(&self) -> bool {
        let own_id = self.shared.node.id();
        let has_space = |id: NodeId| {
            if id == own_id { self.space.has_space() } else { !self.space.is_other_short(id) }
        };
        self.space.is_anybody_short()
            && !quorum_value(self.shared.node.configuration(), Quorum::Commit, has_space)
    }

    /// Returns the members that are known to lack space, including this member, ascending by id.
    pub(super) fn short_members(&self) -> Vec<NodeId> {
        let own = (!self.space.has_space()).then(|| self.shared.node.id());
        let mut short: Vec<NodeId> = own.into_iter().chain(self.space.others()).collect();
        short.sort_unstable();
        short
    }
}
