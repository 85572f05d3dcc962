//! Snapshots (paper §7): recording those of the caller, sending one to a follower that needs
//! entries which the log no longer has, and installing one.
//!
//! What a snapshot contains is the caller's business. The core decides when one is sent,
//! coordinates the transfer chunk by chunk, and decides when the snapshot replaces the log.

use crate::replication::append::Replication;
use crate::replication::following::follow_commit;
use crate::replication::progress::Loading;
use crate::role::Role;
use crate::snapshot::incoming::{ChunkVerdict, IncomingSnapshot, Stored};
use crate::{
    AppendReply, ClusterTime, Effect, EntryId, Event, Index, Message, Node, NodeId, Options,
    RaftLog, Snapshot, SnapshotChunk, SnapshotReply, Time,
};

/// Local snapshots and log compaction.
impl Node {
    /// Reports that the caller has a durable snapshot of the state that matches `snapshot`, as
    /// [`RaftLog::applied_snapshot`](crate::RaftLog::applied_snapshot) returned it when the state
    /// was copied. The caller must be able to send it until it reports a newer one.
    pub fn on_snapshot_taken(&mut self, now: Time, snapshot: Snapshot) {
        self.observe(now);
        if snapshot.last_included.index > self.log.snapshot.last_included.index {
            self.log.record_snapshot(snapshot);
        }
    }

    /// As the leader, sends a follower the newest snapshot although it may have the entries,
    /// because it has [paused](Node::pause_apply). A transfer that is in progress continues.
    pub fn send_snapshot(&mut self, now: Time, to: NodeId) {
        self.observe(now);
        if let Some(replication) = self.replication_to(to)
            && replication.progress.snapshot_stream().is_none()
        {
            replication.progress.become_snapshot(replication.now, replication.log.snapshot.clone());
        }
    }

    /// Sets whether future transfers to this server must be full snapshots, because its own may be
    /// corrupt. Otherwise it receives only [the changes since](SnapshotChunk::above) its own
    /// snapshot.
    pub fn require_whole_snapshots(&mut self, is_required: bool) {
        self.requires_whole_snapshots = is_required;
    }

    /// Discards the log up to `through`, at most up to the newest snapshot.
    pub fn compact_log(&mut self, through: Index) {
        self.observe(self.now);
        self.log.compact(through.min(self.log.snapshot.last_included.index));
    }
}

/// The leader's side.
impl Replication<'_> {
    /// Continues a snapshot transfer to the follower: asks where to begin, then for the next chunk.
    pub(crate) fn continue_snapshot(&mut self) {
        let Options { max_inflight_messages, max_inflight_bytes, snapshot_chunk_bytes, .. } =
            *self.options;
        let Some(stream) = self.progress.snapshot_stream() else { return };
        if stream.has_question() {
            self.ask_after_snapshot();
            return;
        }
        let last_included = stream.snapshot.last_included;
        let above = stream.above;
        let offset = stream.next_offset;
        // Only one chunk is requested at a time, however slow the disk is and however often the
        // follower asks.
        let max_bytes = self.progress.next_chunk_bytes(
            max_inflight_messages,
            max_inflight_bytes,
            snapshot_chunk_bytes,
        );
        if let Some(max_bytes) = max_bytes {
            self.progress.loading = Some(Loading::Chunk);
            let to = self.to;
            self.outbox.push(Effect::LoadSnapshotChunk {
                to,
                last_included,
                above,
                offset,
                max_bytes,
            });
        }
    }

    /// Asks how far the snapshot transfer to the follower has come.
    pub(crate) fn ask_after_snapshot(&mut self) {
        self.progress.asked(self.now);
        if let Some(stream) = self.progress.snapshot_stream() {
            let snapshot = stream.snapshot.clone();
            let chunk = stream.question();
            self.send(Message::InstallSnapshot { snapshot: Box::new(snapshot), chunk });
        }
    }

    fn on_chunk_loaded(&mut self, snapshot: Snapshot, chunk: SnapshotChunk) {
        self.progress.loading = None;
        if self.progress.snapshot_stream().is_some_and(|stream| stream.is_next(&snapshot, &chunk)) {
            self.progress.chunk_sent(self.now, &chunk);
            self.send(Message::InstallSnapshot { snapshot: Box::new(snapshot), chunk });
        }
    }

    fn on_snapshot_unavailable(&mut self, last_included: EntryId) {
        self.progress.loading = None;
        if self.log.snapshot.last_included == last_included {
            self.progress.hold();
        } else if self.is_sending(last_included) {
            self.progress.become_snapshot(self.now, self.log.snapshot.clone());
        }
    }

    fn is_sending(&mut self, last_included: EntryId) -> bool {
        self.progress
            .snapshot_stream()
            .is_some_and(|stream| stream.snapshot.last_included == last_included)
    }

    pub(crate) fn on_snapshot_reply(&mut self, last_included: EntryId, reply: SnapshotReply) {
        self.progress.last_heard = self.now;
        match reply {
            SnapshotReply::Installed { match_index } => {
                self.on_append_reply(AppendReply::Accepted { match_index });
            }
            SnapshotReply::Received { .. } | SnapshotReply::Missing { .. }
                if !self.is_sending(last_included) => {}
            SnapshotReply::Received { next_offset, above } => {
                self.progress.chunks_received(self.now, next_offset, above);
            }
            SnapshotReply::Missing { next_offset, above } => {
                let timeout_us = self.options.heartbeat_interval_us;
                self.progress.chunks_missing(self.now, next_offset, above, timeout_us);
            }
        }
    }
}

/// Data that the caller has read for a follower.
impl Node {
    /// Supplies a chunk that [`Effect::LoadSnapshotChunk`] requested; it belongs to `snapshot`.
    pub fn on_snapshot_chunk_loaded(
        &mut self,
        now: Time,
        to: NodeId,
        snapshot: Snapshot,
        chunk: SnapshotChunk,
    ) {
        self.observe(now);
        if let Some(mut replication) = self.replication_to(to) {
            replication.on_chunk_loaded(snapshot, chunk);
        }
    }

    /// Reports that the snapshot of a requested chunk is gone: the follower is sent the newest one
    /// instead. If the newest one itself cannot be read now, the chunk is requested again when the
    /// follower has replied to any message.
    pub fn on_snapshot_unavailable(&mut self, now: Time, to: NodeId, last_included: EntryId) {
        self.observe(now);
        assert!(
            self.log.snapshot.last_included >= last_included,
            "only what was taken is asked for"
        );
        if let Some(mut replication) = self.replication_to(to) {
            replication.on_snapshot_unavailable(last_included);
        }
    }
}

/// The follower's side. A snapshot transfer continues while its receiver campaigns.
impl Node {
    /// While a complete snapshot is being installed, the log does not change and nothing more is
    /// applied.
    pub(crate) fn is_installing(&self) -> bool {
        self.incoming.as_ref().is_some_and(IncomingSnapshot::is_complete)
    }

    /// A chunk has arrived from the leader of this term.
    pub(crate) fn on_install_snapshot(
        &mut self,
        leader_id: NodeId,
        snapshot: Snapshot,
        chunk: SnapshotChunk,
    ) {
        let last_included = snapshot.last_included;
        let is_possible = last_included.term <= self.current_term()
            && last_included.index <= Index::LIMIT
            && snapshot.time <= ClusterTime::LIMIT;
        if !is_possible {
            return;
        }
        if !self.is_installing() && brings_nothing(&self.log, self.is_apply_paused, last_included) {
            self.decline_snapshot(leader_id, last_included);
            return;
        }
        let above = if self.requires_whole_snapshots {
            Index(0)
        } else {
            self.log.snapshot.last_included.index
        };
        let Some(incoming) = incoming_from(&mut self.incoming, leader_id, &snapshot, above) else {
            return;
        };
        match incoming.on_chunk(&chunk, &self.options) {
            ChunkVerdict::Store => {
                self.outbox
                    .push(Effect::StoreSnapshotChunk { snapshot: Box::new(snapshot), chunk });
            }
            ChunkVerdict::Reply(reply) => {
                self.send(leader_id, Message::InstallSnapshotReply { last_included, reply });
            }
        }
    }

    /// An old snapshot must not revert the state, nor truncate the log after it.
    fn decline_snapshot(&mut self, leader_id: NodeId, last_included: EntryId) {
        follow_commit(&mut self.log, &mut self.outbox, last_included.index);
        let reply = SnapshotReply::Installed { match_index: last_included.index };
        self.send(leader_id, Message::InstallSnapshotReply { last_included, reply });
    }

    /// Reports that the oldest outstanding [`Effect::StoreSnapshotChunk`] has completed.
    pub fn on_snapshot_chunk_stored(&mut self, now: Time, last_included: EntryId) {
        self.observe(now);
        let Some(incoming) = arriving(&mut self.incoming, last_included) else { return };
        let leader_id = incoming.leader_id;
        match incoming.on_stored() {
            Stored::Nothing => {}
            Stored::Part(reply) => {
                self.send(leader_id, Message::InstallSnapshotReply { last_included, reply });
            }
            // Meanwhile entries from another leader may have arrived: replacing them by the
            // snapshot would discard acknowledged entries. The transcript
            // `a_snapshot_does_not_cut_off_what_the_log_has_since_received` shows it.
            Stored::Whole if brings_nothing(&self.log, self.is_apply_paused, last_included) => {
                self.incoming = None;
                self.decline_snapshot(leader_id, last_included);
            }
            Stored::Whole => {
                incoming.complete();
                self.await_installation();
            }
        }
    }

    /// A candidate's log is about to be replaced: its vote requests describe a log that it will no
    /// longer have.
    fn await_installation(&mut self) {
        match self.role {
            Role::Follower(_) => {}
            Role::PreCandidate(_) | Role::Candidate(_) => {
                self.become_follower(self.current_term(), None)
            }
            Role::Leader(_) => panic!("a leader has all that is committed (paper §5.4.3)"),
        }
    }

    /// Passes a complete snapshot to the caller once no entries are being applied: an entry must
    /// not be applied to the new state if it was meant for the old one.
    pub(crate) fn begin_installing(&mut self) {
        if self.log.applying_index == self.log.last_applied
            && let Some(incoming) = &mut self.incoming
            && incoming.begin_installing()
        {
            self.outbox.push(Effect::InstallSnapshot(Box::new(incoming.snapshot.clone())));
        }
    }

    /// Reports that the received data was corrupt, or (instead of
    /// [`Node::on_snapshot_chunk_stored`]) a chunk could not be stored: the transfer starts again.
    /// Not at once, because the damage may be on the leader's disk, which would send the same data
    /// again. The leader probes again after a timeout.
    pub fn on_snapshot_damaged(&mut self, now: Time, last_included: EntryId) {
        self.observe(now);
        if let Some(incoming) = arriving(&mut self.incoming, last_included)
            && incoming.on_damaged()
        {
            self.outbox.event(Event::SnapshotDamaged { last_included, leader: incoming.leader_id });
        }
    }

    /// Reports that the snapshot of [`Effect::InstallSnapshot`] is durable and has replaced the
    /// state and the whole log (paper §7: "the follower discards its entire log").
    ///
    /// After [`Node::pause_apply`] the log may [match](RaftLog::matches) the snapshot's last entry.
    /// Then the caller makes all writes durable and keeps the entries after it ("entries following
    /// the snapshot are still valid and must be retained").
    pub fn on_snapshot_installed(&mut self, now: Time, last_included: EntryId) {
        self.observe(now);
        let incoming = self.incoming.take().expect("only what was given out is installed");
        let leader_id = incoming.leader_id;
        let snapshot = incoming.finish();
        assert_eq!(snapshot.last_included, last_included, "the snapshot that was given out");
        let keeps_log = self.log.matches(last_included);
        let is_reconfigured = !keeps_log && snapshot.configuration != *self.configuration();
        self.clock.hear(self.current_term(), snapshot.time);
        self.is_apply_paused = false;
        if keeps_log {
            follow_commit(&mut self.log, &mut self.outbox, last_included.index);
            self.log.skip_to(snapshot);
        } else {
            self.log.reset_to(snapshot);
            self.outbox.cut_back(Index(0));
        }
        self.event(Event::SnapshotInstalled { last_included });
        if is_reconfigured {
            self.event(Event::ConfigurationChanged {
                configuration: Box::new(self.configuration().clone()),
            });
        }
        let reply = SnapshotReply::Installed { match_index: last_included.index };
        self.send(leader_id, Message::InstallSnapshotReply { last_included, reply });
    }
}

/// Whether a snapshot up to `last_included` brings nothing new. Its entries are committed. So if
/// our log has the same last entry, all entries before that one are committed too; but they are of
/// no use if they cannot be applied.
fn brings_nothing(log: &RaftLog, is_apply_paused: bool, last_included: EntryId) -> bool {
    if is_apply_paused {
        return last_included.index <= log.last_applied;
    }
    last_included.index <= log.commit_index || log.matches(last_included)
}

/// The snapshot that is arriving, if it is this one.
fn arriving(
    incoming: &mut Option<IncomingSnapshot>,
    last_included: EntryId,
) -> Option<&mut IncomingSnapshot> {
    incoming.as_mut().filter(|incoming| incoming.snapshot.last_included == last_included)
}

/// The transfer that a chunk belongs to; the chunk may be its first. Snapshots of the same state on
/// two servers may differ in their bytes, so a chunk from another leader begins a new transfer.
/// None while that cannot begin: a chunk of the last transfer that is still being stored must not
/// be counted for the new one. The leader asks again.
fn incoming_from<'a>(
    incoming: &'a mut Option<IncomingSnapshot>,
    leader_id: NodeId,
    snapshot: &Snapshot,
    above: Index,
) -> Option<&'a mut IncomingSnapshot> {
    let is_first = incoming.as_ref().is_none_or(|known| {
        known.leader_id != leader_id || known.snapshot.last_included != snapshot.last_included
    });
    if is_first {
        if incoming.as_ref().is_some_and(|known| known.is_complete() || known.is_storing()) {
            return None;
        }
        *incoming = Some(IncomingSnapshot::new(snapshot.clone(), leader_id, above));
    }
    incoming.as_mut()
}
